//! The held and unconfirmed tokens of each quota, summed over its subjects. The buckets are read a few at a time, so
//! the cost does not grow with their number; the delay does. No bucket is read again until an entry or the time can have
//! changed one.

use machine::{At, Name, State, Tick, Wall, allowance::BucketId, limit::Rule};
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
    /// The applied index at the start of the pass, and the first expiry and window's end that it has seen.
    valid_for: Option<(u64, At)>,
}

impl QuotaGauges {
    /// Continues the pass, and sets the gauges at its end.
    #[expect(clippy::cast_precision_loss, reason = "gauges")]
    pub(super) fn step(&mut self, state: &State, index: u64, at: At) {
        let (limits, after) = (&state.registry.limits, self.after.take());
        let at = state.at.max(at);
        if after.is_none() {
            if self.valid_for.is_some_and(|(of, until)| of == index && at.tick < until.tick && at.wall < until.wall) {
                return;
            }
            self.valid_for = None;
        }
        let (_, until) = self.valid_for.get_or_insert((index, At { tick: Tick(u64::MAX), wall: Wall(u64::MAX) }));
        let quotas = || limits.iter().filter(|(_, it)| matches!(it.rule, Rule::Quota(_))).map(|(name, _)| name);
        let unread = quotas().flat_map(|name| {
            let first = BucketId { limit: name.clone(), subject: [].as_slice().into() };
            let from = after.clone().filter(|after| *after >= first).map_or(Bound::Included(first), Bound::Excluded);
            state.buckets.buckets.range((from, Bound::Unbounded)).take_while(move |(id, _)| id.limit == *name)
        });
        for (count, (id, stored)) in (1..).zip(unread) {
            let bucket = state.buckets.peek_holdings(&state.registry, at, (id, stored));
            let counts = bucket.as_ref().map(|it| it.quota_use()).unwrap_or_default();
            for bucket in bucket.iter() {
                let live = bucket.allowances().values().filter(|it| !it.expired);
                until.tick = live.map(|it| it.expires).fold(until.tick, Tick::min);
                // Credit that is withheld for an earlier window returns by itself.
                until.wall = until.wall.min(if counts.unconfirmed > 0 { at.wall } else { bucket.window_end() });
            }
            let (held, unconfirmed) = self.sums.entry(id.limit.clone()).or_default();
            (*held, *unconfirmed) = (held.saturating_add(counts.held), unconfirmed.saturating_add(counts.unconfirmed));
            if count == STEP_BUCKETS {
                self.after = Some(id.clone());
                return;
            }
        }
        let next = quotas().map(|name| (name.clone(), (0, 0))).collect();
        quotas().for_each(|name| _ = self.sums.entry(name.clone()).or_default());
        for (name, (held, unconfirmed)) in std::mem::replace(&mut self.sums, next) {
            metrics::gauge!(metric_names::QUOTA_HELD_TOKENS, "limit" => name.to_string()).set(held as f64);
            metrics::gauge!(metric_names::QUOTA_UNCONFIRMED_TOKENS, "limit" => name.to_string())
                .set(unconfirmed as f64);
        }
    }
}
