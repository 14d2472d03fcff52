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
    /// Held and unconfirmed tokens so far. A deleted quota stays until a pass has set its gauges to 0.
    sums: BTreeMap<Name, (u64, u64)>,
    /// The applied index at the start of the pass, and the first expiry and window's end that it has seen.
    valid_for: Option<(u64, At)>,
}

impl QuotaGauges {
    /// Continues the pass, and sets the gauges at its end.
    #[expect(clippy::cast_precision_loss, reason = "gauges")]
    pub(super) fn step(&mut self, state: &State, index: u64, at: At) {
        for (name, (held, unconfirmed)) in self.read(state, index, at).unwrap_or_default() {
            metrics::gauge!(metric_names::QUOTA_HELD_TOKENS, "limit" => name.to_string()).set(held as f64);
            metrics::gauge!(metric_names::QUOTA_UNCONFIRMED_TOKENS, "limit" => name.to_string())
                .set(unconfirmed as f64);
        }
    }

    /// Returns the sums if this ends a pass.
    fn read(&mut self, state: &State, index: u64, at: At) -> Option<BTreeMap<Name, (u64, u64)>> {
        let (limits, after) = (&state.registry.limits, self.after.take());
        let at = state.at.max(at);
        if after.is_none() {
            if self.valid_for.is_some_and(|(of, until)| of == index && at.tick < until.tick && at.wall < until.wall) {
                return None;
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
                return None;
            }
        }
        quotas().for_each(|name| _ = self.sums.entry(name.clone()).or_default());
        let shown = self.sums.iter().filter(|(_, sums)| **sums != (0, 0));
        let next = shown.map(|(name, _)| (name.clone(), (0, 0))).collect();
        Some(std::mem::replace(&mut self.sums, next))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::{
        FEATURE_LEVEL_MAX,
        allowance::{Acquire, Part, Sharing, Want},
        bucket::{Limit, Terms},
        limit::{Quota, Window},
    };

    const SUBJECTS: u64 = 3_000;

    /// Each subject has an allowance of one token, which lasts for a second.
    fn state_of(name: &Name) -> State {
        let (mut state, rule) = (State::default(), Rule::Quota(Quota { amount: 10, window: Window::Month }));
        let limit = Limit { rule, generation: 1, changed: Tick(0), spent_until: Wall(0) };
        state.registry.limits.insert(name.clone(), limit);
        let want = |subject: u64| {
            let bucket = BucketId { limit: name.clone(), subject: subject.to_be_bytes().as_slice().into() };
            Want { parts: vec![Part { bucket, cost: 1 }], waiting: 1, ahead: 0 }
        };
        let wants = (0..SUBJECTS).map(want).collect();
        let acquire = Acquire { node: 1, incarnation: 1, request: 1, reports: Vec::new(), wants };
        let (terms, sharing) = (Terms { ttl_us: 1_000_000, margin_us: 0 }, Sharing::at_level(FEATURE_LEVEL_MAX, 1));
        state.buckets.serve(&state.registry.limits, At::default(), terms, sharing, &[acquire]);
        state
    }

    fn last_shown(gauges: &mut QuotaGauges, state: &State, index: u64, tick: u64) -> Option<(u64, u64)> {
        let passes = (0..8).filter_map(|_| gauges.read(state, index, At { tick: Tick(tick), wall: Wall(0) }));
        passes.flat_map(BTreeMap::into_values).last()
    }

    #[test]
    fn buckets_are_read_again_only_after_an_entry_or_an_expiry() {
        let (state, mut gauges) = (state_of(&Name::least()), QuotaGauges::default());
        let shown = [(1, 0), (1, 999_999), (2, 999_999), (2, 1_000_000)];
        let shown = shown.map(|(index, tick)| last_shown(&mut gauges, &state, index, tick));
        assert_eq!(shown, [Some((SUBJECTS, 0)), None, Some((SUBJECTS, 0)), Some((0, SUBJECTS))]);
    }

    #[test]
    fn a_quota_that_is_deleted_during_a_pass_ends_at_zero() {
        let (mut state, mut gauges) = (state_of(&Name::least()), QuotaGauges::default());
        assert_eq!(gauges.read(&state, 1, At::default()), None);
        state.registry.limits.clear();
        assert_eq!(last_shown(&mut gauges, &state, 2, 0), Some((0, 0)));
    }
}
