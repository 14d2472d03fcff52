//! The commands that keep what an operator has lost since the backup: a role, the access outside a team, or
//! certificates.

use super::survivor::Survivor;
use machine::{
    Command, Feature, Name, Registry,
    command::Precondition,
    operator::{Operator, Role},
};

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
