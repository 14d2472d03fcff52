//! Watches every change on this node as `apply --watch` does, for the health problem `route_harmed`. It keeps each affected
//! route's counts from before the change, and has no thresholds: `proto::judge` decides.
//!
//! Only rejections are blamed. An upstream may fail at any time, and `routes` reports the requests that have lost a route.

use super::outcomes::{LATEST, OutcomeWatch, RECENT, since_revision};
use gateway::GatewayHandle;
use machine::{Name, Registry, history::ResourceHistory};
use proto::{
    judge::{OF_UPSTREAM, TrafficVerdict, WatchedCounts, WatchedRoute, judge},
    peer::HarmedTraffic,
};
use resources::{
    compile::Compiled,
    lost_requests::touched::{FailureCause, RouteExposure, exposed_routes},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::Instant;

/// How long after a change its rejections are reported, unless an operator accepts them.
const BLAME: Duration = Duration::from_secs(60 * 60);
/// Maximum routes in a report.
const HARMED_MAX: usize = 100;

/// The routes that recent changes have affected.
#[derive(Default)]
pub(super) struct HarmWatch {
    routes: BTreeMap<Name, AffectedRoute>,
}

/// A route, and the change that its rejections would be blamed on.
struct AffectedRoute {
    revision: u64,
    at: Instant,
    /// The rejections that the change can cause.
    causes: Vec<String>,
    predecessors: BTreeSet<Name>,
    /// The requests of the route and its predecessors before the change, within `RECENT` and `LATEST`.
    before: [WatchedCounts; 2],
}

impl HarmWatch {
    /// Follows the change from one state to the next. `outcomes` has just been sampled.
    pub(super) fn follow(
        &mut self,
        gateway: &GatewayHandle,
        history: &ResourceHistory,
        [before, after]: [(&Registry, &Compiled); 2],
        outcomes: &mut OutcomeWatch,
    ) {
        let is_idle = outcomes.is_empty() || before.0.documents.ptr_eq(&after.0.documents);
        let exposed = if is_idle { BTreeMap::new() } else { exposed_routes(before, after) };
        if exposed.is_empty() && self.routes.values().all(|route| route.at.elapsed() < RECENT) {
            return;
        }
        let harmed = BTreeSet::from_iter(self.harmed(gateway, history, outcomes).into_iter().map(|one| one.route));
        // A harmed route keeps the revision that harmed it, so that an edit which does not help does not hide the harm.
        self.routes.retain(|name, route| {
            let age = route.at.elapsed();
            if harmed.contains(name.as_str()) { age < BLAME } else { age < RECENT && !exposed.contains_key(name) }
        });
        let mut changes = history.changes.range(..=after.0.revision).rev();
        let revision = changes.find(|(_, change)| !change.documents.is_empty()).map_or(0, |(revision, _)| *revision);
        for (name, exposure) in &exposed {
            // A new route can have requests before this sample. They are no traffic from before the change.
            if before.1.route_named(name).is_none() {
                outcomes.mark_change(name);
            }
            if let Some(affected) = AffectedRoute::new(name, revision, exposure, outcomes) {
                self.routes.entry(name.clone()).or_insert(affected);
            }
        }
        for (name, exposure) in &exposed {
            exposure.predecessors.iter().chain([name]).for_each(|route| outcomes.mark_change(route));
        }
    }

    /// Stops watching the routes of a revision whose rejections are meant.
    pub(super) fn accept(&mut self, revision: u64) {
        self.routes.retain(|_, route| route.revision != revision);
    }

    /// Whether no change is being watched.
    pub(super) fn is_empty(&self) -> bool {
        self.routes.is_empty()
    }

    /// The routes that clearly reject more in the last minute than before their change, newest change first.
    pub(super) fn harmed(
        &self,
        gateway: &GatewayHandle,
        history: &ResourceHistory,
        outcomes: &OutcomeWatch,
    ) -> Vec<HarmedTraffic> {
        let mut changes: BTreeMap<u64, Vec<WatchedRoute>> = BTreeMap::new();
        for (name, route) in &self.routes {
            changes.entry(route.revision).or_default().push(route.watched(name, outcomes));
        }
        let mut found = Vec::new();
        for (revision, mut routes) in changes.into_iter().rev() {
            // The record of failed requests is costly to read, and can only excuse rejections.
            if !matches!(judge(&routes), TrafficVerdict::Broken(_)) {
                continue;
            }
            excuse_withdrawn(&mut routes, gateway, history, revision);
            let TrafficVerdict::Broken(regressions) = judge(&routes) else { continue };
            found.extend(regressions.into_iter().map(|one| HarmedTraffic {
                revision,
                route: one.route,
                cause: one.cause,
                requests: one.requests,
                failed: one.failed,
                requests_before: one.requests_before,
                failed_before: one.failed_before,
            }));
        }
        found.truncate(HARMED_MAX);
        found
    }
}

impl AffectedRoute {
    /// `None` if the route had no requests, or the change cannot make the gateway reject any.
    fn new(name: &Name, revision: u64, exposure: &RouteExposure, outcomes: &OutcomeWatch) -> Option<Self> {
        let is_rejection =
            |cause: &&FailureCause| **cause != FailureCause::NoRoute && !OF_UPSTREAM.contains(&cause.as_str());
        let causes = Vec::from_iter(exposure.causes.iter().filter(is_rejection).map(|cause| cause.as_str().to_owned()));
        let predecessors = exposure.predecessors.clone();
        let before = [RECENT, LATEST].map(|length| outcomes.since_change(predecessors.iter().chain([name]), length));
        let is_watched = !causes.is_empty() && before.iter().any(|counts| counts.requests() > 0);
        is_watched.then(|| Self { revision, at: Instant::now(), causes, predecessors, before })
    }

    /// The minute before the change stands for the lead-in of a watch.
    fn watched(&self, name: &Name, outcomes: &OutcomeWatch) -> WatchedRoute {
        let [recent, latest] = &self.before;
        WatchedRoute {
            name: name.to_string(),
            causes: self.causes.clone(),
            before: [recent, latest, latest].map(WatchedCounts::clone),
            lead_ins: self.at.elapsed().min(LATEST).div_duration_f64(LATEST),
            after: outcomes.since_change([name], LATEST),
            relatives: outcomes.since_change(&self.predecessors, LATEST),
            ..WatchedRoute::default()
        }
    }
}

/// Leaves out the rejections of callers whose access the revision has withdrawn by name.
fn excuse_withdrawn(routes: &mut [WatchedRoute], gateway: &GatewayHandle, history: &ResourceHistory, revision: u64) {
    let mut unintended = since_revision(gateway, history, revision);
    for route in routes {
        for (cause, remaining) in unintended.remove(&route.name).unwrap_or_default() {
            if let Some(counted) = cause.and_then(|cause| route.after.0.get_mut(cause.as_str())) {
                *counted = remaining.min(*counted);
            }
        }
    }
}
