//! How a node stops in the cluster's eyes. Most are members for good, and come back as themselves. A node of a pool leaves the cluster
//! when it stops, and its data directory is emptied: the next start joins as a new node.

use super::{BootError, signals::ShutdownReason};
use crate::directory::Directory;

/// What is left of a node's membership when it has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FinalMembership {
    /// It comes back as the same node, or an operator decides about its data.
    Kept,
    /// It was of a pool, and the cluster has removed it.
    Left,
}

/// Stops consensus; a node of a pool leaves the cluster first. Its gateway has been drained.
pub(super) async fn stop(raft: &raft::Handle, ended: &ShutdownReason) -> FinalMembership {
    let is_of_pool = raft.is_of_pool();
    let has_left = if is_of_pool && *ended != ShutdownReason::Removed {
        raft.leave().await
    } else {
        raft.stop().await;
        is_of_pool
    };
    if has_left { FinalMembership::Left } else { FinalMembership::Kept }
}

impl FinalMembership {
    /// Sees to the data directory. A node that was removed while it was `away` has served nothing and ends with an error, so that it is
    /// started again.
    pub(super) fn settle(self, directory: &Directory, away: bool) -> Result<(), BootError> {
        if self == Self::Kept {
            return Ok(());
        }
        directory.clear()?;
        tracing::info!("the node has left the cluster, and its data directory is empty: it joins again as a new node");
        if away { Err(BootError::RemovedWhileAway) } else { Ok(()) }
    }
}
