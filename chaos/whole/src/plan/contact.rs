//! Faults that decide who can open a connection to a node: firewalls, addresses and crash loops.

use super::{Action, Plan};
use crate::address::{Firewall, Move};
use sim::random::Random;

impl Plan {
    /// Adds up to three such faults to the others. Some outlast the work.
    pub(super) fn disturb_contact(&mut self, random: &mut Random) {
        for _ in 0..random.between(0, 3) {
            let (node, at_ms) = (self.any_founder(random), random.between(0, self.work_ms));
            let (fault, repair) = self.contact_fault(random, node);
            self.at(at_ms, fault);
            self.at(at_ms + random.between(1_000, 8_000), repair);
        }
    }

    /// A further fault of a node outside the majority that must serve.
    pub(crate) fn lasting_fault(&self, random: &mut Random, node: usize) -> Action {
        match random.between(0, 9) {
            0..2 => Action::Kill(node),
            2..4 => Action::Cut(
                (0..self.profiles.len())
                    .filter(|other| *other != node && random.chance(600))
                    .map(|other| (node, other))
                    .collect(),
            ),
            _ => match self.contact_fault(random, node).0 {
                // The other node may belong to the majority.
                Action::Move(_, Move::Exchange(_), _) => Action::CrashLoop(node, true),
                fault => fault,
            },
        }
    }

    /// A fault, and its repair.
    fn contact_fault(&self, random: &mut Random, node: usize) -> (Action, Action) {
        let other = self.any_founder(random);
        match random.between(0, 9) {
            0..3 => {
                let only = (other != node && random.chance(300)).then_some(other as u64 + 1);
                let rule = Firewall { is_silent: random.chance(500), spares_open: random.chance(250), only };
                (Action::Firewall(node, Some(rule)), Action::Firewall(node, None))
            }
            3..7 => {
                let kind =
                    *random.pick(&[Move::New, Move::Mistyped, Move::Lost, Move::Exchange(other)]).unwrap_or(&Move::New);
                (Action::Move(node, kind, random.between(50, 3_000)), Action::Readdress(node))
            }
            _ => (Action::CrashLoop(node, true), Action::CrashLoop(node, false)),
        }
    }

    fn any_founder(&self, random: &mut Random) -> usize {
        usize::try_from(random.between(0, self.founders.min(self.eligible) - 1)).unwrap_or(0)
    }
}
