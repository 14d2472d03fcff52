//! openraft's types, instantiated for this cluster. Apart from `adapt`, this is the only file that names them.

use machine::{
    Outcome,
    allowance::{AcquireReply, Recall},
    member::NodeId,
};
use serde::{Deserialize, Serialize};
use std::{fmt, sync::Arc, time::Duration};

openraft::declare_raft_types!(
    /// How openraft is parameterised here: its default leader ids (term and node), which are the ones that its authors
    /// test most.
    pub(crate) TypeConfig:
        D = EntryBatch,
        R = EntryResult,
        NodeId = NodeId,
        Node = Peer,
);

/// The payload of one log entry: the proposals and acquires that the leader batched. Shared, because the log's cache,
/// replication and apply all hold it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EntryBatch(pub(crate) Arc<machine::Entry>);

/// The result of applying an entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EntryResult {
    /// Each proposal's outcome, and the log index that applied it. For a retry, the index of the first application.
    pub(crate) outcomes: Vec<(Outcome, u64)>,
    /// The reply to each node that requested allowances.
    pub(crate) answers: Vec<AcquireReply>,
    /// Standing shares that the leader recalls.
    pub(crate) recalls: Vec<Recall>,
    /// How long this node took to apply the entry. It is neither stored nor sent.
    pub(crate) took: Duration,
}

impl fmt::Display for EntryBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} proposals, {} acquires", self.0.proposals.len(), self.0.acquires.len())
    }
}

impl fmt::Debug for EntryBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A node in Raft's own membership, with its address when it joined. The registry has the current address.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Peer {
    /// `host:port` of the cluster listener.
    pub(crate) address: String,
}

pub(crate) type LogId = openraft::type_config::alias::LogIdOf<TypeConfig>;
pub(crate) type LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, NodeId>;
pub(crate) type Vote = openraft::type_config::alias::VoteOf<TypeConfig>;
pub(crate) type Payload = openraft::EntryPayload<EntryBatch, Membership>;
pub(crate) type LogEntry = openraft::Entry<LeaderId, Payload>;
pub(crate) type Membership = openraft::Membership<NodeId, Peer>;
pub(crate) type StoredMembership = openraft::type_config::alias::StoredMembershipOf<TypeConfig>;
pub(crate) type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<TypeConfig>;
pub(crate) type Raft = openraft::Raft<TypeConfig, crate::adapt::machine::Machine>;

/// Locks a mutex, ignoring poisoning. This is safe because every value behind a lock here is replaced as a whole.
pub(crate) fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
