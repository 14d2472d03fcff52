//! What a node tells the operator when its data stops it. Every such message ends with the same steps.

use super::Node;
use crate::{adapt::log::RaftLog, types::lock};
use std::path::Path;

impl Node {
    /// See [`crate::Handle::failed`].
    pub(crate) async fn failed(&self) -> String {
        let mut standing = self.watch_raft_status();
        let failed = standing.wait_for(|now| now.failed.is_some()).await.map(|now| now.failed.clone());
        if let Some(loss) = self.lost_entries.found().await {
            return format!("{loss}. {}", self.remedy);
        }
        let failed = failed.ok().flatten().unwrap_or_else(|| "raft has stopped".to_owned());
        match lock(&self.log).as_ref().and_then(RaftLog::failure) {
            Some(error) if error.is_full() => format!(
                "{error}. Free space on that file system and start the node again: nothing that was acknowledged is \
                 lost"
            ),
            Some(storage::Error::Lost { file }) => format!("{}. {}", lost_file_cause(&file), self.remedy),
            _ if self.is_stopping() => failed,
            _ => format!(
                "{failed}. Check the disk, and start the node again. If it stops for the same reason, its data must be \
                 replaced. {}",
                self.remedy
            ),
        }
    }
}

/// Why a node stops when this file of its data directory is gone.
#[must_use]
pub fn lost_file_cause(file: &Path) -> String {
    format!(
        "{}: was deleted, moved or replaced while the node ran, so a restart may not find what the node acknowledges. \
         Start the node again if its log, snapshots, keys and node.json are intact. Otherwise its data must be replaced",
        file.display()
    )
}

/// The steps that replace the data of the member `name` in the data directory `folder`, as sentences.
#[must_use]
pub fn rejoin_remedy(name: &str, folder: &Path) -> String {
    format!(
        "Remove the member with `quoratectl members remove {name}`, empty the data directory {}, and join again with a \
         token from `quoratectl cluster join-token`: `quorate join --config FILE --peer HOST:PORT --token TOKEN`. If \
         the other voters have no majority, first run `quorate recover` on one of them. If there is no other node, use \
         `quorate snapshot restore`",
        folder.display()
    )
}
