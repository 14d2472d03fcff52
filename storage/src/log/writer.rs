//! The I/O thread: takes the queued jobs, writes them, syncs once, and runs their completions. It is the only code that
//! changes the log's files once the log is open.

use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::contents::{EntryLocation, Markers};
use super::format::RecordKind;
use super::replay::{Replayed, ReplayedSegment};
use super::segment::Segment;
use super::{Completion, Job, LogSettings, LogState, SharedLog, Shortage};
use crate::Error;
use crate::encryption::{DataKey, Nonces};
use crate::fs::Fs;

/// Approximate maximum size of one batch. Larger batches gain nothing and make the first job wait for the last.
const BATCH_BYTES: usize = 8 << 20;

/// How often a log that is short of space checks whether there is space again.
const SHORTAGE_POLL: Duration = Duration::from_millis(500);

/// How often an idle log checks that its files are still there.
const NAMES_POLL: Duration = Duration::from_secs(1);

/// The reserve is topped up in steps of this fraction of its size, not on every write.
const RESERVE_STEPS: u64 = 4;

pub(super) struct IoThread {
    fs: Arc<dyn Fs>,
    dir: PathBuf,
    shared: Arc<SharedLog>,
    segment_bytes: u64,
    cache_bytes: usize,
    idle_mark: Duration,
    /// Size of the reserve; 0 if it is disabled or the file system cannot preallocate.
    reserve_bytes: u64,
    /// The offset up to which space is preallocated in the current segment.
    reserved: u64,
    shortage: Shortage,
    key: Option<DataKey>,
    nonces: Nonces,
    segment: Arc<Segment>,
    /// The offset at which the segment's head ends; 0 for a reopened segment.
    begun_at: u64,
    /// The offset of the next write.
    end: u64,
    /// How much of the segment is durable.
    synced: u64,
    /// Whether a record in the segment carries the current `synced`.
    marked: bool,
    /// The highest entry index in the current segment.
    highest: Option<u64>,
    /// Complete segments, oldest first.
    complete: VecDeque<ReplayedSegment>,
    /// The first and last index of the entries that have been written, as opposed to queued.
    held: Option<(u64, u64)>,
    markers: Markers,
    buffer: Vec<u8>,
    /// The entries in the buffer: index, ticket, location.
    placed: Vec<(u64, u64, EntryLocation)>,
    /// The time that a sync of a simulated disk stands for.
    pub(super) simulated_sync: Option<Duration>,
}

impl IoThread {
    pub(super) fn new(
        fs: Arc<dyn Fs>,
        dir: &Path,
        settings: &LogSettings,
        replayed: Replayed,
        shortage: Shortage,
    ) -> Result<(IoThread, Arc<SharedLog>), Error> {
        let Replayed { contents, mut segments, end, .. } = replayed;
        let held = contents.first().zip(contents.last());
        let markers = contents.markers.clone();
        let (current, end, fresh) = match segments.pop() {
            Some(found) => (found, end, false),
            None => {
                let (segment, end) = Segment::begin(fs.as_ref(), dir, 1, held, &markers, None, settings.key.as_ref())?;
                (ReplayedSegment { segment: Arc::new(segment), bytes: end, highest: None }, end, true)
            }
        };
        let complete = VecDeque::from(segments);
        let open: BTreeMap<u32, Arc<Segment>> = complete
            .iter()
            .chain([&current])
            .map(|found| (found.segment.number as u32, found.segment.clone()))
            .collect();
        let bytes = complete.iter().map(|found| found.bytes).sum::<u64>() + end;
        let inner = LogState { contents, segments: open, bytes, ..LogState::default() };
        let shared = Arc::new(SharedLog { inner: Mutex::new(inner), work: Condvar::new(), room: Condvar::new() });
        let mut writer = IoThread {
            fs,
            dir: dir.to_owned(),
            shared: shared.clone(),
            segment_bytes: settings.segment_bytes,
            cache_bytes: settings.cache_bytes,
            idle_mark: settings.idle_mark,
            reserve_bytes: settings.reserve_bytes,
            reserved: 0,
            shortage,
            key: settings.key.clone(),
            nonces: Nonces::default(),
            segment: current.segment,
            begun_at: if fresh { end } else { 0 },
            end,
            synced: end,
            // The replayed segment may have records after the last one that says how much is durable.
            marked: false,
            highest: current.highest,
            complete,
            held,
            markers,
            buffer: Vec::new(),
            placed: Vec::new(),
            simulated_sync: None,
        };
        writer.top_up_reserve();
        Ok((writer, shared))
    }

    pub(super) fn run(mut self) {
        let _end = self.end();
        while let Some(jobs) = self.next_batch() {
            self.serve(jobs);
        }
    }

    /// A guard that fails all waiting callers when this writer ends, for whatever reason.
    pub(super) fn end(&self) -> WriterExitGuard {
        WriterExitGuard { shared: self.shared.clone() }
    }

    /// Writes one batch from the queue and runs its completions. Returns `false` if nothing is queued.
    pub(super) fn step(&mut self) -> bool {
        let shared = self.shared.clone();
        let Some(jobs) = take_batch(&mut shared.lock()) else { return false };
        shared.room.notify_all();
        self.serve(jobs);
        true
    }

    /// Writes the idle mark if one is due: see [`LogSettings::idle_mark`].
    pub(super) fn rest(&mut self) {
        if !self.marked && self.shared.lock().failure.is_none() {
            self.mark();
        }
    }

    /// Waits for work; `None` when the log closes and the queue is empty.
    fn next_batch(&mut self) -> Option<Vec<Job>> {
        let shared = self.shared.clone();
        let mut inner = shared.lock();
        loop {
            if let Some(jobs) = take_batch(&mut inner) {
                drop(inner);
                shared.room.notify_all();
                return Some(jobs);
            }
            let idle = !self.marked && inner.failure.is_none();
            if inner.closing {
                drop(inner);
                if idle {
                    self.mark();
                    // Losing the mark only loses the ability to distinguish damage from a torn tail.
                    drop(self.segment.sync());
                }
                return None;
            }
            let short = self.shortage.is_now() && inner.failure.is_none();
            if idle || short {
                let patience = match (idle, short) {
                    (true, true) => self.idle_mark.min(SHORTAGE_POLL),
                    (true, false) => self.idle_mark,
                    _ => SHORTAGE_POLL,
                };
                let (again, timeout) =
                    shared.work.wait_timeout(inner, patience).unwrap_or_else(PoisonError::into_inner);
                inner = again;
                if timeout.timed_out() && inner.queue.is_empty() && !inner.closing {
                    drop(inner);
                    if short && let Err(error) = self.retry_after_shortage() {
                        self.fail(&error);
                    }
                    if idle {
                        self.mark();
                    }
                    inner = shared.lock();
                }
            } else {
                inner = shared.work.wait_timeout(inner, NAMES_POLL).unwrap_or_else(PoisonError::into_inner).0;
            }
            if inner.queue.is_empty() && !inner.closing && inner.failure.is_none() {
                drop(inner);
                if let Err(error) = self.check_names() {
                    self.fail(&error);
                }
                inner = shared.lock();
            }
        }
    }

    /// Writes a batch, syncs once, and runs the completions in order (those of purges last).
    fn serve(&mut self, jobs: Vec<Job>) {
        if let Some(failure) = self.shared.lock().failure.as_ref().map(Error::poison) {
            jobs.into_iter().filter_map(Job::done).for_each(|done| done(Err(failure.clone())));
            return;
        }
        let mut waiting: Vec<Completion> = Vec::new();
        let mut purging: Vec<Completion> = Vec::new();
        let mut wanted = false;
        let mut result = Ok(());
        for job in jobs {
            if result.is_ok() {
                result = self.put(&job);
            }
            wanted |= !matches!(job, Job::Committed { .. });
            let purge = matches!(job, Job::Purge { .. });
            match job.done() {
                Some(done) if purge => purging.push(done),
                Some(done) => waiting.push(done),
                None => {}
            }
        }
        result = result.and_then(|()| self.flush(wanted));
        if wanted {
            // After the sync, so that nothing is acknowledged whose file was gone by then.
            result = result.and_then(|()| self.check_names());
        }
        self.complete(&result, waiting);
        if result.is_ok() && !purging.is_empty() {
            result = self.remove_purged();
        }
        self.complete(&result, purging);
    }

    /// Encodes a job and appends it to the buffer.
    fn put(&mut self, job: &Job) -> Result<(), Error> {
        match job {
            Job::Append { first, ticket, entries, .. } => {
                for (at, entry) in (0u64..).zip(entries) {
                    let index = first + at;
                    let offset = self.record(RecordKind::Entry, index, entry)?;
                    let place =
                        EntryLocation::Stored { segment: self.segment.number as u32, len: entry.len() as u32, offset };
                    self.placed.push((index, ticket + at, place));
                    self.highest = self.highest.max(Some(index));
                    self.held = Some((self.held.map_or(index, |(first, _)| first), index));
                }
            }
            Job::Vote { vote, .. } => {
                self.record(RecordKind::Vote, 0, vote)?;
                self.markers.vote = Some(vote.clone());
            }
            Job::Committed { committed } => {
                self.record(RecordKind::Committed, 0, committed)?;
                self.markers.committed = Some(committed.clone());
            }
            Job::Truncate { index, .. } => {
                self.record(RecordKind::Truncate, *index, &[])?;
                self.held =
                    self.held.filter(|(first, _)| first < index).map(|(first, last)| (first, last.min(index - 1)));
            }
            Job::Purge { index, marker, .. } => {
                self.record(RecordKind::Purge, *index, marker)?;
                self.held =
                    self.held.filter(|(_, last)| last > index).map(|(first, last)| (first.max(index + 1), last));
                self.markers.purged = Some((*index, marker.clone()));
            }
            Job::Sync { .. } => {}
        }
        Ok(())
    }

    /// Adds one record to the buffer, first starting a new segment if this one is full. Returns the record's offset.
    fn record(&mut self, kind: RecordKind, index: u64, body: &[u8]) -> Result<u64, Error> {
        let mut offset = self.end + self.buffer.len() as u64;
        // However small the size limit, a segment holds at least one record after its head. Otherwise rotation would
        // never end.
        if self.is_full(offset) && !self.shortage.is_now() {
            self.flush(true)?;
            self.rotate()?;
            offset = self.end;
        }
        let codec = &self.segment.codec;
        codec.encode(&mut self.buffer, &mut self.nonces, codec.stamp(offset, self.synced), kind, index, body)?;
        Ok(offset)
    }

    /// Writes the buffer out. With `durable`, also syncs everything written so far.
    fn flush(&mut self, durable: bool) -> Result<(), Error> {
        self.top_up_reserve();
        if !self.buffer.is_empty() {
            self.segment.write(&self.buffer, self.end)?;
            let written = self.buffer.len() as u64;
            self.end += written;
            self.buffer.clear();
            // Give back the memory that one huge batch took.
            self.buffer.shrink_to(BATCH_BYTES);
            let mut inner = self.shared.lock();
            inner.bytes += written;
            for (index, ticket, place) in self.placed.drain(..) {
                inner.contents.stored(index, ticket, place);
            }
            inner.contents.shrink_recent(self.cache_bytes);
        }
        if durable && self.synced < self.end {
            self.timed_sync()?;
            self.synced = self.end;
            self.marked = false;
        }
        Ok(())
    }

    fn timed_sync(&self) -> Result<(), Error> {
        let began = Instant::now();
        self.shared.lock().syncing_since = Some(began);
        let result = self.segment.sync();
        let mut inner = self.shared.lock();
        inner.syncing_since = None;
        inner.syncs.record(self.simulated_sync.unwrap_or_else(|| began.elapsed()));
        result
    }

    /// Checks that a restart would find every segment.
    fn check_names(&self) -> Result<(), Error> {
        self.complete.iter().map(|found| &found.segment).chain([&self.segment]).try_for_each(|it| it.check_name())
    }

    /// Whether a segment of this size is full and must be rotated.
    fn is_full(&self, bytes: u64) -> bool {
        bytes >= self.segment_bytes && bytes > self.begun_at
    }

    /// While the log is short of space, retries the preallocation or rotation that failed.
    fn retry_after_shortage(&mut self) -> Result<(), Error> {
        if !self.is_full(self.end) {
            self.top_up_reserve();
            return Ok(());
        }
        self.flush(true)?;
        self.rotate()
    }

    /// Preallocates space in the current segment for the buffer plus the reserve. Sets the shortage flag if the disk is
    /// full.
    fn top_up_reserve(&mut self) {
        let needed = self.end + self.buffer.len() as u64 + self.reserve_bytes;
        if self.reserve_bytes == 0 || needed <= self.reserved {
            return;
        }
        let bytes = needed + self.reserve_step() - self.end;
        match self.segment.reserve(self.end, bytes) {
            Ok(()) => {
                self.reserved = self.end + bytes;
                self.shortage.set(false);
            }
            Err(Error::Full { .. }) => self.shortage.set(true),
            // Not every file system can preallocate. If the disk itself has failed, the next write reports it.
            Err(_) => {
                self.reserve_bytes = 0;
                self.shortage.set(false);
            }
        }
    }

    fn reserve_step(&self) -> u64 {
        self.reserve_bytes / RESERVE_STEPS
    }

    /// Starts the next segment, if there is space for it. Everything in the current one must be durable.
    fn rotate(&mut self) -> Result<(), Error> {
        let number = self.segment.number + 1;
        let reserve = (self.reserve_bytes > 0).then(|| self.reserve_bytes + self.reserve_step());
        let key = self.key.as_ref();
        let begun = Segment::begin(self.fs.as_ref(), &self.dir, number, self.held, &self.markers, reserve, key);
        let (segment, end) = match begun {
            Ok(begun) => begun,
            // Meanwhile the current segment grows beyond its size limit, by no more than the reserve.
            Err(Error::Full { .. }) if self.reserve_bytes > 0 => {
                self.shortage.set(true);
                return Ok(());
            }
            Err(error) => return Err(error),
        };
        self.reserved = reserve.unwrap_or(0);
        self.shortage.set(false);
        let segment = Arc::new(segment);
        // Release the old segment's reserve. If that fails, the space is freed when the segment is purged.
        drop(self.segment.file.release());
        let before = std::mem::replace(&mut self.segment, segment.clone());
        self.complete.push_back(ReplayedSegment { segment: before, bytes: self.end, highest: self.highest.take() });
        (self.begun_at, self.end, self.synced, self.marked) = (end, end, end, true);
        let mut inner = self.shared.lock();
        inner.bytes += end;
        inner.segments.insert(number as u32, segment);
        Ok(())
    }

    /// Removes the oldest segments that hold only purged entries. The purge record is already durable.
    fn remove_purged(&mut self) -> Result<(), Error> {
        let Some(purged) = self.markers.purged.as_ref().map(|(index, _)| *index) else {
            return Ok(());
        };
        while let Some(found) =
            self.complete.front().filter(|found| found.highest.is_none_or(|highest| highest <= purged))
        {
            let path = &found.segment.path;
            self.fs.remove(path).map_err(|error| Error::io(path, "remove", error))?;
            // Sync before removing the next one: a power cut must not bring back an older segment without its
            // successors.
            self.fs.sync_dir(&self.dir).map_err(|error| Error::io(&self.dir, "sync", error))?;
            let mut inner = self.shared.lock();
            inner.segments.remove(&(found.segment.number as u32));
            inner.bytes -= found.bytes;
            drop(inner);
            self.complete.pop_front();
        }
        Ok(())
    }

    /// Writes a mark that records how much is durable. The mark is not synced: it only matters once it has reached the
    /// disk.
    fn mark(&mut self) {
        self.marked = true;
        let stamp = self.segment.codec.stamp(self.end, self.synced);
        let mut record = Vec::new();
        let encoded = self.segment.codec.encode(&mut record, &mut self.nonces, stamp, RecordKind::Mark, 0, &[]);
        match encoded.and_then(|()| self.segment.write(&record, self.end)) {
            Ok(()) => {
                self.end += record.len() as u64;
                self.shared.lock().bytes += record.len() as u64;
            }
            // A partly written mark will be overwritten.
            Err(Error::Full { .. }) => {}
            Err(error) => self.fail(&error),
        }
    }

    fn complete(&mut self, result: &Result<(), Error>, waiting: Vec<Completion>) {
        if let Err(error) = result {
            self.fail(error);
        }
        for done in waiting {
            done(result.clone());
        }
    }

    /// Records a failure. All later writes fail.
    fn fail(&mut self, error: &Error) {
        let mut inner = self.shared.lock();
        inner.failure.get_or_insert_with(|| error.clone());
        drop(inner);
        self.shared.room.notify_all();
    }
}

/// Takes one batch of jobs from the queue.
fn take_batch(inner: &mut LogState) -> Option<Vec<Job>> {
    let mut weight = 0;
    let mut jobs = Vec::new();
    while weight < BATCH_BYTES
        && let Some(job) = inner.queue.pop_front()
    {
        weight += job.weight();
        jobs.push(job);
    }
    inner.queued_bytes -= weight;
    (!jobs.is_empty()).then_some(jobs)
}

/// Fails all waiting callers when the I/O thread ends, also after a panic in a completion.
pub(super) struct WriterExitGuard {
    shared: Arc<SharedLog>,
}

impl Drop for WriterExitGuard {
    fn drop(&mut self) {
        let mut inner = self.shared.lock();
        let closed = Error::refused("the log is closed");
        let failure = inner.failure.get_or_insert(closed).poison();
        let queue = std::mem::take(&mut inner.queue);
        inner.queued_bytes = 0;
        drop(inner);
        self.shared.room.notify_all();
        queue.into_iter().filter_map(Job::done).for_each(|done| done(Err(failure.clone())));
    }
}
