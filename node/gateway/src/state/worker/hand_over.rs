//! Builds a worker's plan for newly published resources. A request waits for this, so the plan shares everything that
//! has not changed with the previous one: the state of routes, connections, the slots of limits and cached decisions.

use super::{Published, RouteState, RouteStates, RoutingPlan};
use crate::{
    forward::UpstreamPool,
    io::random::Random,
    state::{
        filters::RouteFilters,
        forward_auth::AuthService,
        header_rules::CallerHeaders,
        limit::{kept::WorkerLimits, sets::RouteLimitSets},
        meter::{CacheMeter, RouteMeter},
        mirror::Mirror,
        splits::SplitMeter,
    },
};
use access::DecisionCache;
use machine::Name;
use resources::compile::CompiledRoute;
use std::sync::{Arc, Once};

/// A worker's previous plan, and what it was built from.
type PreviousPlan<'p> = (&'p Published, &'p RoutingPlan);

impl RoutingPlan {
    pub(super) fn new(published: &Published, before: Option<PreviousPlan<'_>>, worker: usize, random: &Random) -> Self {
        let (compiled, old) = (&published.compiled, before.map(|(_, plan)| plan));
        let limits = match before {
            Some((then, plan)) if Arc::ptr_eq(&then.limits, &published.limits) => Arc::clone(&plan.limits),
            _ => Arc::new(WorkerLimits::of(&published.limits, old.map(|plan| &*plan.limits))),
        };
        let pools = match before {
            Some((then, plan)) if Arc::ptr_eq(&then.targets, &published.targets) => Arc::clone(&plan.pools),
            _ => pools(published, old, worker, random),
        };
        let decisions = old.filter(|plan| DecisionCache::survives(&plan.compiled, compiled));
        let mut plan = Self {
            compiled: Arc::clone(compiled),
            route_states: old.map_or_else(RouteStates::default, |plan| plan.route_states.clone()),
            unrouted: RouteMeter::new("", worker),
            has_cors: compiled.features.has_cors(),
            has_cache: compiled.features.has_cache(),
            credentials_searched: Once::new(),
            decisions: decisions.map_or_else(Arc::default, |plan| Arc::clone(&plan.decisions)),
            limits,
            pools,
        };
        for index in plan.outdated_routes(published, before) {
            let state =
                compiled.routes.get(index).map(|route| Arc::new(plan.route_state(route, published, old, worker)));
            plan.route_states.0.set(index, state);
        }
        plan
    }

    /// The indexes of the routes whose previous state cannot be kept. A changed limit or upstream document compiles its
    /// routes again, but new DNS records and firewall rules do not.
    fn outdated_routes(&self, published: &Published, before: Option<PreviousPlan<'_>>) -> Vec<usize> {
        let routes = &self.compiled.routes;
        let Some((then, old)) = before else { return routes.iter().map(|route| route.index).collect() };
        let mut outdated: Vec<usize> = routes.differences(&old.compiled.routes).collect();
        if published.firewall.as_ref().map(Arc::as_ptr) != then.firewall.as_ref().map(Arc::as_ptr) {
            outdated.extend(routes.iter().filter(|route| route.firewall().is_some()).map(|route| route.index));
        }
        let is_gone =
            |pool: &Arc<UpstreamPool>| self.pool_of(&pool.upstream().name).is_none_or(|now| !Arc::ptr_eq(now, pool));
        if !Arc::ptr_eq(&self.pools, &old.pools) && old.pools.iter().any(is_gone) {
            let uses_one = |index: &usize| old.route_states.get(*index).is_some_and(|state| state.pools().any(is_gone));
            outdated.extend(routes.iter().map(|route| route.index).filter(uses_one));
        }
        outdated.sort_unstable();
        outdated.dedup();
        outdated
    }

    fn route_state(
        &self,
        route: &Arc<CompiledRoute>,
        published: &Published,
        old: Option<&Self>,
        worker: usize,
    ) -> RouteState {
        let pool = |upstream: &Name| self.pool_of(upstream).cloned();
        let limits = RouteLimitSets::of(route, &self.limits);
        let old = old.filter(|old| old.compiled.routes.get(route.index).is_some_and(|was| was.name == route.name));
        let known_meter = old.and_then(|old| old.route_states.get(route.index)?.split_meter.as_ref());
        let service = route.forward_auth().and_then(|service| self.pool_of(&service.upstream));
        RouteState {
            pool: route.upstream.as_ref().ok().and_then(|upstream| pool(&upstream.as_ref()?.name)),
            split: route.split.iter().filter_map(|(upstream, weight)| Some((pool(&upstream.name)?, *weight))).collect(),
            split_meter: SplitMeter::of(route, known_meter),
            mirrors: (route.mirror.iter())
                .filter_map(|(upstream, share)| Some(Arc::new(Mirror::new(route, pool(&upstream.name)?, *share))))
                .collect(),
            auth_service: AuthService::of(route, service.into_iter()),
            changes_on_arrival: route.keeps_request_id()
                || route.mcp().is_some()
                || route.authenticate.places().next().is_some(),
            logs_successes: route.logs_successes(),
            caller_headers: CallerHeaders::of(route),
            meter: RouteMeter::new(route.name.as_str(), worker),
            latencies: old
                .and_then(|old| old.route_states.get(route.index))
                .map_or_else(Arc::default, |state| Arc::clone(&state.latencies)),
            cache_meter: route.cache.as_ref().map(|_| CacheMeter::new(route.name.as_str())),
            filters: RouteFilters::of(
                route,
                published.firewall.as_ref(),
                limits.usual.iter().filter_map(|set| set.told.as_deref()).find(|costs| costs.reads_answer()),
            ),
            limits,
        }
    }

    fn pool_of(&self, upstream: &Name) -> Option<&Arc<UpstreamPool>> {
        self.pools.get(self.pools.binary_search_by(|pool| pool.upstream().name.cmp(upstream)).ok()?)
    }
}

/// Routes to the same upstream share its connections, which survive edits to other resources.
fn pools(published: &Published, old: Option<&RoutingPlan>, worker: usize, random: &Random) -> Arc<[Arc<UpstreamPool>]> {
    let pools = published.targets.iter().map(|targets| {
        let known = old.and_then(|plan| plan.pool_of(&targets.document().name));
        let known = known.filter(|pool| Arc::ptr_eq(pool.targets(), targets)).cloned();
        known.unwrap_or_else(|| Arc::new(UpstreamPool::new(Arc::clone(targets), worker, random.next())))
    });
    pools.collect()
}
