//! The cluster's requests in the last minutes. The console collects them from all nodes as long as it is served, so a
//! graph shows the time before its page was opened. `harm` decides which routes are failing. `coarse` keeps the totals
//! for a day, and `teams` the part of each team.

mod coarse;
mod teams;

pub(crate) use coarse::LONG_RANGES;

use crate::{
    Console, NodeReport,
    harm::{self, RouteHarm},
    report::{CountedError, ErrorClass, NodeGauges, ReportCursor, RequestCounts},
};
use coarse::CoarseSeries;
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use proto::slowness::{self, SharedSlowness};
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::{Duration, Instant},
};
use teams::{TeamHistories, TeamReports};

/// The time between two samples.
pub(crate) const INTERVAL: Duration = Duration::from_secs(5);
/// 15 minutes of samples.
pub(crate) const SAMPLES_MAX: u64 = 180;
/// The samples in a minute.
const MINUTE: u64 = 60 / INTERVAL.as_secs();
/// Tables cover the current minute and this many before it.
const MINUTES: u64 = 5;
/// Maximum routes with a history of their own. Each takes up to 12 KB.
const ROUTES_MAX: usize = 5_000;
/// Further routes that get a history because they fail.
const FAILING_ROUTES_MAX: usize = 1_000;
/// The percentiles of latency in graphs and tables.
pub(crate) const PERCENTILES: [(&str, f64); 3] = [("p50", 0.5), ("p95", 0.95), ("p99", 0.99)];

/// The requests of one interval, on all nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Sample {
    /// The interval's number.
    pub tick: u64,
    /// Requests a second. The next three fields are parts of it: see [`ErrorClass`].
    pub requests: f32,
    pub rejected: f32,
    pub failed: f32,
    pub abandoned: f32,
    /// The `PERCENTILES` in seconds. Meaningless without requests.
    pub latency: [f32; 3],
}

/// The history of one route, or of all.
#[derive(Clone, Debug, Default)]
pub(crate) struct TrafficSeries {
    /// Oldest first. Intervals without requests are left out.
    pub samples: VecDeque<Sample>,
    /// The counts of each minute, by its number.
    minutes: VecDeque<(u64, RequestCounts)>,
    /// The most frequent status and reason of each class, in the last sample that had that class.
    causes: BTreeMap<ErrorClass, (String, String)>,
}

/// The history, shared by the task that collects it and the pages.
#[derive(Default)]
pub(crate) struct History {
    sampled: Mutex<ChartedTraffic>,
    /// What the nodes found slow at the last sample, of all teams.
    slow: Mutex<Arc<[SharedSlowness]>>,
}

#[derive(Default)]
struct ChartedTraffic {
    cluster: ClusterTraffic,
    teams: TeamHistories,
    /// The cluster's time at the last sample.
    at_ms: u64,
}

/// What the nodes have reported, about all routes or about those of one team.
#[derive(Clone, Default)]
pub(crate) struct ClusterTraffic {
    /// The intervals that were sampled, oldest first, each with whether every node is counted in it.
    pub ticks: VecDeque<(u64, bool)>,
    pub total: TrafficSeries,
    /// The total in each of the `LONG_RANGES`.
    pub long: [CoarseSeries; LONG_RANGES.len()],
    /// The empty name stands for requests without a route.
    pub routes: BTreeMap<String, TrafficSeries>,
    /// The routes that harm their clients now, worst first.
    pub harmed: Vec<RouteHarm>,
    /// The current members, by id.
    pub nodes: BTreeMap<u64, ReportingNode>,
}

/// A member, as a source of reports.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReportingNode {
    pub name: String,
    /// Whether the last sample lacks this node.
    pub is_silent: bool,
    pub gauges: NodeGauges,
    cursor: ReportCursor,
}

/// Takes samples until the task is aborted.
pub(crate) async fn keep(Console(console): Console) {
    let began = Instant::now();
    let mut every = tokio::time::interval(INTERVAL);
    every.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
    loop {
        every.tick().await;
        let tick = began.elapsed().as_secs() / INTERVAL.as_secs();
        let cursors = console.history.of(None).nodes.iter().map(|(id, node)| (*id, node.cursor)).collect();
        let reports = console.host.traffic(cursors).await;
        let console = Arc::clone(&console);
        // Merging thousands of routes from each node would delay heartbeats on this thread.
        let merge = move || {
            let merged = MergedReports::of(&reports);
            let of_teams = TeamReports::of(&reports, &console.host.route_teams());
            let reported = reports.iter().filter_map(|node| Some((node.name.as_str(), node.report.as_ref()?)));
            let found = reported.flat_map(|(name, report)| report.slow.iter().map(move |found| (name, found)));
            *console.history.slow.lock() = slowness::combine(found).into();
            let at_ms = console.host.here().now_ms;
            let mut sampled = console.history.sampled.lock();
            sampled.cluster.add(tick, reports, merged);
            sampled.teams.add(tick, of_teams);
            sampled.at_ms = at_ms;
        };
        let _ = tokio::task::spawn_blocking(merge).await;
    }
}

impl History {
    /// Locks the history of a team, or of the whole cluster.
    pub(crate) fn of(&self, team: Option<&str>) -> MappedMutexGuard<'_, ClusterTraffic> {
        MutexGuard::map(self.sampled.lock(), |sampled| match team {
            Some(team) => sampled.teams.of(team),
            None => &mut sampled.cluster,
        })
    }

    /// What is slow in the whole cluster. Pages read it through `pages::slow`, which confines a team.
    pub(crate) fn slow(&self) -> Arc<[SharedSlowness]> {
        Arc::clone(&self.slow.lock())
    }

    /// The cluster's time at the last sample.
    pub(crate) fn sampled_ms(&self) -> u64 {
        self.sampled.lock().at_ms
    }
}

/// The sums of one interval's reports.
#[derive(Default)]
struct MergedReports {
    total: IntervalSum,
    routes: BTreeMap<String, IntervalSum>,
}

#[derive(Clone, Default)]
struct IntervalSum {
    rates: Sample,
    counts: RequestCounts,
}

impl MergedReports {
    fn of(reports: &[NodeReport]) -> Self {
        let mut merged = Self::default();
        for report in reports.iter().filter_map(|node| node.report.as_ref()).filter(|report| report.span_ms > 0) {
            merged.total.add(&report.total, report.span_ms);
            for (route, counts) in &report.routes {
                merged.routes.entry(route.clone()).or_default().add(counts, report.span_ms);
            }
        }
        merged
    }
}

impl IntervalSum {
    /// Each node's counts are divided by its own span, so that a node that missed a sample causes no spike.
    fn add(&mut self, counts: &RequestCounts, span_ms: u64) {
        let rate = |count: u64| (count as f64 * 1e3 / span_ms as f64) as f32;
        self.rates.requests += rate(counts.requests());
        self.rates.rejected += rate(counts.count(ErrorClass::Rejected));
        self.rates.failed += rate(counts.failed());
        self.rates.abandoned += rate(counts.count(ErrorClass::Abandoned));
        self.counts.add(counts);
    }
}

impl ClusterTraffic {
    fn add(&mut self, tick: u64, reports: Vec<NodeReport>, merged: MergedReports) {
        let is_counted = |node: &NodeReport| node.report.as_ref().is_some_and(|report| report.span_ms > 0);
        // A history begins with the first sample that counts something, so that it does not begin with a gap.
        if !self.ticks.is_empty() || reports.iter().any(is_counted) {
            let sampled = (tick, reports.iter().all(is_counted));
            self.ticks.push_back(sampled);
            for (series, range) in self.long.iter_mut().zip(&LONG_RANGES) {
                series.add(range, sampled, &merged.total);
            }
        }
        self.ticks.retain(|(old, _)| old + SAMPLES_MAX > tick);
        self.note_nodes(reports);
        self.total.expire(tick);
        self.total.add(tick, &merged.total);
        self.routes.retain(|_, series| {
            series.expire(tick);
            !series.samples.is_empty()
        });
        for (route, sum) in merged.routes {
            let room = if sum.rates.failed > 0.0 { ROUTES_MAX + FAILING_ROUTES_MAX } else { ROUTES_MAX };
            if self.routes.len() < room || self.routes.contains_key(&route) {
                self.routes.entry(route).or_default().add(tick, &sum);
            }
        }
        self.harmed = harm::rank(&self.routes, tick);
    }

    fn note_nodes(&mut self, reports: Vec<NodeReport>) {
        let mut before = std::mem::take(&mut self.nodes);
        for NodeReport { id, name, report } in reports {
            let node = match report {
                Some(report) => ReportingNode { name, is_silent: false, gauges: report.gauges, cursor: report.next },
                None => {
                    let cursor = before.remove(&id).unwrap_or_default().cursor;
                    ReportingNode { name, is_silent: true, gauges: NodeGauges::default(), cursor }
                }
            };
            self.nodes.insert(id, node);
        }
    }

    /// The time that [`TrafficSeries::lately`] covers.
    pub(crate) fn lately_ms(&self) -> u64 {
        let (Some((first, _)), Some((last, _))) = (self.ticks.front(), self.ticks.back()) else { return 0 };
        let from = (last / MINUTE).saturating_sub(MINUTES) * MINUTE;
        (last + 1 - from.max(*first)) * INTERVAL.as_secs() * 1_000
    }

    /// The names of the nodes that the last sample lacks.
    pub(crate) fn silent(&self) -> Vec<String> {
        self.nodes.values().filter(|node| node.is_silent).map(|node| node.name.clone()).collect()
    }
}

impl TrafficSeries {
    fn add(&mut self, tick: u64, sum: &IntervalSum) {
        if sum.counts.requests() == 0 && sum.counts.errors.is_empty() {
            return;
        }
        let latency = PERCENTILES.map(|(_, share)| sum.counts.percentile(share).unwrap_or(0.0) as f32);
        self.samples.push_back(Sample { tick, latency, ..sum.rates });
        let mut errors: Vec<CountedError<'_>> = sum.counts.each_error().collect();
        errors.sort_by_key(|error| error.count);
        self.causes.extend(errors.iter().map(|error| (error.class(), (error.status.into(), error.reason.into()))));
        match self.minutes.back_mut() {
            Some((minute, counts)) if *minute == tick / MINUTE => counts.add(&sum.counts),
            _ => self.minutes.push_back((tick / MINUTE, sum.counts.clone())),
        }
    }

    fn expire(&mut self, tick: u64) {
        while self.samples.front().is_some_and(|sample| sample.tick + SAMPLES_MAX <= tick) {
            self.samples.pop_front();
        }
        self.minutes.retain(|(minute, _)| minute + MINUTES >= tick / MINUTE);
    }

    /// The counts of the last five to six minutes.
    pub(crate) fn lately(&self) -> RequestCounts {
        let mut sum = RequestCounts::default();
        self.minutes.iter().for_each(|(_, counts)| sum.add(counts));
        sum
    }

    /// The error of this class that is most frequent now, without a count.
    pub(crate) fn cause(&self, class: ErrorClass) -> Option<CountedError<'_>> {
        self.causes.get(&class).map(|(status, reason)| CountedError { status, reason, count: 0 })
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::report::{TrafficReport, tests::counts};

    pub(crate) fn node(id: u64, span_ms: u64, routes: &[(&str, RequestCounts)]) -> NodeReport {
        let mut report = TrafficReport { span_ms, ..TrafficReport::default() };
        report.next.uptime_ms = span_ms;
        for (route, counts) in routes {
            report.total.add(counts);
            report.routes.insert((*route).to_owned(), counts.clone());
        }
        NodeReport { id, name: format!("n{id}"), report: Some(report) }
    }

    pub(crate) fn add(traffic: &mut ClusterTraffic, tick: u64, reports: Vec<NodeReport>) {
        let merged = MergedReports::of(&reports);
        traffic.add(tick, reports, merged);
    }

    #[test]
    fn a_node_that_misses_a_sample_is_named_and_causes_no_spike() {
        let mut traffic = ClusterTraffic::default();
        let steady = |id, samples: u64| node(id, samples * 5_000, &[("a", counts(samples * 50, &[]))]);
        add(&mut traffic, 0, vec![steady(1, 1), steady(2, 1)]);
        add(&mut traffic, 1, vec![steady(1, 1), NodeReport { report: None, ..steady(2, 1) }]);
        assert_eq!(traffic.silent(), ["n2"]);
        assert_eq!(traffic.nodes[&2].cursor.uptime_ms, 5_000, "the next report continues where the last one ended");
        add(&mut traffic, 2, vec![steady(1, 1), steady(2, 2)]);
        let rates: Vec<f32> = traffic.total.samples.iter().map(|sample| sample.requests).collect();
        assert_eq!(rates, [20.0, 10.0, 20.0]);
        assert_eq!(traffic.ticks, [(0, true), (1, false), (2, true)]);
        assert_eq!((traffic.routes["a"].lately().requests(), traffic.lately_ms()), (300, 15_000));
    }

    #[test]
    fn the_cause_of_a_failure_is_the_current_one() {
        let mut traffic = ClusterTraffic::default();
        add(&mut traffic, 0, vec![node(1, 5_000, &[("a", counts(0, &[("503", "no-target", 900)]))])]);
        let now = counts(0, &[("500", "", 1), ("503", "no-lease", 2), ("504", "", 1), ("401", "unknown-key", 9)]);
        add(&mut traffic, 1, vec![node(1, 5_000, &[("a", now)])]);
        assert_eq!(traffic.routes["a"].cause(ErrorClass::Failed).unwrap().reason, "no-lease");
    }

    #[test]
    fn old_samples_idle_routes_and_removed_nodes_are_dropped() {
        let mut traffic = ClusterTraffic::default();
        add(&mut traffic, 0, vec![node(2, 5_000, &[("once", counts(1, &[]))])]);
        (1..=SAMPLES_MAX + 20).for_each(|tick| add(&mut traffic, tick, vec![node(1, 5_000, &[("a", counts(1, &[]))])]));
        assert_eq!((traffic.routes.len(), traffic.nodes.len()), (1, 1));
        assert_eq!([traffic.ticks.len(), traffic.routes["a"].samples.len()], [180; 2]);
        assert_eq!(traffic.total.lately().requests() * 5_000, traffic.lately_ms());
    }

    #[test]
    fn a_full_history_still_takes_a_failing_route() {
        let mut traffic = ClusterTraffic::default();
        let names: Vec<String> = (0..ROUTES_MAX + 10).map(|n| format!("r{n}")).collect();
        let mut routes: Vec<_> = names.iter().map(|name| (name.as_str(), counts(1, &[]))).collect();
        routes.push(("z", counts(0, &[("502", "", 1)])));
        add(&mut traffic, 0, vec![node(1, 5_000, &routes)]);
        assert_eq!((traffic.routes.len(), traffic.harmed[0].route.as_str()), (ROUTES_MAX + 1, "z"));
    }
}
