//! When the refresher installs, exchanges and closes the standing share of a rate.

use super::{RefreshSettings, SlotState};
use crate::local_tokens::share::LocalShare;
use machine::bucket::BucketReport;
use std::num::NonZeroU64;
use std::sync::{Arc, atomic::Ordering};

/// A dry share is exchanged only if it has lasted this long for each request that it can hold. A busier subject gets
/// allowances in advance instead, so that its requests do not wait.
const EXCHANGE_US_PER_REQUEST: u64 = 250_000;

/// What the refresher has seen of a slot's standing share, of a rate or of a quota.
#[derive(Debug, Default)]
pub(super) struct ShareWatch {
    /// The `used` counter of a rate's share at the last check.
    counter: u64,
    /// When the share was last seen in use, or arrived.
    used_us: u64,
    /// When to disown the share that an abandoned request may have been granted. It would otherwise keep its bucket for
    /// as long as the tenancy, and count as empty when it is recalled.
    disown_us: Option<NonZeroU64>,
}

impl ShareWatch {
    pub(super) const fn note_use(&mut self, now_us: u64) {
        self.used_us = now_us;
    }

    pub(super) const fn used_us(&self) -> u64 {
        self.used_us
    }

    /// When the share is closed, unless it is used before.
    pub(super) const fn idle_from_us(&self, pace: RefreshSettings) -> u64 {
        self.used_us.saturating_add(pace.share_idle_us)
    }
}

impl SlotState {
    /// Closes the standing share if it is idle, or about to expire with its window.
    pub(super) fn check_share(&mut self, now_us: u64, pace: RefreshSettings) {
        let share = self.slot.share.load_full();
        let Some(share) = share else { return };
        if share.used() != self.share.counter {
            self.share.counter = share.used();
            self.share.note_use(now_us);
        }
        let is_idle = now_us >= self.share.idle_from_us(pace) && !share.is_reserved();
        if is_idle || share.deadline_us.saturating_sub(pace.return_us) <= now_us {
            self.close_share(now_us);
        }
    }

    /// Installs a standing share that has just arrived.
    pub(in crate::local_tokens) fn hold_share(&mut self, share: LocalShare, now_us: u64) {
        self.requests.note_received(share.level(now_us));
        self.demand.note_arrival(now_us);
        self.share = ShareWatch { counter: share.used(), used_us: now_us, disown_us: None };
        self.slot.share.store(Some(Arc::new(share)));
    }

    /// Closes the standing share, if any. It becomes unspendable, and its remaining tokens are queued for return.
    pub(in crate::local_tokens) fn close_share(&mut self, now_us: u64) {
        self.checked_us = now_us;
        self.close_quota_share();
        if let Some(share) = self.slot.share.swap(None) {
            let (left, fraction) = share.close(now_us);
            self.queue_close(share.id, BucketReport::less_fraction(share.burst.saturating_sub(left), fraction));
        }
    }

    /// Drops a standing share that the cluster has already counted as spent.
    pub(in crate::local_tokens) fn drop_share(&mut self, now_us: u64) {
        if let Some(share) = self.slot.share.swap(None) {
            share.close(now_us);
        }
    }

    /// Closes the standing share if it can never cover a waiting request's cost: its capacity is too small, or it is a
    /// quota's share with too few tokens left. The node can then request another.
    ///
    /// A light subject's dry share is closed too, because its successor arrives full and may be larger.
    pub(in crate::local_tokens) fn close_share_if_too_small(&mut self, cost: u64, now_us: u64) {
        self.checked_us = now_us;
        let fits = cost <= self.slot.burst.load(Ordering::Relaxed);
        if fits && self.slot.standing.load().iter().all(|it| it.left() < cost || it.deadline_us <= now_us) {
            self.close_quota_share();
        }
        let share = self.slot.share.load_full();
        // Keep a share with reservations, or tokens that calls return would be lost. Allowances serve meanwhile.
        let is_used_up = |share: &LocalShare| share.level(now_us) < cost && !share.is_reserved();
        let is_light = |share: &LocalShare| {
            let lasted_us = (share.burst / cost.max(1)).saturating_mul(EXCHANGE_US_PER_REQUEST);
            self.demand.is_zero() && self.requests.is_stocked() && now_us.saturating_sub(share.received_us) >= lasted_us
        };
        let is_too_small = |share: &LocalShare| {
            cost > share.burst || (is_used_up(share) && (share.deadline_us < u64::MAX || is_light(share)))
        };
        if share.is_some_and(|share| is_too_small(&share)) {
            self.close_share(now_us);
        }
    }

    /// Closes the standing share urgently, because the cluster has recalled it for waiting requests.
    pub(in crate::local_tokens) fn recall(&mut self, now_us: u64) {
        self.close_share(now_us);
        self.pending.hurry();
    }

    /// When to report that the node holds no share, if that is planned.
    pub(in crate::local_tokens) fn disown_us(&self) -> Option<u64> {
        self.share.disown_us.map(NonZeroU64::get)
    }

    pub(in crate::local_tokens) fn plan_disowning(&mut self, due_us: Option<u64>) {
        self.share.disown_us = due_us.map(|due_us| NonZeroU64::new(due_us).unwrap_or(NonZeroU64::MIN));
    }
}
