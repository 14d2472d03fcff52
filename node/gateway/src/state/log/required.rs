//! The lines that requests wait for, on routes with `log: required`: their part of a worker's buffer, the wait for their
//! sync, and what health says about them. The log's thread does the sync, so the worker goes on serving.

use super::{Lines, LogBuffer};
use crate::io::output::LogProgress;
use parking_lot::Mutex;
use reasons::Reason;
use std::{
    io,
    time::{Duration, Instant},
};
use tokio::sync::oneshot;

/// Maximum bytes of required lines that wait in one worker's buffer: about 10,000 requests. Other lines do not count.
pub(super) const BYTES_MAX: usize = 4 * 1024 * 1024;
/// How long a failure remains a fault once a later sync has succeeded: until the next verdict on health.
const PAST_FAILURE_SHOWN: Duration = Duration::from_secs(10);
/// The same if no sync has succeeded since.
const FAILURE_SHOWN: Duration = Duration::from_secs(60);

/// Tells a request whether its line is on disk.
pub(super) type SyncWaiter = oneshot::Sender<bool>;

/// A required line that is in the buffer.
pub(crate) struct QueuedLine<'b> {
    is_synced: oneshot::Receiver<bool>,
    status: &'b SyncStatus,
}

/// Whether required lines can be synced. The workers and the log's thread share it.
pub(super) struct SyncStatus {
    timeout: Duration,
    /// Why the destination can never be synced, in words that follow the log's name.
    obstacle: Mutex<Option<&'static str>>,
    failure: Mutex<Option<SyncFailure>>,
}

/// The last time that required lines were not synced.
struct SyncFailure {
    at: Instant,
    /// In words that follow the log's name.
    cause: String,
    /// Whether a later sync has succeeded.
    is_past: bool,
}

impl LogBuffer {
    /// Whether a required line has a chance. Requests must not pile up behind a silent disk, because the node's bound on
    /// requests in flight is for all routes together.
    pub(crate) fn check_syncable(&self) -> Result<(), Reason> {
        if self.status.obstacle.lock().is_some() {
            return Err(Reason::LogNotAFile);
        }
        if self.progress.busy_for() >= self.status.timeout { Err(Reason::LogTimeout) } else { Ok(()) }
    }

    /// Lets `write` append a line, and asks the log's thread to sync it.
    pub(crate) fn require(&self, write: impl FnOnce(&mut Lines)) -> Result<QueuedLine<'_>, Reason> {
        let mut lines = self.lines.as_ref().ok_or(Reason::LogNotAFile)?.lock();
        if lines.required_bytes >= BYTES_MAX {
            self.status.note_failure("has too many lines that wait for its disk".to_owned());
            return Err(Reason::LogBufferFull);
        }
        let before = lines.text.len();
        write(&mut lines);
        lines.required_bytes += lines.text.len() - before;
        let (waiter, is_synced) = oneshot::channel();
        lines.waiters.push(waiter);
        drop(lines);
        if let Some(writer) = &self.writer {
            writer.unpark();
        }
        Ok(QueuedLine { is_synced, status: &self.status })
    }
}

impl QueuedLine<'_> {
    /// Waits until the line is on disk. After an error, the line may still be written.
    pub(crate) async fn synced(self) -> Result<(), Reason> {
        let timeout = self.status.timeout;
        match tokio::time::timeout(timeout, self.is_synced).await {
            Ok(Ok(true)) => Ok(()),
            Ok(Ok(false) | Err(_)) => Err(Reason::LogWriteFailed),
            Err(_) => {
                self.status.note_failure(format!("has taken more than {timeout:?} to sync a line"));
                Err(Reason::LogTimeout)
            }
        }
    }
}

impl SyncStatus {
    pub(super) const fn new(timeout: Duration) -> Self {
        Self { timeout, obstacle: Mutex::new(Some("is off")), failure: Mutex::new(None) }
    }

    pub(super) fn set_obstacle(&self, obstacle: Option<&'static str>) {
        *self.obstacle.lock() = obstacle;
    }

    /// Records how a write and its sync have ended.
    pub(super) fn note_sync(&self, error: Option<&io::Error>) {
        match error {
            Some(error) => self.note_failure(format!("cannot be written or synced: {error}")),
            None => self.failure.lock().iter_mut().for_each(|failure| failure.is_past = true),
        }
    }

    #[cold]
    fn note_failure(&self, cause: String) {
        let at = Instant::now();
        let earlier = self.failure.lock().replace(SyncFailure { at, cause: cause.clone(), is_past: false });
        if earlier.is_none_or(|earlier| !earlier.is_shown(at) || earlier.cause != cause) {
            tracing::error!("routes with `log: required` return 503, because the access log {cause}");
        }
    }

    /// What is wrong now, in words that follow the log's name.
    pub(super) fn fault(&self, progress: &LogProgress) -> Option<String> {
        let (obstacle, waited) = (*self.obstacle.lock(), progress.busy_for());
        match obstacle {
            Some(obstacle) => Some(obstacle.to_owned()),
            None if waited >= self.timeout => Some(format!("has waited {} s for its disk", waited.as_secs())),
            None => self.failure.lock().as_ref().filter(|it| it.is_shown(Instant::now())).map(|it| it.cause.clone()),
        }
    }
}

impl SyncFailure {
    fn is_shown(&self, now: Instant) -> bool {
        now.duration_since(self.at) < if self.is_past { PAST_FAILURE_SHOWN } else { FAILURE_SHOWN }
    }
}
