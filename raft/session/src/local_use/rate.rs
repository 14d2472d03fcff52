//! A token bucket with one node's part of a rate.

use crate::DRIFT_PERCENT;
use machine::limit::Rate;

/// A rate, divided among the members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RatePart {
    pub(super) rate: Rate,
    pub(super) members: u64,
}

/// One subject's bucket.
#[derive(Debug)]
pub(super) struct RatePartBucket {
    rule: RatePart,
    /// In [`RatePart::units`]. Negative after a call that cost more than it reserved.
    level: i128,
    at_us: u64,
    /// Tokens of calls in flight. They occupy capacity, so what a call returns has not also been refilled.
    reserved: u64,
}

impl RatePart {
    /// Tokens in a unit that makes refills exact.
    fn units(self, tokens: u64) -> i128 {
        [self.rate.period_us.max(1), self.members, 100]
            .map(i128::from)
            .into_iter()
            .fold(tokens.into(), i128::saturating_mul)
    }

    /// The refill per microsecond, slowed by the assumed clock error.
    fn refill(self) -> i128 {
        i128::from(self.rate.tokens.max(1)) * i128::from(100 - DRIFT_PERCENT)
    }

    /// The node's part of the burst, raised to `cost` so that a request that fits the limit can be admitted.
    fn capacity(self, cost: u64) -> u64 {
        (self.rate.burst / self.members).max(cost).max(1).min(self.rate.burst)
    }
}

impl RatePartBucket {
    pub(super) fn new(rule: RatePart, tokens: u64, at_us: u64) -> Self {
        Self { rule, level: rule.units(tokens), at_us, reserved: 0 }
    }

    /// Returns the tokens left, or the microseconds until there are enough.
    pub(super) fn reserve(&mut self, rule: RatePart, cost: u64, now_us: u64) -> Result<u64, u64> {
        if rule != self.rule {
            self.refill(cost, now_us);
            self.level = self.level.div_euclid(self.rule.units(1)).saturating_mul(rule.units(1));
            self.rule = rule;
        }
        self.refill(cost, now_us);
        let after = self.level.saturating_sub(rule.units(cost));
        if after < 0 && cost > 0 {
            return Err(u64::try_from(after.saturating_neg() / rule.refill() + 1).unwrap_or(u64::MAX));
        }
        self.level = after;
        self.reserved = self.reserved.saturating_add(cost);
        Ok(u64::try_from(after.max(0) / rule.units(1)).unwrap_or(u64::MAX))
    }

    pub(super) fn settle(&mut self, tokens: u64, cost: u64, now_us: u64) {
        self.refill(tokens, now_us);
        self.reserved = self.reserved.saturating_sub(tokens);
        self.level = self.level.saturating_add(self.rule.units(tokens)).saturating_sub(self.rule.units(cost));
    }

    /// Whether a new bucket would admit no more than this one, at any cost.
    pub(super) fn has_refilled(&self, now_us: u64) -> bool {
        self.reserved == 0 && self.uncapped(now_us) >= self.rule.units(self.rule.rate.burst)
    }

    fn refill(&mut self, cost: u64, now_us: u64) {
        let room = self.rule.capacity(cost).saturating_sub(self.reserved);
        self.level = self.uncapped(now_us).min(self.rule.units(room));
        self.at_us = self.at_us.max(now_us);
    }

    fn uncapped(&self, now_us: u64) -> i128 {
        self.level.saturating_add(self.rule.refill().saturating_mul(now_us.saturating_sub(self.at_us).into()))
    }
}
