//! The erasures that followed a backup. A restore repeats them, because the backup has the data that they removed.

use super::survivor::Survivor;
use machine::{Command, Feature, Name, Registry, State, command::Precondition, team::PastTeams};
use std::collections::{BTreeMap, BTreeSet};

/// The consumers that the survivors' audit logs show to be erased after the backup, each with its operator's team.
pub(super) fn erased<'s>(backup: &Registry, survivors: &'s [Survivor]) -> BTreeSet<(Name, Option<&'s Name>)> {
    let mut found = BTreeSet::new();
    for survivor in survivors {
        let (state, teams) = (&survivor.state, PastTeams::of(&survivor.state));
        // The first deletion of a name is that of the backup's consumer, which may have moved to another team by then.
        let mut last_teams = BTreeMap::new();
        for entry in state.audit.values().filter(|entry| survivor.is_news(entry.to_revision)) {
            for name in units::audit::deleted_consumers(&entry.action, &entry.subject) {
                last_teams.entry(name).or_insert_with(|| state.audit_notes.get(&entry.to_revision)?.team.as_ref());
            }
            let Some((name, team)) = gateway::erased_consumer(&teams, entry) else { continue };
            let has_moved = |revision| survivor.has_seen(revision) && last_teams.get(name.as_str()) == Some(&team);
            // A team may have erased its own consumer under a name that was another's in the backup.
            let is_its_own = backup
                .consumers
                .get(&name)
                .is_none_or(|it| backup.team_of_consumer(&name) == team || has_moved(it.revision));
            if team.is_none() || is_its_own {
                found.insert((name, team));
            }
        }
    }
    found
}

/// The commands that repeat the erasures of which the backup has a trace.
pub(super) fn commands(backup: &State, survivors: &[Survivor]) -> impl Iterator<Item = Command> {
    let State { registry, history, .. } = backup;
    let erased = erased(registry, survivors).into_iter().filter(|_| registry.has(Feature::Erasure));
    let known =
        erased.filter(|(name, team)| registry.consumers.contains_key(name) || history.has_erasable(name, *team));
    let names: BTreeSet<Name> = known.map(|(name, _)| name).collect();
    names.into_iter().map(|name| Command::EraseConsumer { name, precondition: Precondition::Any })
}
