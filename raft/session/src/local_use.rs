//! What a node admits of cluster limits while it cannot reach the cluster (`when_unavailable: local`).
//!
//! With n members, a node admits `1/n` of a rate, and `1/n` of what its own copy of the state shows as left of a quota.
//! Three rules make that hold across restarts:
//!
//! - Quota tokens are spent only from a *credit* that is already on disk. After a crash the credit is unconfirmed use.
//! - A rate is spent only once the disk says that its limit is in use. After a restart such buckets start empty.
//! - Use is forgotten only when the node's durable state includes its booking. A booking is on disk, with its request
//!   id, before it is proposed, so a retry counts once.
//!
//! INVARIANT: a node's unbooked use of a quota is at most `1/n` of the remainder at its latest local admission, apart
//! from calls that cost more than they reserved (`chaos/sim/tests/local_use.rs`).
//!
//! The caller writes [`LocalLedger::to_save`] to disk and proposes the bookings.

mod rate;

use machine::{
    At, Name, RequestId, State, Wall,
    allowance::BucketId,
    isolation::{LOCAL_USES_MAX, LocalUse},
    limit::{Quota, Rule},
};
use rate::{RatePart, RatePartBucket};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum local buckets. With the longest names they still fit one record of 32 MiB on disk.
const BUCKETS_MAX: usize = 65_536;
/// The requests that a light caller's credit covers. A crash leaves the credit unconfirmed.
const CREDIT_REQUESTS: u64 = 32;
/// A light caller's credit is at most this fraction of the node's part, so that a crash leaves most of a small quota.
const CREDIT_DIVISOR: u64 = 10;
/// A busy caller's credit is what it used in up to this time.
const DEMAND_US: u64 = 1_000_000;

/// One node's local buckets, and the use that the cluster does not know of yet.
#[derive(Debug, Default)]
pub struct LocalLedger {
    quotas: BTreeMap<(BucketId, Wall), QuotaPart>,
    rates: BTreeMap<BucketId, RatePartBucket>,
    /// The rate limits in use, each with the version that first says so.
    rate_limits: BTreeMap<Name, u64>,
    /// The rate limits that an earlier process used. Their buckets were empty at `started_us`.
    emptied: BTreeSet<Name>,
    started_us: u64,
    booking: Option<LocalBooking>,
    /// Counts the changes to [`Self::to_save`].
    version: u64,
    /// The version that requests need on disk.
    needed: u64,
    saved: u64,
}

/// The part of a [`LocalLedger`] that survives a restart.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SavedLocalUse {
    /// All unbooked use, including that of `booking`.
    pub quotas: Vec<LocalUse>,
    /// The rate limits whose local buckets may not be full.
    pub rate_limits: Vec<Name>,
    /// The booking that may have been proposed.
    pub booking: Option<LocalBooking>,
}

/// Use that is being reported to the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalBooking {
    /// The id of every attempt to propose it.
    pub request: RequestId,
    /// The use, by bucket.
    pub uses: Vec<LocalUse>,
}

/// Tokens that one request has reserved from one local bucket, until [`LocalLedger::settle`].
#[derive(Debug)]
pub struct OutageTokens {
    bucket: BucketId,
    /// `None` for a rate.
    window_end: Option<Wall>,
    /// The number of tokens.
    pub tokens: u64,
    /// What is left of the node's part.
    pub left: u64,
}

impl OutageTokens {
    /// The bucket that they were taken from.
    #[must_use]
    pub const fn bucket(&self) -> &BucketId {
        &self.bucket
    }
}

/// Why a request gets no local tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LocalDenial {
    /// The node's part of a limit is used up.
    UsedUp {
        /// The index of the limit among those requested.
        part: usize,
        /// When to try again, in microseconds.
        retry_us: u64,
    },
    /// The ledger must be saved first.
    Unsaved,
    /// There are too many buckets, or the limit is unknown.
    Unavailable,
}

/// A node's unbooked use of one quota bucket in one window.
#[derive(Debug, Default)]
struct QuotaPart {
    used: u64,
    unconfirmed: u64,
    reserved: u64,
    credit: u64,
    /// Further credit, and the version that must be saved before it can be spent.
    asked: Option<(u64, u64)>,
    /// Tokens reserved since `demand_since_us`.
    demand: u64,
    demand_since_us: u64,
}

impl LocalLedger {
    /// The ledger of a process that starts at `now_us` and finds `saved` on its disk.
    #[must_use]
    pub fn restored(saved: SavedLocalUse, now_us: u64) -> Self {
        let quota = |LocalUse { bucket, window_end, used, unconfirmed }| {
            ((bucket, window_end), QuotaPart { used, unconfirmed, ..QuotaPart::default() })
        };
        Self {
            quotas: saved.quotas.into_iter().map(quota).collect(),
            rate_limits: saved.rate_limits.iter().map(|name| (name.clone(), 0)).collect(),
            emptied: saved.rate_limits.into_iter().collect(),
            started_us: now_us,
            booking: saved.booking,
            ..Self::default()
        }
    }

    /// Reserves tokens from all `parts` or from none. `state` is the node's own, and `wall` its estimate of the
    /// cluster's time.
    ///
    /// # Errors
    /// [`LocalDenial`].
    pub fn reserve<'a>(
        &mut self,
        state: &State,
        parts: impl IntoIterator<Item = (&'a BucketId, u64)>,
        wall: Wall,
        now_us: u64,
    ) -> Result<Vec<OutageTokens>, LocalDenial> {
        let members = members(state);
        let mut taken = Vec::new();
        for (part, (id, cost)) in parts.into_iter().enumerate() {
            let one = match state.buckets.subject_limit(&state.registry, wall, id).map(|subject| subject.limit.rule) {
                Some(Rule::Rate(rate)) => self.reserve_rate(part, id, cost, RatePart { rate, members }, now_us),
                Some(Rule::Quota(quota)) => {
                    let (window_end, remainder) = remainder(state, id, quota, wall);
                    self.reserve_quota(part, (id.clone(), window_end), cost, remainder / members, now_us)
                }
                Some(Rule::InFlight(_)) | None => Err(LocalDenial::Unavailable),
            };
            match one {
                Ok(tokens) => taken.push(tokens),
                Err(denial) => {
                    taken.into_iter().for_each(|tokens| self.settle(tokens, 0, now_us));
                    return Err(denial);
                }
            }
        }
        Ok(taken)
    }

    /// Ends a reservation at its final `cost`, which is 0 if the request was not admitted.
    pub fn settle(&mut self, reserved: OutageTokens, cost: u64, now_us: u64) {
        let OutageTokens { bucket, window_end, tokens, .. } = reserved;
        let Some(window_end) = window_end else {
            if let Some(bucket) = self.rates.get_mut(&bucket) {
                bucket.settle(tokens, cost, now_us);
            }
            return;
        };
        if let Some(quota) = self.quotas.get_mut(&(bucket, window_end)) {
            quota.reserved = quota.reserved.saturating_sub(tokens);
            quota.used = quota.used.saturating_add(cost);
            quota.credit = quota.credit.saturating_add(tokens).saturating_sub(cost);
            self.version += u64::from(cost > 0);
        }
    }

    /// Like [`Self::settle`], for a call that reported no cost. A booking has no estimates, so it is unconfirmed.
    pub fn settle_estimate(&mut self, reserved: OutageTokens, cost: u64, now_us: u64) {
        let key = reserved.window_end.map(|end| (reserved.bucket.clone(), end));
        self.settle(reserved, cost, now_us);
        if let Some(quota) = key.and_then(|key| self.quotas.get_mut(&key)) {
            (quota.used, quota.unconfirmed) = (quota.used.saturating_sub(cost), quota.unconfirmed.saturating_add(cost));
        }
    }

    /// What to write to disk, and its version for [`Self::saved`].
    #[must_use]
    pub fn to_save(&self) -> (u64, SavedLocalUse) {
        let quotas = self.quotas.iter().map(|((bucket, window_end), quota)| {
            let at_risk = [quota.reserved, quota.credit, quota.asked.map_or(0, |(tokens, _)| tokens)];
            let unconfirmed = at_risk.into_iter().fold(quota.unconfirmed, u64::saturating_add);
            LocalUse { bucket: bucket.clone(), window_end: *window_end, used: quota.used, unconfirmed }
        });
        let rate_limits = self.rate_limits.keys().cloned().collect();
        (self.version, SavedLocalUse { quotas: quotas.collect(), rate_limits, booking: self.booking.clone() })
    }

    /// Records that this version is durable.
    pub fn saved(&mut self, version: u64) {
        self.saved = self.saved.max(version);
    }

    /// Whether the disk lacks any change.
    #[must_use]
    pub const fn has_changed(&self) -> bool {
        self.version > self.saved
    }

    /// Whether requests wait for the disk, or soon will.
    #[must_use]
    pub const fn must_save(&self) -> bool {
        self.needed > self.saved
    }

    /// Quota tokens that the cluster has not booked yet.
    #[must_use]
    pub fn unbooked(&self) -> u64 {
        self.quotas.values().map(QuotaPart::gone).fold(0, u64::saturating_add)
    }

    /// Gives up all credit, so that a restart finds nothing unconfirmed.
    pub fn return_credit(&mut self) {
        self.version += u64::from(!self.quotas.is_empty());
        self.quotas.retain(|_, quota| {
            (quota.credit, quota.asked) = (0, None);
            quota.gone() > 0
        });
    }

    /// The booking to propose: the unfinished one, or else a new one with the id `request`. Save the ledger first.
    pub fn booking(&mut self, request: RequestId) -> Option<LocalBooking> {
        if self.booking.is_none() {
            self.return_credit();
            let unbooked = self.quotas.iter().filter(|(_, quota)| quota.used > 0 || quota.unconfirmed > 0);
            let uses = unbooked.take(LOCAL_USES_MAX).map(|((bucket, window_end), quota)| LocalUse {
                bucket: bucket.clone(),
                window_end: *window_end,
                used: quota.used,
                unconfirmed: quota.unconfirmed,
            });
            self.booking = Some(LocalBooking { request, uses: uses.collect() }).filter(|new| !new.uses.is_empty());
        }
        self.booking.clone()
    }

    /// Forgets the booking's use. Call it once the node's own state includes the booking, and will after a restart.
    pub fn booked(&mut self) {
        self.end_booking(|quota, one| quota.unconfirmed = quota.unconfirmed.saturating_sub(one.unconfirmed));
    }

    /// Ends a booking whose request id has expired. An earlier attempt may have counted, so its use is booked again
    /// only as unconfirmed.
    pub fn booking_expired(&mut self) {
        self.end_booking(|quota, one| quota.unconfirmed = quota.unconfirmed.saturating_add(one.used));
    }

    /// Drops rate buckets that have refilled and, if room is short, the use of windows that have ended.
    pub fn sweep(&mut self, state: &State, wall: Wall, now_us: u64) {
        let before = (self.quotas.len(), self.rate_limits.len());
        // Only then, because a wrong date must not discard use.
        if self.quotas.len() > BUCKETS_MAX / 2 {
            self.quotas.retain(|(_, window_end), _| wall < *window_end);
        }
        self.rates.retain(|_, bucket| !bucket.has_refilled(now_us));
        self.emptied.retain(|name| match state.registry.limits.get(name).map(|limit| limit.rule) {
            Some(Rule::Rate(rate)) => {
                !RatePartBucket::new(RatePart { rate, members: members(state) }, 0, self.started_us)
                    .has_refilled(now_us)
            }
            _ => !state.registry.is_initialized(),
        });
        let in_use: BTreeSet<&Name> = self.rates.keys().map(|id| &id.limit).chain(&self.emptied).collect();
        self.rate_limits.retain(|name, version| in_use.contains(name) || *version > self.saved);
        self.version += u64::from(before != (self.quotas.len(), self.rate_limits.len()));
    }

    fn end_booking(&mut self, adjust: impl Fn(&mut QuotaPart, &LocalUse)) {
        for one in self.booking.take().into_iter().flat_map(|booking| booking.uses) {
            if let Some(quota) = self.quotas.get_mut(&(one.bucket.clone(), one.window_end)) {
                quota.used = quota.used.saturating_sub(one.used);
                adjust(quota, &one);
            }
        }
        self.version += 1;
    }

    fn reserve_rate(
        &mut self,
        part: usize,
        id: &BucketId,
        cost: u64,
        rule: RatePart,
        now_us: u64,
    ) -> Result<OutageTokens, LocalDenial> {
        if self.is_crowded() && !self.rates.contains_key(id) {
            return Err(LocalDenial::Unavailable);
        }
        let version = self.rate_limits.entry(id.limit.clone()).or_insert_with(|| {
            self.version += 1;
            self.needed = self.version;
            self.version
        });
        if *version > self.saved {
            return Err(LocalDenial::Unsaved);
        }
        let (tokens, at_us) =
            if self.emptied.contains(&id.limit) { (0, self.started_us) } else { (rule.rate.burst, now_us) };
        let bucket = self.rates.entry(id.clone()).or_insert_with(|| RatePartBucket::new(rule, tokens, at_us));
        let left = bucket.reserve(rule, cost, now_us).map_err(|retry_us| LocalDenial::UsedUp { part, retry_us })?;
        Ok(OutageTokens { bucket: id.clone(), window_end: None, tokens: cost, left })
    }

    /// `most` is the node's part of the remainder.
    fn reserve_quota(
        &mut self,
        part: usize,
        key: (BucketId, Wall),
        cost: u64,
        most: u64,
        now_us: u64,
    ) -> Result<OutageTokens, LocalDenial> {
        let known = self.quotas.get(&key);
        let room = most.saturating_sub(known.map_or(0, QuotaPart::gone));
        if room < cost {
            // The cluster may return long before the window ends.
            return Err(LocalDenial::UsedUp { part, retry_us: machine::bucket::ASK_LATE_US });
        }
        if known.is_none() && self.is_crowded() {
            return Err(LocalDenial::Unavailable);
        }
        let quota = self.quotas.entry(key.clone()).or_default();
        if let Some((tokens, _)) = quota.asked.take_if(|(_, version)| *version <= self.saved) {
            quota.credit = quota.credit.saturating_add(tokens);
        }
        if now_us.saturating_sub(quota.demand_since_us) > DEMAND_US {
            (quota.demand, quota.demand_since_us) = (0, now_us);
        }
        let light = cost.saturating_mul(CREDIT_REQUESTS).min(most / CREDIT_DIVISOR);
        let wanted = light.max(quota.demand).max(cost).min(room);
        if quota.asked.is_none() && quota.credit < cost.max(wanted / 2) {
            self.version += 1;
            self.needed = self.version;
            quota.asked = Some((wanted.saturating_sub(quota.credit), self.version));
        }
        quota.credit = quota.credit.checked_sub(cost).ok_or(LocalDenial::Unsaved)?;
        quota.reserved = quota.reserved.saturating_add(cost);
        quota.demand = quota.demand.saturating_add(cost);
        Ok(OutageTokens { bucket: key.0, window_end: Some(key.1), tokens: cost, left: room - cost })
    }

    fn is_crowded(&self) -> bool {
        self.quotas.len() + self.rates.len() >= BUCKETS_MAX
    }
}

impl QuotaPart {
    /// The tokens that count against the node's part.
    const fn gone(&self) -> u64 {
        self.used.saturating_add(self.unconfirmed).saturating_add(self.reserved)
    }
}

/// The number of members that serve requests; at least 1.
fn members(state: &State) -> u64 {
    let staying = state.registry.members.values().filter(|member| !member.is_leaving());
    (staying.count() as u64).max(1)
}

/// The end of a quota's window at `wall`, and the tokens of that window that `state` shows as available.
fn remainder(state: &State, id: &BucketId, quota: Quota, wall: Wall) -> (Wall, u64) {
    let at = At { wall: wall.max(state.at.wall), ..state.at };
    let window_end = quota.window.end(at.wall);
    // Ticks stand still without a leader, so allowances can keep the bucket in a window that has ended.
    let bucket = state.buckets.peek(&state.registry, at, id).filter(|bucket| bucket.window_end() > at.wall);
    let room = || {
        // A book is in the new window already, so its outlook begins with the one after.
        let of_book = state.buckets.subject_limit(&state.registry, at.wall, id).and_then(|subject| subject.room());
        let next = || state.buckets.outlook(&state.registry, at, id)?.windows.first().map(|(_, room)| *room);
        of_book.or_else(next).map_or(quota.amount, |room| room.min(quota.amount))
    };
    bucket.map_or_else(|| (window_end, room()), |bucket| (bucket.window_end(), bucket.available()))
}
