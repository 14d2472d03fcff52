//! Plans the files of a team's operator. What the operator is told follows from the team's own data, except that a name
//! is taken.

use super::{PlanError, RegistryPart, Removal, boundary, plan_indexed, plan_with};
use crate::{
    ChangePlan, Diagnostic, OwnerClaim, ResourceFile, ResourceKind,
    document::Resource,
    owner::ownable,
    owner_of,
    parse::path_of,
    resource_set::{ResourceIndex, UNNAMED_ISSUERS},
    team::{seen_by, territory},
};
use machine::{Name, Registry, resource::Kind};
use std::{borrow::Cow, collections::BTreeSet};

/// Like [`plan_indexed`], on behalf of a team and confined to it.
///
/// # Errors
/// Every error, with its position. [`PlanError::Outside`] for whatever crosses the team's boundary.
pub fn plan_for_team(
    index: Option<&ResourceIndex>,
    registry: &Registry,
    file: &ResourceFile,
    removal: &Removal,
    team: &Name,
) -> Result<ChangePlan, PlanError> {
    // A team's export has its territory, which it may repeat unchanged.
    let own = (ResourceKind::Document(Kind::Team), team.clone());
    let mut file = Cow::Borrowed(file);
    if matches!(file.resources.get(&own), Some(Resource::Team(written)) if *written == territory(registry, team)) {
        file.to_mut().resources.remove(&own);
    }
    let file = &*file;
    let foreign = foreign_resources(registry, file, removal, team);
    if !foreign.is_empty() {
        return Err(PlanError::Outside(foreign));
    }
    let claim = OwnerClaim::As { owner: Some(team.clone()), take_over: false };
    // The whole cluster decides whether the plan is valid. The team's own part provides the words.
    let whole = match plan_indexed(index, registry, file, removal, &claim) {
        Err(PlanError::Outside(places)) => return Err(PlanError::Outside(own_places(file, places))),
        whole => whole,
    };
    let part = RegistryPart::OfTeam { is_rejected: whole.is_err() };
    let own = plan_with(None, &seen_by(registry, team, true), file, (removal, &claim), part);
    match (whole, own) {
        (Ok(whole), Ok(own)) => {
            // A policy of the whole cluster can permit requests to the team's route.
            let applies = |one: &Diagnostic| !one.message.starts_with(NO_PERMIT) || whole.warnings.contains(one);
            let warnings = own.warnings.into_iter().filter(applies).collect();
            Ok(ChangePlan { warnings, ..whole })
        }
        (_, Err(error)) => Err(error),
        // Only the team's own routes can reject its change in this way.
        (Err(PlanError::Invalid(places)), Ok(_)) if places.iter().all(|it| it.message.starts_with(UNNAMED_ISSUERS)) => {
            Err(PlanError::Invalid(places))
        }
        (Err(error), Ok(_)) => {
            let hidden = |place: Diagnostic| match place.field.contains(".accept_teams[") {
                true => place,
                false => Diagnostic { message: CONFLICT.to_owned(), ..place },
            };
            Err(PlanError::Outside(own_places(file, error.into_places().into_iter().map(hidden).collect())))
        }
    }
}

/// How the warning for a route that no policy permits begins.
pub(crate) const NO_PERMIT: &str = "no policy permits requests to this route";
const CONFLICT: &str = "conflicts with a resource outside the team, or with a limit of the whole cluster: \
    `quoratectl diff` shows an admin the details";

/// Drops the places outside the file, whose names the team must not learn.
fn own_places(file: &ResourceFile, mut places: Vec<Diagnostic>) -> Vec<Diagnostic> {
    let own: BTreeSet<String> = file.resources.keys().map(|(kind, name)| path_of(*kind, name, "")).collect();
    let is_own = |field: &str| {
        own.contains(field)
            || field.match_indices('.').any(|(end, _)| field.get(..end).is_some_and(|it| own.contains(it)))
    };
    places.retain(|place| is_own(&place.field));
    if places.is_empty() {
        let message = format!("the change {CONFLICT}");
        places.push(Diagnostic { file: file.name(), line: 0, column: 0, field: String::new(), message });
    }
    places
}

/// One error for each resource that the team would write or delete, and that cannot be its own.
fn foreign_resources(registry: &Registry, file: &ResourceFile, removal: &Removal, team: &Name) -> Vec<Diagnostic> {
    if !registry.is_team(team) {
        let message = format!("the team {team} has been deleted");
        return vec![Diagnostic { file: file.name(), line: 0, column: 0, field: String::new(), message }];
    }
    let deleted = match removal {
        Removal::These(these) => Some(these),
        Removal::Nothing | Removal::Unnamed => None,
    };
    let fault = |id @ (kind, name): &(ResourceKind, Name)| {
        // Limits and suspensions share one namespace.
        let is_taken = registry.has_resource(&ownable(*kind, name)) && owner_of(registry, *kind, name) != Some(team)
            || *kind == ResourceKind::Document(Kind::Limit) && registry.document(Kind::Suspension, name).is_some();
        let message = match kind {
            ResourceKind::Document(kind) if !kind.fits_team() => boundary::for_admins(*kind, team),
            _ if is_taken => format!("the name {name:?} is taken by a resource outside the team {team}"),
            _ if file.owners.get(id).is_some_and(|owner| owner != team) => {
                format!("is listed for another owner, but the team {team} can write only its own resources")
            }
            _ => return None,
        };
        Some(file.place(*kind, name, "", None, message))
    };
    file.resources.keys().chain(deleted.into_iter().flatten()).filter_map(fault).collect()
}
