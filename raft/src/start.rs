//! The inputs that a node needs to run consensus, and the function that starts it.

use crate::{
    cipher::DirectoryCipher,
    environment::Environment,
    handle::Handle,
    timing::{Maintenance, Timing},
};
use allowances::Clock;
use futures::future::BoxFuture;
use machine::{
    View,
    member::{MemberSpec, MemberStanding, NodeId},
};
use std::{fmt, path::PathBuf, sync::Arc};
use tokio::sync::watch;
use tonic::transport::Channel;

/// Dials the node with this id at this address (`host:port`), and verifies that the peer is that node.
pub type Dial = Arc<dyn Fn(NodeId, String) -> BoxFuture<'static, Result<Channel, DialError>> + Send + Sync>;

/// Finds out which member responds at this address.
pub type Identify = Arc<dyn Fn(String) -> BoxFuture<'static, Result<NodeId, DialError>> + Send + Sync>;

/// Publishes a new View. When the future resolves, every worker of this node enforces it. Called in order; a View may
/// be skipped if a newer one exists.
pub type Publish = Arc<dyn Fn(Arc<View>) -> BoxFuture<'static, ()> + Send + Sync>;

/// Why a peer could not be dialed.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct DialError(pub String);

/// The certificate that this node presents to its peers, as reported to the leader's member table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShownCertificate {
    /// SHA-256 of the DER of the CA certificate that signed it.
    pub authority_sha256: Vec<u8>,
    /// Expiry, in milliseconds since the Unix epoch.
    pub not_after_ms: u64,
    /// The revision of the newest endorsement presented with it (see [`Endorsed`]); 0 for none.
    pub endorsed_at: u64,
}

/// The data folders. The caller must hold the lock on them for as long as the handle lives.
#[derive(Clone, Debug)]
pub struct Folders {
    /// The write-ahead log and the vote.
    pub log: PathBuf,
    /// The checkpoint of the applied state.
    pub checkpoint: PathBuf,
    /// Snapshot files.
    pub snapshots: PathBuf,
    /// Encrypts everything in them, and backups.
    pub cipher: DirectoryCipher,
}

/// The node that sent a peer request, authenticated by its certificate. The server that mounts [`crate::Services`] puts
/// it into each request's extensions. A request without it is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerIdentity(pub NodeId);

/// Evidence that the caller is eligible to vote, attested by members that this node knows as eligible. Holds the
/// registry revision of that attestation. It is in a request's extensions, beside [`PeerIdentity`]. It lets a node lead
/// followers that lag too far to know that it may.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Endorsed(pub u64);

impl Endorsed {
    /// The endorsement that a member with this View may give `node`; `None` if that node is not eligible to vote.
    #[must_use]
    pub fn by(view: &View, node: NodeId) -> Option<Self> {
        let member = view.registry.members.get(&node)?;
        (member.standing == MemberStanding::Eligible).then_some(Self(view.registry.revision))
    }
}

/// The inputs for starting a node.
pub struct Start {
    /// The node's id, which never changes.
    pub node: NodeId,
    /// The description that the node reports to the cluster.
    pub spec: MemberSpec,
    /// The node's data folders.
    pub folders: Folders,
    /// Whether this node has been in a cluster before. If so, an empty log means that data was lost, and the node must
    /// not start, because it may have voted.
    pub expect_data: bool,
    /// The node does not start if its data, with all of its log, is below this feature level. 0 accepts any data.
    pub level_min: u32,
    /// The peers from the join response, used until the node's own state lists the members.
    pub peers: Vec<(NodeId, String)>,
    /// Intervals and timeouts.
    pub timing: Timing,
    /// Checkpoints, snapshots, disk.
    pub maintenance: Maintenance,
    /// How to reach a peer.
    pub dial: Dial,
    /// This machine's clocks.
    pub clock: Arc<dyn Clock>,
    /// The callback for each new View.
    pub publish: Publish,
    /// The certificate in use.
    pub certificate: watch::Receiver<ShownCertificate>,
    /// The runtime environment: real or simulated.
    pub environment: Environment,
}

impl fmt::Debug for Start {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Start").field("node", &self.node).field("folders", &self.folders).finish_non_exhaustive()
    }
}

/// Why a node could not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A disk operation failed: no space, no permission, or an I/O error.
    #[error("{0}")]
    Disk(String),
    /// The data is damaged or inconsistent. The message says which file and where. From [`start`], it also says how to
    /// replace the data.
    #[error("{0}")]
    Damaged(String),
    /// A setting is invalid.
    #[error("{0}")]
    Settings(String),
    /// The data is at this feature level, which is below [`Start::level_min`].
    #[error("the data is at feature level {0}, which is too old")]
    OldLevel(u32),
}

/// Opens the data and starts participating in the cluster.
///
/// # Errors
/// [`StartError`]: nothing has been changed, and nothing is running.
pub fn start(start: Start) -> futures::future::BoxFuture<'static, Result<Handle, StartError>> {
    Box::pin(Handle::start(start))
}
