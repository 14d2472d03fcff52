//! The log's writer without a thread of its own. When to write is the caller's; what, and in which order, is as ever.

use super::writer::{IoThread, WriterExitGuard};
use std::fmt;

/// Writes what is queued when it is told to. Once it is dropped, it writes nothing more, and callers that wait are told
/// that the log is closed. What is queued is lost, as in a crash; closing the log would write it.
pub struct Stepper {
    writer: IoThread,
    _end: WriterExitGuard,
}

impl Stepper {
    pub(super) fn new(writer: IoThread) -> Stepper {
        let end = writer.end();
        Stepper { writer, _end: end }
    }

    /// Writes a batch of what is queued, makes it durable and completes it. `false`: nothing is queued.
    pub fn step(&mut self) -> bool {
        self.writer.step()
    }

    /// What a log does that has been idle for [`LogSettings::idle_mark`](super::LogSettings::idle_mark).
    pub fn rest(&mut self) {
        self.writer.rest();
    }
}

impl fmt::Debug for Stepper {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stepper").finish_non_exhaustive()
    }
}
