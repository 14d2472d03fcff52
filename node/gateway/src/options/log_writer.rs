//! The options of the thread that writes the access log. None of them is a setting.

use crate::io::output::{LogDisk, SystemDisk};
use std::{sync::Arc, time::Duration};

/// How the lines of the access log are written.
#[derive(Clone, Debug)]
pub struct LogWriterOptions {
    /// The value of `process` in each line. It must need no escapes in JSON.
    pub process: &'static str,
    /// How long a request of a route with `log: required` waits for the sync of its line.
    pub sync_timeout: Duration,
    /// Does the writes and syncs.
    pub disk: Arc<dyn LogDisk>,
}

impl LogWriterOptions {
    /// The options of a node outside tests.
    #[must_use]
    pub fn new(process: &'static str) -> Self {
        Self { process, sync_timeout: Duration::from_secs(1), disk: Arc::new(SystemDisk) }
    }
}
