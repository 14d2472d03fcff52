//! The cluster's clocks: `tick` for rates and leases, `wall` for calendar windows and expiry dates.
//!
//! `tick` never goes back and never runs faster than real time. When a new leader applies the first entry of its own
//! term, it anchors `tick` to the last tick in the log. It then adds only its own monotonic time, scaled down by the
//! assumed clock drift. A jump forward would expire allowances that nodes are still spending, and an unscaled tick on a
//! fast clock would grant more than `rate·d`.
//!
//! `wall` never goes back and never stops. It follows the median of the UTC reported by a majority of the voters. When
//! ahead of the median it runs slower, and when behind it jumps forward. A jump needs that majority, so one machine
//! with a wrong date can neither expire every key nor reset every quota. A jump of more than an hour must also
//! last 15 minutes or be accepted: see [`crate::date`].

use crate::{
    DRIFT_PERCENT,
    date::{ClusterDate, DateStep, STEP_FOLLOWED_MAX_MS, STEP_WAIT_MS},
};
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
    /// See [`ClusterDate::is_continuous`].
    is_continuous: bool,
    held: Option<HeldStep>,
}

/// The pending step.
#[derive(Clone, Copy, Debug)]
struct HeldStep {
    /// The step when its wait began. Later sizes are compared with this one, so that small additions cannot add up.
    first: DateStep,
    /// Local time when the wait began.
    since_us: u64,
    /// The step's size at the last report.
    ahead_ms: u64,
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
            is_continuous: false,
            held: None,
        }
    }

    /// Continues an earlier leader's wall clock, which shows `wall` now. Without this, the first majority sets the
    /// date freely, as it must after all nodes were down. A step to `presumed` begins its wait again.
    pub fn resume(&mut self, now_us: u64, wall: Wall, presumed: Wall) {
        self.jump(wall.0.saturating_sub(self.now(now_us).wall.0));
        self.is_continuous = true;
        self.hold(now_us, presumed.0.saturating_sub(self.now(now_us).wall.0));
    }

    /// The current cluster time, with the pending step.
    #[must_use]
    pub fn date(&self, now_us: u64) -> ClusterDate {
        let step = self.held.map(|held| DateStep { ahead_ms: held.ahead_ms, ..held.first });
        ClusterDate { at: self.now(now_us), step, is_continuous: self.is_continuous }
    }

    /// Follows the pending step without further waiting, and returns its size; 0 if there is none.
    pub fn accept(&mut self) -> u64 {
        let ahead_ms = self.held.take().map_or(0, |held| held.ahead_ms);
        self.jump(ahead_ms);
        ahead_ms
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
        let ahead_ms = median.saturating_sub(wall);
        if std::mem::replace(&mut self.is_continuous, true) {
            self.hold(now_us, ahead_ms);
        }
        // INVARIANT: the wall clock follows a step only after it has lasted (`only_a_step_that_has_lasted_is_followed`).
        match self.held {
            Some(held) if now_us.saturating_sub(held.since_us) / 1_000 >= STEP_WAIT_MS => {
                self.accept();
            }
            None if ahead_ms > JUMP_MS => self.jump(ahead_ms),
            _ => {}
        }
    }

    /// Begins, continues or ends the wait, given how far the voters are ahead.
    fn hold(&mut self, now_us: u64, ahead_ms: u64) {
        self.held = match self.held {
            _ if ahead_ms <= STEP_FOLLOWED_MAX_MS => None,
            Some(held) if held.first.is_about(ahead_ms) => Some(HeldStep { ahead_ms, ..held }),
            _ => Some(HeldStep {
                first: DateStep { ahead_ms, since: self.now(now_us).wall },
                since_us: now_us,
                ahead_ms,
            }),
        };
    }

    /// Shifts the wall clock by a difference, because the anchor may lie in the past.
    const fn jump(&mut self, by_ms: u64) {
        self.wall_us = self.wall_us.saturating_add(by_ms.saturating_mul(1_000));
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

    const START_MS: u64 = 1_800_000_000_000;
    const MINUTE_MS: u64 = 60_000;
    const DAY_MS: u64 = 24 * 60 * MINUTE_MS;

    /// A clock that its only voter has set.
    fn running() -> ClusterClock {
        let mut clock = ClusterClock::anchor(at(0, START_MS), 0);
        clock.steer(0, 1, &[START_MS]);
        clock
    }

    /// Reports a UTC that is `error_ms` ahead at this minute. Returns how far the wall clock and the presumed date are
    /// ahead.
    fn report(clock: &mut ClusterClock, minute: u64, error_ms: u64) -> (u64, u64) {
        let (now_us, true_ms) = (minute * MINUTE_MS * 1_000, START_MS + minute * MINUTE_MS);
        clock.steer(now_us, 1, &[true_ms + error_ms]);
        let date = clock.date(now_us);
        (date.at.wall.0 - true_ms, date.presumed().0 - true_ms)
    }

    #[test]
    fn a_step_is_followed_after_fifteen_minutes() {
        let mut clock = running();
        assert_eq!(report(&mut clock, 1, DAY_MS), (0, DAY_MS));
        assert_eq!(clock.date(0).step.map(DateStep::accepted_at), Some(Wall(START_MS + 16 * MINUTE_MS)));
        assert_eq!(report(&mut clock, 15, DAY_MS), (0, DAY_MS));
        clock.steer(16 * MINUTE_MS * 1_000, 3, &[START_MS + DAY_MS]);
        assert!(clock.date(0).step.is_some(), "only a majority can show that the step has lasted");
        assert_eq!(report(&mut clock, 16, DAY_MS), (DAY_MS, DAY_MS));
        assert_eq!(report(&mut running(), 1, 60 * MINUTE_MS), (60 * MINUTE_MS, 60 * MINUTE_MS));
    }

    #[test]
    fn the_wait_begins_again_after_a_return_and_after_a_second_step() {
        let mut clock = running();
        report(&mut clock, 1, DAY_MS);
        assert_eq!(report(&mut clock, 10, 0), (0, 0));
        assert_eq!(report(&mut clock, 20, DAY_MS), (0, DAY_MS));
        assert_eq!(report(&mut clock, 34, 2 * DAY_MS), (0, 2 * DAY_MS));
        assert_eq!(report(&mut clock, 48, 2 * DAY_MS), (0, 2 * DAY_MS));
        assert_eq!((clock.accept(), clock.accept()), (2 * DAY_MS, 0));
        assert_eq!(report(&mut clock, 48, 2 * DAY_MS), (2 * DAY_MS, 2 * DAY_MS));
    }

    #[test]
    fn only_a_resumed_clock_contradicts_the_first_majority() {
        let mut clock = ClusterClock::anchor(at(0, START_MS), 0);
        assert_eq!(report(&mut clock.clone(), 0, 7 * DAY_MS), (7 * DAY_MS, 7 * DAY_MS), "switched off for a week");
        clock.resume(0, Wall(START_MS), Wall(START_MS + 7 * DAY_MS));
        assert_eq!(clock.date(0).presumed(), Wall(START_MS + 7 * DAY_MS));
        assert_eq!(report(&mut clock, 14, 7 * DAY_MS), (0, 7 * DAY_MS));
    }

    /// Every sequence of five events, eight minutes apart: one of five clock errors, with or without a new leader.
    #[test]
    fn only_a_step_that_has_lasted_is_followed() {
        let errors = [0, 50 * MINUTE_MS, DAY_MS, DAY_MS + 50 * MINUTE_MS, DAY_MS + 100 * MINUTE_MS];
        let mut followed = 0;
        for sequence in 0..10_usize.pow(5) {
            let (mut clock, mut reported) = (running(), vec![0, 0]);
            for event in 0..5 {
                let (choice, minute) = (sequence / 10_usize.pow(event) % 10, 8 * u64::from(event + 1));
                let (now_us, true_ms) = (minute * MINUTE_MS * 1_000, START_MS + minute * MINUTE_MS);
                let before = clock.date(now_us);
                if choice >= errors.len() {
                    clock = ClusterClock::anchor(at(0, START_MS), now_us);
                    clock.resume(now_us, before.at.wall, before.presumed());
                }
                let error_ms = errors[choice % errors.len()];
                reported.push(error_ms);
                clock.steer(now_us, 1, &[true_ms + error_ms]);
                let after = clock.date(now_us);
                assert!(after.at.wall >= before.at.wall && after.presumed().0 >= true_ms + error_ms, "{sequence}");
                if after.at.wall > before.at.wall.plus_ms(STEP_FOLLOWED_MAX_MS) {
                    // All reports of the last 16 minutes were within an hour of the one that began the wait.
                    let lasted = &reported[reported.len() - 3..];
                    assert!(lasted.iter().all(|ms| ms + 2 * STEP_FOLLOWED_MAX_MS >= error_ms), "{sequence}");
                    followed += 1;
                }
            }
        }
        assert!(followed > 0);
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
