//! How fast a slot's tokens are spent. The refresher sizes its requests by this.

use super::{CHECK_INTERVAL_US, RefreshSettings};

/// The measured demand for one slot's allowances.
#[derive(Debug)]
pub(super) struct SlotDemand {
    /// Smoothed, in tokens per second.
    per_second: u64,
    /// The largest cost of a request that has waited.
    request_cost: u64,
    /// Tokens spent from allowances that are no longer in the slot.
    spent_from_closed: u64,
    /// The start of the running measurement.
    measured: SpentTotal,
    /// When the total was last seen to grow.
    grown: SpentTotal,
    /// The same, or when tokens last arrived if that is later.
    active_us: u64,
}

/// All that a slot had spent at one time.
#[derive(Clone, Copy, Debug)]
struct SpentTotal {
    tokens: u64,
    at_us: u64,
}

impl SlotDemand {
    pub(super) const fn new(now_us: u64) -> Self {
        let nothing = SpentTotal { tokens: 0, at_us: now_us };
        Self {
            per_second: 0,
            request_cost: 0,
            spent_from_closed: 0,
            measured: nothing,
            grown: nothing,
            active_us: now_us,
        }
    }

    /// Updates the rate. `spent` is the spending of the allowances that are still in the slot.
    pub(super) fn measure(&mut self, spent: u64, now_us: u64, pace: RefreshSettings) {
        let total = SpentTotal { tokens: spent.saturating_add(self.spent_from_closed), at_us: now_us };
        if total.tokens > self.grown.tokens {
            self.grown = total;
            self.active_us = now_us;
        }
        let elapsed_us = now_us.saturating_sub(self.measured.at_us);
        let new = total.tokens.saturating_sub(self.measured.tokens);
        // A few requests give a poor estimate of the rate, but new demand should be detected quickly.
        let telling = self.request_cost.max(1).saturating_mul(if self.is_zero() { 2 } else { 8 });
        if elapsed_us >= pace.idle_us || (elapsed_us >= CHECK_INTERVAL_US && new >= telling) {
            let rate = u128::from(new) * 1_000_000 / u128::from(elapsed_us.max(1));
            let rate = u64::try_from(rate).unwrap_or(u64::MAX);
            // A single request is not demand: with a million keys and one request each, no prefetched token would be
            // used.
            let is_lone = self.is_zero() && new <= self.request_cost;
            let rate = if is_lone { 0 } else { rate };
            self.per_second = if rate > self.per_second { rate } else { self.per_second / 2 + rate / 2 };
            self.measured = total;
        }
    }

    /// Only spending counts here. If arriving tokens counted, they would keep a finished demand alive.
    pub(super) const fn end_if_idle(&mut self, now_us: u64, pace: RefreshSettings) {
        if now_us.saturating_sub(self.grown.at_us) >= pace.idle_us {
            self.per_second = 0;
        }
    }

    pub(super) fn limit_to(&mut self, per_second: u64) {
        self.per_second = self.per_second.min(per_second);
    }

    pub(super) fn note_waiting(&mut self, cost: u64) {
        self.request_cost = self.request_cost.max(cost);
    }

    pub(super) const fn note_arrival(&mut self, now_us: u64) {
        self.active_us = now_us;
    }

    pub(super) const fn note_close(&mut self, spent: u64) {
        self.spent_from_closed = self.spent_from_closed.saturating_add(spent);
    }

    pub(super) const fn is_zero(&self) -> bool {
        self.per_second == 0
    }

    pub(super) const fn request_cost(&self) -> u64 {
        self.request_cost
    }

    /// When tokens were last spent, or last arrived.
    pub(super) const fn active_us(&self) -> u64 {
        self.active_us
    }

    /// The tokens that the demand uses in `span_us`.
    pub(super) fn tokens_in(&self, span_us: u64) -> u64 {
        u64::try_from(u128::from(self.per_second) * u128::from(span_us) / 1_000_000).unwrap_or(u64::MAX)
    }

    /// How long `tokens` last if the demand doubles.
    pub(super) fn doubled_lasts_us(&self, tokens: u64) -> u64 {
        u64::try_from(u128::from(tokens) * 500_000 / u128::from(self.per_second.max(1))).unwrap_or(u64::MAX)
    }
}
