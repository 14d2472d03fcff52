//! The held and unconfirmed tokens of each quota, summed over its subjects. The buckets are read a few at a time, so
//! the cost does not grow with their number; the delay does.

use machine::{At, Name, State, allowance::BucketId, limit::Rule};
use std::{collections::BTreeMap, ops::Bound};

/// Buckets read in one step, which takes about a millisecond.
const STEP_BUCKETS: usize = 2_000;

/// A pass over the buckets of all quotas.
#[derive(Default)]
pub(super) struct QuotaGauges {
    /// The last bucket that was read.
    after: Option<BucketId>,
    /// Held and unconfirmed tokens so far. A deleted quota stays for one more pass, which sets its gauges to 0.
    sums: BTreeMap<Name, (u64, u64)>,
}

impl QuotaGauges {
    /// Continues the pass, and sets the gauges at its end.
    #[expect(clippy::cast_precision_loss, reason = "gauges")]
    pub(super) fn step(&mut self, state: &State, at: At) {
        let (limits, after) = (&state.registry.limits, self.after.take());
        let at = state.at.max(at);
        let quotas = || limits.iter().filter(|(_, it)| matches!(it.rule, Rule::Quota(_))).map(|(name, _)| name);
        let unread = quotas().flat_map(|name| {
            let first = BucketId { limit: name.clone(), subject: [].as_slice().into() };
            let from = after.clone().filter(|after| *after >= first).map_or(Bound::Included(first), Bound::Excluded);
            state.buckets.buckets.range((from, Bound::Unbounded)).take_while(move |(id, _)| id.limit == *name)
        });
        for (count, (id, _)) in (1..).zip(unread) {
            let counts = state.buckets.peek_quota(&state.registry, at, id).map(|it| it.quota_use()).unwrap_or_default();
            let (held, unconfirmed) = self.sums.entry(id.limit.clone()).or_default();
            (*held, *unconfirmed) = (held.saturating_add(counts.held), unconfirmed.saturating_add(counts.unconfirmed));
            if count == STEP_BUCKETS {
                self.after = Some(id.clone());
                return;
            }
        }
        let next = quotas().map(|name| (name.clone(), (0, 0))).collect();
        for (name, (held, unconfirmed)) in std::mem::replace(&mut self.sums, next) {
            metrics::gauge!(metric_names::QUOTA_HELD_TOKENS, "limit" => name.to_string()).set(held as f64);
            metrics::gauge!(metric_names::QUOTA_UNCONFIRMED_TOKENS, "limit" => name.to_string())
                .set(unconfirmed as f64);
        }
    }
}
