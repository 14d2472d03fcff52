//! The node's side of a standing share: a token bucket in one atomic integer.
//!
//! Everything is counted in units of time, and a token is worth the time it takes to refill. The clock itself is then
//! the refill, and nothing is rounded during the share's life.

use machine::{
    allowance::{Refill, ShareGrant},
    bucket::{AllowanceId, TOKEN_FRACTIONS},
};
use std::sync::atomic::{AtomicU64, Ordering};

/// Units of refill per microsecond.
pub(super) const UNITS_PER_US: u64 = 1_000;

/// A share refills at this percentage of its part of the rate, because the node's clock may run fast.
pub(super) const REFILL_PERCENT: u128 = 100 - crate::DRIFT_PERCENT as u128;

/// The value of `used` that marks a closed share. Real usage never reaches it.
const CLOSED: u64 = u64::MAX;

/// A node's standing share of a bucket.
#[derive(Debug)]
pub(super) struct LocalShare {
    pub(super) id: AllowanceId,
    pub(super) tenancy: u32,
    pub(super) generation: u64,
    /// The share's capacity in tokens.
    pub(super) burst: u64,
    /// Units per token.
    token: u64,
    refills: bool,
    /// The local time of arrival. Refill starts here, because the cluster refilled the bucket until then.
    pub(super) received_us: u64,
    /// The local time from which the share may no longer be spent.
    pub(super) deadline_us: u64,
    /// Units taken, on the same scale as the refill: the remainder is `refilled + burst - used`.
    used: AtomicU64,
    /// The initial value of `used`: the units missing from a full share on arrival.
    missing: u64,
    /// The units in `used` that calls in flight have reserved. They still occupy capacity: the remainder never exceeds
    /// `burst - reserved`, or a returned token would be one too many.
    reserved: AtomicU64,
}

/// One withdrawal by a worker, with the values needed to undo it.
#[derive(Clone, Copy, Debug)]
pub(super) struct ShareWithdrawal {
    before: u64,
    refilled: u64,
    after: u64,
}

impl LocalShare {
    /// A share that has just arrived in reply to a request sent at `sent_us`.
    pub(super) fn new(grant: &ShareGrant, sent_us: u64, now_us: u64) -> Self {
        let (token, refills, deadline_us) = match grant.refill {
            Refill::Rate { tokens, period_us } => {
                let units = u128::from(period_us) * u128::from(UNITS_PER_US) * 100;
                // Round up, so that the share refills slightly too slowly rather than too fast.
                let token = units.div_ceil(u128::from(tokens.max(1)) * REFILL_PERCENT);
                (u64::try_from(token).unwrap_or(u64::MAX), true, u64::MAX)
            }
            Refill::Never { ttl_us } | Refill::Reported { ttl_us } => (1, false, sent_us.saturating_add(ttl_us)),
        };
        // At a very low rate the units would overflow, so the capacity is reduced.
        let burst = grant.burst.min(u64::MAX / 4 / token.max(1));
        let missing = burst.saturating_sub(grant.level).saturating_mul(token);
        Self {
            id: grant.share,
            tenancy: grant.tenancy,
            generation: grant.generation,
            burst,
            token,
            refills,
            received_us: now_us,
            deadline_us,
            used: AtomicU64::new(missing),
            missing,
            reserved: AtomicU64::new(0),
        }
    }

    /// Units refilled since the share arrived.
    const fn refilled(&self, now_us: u64) -> u64 {
        if self.refills { now_us.saturating_sub(self.received_us).saturating_mul(UNITS_PER_US) } else { 0 }
    }

    /// Takes `cost` tokens at `now_us`; `None` if there are too few.
    pub(super) fn take(&self, cost: u64, now_us: u64) -> Option<ShareWithdrawal> {
        let refilled = self.refilled(now_us);
        let (cost, most) = (cost.checked_mul(self.token)?, refilled.saturating_add(self.burst * self.token));
        let mut before = self.used.load(Ordering::Acquire);
        loop {
            let after = before.max(self.floor(refilled)).checked_add(cost).filter(|after| *after <= most)?;
            match self.used.compare_exchange_weak(before, after, Ordering::AcqRel, Ordering::Acquire) {
                Ok(_) => return Some(ShareWithdrawal { before, refilled, after }),
                Err(now) => before = now,
            }
        }
    }

    /// The lower bound on `used`. Read it after `used`: a reservation is recorded before its tokens are taken, and
    /// cleared after its remainder is returned.
    fn floor(&self, refilled: u64) -> u64 {
        refilled.saturating_add(self.reserved.load(Ordering::Acquire))
    }

    /// Takes tokens for a call whose cost is not known yet: [`LocalShare::settle`] must follow.
    pub(super) fn reserve(&self, tokens: u64, now_us: u64) -> bool {
        let Some(units) = tokens.checked_mul(self.token).filter(|_| tokens <= self.burst) else { return false };
        // Exclude this reservation from the floor, which must not rise for the time before it existed.
        let refilled = self.refilled(now_us);
        let most = refilled.saturating_add(self.burst * self.token);
        let mut before = self.used.load(Ordering::Acquire);
        self.reserved.fetch_add(units, Ordering::AcqRel);
        loop {
            let floor = self.floor(refilled).saturating_sub(units);
            let after = before.max(floor).checked_add(units).filter(|after| *after <= most);
            let Some(after) = after else {
                self.reserved.fetch_sub(units, Ordering::AcqRel);
                return false;
            };
            match self.used.compare_exchange_weak(before, after, Ordering::AcqRel, Ordering::Acquire) {
                Ok(_) => return true,
                Err(now) => before = now,
            }
        }
    }

    /// Ends a reservation of `tokens`, of which `spent` were used. The rest becomes available again. Nothing returns to
    /// a closed share, because its close reported all reserved tokens as spent.
    pub(super) fn settle(&self, tokens: u64, spent: u64, now_us: u64) {
        let (reserved, refilled) = (tokens.saturating_mul(self.token), self.refilled(now_us));
        let returned = tokens.saturating_sub(spent).saturating_mul(self.token);
        let settled = |used: u64| (used != CLOSED).then(|| used.max(self.floor(refilled)).saturating_sub(returned));
        let _: Result<_, _> = self.used.try_update(Ordering::AcqRel, Ordering::Acquire, settled);
        self.reserved.fetch_sub(reserved, Ordering::AcqRel);
    }

    /// Takes up to `tokens` of the available tokens, and returns how many it took.
    pub(super) fn take_up_to(&self, tokens: u64, now_us: u64) -> u64 {
        let there = self.level(now_us).min(tokens);
        if there > 0 && self.take(there, now_us).is_some() { there } else { 0 }
    }

    /// Whether a call in flight has reserved tokens from the share.
    pub(super) fn is_reserved(&self) -> bool {
        self.reserved.load(Ordering::Acquire) > 0
    }

    /// Tokens reserved by calls in flight.
    pub(super) fn reserved(&self) -> u64 {
        self.reserved.load(Ordering::Relaxed) / self.token.max(1)
    }

    /// Tokens that a rate's share has yet to refill. 0 for a quota's share.
    pub(super) fn lacking(&self, now_us: u64) -> u64 {
        if self.refills { self.burst.saturating_sub(self.level(now_us)) } else { 0 }
    }

    /// Tokens permanently spent from a quota's share. 0 for a rate's share, which refills.
    pub(super) fn spent(&self) -> u64 {
        match self.used() {
            used if !self.refills && used != CLOSED => {
                used.saturating_sub(self.missing).saturating_sub(self.reserved.load(Ordering::Acquire))
            }
            _ => 0,
        }
    }

    /// Adds tokens that the share never had: see [`super::Slot::give`].
    pub(super) fn give(&self, tokens: u64) {
        let less = |used: u64| (used != CLOSED).then(|| used.saturating_sub(tokens.saturating_mul(self.token)));
        let _: Result<_, _> = self.used.try_update(Ordering::AcqRel, Ordering::Acquire, less);
    }

    /// Undoes a withdrawal if `used` has not changed since. Otherwise the tokens are lost, because subtracting them
    /// could return tokens that the refill has already replaced.
    pub(super) fn put_back(&self, step: ShareWithdrawal) {
        // A failed exchange is expected, and means that the tokens are lost.
        let _: Result<_, _> = self.used.compare_exchange(step.after, step.before, Ordering::AcqRel, Ordering::Relaxed);
    }

    /// See [`super::TakenTokens::subtract`].
    pub(super) fn subtract(&self, step: ShareWithdrawal) {
        let taken = step.after.saturating_sub(step.before.max(step.refilled));
        let less = |used: u64| if used == CLOSED { used } else { used.saturating_sub(taken) };
        let _: Result<_, _> = self.used.try_update(Ordering::AcqRel, Ordering::Relaxed, |used| Some(less(used)));
    }

    /// Whole tokens that could be spent at this instant.
    pub(super) fn level(&self, now_us: u64) -> u64 {
        if now_us >= self.deadline_us { 0 } else { self.level_of(self.used(), now_us) }
    }

    fn level_of(&self, used: u64, now_us: u64) -> u64 {
        self.units_left(used, now_us) / self.token.max(1)
    }

    fn units_left(&self, used: u64, now_us: u64) -> u64 {
        let refilled = self.refilled(now_us);
        let missing = used.max(self.floor(refilled)).saturating_sub(refilled);
        (self.burst * self.token).saturating_sub(missing)
    }

    /// The raw `used` counter, which changes with every token taken.
    pub(super) fn used(&self) -> u64 {
        self.used.load(Ordering::Acquire)
    }

    /// Permanently stops spending, and only then returns the remaining tokens: whole ones, and a fraction.
    ///
    /// INVARIANT: tokens reported as remaining can no longer be spent (checked by `closing_a_share_under_concurrent_spending_conserves_tokens`).
    pub(super) fn close(&self, now_us: u64) -> (u64, u64) {
        let used = self.used.swap(CLOSED, Ordering::AcqRel);
        let (units, token) = (if used == CLOSED { 0 } else { self.units_left(used, now_us) }, self.token.max(1));
        let fraction = u128::from(units % token) * u128::from(TOKEN_FRACTIONS) / u128::from(token);
        (units / token, u64::try_from(fraction).unwrap_or(0))
    }
}

#[cfg(test)]
mod tests;
