//! Warns about a route that hides one of the other listener. Decisions and proxied requests share one table, and a request
//! does not fall through: a less specific route may be less strict.

use super::{Callers, Findings};
use crate::{
    document::{Destination, Route},
    table::{RouteTable, SeenPaths},
};
use machine::{Name, resource::Kind};

/// `table` was built from `routes`.
pub(super) fn check(table: &RouteTable, routes: &[(&Name, &Route)], callers: &impl Callers, findings: &mut Findings) {
    let decides = |route: &Route| route.destination == Destination::DecideOnly;
    if !routes.iter().any(|(_, route)| decides(route)) {
        return;
    }
    for (name, route) in routes.iter().filter(|(name, _)| callers.names(Kind::Route, name)) {
        let is_hidden = |other: &Route| {
            let has_other_methods = other.paths == route.paths
                && !other.methods.is_empty()
                && !other.methods.iter().any(|method| route.methods.contains(method));
            let only_rejects =
                matches!(&other.destination, Destination::Respond(fixed) if u16::from(fixed.status) >= 400);
            decides(other) != decides(route) && !has_other_methods && !only_rejects
        };
        let mut covering = table.covering(route, &mut SeenPaths::default()).into_iter().filter_map(|at| routes.get(at));
        if let Some((other, _)) = covering.find(|(_, other)| is_hidden(other)) {
            let listener = if decides(route) { "the gateway's listeners" } else { "the decisions listener" };
            let message = format!(
                "on {listener}, the requests that this route matches get 404 and do not reach the route {other:?}: if \
                 they should, give the two routes different hosts"
            );
            findings.warning(Kind::Route, name, "paths", message);
        }
    }
}
