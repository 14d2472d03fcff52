//! What a starting node does with data below [`FEATURE_LEVEL_MIN`]. It exits, so that a rolling upgrade ends at its first
//! node. After `quorate migrate` it takes part in consensus instead, and serves nothing until an operator raises the level.
//!
//! The level cannot rise at the start. Each node has another checkpoint, so their states would differ. Nor can a leader
//! raise it: older releases reject that entry from a node.

use super::{BootError, RETRY};
use crate::directory::Directory;
use machine::{FEATURE_LEVEL_MIN, command::Initialize};
use pki::identity::NodeIdentity;

/// The lowest feature level with which the node may start. Fails if the first entry of a new cluster is below it.
pub(super) fn level_min(
    directory: &Directory,
    identity: &NodeIdentity,
    first_entry: Option<&Initialize>,
) -> Result<u32, BootError> {
    if directory.is_migrated()? {
        return Ok(0);
    }
    match first_entry.filter(|first| !identity.took_part && first.feature_level < FEATURE_LEVEL_MIN) {
        Some(first) => Err(BootError::OldLevel { folder: directory.path().to_owned(), level: first.feature_level }),
        None => Ok(FEATURE_LEVEL_MIN),
    }
}

/// Adds the directory and the remedies to the error about old data.
pub(super) fn explain(error: raft::StartError, directory: &Directory) -> BootError {
    match error {
        raft::StartError::OldLevel(level) => BootError::OldLevel { folder: directory.path().to_owned(), level },
        error => error.into(),
    }
}

/// Waits until this node's state has a level at which it serves.
pub(super) async fn wait(raft: &raft::Handle) {
    let mut views = raft.watch();
    let warning = async {
        // A node that only lags behind the raise must not ask for it.
        while !raft.read().await.is_ok_and(|view| !view.registry.is_servable()) {
            tokio::time::sleep(RETRY).await;
        }
        tracing::warn!("this node serves nothing until the migration ends: run `quoratectl cluster finalize-upgrade`");
        std::future::pending::<()>().await;
    };
    let raised = async {
        let has_stopped = views.wait_for(|view| view.registry.is_servable()).await.is_err();
        // The end of Raft ends the node, and must not start its gateway first.
        if has_stopped {
            std::future::pending::<()>().await;
        }
    };
    tokio::select! {
        biased;
        () = raised => {}
        () = warning => {}
    }
}
