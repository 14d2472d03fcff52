//! Divides the time until a request's response head among the upstream, the limits and the gateway. Any wait that is not
//! announced here is the gateway's. A request whose client or stream sets the pace does not count.

use super::record::AccessRecord;
use crate::{
    forward::{Upload, UpstreamPool, meter::CLIENT_CLOSED},
    state::{
        cache::CacheUse,
        latency::{AttemptTraits, Latency, LatencyOutcome, RouteLatencies, capped},
        worker::Worker,
    },
};
use std::sync::Arc;

/// A response that may be a stream is one if it goes on for this long after its head.
const STREAM_US: u64 = 1_000_000;
/// A request is recorded when it ends. After a longer download, its head says nothing about the present.
const OUTDATED_US: u64 = 30_000_000;

/// The waits of one request. Its owner must call [`AccessRecord::record_latency`].
#[derive(Default)]
pub(crate) struct RequestTiming {
    /// When the client's body had been read, if that came before the decision.
    restarted_us: u64,
    /// When the response head was ready, or 0.
    ended_us: u64,
    upstream_us: u64,
    limit_us: u64,
    /// The worker's lag at the end of the last attempt.
    lag_us: u64,
    seen_us: u32,
    may_stream: bool,
    /// The length of the last attempt. One that may begin a stream is recorded only when its response has ended.
    attempt_us: u32,
    /// The wait in progress, and when it began.
    waiting: Option<(Awaited, u64)>,
    /// The attempt in progress, by its index in the route's latencies.
    attempt: Option<(Arc<RouteLatencies>, usize)>,
}

/// What a request waits for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Awaited {
    Upstream,
    Limit,
}

impl RequestTiming {
    /// Leaves out the time so far, in which the gateway has waited for the client.
    pub(crate) fn restart(&mut self, worker: &Worker) {
        (self.restarted_us, self.upstream_us, self.limit_us) = (worker.shared.clock.boot_us(), 0, 0);
    }

    pub(crate) fn begin_wait(&mut self, awaited: Awaited, now_us: u64) {
        self.waiting = Some((awaited, now_us));
    }

    /// Returns how long the wait has lasted.
    pub(crate) fn end_wait(&mut self, now_us: u64) -> u64 {
        let Some((awaited, began_us)) = self.waiting.take() else { return 0 };
        let waited_us = now_us.saturating_sub(began_us);
        match awaited {
            Awaited::Upstream => self.upstream_us += waited_us,
            Awaited::Limit => self.limit_us += waited_us,
        }
        waited_us
    }

    /// Ends the wait for a target, or any other that is in progress. `status` is 0 without a response.
    pub(crate) fn end_attempt(&mut self, worker: &Worker, upload: Option<&Upload>, status: u16, now_us: u64) {
        let waited_us = self.end_wait(now_us);
        let Some((latencies, index)) = self.attempt.take() else { return };
        // A late worker notices the response late, which is not the target's fault.
        self.lag_us = worker.lag.at(now_us);
        let unnoticed_us = self.lag_us.min(waited_us);
        self.upstream_us = self.upstream_us.saturating_sub(unnoticed_us);
        self.attempt_us = capped(waited_us - unnoticed_us);
        let outcome = (!self.may_stream && upload.is_none_or(Upload::was_prompt)).then_some(outcome(status));
        let seen_us = latencies.end_attempt(index, self.attempt_us, outcome, &worker.random);
        self.seen_us = self.seen_us.max(seen_us);
    }
}

impl AccessRecord {
    /// Begins the wait for a target. An attempt that is still in progress has failed.
    pub(crate) fn begin_attempt(
        &mut self,
        worker: &Worker,
        (pool, target): (&UpstreamPool, usize),
        upload: Option<&Arc<Upload>>,
        may_stream: bool,
        now_us: u64,
    ) {
        let timing = &mut self.timing;
        timing.end_attempt(worker, upload.map(Arc::as_ref), 0, now_us);
        timing.begin_wait(Awaited::Upstream, now_us);
        timing.may_stream = may_stream;
        let Some(state) = self.route.and_then(|route| self.snapshot.plan.route_states.get(route)) else { return };
        let traits = AttemptTraits { may_stream, is_repeat: timing.seen_us > 0, upload: upload.cloned() };
        let index = state.latencies.begin_attempt(pool, target, now_us, traits);
        timing.attempt = index.map(|index| (Arc::clone(&state.latencies), index));
    }

    /// Notes that the stages have produced a response or a rejection.
    pub(crate) fn stop_timing(&mut self, worker: &Worker, upload: Option<&Upload>) {
        let is_answered = self.answered_us > 0 && self.timing.waiting.is_none();
        self.timing.ended_us = if is_answered { self.answered_us } else { worker.shared.clock.boot_us() };
        self.timing.end_attempt(worker, upload, 0, self.timing.ended_us);
    }

    /// When the response head was ready, for a request that ends now.
    pub(crate) const fn head_us(&self, now_us: u64) -> u64 {
        match (self.timing.ended_us, self.answered_us) {
            (0, 0) => now_us,
            (0, head_us) | (head_us, _) => head_us,
        }
    }

    /// Adds a request that has ended to the latencies of its route.
    pub(crate) fn record_latency(&mut self, worker: &Worker, upload: Option<&Upload>, now_us: u64) {
        self.timing.end_attempt(worker, upload, self.status, now_us);
        let ended_us = self.head_us(now_us);
        if !self.shows_latency(now_us.saturating_sub(ended_us)) || upload.is_some_and(|it| !it.was_prompt()) {
            return;
        }
        let Some(state) = self.route.and_then(|route| self.snapshot.plan.route_states.get(route)) else { return };
        let RequestTiming { restarted_us, upstream_us, limit_us, lag_us, seen_us, .. } = self.timing;
        let total_us = ended_us.saturating_sub(self.began_us.max(restarted_us));
        // The lag also stands for the time before a late worker read the request.
        let lag_us = if lag_us == 0 { worker.lag.at(now_us) } else { lag_us };
        let latency = Latency {
            upstream_us: capped(upstream_us),
            limit_us: capped(limit_us),
            gateway_us: capped(total_us.saturating_sub(upstream_us + limit_us).max(lag_us)),
            seen_us,
            outcome: if self.grpc_status == 0 { outcome(self.status) } else { LatencyOutcome::ClientError },
        };
        state.latencies.add(latency, &worker.random);
        if let Some(url) = self.upstream.as_ref().filter(|_| self.timing.may_stream) {
            let attempt = Latency { upstream_us: self.timing.attempt_us, limit_us: 0, gateway_us: 0, ..latency };
            state.latencies.add_attempt(url, attempt, &worker.random);
        }
    }

    /// Whether the time to the response head says how fast the route is. The response went on for `body_us`.
    fn shows_latency(&self, body_us: u64) -> bool {
        let (timing, has_left) = (&self.timing, self.status == CLIENT_CLOSED);
        // Rejected callers could otherwise make a route look slow, for example by guessing passwords.
        let has_failed_waiting = (has_left || self.status >= 500) && timing.upstream_us + timing.limit_us > 0;
        let is_stream = self.status == 101 || (timing.may_stream && (has_left || body_us > STREAM_US));
        // With hits, every purge would make the route slower than usual.
        let is_hit = matches!(self.cached, Some(CacheUse::Hit | CacheUse::Stale));
        (self.is_admitted() || has_failed_waiting) && !is_stream && !is_hit && body_us <= OUTDATED_US
    }
}

const fn outcome(status: u16) -> LatencyOutcome {
    match status {
        1..400 => LatencyOutcome::Success,
        400..500 => LatencyOutcome::ClientError,
        _ => LatencyOutcome::Error,
    }
}
