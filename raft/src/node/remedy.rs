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
            _ if self.is_stopping() => failed,
            _ => format!(
                "{failed}. Check the disk, and start the node again. If it stops for the same reason, its data must be \
                 replaced. {}",
                self.remedy
            ),
        }
    }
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
