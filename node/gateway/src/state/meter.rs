//! The metrics of the data plane. Every handle is created once and kept. Every histogram belongs to one worker, because
//! contention on one series would cost more than the rest of the recording. Label values are bounded: route names,
//! known status codes, worker indices.

use crate::{
    forward::meter::{seconds, status_label},
    state::cache::CacheUse,
};
use metrics::{Counter, Histogram, counter, histogram};
use parking_lot::Mutex;
use reasons::Reason;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Counts the requests of one route.
pub(crate) struct RouteMeter {
    route: String,
    /// Counters by status and decision, created on first use. There are only a few, so a list is fastest.
    pub(crate) requests: Mutex<Vec<(u16, bool, Counter)>>,
    pub(crate) duration: Histogram,
    /// Counters by error status and reason, created on first use.
    errors: Mutex<Vec<(u16, Option<Reason>, Counter)>>,
}

/// Series that alerts compare with the total are created at zero, because a counter that starts at 1 shows no increase.
const REQUESTS_FROM_START: [(u16, bool); 8] =
    [(200, true), (500, true), (502, true), (503, true), (504, true), (401, false), (403, false), (429, false)];

impl RouteMeter {
    /// Unrouted requests use the empty name, which no route can have.
    pub(crate) fn new(route: &str, worker: usize) -> Self {
        let duration = histogram!(metric_names::REQUEST_DURATION_SECONDS, "route" => route.to_owned(), "worker" => worker.to_string());
        let requests =
            REQUESTS_FROM_START.map(|(status, admitted)| (status, admitted, Self::requests(route, status, admitted)));
        Self { route: route.to_owned(), requests: Mutex::new(requests.into()), duration, errors: Mutex::default() }
    }

    fn requests(route: &str, status: u16, admitted: bool) -> Counter {
        counter!(
            metric_names::REQUESTS_TOTAL,
            "route" => route.to_owned(),
            "status" => status_label(status),
            "decision" => decision(admitted),
        )
    }

    pub(crate) fn count(&self, status: u16, admitted: bool, duration_us: u64) {
        self.duration.record(seconds(duration_us));
        let mut requests = self.requests.lock();
        if let Some((_, _, counter)) = requests.iter().find(|(of, is, _)| *of == status && *is == admitted) {
            counter.increment(1);
            return;
        }
        let counter = Self::requests(&self.route, status, admitted);
        counter.increment(1);
        requests.push((status, admitted, counter));
    }

    /// Counts a response with a status of 400 or more, or one that failed after its status was sent.
    pub(crate) fn count_error(&self, status: u16, reason: Option<Reason>) {
        let mut errors = self.errors.lock();
        if let Some((_, _, counter)) = errors.iter().find(|(of, why, _)| *of == status && *why == reason) {
            counter.increment(1);
            return;
        }
        // An unregistered status keeps its class, so that a 520 counts as a failure.
        let label = match status_label(status) {
            label if label != "other" => label,
            _ if status < 500 => "4xx".to_owned(),
            _ => "5xx".to_owned(),
        };
        let counter = counter!(metric_names::ROUTE_ERRORS_TOTAL, "route" => self.route.clone(), "status" => label, "reason" => reason.map_or("", Reason::code));
        counter.increment(1);
        errors.push((status, reason, counter));
    }
}

/// Counts how the cache of a route is used.
pub(crate) struct CacheMeter([(CacheUse, Counter); 5]);

impl CacheMeter {
    pub(crate) fn new(route: &str) -> Self {
        let uses = [CacheUse::Hit, CacheUse::Stale, CacheUse::Revalidated, CacheUse::Miss, CacheUse::Bypass];
        let of = |used: CacheUse| counter!(metric_names::CACHE_REQUESTS_TOTAL, "route" => route.to_owned(), "result" => used.name());
        Self(uses.map(|used| (used, of(used))))
    }

    pub(crate) fn count(&self, used: CacheUse) {
        self.0.iter().filter(|(of, _)| *of == used).for_each(|(_, counter)| counter.increment(1));
    }
}

/// The counters of one limit.
pub(crate) struct LimitMeter {
    /// Requests that the limit rejected or, for a shadow limit, would have rejected.
    pub(crate) refused: Counter,
    /// Requests for which the node got no allowance or, for a shadow limit, that could not be counted.
    pub(crate) unavailable: Counter,
    /// Requests that used the overflow bucket because too many subjects have their own.
    pub(crate) overflowed: Counter,
}

impl LimitMeter {
    pub(crate) fn new(limit: &str, is_enforced: bool) -> Self {
        let mode = if is_enforced { "enforce" } else { "shadow" };
        let of = || limit.to_owned();
        Self {
            refused: counter!(metric_names::LIMIT_REFUSALS_TOTAL, "limit" => of(), "mode" => mode),
            unavailable: counter!(metric_names::LIMIT_UNAVAILABLE_TOTAL, "limit" => of(), "mode" => mode),
            overflowed: counter!(metric_names::LIMIT_OVERFLOWS_TOTAL, "limit" => of()),
        }
    }
}

/// One worker's sums of the metered costs of one limit. The worker adds them to the node's counters once a second,
/// because updating shared counters for each call would cost as much as settling it.
pub(crate) struct CostMeter {
    /// Tokens charged, returned and owed since the last flush. Only the worker touches them.
    sums: [AtomicU64; 3],
    counters: [Counter; 3],
}

impl CostMeter {
    pub(crate) fn new(limit: &str) -> Self {
        let counters = [
            counter!(metric_names::COST_CHARGED_TOTAL, "limit" => limit.to_owned()),
            counter!(metric_names::COST_RETURNED_TOTAL, "limit" => limit.to_owned()),
            counter!(metric_names::COST_OWED_TOTAL, "limit" => limit.to_owned()),
        ];
        Self { sums: Default::default(), counters }
    }

    /// Counts a call that reserved `reserved` tokens and cost `used`.
    #[inline]
    pub(crate) fn count(&self, reserved: u64, used: u64) {
        for (sum, tokens) in self.sums.iter().zip([used, reserved.saturating_sub(used), used.saturating_sub(reserved)])
        {
            sum.store(sum.load(Relaxed).wrapping_add(tokens), Relaxed);
        }
    }

    pub(crate) fn flush(&self) {
        for (sum, counter) in self.sums.iter().zip(&self.counters) {
            counter.increment(sum.swap(0, Relaxed));
        }
    }
}

impl Drop for CostMeter {
    /// Flushes the calls that ended after their limit was replaced.
    fn drop(&mut self) {
        self.flush();
    }
}

/// The metrics for stage durations, body bytes and rejections.
pub(crate) struct StageMeters {
    pub(crate) decide: Histogram,
    pub(crate) limit: Histogram,
    pub(crate) upstream: Histogram,
    pub(crate) bytes_in: Counter,
    pub(crate) bytes_out: Counter,
    /// Counters by problem and reason, created on first use. Both labels are constants of this program.
    rejections: Mutex<Vec<(&'static str, Option<Reason>, Counter)>>,
}

/// Creates at zero the counters that alerts and dashboards query, with their most common labels.
fn register_zero_counters() {
    for (problem, reason) in [
        ("unauthenticated", Reason::NoCredential),
        ("unauthenticated", Reason::UnknownKey),
        ("unauthenticated", Reason::WrongSecret),
        ("forbidden", Reason::NotPermitted),
        ("overloaded", Reason::RequestsInFlight),
        ("upstream-unavailable", Reason::ConnectRefused),
        ("upstream-timeout", Reason::NoAnswerInTime),
    ] {
        counter!(metric_names::REFUSALS_TOTAL, "problem" => problem, "reason" => reason.code()).increment(0);
    }
    for waiting_for in ["handshake", "head", "body", "answer"] {
        counter!(metric_names::CLIENTS_STALLED_TOTAL, "waiting_for" => waiting_for).increment(0);
    }
    counter!(metric_names::UNWATCHED_REQUESTS_TOTAL).increment(0);
    for kind in ["network", "traffic"] {
        counter!(metric_names::UNUSUAL_CALLERS_TOTAL, "kind" => kind).increment(0);
    }
    for (kind, result) in [("password", "done"), ("token", "done"), ("token", "failed")] {
        counter!(metric_names::CREDENTIAL_CHECKS_TOTAL, "kind" => kind, "result" => result).increment(0);
    }
    for signal in ["traces", "metrics", "logs"] {
        counter!(metric_names::TELEMETRY_DROPPED_TOTAL, "signal" => signal).increment(0);
    }
    counter!(metric_names::ACCESS_LOG_DROPPED_TOTAL).increment(0);
    counter!(metric_names::LOG_DROPPED_TOTAL).increment(0);
    counter!(metric_names::REQUESTS_CUT_TOTAL).increment(0);
    counter!(metric_names::HTTP2_FLOODS_TOTAL).increment(0);
    counter!(metric_names::SUSPENSION_UNCOUNTED_TOTAL).increment(0);
}

impl StageMeters {
    pub(crate) fn new(worker: usize) -> Self {
        register_zero_counters();
        let stage = |stage: &'static str| histogram!(metric_names::STAGE_DURATION_SECONDS, "stage" => stage, "worker" => worker.to_string());
        let bytes = |direction: &'static str| counter!(metric_names::BODY_BYTES_TOTAL, "direction" => direction);
        Self {
            decide: stage("decide"),
            limit: stage("limit"),
            upstream: stage("upstream"),
            bytes_in: bytes("in"),
            bytes_out: bytes("out"),
            rejections: Mutex::default(),
        }
    }

    pub(crate) fn refuse(&self, problem: &'static str, reason: Option<Reason>) {
        let mut rejections = self.rejections.lock();
        if let Some((_, _, counter)) = rejections.iter().find(|(of, why, _)| *of == problem && *why == reason) {
            counter.increment(1);
            return;
        }
        let counter =
            counter!(metric_names::REFUSALS_TOTAL, "problem" => problem, "reason" => reason.map_or("", Reason::code));
        counter.increment(1);
        rejections.push((problem, reason, counter));
    }
}

/// The name of the decision in the log and the metrics.
pub(crate) const fn decision(admitted: bool) -> &'static str {
    if admitted { "allowed" } else { "refused" }
}
