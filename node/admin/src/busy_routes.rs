//! Warns of changes that leave requests of a busy route without any route. Nodes count requests by route, not by path,
//! so the warning also appears if only an idle path of a busy route is removed. `lost_access` warns of requests that
//! keep their route.

mod lost_access;

use super::{Admin, CallingOperator, health::DETAIL_TIMEOUT};
use machine::{
    Name, ProposalRejection, Registry, View,
    resource::{Change, Document, Kind},
};
use pki::{ask::ask_members, problem::Problem};
use proto::peer::{RouteUseRequest, node_health_client::NodeHealthClient};
use resources::{
    compile::Compiled,
    document::Route,
    lost_requests::{LostRequests, is_narrowed, stored_route},
};
use std::sync::Arc;

/// A route with fewer requests in five minutes, on all nodes together, counts as idle.
const REQUESTS_MIN: u64 = 5;
/// Maximum warnings for one change. The busiest routes come first.
const WARNINGS_MAX: usize = 20;

impl Admin {
    /// A warning for each busy route that loses requests to no other route. Asks the other nodes only if a route is
    /// deleted, or matches less than before.
    pub(super) async fn busy_route_warnings(
        &self,
        caller: &CallingOperator,
        view: &Arc<View>,
        changes: &[Change],
    ) -> Result<Vec<(Name, String)>, Problem> {
        let replaced: Vec<_> = changes.iter().filter_map(|change| replaced(&view.registry, change)).collect();
        if replaced.is_empty() {
            return Ok(Vec::new());
        }
        let narrowed = move |_: &_| {
            let narrowed = replaced.into_iter().filter_map(|(name, before, after)| {
                let (before, after) = (stored_route(&name, &before)?, after.and_then(|it| stored_route(&name, &it)));
                is_narrowed(&before, after.as_ref()).then_some((name, before))
            });
            narrowed.collect::<Vec<_>>()
        };
        let busy = self.busiest_first(self.jobs.run(caller, narrowed).await?).await;
        if busy.is_empty() {
            return Ok(Vec::new());
        }
        let (view, changes, latest) = (Arc::clone(view), changes.to_vec(), Arc::clone(&self.latest));
        let compare = move |_: &_| {
            let after = view.registry.preview(&changes, view.at.tick)?;
            let after = Compiled::new(&after, &latest.compiled(&view.registry));
            let warnings = busy.into_iter().filter_map(|(requests, (name, route))| {
                let message = format!(
                    "requests such as {} lose their route, and no other route takes them: {name} had {requests} \
                     requests in the last five minutes",
                    LostRequests::of(&route, &after.table)?.example
                );
                Some((name, message))
            });
            Ok::<_, ProposalRejection>(warnings.take(WARNINGS_MAX).collect())
        };
        // Changes that the cluster rejects get their error from the write.
        Ok(self.jobs.run(caller, compare).await?.unwrap_or_default())
    }

    /// Whether a plan has a warning about a busy route that it changes or deletes.
    pub(super) async fn warns_of_busy_route(&self, plan: &resources::ChangePlan) -> bool {
        let is_warned_of = |route: &String| {
            let rests = plan.warnings.iter().filter_map(|one| one.field.strip_prefix("routes.")?.strip_prefix(route));
            rests.into_iter().any(|rest| rest.is_empty() || rest.starts_with('.'))
        };
        let routes =
            plan.listing.iter().filter(|one| one.resource_kind == resources::ResourceKind::Document(Kind::Route));
        let warned = routes.map(|one| one.name.to_string()).filter(is_warned_of).collect();
        self.current_requests(warned).await.into_iter().any(|requests| requests >= REQUESTS_MIN)
    }

    /// The routes that are not idle, each with its requests on all nodes that respond.
    async fn busiest_first(&self, routes: Vec<(Name, Route)>) -> Vec<(u64, (Name, Route))> {
        let sums = self.current_requests(routes.iter().map(|(name, _)| name.to_string()).collect()).await;
        let mut busy: Vec<_> = sums.into_iter().zip(routes).filter(|(sum, _)| *sum >= REQUESTS_MIN).collect();
        busy.sort_by_key(|(sum, _)| std::cmp::Reverse(*sum));
        busy
    }

    /// The requests of each route in the last five minutes, on all nodes that respond.
    async fn current_requests(&self, routes: Vec<String>) -> Vec<u64> {
        if routes.is_empty() {
            return Vec::new();
        }
        let names = &routes;
        let reports = ask_members(&self.registrar, DETAIL_TIMEOUT * 2, |channel| async move {
            let Some(channel) = channel else { return Ok(self.health.own_route_use(names.clone()).await) };
            let request = RouteUseRequest { routes: names.clone(), ..RouteUseRequest::default() };
            Ok(NodeHealthClient::new(channel).route_use(request).await?.into_inner().requests)
        });
        let mut sums = vec![0_u64; routes.len()];
        for report in reports.await.into_iter().filter_map(|(_, report)| report) {
            sums.iter_mut().zip(report).for_each(|(sum, requests)| *sum = sum.saturating_add(requests));
        }
        sums
    }
}

/// The name and both versions of an existing route that this change replaces or deletes.
fn replaced(registry: &Registry, change: &Change) -> Option<(Name, Document, Option<Document>)> {
    let (name, after) = match change {
        Change::PutDocument { kind: Kind::Route, name, bytes } => {
            (name, Some(Document { bytes: Arc::clone(bytes), revision: 0 }))
        }
        Change::DeleteDocument { kind: Kind::Route, name } => (name, None),
        _ => return None,
    };
    Some((name.clone(), registry.document(Kind::Route, name)?.clone(), after))
}
