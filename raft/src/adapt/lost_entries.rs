//! Stops a voter whose disk has lost entries that it acknowledged, as when it was restored from an older copy. Such a
//! node may also have forgotten a vote, so it must never count again, and only a new member can replace it.
//!
//! 1. A leader remembers each voter's newest acknowledgement ([`super::followers`]), and names it on every append stream
//!    that it opens later.
//! 2. A node that still follows that leader has synced the entry, and no other leader can have replaced it. A conflict
//!    at or before the entry therefore proves the loss. Delayed messages cannot fake that: the leader had received the
//!    acknowledgement before it opened the stream.
//! 3. The node stops Raft, and leaves an empty file beside its log that prevents the next start. The leader treats the
//!    conflict as a failed call, so a node of an older release, which does not stop, confirms nothing either.
//!
//! The evidence ends with the leadership. To the next leader the node only lags, and [`super::vote_guard`] covers the
//! election between the two. Learners are exempt: nothing rests on their acknowledgements, so they catch up.

use crate::{
    environment::{Blocking, Environment},
    start::{Folders, StartError},
    types::{Raft, TypeConfig},
};
use openraft::raft::{AppendError, AppendResult};
use std::{
    io,
    path::PathBuf,
    sync::{Arc, OnceLock},
};
use storage::fs::{Fs, Real};
use tonic::metadata::MetadataMap;

/// The metadata of an append stream that gives the receiver's newest acknowledgement, as `TERM.INDEX`.
const ACKNOWLEDGED_HEADER: &str = "quorate-acknowledged";

/// The file in the log's folder that marks the loss. It is empty, so it cannot be torn and needs no free block.
const MARKER: &str = "ENTRIES-LOST";

/// A follower's statement to the leader of `term` that it has synced that leader's log up to `index`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Acknowledgement {
    pub(super) term: u64,
    pub(super) index: u64,
}

impl Acknowledgement {
    /// The acknowledgement that an append stream names. An older release names none.
    pub(super) fn named_in(metadata: &MetadataMap) -> Option<Self> {
        let (term, index) = metadata.get(ACKNOWLEDGED_HEADER)?.to_str().ok()?.split_once('.')?;
        Some(Self { term: term.parse().ok()?, index: index.parse().ok()? })
    }

    pub(super) fn name_in(self, metadata: &mut MetadataMap) {
        if let Ok(value) = format!("{}.{}", self.term, self.index).parse() {
            metadata.insert(ACKNOWLEDGED_HEADER, value);
        }
    }

    /// Whether the result of a later request, from the same leader in `term`, proves that the entry is lost.
    pub(super) fn is_contradicted_by(self, term: u64, result: &AppendResult<TypeConfig>) -> bool {
        matches!(result, Err(AppendError::Conflict { log_id, .. }) if term == self.term && log_id.index() <= self.index)
    }
}

/// Whether this node has lost acknowledged entries, in memory and on disk.
pub(crate) struct LostEntries {
    files: Arc<dyn Fs>,
    folder: PathBuf,
    blocking: Blocking,
    /// The newest entry that this node had acknowledged, once the loss is proved.
    index: OnceLock<u64>,
}

impl LostEntries {
    pub(crate) fn new(folders: &Folders, environment: &Environment) -> Self {
        let files: Arc<dyn Fs> = match environment {
            Environment::System => Arc::new(Real),
            Environment::Simulated(environment) => Arc::clone(&environment.files),
        };
        Self { files, folder: folders.log.clone(), blocking: environment.blocking(), index: OnceLock::new() }
    }

    /// Fails if an earlier process has found a loss. Blocks.
    pub(crate) fn refuse_if_marked(&self) -> Result<(), StartError> {
        if self.is_marked().map_err(|error| self.failed(&error))? {
            return Err(StartError::Damaged(self.describe("entries")));
        }
        Ok(())
    }

    /// Removes the mark, for a node that continues as the only member of its cluster. Blocks.
    pub(crate) fn unmark(&self) -> Result<(), StartError> {
        let removed = self.is_marked().and_then(|is_marked| match is_marked {
            true => self.files.remove(&self.folder.join(MARKER)).and_then(|()| self.files.sync_dir(&self.folder)),
            false => Ok(()),
        });
        removed.map_err(|error| self.failed(&error))
    }

    /// Stops Raft for good, because the log lacks entries up to `index` that this node has acknowledged.
    pub(super) fn stop(self: &Arc<Self>, raft: &Raft, index: u64) {
        if self.index.set(index).is_ok() {
            let (this, raft) = (Arc::clone(self), raft.clone());
            // A task of its own, because the leader can drop the stream that proved the loss at any time.
            tokio::spawn(async move { tokio::join!(raft.shutdown(), this.mark()) });
        }
    }

    /// Describes the loss that this process has found, if any, once the mark is on disk.
    pub(crate) async fn found(&self) -> Option<String> {
        let index = self.index.get()?;
        self.mark().await;
        Some(self.describe(&format!("entries up to {index}")))
    }

    async fn mark(&self) {
        let (files, folder) = (Arc::clone(&self.files), self.folder.clone());
        let marked =
            self.blocking.run(move || files.create(&folder.join(MARKER)).and_then(|_| files.sync_dir(&folder)));
        if let Err(error) = marked.await.and_then(|marked| marked) {
            tracing::error!(%error, "the loss of log entries could not be recorded: do not start this node again");
        }
    }

    fn is_marked(&self) -> io::Result<bool> {
        Ok(self.files.list(&self.folder)?.iter().any(|name| name == MARKER))
    }

    fn describe(&self, entries: &str) -> String {
        format!(
            "{}: {entries} that this node acknowledged are missing: the data directory is an older copy, or the disk \
             lost synced writes. The node may also have forgotten a vote, so it must not run with this data",
            self.folder.display()
        )
    }

    fn failed(&self, error: &io::Error) -> StartError {
        StartError::Disk(format!("{}: {error}", self.folder.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{LeaderId, LogId, Vote};

    #[test]
    fn only_a_conflict_within_the_same_leaders_acknowledged_log_proves_a_loss() {
        let mut metadata = MetadataMap::new();
        assert_eq!(Acknowledgement::named_in(&metadata), None);
        Acknowledgement { term: 3, index: 40 }.name_in(&mut metadata);
        let acknowledged = Acknowledgement::named_in(&metadata).unwrap();
        let id = |index| LogId::new(LeaderId { term: 3, node_id: 1 }, index);
        let conflict = |index| Err(AppendError::Conflict { log_id: id(index), hint: None });
        assert!(acknowledged.is_contradicted_by(3, &conflict(40)));
        assert!(!acknowledged.is_contradicted_by(3, &conflict(41)), "it was sent, but never acknowledged");
        assert!(!acknowledged.is_contradicted_by(5, &conflict(40)), "the leader of term 4 may have replaced it");
        assert!(!acknowledged.is_contradicted_by(3, &Ok(Some(id(7)))));
        assert!(!acknowledged.is_contradicted_by(3, &Err(AppendError::HigherVote(Vote::new_committed(4, 2)))));
    }
}
