//! The node's side of `apply --watch`: the routes that a revision can affect, their requests on every node, and what to
//! roll back. It keeps no state, so any node can continue a watch. `quoratectl` judges the counts.

use crate::{Admin, CallingOperator, health::DETAIL_TIMEOUT};
use access::RollbackStates;
use machine::{
    Name, Registry, View,
    history::{ReplacedResources, ResourceHistory},
    owner::Ownable,
    resource::Kind,
};
use pki::{ask::ask_members, problem::Problem};
use prost::Message;
use proto::{
    admin::{NodeOutcomes, RollbackRequest, TouchedRoute, WatchReply, WatchRequest},
    peer::{RouteUseRequest, node_health_client::NodeHealthClient},
};
use resources::{
    ChangePlan, Diagnostic,
    compile::Compiled,
    document::SharedItem,
    history::{RollbackDraft, Timeline},
    lost_requests::touched::{FailureCause, RouteExposure, exposed_routes, routes_by_upstream, watched_routes},
    team::territory,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tokio_util::sync::CancellationToken;

/// Maximum routes that one touched route is compared with.
const CONTROLS_MAX: usize = 50;
/// Enough for a report in which each of the most routes that a cluster can have is busy.
const REPORT_BYTES_MAX: usize = 64 * 1024 * 1024;

const ACCESS_STAYS: &str = "its policies, consumers, issuers, teams and suspension rules are not rolled back";

/// A rollback that was tried on a copy of the state.
struct TriedRollback {
    plan: ChangePlan,
    objection: Option<&'static str>,
    /// The number of broken routes whose failures it can end.
    explained: usize,
}

impl Admin {
    pub(super) async fn watch_revision(
        &self,
        caller: &CallingOperator,
        WatchRequest { revision, checked_revision, routes }: WatchRequest,
    ) -> Result<WatchReply, Problem> {
        let view = self.read().await?;
        let history = self.raft().history();
        let change = history.changes.get(&revision).filter(|_| revision <= view.registry.revision).cloned();
        if revision > 0 && change.is_none() {
            let message = format!("the history has no change of resources for revision {revision}");
            return Err(Problem::refused("unknown_past", message));
        }
        let scope = WatchScope { team: caller.team.clone(), registry: view.registry.clone(), change };
        let mut reply = WatchReply { revision: view.registry.revision, ..WatchReply::default() };
        if revision > 0 && checked_revision < view.registry.resources_revision.max(1) {
            let (scope, latest) = (scope.clone(), Arc::clone(&self.latest));
            let compare =
                move |_: &_| scope.compare(&history, &latest.compiled(&scope.registry), revision, checked_revision);
            reply = self.jobs.run(caller, compare).await?;
        }
        let named = reply.touched.iter().flat_map(|one| one.controls.iter().chain([&one.route]));
        let routes: BTreeSet<String> = named.cloned().chain(routes).filter(|route| scope.has_route(route)).collect();
        if revision == 0 || !routes.is_empty() {
            reply.nodes = self.outcomes(routes.into_iter().collect(), revision).await;
        }
        for node in &mut reply.nodes {
            node.routes.retain(|one| scope.has_route(&one.route));
            node.closed_listeners.retain(|name| scope.has_listener(name));
        }
        Ok(reply)
    }

    /// Plans the first rollback that helps and is safe: the routing half if it explains all failures, both halves, and
    /// the routing half if it explains some. Otherwise the plan is empty.
    pub(crate) async fn plan_watched_rollback(
        &self,
        caller: &CallingOperator,
        view: &Arc<View>,
        request: &RollbackRequest,
        draft: RollbackDraft,
    ) -> Result<ChangePlan, Problem> {
        let name = draft.file.name();
        let kept = |mut plan: ChangePlan, message: String| {
            plan.warnings
                .insert(0, Diagnostic { file: name.clone(), line: 0, column: 0, field: String::new(), message });
            Ok(plan)
        };
        let routing = self.try_rollback(caller, view, request, draft.routing_half(), true).await;
        let whole = self.try_rollback(caller, view, request, draft, false).await;
        let all = request.broken.len().max(1);
        match (routing.ok().filter(|it| it.objection.is_none() && !it.plan.changes.is_empty()), whole) {
            (Some(routing), Ok(whole)) if routing.plan.changes.len() == whole.plan.changes.len() => Ok(routing.plan),
            (Some(routing), _) if routing.explained == all => {
                kept(routing.plan, format!("{ACCESS_STAYS}, because the rest explains the failures"))
            }
            (_, Ok(TriedRollback { plan, objection: None, .. })) => Ok(plan),
            (Some(routing), _) => kept(routing.plan, format!("{ACCESS_STAYS}, so that no caller regains access")),
            (_, Ok(TriedRollback { plan, objection: Some(why), .. })) => {
                let nothing = ChangePlan { changes: Vec::new(), listing: Vec::new(), warnings: Vec::new(), ..plan };
                kept(nothing, format!("is not rolled back, because {why}"))
            }
            (_, Err(problem)) => Err(problem),
        }
    }

    async fn try_rollback(
        &self,
        caller: &CallingOperator,
        view: &Arc<View>,
        request: &RollbackRequest,
        draft: RollbackDraft,
        keeps_access: bool,
    ) -> Result<TriedRollback, Problem> {
        let plan = self.plan_draft(caller, view, draft).await?;
        let (view, history, latest) = (Arc::clone(view), self.raft().history(), Arc::clone(&self.latest));
        let (revision, broken) = (request.revision, request.broken.clone());
        let judge = move |abandoned: &CancellationToken| {
            let now = &view.registry;
            let before = Timeline { registry: now, history: &history }.without(revision..=revision);
            let states = RollbackStates::new(
                [before, now.clone(), now.preview(&plan.changes, view.at.tick)?],
                &latest.compiled(now),
            );
            let undone = states.undone();
            let explained = broken.iter().filter(|one| {
                if one.causes.iter().any(|seen| seen == FailureCause::Spelling.as_str()) {
                    return states.may_unguard(&undone, &one.route);
                }
                let Some(exposure) = undone.get(one.route.as_str()) else { return false };
                // If the guards are as they were, the access half is the likelier cause of these two.
                let is_of_access = |cause| matches!(cause, FailureCause::Forbidden | FailureCause::Token);
                let may_end =
                    |cause: &&FailureCause| !keeps_access || exposure.has_other_guards || !is_of_access(**cause);
                exposure.causes.iter().filter(may_end).any(|cause| one.causes.iter().any(|seen| seen == cause.as_str()))
            });
            let explained = explained.count();
            let objection = match explained {
                0 if !broken.is_empty() => Some("that would not end the failures"),
                _ => states.objection(keeps_access, &|| abandoned.is_cancelled()),
            };
            Ok(TriedRollback { plan, objection, explained })
        };
        self.jobs.run(caller, judge).await?
    }

    async fn outcomes(&self, routes: Vec<String>, watched_revision: u64) -> Vec<NodeOutcomes> {
        let routes = &routes;
        let reports = ask_members(&self.registrar, DETAIL_TIMEOUT * 2, |channel| async move {
            let Some(channel) = channel else {
                return Ok(self.health.own_outcomes(routes.clone(), watched_revision).await);
            };
            let mut client = NodeHealthClient::new(channel).max_decoding_message_size(REPORT_BYTES_MAX);
            let request = RouteUseRequest { routes: routes.clone(), outcomes: true, watched_revision };
            Ok(NodeOutcomes::decode(client.route_use(request).await?.into_inner().outcomes).unwrap_or_default())
        });
        let reports = reports.await.into_iter();
        reports
            .map(|(member, report)| NodeOutcomes { node: member.name.to_string(), ..report.unwrap_or_default() })
            .collect()
    }
}

/// What a caller may see of a watched change.
#[derive(Clone)]
struct WatchScope {
    team: Option<Name>,
    registry: Registry,
    change: Option<Arc<ReplacedResources>>,
}

impl WatchScope {
    /// The empty name stands for the requests without a route, which belong to no team.
    fn has_route(&self, name: &str) -> bool {
        (name.is_empty() && self.team.is_none()) || Name::new(name).is_ok_and(|name| self.has(Kind::Route, &name))
    }

    /// Whether the caller's routes may be served on this listener.
    fn has_listener(&self, name: &str) -> bool {
        let is_it = |item: &SharedItem| matches!(item, SharedItem::Document(Kind::Listener, it) if it.as_str() == name);
        self.team.as_ref().is_none_or(|team| territory(&self.registry, team).uses.iter().any(is_it))
    }

    /// Whether the document is the caller's, or was until the watched change deleted it.
    fn has(&self, kind: Kind, name: &Name) -> bool {
        let Some(team) = &self.team else { return true };
        let resource = Ownable::Document(kind, name.clone());
        if self.registry.has_resource(&resource) {
            return self.registry.owners.get(&resource) == Some(team);
        }
        let former = self.change.as_ref().map(|change| change.owners.as_slice()).unwrap_or_default();
        let found = former.binary_search_by(|(one, _)| one.cmp(&resource)).ok().and_then(|at| former.get(at));
        found.is_some_and(|(_, owner)| owner.as_ref() == Some(team))
    }

    /// The reply without its counts. `compiled` is of the current registry.
    fn compare(&self, history: &ResourceHistory, compiled: &Compiled, revision: u64, checked: u64) -> WatchReply {
        let now = &self.registry;
        let timeline = Timeline { registry: now, history };
        let known = timeline.without(checked.max(revision).saturating_add(1)..);
        let known_compiled = Compiled::new(&known, compiled);
        let later = exposed_routes((&known, &known_compiled), (now, compiled)).into_keys();
        let mut reply = WatchReply {
            revision: now.revision,
            touched_later: later.filter(|name| self.has(Kind::Route, name)).map(|name| name.to_string()).collect(),
            superseded_by: self.superseded_by(history, revision).unwrap_or(0),
            ..WatchReply::default()
        };
        if checked == 0 {
            let before = timeline.without(revision..);
            let old = Compiled::new(&before, &known_compiled);
            let exposed = watched_routes((&before, &old), (&known, &known_compiled));
            let ports = old.listeners.iter().filter(|(name, _)| self.has_listener(name.as_str())).map(|it| it.1.port);
            let closed = ports.filter(|port| known_compiled.listeners.iter().all(|(_, is)| is.port != *port));
            reply.closed_ports = closed.map(u32::from).collect();
            reply.touched = self.touched(&exposed, &known_compiled);
        }
        reply
    }

    fn touched(&self, exposed: &BTreeMap<Name, RouteExposure>, compiled: &Compiled) -> Vec<TouchedRoute> {
        let mut controls = routes_by_upstream(compiled);
        for routes in controls.values_mut() {
            routes.retain(|route| !exposed.contains_key(*route) && self.has(Kind::Route, route));
        }
        let own = exposed.iter().filter(|(name, _)| self.has(Kind::Route, name));
        let touched = own.map(|(name, RouteExposure { causes, predecessors, steady_upstreams, .. })| {
            let controls = steady_upstreams.iter().filter_map(|upstream| controls.get(upstream)).flatten();
            let predecessors = predecessors.iter().filter(|route| self.has(Kind::Route, route));
            TouchedRoute {
                route: name.to_string(),
                causes: causes.iter().map(|cause| cause.as_str().to_owned()).collect(),
                predecessors: predecessors.map(ToString::to_string).collect(),
                controls: controls.take(CONTROLS_MAX).map(ToString::to_string).collect(),
            }
        });
        touched.collect()
    }

    /// The first later revision that changed one of the watched documents.
    fn superseded_by(&self, history: &ResourceHistory, revision: u64) -> Option<u64> {
        let documents = self.change.as_ref()?.documents.iter().map(|(kind, name, _)| (*kind, name));
        let watched: BTreeSet<(Kind, &Name)> = documents.filter(|(kind, name)| self.has(*kind, name)).collect();
        let later = history.changes.range(revision..=self.registry.revision).filter(|(later, _)| **later > revision);
        let mut overlapping =
            later.filter(|(_, one)| one.documents.iter().any(|(kind, name, _)| watched.contains(&(*kind, name))));
        overlapping.next().map(|(later, _)| *later)
    }
}
