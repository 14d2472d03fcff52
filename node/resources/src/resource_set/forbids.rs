//! Warns about a `forbid` that would match requests of a route on which no policy is evaluated: an open route, or one with
//! `policies: off`.

use super::{Callers, Findings, ResourceSet};
use crate::document::{PolicyMode, Route};
use machine::{Name, resource::Kind};
use policy::{ForbidReach, RouteOutline, RouteScope, Statement};
use std::collections::BTreeMap;

/// Maximum routes that a warning names.
const NAMED_MAX: usize = 10;
/// Maximum steps of all comparisons of one plan. Beyond them, a `forbid` is assumed to match.
const STEPS_MAX: usize = 2_000_000;

/// The `forbid`s of the policies that a check has parsed, by policy.
#[derive(Default)]
pub(super) struct ParsedForbids<'s>(BTreeMap<&'s Name, Vec<(RouteScope, ForbidReach)>>);

impl<'s> ParsedForbids<'s> {
    pub(super) fn add(&mut self, policy: &'s Name, statements: &[Statement]) {
        for statement in statements {
            if let Some(reach) = &statement.reach {
                self.0.entry(policy).or_default().push((statement.scope.clone(), reach.clone()));
            }
        }
    }
}

impl ResourceSet {
    /// A policy of the change gets one warning for all routes. A route of the change gets one for the other policies.
    pub(super) fn check_forbids(&self, forbids: &ParsedForbids<'_>, callers: &impl Callers, findings: &mut Findings) {
        let mut steps_left = STEPS_MAX;
        // A team's policy is not meant for other routes, and a team's route cannot skip a `forbid` without a team.
        let is_skipped = |policy: &Name, route: &str| {
            Name::new(route)
                .is_ok_and(|route| callers.team_of(Kind::Route, &route) == callers.team_of(Kind::Policy, policy))
        };
        let (written, stored): (Vec<_>, Vec<_>) =
            forbids.0.iter().partition(|(policy, _)| callers.names(Kind::Policy, policy));
        let routes = if written.is_empty() { BTreeMap::new() } else { self.routes_without_policies() };
        for (policy, statements) in written {
            let is_general = statements.iter().any(|(scope, _)| *scope == RouteScope::Any);
            let named = statements.iter().filter_map(|(scope, _)| match scope {
                RouteScope::One(route) if !is_general => routes.get_key_value(route.as_str()),
                _ => None,
            });
            let named: BTreeMap<_, _> = named.collect();
            let candidates = routes.iter().take_while(|_| is_general).chain(named);
            let skipping = candidates
                .filter(|(name, route)| may_match(statements, route, &mut steps_left) && is_skipped(policy, name));
            let names: Vec<String> = skipping.take(NAMED_MAX + 1).map(|(name, _)| format!("{name:?}")).collect();
            if !names.is_empty() {
                let more = if names.len() > NAMED_MAX { ", …" } else { "" };
                let names = names.into_iter().take(NAMED_MAX).collect::<Vec<_>>().join(", ");
                let message = format!(
                    "its `forbid` does not apply to routes that are open or have `policies: off` ({names}{more}): let \
                     them authenticate and use policies (`anonymous` needs no credential), or exempt them with `unless {{ resource == Route::\"NAME\" }}`"
                );
                findings.warning(Kind::Policy, policy, "", message);
            }
        }
        let general = self.indexed_forbids(None, callers);
        for (name, route) in self.routes().filter(|(name, route)| skips(route) && callers.names(Kind::Route, name)) {
            let outline = outline(name, route);
            let parsed = stored.iter().find(|(policy, statements)| {
                may_match(statements, &outline, &mut steps_left) && is_skipped(policy, name.as_str())
            });
            let own = self.indexed_forbids(Some(name), callers);
            let indexed = [&general, &own].map(|forbids| {
                forbids.iter().find(|(_, reach)| reach.may_match(&outline, &mut steps_left)).map(|(policy, _)| *policy)
            });
            if let Some(policy) =
                parsed.map(|(policy, _)| **policy).into_iter().chain(indexed.into_iter().flatten()).min()
            {
                let (field, cause) =
                    if outline.is_open { ("authenticate", "is open") } else { ("policies", "has `policies: off`") };
                let message = format!(
                    "the `forbid` of the policy {policy:?} does not apply, because the route {cause}: let it \
                     authenticate and use policies (`anonymous` needs no credential), or exempt it with `unless {{ resource == Route::{name:?} }}`"
                );
                findings.warning(Kind::Route, name, field, message);
            }
        }
    }

    /// The `forbid`s of the indexed policies for only this route, or else for every route, ordered by policy.
    fn indexed_forbids(&self, route: Option<&Name>, callers: &impl Callers) -> Vec<(&Name, &ForbidReach)> {
        let statements = self.surroundings.iter().flat_map(|index| index.policies.statements(route));
        let indexed = statements.filter(|(policy, _)| self.is_indexed(policy, callers));
        indexed.filter_map(|(policy, statement)| Some((policy, statement.reach.as_ref()?))).collect()
    }

    fn routes_without_policies(&self) -> BTreeMap<&str, RouteOutline<'_>> {
        let indexed = self.surroundings.iter().flat_map(|index| index.routes.iter());
        let elsewhere = indexed
            .filter(|route| route.refusal.is_none() && !self.documents.contains_key(&(Kind::Route, route.name.clone())))
            .map(|route| (&route.name, &*route.source.1));
        let routes = self.routes().chain(elsewhere).filter(|(_, route)| skips(route));
        routes.map(|(name, route)| (name.as_str(), outline(name, route))).collect()
    }
}

fn may_match(statements: &[(RouteScope, ForbidReach)], route: &RouteOutline<'_>, steps_left: &mut usize) -> bool {
    statements.iter().any(|(scope, reach)| {
        *steps_left = steps_left.saturating_sub(1);
        scope.includes(route.name) && reach.may_match(route, steps_left)
    })
}

fn skips(route: &Route) -> bool {
    route.authenticate.is_open() || route.policies == PolicyMode::Off
}

fn outline<'r>(name: &'r Name, route: &'r Route) -> RouteOutline<'r> {
    RouteOutline {
        name,
        attributes: &route.attributes,
        methods: route.methods.iter().map(http::Method::as_str).collect(),
        path_prefixes: route.paths.iter().filter_map(|path| path.shape().split('{').next()).collect(),
        is_open: route.authenticate.is_open(),
    }
}
