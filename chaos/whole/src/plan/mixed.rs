//! The part of a plan that gives the nodes different timings, and changes them.

use super::{Action, Mutation, Plan};
use machine::member::MemberStanding;
use raft::Profile;
use sim::random::Random;
use storage::fs::Loss;

/// The time for a restarted node to catch up, or for a leader to grant its first leases.
const SETTLE_MS: u64 = 1_500;

impl Plan {
    /// Chooses a timing for each node, and another at some of the restarts that are planned.
    pub(super) fn mix_timings(&mut self, random: &mut Random, mutation: Option<Mutation>) {
        // These bugs show only if a `wan` leader has `lan` successors, and other faults only delay that.
        if let Some(mutation @ (Mutation::LeaseLengthHidden | Mutation::LeaseLengthForgotten)) = mutation {
            (self.actions, self.work_ms) = (Vec::new(), 0);
            let restarts_per_mille = if mutation == Mutation::LeaseLengthForgotten { 1_000 } else { 0 };
            return self.isolate_a_retimed_leader(random, Profile::Wan, restarts_per_mille, 7_000);
        }
        let wan_per_mille = *random.pick(&[0, 300, 700, 1_000]).unwrap_or(&300);
        self.profiles.iter_mut().for_each(|profile| *profile = either(random, wan_per_mille));
        if !self.shape.is_hostile() {
            return;
        }
        for (at_ms, action) in self.actions.clone() {
            if let Action::Start(node) = action
                && random.chance(500)
            {
                self.at(at_ms.saturating_sub(1), Action::Retime(node, either(random, 500)));
            }
        }
        let (profile, for_ms) = (either(random, 750), random.between(10_000, 24_000));
        let restarts_per_mille = *random.pick(&[0, 500, 1_000]).unwrap_or(&500);
        self.isolate_a_retimed_leader(random, profile, restarts_per_mille, for_ms);
    }

    /// Makes a node lead with one timing, and partitions it. The others may then restart with the other timing,
    /// elect twice, or change their voters.
    fn isolate_a_retimed_leader(
        &mut self,
        random: &mut Random,
        profile: Profile,
        restarts_per_mille: u64,
        for_ms: u64,
    ) {
        let node = usize::try_from(random.between(0, 2)).unwrap_or(0);
        let mut at_ms = random.between(self.work_ms / 2, self.work_ms + 3_000);
        self.at(at_ms, Action::Retime(node, profile));
        self.at(at_ms, Action::Stop(node));
        for _ in 0..2 {
            at_ms += SETTLE_MS;
            self.at(at_ms, Action::Transfer(node));
        }
        at_ms += SETTLE_MS;
        let others: Vec<usize> = (0..self.profiles.len()).filter(|other| *other != node).collect();
        let pairs: Vec<_> = others.iter().map(|other| (node, *other)).collect();
        let until_ms = at_ms + for_ms;
        self.at(at_ms, Action::Cut(pairs.clone()));
        self.at(until_ms, Action::Join(pairs));
        for other in others.iter().copied().take(usize::try_from(self.eligible).unwrap_or(usize::MAX)) {
            let later_ms = at_ms + random.between(0, 1_000);
            if random.chance(restarts_per_mille) {
                self.at(
                    later_ms,
                    Action::Retime(other, if profile == Profile::Wan { Profile::Lan } else { Profile::Wan }),
                );
                self.at(later_ms, Action::Power(other, Loss::All));
                self.at(later_ms + 100, Action::Start(other));
            }
            if random.chance(400) {
                self.at(later_ms + 2 * SETTLE_MS, Action::Transfer(other));
            }
        }
        if random.chance(300) {
            self.at(at_ms + 2 * SETTLE_MS, Action::Stand(node, MemberStanding::Learner));
            self.at(until_ms, Action::Stand(node, MemberStanding::Eligible));
        }
        self.work_ms = self.work_ms.max(until_ms + 1_000);
    }
}

fn either(random: &mut Random, wan_per_mille: u64) -> Profile {
    if random.chance(wan_per_mille) { Profile::Wan } else { Profile::Lan }
}
