//! The route table, which matches a request by host, path and method.
//!
//! The most specific host is tried first (an exact name, then the longest `*.domain`, then routes without hosts), but
//! it wins only if one of its paths matches. Next comes the most specific path: no catch-all beats a catch-all, a
//! catch-all after more segments beats one after fewer, and literal segments beat parameters, from the left. The method
//! is checked last. A path that exists only for other methods gives 405 and does not fall through to a less specific
//! path. Two routes that these rules cannot distinguish are ambiguous and are rejected when applied.

use super::{
    document::Route,
    pattern::{HostPattern, PathPattern},
};
use http::Method;
use matchit::Router;
use std::collections::HashMap;

/// All routes of a node.
#[derive(Debug, Default)]
pub struct RouteTable {
    exact: HashMap<String, HostTable>,
    /// Wildcard hosts, keyed by domain.
    below: HashMap<String, HostTable>,
    any: HostTable,
    slots: Vec<MethodTable>,
}

/// The routes that share a host and a shape of path.
#[derive(Debug, Default)]
pub struct MethodTable {
    choices: Vec<RouteCandidate>,
}

#[derive(Debug)]
struct RouteCandidate {
    /// Empty matches any method.
    methods: Vec<Method>,
    route: usize,
    /// Index into the route's paths.
    path: usize,
}

#[derive(Debug, Default)]
struct HostTable {
    exact: Router<usize>,
    /// Patterns with a catch-all by the number of segments before it, the largest first.
    catch_all: Vec<(usize, Router<usize>)>,
    /// Slot indexes keyed by pattern shape. Used only while building.
    by_shape: HashMap<String, usize>,
}

/// The result of a lookup.
#[derive(Debug)]
pub enum RouteMatch<'a> {
    /// The index of the matching route.
    Route(usize),
    /// The path matches, but the method does not.
    OtherMethods(&'a MethodTable),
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
    /// Builds the table. Routes are identified by their index in `routes`. If two overlap, the first is kept.
    pub fn build<'r>(routes: impl Iterator<Item = &'r Route>) -> (Self, Vec<Overlap>) {
        let mut table = Self::default();
        let mut overlaps = Vec::new();
        for (index, route) in routes.enumerate() {
            for (place, path) in route.paths.iter().enumerate() {
                let choice = || RouteCandidate { methods: route.methods.clone(), route: index, path: place };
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

    /// Finds the route for a host (lower case, without port), a canonical path and a method.
    pub fn find(&self, host: &str, path: &str, method: &Method) -> RouteMatch<'_> {
        let slot = self.slot(host, path).and_then(|slot| self.slots.get(slot));
        let Some(slot) = slot else { return RouteMatch::Nothing };
        slot.choices
            .iter()
            .find(|choice| choice.methods.is_empty() || choice.methods.contains(method))
            .map_or(RouteMatch::OtherMethods(slot), |choice| RouteMatch::Route(choice.route))
    }

    fn slot(&self, host: &str, path: &str) -> Option<usize> {
        if !self.exact.is_empty()
            && let Some(slot) = self.exact.get(host).and_then(|table| table.find(path))
        {
            return Some(slot);
        }
        if !self.below.is_empty() {
            let mut rest = host;
            while let Some((_, domain)) = rest.split_once('.') {
                if let Some(slot) = self.below.get(domain).and_then(|table| table.find(path)) {
                    return Some(slot);
                }
                rest = domain;
            }
        }
        self.any.find(path)
    }
}

impl MethodTable {
    /// The methods that are allowed, for the `Allow` header.
    pub fn methods(&self) -> impl Iterator<Item = &Method> {
        self.choices.iter().flat_map(|choice| &choice.methods)
    }
}

impl HostTable {
    fn insert(&mut self, path: &PathPattern, choice: RouteCandidate, slots: &mut Vec<MethodTable>) -> Option<Overlap> {
        if let Some(slot) = self.by_shape.get(path.shape()).and_then(|slot| slots.get_mut(*slot)) {
            let taken = slot.choices.iter().find(|there| {
                there.methods.is_empty()
                    || choice.methods.is_empty()
                    || there.methods.iter().any(|method| choice.methods.contains(method))
            });
            let overlap =
                taken.map(|there| Overlap { one: (choice.route, choice.path), other: (there.route, there.path) });
            if overlap.is_none() {
                slot.choices.push(choice);
            }
            return overlap;
        }
        let index = slots.len();
        self.by_shape.insert(path.shape().to_owned(), index);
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
        slots.push(MethodTable { choices: vec![choice] });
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
            RouteMatch::OtherMethods(slot) => {
                let methods: Vec<&str> = slot.methods().map(Method::as_str).collect();
                format!("only {}", methods.join(" "))
            }
            RouteMatch::Nothing => "nothing".to_owned(),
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
