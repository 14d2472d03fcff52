//! Looks for the nodes that a recovery or restore has left behind, so that health names those that run again. A
//! majority of them continues as a cluster of its own, and accepts credentials that this one has revoked.
//!
//! It never stops them: this cluster may be a drill, and they may be production. It only makes a TLS handshake at each
//! node's last address. The key identifies the node, because the two sides may no longer share a CA.

use super::runner::LeaderJob;
use crate::{faults, service::health::SharedFindings};
use futures::future::join_all;
use machine::{
    Registry, Wall,
    lineage::{FormerMember, Lineage},
};
use pki::retired::key_at;
use proto::health::HealthCode;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The time between two rounds, and the timeout of each handshake.
const INTERVAL: Duration = Duration::from_secs(5);
/// How long a node that does not respond is looked for. Its address may be another service's by then.
const WATCH_MS: u64 = 30 * 24 * 60 * 60 * 1000;
/// Maximum nodes that the message names.
const NAMED_MAX: usize = 10;

/// Watches the old nodes' addresses while this node is the leader.
#[derive(Clone)]
pub(super) struct OldNodeWatch {
    raft: raft::Handle,
    findings: SharedFindings,
}

impl OldNodeWatch {
    /// `None` if a test has turned it off.
    pub(super) fn new(raft: raft::Handle, findings: SharedFindings) -> Option<Self> {
        faults::at_start().is_none_or(|faults| !faults.ignores_old_nodes).then_some(Self { raft, findings })
    }
}

impl LeaderJob for OldNodeWatch {
    const NAME: &'static str = "old_nodes";

    async fn lead(self) {
        let mut running = Vec::new();
        loop {
            let watched = watched(&self.raft.view().registry, self.raft.time().wall, &running);
            running = join_all(watched.into_iter().map(if_running)).await.into_iter().flatten().collect();
            self.findings.lock().old_nodes = message(&running).map(|text| HealthCode::OldNodesRunning.fault(text));
            sleep(INTERVAL).await;
        }
    }
}

/// The old nodes to look for. An address that a member has taken is not theirs any more.
fn watched(registry: &Registry, now: Wall, running: &[FormerMember]) -> Vec<FormerMember> {
    let mut old = Lineage::of(registry).left_behind;
    old.retain(|node| now < node.since.plus_ms(WATCH_MS) || running.contains(node));
    old.retain(|node| registry.members.values().all(|member| member.address != node.address));
    old
}

async fn if_running(node: FormerMember) -> Option<FormerMember> {
    let key = timeout(INTERVAL, key_at(&node.address)).await.ok()??;
    node.has_key(&key).then_some(node)
}

fn message(running: &[FormerMember]) -> Option<String> {
    let mut names: Vec<String> =
        running.iter().take(NAMED_MAX).map(|node| format!("{} at {}", node.name, node.address)).collect();
    names.extend((running.len() > NAMED_MAX).then(|| format!("and {} more", running.len() - NAMED_MAX)));
    let names = (!names.is_empty()).then(|| names.join(", "))?;
    Some(format!("nodes from before a recovery or restore are running, which is expected only in a drill: {names}"))
}
