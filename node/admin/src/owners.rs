//! The owner that a request names, and the error for a resource of another owner. The crate `resources` decides what a
//! file may change.

mod taken_requests;

use super::{CallingOperator, name, teams};
use machine::{Name, Registry, owner::API};
use pki::problem::Problem;
use proto::admin::ApplyRequest;
use resources::{OwnerClaim, ResourceKind};
use tonic::Code;

/// Parses the field `owner`, which is empty for no owner.
pub(super) fn owner(text: &str) -> Result<Option<Name>, Problem> {
    (!text.is_empty()).then(|| name(text).map_err(|problem| problem.prefix("owner"))).transpose()
}

/// On whose behalf a request applies its files.
pub(super) fn claim(caller: &CallingOperator, request: &ApplyRequest) -> Result<OwnerClaim, Problem> {
    let (owner, take_over) = (owner(&request.owner)?, request.take_over);
    if let Some(team) = &caller.team {
        // A tool that names its default owner acts for the team.
        check_acting(caller, owner.as_ref().filter(|_| !request.owner_is_optional))?;
        return Ok(OwnerClaim::As { owner: Some(team.clone()), take_over: false });
    }
    if request.keep_owners {
        if owner.is_some() || take_over {
            return Err(Problem::invalid("give either `keep_owners`, or `owner` and `take_over`"));
        }
        return Ok(OwnerClaim::Keep);
    }
    if request.prune && request.owner == API {
        return Err(Problem::invalid(format!("the resources of the owner {API} are never pruned"))
            .hint("delete a consumer with `quoratectl consumers delete NAME`"));
    }
    Ok(OwnerClaim::As { owner, take_over })
}

/// Checks that an operator of a team names no other owner.
pub(super) fn check_acting(caller: &CallingOperator, owner: Option<&Name>) -> Result<(), Problem> {
    match (&caller.team, owner) {
        (Some(team), Some(owner)) if owner != team => {
            Err(teams::outside(format!("owner: {} acts for the team {team}, not for {owner}", caller.name))
                .hint("leave out --owner"))
        }
        _ => Ok(()),
    }
}

/// Checks that a resource belongs to the caller's team, if the caller has one and the resource exists.
pub(super) fn check_team(
    caller: &CallingOperator,
    registry: &Registry,
    kind: ResourceKind,
    name: &Name,
) -> Result<(), Problem> {
    let exists = match kind {
        ResourceKind::Consumer => registry.consumers.contains_key(name),
        ResourceKind::Document(kind) => registry.document(kind, name).is_some(),
    };
    if !exists {
        return Ok(());
    }
    caller.check_team(resources::owner_of(registry, kind, name), || format!("the {kind} {name:?}"))
}

/// Checks that a resource belongs to `acting`, or has no owner.
pub(super) fn check_own(registry: &Registry, kind: ResourceKind, name: &Name, acting: &str) -> Result<(), Problem> {
    match resources::owner_of(registry, kind, name) {
        Some(other) if other.as_str() != acting => Err(owned(format!("the {kind} {name:?} belongs to {other}"))
            .hint(format!("change it in the files of {other}, or apply it with --owner {acting} --take-over"))),
        _ => Ok(()),
    }
}

/// The error for a change of resources that belong to another owner.
pub(super) fn owned(message: String) -> Problem {
    Problem::new(Code::Aborted, "owned", message)
}
