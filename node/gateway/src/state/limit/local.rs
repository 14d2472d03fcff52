//! One bucket of a limit with `scope: node`: this node's count for one subject. It is a plain value, and the time is
//! passed in. [`super::locals`] stores the buckets.
//!
//! The arithmetic is that of cluster limits: [`Meter`]. This file adds reservations and debts. Only a change to
//! another kind of rule or window is handled differently: the bucket starts full.
//!
//! INVARIANT: for a rate, `available + reserved <= burst` at all times, so that any interval of length d admits at most
//! `burst + rate·d` (watched by `no_interval_admits_more_than_burst_plus_rate` below). Tokens are reserved until it is
//! known whether the cluster limits also admit the request. A reserved token still takes up capacity in the bucket.
//! Otherwise the bucket could fill up meanwhile, and returning the token would exceed the burst.

use machine::{
    At, Tick, Wall,
    bucket::{Meter, WHOLE_RATE},
    limit::Rule,
};

/// The time of an operation, by the boot clock and by the cluster's wall clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Now {
    pub(crate) us: u64,
    pub(crate) wall: Wall,
}

impl Now {
    /// The time for a [`Meter`]. A local meter never leaves this node, so the boot clock serves as its tick.
    fn at(self) -> At {
        At { tick: Tick(self.us), wall: self.wall }
    }
}

/// The token bucket or quota counter of one subject.
#[derive(Clone, Debug)]
pub(crate) struct LocalBucket {
    /// Reserved tokens are already taken from it.
    meter: Meter,
    /// Tokens of requests that are not decided yet, or whose cost is not known yet.
    reserved: u64,
    /// Unpaid tokens that calls have used beyond their reservations.
    owed: u64,
}

/// The remaining tokens, and the microseconds until more are available.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RemainingTokens {
    pub(crate) tokens: u64,
    pub(crate) more_us: u64,
}

impl LocalBucket {
    /// Creates a full bucket, which is equivalent to an absent one.
    pub(crate) fn full(rule: Rule, now: Now) -> Self {
        Self { meter: Meter::full(rule, now.at()), reserved: 0, owed: 0 }
    }

    /// Reserves tokens for a request that is not decided yet. [`Self::settle`] must follow. The rule may have changed
    /// since the last call.
    ///
    /// # Errors
    /// The microseconds until enough tokens may be available. Nothing was reserved.
    pub(crate) fn reserve(&mut self, rule: Rule, cost: u64, now: Now) -> Result<(), u64> {
        self.apply_rule(rule, now);
        if !self.meter.has(cost) {
            // A cost above the burst can never be met, so its wait is capped at the time until the bucket is full.
            let wanted = match rule {
                Rule::Rate(rate) => cost.min(rate.burst),
                Rule::Quota(_) | Rule::InFlight(_) => cost,
            };
            return Err(self.wait_us(wanted, now).max(1));
        }
        self.meter.take(cost);
        self.reserved = self.reserved.saturating_add(cost);
        Ok(())
    }

    /// Settles a reservation. Unspent tokens are returned, and tokens spent beyond the reservation are owed.
    pub(crate) fn settle(&mut self, reserved: u64, spent: u64, now: Now) {
        // Refill first, while the reservation still takes up capacity: see the invariant at the top of this file.
        self.advance(now);
        self.reserved = self.reserved.saturating_sub(reserved);
        if spent >= reserved {
            self.owed = self.owed.saturating_add(spent - reserved);
            self.pay();
        } else {
            self.meter.give_back(reserved - spent, self.reserved);
        }
    }

    /// Forgets all use. Open reservations still count, because they will be settled.
    pub(crate) fn restart(&mut self) {
        self.owed = 0;
        self.meter.give_back(u64::MAX, 0);
        self.meter.take(self.reserved);
    }

    /// The remaining tokens at `now`.
    pub(crate) fn left(&mut self, now: Now) -> RemainingTokens {
        self.advance(now);
        let tokens = self.meter.available();
        RemainingTokens { tokens, more_us: self.wait_us(tokens.saturating_add(1), now) }
    }

    /// Whether the bucket is equivalent to an absent one: full, with nothing reserved or owed.
    pub(crate) fn is_absent(&mut self, now: Now) -> bool {
        self.advance(now);
        self.reserved == 0 && self.owed == 0 && self.meter.is_full()
    }

    /// The microseconds until a rate has refilled to `tokens`, or until a quota's window ends.
    fn wait_us(&self, tokens: u64, now: Now) -> u64 {
        let until_window_end = || self.meter.window_end().0.saturating_sub(now.wall.0).saturating_mul(1_000);
        self.meter.missing_us(tokens).unwrap_or_else(until_window_end)
    }

    /// Pays off owed tokens from the available ones, as far as they suffice.
    fn pay(&mut self) {
        if self.owed == 0 {
            return;
        }
        let paid = self.meter.available().min(self.owed);
        self.meter.take(paid);
        self.owed -= paid;
    }

    fn advance(&mut self, now: Now) {
        self.meter.credit(Tick(now.us), self.reserved, WHOLE_RATE);
        if now.wall >= self.meter.window_end() {
            // An open reservation counts in the window in which it is settled.
            self.meter.begin_window(now.at(), self.reserved);
        }
        self.pay();
    }

    /// Advances the bucket under its old rule, then switches to `rule` and carries the level over. See
    /// [`Meter::change_rate`].
    fn apply_rule(&mut self, rule: Rule, now: Now) {
        self.advance(now);
        match (&mut self.meter, rule) {
            (Meter::Rate { rule: old, .. }, Rule::Rate(new)) if *old == new => {}
            (Meter::Rate { .. } | Meter::Lowered(_), Rule::Rate(new)) => self.meter.change_rate(new, self.reserved),
            (Meter::Quota { rule: old, .. }, Rule::Quota(new)) if old.window.calendar() == new.window.calendar() => {
                *old = new
            }
            _ => {
                self.meter = Meter::full(rule, now.at());
                self.meter.take(self.reserved);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::limit::{Quota, Rate, Window};
    use proptest::prelude::*;

    fn rate(tokens: u64, period_us: u64, burst: u64) -> Rule {
        Rule::Rate(Rate { tokens, period_us, burst })
    }

    fn quota(amount: u64) -> Rule {
        Rule::Quota(Quota { amount, window: Window::Minute })
    }

    fn at(us: u64) -> Now {
        Now { us, wall: Wall(us / 1_000) }
    }

    fn spend(bucket: &mut LocalBucket, rule: Rule, cost: u64, now: Now) -> Result<(), u64> {
        bucket.reserve(rule, cost, now).inspect(|()| bucket.settle(cost, cost, now))
    }

    #[test]
    fn a_rate_admits_its_burst_and_then_refills_over_time() {
        let rule = rate(10, 1_000_000, 3);
        let mut bucket = LocalBucket::full(rule, at(0));
        for left in [2, 1, 0] {
            assert_eq!(spend(&mut bucket, rule, 1, at(5)), Ok(()));
            assert_eq!(bucket.left(at(5)), RemainingTokens { tokens: left, more_us: 100_000 });
        }
        assert_eq!(spend(&mut bucket, rule, 1, at(5)), Err(100_000));
        assert_eq!(spend(&mut bucket, rule, 1, at(100_004)), Err(1));
        assert_eq!(spend(&mut bucket, rule, 1, at(100_005)), Ok(()));
        assert_eq!(spend(&mut bucket, rule, 3, at(100_005)), Err(300_000));
        assert_eq!(spend(&mut bucket, rule, 4, at(100_005)), Err(300_000), "it never fits: told as for a whole bucket");
        assert!(!bucket.is_absent(at(400_004)));
        assert!(bucket.is_absent(at(400_005)));
    }

    #[test]
    fn a_quota_resets_with_its_window() {
        let mut bucket = LocalBucket::full(quota(2), at(59_000_000));
        for _ in 0..2 {
            assert_eq!(spend(&mut bucket, quota(2), 1, at(59_000_000)), Ok(()));
        }
        assert_eq!(spend(&mut bucket, quota(2), 1, at(59_000_000)), Err(1_000_000));
        assert_eq!(spend(&mut bucket, quota(3), 1, at(59_900_000)), Ok(()), "a larger one takes the count over");
        assert_eq!(spend(&mut bucket, quota(3), 1, at(59_900_000)), Err(100_000));
        assert_eq!(spend(&mut bucket, quota(3), 3, at(60_000_000)), Ok(()));
        assert_eq!(bucket.left(at(60_000_000)), RemainingTokens { tokens: 0, more_us: 60_000_000 });
        assert!(!bucket.is_absent(at(119_999_000)) && bucket.is_absent(at(120_000_000)));
    }

    #[test]
    fn a_refund_restores_at_most_the_reserved_tokens() {
        let rule = rate(1, 1_000_000, 2);
        let mut bucket = LocalBucket::full(rule, at(0));
        bucket.reserve(rule, 2, at(0)).unwrap();
        assert_eq!(bucket.left(at(0)).tokens, 0);
        bucket.settle(2, 0, at(0));
        assert_eq!(bucket.left(at(0)).tokens, 2);
        // During a long reservation the bucket has no capacity for refills.
        bucket.reserve(rule, 2, at(0)).unwrap();
        bucket.settle(2, 0, at(60_000_000));
        assert_eq!(spend(&mut bucket, rule, 2, at(60_000_000)), Ok(()));
        assert_eq!(spend(&mut bucket, rule, 1, at(60_000_000)), Err(1_000_000));
    }

    #[test]
    fn an_increase_returns_only_what_the_decrease_took() {
        let (free, pro) = (rate(1, 60_000_000, 2), rate(1, 60_000_000, 5));
        let mut bucket = LocalBucket::full(free, at(0));
        spend(&mut bucket, free, 2, at(0)).unwrap();
        assert_eq!(spend(&mut bucket, pro, 3, at(0)), Ok(()));
        assert!(spend(&mut bucket, free, 1, at(0)).is_err());
        assert!(spend(&mut bucket, pro, 1, at(0)).is_err());
    }

    #[test]
    fn a_changed_rule_keeps_what_was_used() {
        let (slow, fast) = (rate(1, 1_000_000, 10), rate(1_000, 1_000_000, 100));
        let mut bucket = LocalBucket::full(slow, at(0));
        spend(&mut bucket, slow, 6, at(0)).unwrap();
        assert_eq!(spend(&mut bucket, fast, 95, at(0)), Err(1_000), "six are used, of whatever rule");
        assert_eq!(spend(&mut bucket, fast, 5, at(1_000)), Ok(()));
        assert_eq!(spend(&mut bucket, rate(1, 1_000_000, 1), 1, at(90_000)), Ok(()));
        assert!(spend(&mut bucket, rate(1, 1_000_000, 1), 1, at(90_000)).is_err());
        assert_eq!(spend(&mut bucket, quota(5), 5, at(90_000)), Ok(()));
    }

    /// A request that reserves tokens and is later admitted or rejected.
    #[derive(Clone, Debug)]
    struct Asked {
        after_us: u64,
        cost: u64,
        decided_after_us: u64,
        admitted: bool,
    }

    fn asked() -> impl Strategy<Value = Asked> {
        (0..200_000_u64, 1..5_u64, prop_oneof![Just(0), 0..400_000_u64], any::<bool>()).prop_map(
            |(after_us, cost, decided_after_us, admitted)| Asked { after_us, cost, decided_after_us, admitted },
        )
    }

    proptest! {
        #[test]
        fn no_interval_admits_more_than_burst_plus_rate(
            (tokens, period_us, burst) in (1..30_u64, 1..2_000_000_u64, 1..20_u64),
            requests in prop::collection::vec(asked(), 1..120),
        ) {
            let rule = rate(tokens, period_us, burst);
            let mut bucket = LocalBucket::full(rule, at(0));
            // Reservations and decisions in order of time.
            let mut steps: Vec<(u64, usize, bool)> = Vec::new();
            let mut now_us = 0;
            for (index, one) in requests.iter().enumerate() {
                now_us += one.after_us;
                steps.push((now_us, index, false));
                steps.push((now_us + one.decided_after_us, index, true));
            }
            steps.sort();
            let mut held = vec![false; requests.len()];
            let mut admits: Vec<(u64, u64)> = Vec::new();
            for (us, index, decides) in steps {
                let one = &requests[index];
                if !decides {
                    held[index] = bucket.reserve(rule, one.cost, at(us)).is_ok();
                } else if held[index] {
                    bucket.settle(one.cost, if one.admitted { one.cost } else { 0 }, at(us));
                    if one.admitted {
                        admits.push((us, one.cost));
                    }
                }
                prop_assert!(bucket.left(at(us)).tokens + bucket.reserved <= burst);
            }
            for (first, (from, _)) in admits.iter().enumerate() {
                let mut sum = 0_u128;
                for (to, cost) in &admits[first..] {
                    sum += u128::from(*cost) * u128::from(period_us);
                    let most = u128::from(burst) * u128::from(period_us) + u128::from(tokens) * u128::from(to - from);
                    prop_assert!(sum <= most, "from {from} to {to}");
                }
            }
        }

        #[test]
        fn no_window_admits_more_than_its_quota(requests in prop::collection::vec(asked(), 1..200), amount in 1..20_u64) {
            let mut bucket = LocalBucket::full(quota(amount), at(0));
            let mut now_us = 0;
            let mut admitted: std::collections::BTreeMap<u64, u64> = std::collections::BTreeMap::new();
            for one in &requests {
                now_us += one.after_us * 20;
                if bucket.reserve(quota(amount), one.cost, at(now_us)).is_ok() {
                    now_us += one.decided_after_us;
                    bucket.settle(one.cost, if one.admitted { one.cost } else { 0 }, at(now_us));
                    if one.admitted {
                        *admitted.entry(now_us / 60_000_000).or_default() += one.cost;
                    }
                }
            }
            for (window, sum) in admitted {
                prop_assert!(sum <= amount, "window {window}: {sum}");
            }
        }
    }
}
