//! Stops a starting node whose certificate the cluster no longer accepts, because its CA is retired. Otherwise the node
//! would wait for a leader without end. A node that has reached a leader since its start is never stopped here.

use futures::future::join_all;
use machine::member::MemberStanding;
use pki::{identity::NodeIdentity, retired::has_retired_own_ca, trust::Trust};
use std::{future::pending, path::Path, time::Duration};
use tokio::time::{sleep, timeout};

/// The interval between checks, and the timeout of each.
const INTERVAL: Duration = Duration::from_secs(2);

/// The number of checks that must agree. A voter that holds the new CA's key renews its certificate meanwhile.
const CHECKS: u32 = 3;

/// The maximum number of voters that are asked.
const VOTERS_MAX: usize = 16;

/// Resolves, with the cause and the remedy, once it is certain that this node is locked out.
pub(super) async fn wait(raft: raft::Handle, trust: Trust, identity: &NodeIdentity, folder: &Path) -> String {
    let mut agreed = 0;
    // A certificate from an external CA is replaced there, and the node can keep its data.
    while !identity.signed_outside && raft.local().leader_heard_ms.is_none() {
        sleep(INTERVAL).await;
        let is_seeking = raft.local().session == raft::SessionStatus::Seeking;
        agreed = if is_seeking && is_retired(&raft, &trust, identity).await { agreed + 1 } else { 0 };
        if agreed == CHECKS {
            return format!(
                "the cluster has retired the CA that signed this node's certificate: the data directory is an older \
                 copy, or the node missed a CA rotation. {}",
                raft::rejoin_remedy(identity.name.as_str(), folder)
            );
        }
    }
    pending().await
}

/// Whether any other voter has retired this node's CA.
async fn is_retired(raft: &raft::Handle, trust: &Trust, identity: &NodeIdentity) -> bool {
    let view = raft.view();
    let members = view.registry.members.values().filter(|member| member.standing == MemberStanding::Eligible);
    let registered = members.map(|member| (member.id, &member.address, &member.public_key));
    let told = identity.peers.iter().filter(|_| view.registry.revision < identity.peers_revision);
    let voters = registered.chain(told.map(|peer| (peer.node, &peer.address, &peer.public_key)));
    let mut asked = Vec::new();
    for (_, address, key) in voters.filter(|(id, ..)| *id != identity.node).take(VOTERS_MAX) {
        asked.push(timeout(INTERVAL, has_retired_own_ca(trust, address, key)));
    }
    join_all(asked).await.contains(&Ok(true))
}
