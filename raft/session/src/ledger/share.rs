//! A standing share as its node spends it: a token bucket in one atomic number.
//!
//! Everything is counted in units of time, of which a token is worth as many as it takes to come back: so refilling is the
//! clock itself, and nothing is rounded while the share lives.

use machine::{
    allowance::{Refill, ShareGrant},
    bucket::AllowanceId,
};
use std::sync::atomic::{AtomicU64, Ordering};

/// Units of refill in a microsecond.
const UNITS_PER_US: u64 = 1_000;

/// A share refills at so many hundredths of its part of the rate: its node's clock may run fast.
const REFILL_PERCENT: u128 = 100 - crate::DRIFT_PERCENT as u128;

/// No share has used so much.
const CLOSED: u64 = u64::MAX;

/// A node's standing share of a bucket.
#[derive(Debug)]
pub(super) struct LocalShare {
    pub(super) id: AllowanceId,
    pub(super) tenancy: u32,
    pub(super) generation: u64,
    /// The most that it can hold, in tokens.
    pub(super) burst: u64,
    /// Units in a token.
    token: u64,
    refills: bool,
    /// Local time: when it arrived. The cluster has refilled the bucket until then, so the share does not before.
    pub(super) received_us: u64,
    /// Local time: never spent at or after it.
    pub(super) deadline_us: u64,
    /// Units that were taken, on the scale on which time refills them: what is left is `refilled + burst - used`.
    used: AtomicU64,
    /// Of these, units that were missing when it arrived.
    missing: u64,
    /// Of these, units that calls in flight have reserved. They keep their room: what is left never exceeds `burst - reserved`,
    /// or a token that comes back would be one too many.
    reserved: AtomicU64,
}

/// Tokens in a worker's hands.
#[derive(Clone, Copy, Debug)]
pub(super) struct ShareWithdrawal {
    before: u64,
    refilled: u64,
    after: u64,
}

impl LocalShare {
    /// A share that has arrived just now, as an answer to a request that was sent at `sent_us`.
    pub(super) fn new(grant: &ShareGrant, sent_us: u64, now_us: u64) -> Self {
        let (token, refills, deadline_us) = match grant.refill {
            Refill::Rate { tokens, period_us } => {
                let units = u128::from(period_us) * u128::from(UNITS_PER_US) * 100;
                // Rounded up: rather a little slower than a little faster.
                let token = units.div_ceil(u128::from(tokens.max(1)) * REFILL_PERCENT);
                (u64::try_from(token).unwrap_or(u64::MAX), true, u64::MAX)
            }
            Refill::Never { ttl_us } => (1, false, sent_us.saturating_add(ttl_us)),
        };
        // A rate so low that its units do not fit: then it holds less.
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

    /// Units that time has brought since it arrived.
    const fn refilled(&self, now_us: u64) -> u64 {
        if self.refills { now_us.saturating_sub(self.received_us).saturating_mul(UNITS_PER_US) } else { 0 }
    }

    /// Takes tokens at this instant, or nothing.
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

    /// The least that counts as used. Read after `used`: a reservation is noted before it is taken, and forgotten after what is
    /// left of it was returned.
    fn floor(&self, refilled: u64) -> u64 {
        refilled.saturating_add(self.reserved.load(Ordering::Acquire))
    }

    /// Takes tokens for a call whose cost is not known yet: [`LocalShare::settle`] must follow.
    pub(super) fn reserve(&self, tokens: u64, now_us: u64) -> bool {
        let Some(units) = tokens.checked_mul(self.token).filter(|_| tokens <= self.burst) else { return false };
        // As the room was until now: the floor must not rise for a time in which nothing was reserved.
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

    /// Ends a reservation of so many tokens, of which `spent` were used: the others are there again. Of a share that is closed
    /// nothing returns: it was reported with all that was reserved.
    pub(super) fn settle(&self, tokens: u64, spent: u64, now_us: u64) {
        let (reserved, refilled) = (tokens.saturating_mul(self.token), self.refilled(now_us));
        let returned = tokens.saturating_sub(spent).saturating_mul(self.token);
        let settled = |used: u64| (used != CLOSED).then(|| used.max(self.floor(refilled)).saturating_sub(returned));
        let _: Result<_, _> = self.used.fetch_update(Ordering::AcqRel, Ordering::Acquire, settled);
        self.reserved.fetch_sub(reserved, Ordering::AcqRel);
    }

    /// Takes as many tokens as there are, up to so many.
    pub(super) fn take_up_to(&self, tokens: u64, now_us: u64) -> u64 {
        let there = self.level(now_us).min(tokens);
        if there > 0 && self.take(there, now_us).is_some() { there } else { 0 }
    }

    /// Whether a call in flight has reserved tokens of it.
    pub(super) fn is_reserved(&self) -> bool {
        self.reserved.load(Ordering::Acquire) > 0
    }

    /// Tokens that calls in flight have reserved of it.
    pub(super) fn reserved(&self) -> u64 {
        self.reserved.load(Ordering::Relaxed) / self.token.max(1)
    }

    /// Tokens that requests have taken of a quota's share and that do not come back. Of a rate's none: time replaces them.
    pub(super) fn spent(&self) -> u64 {
        match self.used() {
            used if !self.refills && used != CLOSED => {
                used.saturating_sub(self.missing).saturating_sub(self.reserved.load(Ordering::Acquire))
            }
            _ => 0,
        }
    }

    /// Puts tokens into it that it never had: see [`super::Slot::give`].
    pub(super) fn give(&self, tokens: u64) {
        let less = |used: u64| (used != CLOSED).then(|| used.saturating_sub(tokens.saturating_mul(self.token)));
        let _: Result<_, _> = self.used.fetch_update(Ordering::AcqRel, Ordering::Acquire, less);
    }

    /// Undoes a step, if nothing has happened since. Otherwise the tokens are lost: subtracting them would also return what
    /// time has replaced meanwhile.
    pub(super) fn put_back(&self, step: ShareWithdrawal) {
        // Failing is one of the two outcomes.
        let _: Result<_, _> = self.used.compare_exchange(step.after, step.before, Ordering::AcqRel, Ordering::Relaxed);
    }

    /// See [`super::TakenTokens::subtract`].
    pub(super) fn subtract(&self, step: ShareWithdrawal) {
        let taken = step.after.saturating_sub(step.before.max(step.refilled));
        let less = |used: u64| if used == CLOSED { used } else { used.saturating_sub(taken) };
        let _: Result<_, _> = self.used.fetch_update(Ordering::AcqRel, Ordering::Relaxed, |used| Some(less(used)));
    }

    /// Whole tokens that could be spent at this instant.
    pub(super) fn level(&self, now_us: u64) -> u64 {
        if now_us >= self.deadline_us { 0 } else { self.level_of(self.used(), now_us) }
    }

    fn level_of(&self, used: u64, now_us: u64) -> u64 {
        let refilled = self.refilled(now_us);
        let missing = used.max(self.floor(refilled)).saturating_sub(refilled);
        (self.burst * self.token).saturating_sub(missing) / self.token.max(1)
    }

    /// Changes with every token that is taken.
    pub(super) fn used(&self) -> u64 {
        self.used.load(Ordering::Acquire)
    }

    /// Ends spending for good, and then says what is left.
    ///
    /// INVARIANT: what is reported can be spent no more (watched by `workers_and_a_share_at_once`).
    pub(super) fn close(&self, now_us: u64) -> u64 {
        let used = self.used.swap(CLOSED, Ordering::AcqRel);
        if used == CLOSED { 0 } else { self.level_of(used, now_us) }
    }
}

#[cfg(test)]
mod tests;
