//! Moves leadership to a voter that more members can use.
//!
//! While the leader misses a member, it asks the other voters whether they have contact with it. If none has, the member
//! is down, and nothing happens. Otherwise all count their contacts, and a voter with more than the leader takes over.
//! Voters count before other members. Each handover raises that count, so the handovers end.

use super::{Reached, UNCONFIRMED, is_unknown_method, search::check_new_addresses};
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

/// The pause after a handover that gained no voter. It doubles up to the maximum, so that a learner that avoids each
/// leader cannot keep leadership moving.
const REST: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(600));
/// After a handover, this node starts no election for this many election timeouts. It has the longest log, and would win.
const ABSTAIN_ELECTIONS: u32 = 5;
/// Every follower starts an election within this many election timeouts after its leader's last heartbeat.
const YIELD_ELECTIONS: u32 = 2;

/// How many members a voter would serve as the leader, itself included.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Following {
    is_majority: bool,
    voters: usize,
    members: usize,
}

/// Watches the contacts and addresses whenever this node leads. Runs until Raft stops.
pub(crate) async fn follow(node: Arc<Node>) {
    yield_after_restart(&node).await;
    let mut leader_states = node.watch_leader_state();
    let (mut rest, mut rests_until) = (REST.0, Instant::now());
    loop {
        let leader_state: Option<Arc<LeaderState>> = leader_states.borrow_and_update().clone();
        let watch = async {
            let Some(leader_state) = &leader_state else { return Some((find_early_heir(&node).await, true)) };
            tokio::select! {
                found = find_heir(&node, leader_state, rests_until) => Some(found),
                () = check_new_addresses(&node, leader_state) => None,
            }
        };
        let found = tokio::select! {
            found = watch => found,
            changed = leader_states.changed() => if changed.is_err() { return } else { None },
        };
        let Some((heir, gains_voters)) = found else { continue };
        if !gains_voters {
            if rests_until.elapsed() > REST.1 {
                rest = REST.0;
            }
            (rests_until, rest) = (Instant::now() + rest, (rest * 2).min(REST.1));
        }
        tracing::warn!(
            to = node.name_of(heir),
            "some members have contact with another voter, but not with this leader: handing over leadership"
        );
        node.engine.allow_elections(false);
        if node.engine.transfer(heir).await.is_ok() {
            let mut leaders = node.watch_leader();
            let is_followed = leaders.wait_for(|leader| leader.is_some_and(|leader| leader != node.id));
            // A node that cannot be dialed never hears of its successor.
            let _: Result<_, _> = timeout(node.timing.election_max * ABSTAIN_ELECTIONS, is_followed).await.map(drop);
        }
        node.engine.allow_elections(true);
    }
}

/// Lets the other voters hold the first election if this node led before its restart. They wait for its lease to end and
/// it does not, so in a crash loop it would win every election, and never lead long enough to complete a fence.
async fn yield_after_restart(node: &Node) {
    let mut statuses = node.engine.watch();
    let has_rivals = |status: &RaftStatus| status.voters.iter().any(|voter| *voter != node.id);
    let is_contested = statuses.wait_for(|status| status.term > 0).await.is_ok_and(|status| has_rivals(&status));
    if is_contested && node.engine.has_voted_for_itself() {
        node.engine.allow_elections(false);
        let is_led = statuses.wait_for(|status| status.leader.is_some());
        let _: Result<_, _> = timeout(node.timing.election_max * YIELD_ELECTIONS, is_led).await.map(drop);
        node.engine.allow_elections(true);
    }
}

/// Resolves with a follower once this node has won an election, but has lost its majority before its first commit. Its
/// heartbeats would keep that follower from voting for another.
async fn find_early_heir(node: &Node) -> NodeId {
    let mut leaders = node.watch_leader();
    while leaders.wait_for(|leader| *leader == Some(node.id)).await.is_ok() {
        sleep(node.timing.silence).await;
        let status = node.raft_status();
        let mut following = status.voters.clone();
        following.retain(|id| *id == node.id || node.engine.is_followed_by(*id, node.timing.silence));
        let is_stuck = status.leader == Some(node.id) && !Following::of(&status.voter_sets, &following).is_majority;
        let heirs = following.into_iter().filter(|id| is_stuck && *id != node.id && node.is_eligible(*id));
        if let Some(heir) = heirs.max_by_key(|id| node.engine.matched(*id)) {
            return heir;
        }
    }
    pending().await
}

/// Resolves with a voter that would serve more members, and whether it gains voters for good.
async fn find_heir(node: &Node, leader_state: &LeaderState, rests_until: Instant) -> (NodeId, bool) {
    // The members need this long to find a new leader, and a dead one need not be dialed more often.
    let mut pause = node.timing.silence / 2;
    loop {
        let committed = node.raft_status().committed;
        sleep(std::mem::replace(&mut pause, node.timing.report)).await;
        let status = node.raft_status();
        let stays = |id: &NodeId| node.view().registry.members.get(id).is_some_and(|member| !member.is_leaving());
        let counts = |id: &NodeId| status.voters.contains(id) || (stays(id) && Instant::now() >= rests_until);
        let members: BTreeSet<NodeId> = status.peers.keys().copied().filter(counts).collect();
        let served = || members.iter().copied().filter(|id| is_served(node, leader_state, *id, committed)).collect();
        let missed: BTreeSet<NodeId> = &members - &served();
        if missed.is_empty() || node.bug == Some(SimulatedBug::NeverHandsOver) {
            continue;
        }
        pause = node.timing.silence / 2;
        let count = |nodes: &BTreeSet<NodeId>| Following::of(&status.voter_sets, nodes);
        // Without a majority, leases are running out. Otherwise there is time to ignore a member that is restarting:
        // it counts only if the same process is reached twice.
        let is_urgent = !count(&served()).is_majority;
        let first = if is_urgent { BTreeMap::new() } else { ask_voters(node, &missed).await };
        if !is_urgent && first.values().flat_map(Reached::values).all(|process| *process == UNCONFIRMED) {
            continue;
        }
        let (own, others) = tokio::join!(node.reach(&missed, node.timing.election_max), ask_voters(node, &members));
        // A member without greetings is taken to be unable to dial this node once its lease has run out.
        let is_recent = |id: NodeId| {
            Duration::from_micros(leader_state.with_table(|table, now_us| table.silent_us(id, now_us)))
                < node.timing.silence
        };
        let own = own.into_iter().filter(|(id, process)| *process != UNCONFIRMED || is_recent(*id));
        let own = count(&(&served() | &own.map(|(id, _)| id).collect()));
        // Of two clocks that disagree, this node's may be the wrong one. A voter that hears more of them can tell.
        let may_try = |voter: NodeId| {
            Instant::now() >= rests_until && leader_state.heard(voter).is_some_and(|heard| !heard.said.disk_low)
        };
        let heirs = others
            .into_iter()
            .filter(|(voter, _)| !own.is_majority || node.would_stay(leader_state, *voter) || may_try(*voter));
        let heirs = heirs.map(|(voter, mut reached)| {
            let earlier = |id: &NodeId| {
                first.get(&voter).and_then(|first| first.get(id)).copied().filter(|it| *it != UNCONFIRMED)
            };
            reached.retain(|id, process| {
                members.contains(id) && (!own.is_majority || !missed.contains(id) || earlier(id) == Some(*process))
            });
            // Its open connections with this node work, even if new ones do not.
            let this = (!missed.contains(&voter)).then_some(node.id);
            (count(&reached.into_keys().chain([voter]).chain(this).collect()), node.engine.matched(voter), voter)
        });
        if let Some((best, _, heir)) = heirs.max().filter(|(best, ..)| best.is_majority && *best > own) {
            return (heir, !own.is_majority || (best.voters > own.voters && node.would_stay(leader_state, heir)));
        }
    }
}

/// Whether a member reports and gets the log. A learner that has all of it gets no heartbeats.
fn is_served(node: &Node, leader_state: &LeaderState, member: NodeId, committed: u64) -> bool {
    let recently = node.timing.silence / 2;
    let reports = leader_state.with_table(|table, now_us| {
        table.reachable(member, now_us) && Duration::from_micros(table.silent_us(member, now_us)) <= recently
    });
    let is_quiet = || !node.raft_status().voters.contains(&member) && node.engine.matched(member) >= committed;
    member == node.id || (reports && (node.engine.is_followed_by(member, recently) || is_quiet()))
}

/// Which of these members each voter reaches. Only voters that follow this leader are asked, as no other can take over.
async fn ask_voters(node: &Node, members: &BTreeSet<NodeId>) -> BTreeMap<NodeId, Reached> {
    let within = node.timing.election_max;
    let mut voters = node.raft_status().voters.clone();
    voters.retain(|voter| node.is_eligible(*voter) && node.engine.is_followed_by(*voter, node.timing.silence / 2));
    let voters = &voters;
    let ask = |voter: NodeId| async move {
        let request = ReachRequest { nodes: members.iter().copied().collect(), timeout_ms: millis(within) };
        match ContactClient::new(node.peers.link(voter).await.ok()?.channel).reach(request).await {
            Ok(reply) => Some((voter, reply.into_inner().reached.iter().map(|one| (one.node, one.process)).collect())),
            // Its release cannot tell. It is likely to reach the voters that this node can dial.
            Err(status) if is_unknown_method(&status) => Some((
                voter,
                voters.intersection(members).filter(|id| **id != node.id).map(|id| (*id, UNCONFIRMED)).collect(),
            )),
            Err(_) => None,
        }
    };
    let asked = join_all(voters.iter().map(|voter| timeout(within * 4, ask(*voter))).collect::<Vec<_>>());
    asked.await.into_iter().flatten().flatten().collect()
}

impl Following {
    fn of(voter_sets: &[BTreeSet<NodeId>], nodes: &BTreeSet<NodeId>) -> Self {
        Self {
            is_majority: voter_sets.iter().all(|voters| voters.intersection(nodes).count() * 2 > voters.len()),
            voters: nodes.iter().filter(|node| voter_sets.iter().any(|voters| voters.contains(node))).count(),
            members: nodes.len(),
        }
    }
}
