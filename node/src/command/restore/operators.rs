//! The commands that keep what an operator has lost since the backup: a role, the access outside a team,
//! certificates, or all its access.

use super::survivor::Survivor;
use machine::{
    Command, Feature, Name, Registry,
    command::Precondition,
    operator::{Operator, Role},
};
use std::collections::{BTreeMap, BTreeSet};

/// Whether a restore can give this operator of the backup another role and other certificates.
pub(super) fn is_amendable(backup: &Registry, operator: &Operator) -> bool {
    backup.has(Feature::Reissue) && !operator.logs_in && operator.revoked_at.is_none()
}

/// Gives each operator the role that it last had, if that is lower, and the certificates that it last had, if it has
/// lost one. A certificate that `--revoke-earlier` withdrew cannot be told from one that renewals displaced.
pub(super) fn narrowed(backup: &Registry, survivors: &[Survivor], first_operator: &Name) -> Vec<Command> {
    let (mut commands, precondition) = (Vec::new(), Precondition::Any);
    for old in backup.operators.values().filter(|old| old.name != *first_operator && is_amendable(backup, old)) {
        let news = survivors.iter().filter_map(|survivor| {
            let later = &survivor.state.registry;
            later.operators.get(&old.name).filter(|new| survivor.is_news(new.revision)).map(|new| (new, later))
        });
        let Some((new, later)) = news.max_by_key(|(new, _)| new.revision) else { continue };
        let joined = later.team_of_operator(&old.name).filter(|team| Some(*team) != backup.team_of_operator(&old.name));
        if let Some(team) = joined {
            let name = old.name.clone();
            if !backup.is_team(team) {
                // Without its team, the operator would get back the access that it had before.
                commands.push(Command::RevokeOperator { name });
                continue;
            }
            let role = if new.role <= old.role { new.role } else { Role::Viewer };
            commands.push(Command::MoveOperator { name, role, team: Some(team.clone()), precondition });
        } else if new.role < old.role {
            if !new.role.fits_team() && backup.team_of_operator(&old.name).is_some() {
                commands.push(Command::MoveOperator {
                    name: old.name.clone(),
                    role: new.role,
                    team: None,
                    precondition,
                });
            }
            let allowed_roles = later.allowed_roles.get(&old.name).cloned().unwrap_or_default();
            commands.push(Command::SetOperatorRole {
                name: old.name.clone(),
                role: new.role,
                allowed_roles,
                precondition,
            });
        }
        if old.certificates().any(|certificate| new.end_of(&certificate.sha256).is_none()) {
            commands.extend(new.certificates().enumerate().map(|(place, certificate)| Command::ReissueOperator {
                name: old.name.clone(),
                certificate,
                revoke_earlier: place == 0,
                precondition,
            }));
        }
    }
    commands
}

/// Ends the access of the operators that a survivor has revoked or deleted. A revocation is final for a user from single
/// sign-on, so its operator is only released if no survivor has revoked it.
pub(super) fn ended(backup: &Registry, survivors: &[Survivor], first_operator: &Name) -> Vec<Command> {
    let subjects = backup.operator_subjects.iter().filter_map(|(subject, name)| Some((name.as_ref()?, subject)));
    let subjects: BTreeMap<_, _> = subjects.collect();
    // A survivor's operator of such a name is another one.
    let mut released = BTreeSet::new();
    for survivor in survivors {
        let news = survivor.state.audit.values().filter(|entry| survivor.is_news(entry.to_revision));
        released.extend(news.filter(|entry| entry.action == "operator.release").map(|entry| entry.subject.as_str()));
    }
    let command = |old: &Operator| {
        let (name, subject) = (old.name.clone(), subjects.get(&old.name));
        let is_revoked = survivors.iter().any(|survivor| {
            let later = &survivor.state.registry;
            let known = later.operators.get(&name).filter(|_| !released.contains(name.as_str()));
            known.is_some_and(|known| known.revoked_at.is_some() && survivor.is_news(known.revision))
                || subject.is_some_and(|subject| later.is_subject_revoked(subject))
        });
        let lacks = |one: &Survivor| one.has_seen(old.revision) && !one.state.registry.operators.contains_key(&name);
        let is_ended = is_revoked || released.contains(name.as_str()) || survivors.iter().any(lacks);
        is_ended.then_some(match subject {
            Some(_) if !is_revoked => Command::ReleaseOperator { name },
            _ => Command::RevokeOperator { name },
        })
    };
    let present = backup.operators.values().filter(|old| old.name != *first_operator && old.revoked_at.is_none());
    present.filter_map(|old| command(old)).collect()
}
