//! Drops the indexes of pages that have fallen far behind the state. An index keeps the state that it read last, to find
//! the changes since. Without this, one visit to a page would in time keep a second copy of every key or bucket.

use crate::{limits::LowSubjectIndexes, lists::ListIndexes};
use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};
use tokio_util::task::AbortOnDropHandle;

/// How often the indexes are compared with the state. A comparison costs what has changed.
const INTERVAL: Duration = Duration::from_secs(60);
/// How many changed records an index may be behind. The old versions of so many take up to about 100 MiB.
const BEHIND_MAX: usize = 50_000;

/// Starts the task, which ends when the result is dropped.
pub(super) fn start(
    raft: raft::Handle,
    lists: Arc<Mutex<ListIndexes>>,
    low: Arc<Mutex<LowSubjectIndexes>>,
) -> AbortOnDropHandle<()> {
    AbortOnDropHandle::new(tokio::spawn(async move {
        loop {
            tokio::time::sleep(INTERVAL).await;
            let (state, lists, low) = (raft.state(), Arc::clone(&lists), Arc::clone(&low));
            let dropping = tokio::task::spawn_blocking(move || {
                lists.lock().drop_stale(&state.registry, BEHIND_MAX);
                low.lock().drop_stale(&state, BEHIND_MAX);
            });
            if dropping.await.is_err() {
                return;
            }
        }
    }))
}
