//! The access log. Each worker formats lines into its own buffer and a dedicated thread writes them, so no request ever
//! waits for a disk. The buffer is bounded. Lines that do not fit are dropped and always counted
//! (`quorate_access_log_dropped_total`).

use crate::options::{AccessLogTarget, GatewayStartError};
use metrics::{Counter, counter};
use parking_lot::{Mutex, MutexGuard};
use std::{
    fs::{File, OpenOptions},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

/// Maximum bytes of unwritten lines per worker: one second of a busy worker's log.
const BUFFER_BYTES_MAX: usize = 16 * 1024 * 1024;
/// How often the buffers are written out while they have lines.
const WRITE_INTERVAL: Duration = Duration::from_millis(20);
/// How often the buffers are checked while they are empty.
const REST_INTERVAL: Duration = Duration::from_millis(100);

/// The lines of one worker that are not written yet.
pub(crate) struct LogBuffer {
    /// `None` if the access log is off.
    pub(crate) lines: Option<Mutex<Lines>>,
    dropped: Counter,
}

#[derive(Default)]
pub(crate) struct Lines {
    pub(crate) text: Vec<u8>,
    pub(crate) date: Date,
}

/// Caches the last formatted second, which many lines share.
pub(crate) struct Date {
    second: u64,
    pub(crate) text: String,
}

/// The thread that writes the access log.
pub(crate) struct LogWriter {
    order: Arc<Order>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

#[derive(Default)]
struct Order {
    stop: AtomicBool,
    reopen: AtomicBool,
}

enum Sink {
    Stdout,
    File(PathBuf, File),
}

impl LogBuffer {
    /// Whether the access log is on.
    pub(crate) const fn is_kept(&self) -> bool {
        self.lines.is_some()
    }

    /// Locks the buffer to append a line. Returns `None` if the access log is off or the buffer is full.
    pub(crate) fn lines(&self) -> Option<MutexGuard<'_, Lines>> {
        let lines = self.lines.as_ref()?.lock();
        if lines.text.len() >= BUFFER_BYTES_MAX {
            self.dropped.increment(1);
            return None;
        }
        Some(lines)
    }
}

impl LogWriter {
    /// Opens the log and starts its thread; one buffer for each worker.
    ///
    /// # Errors
    /// If the file cannot be opened or the thread cannot be started.
    pub(crate) fn start(
        log: &AccessLogTarget,
        workers: usize,
    ) -> Result<(Self, Vec<Arc<LogBuffer>>), GatewayStartError> {
        let sink = match log {
            AccessLogTarget::Off => None,
            AccessLogTarget::Stdout => Some(Sink::Stdout),
            AccessLogTarget::File(path) => Some(
                Sink::open(path.clone())
                    .map_err(|source| GatewayStartError::AccessLog { path: path.clone(), source })?,
            ),
        };
        let dropped = counter!(metric_names::ACCESS_LOG_DROPPED_TOTAL);
        let buffers: Vec<Arc<LogBuffer>> = (0..workers)
            .map(|_| Arc::new(LogBuffer { lines: sink.is_some().then(Mutex::default), dropped: dropped.clone() }))
            .collect();
        let order = Arc::new(Order::default());
        let thread = match sink {
            None => None,
            Some(sink) => {
                let (order, buffers) = (order.clone(), buffers.clone());
                let name = "access-log".to_owned();
                let run = move || write_out(sink, &order, &buffers, &dropped);
                Some(thread::Builder::new().name(name).spawn(run).map_err(GatewayStartError::Worker)?)
            }
        };
        Ok((Self { order, thread: Mutex::new(thread) }, buffers))
    }

    pub(crate) fn reopen(&self) {
        self.order.reopen.store(true, Ordering::Relaxed);
    }

    /// Writes the remaining lines and stops the thread. Blocks as long as the disk does.
    pub(crate) fn stop(&self) {
        self.order.stop.store(true, Ordering::Release);
        let thread = self.thread.lock().take();
        if let Some(thread) = thread {
            thread.thread().unpark();
            let _ = thread.join();
        }
    }
}

impl Drop for LogWriter {
    fn drop(&mut self) {
        self.stop();
    }
}

fn write_out(mut sink: Sink, order: &Order, buffers: &[Arc<LogBuffer>], dropped: &Counter) {
    let mut spare = Vec::new();
    let mut failing = false;
    loop {
        // Read the flag before the buffers, so that every line recorded before `stop` is written.
        let stop = order.stop.load(Ordering::Acquire);
        if order.reopen.swap(false, Ordering::Relaxed) {
            sink.reopen();
        }
        let mut interval = REST_INTERVAL;
        for buffer in buffers {
            let Some(lines) = &buffer.lines else { continue };
            std::mem::swap(&mut lines.lock().text, &mut spare);
            if spare.is_empty() {
                continue;
            }
            interval = WRITE_INTERVAL;
            match sink.write(&spare) {
                Ok(()) => failing = false,
                Err(error) => {
                    let count = spare.iter().filter(|byte| **byte == b'\n').count();
                    dropped.increment(count as u64);
                    if !failing {
                        tracing::error!(%error, "cannot write the access log: lines are dropped until a write succeeds");
                    }
                    failing = true;
                }
            }
            spare.clear();
        }
        if stop {
            return;
        }
        thread::park_timeout(interval);
    }
}

impl Sink {
    fn open(path: PathBuf) -> io::Result<Self> {
        let file = open(&path)?;
        Ok(Self::File(path, file))
    }

    fn reopen(&mut self) {
        if let Self::File(path, file) = self {
            match open(path) {
                Ok(new) => *file = new,
                Err(error) => tracing::error!(%error, path = %path.display(), "the access log cannot be reopened"),
            }
        }
    }

    pub(crate) fn write(&mut self, lines: &[u8]) -> io::Result<()> {
        match self {
            Self::Stdout => {
                let mut out = io::stdout().lock();
                out.write_all(lines)?;
                out.flush()
            }
            Self::File(_, file) => file.write_all(lines),
        }
    }
}

/// Opens the file for appending. Only its owner and group may read it, because it reveals which caller calls what.
fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).mode(0o640).open(path)
}

impl Default for Date {
    fn default() -> Self {
        Self { second: u64::MAX, text: String::new() }
    }
}

impl Date {
    /// `2026-01-02T03:04:05.678Z`.
    pub(crate) fn write(&mut self, line: &mut Vec<u8>, ms: u64) {
        if self.second != ms / 1000 {
            self.second = ms / 1000;
            let time = i64::try_from(self.second).ok().and_then(|second| jiff::Timestamp::from_second(second).ok());
            self.text = time.unwrap_or_default().strftime("%Y-%m-%dT%H:%M:%S").to_string();
        }
        line.extend_from_slice(self.text.as_bytes());
        let ms = ms % 1000;
        let digit = |number: u64| b'0' + u8::try_from(number % 10).unwrap_or(0);
        line.extend_from_slice(&[b'.', digit(ms / 100), digit(ms / 10), digit(ms), b'Z']);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_are_formatted_in_any_order() {
        let mut date = Date::default();
        let mut timed = |ms: u64| {
            let mut line = Vec::new();
            date.write(&mut line, ms);
            String::from_utf8(line).unwrap()
        };
        assert_eq!(timed(0), "1970-01-01T00:00:00.000Z");
        assert_eq!(timed(951_782_400_001), "2000-02-29T00:00:00.001Z");
        assert_eq!(timed(951_782_400_987), "2000-02-29T00:00:00.987Z");
        assert_eq!(timed(951_782_399_999), "2000-02-28T23:59:59.999Z");
        // Outside the range of timestamps.
        assert_eq!(timed(u64::MAX), "1970-01-01T00:00:00.615Z");
    }
}
