//! Tests standing shares. Light callers on all nodes make each node hold a share of every bucket. An adversary that
//! knows every node's holdings attacks one bucket after another, because a contended bucket has no shares for some
//! time.

use super::{
    accounts::Account,
    endings::Ending,
    node::{LEASE_US, Packet},
    replica::{Change, TERMS},
    world::{Event, SECOND_US, World},
};
use machine::{
    Name,
    allowance::BucketId,
    limit::{Rate, Rule},
    member::NodeId,
};
use session::local_tokens::HeldShare;

/// The number of light callers' buckets under the first limit.
pub(super) const SUBJECTS: usize = 5;

/// A step of light callers or of the adversary.
#[derive(Clone, Copy, Debug)]
pub(super) enum Move {
    /// The next request of a light caller.
    Light,
    /// Chooses an attack on the next bucket, once it is full and every node holds a share of it.
    Choose { bucket: usize, patience_us: u64 },
    /// A node repeatedly spends as much of a bucket as it can.
    Spend { bucket: usize, node: NodeId, requests: u64, until_us: u64, pause_us: u64 },
    /// All nodes spend exactly the tokens in their shares, until one has to ask the cluster.
    Sip { bucket: usize, until_us: u64 },
    /// Continues once the victim's tenancy has ended and the bucket has refilled.
    Ended { bucket: usize, victim: NodeId, tenancy: u32, patience_us: u64 },
    /// A step of a scenario about how shares end.
    End(Ending),
    /// A step of a scenario in which every token counts.
    Account(Account),
    /// Heals the network.
    Mend { bucket: usize },
}

impl World {
    pub(super) fn share_move(&mut self, next: Move) {
        if self.real_us >= self.heals_us {
            return;
        }
        match next {
            Move::Light => self.light_request(),
            Move::Choose { bucket, patience_us } => self.choose(bucket, patience_us),
            Move::Spend { bucket, node, requests, until_us, pause_us } => {
                for _ in 0..requests {
                    self.request_with(node, &[bucket], true);
                }
                if self.real_us + pause_us < until_us {
                    self.schedule(pause_us, Event::Share(next));
                }
            }
            Move::Sip { bucket, until_us } => {
                for node in self.all() {
                    let level = self.held_share(node, bucket).map_or(0, |share| share.level);
                    (0..level).for_each(|_| self.request_with(node, &[bucket], true));
                }
                if self.real_us < until_us {
                    self.schedule(2_000, Event::Share(next));
                } else {
                    self.burst_everywhere(bucket);
                    self.schedule(SECOND_US / 2, Event::Share(Move::Mend { bucket }));
                }
            }
            Move::Ended { bucket, victim, tenancy, patience_us } => {
                let leader = self.nodes.values().find(|node| node.is_ready_leader());
                let ended = leader.is_some_and(|leader| leader.tenancy(victim) > tenancy);
                if ended || self.real_us > patience_us {
                    // One request makes the cluster update the bucket, so the ended share's capacity refills from then
                    // on.
                    let others: Vec<NodeId> = self.all().into_iter().filter(|id| *id != victim).collect();
                    let node = self.random.pick(&others).copied().unwrap_or(victim);
                    let until_us = self.real_us + 3 * SECOND_US;
                    self.schedule(
                        0,
                        Event::Share(Move::Spend { bucket, node, requests: 60, until_us, pause_us: 40_000 }),
                    );
                    self.schedule(3 * SECOND_US, Event::Share(Move::Mend { bucket }));
                } else {
                    self.schedule(1_000, Event::Share(next));
                }
            }
            Move::End(next) => self.ending(next),
            Move::Account(next) => self.account(next),
            Move::Mend { bucket } => {
                self.cut.clear();
                self.keyhole = None;
                self.slow = None;
                let next = bucket + 1;
                let first = super::world::FIRST_SUBJECT;
                let next = if next < first + SUBJECTS { next } else { first };
                let patience_us = self.real_us + 3 * SECOND_US;
                self.schedule(SECOND_US / 5, Event::Share(Move::Choose { bucket: next, patience_us }));
            }
        }
    }

    /// Sends requests at a rate low enough for a share to cover.
    fn light_request(&mut self) {
        let all = self.all();
        let node = self.random.pick(&all).copied().unwrap_or(1);
        let place = usize::try_from(self.random.between(0, SUBJECTS as u64 + 3)).unwrap_or(0);
        let first = super::world::FIRST_SUBJECT;
        match place {
            0 => self.request(node, &[2]),
            // The second limit sometimes rejects, so the tokens taken from the first are returned.
            1 => self.request(node, &[first, 1]),
            2 => self.request(node, &[1]),
            // Shares of this bucket must be returned after healing.
            3 => self.request(node, &[0]),
            _ => self.request(node, &[first + place - 4]),
        }
        let gap_us = self.random.between(1, 40_000);
        self.schedule(gap_us, Event::Share(Move::Light));
    }

    fn choose(&mut self, bucket: usize, patience_us: u64) {
        let all = self.all();
        let missing: Vec<NodeId> = all.iter().copied().filter(|id| self.held_share(*id, bucket).is_none()).collect();
        if !missing.is_empty() && self.real_us < patience_us {
            missing.iter().for_each(|id| self.request(*id, &[bucket]));
            return self.schedule(100_000, Event::Share(Move::Choose { bucket, patience_us }));
        }
        let victim = self.random.pick(&all).copied().unwrap_or(1);
        let Some(share) = self.held_share(victim, bucket) else {
            return self.schedule(1, Event::Share(Move::Mend { bucket }));
        };
        if let Some(ending) = self.end_share(bucket, victim) {
            return self.schedule(1, Event::Share(Move::End(ending)));
        }
        let ended = |world: &Self, delay_us: u64| Move::Ended {
            bucket,
            victim,
            tenancy: share.tenancy,
            patience_us: world.real_us + delay_us + 2 * LEASE_US,
        };
        match self.random.between(0, 7) {
            // All nodes request the full burst at once.
            0 => {
                self.burst_everywhere(bucket);
                self.schedule(SECOND_US, Event::Share(Move::Mend { bucket }));
            }
            1 => {
                let until_us = self.real_us + self.random.between(2, 6) * SECOND_US;
                self.schedule(1, Event::Share(Move::Sip { bucket, until_us }));
            }
            // The victim is partitioned, and keeps spending past the end of its lease.
            2 | 3 => {
                self.isolate(victim);
                let until_us = self.real_us + 2 * LEASE_US;
                let spend = Move::Spend { bucket, node: victim, requests: 2, until_us, pause_us: 7_000 };
                self.schedule(1, Event::Share(spend));
                let next = ended(self, 0);
                self.schedule(1, Event::Share(next));
            }
            // The victim is paused, along with workers that have read the clock. It resumes when its tenancy has ended.
            4 => {
                let stopped_us = self.random.between(LEASE_US / 2, 2 * LEASE_US);
                for place in 0..40 {
                    self.request_of_a_stopped_worker(victim, bucket, place * 1_000 + 10_000);
                }
                self.paused.insert(victim, self.real_us + stopped_us);
                let next = ended(self, stopped_us);
                self.schedule(1, Event::Share(next));
            }
            // The victim restarts, and the new process asks for tokens at once.
            5 => {
                self.down.insert(victim);
                let delay_us = self.random.between(1_000, SECOND_US);
                self.schedule(delay_us, Event::Restart(victim));
                let until_us = self.real_us + delay_us + LEASE_US;
                self.schedule(
                    delay_us + 1,
                    Event::Share(Move::Spend { bucket, node: victim, requests: 1, until_us, pause_us: 50_000 }),
                );
                let next = ended(self, delay_us);
                self.schedule(1, Event::Share(next));
            }
            // The victim's replies are late while the other nodes have high demand.
            6 => {
                self.slow = Some(victim);
                self.burst_everywhere(bucket);
                self.schedule(2 * SECOND_US, Event::Share(Move::Mend { bucket }));
            }
            // The limit changes, possibly without the victim learning of it.
            _ => {
                if self.random.chance(500) {
                    self.isolate(victim);
                }
                self.change_first_limit();
                let until_us = self.real_us + LEASE_US;
                for node in all {
                    let spend = Move::Spend { bucket, node, requests: 3, until_us, pause_us: 9_000 };
                    self.schedule(1, Event::Share(spend));
                }
                self.schedule(2 * LEASE_US, Event::Share(Move::Mend { bucket }));
            }
        }
    }

    pub(super) fn burst_everywhere(&mut self, bucket: usize) {
        self.all().into_iter().for_each(|node| self.burst_at(node, bucket));
    }

    pub(super) fn burst_at(&mut self, node: NodeId, bucket: usize) {
        let Some(Rule::Rate(rate)) = self.first_rule() else { return };
        (0..rate.burst).for_each(|_| self.request_with(node, &[bucket], true));
    }

    fn change_first_limit(&mut self) {
        let Ok(name) = Name::new("rate") else { return };
        let tokens = self.random.between(20, 150);
        let burst = self.random.between(tokens / 5 + 6, tokens * 2);
        self.write_change(Change::SetLimit(name, Rule::Rate(Rate { tokens, period_us: SECOND_US, burst })));
    }

    pub(super) fn held_share(&self, id: NodeId, bucket: usize) -> Option<HeldShare> {
        let id = self.nodes.get(&id).filter(|node| !self.down.contains(&node.id))?;
        id.held_share(self.buckets.get(bucket)?, self.real_us)
    }

    /// In share scenarios, one node's requests and replies can be delayed beyond its reply timeout.
    pub(super) fn held_up_by_shares_us(&mut self, from: NodeId, to: NodeId, packet: &Packet) -> Option<u64> {
        if self.scenario.is_exact() {
            return self.late_by_us(from, to, packet);
        }
        let is_late = match packet {
            Packet::Answered { .. } => self.slow == Some(to),
            Packet::Report { acquire: Some(_), .. } => self.slow == Some(from),
            _ => false,
        };
        (is_late && self.random.chance(700)).then(|| self.random.between(50_000, TERMS.ttl_us * 5 / 4))
    }
}

/// The buckets of light callers.
pub(super) fn subjects(limit: &Name) -> impl Iterator<Item = BucketId> {
    let subject = |number: usize| BucketId { limit: limit.clone(), subject: [b'a' + number as u8].as_slice().into() };
    (0..SUBJECTS).map(subject)
}
