//! How limits share a node's slots and its room for waiting requests.

use crate::{Allowances, Slot, lock};
use machine::Name;
use std::{collections::BTreeMap, sync::Arc};

/// Whether a limit that has `own` of the `total` may take one more. The node has twice `cap`, and a limit takes no more
/// than it leaves free. One flood therefore gets `cap`, two get two thirds of it each, and other limits still find room.
pub(crate) const fn has_room(cap: usize, total: usize, own: usize) -> bool {
    own < cap.saturating_mul(2).saturating_sub(total)
}

impl Allowances {
    /// The one of `limits` with the most slots, and the percentage of its room that it uses. At 100,
    /// [`Allowances::slot`] rejects its new buckets.
    pub fn fullest<'n>(&self, limits: impl Iterator<Item = &'n Name>) -> Option<(&'n Name, usize)> {
        let inner = lock(&self.inner);
        let (limit, own) = limits.map(|limit| (limit, inner.tokens.len_of(limit))).max_by_key(|(_, own)| *own)?;
        let taken = own.saturating_add(inner.tokens.len());
        Some((limit, taken.saturating_mul(100).checked_div(self.caps.slots.saturating_mul(2))?))
    }
}

/// The limits that a request waits for.
pub(crate) fn limits_of(parts: &[(Arc<Slot>, u64)]) -> Vec<Name> {
    parts.iter().map(|(slot, _)| slot.id().limit.clone()).collect()
}

/// The number of waiting requests, by their limits.
#[derive(Default)]
pub(crate) struct WaitingCounts {
    total: usize,
    by_limits: BTreeMap<Vec<Name>, usize>,
}

impl WaitingCounts {
    pub(crate) const fn total(&self) -> usize {
        self.total
    }

    /// Counts a request, unless there is no room for it. Returns whether it did.
    pub(crate) fn enter(&mut self, limits: &[Name], cap: usize) -> bool {
        let own = self.by_limits.get_mut(limits);
        if !has_room(cap, self.total, own.as_deref().copied().unwrap_or(0)) {
            return false;
        }
        if let Some(own) = own {
            *own = own.saturating_add(1);
        } else {
            self.by_limits.insert(limits.to_vec(), 1);
        }
        self.total = self.total.saturating_add(1);
        true
    }

    pub(crate) fn leave(&mut self, limits: &[Name]) {
        self.total = self.total.saturating_sub(1);
        if let Some(own @ 2..) = self.by_limits.get_mut(limits) {
            *own = own.saturating_sub(1);
        } else {
            self.by_limits.remove(limits);
        }
    }
}
