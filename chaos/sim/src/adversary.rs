//! An adversary that knows every node's allowances and clock. It spends a node's tokens at the last moment, then bursts
//! on another node just after. It finds bugs that random traffic misses.

use super::{
    node::LEASE_US,
    replica::TERMS,
    world::{Event, World},
};
use machine::member::NodeId;

/// How long a node stays paused past the expiry of its allowances.
const SLEEP_US: u64 = 100_000;

/// The adversary's next step.
#[derive(Clone, Copy)]
pub(super) enum Attack {
    /// Makes the victim acquire large allowances, with delayed replies.
    Warm { victim: NodeId, elsewhere: NodeId, until_us: u64 },
    /// Keeps the partitioned victim's bucket active.
    Hold { victim: NodeId, until_us: u64 },
    /// Pauses the victim until after its allowances expire.
    Sleep { victim: NodeId, until_us: u64 },
    /// Spends all of the victim's tokens.
    Spend { victim: NodeId },
    /// Waits until the cluster has written off the victim's allowances.
    Expiry { node: NodeId, victim: NodeId, not_before_us: u64, patience_us: u64, touched: bool },
    /// Bursts on another node just afterwards.
    Elsewhere { node: NodeId, until_us: u64 },
}

impl World {
    /// Spends a partitioned node's tokens just before they expire, and bursts elsewhere just after. The adversary knows
    /// every node's allowances and clock, and when the cluster writes an allowance off.
    pub(super) fn attack(&mut self, attack: Attack) {
        if self.real_us >= self.heals_us {
            return;
        }
        let (delay_us, next) = match attack {
            Attack::Warm { victim, elsewhere, until_us } => {
                self.slow = Some(victim);
                self.demand(victim, 1);
                if self.real_us < until_us {
                    (self.warm_gap_us, attack)
                } else {
                    self.silent = true;
                    self.isolate(victim);
                    let until_us = self.last_deadline_us(victim);
                    let sleeps = self.random.chance(300);
                    // Burst as soon as the cluster has written the allowances off, or wait until the victim has also
                    // spent them.
                    let not_before_us = match (self.random.chance(500), sleeps) {
                        (false, _) => 0,
                        (true, false) => until_us.saturating_sub(1_000),
                        (true, true) => until_us + SLEEP_US,
                    };
                    let patience_us = until_us + TERMS.ttl_us;
                    let then = Attack::Expiry { node: elsewhere, victim, not_before_us, patience_us, touched: false };
                    self.schedule(1_000, Event::Adversary(then));
                    (1, if sleeps { Attack::Sleep { victim, until_us } } else { Attack::Hold { victim, until_us } })
                }
            }
            Attack::Hold { victim, until_us } => {
                if self.real_us + 2_000 >= until_us {
                    (0, Attack::Spend { victim })
                } else {
                    self.demand(victim, 1);
                    let rest_us = until_us.saturating_sub(self.real_us + 2_000).max(1);
                    (rest_us.min(200_000), attack)
                }
            }
            Attack::Sleep { victim, until_us } => {
                let wakes_us = until_us + SLEEP_US;
                self.paused.insert(victim, wakes_us);
                (wakes_us.saturating_sub(self.real_us), Attack::Spend { victim })
            }
            Attack::Spend { victim } => {
                let tokens: u64 = self.held(victim).iter().map(|held| held.remaining).sum();
                self.demand(victim, tokens.min(400));
                return;
            }
            Attack::Expiry { node, victim, not_before_us, patience_us, touched } => {
                let leader = self.nodes.values().find(|node| node.is_ready_leader());
                let bucket = self.buckets.first();
                let gone =
                    leader.zip(bucket).is_none_or(|(leader, id)| leader.has_written_off(id, victim, self.real_us));
                if (gone && self.real_us >= not_before_us) || self.real_us > patience_us {
                    (0, Attack::Elsewhere { node, until_us: self.real_us + 60_000 })
                } else {
                    if gone && !touched {
                        // One request makes the cluster update the bucket, so the freed capacity refills from now on.
                        self.demand(node, 1);
                    }
                    (500, Attack::Expiry { node, victim, not_before_us, patience_us, touched: gone })
                }
            }
            Attack::Elsewhere { node, until_us } => {
                if self.real_us < until_us {
                    self.demand(node, 40);
                    (2_000, attack)
                } else {
                    self.cut.clear();
                    self.silent = false;
                    let all = self.all();
                    let victim = self.random.pick(&all).copied().unwrap_or(1);
                    let others: Vec<NodeId> = all.into_iter().filter(|id| *id != victim).collect();
                    let elsewhere = self.random.pick(&others).copied().unwrap_or(1);
                    let until_us = self.real_us + self.random.between(300_000, 1_500_000);
                    (self.random.between(100_000, LEASE_US / 2), Attack::Warm { victim, elsewhere, until_us })
                }
            }
        };
        self.schedule(delay_us, Event::Adversary(next));
    }

    /// Sends requests to a route that serves when isolated, which bypasses the lease but never the limit.
    fn demand(&mut self, id: NodeId, requests: u64) {
        for _ in 0..requests {
            self.request_with(id, &[0], true);
        }
    }

    pub(super) fn held(&self, id: NodeId) -> Vec<session::local_tokens::HeldAllowance> {
        let Some((node, bucket)) = self.nodes.get(&id).zip(self.buckets.first()) else { return Vec::new() };
        node.held(bucket)
    }

    fn last_deadline_us(&self, id: NodeId) -> u64 {
        let Some(node) = self.nodes.get(&id) else { return 0 };
        let last = self.held(id).iter().filter(|held| held.remaining > 0).map(|held| held.deadline_us).max();
        last.map_or(0, |local_us| node.clock.real(local_us).min(self.real_us + TERMS.ttl_us * 2))
    }
}
