//! The workers' view of one bucket on a node. Spending takes only loads and atomic operations. Requesting and reporting
//! are the refresher's job, in [`super::LocalTokens`].

use super::{
    denials::CachedDenial,
    places::PlaceCell,
    quotas::CheckRequests,
    reservation::ReservationSource,
    served::{UncoveredUse, UseExceptions},
    share::{LocalShare, ShareWithdrawal},
};
use crate::lease::Lease;
use arc_swap::{ArcSwap, ArcSwapOption, Guard};
use machine::{allowance::BucketId, bucket::AllowanceId};
use smallvec::SmallVec;
use std::sync::{
    Arc, LazyLock, OnceLock, Weak,
    atomic::{AtomicI64, AtomicU64, Ordering},
};

/// One bucket, as workers see it.
#[derive(Debug)]
pub struct Slot {
    /// The number of the slot among the [`super::LocalTokens`] that created it.
    pub(super) number: u64,
    id: BucketId,
    /// The bucket's capacity, which determines how often spending is reported.
    pub(super) burst: AtomicU64,
    /// The allowances, earliest expiry first. Only the refresher changes the list.
    pub(super) holdings: ArcSwap<Vec<Arc<Holding>>>,
    /// The node's standing share. Only the refresher replaces it.
    pub(super) share: ArcSwapOption<LocalShare>,
    /// The standing share of a quota with a tally, and its top-ups, oldest first. Only the refresher changes the list.
    pub(super) standing: ArcSwap<Vec<Arc<Holding>>>,
    /// The worker that leaves fewer tokens than this in `standing` resets it to 0 and requests a check.
    pub(super) low: AtomicU64,
    /// 0 unless the share rests. `low` is then its whole level, and this is the value that `low` gets back.
    pub(super) resting_low: AtomicU64,
    /// The highest cost of a call that overran its reservation since the last check.
    pub(super) costliest: AtomicU64,
    /// Set for quotas only.
    pub(super) check_requests: OnceLock<Arc<CheckRequests>>,
    /// A share is spent only while this lease is valid, because the cluster ends shares after the last lease expires.
    lease: Arc<Lease>,
    pub(super) denial: CachedDenial,
    /// The bucket's tokens that no node held, as of the cluster's last reply. For a quota with a tally, also those
    /// that other nodes held.
    pub(super) left: AtomicU64,
    /// Unpaid tokens that calls cost beyond their reservations.
    owed: AtomicU64,
    /// The plan of the subject's newest token, for limits that take plans from tokens.
    pub(super) token_plan: super::plans::TokenPlanCell,
    pub(super) uncovered: UncoveredUse,
    /// Set once a request has asked for a place.
    pub(super) places: OnceLock<Arc<PlaceCell>>,
}

/// The node's side of an allowance.
#[derive(Debug)]
pub(super) struct Holding {
    /// The slot to which a call owes what it cost beyond its reservation. The refresher keeps a slot while any of its
    /// holdings exists, so a reservation needs no reference count of its own on the slot.
    pub(super) slot: Weak<Slot>,
    pub(super) allowance: AllowanceId,
    pub(super) granted: u64,
    /// Tokens left. Negative once the holding is closed.
    remaining: AtomicI64,
    /// Tokens spent by admitted requests.
    spent: AtomicU64,
    /// Tokens reserved by calls in flight: neither remaining nor spent.
    reserved: AtomicU64,
    /// The part of `spent` that the cluster has acknowledged. Only the refresher changes it.
    pub(super) reported: AtomicU64,
    /// The part of `spent` that was put into a report, acknowledged or not.
    sent: AtomicU64,
    /// For a quota's standing share: the node's tenancy and the limit's generation at the grant.
    pub(super) standing: Option<(u32, u64)>,
    pub(super) exceptions: UseExceptions,
    /// The local time of arrival.
    received_us: u64,
    /// The local time from which the allowance may no longer be spent.
    pub(super) deadline_us: u64,
}

/// An allowance that a node holds, for display and for checkers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeldAllowance {
    /// The allowance's id.
    pub allowance: AllowanceId,
    /// Tokens that can still be spent.
    pub remaining: u64,
    /// Tokens spent by admitted requests.
    pub spent: u64,
    /// The local time at which it expires.
    pub deadline_us: u64,
}

/// The result of charging a request against its limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenResult {
    /// Tokens of every limit were spent.
    Admitted {
        /// The time of admission: when the clock was read.
        at_us: u64,
    },
    /// At least one limit is exhausted. Nothing was spent.
    Refused {
        /// Microseconds from now until a retry may succeed, or [`super::NO_RETRY_US`].
        retry_us: u64,
    },
    /// The node holds too few tokens, so the request must wait for an allowance. Nothing was spent.
    Dry,
}

/// The list with which all slots begin. Most never need one of their two lists.
static NO_HOLDINGS: LazyLock<Arc<Vec<Arc<Holding>>>> = LazyLock::new(Arc::default);

/// The value of `remaining` that marks a closed holding. No worker's addition or subtraction can make it positive.
const CLOSED: i64 = i64::MIN / 4;

/// The number of limits per request that need no allocation: the most that a request can have.
const PARTS_INLINE: usize = machine::cap::PARTS_PER_WANT_MAX;

/// Tokens that a worker has taken. It must spend them or put them back before it continues.
#[derive(Debug)]
pub struct TakenTokens(TokenSource);

/// Where tokens were taken from. A guard keeps the source alive without reference counts, on which workers would
/// contend.
#[derive(Debug)]
enum TokenSource {
    Allowance { holdings: Guard<Arc<Vec<Arc<Holding>>>>, place: usize, cost: u64 },
    Share { share: Guard<Option<Arc<LocalShare>>>, step: ShareWithdrawal },
}

/// A standing share that a node holds, for display and for checkers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeldShare {
    /// The share's id.
    pub share: AllowanceId,
    /// The number of the tenancy in which it was granted.
    pub tenancy: u32,
    /// The share's capacity in tokens.
    pub burst: u64,
    /// Tokens that can be spent now.
    pub level: u64,
    /// Grows with every token that is spent.
    pub used: u64,
}

/// Spends one request's cost from all of its limits, or from none. Takes no lock, and does not allocate for up to eight
/// limits.
///
/// Read `now_us` from CLOCK_BOOTTIME after the request has started, never from a cache. After a pause, a worker can run
/// before the thread that refreshes the cache, and would spend expired tokens.
///
/// Only tokens that had arrived by `now_us` are spent. A worker can be paused after reading the clock, and an allowance
/// that arrives meanwhile may already have expired, which the old reading does not show. The result is then
/// [`TokenResult::Dry`], and the caller reads the clock again.
pub fn admit(parts: &[(Arc<Slot>, u64)], now_us: u64) -> TokenResult {
    admit_arrived(parts, now_us, now_us)
}

/// Like `admit` with a different bound on the arrival time, for simulations that show why the bound is needed.
pub fn admit_arrived(parts: &[(Arc<Slot>, u64)], now_us: u64, arrived_us: u64) -> TokenResult {
    let mut taken: SmallVec<TakenTokens, PARTS_INLINE> = SmallVec::new();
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

/// Rejects the request if any of its limits is known to be exhausted, whichever limit was found dry first. Waiting for
/// the others would not help.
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
            holdings: ArcSwap::new(Arc::clone(&NO_HOLDINGS)),
            share: ArcSwapOption::empty(),
            standing: ArcSwap::new(Arc::clone(&NO_HOLDINGS)),
            low: AtomicU64::new(0),
            resting_low: AtomicU64::new(0),
            costliest: AtomicU64::new(0),
            check_requests: OnceLock::new(),
            lease,
            denial: CachedDenial::default(),
            left: AtomicU64::new(0),
            owed: AtomicU64::new(0),
            token_plan: Default::default(),
            uncovered: UncoveredUse::default(),
            places: OnceLock::new(),
        }
    }

    /// The bucket's id.
    #[must_use]
    pub const fn id(&self) -> &BucketId {
        &self.id
    }

    /// An estimate of the remaining tokens, for the `RateLimit` header: this node's tokens, plus those that no node
    /// held at the cluster's last reply. Other nodes may have taken some since, and the refill may have added some.
    /// For a quota, the tokens of other nodes count too, so this is the amount less the use that this node knows of.
    #[must_use]
    pub fn outlook(&self, now_us: u64) -> u64 {
        let held = self.remaining(now_us).saturating_add(self.share_level(now_us));
        let known = held.saturating_add(self.left.load(Ordering::Relaxed));
        known.min(self.burst.load(Ordering::Relaxed))
    }

    /// Tokens that can be spent from allowances at `now_us`.
    #[must_use]
    pub fn remaining(&self, now_us: u64) -> u64 {
        self.holdings.load().iter().filter(|holding| now_us < holding.deadline_us).map(|holding| holding.left()).sum()
    }

    /// Tokens in the standing share; 0 if there is none.
    #[must_use]
    pub fn share_level(&self, now_us: u64) -> u64 {
        self.share.load().as_ref().map_or_else(|| self.standing_left(now_us), |share| share.level(now_us))
    }

    /// Tokens that the standing share of a rate lacks. The cluster counts such a share as full.
    #[must_use]
    pub fn taken_of_rate_share(&self, now_us: u64) -> u64 {
        self.share.load().as_ref().map_or(0, |share| share.lacking(now_us))
    }

    pub(super) fn standing_left(&self, now_us: u64) -> u64 {
        if self.check_requests.get().is_none() {
            return 0;
        }
        self.standing.load().iter().filter(|holding| now_us < holding.deadline_us).map(|holding| holding.left()).sum()
    }

    /// Whether the node holds a standing share of either kind.
    pub(super) fn has_share(&self) -> bool {
        self.has_share_that(|_, _, _| true)
    }

    /// Whether the node holds a standing share whose id, tenancy and generation match.
    pub(super) fn has_share_that(&self, matches: impl Fn(AllowanceId, u32, u64) -> bool) -> bool {
        let is_match =
            |it: &Arc<Holding>| it.standing.is_some_and(|(tenancy, rule)| matches(it.allowance, tenancy, rule));
        self.share.load().as_ref().is_some_and(|it| matches(it.id, it.tenancy, it.generation))
            || self.standing.load().iter().any(is_match)
    }

    /// The standing share of a quota and its top-ups, oldest first.
    #[must_use]
    pub fn held_standing(&self) -> Vec<HeldShare> {
        let held = |it: &Arc<Holding>| {
            let (burst, level) = (it.granted, it.left());
            Some(HeldShare {
                share: it.allowance,
                tenancy: it.standing?.0,
                burst,
                level,
                used: burst.saturating_sub(level),
            })
        };
        self.standing.load().iter().filter_map(held).collect()
    }

    /// The standing share of the bucket that the node holds.
    #[must_use]
    pub fn held_share(&self, now_us: u64) -> Option<HeldShare> {
        let share = self.share.load();
        let Some(share) = share.as_ref() else { return self.held_standing().pop() };
        let LocalShare { id, tenancy, burst, .. } = **share;
        let (level, used) = (share.level(now_us), share.used());
        Some(HeldShare { share: id, tenancy, burst, level, used })
    }

    /// The node's allowances for this bucket, earliest expiry first.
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

    /// The `retry_us` of [`TokenResult::Refused`] for a request of this cost; `None` unless it is rejected locally.
    #[must_use]
    pub fn refused_us(&self, cost: u64, now_us: u64) -> Option<u64> {
        let is_dry = || self.remaining(now_us) < cost && self.share_level(now_us) < cost;
        let refused_us = self.used_up_until_us(cost).saturating_sub(now_us);
        (refused_us > 0 && is_dry()).then(|| refused_us.max(self.denial.wait_us(cost, now_us)))
    }

    /// Forgets the latest denial, so that the next request without tokens reaches the cluster.
    pub fn forget_denial(&self) {
        self.denial.clear();
    }

    /// The time until which the cluster is known to lack the tokens for this cost; 0 if it may have them.
    pub(super) fn used_up_until_us(&self, cost: u64) -> u64 {
        self.denial.until_us(self.needed(cost))
    }

    /// Tokens needed for a request of this cost, including owed tokens, which are paid first. Owed tokens never raise
    /// it above the burst.
    pub(super) fn needed(&self, cost: u64) -> u64 {
        cost.saturating_add(self.owed()).min(self.burst.load(Ordering::Relaxed).max(cost))
    }

    /// Takes tokens as [`admit`] does, for one limit of a request.
    #[must_use]
    pub fn take_one(&self, cost: u64, now_us: u64) -> Option<TakenTokens> {
        self.take(cost, now_us, now_us)
    }

    /// Takes tokens for a call whose cost is not known yet. Owed tokens are paid first.
    #[inline]
    pub(super) fn reserve(self: &Arc<Self>, tokens: u64, now_us: u64, arrived_us: u64) -> Option<ReservationSource> {
        if self.owed.load(Ordering::Relaxed) > 0 {
            self.pay(now_us, arrived_us);
        }
        let lasts = |holding: &Holding| holding.received_us <= arrived_us && now_us < holding.deadline_us;
        let holdings = self.holdings.load();
        if let Some(holding) = holdings.iter().find(|holding| lasts(holding) && holding.reserve(tokens)) {
            return Some(ReservationSource::Allowance(Arc::clone(holding)));
        }
        // Check the lease before the share, as in `take`.
        if !self.lease.is_valid(now_us) {
            return None;
        }
        let share = self.share.load();
        if share.is_none() {
            let standing = self.standing.load();
            let holding = standing.iter().find(|holding| lasts(holding) && holding.reserve(tokens))?;
            self.watch_level(&standing);
            return Some(ReservationSource::Allowance(Arc::clone(holding)));
        }
        let it = share.as_ref().filter(|share| share.received_us <= arrived_us && now_us < share.deadline_us)?;
        it.reserve(tokens, now_us).then(|| ReservationSource::Share(Arc::clone(it), Arc::clone(self)))
    }

    /// Unpaid tokens that calls cost beyond their reservations.
    #[must_use]
    pub fn owed(&self) -> u64 {
        self.owed.load(Ordering::Relaxed)
    }

    /// Tokens that calls in flight have reserved from the allowances and the share still in this slot.
    #[must_use]
    pub fn reserved(&self) -> u64 {
        let of_allowances = self.sum(Holding::reserved);
        of_allowances.saturating_add(self.share.load().as_ref().map_or(0, |share| share.reserved()))
    }

    /// Tokens spent here that the cluster still counts as held. A report on its way is left out, because the cluster
    /// may have booked it already.
    pub(super) fn unreported(&self) -> u64 {
        let of_allowances = self.sum(|holding| holding.spent().saturating_sub(holding.sent.load(Ordering::Relaxed)));
        of_allowances.saturating_add(self.share.load().as_ref().map_or(0, |share| share.spent()))
    }

    /// Records a call's cost beyond its reservation, and pays as much of it as possible.
    #[cold]
    pub(super) fn owe(&self, tokens: u64, now_us: u64) {
        self.owed.fetch_add(tokens, Ordering::AcqRel);
        if self.check_requests.get().is_some() {
            // A quota's overrun can be carried into the window that its denial has named.
            self.denial.clear();
        }
        self.pay(now_us, now_us);
        if self.owed() > 0 {
            self.request_check();
        }
    }

    /// Clears the owed tokens, and returns their number.
    pub(super) fn take_debt(&self) -> u64 {
        self.owed.swap(0, Ordering::AcqRel)
    }

    /// Pays owed tokens from those that the node holds, as far as they last.
    #[cold]
    pub(super) fn pay(&self, now_us: u64, arrived_us: u64) {
        let mut owed = self.owed.swap(0, Ordering::AcqRel);
        let pay = |owed: u64, holding: &Arc<Holding>| {
            let lasts = holding.received_us <= arrived_us && now_us < holding.deadline_us;
            if lasts { owed.saturating_sub(holding.pay(owed)) } else { owed }
        };
        owed = self.holdings.load().iter().fold(owed, pay);
        if owed > 0 && self.lease.is_valid(now_us) {
            let standing = self.standing.load();
            owed = standing.iter().fold(owed, pay);
            self.watch_level(&standing);
            let share = self.share.load();
            let it = share.as_ref().filter(|share| share.received_us <= arrived_us && now_us < share.deadline_us);
            owed = owed.saturating_sub(it.map_or(0, |share| share.take_up_to(owed, now_us)));
        }
        if owed > 0 {
            self.owed.fetch_add(owed, Ordering::AcqRel);
        }
    }

    /// Pays owed tokens from an allowance that has just arrived, before any request can spend it.
    pub(super) fn pay_from(&self, holding: &Holding) {
        let owed = self.owed.swap(0, Ordering::AcqRel);
        let rest = if owed > 0 { owed.saturating_sub(holding.pay(owed)) } else { 0 };
        if rest > 0 {
            self.owed.fetch_add(rest, Ordering::AcqRel);
        }
    }

    /// Adds tokens to whatever the node holds now, as if an old call could return its tokens there. For simulations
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
        if self.owed.load(Ordering::Relaxed) > 0 {
            self.pay(now_us, arrived_us);
        }
        let holdings = self.holdings.load();
        let lasts = |holding: &Holding| holding.received_us <= arrived_us && now_us < holding.deadline_us;
        if let Some(place) = holdings.iter().position(|holding| lasts(holding) && holding.take(cost)) {
            return Some(TakenTokens(TokenSource::Allowance { holdings, place, cost }));
        }
        // Check the lease first, using the earlier clock reading, and only then load the share. A lease renewed after
        // shares have ended takes effect only once they are removed from the slot.
        if !self.lease.is_valid(now_us) {
            return None;
        }
        let share = self.share.load();
        if share.is_none() {
            let holdings = self.standing.load();
            let place = holdings.iter().position(|holding| lasts(holding) && holding.take(cost))?;
            self.watch_level(&holdings);
            return Some(TakenTokens(TokenSource::Allowance { holdings, place, cost }));
        }
        let it = share.as_ref().filter(|share| share.received_us <= arrived_us && now_us < share.deadline_us)?;
        let step = it.take(cost, now_us)?;
        Some(TakenTokens(TokenSource::Share { share, step }))
    }

    /// Requests a check, once, when a quota's share needs a top-up.
    #[inline]
    fn watch_level(&self, standing: &[Arc<Holding>]) {
        let left: u64 = standing.iter().map(|holding| holding.left()).sum();
        if left < self.low.load(Ordering::SeqCst) {
            self.fell_to(left);
        }
    }

    #[cold]
    pub(super) fn request_check(&self) {
        if let Some(requests) = self.check_requests.get() {
            requests.add(self.number);
        }
    }

    /// A sum over the allowances and a quota's share.
    pub(super) fn sum(&self, of: fn(&Holding) -> u64) -> u64 {
        self.holdings.load().iter().chain(self.standing.load().iter()).map(|holding| of(holding)).sum()
    }
}

impl TakenTokens {
    /// Records the tokens as spent by an admitted request.
    pub fn spend(&self) {
        if let TokenSource::Allowance { holdings, place, cost } = &self.0
            && let Some(holding) = holdings.get(*place)
        {
            holding.spent.fetch_add(*cost, Ordering::AcqRel);
        }
    }

    /// Like [`TakenTokens::put_back`], but subtracts from a share. For simulations that show why that is wrong.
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

    /// Puts the tokens back, because another limit had none for the request.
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
    pub(super) fn new(
        slot: Weak<Slot>,
        allowance: AllowanceId,
        granted: u64,
        received_us: u64,
        deadline_us: u64,
    ) -> Self {
        Self {
            slot,
            allowance,
            granted,
            remaining: AtomicI64::new(i64::try_from(granted).unwrap_or(i64::MAX)),
            spent: AtomicU64::new(0),
            reserved: AtomicU64::new(0),
            reported: AtomicU64::new(0),
            sent: AtomicU64::new(0),
            standing: None,
            exceptions: UseExceptions::default(),
            received_us,
            deadline_us,
        }
    }

    /// The same holding after so many tokens were spent, put into reports, and acknowledged.
    pub(super) fn after(self, spent: u64, sent: u64, reported: u64) -> Self {
        let remaining = i64::try_from(self.granted.saturating_sub(spent)).unwrap_or(0).into();
        Self { remaining, spent: spent.into(), sent: sent.into(), reported: reported.into(), ..self }
    }

    /// Tokens spent by admitted requests.
    pub(super) fn spent(&self) -> u64 {
        self.spent.load(Ordering::Acquire)
    }

    /// The spent tokens, for a report.
    pub(super) fn report(&self) -> u64 {
        let spent = self.spent();
        self.sent.store(spent, Ordering::Relaxed);
        spent
    }

    /// Tokens that can still be spent.
    pub(super) fn left(&self) -> u64 {
        u64::try_from(self.remaining.load(Ordering::Relaxed)).unwrap_or(0)
    }

    /// Spent tokens that the cluster has not yet acknowledged.
    pub(super) fn unreported(&self) -> u64 {
        self.spent().saturating_sub(self.reported.load(Ordering::Relaxed))
    }

    /// Whether every token that was taken is spent and acknowledged.
    pub(super) fn is_fully_reported(&self) -> bool {
        let left = u64::try_from(self.remaining.load(Ordering::SeqCst)).unwrap_or(0);
        left.saturating_add(self.reported.load(Ordering::Relaxed)) == self.granted && !self.is_reserved()
    }

    fn take(&self, cost: u64) -> bool {
        let Ok(cost) = i64::try_from(cost) else { return false };
        // INVARIANT: a take that fails writes nothing. If it subtracted and then added back, a close in between would
        // count the addition as returned tokens: `a_take_that_loses_a_race_returns_nothing_to_a_closed_holding`.
        let rest = |remaining: i64| (remaining >= cost).then(|| remaining.saturating_sub(cost));
        self.remaining.try_update(Ordering::SeqCst, Ordering::Relaxed, rest).is_ok()
    }

    /// Takes tokens for a call whose cost is not known yet: [`Holding::settle`] must follow.
    fn reserve(&self, tokens: u64) -> bool {
        // Record the reservation first. A concurrent close then sees it, or else `take` finds the holding closed.
        self.reserved.fetch_add(tokens, Ordering::AcqRel);
        let is_taken = self.take(tokens);
        if !is_taken {
            self.reserved.fetch_sub(tokens, Ordering::AcqRel);
        }
        is_taken
    }

    /// Ends a reservation of `tokens`, of which `spent` were used. The rest can be spent again or, if the holding is
    /// closed, is counted by [`Holding::returned`].
    #[inline]
    pub(super) fn settle(&self, tokens: u64, spent: u64) {
        self.spent.fetch_add(spent, Ordering::AcqRel);
        let returned = i64::try_from(tokens.saturating_sub(spent)).unwrap_or(0);
        let is_closed = self.remaining.fetch_add(returned, Ordering::AcqRel) < 0;
        self.reserved.fetch_sub(tokens, Ordering::AcqRel);
        if is_closed && returned > 0 {
            self.announce_return();
        }
    }

    /// Tokens that return to a closed holding of a quota end its denial, and are reported at once.
    #[cold]
    fn announce_return(&self) {
        if let Some(slot) = self.slot.upgrade().filter(|slot| slot.check_requests.get().is_some()) {
            slot.denial.clear();
            slot.request_check();
        }
    }

    /// Spends up to `tokens` of the available tokens, as a request would, and returns how many.
    fn pay(&self, tokens: u64) -> u64 {
        let there = self.left().min(tokens);
        if there == 0 || !self.take(there) {
            return 0;
        }
        self.exceptions.count_paid(there);
        self.spent.fetch_add(there, Ordering::AcqRel);
        there
    }

    /// Tokens reserved by calls in flight.
    pub(super) fn reserved(&self) -> u64 {
        self.reserved.load(Ordering::Acquire)
    }

    /// Whether a call in flight has reserved tokens from the holding.
    pub(super) fn is_reserved(&self) -> bool {
        self.reserved() > 0
    }

    /// Tokens returned to a closed holding after its close.
    pub(super) fn returned(&self) -> u64 {
        u64::try_from(self.remaining.load(Ordering::Acquire).saturating_sub(CLOSED)).unwrap_or(0)
    }

    /// Permanently stops spending, and returns an upper bound on the tokens spent. Tokens that a worker has taken count
    /// as spent, even if it later puts them back.
    ///
    /// INVARIANT: the result is never less than the tokens admitted from this holding, before or after the close
    /// (checked by `concurrent_workers_never_spend_more_than_granted_or_reported`).
    pub(super) fn close(&self) -> u64 {
        let left = self.remaining.swap(CLOSED, Ordering::AcqRel);
        self.granted.saturating_sub(u64::try_from(left).unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::AtomicUsize;

    /// Two threads race for the only token of each holding, and one of them closes the holding straight afterwards.
    #[test]
    fn a_take_that_loses_a_race_returns_nothing_to_a_closed_holding() {
        let holdings: Vec<Holding> = (0..300_000).map(|id| Holding::new(Weak::new(), id, 1, 0, 1)).collect();
        let current = AtomicUsize::new(0);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while let Some(holding) = holdings.get(current.load(Ordering::Relaxed)) {
                    holding.take(1);
                }
            });
            for holding in &holdings {
                // A varying delay, so that the two takes sometimes collide.
                (0..holding.allowance % 8).for_each(|_| std::hint::spin_loop());
                holding.take(1);
                holding.close();
                current.fetch_add(1, Ordering::Relaxed);
            }
        });
        // Every token was taken and none was put back.
        assert_eq!(holdings.iter().map(Holding::returned).sum::<u64>(), 0);
    }
}
