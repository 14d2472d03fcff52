//! The part of a plan in which two voters die, one voter timeout apart, and a spare keeps the majority.

use super::{Action, Plan};
use machine::spare::VOTER_TIMEOUT_MS_MIN;
use sim::random::Random;

/// The time for an election and a change of voters.
const CHANGE_MS: u64 = 5_000;

impl Plan {
    /// Kills a voter. Around the moment at which its vote moves, the spare or the leader may die and return. Then so
    /// many further voters die that only the spare's vote makes a majority, which must keep accepting writes.
    pub(super) fn lose_voters_one_timeout_apart(&mut self, random: &mut Random) {
        let voters = usize::from(self.voters);
        let first = usize::try_from(random.between(0, u64::from(self.voters) - 1)).unwrap_or(0);
        self.at(0, Action::ShortenVoterTimeout);
        let mut at_ms = random.between(1_000, 3_000);
        self.at(at_ms, Action::Kill(first));
        at_ms += VOTER_TIMEOUT_MS_MIN;
        if let Some(Some(fault)) = random.pick(&[None, Some(Action::Kill(voters)), Some(Action::KillLeader)]) {
            // The silence counts from the last report, or from the election of the next leader.
            at_ms = at_ms - 250 + random.between(0, if first == 0 { 1_500 } else { 400 });
            self.at(at_ms, fault.clone());
            at_ms += random.between(100, 4_000);
            for node in (0..=voters).filter(|node| *node != first) {
                self.at(at_ms, Action::Start(node));
            }
            // If the vote has not moved yet, the wait starts again.
            at_ms += VOTER_TIMEOUT_MS_MIN;
        }
        at_ms += CHANGE_MS;
        for later in 1..=voters / 2 {
            self.at(at_ms, Action::Kill((first + later) % voters));
        }
        at_ms += 2 * CHANGE_MS;
        self.at(at_ms, Action::ExpectWriteWithin(CHANGE_MS));
        self.work_ms = at_ms + 100;
    }
}
