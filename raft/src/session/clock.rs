//! The cluster's time on a follower. The leader's own clocks are [`::session::clock`].

use ::session::{clock::SLEW_PERCENT, date::ClusterDate};
use machine::{At, Tick};

/// A follower's estimate of the cluster's time: the leader's last value plus the local time elapsed since.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct FollowerClock {
    date: ClusterDate,
    heard_us: u64,
    /// How far the wall clock was ahead of the leader's. It slews by this much, or it would stay ahead of a leader that
    /// has slewed.
    excess_ms: u64,
}

impl FollowerClock {
    /// Records a time just received from the leader. Time never goes back, even under a new leader.
    pub(crate) fn hear(&mut self, date: ClusterDate, now_us: u64) {
        let before = self.date(now_us);
        // A new leader that has not heard a majority yet knows nothing about a step.
        let (date, excess_ms) = if before.is_continuous && !date.is_continuous {
            (before.at_least(date.at), 0)
        } else {
            (date.at_least(before.at), before.at.wall.0.saturating_sub(date.at.wall.0))
        };
        *self = Self { date, heard_us: now_us, excess_ms };
    }

    /// Records the time of an applied entry. A node that reports an entry as enforced then has its date.
    pub(crate) fn applied(&mut self, at: At, now_us: u64) {
        let date = self.date(now_us);
        if self.is_heard() && at.wall > date.at.wall {
            *self = Self { date: date.at_least(At { wall: at.wall, ..date.at }), heard_us: now_us, excess_ms: 0 };
        }
    }

    /// Whether a time was ever received from a leader.
    pub(crate) fn is_heard(&self) -> bool {
        self.date.at != At::default()
    }

    /// The current estimate; zero if no time was ever received.
    pub(crate) fn date(&self, now_us: u64) -> ClusterDate {
        if !self.is_heard() {
            return self.date;
        }
        let passed_us = now_us.saturating_sub(self.heard_us);
        let slowed_us = passed_us / 100 * (100 - ::session::DRIFT_PERCENT);
        let passed_ms = passed_us / 1000;
        let slewed_ms = (passed_ms * SLEW_PERCENT / 100).min(self.excess_ms);
        let At { tick, wall } = self.date.at;
        ClusterDate {
            at: At { tick: Tick(tick.0.saturating_add(slowed_us)), wall: wall.plus_ms(passed_ms - slewed_ms) },
            ..self.date
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ::session::date::DateStep;
    use machine::Wall;

    fn at(tick: u64, wall: u64) -> At {
        At { tick: Tick(tick), wall: Wall(wall) }
    }

    fn date(tick: u64, wall: u64) -> ClusterDate {
        ClusterDate { at: at(tick, wall), step: None, is_continuous: true }
    }

    #[test]
    fn a_step_lasts_until_a_leader_withdraws_it_or_an_entry_has_its_date() {
        const DAY_MS: u64 = 86_400_000;
        let mut time = FollowerClock::default();
        time.hear(
            ClusterDate {
                step: Some(DateStep { ahead_ms: DAY_MS, since: Wall(9), is_downtime: false }),
                ..date(1, 50)
            },
            0,
        );
        time.hear(ClusterDate { is_continuous: false, ..date(1, 10) }, 0);
        time.applied(at(1, 60), 0);
        assert_eq!((time.date(0).at.wall, time.date(0).presumed()), (Wall(60), Wall(50 + DAY_MS)));
        let mut withdrawn = time;
        withdrawn.hear(date(1, 70), 0);
        assert_eq!(withdrawn.date(0), date(1, 70));
        time.applied(at(1, 40 + DAY_MS), 0);
        assert_eq!(time.date(0), date(1, 40 + DAY_MS));
    }

    #[test]
    fn a_follower_slews_with_its_leader() {
        let mut time = FollowerClock::default();
        // The leader loses 4 s in 40 s, and then runs at normal speed.
        let leader_ms = |ms: u64| 50_000 + ms - (ms / 10).min(4_000);
        for ms in (0..=41_000).step_by(200) {
            time.hear(date(1, leader_ms(ms)), ms * 1_000);
            assert!(time.date(ms * 1_000).at.wall.0 - leader_ms(ms) <= 20, "after {ms} ms");
        }
        assert_eq!(time.date(99_000_000).at.wall, Wall(leader_ms(99_000)));
    }

    #[test]
    fn a_follower_extrapolates_the_leaders_time_and_never_goes_back() {
        let mut time = FollowerClock::default();
        assert!(!time.is_heard());
        assert_eq!(time.date(9_000_000).at, At::default());
        time.hear(date(1_000, 50_000), 1_000_000);
        assert_eq!(time.date(3_000_000).at, at(1_981_000, 52_000));
        time.hear(date(900, 40_000), 3_000_000);
        assert_eq!(time.date(3_000_000).at, at(1_981_000, 52_000), "an older leader's word turns nothing back");
    }
}
