//! The route table, which matches a request by host, path and method.
//!
//! The most specific host is tried first (an exact name, then the longest `*.domain`, then routes without hosts), but
//! it wins only if one of its paths matches. Next comes the most specific path: no catch-all beats a catch-all, a
//! catch-all after more segments beats one after fewer, and literal segments beat parameters, from the left. The method
//! is checked last. A path that exists only for other methods gives 405 and does not fall through to a less specific
//! path. Two routes that these rules cannot distinguish are ambiguous and are rejected when applied.
//!
//! On one path, routes with conditions (`match`) come first, by their rank and then by their index. A route whose
//! conditions a request fails counts as absent, so the lookup goes on to less specific paths and hosts.

mod tree;

use super::{
    document::Route,
    pattern::{HostPattern, PathPattern},
    route::conditions::{ConditionInputs, ConditionOutcome, ConditionalPath, RouteCondition},
};
use http::{HeaderValue, Method};
use matchit::Router;
use std::collections::{BTreeSet, HashMap};
use tree::PatternTree;

/// Maximum routes with conditions on one host and path. A request may be tested against each of them.
pub(crate) const CONDITIONAL_ROUTES_MAX: usize = 256;

/// All routes of a node.
#[derive(Debug, Default)]
pub struct RouteTable {
    exact: HashMap<String, HostTable>,
    /// Wildcard hosts, keyed by domain.
    below: HashMap<String, HostTable>,
    any: HostTable,
    slots: Vec<MethodTable>,
    /// Whether any route has a condition on a header.
    reads_headers: bool,
}

/// The routes that share a host and a shape of path.
#[derive(Debug, Default)]
struct MethodTable {
    /// In the order in which they are tried.
    choices: Vec<RouteCandidate>,
}

#[derive(Debug)]
struct RouteCandidate {
    /// Empty matches any method.
    methods: Vec<Method>,
    route: usize,
    /// Index into the route's paths.
    path: usize,
    conditional: Option<Box<ConditionalPath>>,
}

#[derive(Debug, Default)]
struct HostTable {
    exact: Router<usize>,
    /// Patterns with a catch-all by the number of segments before it, the largest first.
    catch_all: Vec<(usize, Router<usize>)>,
    /// Replaces the routers if a route of the host has conditions, or a prefix that ends inside a segment.
    tree: Option<Box<PatternTree>>,
    /// Slot indexes keyed by pattern shape. Used only while building.
    by_shape: HashMap<String, usize>,
}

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
        let mut table = Self::default();
        let mut overlaps = Vec::new();
        for (index, route) in routes.enumerate() {
            table.reads_headers |= route.conditions.as_ref().is_some_and(|all| all.headers().next().is_some());
            for (place, path) in route.paths.iter().enumerate() {
                let conditional =
                    |conditions| Box::new(ConditionalPath { route: index, conditions, pattern: path.clone() });
                let choice = || RouteCandidate {
                    methods: route.methods.clone(),
                    route: index,
                    path: place,
                    conditional: route.conditions.clone().map(conditional),
                };
                if route.hosts.is_empty() {
                    overlaps.extend(table.any.insert(path, choice(), &mut table.slots));
                }
                for host in &route.hosts {
                    let host_table = match host {
                        HostPattern::Exact(name) => table.exact.entry(name.clone()).or_default(),
                        HostPattern::Below(domain) => table.below.entry(domain.clone()).or_default(),
                    };
                    overlaps.extend(host_table.insert(path, choice(), &mut table.slots));
                }
            }
        }
        overlaps.dedup();
        (table, overlaps)
    }

    /// Like [`Self::find_by`], for a plain HTTP request without headers or a query.
    pub fn find(&self, host: &str, path: &str, method: &Method) -> RouteMatch<'_> {
        self.find_by(host, path, method, |route| route.check(path, &ConditionInputs::default()))
    }

    /// Finds the route for a host (lower case, without port), a canonical path and a method. `check` is called for each
    /// route with conditions that is tried.
    #[inline]
    pub fn find_by<'t>(
        &'t self,
        host: &str,
        path: &str,
        method: &Method,
        mut check: impl FnMut(&'t ConditionalPath) -> ConditionOutcome<'t>,
    ) -> RouteMatch<'t> {
        self.search(host, path, |slot| slot.choose(method, &mut check)).unwrap_or(RouteMatch::Nothing)
    }

    /// The headers that can affect which route serves a host and path, as a value for `Vary`.
    #[inline]
    pub fn vary(&self, host: &str, path: &str) -> Option<HeaderValue> {
        if !self.reads_headers {
            return None;
        }
        let mut names = BTreeSet::new();
        self.search(host, path, |slot| {
            let conditional = slot.choices.iter().filter_map(|choice| choice.conditional.as_ref());
            names.extend(conditional.flat_map(|one| one.conditions.headers()).map(|name| name.as_str()));
            // A route without conditions ends every lookup.
            slot.choices.last().filter(|last| last.conditional.is_none())
        });
        HeaderValue::try_from(Vec::from_iter(names).join(", ")).ok().filter(|value| !value.is_empty())
    }

    /// Pairs of routes with different conditions that only their order tells apart, the winner first.
    pub(crate) fn ties(&self) -> BTreeSet<(usize, usize)> {
        let mut ties = BTreeSet::new();
        for slot in &self.slots {
            for (place, second) in slot.choices.iter().enumerate().take(CONDITIONAL_ROUTES_MAX) {
                let Some(theirs) = &second.conditional else { break };
                let first = slot.choices.iter().take(place).find(|first| {
                    let may_tie = |own: &ConditionalPath| own.conditions != theirs.conditions && !own.excludes(theirs);
                    first.rank() == second.rank()
                        && first.shares_method(second)
                        && first.conditional.as_deref().is_some_and(may_tie)
                });
                ties.extend(first.map(|first| (first.route, second.route)));
            }
        }
        ties
    }

    /// The routes with conditions that exceed the maximum on a host and path.
    pub(crate) fn crowded(&self) -> BTreeSet<usize> {
        let beyond = self.slots.iter().flat_map(|slot| slot.choices.iter().skip(CONDITIONAL_ROUTES_MAX));
        beyond.filter(|choice| choice.conditional.is_some()).map(|choice| choice.route).collect()
    }

    /// Visits the slots that match, the most specific first, until `visit` has a result. It must have one for a slot
    /// with a route without conditions.
    #[inline]
    fn search<'t, T>(
        &'t self,
        host: &str,
        path: &str,
        mut visit: impl FnMut(&'t MethodTable) -> Option<T>,
    ) -> Option<T> {
        let mut of_host = |table: &HostTable| match &table.tree {
            None => visit(self.slots.get(table.find(path)?)?),
            Some(tree) => tree.find(path).find_map(|slot| visit(self.slots.get(slot)?)),
        };
        if !self.exact.is_empty()
            && let Some(found) = self.exact.get(host).and_then(&mut of_host)
        {
            return Some(found);
        }
        if !self.below.is_empty() {
            let mut rest = host;
            while let Some((_, domain)) = rest.split_once('.') {
                if let Some(found) = self.below.get(domain).and_then(&mut of_host) {
                    return Some(found);
                }
                rest = domain;
            }
        }
        of_host(&self.any)
    }
}

impl MethodTable {
    /// `None` if the request fails the conditions of every route here.
    #[inline]
    fn choose<'t>(
        &'t self,
        method: &Method,
        check: &mut impl FnMut(&'t ConditionalPath) -> ConditionOutcome<'t>,
    ) -> Option<RouteMatch<'t>> {
        let takes = |choice: &&RouteCandidate| choice.methods.is_empty() || choice.methods.contains(method);
        let mut outcome =
            |choice: &'t RouteCandidate| choice.conditional.as_deref().map_or(ConditionOutcome::Met, &mut *check);
        for choice in self.choices.iter().filter(takes) {
            match outcome(choice) {
                ConditionOutcome::Met => return Some(RouteMatch::Route(choice.route)),
                ConditionOutcome::Ambiguous(condition) => return Some(RouteMatch::Ambiguous(condition)),
                ConditionOutcome::Unmet(_) => {}
            }
        }
        let mut allowed = Vec::new();
        for choice in self.choices.iter().filter(|choice| !takes(choice)) {
            if !matches!(outcome(choice), ConditionOutcome::Unmet(_)) {
                let new: Vec<&Method> = choice.methods.iter().filter(|method| !allowed.contains(method)).collect();
                allowed.extend(new);
            }
        }
        (!allowed.is_empty()).then_some(RouteMatch::OtherMethods(allowed))
    }

    fn insert(&mut self, choice: RouteCandidate) -> Option<Overlap> {
        let rank = choice.rank();
        let from = self.choices.partition_point(|there| there.rank() > rank);
        let to = self.choices.partition_point(|there| there.rank() >= rank);
        let is_same = |there: &&RouteCandidate| {
            let [own, theirs] = [&choice, *there].map(|one| one.conditional.as_ref().map(|path| &path.conditions));
            own == theirs && there.shares_method(&choice)
        };
        let compared = if choice.conditional.is_some() { CONDITIONAL_ROUTES_MAX } else { usize::MAX };
        let taken = self.choices.iter().take(to).skip(from).take(compared).find(is_same);
        let overlap = taken.map(|there| Overlap { one: (choice.route, choice.path), other: (there.route, there.path) });
        // Unreadable conditions compare equal, and each such route must keep its methods.
        if overlap.is_none() || choice.conditional.is_some() {
            self.choices.insert(to, choice);
        }
        overlap
    }
}

impl RouteCandidate {
    fn rank(&self) -> Option<[usize; 3]> {
        self.conditional.as_ref().map(|path| path.conditions.rank())
    }

    fn shares_method(&self, other: &Self) -> bool {
        self.methods.is_empty()
            || other.methods.is_empty()
            || self.methods.iter().any(|one| other.methods.contains(one))
    }
}

impl HostTable {
    fn insert(&mut self, path: &PathPattern, choice: RouteCandidate, slots: &mut Vec<MethodTable>) -> Option<Overlap> {
        if self.tree.is_none() && (choice.conditional.is_some() || path.splits_segment()) {
            let mut tree = PatternTree::default();
            self.by_shape.iter().for_each(|(shape, slot)| tree.insert(shape, *slot));
            (self.tree, self.exact, self.catch_all) = (Some(Box::new(tree)), Router::new(), Vec::new());
        }
        if let Some(slot) = self.by_shape.get(path.shape()).and_then(|slot| slots.get_mut(*slot)) {
            return slot.insert(choice);
        }
        let index = slots.len();
        slots.push(MethodTable { choices: vec![choice] });
        self.by_shape.insert(path.shape().to_owned(), index);
        if let Some(tree) = &mut self.tree {
            tree.insert(path.shape(), index);
            return None;
        }
        let router = match path.catch_all() {
            None => &mut self.exact,
            Some(depth) => {
                let place = self.catch_all.partition_point(|(there, _)| *there > depth);
                if self.catch_all.get(place).is_none_or(|(there, _)| *there != depth) {
                    self.catch_all.insert(place, (depth, Router::new()));
                }
                match self.catch_all.get_mut(place) {
                    Some((_, router)) => router,
                    None => &mut self.exact,
                }
            }
        };
        // Patterns cannot collide here: shapes differ, parameters at the same position have the same name, and all
        // catch-alls in a router are at the same depth. If the router still reports a conflict, this pattern is omitted
        // and the existing one kept.
        let mut is_in = router.insert(path.for_table(), index).is_ok();
        if let Some(empty) = path.without_rest() {
            is_in |= router.insert(empty, index).is_ok();
        }
        debug_assert!(is_in, "{path}");
        None
    }

    fn find(&self, path: &str) -> Option<usize> {
        if let Ok(found) = self.exact.at(path) {
            return Some(*found.value);
        }
        self.catch_all.iter().find_map(|(_, router)| router.at(path).ok().map(|found| *found.value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::{Authenticate, Cost, Destination, HeaderRules, PolicyMode, Priority};
    use machine::Name;
    use std::collections::BTreeMap;

    fn route(hosts: &[&str], paths: &[&str], methods: &[&str]) -> Route {
        Route {
            hosts: hosts.iter().map(|host| HostPattern::new(host).unwrap()).collect(),
            paths: paths.iter().map(|path| PathPattern::new(path).unwrap()).collect(),
            paths_may_hold: Default::default(),
            methods: methods.iter().map(|method| method.parse().unwrap()).collect(),
            conditions: None,
            destination: Destination::Upstream(Name::new("u").unwrap()),
            split_by: None,
            mirror: None,
            forward_key: false,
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
            key_headers: Vec::new(),
            policies: PolicyMode::default(),
            attributes: BTreeMap::new(),
            limits: Vec::new(),
            cost: Cost::Fixed(1),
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
    fn the_tree_finds_what_the_routers_find() {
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
            let mut routes: Vec<Route> = patterns.iter().step_by(step).map(|text| route(&[], &[text], &[])).collect();
            let routers = RouteTable::build(routes.iter()).0;
            routes.push(route(&[], &["/other{*r}"], &[]));
            let tree = RouteTable::build(routes.iter()).0;
            assert!(routers.any.tree.is_none() && tree.any.tree.is_some());
            for path in &paths {
                assert_eq!(found(&tree, "", path, "GET"), found(&routers, "", path, "GET"), "{path} in step {step}");
            }
        }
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
