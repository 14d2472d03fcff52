//! The copies of a cluster that a recovery can read: backups, and the data directories of stopped nodes, voters or not.
//! Also how the histories of two copies are related. `choice` decides which copy is continued.
//!
//! Revisions and log indexes alone cannot be compared, because both branches of a fork use the same numbers. The
//! [`Lineage`] shows where two copies part. Older releases wrote none, so their audit logs are compared too.

use super::read_only;
use crate::{
    command::init::InitError,
    directory::{lock, recovered},
    key_file,
};
use machine::{
    Registry, State, Wall,
    audit::AuditEntry,
    lineage::{HistoryId, Lineage},
};
use pki::{outside::time, sealing::SealingKey, store::Store};
use raft::{Backup, InspectError, Recovered};
use std::{
    collections::BTreeSet,
    fmt::Display,
    io,
    path::{Path, PathBuf},
};
use storage::{
    encryption::{KeyProblem, KeyRing},
    layout::{identity, key_ids, pki},
};

/// The contents of a backup or of a data directory.
pub(super) struct ClusterCopy {
    pub(super) path: PathBuf,
    pub(super) data: Recovered,
    pub(super) keys: CopyKeys,
    /// Whether the operator named this copy, and not the folder around it.
    pub(super) is_named: bool,
}

/// The private keys in a copy.
pub(super) enum CopyKeys {
    Directory(Store),
    /// Only an encrypted backup has any.
    Backup(Vec<SealingKey>),
}

/// A copy in a folder. A backup is read only when it is needed.
pub(super) struct ListedCopy {
    /// Its time, log index and history.
    pub(super) head: (Wall, u64, HistoryId),
    path: PathBuf,
    read: Option<ClusterCopy>,
}

impl ClusterCopy {
    pub(super) fn of_backup(file: &Path, ring: Option<&KeyRing>) -> Result<Self, InspectError> {
        let (data, private) = Recovered::from_snapshot(file, ring)?;
        let keys = CopyKeys::Backup(SealingKey::of_backup(&private).collect());
        Ok(Self { path: file.to_owned(), data, keys, is_named: true })
    }

    /// Opening a directory creates what it lacks, which its own node must still be able to use.
    pub(super) fn of_directory(folder: &Path, ring: Option<&KeyRing>) -> Result<Self, InitError> {
        let owner = crate::ownership::DirectoryOwner::of(folder);
        let copy = Self::read_directory(folder, ring);
        // A failure must not stop a recovery: the directory may be on a damaged or read-only disk.
        let _ = owner.take_over();
        copy
    }

    /// A plain directory is read with a key file too, because that is how a cluster becomes encrypted.
    fn read_directory(folder: &Path, ring: Option<&KeyRing>) -> Result<Self, InitError> {
        const LEAVE_OUT: &str = "to continue without this directory, move it away or leave it out";
        let open = |at: &Path| key_ids(at).and_then(|ids| lock(at, ring.filter(|_| !ids.is_empty()).cloned()));
        let temporary;
        let mut opened = open(folder);
        if opened.as_ref().is_err_and(read_only::is_cause_of) {
            temporary = read_only::copy(folder).map_err(|error| unusable(folder, error))?;
            opened = open(temporary.path());
        }
        let (directory, cipher) = opened.map_err(|error| match error {
            storage::Error::Key { .. } => InitError::Request(format!("{}; {LEAVE_OUT}", with_key_remedy(&error))),
            storage::Error::Locked { .. } => {
                unusable(folder, format!("{error}: stop the node that uses this directory first"))
            }
            _ => unusable(folder, format!("{error}: {LEAVE_OUT}")),
        })?;
        let data = recovered(&directory, &cipher).map_err(|error| unusable(folder, format!("{error}: {LEAVE_OUT}")))?;
        let keys = CopyKeys::Directory(Store::open(pki(folder), cipher)?);
        Ok(Self { path: folder.to_owned(), data, keys, is_named: true })
    }

    pub(super) const fn state(&self) -> &State {
        &self.data.state
    }

    pub(super) fn history(&self) -> HistoryId {
        self.state().registry.history_id()
    }

    pub(super) fn is_related(&self, other: &Self) -> bool {
        shared_revision(self.state(), other.state()).is_some()
    }

    /// Whether everything in `earlier` has also happened in this copy.
    pub(super) fn includes(&self, earlier: &Self) -> bool {
        let (own, theirs) = (self.state(), earlier.state());
        let follows = match self.followed_until(earlier.history()) {
            Some(index) => earlier.data.index() <= index,
            // Only an older release can have restored one from the other.
            None => own.registry.cluster != theirs.registry.cluster,
        };
        follows && shared_revision(own, theirs).is_some_and(|shared| first_change_after(theirs, shared).is_none())
    }

    /// Whether this copy was still written after `other` had taken another way. So it is no predecessor of `other`.
    pub(super) fn ran_on_without(&self, other: &Self) -> bool {
        let forks = Lineage::of(&other.state().registry).forks;
        let fork = forks.iter().find(|fork| !self.descends_from(fork.id)).map(|fork| fork.began);
        let change = shared_revision(self.state(), other.state()).and_then(|it| first_change_after(other.state(), it));
        !self.includes(other) && !other.includes(self) && fork.or(change) < Some(self.state().at.wall)
    }

    /// Whether this copy is of a history, or has forked from it.
    pub(super) fn descends_from(&self, history: HistoryId) -> bool {
        self.followed_until(history).is_some()
    }

    /// The last log entry that this copy has of a history.
    fn followed_until(&self, history: HistoryId) -> Option<u64> {
        let forks = Lineage::of(&self.state().registry).forks;
        let left_at = forks.iter().find(|fork| fork.parent == history).map(|fork| fork.index);
        (self.history() == history).then(|| self.data.index()).or(left_at)
    }

    /// One line that tells it from other copies.
    pub(super) fn describe(&self) -> String {
        let State { registry, at, .. } = self.state();
        let (cluster, revision, at) = (hex::encode(registry.cluster), registry.revision, time(at.wall.0));
        let fork = Lineage::of(registry).current(registry.cluster).map(|fork| {
            let verb = if fork.id == fork.cluster { "restored" } else { "recovered" };
            format!(", {verb} at {} from revision {}", time(fork.began.0), fork.revision)
        });
        format!("{}: cluster {cluster}, revision {revision}, {at}{}", self.path.display(), fork.unwrap_or_default())
    }
}

impl ListedCopy {
    /// The backups in a folder.
    pub(super) fn backups(
        folder: &Path,
        ring: Option<&KeyRing>,
        warnings: &mut Vec<String>,
    ) -> Result<Vec<Self>, InitError> {
        let mut found = Vec::new();
        // Hidden files are unfinished backups.
        let is_hidden = |path: &Path| path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
        for path in entries(folder)?.into_iter().filter(|path| path.is_file() && !is_hidden(path)) {
            found.extend(match Backup::head(&path) {
                Some(head) => Some(Self { head, path, read: None }),
                // Reading the whole file gives the reason why its head is unreadable.
                None => intact_backup(&path, ring, warnings).map_err(InitError::Request)?.map(Self::of),
            });
        }
        Ok(found)
    }

    pub(super) fn of(copy: ClusterCopy) -> Self {
        let head = (copy.state().at.wall, copy.data.index(), copy.history());
        Self { head, path: copy.path.clone(), read: Some(copy) }
    }

    /// `None`, with a warning, if it is damaged. An error if none of the keys decrypts it.
    pub(super) fn read(
        self,
        ring: Option<&KeyRing>,
        warnings: &mut Vec<String>,
    ) -> Result<Option<ClusterCopy>, String> {
        self.read.map_or_else(|| intact_backup(&self.path, ring, warnings), |copy| Ok(Some(copy)))
    }
}

fn intact_backup(
    file: &Path,
    ring: Option<&KeyRing>,
    warnings: &mut Vec<String>,
) -> Result<Option<ClusterCopy>, String> {
    match ClusterCopy::of_backup(file, ring) {
        Ok(copy) => Ok(Some(copy)),
        Err(InspectError::File(
            error @ storage::Error::Key { problem: KeyProblem::Missing { .. } | KeyProblem::Wrong { .. }, .. },
        )) => Err(with_key_remedy(&error)),
        Err(error) => {
            warnings.push(format!("An unusable file is skipped: {error}"));
            Ok(None)
        }
    }
}

pub(super) fn unreadable_backup(error: InspectError) -> InitError {
    InitError::Request(match error {
        InspectError::File(error) => with_key_remedy(&error),
        error @ InspectError::Content { .. } => error.to_string(),
    })
}

fn with_key_remedy(error: &storage::Error) -> String {
    let is_missing = matches!(error, storage::Error::Key { problem: KeyProblem::Missing { .. }, .. });
    let note = if is_missing { ". Encrypted data is continued only in an encrypted data directory" } else { "" };
    key_file::explained(error) + note
}

/// This folder if it is a data directory, and those directly inside it: `mv` puts a directory inside its target if that
/// exists.
pub(super) fn data_directories(folder: &Path) -> Result<Vec<PathBuf>, InitError> {
    let mut found = Vec::new();
    for path in entries(folder)?.into_iter().chain([folder.to_owned()]) {
        if path.is_dir() && !path.ends_with("lost+found") && is_data_directory(&path)? {
            found.push(path);
        }
    }
    Ok(found)
}

/// An unreadable directory is an error, because it may be the one that knows of a revocation.
pub(super) fn is_data_directory(path: &Path) -> Result<bool, InitError> {
    identity(path).try_exists().map_err(|error| unusable(path, error))
}

/// The paths in a folder, sorted.
fn entries(folder: &Path) -> Result<BTreeSet<PathBuf>, InitError> {
    let listed: io::Result<_> =
        std::fs::read_dir(folder).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    listed.map_err(|error| unusable(folder, error))
}

/// The revision up to which two states have the same history. `None` if they are not known to be related.
pub(super) fn shared_revision(one: &State, other: &State) -> Option<u64> {
    // Digests are not compared: an upgrade adds them to existing entries.
    let unchained = |entry: &AuditEntry| AuditEntry { previous: None, ..entry.clone() };
    let in_both = one.audit.iter().filter_map(|(number, entry)| Some((entry, other.audit.get(number)?)));
    let last = in_both.take_while(|(entry, twin)| unchained(entry) == unchained(twin)).last();
    // The audit logs are bounded, so they may no longer overlap.
    last.map(|(entry, _)| entry.to_revision).or_else(|| {
        let theirs = ancestry(&other.registry);
        ancestry(&one.registry).into_iter().find_map(|(history, revision)| {
            theirs.iter().find(|(same, _)| *same == history).map(|(_, their_revision)| revision.min(*their_revision))
        })
    })
}

/// The histories that led to a registry, newest first, each with the last revision that it has of them.
fn ancestry(registry: &Registry) -> Vec<(HistoryId, u64)> {
    let parents = Lineage::of(registry).forks.into_iter().rev().map(|fork| (fork.parent, fork.revision));
    std::iter::once((registry.history_id(), registry.revision)).chain(parents).collect()
}

/// The time of the first audited change after a revision.
fn first_change_after(state: &State, revision: u64) -> Option<Wall> {
    state.audit.values().find(|entry| entry.to_revision > revision).map(|entry| entry.at)
}

pub(super) fn unusable(path: &Path, what: impl Display) -> InitError {
    InitError::Request(format!("{}: {what}", path.display()))
}
