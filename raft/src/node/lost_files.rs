//! Finds out that the log or the snapshot of a running node has been deleted. The log notices that by itself, and then
//! acknowledges nothing more. The checkpoint is only a cache, and may be lost.

use super::Node;
use crate::{adapt::log::RaftLog, types::lock};
use std::path::PathBuf;

impl Node {
    /// See [`crate::Handle::lost_file`].
    pub(crate) fn lost_file(&self) -> Option<PathBuf> {
        if let Some(storage::Error::Lost { file }) = lock(&self.log).as_ref().and_then(RaftLog::failure) {
            return Some(file);
        }
        let newest = || self.state_store.newest().map(|held| held.stored.path);
        // A snapshot is removed only after a newer one has replaced it, so the second look rules that out.
        newest().filter(|path| matches!(path.try_exists(), Ok(false)) && newest().as_ref() == Some(path))
    }
}
