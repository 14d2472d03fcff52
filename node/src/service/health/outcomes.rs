//! How the requests of each route end on this node, for `apply --watch`. Requests pay nothing for this: it reads the
//! metrics and the record of failed requests.

use crate::ops::{
    samples::{MetricLine, MetricSample, read},
    start_metrics,
};
use gateway::{FailureFilter, GatewayHandle, RequestFailure};
use machine::{Name, history::ResourceHistory, resource::Kind};
use policy::NamedCaller;
use proto::admin::{CauseCount, NodeOutcomes, RouteOutcomes};
use reasons::Reason;
use resources::{
    history::Timeline,
    lost_requests::{LostRequests, revocations::StatementChange, stored_route, takers, touched::FailureCause},
};
use std::{
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet, VecDeque},
    hash::{BuildHasher as _, RandomState},
    time::Duration,
};
use tokio::time::Instant;

/// The two times before a change with which its traffic is compared.
const RECENT: Duration = Duration::from_secs(5 * 60);
const LATEST: Duration = Duration::from_secs(60);
/// Samples that are closer than this share an entry, which bounds the entries of a route.
const STEP: Duration = Duration::from_secs(20);
/// Maximum former routes, and requests without a route, that are compared with each other in one report.
const LOSSES_MAX: usize = 200;
const UNROUTED_MAX: usize = 2_000;
/// The status of a request whose client left.
const CLIENT_CLOSED: &str = "499";

/// Requests by their cause of failure; `None` for those that were served.
type CauseCounts = BTreeMap<Option<FailureCause>, u64>;

/// The outcomes of this node's routes.
pub(super) struct OutcomeWatch {
    /// Tells the counts of this process from those of an earlier one. Never 0.
    process: u64,
    /// Only routes that have had a request.
    routes: BTreeMap<String, CountedRoute>,
}

#[derive(Default)]
struct CountedRoute {
    total: CauseCounts,
    /// The requests of the last `RECENT`, oldest first.
    steps: VecDeque<(Instant, CauseCounts)>,
}

impl Default for OutcomeWatch {
    fn default() -> Self {
        Self { process: RandomState::new().hash_one(std::process::id()).max(1), routes: BTreeMap::new() }
    }
}

impl OutcomeWatch {
    /// Adds the requests since the last sample.
    pub(super) fn sample(&mut self) {
        let now = Instant::now();
        totals().into_iter().for_each(|(route, total)| self.routes.entry(route).or_default().count(total, now));
    }

    /// The counts of `routes`. Without a watched revision, no routes means all.
    pub(super) fn report(
        &mut self,
        gateway: &GatewayHandle,
        history: &ResourceHistory,
        routes: &[String],
        revision: u64,
    ) -> NodeOutcomes {
        self.sample();
        let mut since = since_revision(gateway, history, revision);
        let names: Vec<&String> =
            if revision == 0 && routes.is_empty() { self.routes.keys().collect() } else { routes.iter().collect() };
        let idle = CountedRoute::default();
        let outcomes = names.into_iter().filter_map(|name| {
            let (route, since) = (self.routes.get(name), since.remove(name));
            let route = route.or(since.as_ref().map(|_| &idle))?;
            let window = |length| if revision == 0 { listed(&route.within(length)) } else { Vec::new() };
            Some(RouteOutcomes {
                route: name.clone(),
                total: listed(&route.total),
                recent: window(RECENT),
                latest: window(LATEST),
                since_revision: listed(&since.unwrap_or_default()),
            })
        });
        NodeOutcomes { node: String::new(), process: self.process, routes: outcomes.collect() }
    }
}

impl CountedRoute {
    fn count(&mut self, totals: CauseCounts, now: Instant) {
        self.steps.retain(|(at, _)| now.duration_since(*at) < RECENT);
        for (cause, total) in totals {
            let known = self.total.entry(cause).or_default();
            if total <= *known {
                continue;
            }
            if self.steps.back().is_none_or(|(at, _)| now.duration_since(*at) >= STEP) {
                self.steps.push_back((now, CauseCounts::new()));
            }
            if let Some((_, step)) = self.steps.back_mut() {
                *step.entry(cause).or_default() += total - *known;
            }
            *known = total;
        }
    }

    fn within(&self, length: Duration) -> CauseCounts {
        let mut sums = CauseCounts::new();
        let counts = self.steps.iter().filter(|(at, _)| at.elapsed() < length).flat_map(|(_, step)| step);
        counts.for_each(|(cause, requests)| *sums.entry(*cause).or_default() += requests);
        sums
    }
}

fn listed(counts: &CauseCounts) -> Vec<CauseCount> {
    let name = |cause: Option<FailureCause>| cause.map_or("served", FailureCause::as_str).to_owned();
    counts.iter().map(|(cause, requests)| CauseCount { cause: name(*cause), requests: *requests }).collect()
}

/// The requests of each route since the process started.
fn totals() -> BTreeMap<String, CauseCounts> {
    let mut totals: BTreeMap<String, CauseCounts> = BTreeMap::new();
    let Some(metrics) = start_metrics() else { return totals };
    // Before the errors, so that a request that ends in between never counts as served.
    metrics.each_histogram(metric_names::REQUEST_DURATION_SECONDS, |labels, buckets| {
        // Route names contain no quotes.
        let route = labels.strip_prefix("route=\"").and_then(|rest| rest.split('"').next());
        if let (Some(route), requests @ 1..) = (route.filter(|route| !route.is_empty()), buckets.iter().sum::<u64>()) {
            *totals.entry(route.to_owned()).or_default().entry(None).or_default() += requests;
        }
    });
    for line in read(&metrics.render_watched()) {
        let MetricLine::Sample(MetricSample { name: metric_names::ROUTE_ERRORS_TOTAL, labels, value }) = line else {
            continue;
        };
        let label = |wanted: &str| labels.iter().find(|(name, _)| name == wanted).map_or("", |(_, value)| value);
        let (Some(counts), requests) = (totals.get_mut(label("route")), value as u64) else { continue };
        counts.entry(None).and_modify(|served| *served = served.saturating_sub(requests));
        let cause = match (label("status"), label("reason")) {
            (CLIENT_CLOSED, _) => None,
            (_, "") => Some(FailureCause::Upstream),
            (status, code) => Reason::find(code, status.parse().ok()).and_then(cause_of),
        };
        if cause.is_some() {
            *counts.entry(cause).or_default() += requests;
        }
    }
    totals
}

/// `None` for what no change of resources causes, or causes on purpose: an invalid or revoked credential, a suspension,
/// and a problem of the cluster or the client.
fn cause_of(reason: Reason) -> Option<FailureCause> {
    use FailureCause::{Forbidden, Invalid, Limited, Token, Unauthenticated, Unreachable, Upstream};
    Some(match (reason.description().section, reason.code()) {
        ("Keys, passwords and certificates", "no-credential" | "several-credentials" | "mistyped-key") => {
            Unauthenticated
        }
        (_, "not-permitted" | "not-permitted-as-read" | "guarded-as-read" | "forward-auth-denied") => Forbidden,
        (_, "mcp-tool-not-listed") => FailureCause::NoRoute,
        (_, "used-up" | "no-place" | "over-the-limit") => Limited,
        (_, "forward-auth-status" | "forward-auth-timeout" | "forward-auth-unreachable") => Unreachable,
        (_, "requests-of-upstream" | "upstream-saturated") => Unreachable,
        (_, "no-answer-in-time" | "server-error" | "upstream-error" | "grpc-error" | "fixed-error") => Upstream,
        (_, "no-cost" | "no-price" | "ambiguous-match" | "redirect-target") => Invalid,
        (_, "revoked-token" | "inactive-token" | "expired-token" | "wrong-signature" | "unknown-signing-key") => {
            return None;
        }
        (_, "client-stalled" | "body-broke-off" | "idle") => return None,
        ("Tokens", _) => Token,
        ("Request syntax" | "Request content", _) => Invalid,
        ("Upstreams", _) | (_, "upstream-leads-back") => Unreachable,
        ("Upstream responses", _) => Upstream,
        _ => return None,
    })
}

/// What only the record of failed requests can tell about the time since a revision: the requests that lost a route,
/// and the rejections that remain without those of callers whose access was withdrawn.
fn since_revision(gateway: &GatewayHandle, history: &ResourceHistory, revision: u64) -> BTreeMap<String, CauseCounts> {
    let mut counts: BTreeMap<String, CauseCounts> = BTreeMap::new();
    let (view, compiled) = gateway.published();
    let Some(change) = history.changes.get(&revision).filter(|_| revision <= view.registry.revision) else {
        return counts;
    };
    let record = gateway.failures(FailureFilter { count_max: usize::MAX, ..FailureFilter::default() });
    let mut failures: Vec<(u64, &RequestFailure)> =
        record.failures.iter().map(|one| (record.wall_ms(one.began_us), &**one)).collect();
    failures.sort_by_key(|(at_ms, _)| std::cmp::Reverse(*at_ms));

    let before = LazyCell::new(|| Timeline { registry: &view.registry, history }.without(revision..=revision));
    let excluded =
        LazyCell::new(|| StatementChange::of_policies(&before, &view.registry).excluded_callers(&view.registry));
    let is_withdrawn = |failure: &RequestFailure| {
        let of_consumer = |name: &Name| {
            view.registry.consumers.get(name).is_none_or(|one| one.revision >= revision)
                || excluded.contains(&NamedCaller::Consumer(name.to_string()))
        };
        failure.consumer.as_ref().is_some_and(of_consumer)
            || failure.subject.as_ref().is_some_and(|name| excluded.contains(&NamedCaller::Subject(name.to_string())))
    };
    let (mut mixed, mut unintended) = (BTreeSet::new(), BTreeMap::<(&Name, FailureCause), u64>::new());
    for (_, one) in failures.iter().take_while(|(at_ms, _)| *at_ms >= change.at.0) {
        let cause =
            cause_of(one.reason).filter(|cause| matches!(cause, FailureCause::Forbidden | FailureCause::Limited));
        let Some(key) = one.route.as_ref().zip(cause) else { continue };
        if is_withdrawn(one) {
            mixed.insert(key);
        } else {
            *unintended.entry(key).or_default() += 1;
        }
    }
    for key @ (route, cause) in mixed {
        counts.entry(route.to_string()).or_default().insert(Some(cause), unintended.get(&key).copied().unwrap_or(0));
    }

    // A team does not see the routes without a team, such as a default route. Requests that fail there are lost to it.
    let has_team = |route: &Name| view.registry.team_of_document(Kind::Route, route).is_some();
    let is_unrouted = |one: &RequestFailure| matches!(one.reason, Reason::NoMatch | Reason::OtherMethods);
    failures.retain(|(_, one)| {
        is_unrouted(one) || (compiled.has_teams() && one.route.as_ref().is_some_and(|it| !has_team(it)))
    });
    failures.truncate(UNROUTED_MAX);
    let former = change.documents.iter().filter(|(kind, ..)| *kind == Kind::Route && !failures.is_empty());
    let losses = former.filter_map(|(_, name, document)| {
        let document = document.as_ref()?;
        let route = stored_route(name, document)?;
        let is_of_team = has_team(name) || before.team_of_document(Kind::Route, name).is_some();
        let mut foreign = if is_of_team { takers(&compiled.table, &route) } else { BTreeSet::new() };
        foreign.retain(|index| compiled.routes.get(*index).is_some_and(|taker| !has_team(&taker.name)));
        Some((name, document.revision, LostRequests::without(&route, &compiled.table, &foreign)?, foreign))
    });
    for (name, written_in, lost, foreign) in losses.take(LOSSES_MAX) {
        let is_taken = |one: &RequestFailure| {
            foreign.iter().any(|index| compiled.routes.get(*index).map(|it| &it.name) == one.route.as_ref())
        };
        let times = failures
            .iter()
            .filter(|(_, one)| (is_unrouted(one) || is_taken(one)) && lost.include(&one.method, &one.path))
            .map(|(at_ms, _)| *at_ms);
        let written_ms = history.changes.get(&written_in).map_or(0, |written| written.at.0);
        let times: Vec<u64> = times.filter(|at_ms| *at_ms > written_ms).collect();
        let requests = beyond_background(&times, change.at.0, lost.is_ambiguous);
        counts.entry(name.to_string()).or_default().insert(Some(FailureCause::NoRoute), requests);
    }
    counts
}

/// The requests since a change, among `times`, which are newest first. The record has no hosts, so requests for another
/// host can look like lost ones. They came before the change too, so twice their former rate is not counted.
fn beyond_background(times: &[u64], change_ms: u64, is_ambiguous: bool) -> u64 {
    let (after, before) = times.split_at(times.partition_point(|at_ms| *at_ms >= change_ms));
    let background = match (after.first(), before.last()) {
        (Some(newest), Some(oldest)) if is_ambiguous => {
            (2 * before.len() as u64).saturating_mul(newest - change_ms).div_ceil(change_ms - oldest)
        }
        _ => 0,
    };
    (after.len() as u64).saturating_sub(background)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_cause_has_a_reason_and_no_revocation_has_a_cause() {
        let causes: BTreeSet<FailureCause> = Reason::ALL.iter().copied().filter_map(cause_of).collect();
        assert_eq!(causes.len(), FailureCause::ALL.len());
        for code in
            ["revoked-key", "unknown-key", "disabled-consumer", "revoked-token", "suspended-consumer", "no-lease"]
        {
            assert_eq!(cause_of(Reason::find(code, None).unwrap()), None, "{code}");
        }
    }

    #[test]
    fn a_scanner_that_came_before_the_change_is_not_counted() {
        let steady: Vec<u64> = (1..=20).rev().map(|second| second * 1_000).collect();
        assert_eq!(beyond_background(&steady, 10_500, true), 0);
        assert_eq!(beyond_background(&steady, 10_500, false), 10);
        assert_eq!(beyond_background(&steady, 500, true), 20);
    }
}
