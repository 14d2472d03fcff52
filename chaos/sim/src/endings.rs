//! Three scenarios about how shares end. Each stages the one moment at which a protocol rule is needed; random runs hit
//! that moment once in thousands.

use super::{
    node::{LEASE_US, Packet},
    scenario::Scenario,
    sharing::Move,
    world::{Event, Keyhole, SECOND_US, World},
};
use machine::{bucket::BucketReport, member::NodeId};

/// The quota's bucket.
const QUOTA: usize = 2;
/// How many of a node's requests are kept for later replay.
const ASKED_MAX: usize = 64;

/// A step of one of these scenarios.
#[derive(Clone, Copy, Debug)]
pub(super) enum Ending {
    /// Waits until the restarted process holds a share, then replays requests of the dead process.
    Haunted { bucket: usize, victim: NodeId, dead: u64, patience_us: u64 },
    /// Waits until the leader ends the tenancy of a node whose session is cut.
    Lapsed { bucket: usize, victim: NodeId, patience_us: u64 },
    /// Partitions a node that holds a share of the quota, shortly before the window ends.
    LastSecond,
    /// Waits until the next window has started, then spends the node's share from the previous one.
    Turn { victim: NodeId, until_us: u64 },
}

impl World {
    /// Starts the scenario's attack on a node that holds a share; `None` if the scenario has no dedicated attack.
    pub(super) fn end_share(&mut self, bucket: usize, victim: NodeId) -> Option<Ending> {
        match self.scenario {
            Scenario::DeadRequests => {
                let dead = self.nodes.get(&victim)?.process;
                self.down.insert(victim);
                let delay_us = self.random.between(1_000, SECOND_US / 2);
                self.schedule(delay_us, Event::Restart(victim));
                Some(Ending::Haunted { bucket, victim, dead, patience_us: self.real_us + 3 * LEASE_US })
            }
            Scenario::LeaseAtTheEnd => {
                self.keyhole = Some((victim, Keyhole::Log));
                Some(Ending::Lapsed { bucket, victim, patience_us: self.real_us + 2 * LEASE_US })
            }
            _ => None,
        }
    }

    pub(super) fn ending(&mut self, next: Ending) {
        let again = |world: &mut Self, delay_us| world.schedule(delay_us, Event::Share(Move::End(next)));
        match next {
            Ending::Haunted { bucket, victim, dead, patience_us } => {
                if self.real_us > patience_us {
                    self.schedule(1, Event::Share(Move::Mend { bucket }));
                } else if self.held_share(victim, bucket).is_none() {
                    self.request(victim, &[bucket]);
                    again(self, 20_000);
                } else {
                    self.haunt(bucket, victim, dead);
                }
            }
            Ending::Lapsed { bucket, victim, patience_us } => {
                let is_ending = self.nodes.values().any(|node| node.is_ready_leader() && node.is_ending(victim));
                if is_ending {
                    self.keyhole = Some((victim, Keyhole::Session));
                    self.act(victim, |node, context| node.report(None, context));
                    let until_us = self.real_us + LEASE_US;
                    let spend = Move::Spend { bucket, node: victim, requests: 1, until_us, pause_us: 2_000 };
                    self.schedule(1_000, Event::Share(spend));
                    self.schedule(LEASE_US, Event::Share(Move::Mend { bucket }));
                } else if self.real_us > patience_us {
                    self.schedule(1, Event::Share(Move::Mend { bucket }));
                } else {
                    again(self, 100);
                }
            }
            Ending::LastSecond => {
                let others = self.nodes.values().filter(|node| !node.is_ready_leader()).map(|node| node.id);
                let holders = others.filter(|id| self.held_share(*id, QUOTA).is_some_and(|share| share.level > 0));
                let slowest = holders.min_by_key(|id| self.nodes.get(id).map_or(0, |node| node.clock.rate_ppm));
                let Some(victim) = slowest else { return };
                self.isolate(victim);
                // While a request to the leader is pending, the node does not close shares that are about to expire.
                self.burst_at(victim, 1);
                let until_us = self.window_ends_us + SECOND_US / 5;
                let wait_us = self.window_ends_us.saturating_sub(self.real_us + SECOND_US / 10);
                self.schedule(wait_us, Event::Share(Move::End(Ending::Turn { victim, until_us })));
            }
            Ending::Turn { victim, until_us } => {
                if self.trace.windows(self.buckets.get(QUOTA)) > 1 {
                    self.request_with(victim, &[QUOTA], true);
                } else {
                    let other = self.all().into_iter().find(|id| *id != victim).unwrap_or(victim);
                    self.request(other, &[QUOTA]);
                }
                if self.real_us < until_us {
                    again(self, 500);
                } else {
                    self.cut.clear();
                }
            }
        }
    }

    /// Replays a dead process's requests, then exploits any effect that they had.
    fn haunt(&mut self, bucket: usize, victim: NodeId, dead: u64) {
        let leader = self.nodes.values().find(|node| node.is_ready_leader()).map(|node| node.id);
        let (Some(leader), Some(id)) = (leader, self.buckets.get(bucket).cloned()) else {
            return self.schedule(1, Event::Share(Move::Mend { bucket }));
        };
        let disowns = |packet: &Packet| match packet {
            Packet::Report { process, acquire: Some(acquire), .. } => {
                *process == dead
                    && acquire.reports.iter().any(|(of, spent)| *of == id && *spent == BucketReport::NoShare)
            }
            _ => false,
        };
        let late: Vec<Packet> =
            self.asked.get(&victim).into_iter().flatten().filter(|packet| disowns(packet)).cloned().collect();
        for packet in late {
            self.schedule(1_000, Event::Packet { from: victim, to: leader, packet });
        }
        if self.random.chance(500) {
            // If the share was ended, the partition keeps its node from learning that.
            self.isolate(victim);
            let until_us = self.real_us + LEASE_US;
            let spend = Move::Spend { bucket, node: victim, requests: 1, until_us, pause_us: 5_000 };
            self.schedule(2_000, Event::Share(spend));
            self.schedule(LEASE_US, Event::Share(Move::Mend { bucket }));
        } else {
            // If the cluster has forgotten the share, the bucket refills in addition to it.
            let full_us = self.full_us();
            let until_us = self.real_us + full_us + 1;
            self.schedule(full_us, Event::Share(Move::Sip { bucket, until_us }));
        }
    }

    /// Saves the nodes' requests for scenarios that replay them much later.
    pub(super) fn remember(&mut self, from: NodeId, packet: &Packet) {
        if self.scenario == Scenario::DeadRequests && matches!(packet, Packet::Report { acquire: Some(_), .. }) {
            let asked = self.asked.entry(from).or_default();
            if asked.len() >= ASKED_MAX {
                asked.remove(0);
            }
            asked.push(packet.clone());
        }
    }

    /// Whether a packet passes a node's selective partition; `None` if the normal delivery rules apply.
    pub(super) fn passes_keyhole(&self, from: NodeId, to: NodeId, packet: &Packet) -> Option<bool> {
        let (_, keyhole) = self.keyhole.filter(|(node, _)| from == *node || to == *node)?;
        match (keyhole, matches!(packet, Packet::Raft(_))) {
            (Keyhole::Log, true) => None,
            (Keyhole::Log, false) | (Keyhole::Session, true) => Some(false),
            (Keyhole::Session, false) => Some(true),
        }
    }
}
