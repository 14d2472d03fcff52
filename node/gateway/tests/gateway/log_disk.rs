//! A disk for the access log that a test makes slow, failing or full. It knows what a power loss would leave.

use crate::harness::{PATIENCE, settings};
use gateway::{AccessLogTarget, GatewayOptions, LogDisk};
use std::{
    fs::{self, File},
    io::{self, ErrorKind, Write},
    os::fd::AsRawFd,
    path::Path,
    sync::{Arc, Condvar, Mutex, MutexGuard},
};

#[derive(Debug, Default)]
pub struct TestDisk {
    state: Mutex<DiskState>,
    released: Condvar,
}

#[derive(Debug, Default)]
pub struct DiskState {
    /// Syncs wait until [`TestDisk::release`].
    pub is_held: bool,
    pub fails_syncs: bool,
    /// The bytes that still fit.
    pub room: Option<usize>,
    /// The syncs of a file that have begun.
    pub syncs: usize,
    pub directory_syncs: usize,
    /// What the file held when its last successful sync began.
    pub durable: String,
}

/// A disk whose syncs take no time.
#[derive(Debug)]
pub struct InstantDisk;

impl TestDisk {
    pub fn state(&self) -> MutexGuard<'_, DiskState> {
        self.state.lock().unwrap()
    }

    pub fn release(&self) {
        self.state().is_held = false;
        self.released.notify_all();
    }
}

impl LogDisk for TestDisk {
    fn write(&self, mut file: &File, bytes: &[u8]) -> io::Result<usize> {
        let mut state = self.state();
        let fitting = state.room.map_or(bytes.len(), |room| room.min(bytes.len()));
        state.room = state.room.map(|room| room - fitting);
        if fitting == 0 { Err(ErrorKind::StorageFull.into()) } else { file.write(&bytes[..fitting]) }
    }

    fn sync(&self, file: &File) -> io::Result<()> {
        let mut state = self.state();
        if file.metadata()?.is_dir() {
            state.directory_syncs += 1;
            return Ok(());
        }
        state.syncs += 1;
        let written = fs::read_to_string(format!("/proc/self/fd/{}", file.as_raw_fd()))?;
        let mut state = self.released.wait_while(state, |state| state.is_held).unwrap();
        if state.fails_syncs {
            return Err(io::Error::other("the disk has failed"));
        }
        state.durable = written;
        Ok(())
    }
}

impl LogDisk for InstantDisk {
    fn sync(&self, _: &File) -> io::Result<()> {
        Ok(())
    }
}

/// Puts the access log into `folder`, on this disk. A busy machine cannot make a request time out.
pub fn logging_to(folder: &Path, disk: Arc<impl LogDisk>, options: GatewayOptions) -> GatewayOptions {
    let access_log_writer = gateway::LogWriterOptions { disk, sync_timeout: PATIENCE, ..settings().access_log_writer };
    GatewayOptions { access_log: AccessLogTarget::File(folder.join("access.log")), access_log_writer, ..options }
}
