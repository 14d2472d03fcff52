//! The route table, which matches a request by host, path and method.
//!
//! The most specific host is tried first (an exact name, then the longest `*.domain`, then routes without hosts), but
//! it wins only if one of its paths matches. Next comes the most specific path: no catch-all beats a catch-all, a
//! catch-all after more segments beats one after fewer, and literal segments beat parameters, from the left. The method
//! is checked last. A path that exists only for other methods gives 405 and does not fall through to a less specific
//! path. Two routes that these rules cannot distinguish are ambiguous and are rejected when applied.
//!
//! On one path, routes with conditions (`match`) come first, by their rank and then by their name. A route whose
//! conditions a request fails counts as absent, so the lookup goes on to less specific paths and hosts.
//!
//! Each listener has its own hosts, so routes that share no listener never affect each other.
//!
//! The table is persistent: a clone shares all of it, and adding or removing a route copies only the way to its paths.

mod conflicts;
mod hosts;
mod mcp;
mod mistaken;
mod path_guards;
mod readings;
mod spellings;
mod text_map;
mod tree;

use super::{
    document::{ListenerName, Route},
    pattern::PathPattern,
    route::conditions::{ConditionInputs, ConditionOutcome, ConditionalPath, RouteCondition, RouteConditions},
};
use hosts::ListenerTrees;
use http::{HeaderValue, Method};
use machine::Name;
use mistaken::MistakenIndex;
use spellings::SpellingIndex;
use std::{
    cmp::Reverse,
    collections::{BTreeSet, HashSet},
    sync::Arc,
};

pub(crate) use mcp::PathRoutes;
pub use mistaken::MistakenGuard;
pub use path_guards::PathGuard;
pub use readings::PatternPlace;
pub(crate) use readings::is_more_specific;

/// Maximum routes with conditions on one host and path. A request may be tested against each of them.
pub(crate) const CONDITIONAL_ROUTES_MAX: usize = 256;

/// Memory of a node of a tree of paths, without its text.
const NODE_BYTES: usize = 200;
/// Memory of a route's entry on one host and path.
const CANDIDATE_BYTES: usize = 200;
/// The charge for each method of such an entry, which the search for overlaps reads.
const METHOD_BYTES: usize = 16;

/// All routes of a node.
#[derive(Clone, Debug, Default)]
pub struct RouteTable {
    paths: ListenerTrees<Arc<MethodTable>>,
    spellings: SpellingIndex,
    mistaken: MistakenIndex,
    /// The number of routes that have a condition on a header or on the caller.
    header_readers: usize,
    /// The number of routes that have a condition on the caller.
    caller_readers: usize,
    /// The number of routes that have `mcp`.
    mcp_routes: usize,
}

/// The routes that share a host and a shape of path.
#[derive(Clone, Debug, Default)]
struct MethodTable {
    /// In the order in which they are tried.
    choices: Vec<RouteCandidate>,
    /// The groups of MCP tools, in the same order: see `table/mcp.rs`.
    groups: Vec<RouteCandidate>,
}

#[derive(Clone, Debug)]
struct RouteCandidate {
    /// Empty matches any method.
    methods: Arc<[Method]>,
    route: usize,
    /// Orders routes of the same rank, before their index does: whether the route is readable, and its name.
    order: Option<(bool, Name)>,
    /// Index into the route's paths.
    path: usize,
    conditional: Option<Arc<ConditionalPath>>,
}

/// A host on one listener. Every lookup begins with it.
#[derive(Clone, Copy, Debug)]
pub struct RouteHost<'h> {
    /// Where the request arrives.
    pub listener: &'h ListenerName,
    /// Lower case, without the port.
    pub name: &'h str,
}

impl<'h> RouteHost<'h> {
    /// A host on the ports of the node's settings.
    #[must_use]
    pub const fn of_settings(name: &'h str) -> Self {
        Self { listener: ListenerName::of_settings(), name }
    }
}

/// Hosts and paths of one table, by the address of their routes.
#[derive(Default)]
pub(crate) struct SeenPaths(HashSet<usize>);

/// The result of a lookup.
#[derive(Debug)]
pub enum RouteMatch<'a> {
    /// The index of the matching route.
    Route(usize),
    /// The path matches, but only for these methods.
    OtherMethods(Vec<&'a Method>),
    /// Upstreams may read the request as one that meets this condition, or as one that fails it.
    Ambiguous(&'a RouteCondition),
    /// No route has this host and path.
    Nothing,
}

/// Two routes that match the same requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Overlap {
    /// The indexes of a route and of its path.
    pub one: (usize, usize),
    /// The same for the route that was inserted earlier.
    pub other: (usize, usize),
}

impl RouteTable {
    /// Builds the table. Routes are identified by their index in `routes`. If two overlap, the first wins.
    pub fn build<'r>(routes: impl Iterator<Item = &'r Route>) -> (Self, Vec<Overlap>) {
        let (mut table, routes) = (Self::default(), Vec::from_iter(routes));
        routes.iter().enumerate().for_each(|(index, route)| table.insert(index, None, route));
        let overlaps = table.overlaps(&routes);
        (table, overlaps)
    }

    /// The memory that a route takes in a table, if it shares no segment with another route. Each host of each
    /// listener has its own tree of paths, so this is a product.
    pub(crate) fn bytes_of(Route { listeners, hosts, paths, methods, .. }: &Route) -> usize {
        let mut shapes: Vec<&str> = paths.iter().map(PathPattern::shape).collect();
        shapes.sort_unstable();
        let (mut bytes, mut previous) = (NODE_BYTES, "");
        for shape in shapes {
            let shared = shape.split('/').zip(previous.split('/')).take_while(|(own, other)| own == other).count();
            bytes += shape.split('/').skip(shared).map(|segment| NODE_BYTES + segment.len()).sum::<usize>();
            bytes += CANDIDATE_BYTES + methods.len() * METHOD_BYTES;
            if spellings::has_capitals(shape) {
                bytes += shape.split('/').skip(shared).map(|segment| NODE_BYTES + segment.len()).sum::<usize>();
            }
            previous = shape;
        }
        bytes * hosts.len().max(1) * listeners.all().len()
    }

    /// Adds a route under an index that no other route has. Of two routes that overlap, the one with the lower `order`
    /// wins.
    pub(crate) fn insert(&mut self, index: usize, order: Option<(bool, &Name)>, route: &Route) {
        self.header_readers += usize::from(reads_headers(route));
        self.caller_readers += usize::from(reads_caller(route));
        self.mcp_routes += usize::from(route.mcp.is_some());
        self.spellings.insert(index, route);
        self.mistaken.insert(index, route);
        let methods: Arc<[Method]> = route.methods.as_slice().into();
        let names_capitals = route.conditions.as_ref().is_some_and(RouteConditions::name_capitals);
        for (place, path) in route.paths.iter().enumerate() {
            let conditional = |conditions| {
                Arc::new(ConditionalPath { route: index, conditions, pattern: path.clone(), names_capitals })
            };
            let choice = RouteCandidate {
                methods: Arc::clone(&methods),
                route: index,
                order: order.map(|(is_readable, name)| (is_readable, name.clone())),
                path: place,
                conditional: route.conditions.clone().map(conditional),
            };
            self.paths.edit(route, path.shape(), &mut |slot| {
                Arc::make_mut(slot.get_or_insert_default()).insert(choice.clone(), !route.tools().is_empty());
            });
        }
    }

    /// Removes a route that was inserted under this index.
    pub(crate) fn remove(&mut self, index: usize, route: &Route) {
        self.header_readers = self.header_readers.saturating_sub(usize::from(reads_headers(route)));
        self.caller_readers = self.caller_readers.saturating_sub(usize::from(reads_caller(route)));
        self.mcp_routes = self.mcp_routes.saturating_sub(usize::from(route.mcp.is_some()));
        self.spellings.remove(index, route);
        self.mistaken.remove(index, route);
        for path in &route.paths {
            self.paths.edit(route, path.shape(), &mut |slot| {
                if let Some(MethodTable { choices, groups }) = slot.as_mut().map(Arc::make_mut) {
                    choices.retain(|choice| choice.route != index);
                    groups.retain(|group| group.route != index);
                }
                slot.take_if(|slot| slot.choices.is_empty() && slot.groups.is_empty());
            });
        }
    }

    /// The routes that share a host and a shape of path with `route`, and the less specific ones that match all
    /// requests of such a host and path. Skips the hosts and paths that an earlier call has put into `seen`.
    pub(crate) fn covering(&self, route: &Route, seen: &mut SeenPaths) -> BTreeSet<usize> {
        let mut found = BTreeSet::new();
        for (listener, name) in route.sample_hosts() {
            for path in &route.paths {
                // No literal equals `*.domain` or `{p}`, so patterns match only themselves and less specific ones.
                self.search(RouteHost { listener, name: &name }, path.shape(), |slot| {
                    if seen.0.insert(std::ptr::from_ref(slot).addr()) {
                        found.extend(slot.choices.iter().chain(&slot.groups).map(|choice| choice.route));
                    }
                    None::<()>
                });
            }
        }
        found
    }

    /// Like [`Self::find_by`], for a plain HTTP request without headers or a query, on the node's own ports.
    pub fn find(&self, host: &str, path: &str, method: &Method) -> RouteMatch<'_> {
        let inputs = ConditionInputs::default();
        self.find_by(RouteHost::of_settings(host), path, method, |route| route.check(path, &inputs))
    }

    /// Finds the route for a host, a canonical path and a method. `check` is called for each
    /// route with conditions that is tried.
    #[inline]
    pub fn find_by<'t>(
        &'t self,
        host: RouteHost<'_>,
        path: &str,
        method: &Method,
        mut check: impl FnMut(&'t ConditionalPath) -> ConditionOutcome<'t>,
    ) -> RouteMatch<'t> {
        self.search(host, path, |slot| slot.choose(method, |_| true, &mut check)).unwrap_or(RouteMatch::Nothing)
    }

    /// Whether the method can affect which route serves a host and path.
    pub fn reads_method(&self, host: RouteHost<'_>, path: &str) -> bool {
        let found = self.search(host, path, |slot| {
            let names_methods = slot.choices.iter().any(|choice| !choice.methods.is_empty());
            // A route without conditions ends every lookup.
            (names_methods || slot.choices.iter().any(|choice| choice.conditional.is_none())).then_some(names_methods)
        });
        found == Some(true)
    }

    /// Whether any route has a condition on the caller.
    #[inline]
    pub const fn reads_callers(&self) -> bool {
        self.caller_readers > 0
    }

    /// The headers that can affect which route serves a host and path, as a value for `Vary`. `credentials` names those
    /// by which the route with an index identifies its caller.
    #[inline]
    pub(crate) fn vary<'t>(
        &'t self,
        host: RouteHost<'_>,
        path: &str,
        credentials: impl Fn(usize) -> Vec<&'t str>,
    ) -> Option<HeaderValue> {
        if self.header_readers == 0 {
            return None;
        }
        let mut names = BTreeSet::new();
        self.each_conditional(host, path, &mut |one| {
            names.extend(one.conditions.headers().map(|name| name.as_str()));
            names.extend(one.conditions.read_caller().then(|| credentials(one.route)).into_iter().flatten());
        });
        HeaderValue::try_from(Vec::from_iter(names).join(", ")).ok().filter(|value| !value.is_empty())
    }

    /// Visits the routes with conditions that a lookup of a host and path can try.
    pub(crate) fn each_conditional<'t>(
        &'t self,
        host: RouteHost<'_>,
        path: &str,
        visit: &mut dyn FnMut(&'t ConditionalPath),
    ) {
        self.search(host, path, |slot| {
            slot.choices
                .iter()
                .chain(&slot.groups)
                .filter_map(|choice| choice.conditional.as_deref())
                .for_each(&mut *visit);
            // A route without conditions ends every lookup.
            slot.choices.last().filter(|last| last.conditional.is_none())
        });
    }

    /// The routes with conditions that exceed the maximum on a host and path.
    pub(crate) fn crowded(&self) -> BTreeSet<usize> {
        let beyond = self.slots().into_iter().flat_map(|slot| slot.choices.iter().skip(CONDITIONAL_ROUTES_MAX));
        beyond.filter(|choice| choice.conditional.is_some()).map(|choice| choice.route).collect()
    }

    fn slots(&self) -> Vec<&Arc<MethodTable>> {
        self.paths.values()
    }

    /// Visits the slots that match, the most specific first, until `visit` has a result.
    #[inline]
    fn search<'t, T>(
        &'t self,
        host: RouteHost<'_>,
        path: &str,
        mut visit: impl FnMut(&'t MethodTable) -> Option<T>,
    ) -> Option<T> {
        self.paths.find_map(host, |_, tree| tree.find_map(path, |slot| visit(slot)))
    }
}

impl Route {
    /// A host for each of the route's host patterns, on each of its listeners. The empty one stands for any. No host name
    /// equals `*.domain`, so in a lookup a pattern matches only itself and less specific ones.
    pub(crate) fn sample_hosts(&self) -> impl Iterator<Item = (&ListenerName, String)> {
        let hosts = || self.hosts.iter().map(ToString::to_string).chain(self.hosts.is_empty().then(String::new));
        self.listeners.all().iter().flat_map(move |listener| hosts().map(move |host| (listener, host)))
    }
}

impl MethodTable {
    /// `None` if the request fails the conditions of every route here. A route that fails `counts` is absent.
    #[inline]
    fn choose<'t>(
        &'t self,
        method: &Method,
        counts: impl Fn(usize) -> bool,
        check: &mut impl FnMut(&'t ConditionalPath) -> ConditionOutcome<'t>,
    ) -> Option<RouteMatch<'t>> {
        let takes = |choice: &&RouteCandidate| choice.methods.is_empty() || choice.methods.contains(method);
        let choices = || self.choices.iter().filter(|choice| counts(choice.route));
        let mut outcome =
            |choice: &'t RouteCandidate| choice.conditional.as_deref().map_or(ConditionOutcome::Met, &mut *check);
        for choice in choices().filter(takes) {
            match outcome(choice) {
                ConditionOutcome::Met => return Some(RouteMatch::Route(choice.route)),
                ConditionOutcome::Ambiguous(condition) => return Some(RouteMatch::Ambiguous(condition)),
                ConditionOutcome::Unmet(_) => {}
            }
        }
        let (mut allowed, mut seen) = (Vec::new(), BTreeSet::new());
        for choice in choices().filter(|choice| !takes(choice)) {
            if !matches!(outcome(choice), ConditionOutcome::Unmet(_)) {
                allowed.extend(choice.methods.iter().filter(|method| seen.insert(method.as_str())));
            }
        }
        (!allowed.is_empty()).then_some(RouteMatch::OtherMethods(allowed))
    }

    /// A route that loses an overlap is kept too: it serves its requests again once the winner is removed.
    fn insert(&mut self, choice: RouteCandidate, is_group: bool) {
        let list = if is_group { &mut self.groups } else { &mut self.choices };
        let place = list.partition_point(|there| there.precedence() <= choice.precedence());
        // Most paths have one route.
        list.reserve_exact(usize::from(list.is_empty()));
        list.insert(place, choice);
    }
}

impl RouteCandidate {
    fn rank(&self) -> Option<[usize; 3]> {
        self.conditional.as_ref().map(|path| path.conditions.rank())
    }

    fn precedence(&self) -> impl Ord {
        (Reverse(self.rank()), &self.order, self.route, self.path)
    }
}

fn reads_headers(route: &Route) -> bool {
    reads_caller(route) || route.conditions.as_ref().is_some_and(|all| all.headers().next().is_some())
}

fn reads_caller(route: &Route) -> bool {
    route.conditions.as_ref().is_some_and(RouteConditions::read_caller)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::{Authenticate, Cost, Destination, HeaderRules, PolicyMode, Priority};
    use crate::pattern::HostPattern;
    use std::collections::BTreeMap;

    fn route(hosts: &[&str], paths: &[&str], methods: &[&str]) -> Route {
        Route {
            hosts: hosts.iter().map(|host| HostPattern::new(host).unwrap()).collect(),
            paths: paths.iter().map(|path| PathPattern::new(path).unwrap()).collect(),
            paths_may_hold: Default::default(),
            listeners: Default::default(),
            methods: methods.iter().map(|method| method.parse().unwrap()).collect(),
            conditions: None,
            mcp: None,
            destination: Destination::Upstream(Name::new("u").unwrap()),
            split_by: None,
            mirror: Vec::new(),
            forward_key: false,
            keep_request_id: false,
            log: Default::default(),
            method_override: false,
            exact_paths: false,
            origins: Default::default(),
            anonymous_limits: None,
            forward_auth: None,
            rewrite: None,
            headers: HeaderRules::default(),
            mask: Vec::new(),
            cache: None,
            compress: None,
            errors: Default::default(),
            cors: None,
            deprecated: None,
            priority: Priority::Normal,
            split_return: None,
            validate: None,
            firewall: None,
            authenticate: Authenticate::default(),
            accept_teams: Vec::new(),
            key_headers: Vec::new(),
            policies: PolicyMode::default(),
            attributes: BTreeMap::new(),
            limits: Vec::new(),
            cost: Cost::Fixed(1),
            limit_headers: Vec::new(),
            limit_messages: false,
            translate: None,
            when_isolated: None,
            isolated_max: None,
            on_revoke: None,
            body_bytes_max: None,
            response_timeout: None,
        }
    }

    fn found(table: &RouteTable, host: &str, path: &str, method: &str) -> String {
        match table.find(host, path, &method.parse().unwrap()) {
            RouteMatch::Route(index) => index.to_string(),
            RouteMatch::OtherMethods(methods) => {
                let methods: Vec<&str> = methods.into_iter().map(Method::as_str).collect();
                format!("only {}", methods.join(" "))
            }
            RouteMatch::Nothing | RouteMatch::Ambiguous(_) => "nothing".to_owned(),
        }
    }

    #[test]
    fn the_most_specific_path_decides_then_the_method() {
        let routes = [
            route(&[], &["/{*rest}"], &[]),
            route(&[], &["/orders/{*rest}"], &["GET", "POST"]),
            route(&[], &["/orders/{id}"], &["GET"]),
            route(&[], &["/orders/{order}"], &["DELETE"]),
            route(&[], &["/orders/new"], &["POST"]),
            route(&[], &["/{tenant}/items/{*rest}"], &[]),
        ];
        let (table, overlaps) = RouteTable::build(routes.iter());
        assert_eq!(overlaps, []);
        for (method, path, expected) in [
            ("GET", "/", "0"),
            ("GET", "/orders", "0"),
            ("GET", "/orders/", "1"),
            ("GET", "/orders/7", "2"),
            ("DELETE", "/orders/7", "3"),
            ("PUT", "/orders/7", "only GET DELETE"),
            ("POST", "/orders/new", "4"),
            ("GET", "/orders/new", "only POST"),
            ("POST", "/orders/7/lines", "1"),
            ("PUT", "/orders/7/lines", "only GET POST"),
            ("PUT", "/t/items/1/2", "5"),
            ("PUT", "/orders/items/1", "5"),
            ("PUT", "/t/other/1", "0"),
        ] {
            assert_eq!(found(&table, "h", path, method), expected, "{method} {path}");
        }
    }

    #[test]
    fn the_most_specific_host_decides_if_it_has_the_path() {
        let routes = [
            route(&["api.example.com"], &["/a"], &["GET"]),
            route(&["*.example.com"], &["/a", "/b"], &[]),
            route(&["*.eu.example.com"], &["/b"], &[]),
            route(&[], &["/{*rest}"], &[]),
        ];
        let (table, overlaps) = RouteTable::build(routes.iter());
        assert_eq!(overlaps, []);
        for (host, path, expected) in [
            ("api.example.com", "/a", "0"),
            ("api.example.com", "/b", "1"),
            ("api.example.com", "/c", "3"),
            ("x.eu.example.com", "/b", "2"),
            ("x.eu.example.com", "/a", "1"),
            ("example.com", "/a", "3"),
            ("other", "/a", "3"),
            ("", "/a", "3"),
        ] {
            assert_eq!(found(&table, host, path, "GET"), expected, "{host} {path}");
        }
        assert_eq!(found(&table, "api.example.com", "/a", "PUT"), "only GET");
    }

    #[test]
    fn ambiguous_routes_are_reported() {
        let overlap = |one, other| Overlap { one, other };
        for (routes, expected) in [
            (vec![route(&[], &["/a"], &[]), route(&[], &["/a"], &["GET"])], vec![overlap((1, 0), (0, 0))]),
            (
                vec![route(&[], &["/x", "/a/{b}"], &["GET"]), route(&[], &["/a/{c}"], &["GET", "PUT"])],
                vec![overlap((1, 0), (0, 1))],
            ),
            (vec![route(&[], &["/a/{*b}"], &["GET"]), route(&[], &["/a/{*c}"], &["PUT"])], vec![]),
            (vec![route(&["h"], &["/a"], &[]), route(&[], &["/a"], &[])], vec![]),
            (vec![route(&["h", "i"], &["/a"], &[]), route(&["i", "j"], &["/a"], &[])], vec![overlap((1, 0), (0, 0))]),
            (vec![route(&[], &["/a", "/a"], &[])], vec![overlap((0, 1), (0, 0))]),
        ] {
            assert_eq!(RouteTable::build(routes.iter()).1, expected);
        }
    }

    #[test]
    fn the_table_finds_what_a_scan_of_the_patterns_finds() {
        let extend = |paths: &[String], segments: &[&str]| -> Vec<String> {
            paths.iter().flat_map(|path| segments.iter().map(move |segment| format!("{path}/{segment}"))).collect()
        };
        let (mut patterns, mut stems) = (Vec::new(), vec![String::new()]);
        let (mut paths, mut longest) = (Vec::new(), vec![String::new()]);
        for parameter in ["{a}", "{b}", "{c}", ""] {
            longest = extend(&longest, &["x", "xy", "q", ""]);
            paths.extend(longest.clone());
            if !parameter.is_empty() {
                patterns.extend(extend(&stems, &["x", "xy", "", parameter, "{*r}"]));
                stems = extend(&stems, &["x", "xy", parameter]);
            }
        }
        for step in 1..8 {
            let routes: Vec<Route> = patterns.iter().step_by(step).map(|text| route(&[], &[text], &[])).collect();
            let table = RouteTable::build(routes.iter()).0;
            for path in &paths {
                let matching = routes.iter().enumerate().filter_map(|(index, route)| {
                    // The table lets a parameter match the empty segment of `//`.
                    let pattern = &route.paths[0];
                    let segments = path.split('/').zip(pattern.shape().split('/').chain(std::iter::repeat("")));
                    let mut filled = Vec::new();
                    for (segment, own) in segments {
                        let is_last = filled.len() == path.matches('/').count();
                        filled.push(if own == "{p}" && !is_last { "q" } else { segment });
                    }
                    pattern.captures(&filled.join("/"))?;
                    let parameters: Vec<bool> = pattern.shape().split('/').map(|segment| segment == "{p}").collect();
                    Some((Reverse(pattern.catch_all().unwrap_or(usize::MAX)), parameters, index))
                });
                let expected = matching.min().map(|(.., index)| index);
                let found = match table.find("", path, &Method::GET) {
                    RouteMatch::Route(index) => Some(index),
                    _ => None,
                };
                assert_eq!(found, expected, "{path} in step {step}");
            }
        }
    }

    #[test]
    fn removing_all_routes_leaves_nothing_and_spares_a_clone() {
        let one = |number: usize| {
            let (host, path) = (format!("h{}", number % 10), format!("/a/{number}/{{id}}"));
            route(&[&host, "*.example.com"][..number % 3], &[&path, &format!("/p{number}{{*rest}}")], &[])
        };
        let routes: Vec<Route> = (0..100).map(one).collect();
        let full = RouteTable::build(routes.iter()).0;
        let mut table = full.clone();
        for (index, route) in routes.iter().enumerate() {
            let (host, path) = (format!("h{}", index % 10), format!("/a/{index}/7"));
            assert_eq!(found(&table, &host, &path, "GET"), index.to_string());
            table.remove(index, route);
            assert!(matches!(table.find(&host, &path, &Method::GET), RouteMatch::Nothing));
            assert_eq!(found(&full, &host, &path, "GET"), index.to_string());
        }
        assert!(table.paths.is_empty());
    }

    #[test]
    fn matching_does_not_depend_on_insertion_order() {
        let texts = [
            "/",
            "/{*r}",
            "/{a}",
            "/{a}/",
            "/{a}/{b}",
            "/{a}/{*r}",
            "/x",
            "/x/",
            "/x/{b}",
            "/x/{b}/y",
            "/x/{*r}",
            "/x/y/{*r}",
            "/x/{b}/{*r}",
            "/x/y",
            "/{a}/y/{*r}",
            "/{a}/{b}/{*r}",
            "/x/{b}/{c}/{*r}",
        ];
        let routes: Vec<Route> = texts.iter().map(|text| route(&[], &[text], &[])).collect();
        for turn in 0..texts.len() {
            let mut turned = routes.clone();
            turned.rotate_left(turn);
            let (table, overlaps) = RouteTable::build(turned.iter());
            assert_eq!(overlaps, []);
            for (path, text) in [
                ("/", "/"),
                ("/q", "/{a}"),
                ("/q/", "/{a}/"),
                ("/q/r", "/{a}/{b}"),
                ("/q/r/s", "/{a}/{b}/{*r}"),
                ("/x/q/y", "/x/{b}/y"),
                ("/x/y", "/x/y"),
                ("/x/y/z", "/x/y/{*r}"),
                ("/x/q/r/s", "/x/{b}/{c}/{*r}"),
                ("/q/y/z", "/{a}/y/{*r}"),
            ] {
                let expected = turned.iter().position(|route| route.paths[0].to_string() == text).unwrap();
                assert_eq!(found(&table, "", path, "GET"), expected.to_string(), "{path} in turn {turn}");
            }
        }
    }
}
