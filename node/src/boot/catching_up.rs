//! When a starting node opens its gateway: once it has every acknowledged write, or else once it is clear that no leader
//! is in reach. A node that starts alone has no lease, so it serves only what the operator has allowed for that case.

use super::RETRY;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A node that catches up sooner logs no progress.
const PROGRESS_DELAY: Duration = Duration::from_secs(1);
/// The interval between lines of progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// Logs how much of the leader's log this node has, for as long as it is behind. Never resolves.
pub(super) async fn log_progress(raft: raft::Handle) {
    loop {
        sleep(PROGRESS_DELAY).await;
        let local = raft.local();
        // A new node learns the commit index only once it can dial the leader.
        let committed = local.leader_committed.filter(|committed| local.applied < *committed);
        let is_new = !raft.view().registry.members.contains_key(&local.node);
        if let Some(leader) = local.leader.filter(|_| committed.is_some() || is_new) {
            let (received, applied) = (local.last_index, local.applied);
            tracing::info!(leader = raft.name_of(leader), received, applied, committed, "catching up with the leader");
            sleep(PROGRESS_INTERVAL.saturating_sub(PROGRESS_DELAY)).await;
        }
    }
}

/// Waits until the gateway may start. Returns whether the node has caught up.
pub(super) async fn wait(raft: &raft::Handle) -> bool {
    tokio::select! {
        () = catch_up(raft) => true,
        () = alone(raft) => {
            tracing::warn!("no leader is reachable: the gateway starts isolated, with the state on this node's disk");
            false
        }
    }
}

/// Waits until this node has applied every write acknowledged so far.
async fn catch_up(raft: &raft::Handle) {
    let mut said = None;
    while let Err(error) = raft.read().await {
        if error != raft::ReadError::Behind && said.as_ref() != Some(&error) {
            tracing::info!(%error, "waiting for the cluster");
            said = Some(error);
        }
        sleep(RETRY).await;
    }
}

/// Resolves once the node has had no session for longer than a short fault lasts, and enforces all that its log marks as
/// committed. Never resolves on a node that knows it was removed.
async fn alone(raft: &raft::Handle) {
    let (allowances, mut since) = (raft.allowances(), Instant::now());
    loop {
        let local = raft.local();
        if local.session != raft::SessionStatus::Seeking || allowances.outage().is_removed() {
            since = Instant::now();
        } else if since.elapsed() >= allowances.outage().patience() && local.enforced >= local.committed {
            return;
        }
        sleep(RETRY).await;
    }
}
