//! What a row keeps of a slot, and when that is all that the slot has.

use super::{Holding, RefreshSettings, Slot, SlotState};
use crate::local_tokens::rows::{RowReport, RowTokens, ShareRow, TakenRow};
use std::sync::{
    Arc,
    atomic::{Ordering, fence},
};

impl SlotState {
    /// The row that can take the slot's place.
    pub(in crate::local_tokens) fn to_row(&self, now_us: u64) -> Option<TakenRow> {
        let (quota, slot) = (self.quota.as_ref()?, &self.slot);
        // INVARIANT: in this order. Only a reservation leads to a slot without the lock, and it outlives that reference.
        if Arc::strong_count(slot) > 1 {
            return None;
        }
        fence(Ordering::Acquire);
        let standing = slot.standing.load();
        if Arc::weak_count(slot) > standing.len() || standing.iter().any(|holding| Arc::strong_count(holding) > 1) {
            return None;
        }
        fence(Ordering::Acquire);
        let (terms, cost) = (standing.first()?.standing?, self.demand.request_cost());
        let is_plain = slot.has_only_standing(now_us) && self.pending.is_empty() && self.disown_us().is_none();
        let mut row = ShareRow {
            deadline_us: standing.iter().map(|holding| holding.deadline_us).min().filter(|_| is_plain)?,
            used_us: if quota.has_seen(slot.sum(Holding::spent)) { self.share.used_us() } else { now_us },
            left: slot.left.load(Ordering::Relaxed),
            request_cost: cost.try_into().ok()?,
            low: quota.low_at_rest(slot.standing_left(now_us), cost, now_us)?.try_into().ok()?,
            token_plan: slot.token_plan.save(),
            ..ShareRow::default()
        };
        for (place, holding) in standing.iter().enumerate() {
            *row.allowances.get_mut(place)? = holding.allowance;
            *row.tokens.get_mut(place)? = holding.row_tokens().filter(|_| holding.standing == Some(terms))?;
        }
        let report = if quota.is_report_time(now_us) { RowReport::Due } else { RowReport::Waits };
        Some(TakenRow { row, standing: terms, is_ended: false, report })
    }

    /// Fills the new slot of a quota from its row. `reports_us` is the time of the next reports. Returns when to check it.
    pub(in crate::local_tokens) fn restore(
        &mut self,
        taken: &TakenRow,
        reports_us: u64,
        now_us: u64,
        pace: RefreshSettings,
    ) -> u64 {
        self.slot.hold_row(taken, now_us);
        self.demand.note_waiting(taken.row.request_cost.into());
        self.share.note_use(taken.row.used_us);
        self.quota.as_mut().map_or(now_us, |quota| quota.resume(taken, reports_us, now_us, pace))
    }
}

impl Slot {
    /// Installs the share of a row, as if it arrived now.
    pub(in crate::local_tokens) fn hold_row(
        self: &Arc<Self>,
        TakenRow { row, standing, report, .. }: &TakenRow,
        now_us: u64,
    ) {
        let holding = |(allowance, tokens): (_, RowTokens)| {
            let mut holding =
                Holding::new(Arc::downgrade(self), allowance, tokens.granted.into(), now_us, row.deadline_us);
            holding.standing = Some(*standing);
            let sent = if *report == RowReport::Sent { tokens.spent } else { tokens.reported };
            Arc::new(holding.after(tokens.spent.into(), sent.into(), tokens.reported.into()))
        };
        self.standing.store(Arc::new(row.holdings().map(holding).collect()));
        self.left.store(row.left, Ordering::Relaxed);
        self.low.store(row.low.into(), Ordering::Relaxed);
        self.token_plan.restore(row.token_plan);
    }

    fn has_only_standing(&self, now_us: u64) -> bool {
        self.holdings.load().is_empty()
            && self.share.load().is_none()
            && self.places.get().is_none()
            && self.owed() == 0
            && self.costliest.load(Ordering::Relaxed) == 0
            && self.uncovered.len() == 0
            && self.denial.until_us(u64::MAX) <= now_us
    }
}

impl Holding {
    /// `None` if it is used up, or its tokens are not all that its reports must say.
    fn row_tokens(&self) -> Option<RowTokens> {
        let (left, spent) = (self.left(), self.spent());
        if left == 0 || left.saturating_add(spent) != self.granted || !self.exceptions.are_none() {
            return None;
        }
        let [granted, spent, reported] =
            [self.granted, spent, self.reported.load(Ordering::Relaxed)].map(u32::try_from);
        Some(RowTokens { granted: granted.ok()?, spent: spent.ok()?, reported: reported.ok()? })
    }
}
