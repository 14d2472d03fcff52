//! The part of a plan that removes several voters at once, so that those who stay cannot elect a leader alone.

use super::{Action, Plan};
use machine::member::MemberStanding;
use sim::random::Random;

/// The time for a few elections and changes of voters.
const CHANGE_MS: u64 = 8_000;

impl Plan {
    /// Removes a majority of the voters, and one of them just as it becomes the leader, when it has no heir yet. The
    /// others have slow disks, so they accept entries that the remaining voters already refuse, and get longer logs. In
    /// some runs the leader also restarts. Writes must resume.
    pub(super) fn remove_a_majority(&mut self, random: &mut Random) {
        let voters = usize::from(self.voters);
        let at_ms = random.between(1_000, 2_000);
        let staying = (0..voters).filter(|voter| !(1..=voters / 2 + 1).contains(voter));
        let to_successor: Vec<_> = staying.map(|voter| (voter, 1)).collect();
        self.at(at_ms, Action::Transfer(1));
        self.at(at_ms + random.between(3, 10), Action::Latency(to_successor.clone(), 300));
        self.at(at_ms + 10, Action::Stand(1, MemberStanding::Leaving));
        self.at(at_ms + 100, Action::Latency(to_successor, self.latency_ms));
        for follower in 2..=voters / 2 + 1 {
            self.at(at_ms + 10, Action::Disk(follower, random.between(100_000, 800_000)));
            self.at(at_ms + random.between(0, 10), Action::Stand(follower, MemberStanding::Leaving));
            self.at(at_ms + 2_000, Action::Disk(follower, self.disk_us));
        }
        if random.chance(300) {
            self.at(at_ms + random.between(0, 300), Action::KillLeader);
            (0..voters).for_each(|voter| self.at(at_ms + 1_000, Action::Start(voter)));
        }
        self.at(at_ms + CHANGE_MS, Action::ExpectWriteWithin(CHANGE_MS / 2));
        self.work_ms = at_ms + CHANGE_MS + 100;
    }
}
