//! Tokens of calls whose cost is known only when they have ended.
//!
//! A call reserves the most that it may cost. When it ends, it settles: what it did not use returns to the very allowance or
//! share that it came from. That is safe because reserved tokens keep their room there, and are reported as spent only when the
//! call has settled: no time can have replaced them. An allowance ends while calls are in flight; the refresher then keeps
//! their tokens for them ([`machine::bucket::Spent::hold`]) and returns the rest to the cluster when they have settled.
//!
//! What a call costs beyond its reservation is owed: taken from what the node holds, or from what it gets next.

use super::{
    Ledger, TokenResult,
    share::LocalShare,
    slot::{Holding, Slot, verdict_without_tokens},
};
use machine::{allowance::BucketId, bucket::AllowanceId};
use smallvec::SmallVec;
use std::{mem, sync::Arc};

/// Tokens that one call has reserved of one limit.
///
/// If it is dropped and not settled, all of them count as spent. Of a share, their room is then lost for as long as the share
/// lasts, because it is not known up to when it has refilled.
#[derive(Debug)]
pub struct Reservation {
    slot: Arc<Slot>,
    origin: ReservationSource,
    /// 0 once it is settled.
    tokens: u64,
}

/// Where tokens were reserved.
#[derive(Debug)]
pub(super) enum ReservationSource {
    Allowance(Arc<Holding>),
    Share(Arc<LocalShare>),
}

/// What a call has reserved, one of each limit, in the order in which they were asked for.
pub type Reservations = SmallVec<[Reservation; 2]>;

/// Reserves tokens of each limit of a call: of all of them, or of none. Read [`super::admit`] on `now_us`.
///
/// # Errors
/// Why not: [`TokenResult::Refused`] or [`TokenResult::Dry`].
pub fn reserve(parts: &[(Arc<Slot>, u64)], now_us: u64) -> Result<Reservations, TokenResult> {
    let mut reservations = Reservations::new();
    for (slot, tokens) in parts {
        match Reservation::of(slot, *tokens, now_us) {
            Some(reservation) => reservations.push(reservation),
            None => {
                for reservation in reservations {
                    reservation.settle(0, now_us);
                }
                return Err(verdict_without_tokens(parts, now_us));
            }
        }
    }
    Ok(reservations)
}

impl Ledger {
    /// The cluster keeps tokens for calls in flight beyond the end of an allowance, from now on.
    pub fn keep_calls(&mut self) {
        if !std::mem::replace(&mut self.may_hold, true) {
            self.accounts.values_mut().for_each(|account| account.may_hold = true);
        }
    }

    /// Tokens of a bucket that calls in flight have reserved, and those that are owed to it.
    #[must_use]
    pub fn calls(&self, id: &BucketId) -> (u64, u64) {
        let account = self.numbers.get(id).and_then(|number| self.accounts.get(number));
        account.map_or((0, 0), |account| (account.reserved(), account.slot.owed()))
    }

    /// Tokens of a bucket that requests have spent here and that the cluster still counts as held.
    #[must_use]
    pub fn unreported(&self, id: &BucketId) -> u64 {
        let account = self.numbers.get(id).and_then(|number| self.accounts.get(number));
        account.map_or(0, |account| account.slot.unreported())
    }
}

impl Reservation {
    /// Reserves tokens of one limit, as [`reserve`] does of several. None if the node does not hold as many.
    #[must_use]
    #[inline]
    pub fn of(slot: &Arc<Slot>, tokens: u64, now_us: u64) -> Option<Self> {
        let origin = slot.reserve(tokens, now_us, now_us)?;
        Some(Self { slot: Arc::clone(slot), origin, tokens })
    }

    /// The call has ended, and has cost so much. Returns how much of that was not reserved, and is owed now.
    #[inline]
    pub fn settle(mut self, cost: u64, now_us: u64) -> u64 {
        let tokens = mem::take(&mut self.tokens);
        let spent = cost.min(tokens);
        match &self.origin {
            ReservationSource::Allowance(holding) => holding.settle(tokens, spent),
            ReservationSource::Share(share) => share.settle(tokens, spent, now_us),
        }
        let owed = cost.saturating_sub(tokens);
        if owed > 0 {
            self.slot.owe(owed, now_us);
        }
        owed
    }

    /// Tokens that are reserved.
    #[must_use]
    pub const fn tokens(&self) -> u64 {
        self.tokens
    }

    /// The allowance that they are of, if it is one: for checkers.
    #[must_use]
    pub fn allowance(&self) -> Option<AllowanceId> {
        match &self.origin {
            ReservationSource::Allowance(holding) => Some(holding.allowance),
            ReservationSource::Share(_) => None,
        }
    }

    /// The standing share that they are of, and its tenancy: for checkers.
    #[must_use]
    pub fn share(&self) -> Option<(AllowanceId, u32)> {
        match &self.origin {
            ReservationSource::Allowance(_) => None,
            ReservationSource::Share(share) => Some((share.id, share.tenancy)),
        }
    }

    /// The bucket that they are of.
    #[must_use]
    pub const fn slot(&self) -> &Arc<Slot> {
        &self.slot
    }
}

impl Drop for Reservation {
    #[inline]
    fn drop(&mut self) {
        if let (ReservationSource::Allowance(holding), 1..) = (&self.origin, self.tokens) {
            holding.settle(self.tokens, self.tokens);
        }
    }
}

#[cfg(test)]
mod tests;
