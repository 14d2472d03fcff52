//! Ends the tenancies of processes that can no longer hold a lease. The leader writes one small entry that ends all
//! standing shares of a node. The tokens left in them count as spent.

use crate::{node::Node, session::leader_state::LeaderState};
use machine::{Actor, Command, Entry, Proposal, member::NodeId};
use std::{sync::Arc, time::Duration};

/// Check interval. Ending a tenancy late only leaves part of some limits unused for longer.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Watches the leases until Raft stops.
pub(crate) async fn follow(node: Arc<Node>) {
    let mut leader_states = node.watch_leader_state();
    loop {
        let leader_state: Option<Arc<LeaderState>> = leader_states.borrow_and_update().clone();
        if let Some(leader_state) = &leader_state {
            let over = leader_state.tenancies_over(&node.applied().state.buckets.tenancies);
            if !over.is_empty() {
                end(&node, leader_state, &over).await;
            }
        }
        tokio::select! {
            changed = leader_states.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(CHECK_INTERVAL), if leader_state.is_some() => {}
        }
    }
}

/// INVARIANT: the entry is written only under the leadership that checked the leases, because another leader may have
/// granted new ones (checked by the simulation's `end-in-another-term`).
async fn end(node: &Node, leader_state: &LeaderState, over: &[(NodeId, u32)]) {
    let voters = node.raft_status().voters.clone();
    if !leader_state.knows_time(&voters) || node.disk.is_short() {
        return;
    }
    let at = leader_state.time(&voters);
    let propose = |(member, number): &(NodeId, u32)| {
        let command = Command::EndTenancy { node: *member, number: *number };
        Proposal { request: leader_state.request(at.wall), actor: Actor::Node(node.id), command }
    };
    let proposals = over.iter().map(propose).collect();
    let entry = Entry { at, terms: node.timing.terms(), proposals, acquires: Vec::new() };
    // A failure is retried for as long as this node is the leader. The command is idempotent.
    match node.engine.write(leader_state.leader_term, entry.into()).await.await {
        Ok(_) => tracing::info!(?over, "the leases of these nodes have expired: their tenancies were ended"),
        Err(error) => tracing::debug!(?error, "the end of tenancies was not written"),
    }
}
