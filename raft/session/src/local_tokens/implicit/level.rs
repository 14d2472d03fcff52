//! The arithmetic of one implicit share. As in a standing share, a token is worth the time that it takes to refill, and
//! times are local, in [`UNITS_PER_US`].

use crate::local_tokens::share::{REFILL_PERCENT, UNITS_PER_US};
use machine::{
    Name, Registry, Wall,
    allowance::{BucketId, Division},
    bucket::TOKEN_FRACTIONS,
    limit::{Rate, Rule},
    plan::LimitSource,
};

/// The size and the pace of a seat's shares, in the state that the node enforces.
#[derive(Clone, Copy, Debug)]
pub(in crate::local_tokens) struct SeatTerms {
    one_of: u32,
    capacity: u64,
    /// A token of the division's rate, which is the slowest.
    token: u64,
    /// Whether a subject can have a faster one.
    has_plans: bool,
}

/// What one subject's share lacks.
#[derive(Clone, Copy, Debug)]
pub(in crate::local_tokens) struct ShareLevel {
    full_at: u64,
    /// Nothing was taken since then.
    taken_at: u64,
    /// Never 0.
    token: u64,
}

impl SeatTerms {
    /// For shares of `1 / one_of`, which is at most the division's part.
    pub(in crate::local_tokens) fn new(registry: &Registry, limit: &Name, division: &Division, one_of: u32) -> Self {
        let has_plans = registry.limit_plans.get(limit).is_some_and(|plans| !plans.rules.is_empty());
        let capacity = division.rate.burst / u64::from(one_of.max(1));
        Self { one_of, capacity, token: token_of(division.rate, one_of), has_plans }
    }

    /// The tokens in a full share.
    pub(super) const fn capacity(&self) -> u64 {
        self.capacity
    }

    /// The worth of a token for a subject without an override.
    #[inline]
    pub(super) fn token(&self, registry: &Registry, id: &BucketId) -> u64 {
        self.has_plans.then(|| own_token(registry, id, Wall(0), self.one_of)).flatten().unwrap_or(self.token)
    }
}

impl ShareLevel {
    /// A share of a division that lacks `missing` fractions of a token at `now_us`.
    pub(in crate::local_tokens) fn of_floor(division: &Division, missing: u64, now_us: u64) -> Self {
        let token = token_of(division.rate, division.one_of());
        let full_at = units(now_us).saturating_add(scaled(missing, token, TOKEN_FRACTIONS));
        Self { full_at, taken_at: units(now_us), token }
    }

    pub(super) const fn full_at(&self) -> u64 {
        self.full_at
    }

    /// What it lacks at `now_us`, in fractions of a token, rounded up.
    pub(in crate::local_tokens) fn missing(&self, now_us: u64) -> u64 {
        scaled(self.full_at.saturating_sub(units(now_us)), TOKEN_FRACTIONS, self.token)
    }

    /// The same share at `1 / one_of` of the rate that its subject has at `wall`.
    pub(in crate::local_tokens) fn at_own_pace(
        self,
        registry: &Registry,
        id: &BucketId,
        one_of: u32,
        wall: Wall,
        now_us: u64,
    ) -> Self {
        own_token(registry, id, wall, one_of).map_or(self, |token| self.at_pace(token, now_us))
    }

    /// The same share if a token is worth `token`. As in a bucket, the time since the last take counts at the faster rate.
    #[inline]
    pub(super) fn at_pace(self, token: u64, now_us: u64) -> Self {
        if token == self.token {
            return self;
        }
        let from = if token < self.token { self.taken_at } else { units(now_us) };
        let lacking = scaled(self.full_at.saturating_sub(from), token, self.token);
        Self { full_at: from.saturating_add(lacking), taken_at: from, token }
    }

    /// The share after a take, and the tokens that it lacks then, rounded up. `None` if that is more than `capacity`.
    #[inline]
    pub(super) fn take(self, cost: u64, capacity: u64, now_us: u64) -> Option<(Self, u64)> {
        let now = units(now_us);
        let full_at = self.full_at.max(now).checked_add(cost.checked_mul(self.token)?)?;
        let used = (full_at - now).div_ceil(self.token);
        (used <= capacity).then_some((Self { full_at, taken_at: now, ..self }, used))
    }

    /// Returns `worth` to the share, unless its tokens are no longer worth `token`.
    pub(super) const fn put_back(&mut self, worth: u64, token: u64) {
        if token == self.token {
            self.full_at = self.full_at.saturating_sub(worth);
        }
    }
}

pub(super) const fn units(us: u64) -> u64 {
    us.saturating_mul(UNITS_PER_US)
}

fn own_token(registry: &Registry, id: &BucketId, wall: Wall, one_of: u32) -> Option<u64> {
    let Rule::Rate(rate) = registry.subject_limit(id, wall, None)?.limit.rule else { return None };
    Some(token_of(rate, one_of))
}

/// Rounded up, so that a share refills slightly too slowly rather than too fast.
fn token_of(rate: Rate, one_of: u32) -> u64 {
    let period = u128::from(rate.period_us) * u128::from(one_of) * u128::from(UNITS_PER_US);
    let token = (period * 100).div_ceil(u128::from(rate.tokens.max(1)) * REFILL_PERCENT);
    u64::try_from(token).unwrap_or(u64::MAX).max(1)
}

/// `value · times / by`, rounded up.
fn scaled(value: u64, times: u64, by: u64) -> u64 {
    u64::try_from((u128::from(value) * u128::from(times)).div_ceil(by.max(1).into())).unwrap_or(u64::MAX)
}
