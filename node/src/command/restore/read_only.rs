//! A temporary copy of a data directory that cannot be written, as on the disk of a dead machine. Opening the log and
//! the checkpoint repairs what a crash has left, so they cannot be read in place.

use std::{
    fs::{self, File, Permissions, TryLockError},
    io::{self, ErrorKind},
    os::unix::fs::PermissionsExt,
    path::Path,
};
use tempfile::TempDir;

/// What is not copied. Private keys are read in place, so that a killed command leaves none behind.
const LEFT_OUT: [&str; 4] = ["LOCK", "pki", "operator", "lost+found"];
/// A data directory has three levels of folders. The bound ends a loop of links.
const DEPTH_MAX: usize = 8;

/// Whether a directory could not be opened because it cannot be written.
pub(super) fn is_cause_of(error: &storage::Error) -> bool {
    matches!(error, storage::Error::Io { source, .. }
        if matches!(source.kind(), ErrorKind::ReadOnlyFilesystem | ErrorKind::PermissionDenied))
}

/// Copies a directory into a private folder in `TMPDIR`. The error has the remedy.
pub(super) fn copy(folder: &Path) -> Result<TempDir, String> {
    // A node may run on the same directory under a writable mount.
    let lock = File::open(folder.join("LOCK")).ok();
    if let Some(Err(TryLockError::WouldBlock)) = lock.as_ref().map(File::try_lock_shared) {
        return Err("in use by another process: stop the node that uses this directory first".to_owned());
    }
    let private = tempfile::Builder::new().prefix("quorate-").permissions(Permissions::from_mode(0o700)).tempdir();
    private.and_then(|into| copy_folder(folder, into.path(), DEPTH_MAX).map(|()| into)).map_err(|error| {
        format!(
            "it cannot be written, and copying it into {} failed: {error}. Check that this user may read it, or set \
             TMPDIR to a folder with enough space",
            std::env::temp_dir().display()
        )
    })
}

fn copy_folder(from: &Path, into: &Path, depth: usize) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        if LEFT_OUT.iter().any(|left_out| name == *left_out) {
            continue;
        }
        let (from, into) = (from.join(&name), into.join(&name));
        let found = fs::metadata(&from)?;
        if found.is_dir() {
            fs::create_dir(&into)?;
            copy_folder(&from, &into, depth.checked_sub(1).ok_or(io::Error::other("its folders are too deep"))?)?;
        } else if found.is_file() {
            // `fs::copy` would keep a mode that forbids writing.
            io::copy(&mut File::open(&from)?, &mut File::create_new(&into)?)?;
        }
    }
    Ok(())
}
