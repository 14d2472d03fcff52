//! The lines that wait for standard error or the admin log's file, and the thread that writes them. Only a running node
//! has such queues: other commands write directly, because their reader may be a person.
//!
//! A line gets its `sequence` as it arrives, so the numbers ascend, and a line that is dropped later leaves a gap.

use super::{LogReserve, process_id};
use gateway::{LogDestination, LogFlush, LogProgress, LogRoom};
use parking_lot::{Condvar, Mutex};
use std::{
    collections::VecDeque,
    fmt::Write,
    io::{self, ErrorKind},
    path::PathBuf,
    sync::{Arc, mpsc},
    thread,
    time::Duration,
};
use tokio::sync::oneshot;

/// Maximum bytes of unwritten lines: several thousand lines. Further lines are dropped.
const QUEUE_BYTES_MAX: usize = 1024 * 1024;
/// Further room that only the admin log's lines get, so that no client can displace them by causing other lines.
const ADMIN_RESERVE_BYTES: usize = 1024 * 1024;
/// Bytes that the thread takes at once. A fatal error's line waits for at most so many others.
const BATCH_BYTES: usize = 4 * 1024;
/// How often the thread looks for summaries that are due while no line arrives.
const REST_INTERVAL: Duration = Duration::from_secs(1);
/// How long the start waits to learn whether a file can be opened. A named pipe opens only when it has a reader.
const OPEN_TIMEOUT: Duration = Duration::from_secs(3);

/// Gets a value once its line is written and synced. It is dropped if the line is.
pub(crate) type LineReceipt = oneshot::Sender<()>;

/// How a queue treats a line.
#[derive(Default)]
pub(crate) enum LineKind {
    /// Text without the form of an event, and without a number.
    Unnumbered,
    #[default]
    Event,
    /// A line of the admin log.
    Admin(Option<LineReceipt>),
    /// The last numbered line. It always has room.
    Stop,
}

pub(crate) struct LineQueue {
    waiting: Mutex<WaitingLines>,
    arrived: Condvar,
    pub(crate) progress: LogProgress,
}

#[derive(Default)]
struct WaitingLines {
    lines: VecDeque<(String, Option<LineReceipt>)>,
    bytes: usize,
    /// The number of the latest line.
    sequence: u64,
    /// Whether the thread holds lines that it has not written yet.
    is_writing: bool,
    /// Whether the log has stopped, and accepts no more lines.
    is_closed: bool,
    must_reopen: bool,
}

#[derive(Default)]
struct LineBatch {
    text: String,
    receipts: Vec<LineReceipt>,
    must_reopen: bool,
}

impl LineQueue {
    /// Starts the thread, which runs until the process ends. It writes to `path`, or else to standard error. It calls
    /// `report` at least once a second, unless it is blocked.
    ///
    /// # Errors
    /// The thread cannot be started, or the file cannot be opened. A full disk is no error: the node must still run.
    pub(crate) fn start(
        path: Option<PathBuf>,
        reserve: Option<LogReserve>,
        report: fn(&LogProgress),
    ) -> io::Result<Arc<Self>> {
        let queue = Arc::new(Self::new());
        let (own, (tell, told)) = (Arc::clone(&queue), mpsc::sync_channel(1));
        let name = if path.is_some() { "admin-log" } else { "log" };
        thread::Builder::new().name(name.to_owned()).spawn(move || {
            let mut destination = LogDestination::file_or_stderr(path, &own.progress);
            let _ = tell.send(destination.error());
            loop {
                own.write_next(&mut destination, reserve.as_ref());
                report(&own.progress);
            }
        })?;
        match told.recv_timeout(OPEN_TIMEOUT) {
            Ok(Some(error)) if !matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => Err(error),
            _ => Ok(queue),
        }
    }

    fn new() -> Self {
        let progress = LogProgress::new(metric_names::LOG_DROPPED_TOTAL);
        Self { waiting: Mutex::default(), arrived: Condvar::new(), progress }
    }

    /// Queues a line, or drops it if the queue is full. Never waits for the reader.
    pub(crate) fn push(&self, mut line: String, kind: LineKind) {
        let mut waiting = self.waiting.lock();
        if waiting.is_closed {
            return;
        }
        if !matches!(kind, LineKind::Unnumbered) {
            waiting.sequence += 1;
            add_number(&mut line, waiting.sequence);
        }
        waiting.is_closed = matches!(kind, LineKind::Stop);
        let (bytes_max, receipt) = match kind {
            LineKind::Unnumbered | LineKind::Event => (QUEUE_BYTES_MAX, None),
            LineKind::Admin(receipt) => (QUEUE_BYTES_MAX + ADMIN_RESERVE_BYTES, receipt),
            LineKind::Stop => (usize::MAX, None),
        };
        if waiting.bytes >= bytes_max {
            drop(waiting);
            return self.progress.count_dropped(1);
        }
        waiting.push(line, receipt);
        self.arrived.notify_one();
    }

    /// Opens the file again before the next write.
    pub(crate) fn reopen(&self) {
        self.waiting.lock().must_reopen = true;
        self.arrived.notify_one();
    }

    /// Waits a bounded time for the queued lines to be written, and drops those that are left.
    pub(crate) fn flush(&self) -> LogFlush {
        let flushed = self.progress.flush(|| {
            let waiting = self.waiting.lock();
            waiting.lines.is_empty() && !waiting.is_writing
        });
        if flushed != LogFlush::Done {
            let mut waiting = self.waiting.lock();
            waiting.bytes = 0;
            let left = std::mem::take(&mut waiting.lines).len();
            drop(waiting);
            self.progress.count_dropped(left);
        }
        flushed
    }

    /// Queues the last text even if the queue is full or has stopped, and accepts no more.
    pub(super) fn close(&self, last: Option<String>) {
        let mut waiting = self.waiting.lock();
        last.into_iter().for_each(|line| waiting.push(line, None));
        waiting.is_closed = true;
        self.arrived.notify_one();
    }

    fn write_next(&self, destination: &mut LogDestination, reserve: Option<&LogReserve>) {
        let LineBatch { text, receipts, must_reopen } = self.next_batch();
        if must_reopen {
            destination.reopen(&self.progress);
        }
        if text.is_empty() {
            return;
        }
        // Lines that a call waits for may use the reserve, so that an admin can still save a backup of a node whose disk
        // is low.
        if let Err(error) = self.prepare(destination, reserve.filter(|_| receipts.is_empty())) {
            return self.drop_lines(text.lines().count(), &error);
        }
        if destination.write(text.as_bytes(), &self.progress).is_err() || receipts.is_empty() {
            return;
        }
        if let Some(file) = destination.regular_file()
            && let Err(error) = self.progress.busy(|| file.sync_data())
        {
            return self.drop_lines(receipts.len(), &error);
        }
        for receipt in receipts {
            // The caller may have stopped waiting.
            let _ = receipt.send(());
        }
    }

    /// Checks that a collector can find the file, and that its disk has room beyond the reserve.
    fn prepare(&self, destination: &mut LogDestination, reserve: Option<&LogReserve>) -> io::Result<()> {
        destination.open_if_closed(&self.progress);
        if destination.has_path() {
            destination.replace_if_deleted(&self.progress)?;
        }
        match reserve.zip(destination.regular_file()) {
            Some((reserve, file)) if !self.progress.busy(|| reserve.admits_admin_lines(file)) => {
                Err(LogRoom::shortage())
            }
            _ => Ok(()),
        }
    }

    fn drop_lines(&self, count: usize, cause: &io::Error) {
        self.progress.note_write(Some(cause));
        self.progress.count_dropped(count);
    }

    /// The next lines. Empty if none has arrived within [`REST_INTERVAL`].
    fn next_batch(&self) -> LineBatch {
        let mut waiting = self.waiting.lock();
        waiting.is_writing = false;
        if waiting.lines.is_empty() && !waiting.must_reopen {
            self.arrived.wait_for(&mut waiting, REST_INTERVAL);
        }
        let mut batch = LineBatch { must_reopen: std::mem::take(&mut waiting.must_reopen), ..LineBatch::default() };
        while batch.text.len() < BATCH_BYTES
            && let Some((line, receipt)) = waiting.lines.pop_front()
        {
            batch.text.push_str(&line);
            batch.receipts.extend(receipt);
        }
        waiting.bytes -= batch.text.len();
        waiting.is_writing = !batch.text.is_empty();
        batch
    }
}

impl WaitingLines {
    fn push(&mut self, line: String, receipt: Option<LineReceipt>) {
        self.bytes += line.len();
        self.lines.push_back((line, receipt));
    }
}

/// Adds `process` and `sequence` as the last fields of a line. A line of text begins with its time, never with a brace.
fn add_number(line: &mut String, sequence: u64) {
    let is_json = line.starts_with('{') && line.ends_with("}\n");
    line.truncate(line.len().saturating_sub(if is_json { "}\n".len() } else { "\n".len() }));
    let _ = if is_json {
        writeln!(line, r#","process":"{}","sequence":{sequence}}}"#, process_id())
    } else {
        writeln!(line, " process={} sequence={sequence}", process_id())
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take_all(queue: &LineQueue) -> Vec<String> {
        let mut waiting = queue.waiting.lock();
        waiting.bytes = 0;
        waiting.lines.drain(..).map(|(line, _)| line.replace(process_id(), "P")).collect()
    }

    #[test]
    fn a_dropped_line_leaves_a_gap_and_admin_lines_have_a_reserve() {
        let queue = LineQueue::new();
        queue.push("x".repeat(QUEUE_BYTES_MAX) + "\n", LineKind::Unnumbered);
        queue.push("dropped\n".to_owned(), LineKind::Event);
        queue.push("{\"a\":1}\n".to_owned(), LineKind::Admin(None));
        assert_eq!(take_all(&queue)[1..], ["{\"a\":1,\"process\":\"P\",\"sequence\":2}\n"]);

        queue.push("x".repeat(QUEUE_BYTES_MAX + ADMIN_RESERVE_BYTES) + "\n", LineKind::Unnumbered);
        let (receipt, mut written) = oneshot::channel();
        queue.push("dropped\n".to_owned(), LineKind::Admin(Some(receipt)));
        assert_eq!(written.try_recv(), Err(oneshot::error::TryRecvError::Closed));
        queue.push("stop {}\n".to_owned(), LineKind::Stop);
        assert_eq!(take_all(&queue)[1..], ["stop {} process=P sequence=4\n"]);
        queue.push("late\n".to_owned(), LineKind::Event);
        assert_eq!(take_all(&queue), [""; 0]);
    }
}
