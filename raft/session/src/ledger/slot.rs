//! One bucket of a node as workers see it: spent with loads and atomic decrements alone. What is asked for and reported
//! is the refresher's side, in [`super::Ledger`].

use super::{
    reservation::ReservationSource,
    share::{LocalShare, ShareWithdrawal},
};
use crate::lease::Lease;
use arc_swap::{ArcSwap, ArcSwapOption, Guard};
use machine::{allowance::BucketId, bucket::AllowanceId};
use smallvec::SmallVec;
use std::sync::{
    Arc,
    atomic::{AtomicI64, AtomicU64, Ordering},
};

/// One bucket, as workers see it.
#[derive(Debug)]
pub struct Slot {
    /// Of its account in the ledger that made it.
    pub(super) number: u64,
    id: BucketId,
    /// The most that the bucket can hold: how often spending is reported follows from it.
    pub(super) burst: AtomicU64,
    /// What ends first comes first. Changed by the refresher alone.
    pub(super) holdings: ArcSwap<Vec<Arc<Holding>>>,
    /// The node's standing share. Changed by the refresher alone.
    pub(super) share: ArcSwapOption<LocalShare>,
    /// A share is spent only while this is valid: the cluster ends shares some time after the last lease.
    lease: Arc<Lease>,
    /// Until then the answer is no, from memory, to requests that cost as much as the one that the cluster refused.
    pub(super) refused_until_us: AtomicU64,
    /// What that one cost. Others may cost less, and fit.
    refused_cost: AtomicU64,
    /// Tokens of the bucket that no node held when the cluster last answered.
    pub(super) left: AtomicU64,
    /// Tokens that calls have cost beyond what they had reserved, and that nothing has paid yet.
    owed: AtomicU64,
}

/// An allowance, as its holder spends it.
#[derive(Debug)]
pub(super) struct Holding {
    pub(super) allowance: AllowanceId,
    pub(super) granted: u64,
    /// Below zero once it is closed.
    remaining: AtomicI64,
    /// Tokens of admitted requests.
    spent: AtomicU64,
    /// Tokens that calls in flight have reserved: neither remaining nor spent.
    reserved: AtomicU64,
    /// What the cluster is known to know of that. The refresher's alone.
    pub(super) reported: AtomicU64,
    /// Local time: when it arrived.
    received_us: u64,
    /// Local time: never spent at or after it.
    pub(super) deadline_us: u64,
}

/// An allowance that a node holds, for people and checkers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeldAllowance {
    /// Its number.
    pub allowance: AllowanceId,
    /// Tokens that can still be spent.
    pub remaining: u64,
    /// Tokens of admitted requests.
    pub spent: u64,
    /// Local time at which it ends.
    pub deadline_us: u64,
}

/// What became of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenResult {
    /// Tokens of every limit were spent.
    Admitted {
        /// The instant that counts: when the clock was read.
        at_us: u64,
    },
    /// At least one limit is used up: try again in so many microseconds. Nothing was spent.
    Refused {
        /// From now.
        retry_us: u64,
    },
    /// The node holds nothing here: wait for an allowance. Nothing was spent.
    Dry,
}

/// Far below anything that takers can add or subtract.
const CLOSED: i64 = i64::MIN / 4;

/// Limits of one request that need no allocation: as many as a request can have.
const PARTS_INLINE: usize = machine::cap::PARTS_PER_WANT_MAX;

/// Tokens in a worker's hands: spent or put back before it goes on.
#[derive(Debug)]
pub struct TakenTokens(TokenSource);

/// Where tokens were taken. A guard keeps that alive without counting references, which workers would fight over.
#[derive(Debug)]
enum TokenSource {
    Allowance { holdings: Guard<Arc<Vec<Arc<Holding>>>>, place: usize, cost: u64 },
    Share { share: Guard<Option<Arc<LocalShare>>>, step: ShareWithdrawal },
}

/// A standing share that a node holds, for people and checkers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeldShare {
    /// Its number.
    pub share: AllowanceId,
    /// Of which of the node's tenancies.
    pub tenancy: u32,
    /// The most that it can hold.
    pub burst: u64,
    /// Tokens that can be spent now.
    pub level: u64,
    /// Grows with every token that is spent.
    pub used: u64,
}

/// Spends one request's cost of each of its limits: of all of them, or of none. No lock; no allocation for up to eight
/// limits.
///
/// `now_us` is read from CLOCK_BOOTTIME after the request has started, never from a cache: after a pause, a worker can
/// run before the thread that refreshes a cache, and would spend what has expired.
///
/// Only what had arrived by `now_us` is spent. A worker can be stopped after it has read the clock; an allowance that
/// arrives meanwhile may be past its end already, which the old reading does not show. The answer is then
/// [`TokenResult::Dry`], and the caller reads the clock again.
pub fn admit(parts: &[(Arc<Slot>, u64)], now_us: u64) -> TokenResult {
    admit_arrived(parts, now_us, now_us)
}

/// The same with another bound on when tokens arrived: for simulations that show why it is needed.
pub fn admit_arrived(parts: &[(Arc<Slot>, u64)], now_us: u64, arrived_us: u64) -> TokenResult {
    let mut taken: SmallVec<[TakenTokens; PARTS_INLINE]> = SmallVec::new();
    for (slot, cost) in parts {
        if let Some(tokens) = slot.take(*cost, now_us, arrived_us) {
            taken.push(tokens);
            continue;
        }
        for tokens in &taken {
            tokens.put_back();
        }
        return verdict_without_tokens(parts, now_us);
    }
    taken.iter().for_each(TakenTokens::spend);
    TokenResult::Admitted { at_us: now_us }
}

/// One limit that is known to be used up refuses the request, whichever of them was found dry first: waiting for the
/// others would not help.
#[cold]
pub(super) fn verdict_without_tokens(parts: &[(Arc<Slot>, u64)], now_us: u64) -> TokenResult {
    let retry_us = parts.iter().filter_map(|(slot, cost)| slot.refused_us(*cost, now_us)).max();
    retry_us.map_or(TokenResult::Dry, |retry_us| TokenResult::Refused { retry_us })
}

impl Slot {
    pub(super) fn new(number: u64, id: BucketId, burst: u64, lease: Arc<Lease>) -> Self {
        Self {
            number,
            id,
            burst: AtomicU64::new(burst),
            holdings: ArcSwap::from_pointee(Vec::new()),
            share: ArcSwapOption::empty(),
            lease,
            refused_until_us: AtomicU64::new(0),
            refused_cost: AtomicU64::new(0),
            left: AtomicU64::new(0),
            owed: AtomicU64::new(0),
        }
    }

    /// Which bucket.
    #[must_use]
    pub const fn id(&self) -> &BucketId {
        &self.id
    }

    /// Tokens that are left as far as this node can tell, for the `RateLimit` header: what it holds, and what no node held
    /// when the cluster last answered. Others may have taken of that since, and time may have added to it.
    #[must_use]
    pub fn outlook(&self, now_us: u64) -> u64 {
        let held = self.remaining(now_us).saturating_add(self.share_level(now_us));
        let known = held.saturating_add(self.left.load(Ordering::Relaxed));
        known.min(self.burst.load(Ordering::Relaxed))
    }

    /// Tokens of allowances that could be spent here at this instant.
    #[must_use]
    pub fn remaining(&self, now_us: u64) -> u64 {
        self.holdings.load().iter().filter(|holding| now_us < holding.deadline_us).map(|holding| holding.left()).sum()
    }

    /// Tokens of the standing share, if there is one.
    pub(super) fn share_level(&self, now_us: u64) -> u64 {
        self.share.load().as_ref().map_or(0, |share| share.level(now_us))
    }

    /// The standing share of the bucket that the node holds.
    #[must_use]
    pub fn held_share(&self, now_us: u64) -> Option<HeldShare> {
        let share = self.share.load();
        let LocalShare { id, tenancy, burst, .. } = **share.as_ref()?;
        let (level, used) = share.as_ref().map_or((0, 0), |share| (share.level(now_us), share.used()));
        Some(HeldShare { share: id, tenancy, burst, level, used })
    }

    /// What the node holds of the bucket in allowances, the first to end first.
    #[must_use]
    pub fn held(&self) -> Vec<HeldAllowance> {
        let held = |holding: &Arc<Holding>| HeldAllowance {
            allowance: holding.allowance,
            remaining: u64::try_from(holding.remaining.load(Ordering::Acquire)).unwrap_or(0),
            spent: holding.spent(),
            deadline_us: holding.deadline_us,
        };
        self.holdings.load().iter().map(held).collect()
    }

    /// How long a request of this cost is refused from memory; `None` if it is not.
    pub(super) fn refused_us(&self, cost: u64, now_us: u64) -> Option<u64> {
        let is_dry = || self.remaining(now_us) < cost && self.share_level(now_us) < cost;
        let refused_us = self.used_up_until_us(cost).saturating_sub(now_us);
        (refused_us > 0 && is_dry()).then_some(refused_us)
    }

    /// Until when the cluster is known to have no such number of tokens; 0 if it may have them.
    pub(super) fn used_up_until_us(&self, cost: u64) -> u64 {
        let until_us = self.refused_until_us.load(Ordering::Acquire);
        if self.needed(cost) < self.refused_cost.load(Ordering::Relaxed) { 0 } else { until_us }
    }

    /// What must be there for a request of this cost: with what is owed, which is paid first. But no bucket has more than its burst.
    pub(super) fn needed(&self, cost: u64) -> u64 {
        cost.saturating_add(self.owed()).min(self.burst.load(Ordering::Relaxed).max(cost))
    }

    /// The cluster has refused so many tokens.
    pub(super) fn refuse(&self, cost: u64, until_us: u64) {
        self.refused_cost.store(cost, Ordering::Relaxed);
        self.refused_until_us.store(until_us, Ordering::Release);
    }

    /// Takes tokens as [`admit`] does, for one limit of a request.
    #[must_use]
    pub fn take_one(&self, cost: u64, now_us: u64) -> Option<TakenTokens> {
        self.take(cost, now_us, now_us)
    }

    /// Takes tokens for a call whose cost is not known yet. What is owed is paid first.
    pub(super) fn reserve(&self, tokens: u64, now_us: u64, arrived_us: u64) -> Option<ReservationSource> {
        if self.owed.load(Ordering::Relaxed) > 0 {
            self.pay(now_us, arrived_us);
        }
        let lasts = |holding: &Holding| holding.received_us <= arrived_us && now_us < holding.deadline_us;
        let holdings = self.holdings.load();
        if let Some(holding) = holdings.iter().find(|holding| lasts(holding) && holding.reserve(tokens)) {
            return Some(ReservationSource::Allowance(Arc::clone(holding)));
        }
        // The order is that of `take`.
        if !self.lease.is_valid(now_us) {
            return None;
        }
        let share = self.share.load();
        let it = share.as_ref().filter(|share| share.received_us <= arrived_us && now_us < share.deadline_us)?;
        it.reserve(tokens, now_us).then(|| ReservationSource::Share(Arc::clone(it)))
    }

    /// Tokens that calls have cost beyond what they had reserved, and that nothing has paid yet.
    #[must_use]
    pub fn owed(&self) -> u64 {
        self.owed.load(Ordering::Relaxed)
    }

    /// Tokens that calls in flight have reserved here, as far as they are of what can still be spent.
    #[must_use]
    pub fn reserved(&self) -> u64 {
        let of_allowances: u64 = self.holdings.load().iter().map(|holding| holding.reserved()).sum();
        of_allowances.saturating_add(self.share.load().as_ref().map_or(0, |share| share.reserved()))
    }

    /// Tokens that requests have spent here and that the cluster still counts as held.
    pub(super) fn unreported(&self) -> u64 {
        let of_allowances: u64 = self.holdings.load().iter().map(|holding| holding.unreported()).sum();
        of_allowances.saturating_add(self.share.load().as_ref().map_or(0, |share| share.spent()))
    }

    /// A call has cost more than it had reserved.
    pub(super) fn owe(&self, tokens: u64, now_us: u64) {
        self.owed.fetch_add(tokens, Ordering::AcqRel);
        self.pay(now_us, now_us);
    }

    /// Nothing is owed any more: its limit is gone.
    pub(super) fn forgive(&self) {
        self.owed.store(0, Ordering::Release);
    }

    /// Takes what is owed out of what the node holds, as far as it goes.
    pub(super) fn pay(&self, now_us: u64, arrived_us: u64) {
        let mut owed = self.owed.swap(0, Ordering::AcqRel);
        for holding in self.holdings.load().iter() {
            if owed > 0 && holding.received_us <= arrived_us && now_us < holding.deadline_us {
                owed = owed.saturating_sub(holding.pay(owed));
            }
        }
        if owed > 0 && self.lease.is_valid(now_us) {
            let share = self.share.load();
            let it = share.as_ref().filter(|share| share.received_us <= arrived_us && now_us < share.deadline_us);
            owed = owed.saturating_sub(it.map_or(0, |share| share.take_up_to(owed, now_us)));
        }
        if owed > 0 {
            self.owed.fetch_add(owed, Ordering::AcqRel);
        }
    }

    /// Takes what is owed out of an allowance that has just arrived, before anyone spends of it.
    pub(super) fn pay_from(&self, holding: &Holding) {
        let owed = self.owed.swap(0, Ordering::AcqRel);
        let rest = if owed > 0 { owed.saturating_sub(holding.pay(owed)) } else { 0 };
        if rest > 0 {
            self.owed.fetch_add(rest, Ordering::AcqRel);
        }
    }

    /// Adds tokens to whatever the node holds now, as if a call that has ended long ago could return them there: for simulations
    /// that show why that is wrong.
    pub fn give(&self, tokens: u64, now_us: u64) {
        let holdings = self.holdings.load();
        if let Some(holding) = holdings.iter().find(|holding| now_us < holding.deadline_us) {
            holding.remaining.fetch_add(i64::try_from(tokens).unwrap_or(0), Ordering::AcqRel);
        } else if let Some(share) = self.share.load().as_ref() {
            share.give(tokens);
        }
    }

    fn take(&self, cost: u64, now_us: u64, arrived_us: u64) -> Option<TakenTokens> {
        let holdings = self.holdings.load();
        let lasts = |holding: &Holding| holding.received_us <= arrived_us && now_us < holding.deadline_us;
        if let Some(place) = holdings.iter().position(|holding| lasts(holding) && holding.take(cost)) {
            return Some(TakenTokens(TokenSource::Allowance { holdings, place, cost }));
        }
        // First the lease, by the clock that was read before it, and then the share. A lease that is renewed after shares
        // have ended comes into force only when they are gone from here.
        if !self.lease.is_valid(now_us) {
            return None;
        }
        let share = self.share.load();
        let it = share.as_ref().filter(|share| share.received_us <= arrived_us && now_us < share.deadline_us)?;
        let step = it.take(cost, now_us)?;
        Some(TakenTokens(TokenSource::Share { share, step }))
    }
}

impl TakenTokens {
    /// The tokens are an admitted request's.
    pub fn spend(&self) {
        if let TokenSource::Allowance { holdings, place, cost } = &self.0
            && let Some(holding) = holdings.get(*place)
        {
            holding.spent.fetch_add(*cost, Ordering::AcqRel);
        }
    }

    /// The same as [`TakenTokens::put_back`], of a share by subtracting: for simulations that show why that is wrong.
    pub fn subtract(&self) {
        match &self.0 {
            TokenSource::Allowance { .. } => self.put_back(),
            TokenSource::Share { share, step } => {
                if let Some(share) = share.as_ref() {
                    share.subtract(*step);
                }
            }
        }
    }

    /// Another limit has refused the request.
    pub fn put_back(&self) {
        match &self.0 {
            TokenSource::Allowance { holdings, place, cost } => {
                if let Some(holding) = holdings.get(*place) {
                    holding.remaining.fetch_add(i64::try_from(*cost).unwrap_or(0), Ordering::AcqRel);
                }
            }
            TokenSource::Share { share, step } => {
                if let Some(share) = share.as_ref() {
                    share.put_back(*step);
                }
            }
        }
    }
}

impl Holding {
    pub(super) fn new(allowance: AllowanceId, granted: u64, received_us: u64, deadline_us: u64) -> Self {
        Self {
            allowance,
            granted,
            remaining: AtomicI64::new(i64::try_from(granted).unwrap_or(i64::MAX)),
            spent: AtomicU64::new(0),
            reserved: AtomicU64::new(0),
            reported: AtomicU64::new(0),
            received_us,
            deadline_us,
        }
    }

    /// Tokens of admitted requests.
    pub(super) fn spent(&self) -> u64 {
        self.spent.load(Ordering::Acquire)
    }

    /// Tokens that can still be spent.
    pub(super) fn left(&self) -> u64 {
        u64::try_from(self.remaining.load(Ordering::Relaxed)).unwrap_or(0)
    }

    /// Of those, what the cluster has not been told.
    pub(super) fn unreported(&self) -> u64 {
        self.spent().saturating_sub(self.reported.load(Ordering::Relaxed))
    }

    fn take(&self, cost: u64) -> bool {
        let Ok(cost) = i64::try_from(cost) else { return false };
        if self.remaining.load(Ordering::Relaxed) < cost {
            return false;
        }
        if self.remaining.fetch_sub(cost, Ordering::AcqRel) >= cost {
            return true;
        }
        // Another worker was faster. Put the tokens back; if the holding was closed meanwhile, it stays below zero.
        self.remaining.fetch_add(cost, Ordering::AcqRel);
        false
    }

    /// Takes tokens for a call whose cost is not known yet: [`Holding::settle`] must follow.
    fn reserve(&self, tokens: u64) -> bool {
        // Noted first: who closes the holding in between sees the reservation, or else this finds it closed.
        self.reserved.fetch_add(tokens, Ordering::AcqRel);
        let is_taken = self.take(tokens);
        if !is_taken {
            self.reserved.fetch_sub(tokens, Ordering::AcqRel);
        }
        is_taken
    }

    /// Ends a reservation of so many tokens, of which `spent` were used. The others can be spent again; if the holding is closed,
    /// [`Holding::returned`] counts them.
    #[inline]
    pub(super) fn settle(&self, tokens: u64, spent: u64) {
        self.spent.fetch_add(spent, Ordering::AcqRel);
        let returned = i64::try_from(tokens.saturating_sub(spent)).unwrap_or(0);
        self.remaining.fetch_add(returned, Ordering::AcqRel);
        self.reserved.fetch_sub(tokens, Ordering::AcqRel);
    }

    /// Takes as many tokens as there are, up to so many, as if a request had spent them.
    fn pay(&self, tokens: u64) -> u64 {
        let there = self.left().min(tokens);
        if there == 0 || !self.take(there) {
            return 0;
        }
        self.spent.fetch_add(there, Ordering::AcqRel);
        there
    }

    /// Tokens that calls in flight have reserved of it.
    pub(super) fn reserved(&self) -> u64 {
        self.reserved.load(Ordering::Acquire)
    }

    /// Whether a call in flight has reserved tokens of it.
    pub(super) fn is_reserved(&self) -> bool {
        self.reserved() > 0
    }

    /// Of a closed holding: tokens that came back after it was closed.
    pub(super) fn returned(&self) -> u64 {
        u64::try_from(self.remaining.load(Ordering::Acquire).saturating_sub(CLOSED)).unwrap_or(0)
    }

    /// Ends spending for good and says how much was spent at the most: tokens that a worker has in its hands count as
    /// spent, whether it puts them back or not.
    ///
    /// INVARIANT: never less than what is admitted of it, before or after (watched by `workers_and_refresher_at_once`).
    pub(super) fn close(&self) -> u64 {
        let left = self.remaining.swap(CLOSED, Ordering::AcqRel);
        self.granted.saturating_sub(u64::try_from(left).unwrap_or(0))
    }
}
