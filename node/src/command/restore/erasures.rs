//! The erasures that followed a backup. A restore repeats them, because the backup has the data that they removed.

use super::survivor::Survivor;
use machine::{Command, Feature, Name, Registry, command::Precondition};
use std::collections::BTreeSet;

/// The consumers that the survivors' audit logs show to be erased after the backup.
pub(super) fn erased(backup: &Registry, survivors: &[Survivor]) -> BTreeSet<Name> {
    let mut names = BTreeSet::new();
    for survivor in survivors {
        for entry in survivor.state.audit.values().filter(|entry| survivor.is_news(entry.to_revision)) {
            let Some((name, team)) = gateway::erased_consumer(&survivor.state, entry) else { continue };
            // A team may have erased its own consumer under a name that was another's in the backup.
            if team.is_none() || !backup.consumers.contains_key(&name) || backup.team_of_consumer(&name) == team {
                names.insert(name);
            }
        }
    }
    names
}

/// The commands that repeat the erasures. One fails with "not found" if the backup has no trace of its consumer.
pub(super) fn commands(backup: &Registry, survivors: &[Survivor]) -> impl Iterator<Item = Command> {
    let names = if backup.has(Feature::Erasure) { erased(backup, survivors) } else { BTreeSet::new() };
    names.into_iter().map(|name| Command::EraseConsumer { name, precondition: Precondition::Any })
}
