//! The log's writer without its own thread. The caller decides when to write. What is written, and in which order, is
//! the same as with the thread.

use super::writer::{IoThread, WriterExitGuard};
use std::{fmt, time::Duration};

/// Writes the queue on demand. Once it is dropped, nothing more is written, and waiting callers get an error that the
/// log is closed. Queued writes are then lost as in a crash, whereas closing a log with its own thread would write
/// them.
pub struct Stepper {
    writer: IoThread,
    _end: WriterExitGuard,
}

impl Stepper {
    pub(super) fn new(writer: IoThread) -> Stepper {
        let end = writer.end();
        Stepper { writer, _end: end }
    }

    /// Writes one batch from the queue, syncs it and runs its completions. Returns `false` if nothing is queued.
    pub fn step(&mut self) -> bool {
        self.writer.step()
    }

    /// Sets the time that later syncs are reported to have taken. The caller lets that time pass.
    pub fn set_sync_time(&mut self, took: Duration) {
        self.writer.simulated_sync = Some(took);
    }

    /// Writes the mark that a log writes after being idle for
    /// [`LogSettings::idle_mark`](super::LogSettings::idle_mark).
    pub fn rest(&mut self) {
        self.writer.rest();
    }
}

impl fmt::Debug for Stepper {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stepper").finish_non_exhaustive()
    }
}
