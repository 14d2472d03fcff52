//! What happens to a node's membership when it stops. Most nodes are permanent members and restart with the same
//! identity. A pool node leaves the cluster when it stops, and its data directory is emptied, so the next start joins
//! as a new node.

use super::{BootError, signals::ShutdownReason};
use crate::directory::Directory;

/// A node's membership after it has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FinalMembership {
    /// The data directory is kept: the node restarts with the same identity, or an operator decides what to do with it.
    Kept,
    /// The node belonged to a pool, and the cluster has removed it.
    Left,
}

/// Stops consensus. A pool node leaves the cluster first. The gateway must already be drained.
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
    /// Empties the data directory if the node has left. A node that was removed while it was down (`away`) has served
    /// nothing, and exits with an error so that it gets restarted.
    pub(super) fn settle(self, directory: &Directory, away: bool) -> Result<(), BootError> {
        if self == Self::Kept {
            return Ok(());
        }
        directory.clear()?;
        tracing::info!("the node has left the cluster, and its data directory is empty: it joins again as a new node");
        if away { Err(BootError::RemovedWhileAway) } else { Ok(()) }
    }
}
