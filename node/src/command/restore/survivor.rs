//! What the surviving copies know beyond the copy that is continued. That copy is called the backup here, even if it is
//! a data directory.

use super::source::{ClusterCopy, CopyKeys, shared_revision, unusable};
use crate::command::init::InitError;
use machine::{Name, State, Wall, allowance::BucketId};
use pki::outside::time;
use std::{collections::BTreeMap, path::PathBuf};
use units::audit::deleted_consumers;

/// A surviving state that shares history with the backup.
#[derive(Debug)]
pub(super) struct Survivor {
    pub(super) folder: PathBuf,
    pub(super) state: State,
    /// The last revision that is the same change here and in the backup.
    pub(super) shared: u64,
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

/// See [`Survivor::deleted`]. The audit log and the history are both bounded, and either can reach further back.
fn deletions(state: &State, backup: &State, shared: u64) -> BTreeMap<Name, Wall> {
    let consumers = &backup.registry.consumers;
    let entries = state.audit.values().filter(|entry| entry.to_revision > shared);
    let audited =
        entries.flat_map(|entry| deleted_consumers(&entry.action, &entry.subject).map(|name| (name, entry.at)));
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

/// Relates the copies to the backup, and leaves out those of other clusters. Also returns their keys.
pub(super) fn relate(
    copies: Vec<ClusterCopy>,
    backup: &State,
    warnings: &mut Vec<String>,
) -> Result<(Vec<Survivor>, Vec<CopyKeys>), InitError> {
    const FOREIGN: &str = "belongs to another cluster than the copy that is continued";
    let (mut survivors, mut all_keys) = (Vec::new(), Vec::new());
    for ClusterCopy { path, data, keys, is_named } in copies {
        match Survivor::new(path.clone(), data.state, backup) {
            Some(survivor) => {
                survivors.push(survivor);
                all_keys.push(keys);
            }
            None if is_named => return Err(unusable(&path, FOREIGN)),
            None => warnings.push(format!("{} {FOREIGN}, and is ignored.", path.display())),
        }
    }
    Ok((survivors, all_keys))
}

/// Warns of the survivors that prove nothing about the time after a backup.
pub(super) fn warnings(survivors: &[Survivor], backup: &State) -> impl Iterator<Item = String> {
    let stale = survivors.iter().filter(|survivor| survivor.is_stale).map(|survivor| {
        format!("{} is OLDER than the backup, so it proves nothing about later revocations.", survivor.folder.display())
    });
    stale.chain(survivors.iter().all(|survivor| survivor.is_stale).then(|| {
        format!(
            "No surviving directory is newer than the backup. Every key, token and operator that was revoked after {} \
             is ACCEPTED AGAIN. Keys created since then are lost, and cannot be listed.",
            time(backup.at.wall.0)
        )
    }))
}
