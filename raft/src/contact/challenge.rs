//! Replaces a leader that does not keep a majority leased.
//!
//! Such a leader may be slow, deaf or closed to incoming connections. Its heartbeats still keep the voters from electing
//! another, and it may be unable to ask who would do better. So a voter that it fails to serve greets the other voters.
//! If a majority is near to this voter and is not served either, the voter campaigns as if the leader had handed over.
//!
//! A majority must agree, so a voter with a bad link of its own deposes no leader. The majority must be near, so a
//! cluster whose links are all slow keeps its leader.

use crate::{environment::SimulatedBug, node::Node, session::service::ServiceLevel};
use futures::StreamExt;
use machine::member::NodeId;
use std::{collections::BTreeSet, sync::Arc};
use tokio::time::sleep;

/// Watches the service of every leader that this node follows. Runs until the node stops.
pub(crate) async fn follow(node: Arc<Node>) {
    if node.bug == Some(SimulatedBug::NeverHandsOver) {
        return;
    }
    loop {
        sleep(node.timing.report).await;
        if let Some(leader) = doubted_leader(&node)
            && should_challenge(&node, leader).await
        {
            tracing::warn!(
                leader = node.name_of(leader),
                "the leader does not keep a majority leased, and this node can: starting an election"
            );
            node.engine.challenge(leader).await;
        }
    }
}

async fn should_challenge(node: &Node, leader: NodeId) -> bool {
    if !has_majority(node, leader, false).await {
        return false;
    }
    // Links that have just been repaired serve the leader too. It gets this long to use them.
    sleep(node.timing.lease / 4).await;
    while doubted_leader(node) == Some(leader) {
        if node.wants_another_leader() {
            return has_majority(node, leader, true).await && node.wants_another_leader();
        }
        sleep(node.timing.heartbeat).await;
    }
    false
}

impl Node {
    /// Whether the leader fails to serve this node, and this node could follow another.
    pub(super) fn wants_another_leader(&self) -> bool {
        self.service_level() == ServiceLevel::Failing && self.pace.is_lease_due() && !self.disk.is_short()
    }
}

/// The leader, if it serves this node badly and this node could take its place.
fn doubted_leader(node: &Node) -> Option<NodeId> {
    let status = node.raft_status();
    let may_lead = status.voters.contains(&node.id) && node.is_eligible(node.id) && !node.is_stopping();
    // A new leader that has a long log to apply grants no lease yet, and this node would not either.
    let is_current = status.committed.saturating_sub(node.applied().index()) <= crate::lead::CAUGHT_UP_LAG_MAX;
    let is_doubted = may_lead && is_current && node.service_level() < ServiceLevel::Good;
    status.leader.filter(|leader| *leader != node.id && is_doubted)
}

/// Whether this node and the voters near it are a majority without `leader`. With `must_agree`, only voters count that
/// want another leader, and would vote for this node's log.
async fn has_majority(node: &Node, leader: NodeId, must_agree: bool) -> bool {
    let status = node.raft_status();
    let others = &status.voters - &BTreeSet::from([leader]);
    let (mut greetings, mut near) = (node.greetings(&others, node.timing.election_max), BTreeSet::from([node.id]));
    while let Some(greeting) = greetings.next().await {
        let Some(greeting) = greeting.filter(|greeting| greeting.is_near(&node.timing)) else { continue };
        let reply = &greeting.reply;
        // The voter with the longest log campaigns itself.
        let has_longer_log = reply.leader == leader && reply.last_index > node.raft_status().last_index;
        if !must_agree || (reply.wants_another_leader && !has_longer_log) {
            near.insert(greeting.node);
        }
        if status.is_majority(&near) {
            return true;
        }
    }
    false
}
