//! The plan of `--date-step`: all clocks jump ahead and return, and every node restarts in between.

use super::{Action, Plan};
use sim::random::Random;

/// Far enough to end the quotas' month.
const STEP_MS: i64 = 20 * 24 * 60 * 60 * 1_000;

impl Plan {
    /// Steps the clocks at slightly different times, replaces the leader, and restarts the whole cluster.
    pub(super) fn step_the_date(&mut self, random: &mut Random) {
        self.work_ms = self.work_ms.max(12_000);
        self.at(random.between(1_000, 2_500), Action::KillLeader);
        for node in 0..self.profiles.len() {
            self.at(random.between(1_000, 2_500), Action::Date(node, STEP_MS));
            self.at(random.between(10_000, 11_000), Action::Date(node, 0));
        }
        for node in 0..usize::try_from(self.founders).unwrap_or(0) {
            self.at(3_000, Action::Start(node));
            self.at(6_000, Action::Kill(node));
            self.at(random.between(6_100, 7_000), Action::Start(node));
        }
    }
}
