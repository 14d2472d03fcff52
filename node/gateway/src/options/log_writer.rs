//! The options of the thread that writes the access log. None of them is a setting.

use crate::io::output::{LogDisk, SystemDisk};
use std::{fmt::Debug, fs::File, io, sync::Arc, time::Duration};

/// How the lines of the access log are written.
#[derive(Clone, Debug)]
pub struct LogWriterOptions {
    /// The value of `process` in each line. It must need no escapes in JSON.
    pub process: &'static str,
    /// How long a request of a route with `log: required` waits for the sync of its line.
    pub sync_timeout: Duration,
    /// Does the writes and syncs.
    pub disk: Arc<dyn LogDisk>,
    /// Limits the growth of a named file. With `None`, it may fill its disk.
    pub space: Option<Arc<dyn LogSpace>>,
}

/// Knows what else needs the disk of the access log.
pub trait LogSpace: Debug + Send + Sync + 'static {
    /// Which lines the file may take now. May block.
    fn room(&self, file: &File) -> LogRoom;
}

/// The lines that a log's disk has room for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogRoom {
    /// Every line.
    All,
    /// Only those of routes with `log: required`.
    Required,
    /// No line.
    None,
}

impl LogRoom {
    /// Why a line without room is dropped.
    #[must_use]
    pub fn shortage() -> io::Error {
        io::Error::new(io::ErrorKind::StorageFull, "its disk is almost full, and the remaining space is reserved")
    }
}

impl LogWriterOptions {
    /// The options of a node outside tests.
    #[must_use]
    pub fn new(process: &'static str) -> Self {
        Self { process, sync_timeout: Duration::from_secs(1), disk: Arc::new(SystemDisk), space: None }
    }
}
