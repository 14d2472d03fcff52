//! Stops a node whose data directory has lost a file that a restart needs. Open files stay writable after they are
//! deleted, so no error would reveal the loss.

use crate::directory::Directory;
use std::time::Duration;

/// The interval between checks. Acknowledgements do not rely on it: the log checks its files after each sync.
const INTERVAL: Duration = Duration::from_millis(500);

/// Resolves, with the cause and the remedy, once a file is gone.
pub(super) async fn wait(raft: raft::Handle, directory: &Directory, name: &str) -> String {
    loop {
        tokio::time::sleep(INTERVAL).await;
        let (raft, data) = (raft.clone(), directory.data.clone());
        if let Ok(Some(file)) = tokio::task::spawn_blocking(move || raft.lost_file().or_else(|| data.lost_file())).await
        {
            return format!("{}. {}", raft::lost_file_cause(&file), raft::rejoin_remedy(name, directory.path()));
        }
    }
}
