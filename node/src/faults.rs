//! Fault injection for tests, controlled by a file that the test changes while the node runs. Only
//! `--unsafe-test-faults FILE` enables it, after `run` or before another command. No setting or environment variable can.
//!
//! This module has the file format and the thread that polls it. The faulty clocks are in `clock`, the faulty syncs in
//! `storage`.

use clock::{ClockOffsets, SystemClock};
use serde::Deserialize;
use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::{
        OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::Duration,
};

/// How often the file is read. A test waits until `/status` shows its change.
const INTERVAL: Duration = Duration::from_millis(20);
/// A fault file has only a few lines.
const FILE_BYTES_MAX: u64 = 4096;

/// The faults to inject. Omitted faults are off.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Faults {
    /// How far the node's wall clock is ahead of the machine's.
    pub utc_offset_ms: i64,
    /// How much faster the node's monotonic clock runs, in parts per million. The guarantees assume that the clock
    /// rates of any two machines of a cluster are within 1 % of each other.
    pub boot_rate_ppm: i64,
    /// A delay added to every sync of the log, snapshots and checkpoints.
    pub sync_delay_ms: u64,
    /// Whether those syncs fail.
    pub sync_fails: bool,
    /// A delay added to every sync of the access log.
    pub access_log_sync_delay_ms: u64,
    /// Take a snapshot after this many log entries, and purge the log close behind it. Only read at startup.
    pub snapshot_entries: Option<u64>,
    /// Keep the state after every this many log entries, so that `/debug/state` on the ops listener can report its
    /// digest. Only read at startup.
    pub digest_entries: u64,
    /// Report a caller's unusual behaviour after this learning time instead of a day. Only read at startup.
    pub habits_after_ms: Option<u64>,
    /// Do not look for the nodes of a restored backup, whose addresses may not be the test's. Only read at startup.
    pub ignores_old_nodes: bool,
    /// Show the metrics of a deleted resource for the first time, and keep them for the second. Only read at startup.
    pub deleted_metrics_ms: Option<[u64; 2]>,
    /// Learn usual latencies, and find slow routes, this many times as fast. Only read at startup.
    pub slowness_speed: Option<u32>,
    /// Count the leader's time for limits this many times, as if its cores were slower. Only read at startup.
    pub limit_load_factor: Option<u32>,
    /// Take this many new subjects for a crowd, so that a slow machine can make one. Only read at startup.
    pub crowd_newcomers: Option<u64>,
}

/// Why a fault file is invalid.
#[derive(Debug, thiserror::Error)]
#[error("{}: {why}", .file.display())]
pub struct InvalidFaults {
    file: PathBuf,
    why: String,
}

static AT_START: OnceLock<(PathBuf, Faults)> = OnceLock::new();
static ACCESS_LOG_SYNC_DELAY_MS: AtomicU64 = AtomicU64::new(0);

/// The disk of the access log, with the injected delay.
#[derive(Debug)]
pub struct DelayedLogDisk;

impl gateway::LogDisk for DelayedLogDisk {
    fn sync(&self, file: &fs::File) -> io::Result<()> {
        thread::sleep(Duration::from_millis(ACCESS_LOG_SYNC_DELAY_MS.load(Ordering::Relaxed)));
        file.sync_all()
    }
}

/// Injects the faults in the file, and follows its changes.
///
/// # Errors
/// The file cannot be read or parsed.
pub fn obey(file: PathBuf) -> Result<(), InvalidFaults> {
    let invalid = |why: String| InvalidFaults { file: file.clone(), why };
    let faults = read(&file).map_err(invalid)?;
    let _ = AT_START.set((file.clone(), faults));
    take(faults);
    tracing::warn!(
        file = %file.display(),
        ?faults,
        "--unsafe-test-faults: this node injects the faults that a test requests"
    );
    let follow = move || {
        let mut last = faults;
        loop {
            thread::sleep(INTERVAL);
            match read(&file) {
                Ok(faults) if faults != last => {
                    tracing::warn!(?faults, "a test has changed the injected faults");
                    take(faults);
                    last = faults;
                }
                Ok(_) => {}
                Err(why) => tracing::error!(why, "the faults file cannot be read: the injected faults are unchanged"),
            }
        }
    };
    let started = thread::Builder::new().name("test-faults".to_owned()).spawn(follow);
    started.map(drop).map_err(|error| invalid_thread(&error))
}

/// The file's content at startup. `None` outside tests.
#[must_use]
pub fn at_start() -> Option<Faults> {
    AT_START.get().map(|(_, faults)| *faults)
}

/// The file, for the nodes that this process starts. `None` outside tests.
#[must_use]
pub fn file() -> Option<&'static Path> {
    AT_START.get().map(|(file, _)| file.as_path())
}

fn take(faults: Faults) {
    ACCESS_LOG_SYNC_DELAY_MS.store(faults.access_log_sync_delay_ms, Ordering::Relaxed);
    SystemClock::go_wrong(ClockOffsets { utc_offset_ms: faults.utc_offset_ms, boot_rate_ppm: faults.boot_rate_ppm });
    storage::fs::go_wrong(storage::fs::DiskFault {
        sync_delay_ms: faults.sync_delay_ms,
        sync_fails: faults.sync_fails,
    });
}

fn read(file: &Path) -> Result<Faults, String> {
    let text = |error: io::Error| error.to_string();
    if fs::metadata(file).map_err(text)?.len() > FILE_BYTES_MAX {
        return Err("is too large for a faults file".to_owned());
    }
    toml::from_str(&fs::read_to_string(file).map_err(text)?).map_err(|error| error.to_string())
}

fn invalid_thread(error: &io::Error) -> InvalidFaults {
    InvalidFaults { file: PathBuf::new(), why: format!("no thread can be started: {error}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_faults_file_is_rejected_if_too_large_or_with_unknown_keys() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("faults.toml");
        let read_this = |text: &str| {
            fs::write(&file, text).unwrap();
            read(&file)
        };
        assert_eq!(read_this(""), Ok(Faults::default()));
        let both = Faults { utc_offset_ms: -5_000, snapshot_entries: Some(400), sync_delay_ms: 9, ..Faults::default() };
        assert_eq!(read_this("utc_offset_ms = -5000\nsync_delay_ms = 9\nsnapshot_entries = 400"), Ok(both));
        assert!(read_this("utc_offset = 1").is_err());
        assert!(read_this(&"#".repeat(5_000)).is_err());
    }
}
