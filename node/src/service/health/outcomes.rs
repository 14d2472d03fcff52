//! How the requests of each route end on this node, for health, warnings and `apply --watch`. Requests pay nothing for
//! this: it reads the metrics and the record of failed requests.

use crate::ops::{
    samples::{MetricLine, MetricSample, read},
    start_metrics,
};
use gateway::{FailureFilter, GatewayHandle, RequestFailure};
use machine::{Name, history::ResourceHistory, resource::Kind};
use policy::NamedCaller;
use proto::admin::{CauseCount, NodeOutcomes, RouteOutcomes};
use proto::judge::{SERVED, WatchedCounts};
use reasons::Reason;
use resources::{
    history::Timeline,
    lost_requests::{LostRequests, revocations::StatementChange, stored_route, takers, touched::FailureCause},
};
use std::{
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet, VecDeque},
    hash::{BuildHasher as _, RandomState},
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;

/// The two times before a change with which its traffic is compared.
pub(super) const RECENT: Duration = Duration::from_secs(5 * 60);
pub(super) const LATEST: Duration = Duration::from_secs(60);
/// Samples that are closer than this share an entry, which bounds the entries of a route.
const STEP: Duration = Duration::from_secs(20);
/// Maximum former routes, and requests without a route, that are compared with each other in one report.
const LOSSES_MAX: usize = 200;
const UNROUTED_MAX: usize = 2_000;
/// The shortest time over which the rate of failures before a change is measured. A request that meets the change can
/// seem a little older than it: the request may have waited, and a node only estimates the cluster's time.
const BACKGROUND_MS_MIN: u64 = 1_000;

/// Requests by their cause of failure; `None` for those that were served.
pub(super) type CauseCounts = BTreeMap<Option<FailureCause>, u64>;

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
    /// `total` at the last change that affected the route.
    at_change: CauseCounts,
    /// The sum of `total` when the route last lost all its requests.
    at_loss: u64,
}

impl Default for OutcomeWatch {
    fn default() -> Self {
        Self { process: RandomState::new().hash_one(std::process::id()).max(1), routes: BTreeMap::new() }
    }
}

impl OutcomeWatch {
    /// Adds the requests since the last sample.
    pub(super) fn sample(&mut self) {
        let (now, totals) = (Instant::now(), totals());
        // The series of a deleted route are gone, and a new route of its name counts from 0.
        self.routes.retain(|route, _| totals.contains_key(route));
        totals.into_iter().for_each(|(route, total)| self.routes.entry(route).or_default().count(total, now));
    }

    /// Whether no route has had a request.
    pub(super) fn is_empty(&self) -> bool {
        self.routes.is_empty()
    }

    /// The route's requests within `RECENT`, as of the last sample.
    pub(super) fn current_requests(&self, route: &str) -> u64 {
        self.routes.get(route).map_or(0, CountedRoute::current)
    }

    /// Notes that the route no longer matches its requests, so that they are not current any more.
    pub(super) fn mark_loss(&mut self, route: &Name) {
        if let Some(counted) = self.routes.get_mut(route.as_str()) {
            counted.at_loss = counted.total.values().sum();
        }
    }

    /// Notes that a change has affected this route, as of the last sample.
    pub(super) fn mark_change(&mut self, route: &Name) {
        if let Some(counted) = self.routes.get_mut(route.as_str()) {
            counted.at_change = counted.total.clone();
        }
    }

    /// The requests of these routes within `length`, and since the last change of each.
    pub(super) fn since_change<'r>(
        &self,
        routes: impl IntoIterator<Item = &'r Name>,
        length: Duration,
    ) -> WatchedCounts {
        let mut sums = WatchedCounts::default();
        for route in routes.into_iter().filter_map(|route| self.routes.get(route.as_str())) {
            for (cause, within) in route.within(length) {
                let of = |counts: &CauseCounts| counts.get(&cause).copied().unwrap_or(0);
                let since = of(&route.total).saturating_sub(of(&route.at_change));
                *sums.0.entry(name_of(cause)).or_default() += within.min(since);
            }
        }
        sums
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
        let closed = gateway.listeners().into_iter().flatten().filter(|port| port.problem.is_some());
        NodeOutcomes {
            node: String::new(),
            process: self.process,
            routes: outcomes.collect(),
            closed_listeners: closed.map(|port| port.name.to_string()).collect(),
        }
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

    fn current(&self) -> u64 {
        let since_loss = self.total.values().sum::<u64>().saturating_sub(self.at_loss);
        since_loss.min(self.within(RECENT).values().sum())
    }

    fn within(&self, length: Duration) -> CauseCounts {
        let mut sums = CauseCounts::new();
        let counts = self.steps.iter().filter(|(at, _)| at.elapsed() < length).flat_map(|(_, step)| step);
        counts.for_each(|(cause, requests)| *sums.entry(*cause).or_default() += requests);
        sums
    }
}

fn listed(counts: &CauseCounts) -> Vec<CauseCount> {
    counts.iter().map(|(cause, requests)| CauseCount { cause: name_of(*cause), requests: *requests }).collect()
}

fn name_of(cause: Option<FailureCause>) -> String {
    cause.map_or(SERVED, FailureCause::as_str).to_owned()
}

/// The requests of each route since the process started. The empty name has the failures before routing.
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
        let MetricLine::Sample(MetricSample { name, labels, value }) = line else { continue };
        let label = |wanted: &str| labels.iter().find(|(name, _)| name == wanted).map_or("", |(_, value)| value);
        let cause = match name {
            metric_names::ROUTE_ERRORS_TOTAL => {
                Reason::find(label("reason"), label("status").parse().ok()).map_or(FailureCause::Upstream, cause_of)
            }
            metric_names::PREFLIGHTS_DENIED_TOTAL => FailureCause::Preflight,
            metric_names::TLS_HANDSHAKES_FAILED_TOTAL => FailureCause::NoRoute,
            _ => continue,
        };
        let (counts, requests) = (totals.entry(label("route").to_owned()).or_default(), value as u64);
        counts.entry(None).and_modify(|served| *served = served.saturating_sub(requests));
        *counts.entry(Some(cause)).or_default() += requests;
    }
    totals
}

/// Every reason has a cause, so a new one counts as a failure unless it is added to the first two lists.
fn cause_of(reason: Reason) -> FailureCause {
    use Reason as R;
    let description = reason.description();
    match (reason, description.section, description.status) {
        (R::RevokedKey | R::ExpiredKey | R::RevokedCertificate | R::ExpiredCertificate | R::RevokedToken, ..)
        | (R::PausedKey | R::DisabledConsumer | R::CredentialEnded, ..) => FailureCause::Revoked,
        _ if reason.code().starts_with("suspended-") => FailureCause::Revoked,
        (R::UnknownKey | R::WrongSecret | R::UnknownUser | R::UnknownCertificate, ..)
        | (R::ExpiredToken | R::InactiveToken | R::InvalidAssertion | R::UnknownSigningKey | R::WrongSignature, ..) => {
            FailureCause::Credential
        }
        (R::NoLease | R::LeaseEnded | R::IsolatedMax | R::Removed | R::NoAllowance | R::ChangedWhileWaiting, ..)
        | (R::RequestsInFlight | R::WorkerLate | R::Memory | R::OpenFiles | R::Stopping, ..) => FailureCause::Cluster,
        (R::NoTarget | R::ConnectRefused | R::ConnectTimeout, ..) => FailureCause::Unreachable,
        (R::NoMatch | R::OtherMethods | R::McpToolNotListed, ..) => FailureCause::NoRoute,
        (R::GuardedAsRead | R::NotPermittedAsRead, ..) => FailureCause::Spelling,
        (_, "Keys, passwords and certificates", _) => FailureCause::Unauthenticated,
        (_, "Tokens", _) => FailureCause::Token,
        (_, "Policies, limits and suspensions", "403") | (R::ForwardAuthDenied, ..) => FailureCause::Forbidden,
        (_, _, "429") => FailureCause::Limited,
        (_, "Request syntax" | "Request content" | "MCP", _) | (_, _, "400") => FailureCause::Invalid,
        _ => FailureCause::Upstream,
    }
}

/// What only the record of failed requests can tell about the time since a revision: the requests that lost a route,
/// and the rejections that remain without those of callers whose access was withdrawn.
pub(super) fn since_revision(
    gateway: &GatewayHandle,
    history: &ResourceHistory,
    revision: u64,
) -> BTreeMap<String, CauseCounts> {
    let mut counts: BTreeMap<String, CauseCounts> = BTreeMap::new();
    let (view, compiled) = gateway.published();
    let Some(change) = history.changes.get(&revision).filter(|_| revision <= view.registry.revision) else {
        return counts;
    };
    let mut failures = failures_with_times(gateway);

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
    let (mut excluded, mut unintended) = (BTreeMap::new(), BTreeMap::new());
    for (_, one) in failures.iter().take_while(|(at_ms, _)| *at_ms >= change.at.0) {
        let cause = Some(cause_of(one.reason))
            .filter(|it| matches!(it, FailureCause::Forbidden | FailureCause::Spelling | FailureCause::Limited));
        let Some(key) = one.route.as_ref().zip(cause) else { continue };
        *if is_withdrawn(one) { &mut excluded } else { &mut unintended }.entry(key).or_insert(0_u64) += 1;
    }
    for (key @ (route, cause), requests) in excluded {
        let counts = counts.entry(route.to_string()).or_default();
        counts.insert(Some(cause), unintended.get(&key).copied().unwrap_or(0));
        *counts.entry(Some(FailureCause::Excluded)).or_default() += requests;
    }

    // A team does not see the routes without a team, such as a default route. Requests that fail there are lost to it.
    let has_team = |route: &Name| view.registry.team_of_document(Kind::Route, route).is_some();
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

/// The record of failed requests, each with the cluster's time at its start. Newest first.
pub(super) fn failures_with_times(gateway: &GatewayHandle) -> Vec<(u64, Arc<RequestFailure>)> {
    let record = gateway.failures(FailureFilter { count_max: usize::MAX, ..FailureFilter::default() });
    let mut failures =
        Vec::from_iter(record.failures.iter().map(|one| (record.wall_ms(one.began_us), Arc::clone(one))));
    failures.sort_by_key(|(at_ms, _)| std::cmp::Reverse(*at_ms));
    failures
}

pub(super) const fn is_unrouted(failure: &RequestFailure) -> bool {
    matches!(failure.reason, Reason::NoMatch | Reason::OtherMethods)
}

/// The requests since a change, among `times`, which are newest first. The record has no hosts, so requests for another
/// host can look like lost ones. They came before the change too, so twice their former rate is not counted.
fn beyond_background(times: &[u64], change_ms: u64, is_ambiguous: bool) -> u64 {
    let (after, before) = times.split_at(times.partition_point(|at_ms| *at_ms >= change_ms));
    let background = match (after.first(), before.last()) {
        (Some(newest), Some(oldest)) if is_ambiguous => {
            let measured_ms = (change_ms - oldest).max(BACKGROUND_MS_MIN);
            (2 * before.len() as u64).saturating_mul(newest - change_ms).div_ceil(measured_ms)
        }
        _ => 0,
    };
    (after.len() as u64).saturating_sub(background)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_current_for_five_minutes() {
        let mut route = CountedRoute::default();
        let began = Instant::now();
        let mut at = |seconds, total| {
            route.count(CauseCounts::from([(None, total)]), began + Duration::from_secs(seconds));
            route.current()
        };
        assert_eq!([at(0, 7), at(10, 9), at(200, 10), at(300, 10), at(500, 10)], [7, 9, 10, 1, 0]);
    }

    #[test]
    fn only_reasons_about_the_caller_itself_are_excused() {
        let is_excused =
            |reason: &&Reason| matches!(cause_of(**reason), FailureCause::Revoked | FailureCause::Credential);
        // An assertion is the credential of a token exchange, which OAuth rejects with 400.
        for reason in Reason::ALL.iter().filter(is_excused).filter(|reason| **reason != Reason::InvalidAssertion) {
            let has_status = ["401", "429"].iter().any(|status| reason.description().status.starts_with(status));
            assert!(has_status, "{reason}");
        }
        for (reason, cause) in [
            (Reason::RevokedKey, FailureCause::Revoked),
            (Reason::SuspendedConsumer, FailureCause::Revoked),
            (Reason::NoLease, FailureCause::Cluster),
            (Reason::CrossSiteCookie, FailureCause::Unauthenticated),
            (Reason::OtherAudience, FailureCause::Token),
            (Reason::NotPermitted, FailureCause::Forbidden),
            (Reason::GuardedAsRead, FailureCause::Spelling),
            (Reason::UsedUp, FailureCause::Limited),
            (Reason::McpOrigin, FailureCause::Invalid),
            (Reason::ClientLeft, FailureCause::Upstream),
        ] {
            assert_eq!(cause_of(reason), cause, "{reason}");
        }
    }

    #[test]
    fn a_scanner_that_came_before_the_change_is_not_counted() {
        let steady: Vec<u64> = (1..=20).rev().map(|second| second * 1_000).collect();
        assert_eq!(beyond_background(&steady, 10_500, true), 0);
        assert_eq!(beyond_background(&steady, 10_500, false), 10);
        assert_eq!(beyond_background(&steady, 500, true), 20);
    }

    #[test]
    fn lost_requests_that_seem_a_little_older_than_the_change_do_not_hide_the_others() {
        for pause_ms in [1, 10, 100] {
            let lost: Vec<u64> = (0..200).rev().map(|number| number * pause_ms).collect();
            for early_ms in 0..=100.min(20 * pause_ms) {
                let counted = beyond_background(&lost, early_ms, true);
                assert!(counted >= 100, "{counted} of 200, {pause_ms} ms apart, {early_ms} ms early");
            }
        }
    }
}
