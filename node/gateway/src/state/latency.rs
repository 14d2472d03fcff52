//! A random sample of how long each route's requests took to get a response, and of those that still wait for one. The
//! node takes it every few seconds, and decides elsewhere what is slow. `admission/timing.rs` does the measuring.

use crate::{
    forward::{Upload, UpstreamPool},
    io::random::Random,
};
use machine::Name;
use parking_lot::Mutex;
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

/// Maximum latencies that a worker keeps for one route or target between two readings.
const SAMPLE_MAX: usize = 32;
/// A shorter latency never counts as slow.
pub const SLOW_MIN_US: u32 = 100_000;

/// How long one request waited for its response head, by what it waited for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Latency {
    /// Connecting to targets and waiting for them, including an authorization service.
    pub upstream_us: u32,
    /// Waiting for tokens, for a place, or under an upstream's `requests_max`.
    pub limit_us: u32,
    /// All other time.
    pub gateway_us: u32,
    /// How long the request had been waiting at the last reading that found it, or 0.
    pub seen_us: u32,
    /// How the wait has ended.
    pub outcome: LatencyOutcome,
}

/// How the wait for a response has ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LatencyOutcome {
    /// With a status below 400.
    #[default]
    Success,
    /// With a 4xx or a gRPC error, or because the client left.
    ClientError,
    /// With a 5xx, or without a response.
    Error,
    /// It has not ended yet.
    Waiting,
}

/// A uniform sample of latencies.
#[derive(Clone, Debug, Default)]
pub struct LatencySample {
    /// The number of requests that the sample stands for.
    pub requests: u32,
    /// The latencies of some of them. If it has all, those that have ended are in the order of their ends.
    pub latencies: Vec<Latency>,
}

/// One worker's sample of a route, or of the route's attempts at one target.
#[derive(Clone, Debug)]
pub struct LatencyReading {
    /// The route's name.
    pub route: Name,
    /// The name of the upstream and the URL of the target. `None` for whole requests.
    pub target: Option<(Name, Arc<str>)>,
    /// The requests since the last reading.
    pub sample: LatencySample,
}

/// One worker's latencies of one route.
#[derive(Default)]
pub(crate) struct RouteLatencies(Mutex<SampledRoute>);

#[derive(Default)]
struct SampledRoute {
    requests: LatencySample,
    /// The targets that are in use. `waiting` refers to them by index.
    targets: Vec<Option<SampledTarget>>,
    waiting: Vec<Option<WaitingAttempt>>,
    /// The unused indices of `waiting`.
    free: Vec<usize>,
}

struct SampledTarget {
    upstream: Name,
    url: Arc<str>,
    attempts: LatencySample,
}

struct WaitingAttempt {
    target: usize,
    began_us: u64,
    seen_us: u32,
    traits: AttemptTraits,
}

/// What decides whether an attempt counts while it waits.
pub(crate) struct AttemptTraits {
    /// The response may be a stream, whose head can rightly wait for its first message.
    pub(crate) may_stream: bool,
    /// A reading has found an earlier attempt of the request, which must not count twice.
    pub(crate) is_repeat: bool,
    pub(crate) upload: Option<Arc<Upload>>,
}

/// How late a worker runs the tasks that are ready. Only the worker's thread uses it.
#[derive(Default)]
pub(crate) struct WorkerLag {
    last_us: AtomicU64,
    /// When the next probe is due, by the boot clock. 0 before the first.
    due_us: AtomicU64,
}

impl Latency {
    /// The sum of the parts.
    #[must_use]
    pub const fn total_us(&self) -> u32 {
        self.upstream_us.saturating_add(self.limit_us).saturating_add(self.gateway_us)
    }
}

impl LatencySample {
    /// Reservoir sampling. A fast error is left out: a flood of them would displace the requests that were served.
    fn add(&mut self, latency: Latency, random: &Random) {
        if latency.outcome != LatencyOutcome::Success && latency.total_us() < SLOW_MIN_US {
            return;
        }
        self.requests = self.requests.saturating_add(1);
        if self.latencies.len() < SAMPLE_MAX {
            self.latencies.push(latency);
            return;
        }
        let place = ((random.next() >> 32) * u64::from(self.requests)) >> 32;
        if let Some(kept) = usize::try_from(place).ok().and_then(|place| self.latencies.get_mut(place)) {
            *kept = latency;
        }
    }
}

impl RouteLatencies {
    /// Notes that a request begins to wait for a target. The result must be passed to [`Self::end_attempt`].
    pub(crate) fn begin_attempt(
        &self,
        pool: &UpstreamPool,
        target: usize,
        began_us: u64,
        traits: AttemptTraits,
    ) -> Option<usize> {
        let (upstream, mut route) = (pool.upstream(), self.0.lock());
        let target = route.target(&upstream.name, &upstream.targets.get(target)?.text);
        let index = route.free.pop().unwrap_or_else(|| {
            route.waiting.push(None);
            route.waiting.len() - 1
        });
        *route.waiting.get_mut(index)? = Some(WaitingAttempt { target, began_us, seen_us: 0, traits });
        Some(index)
    }

    /// Ends the wait, and returns how long it had lasted at the last reading. `outcome` is `None` for an attempt that
    /// does not count.
    pub(crate) fn end_attempt(
        &self,
        index: usize,
        upstream_us: u32,
        outcome: Option<LatencyOutcome>,
        random: &Random,
    ) -> u32 {
        let mut route = self.0.lock();
        let Some(WaitingAttempt { target, seen_us, .. }) = route.waiting.get_mut(index).and_then(Option::take) else {
            return 0;
        };
        route.free.push(index);
        if let (Some(outcome), Some(Some(target))) = (outcome, route.targets.get_mut(target)) {
            target.attempts.add(Latency { upstream_us, seen_us, outcome, ..Latency::default() }, random);
        }
        seen_us
    }

    /// Records a whole request.
    pub(crate) fn add(&self, latency: Latency, random: &Random) {
        self.0.lock().requests.add(latency, random);
    }

    /// Records an attempt that has ended a moment ago, and did not count then.
    pub(crate) fn add_attempt(&self, url: &Arc<str>, latency: Latency, random: &Random) {
        if let Some(target) = self.0.lock().targets.iter_mut().flatten().find(|it| Arc::ptr_eq(&it.url, url)) {
            target.attempts.add(latency, random);
        }
    }

    /// Moves the samples to `readings`, with the attempts that are waiting.
    pub(crate) fn read(&self, name: &Name, now_us: u64, random: &Random, readings: &mut Vec<LatencyReading>) {
        let SampledRoute { requests, targets, waiting, free } = &mut *self.0.lock();
        // Sampled apart, because a few that hang would be lost among the many that have ended.
        let (mut all_waiting, mut waiting_at) = (LatencySample::default(), vec![None; targets.len()]);
        for attempt in waiting.iter_mut().flatten() {
            let Some(at_target) = waiting_at.get_mut(attempt.target) else { continue };
            let at_target: &mut LatencySample = at_target.get_or_insert_default();
            if attempt.traits.may_stream || attempt.traits.upload.as_ref().is_some_and(|it| !it.was_prompt()) {
                continue;
            }
            let upstream_us = capped(now_us.saturating_sub(attempt.began_us));
            let seen_us = std::mem::replace(&mut attempt.seen_us, upstream_us);
            let latency = Latency { upstream_us, seen_us, outcome: LatencyOutcome::Waiting, ..Latency::default() };
            at_target.add(latency, random);
            if !attempt.traits.is_repeat {
                all_waiting.add(latency, random);
            }
        }
        let mut push = |target: Option<&SampledTarget>, samples: [LatencySample; 2]| {
            for sample in samples.into_iter().filter(|sample| sample.requests > 0) {
                let target = target.map(|target| (target.upstream.clone(), Arc::clone(&target.url)));
                readings.push(LatencyReading { route: name.clone(), target, sample });
            }
        };
        push(None, [std::mem::take(requests), all_waiting]);
        for (slot, waiting) in targets.iter_mut().zip(waiting_at) {
            *slot = slot.take().filter(|target| target.attempts.requests > 0 || waiting.is_some());
            if let Some(target) = slot {
                let ended = std::mem::take(&mut target.attempts);
                push(Some(target), [ended, waiting.unwrap_or_default()]);
            }
        }
        if free.len() == waiting.len() {
            (*waiting, *free) = Default::default();
        }
    }
}

impl SampledRoute {
    /// The index of a target. Upstreams may have targets with equal URLs, so the text is compared by identity.
    fn target(&mut self, upstream: &Name, url: &Arc<str>) -> usize {
        let is_known = |slot: &Option<SampledTarget>| slot.as_ref().is_some_and(|known| Arc::ptr_eq(&known.url, url));
        if let Some(index) = self.targets.iter().position(is_known) {
            return index;
        }
        let new =
            SampledTarget { upstream: upstream.clone(), url: Arc::clone(url), attempts: LatencySample::default() };
        if let Some((index, slot)) = self.targets.iter_mut().enumerate().find(|(_, slot)| slot.is_none()) {
            *slot = Some(new);
            return index;
        }
        self.targets.push(Some(new));
        self.targets.len() - 1
    }
}

impl WorkerLag {
    /// Records how late the last probe ran.
    pub(crate) fn note(&self, lag: Duration) {
        self.last_us.store(u64::try_from(lag.as_micros()).unwrap_or(u64::MAX), Relaxed);
    }

    /// Records when the next probe is due.
    pub(crate) fn expect(&self, now_us: u64, pause: Duration) {
        self.due_us.store(now_us.saturating_add(u64::try_from(pause.as_micros()).unwrap_or(u64::MAX)), Relaxed);
    }

    /// The lag now. After a pause, sockets are served before the probe, so an overdue probe counts too.
    pub(crate) fn at(&self, now_us: u64) -> u64 {
        let due_us = self.due_us.load(Relaxed);
        self.last_us.load(Relaxed).max(if due_us == 0 { 0 } else { now_us.saturating_sub(due_us) })
    }
}

/// At most 71 minutes.
pub(crate) fn capped(us: u64) -> u32 {
    u32::try_from(us).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_is_bounded_covers_the_whole_interval_and_has_no_fast_errors() {
        let (mut sample, random) = (LatencySample::default(), Random::default());
        for upstream_us in 0..10_000 {
            sample.add(Latency { upstream_us, ..Latency::default() }, &random);
            sample.add(Latency { outcome: LatencyOutcome::Error, ..Latency::default() }, &random);
        }
        assert_eq!((sample.requests, sample.latencies.len()), (10_000, SAMPLE_MAX));
        let later = sample.latencies.iter().filter(|latency| latency.upstream_us >= 5_000).count();
        assert!((1..SAMPLE_MAX).contains(&later), "{sample:?}");
    }

    #[test]
    fn an_overdue_probe_counts_as_lag() {
        let lag = WorkerLag::default();
        assert_eq!(lag.at(9_000), 0);
        lag.note(Duration::from_micros(20));
        lag.expect(9_000, Duration::from_millis(1));
        assert_eq!([lag.at(9_000), lag.at(10_500)], [20, 500]);
    }
}
