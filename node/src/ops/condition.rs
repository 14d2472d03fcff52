//! The node's health, as the health checks report it, derived from the components that are running.

use super::metrics;
use crate::config::NodeConfig;
use admin::admins_end;
use clock::SystemClock;
use gateway;
use pki::trust::Trust;
use serde_json::{Value, json};
use std::{
    path::PathBuf,
    sync::{
        OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Instant,
};

/// A restarted node waits at most so many leases for its tenancy. That allows for two elections. A leader with a full
/// disk ends no tenancy, and must not keep the node from serving its other routes.
const TENANCY_LEASES_MAX: u32 = 3;

/// The node's health. Components register here as they start.
pub struct Condition {
    name: String,
    zone: Option<String>,
    data_dir: PathBuf,
    recorder: Option<metrics::Metrics>,
    node: OnceLock<(u64, [u8; 16])>,
    raft: OnceLock<raft::Handle>,
    trust: OnceLock<Trust>,
    gateway: OnceLock<gateway::GatewayHandle>,
    /// When a check first found the node with a lease.
    leased_since: OnceLock<Instant>,
    /// Whether a check has found the node serving.
    has_served: AtomicBool,
    draining: AtomicBool,
}

/// Why a node should get no traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotReady {
    /// Consensus has not started yet.
    #[error("the node is starting")]
    Starting,
    /// The node does not yet have the writes that were acknowledged while it was down, cannot get places yet, or is a
    /// voter that the leader has not replicated to yet.
    #[error("the node has not caught up with the cluster yet")]
    CatchingUp,
    /// The node has caught up, and the cluster is below the feature levels at which it serves.
    #[error("the cluster is being migrated: run `quoratectl cluster finalize-upgrade`")]
    Migrating,
    /// The node holds no lease: it has not heard from a leader with a majority for longer than a lease lasts.
    #[error("the node is isolated: no leader is reachable")]
    Isolated,
    /// The node was removed from the cluster.
    #[error("the node has been removed from the cluster")]
    Removed,
    /// Raft has stopped.
    #[error("consensus has failed on this node: see its log")]
    Failed,
    /// The node is stopping.
    #[error("the node is draining")]
    Draining,
}

impl NotReady {
    /// The name used in JSON.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::CatchingUp => "catching_up",
            Self::Migrating => "migrating",
            Self::Isolated => "isolated",
            Self::Removed => "removed",
            Self::Failed => "failed",
            Self::Draining => "draining",
        }
    }
}

impl Condition {
    /// The condition of a node that is starting.
    #[must_use]
    pub fn new(settings: &NodeConfig, recorder: Option<metrics::Metrics>) -> Self {
        Self {
            name: settings.name.to_string(),
            zone: settings.zone.clone(),
            data_dir: settings.data_dir.clone(),
            recorder,
            node: OnceLock::new(),
            raft: OnceLock::new(),
            trust: OnceLock::new(),
            gateway: OnceLock::new(),
            leased_since: OnceLock::new(),
            has_served: AtomicBool::new(false),
            draining: AtomicBool::new(false),
        }
    }

    /// Records the node's identity.
    pub fn is_node(&self, node: u64, cluster: [u8; 16], trust: Trust) {
        let _ = self.node.set((node, cluster));
        let _ = self.trust.set(trust);
    }

    /// Records that consensus is running.
    pub fn has_raft(&self, raft: raft::Handle) {
        let _ = self.raft.set(raft);
    }

    /// Records that the data plane is serving.
    pub fn has_gateway(&self, gateway: gateway::GatewayHandle) {
        let _ = self.gateway.set(gateway);
    }

    /// Records that the node is stopping and should get no new traffic.
    pub fn drains(&self) {
        self.draining.store(true, Ordering::Release);
    }

    /// Checks whether the node should get traffic.
    ///
    /// # Errors
    /// The reason why it should not.
    pub fn ready(&self) -> Result<(), NotReady> {
        if self.draining.load(Ordering::Acquire) {
            return Err(NotReady::Draining);
        }
        let raft = self.raft.get().ok_or(NotReady::Starting)?;
        let local = raft.local();
        if local.failed.is_some() {
            return Err(NotReady::Failed);
        }
        if local.session == raft::SessionStatus::Removed
            || (local.authority_ms == 0 && raft.allowances().outage().is_removed())
        {
            return Err(NotReady::Removed);
        }
        let view = raft.view();
        if local.authority_ms > 0 && view.registry.is_initialized() && !view.registry.is_servable() {
            return Err(NotReady::Migrating);
        }
        if !self.gateway.get().is_some_and(gateway::GatewayHandle::knows_targets) || raft.lease().expiry_us() == 0 {
            return Err(NotReady::CatchingUp);
        }
        if local.authority_ms == 0 {
            return Err(NotReady::Isolated);
        }
        if self.awaits_places(raft) || local.awaits_replication { Err(NotReady::CatchingUp) } else { Ok(()) }
    }

    /// Whether a node that has a lease cannot get places yet. The next restart of a rolling change would cause an
    /// election, which prolongs that wait beyond a request's patience.
    fn awaits_places(&self, raft: &raft::Handle) -> bool {
        let is_new = self.leased_since.get_or_init(Instant::now).elapsed() < raft.timing().lease * TENANCY_LEASES_MAX;
        is_new && raft.awaits_tenancy()
    }

    /// Whether the node can serve at least one route.
    #[must_use]
    pub fn is_serving(&self) -> bool {
        let (Some(raft), Some(gateway)) = (self.raft.get(), self.gateway.get()) else { return false };
        let local = raft.local();
        // A node that has served without a lease must not leave the rotation when it gets one.
        let has_served = self.has_served.load(Ordering::Relaxed);
        let can_serve = match local.authority_ms {
            _ if (local.awaits_replication && !has_served) || !gateway.knows_targets() => false,
            0 => gateway.status().serves_isolated,
            _ => has_served || !self.awaits_places(raft),
        };
        self.has_served.fetch_or(can_serve, Ordering::Relaxed);
        can_serve && local.failed.is_none()
    }

    /// The metrics in Prometheus' text format.
    #[must_use]
    pub fn metrics(&self) -> String {
        let Some(recorder) = &self.recorder else { return String::new() };
        ::metrics::gauge!(metric_names::BUILD_INFO, "version" => env!("QUORATE_BUILD_VERSION"), "commit" => env!("QUORATE_BUILD_COMMIT")).set(1.0);
        ::metrics::gauge!(metric_names::READY).set(if self.ready().is_ok() { 1.0 } else { 0.0 });
        if let Some(shown) = self.trust.get().and_then(|trust| trust.shown().ok()) {
            ::metrics::gauge!(metric_names::CERTIFICATE_EXPIRY_TIMESTAMP_SECONDS)
                .set(metrics::number(shown.not_after_ms / 1000));
        }
        // The gateway sets it only while it uses TLS.
        ::metrics::gauge!(metric_names::CLUSTER_CERTIFICATES_UNUSABLE).increment(0.0);
        if let Some(end) = self.raft.get().and_then(|raft| admins_end(&raft.view().registry)) {
            ::metrics::gauge!(metric_names::ADMIN_ACCESS_EXPIRY_TIMESTAMP_SECONDS).set(metrics::number(end.0 / 1000));
        }
        recorder.render()
    }

    /// The node's progress and the digests of its state. The lease is read first, so the reported revision is at least
    /// as recent as the lease. `None` if no digests are kept. Blocks.
    pub(super) fn debug_state(&self) -> Option<Value> {
        let raft = self.raft.get()?;
        let local = raft.local();
        let decides_by = self.gateway.get().map(|gateway| gateway.status().revision);
        let digests = raft.digests().ok().flatten()?;
        let view = raft.view();
        let shown: Vec<Value> = digests
            .into_iter()
            .map(|(index, digest)| json!({ "index": index, "digest": hex::encode(digest) }))
            .collect();
        Some(json!({
            "id": local.node,
            // Without a data plane nothing is admitted, whatever the lease says.
            "authority_ms": if decides_by.is_some() { local.authority_ms } else { 0 },
            "enforced_revision": decides_by,
            "revision": view.registry.revision,
            "raft": { "enforced": local.enforced, "applied": raft.local().applied },
            "state_digests": shown,
        }))
    }

    pub(super) fn status(&self) -> Value {
        let ready = self.ready();
        let mut status = json!({
            "name": self.name,
            "zone": self.zone,
            "version": env!("QUORATE_BUILD_VERSION"),
            "commit": env!("QUORATE_BUILD_COMMIT"),
            "data_dir": self.data_dir,
            "ready": ready.is_ok(),
            "not_ready": ready.err().map(NotReady::as_str),
            "serving": self.is_serving(),
            "disk_free_bytes": storage::layout::free_bytes(&self.data_dir).ok(),
        });
        let mut add = |key: &str, value: Value| {
            if let Some(object) = status.as_object_mut() {
                object.insert(key.to_owned(), value);
            }
        };
        if let Some((utc_ms, boot_us)) = SystemClock.current_skew() {
            add("unsafe_test_faults", json!({ "utc_ahead_ms": utc_ms, "boot_ahead_us": boot_us }));
        }
        if let Some((node, cluster)) = self.node.get() {
            add("id", json!(node));
            add("cluster", json!(hex::encode(cluster)));
        }
        if let Some(raft) = self.raft.get() {
            let local = raft.local();
            let view = raft.view();
            add("revision", json!(view.registry.revision));
            add("authority_ms", json!(local.authority_ms));
            add("feature_level", json!(view.registry.feature_level));
            add(
                "raft",
                json!({
                    "role": role(local.role),
                    "voter": local.voter,
                    "voters": raft.voters().into_iter().map(|voter| raft.name_of(voter)).collect::<Vec<_>>(),
                    "term": local.term,
                    "leader": local.leader,
                    "leader_heard_ms": local.leader_heard_ms,
                    "last_index": local.last_index,
                    "committed": local.committed,
                    "applied": local.applied,
                    "enforced": local.enforced,
                    "snapshot": local.snapshot,
                    "session": match local.session {
                        raft::SessionStatus::Seeking => "seeking",
                        raft::SessionStatus::Open => "open",
                        raft::SessionStatus::Removed => "removed",
                    },
                    "disk_low": local.disk_low,
                    "failed": local.failed,
                }),
            );
        }
        if let Some(shown) = self.trust.get().and_then(|trust| trust.shown().ok()) {
            add(
                "certificate",
                json!({
                    "authority_sha256": hex::encode(shown.authority_sha256),
                    "not_after_ms": shown.not_after_ms,
                }),
            );
        }
        if let Some(gateway) = self.gateway.get() {
            let gateway = gateway.status();
            add(
                "gateway",
                json!({
                    "enforced": gateway.enforced,
                    "connections": gateway.connections,
                    "in_flight": gateway.in_flight,
                    "unreadable": gateway.unreadable,
                }),
            );
        }
        status
    }
}

/// The name used in JSON.
const fn role(role: raft::RaftRole) -> &'static str {
    match role {
        raft::RaftRole::Leader => "leader",
        raft::RaftRole::Follower => "follower",
        raft::RaftRole::Candidate => "candidate",
        raft::RaftRole::Learner => "learner",
    }
}

impl std::fmt::Debug for Condition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Condition").field("ready", &self.ready()).finish_non_exhaustive()
    }
}
