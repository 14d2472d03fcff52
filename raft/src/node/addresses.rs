//! The task that tells the peers' connections where each member is.

use crate::{adapt::engine::RaftStatus, applied::AppliedState, peers::Peers};
use imbl::OrdMap;
use std::{collections::BTreeMap, sync::Arc};
use tokio::sync::watch;

/// Updates the peers' addresses as the registry and Raft's membership change.
pub(super) async fn follow(
    peers: Arc<Peers>,
    mut applied: watch::Receiver<Arc<AppliedState>>,
    mut standing: watch::Receiver<Arc<RaftStatus>>,
) {
    let (mut known, mut joined) = (OrdMap::new(), BTreeMap::new());
    loop {
        let members = applied.borrow_and_update().state.registry.members.clone();
        if !members.ptr_eq(&known) {
            peers.set_registry(members.iter().map(|(id, member)| (*id, member.address.clone())).collect());
            known = members;
        }
        {
            let standing = standing.borrow_and_update();
            if *standing.peers != joined {
                joined.clone_from(&standing.peers);
                peers.set_membership(joined.clone());
            }
        }
        let ended = tokio::select! {
            changed = applied.changed() => changed.is_err(),
            changed = standing.changed() => changed.is_err(),
        };
        if ended {
            return;
        }
    }
}
