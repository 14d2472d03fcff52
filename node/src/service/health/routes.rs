//! Which traffic has lost its route on this node. Requests pay nothing for this: it reads the counts of `outcomes`, the
//! record of failed requests and the history of resources, which exist anyway.

use super::outcomes::{OutcomeWatch, failures_with_times, is_unrouted};
use gateway::GatewayHandle;
use machine::{Name, Registry, View, Wall, history::ResourceHistory, resource::Kind};
use proto::peer::UnroutedTraffic;
use resources::{
    lost_requests::{LostRequests, is_narrowed, stored_route, touched::changed_keys},
    table::RouteTable,
};
use std::collections::BTreeMap;

/// How long after a revision requests without a route are blamed on it.
const BLAME_MS: u64 = 24 * 60 * 60 * 1_000;
/// The time for which a request without a route counts.
const RECENT_MS: u64 = 60_000;
/// Maximum former routes that are read from the history, and that are kept because they lost requests.
const VERSIONS_MAX: usize = 5_000;
const LOSSES_MAX: usize = 200;
/// Maximum requests without a route that are compared with those, newest first.
const UNROUTED_MAX: usize = 500;
/// The record of failures has no hosts or headers, so a scanner's request may look like one of a route that tested
/// them. Such requests count only from a tenth of the route's former rate: this many times fewer than in five minutes.
const AMBIGUOUS_PART: u64 = 50;

/// The routes that changes have narrowed.
#[derive(Default)]
pub(super) struct RouteWatch {
    /// The current requests of each route when it was last narrowed while it had any, and the time of that.
    former: BTreeMap<Name, (u64, Wall)>,
    /// The cluster's revision at the first sample. The traffic before it is unknown.
    first_revision: Option<u64>,
    /// The resources revision that `losses` were found for.
    losses_revision: u64,
    /// Newest first.
    losses: Vec<RouteLoss>,
}

/// A revision that left requests without a route.
struct RouteLoss {
    revision: u64,
    at: Wall,
    route: Name,
    requests: LostRequests,
}

impl RouteWatch {
    /// Follows the changes of routes since `before`. `outcomes` has just been sampled.
    pub(super) fn follow(&mut self, before: &Registry, view: &View, outcomes: &mut OutcomeWatch) {
        self.first_revision.get_or_insert(view.registry.revision);
        self.former.retain(|_, (_, at)| at.plus_ms(BLAME_MS) >= view.at.wall);
        for (kind, name) in changed_keys(&before.documents, &view.registry.documents) {
            let requests = outcomes.current_requests(name.as_str());
            if *kind != Kind::Route || requests == 0 {
                continue;
            }
            let [old, new] = [before, &view.registry].map(|state| stored_route(name, state.document(*kind, name)?));
            let Some(old) = old.filter(|old| is_narrowed(old, new.as_ref())) else { continue };
            self.former.insert(name.clone(), (requests, view.at.wall));
            let keeps_some = new.is_some_and(|new| {
                overlap(&old.paths, &new.paths)
                    && overlap(&old.hosts, &new.hosts)
                    && overlap(&old.methods, &new.methods)
            });
            // Otherwise the change that corrects a mistyped path would be warned of too, although that path had no request.
            if !keeps_some {
                outcomes.mark_loss(name);
            }
        }
    }

    /// The requests of the last minute that found no route because of a revision.
    pub(super) fn unrouted(&mut self, gateway: &GatewayHandle, raft: &raft::Handle) -> Vec<UnroutedTraffic> {
        let ((view, compiled), now) = (gateway.published(), raft.time().wall);
        let (revision, since) = (view.registry.resources_revision, Wall(now.0.saturating_sub(BLAME_MS)));
        if self.losses_revision != revision {
            (self.losses, self.losses_revision) = (losses(&raft.history(), revision, since, &compiled.table), revision);
        }
        self.losses.retain(|loss| loss.at >= since);
        if self.losses.is_empty() {
            return Vec::new();
        }
        let mut unrouted = failures_with_times(gateway);
        unrouted.retain(|(at_ms, one)| is_unrouted(one) && at_ms.saturating_add(RECENT_MS) > now.0);
        unrouted.truncate(UNROUTED_MAX);
        let mut found = Vec::new();
        for loss in &self.losses {
            let Some(requests_min) = self.requests_min(loss) else { continue };
            let before = unrouted.len();
            unrouted.retain(|(at_ms, one)| *at_ms < loss.at.0 || !loss.requests.include(&one.method, &one.path));
            let requests = (before - unrouted.len()) as u64;
            if requests >= requests_min {
                let (route, example) = (loss.route.to_string(), loss.requests.example.clone());
                found.push(UnroutedTraffic { revision: loss.revision, route, requests, example });
            }
        }
        found
    }

    /// How many requests without a route are evidence of this loss. `None` if the route was idle here, because then
    /// any client could raise the alarm.
    fn requests_min(&self, loss: &RouteLoss) -> Option<u64> {
        match self.former.get(&loss.route).copied().filter(|(_, at)| *at >= loss.at) {
            Some((requests, _)) if loss.requests.is_ambiguous => {
                Some((requests / AMBIGUOUS_PART).clamp(1, UNROUTED_MAX as u64 / 2))
            }
            Some(_) => Some(1),
            // A restart must not end the alarm.
            None => (self.first_revision >= Some(loss.revision) && !loss.requests.is_ambiguous).then_some(1),
        }
    }
}

/// An empty list matches all.
fn overlap<T: PartialEq>(one: &[T], other: &[T]) -> bool {
    one.is_empty() || other.is_empty() || one.iter().any(|item| other.contains(item))
}

/// The former routes since a time whose requests `table` does not route, newest first. `table` is of `revision`.
fn losses(history: &ResourceHistory, revision: u64, since: Wall, table: &RouteTable) -> Vec<RouteLoss> {
    let changes = history.changes.range(..=revision).rev().take_while(|(_, change)| change.at >= since);
    let versions = changes.flat_map(|(revision, change)| {
        let routes = change.documents.iter().filter(|(kind, ..)| *kind == Kind::Route);
        routes.filter_map(|(_, name, document)| Some((*revision, change.at, name, document.as_ref()?)))
    });
    let losses = versions.take(VERSIONS_MAX).filter_map(|(revision, at, name, document)| {
        let requests = LostRequests::of(&stored_route(name, document)?, table)?;
        Some(RouteLoss { revision, at, route: name.clone(), requests })
    });
    losses.take(LOSSES_MAX).collect()
}
