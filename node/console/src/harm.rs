//! Decides which routes harm their clients, and ranks them. Rejected requests are the clients' own fault, so they count
//! neither as failures nor as successes: a flood of bad keys must neither raise an alarm nor hide one.
//!
//! This describes the present. Whether a change is to blame is not decided here: the cluster's health says so.
//! `proto::judge` cannot replace this: it compares traffic before and after a change, and an outage needs no change.

use crate::history::{INTERVAL, Sample, TrafficSeries};
use std::collections::BTreeMap;

/// The samples that count as now: 15 s.
pub(crate) const NOW_TICKS: u64 = 3;
/// A route whose last requests all failed stays failing for this many samples without further requests: 5 minutes.
const QUIET_TICKS: u64 = 60;
/// A route is failing from this share of failed requests.
const FAILING_SHARE: f32 = 0.05;
/// A route is degraded from this share of failed requests, or from `NOTABLE_RATE` of them.
const DEGRADED_SHARE: f32 = 0.01;
/// Requests a second that deserve a notice, however busy the route is.
const NOTABLE_RATE: f32 = 1.0;
/// The share of requests whose clients disconnect if the upstream hangs.
const ABANDONED_SHARE: f32 = 0.5;
/// Fewer disconnects a second are single clients.
const CLIENTS_RATE_MIN: f32 = 0.3;
/// So many rejections in a row show that no caller is served, however slowly they come.
const REJECTIONS_MIN: f32 = 5.0;
/// The share of rejected requests that suggests a wrong policy or limit.
const REJECTED_SHARE: f32 = 0.95;

/// How a route harms its clients, worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum HarmKind {
    /// Many of its requests get a 5xx.
    Failing,
    /// Some of its requests get a 5xx.
    Degraded,
    /// Most clients disconnect before the response.
    Stalling,
    /// Nearly all requests are rejected. This is no outage.
    Rejecting,
}

/// A route that harms its clients.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct RouteHarm {
    pub route: String,
    pub kind: HarmKind,
    /// The affected requests a second, on all nodes. 0 if the route has had no requests since they failed.
    pub rate: f32,
    /// Their share of the route's requests.
    pub share: f32,
}

impl HarmKind {
    /// The colour and the label of a route in this state.
    pub(crate) const fn label(self) -> (&'static str, &'static str) {
        match self {
            Self::Failing => ("bad", "Failing"),
            Self::Degraded => ("warn", "Degraded"),
            Self::Stalling => ("warn", "Stalling"),
            Self::Rejecting => ("idle", "Rejecting"),
        }
    }
}

/// The harmful routes at the sample `tick`. Those that fail the most requests a second come first.
pub(crate) fn rank(routes: &BTreeMap<String, TrafficSeries>, tick: u64) -> Vec<RouteHarm> {
    let harm = |(route, series): (&String, &TrafficSeries)| {
        let (kind, rate, share) = judge(series, tick)?;
        // Requests without a route are always rejected.
        (kind != HarmKind::Rejecting || !route.is_empty()).then(|| RouteHarm {
            route: route.clone(),
            kind,
            rate,
            share,
        })
    };
    let mut harmed: Vec<RouteHarm> = routes.iter().filter_map(harm).collect();
    let group = |harm: &RouteHarm| harm.kind.max(HarmKind::Degraded);
    harmed.sort_by(|a, b| group(a).cmp(&group(b)).then(b.rate.total_cmp(&a.rate)));
    harmed
}

fn judge(series: &TrafficSeries, tick: u64) -> Option<(HarmKind, f32, f32)> {
    let within = |ticks: u64| series.samples.iter().rev().take_while(move |sample| sample.tick + ticks > tick);
    // A route that has just begun to fail is ranked by its current rate, not by a third of it.
    let rate = |of: fn(&Sample) -> f32| {
        let mean = within(NOW_TICKS).map(of).sum::<f32>() / NOW_TICKS as f32;
        within(1).map(of).fold(mean, f32::max)
    };
    let sum = |of: fn(&Sample) -> f32| within(NOW_TICKS).map(of).sum::<f32>();
    let (failed, abandoned, rejected) = (sum(|one| one.failed), sum(|one| one.abandoned), sum(|one| one.rejected));
    let served = sum(|one| one.requests) - rejected;
    let share = |part: f32, whole: f32| if part > 0.0 { part / whole.max(part) } else { 0.0 };

    let last = within(QUIET_TICKS).find(|sample| sample.failed > 0.0 || has_successes(sample));
    let failed_share = if last.is_some_and(|last| !has_successes(last)) { 1.0 } else { share(failed, served) };
    let failed_rate = rate(|one| one.failed);
    if failed_share >= FAILING_SHARE {
        return Some((HarmKind::Failing, failed_rate, failed_share));
    }
    if failed_share >= DEGRADED_SHARE || failed_rate >= NOTABLE_RATE {
        return Some((HarmKind::Degraded, failed_rate, failed_share));
    }
    if share(abandoned, served) >= ABANDONED_SHARE && abandoned / NOW_TICKS as f32 >= CLIENTS_RATE_MIN {
        return Some((HarmKind::Stalling, rate(|one| one.abandoned), share(abandoned, served)));
    }
    let (rejected_rate, rejected_share) = (rate(|one| one.rejected), share(rejected, served + rejected));
    (rejected_share >= REJECTED_SHARE && rejected_rate >= NOTABLE_RATE).then_some((
        HarmKind::Rejecting,
        rejected_rate,
        rejected_share,
    ))
}

/// The age of the last sample in which a request succeeded, in samples.
pub(crate) fn ticks_since_success(series: &TrafficSeries, tick: u64) -> Option<u64> {
    Some(tick.saturating_sub(series.samples.iter().rfind(|sample| has_successes(sample))?.tick))
}

/// Whether several requests were rejected in the last minutes, and none has succeeded since.
pub(crate) fn rejects_all(series: &TrafficSeries, tick: u64) -> bool {
    let recent = series.samples.iter().rev().take_while(|sample| sample.tick + QUIET_TICKS > tick);
    let rejected: f32 = recent.take_while(|sample| !has_successes(sample)).map(|sample| sample.rejected).sum();
    (rejected * INTERVAL.as_secs_f32()).round() >= REJECTIONS_MIN
}

fn has_successes(sample: &Sample) -> bool {
    // Far less than one request in an interval, and more than the rounding error of the sums.
    let least = (0.05 / INTERVAL.as_secs_f32()).max(sample.requests * 1e-5);
    sample.requests - sample.rejected - sample.failed - sample.abandoned > least
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        history::{
            ClusterTraffic,
            tests::{add, node},
        },
        report::{RequestCounts, tests::counts},
    };

    fn failures(good: u64, failed: u64) -> RequestCounts {
        counts(good, &[("503", "connect-refused", failed)])
    }

    /// The state of one route after each of these samples.
    fn states(samples: Vec<RequestCounts>) -> Vec<Option<HarmKind>> {
        let mut traffic = ClusterTraffic::default();
        let after = |(tick, counts)| {
            add(&mut traffic, tick, vec![node(1, 5_000, &[("a", counts)])]);
            traffic.harmed.first().map(|harm| harm.kind)
        };
        (0..).zip(samples).map(after).collect()
    }

    #[test]
    fn routes_are_ranked_by_their_failed_requests_on_all_nodes() {
        let mut traffic = ClusterTraffic::default();
        let keyless = counts(0, &[("401", "no-credential", 9_000)]);
        let first = [("small", failures(0, 30)), ("large", failures(1_000, 20)), ("keyless", keyless)];
        let second = [("large", failures(1_000, 20)), ("fine", failures(10_000, 1))];
        add(&mut traffic, 0, vec![node(1, 5_000, &first), node(2, 5_000, &second)]);
        let ranked: Vec<_> = traffic.harmed.iter().map(|harm| (harm.route.as_str(), harm.kind, harm.rate)).collect();
        let expected = [
            ("large", HarmKind::Degraded, 8.0),
            ("small", HarmKind::Failing, 6.0),
            ("keyless", HarmKind::Rejecting, 1_800.0),
        ];
        assert_eq!(ranked, expected);
    }

    #[test]
    fn a_route_recovers_when_its_requests_succeed() {
        let failing = Some(HarmKind::Failing);
        let samples = [(9, 0), (0, 9), (9, 0), (9, 0), (9, 0)].map(|(good, failed)| failures(good, failed));
        assert_eq!(states(samples.into()), [None, failing, failing, failing, None]);
    }

    #[test]
    fn a_quiet_route_is_failing_until_a_request_succeeds_or_five_minutes_pass() {
        let quiet = |samples| [vec![failures(0, 1)], vec![RequestCounts::default(); samples]].concat();
        assert_eq!(states(quiet(60))[59..], [Some(HarmKind::Failing), None]);
        assert_eq!(states([quiet(9), vec![failures(1, 0)]].concat())[9..], [Some(HarmKind::Failing), None]);
    }

    #[test]
    fn client_errors_neither_cause_nor_hide_a_failure() {
        let theirs = [("401", "unknown-key", 5_000), ("403", "not-permitted", 50), ("429", "used-up", 50)];
        assert_eq!(states(vec![counts(1_000, &theirs), counts(0, &[("404", "", 500)])]), [None, None]);
        let hidden = counts(0, &[theirs[0], ("500", "", 2)]);
        assert_eq!(states(vec![hidden, counts(0, &theirs)]), [Some(HarmKind::Failing); 2]);
    }

    #[test]
    fn a_grpc_server_error_is_a_failure_despite_its_http_status() {
        assert_eq!(states(vec![counts(0, &[("200", "grpc-error", 9)])]), [Some(HarmKind::Failing)]);
    }

    #[test]
    fn a_response_that_breaks_off_is_a_failure() {
        assert_eq!(states(vec![counts(0, &[("200", "answer-broke-off", 9)])]), [Some(HarmKind::Failing)]);
    }

    #[test]
    fn clients_that_give_up_in_numbers_are_noticed() {
        let gone = |count| counts(0, &[("499", "", count)]);
        assert_eq!(states(vec![gone(1), gone(20)]), [None, Some(HarmKind::Stalling)]);
    }
}
