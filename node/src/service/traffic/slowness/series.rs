//! The rule for one route or target: it is slow if more of its recent requests are above the threshold of its baseline
//! than chance explains. The time is an argument. `docs/rules/logs.md` has the rule in words.
//!
//! INVARIANT: the requests of an incident never enter the baseline. A request above the threshold is learned only once it
//! has left the window without causing a suspicion. Watched by `a_long_incident_does_not_become_the_baseline`.

use super::baseline::LatencyHistogram;
use gateway::{Latency, LatencyOutcome, LatencySample};
use proto::admin::{SlowCause, Slowness};
use std::collections::VecDeque;

/// One interval counts as at most this many requests. Otherwise the many fast requests before an incident would outweigh
/// the few that clients get through during it.
pub(super) const INTERVAL_WEIGHT_MAX: f32 = 30.0;
/// A baseline needs this long and this many requests.
const LEARNING_MS: u64 = 60_000;
const LEARNING_REQUESTS: f32 = 5.0;
/// The window has the last minute, and older requests if it would otherwise have fewer than this.
const WINDOW_MS: u64 = 60_000;
const WINDOW_REQUESTS: f32 = 3.0;
/// Of `n` requests, `SLOW_SHARE * n + MARGIN * sqrt(n)` must be slow: 3 of 3, 8 of 12, 98 of 360.
const SLOW_SHARE: f32 = 0.2;
const MARGIN: f32 = 1.35;
/// An incident ends below this share.
const RECOVERED_SHARE: f32 = 0.15;
/// Slow requests must span this time, so that one pause or one burst is no incident.
const LASTING_MS: u64 = 20_000;
/// The balancer avoids a target that has had none of this many requests of its route.
const AVOIDED_REQUESTS: u32 = 20;
/// Without requests for this long, the window is forgotten.
const QUIET_MS: u64 = 10 * 60_000;
/// After this long, the new latency is accepted as usual.
const INCIDENT_MAX_MS: u64 = 24 * 60 * 60_000;

/// The baseline and the recent requests of a route or a target.
#[derive(Default)]
pub(super) struct LatencySeries {
    usual: LatencyHistogram,
    is_learned: bool,
    /// When the first and the last request were seen.
    first_ms: Option<u64>,
    last_ms: u64,
    /// Oldest first. Intervals without requests are left out.
    window: VecDeque<JudgedInterval>,
    /// The requests that were waiting above the threshold at the last reading that had any.
    waiting: SlowTime,
    /// Their number at the last reading.
    waiting_now: f32,
    /// When the last slow request was seen.
    last_slow_ms: u64,
    /// When the slow requests began, while there are too many.
    suspected_ms: Option<u64>,
    /// For a target, the requests of its route since it had one.
    missed: u32,
}

#[derive(Default)]
struct JudgedInterval {
    at_ms: u64,
    /// A request counts once: when it passes the threshold, or when it ends below it.
    requests: f32,
    slow: f32,
    /// The slow requests that no timely one has followed, unscaled.
    last_slow: f32,
    /// The slow requests that ended.
    ended: SlowTime,
    /// Those among them that did not fail, which are learned later.
    unlearned: LatencyHistogram,
}

/// The sum of some slow requests.
#[derive(Clone, Copy, Default)]
struct SlowTime {
    weight: f32,
    /// In the order of [`CAUSES`].
    parts_us: [f32; 3],
}

const CAUSES: [SlowCause; 3] = [SlowCause::Upstream, SlowCause::Limit, SlowCause::Gateway];

impl LatencySeries {
    /// A series with the baseline of an earlier process.
    pub(super) fn restored(usual: LatencyHistogram) -> Self {
        Self { usual, is_learned: true, ..Self::default() }
    }

    /// `None` while it is being learned.
    pub(super) fn baseline(&self) -> Option<&LatencyHistogram> {
        self.is_learned.then_some(&self.usual)
    }

    /// Lets a target without a baseline begin with that of its route, unless it has been slower from the start.
    pub(super) fn inherit(&mut self, route: &Self) {
        if !self.is_learned && route.is_learned && self.usual.quantile_us(0.9) < route.usual.threshold_us() {
            let mut usual = route.usual.clone();
            usual.fade_to(INTERVAL_WEIGHT_MAX);
            self.usual.learn(&usual);
            self.is_learned = true;
        }
    }

    /// Notes an interval in which the route had these samples, and the target had none. The balancer sends a slow target
    /// almost nothing, so its last requests stand for it until it gets another.
    pub(super) fn miss(&mut self, of_route: &[LatencySample], now_ms: u64) {
        self.missed = of_route.iter().map(|sample| sample.requests).fold(self.missed, u32::saturating_add);
        if self.missed >= AVOIDED_REQUESTS && self.window.back().is_some_and(|last| last.last_slow > 0.0) {
            self.last_slow_ms = now_ms;
        }
    }

    /// Takes the workers' samples of one interval.
    pub(super) fn advance(&mut self, samples: &[LatencySample], now_ms: u64) {
        if self.suspected_ms.is_some_and(|since_ms| now_ms.saturating_sub(since_ms) >= INCIDENT_MAX_MS) {
            *self = Self::default();
        }
        self.waiting_now = 0.0;
        if !samples.is_empty() {
            self.last_ms = now_ms;
            if self.is_learned {
                self.count(samples, now_ms)
            } else {
                self.learn(samples, now_ms)
            }
            self.missed = 0;
        }
        if !self.window.is_empty() {
            self.judge(now_ms);
        }
    }

    fn learn(&mut self, samples: &[LatencySample], now_ms: u64) {
        let of = |outcome| weighted(samples).filter(move |(latency, _)| latency.outcome == outcome);
        let ended = || of(LatencyOutcome::Success).chain(of(LatencyOutcome::ClientError));
        let scale = scale_for(ended().map(|(_, weight)| weight).sum());
        ended().for_each(|(latency, weight)| self.usual.add(latency.total_us(), weight * scale));
        // The fast requests end first. If many others still wait, the baseline is not complete without them.
        let threshold_us = self.usual.threshold_us();
        let missing = of(LatencyOutcome::Waiting).filter(|(latency, _)| latency.total_us() >= threshold_us);
        let (missing, learned) = (missing.map(|(_, weight)| weight * scale).sum::<f32>(), self.usual.weight());
        let has_lasted = now_ms.saturating_sub(*self.first_ms.get_or_insert(now_ms)) >= LEARNING_MS;
        self.is_learned = has_lasted && learned >= LEARNING_REQUESTS && missing <= learned / 10.0;
    }

    fn count(&mut self, samples: &[LatencySample], now_ms: u64) {
        let threshold_us = self.usual.threshold_us();
        let counts = |latency: &Latency| match latency.total_us() >= threshold_us {
            true => latency.seen_us < threshold_us,
            false => matches!(latency.outcome, LatencyOutcome::Success | LatencyOutcome::ClientError),
        };
        let counted: f32 = weighted(samples).filter(|(latency, _)| counts(latency)).map(|(_, weight)| weight).sum();
        let scale = scale_for(counted);
        let mut interval = JudgedInterval { at_ms: now_ms, requests: counted * scale, ..JudgedInterval::default() };
        let (mut timely, mut waiting) = (LatencyHistogram::default(), SlowTime::default());
        for (latency, weight) in weighted(samples) {
            let (total_us, scaled) = (latency.total_us(), weight * scale);
            if total_us < threshold_us {
                if counts(latency) {
                    timely.add(total_us, scaled);
                }
                continue;
            }
            self.last_slow_ms = now_ms;
            interval.slow += if counts(latency) { scaled } else { 0.0 };
            match latency.outcome {
                LatencyOutcome::Waiting => waiting.add(latency, weight),
                LatencyOutcome::Error => interval.ended.add(latency, weight),
                LatencyOutcome::Success | LatencyOutcome::ClientError => {
                    interval.ended.add(latency, weight);
                    interval.unlearned.add(total_us, scaled);
                }
            }
        }
        interval.last_slow = samples.iter().map(|sample| last_slow(sample, threshold_us)).sum();
        if self.missed >= AVOIDED_REQUESTS && interval.requests > 0.0 && interval.slow <= 0.0 && self.is_slow() {
            // More evidence of its recovery would take minutes.
            self.window.clear();
        }
        if interval.requests <= 0.0 && self.is_slow() && now_ms >= self.last_slow_ms + WINDOW_MS {
            // Only fast errors arrive now. They do not count, so they would never displace the slow requests.
            self.window.clear();
            self.suspected_ms = None;
        }
        // Latencies just below the threshold would raise it step by step while slow ones accompany them.
        if self.suspected_ms.is_none() && interval.slow <= interval.requests / 2.0 {
            self.usual.learn(&timely);
        }
        if waiting.weight > 0.0 {
            (self.waiting, self.waiting_now) = (waiting, waiting.weight);
        }
        match self.window.back_mut() {
            Some(last) if interval.requests <= 0.0 => {
                last.ended.merge(interval.ended);
                last.unlearned.learn(&interval.unlearned);
            }
            _ if interval.requests > 0.0 => self.window.push_back(interval),
            _ => {}
        }
    }

    fn judge(&mut self, now_ms: u64) {
        let is_quiet = self.idle_ms(now_ms) >= QUIET_MS;
        let (mut requests, mut left) = (self.counts().0, LatencyHistogram::default());
        while let Some(oldest) = self.window.front_mut().filter(|it| it.at_ms + WINDOW_MS <= now_ms || is_quiet) {
            let newer = requests - oldest.requests;
            if newer < WINDOW_REQUESTS && !is_quiet {
                // Requests can stop arriving in the interval in which they became slow. Its timely ones are history.
                if newer + oldest.last_slow >= WINDOW_REQUESTS {
                    oldest.slow = oldest.last_slow.min(INTERVAL_WEIGHT_MAX);
                    oldest.requests = oldest.slow;
                }
                break;
            }
            requests -= oldest.requests;
            left.learn(&oldest.unlearned);
            self.window.pop_front();
        }
        let (requests, slow) = self.counts();
        let needed = match self.is_slow() {
            true => RECOVERED_SHARE * requests,
            false => SLOW_SHARE * requests + MARGIN * requests.sqrt(),
        };
        if slow > 0.0 && slow >= needed {
            let first = self.window.iter().find(|interval| interval.slow > 0.0);
            self.suspected_ms = self.suspected_ms.or(first.map(|interval| interval.at_ms));
            self.window.iter_mut().for_each(|interval| interval.unlearned = LatencyHistogram::default());
        } else {
            self.suspected_ms = None;
            self.usual.learn(&left);
        }
    }

    /// The requests in the window, and the slow ones among them.
    fn counts(&self) -> (f32, f32) {
        self.window.iter().fold((0.0, 0.0), |(all, slow), interval| (all + interval.requests, slow + interval.slow))
    }

    pub(super) const fn idle_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.last_ms)
    }

    pub(super) fn is_slow(&self) -> bool {
        self.suspected_ms.is_some_and(|since_ms| self.last_slow_ms >= since_ms + LASTING_MS)
    }

    /// Where most of the slow requests' time goes. `None` if the series is not slow.
    pub(super) fn cause(&self) -> Option<SlowCause> {
        let parts = self.is_slow().then(|| self.slow_time().parts_us)?;
        CAUSES.into_iter().zip(parts).max_by(|a, b| a.1.total_cmp(&b.1)).map(|(cause, _)| cause)
    }

    /// The slow requests that have ended, or those that wait if they are more and have waited longer.
    fn slow_time(&self) -> SlowTime {
        let mut ended = SlowTime::default();
        self.window.iter().for_each(|interval| ended.merge(interval.ended));
        let hangs = self.waiting_now > ended.weight && self.waiting.mean_us() > ended.mean_us();
        if hangs || ended.weight <= 0.0 { self.waiting } else { ended }
    }

    /// The finding without its names. `None` if the series is not slow.
    pub(super) fn finding(&self, now_ms: u64) -> Option<Slowness> {
        let (cause, (requests, slow)) = (self.cause()?, self.counts());
        Some(Slowness {
            cause: cause.into(),
            usual_us: self.usual.quantile_us(0.5),
            slow_us: self.slow_time().mean_us() as u32,
            percent: (slow * 100.0 / requests).round() as u32,
            requests: slow.round() as u32,
            waiting: self.waiting_now.round() as u32,
            for_ms: now_ms.saturating_sub(self.suspected_ms?),
            ..Slowness::default()
        })
    }
}

impl SlowTime {
    fn add(&mut self, latency: &Latency, weight: f32) {
        let parts_us = [latency.upstream_us, latency.limit_us, latency.gateway_us].map(|us| us as f32 * weight);
        self.merge(Self { weight, parts_us });
    }

    fn merge(&mut self, other: Self) {
        self.weight += other.weight;
        self.parts_us.iter_mut().zip(other.parts_us).for_each(|(sum, part)| *sum += part);
    }

    fn mean_us(self) -> f32 {
        if self.weight > 0.0 { self.parts_us.iter().sum::<f32>() / self.weight } else { 0.0 }
    }
}

/// The factor that limits an interval's weight. An empty sum is `-0.0`, so it must not be the divisor.
fn scale_for(weight: f32) -> f32 {
    INTERVAL_WEIGHT_MAX / weight.max(INTERVAL_WEIGHT_MAX)
}

/// Each latency with the number of requests that it stands for.
fn weighted(samples: &[LatencySample]) -> impl Iterator<Item = (&Latency, f32)> {
    samples.iter().flat_map(|sample| {
        let weight = sample.requests as f32 / sample.latencies.len() as f32;
        sample.latencies.iter().map(move |latency| (latency, weight))
    })
}

/// The requests at the end of a sample that have become slow in its interval.
fn last_slow(sample: &LatencySample, threshold_us: u32) -> f32 {
    let is_slow = |latency: &&Latency| latency.total_us() >= threshold_us;
    let is_waiting = |latency: &Latency| latency.outcome == LatencyOutcome::Waiting;
    let is_ordered = sample.latencies.len() as u32 == sample.requests;
    let last = sample.latencies.iter().rev().take_while(|it| is_waiting(it) || (is_ordered && is_slow(it)));
    last.filter(is_slow).filter(|latency| latency.seen_us < threshold_us).count() as f32
}
