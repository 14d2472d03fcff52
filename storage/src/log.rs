//! The write-ahead log: entries, the vote, the committed marker, truncations and purges, in one stream of synced
//! segments. It is this node's source of truth.
//!
//! **Guarantees.** A successful completion means that this write, and everything queued before it, is on the disk and
//! survives `kill -9` and power loss. Writes that were queued but not acknowledged may survive as well, always as a
//! prefix of the queue. Damage yields an [`Error::Corrupt`] with file and offset, when the log is opened or an entry is
//! read. It is never skipped and never served.
//!
//! **How.** One I/O thread takes everything queued, appends it to the last segment and makes it durable with one
//! `fdatasync`, so waiting writers share the cost of a sync. A new segment is written under a temporary name with the
//! vote and the markers at its head, then synced and renamed, and its directory is synced. From then on the previous
//! segment is complete, so only the newest may have a torn tail. That tail is truncated when the log is opened, unless
//! a later record proves that it had once been synced (`log/format.rs`). After a failed write or sync nothing more is
//! acknowledged, because the kernel may have dropped the pages and report the next sync as a success. The same holds
//! once a segment has lost its name ([`Error::Lost`]). Purging removes whole segments, oldest first, after the purge
//! record is durable.
//!
//! **A full disk.** Space beyond the end of the newest segment is preallocated ([`LogSettings::reserve_bytes`],
//! allocated in the file but not part of its length). While the disk has space, this reserve is kept topped up. When
//! that fails, the log is *short* ([`Shortage`]): it writes into the reserve and starts no new segment, and its callers
//! must reject every write that they can. This leaves space for writes accepted before the shortage was known, and for
//! votes and markers, until space is freed.
//!
//! **Not here**: what the bytes mean, when to purge, elections. Clones share the log. Dropping the last one finishes
//! the queue.
//!
//! **Why not `raft-log` 0.4** (with `chunked-wal` 0.2), which was evaluated first. It does sync file data before it
//! completes, syncs the directory on create and unlink, groups commits, keeps vote and purge marker in each chunk, and
//! stops after a failed sync. But:
//!
//! 1. It calls `std::fs` on concrete files throughout, so it cannot run on a simulated disk.
//! 2. Its record headers have no checksum. Any record in the newest chunk that decodes to an unexpected end of file is
//!    treated as a torn tail. One damaged length therefore cuts off all acknowledged records after it, and in a chunk's
//!    first record it deletes the chunk (`handle_record_error`, `remove_incomplete_tail_chunks`).
//! 3. Conversely, a torn batch whose later page reached the disk without the earlier one counts as damage, so the log
//!    does not reopen after an ordinary power cut.
//! 4. Errors are `io::Error` with text: there is no file, offset or full-disk case to match on. Completions still
//!    queued behind a failure are dropped.
//! 5. By default each batch first waits a millisecond for more writes.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::ops::Range;
use std::path::Path;
use std::sync::{
    Arc, Condvar, Mutex, MutexGuard, PoisonError,
    atomic::{AtomicBool, Ordering},
};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use bytes::Bytes;

use crate::Error;
use crate::encryption::DataKey;
use crate::fs::{Fs, Real};
use contents::{EntryLocation, LogContents};
use segment::{EntryRun, Segment};

mod contents;
mod durations;
mod format;
mod replay;
mod segment;
mod stepper;
mod writer;

pub use durations::RecentDurations;
pub use stepper::Stepper;

/// One entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogRecord {
    /// The entry's index, one more than that of the previous entry.
    pub index: u64,
    /// The caller's payload.
    pub bytes: Bytes,
}

/// The limits of a log, and its key.
#[derive(Debug, Clone)]
pub struct LogSettings {
    /// A new segment is started when the current one reaches this size. Disk space is freed one segment at a time.
    pub segment_bytes: u64,
    /// Bytes of the latest entries kept in memory. Older entries are read from their files.
    pub cache_bytes: usize,
    /// Maximum bytes queued for the I/O thread. Above it callers block, so that a slow disk cannot exhaust memory.
    pub queue_bytes: usize,
    /// After being idle for this long, the log records how much of it is durable. Later damage to its very end can then
    /// be distinguished from a torn tail.
    pub idle_mark: Duration,
    /// Space preallocated after the newest entry, so that a full disk does not stop the log immediately; 0 for none.
    pub reserve_bytes: u64,
    /// The data key of an encrypted directory.
    pub key: Option<DataKey>,
}

impl Default for LogSettings {
    fn default() -> LogSettings {
        LogSettings {
            segment_bytes: 64 << 20,
            cache_bytes: 8 << 20,
            queue_bytes: 64 << 20,
            idle_mark: Duration::from_millis(100),
            reserve_bytes: 24 << 20,
            key: None,
        }
    }
}

/// Maximum size of an entry, vote or marker.
pub const RECORD_BYTES_MAX: usize = format::BODY_BYTES_MAX;

/// The highest index of an entry. Below `u64::MAX`, so that the next index never overflows.
const INDEX_MAX: u64 = u64::MAX - 1;

/// The log's size on disk, for metrics and for deciding when to purge.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LogSize {
    /// Entries that can be read.
    pub entries: u64,
    /// Number of segment files.
    pub segments: u64,
    /// Total bytes in the segment files.
    pub bytes: u64,
}

/// A flag that is set while the disk is too full to keep the log's reserve topped up.
#[derive(Debug, Clone, Default)]
pub struct Shortage(Arc<AtomicBool>);

impl Shortage {
    /// Whether the log is short of space now. If so, callers should reject every append that they can.
    pub fn is_now(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    fn set(&self, short: bool) {
        self.0.store(short, Ordering::Relaxed);
    }
}

type Completion = Box<dyn FnOnce(Result<(), Error>) + Send>;

enum Job {
    Append { first: u64, ticket: u64, entries: Vec<Bytes>, done: Completion },
    Vote { vote: Bytes, done: Completion },
    Committed { committed: Bytes },
    Truncate { index: u64, done: Completion },
    Purge { index: u64, marker: Bytes, done: Completion },
    Sync { done: Completion },
}

impl Job {
    /// The approximate number of bytes that the job will write.
    fn weight(&self) -> usize {
        let overhead = format::RECORD_HEADER as usize;
        match self {
            Job::Append { entries, .. } => entries.iter().map(|entry| entry.len() + overhead).sum(),
            Job::Vote { vote: bytes, .. } | Job::Committed { committed: bytes } => bytes.len() + overhead,
            Job::Purge { marker, .. } => marker.len() + overhead,
            Job::Truncate { .. } | Job::Sync { .. } => overhead,
        }
    }

    fn done(self) -> Option<Completion> {
        match self {
            Job::Append { done, .. }
            | Job::Vote { done, .. }
            | Job::Truncate { done, .. }
            | Job::Purge { done, .. }
            | Job::Sync { done } => Some(done),
            Job::Committed { .. } => None,
        }
    }
}

/// State shared by the callers and the I/O thread.
struct SharedLog {
    inner: Mutex<LogState>,
    /// Signalled when a job is queued or the log is closing.
    work: Condvar,
    /// Signalled when the queue has capacity again.
    room: Condvar,
}

#[derive(Default)]
struct LogState {
    contents: LogContents,
    segments: BTreeMap<u32, Arc<Segment>>,
    bytes: u64,
    queue: VecDeque<Job>,
    queued_bytes: usize,
    /// The next ticket. Tickets distinguish successive entries that had the same index.
    tickets: u64,
    syncs: RecentDurations,
    /// When the sync in progress began.
    syncing_since: Option<Instant>,
    failure: Option<Error>,
    closing: bool,
}

impl SharedLog {
    fn lock(&self) -> MutexGuard<'_, LogState> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The write-ahead log. See the module documentation.
#[derive(Clone)]
pub struct Log {
    owner: Arc<LogOwner>,
}

struct LogOwner {
    shared: Arc<SharedLog>,
    settings: LogSettings,
    torn_bytes: u64,
    shortage: Shortage,
    thread: Option<JoinHandle<()>>,
}

impl Log {
    /// Opens the log in this directory, or creates one if there are no segments.
    pub fn open(dir: &Path, settings: LogSettings) -> Result<Log, Error> {
        Log::open_on(Arc::new(Real), dir, settings)
    }

    /// Opens the log on the given file system.
    pub fn open_on(fs: Arc<dyn Fs>, dir: &Path, settings: LogSettings) -> Result<Log, Error> {
        let (writer, mut owner) = LogOwner::open(fs, dir, settings)?;
        let thread = std::thread::Builder::new()
            .name("storage-log".to_owned())
            .spawn(move || writer.run())
            .map_err(|error| Error::io(dir, "start the log's thread for", error))?;
        owner.thread = Some(thread);
        Ok(Log { owner: Arc::new(owner) })
    }

    /// Opens the log without a thread: nothing is written before the caller [steps](Stepper::step). For simulations
    /// that choose the moment of every write. [`Log::sync`] then returns only if another thread steps.
    pub fn open_stepped(fs: Arc<dyn Fs>, dir: &Path, settings: LogSettings) -> Result<(Log, Stepper), Error> {
        let (writer, owner) = LogOwner::open(fs, dir, settings)?;
        Ok((Log { owner: Arc::new(owner) }, Stepper::new(writer)))
    }

    /// Appends entries. `done` runs once they are durable, in the order of the calls.
    ///
    /// The entries can be read as soon as this returns. It returns immediately, unless more than
    /// [`LogSettings::queue_bytes`] are queued. `done` runs on the I/O thread (or on the caller's, if the log has
    /// failed), so it must be short and must not call the log.
    pub fn append(&self, records: Vec<LogRecord>, done: impl FnOnce(Result<(), Error>) + Send + 'static) {
        let mut inner = self.room();
        let first = records.first().map(|record| record.index);
        let next = inner.contents.next().or(first).unwrap_or_default();
        for (expected, LogRecord { index, bytes }) in (next..).zip(&records) {
            if *index != expected || *index > INDEX_MAX || bytes.len() > RECORD_BYTES_MAX {
                drop(inner);
                let what = format!("entry {index} of {} bytes where entry {expected} is next", bytes.len());
                return done(Err(Error::refused(what)));
            }
        }
        let ticket = inner.tickets;
        if inner.failure.is_none() {
            inner.tickets += records.len() as u64;
            for (ticket, record) in (ticket..).zip(&records) {
                inner.contents.push(record.index, EntryLocation::Queued { ticket }, Some(record.bytes.clone()));
            }
        }
        let entries = records.into_iter().map(|record| record.bytes).collect();
        self.queue(inner, Job::Append { first: next, ticket, entries, done: Box::new(done) });
    }

    /// Replaces the vote; `done` runs once it is durable.
    pub fn save_vote(&self, vote: Bytes, done: impl FnOnce(Result<(), Error>) + Send + 'static) {
        let mut inner = self.room();
        if inner.failure.is_none() {
            inner.contents.markers.vote = Some(vote.clone());
        }
        self.queue(inner, Job::Vote { vote, done: Box::new(done) });
    }

    /// The last vote saved.
    pub fn vote(&self) -> Option<Bytes> {
        self.lock().contents.markers.vote.clone()
    }

    /// Replaces the committed marker. It triggers no sync, so a crash may bring back an older marker.
    pub fn save_committed(&self, committed: Bytes) {
        let mut inner = self.room();
        if inner.failure.is_none() {
            inner.contents.markers.committed = Some(committed.clone());
        }
        self.queue(inner, Job::Committed { committed });
    }

    /// The last committed marker.
    pub fn committed(&self) -> Option<Bytes> {
        self.lock().contents.markers.committed.clone()
    }

    /// Reads the entries of this range that the log holds, from its start, up to about `bytes_max` bytes but at least
    /// one entry.
    ///
    /// A range that begins before [`Log::first_index`] is read from there.
    pub fn read(&self, range: Range<u64>, bytes_max: usize) -> Result<Vec<LogRecord>, Error> {
        let mut records = Vec::new();
        let mut stored = Vec::new();
        let mut bytes_left = bytes_max;
        {
            let inner = self.lock();
            let Some((first, last)) = inner.contents.first().zip(inner.contents.last()) else {
                return Ok(records);
            };
            for index in range.start.max(first)..range.end.min(last + 1) {
                let recent = inner.contents.recent(index);
                let place = inner.contents.place(index);
                let length = match (&recent, place) {
                    (Some(bytes), _) => bytes.len(),
                    (None, Some(EntryLocation::Stored { len, .. })) => len as usize,
                    _ => break,
                };
                if length > bytes_left && !records.is_empty() {
                    break;
                }
                bytes_left = bytes_left.saturating_sub(length);
                if let (None, Some(EntryLocation::Stored { segment, len, offset })) = (&recent, place)
                    && let Some(segment) = inner.segments.get(&segment)
                {
                    stored.push((segment.clone(), records.len(), index, offset, len));
                }
                records.push(LogRecord { index, bytes: recent.unwrap_or_default() });
            }
        }
        // Outside the lock: segments purged meanwhile stay readable through their open handles.
        let mut fill = |from: usize, entries: Vec<(u64, Bytes)>| {
            for (slot, (_, bytes)) in records.iter_mut().skip(from).zip(entries) {
                slot.bytes = bytes;
            }
        };
        let mut run = EntryRun::default();
        let mut run_from = 0;
        for (segment, at, index, offset, len) in stored {
            if !run.takes(&segment, offset) {
                fill(run_from, run.read()?);
                run_from = at;
            }
            run.add(segment, index, offset, len);
        }
        fill(run_from, run.read()?);
        Ok(records)
    }

    /// Removes the entries from this index on; `done` runs once that is durable.
    pub fn truncate_from(&self, index: u64, done: impl FnOnce(Result<(), Error>) + Send + 'static) {
        let mut inner = self.room();
        if let Some((purged, _)) = inner.contents.markers.purged.as_ref().filter(|(purged, _)| index <= *purged) {
            let what = format!("truncating from entry {index}, which was purged (to {purged})");
            drop(inner);
            return done(Err(Error::refused(what)));
        }
        if index > INDEX_MAX {
            drop(inner);
            return done(Err(Error::refused(format!("truncating from entry {index}, which is out of range"))));
        }
        if inner.failure.is_none() {
            inner.contents.truncate_from(index);
        }
        self.queue(inner, Job::Truncate { index, done: Box::new(done) });
    }

    /// Removes the entries up to and including this index, and stores the caller's marker for it. The index may be
    /// beyond the last entry, in which case the log continues after that index. `done` runs once the purge is durable
    /// and the obsolete segments are removed.
    pub fn purge_to(&self, index: u64, marker: Bytes, done: impl FnOnce(Result<(), Error>) + Send + 'static) {
        let mut inner = self.room();
        if let Some((purged, _)) = inner.contents.markers.purged.as_ref().filter(|(purged, _)| index < *purged) {
            let what = format!("purging to entry {index} after a purge to {purged}");
            drop(inner);
            return done(Err(Error::refused(what)));
        }
        if index > INDEX_MAX {
            drop(inner);
            return done(Err(Error::refused(format!("purging to entry {index}, which is out of range"))));
        }
        if inner.failure.is_none() {
            inner.contents.purge_to(index, marker.clone());
        }
        self.queue(inner, Job::Purge { index, marker, done: Box::new(done) });
    }

    /// How long the last syncs took, and how long the one in progress has taken so far.
    pub fn sync_times(&self) -> (RecentDurations, Duration) {
        let inner = self.lock();
        (inner.syncs.clone(), inner.syncing_since.map(|since| since.elapsed()).unwrap_or_default())
    }

    /// The last purge: its index and marker.
    pub fn purged(&self) -> Option<(u64, Bytes)> {
        self.lock().contents.markers.purged.clone()
    }

    /// The index of the first entry held.
    pub fn first_index(&self) -> Option<u64> {
        self.lock().contents.first()
    }

    /// The index of the last entry held.
    pub fn last_index(&self) -> Option<u64> {
        self.lock().contents.last()
    }

    /// The last entry held.
    pub fn last(&self) -> Result<Option<LogRecord>, Error> {
        match self.last_index() {
            Some(last) => Ok(self.read(last..last + 1, RECORD_BYTES_MAX)?.pop()),
            None => Ok(None),
        }
    }

    /// Waits until everything queued so far is durable.
    pub fn sync(&self) -> Result<(), Error> {
        let (done, wait) = std::sync::mpsc::sync_channel(1);
        self.sync_then(move |result| drop(done.send(result)));
        wait.recv().unwrap_or_else(|_| Err(Error::refused("the log is closed")))
    }

    /// Runs `done` once everything queued so far is durable.
    pub fn sync_then(&self, done: impl FnOnce(Result<(), Error>) + Send + 'static) {
        self.queue(self.room(), Job::Sync { done: Box::new(done) });
    }

    /// The first failure, after which nothing is acknowledged.
    pub fn failure(&self) -> Option<Error> {
        self.lock().failure.clone()
    }

    /// The flag that is set while the log is writing into its reserve. It is never set on a file system without
    /// preallocation.
    pub fn shortage(&self) -> Shortage {
        self.owner.shortage.clone()
    }

    /// The log's size on disk, without its reserve.
    pub fn size(&self) -> LogSize {
        let inner = self.lock();
        LogSize { entries: inner.contents.len() as u64, segments: inner.segments.len() as u64, bytes: inner.bytes }
    }

    /// Size of the torn tail that was truncated on opening: the remains of an unacknowledged batch after a crash.
    pub fn torn_bytes(&self) -> u64 {
        self.owner.torn_bytes
    }

    fn lock(&self) -> MutexGuard<'_, LogState> {
        self.owner.shared.lock()
    }

    /// Waits until the queue is below its limit.
    fn room(&self) -> MutexGuard<'_, LogState> {
        let mut inner = self.lock();
        while inner.queued_bytes >= self.owner.settings.queue_bytes.max(1) && inner.failure.is_none() {
            inner = self.owner.shared.room.wait(inner).unwrap_or_else(PoisonError::into_inner);
        }
        inner
    }

    fn queue(&self, mut inner: MutexGuard<'_, LogState>, job: Job) {
        if let Some(failure) = inner.failure.as_ref().map(Error::poison) {
            drop(inner);
            if let Some(done) = job.done() {
                done(Err(failure));
            }
            return;
        }
        inner.queued_bytes += job.weight();
        inner.queue.push_back(job);
        drop(inner);
        self.owner.shared.work.notify_one();
    }
}

impl fmt::Debug for Log {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let inner = self.lock();
        f.debug_struct("Log")
            .field("first", &inner.contents.first())
            .field("last", &inner.contents.last())
            .field("failure", &inner.failure)
            .finish_non_exhaustive()
    }
}

impl LogOwner {
    fn open(fs: Arc<dyn Fs>, dir: &Path, settings: LogSettings) -> Result<(writer::IoThread, LogOwner), Error> {
        fs.create_dir(dir).map_err(|error| Error::io(dir, "create", error))?;
        let replayed = replay::replay(fs.as_ref(), dir, settings.key.as_ref())?;
        let torn_bytes = replayed.torn_bytes;
        let shortage = Shortage::default();
        let (writer, shared) = writer::IoThread::new(fs, dir, &settings, replayed, shortage.clone())?;
        Ok((writer, LogOwner { shared, settings, torn_bytes, shortage, thread: None }))
    }
}

impl Drop for LogOwner {
    fn drop(&mut self) {
        self.shared.lock().closing = true;
        self.shared.work.notify_one();
        // A completion may own the last clone; the I/O thread cannot wait for itself.
        if let Some(thread) = self.thread.take().filter(|thread| thread.thread().id() != std::thread::current().id()) {
            // The thread reports failures through completions, never by panicking.
            drop(thread.join());
        }
    }
}
