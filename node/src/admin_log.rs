//! The admin log: a line for each call of an operator, including reads and denials. Each node writes its own. It stays
//! out of Raft, so that denied calls cannot displace the entries of the audit log.
//!
//! Of a request's body, a line has only its object's name. No call waits for the log, except those that disclose secrets
//! in bulk: see [`CallRecord::confirm`]. `cluster_port/gate/recording.rs` decides what each call records.

mod line;
mod object;
mod record;
mod summaries;

pub(crate) use line::{AdminLine, CallChannel};
pub(crate) use record::{CallRecord, LoginNote};
pub(crate) use summaries::Summarizing;

use crate::{
    config::{NodeConfig, value::AdminLogTarget},
    logging::{LineKind, LineQueue, LogReserve},
};
use gateway::{LogFlush, LogProgress};
use line::AdminEvent;
use machine::Name;
use parking_lot::Mutex;
use std::{
    fmt, io,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};
use summaries::RepeatedCalls;
use tokio::sync::oneshot;

/// The target of the admin log's events in the node's log. No `log_level` hides it.
pub(crate) const TARGET: &str = "quorate::admin_log";
/// How often repeated calls are summarized.
const SUMMARY_INTERVAL: Duration = Duration::from_secs(60);
/// How long a stopping node waits for the lines of the calls that its runtime is cancelling.
const OPEN_CALLS_TIMEOUT: Duration = Duration::from_millis(500);

/// Set by [`AdminLog::start`].
static RUNNING: OnceLock<AdminLog> = OnceLock::new();

/// A node's admin log. Clones share state.
#[derive(Clone)]
pub struct AdminLog(Arc<AdminLogState>);

struct AdminLogState {
    node: Name,
    /// `None` if the lines go to the node's log.
    file: Option<Arc<LineQueue>>,
    repeated: Mutex<RepeatedCalls>,
    /// The line that a disclosure has stopped waiting for. While it is unwritten, further disclosures fail at once.
    overdue: Mutex<Option<oneshot::Receiver<()>>>,
    /// The latest value of the field `call`.
    last_call: AtomicU64,
    /// Calls that have not ended.
    open_calls: AtomicUsize,
}

/// Why the admin log's file cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("admin_log: cannot open {path}: {source}: create its folder, and let the node's user write there")]
pub struct AdminLogError {
    path: String,
    source: io::Error,
}

impl AdminLog {
    /// Starts the admin log of this process, which must call [`finish`] before it exits.
    pub(crate) fn start(settings: &NodeConfig) -> Result<Self, AdminLogError> {
        let log = Self::open(&settings.admin_log, Some(LogReserve::new(settings)), settings.name.clone())?;
        let _ = RUNNING.set(log.clone());
        let summarized = log.clone();
        // The task ends with the runtime.
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(SUMMARY_INTERVAL).await;
                summarized.summarize();
            }
        });
        Ok(log)
    }

    /// Opens a log whose caller writes the summaries.
    pub(crate) fn open(
        target: &AdminLogTarget,
        reserve: Option<LogReserve>,
        node: Name,
    ) -> Result<Self, AdminLogError> {
        let file = match target {
            AdminLogTarget::NodeLog => None,
            AdminLogTarget::File(path) => Some(
                LineQueue::start(Some(path.clone()), reserve, |progress| report_dropped(progress, false))
                    .map_err(|source| AdminLogError { path: path.display().to_string(), source })?,
            ),
        };
        let (repeated, overdue, last_call, open_calls) = Default::default();
        let log = Self(Arc::new(AdminLogState { node, file, repeated, overdue, last_call, open_calls }));
        log.mark(AdminEvent::Start, LineKind::Admin(None));
        Ok(log)
    }

    /// Writes the numbers of the calls that got no line of their own.
    pub(crate) fn summarize(&self) {
        let summaries = self.0.repeated.lock().take_summaries();
        summaries.iter().for_each(|summary| self.write(summary, LineKind::Admin(None)));
    }

    fn write(&self, line: &AdminLine, kind: LineKind) {
        match &self.0.file {
            Some(file) => file.push(line.to_json(&self.0.node), kind),
            None => crate::logging::as_kind(kind, || line.to_event()),
        }
    }

    /// The node's log has a start and a stop of its own.
    fn mark(&self, event: AdminEvent, kind: LineKind) {
        if self.0.file.is_some() {
            self.write(&AdminLine { event, ..AdminLine::default() }, kind);
        }
    }
}

impl fmt::Debug for AdminLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AdminLog")
    }
}

/// Writes the last summaries and the stop. Waits a bounded time. Call it after the runtime has been shut down.
pub fn finish() {
    let Some(log) = RUNNING.get() else { return };
    let began = Instant::now();
    while log.0.open_calls.load(Ordering::Acquire) > 0 && began.elapsed() < OPEN_CALLS_TIMEOUT {
        std::thread::sleep(Duration::from_millis(2));
    }
    log.summarize();
    log.mark(AdminEvent::Stop, LineKind::Stop);
    if let Some(file) = &log.0.file {
        if file.flush() != LogFlush::Done {
            tracing::error!("the last lines of the admin log are dropped: the destination is too slow");
        }
        report_dropped(&file.progress, true);
    }
}

/// Opens the file again, after a rotation.
pub(crate) fn reopen() {
    if let Some(file) = running_file() {
        file.reopen();
    }
}

/// Why the file is not being written, in words that follow the log's name.
pub(crate) fn fault() -> Option<String> {
    running_file()?.progress.fault()
}

fn running_file() -> Option<&'static LineQueue> {
    RUNNING.get()?.0.file.as_deref()
}

fn report_dropped(progress: &LogProgress, is_last: bool) {
    if let Some((total, cause)) = progress.report_dropped(is_last) {
        tracing::error!(total, %cause, "lines of the admin log were dropped");
    }
}
