//! Checks of routes with `match` against the routes around them.

use super::Findings;
use crate::{
    document::Route,
    pattern::HostPattern,
    route::conditions::ConditionalPath,
    table::{CONDITIONAL_ROUTES_MAX, RouteMatch, RouteTable},
};
use http::Method;
use machine::{Name, resource::Kind};

/// `table` was built from `routes`.
pub(super) fn check(table: &RouteTable, routes: &[(&Name, &Route)], findings: &mut Findings) {
    let name = |index: usize| routes.get(index).map(|(name, _)| *name);
    for crowded in table.crowded().into_iter().filter_map(name) {
        let message = format!(
            "too many routes with `match` on one host and path (maximum {CONDITIONAL_ROUTES_MAX}): \
             combine routes with a list of values"
        );
        findings.error(Kind::Route, crowded, "match", message);
    }
    for (first, second) in table.ties().into_iter().filter_map(|(first, second)| name(first).zip(name(second))) {
        let message = format!(
            "a request may meet the conditions of both {first:?} and {second:?}, and then goes to {first:?}, whose \
             name sorts first: add a condition to one of them"
        );
        findings.warning(Kind::Route, first, "match", message.clone());
        findings.warning(Kind::Route, second, "match", message);
    }
    for (name, route) in routes {
        if let Some(open) = open_fallback(table, routes, route) {
            let message = format!(
                "a request that fails the conditions of {name:?} reaches the same upstream without a credential, \
                 through the route {open:?}: protect that route, or add one without `match` that rejects the request"
            );
            findings.warning(Kind::Route, name, "match", message.clone());
            findings.warning(Kind::Route, open, "authenticate", message);
        }
    }
}

/// An open route to the same upstream, which a caller of a protected `route` reaches by failing its conditions. Tries
/// one request for each host and path.
fn open_fallback<'r>(table: &RouteTable, routes: &[(&'r Name, &Route)], route: &Route) -> Option<&'r Name> {
    if !is_avoidable(route) {
        return None;
    }
    let host = |host: &HostPattern| host.to_string();
    let hosts = route.hosts.iter().map(host).chain(route.hosts.is_empty().then(String::new));
    let method = route.methods.first().cloned().unwrap_or(Method::GET);
    let fallback = |host: &str, path: &str| match table.find_by(host, path, &method, ConditionalPath::assume_unmet) {
        RouteMatch::Route(index) => routes.get(index),
        _ => None,
    };
    let own = route.destination.parts();
    let is_exposed = |other: &Route| {
        is_open(other) && other.destination.parts().iter().any(|(one, _)| own.iter().any(|(own, _)| own == one))
    };
    // No literal equals `*.domain` or `{p}`, so these patterns match only themselves and less specific ones.
    let mut found = hosts.filter_map(|host| {
        route.paths.iter().filter_map(|path| fallback(&host, path.shape())).find(|(_, other)| is_exposed(other))
    });
    found.next().map(|(name, _)| *name)
}

/// Whether a route is protected, and has conditions that a caller can fail on purpose.
pub(super) fn is_avoidable(route: &Route) -> bool {
    !is_open(route) && route.conditions.as_ref().is_some_and(|conditions| conditions.are_optional_for_callers())
}

pub(super) fn is_open(route: &Route) -> bool {
    route.authenticate.is_open() && route.forward_auth.is_none()
}
