//! The part of a plan that lets disks run low, so that a leader hands over.

use super::{Action, Plan};
use sim::random::Random;

/// A leader checks its disk every 2 s, and needs an election to hand over.
const HANDOVER_MS: u64 = 4_000;

impl Plan {
    /// Lets the voters' disks run low, starting with the leader's. While a voter has room, such a voter must come to
    /// lead. When none has, the leader must stay.
    pub(super) fn fill_the_voters_disks(&mut self, random: &mut Random) {
        let last = usize::try_from(random.between(1, u64::from(self.voters) - 1)).unwrap_or(1);
        let mut at_ms = random.between(0, 2_000);
        for node in (0..usize::from(self.voters)).filter(|node| *node != last) {
            at_ms += random.between(0, 2_000);
            self.at(at_ms, Action::LowDisk(node, true));
        }
        at_ms += HANDOVER_MS;
        self.at(at_ms, Action::LowDisk(last, true));
        for later_ms in (0..=HANDOVER_MS).step_by(250) {
            self.at(at_ms + later_ms, Action::ExpectLeader(last));
        }
        self.work_ms = at_ms + HANDOVER_MS + 100;
    }

    /// Lets some disks run low for a while, during the other faults.
    pub(super) fn fill_some_disks(&mut self, random: &mut Random) {
        for node in 0..usize::from(self.voters) {
            if node == 0 || random.chance(500) {
                let at_ms = random.between(0, self.work_ms / 2);
                self.at(at_ms, Action::LowDisk(node, true));
                self.at(at_ms + random.between(1_000, 2 * HANDOVER_MS), Action::LowDisk(node, false));
            }
        }
    }
}
