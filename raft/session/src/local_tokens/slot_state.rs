//! The refresher's state for one slot: when to check it, what to close, and how much to request in advance. Each part
//! keeps its fields to itself: `demand`, `requests`, `share`, `pending` and `quota`.

mod demand;
mod pending;
mod quota;
mod requests;
mod row;
mod share;

pub(super) use quota::{next_report_us, report_interval_us};

use super::{
    RefreshSettings,
    slot::{Holding, Slot},
};
use demand::SlotDemand;
use machine::bucket::AllowanceId;
use pending::PendingReports;
use quota::QuotaDemand;
use requests::SlotRequests;
use share::ShareWatch;
use std::sync::{Arc, atomic::Ordering};

/// The shortest interval over which demand is measured, and the longest between checks of a slot that holds allowances.
const CHECK_INTERVAL_US: u64 = 50_000;
/// How often to check whether a worker still refers to an unused slot.
const UNUSED_SLOT_CHECK_US: u64 = 5_000_000;

/// How long a node remembers the tokens owed to an unused bucket.
const OWED_US: u64 = 3_600_000_000;

/// How many times a standing share is checked per idle timeout. All shares are checked at the same instants, so that
/// idle ones are closed in batches.
const SHARE_CHECKS_PER_IDLE: u64 = 8;

/// The refresher's state for one slot.
#[derive(Debug)]
pub(super) struct SlotState {
    slot: Arc<Slot>,
    /// When the slot was last checked, or its share closed.
    checked_us: u64,
    /// When the next check is due. Also the slot's key in the schedule.
    due_us: u64,
    demand: SlotDemand,
    requests: SlotRequests,
    share: ShareWatch,
    pending: PendingReports,
    /// Set if the bucket is of a quota with a tally.
    quota: Option<Box<QuotaDemand>>,
}

impl SlotState {
    pub(super) fn new(slot: Arc<Slot>, now_us: u64) -> Self {
        Self {
            slot,
            checked_us: now_us,
            due_us: 0,
            demand: SlotDemand::new(now_us),
            requests: SlotRequests::default(),
            share: ShareWatch::default(),
            pending: PendingReports::default(),
            quota: None,
        }
    }

    pub(super) const fn slot(&self) -> &Arc<Slot> {
        &self.slot
    }

    pub(super) const fn requests(&self) -> &SlotRequests {
        &self.requests
    }

    pub(super) const fn requests_mut(&mut self) -> &mut SlotRequests {
        &mut self.requests
    }

    pub(super) const fn due_us(&self) -> u64 {
        self.due_us
    }

    pub(super) const fn set_due_us(&mut self, due_us: u64) {
        self.due_us = due_us;
    }

    /// Records the cost of a request that waits for tokens.
    pub(super) fn note_waiting(&mut self, cost: u64) {
        self.demand.note_waiting(cost);
    }

    /// Measures demand, and closes expired and idle allowances.
    pub(super) fn check(&mut self, now_us: u64, pace: RefreshSettings) {
        self.checked_us = now_us;
        self.check_share(now_us, pace);
        if self.slot.owed() > 0 {
            self.slot.pay(now_us, now_us);
        }
        let holdings = self.slot.holdings.load_full();
        self.demand.measure(holdings.iter().map(|holding| holding.spent()).fold(0, u64::saturating_add), now_us, pace);
        self.answer_recall(now_us, pace);
        self.check_quota(now_us, pace);
        if holdings.iter().any(|holding| holding.deadline_us <= now_us) {
            // A quota takes back unspent tokens if its window is still open. A token bucket has counted them as spent.
            self.close(|holding| holding.deadline_us <= now_us);
        }
        self.close_expiring(now_us, pace);
        self.demand.end_if_idle(now_us, pace);
        if now_us.saturating_sub(self.demand.active_us()) >= pace.idle_us {
            self.close(|_| true);
        }
    }

    /// Closes allowances that are about to expire, since a rate counts the remainder of an expired allowance as spent.
    /// When a renewal is due, this closes all that would expire before the next renewal could return them, provided the
    /// rest lasts until the reply. Otherwise it closes them shortly before expiry. Nothing is closed while the leader
    /// does not reply, because slots are not checked then.
    fn close_expiring(&mut self, now_us: u64, pace: RefreshSettings) {
        let last_us = now_us.saturating_add(pace.return_us);
        let before_next_us = last_us.saturating_add(pace.renew_us);
        let holdings = self.slot.holdings.load_full();
        let left = |ends: &dyn Fn(u64) -> bool| -> u64 {
            holdings.iter().filter(|holding| ends(holding.deadline_us)).map(|holding| holding.left()).sum()
        };
        let kept = left(&|deadline_us| deadline_us > before_next_us);
        let lasts = kept >= self.demand.tokens_in(pace.return_us);
        let ends_us = if self.requests.is_renewal_due(now_us, pace) && lasts { before_next_us } else { last_us };
        let ends = |holding: &Holding| holding.deadline_us <= ends_us && holding.deadline_us > now_us;
        let is_reserved = holdings.iter().any(|holding| ends(holding) && holding.is_reserved());
        // Do not return tokens that the demand will use up before they expire.
        let taken = self.demand.tokens_in(pace.return_us);
        if !is_reserved && ends_us == last_us && left(&|deadline_us| deadline_us <= last_us) <= taken {
            return;
        }
        if is_reserved || holdings.iter().any(|holding| ends(holding) && holding.left() > 0) {
            self.close(ends);
            self.pending.hurry();
        }
    }

    /// Closes the selected holdings and removes them from the slot. Their spent tokens stay counted.
    pub(super) fn close(&mut self, which: impl Fn(&Holding) -> bool) {
        let holdings = self.slot.holdings.load_full();
        let (dropped, kept): (Vec<_>, Vec<_>) = holdings.iter().cloned().partition(|holding| which(holding));
        if dropped.is_empty() {
            return;
        }
        self.slot.holdings.store(Arc::new(kept));
        for holding in dropped {
            let spent = self.close_holding(holding);
            self.demand.note_close(spent);
        }
    }

    /// Closes the allowances if none of them alone covers a waiting request's cost. Merged with the bucket's own tokens
    /// they may be enough. Otherwise a quota's last tokens could be split between node and bucket, too few on either
    /// side. The close goes in the same request as the new want, and is applied first.
    pub(super) fn close_if_too_small(&mut self, cost: u64, now_us: u64) {
        let holdings = self.slot.holdings.load_full();
        let lasting = || holdings.iter().filter(|holding| holding.deadline_us > now_us).map(|holding| holding.left());
        let is_futile = cost > self.slot.burst.load(Ordering::Relaxed) || lasting().all(|left| left == 0);
        if is_futile || lasting().any(|left| left >= cost) {
            return;
        }
        self.close(|_| true);
        // Clear the cached denial: with the returned tokens the bucket may now have enough.
        self.slot.denial.clear();
    }

    /// Tokens to request in advance, beyond the waiting requests. Once the held tokens would not last through an
    /// election, this tops them up to last until the next renewal plus an election.
    pub(super) fn ahead(&self, now_us: u64, pace: RefreshSettings) -> u64 {
        let wanted = self.demand.tokens_in(pace.renew_us.saturating_add(pace.election_us)).max(1);
        if self.demand.is_zero() || self.slot.used_up_until_us(wanted) > now_us || !self.slot.standing.load().is_empty()
        {
            return 0;
        }
        if self.quota.as_ref().is_some_and(|quota| quota.is_scarce(now_us)) || self.requests.backs_off(now_us) {
            return 0;
        }
        let lasting = self.slot.remaining(now_us.saturating_add(pace.election_us));
        // If a request is sent for a report anyway, top up too, or another request would follow soon.
        let is_enough = if self.pending.hurries() || self.requests.is_renewal_due(now_us, pace) {
            wanted / 4 * 3
        } else {
            self.enough(pace)
        };
        if lasting > is_enough { 0 } else { wanted.saturating_sub(lasting) }
    }

    /// The level above which nothing is requested in advance.
    fn enough(&self, pace: RefreshSettings) -> u64 {
        self.demand.tokens_in(pace.election_us).min(self.requests.stock_max())
    }

    pub(super) fn hold(&mut self, allowance: AllowanceId, amount: u64, deadline_us: u64, now_us: u64) {
        let holding = Arc::new(Holding::new(Arc::downgrade(&self.slot), allowance, amount, now_us, deadline_us));
        self.slot.pay_from(&holding);
        let mut holdings = self.slot.holdings.load_full().as_ref().clone();
        let place = holdings.partition_point(|there| there.deadline_us <= deadline_us);
        holdings.insert(place, holding);
        self.slot.holdings.store(Arc::new(holdings));
        self.requests.note_received(amount);
        self.demand.note_arrival(now_us);
    }

    /// Records the reply to a request for this bucket. Call it after all the reply's grants are installed.
    pub(super) fn was_answered(&mut self, now_us: u64, pace: RefreshSettings) {
        self.requests.note_reply(&self.slot, now_us, pace);
        self.plan_top_up(now_us);
    }

    /// Whether the slot can be removed: it holds nothing, has nothing to report, and was not used recently.
    pub(super) fn is_over(&self, now_us: u64, pace: RefreshSettings) -> bool {
        let kept_us = if self.slot.owed() > 0 { OWED_US } else { pace.idle_us.saturating_mul(2) };
        let used = now_us.saturating_sub(self.demand.active_us()) < kept_us;
        // The slot has another owner: a worker that is about to spend, a request that waits, or a call in flight that
        // may come to owe tokens. Such a call refers to the slot weakly, through its holding.
        let held = Arc::weak_count(&self.slot) > 0 || Arc::strong_count(&self.slot) > 1;
        let holds =
            !self.slot.holdings.load().is_empty() || self.slot.has_share() || self.next_quota_check_us(pace).is_some();
        !used
            && !held
            && !holds
            && !self.pending.has_closes()
            && !self.pending.awaits_calls()
            && self.disown_us().is_none()
            && !self.has_use_news()
            && self.next_uncovered_us().is_none()
            && self.next_place_check_us(pace).is_none()
    }

    /// When to check the slot next.
    pub(super) fn next_check_us(&self, now_us: u64, pace: RefreshSettings) -> u64 {
        if self.must_report_closes() || self.has_use_news() {
            return now_us.saturating_add(1);
        }
        let next_us = match self.next_quota_check_us(pace).map(|due_us| due_us.max(now_us.saturating_add(1))) {
            Some(due_us) if self.slot.holdings.load().is_empty() => due_us,
            due_us => self.next_token_check_us(now_us, pace).min(due_us.unwrap_or(u64::MAX)),
        };
        let others_us =
            self.next_uncovered_us().into_iter().chain(self.next_place_check_us(pace)).chain(self.disown_us());
        let next_us = others_us.map(|due_us| due_us.max(now_us.saturating_add(1))).fold(next_us, u64::min);
        // Check again soon: calls in flight may have ended, and the holds of the others must be renewed.
        if self.pending.awaits_calls() { next_us.min(now_us.saturating_add(pace.return_us.max(1))) } else { next_us }
    }

    fn next_place_check_us(&self, pace: RefreshSettings) -> Option<u64> {
        self.slot.places.get()?.next_check_us(pace)
    }

    fn next_token_check_us(&self, now_us: u64, pace: RefreshSettings) -> u64 {
        let holdings = self.slot.holdings.load();
        if let Some(share) = self.slot.share.load().as_ref()
            && holdings.is_empty()
            && !self.pending.has_closes()
        {
            let check_us = (pace.share_idle_us / SHARE_CHECKS_PER_IDLE).max(1);
            let together_us = now_us.saturating_add(1).next_multiple_of(check_us);
            return together_us.min(share.deadline_us.saturating_sub(pace.return_us)).max(now_us.saturating_add(1));
        }
        if holdings.is_empty() {
            let forgotten_us = self.demand.active_us().saturating_add(pace.idle_us.saturating_mul(2));
            return if forgotten_us > now_us { forgotten_us } else { now_us.saturating_add(UNUSED_SLOT_CHECK_US) };
        }
        let mut next_us =
            now_us.saturating_add(CHECK_INTERVAL_US).min(self.demand.active_us().saturating_add(pace.idle_us));
        if !self.demand.is_zero() {
            // Assuming twice the measured demand, find when the slot must request more or report its spending.
            let lasting = self.slot.remaining(now_us.saturating_add(pace.election_us));
            let until_dry = lasting.saturating_sub(self.enough(pace));
            let until_much = self.much().saturating_sub(self.unreported());
            let span_us = self.demand.doubled_lasts_us(until_dry.min(until_much));
            next_us = next_us.min(now_us.saturating_add(span_us));
        }
        let ends_us = holdings.first().map_or(u64::MAX, |one| one.deadline_us.saturating_sub(pace.return_us));
        next_us.min(ends_us).max(now_us.saturating_add(pace.cycle_us))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::{Name, allowance::BucketId, bucket::BucketReport};

    #[test]
    fn demand_expires_when_requests_stop_even_if_grants_arrive() {
        let pace = RefreshSettings {
            cycle_us: 5_000,
            renew_us: 1_000_000,
            election_us: 500_000,
            idle_us: 500_000,
            patience_us: 2_000_000,
            return_us: 200_000,
            share_idle_us: 300_000_000,
        };
        let bucket = BucketId { limit: Name::new("l").unwrap(), subject: b"anna".as_slice().into() };
        let slot = Arc::new(Slot::new(1, bucket, 100_000, Arc::default()));
        let mut state = SlotState::new(Arc::clone(&slot), 0);
        state.hold(1, 1_000, 2_000_000, 0);
        let parts = [(slot, 1)];
        for _ in 0..500 {
            super::super::admit(&parts, 10);
        }
        state.check(100_000, pace);
        assert!(state.ahead(100_000, pace) > 0);
        state.hold(2, 9_000, 2_000_000, 500_000);
        state.check(599_999, pace);
        assert!(!state.demand.is_zero());
        state.check(600_000, pace);
        assert_eq!(state.ahead(600_000, pace), 0);
        assert!(!state.pending.has_closes(), "held a while yet");
        state.check(1_000_000, pace);
        let closes = [(1, 500), (2, 0)].map(|(allowance, spent)| BucketReport::Closed { allowance, spent });
        assert_eq!(state.reports(1_000_000), closes);
    }
}
