//! What a request owes to the cluster's quotas. Its tokens stay reserved until its response begins, because a request
//! that the gateway itself fails before anything is sent upstream is free. Rates are charged at once, whatever follows.

use super::{Attempt, ChargeResult, HeldCost, LimitState};
use crate::state::{
    limit::{
        fields::RateLimitStatus,
        kept::{SHADOW_WAIT, WorkerLimit},
        slots::SlotCharge,
    },
    worker::Worker,
};
use allowances::Reservation;
use machine::Wall;
use smallvec::SmallVec;
use std::{sync::Arc, time::Duration};

/// The charges of one request that are not final yet.
#[derive(Default)]
pub(crate) struct QuotaCharges {
    /// Nearly every request has at most this one, which needs no allocation.
    first: Option<Reservation>,
    others: Option<Box<SmallVec<[QuotaCharge; 2]>>>,
}

enum QuotaCharge {
    Held(HeldCost, u64),
    /// A shadow quota had no tokens for a request that was admitted at this time.
    Uncovered {
        limit: Arc<WorkerLimit>,
        part: SlotCharge,
        at: Wall,
        wait: Option<Duration>,
    },
}

impl QuotaCharges {
    #[inline]
    pub(crate) const fn is_empty(&self) -> bool {
        self.first.is_none() && self.others.is_none()
    }

    /// Keeps a reservation of `tokens`.
    pub(crate) fn keep(&mut self, held: HeldCost, tokens: u64) {
        match held {
            HeldCost::Cluster(reservation) if self.first.is_none() => self.first = Some(reservation),
            held => self.others.get_or_insert_default().push(QuotaCharge::Held(held, tokens)),
        }
    }

    /// Makes the charges final, or returns their tokens. `now_us` is any earlier reading of the boot clock.
    #[inline]
    pub(crate) fn settle(&mut self, is_free: bool, worker: &Worker, now_us: u64) {
        if let Some(reservation) = self.first.take() {
            let cost = if is_free { 0 } else { reservation.tokens() };
            reservation.settle(cost, now_us);
        }
        if let Some(others) = self.others.take() {
            others.into_iter().for_each(|charge| charge.settle(is_free, worker, now_us));
        }
    }

    /// Counts a request against a shadow quota. Returns whether the quota would have rejected it.
    pub(super) fn count_shadow(&mut self, attempt: &Attempt<'_>, limit: &Arc<WorkerLimit>, subject: &[u8]) -> bool {
        let (worker, cost) = (attempt.worker, attempt.limits.cost);
        let Some(slot) = limit.slots.find(subject).or_else(|| limit.fetch(worker, subject)) else {
            limit.node.meter.unavailable.increment(1);
            return false;
        };
        let now_us = worker.shared.clock.boot_us();
        if let Some(reservation) = Reservation::of(&slot, cost, now_us) {
            self.keep(HeldCost::Cluster(reservation), cost);
            return false;
        }
        let is_used_up = slot.refused_us(cost, now_us).is_some();
        let wait = (!is_used_up).then(|| attempt.limits.wait.unwrap_or(SHADOW_WAIT));
        let (limit, at) = (Arc::clone(limit), worker.shared.clock.time().wall);
        self.others.get_or_insert_default().push(QuotaCharge::Uncovered { limit, part: (slot, cost), at, wait });
        is_used_up
    }
}

impl QuotaCharge {
    #[inline(never)]
    fn settle(self, is_free: bool, worker: &Worker, now_us: u64) {
        match self {
            Self::Held(held, tokens) => held.settle(if is_free { 0 } else { tokens }, worker, now_us),
            Self::Uncovered { .. } if is_free => {}
            Self::Uncovered { limit, part, at, wait: Some(wait) } => limit.count_later(worker, [part], wait, Some(at)),
            Self::Uncovered { part: (slot, cost), at, wait: None, .. } => slot.count_uncovered(cost, at),
        }
    }
}

impl Attempt<'_> {
    /// Like [`Attempt::admit_single`], for a quota.
    #[inline]
    pub(super) fn reserve_single(&self, place: usize, (slot, _): &SlotCharge, limited: &mut LimitState) -> Option<()> {
        let now_us = self.worker.shared.clock.boot_us();
        limited.quotas.first = Some(Reservation::of(slot, self.limits.cost, now_us)?);
        self.admitted_us.set(now_us);
        *limited.statuses.get_mut(place)? = RateLimitStatus::of_cluster(slot.outlook(now_us));
        Some(())
    }

    /// Takes the tokens of all cluster limits, of which some are quotas.
    pub(super) fn reserve_all(&self, parts: &[SlotCharge], now_us: u64, limited: &mut LimitState) -> ChargeResult {
        let verdict = allowances::reserve(parts, now_us).map(|reservations| {
            self.admitted_us.set(now_us);
            self.keep_quotas(reservations.into_iter().map(HeldCost::Cluster), &mut limited.quotas, now_us);
            allowances::TokenResult::Admitted { at_us: now_us }
        });
        self.judge(verdict.unwrap_or_else(|verdict| verdict), parts, now_us, &mut limited.statuses)
    }

    /// Spends the reservations of rates, and keeps those of quotas. There is one for each cluster limit.
    pub(super) fn keep_quotas(&self, held: impl Iterator<Item = HeldCost>, quotas: &mut QuotaCharges, now_us: u64) {
        for (place, held) in self.limits.shared.iter().zip(held) {
            if self.limits.is_cluster_quota(*place) {
                quotas.keep(held, self.limits.cost);
            } else {
                held.settle(self.limits.cost, self.worker, now_us);
            }
        }
    }
}
