//! What writes on this node have outdated, for the stores of the other nodes. It is told on a best effort: what does not fit or does not
//! arrive is counted, and ends there when it is no longer fresh.

use metrics::counter;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::sync::Notify;

/// Writes that wait to be told. More in one interval are not told.
const WAITING_MAX: usize = 1_000;
/// A longer URL is not told: of the longest, all that wait take some megabytes.
const URL_BYTES_MAX: usize = 4 * 1024;
/// Writes that follow each other so closely are told together.
const INTERVAL: Duration = Duration::from_millis(20);

/// A URL whose stored answers are no longer valid.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OutdatedUrl {
    /// Without a port, in lower case.
    pub host: String,
    /// In its canonical form.
    pub path: String,
    /// As it was sent.
    pub query: Option<String>,
}

/// Writes that the other nodes have not been told of.
#[derive(Default)]
pub(crate) struct InvalidationQueue {
    waiting: Mutex<Vec<OutdatedUrl>>,
    came: Notify,
}

impl InvalidationQueue {
    pub(super) fn put(&self, url: OutdatedUrl) {
        let length = url.host.len() + url.path.len() + url.query.as_ref().map_or(0, String::len);
        let mut waiting = self.waiting.lock();
        if waiting.contains(&url) {
            return;
        }
        if waiting.len() >= WAITING_MAX || length > URL_BYTES_MAX {
            counter!("quorate_cache_invalidations_lost_total").increment(1);
            return;
        }
        waiting.push(url);
        drop(waiting);
        self.came.notify_one();
    }

    /// Waits for some.
    pub(crate) async fn next(&self) -> Vec<OutdatedUrl> {
        loop {
            self.came.notified().await;
            tokio::time::sleep(INTERVAL).await;
            let waiting = std::mem::take(&mut *self.waiting.lock());
            if !waiting.is_empty() {
                return waiting;
            }
        }
    }
}
