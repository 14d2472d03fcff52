//! Where a cluster's log has forked. A *history* is one line of log entries. `quorate init` begins the first, and every
//! recovery or restore begins another, which continues its *parent* from one entry. The parent may have had later
//! entries, and may still be running, so both lines can use one revision or log index for different changes.
//!
//! ```text
//! A: 1 ── 40 ── 70 ── 75       A had written entry 75 when its majority was lost.
//!          │     └── B: 71 ──  B was recovered from a voter that had 70.
//!          └── C: 41 ──        C is a drill, restored from a backup at 40.
//! ```
//!
//! The lineage is stored as a note, which every release keeps without reading it. A recovered cluster can therefore
//! still roll back. No command reads or writes it: a history begins only while the node is stopped. The past versions of
//! resources are something else: see [`crate::history`].

use crate::{
    Command,
    cap::{MEMBERS_MAX, NOTE_BYTES_MAX},
    member::{Member, MemberStanding, NodeId},
    name::Name,
    note::StoredNote,
    registry::Registry,
    state::State,
    time::Wall,
};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::{ops::Range, sync::Arc};

/// The name of the note.
pub const LINEAGE_NOTE: &str = "lineage";

/// Forks that a lineage keeps, which take about 20 kB of the note. Older ones are dropped.
const FORKS_MAX: usize = 64;

/// The id of a history. A cluster's first history has the cluster's id.
pub type HistoryId = [u8; 16];

/// The recoveries and restores that led to a state. Empty if there were none, or if only older releases made them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Lineage {
    /// Oldest first.
    pub forks: Vec<Fork>,
    /// The nodes that the forks left behind, oldest first.
    pub left_behind: Vec<FormerMember>,
    /// The numbers that recoveries have left out between usage records, oldest first.
    pub(crate) skipped_records: Vec<Range<u64>>,
}

/// The beginning of a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fork {
    /// The history that begins here.
    pub id: HistoryId,
    /// The id of its cluster.
    pub cluster: [u8; 16],
    /// The history that it continues.
    pub parent: HistoryId,
    /// The last log entry that it shares with its parent.
    pub index: u64,
    /// The revision at that entry.
    pub revision: u64,
    /// When the recovery or restore was made.
    pub began: Wall,
}

/// A member of an earlier history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerMember {
    /// Its name, which a new member may have taken.
    pub name: Name,
    /// `host:port` of its cluster listener.
    pub address: String,
    /// SHA-256 of [`Member::public_key`].
    pub key_sha256: [u8; 32],
    /// When it was left behind.
    pub since: Wall,
}

/// The state from which a history forks.
#[derive(Clone, Copy, Debug)]
pub struct ForkOrigin<'a> {
    /// Its registry.
    pub parent: &'a Registry,
    /// Its last log entry.
    pub index: u64,
    /// Further copies of the old cluster, which may know other members.
    pub others: &'a [&'a Registry],
}

impl Lineage {
    /// The lineage of a state.
    #[must_use]
    pub fn of(registry: &Registry) -> Self {
        let note = Name::new(LINEAGE_NOTE).ok().and_then(|name| registry.notes.get(&name));
        note.map(|note| Self::read(note)).unwrap_or_default()
    }

    /// The lineage in the note [`LINEAGE_NOTE`].
    #[must_use]
    pub fn read(note: &StoredNote) -> Self {
        serde_json::from_slice(&note.bytes).unwrap_or_default()
    }

    /// The fork that began the current history of this cluster. An older release's restore keeps the note and adds no
    /// fork, so the last one may be another cluster's.
    #[must_use]
    pub fn current(&self, cluster: [u8; 16]) -> Option<&Fork> {
        self.forks.last().filter(|fork| fork.cluster == cluster)
    }

    /// The current history of this cluster.
    #[must_use]
    pub fn history(&self, cluster: [u8; 16]) -> HistoryId {
        self.current(cluster).map_or(cluster, |fork| fork.id)
    }

    /// Writes the note, without the oldest entries that do not fit.
    fn store(mut self, registry: &mut Registry) {
        keep_newest(&mut self.forks, FORKS_MAX);
        keep_newest(&mut self.skipped_records, FORKS_MAX);
        keep_newest(&mut self.left_behind, MEMBERS_MAX);
        let mut bytes = serde_json::to_vec(&self).unwrap_or_default();
        while bytes.len() > NOTE_BYTES_MAX && !self.left_behind.is_empty() {
            self.left_behind.remove(0);
            bytes = serde_json::to_vec(&self).unwrap_or_default();
        }
        let note = Arc::new(StoredNote { bytes: bytes.into(), revision: registry.revision });
        registry.notes.extend(Name::new(LINEAGE_NOTE).ok().map(|name| (name, note)));
    }
}

fn keep_newest<T>(list: &mut Vec<T>, most: usize) {
    list.drain(..list.len().saturating_sub(most));
}

impl FormerMember {
    /// Whether this is the node's key.
    #[must_use]
    pub fn has_key(&self, public_key: &[u8]) -> bool {
        self.key_sha256 == <[u8; 32]>::from(Sha256::digest(public_key))
    }

    fn of(member: &Member, since: Wall) -> Self {
        let key_sha256 = Sha256::digest(&member.public_key).into();
        Self { name: member.name.clone(), address: member.address.clone(), key_sha256, since }
    }
}

impl Registry {
    /// The id of the history that this registry belongs to.
    #[must_use]
    pub fn history_id(&self) -> HistoryId {
        Lineage::of(self).history(self.cluster)
    }

    /// For a recovery: the commands with which a member of any standing removes all others.
    #[must_use]
    pub fn commands_to_continue_alone(&self, id: NodeId) -> Vec<Command> {
        let mut commands = vec![Command::SetStanding { id, standing: MemberStanding::Eligible }];
        for other in self.members.keys().copied().filter(|other| *other != id) {
            commands.push(Command::SetStanding { id: other, standing: MemberStanding::Leaving });
            commands.push(Command::ForgetMember { id: other });
        }
        commands
    }
}

impl State {
    /// The last step of a recovery or restore, when this state has its new members. `random` names the history if the
    /// cluster keeps its id.
    pub fn begin_history(&mut self, origin: ForkOrigin<'_>, random: HistoryId, now: Wall) -> Fork {
        let (ForkOrigin { parent, index, others }, cluster) = (origin, self.registry.cluster);
        let is_same_cluster = cluster == parent.cluster;
        let id = if is_same_cluster { random } else { cluster };
        let fork = Fork { id, cluster, parent: parent.history_id(), index, revision: parent.revision, began: now };
        let mut lineage = Lineage::of(&self.registry);
        lineage.forks.push(fork);
        for member in others.iter().copied().chain([parent]).flat_map(|registry| registry.members.values()) {
            lineage.left_behind.retain(|known| !known.has_key(&member.public_key));
            if self.registry.members.values().all(|own| own.public_key != member.public_key) {
                lineage.left_behind.push(FormerMember::of(member, now));
            }
        }
        // A new cluster's id already tells its records and cursors from the parent's.
        if is_same_cluster {
            lineage.skipped_records.extend(self.skip_record_numbers(random));
        }
        lineage.store(&mut self.registry);
        fork
    }

    /// For a restore that has taken the usage records of `later`: cursors are judged by that state's recoveries.
    pub fn take_skipped_records(&mut self, later: &Registry) {
        let skipped_records = Lineage::of(later).skipped_records;
        Lineage { skipped_records, ..Lineage::of(&self.registry) }.store(&mut self.registry);
    }
}
