//! Scripted scenarios that random runs do not produce. Each stages, step by step, the one moment at which a protocol
//! rule is needed. Every step is legal, so each scenario must also pass without an injected bug.

use super::{
    node::Packet,
    replica::{Change, TERMS},
    worker::Request,
    world::{Event, SECOND_US, World},
};
use machine::{
    limit::{Rate, Rule},
    member::NodeId,
};

/// The scenario of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Scenario {
    /// Random faults, writes and requests, plus an adversary in half of the runs.
    #[default]
    Chance,
    /// Replies reach one node late. That node is partitioned and spends its grants at the last moment, while the others
    /// take all of the cluster's tokens.
    LateAnswers,
    /// A leader commits and acknowledges a write, then loses its connections. The next leader has the write in its log,
    /// and requests arrive before it learns that the write is committed.
    UnknownCommit,
    /// A node with a slow clock is partitioned from a leader with a fast clock just after it was granted a lease, and
    /// admits requests until the lease ends.
    SlowClock,
    /// A node is paused just after requesting a bucket's whole burst, and its workers just after reading the clock.
    /// When it resumes, the allowance in the reply has already expired.
    StoppedWorkers,
    /// Light callers and an adversary, with standing shares and random faults: see [`super::sharing`].
    Shares,
    /// A node restarts, and a request from its dead process arrives once the new process holds a share.
    DeadRequests,
    /// A node without a lease asks for one at the moment at which its tenancy ends.
    LeaseAtTheEnd,
    /// A partitioned node spends its share of a quota as soon as the cluster has started the next window.
    NextWindow,
    /// A share arrives late, while all other tokens are being spent or the share is being recalled.
    LateShares,
    /// All clocks run fast, and all shares are spent as they refill.
    FastClocks,
    /// Requests take tokens from a share, pause, and are rejected by another limit after the refill has replaced those
    /// tokens.
    UndoneRequests,
    /// Metered calls that reserve tokens and settle when they end, with random faults: see [`super::costs`].
    Costs,
    /// Light, busy and metered callers under a quota, with random faults: see [`super::quotas`].
    Quotas,
    /// Requests of all lengths under a limit on requests in flight, with faults and edits: see [`super::places`].
    Places,
    /// Callers that each send one request after another under such a limit, without faults.
    ParallelCallers,
    /// A crowd of light callers and an adversary, with random faults: see [`super::crowds`].
    Crowds,
    /// Only a steady load, for [`super::figures`].
    Steady(Steady),
}

/// A steady load on one bucket, spread randomly over all nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Steady {
    /// The limit.
    pub rate: Rate,
    /// Requests per second, over all nodes.
    pub per_second: u64,
    /// Whether a follower crashes during the run and stays down.
    pub crashes: bool,
}

impl Scenario {
    /// All scenarios that check correctness. The others only measure.
    pub const ALL: [Self; 17] = [
        Self::Chance,
        Self::LateAnswers,
        Self::UnknownCommit,
        Self::SlowClock,
        Self::StoppedWorkers,
        Self::Shares,
        Self::DeadRequests,
        Self::LeaseAtTheEnd,
        Self::NextWindow,
        Self::LateShares,
        Self::FastClocks,
        Self::UndoneRequests,
        Self::Costs,
        Self::Quotas,
        Self::Places,
        Self::ParallelCallers,
        Self::Crowds,
    ];

    /// The name on the command line.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Chance => "chance",
            Self::LateAnswers => "late-answers",
            Self::UnknownCommit => "unknown-commit",
            Self::SlowClock => "slow-clock",
            Self::StoppedWorkers => "stopped-workers",
            Self::Shares => "shares",
            Self::DeadRequests => "dead-requests",
            Self::LeaseAtTheEnd => "lease-at-the-end",
            Self::NextWindow => "next-window",
            Self::LateShares => "late-shares",
            Self::FastClocks => "fast-clocks",
            Self::UndoneRequests => "undone-requests",
            Self::Costs => "costs",
            Self::Quotas => "quotas",
            Self::Places => "places",
            Self::ParallelCallers => "parallel-callers",
            Self::Crowds => "crowds",
            Self::Steady(_) => "steady",
        }
    }

    /// Whether the scenario uses light callers that hold standing shares.
    pub(super) const fn is_about_shares(self) -> bool {
        matches!(self, Self::Shares | Self::DeadRequests | Self::LeaseAtTheEnd | Self::NextWindow) || self.is_exact()
    }

    /// Whether the scenario has a limit on requests in flight.
    pub(super) const fn is_about_places(self) -> bool {
        matches!(self, Self::Places | Self::ParallelCallers)
    }

    /// Whether the scenario runs only its scripted steps: see [`super::accounts`].
    pub(super) const fn is_exact(self) -> bool {
        matches!(self, Self::LateShares | Self::FastClocks | Self::UndoneRequests)
    }

    /// The start time and the first scene, if the scenario has one.
    pub(super) fn opening(self) -> Option<(u64, Scene)> {
        match self {
            Self::Chance | Self::LateAnswers | Self::Costs | Self::Quotas | Self::Crowds => None,
            it if it.is_about_shares() || it.is_about_places() => None,
            Self::Steady(_) => Some((2 * SECOND_US, Scene::Load)),
            _ => Some((2 * SECOND_US, Scene::Leader { patience_us: 6 * SECOND_US })),
        }
    }
}

/// A step of a scenario.
#[derive(Clone, Copy, Debug)]
pub(super) enum Scene {
    /// Waits for a leader, and for the moment that the scenario needs.
    Leader { patience_us: u64 },
    /// Waits until the partitioned leader acknowledges the write.
    Acknowledged { writes: usize, heir: NodeId, behind: NodeId, patience_us: u64 },
    /// The next request of a steady load.
    Load,
    /// Pauses the whole process.
    Stop { node: NodeId, until_us: u64 },
    /// Simultaneous requests under the first limit.
    Burst { node: NodeId, requests: u64 },
    /// Requests without limits to two nodes.
    Requests { to: [NodeId; 2], until_us: u64 },
}

/// Delays the log acknowledgements from one node to another. This delays only the confirmation of leadership.
#[derive(Clone, Copy, Debug)]
pub(super) struct LateAcks {
    pub(super) from: NodeId,
    pub(super) to: NodeId,
    pub(super) delay_us: u64,
}

impl World {
    pub(super) fn scene(&mut self, scene: Scene) {
        if self.real_us >= self.heals_us {
            return;
        }
        match scene {
            Scene::Leader { patience_us } => {
                let leader = self.nodes.values().find(|node| node.is_ready_leader()).map(|node| node.id);
                let Some(leader) = leader else {
                    if self.real_us < patience_us {
                        self.schedule(1_000, Event::Scene(scene));
                    }
                    return;
                };
                match self.scenario {
                    Scenario::UnknownCommit => self.commit_unheard(leader),
                    Scenario::SlowClock => self.cut_off_after_a_lease(leader, scene),
                    Scenario::StoppedWorkers => self.stop_after_the_clock(leader),
                    _ => {}
                }
            }
            Scene::Load => {
                let Scenario::Steady(load) = self.scenario else { return };
                let all: Vec<NodeId> = self.voters.iter().copied().filter(|id| !self.down.contains(id)).collect();
                if let Some(node) = self.random.pick(&all).copied() {
                    self.requests += 1;
                    self.request(node, &[0]);
                }
                let delay_us = self.random.between(0, 2 * SECOND_US / load.per_second.max(1));
                self.schedule(delay_us, Event::Scene(scene));
            }
            Scene::Acknowledged { writes, heir, behind, patience_us } => {
                if self.trace.acknowledged.len() > writes {
                    self.cut.remove(&(heir, behind));
                    self.cut.remove(&(behind, heir));
                    let delay_us = self.random.between(20_000, 200_000);
                    self.late_acks = Some(LateAcks { from: behind, to: heir, delay_us });
                    let until_us = self.real_us + 3 * SECOND_US;
                    self.schedule(1_000, Event::Scene(Scene::Requests { to: [heir, behind], until_us }));
                } else if self.real_us < patience_us {
                    self.schedule(1_000, Event::Scene(scene));
                }
            }
            Scene::Stop { node, until_us } => {
                self.paused.insert(node, until_us);
            }
            Scene::Burst { node, requests } => {
                for _ in 0..requests {
                    self.request_with(node, &[0], true);
                }
            }
            Scene::Requests { to, until_us } => {
                for id in to {
                    let request = |process| Request::new(process, self.real_us, Vec::new(), false);
                    let Some(request) = self.nodes.get(&id).map(|node| request(node.process)) else { continue };
                    self.act(id, |node, context| node.go_on(request, context));
                }
                if self.real_us < until_us {
                    self.schedule(500, Event::Scene(scene));
                } else {
                    self.late_acks = None;
                    self.cut.clear();
                }
            }
        }
    }

    /// The leader commits a write with one follower, and is partitioned before it can announce the commit.
    fn commit_unheard(&mut self, leader: NodeId) {
        let mut others = self.voters.iter().copied().filter(|id| *id != leader);
        let (Some(heir), Some(behind)) = (others.next(), others.next()) else { return };
        self.isolate(behind);
        let writes = self.trace.acknowledged.len();
        self.writes += 1;
        let write = self.writes;
        self.act(leader, |node, context| node.write(write, Change::Revoke, context));
        // The write is already in flight to the next leader, whose acknowledgement still gets back. Later messages to
        // it are dropped, and then the reverse direction is cut too.
        self.cut.insert((leader, heir));
        self.schedule(20_000, Event::Cut(heir, leader));
        let patience_us = self.real_us + 4 * SECOND_US;
        self.schedule(1_000, Event::Scene(Scene::Acknowledged { writes, heir, behind, patience_us }));
    }

    /// Waits until a node with a slow clock holds an almost fresh lease, then partitions it and makes a write.
    fn cut_off_after_a_lease(&mut self, leader: NodeId, scene: Scene) {
        let is_fast = |id: &NodeId| self.nodes.get(id).is_some_and(|node| node.clock.rate_ppm > 0);
        if !is_fast(&leader) {
            return;
        }
        let slow = self.voters.iter().copied().find(|id| !is_fast(id));
        let Some(slow) = slow else { return };
        let left_us = self.nodes.get(&slow).map_or(0, |node| node.lease_left_us(self.real_us));
        if left_us + 5_000 < super::node::LEASE_US {
            self.schedule(500, Event::Scene(scene));
            return;
        }
        self.isolate(slow);
        self.writes += 1;
        let write = self.writes;
        self.act(leader, |node, context| node.write(write, Change::Revoke, context));
        let until_us = self.real_us + 3 * SECOND_US;
        self.schedule(1_000, Event::Scene(Scene::Requests { to: [slow, leader], until_us }));
    }

    /// One node requests the whole burst and is paused at once, along with workers that have read the clock. Another
    /// node spends the burst as soon as the cluster has written off the first node's allowance and the bucket has
    /// refilled. Then the first node resumes.
    fn stop_after_the_clock(&mut self, leader: NodeId) {
        let others: Vec<NodeId> = self.voters.iter().copied().filter(|id| *id != leader).collect();
        let Some(Rule::Rate(rate)) = self.first_rule() else { return };
        let Some(stopped) = self.random.pick(&others).copied() else { return };
        for _ in 0..rate.burst {
            self.request_with(stopped, &[0], true);
            self.request_of_a_stopped_worker(stopped, 0, 10_000);
        }
        // Clocks differ by at most 1 %, and cluster time is scaled down by the same amount.
        let written_off_us = (TERMS.ttl_us + TERMS.margin_us) / 100 * 103;
        let full_us = written_off_us + rate.burst * rate.period_us / rate.tokens / 100 * 103;
        let resumes_us = full_us + self.random.between(30_000, 60_000);
        // By then the node's request has been sent, but the reply has not.
        let until_us = self.real_us + resumes_us;
        self.schedule(100, Event::Scene(Scene::Stop { node: stopped, until_us }));
        // The first request makes the cluster update the bucket, which frees the capacity of the expired allowance.
        self.schedule(written_off_us, Event::Scene(Scene::Burst { node: leader, requests: 1 }));
        self.schedule(full_us, Event::Scene(Scene::Burst { node: leader, requests: rate.burst }));
    }

    /// The packet's scenario-specific delay, if any.
    pub(super) fn held_up_us(&mut self, from: NodeId, to: NodeId, packet: &Packet) -> Option<u64> {
        match (self.scenario, packet) {
            (scenario, _) if scenario.is_about_shares() => self.held_up_by_shares_us(from, to, packet),
            (Scenario::Places, _) => self.held_up_by_places_us(from, to, packet),
            (Scenario::LateAnswers, Packet::Answered { .. }) if self.slow == Some(to) => {
                Some(self.random.between(200_000, TERMS.ttl_us / 2))
            }
            (Scenario::UnknownCommit, Packet::Raft(message)) if message.is_acknowledgement() => {
                self.late_acks.filter(|late| (late.from, late.to) == (from, to)).map(|late| late.delay_us)
            }
            _ => None,
        }
    }
}
