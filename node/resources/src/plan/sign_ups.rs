//! Finds what an export would undo. Sign-ups change without any file, so an export of them is soon outdated.

use crate::{Action, ChangePlan, Listing, ResourceFile, ResourceKind};
use machine::{Name, Registry, history::ResourceHistory, owner::API, team::TeamItem};
use std::collections::BTreeMap;

/// A sign-up that was changed or deleted after a file's revision, and that the file would write again.
#[derive(Clone, Copy, Debug)]
pub struct RevertedSignUp<'p> {
    /// What the plan does to it.
    pub listing: &'p Listing,
    /// The revision of its file. `None` if the file states none, so that any change may be a later one.
    pub exported: Option<u64>,
}

impl ChangePlan {
    /// The sign-ups whose later changes the plan undoes. `assumed` is the revision of files that state none.
    #[must_use]
    pub fn reverted_sign_ups<'p>(
        &'p self,
        (registry, history): (&Registry, &ResourceHistory),
        file: &ResourceFile,
        assumed: Option<u64>,
    ) -> Vec<RevertedSignUp<'p>> {
        let is_written = |one: &&Listing| {
            one.resource_kind == ResourceKind::Consumer && matches!(one.action, Action::Create | Action::Update)
        };
        let mut deletions = None;
        let reverted = |listing: &'p Listing| {
            let name = &listing.name;
            let exported = file.exported_at(ResourceKind::Consumer, name).or(assumed);
            let changed = match registry.consumers.get(name) {
                Some(consumer) => registry.is_sign_up(name).then_some(consumer.revision)?,
                None => deletions.get_or_insert_with(|| SignUpDeletions::of(registry, history)).latest(file, name)?,
            };
            (changed > exported.unwrap_or(0)).then_some(RevertedSignUp { listing, exported })
        };
        self.listing.iter().filter(is_written).filter_map(reverted).collect()
    }
}

/// The revisions that deleted consumers.
struct SignUpDeletions<'r> {
    of_teams: BTreeMap<&'r Name, u64>,
    /// The last change of each name in the history.
    in_history: BTreeMap<&'r Name, u64>,
    /// The last revision that the history has dropped.
    forgotten: u64,
}

impl<'r> SignUpDeletions<'r> {
    fn of(registry: &'r Registry, history: &'r ResourceHistory) -> Self {
        let of_team = |item: &'r TeamItem| match item {
            TeamItem::FormerSignUp(revision, name) => Some((name, *revision)),
            _ => None,
        };
        let changes = history.changes.iter();
        Self {
            of_teams: registry.team_items.keys().filter_map(of_team).collect(),
            in_history: changes
                .flat_map(|(revision, it)| it.consumers.iter().map(|(name, _)| (name, *revision)))
                .collect(),
            forgotten: history.changes.get_min().map_or(0, |(oldest, _)| oldest.saturating_sub(1)),
        }
    }

    /// The latest revision that can have deleted a sign-up of this name. `None` if the consumer is no sign-up.
    fn latest(&self, file: &ResourceFile, name: &Name) -> Option<u64> {
        let is_of_api = file.owners.get(&(ResourceKind::Consumer, name.clone())).is_some_and(|it| it.as_str() == API);
        let of_api = is_of_api.then(|| self.in_history.get(name).copied().unwrap_or(self.forgotten));
        of_api.or_else(|| self.of_teams.get(name).copied())
    }
}
