//! What the access log adds to its [`LogDestination`]: the room on its disk, and the results that required lines wait for.
//! Only the log's thread uses it, and every function may block.

use super::required::{SyncStatus, SyncWaiter};
use crate::{
    io::{
        destination::{LogDestination, StandardStream},
        output::LogProgress,
    },
    options::log_writer::{LogRoom, LogSpace, LogWriterOptions},
};
use std::{io, path::PathBuf, sync::Arc};

pub(super) struct Sink {
    pub(super) destination: LogDestination,
    space: Option<Arc<dyn LogSpace>>,
    pub(super) progress: Arc<LogProgress>,
    status: Arc<SyncStatus>,
}

impl Sink {
    pub(super) fn open(
        path: Option<PathBuf>,
        options: LogWriterOptions,
        progress: Arc<LogProgress>,
        status: Arc<SyncStatus>,
    ) -> Self {
        let space = options.space.filter(|_| path.is_some());
        let destination = LogDestination::new(path, StandardStream::Output, options.disk, &progress);
        let sink = Self { destination, space, progress, status };
        sink.note_obstacle();
        sink
    }

    pub(super) fn reopen(&mut self) {
        self.destination.reopen(&self.progress);
        self.note_obstacle();
    }

    /// Which lines the disk has room for now.
    pub(super) fn room(&self) -> LogRoom {
        match (&self.space, self.destination.regular_file()) {
            (Some(space), Some(file)) => self.progress.busy(|| space.room(file)),
            _ => LogRoom::All,
        }
    }

    /// Counts lines that the disk has no room for.
    pub(super) fn discard(&self, lines: &[u8]) -> io::Result<()> {
        self.progress.drop_lines(lines);
        Err(LogRoom::shortage())
    }

    pub(super) fn write(&mut self, lines: &[u8]) -> io::Result<()> {
        self.destination.open_if_closed(&self.progress);
        self.note_obstacle();
        self.destination.write(lines, &self.progress)
    }

    /// Syncs the lines of `waiters` if they were `written`, and tells each of them the result.
    pub(super) fn sync(&mut self, written: io::Result<()>, waiters: &mut Vec<SyncWaiter>) {
        let synced = written.and_then(|()| self.progress.busy(|| self.destination.sync_file_and_name()));
        self.status.note_sync(synced.as_ref().err());
        for waiter in waiters.drain(..) {
            // Its request may have ended.
            let _ = waiter.send(synced.is_ok());
        }
        if synced.is_err() {
            // The descriptor may be unusable for good, as after a restart of an NFS server.
            self.reopen();
        }
    }

    /// Tells requests whether the open destination can be synced.
    fn note_obstacle(&self) {
        if self.destination.error().is_none() {
            self.status.set_obstacle(self.destination.regular_file().is_none().then_some("is not a regular file"));
        }
    }
}
