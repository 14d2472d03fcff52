//! Scheduled backups: whenever one is due, the leader saves it to the folder or bucket in its settings.
//!
//! No backup state is replicated. File names record when each backup was made, so a new leader lists its own configured
//! location. If all nodes share one location, a leader change has no effect. If each node has its own folder, it causes
//! one extra backup. `folder` implements folders, and `bucket` implements buckets of an S3-compatible store.

mod bucket;
mod folder;
mod names;

use super::runner::{LeaderJob, uncancelled};
use crate::{
    config::{BackupTarget, NodeConfig},
    key_file::KeyWatch,
    outside_file::SILENT_AFTER,
    service::health::SharedFindings,
};
use bucket::BackupBucket;
use folder::BackupFolder;
use metrics::{counter, gauge};
use names::BackupFile;
use pki::{enrol::Registrar, identity::NodeIdentity};
use raft::{InspectError, RaftRole, ReadError};
use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
    pin::pin,
    sync::Arc,
    time::Duration,
};
use storage::encryption::{EncryptedBackup, EncryptionKeyId};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep, timeout},
};

/// How often the leader checks whether a backup is due.
const TICK: Duration = Duration::from_secs(1);
/// The initial and the maximum backoff after a failed backup.
const RETRY: Duration = Duration::from_secs(10);
const RETRY_MAX: Duration = Duration::from_secs(30 * 60);
/// Timeout for listing or removing backups.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// The slowest transfer of a backup that is waited for.
const BYTES_PER_SECOND_MIN: u64 = 16 * 1024;
/// Maximum timeout for transferring a backup: 5 GB, the limit of one request, at 1.4 MB/s.
const TRANSFER_TIMEOUT_MAX: Duration = Duration::from_secs(60 * 60);

/// Where the backups of a node go.
#[derive(Clone)]
enum BackupStore {
    Folder(Arc<BackupFolder>),
    Bucket(Arc<BackupBucket>),
}

/// A backup that was written and verified.
#[derive(Debug)]
struct Saved {
    /// The backup's path or URL, for the log.
    place: String,
    file: BackupFile,
    /// The error, if older backups could not be removed.
    not_removed: Option<BackupError>,
}

/// Why a backup failed.
#[derive(Debug, thiserror::Error)]
enum BackupError {
    /// An I/O error on the folder or a file.
    #[error("{}: {source}", .path.display())]
    File {
        /// The affected path.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// A request to the object store failed.
    #[error("{place}: {what}")]
    Store {
        /// The requested URL, without its signature.
        place: String,
        /// The error message.
        what: String,
    },
    /// The node could not produce a snapshot of its state.
    #[error(transparent)]
    State(#[from] ReadError),
    /// The written backup failed verification.
    #[error("the backup was removed because it cannot be restored: {0}")]
    Damaged(InspectError),
    /// The snapshot stream was truncated, or the backup's thread died.
    #[error("the backup was interrupted: {0}")]
    Broken(String),
}

/// Makes scheduled backups while this node is the leader.
#[derive(Clone)]
pub(crate) struct ScheduledBackups {
    raft: raft::Handle,
    registrar: Registrar,
    store: BackupStore,
    interval_ms: u64,
    /// `None` on a plain node.
    keys: Option<KeyWatch>,
    /// Consecutive failed attempts. Locked while the store is in use, because a backup outlives its leader's term, and
    /// all attempts of a node share one temporary name.
    failures: Arc<Mutex<u32>>,
    findings: SharedFindings,
}

impl LeaderJob for ScheduledBackups {
    const NAME: &'static str = "backup";

    /// Makes backups as they fall due.
    async fn lead(self) {
        self.findings.lock().backup_due = Some(Instant::now());
        sleep(TICK).await;
        let (mut due_ms, mut saved_for) = uncancelled(self.clone().first_due()).await;
        if due_ms > self.raft.time().wall.0 {
            self.findings.lock().backup_due = None;
        }
        loop {
            // After a rotation, no listed key may open the newest backup.
            let key_ids = self.key_ids();
            if self.raft.time().wall.0 >= due_ms || key_ids != saved_for {
                saved_for = key_ids;
                self.findings.lock().backup_due.get_or_insert_with(Instant::now);
                // A cancelled backup would leave its temporary file or object behind.
                due_ms = uncancelled(self.clone().attempt()).await;
            }
            sleep(TICK).await;
        }
    }

    /// Checks the location, so that an unusable one is found before this node becomes the leader. After a failure
    /// it checks again, so that a repaired location stops being a health problem.
    async fn on_every_node(self) {
        // Start the counter at 0: Prometheus only detects an increase in a series that already exists.
        counter!(metric_names::BACKUP_FAILURES_TOTAL).increment(0);
        let mut failures = self.failures.lock().await;
        if let Err(error) = self.check().await {
            self.failed(&error, &mut failures);
        }
        drop(failures);
        loop {
            sleep(RETRY).await;
            let _in_use = self.failures.lock().await;
            // Only a backup can clear the failure of a backup that is still due.
            let is_retried = self.raft.local().role == RaftRole::Leader && self.findings.lock().backup_due.is_some();
            let has_failed = self.findings.lock().backup_error.is_some();
            if has_failed && !is_retried && self.check().await.is_ok() {
                self.findings.lock().backup_error = None;
            }
        }
    }
}

impl ScheduledBackups {
    /// `None` if the settings schedule no backups. A backup that is read back from a bucket is stored temporarily in
    /// the data directory.
    pub(crate) fn new(
        registrar: Registrar,
        identity: &NodeIdentity,
        config: &NodeConfig,
        keys: Option<KeyWatch>,
        findings: SharedFindings,
    ) -> Option<Self> {
        let (settings, data_dir) = (config.backup.as_ref()?, &config.data_dir);
        let (cluster, node) = (&identity.cluster, identity.node);
        let store = match &settings.target {
            BackupTarget::Folder(folder) => {
                BackupStore::Folder(Arc::new(BackupFolder::new(folder.clone(), cluster, node, settings.keep)))
            }
            BackupTarget::Bucket(bucket) => BackupStore::Bucket(Arc::new(BackupBucket::new(
                (**bucket).clone(),
                cluster,
                node,
                settings.keep,
                data_dir,
            ))),
        };
        let interval_ms = u64::try_from(settings.interval.as_millis()).unwrap_or(u64::MAX);
        Some(Self {
            raft: registrar.raft().clone(),
            registrar,
            store,
            interval_ms,
            keys,
            failures: Arc::default(),
            findings,
        })
    }

    /// When a new leader's first backup is due, and the keys of the newest one. They may have changed under another
    /// leader, or during a restart. If the location cannot be read, a backup is due now, and its failure is reported.
    async fn first_due(self) -> (u64, BTreeSet<EncryptionKeyId>) {
        let _in_use = self.failures.lock().await;
        let (files, now_ms) = (self.check().await.unwrap_or_default(), self.raft.time().wall.0);
        let newest = newest(&files, now_ms, self.interval_ms).filter(|_| self.keys.is_some()).cloned();
        let key_ids = match (newest, self.store.clone()) {
            (None, _) => Ok(Vec::new()),
            (Some(file), BackupStore::Folder(folder)) => {
                self.in_folder(folder, SILENT_AFTER, move |folder| folder.key_ids(&file)).await
            }
            (Some(file), BackupStore::Bucket(bucket)) => bucket.key_ids(&file).await,
        };
        (next_due(&files, now_ms, self.interval_ms), key_ids.into_iter().flatten().collect())
    }

    /// The keys that open a backup that is made now.
    fn key_ids(&self) -> BTreeSet<EncryptionKeyId> {
        self.keys.iter().flat_map(|keys| keys.status().ids).collect()
    }

    /// Makes one backup. Returns when the next is due, in cluster time.
    async fn attempt(self) -> u64 {
        let mut failures = self.failures.lock().await;
        let now_ms = self.raft.time().wall.0;
        let wait_ms = match self.save(now_ms).await {
            Ok(saved) => {
                self.succeeded(&saved, &mut failures);
                self.interval_ms
            }
            // This node lost leadership meanwhile, so backups are no longer its job.
            Err(_) if self.raft.local().role != RaftRole::Leader => 0,
            Err(error) => {
                self.failed(&error, &mut failures);
                retry_ms(*failures).min(self.interval_ms)
            }
        };
        now_ms.saturating_add(wait_ms)
    }

    /// Lists the existing backups, oldest first, and updates the metrics. Also checks that a folder is writable.
    async fn check(&self) -> Result<Vec<BackupFile>, BackupError> {
        let files = match self.store.clone() {
            BackupStore::Folder(folder) => {
                self.in_folder(folder, SILENT_AFTER, |folder| folder.prove_writable().and_then(|()| folder.list()))
                    .await?
            }
            BackupStore::Bucket(bucket) => bucket.list().await?,
        };
        match files.last() {
            Some(newest) => report(newest.made_ms(), newest.bytes),
            None => report(0, 0),
        }
        Ok(files)
    }

    async fn save(&self, now_ms: u64) -> Result<Saved, BackupError> {
        let backup = self.registrar.backup().await?;
        match self.store.clone() {
            BackupStore::Folder(folder) => {
                self.in_folder(folder, transfer_timeout(backup.bytes), move |folder| folder.save(backup, now_ms)).await
            }
            BackupStore::Bucket(bucket) => bucket.save(backup, now_ms).await,
        }
    }

    /// Works on the folder, and reports a failure once that has taken longer than `patience`. It waits on all the same:
    /// the work cannot be cancelled, and each further attempt would block another thread.
    async fn in_folder<T: Send + 'static>(
        &self,
        folder: Arc<BackupFolder>,
        patience: Duration,
        work: impl FnOnce(&BackupFolder) -> Result<T, BackupError> + Send + 'static,
    ) -> Result<T, BackupError> {
        let path = folder.path().to_owned();
        let mut working = pin!(blocking(move || work(&folder)));
        if let Ok(result) = timeout(patience, &mut working).await {
            return result;
        }
        let error = format!("{}: its file system has not responded within {patience:?}", path.display());
        tracing::warn!(%error, "this node cannot make backups until the folder responds");
        counter!(metric_names::BACKUP_FAILURES_TOTAL).increment(1);
        self.findings.lock().backup_error = Some(error);
        working.await
    }

    fn succeeded(&self, saved: &Saved, failures: &mut u32) {
        let file = &saved.place;
        report(saved.file.made_ms(), saved.file.bytes);
        if *failures > 0 {
            tracing::info!(%file, "backups are succeeding again");
        } else {
            tracing::debug!(%file, bytes = saved.file.bytes, "a backup was created");
        }
        if let Some(error) = &saved.not_removed {
            tracing::warn!(%error, "a backup was created, but older ones cannot be removed: remove them before the disk is full");
        }
        *failures = 0;
        let mut findings = self.findings.lock();
        (findings.backup_error, findings.backup_due) = (None, None);
    }

    /// Counts a failure. Only the first of consecutive failures is logged.
    fn failed(&self, error: &BackupError, failures: &mut u32) {
        counter!(metric_names::BACKUP_FAILURES_TOTAL).increment(1);
        self.findings.lock().backup_error = Some(error.to_string());
        if *failures == 0 {
            match &self.store {
                BackupStore::Folder(folder) => tracing::warn!(
                    folder = %folder.path().display(), %error,
                    "this node cannot make backups: the folder must exist, belong to the node's user and have free space. The \
                     leader retries automatically"
                ),
                BackupStore::Bucket(bucket) => tracing::warn!(
                    bucket = bucket.place(), %error,
                    "this node cannot make backups: the bucket must exist, and its credentials must permit listing, reading, \
                     writing and deleting. Some stores also need backup.encryption or backup.virtual_host. The leader retries \
                     automatically"
                ),
            }
        }
        *failures = failures.saturating_add(1);
    }
}

#[expect(clippy::cast_precision_loss, reason = "metrics are doubles; these numbers stay far below 2^53")]
fn report(made_ms: u64, bytes: u64) {
    gauge!(metric_names::BACKUP_LAST_SUCCESS_TIMESTAMP_SECONDS).set((made_ms / 1000) as f64);
    gauge!(metric_names::BACKUP_LAST_SUCCESS_BYTES).set(bytes as f64);
}

/// Runs file I/O on a blocking thread: the folder may be on a network file system.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, BackupError> + Send + 'static,
) -> Result<T, BackupError> {
    tokio::task::spawn_blocking(work).await.unwrap_or_else(|error| Err(BackupError::Broken(error.to_string())))
}

/// How long one transfer of a backup may take. It depends on the size, so that a silent store is found early.
fn transfer_timeout(bytes: u64) -> Duration {
    ANSWER_TIMEOUT.saturating_add(Duration::from_secs(bytes / BYTES_PER_SECOND_MIN)).min(TRANSFER_TIMEOUT_MAX)
}

/// The keys that open a backup. None if it is plain or unreadable.
fn key_ids_of(file: &Path) -> Vec<EncryptionKeyId> {
    EncryptedBackup::open(file).ok().flatten().map(|backup| backup.key_ids()).unwrap_or_default()
}

/// When the next backup is due.
fn next_due(files: &[BackupFile], now_ms: u64, interval_ms: u64) -> u64 {
    newest(files, now_ms, interval_ms).map_or(now_ms, |file| file.made_ms().saturating_add(interval_ms))
}

/// The newest backup of the last interval. Ignores files dated more than one interval in the future, which were written
/// with a wrong clock.
fn newest(files: &[BackupFile], now_ms: u64, interval_ms: u64) -> Option<&BackupFile> {
    files.iter().filter(|file| file.made_ms().abs_diff(now_ms) < interval_ms).max()
}

/// The backoff after this many consecutive failures.
fn retry_ms(failures: u32) -> u64 {
    let wait = RETRY.saturating_mul(1 << failures.saturating_sub(1).min(10)).min(RETRY_MAX);
    u64::try_from(wait.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_is_due_one_interval_after_the_last() {
        let file = |made_s| BackupFile { made_s, revision: 1, bytes: 0 };
        let hour = 3_600_000;
        let now = 1000 * hour;
        assert_eq!(next_due(&[], now, hour), now, "the first one");
        assert_eq!(next_due(&[file(998 * 3600), file(999 * 3600 + 60)], now, hour), now + 60_000);
        assert_eq!(next_due(&[file(998 * 3600)], now, hour), now, "overdue");
        // The previous leader's clock was slightly ahead.
        assert_eq!(next_due(&[file(1000 * 3600 + 1)], now, hour), now + hour + 1000);
        assert_eq!(next_due(&[file(5000 * 3600)], now, hour), now, "a date that was wrong stops nothing");
    }

    #[test]
    fn the_timeout_of_a_transfer_grows_with_its_size() {
        assert_eq!([0, 1 << 20, u64::MAX].map(|bytes| transfer_timeout(bytes).as_secs()), [30, 94, 3600]);
    }

    #[test]
    fn failures_are_retried_with_bounded_exponential_backoff() {
        let waits: Vec<u64> = (1..=12).map(retry_ms).collect();
        assert_eq!(waits[..4], [10_000, 20_000, 40_000, 80_000]);
        assert!(waits.is_sorted());
        assert_eq!(waits[11], 1_800_000);
        assert_eq!(retry_ms(u32::MAX), 1_800_000);
    }
}
