//! Offline inspection of a snapshot file: what it contains, and whether a node could install it. Reads every byte and
//! writes nothing.

use crate::{
    backup::OpenBackup,
    codec::{self, form::LogPositionForm},
    state_store::{StateStoreError, state_of_backup},
};
use machine::{
    At,
    audit::AuditEntry,
    lineage::{Fork, Lineage},
    member::NodeId,
    resource::Kind,
};
use std::{collections::BTreeSet, path::Path, sync::Arc};
use storage::{
    encryption::{EncryptionKeyId, KeyRing},
    snapshot::FORMAT,
};

/// A summary of a valid snapshot file: it was read to the end, every checksum matched, and its records form a state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inspected {
    /// The format of the file.
    pub format: u32,
    /// The size of the file.
    pub bytes: u64,
    /// The keys that decrypt it; none if it is not encrypted.
    pub key_ids: Vec<EncryptionKeyId>,
    /// The cluster's id.
    pub cluster: [u8; 16],
    /// The recovery or restore that began its history, if one is recorded.
    pub fork: Option<Fork>,
    /// The index of the last log entry in the snapshot.
    pub index: u64,
    /// The term of that entry.
    pub term: u64,
    /// The cluster revision.
    pub revision: u64,
    /// The cluster's time.
    pub at: At,
    /// The feature level, which selects the behaviour of `apply`.
    pub feature_level: u32,
    /// The nodes, ordered by id: those in the registry, and those only in Raft's membership.
    pub members: Vec<InspectedMember>,
    /// The number of objects of each kind, with the kind's plural name.
    pub counts: Vec<(&'static str, u64)>,
}

/// A node in a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InspectedMember {
    /// The node's id.
    pub node: NodeId,
    /// Its name; empty if the registry does not know it.
    pub name: String,
    /// Its address at the time of the snapshot.
    pub address: String,
    /// Whether it was a voter.
    pub voter: bool,
    /// Whether it was leaving the cluster.
    pub leaving: bool,
}

/// Why a node could not install a file as a snapshot.
#[derive(Debug, thiserror::Error)]
pub enum InspectError {
    /// The file cannot be read, is damaged (the error names file and offset), or was written by a newer release.
    #[error(transparent)]
    File(#[from] storage::Error),
    /// The checksums match, but the content is not a valid snapshot.
    #[error("{file}: its checksums match, but it is not a cluster snapshot: {what}")]
    Content {
        /// The file.
        file: String,
        /// What is wrong.
        what: String,
    },
}

impl InspectError {
    pub(crate) fn of(file: &Path, error: StateStoreError) -> Self {
        match error {
            StateStoreError::Storage(error) => Self::File(error),
            other => Self::Content { file: file.display().to_string(), what: other.to_string() },
        }
    }
}

/// The audit log in a snapshot file, ordered by number. Reads the whole file, as [`inspect`] does.
///
/// # Errors
/// [`InspectError`] if no node would accept the file.
pub fn audit_log(file: &Path, keys: Option<&KeyRing>) -> Result<Vec<(u64, Arc<AuditEntry>)>, InspectError> {
    let state = state_of_backup(OpenBackup::open(file, keys)?.reader).map_err(|error| InspectError::of(file, error))?;
    Ok(state.audit.into_iter().collect())
}

/// Reads a whole snapshot file. Blocks, and uses as much memory as a node needs for the state.
///
/// # Errors
/// [`InspectError`] if no node would accept the file.
pub fn inspect(file: &Path, keys: Option<&KeyRing>) -> Result<Inspected, InspectError> {
    let content = |error: StateStoreError| InspectError::of(file, error);
    let OpenBackup { reader, bytes, key_ids, .. } = OpenBackup::open(file, keys)?;
    let place: LogPositionForm = codec::decode(reader.head()).map_err(|error| content(error.into()))?;
    let state = state_of_backup(reader).map_err(content)?;
    let registry = &state.registry;
    let documents = |kind: Kind| registry.documents_of(kind).count();
    let counts = [
        ("consumers", registry.consumers.len()),
        ("keys", registry.keys.len()),
        ("upstreams", documents(Kind::Upstream)),
        ("limits", documents(Kind::Limit)),
        ("issuers", documents(Kind::Issuer)),
        ("schemas", documents(Kind::Schema)),
        ("apis", documents(Kind::Api)),
        ("suspensions", documents(Kind::Suspension)),
        ("certificates", documents(Kind::Certificate)),
        ("teams", documents(Kind::Team)),
        ("listeners", documents(Kind::Listener)),
        ("routes", documents(Kind::Route)),
        ("policies", documents(Kind::Policy)),
        ("operators", registry.operators.len()),
        ("join_tokens", registry.join_tokens.len()),
        ("authorities", registry.authorities.len()),
        ("buckets", state.buckets.buckets.len()),
        ("audit_entries", state.audit.len()),
        ("requests", state.requests.len()),
    ];
    let voters: BTreeSet<NodeId> = place.membership.membership.voters.iter().flatten().copied().collect();
    let addresses = &place.membership.membership.addresses;
    let nodes: BTreeSet<NodeId> = registry.members.keys().chain(addresses.keys()).copied().collect();
    let member = |node: NodeId| {
        let known = registry.members.get(&node);
        let address = known.map(|known| &known.address).or_else(|| addresses.get(&node));
        InspectedMember {
            node,
            name: known.map(|known| known.name.to_string()).unwrap_or_default(),
            address: address.cloned().unwrap_or_default(),
            voter: voters.contains(&node),
            leaving: known.is_some_and(|known| known.is_leaving()),
        }
    };
    Ok(Inspected {
        format: FORMAT,
        bytes,
        key_ids,
        cluster: place.cluster,
        fork: Lineage::of(registry).current(registry.cluster).copied(),
        index: place.last.map_or(0, |last| last.index),
        term: place.last.map_or(0, |last| last.term),
        revision: place.revision,
        at: place.at,
        feature_level: registry.feature_level,
        members: nodes.into_iter().map(member).collect(),
        counts: counts.into_iter().map(|(object, count)| (object, count as u64)).collect(),
    })
}
