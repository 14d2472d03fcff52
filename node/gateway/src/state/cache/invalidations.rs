//! Queues the URLs that writes on this node have invalidated, for the caches of the other nodes. Delivery is best
//! effort. An invalidation that does not fit or does not arrive is counted, and the other nodes serve the response
//! until it expires.

use metrics::counter;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::sync::Notify;

/// Maximum queued invalidations. Further ones in the same interval are dropped.
const WAITING_MAX: usize = 1_000;
/// Longer URLs are not sent. At this length a full queue takes a few megabytes.
const URL_BYTES_MAX: usize = 4 * 1024;
/// Invalidations within this interval are sent as one batch.
const INTERVAL: Duration = Duration::from_millis(20);

/// A URL whose cached responses are no longer valid.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OutdatedUrl {
    /// The host, in lower case and without a port.
    pub host: String,
    /// The path, in canonical form.
    pub path: String,
    /// The query, as it was sent.
    pub query: Option<String>,
}

/// Invalidations not yet sent to the other nodes.
#[derive(Default)]
pub(crate) struct InvalidationQueue {
    waiting: Mutex<Vec<OutdatedUrl>>,
    came: Notify,
}

impl InvalidationQueue {
    pub(crate) fn put(&self, url: OutdatedUrl) {
        let length = url.host.len() + url.path.len() + url.query.as_ref().map_or(0, String::len);
        let mut waiting = self.waiting.lock();
        if waiting.contains(&url) {
            return;
        }
        if waiting.len() >= WAITING_MAX || length > URL_BYTES_MAX {
            counter!(metric_names::CACHE_INVALIDATIONS_LOST_TOTAL).increment(1);
            return;
        }
        waiting.push(url);
        drop(waiting);
        self.came.notify_one();
    }

    /// Waits for the next batch.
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
