//! What a request owes to the cluster's quotas. Its tokens stay reserved until its response begins, because a request
//! that the gateway itself fails before anything is sent upstream is free, and so is one with a status in the quota's
//! `unbilled_statuses`. Rates are charged at once, whatever follows.
//!
//! On a route with `log: required`, rates and node limits stay reserved too, but only until its line is on disk:
//! see [`HeldRates`].

use super::{Attempt, ChargeResult, HeldCost, LimitState, metered::NodeReservation};
use crate::state::{
    limit::{fields::RateLimitStatus, slots::SlotCharge},
    worker::Worker,
};
use allowances::Reservation;
use machine::Name;
use resources::subject;
use smallvec::SmallVec;

/// The charges of one request that are not final yet.
#[derive(Default)]
pub(crate) struct QuotaCharges {
    /// Nearly every request has at most this one, which needs no allocation.
    first: Option<Reservation>,
    others: Option<Box<SmallVec<QuotaCharge, 2>>>,
}

/// A reservation and its tokens.
struct QuotaCharge {
    held: HeldCost,
    tokens: u64,
    /// Only [`HeldRates::give_back`] returns the tokens of a rate.
    is_rate: bool,
}

/// The reserved tokens of a request's rates and node limits. Dropping this spends them.
pub(crate) struct HeldRates<'w> {
    charges: SmallVec<QuotaCharge, 2>,
    worker: &'w Worker,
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
            held => self.others.get_or_insert_default().push(QuotaCharge { held, tokens, is_rate: false }),
        }
    }

    /// Keeps a reservation that other routes would spend at once.
    pub(super) fn keep_rate(&mut self, held: HeldCost, tokens: u64) {
        self.others.get_or_insert_default().push(QuotaCharge { held, tokens, is_rate: true });
    }

    /// Takes out what [`Self::keep_rate`] has kept.
    pub(crate) fn take_rates<'w>(&mut self, worker: &'w Worker) -> HeldRates<'w> {
        let mut charges = SmallVec::new();
        if let Some(others) = &mut self.others {
            (charges, **others) = others.drain(..).partition(|charge| charge.is_rate);
        }
        HeldRates { charges, worker }
    }

    /// Makes the request free under one quota. `now_us` is any earlier reading of the boot clock.
    pub(crate) fn leave_unbilled(&mut self, quota: &Name, now_us: u64) {
        if let Some(reservation) = self.first.take_if(|reservation| reservation.is_of(quota)) {
            reservation.settle(0, now_us);
        }
        let others = self.others.iter_mut().flat_map(|others| others.iter_mut());
        others.filter(|charge| charge.held.is_of(quota)).for_each(|charge| charge.tokens = 0);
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
}

impl QuotaCharge {
    #[inline(never)]
    fn settle(self, is_free: bool, worker: &Worker, now_us: u64) {
        self.held.settle(if is_free && !self.is_rate { 0 } else { self.tokens }, worker, now_us);
    }
}

impl HeldRates<'_> {
    /// Makes the charges final.
    pub(crate) fn spend(&mut self) {
        let worker = self.worker;
        self.charges.drain(..).for_each(|charge| charge.settle(false, worker, worker.shared.clock.boot_us()));
    }

    /// Returns the tokens that are not spent yet.
    pub(crate) fn give_back(&mut self) {
        let worker = self.worker;
        self.charges.drain(..).for_each(|charge| charge.held.settle(0, worker, worker.shared.clock.boot_us()));
    }
}

impl Drop for HeldRates<'_> {
    fn drop(&mut self) {
        self.spend();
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

    /// Spends the reservations of rates, and keeps those of quotas. There is one for each slot.
    pub(super) fn keep_quotas(&self, held: impl Iterator<Item = HeldCost>, quotas: &mut QuotaCharges, now_us: u64) {
        for (place, held) in self.slotted().zip(held) {
            if self.limits.is_cluster_quota(place) {
                quotas.keep(held, self.limits.cost);
            } else if self.limits.holds_rates {
                quotas.keep_rate(held, self.limits.cost);
            } else {
                held.settle(self.limits.cost, self.worker, now_us);
            }
        }
    }

    /// Hands over the reservations of the node limits.
    #[inline(never)]
    pub(super) fn keep_locals(&mut self, quotas: &mut QuotaCharges) {
        let (limits, mut subject) = (self.limits, self.worker.scratch.lock());
        for (place, is_overflow) in self.held.drain(..) {
            let Some(limit) = limits.enforced.get(place) else { continue };
            subject::encode(&limit.node.compiled.per, self.traits, &mut subject);
            quotas.keep_rate(NodeReservation::held(limit, &subject, is_overflow, limits.cost), limits.cost);
        }
    }
}
