//! Stops a starting node whose certificate the cluster no longer accepts, because its CA is retired. Otherwise the node
//! would wait for a leader without end. A node that has reached a leader since its start is never stopped here.

use futures::future::join_all;
use machine::member::MemberStanding;
use pki::{identity::NodeIdentity, retired::witness_of_retirement, trust::Trust};
use std::{collections::BTreeSet, future::pending, path::Path, time::Duration};
use tokio::time::{sleep, timeout};

/// The interval between checks, and the timeout of each.
const INTERVAL: Duration = Duration::from_secs(2);

/// The number of checks that must agree. A voter that holds the new CA's key renews its certificate meanwhile.
const CHECKS: u32 = 3;

/// The checks between two warnings.
const REMINDER_CHECKS: u32 = 30;

/// The maximum number of addresses that are asked.
const ADDRESSES_MAX: usize = 32;

/// Who says that this node's CA is retired.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum RetirementWitness {
    /// A member that has joined since, or no member at all. It must not be able to stop the node.
    Unknown,
    Voter,
}

/// Resolves, with the cause and the remedy, once it is certain that this node is locked out. `named` has the addresses
/// in its settings.
pub(super) async fn wait(
    raft: raft::Handle,
    trust: Trust,
    identity: &NodeIdentity,
    folder: &Path,
    named: Vec<String>,
) -> String {
    let (mut agreed, mut suspected) = (0, 0);
    let remedy = || raft::rejoin_remedy(identity.name.as_str(), folder);
    // A certificate from an external CA is replaced there, and the node can keep its data.
    while !identity.signed_outside && raft.local().leader_heard_ms.is_none() {
        sleep(INTERVAL).await;
        let is_seeking = raft.local().session == raft::SessionStatus::Seeking;
        let witness = if is_seeking { best_witness(&raft, &trust, identity, &named).await } else { None };
        agreed = if witness == Some(RetirementWitness::Voter) { agreed + 1 } else { 0 };
        suspected = if witness == Some(RetirementWitness::Unknown) { (suspected + 1) % REMINDER_CHECKS } else { 0 };
        if agreed == CHECKS {
            return format!(
                "the cluster has retired the CA that signed this node's certificate: the data directory is an older \
                 copy, or the node missed a CA rotation. {}",
                remedy()
            );
        }
        if suspected == CHECKS {
            tracing::error!(
                "unknown nodes with a newer CA respond at the members' addresses. If they belong to another cluster, \
                 correct the setting cluster.peers. Otherwise this data directory is older than a CA rotation. {}",
                remedy()
            );
        }
    }
    pending().await
}

/// Asks at every known address, because voters may have moved, even to each other's addresses.
async fn best_witness(
    raft: &raft::Handle,
    trust: &Trust,
    identity: &NodeIdentity,
    named: &[String],
) -> Option<RetirementWitness> {
    let view = raft.view();
    let members = || view.registry.members.values();
    let eligible = members().filter(|member| member.standing == MemberStanding::Eligible);
    let registered = eligible.map(|member| (&member.address, &member.public_key));
    let told = identity.peers.iter().filter(|_| view.registry.revision < identity.peers_revision);
    let (mut addresses, keys): (Vec<_>, Vec<_>) =
        registered.chain(told.map(|peer| (&peer.address, &peer.public_key))).unzip();
    addresses.extend(named.iter().chain(members().map(|member| &member.address)));
    let mut seen = BTreeSet::new();
    addresses.retain(|address| seen.insert(*address));
    let mut asked = Vec::new();
    for address in addresses.into_iter().take(ADDRESSES_MAX) {
        asked.push(timeout(INTERVAL, witness_of_retirement(trust, address)));
    }
    let witnesses = join_all(asked).await.into_iter().flatten().flatten();
    witnesses.map(|key| if keys.contains(&&key) { RetirementWitness::Voter } else { RetirementWitness::Unknown }).max()
}
