//! Token reservations for calls whose cost is known only when they end.
//!
//! A call reserves its maximum cost and settles when it ends. Unused tokens return to the same allowance or share they
//! came from. This is safe because reserved tokens still occupy their capacity there, and are reported as spent only
//! after settling, so no refill can have replaced them. If an allowance ends while calls are in flight, the refresher
//! keeps their tokens ([`machine::bucket::BucketReport::Held`]) and returns the unused ones to the cluster once the calls have
//! settled.
//!
//! Any cost beyond the reservation is owed. It is paid from the tokens that the node holds, or from the next it gets.
//! What a quota's tokens on the node cannot pay is charged to the cluster at once.

use super::{
    LocalTokens, TokenResult,
    share::LocalShare,
    slot::{Holding, Slot, verdict_without_tokens},
};
use machine::{allowance::BucketId, bucket::AllowanceId};
use smallvec::SmallVec;
use std::{
    mem,
    sync::{Arc, atomic::Ordering},
};

/// Tokens that one call has reserved from one limit.
///
/// If it is dropped without settling, all its tokens count as an estimate. A share then also loses that capacity for the rest
/// of its life, because no time is available to tell how far it has refilled.
#[derive(Debug)]
pub struct Reservation {
    origin: ReservationSource,
    /// 0 once it is settled.
    tokens: u64,
}

/// Where tokens were reserved.
#[derive(Debug)]
pub(super) enum ReservationSource {
    Allowance(Arc<Holding>),
    Share(Arc<LocalShare>, Arc<Slot>),
    /// A reservation of no tokens needs neither.
    Nothing(Arc<Slot>),
}

/// A call's reservations, one per limit, in the order requested.
pub type Reservations = SmallVec<Reservation, 2>;

/// Reserves tokens from all limits of a call, or from none. See [`super::admit`] for the rules on `now_us`.
///
/// # Errors
/// [`TokenResult::Refused`] if a limit is known to be exhausted, otherwise [`TokenResult::Dry`].
pub fn reserve(parts: &[(Arc<Slot>, u64)], now_us: u64) -> Result<Reservations, TokenResult> {
    let mut reservations = Reservations::new();
    for (slot, tokens) in parts {
        match Reservation::of(slot, *tokens, now_us) {
            Some(reservation) => reservations.push(reservation),
            None if *tokens == 0 => {
                reservations.push(Reservation { origin: ReservationSource::Nothing(Arc::clone(slot)), tokens: 0 })
            }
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

impl LocalTokens {
    /// A bucket's tokens reserved by calls in flight, and the tokens owed to it.
    #[must_use]
    pub fn calls(&self, id: &BucketId) -> (u64, u64) {
        let state = self.numbers.get(id).and_then(|number| self.states.get(number));
        state.map_or((0, 0), |state| (state.reserved(), state.slot().owed().saturating_add(state.charged())))
    }

    /// A bucket's tokens that were spent here and that the cluster still counts as held.
    #[must_use]
    pub fn unreported(&self, id: &BucketId) -> u64 {
        self.peek(id).map_or(0, |slot| slot.unreported())
    }
}

impl Reservation {
    /// Like [`reserve`], for one limit. `None` if the node does not hold enough tokens.
    #[must_use]
    #[inline]
    pub fn of(slot: &Arc<Slot>, tokens: u64, now_us: u64) -> Option<Self> {
        Some(Self { origin: slot.reserve(tokens, now_us, now_us)?, tokens })
    }

    /// Settles the call at its final `cost`. Returns the excess over the reservation, which is now owed.
    #[inline]
    pub fn settle(self, cost: u64, now_us: u64) -> u64 {
        self.settle_as(cost, false, now_us)
    }

    /// Like [`Reservation::settle`]. An estimate counts against the limit like any cost, but is not billed as use.
    #[inline]
    pub fn settle_as(mut self, cost: u64, is_estimate: bool, now_us: u64) -> u64 {
        let tokens = mem::take(&mut self.tokens);
        let spent = cost.min(tokens);
        match &self.origin {
            ReservationSource::Allowance(holding) => {
                if is_estimate || cost > tokens {
                    holding.exceptions.count(tokens, cost, is_estimate);
                }
                holding.settle(tokens, spent);
            }
            ReservationSource::Share(share, _) => share.settle(tokens, spent, now_us),
            ReservationSource::Nothing(_) => {}
        }
        let owed = cost.saturating_sub(tokens);
        if owed > 0
            && let Some(slot) = self.slot()
        {
            slot.costliest.fetch_max(cost, Ordering::Relaxed);
            slot.owe(owed, now_us);
        }
        owed
    }

    /// The number of tokens reserved.
    #[must_use]
    pub const fn tokens(&self) -> u64 {
        self.tokens
    }

    /// The source allowance, if the tokens came from one. For checkers.
    #[must_use]
    pub fn allowance(&self) -> Option<AllowanceId> {
        match &self.origin {
            ReservationSource::Allowance(holding) => Some(holding.allowance),
            ReservationSource::Share(..) | ReservationSource::Nothing(_) => None,
        }
    }

    /// The source share and its tenancy, if the tokens came from one. For checkers.
    #[must_use]
    pub fn share(&self) -> Option<(AllowanceId, u32)> {
        match &self.origin {
            ReservationSource::Allowance(it) => it.standing.map(|(tenancy, _)| (it.allowance, tenancy)),
            ReservationSource::Share(share, _) => Some((share.id, share.tenancy)),
            ReservationSource::Nothing(_) => None,
        }
    }

    /// Whether the tokens were taken from this limit.
    #[must_use]
    pub fn is_of(&self, limit: &machine::Name) -> bool {
        self.slot().is_some_and(|slot| slot.id().limit == *limit)
    }

    /// The slot of the tokens' bucket. `None` if the node's tokens no longer exist. A worker must drop it before the
    /// reservation, because a slot to which neither refers can become a row.
    #[must_use]
    pub fn slot(&self) -> Option<Arc<Slot>> {
        match &self.origin {
            ReservationSource::Allowance(holding) => holding.slot.upgrade(),
            ReservationSource::Share(_, slot) | ReservationSource::Nothing(slot) => Some(Arc::clone(slot)),
        }
    }
}

impl Drop for Reservation {
    #[inline]
    fn drop(&mut self) {
        if let (ReservationSource::Allowance(holding), 1..) = (&self.origin, self.tokens) {
            holding.exceptions.count(self.tokens, self.tokens, true);
            holding.settle(self.tokens, self.tokens);
        }
    }
}

#[cfg(test)]
mod tests;
