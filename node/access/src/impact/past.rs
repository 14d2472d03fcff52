//! Tells whether a change affected the requests of one route, for that route's history.

use super::{RouteOutlook, compare};
use machine::{Name, Registry, resource::Kind};
use resources::{
    compile::Compiled,
    document::Resource,
    lost_requests::touched::{changed_keys, exposed_routes},
    resource_set,
};
use std::{collections::BTreeSet, sync::Arc};

/// Whether a change can give a route's requests another result or another route. A new consumer had no requests, so it
/// does not count. One of the compiled forms is derived from the other.
#[must_use]
pub fn affects_route(route: &Name, before: (&Registry, &Compiled), after: (&Registry, &Compiled)) -> bool {
    let versions = [before.1, after.1].map(|state| state.route_named(route));
    let [Some(old), Some(new)] = versions else { return versions.iter().any(Option::is_some) };
    let binds = |(kind, name): &(Kind, Name)| match kind {
        Kind::Team => new.team.as_ref() == Some(name),
        Kind::Suspension => [before.0, after.0].iter().filter_map(|state| state.document(*kind, name)).any(|rule| {
            let rule = resource_set::stored(*kind, name, rule);
            !matches!(rule, Ok(Resource::Suspension(rule)) if rule.except.routes.contains(route))
        }),
        _ => false,
    };
    let sides = [RouteOutlook::new(before.1, old), RouteOutlook::new(after.1, new)];
    let decides_otherwise = |name: &Name| {
        let [was, is] = [before.0, after.0].map(|state| state.consumers.get(name).map(Arc::as_ref));
        let [then, now] = sides.each_ref().map(Option::as_ref);
        was.is_some() && !compare(route, name, (then, was), (now, is), &BTreeSet::new()).is_empty()
    };
    changed_keys(&before.0.documents, &after.0.documents).any(binds)
        || changed_keys(&before.0.consumers, &after.0.consumers).any(decides_otherwise)
        || exposed_routes(before, after).iter().any(|(name, it)| name == route || it.predecessors.contains(route))
}
