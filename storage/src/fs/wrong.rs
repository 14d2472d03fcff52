//! Fault injection for the operating system's syncs. Inactive outside of tests: only a node started with fault
//! injection calls [`go_wrong`].

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

/// The faults to inject.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DiskFault {
    /// Extra delay for every sync.
    pub sync_delay_ms: u64,
    /// Whether syncs fail without saving anything.
    pub sync_fails: bool,
}

static SYNC_DELAY_MS: AtomicU64 = AtomicU64::new(0);
static SYNC_FAILS: AtomicBool = AtomicBool::new(false);

/// Injects these faults into all later syncs of this process.
pub fn go_wrong(wrong: DiskFault) {
    SYNC_DELAY_MS.store(wrong.sync_delay_ms, Ordering::Relaxed);
    SYNC_FAILS.store(wrong.sync_fails, Ordering::Relaxed);
}

/// Applies the injected faults. Called before each sync of a file or a directory.
pub(crate) fn before_sync() -> io::Result<()> {
    let delay_ms = SYNC_DELAY_MS.load(Ordering::Relaxed);
    if delay_ms > 0 {
        thread::sleep(Duration::from_millis(delay_ms));
    }
    if SYNC_FAILS.load(Ordering::Relaxed) {
        return Err(io::Error::other("a test lets this sync fail"));
    }
    Ok(())
}
