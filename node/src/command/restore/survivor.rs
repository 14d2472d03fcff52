//! Surviving data directories: finding and reading them, and relating their history to a backup's.
//!
//! Revisions alone cannot be compared. A restore or a majority recovery forks the history, and both branches then use
//! the same numbers for different changes. The audit logs show where two states part.

use crate::{command::init::InitError, directory::recovered};
use machine::{Name, State, Wall, allowance::BucketId, audit::AuditEntry};
use pki::{outside::time, sealing::SealingKeys, store::Store};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    io,
    path::{Path, PathBuf},
};
use storage::layout::{DataDir, identity};

/// Maximum surviving directories. The state of each is held in memory.
const SURVIVORS_MAX: usize = 32;

/// The contents of a stopped node's data directory.
pub(super) struct SurvivingDirectory {
    folder: PathBuf,
    pub(super) state: State,
    keys: SealingKeys,
    /// Whether the operator named this directory, and not the folder around it.
    is_named: bool,
}

/// A surviving state that shares history with the backup.
#[derive(Debug)]
pub(super) struct Survivor {
    pub(super) folder: PathBuf,
    pub(super) state: State,
    /// The last revision that is the same change here and in the backup.
    shared: u64,
    /// Whether it ends before the backup, and so cannot show what was revoked afterwards.
    pub(super) is_stale: bool,
    /// When it deleted consumers of the backup. A consumer that it has under such a name is another one.
    pub(super) deleted: BTreeMap<Name, Wall>,
}

impl Survivor {
    /// `None` if the state has no history in common with the backup.
    pub(super) fn new(folder: PathBuf, state: State, backup: &State) -> Option<Self> {
        let shared = shared_revision(&state, backup)?;
        let is_behind = state.registry.revision == shared && shared < backup.registry.revision;
        let deleted = deletions(&state, backup, shared);
        Some(Self { is_stale: is_behind || state.at.wall < backup.at.wall, folder, state, shared, deleted })
    }

    /// Whether the survivor has applied the backup's change with this revision.
    pub(super) const fn has_seen(&self, revision: u64) -> bool {
        revision <= self.shared
    }

    /// Whether a bucket here belongs to a namesake of one of the backup's consumers.
    pub(super) fn is_of_namesake(&self, id: &BucketId) -> bool {
        let registry = &self.state.registry;
        let named = registry.terms_of(&id.limit).consumer_part.as_ref().and_then(|part| part.named(&id.subject));
        named.is_some_and(|name| self.deleted.contains_key(name) && registry.consumers.contains_key(name))
    }

    /// Whether the backup lacks the survivor's change with this revision.
    pub(super) const fn is_news(&self, revision: u64) -> bool {
        revision > self.shared
    }
}

/// The consumers that an audit entry deletes or erases.
pub(super) fn deleted_consumers(entry: &AuditEntry) -> impl Iterator<Item = &str> {
    let can_delete = matches!(entry.action.as_str(), "resources.apply" | "consumer.delete" | "consumer.erase");
    entry.subject.split(", ").filter_map(move |item| item.strip_prefix("-consumer/").filter(|_| can_delete))
}

/// See [`Survivor::deleted`]. The audit log and the history are both bounded, and either can reach further back.
fn deletions(state: &State, backup: &State, shared: u64) -> BTreeMap<Name, Wall> {
    let consumers = &backup.registry.consumers;
    let entries = state.audit.values().filter(|entry| entry.to_revision > shared);
    let audited = entries.flat_map(|entry| deleted_consumers(entry).map(|name| (name, entry.at)));
    let recreated = state.history.changes.range(shared.saturating_add(1)..).flat_map(|(_, change)| {
        let created = change.consumers.iter().filter(|(_, before)| before.is_none());
        let again = created.filter(|(name, _)| consumers.get(name).is_some_and(|it| it.revision <= shared));
        again.map(|(name, _)| (name.as_str(), change.at))
    });
    let mut deleted = BTreeMap::new();
    for (consumer, at) in audited.chain(recreated).filter_map(|(name, at)| Some((consumers.get(name)?, at))) {
        deleted.entry(consumer.name.clone()).or_insert(at);
    }
    deleted
}

/// Reads these data directories, and those directly inside them.
pub(super) fn read_all(named: &[PathBuf]) -> Result<Vec<SurvivingDirectory>, InitError> {
    let mut found = BTreeSet::new();
    for folder in named {
        let inside = data_directories(folder)?;
        if inside.is_empty() {
            return Err(unusable(folder, "is not the data directory of a node, and contains none"));
        }
        found.extend(inside);
        if found.len() > SURVIVORS_MAX {
            return Err(unusable(
                folder,
                format!("more than {SURVIVORS_MAX} surviving directories: name the newest ones"),
            ));
        }
    }
    let read = |folder: PathBuf| {
        let data = DataDir::open(&folder)
            .map_err(|error| unusable(&folder, format!("{error}: stop the node that uses this directory first")))?;
        let damaged = |error| {
            unusable(&folder, format!("{error}: to restore without this directory, move it away or leave it out"))
        };
        let state = recovered(&data).map_err(damaged)?.state;
        let keys = SealingKeys::open(Store::open(data.pki())?)?;
        Ok(SurvivingDirectory { is_named: named.contains(&folder), folder, state, keys })
    };
    found.into_iter().map(read).collect()
}

/// A data directory is searched too: `mv` puts a directory inside its target if that exists.
fn data_directories(folder: &Path) -> Result<Vec<PathBuf>, InitError> {
    let mut found = Vec::new();
    for path in entries(folder)?.into_iter().chain([folder.to_owned()]) {
        // An unreadable directory is an error, because it may be the one that knows of a revocation.
        if path.is_dir()
            && !path.ends_with("lost+found")
            && identity(&path).try_exists().map_err(|error| unusable(&path, error))?
        {
            found.push(path);
        }
    }
    Ok(found)
}

/// The paths in a folder, sorted.
pub(super) fn entries(folder: &Path) -> Result<BTreeSet<PathBuf>, InitError> {
    let listed: io::Result<_> =
        std::fs::read_dir(folder).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    listed.map_err(|error| unusable(folder, error))
}

/// Relates the directories to the backup, and warns of those that prove nothing. Also returns their sealing keys.
pub(super) fn relate(
    directories: Vec<SurvivingDirectory>,
    backup: &State,
    warnings: &mut Vec<String>,
) -> Result<(Vec<Survivor>, Vec<SealingKeys>), InitError> {
    const FOREIGN: &str = "belongs to another cluster than the snapshot";
    let (mut survivors, mut all_keys) = (Vec::new(), Vec::new());
    for SurvivingDirectory { folder, state, keys, is_named } in directories {
        match Survivor::new(folder.clone(), state, backup) {
            Some(survivor) => {
                survivors.push(survivor);
                all_keys.push(keys);
            }
            None if is_named => return Err(unusable(&folder, FOREIGN)),
            None => warnings.push(format!("{} {FOREIGN}, and is ignored.", folder.display())),
        }
    }
    warnings.extend(survivors.iter().filter(|survivor| survivor.is_stale).map(|survivor| {
        format!("{} is OLDER than the backup, so it proves nothing about later revocations.", survivor.folder.display())
    }));
    if survivors.iter().all(|survivor| survivor.is_stale) {
        warnings.push(format!(
            "No surviving directory is newer than the backup. Every key, token and operator that was revoked after {} \
             is ACCEPTED AGAIN. Keys created since then are lost, and cannot be listed.",
            time(backup.at.wall.0)
        ));
    }
    Ok((survivors, all_keys))
}

/// The revision up to which two states have the same history. `None` if they are not known to be related.
pub(super) fn shared_revision(one: &State, other: &State) -> Option<u64> {
    // Digests are not compared: an upgrade adds them to existing entries.
    let unchained = |entry: &AuditEntry| AuditEntry { previous: None, ..entry.clone() };
    let in_both = one.audit.iter().filter_map(|(number, entry)| Some((entry, other.audit.get(number)?)));
    match in_both.take_while(|(entry, twin)| unchained(entry) == unchained(twin)).last() {
        Some((entry, _)) => Some(entry.to_revision),
        // The logs no longer overlap.
        None => {
            (one.registry.cluster == other.registry.cluster).then(|| one.registry.revision.min(other.registry.revision))
        }
    }
}

pub(super) fn unusable(path: &Path, what: impl Display) -> InitError {
    InitError::Request(format!("{}: {what}", path.display()))
}
