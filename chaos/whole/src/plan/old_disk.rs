//! The part of a plan that starts a node from an older copy of its disk.

use super::{Action, Mutation, Plan};
use sim::random::Random;

/// The time for an election, and for the followers to hear of the new leader.
const SETTLE_MS: u64 = 2_500;

impl Plan {
    /// Restores one node's disk while all other nodes are up. The node may be the leader, a voter or a learner, and the
    /// leader may change meanwhile. Another voter may lag, so that it could win an election with the restored node's
    /// vote.
    pub(super) fn restore_an_old_disk(&mut self, random: &mut Random, mutation: Option<Mutation>) {
        // The first node leads. Without the survey, only its loss makes the others hold an election at once.
        let is_leader = random.chance(400) || mutation == Some(Mutation::SurveyUnanswered);
        let node = if is_leader { 0 } else { usize::try_from(random.between(1, self.founders - 1)).unwrap_or(1) };
        let copied_ms = random.between(0, 1_000);
        let ended_ms = copied_ms + random.between(1_000, 4_000);
        self.at(copied_ms, Action::Image(node));
        if random.chance(600) {
            // The lagging nodes are all but the leader, the restored node and, if that is the leader, one witness.
            let lagging = (2..self.profiles.len()).filter(|other| *other != node);
            let lagging = lagging.take(usize::from(self.voters / 2));
            let pairs: Vec<_> = lagging.map(|other| (0, other)).collect();
            self.at(copied_ms + random.between(0, 900), Action::Cut(pairs.clone()));
            self.at(ended_ms + 1, Action::Join(pairs));
        }
        self.at(ended_ms, Action::Restore(node));
        let mut started_ms = ended_ms + random.between(20, 300);
        match random.between(0, 3) {
            _ if is_leader => {}
            0 => {
                self.at(ended_ms + SETTLE_MS / 2, Action::Transfer(if node == 1 { 2 } else { 1 }));
                started_ms += SETTLE_MS;
            }
            1 => {
                self.at(started_ms, Action::Kill(0));
                self.at(started_ms + 1, Action::Start(0));
                started_ms += 100;
            }
            _ => {}
        }
        self.at(started_ms, Action::Start(node));
        self.work_ms = started_ms + 2 * SETTLE_MS;
    }
}
