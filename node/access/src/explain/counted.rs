//! The limits that would count a hypothetical request, and against which subjects. Only the cluster knows their
//! remaining capacity, which changes every millisecond; `limits usage` queries it.

use crate::identify::Identity;
use machine::{Name, Registry, resource::Kind};
use resources::{
    document::{LimitDocument, MeteredCost, Per, Resource, Route},
    resource_set,
    subject::SubjectPart,
};

/// A limit that would count a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppliedLimit {
    /// The limit's name.
    pub limit: Name,
    /// The subject that is counted, with its parts in the order of `per`. Parts that only a real request has appear in
    /// `<>`.
    pub subject: String,
    /// The limit's `per`, such as `consumer,route`.
    pub per: String,
    /// The limit's rule, such as `100/s, burst 200`.
    pub rule: String,
    /// The tokens that the request costs. For a metered cost, the minimum that is reserved.
    pub cost: u64,
    /// `enforce`, or `shadow` (counts but never rejects).
    pub mode: &'static str,
    /// `cluster`, or `node` (each node counts separately).
    pub scope: &'static str,
}

/// The limits of a route, in the route's order.
pub(super) fn counted(registry: &Registry, route_name: &Name, caller: Option<&Identity>) -> Vec<AppliedLimit> {
    let Some(route) = route_of(registry, route_name) else { return Vec::new() };
    let counts = |name: &Name| {
        let limit = limit_of(registry, name)?;
        let parts: Vec<String> = limit.per.iter().map(|per| part(per, route_name, caller)).collect();
        Some(AppliedLimit {
            limit: name.clone(),
            subject: parts.join(","),
            per: limit.per_text(),
            rule: limit.rule_text(),
            cost: route.cost.of(name).map_or(route.cost.fixed(), MeteredCost::least),
            mode: limit.mode.as_str(),
            scope: limit.scope.as_str(),
        })
    };
    route.limits.iter().filter_map(counts).collect()
}

fn part(per: &Per, route: &Name, caller: Option<&Identity>) -> String {
    let known = match per {
        Per::Key => caller.and_then(|caller| match caller.key_id() {
            Some(id) => Some(SubjectPart::Key(id)),
            None => caller.token()?.counted_subject().map(|subject| SubjectPart::Subject(subject)),
        }),
        Per::Consumer => caller.map(|caller| match caller.counted_consumer() {
            Some(consumer) => SubjectPart::Name(consumer),
            None => caller
                .token()
                .and_then(|known| known.counted_subject())
                .map_or(SubjectPart::Absent, |subject| SubjectPart::Subject(subject)),
        }),
        Per::Route => Some(SubjectPart::Name(route)),
        Per::Claim(path) => caller.and_then(|caller| caller.token()?.token.claim(path)).map(SubjectPart::Claim),
        Per::Ip | Per::Header(_) => None,
    };
    known.map_or_else(|| format!("<{per}>"), |part| part.to_string())
}

// An unreadable document makes its route unavailable, which is reported before this point.
fn route_of(registry: &Registry, name: &Name) -> Option<Route> {
    match resource_set::stored(Kind::Route, name, registry.document(Kind::Route, name)?) {
        Ok(Resource::Route(route)) => Some(*route),
        _ => None,
    }
}

fn limit_of(registry: &Registry, name: &Name) -> Option<LimitDocument> {
    match resource_set::stored(Kind::Limit, name, registry.document(Kind::Limit, name)?) {
        Ok(Resource::Limit(limit)) => Some(limit),
        _ => None,
    }
}
