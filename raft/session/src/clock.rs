//! The cluster's clocks: `tick` for rates and leases, `wall` for calendar windows and expiry dates.
//!
//! `tick` never goes back and never runs faster than real time. When a new leader applies the first entry of its own
//! term, it anchors `tick` to the last tick in the log. It then adds only its own monotonic time, scaled down by the
//! assumed clock drift. A jump forward would expire allowances that nodes are still spending, and an unscaled tick on a
//! fast clock would grant more than `rate·d`.
//!
//! `wall` never goes back and never stops. It follows the UTC that the voters report, but only as far as a majority of
//! all voters confirms: see [`MajorityUtc`]. When a majority is behind it, it runs slower, and when a majority is ahead,
//! it jumps forward. One machine with a wrong date can therefore neither expire every key nor reset every quota. A jump
//! of more than 5 s is held back as a step: see [`crate::date`].

use crate::{
    DRIFT_PERCENT,
    date::{ClusterDate, DateStep, STEP_FOLLOWED_MAX_MS, STEP_UNCONFIRMED_MAX_MS, STEP_WAIT_MS},
};
use machine::{At, Tick, Wall};

/// How much slower the wall clock runs while it is ahead of UTC.
pub const SLEW_PERCENT: u64 = 10;
/// The wall clock does not jump when it is behind by at most this much, because network delay makes reports inexact.
const JUMP_MS: u64 = 20;
/// The most that the wall clock regains at once of what it lost while the voters' clocks were set back. Clocks that were
/// back for longer than a step waits were probably right.
const REGAINED_MAX_US: u64 = STEP_WAIT_MS * 1_000 * SLEW_PERCENT / 100;

/// The bounds that a majority of all voters puts on UTC. While a majority of the clocks is right, so is a time between
/// the bounds, whatever the other clocks show and whichever voters are down.
///
/// If all of three voters report, both bounds are the median. If only two do, they are those two reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MajorityUtc {
    /// The latest time that a majority of the clocks has reached.
    earliest_ms: u64,
    /// The earliest time that a majority of the clocks has not passed.
    latest_ms: u64,
}

impl MajorityUtc {
    /// `reported` has the current UTC, in milliseconds, of each voter heard from recently. `None` without a majority.
    #[must_use]
    pub fn of(voters: usize, reported: &[u64]) -> Option<Self> {
        let mut sorted = reported.to_vec();
        sorted.sort_unstable();
        Some(Self { earliest_ms: *sorted.iter().nth_back(voters / 2)?, latest_ms: *sorted.get(voters / 2)? })
    }

    /// How far a clock is ahead of the majority. `None` if the voters differ so much that they cannot tell.
    #[must_use]
    pub fn offset_ms(self, utc_ms: u64) -> Option<i64> {
        let nearest_ms = utc_ms.max(self.earliest_ms).min(self.latest_ms);
        let agrees = self.latest_ms.saturating_sub(self.earliest_ms) <= STEP_FOLLOWED_MAX_MS;
        i64::try_from(i128::from(utc_ms) - i128::from(nearest_ms)).ok().filter(|_| agrees)
    }
}

/// The cluster's clocks, as the leader keeps them. Created again in each term.
#[derive(Clone, Debug)]
pub struct ClusterClock {
    drift_percent: u64,
    /// The tick at the anchor, in microseconds.
    tick_us: u64,
    /// Local time at the anchor.
    anchored_us: u64,
    /// The wall clock when it was last steered, in microseconds so that slewing loses no precision.
    wall_us: u64,
    /// Local time when the wall clock was last steered.
    steered_us: u64,
    /// How far the wall clock was then ahead of a majority. It slews by no more, even if the leader is paused.
    excess_us: u64,
    /// How far the wall clock may be behind although no clock steps forward: it has slewed towards clocks that were set
    /// back. It regains this much at once. `None` until the clock is [continuous](ClusterDate::is_continuous).
    lag_us: Option<u64>,
    /// Whether the wall clock continues the last write before all voters were down, and has not agreed with them since.
    is_starting: bool,
    /// Whether the log had no date yet.
    is_new: bool,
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

impl HeldStep {
    const fn step(self) -> DateStep {
        DateStep { ahead_ms: self.ahead_ms, ..self.first }
    }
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
            anchored_us: now_us,
            wall_us: last.wall.0.saturating_mul(1_000),
            steered_us: now_us,
            excess_us: 0,
            lag_us: None,
            is_starting: true,
            is_new: last.wall.0 == 0,
            held: None,
        }
    }

    /// Continues an earlier leader's wall clock, which shows `wall` now. Without this, the distance to the first
    /// majority counts as downtime. A step to `presumed` begins its wait again.
    pub fn resume(&mut self, now_us: u64, wall: Wall, presumed: Wall, is_downtime: bool) {
        self.jump(wall.0.saturating_sub(self.now(now_us).wall.0));
        (self.lag_us, self.is_starting) = (Some(0), is_downtime);
        self.hold(now_us, presumed.0.saturating_sub(self.now(now_us).wall.0));
    }

    /// The current cluster time, with the pending step.
    #[must_use]
    pub fn date(&self, now_us: u64) -> ClusterDate {
        ClusterDate { at: self.now(now_us), step: self.held.map(HeldStep::step), is_continuous: self.lag_us.is_some() }
    }

    /// Follows the pending step without further waiting, and returns its size; 0 if there is none.
    pub fn accept(&mut self) -> u64 {
        let ahead_ms = self.held.take().map_or(0, |held| held.ahead_ms);
        self.jump(ahead_ms);
        self.is_starting &= ahead_ms == 0;
        ahead_ms
    }

    /// The current cluster time.
    #[must_use]
    pub fn now(&self, now_us: u64) -> At {
        let elapsed_us = u128::from(now_us.saturating_sub(self.anchored_us));
        let scaled_us = u64::try_from(elapsed_us * u128::from(100 - self.drift_percent) / 100).unwrap_or(u64::MAX);
        At { tick: Tick(self.tick_us.saturating_add(scaled_us)), wall: Wall(self.wall_us_at(now_us) / 1_000) }
    }

    /// Steers the wall clock towards the voters' UTC. `reported` has the current UTC, in milliseconds, of each voter
    /// heard from recently. Without a majority the clock runs on at normal speed.
    pub fn steer(&mut self, now_us: u64, voters: usize, reported: &[u64]) {
        let slewed_us = self.slewed_us(now_us);
        (self.wall_us, self.steered_us, self.excess_us) = (self.wall_us_at(now_us), now_us.max(self.steered_us), 0);
        let Some(utc) = MajorityUtc::of(voters, reported) else { return };
        let lag_us = self.lag_us.unwrap_or(0).saturating_add(slewed_us);
        let ahead_ms = utc.earliest_ms.saturating_sub(self.wall_us / 1_000);
        let followed_max_ms = match self.is_starting {
            true if self.is_new => u64::MAX,
            true => STEP_UNCONFIRMED_MAX_MS,
            false => STEP_FOLLOWED_MAX_MS,
        };
        let is_regained = ahead_ms.saturating_sub(lag_us / 1_000) <= followed_max_ms;
        self.hold(now_us, if is_regained { 0 } else { ahead_ms });
        // INVARIANT: the wall clock follows a step only after it has lasted (`only_a_step_that_has_lasted_is_followed`,
        // `excursions_of_all_clocks_leave_no_trace`).
        let has_lasted = |held: &HeldStep| now_us.saturating_sub(held.since_us) / 1_000 >= STEP_WAIT_MS;
        match self.held {
            Some(held) if has_lasted(&held) && held.step().accepted_at().is_some() => {
                self.accept();
            }
            None if ahead_ms > JUMP_MS => self.jump(ahead_ms),
            _ => {}
        }

        let wall_ms = self.wall_us / 1_000;
        self.excess_us = wall_ms.saturating_sub(utc.latest_ms).saturating_mul(1_000);
        let is_set_back = self.excess_us > STEP_FOLLOWED_MAX_MS * 1_000;
        let behind_us = utc.latest_ms.saturating_sub(wall_ms).saturating_mul(1_000);
        self.lag_us = Some(lag_us.min(if is_set_back { REGAINED_MAX_US } else { behind_us }));
        self.is_starting &=
            [utc.earliest_ms, utc.latest_ms].iter().any(|ms| ms.abs_diff(wall_ms) > STEP_FOLLOWED_MAX_MS);
    }

    /// Begins, continues or ends the wait, given how far the voters are ahead.
    fn hold(&mut self, now_us: u64, ahead_ms: u64) {
        // The step is measured against this machine's monotonic clock, so its size drifts.
        let is_same = |held: &HeldStep| {
            let drift_ms = now_us.saturating_sub(held.since_us) / 1_000 * DRIFT_PERCENT / 100;
            held.first.ahead_ms.abs_diff(ahead_ms) <= STEP_FOLLOWED_MAX_MS + drift_ms
        };
        self.held = match self.held {
            _ if ahead_ms <= STEP_FOLLOWED_MAX_MS => None,
            Some(held) if is_same(&held) => Some(HeldStep { ahead_ms, ..held }),
            _ => Some(HeldStep {
                first: DateStep { ahead_ms, since: self.now(now_us).wall, is_downtime: self.is_starting },
                since_us: now_us,
                ahead_ms,
            }),
        };
    }

    /// Shifts the wall clock by a difference, because it may have been steered some time ago.
    const fn jump(&mut self, by_ms: u64) {
        self.wall_us = self.wall_us.saturating_add(by_ms.saturating_mul(1_000));
    }

    fn wall_us_at(&self, now_us: u64) -> u64 {
        self.wall_us.saturating_add(now_us.saturating_sub(self.steered_us) - self.slewed_us(now_us))
    }

    /// What the wall clock has lost since it was last steered.
    fn slewed_us(&self, now_us: u64) -> u64 {
        (now_us.saturating_sub(self.steered_us) / (100 / SLEW_PERCENT)).min(self.excess_us)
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
    fn two_of_three_voters_tell_which_clock_is_wrong_only_if_they_agree() {
        let offset = |reported: &[u64], utc_ms| MajorityUtc::of(3, reported)?.offset_ms(utc_ms);
        assert_eq!([1_000, 90_000].map(|utc_ms| offset(&[1_000, 90_000, 90_010], utc_ms)), [Some(-89_000), Some(0)]);
        assert_eq!([1_000, 90_000].map(|utc_ms| offset(&[1_000, 90_000], utc_ms)), [None, None]);
        assert_eq!([offset(&[90_000, 90_010], 99_010), offset(&[90_000], 90_000)], [Some(9_000), None]);
    }

    #[test]
    fn a_jump_lands_on_the_median_however_old_the_anchor_is() {
        let mut clock = ClusterClock::anchor(at(0, 1_000_000), 0);
        clock.steer(900_000, 3, &[2_000_000, 2_000_000]);
        assert_eq!(clock.now(900_000).wall, Wall(2_000_000));
    }

    const START_MS: u64 = 1_800_000_000_000;
    const MINUTE_MS: u64 = 60_000;
    const HOUR_MS: u64 = 60 * MINUTE_MS;
    const DAY_MS: u64 = 24 * HOUR_MS;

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
    fn a_larger_step_of_a_running_cluster_waits_for_an_admin() {
        let (mut clock, step_ms) = (running(), HOUR_MS + 1);
        assert_eq!([1, 16, 9_999].map(|minute| report(&mut clock, minute, step_ms)), [(0, step_ms); 3]);
        assert_eq!(clock.date(0).step.map(DateStep::accepted_at), Some(None));
        assert_eq!(clock.accept(), step_ms);
    }

    #[test]
    fn a_step_of_an_hour_is_followed_after_fifteen_minutes() {
        let mut clock = running();
        assert_eq!(report(&mut clock, 1, HOUR_MS), (0, HOUR_MS));
        assert_eq!(clock.date(0).step.and_then(DateStep::accepted_at), Some(Wall(START_MS + 16 * MINUTE_MS)));
        assert_eq!(report(&mut clock, 15, HOUR_MS), (0, HOUR_MS));
        clock.steer(16 * MINUTE_MS * 1_000, 3, &[START_MS + HOUR_MS]);
        assert!(clock.date(0).step.is_some(), "only a majority can show that the step has lasted");
        assert_eq!(report(&mut clock, 16, HOUR_MS), (HOUR_MS, HOUR_MS));
        assert_eq!([5_000, 5_001].map(|error_ms| report(&mut running(), 1, error_ms)), [(5_000, 5_000), (0, 5_001)]);
    }

    #[test]
    fn a_paused_leader_slews_only_as_far_as_it_was_ahead() {
        let mut clock = running();
        clock.steer(0, 1, &[START_MS - 30]);
        assert_eq!(clock.now(60_000_000).wall, Wall(START_MS + MINUTE_MS - 30));
    }

    #[test]
    fn a_slow_clock_in_the_first_majority_leaves_no_step_pending() {
        let mut clock = ClusterClock::anchor(at(0, START_MS - 61 * MINUTE_MS), 0);
        clock.steer(0, 3, &[START_MS - 60 * MINUTE_MS, START_MS]);
        clock.steer(0, 3, &[START_MS - 60 * MINUTE_MS, START_MS, START_MS]);
        assert_eq!((clock.now(0).wall, clock.date(0).step), (Wall(START_MS), None));
        assert_eq!(report(&mut clock, 1, MINUTE_MS), (0, MINUTE_MS));
    }

    #[test]
    fn the_wait_begins_again_after_a_return_and_after_a_second_step() {
        let mut clock = running();
        report(&mut clock, 1, MINUTE_MS);
        assert_eq!(report(&mut clock, 10, 0), (0, 0));
        assert_eq!(report(&mut clock, 20, MINUTE_MS), (0, MINUTE_MS));
        assert_eq!(report(&mut clock, 34, HOUR_MS), (0, HOUR_MS));
        assert_eq!(report(&mut clock, 48, HOUR_MS), (0, HOUR_MS));
        assert_eq!((clock.accept(), clock.accept()), (HOUR_MS, 0));
        assert_eq!(report(&mut clock, 48, HOUR_MS), (HOUR_MS, HOUR_MS));
    }

    #[test]
    fn downtime_of_more_than_an_hour_is_followed_after_fifteen_steady_minutes() {
        let started = || ClusterClock::anchor(at(0, START_MS), 0);
        assert_eq!(
            report(&mut ClusterClock::anchor(At::default(), 0), 0, 0),
            (0, 0),
            "a new cluster has no date to keep"
        );
        assert_eq!(report(&mut started(), 0, HOUR_MS), (HOUR_MS, HOUR_MS));
        let (mut clock, week_ms) = (started(), 7 * DAY_MS);
        assert_eq!([0, 14].map(|minute| report(&mut clock, minute, week_ms)), [(0, week_ms); 2]);
        assert_eq!(report(&mut clock.clone(), 14, MINUTE_MS), (MINUTE_MS, MINUTE_MS), "the clock was corrected");
        assert_eq!(report(&mut clock, 15, week_ms), (week_ms, week_ms));
        assert_eq!([16, 99].map(|minute| report(&mut clock, minute, 2 * week_ms)), [(week_ms, 2 * week_ms); 2]);
    }

    #[test]
    fn downtime_needs_no_admin_if_the_clocks_started_behind_or_the_leader_changed() {
        let mut behind = ClusterClock::anchor(at(0, START_MS), 0);
        behind.steer(0, 1, &[0]);
        let mut resumed = [true, false].map(|is_downtime| {
            let mut clock = ClusterClock::anchor(at(0, START_MS), 0);
            clock.resume(0, Wall(START_MS), Wall(START_MS + DAY_MS), is_downtime);
            clock
        });
        let [downtime, running] = &mut resumed;
        let followed = [&mut behind, downtime, running].map(|clock| [0, 15].map(|it| report(clock, it, DAY_MS).0));
        assert_eq!(followed, [[0, DAY_MS], [0, DAY_MS], [0, 0]]);
    }

    /// Every sequence of five events, eight minutes apart: one of five clock errors, with or without a new leader.
    #[test]
    fn only_a_step_that_has_lasted_is_followed() {
        let errors = [0, 25 * MINUTE_MS, 50 * MINUTE_MS, 100 * MINUTE_MS, DAY_MS];
        let mut followed = 0;
        for sequence in 0..10_usize.pow(5) {
            let (mut clock, mut reported) = (running(), vec![0, 0]);
            for event in 0..5 {
                let (choice, minute) = (sequence / 10_usize.pow(event) % 10, 8 * u64::from(event + 1));
                let (now_us, true_ms) = (minute * MINUTE_MS * 1_000, START_MS + minute * MINUTE_MS);
                let before = clock.date(now_us);
                if choice >= errors.len() {
                    clock = ClusterClock::anchor(at(0, START_MS), now_us);
                    clock.resume(now_us, before.at.wall, before.presumed(), false);
                }
                let error_ms = errors[choice % errors.len()];
                reported.push(error_ms);
                clock.steer(now_us, 1, &[true_ms + error_ms]);
                let after = clock.date(now_us);
                assert!(after.at.wall >= before.at.wall && after.presumed().0 >= true_ms + error_ms, "{sequence}");
                if after.at.wall > before.at.wall.plus_ms(STEP_FOLLOWED_MAX_MS + REGAINED_MAX_US / 1_000) {
                    let lasted = &reported[reported.len() - 3..];
                    assert!(lasted.iter().all(|ms| *ms == error_ms), "{sequence}");
                    assert!(after.at.wall <= before.at.wall.plus_ms(HOUR_MS), "{sequence}");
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
