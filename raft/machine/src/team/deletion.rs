//! What a deleted team leaves behind. A later team of its name gets none of it, but a rollback of the deletion does.

use super::TeamItem;
use crate::{Feature, name::Name, registry::Registry};

/// Takes a deleted team's items from it. Its operators stay confined.
pub(crate) fn forget(registry: &mut Registry, team: &Name) {
    let (revision, can_return) = (registry.revision, registry.has(Feature::TeamRollbacks));
    let items = registry.team_items.clone();
    for (item, _) in items.iter().filter(|(_, of)| *of == team) {
        let former = match item {
            TeamItem::Operator(_) => continue,
            TeamItem::Secret(name) => TeamItem::FormerSecret(name.clone(), revision),
            TeamItem::SignUp(name) => TeamItem::FormerSignUp(revision, name.clone()),
            TeamItem::DeletedLimit(name) => TeamItem::FormerLimit(name.clone(), revision),
            // These give a later team nothing, unless an admin hands it the resource.
            TeamItem::FormerSignUp(..)
            | TeamItem::FormerLimit(..)
            | TeamItem::FormerSecret(..)
            | TeamItem::Disabled(_) => item.clone(),
        };
        registry.team_items.remove(item);
        if can_return {
            registry.team_items.insert(former, team.clone());
        }
    }
}

/// Returns their secrets and usage records to the teams that `revision` deleted, and that its rollback has created again.
pub(super) fn undo(registry: &mut Registry, revision: u64) {
    let items = registry.team_items.clone();
    for (former, team) in items.range(TeamItem::FormerLimit(Name::least(), 0)..TeamItem::Disabled(Name::least())) {
        let item = match former {
            TeamItem::FormerLimit(name, at) if *at == revision => TeamItem::DeletedLimit(name.clone()),
            TeamItem::FormerSecret(name, at) if *at == revision => TeamItem::Secret(name.clone()),
            _ => continue,
        };
        if registry.is_team(team) {
            registry.team_items.remove(former);
            registry.team_items.insert(item, team.clone());
        }
    }
}

/// Ends the claim of a deleted team to a name that no longer stands for its secret or limit.
pub(crate) fn release(registry: &mut Registry, former: fn(Name, u64) -> TeamItem, name: &Name) {
    let claims = registry.team_items.range(former(name.clone(), 0)..=former(name.clone(), u64::MAX));
    for item in claims.map(|(item, _)| item.clone()).collect::<Vec<TeamItem>>() {
        registry.team_items.remove(&item);
    }
}
