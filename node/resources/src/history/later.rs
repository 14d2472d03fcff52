//! What happened to a revision's resources after it. A resource can look as the revision left it and still be the work
//! of a later decision, such as a consumer that was restored, lost a role and was deleted again. Undoing the earlier
//! revision must not undo that decision.

use super::{HistoryFilter, ResourceId, ResourceVersion, Timeline, VersionChange, undo};
use std::{cell::LazyCell, collections::BTreeMap};

/// What later revisions did to a resource that now looks as a revision left it.
#[derive(Clone, Debug, Default)]
pub(super) struct LaterChanges {
    /// The later revisions that changed the resource, newest first.
    pub(super) changed_in: Vec<u64>,
    /// The newest of them that is not rolled back. The resource is as that revision decided.
    pub(super) repeated_in: Option<u64>,
    /// The last revision that deleted the resource while it was a disabled consumer.
    pub(super) deleted_disabled_in: Option<u64>,
}

/// The walk through one resource's versions, from the newest back.
struct VersionWalk<'c> {
    id: &'c ResourceId,
    /// The revisions from this one on are rolled back, or are those rollbacks.
    cancelled_from: u64,
    /// Whether the revision created the resource, and it has existed ever since. Edits do not repeat a creation.
    is_first_creation: bool,
    found: LaterChanges,
}

impl Timeline<'_> {
    /// Follows these changes of `revision` to the present, in one pass over the history.
    pub(super) fn later_changes<'c>(
        &self,
        revision: u64,
        changes: Vec<&'c VersionChange>,
        undone_by: impl Fn(u64) -> Option<u64>,
    ) -> Vec<(&'c VersionChange, LaterChanges)> {
        let mut walks: BTreeMap<&ResourceId, _> =
            changes.iter().map(|change| (&change.id, VersionWalk::new(change))).collect();
        let mut versions: BTreeMap<_, _> = walks.keys().map(|id| ((*id).clone(), self.current(id))).collect();
        for (later, replaced) in self.newest_first().take_while(|(later, _)| *later > revision) {
            let touched = HistoryFilter::default().select(replaced).into_iter();
            let touched: Vec<_> = touched.filter_map(|id| Some((versions.get(&id)?.clone(), id))).collect();
            undo(&mut versions, replaced);
            let undone = LazyCell::new(|| undone_by(later).filter(|undone| *undone > revision));
            for (after, id) in touched {
                if let Some((walk, before)) = walks.get_mut(&id).zip(versions.get(&id)) {
                    walk.step(later, *undone, before, &after);
                }
            }
        }
        let mut result = |change: &VersionChange| walks.remove(&change.id).map(VersionWalk::result).unwrap_or_default();
        changes.iter().map(|change| (*change, result(change))).collect()
    }
}

impl<'c> VersionWalk<'c> {
    fn new(change: &'c VersionChange) -> Self {
        let is_first_creation = change.before.value.is_none();
        Self { id: &change.id, cancelled_from: u64::MAX, is_first_creation, found: LaterChanges::default() }
    }

    /// Takes the next older revision that touched the resource. `undone` is the revision that it rolled back.
    fn step(&mut self, later: u64, undone: Option<u64>, before: &ResourceVersion, after: &ResourceVersion) {
        // Enabling and disabling are no part of what a rollback writes.
        if before.is_like(after, self.id) {
            return;
        }
        if before.is_disabled() && after.value.is_none() {
            self.found.deleted_disabled_in.get_or_insert(later);
        }
        self.found.changed_in.push(later);
        self.is_first_creation &= after.value.is_some();
        if self.found.repeated_in.is_none() && later < self.cancelled_from {
            match undone {
                Some(undone) => self.cancelled_from = undone,
                None => self.found.repeated_in = Some(later),
            }
        }
    }

    fn result(self) -> LaterChanges {
        LaterChanges { repeated_in: self.found.repeated_in.filter(|_| !self.is_first_creation), ..self.found }
    }
}
