//! The destination of a log: a file, pipe or socket whose writes may block or fail at any time. Only the log's own thread
//! writes to it. Other threads see its [`LogProgress`], which never waits for a write.

use metrics::counter;
use parking_lot::{Mutex, MutexGuard};
use std::{
    fmt::Debug,
    fs::File,
    io::{self, BufRead, ErrorKind, Write},
    os::{
        fd::AsRawFd,
        unix::fs::{FileExt, MetadataExt},
    },
    sync::{Arc, Weak},
    thread,
    time::{Duration, Instant},
};

/// A write ends with the first line that reaches this size. The other log gets its turn between two writes.
const WRITE_BYTES: usize = 64 * 1024;
/// The same after a write that took [`SLOW_WRITE`], so that a slow reader still shows progress. A pipe takes up to 4 KiB
/// whole or not at all.
const SLOW_WRITE_BYTES: usize = 2 * 1024;
const SLOW_WRITE: Duration = Duration::from_millis(20);
/// The pause between two attempts on a non-blocking pipe, and between two checks during a flush.
const POLL_PAUSE: Duration = Duration::from_millis(2);
/// A log whose lines have waited this long is stalled.
const STALLED_AFTER: Duration = Duration::from_secs(5);
/// How long a dropped line remains a fault: until the next verdict on health.
const DROP_SHOWN: Duration = Duration::from_secs(10);
/// How long a failed write remains a fault if no other write follows.
const ERROR_SHOWN: Duration = Duration::from_secs(60);
/// The minimum time between two messages about dropped lines.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// A flush ends after this long without a finished write, and after [`FLUSH_MAX`] in any case.
const FLUSH_STALL_MAX: Duration = Duration::from_secs(2);
const FLUSH_MAX: Duration = Duration::from_secs(5);

/// The open destinations, by device and inode. Logs with the same destination share its lock, so their lines stay whole.
static OPEN: Mutex<Vec<(FileIdentity, Weak<Mutex<LineEnd>>)>> = Mutex::new(Vec::new());

type FileIdentity = (u64, u64);

/// The system calls of a log. Tests replace them to inject faults.
pub trait LogDisk: Debug + Send + Sync + 'static {
    /// Writes some of the bytes, and returns their number.
    ///
    /// # Errors
    /// The system's.
    fn write(&self, mut file: &File, bytes: &[u8]) -> io::Result<usize> {
        file.write(bytes)
    }

    /// Makes a file or a directory durable.
    ///
    /// # Errors
    /// The system's.
    fn sync(&self, file: &File) -> io::Result<()> {
        file.sync_all()
    }
}

/// The operating system, without faults.
#[derive(Debug)]
pub(crate) struct SystemDisk;

impl LogDisk for SystemDisk {}

/// Writes whole lines to one destination.
pub(super) struct LogOutput {
    file: File,
    disk: Arc<dyn LogDisk>,
    end: Arc<Mutex<LineEnd>>,
    is_slow: bool,
}

/// How the bytes in a destination end.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LineEnd {
    Whole,
    /// No write has succeeded yet, or the last one failed. `is_cut` is what the writer knows; a regular file tells better.
    Doubtful {
        is_cut: bool,
    },
    /// A sync has failed. The disk may lack a line break that a read still finds in memory.
    Unknown,
}

/// How far the thread of a log is, and which lines were lost.
pub struct LogProgress {
    /// The counter of dropped lines.
    metric: &'static str,
    state: Mutex<LogProgressState>,
}

#[derive(Default)]
struct LogProgressState {
    busy_since: Option<Instant>,
    writes: u64,
    dropped: u64,
    dropped_at: Option<Instant>,
    /// Why the last write failed. `None` if it succeeded.
    error: Option<String>,
    /// The value of `dropped` in the last message, and its time.
    reported: Option<(u64, Instant)>,
}

/// How a flush ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFlush {
    /// No line is left.
    Done,
    /// The destination takes lines, but too slowly.
    Slow,
    /// The destination takes no lines.
    Stalled,
}

impl LogOutput {
    /// Takes over an open destination. Fails if the system cannot tell which file it is.
    pub(super) fn new(disk: Arc<dyn LogDisk>, file: File) -> io::Result<Self> {
        let identity = file.metadata().map(|it| (it.dev(), it.ino()))?;
        let mut open = OPEN.lock();
        open.retain(|(_, end)| end.strong_count() > 0);
        let known = open.iter().find(|(other, _)| *other == identity).and_then(|(_, end)| end.upgrade());
        let end = known.unwrap_or_else(|| {
            let end = Arc::new(Mutex::new(LineEnd::Doubtful { is_cut: false }));
            open.push((identity, Arc::downgrade(&end)));
            end
        });
        Ok(Self { file, disk, end, is_slow: false })
    }

    /// Writes lines that each end with a line break. After an error, drops the rest. Blocks as long as the destination does.
    pub(super) fn write(&mut self, mut lines: &[u8], progress: &LogProgress) -> io::Result<()> {
        progress.busy(|| {
            while !lines.is_empty() {
                let length = whole_lines(lines, if self.is_slow { SLOW_WRITE_BYTES } else { WRITE_BYTES });
                let (began, mut end) = (Instant::now(), self.end.lock());
                let written = self.write_whole(&mut end, &mut lines, length);
                MutexGuard::unlock_fair(end);
                self.is_slow = began.elapsed() >= SLOW_WRITE;
                progress.note_write(written.as_ref().err());
                if written.is_err() {
                    progress.drop_lines(lines);
                    return written;
                }
            }
            Ok(())
        })
    }

    /// Makes the written lines durable. Blocks as long as the disk does.
    pub(super) fn sync(&self) -> io::Result<()> {
        self.disk.sync(&self.file).inspect_err(|_| *self.end.lock() = LineEnd::Unknown)
    }

    pub(super) const fn file(&self) -> &File {
        &self.file
    }

    /// Writes `length` bytes on a line of their own, and removes those that were written from `lines`.
    fn write_whole(&self, end: &mut LineEnd, lines: &mut &[u8], length: usize) -> io::Result<()> {
        let needs_break = match *end {
            LineEnd::Whole => false,
            LineEnd::Doubtful { is_cut } => self.ends_inside_a_line().unwrap_or(is_cut),
            LineEnd::Unknown => true,
        };
        if needs_break {
            self.write_some(b"\n")?;
        }
        *end = LineEnd::Doubtful { is_cut: false };
        let mut left = length;
        while left > 0 {
            let count = self.write_some(lines.get(..left).unwrap_or_default())?;
            let (written, rest) = lines.split_at_checked(count).unwrap_or_default();
            (*end, *lines, left) = (LineEnd::Doubtful { is_cut: !written.ends_with(b"\n") }, rest, left - count);
        }
        *end = LineEnd::Whole;
        Ok(())
    }

    /// Writes at least one byte.
    fn write_some(&self, bytes: &[u8]) -> io::Result<usize> {
        loop {
            match self.disk.write(&self.file, bytes) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                // The parent process may have made the pipe non-blocking.
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
                    thread::sleep(POLL_PAUSE);
                }
                written => return written,
            }
        }
    }

    /// Reads the last byte, which an earlier process may have written. `None` unless this is a readable regular file.
    fn ends_inside_a_line(&self) -> Option<bool> {
        let length = self.file.metadata().ok().filter(std::fs::Metadata::is_file)?.len();
        let Some(last) = length.checked_sub(1) else { return Some(false) };
        let mut byte = [0];
        File::open(format!("/proc/self/fd/{}", self.file.as_raw_fd())).ok()?.read_exact_at(&mut byte, last).ok()?;
        Some(byte != *b"\n")
    }
}

/// The length of the first lines that have at least `bytes` together, or of all.
fn whole_lines(lines: &[u8], bytes: usize) -> usize {
    match lines.get(bytes..) {
        Some(mut rest) => bytes + rest.skip_until(b'\n').unwrap_or(0),
        None => lines.len(),
    }
}

impl LogProgress {
    /// The progress of a log whose dropped lines `metric` counts.
    #[must_use]
    pub fn new(metric: &'static str) -> Self {
        Self { metric, state: Mutex::default() }
    }

    /// Runs work of the log's thread that may block.
    pub fn busy<T>(&self, work: impl FnOnce() -> T) -> T {
        self.state.lock().busy_since = Some(Instant::now());
        let result = work();
        self.state.lock().busy_since = None;
        result
    }

    /// How long the work that the log's thread is doing now has taken.
    pub(crate) fn busy_for(&self) -> Duration {
        self.state.lock().busy_since.map(|since| since.elapsed()).unwrap_or_default()
    }

    /// Records the result of a write.
    pub fn note_write(&self, error: Option<&io::Error>) {
        let mut state = self.state.lock();
        state.writes += 1;
        state.error = error.map(io::Error::to_string);
    }

    pub(crate) fn drop_lines(&self, lines: &[u8]) {
        self.count_dropped(lines.split_inclusive(|byte| *byte == b'\n').count());
    }

    /// Counts lines that will never be written.
    #[cold]
    pub fn count_dropped(&self, lines: usize) {
        counter!(self.metric).increment(lines as u64);
        let mut state = self.state.lock();
        state.dropped += lines as u64;
        state.dropped_at = Some(Instant::now());
    }

    /// The number of all dropped lines and the latest cause, if it has grown and a message is due. `is_last` makes it due.
    pub fn report_dropped(&self, is_last: bool) -> Option<(u64, String)> {
        let mut state = self.state.lock();
        let is_due =
            |(dropped, at): (u64, Instant)| dropped < state.dropped && (is_last || at.elapsed() >= REPORT_INTERVAL);
        if state.dropped == 0 || !state.reported.is_none_or(is_due) {
            return None;
        }
        state.reported = Some((state.dropped, Instant::now()));
        Some((state.dropped, state.error.clone().unwrap_or_else(|| "the destination is too slow".to_owned())))
    }

    /// What is wrong with the log now, in words that follow its name.
    pub fn fault(&self) -> Option<String> {
        self.state.lock().fault(Instant::now())
    }

    /// Waits until `is_done`, for a bounded time.
    pub fn flush(&self, is_done: impl Fn() -> bool) -> LogFlush {
        let began = Instant::now();
        let mut moved = (self.state.lock().writes, began);
        while !is_done() {
            let writes = self.state.lock().writes;
            if writes != moved.0 {
                moved = (writes, Instant::now());
            } else if moved.1.elapsed() >= FLUSH_STALL_MAX {
                return LogFlush::Stalled;
            }
            if began.elapsed() >= FLUSH_MAX {
                return LogFlush::Slow;
            }
            thread::sleep(POLL_PAUSE);
        }
        LogFlush::Done
    }
}

impl LogProgressState {
    fn fault(&self, now: Instant) -> Option<String> {
        let has_dropped = |within| self.dropped_at.is_some_and(|at| now.duration_since(at) < within);
        let waited = self.busy_since.map(|since| now.duration_since(since)).filter(|it| *it >= STALLED_AFTER);
        match (waited, &self.error) {
            (Some(waited), _) => Some(format!("has waited {} s for its reader or disk", waited.as_secs())),
            (None, Some(error)) if has_dropped(ERROR_SHOWN) => Some(format!("cannot be written: {error}")),
            _ => has_dropped(DROP_SHOWN).then(|| format!("has dropped {} lines", self.dropped)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{
        io::Read,
        os::{fd::OwnedFd, unix::net::UnixStream},
    };

    #[test]
    fn two_logs_keep_long_lines_whole_on_one_non_blocking_socket() {
        let (mut reader, writer) = UnixStream::pair().unwrap();
        writer.set_nonblocking(true).unwrap();
        let writer = File::from(OwnedFd::from(writer));
        let line = |letter: &str| letter.repeat(300_000) + "\n";
        for letter in ["a", "b"] {
            let mut output = LogOutput::new(Arc::new(SystemDisk), writer.try_clone().unwrap()).unwrap();
            thread::spawn(move || output.write(line(letter).repeat(10).as_bytes(), &LogProgress::new("test")).unwrap());
        }
        drop(writer);
        let mut text = String::new();
        reader.read_to_string(&mut text).unwrap();
        let count = |letter| text.split_inclusive('\n').filter(|one| **one == line(letter)).count();
        assert_eq!([count("a"), count("b")], [10, 10]);
    }

    #[test]
    fn a_line_never_continues_what_an_earlier_process_left() {
        for (before, after) in [("", "new\n"), ("old\n", "old\nnew\n"), ("ol", "ol\nnew\n")] {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&file, before).unwrap();
            let mut output =
                LogOutput::new(Arc::new(SystemDisk), File::options().append(true).open(&file).unwrap()).unwrap();
            output.write(b"new\n", &LogProgress::new("test")).unwrap();
            assert_eq!(std::fs::read_to_string(&file).unwrap(), after);
        }
    }

    #[test]
    fn a_fault_begins_after_five_seconds_and_ends_with_its_cause() {
        let began = Instant::now();
        let faults = |state: LogProgressState| {
            [4, 9, 59, 60].map(|seconds| state.fault(began + Duration::from_secs(seconds)).is_some())
        };
        let dropped = || LogProgressState { dropped: 1, dropped_at: Some(began), ..LogProgressState::default() };
        assert_eq!(faults(LogProgressState::default()), [false; 4]);
        assert_eq!(
            faults(LogProgressState { busy_since: Some(began), ..Default::default() }),
            [false, true, true, true]
        );
        assert_eq!(faults(dropped()), [true, true, false, false]);
        assert_eq!(faults(LogProgressState { error: Some("full".into()), ..dropped() }), [true, true, true, false]);
    }
}
