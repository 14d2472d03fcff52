//! Scenarios in which all nodes spend every last token, so that a single excess token is detected.

use super::{
    node::Packet,
    scenario::Scenario,
    sharing::{Move, SUBJECTS},
    worker::Request,
    world::{Event, FIRST_SUBJECT, SECOND_US, World},
};
use machine::{limit::Rule, member::NodeId};

/// The delay of one node's requests or replies. It stays within the node's reply timeout.
const LATE_US: std::ops::Range<u64> = 1_200_000..1_800_000;

/// A step of one of these scenarios.
#[derive(Clone, Copy, Debug)]
pub(super) enum Account {
    /// Starts with an unused bucket.
    Open { bucket: usize },
    /// Nodes hold shares and spend them. The victim asks for more, or for its first share, and the reply is late.
    Late { bucket: usize, victim: NodeId },
    /// Waits for the late reply.
    Arrives { bucket: usize, victim: NodeId, not_before_us: u64, patience_us: u64 },
    /// The victim's workers take its whole share and pause, for requests that another limit will reject.
    Halt { bucket: usize, victim: NodeId },
    /// A node repeatedly takes almost all unallocated tokens, never asking for more than are available.
    Drain { bucket: usize, node: NodeId, until_us: u64 },
    /// A node spends exactly the tokens in its share.
    SpendShare { bucket: usize, node: NodeId },
    /// All nodes request the full burst at once.
    Burst { bucket: usize, until_us: u64 },
    /// Continues with the next bucket.
    Close { bucket: usize },
}

impl World {
    pub(super) fn account(&mut self, next: Account) {
        let later = |world: &mut Self, delay_us, next| world.schedule(delay_us, Event::Share(Move::Account(next)));
        match next {
            Account::Open { bucket } => {
                let all = self.all();
                let victim = self.random.pick(&all).copied().unwrap_or(1);
                // In about half of the late-share runs, the victim holds no share yet.
                let is_first = self.scenario == Scenario::LateShares && self.random.chance(600);
                for node in all.into_iter().filter(|node| !is_first || *node != victim) {
                    self.request(node, &[bucket]);
                }
                match self.scenario {
                    Scenario::FastClocks => {
                        let until_us = self.heals_us - SECOND_US / 2;
                        self.schedule(SECOND_US / 5, Event::Share(Move::Sip { bucket, until_us }));
                    }
                    Scenario::UndoneRequests => later(self, 2 * SECOND_US, Account::Halt { bucket, victim }),
                    _ => later(self, SECOND_US / 5, Account::Late { bucket, victim }),
                }
            }
            Account::Late { bucket, victim } => {
                let others: Vec<NodeId> = self.all().into_iter().filter(|node| *node != victim).collect();
                let mut not_before_us = self.real_us;
                if self.held_share(victim, bucket).is_none() && self.random.chance(500) {
                    // The other nodes cause a recall of the share while it is in flight.
                    self.slow = Some(victim);
                    self.request(victim, &[bucket]);
                    let until_us = self.real_us + 10_000;
                    later(self, 5_000, Account::Burst { bucket, until_us });
                    not_before_us += LATE_US.end + self.full_us();
                } else {
                    // Spend everything, including the refill while the request is in flight.
                    self.late_requests = Some(victim);
                    let until_us = self.real_us + LATE_US.end;
                    let node = others.first().copied().unwrap_or(victim);
                    later(self, 1, Account::Drain { bucket, node, until_us });
                    later(self, 8_000, Account::SpendShare { bucket, node: victim });
                    self.schedule(10, Event::Share(Move::Sip { bucket, until_us }));
                }
                let patience_us = self.real_us + 3 * SECOND_US;
                later(self, 10_000, Account::Arrives { bucket, victim, not_before_us, patience_us });
            }
            Account::Arrives { bucket, victim, not_before_us, patience_us } => {
                let is_asking = self.nodes.get(&victim).is_some_and(|node| node.is_asking());
                let is_over = self.real_us > patience_us.max(not_before_us);
                if (is_asking || self.real_us < not_before_us) && !is_over {
                    return later(self, 500, next);
                }
                (self.slow, self.late_requests) = (None, None);
                later(self, 1, Account::Burst { bucket, until_us: self.real_us + 100_000 });
                later(self, SECOND_US / 2, Account::Close { bucket });
            }
            Account::Halt { bucket, victim } => {
                let narrow = 1;
                self.burst_everywhere(narrow);
                let halts_us = self.full_us() + 10_000;
                let level = self.held_share(victim, bucket).map_or(0, |share| share.level);
                (0..level).for_each(|_| self.request_that_halts(victim, &[bucket, narrow], halts_us));
                // By then the refill has replaced the tokens that the paused requests hold.
                later(self, halts_us - 10, Account::SpendShare { bucket, node: victim });
                later(self, halts_us + 10, Account::SpendShare { bucket, node: victim });
                later(self, halts_us + 20, Account::Burst { bucket, until_us: self.real_us + halts_us + 50_000 });
                later(self, halts_us + SECOND_US / 2, Account::Close { bucket });
            }
            Account::SpendShare { bucket, node } => {
                self.spend_share(node, bucket);
                if self.scenario == Scenario::LateShares {
                    // One more request, which forces the node to ask the leader.
                    self.request(node, &[bucket]);
                }
            }
            Account::Drain { bucket, node, until_us } => {
                let left = self.left_of(bucket).saturating_sub(2);
                (0..left).for_each(|_| self.request_with(node, &[bucket], true));
                if self.real_us < until_us {
                    later(self, 12_000, next);
                }
            }
            Account::Burst { bucket, until_us } => {
                self.burst_everywhere(bucket);
                if self.real_us + 3_000 < until_us {
                    later(self, 3_000, next);
                }
            }
            Account::Close { bucket } => {
                (self.slow, self.late_requests) = (None, None);
                if bucket + 1 < FIRST_SUBJECT + SUBJECTS {
                    later(self, 1, Account::Open { bucket: bucket + 1 });
                }
            }
        }
    }

    fn spend_share(&mut self, node: NodeId, bucket: usize) {
        let level = self.held_share(node, bucket).map_or(0, |share| share.level);
        (0..level).for_each(|_| self.request_with(node, &[bucket], true));
    }

    /// A bucket's unallocated tokens, according to the leader.
    fn left_of(&self, bucket: usize) -> u64 {
        let leader = self.nodes.values().find(|node| node.is_ready_leader());
        leader.zip(self.buckets.get(bucket)).map_or(0, |(leader, id)| leader.available(id, self.real_us))
    }

    /// An upper bound, on any clock, for an empty bucket of the first limit to fill.
    pub(super) fn full_us(&self) -> u64 {
        match self.first_rule() {
            Some(Rule::Rate(rate)) => rate.burst * rate.period_us / rate.tokens / 100 * 104,
            _ => 0,
        }
    }

    /// Sends a request whose worker pauses for `halts_us` after taking tokens from the first limit.
    fn request_that_halts(&mut self, id: NodeId, combination: &[usize], halts_us: u64) {
        let combination = combination.iter().filter_map(|place| self.buckets.get(*place).cloned()).collect();
        let started_us = self.real_us;
        self.act(id, |node, context| {
            node.go_on(Request::new(node.process, started_us, combination, true).halting(halts_us), context);
        });
    }

    /// A packet's delay in these scenarios; `None` if it is not delayed.
    pub(super) fn late_by_us(&mut self, from: NodeId, to: NodeId, packet: &Packet) -> Option<u64> {
        let is_late = match packet {
            Packet::Answered { .. } => self.slow == Some(to),
            Packet::Report { acquire: Some(_), .. } => self.late_requests == Some(from),
            _ => false,
        };
        is_late.then(|| self.random.between(LATE_US.start, LATE_US.end))
    }
}
