//! The only file that calls sled. Any call may panic on damaged files, so panics are caught.

use std::fs::File;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use rustix::fs::{FlockOperation, flock};
use sled::Batch;

use super::cipher::RecordDecryptor;
use super::records::{self, RecordChecksum, Total, VerifiedScan};
use crate::Error;
use crate::fs::before_sync;

/// Size of sled's page cache. The state itself is in memory anyway, so this only serves the startup scan and a commit's
/// lookups. sled counts the pages' size on disk; in memory they take about twice as much.
const CACHE_BYTES: u64 = 2 << 20;
/// Maximum writes in one batch. sled cannot free a page's old versions (about 4 KiB per write) before the batch ends,
/// so 20,000 writes temporarily take 80 MiB, and a million would take gigabytes.
const BATCH_WRITES: usize = 20_000;
const BATCH_BYTES: usize = 16 << 20;
/// Writes in one batch of a commit that is not atomic. The pages that stay are scattered among the old versions, so the
/// allocator cannot return the memory of the largest batch.
const SLICE_WRITES: usize = 500;
/// A larger commit is atomic only if it changes at most one in this many records. Its old page versions then take less
/// memory than the state, and a state that is slow to rebuild keeps its checkpoint through a crash.
const ATOMIC_PART: u64 = 32;
/// Rounds of garbage collection that even the smallest batch may use. A round frees up to 500 page versions.
const GARBAGE_ROUNDS_MIN: usize = 64;
/// How long to wait for sled's file lock. Its threads may hold the lock a little longer than its handle lives.
const LOCK_WAIT: Duration = Duration::from_secs(10);

/// An open sled database.
pub(super) struct SledTree {
    dir: PathBuf,
    db: sled::Db,
}

/// The writes collected for one batch. The last write to a key wins.
#[derive(Default)]
pub(super) struct Writes {
    batch: Batch,
    count: usize,
    bytes: usize,
}

impl Writes {
    fn insert(&mut self, key: Vec<u8>, value: Vec<u8>) {
        self.count += 1;
        self.bytes += key.len() + value.len();
        self.batch.insert(key, value);
    }

    fn remove(&mut self, key: Vec<u8>) {
        self.count += 1;
        self.bytes += key.len();
        self.batch.remove(key);
    }

    /// Whether the batch has reached its maximum size.
    pub(super) fn full(&self) -> bool {
        self.count >= BATCH_WRITES || self.bytes >= BATCH_BYTES
    }

    /// Whether this many changes to a checkpoint of this many records are too many for one batch.
    pub(super) const fn cannot_hold(changes: usize, records: u64) -> bool {
        changes > BATCH_WRITES || (changes > SLICE_WRITES && changes as u64 > records / ATOMIC_PART)
    }

    /// Whether the batch is large enough to write when atomicity is not needed.
    pub(super) fn enough(&self) -> bool {
        self.count >= SLICE_WRITES || self.bytes >= BATCH_BYTES / 10
    }
}

/// Why a call to sled failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum SledError {
    #[error("{0}")]
    Sled(sled::Error),
    #[error("sled panicked: {0}")]
    Panic(String),
    #[error("{0}")]
    BadRecord(&'static str),
}

impl SledError {
    /// Only this converts a failure. Even a read can find the disk full, because sled writes when it evicts a page.
    pub(super) fn in_dir(self, dir: &Path, action: &'static str) -> Error {
        match self {
            SledError::Sled(sled::Error::Io(error)) => Error::io(dir, action, error),
            other => Error::corrupt(dir, 0, other.to_string()),
        }
    }
}

/// Whether the directory has files that could be a checkpoint.
pub(super) fn exists(dir: &Path) -> bool {
    dir.join("db").exists() || dir.join("conf").exists()
}

/// Deletes the files; the directory stays, empty.
pub(super) fn delete(dir: &Path) -> Result<(), Error> {
    // Truncate first: after a failure, sled's threads may keep the files open, and their space in use, until the
    // process exits.
    for file in files(dir)? {
        match File::options().write(true).truncate(true).open(&file) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(Error::io(&file, "empty", error)),
            _ => {}
        }
    }
    match std::fs::remove_dir_all(dir) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(Error::io(dir, "delete", error)),
        _ => crate::fs::Fs::create_dir(&crate::fs::Real, dir).map_err(|error| Error::io(dir, "create", error)),
    }
}

impl SledTree {
    /// Opens or creates the database. The outer error is a failure of this machine. The inner error says what is wrong
    /// with the files.
    pub(super) fn open(dir: &Path) -> Result<Result<SledTree, SledError>, Error> {
        crate::fs::Fs::create_dir(&crate::fs::Real, dir).map_err(|error| Error::io(dir, "create", error))?;
        remove_leftovers(dir)?;
        wait_for_lock(dir)?;
        // No background flushing: each commit flushes and then syncs.
        let config = sled::Config::new().path(dir).cache_capacity(CACHE_BYTES).flush_every_ms(None);
        Ok(guarded(|| config.open()).map(|db| SledTree { dir: dir.to_owned(), db }))
    }

    /// The stored marker, with the expected total.
    pub(super) fn marker(&self, decryptor: Option<&mut RecordDecryptor>) -> Result<Option<(Total, Bytes)>, String> {
        match guarded(|| self.db.get(records::marker_key())).map_err(|fault| fault.to_string())? {
            Some(bytes) => Ok(Some(records::decode_marker(&bytes, decryptor)?)),
            None => Ok(None),
        }
    }

    /// All records, verified and totalled as they are read.
    pub(super) fn scan(&self) -> VerifiedScan {
        VerifiedScan::new(&self.db)
    }

    /// Adds the writes that insert, replace or remove a record, depending on what is stored.
    pub(super) fn change(
        &self,
        writes: &mut Writes,
        total: &mut Total,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<(), Error> {
        let stored = records::record_key(key);
        let before = guarded(|| self.db.get(&stored)).map_err(|fault| self.error("read", fault))?;
        if let Some(head) = before {
            let damaged = || Error::corrupt(&self.dir, 0, "a record is too short for its header");
            let stamp = RecordChecksum::stored(key, &head).ok_or_else(damaged)?;
            total.remove(stamp);
            writes.remove(stored);
            for part in 1..=stamp.parts() {
                writes.remove(records::part_key(key, part));
            }
        }
        match value {
            Some(value) => add(writes, total, key, value),
            None => Ok(()),
        }
    }

    /// Removes the marker, so that a crash before [`SledTree::finish`] leaves data that is not mistaken for a
    /// checkpoint.
    pub(super) fn begin(&self, writes: &mut Writes) {
        writes.remove(records::marker_key().to_vec());
    }

    /// Writes the collected batch atomically.
    pub(super) fn apply(&self, writes: &mut Writes) -> Result<(), Error> {
        let Writes { batch, count, .. } = std::mem::take(writes);
        let applied = guarded(|| self.db.apply_batch(batch)).map_err(|fault| self.error("write", fault));
        collect_garbage(count);
        applied
    }

    /// Writes the rest together with the encoded marker, and syncs.
    pub(super) fn finish(&self, mut writes: Writes, marker: Vec<u8>) -> Result<(), Error> {
        writes.insert(records::marker_key().to_vec(), marker);
        self.apply(&mut writes)?;
        guarded(|| self.db.flush()).map_err(|fault| self.error("flush", fault))?;
        sync_all(&self.dir)
    }

    pub(super) fn disk_bytes(&self) -> u64 {
        guarded(|| self.db.size_on_disk()).unwrap_or_default()
    }

    /// Closes the database, catching any panic from sled.
    pub(super) fn close(self) {
        drop(catch_unwind(AssertUnwindSafe(move || drop(self.db))));
    }

    pub(super) fn error(&self, action: &'static str, fault: SledError) -> Error {
        fault.in_dir(&self.dir, action)
    }
}

/// Adds the writes that insert a record which does not exist yet.
pub(super) fn add(writes: &mut Writes, total: &mut Total, key: &[u8], value: &[u8]) -> Result<(), Error> {
    if key.len().saturating_add(value.len()) > u32::MAX as usize {
        return Err(Error::refused(format!("a record of {} bytes", value.len())));
    }
    let stamp = RecordChecksum::of(key, value);
    let (head, parts) = records::split(&stamp, value);
    writes.insert(records::record_key(key), head);
    for (number, part) in (1..).zip(parts) {
        writes.insert(records::part_key(key, number), part.to_vec());
    }
    total.add(stamp);
    Ok(())
}

/// Frees the page versions that these writes have replaced. By itself, sled frees only a few with each later call, far
/// fewer than a batch creates. Without this, writing a million records left 5 GiB allocated (with it, 0.2 GiB).
///
/// Garbage is freed in the order in which it arose, so a marker behind it tells when all is gone. The rounds are bounded,
/// because nothing is freed while another thread is inside sled.
fn collect_garbage(writes: usize) {
    let is_done = Arc::new(AtomicBool::new(false));
    let marker = Arc::clone(&is_done);
    crossbeam_epoch::pin().defer(move || marker.store(true, Ordering::Relaxed));
    for _ in (0..writes + GARBAGE_ROUNDS_MIN).take_while(|_| !is_done.load(Ordering::Relaxed)) {
        crossbeam_epoch::pin().flush();
    }
}

/// Calls sled, converting a panic into an error.
pub(super) fn guarded<T>(call: impl FnOnce() -> sled::Result<T>) -> Result<T, SledError> {
    match catch_unwind(AssertUnwindSafe(call)) {
        Ok(result) => result.map_err(SledError::Sled),
        Err(panic) => {
            let text = panic.downcast_ref::<String>().cloned();
            let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
            Err(SledError::Panic(text.unwrap_or_default()))
        }
    }
}

/// Removes the files left by a crash while sled was writing its page index. sled fails on them.
fn remove_leftovers(dir: &Path) -> Result<(), Error> {
    for file in files(dir)? {
        if file.extension().is_some_and(|extension| extension == "generating") {
            std::fs::remove_file(&file).map_err(|error| Error::io(&file, "remove", error))?;
        }
    }
    Ok(())
}

/// Waits for sled's file lock. A held lock is reported separately from damage, because a checkpoint in use must not be
/// deleted.
fn wait_for_lock(dir: &Path) -> Result<(), Error> {
    let file = match File::open(dir.join("db")) {
        Ok(file) => file,
        Err(_) => return Ok(()),
    };
    let began = Instant::now();
    while flock(&file, FlockOperation::NonBlockingLockExclusive).is_err() {
        if began.elapsed() > LOCK_WAIT {
            return Err(Error::Locked { dir: dir.to_owned(), pid: None });
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    Ok(())
}

/// Syncs all files and directories. sled's flush only starts the write-back; this waits until it is on disk.
fn sync_all(dir: &Path) -> Result<(), Error> {
    for place in [dir.to_owned(), dir.join("blobs")] {
        for file in files(&place)? {
            let synced = before_sync().and_then(|()| File::open(&file)).and_then(|open| open.sync_data());
            match synced {
                // sled removes files of its own in the background.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                result => result.map_err(|error| Error::io(&file, "sync", error))?,
            }
        }
        if place.exists() {
            before_sync()
                .and_then(|()| File::open(&place))
                .and_then(|open| open.sync_all())
                .map_err(|error| Error::io(&place, "sync", error))?;
        }
    }
    Ok(())
}

fn files(dir: &Path) -> Result<Vec<PathBuf>, Error> {
    let listed = match std::fs::read_dir(dir) {
        Ok(listed) => listed,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(Error::io(dir, "list", error)),
    };
    let mut files = Vec::new();
    for entry in listed {
        let entry = entry.map_err(|error| Error::io(dir, "list", error))?;
        if entry.file_type().is_ok_and(|kind| kind.is_file()) {
            files.push(entry.path());
        }
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_is_small_beside_the_checkpoint() {
        for (records, most) in [(0, 500), (16_000, 500), (160_000, 5_000), (5_000_000, 20_000)] {
            assert!(!Writes::cannot_hold(most, records) && Writes::cannot_hold(most + 1, records), "{records}");
        }
    }
}
