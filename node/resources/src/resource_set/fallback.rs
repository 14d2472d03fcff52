//! Rejects a protected route that a caller can miss on purpose, and so reach its upstream through an open route. For each
//! such pair of routes, it makes up the requests that both could match and looks them up.

use super::{
    Callers, Finding, Findings, ResourceSet,
    conditions::{is_avoidable, is_open},
    finding,
};
use crate::{
    ResourceFile, ResourceKind,
    document::{Resource, Route, Upstream},
    lost_requests::stored_route,
    pattern::PathPattern,
    route::{
        RouteIntent,
        conditions::{ConditionOutcome, ConditionalPath, RouteConditions},
    },
    samples::{CATCH_ALL, PARAMETER, common_path},
    table::{RouteHost, RouteMatch, RouteTable, is_more_specific},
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

/// The methods for which a server may do what it does for `GET`.
const BESIDE_GET: [Method; 5] = [Method::HEAD, Method::POST, Method::PUT, Method::PATCH, Method::DELETE];

/// How a caller misses a protected route without changing the path.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RouteMiss {
    /// It fails a condition.
    Conditions,
    /// It sends another `Host`.
    Host,
    /// It sends another method than `GET`. On a path without conditions, that gets 405.
    Method,
}

impl RouteMiss {
    pub(super) const ALL: [Self; 3] = [Self::Conditions, Self::Host, Self::Method];

    pub(super) fn applies_to(self, route: &Route) -> bool {
        let has = |test: fn(&RouteConditions) -> bool| route.conditions.as_ref().is_some_and(test);
        match self {
            Self::Conditions => has(RouteConditions::are_optional_for_callers),
            Self::Host => !route.hosts.is_empty(),
            Self::Method => has(RouteConditions::read_path) && route.methods.contains(&Method::GET),
        }
    }

    /// The field and the message of the error.
    fn describe(self, name: &Name, open: &Name) -> (&'static str, String) {
        let (field, request, remedy) = match self {
            Self::Conditions => ("match", "fails the conditions", "add one without `match` that rejects the request"),
            Self::Host => ("hosts", "misses the hosts", "remove `hosts` from the protected one"),
            Self::Method => ("methods", "misses the methods", "give it `methods` too"),
        };
        let message = format!(
            "a request that {request} of {name:?} reaches the same upstream without a credential, through the route \
             {open:?}: protect that route, or {remedy}"
        );
        (field, message)
    }
}

/// Whether the servers of an upstream cannot tell which host a client has asked for.
pub(super) fn hides_host(upstream: &Upstream) -> bool {
    !upstream.keeps_host()
}

/// `table` was built from `routes`, which are those of `set`.
pub(super) fn check(
    set: &ResourceSet,
    table: &RouteTable,
    routes: &[(&Name, &Route)],
    callers: &impl Callers,
    findings: &mut Findings,
) {
    let is_moved = routes.iter().any(|(_, route)| is_avoidable(route)) && callers.displaces_routes();
    let hides = |upstream: &Name| set.upstream(upstream).is_some_and(hides_host);
    let is_written = |name: &Name, route: &Route| {
        is_moved
            || callers.names(Kind::Route, name)
            || upstreams_of(route).any(|upstream| callers.names(Kind::Upstream, upstream) && hides(upstream))
    };
    let mut search = FallbackSearch::new(routes, is_written, hides);
    for (index, (name, route)) in routes.iter().enumerate() {
        let mut found = BTreeMap::new();
        let searched = search.find(index, |request| request.falls_through(table), &mut |open, miss| {
            found.entry(open).or_insert(miss);
            ControlFlow::Continue(())
        });
        for (open, miss) in found {
            let (field, message) = miss.describe(name, open);
            let other = Some((ResourceKind::Document(Kind::Route), open.clone()));
            let found = Finding { other, ..finding(Kind::Route, name, field, message) };
            findings.unless_intended(route, RouteIntent::Fallback, found);
        }
        if searched.is_break() {
            let message = "not all routes with `match` or `hosts` were compared with the open routes of their upstreams: \
                apply fewer routes at a time";
            if let Some((name, _)) = routes.iter().find(|(name, _)| callers.names(Kind::Route, name)) {
                findings.warning(Kind::Route, name, "", message.to_owned());
            }
            return;
        }
    }
}

/// Whether [`check`] would look up a request. Any other route may take it, so the plan must then read them all.
pub(super) fn may_occur(
    routes: &[(&Name, &Route)],
    is_written: impl Fn(&Name, &Route) -> bool,
    hides_host: impl Fn(&Name) -> bool,
) -> bool {
    let mut search = FallbackSearch::new(routes, is_written, hides_host);
    (0..routes.len()).any(|index| search.find(index, |_| true, &mut |_, _| ControlFlow::Break(())).is_break())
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
    /// The upstreams of open routes that do not see the client's `Host`.
    hiding: BTreeSet<&'r Name>,
    steps_left: usize,
}

/// A request that a protected and an open route could both match.
struct SharedRequest<'r> {
    protected: usize,
    open: usize,
    host: RouteHost<'r>,
    path: &'r str,
    method: &'r Method,
    miss: RouteMiss,
    /// The host and the method with which the caller misses the protected route.
    missing: (&'r str, &'r Method),
}

impl<'r> FallbackSearch<'r> {
    fn new(
        routes: &'r [(&'r Name, &'r Route)],
        is_written: impl Fn(&Name, &Route) -> bool,
        hides_host: impl Fn(&Name) -> bool,
    ) -> Self {
        let is_written: Vec<bool> = routes.iter().map(|(name, route)| is_written(name, route)).collect();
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
        let hiding = open.keys().copied().filter(|upstream| hides_host(upstream)).collect();
        Self { routes, is_written, open, written_open, hiding, steps_left: STEPS_MAX }
    }

    /// Visits each open route that shares a request with the route at `protected` for which `is_found` holds. Breaks if
    /// `visit` does, or if the steps run out.
    fn find(
        &mut self,
        protected: usize,
        is_found: impl Fn(&SharedRequest<'_>) -> bool,
        visit: &mut dyn FnMut(&'r Name, RouteMiss) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        let routes = self.routes;
        let Some((_, route)) = routes.get(protected).filter(|(_, route)| is_avoidable(route)) else {
            return ControlFlow::Continue(());
        };
        let candidates = if self.is_written.get(protected) == Some(&true) { &self.open } else { &self.written_open };
        let by_host = upstreams_of(route).filter_map(|it| Some((candidates.get(it)?, self.hiding.contains(it))));
        let by_host = Vec::from_iter(by_host);
        let steps_left = &mut self.steps_left;
        let mut spend = |steps| {
            *steps_left = steps_left.saturating_sub(steps);
            if *steps_left == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        let misses = RouteMiss::ALL.into_iter().filter(|miss| !by_host.is_empty() && miss.applies_to(route));
        let unlisted = BESIDE_GET.into_iter().find(|method| !route.methods.contains(method));
        for (miss, host) in misses.flat_map(|miss| hosts_of(route).map(move |host| (miss, host))) {
            for (other_host, open) in by_host.iter().flat_map(|(all, is_hidden)| reached(all, miss, &host, *is_hidden))
            {
                let Some((name, other)) = routes.get(open) else { continue };
                spend(route.paths.len() * other.paths.len() + route.methods.len() * other.methods.len())?;
                let methods = if miss == RouteMiss::Method { vec![Method::GET] } else { common_methods(route, other) };
                'pair: for path in common_paths(route, other, miss) {
                    let listeners = route.listeners.shared_with(&other.listeners);
                    for (listener, method) in listeners.flat_map(|it| methods.iter().map(move |method| (it, method))) {
                        spend(LOOKUP_STEPS)?;
                        let missing = match (miss, &unlisted) {
                            (RouteMiss::Host, _) => (other_host, method),
                            (RouteMiss::Conditions, _) => (host.as_str(), method),
                            (RouteMiss::Method, Some(unlisted)) if other.methods.is_empty() => {
                                (host.as_str(), unlisted)
                            }
                            (RouteMiss::Method, _) => break 'pair,
                        };
                        let host = RouteHost { listener, name: &host };
                        if is_found(&SharedRequest { protected, open, host, path: &path, method, miss, missing }) {
                            visit(name, miss)?;
                            break 'pair;
                        }
                    }
                }
            }
        }
        ControlFlow::Continue(())
    }
}

/// The open routes of an upstream that a caller may reach when it misses a route on `host`, each with its host pattern.
fn reached<'o>(
    open: &'o BTreeMap<String, Vec<usize>>,
    miss: RouteMiss,
    host: &str,
    is_host_hidden: bool,
) -> impl Iterator<Item = (&'o str, usize)> + use<'o> {
    let lists: Vec<_> = match miss {
        RouteMiss::Host if is_host_hidden => open.iter().filter(|(other, _)| *other != host).collect(),
        // The servers can tell the hosts that routes name apart, but a route without `hosts` sends them any other.
        RouteMiss::Host => open.get_key_value("").into_iter().collect(),
        // An open route with a more specific host gets the request whatever the conditions are.
        RouteMiss::Conditions | RouteMiss::Method => {
            including(host).iter().filter_map(|pattern| open.get_key_value(pattern)).collect()
        }
    };
    lists.into_iter().flat_map(|(host, all)| all.iter().map(move |open| (host.as_str(), *open)))
}

impl SharedRequest<'_> {
    /// Whether the request goes to the protected route if it meets that route's conditions, and to the open one if it misses it.
    fn falls_through(&self, table: &RouteTable) -> bool {
        let mut own = None;
        let met = table.find_by(self.host, self.path, self.method, |one| {
            if one.route == self.protected {
                own = Some(one);
            }
            assuming(one, one.route == self.protected || one.route == self.open)
        });
        // An open route whose conditions exclude those of the protected one is an intended alternative.
        let (name, method) = self.missing;
        let failed = table.find_by(RouteHost { name, ..self.host }, self.path, method, |one| {
            let is_still_met = one.route == self.protected && self.miss != RouteMiss::Conditions;
            assuming(one, is_still_met || (one.route == self.open && !own.is_some_and(|own| own.excludes(one))))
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

fn common_paths<'r>(protected: &'r Route, open: &'r Route, miss: RouteMiss) -> impl Iterator<Item = String> {
    let pairs = protected.paths.iter().flat_map(|own| open.paths.iter().map(move |theirs| (own, theirs)));
    // A more specific open path, such as `/health`, is an exception on every host.
    let is_exposed = move |&(own, theirs): &(&PathPattern, &PathPattern)| {
        miss != RouteMiss::Host
            || !(is_more_specific(theirs, own) || are_rewritten_apart((protected, own), (open, theirs)))
    };
    pairs.filter(is_exposed).filter_map(|(own, theirs)| common_path(own, theirs)).flat_map(|path| {
        let deep = path.ends_with(CATCH_ALL).then(|| path.clone() + &format!("/{PARAMETER}").repeat(DEEP_SEGMENTS));
        std::iter::once(path).chain(deep)
    })
}

/// Whether it is certain that the upstream gets different paths from two patterns, because their beginnings differ.
fn are_rewritten_apart<'r>(one: (&'r Route, &'r PathPattern), other: (&'r Route, &'r PathPattern)) -> bool {
    let [one, other] = [one, other].map(|(route, pattern)| {
        let sent = route.rewrite.as_ref().map_or(pattern.shape(), |rewrite| rewrite.path.as_str());
        sent.split('{').next().unwrap_or_default().to_ascii_lowercase()
    });
    !one.starts_with(&other) && !other.starts_with(&one)
}
