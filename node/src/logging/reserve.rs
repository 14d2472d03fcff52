//! The free space that log files leave on their disk. Any client can cause access lines, so those stop first. Required
//! lines stop next, and then the admin log. The data's `disk_free_min` is never used.

use crate::config::{NodeConfig, value::AdminLogTarget};
use gateway::{LogRoom, LogSpace};
use parking_lot::Mutex;
use rustix::fs::{StatVfs, fstatvfs, statvfs};
use std::{
    fs::File,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

const MIB: u64 = 1024 * 1024;
/// What each kind of line leaves free beyond `disk_free_min`. After a flood, the admin log has 192 MiB at least: about
/// 500,000 lines.
const ORDINARY_BYTES: u64 = 512 * MIB;
const REQUIRED_BYTES: u64 = 256 * MIB;
const ADMIN_BYTES: u64 = 64 * MIB;
/// On a disk that has both logs but no data, ordinary lines leave at most this part free, and required lines half of it.
const LOG_DISK_PARTS: u64 = 8;
/// How often two disks must differ to count as two. A file that is written and deleted can spoil one comparison.
const COMPARISONS: usize = 3;

/// What a log file must leave room for.
#[derive(Debug)]
pub(crate) struct LogReserve {
    data_dir: PathBuf,
    disk_free_min: u64,
    admin_log: Option<PathBuf>,
    /// The device of the log, and whether its disk has those two. The log's thread finds out, because that can block.
    known: Mutex<Option<(u64, [bool; 2])>>,
}

impl LogReserve {
    pub(crate) fn new(settings: &NodeConfig) -> Self {
        let admin_log = match &settings.admin_log {
            AdminLogTarget::File(path) => Some(path.clone()),
            AdminLogTarget::NodeLog => None,
        };
        let (data_dir, disk_free_min) = (settings.data_dir.clone(), settings.disk_free_min);
        Self { data_dir, disk_free_min, admin_log, known: Mutex::default() }
    }

    /// Whether the admin log's file may grow. May block.
    pub(super) fn admits_admin_lines(&self, file: &File) -> bool {
        let Some((space, [true, _])) = self.measure(file) else { return true };
        free_bytes(&space) >= self.disk_free_min.saturating_add(ADMIN_BYTES)
    }

    /// The file system of a regular file, and whether it has the data and the admin log.
    fn measure(&self, file: &File) -> Option<(StatVfs, [bool; 2])> {
        let device = file.metadata().ok().filter(std::fs::Metadata::is_file)?.dev();
        let space = fstatvfs(file).ok().filter(|space| space.f_blocks > 0)?;
        // Subvolumes and overlays share their space under different devices.
        let has = |folder: &Path| {
            folder.metadata().is_ok_and(|found| found.dev() == device)
                || (0..COMPARISONS).any(|_| has_space_of(folder, file))
        };
        let mut known = self.known.lock();
        known.take_if(|(known, _)| *known != device);
        let find = || [has(&self.data_dir), self.admin_log.as_deref().and_then(Path::parent).is_some_and(has)];
        let (_, shared) = *known.get_or_insert_with(|| (device, find()));
        Some((space, shared))
    }
}

impl LogSpace for LogReserve {
    fn room(&self, file: &File) -> LogRoom {
        let (space, floors) = match self.measure(file) {
            Some((space, [true, _])) => {
                (space, [ORDINARY_BYTES, REQUIRED_BYTES].map(|bytes| bytes.saturating_add(self.disk_free_min)))
            }
            Some((space, [false, true])) => {
                let bytes = ORDINARY_BYTES.min(total_bytes(&space) / LOG_DISK_PARTS);
                (space, [bytes, bytes / 2])
            }
            Some((_, [false, false])) | None => return LogRoom::All,
        };
        match floors.map(|floor| free_bytes(&space) >= floor) {
            [true, _] => LogRoom::All,
            [false, true] => LogRoom::Required,
            [false, false] => LogRoom::None,
        }
    }
}

/// Whether a folder has the size and the free space of a file's disk. The file is measured before and after it, because
/// the disk may be filling.
fn has_space_of(folder: &Path, file: &File) -> bool {
    let (Ok(before), Ok(other), Ok(after)) = (fstatvfs(file), statvfs(folder), fstatvfs(file)) else { return false };
    let [first, last] = [&before, &after].map(free_bytes);
    total_bytes(&other) == total_bytes(&after) && (first.min(last)..=first.max(last)).contains(&free_bytes(&other))
}

const fn total_bytes(space: &StatVfs) -> u64 {
    space.f_blocks.saturating_mul(space.f_frsize)
}

const fn free_bytes(space: &StatVfs) -> u64 {
    space.f_bavail.saturating_mul(space.f_frsize)
}
