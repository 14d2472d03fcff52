//! Helpers for the longer bugs that [`allowances::inject_bug`] injects to prove that the chaos tests find them. A
//! release build calls none of this.

use crate::{lead::Committed, node::Node, session::leader_state::LeaderState, status::FenceState};
use machine::{Applied, Outcome, Proposal, allowance::AcquireReply};
use std::time::Duration;

/// Whether a chaos run has created its first keys. A bug that struck earlier would keep the run from starting.
pub(crate) fn has_begun(node: &Node) -> bool {
    node.applied().index() > 200
}

/// Returns the outcome that a proposal would have, and proposes it in the background.
pub(crate) fn uncommitted(
    node: &Node,
    leader: &LeaderState,
    proposal: Proposal,
    bytes: usize,
    within: Duration,
) -> Committed {
    let (applied, at) = (node.applied(), leader.time(&node.raft_status().voters));
    let Applied { outcome, index } = applied.state.clone().apply(applied.index() + 1, at, &proposal);
    let batcher = node.batcher.clone();
    tokio::spawn(async move { batcher.propose(proposal, bytes, within).await });
    unfenced(node, outcome, index)
}

/// Claims that every member enforces a write.
pub(crate) fn unfenced(node: &Node, outcome: Outcome, index: u64) -> Committed {
    let fence = node.view().registry.members.keys().map(|member| (*member, FenceState::Applied)).collect();
    Committed { outcome, index, fence, fence_lost: false }
}

/// Adds one token to each grant.
pub(crate) fn with_extra_token(reply: &AcquireReply) -> AcquireReply {
    let mut reply = reply.clone();
    reply.grants.iter_mut().for_each(|grant| grant.amount += 1);
    reply
}

/// Slow workers are not a bug, but they make one last long enough to be observed.
pub(crate) async fn slow_workers() {
    tokio::time::sleep(Duration::from_millis(500)).await;
}
