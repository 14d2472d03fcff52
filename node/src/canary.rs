//! Proof that the cluster lives. Once a minute the leader writes a log entry that changes nothing, and takes the time until no node decides by
//! the state before it: a revoked key goes the same way. Then it asks every node by which state its gateway decides, and for the digest of the
//! state behind that entry, which must be the same everywhere.
//!
//! The canary is an entry and not a key: keys that come and go every minute would push everything else out of the audit log.

use futures::future::join_all;
use gateway::GatewayHandle;
use machine::{Actor, Command, RequestId, Wall, member::Member};
use metrics::gauge;
use pki::enrol::Registrar;
use proto::peer::{LookRequest, targets_client::TargetsClient};
use raft::{CommittedWrite, Digest, Fence, FenceState, RaftRole};
use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};

/// How often a node looks whether it leads and an entry is due.
const TICK: Duration = Duration::from_secs(1);
/// Between two entries.
const INTERVAL: Duration = Duration::from_secs(60);
/// Digests take at most one part in so many of a processor's time: a large state is read less often.
const DIGEST_PART: u32 = 100;
/// How long nodes may take to enforce the entry: longer than a lease lasts with the timing `wan`.
const FENCE: Duration = Duration::from_secs(15);
/// How long a node may take to read its whole state.
const PATIENCE: Duration = Duration::from_secs(30);

/// Writes the entries of a node that leads, and answers for this one.
#[derive(Clone)]
pub struct Canary {
    registrar: Registrar,
    gateway: Arc<OnceLock<GatewayHandle>>,
}

/// What a node makes of an entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CanaryObservation {
    /// The entry by whose state its gateway decides; 0 if it does not run.
    pub(crate) decides_by: u64,
    /// Of the state behind the entry that was asked for, if the node still knows.
    pub(crate) digest: Option<Digest>,
}

impl Canary {
    pub(crate) const fn new(registrar: Registrar, gateway: Arc<OnceLock<GatewayHandle>>) -> Self {
        Self { registrar, gateway }
    }

    /// What this node makes of an entry.
    pub(crate) async fn own(&self, index: u64) -> CanaryObservation {
        let decides_by = self.gateway.get().map_or(0, GatewayHandle::decides_by);
        let raft = self.registrar.raft().clone();
        let digest = tokio::task::spawn_blocking(move || raft.proof(index)).await;
        CanaryObservation { decides_by, digest: digest.ok().and_then(Result::ok).flatten() }
    }

    /// The same of another node; nothing if it does not answer.
    async fn of(&self, member: &Member, index: u64) -> Option<CanaryObservation> {
        if member.id == self.registrar.node {
            return Some(self.own(index).await);
        }
        let asking = async {
            let channel = self.registrar.dial(member).await?;
            TargetsClient::new(channel).look(LookRequest { canary: index, ..LookRequest::default() }).await
        };
        let reply = timeout(PATIENCE, asking).await.ok()?.ok()?.into_inner();
        Some(CanaryObservation { decides_by: reply.decides_by, digest: Digest::try_from(&*reply.state_digest).ok() })
    }

    /// Writes an entry a minute while this node leads. Ends when it is aborted.
    pub async fn keep(self) {
        gauge!("quorate_canary_last_success_timestamp_seconds").set(0.0);
        let mut due = Instant::now();
        loop {
            sleep(TICK).await;
            let raft = self.registrar.raft();
            if raft.local().role != RaftRole::Leader || !raft.view().registry.is_initialized() {
                gauge!("quorate_canary_seconds").set(0.0);
                gauge!("quorate_states_differing").set(0.0);
                due = Instant::now();
                continue;
            }
            if Instant::now() < due {
                continue;
            }
            let began = Instant::now();
            let written = self.write().await;
            let reading = Instant::now();
            match written {
                Ok(written) => self.compare(&written).await,
                Err(error) => tracing::debug!(%error, "the entry that proves that the cluster lives was not written"),
            }
            due = began + INTERVAL.max(reading.elapsed().saturating_mul(DIGEST_PART));
        }
    }

    async fn write(&self) -> Result<CommittedWrite, String> {
        let random = pki::random().map_err(|error| error.to_string())?;
        let request = RequestId { issued: Wall(self.registrar.now_ms()), random: u128::from_be_bytes(random) };
        let began = Instant::now();
        let proposed = self.registrar.raft().propose(
            request,
            Actor::Node(self.registrar.node),
            Command::Nothing,
            Fence::Within(FENCE),
        );
        let written = proposed.await.map_err(|error| error.to_string())?;
        gauge!("quorate_canary_seconds").set(began.elapsed().as_secs_f64());
        if written.fence.iter().all(|(_, state)| *state != FenceState::Pending) {
            gauge!("quorate_canary_last_success_timestamp_seconds").set(seconds(self.registrar.now_ms()));
        }
        Ok(written)
    }

    /// Looks whether all nodes make the same of an entry.
    async fn compare(&self, written: &CommittedWrite) {
        let index = written.index;
        let view = self.registrar.raft().view();
        let asked = view.registry.members.values().map(async |member| (member, self.of(member, index).await));
        let seen: Vec<(&Arc<Member>, CanaryObservation)> =
            join_all(asked).await.into_iter().filter_map(|(member, seen)| Some((member, seen?))).collect();
        let digests: Vec<(&str, Digest)> =
            seen.iter().filter_map(|(member, seen)| Some((member.name.as_str(), seen.digest?))).collect();
        let mut wrong = differing(&digests);
        // What the session says of a node must hold for its gateway.
        let enforces = |id| written.fence.contains(&(id, FenceState::Applied));
        let late = seen.iter().filter(|(member, seen)| enforces(member.id) && (1..index).contains(&seen.decides_by));
        wrong.extend(late.map(|(member, _)| member.name.as_str()));
        wrong.sort_unstable();
        wrong.dedup();
        gauge!("quorate_states_differing").set(u32::try_from(wrong.len()).unwrap_or(u32::MAX));
        if !wrong.is_empty() {
            tracing::error!(
                index,
                nodes = wrong.join(", "),
                "nodes do not hold the state that the others hold: see docs/alerts.md#quoratestatesdiffer"
            );
        }
    }
}

/// The nodes whose digest is not that of the most.
fn differing<'a>(digests: &[(&'a str, Digest)]) -> Vec<&'a str> {
    let mut counts: BTreeMap<Digest, usize> = BTreeMap::new();
    for (_, digest) in digests {
        *counts.entry(*digest).or_default() += 1;
    }
    let common = counts.iter().max_by_key(|(_, count)| **count).map(|(digest, _)| *digest);
    digests.iter().filter(|(_, digest)| Some(*digest) != common).map(|(name, _)| *name).collect()
}

#[expect(clippy::cast_precision_loss, reason = "metrics are doubles; seconds stay far below 2^53")]
fn seconds(ms: u64) -> f64 {
    (ms / 1000) as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_minority_differs() {
        let of = |numbers: [u8; 3]| ["n1", "n2", "n3"].into_iter().zip(numbers.map(|number| [number; 32])).collect();
        let digests: Vec<(&str, Digest)> = of([1, 1, 1]);
        assert!(differing(&digests).is_empty() && differing(&[]).is_empty());
        let digests: Vec<(&str, Digest)> = of([2, 1, 2]);
        assert_eq!(differing(&digests), ["n2"]);
        let digests: Vec<(&str, Digest)> = of([3, 2, 1]);
        assert_eq!(differing(&digests).len(), 2);
    }
}
