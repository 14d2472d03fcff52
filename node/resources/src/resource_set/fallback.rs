//! Rejects a protected route whose conditions a caller can fail, and so reach its upstream through an open route. For each
//! such pair of routes, it makes up the requests that both could match and looks them up.

use super::{
    Callers, Finding, Findings,
    conditions::{is_avoidable, is_open},
    finding,
};
use crate::{
    ResourceFile, ResourceKind,
    common_path::{CATCH_ALL, PARAMETER, common_path},
    document::{Resource, Route},
    lost_requests::stored_route,
    route::{
        RouteIntent,
        conditions::{ConditionOutcome, ConditionalPath},
    },
    table::{RouteHost, RouteMatch, RouteTable},
};
use http::Method;
use machine::{
    Name,
    resource::{Document, Kind},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
};

/// Maximum steps for one plan: enough for 50 new routes beside 10,000 on the same upstream and host.
const STEPS_MAX: usize = 1_000_000;
/// The steps that the lookups of one request count as. A comparison of two paths is one step.
const LOOKUP_STEPS: usize = 50;
/// Segments that are added to a catch-all, so that routes for shorter paths do not take the request.
const DEEP_SEGMENTS: usize = 16;

/// `table` was built from `routes`.
pub(super) fn check(table: &RouteTable, routes: &[(&Name, &Route)], callers: &impl Callers, findings: &mut Findings) {
    let is_moved = routes.iter().any(|(_, route)| is_avoidable(route)) && callers.displaces_routes();
    let mut search = FallbackSearch::new(routes, |name| is_moved || callers.names(Kind::Route, name));
    for (index, (name, route)) in routes.iter().enumerate() {
        let mut found = BTreeSet::new();
        let searched = search.find(index, |request| request.falls_through(table), &mut |open| {
            found.insert(open);
            ControlFlow::Continue(())
        });
        for open in found {
            let message = format!(
                "a request that fails the conditions of {name:?} reaches the same upstream without a credential, \
                 through the route {open:?}: protect that route, or add one without `match` that rejects the request"
            );
            let other = Some((ResourceKind::Document(Kind::Route), open.clone()));
            let found = Finding { other, ..finding(Kind::Route, name, "match", message) };
            findings.unless_intended(route, RouteIntent::Fallback, found);
        }
        if searched.is_break() {
            let message = "not all routes with `match` were compared with the open routes of their upstreams: apply \
                fewer routes at a time";
            if let Some((name, _)) = routes.iter().find(|(name, _)| callers.names(Kind::Route, name)) {
                findings.warning(Kind::Route, name, "", message.to_owned());
            }
            return;
        }
    }
}

/// Whether [`check`] would look up a request. Any other route may take it, so the plan must then read them all.
pub(super) fn may_occur(routes: &[(&Name, &Route)], is_written: impl Fn(&Name) -> bool) -> bool {
    let mut search = FallbackSearch::new(routes, is_written);
    (0..routes.len()).any(|index| search.find(index, |_| true, &mut |_| ControlFlow::Break(())).is_break())
}

/// Whether a stored route that a change replaces or deletes may lose requests, which could then reach an open route.
pub(crate) fn is_displaced(file: &ResourceFile, name: &Name, stored: &Document) -> bool {
    let written = file.resources.get(&(ResourceKind::Document(Kind::Route), name.clone()));
    let (Some(Resource::Route(new)), Some(old)) = (written, stored_route(name, stored)) else { return true };
    (&old.listeners, &old.hosts, &old.paths, &old.methods, &old.conditions, old.tools())
        != (&new.listeners, &new.hosts, &new.paths, &new.methods, &new.conditions, new.tools())
}

/// The indexes of open routes, by upstream and then by host pattern. Routes without hosts are under the empty one.
type OpenRoutes<'r> = BTreeMap<&'r Name, BTreeMap<String, Vec<usize>>>;

/// Compares the pairs of routes of which the change writes at least one.
struct FallbackSearch<'r> {
    routes: &'r [(&'r Name, &'r Route)],
    is_written: Vec<bool>,
    open: OpenRoutes<'r>,
    written_open: OpenRoutes<'r>,
    steps_left: usize,
}

/// A request that a protected and an open route could both match.
struct SharedRequest<'r> {
    protected: usize,
    open: usize,
    host: RouteHost<'r>,
    path: &'r str,
    method: &'r Method,
}

impl<'r> FallbackSearch<'r> {
    fn new(routes: &'r [(&'r Name, &'r Route)], is_written: impl Fn(&Name) -> bool) -> Self {
        let is_written: Vec<bool> = routes.iter().map(|(name, _)| is_written(name)).collect();
        let protected = routes.iter().filter(|(_, route)| is_avoidable(route));
        let upstreams: BTreeSet<&Name> = protected.flat_map(|(_, route)| upstreams_of(route)).collect();
        let (mut open, mut written_open) = (OpenRoutes::new(), OpenRoutes::new());
        for (index, ((_, route), is_written)) in routes.iter().zip(&is_written).enumerate() {
            for upstream in upstreams_of(route).filter(|upstream| is_open(route) && upstreams.contains(upstream)) {
                for host in hosts_of(route) {
                    if *is_written {
                        written_open.entry(upstream).or_default().entry(host.clone()).or_default().push(index);
                    }
                    open.entry(upstream).or_default().entry(host).or_default().push(index);
                }
            }
        }
        Self { routes, is_written, open, written_open, steps_left: STEPS_MAX }
    }

    /// Visits each open route that shares a request with the route at `protected` for which `is_found` holds. Breaks if
    /// `visit` does, or if the steps run out.
    fn find(
        &mut self,
        protected: usize,
        is_found: impl Fn(&SharedRequest<'_>) -> bool,
        visit: &mut dyn FnMut(&'r Name) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        let routes = self.routes;
        let Some((_, route)) = routes.get(protected).filter(|(_, route)| is_avoidable(route)) else {
            return ControlFlow::Continue(());
        };
        let candidates = if self.is_written.get(protected) == Some(&true) { &self.open } else { &self.written_open };
        let by_host: Vec<_> = upstreams_of(route).filter_map(|upstream| candidates.get(upstream)).collect();
        let steps_left = &mut self.steps_left;
        let mut spend = |steps| {
            *steps_left = steps_left.saturating_sub(steps);
            if *steps_left == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        for host in hosts_of(route).take_while(|_| !by_host.is_empty()) {
            // An open route with a more specific host gets the request whatever the conditions are.
            let patterns = including(&host);
            let lists = by_host.iter().flat_map(|all| patterns.iter().filter_map(|pattern| all.get(pattern)));
            for (open, (name, other)) in lists.flatten().filter_map(|open| Some((*open, routes.get(*open)?))) {
                spend(route.paths.len() * other.paths.len() + route.methods.len() * other.methods.len())?;
                let methods = common_methods(route, other);
                'pair: for path in common_paths(route, other) {
                    let listeners = route.listeners.shared_with(&other.listeners);
                    for (listener, method) in listeners.flat_map(|it| methods.iter().map(move |method| (it, method))) {
                        spend(LOOKUP_STEPS)?;
                        let host = RouteHost { listener, name: &host };
                        if is_found(&SharedRequest { protected, open, host, path: &path, method }) {
                            visit(name)?;
                            break 'pair;
                        }
                    }
                }
            }
        }
        ControlFlow::Continue(())
    }
}

impl SharedRequest<'_> {
    /// Whether the request goes to the protected route if it meets that route's conditions, and else to the open one.
    fn falls_through(&self, table: &RouteTable) -> bool {
        let mut own = None;
        let met = table.find_by(self.host, self.path, self.method, |one| {
            if one.route == self.protected {
                own = Some(one);
            }
            assuming(one, one.route == self.protected || one.route == self.open)
        });
        // An open route whose conditions exclude those of the protected one is an intended alternative.
        let failed = table.find_by(self.host, self.path, self.method, |one| {
            assuming(one, one.route == self.open && !own.is_some_and(|own| own.excludes(one)))
        });
        matches!((met, failed), (RouteMatch::Route(met), RouteMatch::Route(failed)) if (met, failed) == (self.protected, self.open))
    }
}

fn assuming(path: &ConditionalPath, is_met: bool) -> ConditionOutcome<'_> {
    if is_met { ConditionOutcome::Met } else { path.assume_unmet() }
}

pub(super) fn upstreams_of(route: &Route) -> impl Iterator<Item = &Name> {
    route.destination.parts().into_iter().map(|(upstream, _)| upstream)
}

/// No host name equals `*.domain`, so as the host of a request a pattern matches only itself and less specific ones.
fn hosts_of(route: &Route) -> impl Iterator<Item = String> {
    route.hosts.iter().map(ToString::to_string).chain(route.hosts.is_empty().then(String::new))
}

/// The host patterns that match every host that `host` does.
fn including(host: &str) -> BTreeSet<String> {
    let domains = host.match_indices('.').filter_map(|(at, _)| host.get(at..));
    domains.map(|domain| format!("*{domain}")).chain([host.to_owned(), String::new()]).collect()
}

/// If both routes take any method, one stands for all: a route between them takes the others too, or rejects them.
fn common_methods(one: &Route, other: &Route) -> Vec<Method> {
    match (one.methods.as_slice(), other.methods.as_slice()) {
        ([], []) => vec![Method::GET],
        ([], listed) | (listed, []) => listed.to_vec(),
        (own, theirs) => own.iter().filter(|method| theirs.contains(method)).cloned().collect(),
    }
}

fn common_paths<'r>(one: &'r Route, other: &'r Route) -> impl Iterator<Item = String> {
    let paths = one.paths.iter().flat_map(|own| other.paths.iter().filter_map(|theirs| common_path(own, theirs)));
    paths.flat_map(|path| {
        let deep = path.ends_with(CATCH_ALL).then(|| path.clone() + &format!("/{PARAMETER}").repeat(DEEP_SEGMENTS));
        std::iter::once(path).chain(deep)
    })
}
