//! The cluster's clocks: `tick` for rates and leases, `wall` for calendar windows and expiry dates.
//!
//! `tick` never goes back and never runs faster than real time. When a new leader applies the first entry of its own
//! term, it anchors `tick` to the last tick in the log. It then adds only its own monotonic time, scaled down by the
//! assumed clock drift. A jump forward would expire allowances that nodes are still spending, and an unscaled tick on a
//! fast clock would grant more than `rate·d`.
//!
//! `wall` never goes back and never stops. It follows the median of the UTC reported by a majority of the voters. When
//! ahead of the median it runs slower, and when behind it jumps forward. A jump needs that majority, so one machine
//! with a wrong date can neither expire every key nor reset every quota.

use crate::DRIFT_PERCENT;
use machine::{At, Tick, Wall};

/// The wall clock's speed, in percent, while it is ahead of UTC.
const SLEWED_PERCENT: u64 = 90;
/// The wall clock does not jump when it is behind by at most this much, because network delay makes reports inexact.
const JUMP_MS: u64 = 20;

/// The cluster's clocks, as the leader keeps them. Created again in each term.
#[derive(Clone, Debug)]
pub struct ClusterClock {
    drift_percent: u64,
    /// Cluster time at the anchor, in microseconds.
    tick_us: u64,
    /// The wall clock at the anchor, in microseconds so that slewing loses no precision.
    wall_us: u64,
    /// Local time at the anchor.
    anchored_us: u64,
    slewing: bool,
}

impl ClusterClock {
    /// Starts the clocks from `last`, the latest time in the log.
    #[must_use]
    pub const fn anchor(last: At, now_us: u64) -> Self {
        Self::with_drift_percent(last, now_us, DRIFT_PERCENT)
    }

    /// Like `anchor` with a different drift assumption, for simulations that show why the scaling is needed.
    #[must_use]
    pub const fn with_drift_percent(last: At, now_us: u64, drift_percent: u64) -> Self {
        Self {
            drift_percent,
            tick_us: last.tick.0,
            wall_us: last.wall.0.saturating_mul(1_000),
            anchored_us: now_us,
            slewing: false,
        }
    }

    /// The current cluster time.
    #[must_use]
    pub fn now(&self, now_us: u64) -> At {
        let elapsed_us = now_us.saturating_sub(self.anchored_us);
        let scaled = |percent: u64| {
            let product = u128::from(elapsed_us) * u128::from(percent) / 100;
            u64::try_from(product).unwrap_or(u64::MAX)
        };
        let tick = self.tick_us.saturating_add(scaled(100 - self.drift_percent));
        let wall = self.wall_us.saturating_add(if self.slewing { scaled(SLEWED_PERCENT) } else { elapsed_us });
        At { tick: Tick(tick), wall: Wall(wall / 1_000) }
    }

    /// Steers the wall clock towards the voters' UTC. `reported` has the current UTC, in milliseconds, of each voter
    /// heard from recently. Without a majority the clock runs on at normal speed.
    pub fn steer(&mut self, now_us: u64, voters: usize, reported: &[u64]) {
        if reported.len() * 2 <= voters {
            self.move_anchor(now_us, false);
            return;
        }
        let mut sorted = reported.to_vec();
        sorted.sort_unstable();
        // Take the lower median, so that with an even number of reports a jump never goes beyond what half of them
        // report.
        let Some(median) = sorted.get((sorted.len() - 1) / 2).copied() else { return };
        let wall = self.now(now_us).wall.0;
        self.move_anchor(now_us, wall > median);
        if median > wall.saturating_add(JUMP_MS) {
            // Shift by the difference, because the anchor may lie in the past.
            self.wall_us = self.wall_us.saturating_add(median.saturating_sub(wall).saturating_mul(1_000));
        }
    }

    fn move_anchor(&mut self, now_us: u64, slewing: bool) {
        if self.slewing != slewing {
            let now = self.now(now_us);
            // Moving the anchor keeps only whole units, which loses less than a millisecond.
            self.tick_us = now.tick.0;
            self.wall_us = now.wall.0.saturating_mul(1_000);
            self.anchored_us = now_us.max(self.anchored_us);
            self.slewing = slewing;
        } else if self.slewing || now_us.saturating_sub(self.anchored_us) > 1_000_000 {
            let now = self.now(now_us);
            self.tick_us = now.tick.0;
            self.wall_us = now.wall.0.saturating_mul(1_000).max(self.wall_us);
            self.anchored_us = now_us.max(self.anchored_us);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(tick_us: u64, wall_ms: u64) -> At {
        At { tick: Tick(tick_us), wall: Wall(wall_ms) }
    }

    #[test]
    fn tick_runs_slower_than_any_clock_within_the_assumed_error() {
        let clock = ClusterClock::anchor(at(5_000_000, 1_000), 7_000_000);
        assert_eq!(clock.now(7_000_000), at(5_000_000, 1_000));
        assert_eq!(clock.now(8_000_000), at(5_990_000, 2_000));
    }

    #[test]
    fn wall_follows_a_majority_forward_and_slows_down_when_it_is_ahead() {
        let mut clock = ClusterClock::anchor(at(0, 1_000_000), 0);
        clock.steer(0, 3, &[9_000_000]);
        assert_eq!(clock.now(0).wall, Wall(1_000_000), "one of three moves nothing");
        clock.steer(0, 3, &[2_000_000, 2_000_100, 900_000_000]);
        assert_eq!(clock.now(0).wall, Wall(2_000_100), "the median, whatever one of them says");
        clock.steer(0, 3, &[1_000_000, 1_000_000, 1_000_000]);
        assert_eq!(clock.now(1_000_000).wall, Wall(2_001_000), "ahead: slower, never back");
    }

    #[test]
    fn a_jump_lands_on_the_median_however_old_the_anchor_is() {
        let mut clock = ClusterClock::anchor(at(0, 1_000_000), 0);
        clock.steer(900_000, 3, &[2_000_000, 2_000_000]);
        assert_eq!(clock.now(900_000).wall, Wall(2_000_000));
    }

    #[test]
    fn steering_never_turns_time_back() {
        let mut clock = ClusterClock::anchor(at(0, 1_000_000), 0);
        let mut last = clock.now(0);
        for step in 1..5_000_u64 {
            let now_us = step * 777;
            let utc = if step % 7 < 3 { 1_000_000 } else { 1_000_000 + step };
            clock.steer(now_us, 3, &[utc, utc + step % 11]);
            let now = clock.now(now_us);
            assert!(now.tick >= last.tick && now.wall >= last.wall, "at {now_us}: {last:?} to {now:?}");
            last = now;
        }
    }
}
