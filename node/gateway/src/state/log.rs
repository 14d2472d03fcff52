//! The access log. Each worker formats lines into its own buffer and a dedicated thread writes them, so no worker ever
//! waits for a disk. The buffer is bounded. Lines that do not fit are dropped, counted
//! (`quorate_access_log_dropped_total`), and leave a gap in the worker's `sequence`. So are those that the disk has no
//! room for ([`LogRoom`]).
//!
//! The lines that requests wait for ([`required`]) share the buffer, so that each worker's lines stay in order.

mod required;
mod sink;

use crate::{
    io::output::{LogFlush, LogProgress},
    options::{
        AccessLogTarget, GatewayStartError,
        log_writer::{LogRoom, LogWriterOptions},
    },
};
use parking_lot::{Mutex, MutexGuard};
use required::{SyncStatus, SyncWaiter};
use sink::Sink;
use std::{
    io::ErrorKind,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc,
    },
    thread::{self, JoinHandle, Thread},
    time::Duration,
};

/// Maximum bytes of unwritten lines per worker: one second of a busy worker's log.
const BUFFER_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The free space is measured for each round, and again after a write of this size.
const MEASURED_BYTES: usize = 256 * 1024;
/// How often the buffers are written out while they have lines.
const WRITE_INTERVAL: Duration = Duration::from_millis(20);
/// How often the buffers are checked while they are empty.
const REST_INTERVAL: Duration = Duration::from_millis(100);
/// How long the start waits to learn whether the log can be opened. A named pipe opens only when it has a reader.
const OPEN_TIMEOUT: Duration = Duration::from_secs(3);

/// The lines of one worker that are not written yet.
pub(crate) struct LogBuffer {
    /// `None` if the access log is off.
    lines: Option<Mutex<Lines>>,
    progress: Arc<LogProgress>,
    status: Arc<SyncStatus>,
    /// Woken when a request begins to wait.
    writer: Option<Thread>,
}

pub(crate) struct Lines {
    pub(crate) text: Vec<u8>,
    /// Ordinary lines are dropped once `text` has this length. 0 while the disk has no room for them.
    bytes_max: usize,
    pub(crate) date: Date,
    /// The fields `process` and `worker`, and the name of `sequence`.
    origin: Box<[u8]>,
    /// The number of the last line, whether it was kept or dropped.
    sequence: u64,
    /// The requests that wait for lines in `text`, and the bytes of those lines.
    waiters: Vec<SyncWaiter>,
    required_bytes: usize,
}

/// Caches the last formatted second, which many lines share.
pub(crate) struct Date {
    second: u64,
    pub(crate) text: String,
}

/// The thread that writes the access log.
pub(crate) struct LogWriter {
    order: Arc<Order>,
    pub(crate) progress: Arc<LogProgress>,
    status: Arc<SyncStatus>,
    process: &'static str,
    buffers: Vec<Arc<LogBuffer>>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

#[derive(Default)]
struct Order {
    stop: AtomicBool,
    reopen: AtomicBool,
}

impl LogBuffer {
    /// Whether the access log is on.
    pub(crate) const fn is_kept(&self) -> bool {
        self.lines.is_some()
    }

    /// Locks the buffer to append a line. Returns `None` if the access log is off or the buffer is full.
    ///
    /// The line that `follows_required` one always fits. Such lines are bounded too, because no further request gets a
    /// required line while their part of the buffer is full.
    pub(crate) fn lines(&self, follows_required: bool) -> Option<MutexGuard<'_, Lines>> {
        let mut lines = self.lines.as_ref()?.lock();
        if lines.text.len() >= lines.bytes_max && !follows_required {
            lines.sequence += 1;
            self.progress.count_dropped(1);
            return None;
        }
        Some(lines)
    }
}

impl Lines {
    fn new(process: &str, worker: usize) -> Self {
        let origin = format!(r#","process":"{process}","worker":{worker},"sequence":"#).into_bytes().into();
        Self {
            text: Vec::new(),
            bytes_max: BUFFER_BYTES_MAX,
            date: Date::default(),
            origin,
            sequence: 0,
            waiters: Vec::new(),
            required_bytes: 0,
        }
    }

    /// Gives the current line the next number, and appends `process`, `worker` and `sequence`.
    #[inline]
    pub(crate) fn write_position(&mut self) {
        self.sequence += 1;
        self.text.extend_from_slice(&self.origin);
        self.text.extend_from_slice(itoa::Buffer::new().format(self.sequence).as_bytes());
    }

    /// Exchanges the lines for the empty `text`, and hands over the requests that wait for them.
    fn take(&mut self, text: &mut Vec<u8>, waiters: &mut Vec<SyncWaiter>, room: LogRoom) {
        self.bytes_max = if room == LogRoom::All { BUFFER_BYTES_MAX } else { 0 };
        std::mem::swap(&mut self.text, text);
        waiters.append(&mut self.waiters);
        self.required_bytes = 0;
    }
}

impl LogWriter {
    /// Opens the log and starts its thread; one buffer for each worker.
    ///
    /// # Errors
    /// If the file cannot be opened or the thread cannot be started.
    pub(crate) fn start(
        log: &AccessLogTarget,
        options: &LogWriterOptions,
        workers: usize,
    ) -> Result<(Self, Vec<Arc<LogBuffer>>), GatewayStartError> {
        let mut writer = Self {
            order: Arc::default(),
            progress: Arc::new(LogProgress::new(metric_names::ACCESS_LOG_DROPPED_TOTAL)),
            status: Arc::new(SyncStatus::new(options.sync_timeout)),
            process: options.process,
            buffers: Vec::new(),
            thread: Mutex::default(),
        };
        let hand_over = match log {
            AccessLogTarget::Off => None,
            AccessLogTarget::Stdout => Some(writer.spawn(None, options)?),
            AccessLogTarget::File(path) => Some(writer.spawn(Some(path.clone()), options)?),
        };
        let thread = writer.thread.get_mut().as_ref().map(|handle| handle.thread().clone());
        let buffer = |worker| LogBuffer {
            lines: thread.is_some().then(|| Mutex::new(Lines::new(options.process, worker))),
            progress: Arc::clone(&writer.progress),
            status: Arc::clone(&writer.status),
            writer: thread.clone(),
        };
        let buffers: Vec<Arc<LogBuffer>> = (0..workers).map(buffer).map(Arc::new).collect();
        if let Some(hand_over) = hand_over {
            let _ = hand_over.send(buffers.clone());
            tracing::info!(access_log_process = options.process, workers, "the access log begins");
        }
        writer.buffers.clone_from(&buffers);
        Ok((writer, buffers))
    }

    /// Starts the thread, which opens the log and then waits for the buffers.
    fn spawn(
        &self,
        path: Option<PathBuf>,
        options: &LogWriterOptions,
    ) -> Result<mpsc::SyncSender<Vec<Arc<LogBuffer>>>, GatewayStartError> {
        let (order, progress, status) = (Arc::clone(&self.order), Arc::clone(&self.progress), Arc::clone(&self.status));
        let (shown, options) = (path.clone().unwrap_or_else(|| "stdout".into()), options.clone());
        let ((tell, told), (hand_over, handed)) = (mpsc::sync_channel(1), mpsc::sync_channel::<Vec<_>>(1));
        status.set_obstacle(Some("is not open yet"));
        let run = move || {
            let sink = Sink::open(path, options, progress, status);
            let _ = tell.send(sink.destination.error());
            if let Ok(buffers) = handed.recv() {
                write_out(sink, &order, &buffers);
            }
        };
        let thread = thread::Builder::new().name("access-log".to_owned()).spawn(run);
        *self.thread.lock() = Some(thread.map_err(GatewayStartError::Worker)?);
        match told.recv_timeout(OPEN_TIMEOUT) {
            Ok(Some(source)) if !matches!(source.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => {
                Err(GatewayStartError::AccessLog { path: shown, source })
            }
            // The node must start on a full disk too. Each write tries to open the file again.
            _ => Ok(hand_over),
        }
    }

    pub(crate) fn reopen(&self) {
        self.order.reopen.store(true, Ordering::Relaxed);
    }

    /// Why required lines cannot be synced, in words that follow the log's name.
    pub(crate) fn required_fault(&self) -> Option<String> {
        self.status.fault(&self.progress)
    }

    /// Writes the remaining lines and stops the thread. Blocks for a bounded time, and then leaves the thread behind.
    pub(crate) fn stop(&self) {
        self.order.stop.store(true, Ordering::Release);
        let Some(thread) = self.thread.lock().take() else { return };
        thread.thread().unpark();
        if self.progress.flush(|| thread.is_finished()) != LogFlush::Done {
            tracing::error!("the last lines of the access log are dropped: the destination is too slow");
        }
        report_dropped(&self.progress, true);
        // These go to the node's log, because programs that read the access log take each line for a request.
        for (worker, lines) in self.buffers.iter().filter_map(|buffer| buffer.lines.as_ref()).enumerate() {
            let next_sequence = lines.lock().sequence + 1;
            tracing::info!(access_log_process = self.process, worker, next_sequence, "the access log ends");
        }
    }
}

impl Drop for LogWriter {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Writes in rounds. All requests that wait for lines of one round share its sync.
fn write_out(mut sink: Sink, order: &Order, buffers: &[Arc<LogBuffer>]) {
    let (mut spare, mut waiters) = (Vec::new(), Vec::new());
    loop {
        // Read the flag before the buffers, so that every line recorded before `stop` is written.
        let stop = order.stop.load(Ordering::Acquire);
        if order.reopen.swap(false, Ordering::Relaxed) {
            sink.reopen();
        }
        let (mut interval, mut required) = (REST_INTERVAL, Ok(()));
        let mut room = sink.room();
        for buffer in buffers {
            let Some(lines) = &buffer.lines else { continue };
            let earlier = waiters.len();
            lines.lock().take(&mut spare, &mut waiters, room);
            if spare.is_empty() {
                continue;
            }
            interval = WRITE_INTERVAL;
            let has_required = waiters.len() > earlier;
            // INVARIANT: the file is not replaced between the write of a required line and its sync.
            if has_required && earlier == 0 {
                required = sink.destination.replace_if_deleted(&sink.progress);
            }
            let written = if room == LogRoom::None { sink.discard(&spare) } else { sink.write(&spare) };
            // The buffers of many workers together could exceed the reserve.
            if spare.len() >= MEASURED_BYTES {
                room = sink.room();
            }
            if has_required {
                required = required.and(written);
            }
            spare.clear();
        }
        if !waiters.is_empty() {
            sink.sync(required, &mut waiters);
        }
        if room != LogRoom::All {
            sink.progress.note_write(Some(&LogRoom::shortage()));
        }
        if stop {
            return;
        }
        report_dropped(&sink.progress, false);
        thread::park_timeout(interval);
    }
}

fn report_dropped(progress: &LogProgress, is_last: bool) {
    if let Some((total, cause)) = progress.report_dropped(is_last) {
        tracing::error!(total, %cause, "lines of the access log were dropped");
    }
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

    fn buffer() -> LogBuffer {
        let (progress, status) = (Arc::new(LogProgress::new("test")), Arc::new(SyncStatus::new(Duration::MAX)));
        LogBuffer { lines: Some(Mutex::new(Lines::new("p", 3))), progress, status, writer: None }
    }

    #[test]
    fn a_full_buffer_drops_and_counts_further_lines() {
        let buffer = buffer();
        buffer.lines(false).unwrap().text.resize(BUFFER_BYTES_MAX, b'x');
        assert!(buffer.lines(false).is_none() && buffer.lines(false).is_none());
        assert_eq!(buffer.progress.fault().as_deref(), Some("has dropped 2 lines"));
        let mut lines = buffer.lines(true).unwrap();
        lines.text.clear();
        lines.write_position();
        assert_eq!(lines.text, br#","process":"p","worker":3,"sequence":3"#, "the dropped lines leave a gap");
    }

    #[test]
    fn only_required_lines_fill_their_part_of_the_buffer() {
        let buffer = buffer();
        buffer.lines(false).unwrap().text.resize(BUFFER_BYTES_MAX, b'x');
        let add = || buffer.require(|lines| lines.text.extend(vec![b'x'; required::BYTES_MAX / 2])).err();
        assert_eq!([add(), add(), add()], [None, None, Some(reasons::Reason::LogBufferFull)]);
        buffer.lines(true).unwrap().take(&mut Vec::new(), &mut Vec::new(), LogRoom::All);
        assert_eq!(add(), None);
    }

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
