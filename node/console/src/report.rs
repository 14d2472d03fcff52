//! What a node tells a console about its recent requests. A node reports only what it has counted since the report
//! that the console has already, so the size of a report depends on the routes that were used in those seconds, and a
//! restart, which resets the node's counters, needs no special case in the console.
//!
//! Nodes of different releases exchange these messages: never change or reuse a tag.

use std::collections::{BTreeMap, VecDeque};

/// The upper bounds of the latency buckets, in seconds. One more bucket counts the slower requests.
pub const LATENCY_BOUNDS: [f64; 19] = [
    0.000_01, 0.000_025, 0.000_05, 0.000_1, 0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25,
    0.5, 1.0, 2.5, 5.0, 10.0,
];
/// A node reads its counters at most this often, however many consoles ask.
const READING_PAUSE_MS: u64 = 2_000;
/// Older requests are not reported, because a console would take them for current ones.
const REPORTED_MS: u64 = 30_000;
/// Maximum routes in a report. The total includes the others.
const ROUTES_MAX: usize = 5_000;
/// Maximum pairs of route and error in a report. With `ROUTES_MAX`, this keeps a report below gRPC's 4 MiB.
const ERRORS_MAX: usize = 15_000;
/// The status that is recorded when a client disconnects before the response.
const CLIENT_CLOSED: &str = "499";

/// The requests of one route, or of all.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RequestCounts {
    /// The requests in each bucket of [`LATENCY_BOUNDS`]. Every request is in exactly one.
    #[prost(uint64, repeated, tag = "1")]
    pub latency: Vec<u64>,
    /// Error responses, by `STATUS REASON`. The reason is empty if the gateway found no fault.
    #[prost(btree_map = "string, uint64", tag = "2")]
    pub errors: BTreeMap<String, u64>,
}

/// A position in one node's reports.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct ReportCursor {
    /// Identifies the node's process.
    #[prost(uint64, tag = "1")]
    pub run: u64,
    /// The time since that process started.
    #[prost(uint64, tag = "2")]
    pub uptime_ms: u64,
}

/// A node's requests since a cursor.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct TrafficReport {
    /// Where the next report begins.
    #[prost(message, required, tag = "1")]
    pub next: ReportCursor,
    /// The time that the counts cover. 0 if the node has nothing recent to compare its counters with.
    #[prost(uint64, tag = "2")]
    pub span_ms: u64,
    /// The requests of all routes.
    #[prost(message, required, tag = "3")]
    pub total: RequestCounts,
    /// The requests by route. The empty name stands for requests without a route.
    #[prost(btree_map = "string, message", tag = "4")]
    pub routes: BTreeMap<String, RequestCounts>,
    /// The node's gauges at the end of the span.
    #[prost(message, required, tag = "5")]
    pub gauges: NodeGauges,
    /// The routes and targets that the node finds slower than usual.
    #[prost(message, repeated, tag = "85")]
    pub slow: Vec<proto::admin::Slowness>,
}

/// What only a node knows. Times are in milliseconds since 1970.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct NodeGauges {
    /// When the certificates of its HTTPS listener expire, by their first names.
    #[prost(btree_map = "string, uint64", tag = "1")]
    pub certificates: BTreeMap<String, u64>,
    /// When it last fetched each issuer's keys as the leader.
    #[prost(btree_map = "string, uint64", tag = "2")]
    pub issuers: BTreeMap<String, u64>,
    /// Why its last fetch of an issuer's keys failed, by issuer.
    #[prost(btree_map = "string, string", tag = "3")]
    pub issuer_errors: BTreeMap<String, String>,
}

/// A node's counters since it started.
#[derive(Clone, Debug, Default)]
pub struct CounterReading {
    /// The requests by route.
    pub routes: BTreeMap<String, RequestCounts>,
    /// The current gauges.
    pub gauges: NodeGauges,
}

/// Makes a node's reports. It works only when a console asks.
#[derive(Debug)]
pub struct TrafficReporter {
    run: u64,
    last: CounterReading,
    /// The uptime at the last reading.
    read_ms: u64,
    /// The differences between recent readings, oldest first.
    steps: VecDeque<CounterStep>,
}

#[derive(Debug)]
struct CounterStep {
    from_ms: u64,
    routes: BTreeMap<String, RequestCounts>,
}

impl TrafficReporter {
    /// `run` must differ from that of the node's earlier processes.
    #[must_use]
    pub fn new(run: u64) -> Self {
        Self { run, last: CounterReading::default(), read_ms: 0, steps: VecDeque::new() }
    }

    /// The recent requests that follow `after`. Calls `read` unless the last reading is fresh.
    pub fn report(
        &mut self,
        after: ReportCursor,
        uptime_ms: u64,
        read: impl FnOnce() -> CounterReading,
    ) -> TrafficReport {
        if uptime_ms >= self.read_ms + READING_PAUSE_MS {
            self.advance(read(), uptime_ms);
        }
        let known_ms = if after.run == self.run { after.uptime_ms } else { 0 };
        let mut report = TrafficReport {
            next: ReportCursor { run: self.run, uptime_ms: self.read_ms },
            gauges: self.last.gauges.clone(),
            ..TrafficReport::default()
        };
        for step in self.steps.iter().filter(|step| step.from_ms >= known_ms) {
            report.span_ms = report.span_ms.max(self.read_ms - step.from_ms);
            for (route, counts) in &step.routes {
                report.total.add(counts);
                report.routes.entry(route.clone()).or_default().add(counts);
            }
        }
        report.routes = most_important(report.routes);
        report
    }

    fn advance(&mut self, reading: CounterReading, uptime_ms: u64) {
        let changed = reading.routes.iter().filter_map(|(route, counts)| match self.last.routes.get(route) {
            Some(before) if before == counts => None,
            Some(before) => Some((route.clone(), counts.minus(before))),
            None => Some((route.clone(), counts.clone())),
        });
        self.steps.push_back(CounterStep { from_ms: self.read_ms, routes: changed.collect() });
        self.steps.retain(|step| uptime_ms - step.from_ms <= REPORTED_MS);
        (self.last, self.read_ms) = (reading, uptime_ms);
    }
}

/// The routes that fit into a report: those with the most failures, then the busiest.
fn most_important(routes: BTreeMap<String, RequestCounts>) -> BTreeMap<String, RequestCounts> {
    let mut routes: Vec<_> = routes.into_iter().collect();
    routes.sort_by_cached_key(|(_, counts)| std::cmp::Reverse((counts.failed(), counts.requests())));
    let mut errors = 0;
    let fitting = routes.into_iter().take(ROUTES_MAX).take_while(|(_, counts)| {
        errors += counts.errors.len();
        errors <= ERRORS_MAX
    });
    fitting.collect()
}

impl RequestCounts {
    /// Adds requests to the latency buckets.
    pub fn add_latency(&mut self, buckets: &[u64]) {
        self.latency.resize(LATENCY_BOUNDS.len() + 1, 0);
        self.latency.iter_mut().zip(buckets).for_each(|(sum, count)| *sum = sum.saturating_add(*count));
    }

    /// Counts responses with an error status.
    pub fn add_errors(&mut self, status: &str, reason: &str, count: u64) {
        *self.errors.entry(format!("{status} {reason}")).or_default() += count;
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.add_latency(&other.latency);
        for (error, count) in &other.errors {
            let sum = self.errors.entry(error.clone()).or_default();
            *sum = sum.saturating_add(*count);
        }
    }

    fn minus(&self, before: &Self) -> Self {
        let earlier = before.latency.iter().chain(std::iter::repeat(&0));
        let errors = self.errors.iter().filter_map(|(error, count)| {
            let more = count.saturating_sub(before.errors.get(error).copied().unwrap_or(0));
            (more > 0).then(|| (error.clone(), more))
        });
        Self {
            latency: self.latency.iter().zip(earlier).map(|(now, before)| now.saturating_sub(*before)).collect(),
            errors: errors.collect(),
        }
    }

    pub(crate) fn requests(&self) -> u64 {
        self.latency.iter().sum()
    }

    /// Requests of [`ErrorClass::Failed`].
    pub(crate) fn failed(&self) -> u64 {
        self.count(ErrorClass::Failed)
    }

    pub(crate) fn count(&self, class: ErrorClass) -> u64 {
        self.each_error().filter(|error| error.class() == class).map(|error| error.count).sum()
    }

    pub(crate) fn each_error(&self) -> impl Iterator<Item = CountedError<'_>> {
        self.errors.iter().map(|(error, count)| {
            let (status, reason) = error.split_once(' ').unwrap_or((error, ""));
            CountedError { status, reason, count: *count }
        })
    }

    /// The least bound that this share of the requests stays below: where they lie within a bucket is unknown. Infinite
    /// above the last bound, and `None` without requests.
    pub(crate) fn percentile(&self, share: f64) -> Option<f64> {
        let (rank, mut below) = (self.requests() as f64 * share, 0.0);
        for (count, upper) in self.latency.iter().zip(LATENCY_BOUNDS) {
            below += *count as f64;
            if *count > 0 && below >= rank {
                return Some(upper);
            }
        }
        (rank > 0.0).then_some(f64::INFINITY)
    }
}

/// The responses with one status and reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CountedError<'a> {
    pub status: &'a str,
    pub reason: &'a str,
    pub count: u64,
}

/// What an error means for the health of a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ErrorClass {
    /// A 5xx, a gRPC status that means the same, or a body that broke off: the gateway or the upstream is at fault.
    Failed,
    /// The client disconnected before the response.
    Abandoned,
    /// A 4xx from the gateway: the client is at fault.
    Rejected,
    /// A 4xx from the upstream, which is an ordinary response.
    Relayed,
}

impl CountedError<'_> {
    pub(crate) fn class(&self) -> ErrorClass {
        match (self.status, self.reason) {
            (status, _) if !status.starts_with('4') => ErrorClass::Failed,
            (CLIENT_CLOSED, _) => ErrorClass::Abandoned,
            (_, "") => ErrorClass::Relayed,
            _ => ErrorClass::Rejected,
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use prost::Message as _;

    /// `good` requests that succeeded and `errors`, all of which took between 5 and 10 ms.
    pub(crate) fn counts(good: u64, errors: &[(&str, &str, u64)]) -> RequestCounts {
        let mut counts = RequestCounts::default();
        errors.iter().for_each(|(status, reason, count)| counts.add_errors(status, reason, *count));
        counts.add_latency(&[]);
        counts.latency[9] = good + counts.errors.values().sum::<u64>();
        counts
    }

    fn reading(busy: u64) -> impl FnOnce() -> CounterReading {
        let routes =
            [("busy".to_owned(), counts(busy, &[])), ("idle".to_owned(), counts(0, &[("503", "no-target", 1)]))];
        move || CounterReading { routes: routes.into(), ..CounterReading::default() }
    }

    #[test]
    fn each_console_gets_each_request_once_and_only_the_routes_that_were_used() {
        let mut node = TrafficReporter::new(7);
        let first = node.report(ReportCursor::default(), 5_000, reading(10));
        assert_eq!((first.total.requests(), first.span_ms, first.routes.len()), (11, 5_000, 2));
        let other = node.report(ReportCursor::default(), 6_000, || panic!("the last reading is fresh"));
        assert_eq!(other, first);
        assert_eq!(node.report(other.next, 8_000, reading(14)).total.requests(), 4);
        let second = node.report(first.next, 10_000, reading(30));
        assert_eq!((second.total.requests(), second.total.failed(), second.span_ms), (20, 0, 5_000));
        assert_eq!(second.routes.keys().collect::<Vec<_>>(), ["busy"]);
    }

    #[test]
    fn a_restarted_node_reports_what_it_has_counted_since_it_started() {
        let before = TrafficReporter::new(7).report(ReportCursor::default(), 3_000, reading(1_000));
        let after = TrafficReporter::new(8).report(before.next, 4_000, reading(5));
        assert_eq!((after.total.requests(), after.span_ms), (6, 4_000));
    }

    #[test]
    fn requests_of_a_long_silence_are_not_reported_as_recent() {
        let mut node = TrafficReporter::new(7);
        let late = node.report(ReportCursor::default(), 600_000, reading(9_000));
        assert_eq!((late.total.requests(), late.span_ms), (0, 0));
        assert_eq!(node.report(late.next, 605_000, reading(9_002)).total.requests(), 2);
    }

    #[test]
    fn a_report_is_bounded_and_keeps_the_failing_routes_and_the_total() {
        let rejections = [("401", "unknown-key", 1), ("403", "not-permitted", 1), ("429", "used-up", 1)];
        let mut routes: BTreeMap<_, _> = (0..8_000).map(|n| (format!("{n:064}"), counts(97, &rejections))).collect();
        routes.insert("z".to_owned(), counts(0, &[("502", "", 1)]));
        let read = || CounterReading { routes, ..CounterReading::default() };
        let report = TrafficReporter::new(1).report(ReportCursor::default(), 5_000, read);
        assert!(report.routes.len() <= ROUTES_MAX && report.routes.contains_key("z"));
        assert_eq!(report.total.requests(), 800_001);
        assert!(report.encoded_len() < 1 << 20, "{}", report.encoded_len());
    }

    #[test]
    fn percentiles_come_from_the_merged_buckets() {
        let (mut all, mut slow) = (counts(90, &[]), RequestCounts::default());
        assert_eq!(slow.percentile(0.5), None);
        slow.add_latency(&[]);
        (slow.latency[15], slow.latency[19]) = (8, 2);
        all.add(&slow);
        let ms = |share| (all.percentile(share).unwrap() * 1e3).round();
        assert_eq!([ms(0.45), ms(0.94), ms(0.99)], [10.0, 1_000.0, f64::INFINITY]);
        let shown = |share| crate::graph::latency(all.percentile(share));
        assert_eq!([shown(0.45), shown(0.94), shown(0.99)], ["5–10 ms", "0.5–1 s", ">10 s"]);
    }
}
