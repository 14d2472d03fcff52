//! Tells which consumers were sign-ups at earlier revisions. A sign-up may since have been deleted, or taken over by a
//! file. The history does not say whether a team's deleted consumer was one, so it counts as a file's.

use machine::{
    Name, Registry,
    history::ReplacedResources,
    owner::{API, Ownable},
};
use std::collections::{BTreeMap, BTreeSet};

/// Follows the consumers back through the history.
pub(super) struct PastSignUps<'a> {
    registry: &'a Registry,
    /// For the consumers of the undone changes: whether each was a sign-up, or `None` if it did not exist.
    past: BTreeMap<&'a Name, Option<bool>>,
}

impl<'a> PastSignUps<'a> {
    pub(super) const fn of(registry: &'a Registry) -> Self {
        Self { registry, past: BTreeMap::new() }
    }

    /// Undoes the newest change that is left. Returns its consumers that were nothing but sign-ups, before and after it.
    pub(super) fn undo(&mut self, change: &'a ReplacedResources) -> BTreeSet<&'a Name> {
        let owners = change.owners.iter().filter_map(|(resource, owner)| match resource {
            Ownable::Consumer(name) => Some((name, Some(owner.as_ref().is_some_and(|owner| owner.as_str() == API)))),
            Ownable::Document(..) => None,
        });
        let mut before: BTreeMap<&Name, Option<bool>> = owners.collect();
        for (name, replaced) in &change.consumers {
            before.entry(name).or_insert_with(|| replaced.as_ref().map(|_| self.after(name) == Some(true)));
        }
        let only_sign_ups = before.iter().filter(|(name, was)| ![**was, self.after(name)].contains(&Some(false)));
        let only_sign_ups = only_sign_ups.map(|(name, _)| *name).collect();
        self.past.extend(before);
        only_sign_ups
    }

    fn after(&self, name: &Name) -> Option<bool> {
        let now = || self.registry.consumers.contains_key(name).then(|| self.registry.is_sign_up(name));
        self.past.get(name).copied().unwrap_or_else(now)
    }
}
