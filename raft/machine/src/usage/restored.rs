//! Takes closed windows over into a restored state, from a state of the old cluster that is newer than the backup.

use super::{HISTORIES_MAX, UsageHistory, WindowUsage};
use crate::{
    allowance::{BucketId, Buckets},
    name::Name,
    plan::LimitSource,
    state::State,
};
use std::sync::Arc;

impl State {
    /// For a restore: takes over the windows of a quota that `later` has closed, or that have ended since. `later` must
    /// count the same subjects in the same unit.
    pub fn take_closed_windows(&mut self, later: &Self, limit: &Name) {
        if !self.registry.keeps_usage() || self.registry.has_ledger() || later.registry.has_ledger() {
            return;
        }
        let (now, first) = (self.at.wall, BucketId { limit: limit.clone(), subject: [].as_slice().into() });
        let open = later.buckets.buckets.range(first.clone()..).take_while(|(id, _)| id.limit == *limit);
        let mut closed = Buckets {
            buckets: open.map(|(id, bucket)| (id.clone(), Arc::clone(bucket))).collect(),
            usage: later.buckets.usage.clone(),
            ..Buckets::default()
        };
        closed.forget_all(&later.registry, now);
        let histories = &mut self.buckets.usage.histories;
        for (id, theirs) in closed.usage.histories.range(first..).take_while(|(id, _)| id.limit == *limit) {
            let Some(kept) = self.registry.subject_limit(id, now, None).map(|it| it.retention()) else { continue };
            let own = histories.get(id);
            if kept.windows == 0 || own == Some(theirs) || (own.is_none() && histories.len() >= HISTORIES_MAX) {
                continue;
            }
            let mut windows = merged(own.map_or(&[], |own| own.windows.as_slice()), &theirs.windows);
            kept.trim(&mut windows, theirs.window);
            let kept_until = own.map_or(theirs.kept_until, |own| own.kept_until.max(theirs.kept_until));
            histories.insert(id.clone(), Arc::new(UsageHistory { windows, window: theirs.window, kept_until }));
        }
    }
}

/// Where windows overlap, `later` wins unless it has confirmed less, as it may after an earlier restore.
fn merged(own: &[WindowUsage], later: &[WindowUsage]) -> Vec<WindowUsage> {
    let overlap = |one: &WindowUsage, other: &WindowUsage| one.start < other.until() && other.start < one.until();
    let is_better = |usage: &&WindowUsage| {
        let rivals = later.iter().filter(|other| overlap(usage, other));
        rivals.map(|other| other.used).reduce(u64::saturating_add).is_none_or(|used| used < usage.used)
    };
    let better: Vec<&WindowUsage> = own.iter().filter(is_better).collect();
    let taken = later.iter().filter(|other| !better.iter().any(|usage| overlap(usage, other)));
    // No node of the old cluster can report any more.
    let mut windows: Vec<WindowUsage> =
        taken.chain(better.iter().copied()).map(|usage| WindowUsage { late: Vec::new(), ..usage.clone() }).collect();
    windows.sort_by_key(WindowUsage::until);
    windows
}
