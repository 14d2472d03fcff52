//! How the share of a quota changes between a row and a slot. A light caller's request borrows a slot, which the
//! refresher turns into a row again a moment later. A second request within that moment makes the caller *busy*: workers
//! then cache the slot, and it stays until they have dropped it.

use super::{
    AcquireBuilder, LocalTokens, Slot, SlotState, bytes_of,
    rows::{RowTerms, TakenRow},
    slot_state::report_interval_us,
};
use machine::{allowance::BucketId, cap::REPORTS_PER_ACQUIRE_MAX};
use std::sync::{Arc, atomic::Ordering};

/// A consumer's row rests this many times as long as other shares: for an hour. Customers return, and other subjects
/// are often never seen again.
const CONSUMER_REST_FACTOR: u64 = 12;

/// Where the slot for a request has come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlotOrigin {
    /// It was in use already.
    InUse,
    /// The bucket's row.
    Row,
    /// The node had nothing of the bucket.
    New,
}

impl LocalTokens {
    /// Like [`LocalTokens::slot`], with the slot's origin.
    pub fn lend(&mut self, id: &BucketId, burst: u64, now_us: u64) -> (Arc<Slot>, SlotOrigin) {
        let (slot, origin) = match self.find(id) {
            Some(slot) => (slot, SlotOrigin::InUse),
            None => match self.rows.take(id) {
                Some(taken) => (self.restore(id, &taken, now_us), SlotOrigin::Row),
                None => (self.add_slot(id, now_us), SlotOrigin::New),
            },
        };
        slot.burst.store(self.own_burst(&slot).unwrap_or(burst), Ordering::Relaxed);
        (slot, origin)
    }

    /// Whether the node has a slot or a row of a bucket.
    #[must_use]
    pub fn knows(&self, id: &BucketId) -> bool {
        self.numbers.contains_key(id) || self.rows.contains(id)
    }

    /// The slot of a bucket, or a copy of its row that cannot be spent. For display and for checkers.
    #[must_use]
    pub fn peek(&self, id: &BucketId) -> Option<Arc<Slot>> {
        self.find(id).or_else(|| {
            let (taken, slot) = (self.rows.copy(id)?, Arc::new(Slot::new(0, id.clone(), 0, Arc::default())));
            slot.check_requests.get_or_init(Arc::default);
            slot.hold_row(&taken, 0);
            Some(slot)
        })
    }

    /// The number of rows, and their unspent tokens.
    #[must_use]
    pub fn rows(&self) -> (usize, u64) {
        (self.rows.len(), self.rows.tokens())
    }

    /// Lowers the maximum of rows, for simulations.
    #[must_use]
    pub fn with_rows_max(self, rows_max: usize) -> Self {
        Self { rows_max, ..self }
    }

    /// The number of a bucket's slot, which this restores if the bucket has a row.
    pub(super) fn number_of(&mut self, id: &BucketId, now_us: u64) -> Option<u64> {
        let known = self.numbers.get(id).copied();
        known.or_else(|| self.rows.take(id).map(|taken| self.restore(id, &taken, now_us).number))
    }

    /// Restores up to `most` rows that must be closed, or are about to be.
    pub(super) fn restore_due_rows(&mut self, most: usize, now_us: u64) {
        for _ in 0..most {
            let Some((id, taken)) = self.rows.take_due(self.rows_max, now_us) else { return };
            let number = self.restore(&id, &taken, now_us).number;
            self.schedule_check(number, now_us);
        }
    }

    /// Replaces a slot with a row, if no request refers to it and a row can hold all that it has.
    pub(super) fn fold(&mut self, number: u64, now_us: u64) -> bool {
        let Some(state) = self.states.get(&number) else { return false };
        let Some(TakenRow { row, standing, report, .. }) = state.to_row(now_us) else { return false };
        let id = state.slot().id();
        let is_consumers = self.enforced.0.terms_of(&id.limit).consumer_part.is_some();
        let rest_us = self.pace.share_idle_us.saturating_mul(if is_consumers { CONSUMER_REST_FACTOR } else { 1 });
        let (interval_us, return_us) = (report_interval_us(self.pace), self.pace.return_us);
        let is_folded = self.rows.put(id, row, RowTerms { standing, rest_us, interval_us, return_us }, report, now_us);
        if is_folded {
            self.remove_slot(number);
        }
        is_folded
    }

    /// Adds the reports of rows that are due. They get a part of each request, however many slots are due.
    pub(super) fn report_rows(&mut self, draft: &mut AcquireBuilder) {
        let items = self.budget.full_at(draft.items()).saturating_sub(draft.items());
        // A row has up to two reports, and each bucket that was asked for may still need the report of a plan.
        let room = REPORTS_PER_ACQUIRE_MAX.saturating_sub(draft.reports.len().saturating_add(draft.asked.len())) / 4;
        self.budget.leaves_due |= self.rows.report(items.min(room), |id, report| {
            draft.bytes = draft.bytes.saturating_add(bytes_of(&id));
            draft.reports.push((id, report));
        });
    }

    fn restore(&mut self, id: &BucketId, taken: &TakenRow, now_us: u64) -> Arc<Slot> {
        let slot = self.new_slot(id);
        let mut state = SlotState::new(Arc::clone(&slot), taken.row.used_us);
        self.check_requests.attach(&mut state, true, now_us);
        let due_us = state.restore(taken, self.reports_us, now_us, self.pace);
        self.insert_slot(state, due_us);
        if taken.is_ended {
            self.retire(slot.number, now_us);
            let is_quota = self.is_quota(&id.limit);
            self.states.get_mut(&slot.number).into_iter().for_each(|state| state.set_quota(is_quota, now_us));
        } else if due_us > self.lent_until_us {
            // Later slots of this moment are due at the same time.
            self.lent_until_us = due_us;
            self.check_requests.wake();
        }
        slot
    }
}
