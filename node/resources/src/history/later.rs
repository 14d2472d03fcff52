//! What happened to a revision's resources after it. A resource can look as the revision left it and still be the work
//! of a later decision, such as a consumer that was restored, lost a role and was deleted again. Undoing the earlier
//! revision must not undo that decision.

use super::{HistoryFilter, ResourceId, ResourceVersion, Timeline, VersionChange, undo};
use std::{cell::LazyCell, collections::BTreeMap};

/// What later revisions did to a resource that now looks as a revision left it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LaterChanges {
    /// The revision that made the same change again after it had been undone, unless that one is rolled back too.
    pub(super) repeated_in: Option<u64>,
    /// The last revision that deleted the resource while it was a disabled consumer.
    pub(super) deleted_disabled_in: Option<u64>,
}

/// The walk through one resource's versions, from the newest back.
struct VersionWalk<'c> {
    change: &'c VersionChange,
    /// The revisions from this one on are rolled back, or are those rollbacks.
    cancelled_from: u64,
    /// The newest later revision that still counts.
    writer: Option<u64>,
    was_undone: bool,
    deleted_disabled_in: Option<u64>,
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
        let result = |change: &VersionChange| walks.get(&change.id).map(VersionWalk::result).unwrap_or_default();
        changes.iter().map(|change| (*change, result(change))).collect()
    }
}

impl<'c> VersionWalk<'c> {
    const fn new(change: &'c VersionChange) -> Self {
        Self { change, cancelled_from: u64::MAX, writer: None, was_undone: false, deleted_disabled_in: None }
    }

    /// Takes the next older revision that touched the resource. `undone` is the revision that it rolled back.
    fn step(&mut self, later: u64, undone: Option<u64>, before: &ResourceVersion, after: &ResourceVersion) {
        let VersionChange { id, before: original, after: changed } = self.change;
        // Enabling and disabling are no part of what a rollback writes.
        if before.is_like(after, id) {
            return;
        }
        if before.is_disabled() && after.value.is_none() {
            self.deleted_disabled_in.get_or_insert(later);
        }
        self.was_undone =
            self.was_undone || (changed.value.is_none() && after.value.is_some()) || after.is_like(original, id);
        if self.writer.is_none() && later < self.cancelled_from {
            match undone {
                Some(undone) => self.cancelled_from = undone,
                None => self.writer = Some(later),
            }
        }
    }

    fn result(&self) -> LaterChanges {
        LaterChanges {
            repeated_in: self.writer.filter(|_| self.was_undone),
            deleted_disabled_in: self.deleted_disabled_in,
        }
    }
}
