//! Moves leadership to a voter that would be a better leader.
//!
//! The leader looks for one while it misses a member, or while another voter has better [`Merits`]. If no voter has
//! contact with a missing member, that member is down, and nothing happens. Otherwise all voters count their contacts,
//! and the one with the highest [`Fitness`] takes over if that exceeds the leader's. Each handover raises the fitness,
//! so the handovers end.

use super::{Reached, merits::Merits, search::check_new_addresses};
use crate::{
    adapt::engine::RaftStatus, environment::SimulatedBug, forward::millis, node::Node,
    session::leader_state::LeaderState,
};
use futures::future::join_all;
use machine::member::NodeId;
use proto::peer::{ReachRequest, contact_client::ContactClient};
use std::{
    collections::{BTreeMap, BTreeSet},
    future::pending,
    sync::Arc,
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};

/// The pause after a handover for the sake of a learner or a zone. It doubles up to the maximum, so that a learner that
/// avoids each leader, or a zone that keeps failing, cannot keep leadership moving.
const REST: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(600));
/// After a handover, this node starts no election for this many election timeouts. If it cannot be dialed, it never
/// hears of its successor.
const ABSTAIN_ELECTIONS: u32 = 5;

/// How good a leader a voter would be. The more important fields come first, and the counts include the voter itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts, compared in this order")]
struct Fitness {
    /// Whether it can keep a majority leased.
    serves_majority: bool,
    has_disk_space: bool,
    voters: usize,
    members: usize,
    has_right_clock: bool,
    is_preferred: bool,
}

impl Fitness {
    fn of(status: &RaftStatus, served: &BTreeSet<NodeId>, merits: Merits) -> Self {
        Self {
            serves_majority: status.is_majority(served),
            has_disk_space: merits.has_disk_space,
            voters: status.voters.intersection(served).count(),
            members: served.len(),
            has_right_clock: merits.has_right_clock,
            is_preferred: merits.is_preferred,
        }
    }

    /// The part that may move leadership at any time.
    const fn essential(self) -> Self {
        Self { members: 0, is_preferred: false, ..self }
    }

    /// Why leadership moves to a voter of this fitness.
    fn advantage_over(self, own: Self) -> &'static str {
        if self.has_disk_space && !own.has_disk_space {
            "this node's disk is nearly full"
        } else if (self.serves_majority, self.voters, self.members) > (own.serves_majority, own.voters, own.members) {
            "some members have contact with another voter, but not with this leader"
        } else if self.has_right_clock && !own.has_right_clock {
            "this node's clock differs from the other voters' by more than a second"
        } else {
            "this node is outside the leader zones"
        }
    }
}

/// A voter that should lead.
struct Heir {
    node: NodeId,
    fitness: Fitness,
    /// The fitness of this leader.
    own: Fitness,
}

/// Looks for a better leader, and checks addresses, whenever this node leads. Runs until Raft stops.
pub(crate) async fn follow(node: Arc<Node>) {
    let mut leader_states = node.watch_leader_state();
    let (mut rest, mut rests_until) = (REST.0, Instant::now());
    loop {
        let leader_state: Option<Arc<LeaderState>> = leader_states.borrow_and_update().clone();
        let watch = async {
            let Some(leader_state) = &leader_state else { return pending().await };
            tokio::select! {
                found = find_heir(&node, leader_state, rests_until) => Some(found),
                () = check_new_addresses(&node, leader_state) => None,
            }
        };
        let found = tokio::select! {
            found = watch => found,
            changed = leader_states.changed() => if changed.is_err() { return } else { None },
        };
        let Some(heir) = found else { continue };
        if heir.fitness.essential() <= heir.own.essential() {
            if rests_until.elapsed() > REST.1 {
                rest = REST.0;
            }
            (rests_until, rest) = (Instant::now() + rest, (rest * 2).min(REST.1));
        }
        let why = heir.fitness.advantage_over(heir.own);
        tracing::warn!(to = node.name_of(heir.node), "{why}: handing over leadership");
        if let Err(kept) = node.hand_over(heir.node, node.timing.election_max * ABSTAIN_ELECTIONS).await {
            tracing::warn!(?kept, "leadership could not be handed over");
        }
    }
}

/// Resolves with a voter that is fitter than this leader.
async fn find_heir(node: &Node, leader_state: &LeaderState, rests_until: Instant) -> Heir {
    // The members need this long to find a new leader, and a dead one need not be dialed more often.
    let mut pause = node.timing.silence / 2;
    // An operator may have chosen this leader, to restart a node in the leader zones.
    let mut prefers_from = rests_until.max(Instant::now() + REST.0);
    loop {
        let committed = node.raft_status().committed;
        sleep(std::mem::replace(&mut pause, node.timing.report)).await;
        let (status, now) = (node.raft_status(), Instant::now());
        let stays = |id: &NodeId| node.view().registry.members.get(id).is_some_and(|member| !member.is_leaving());
        let counts = |id: &NodeId| status.voters.contains(id) || (stays(id) && now >= rests_until);
        let members: BTreeSet<NodeId> = status.peers.keys().copied().filter(counts).collect();
        let contest = VoterContest { node, leader_state, status, members, committed, prefers: now >= prefers_from };
        let served = contest.served();
        let own = contest.fitness(node.id, &served);
        let is_rival = |voter: &NodeId| served.contains(voter) && node.is_eligible(*voter);
        let mut rivals = contest.status.voters.iter().copied().filter(is_rival);
        let has_rival = rivals.any(|voter| contest.fitness(voter, &served) > own);
        if (served == contest.members && !has_rival) || node.bug == Some(SimulatedBug::NeverHandsOver) {
            continue;
        }
        pause = node.timing.silence / 2;
        if let Some(heir) = contest.heir(has_rival).await {
            return heir;
        }
        if has_rival && contest.prefers {
            prefers_from = Instant::now() + REST.0;
        }
    }
}

/// One comparison of this leader with the other voters.
struct VoterContest<'a> {
    node: &'a Node,
    leader_state: &'a LeaderState,
    status: Arc<RaftStatus>,
    /// The members that count.
    members: BTreeSet<NodeId>,
    /// The commit index one pause ago.
    committed: u64,
    /// Whether the leader zones count.
    prefers: bool,
}

impl VoterContest<'_> {
    /// Asks for the voters' contacts, and returns the fittest voter if that is fitter than this leader.
    async fn heir(&self, has_rival: bool) -> Option<Heir> {
        let Self { node, leader_state, members, .. } = self;
        let missed = members - &self.served();
        // Without a majority, leases are running out. Otherwise there is time to ignore a member that is restarting: it
        // counts only if the same process is reached twice.
        let is_urgent = !self.status.is_majority(&self.served());
        let first = if is_urgent || missed.is_empty() { BTreeMap::new() } else { ask_voters(node, &missed).await };
        if !is_urgent && !has_rival && first.values().all(Reached::is_empty) {
            return None;
        }
        let (own, others) = tokio::join!(node.reach(&missed, node.timing.election_max), ask_voters(node, members));
        let own = self.fitness(node.id, &(&self.served() | &own.into_keys().collect()));
        let is_fast = |voter: NodeId| node.merits(leader_state, voter).is_fast;
        // An election on a slow disk would interrupt a majority that is served.
        let may_take_over = |voter: NodeId| {
            !own.serves_majority || (node.fit(leader_state, voter).is_ok() && is_fast(voter) >= is_fast(node.id))
        };
        let heirs = others.into_iter().filter(|(voter, _)| may_take_over(*voter)).map(|(voter, mut reached)| {
            let earlier = |id: &NodeId| first.get(&voter).and_then(|first| first.get(id)).copied();
            reached.retain(|id, process| {
                members.contains(id) && (!own.serves_majority || !missed.contains(id) || earlier(id) == Some(*process))
            });
            // Its open connections with this node work, even if new ones do not.
            let this = (!missed.contains(&voter)).then_some(node.id);
            let fitness = self.fitness(voter, &reached.into_keys().chain([voter]).chain(this).collect());
            Heir { node: voter, fitness, own }
        });
        heirs
            .filter(|heir| heir.fitness.serves_majority && heir.fitness > own)
            .max_by_key(|heir| (is_fast(heir.node), heir.fitness, node.engine.matched(heir.node)))
    }

    fn fitness(&self, voter: NodeId, served: &BTreeSet<NodeId>) -> Fitness {
        let merits = self.node.merits(self.leader_state, voter);
        // A leader inside the zones stays there, even while it would not move there.
        let is_preferred = merits.is_preferred && (self.prefers || voter == self.node.id);
        Fitness::of(&self.status, served, Merits { is_preferred, ..merits })
    }

    fn served(&self) -> BTreeSet<NodeId> {
        self.members.iter().copied().filter(|id| *id == self.node.id || self.is_served(*id)).collect()
    }

    /// Whether a member reports, is near and gets the log. A learner that has all of it gets no heartbeats.
    fn is_served(&self, member: NodeId) -> bool {
        let (node, recently) = (self.node, self.node.timing.silence / 2);
        let Some(heard) = self.leader_state.heard(member).filter(|heard| !heard.said.leaving) else { return false };
        let is_far = heard.said.delays.round_trip.is_some_and(|round_trip| node.timing.is_too_far(round_trip));
        let is_quiet = || !self.status.voters.contains(&member) && node.engine.matched(member) >= self.committed;
        self.silence(member) <= recently && !is_far && (node.engine.is_followed_by(member, recently) || is_quiet())
    }

    fn silence(&self, member: NodeId) -> Duration {
        Duration::from_micros(self.leader_state.with_table(|table, now_us| table.silent_us(member, now_us)))
    }
}

/// Which of these members each voter reaches. Only voters that follow this leader are asked, as no other can take over.
async fn ask_voters(node: &Node, members: &BTreeSet<NodeId>) -> BTreeMap<NodeId, Reached> {
    let within = node.timing.election_max;
    let mut voters = node.raft_status().voters.clone();
    voters.retain(|voter| node.is_eligible(*voter) && node.engine.is_followed_by(*voter, node.timing.silence / 2));
    let ask = |voter: NodeId| async move {
        let request = ReachRequest { nodes: members.iter().copied().collect(), timeout_ms: millis(within) };
        let reply = ContactClient::new(node.peers.link(voter).await.ok()?.channel).reach(request).await.ok()?;
        Some((voter, reply.into_inner().reached.iter().map(|one| (one.node, one.process)).collect::<Reached>()))
    };
    let asked = join_all(voters.iter().map(|voter| timeout(within * 4, ask(*voter))).collect::<Vec<_>>());
    asked.await.into_iter().flatten().flatten().collect()
}
