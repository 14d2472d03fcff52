//! Notes for a team on the gains beyond its boundary: those of other callers on its routes, and those on other routes.
//!
//! INVARIANT: no note depends on a consumer outside the team. Otherwise the team could read the names and attributes of
//! such consumers, by previewing policies that test them. Watched by `a_team_is_told_of_gains_outside_whichever_consumers_exist`.

use super::{ComparedScope, Pairs, content, listed, moves, weakened};
use machine::{Name, resource::Kind};
use policy::StatementCallers;
use resources::{
    compile::{Compiled, CompiledRoute},
    document::PolicyMode,
    lost_requests::{revocations::StatementChange, touched::recompiled},
};
use std::{collections::BTreeSet, sync::Arc};

/// Stands for the callers without a team, and those of the teams that a route accepts.
pub(super) const OUTSIDERS: &str = "callers outside the team";

/// The notes on one of the team's routes. `policies` are the changed ones.
pub(super) fn of_route(
    scope: ComparedScope<'_>,
    [old, new]: [Option<&Arc<CompiledRoute>>; 2],
    policies: &BTreeSet<&str>,
) -> Vec<String> {
    // On an open route, they gain only what anyone gains.
    let Some(new) = new.filter(|new| scope.team.is_some() && new.authenticate.identifies()) else { return Vec::new() };
    let name = &new.name;
    let admission = may_admit_more(scope, old, new).then(|| format!("{OUTSIDERS} may gain the route {name}"));
    let lifts_masks = old.is_some_and(|old| {
        new.mask_settings().iter().any(content::has_exception) && content::has_other_mask_rules(old, new, policies)
    });
    let masks = lifts_masks.then(|| format!("{OUTSIDERS} may see values that a mask of the route {name} hid"));
    admission.into_iter().chain(masks).collect()
}

/// The notes on the routes of others. They may accept the team's consumers, or use its upstreams and schemas.
pub(super) fn of_other_routes(
    scope: ComparedScope<'_>,
    [old, new]: [&Compiled; 2],
    changed: &Pairs<'_>,
) -> Vec<String> {
    let Some(team) = scope.team else { return Vec::new() };
    let is_outside = |route: &Name| !scope.has(Kind::Route, route);
    let is_accepted = || new.routes.iter().any(|route| route.accepts_team(Some(team)) && is_outside(&route.name));
    let names = listed(changed.iter().filter(|(_, (_, is))| is.is_some()).map(|(name, _)| name.to_string()));
    let of_callers = names
        .filter(|_| is_accepted())
        .map(|names| format!("{names} may gain routes outside the team that accept its callers"));
    let mut users = recompiled(old, new, false);
    users.retain(|name, _| is_outside(name));
    let is_affected = !moves::edited(old, &users).is_empty()
        || users.values().any(|[old, _]| old.is_some_and(|old| weakened::changed_description(scope, old).is_some()));
    let of_users = "routes outside the team use a changed resource: what their callers gain was not compared";
    of_callers.into_iter().chain(is_affected.then(|| of_users.to_owned())).collect()
}

/// Whether the route may admit a further caller that is not the team's. Further credentials, teams and requests have
/// notes of their own.
fn may_admit_more(scope: ComparedScope<'_>, old: Option<&Arc<CompiledRoute>>, new: &CompiledRoute) -> bool {
    let is_for_others = |statement: &StatementCallers| {
        let only = statement.only_consumer.as_ref().and_then(|name| Name::new(name).ok());
        only.is_none_or(|name| !scope.has_consumer(&name))
    };
    let is = new.written();
    let Some(old) = old.filter(|old| old.upstream.is_ok()) else {
        let mut statements = new.policies.iter().flat_map(|policies| policies.named_callers());
        return is.policies == PolicyMode::Off || statements.any(|one| one.permits && is_for_others(&one));
    };
    let was = old.written();
    let permits_more = || {
        let mut change = StatementChange::of_routes(old, new);
        change.added.retain(is_for_others);
        change.removed.retain(is_for_others);
        change.widens()
    };
    let has_other_inputs = (is.policies == PolicyMode::Off && was.policies != PolicyMode::Off)
        || is.attributes != was.attributes
        || !old.authenticate.identifies();
    (was.forward_auth.is_some() && is.forward_auth != was.forward_auth)
        || (old.policies.is_some() && (has_other_inputs || permits_more()))
}
