//! The plan of `--date-step`: all clocks jump ahead and return, and every node restarts in between.

use super::{Action, Plan};
use crate::{
    clock::{EPOCH_MS, now_us},
    seat::Seat,
};
use machine::Wall;
use sim::random::Random;

/// The largest step is 2³¹ ms, or 24 days: far enough to end the quotas' month.
const STEP_BITS_MAX: u64 = 31;
/// The step that the date follows at once, and the errors of the clocks.
const AHEAD_MS_MAX: u64 = 6_000;

/// Checks that a node's date has not followed the step.
pub(crate) fn check_date(seat: &Seat, wall: Wall) {
    let ahead_ms = wall.0.saturating_sub(EPOCH_MS + now_us() / 1_000);
    if ahead_ms > AHEAD_MS_MAX {
        seat.cluster.record.violated(format!("the date of node {} is {ahead_ms} ms ahead", seat.id));
    }
}

impl Plan {
    /// Steps the clocks at slightly different times, replaces the leader, and restarts the whole cluster.
    pub(super) fn step_the_date(&mut self, random: &mut Random) {
        self.work_ms = self.work_ms.max(12_000);
        let largest_ms = 1 << random.between(11, STEP_BITS_MAX);
        let step_ms = random.between(largest_ms / 2, largest_ms).cast_signed();
        self.at(random.between(1_000, 2_500), Action::KillLeader);
        for node in 0..self.profiles.len() {
            self.at(random.between(1_000, 2_500), Action::Date(node, step_ms));
            self.at(random.between(10_000, 11_000), Action::Date(node, 0));
        }
        for node in 0..usize::try_from(self.founders).unwrap_or(0) {
            self.at(3_000, Action::Start(node));
            self.at(6_000, Action::Kill(node));
            self.at(random.between(6_100, 7_000), Action::Start(node));
        }
    }
}
