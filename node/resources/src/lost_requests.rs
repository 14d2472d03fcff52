//! Finds the requests that an earlier version of a route matched, and that no route matches now. It looks up the
//! samples of that version in the current table.
//!
//! The submodules find what else a change does to traffic: `admission` before it is applied, `touched` and
//! `revocations` for `apply --watch`.

pub mod admission;
pub mod revocations;
pub mod touched;

use crate::{
    document::{Resource, Route},
    pattern::PathPattern,
    resource_set,
    route::conditions::ConditionOutcome,
    samples::{self, OTHER_METHOD, OwnSample},
    table::{RouteHost, RouteMatch, RouteTable},
};
use http::Method;
use machine::{
    Name,
    resource::{Document, Kind},
};
use std::collections::BTreeSet;

/// The usual methods. A route that accepts any is also tried with one that stands for the others.
const METHODS: [Method; 7] =
    [Method::GET, Method::POST, Method::PUT, Method::PATCH, Method::DELETE, Method::HEAD, Method::OPTIONS];
/// Maximum pairs of a path and a method that are kept for one route.
const LOST_MAX: usize = 256;

/// The requests that a route has lost to no other route.
#[derive(Clone, Debug)]
pub struct LostRequests {
    /// The first of them, such as `GET api.example.com/v1/{*rest}`.
    pub example: String,
    /// Whether the route also tested listeners, hosts or conditions, so that a path and a method do not prove a match.
    pub is_ambiguous: bool,
    lost: Vec<(PathPattern, Method)>,
}

impl LostRequests {
    /// `None` if `table` has a route for all requests of `route`.
    #[must_use]
    pub fn of(route: &Route, table: &RouteTable) -> Option<Self> {
        Self::without(route, table, &BTreeSet::new())
    }

    /// Like [`Self::of`], but a request that goes to one of the routes at the indexes `foreign` is lost too.
    #[must_use]
    pub fn without(route: &Route, table: &RouteTable, foreign: &BTreeSet<usize>) -> Option<Self> {
        let is_lost = |found: Option<usize>| found.is_none_or(|index| foreign.contains(&index));
        let methods = methods_of(route);
        let mut lost = samples::of_route(route, &methods).filter(|one| is_lost(look_up(table, route, one))).peekable();
        let OwnSample { method, host, pattern, listener, .. } = lost.peek()?;
        let example = format!("{method} {host}{pattern}{}", listener.suffix());
        let mut lost = Vec::from_iter(lost.map(|one| (one.pattern, one.method)));
        lost.dedup();
        Some(Self {
            example,
            is_ambiguous: !route.hosts.is_empty() || !route.listeners.is_default() || route.conditions.is_some(),
            lost: lost.into_iter().take(LOST_MAX).map(|(path, method)| (path.clone(), method.clone())).collect(),
        })
    }

    /// Whether a request that found no route is one of these.
    #[must_use]
    pub fn include(&self, method: &str, path: &str) -> bool {
        let is_other = METHODS.iter().all(|usual| usual.as_str() != method);
        let stands_for_it = |lost: &Method| lost.as_str() == method || (is_other && lost.as_str() == OTHER_METHOD);
        self.lost.iter().any(|(pattern, lost)| stands_for_it(lost) && pattern.captures(path).is_some())
    }
}

/// Whether a route is deleted, or no longer matches some requests that it matched before.
#[must_use]
pub fn is_narrowed(before: &Route, after: Option<&Route>) -> bool {
    let Some(after) = after else { return true };
    let is_same = (&before.listeners, &before.hosts, &before.paths, &before.methods, &before.conditions)
        == (&after.listeners, &after.hosts, &after.paths, &after.methods, &after.conditions);
    !is_same && LostRequests::of(before, &RouteTable::build([after].into_iter()).0).is_some()
}

/// A stored route; `None` if this release cannot read it.
#[must_use]
pub fn stored_route(name: &Name, document: &Document) -> Option<Route> {
    match resource_set::stored(Kind::Route, name, document) {
        Ok(Resource::Route(route)) => Some(*route),
        _ => None,
    }
}

/// The indexes of the routes of `table` that take requests of `route`.
#[must_use]
pub fn takers(table: &RouteTable, route: &Route) -> BTreeSet<usize> {
    samples::of_route(route, &methods_of(route)).filter_map(|sample| look_up(table, route, &sample)).collect()
}

fn methods_of(route: &Route) -> Vec<Method> {
    let usual = METHODS;
    if route.methods.is_empty() { samples::methods(usual.iter()) } else { route.methods.clone() }
}

/// The sample stands for all requests of its pattern, so it meets only the conditions that those of `route` imply.
fn look_up(table: &RouteTable, route: &Route, sample: &OwnSample<'_>) -> Option<usize> {
    let host = RouteHost { listener: sample.listener, name: &sample.host };
    let found = table.find_by(host, &sample.path, sample.method, |other| {
        let is_met = route.conditions.as_ref().is_some_and(|own| own.imply(&other.conditions));
        if is_met { ConditionOutcome::Met } else { other.assume_unmet() }
    });
    if let RouteMatch::Route(index) = found { Some(index) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route(fields: &str) -> Route {
        let bytes = format!(r#"{{{fields}, "upstream": "u"}}"#).into_bytes().into();
        stored_route(&Name::new("r").unwrap(), &Document { bytes, revision: 1 }).unwrap()
    }

    fn lost(before: &str, after: &[&str]) -> Option<LostRequests> {
        let after: Vec<Route> = after.iter().map(|fields| route(fields)).collect();
        LostRequests::of(&route(before), &RouteTable::build(after.iter()).0)
    }

    const V1: &str = r#""paths": ["/v1/{*rest}"]"#;

    #[test]
    fn a_changed_path_host_method_or_condition_loses_requests() {
        let with = |more: &str| format!("{V1}, {more}");
        let header = |values: &str| with(&format!(r#""match": {{"headers": {{"x-v": {values}}}}}"#));
        for (before, after, example) in [
            (V1.to_owned(), r#""paths": ["/vl/{*rest}"]"#.to_owned(), "GET /v1/{*rest}"),
            (V1.to_owned(), r#""paths": ["/v1/{id}"]"#.to_owned(), "GET /v1/{*rest}"),
            (V1.to_owned(), with(r#""methods": ["GET"]"#), "POST /v1/{*rest}"),
            (V1.to_owned(), with(r#""hosts": ["a.test"]"#), "GET /v1/{*rest}"),
            (with(r#""hosts": ["*.a.test"]"#), with(r#""hosts": ["x.a.test"]"#), "GET *.a.test/v1/{*rest}"),
            (with(r#""listeners": ["default", "a"]"#), V1.to_owned(), "GET /v1/{*rest} on the listener a"),
            (V1.to_owned(), header(r#""1""#), "GET /v1/{*rest}"),
            (header(r#"["1", "2"]"#), header(r#""1""#), "GET /v1/{*rest}"),
        ] {
            assert_eq!(lost(&before, &[&after]).unwrap().example, example, "{after}");
            assert!(is_narrowed(&route(&before), Some(&route(&after))));
            // The opposite change widens the route, unless it changes the path to another one.
            assert_eq!(lost(&after, &[&before]).is_some(), after.contains("/vl/"), "{after}");
        }
    }

    #[test]
    fn a_list_of_methods_loses_those_that_nothing_names() {
        let usual = r#""methods": ["GET", "POST", "PUT", "PATCH", "DELETE", "HEAD", "OPTIONS"]"#;
        let lost = lost(V1, &[&format!("{V1}, {usual}")]).unwrap();
        assert!(lost.include("PROPFIND", "/v1/a"));
        assert!(!lost.include("HEAD", "/v1/a"));
    }

    #[test]
    fn requests_that_another_route_takes_are_not_lost() {
        assert!(lost(V1, &[r#""paths": ["/{*all}"]"#]).is_none());
        let halves = ["GET", "POST"].map(|method| format!(r#"{V1}, "methods": ["{method}"]"#));
        let both = format!(r#"{V1}, "methods": ["GET", "POST"]"#);
        assert!(lost(&both, &[&halves[0], &halves[1]]).is_none());
        let lost = lost(&both, &[&halves[0]]).unwrap();
        assert!(lost.include("POST", "/v1/a/b") && !lost.include("GET", "/v1/a") && !lost.include("POST", "/v2/a"));
    }
}
