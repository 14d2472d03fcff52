//! The layout of the data directory, and its lock. The contents of the files are defined elsewhere.
//!
//! ```text
//! LOCK         locked while a process runs here; holds its pid
//! VERSION      the format of this map: 1, or 2 if the directory is encrypted
//! KEYS         the wrapped data key of an encrypted directory
//! node.json    who this node is (written by the node)
//! lease-us-N   empty; a lease of N microseconds may be out (written by consensus)
//! closes       what a stopping node could not report; usually absent (written by consensus)
//! log/         the write-ahead log: the truth
//! checkpoint/  the applied state in sled: may be deleted while the node is stopped
//! snapshots/   whole states in files
//! pki/         keys and certificates (written by the node)
//! ```

use std::fs::{DirBuilder, File, OpenOptions};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{Read, Seek, Write};
use std::num::NonZeroU64;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use rustix::fs::{FlockOperation, flock, statvfs};

use crate::Error;
use crate::encryption::{DataKey, KeyProblem, KeyRing};

mod form;

pub use form::{data_key, key_ids};

/// Maximum bytes read from the pid and version files. Valid contents are far shorter.
const SMALL_FILE_BYTES: u64 = 64;

const LOCK: &str = "LOCK";
/// Random, and different after each start of the kernel.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// A data directory that this process owns. Clones share the lock; it is released with the last one.
#[derive(Debug, Clone)]
pub struct DataDir {
    path: PathBuf,
    lock: Arc<File>,
    key: Option<DataKey>,
    /// Held while `KEYS` is replaced, because its temporary file has a fixed name.
    rewrapping: Arc<Mutex<()>>,
}

impl DataDir {
    /// Creates the directory if it is missing (accessible only to its owner), locks it, and checks that this release
    /// may use it.
    pub fn open(path: impl AsRef<Path>) -> Result<DataDir, Error> {
        DataDir::open_with(path, None)
    }

    /// Like `open`. With `keys`, the directory is encrypted if it holds no data yet. [`Error::Key`] is returned before
    /// any file is changed. An existing `KEYS` stays as it is: see [`DataDir::rewrap`].
    pub fn open_with(path: impl AsRef<Path>, keys: Option<&KeyRing>) -> Result<DataDir, Error> {
        let path = path.as_ref().to_owned();
        // Taking the lock already changes a file. Other errors are reported below, unless the directory is in use.
        if let Err(error @ Error::Key { .. }) = data_key(&path, keys) {
            return Err(error);
        }
        let new: Vec<&Path> = path.ancestors().take_while(|dir| !dir.as_os_str().is_empty() && !dir.exists()).collect();
        make_dir(&path)?;
        for parent in new.iter().filter_map(|dir| dir.parent()).filter(|dir| !dir.as_os_str().is_empty()) {
            sync_dir(parent)?;
        }
        let lock = lock(&path)?;
        let key = form::establish(&path, keys)?;
        let dir = DataDir { path, lock: Arc::new(lock), key, rewrapping: Arc::default() };
        for part in [dir.log(), dir.checkpoint(), dir.snapshots(), dir.pki()] {
            make_dir(&part)?;
        }
        sync_dir(&dir.path)?;
        Ok(dir)
    }

    /// The directory itself.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The data key, if the directory is encrypted.
    pub fn key(&self) -> Option<&DataKey> {
        self.key.as_ref()
    }

    /// Replaces `KEYS` atomically, so that exactly these keys open the directory. Returns `false`, and writes nothing,
    /// if they already do.
    ///
    /// One of the keys must open the directory now. A key file that was replaced by mistake must not lock out the right
    /// one. A lost or damaged `KEYS` is written again.
    pub fn rewrap(&self, keys: &KeyRing) -> Result<bool, Error> {
        let key = self.key().ok_or_else(|| Error::key(&self.path, KeyProblem::NotEncrypted))?;
        let _rewrapping = self.rewrapping.lock().unwrap_or_else(PoisonError::into_inner);
        form::rewrap(&self.path, key, keys)
    }

    /// The write-ahead log.
    pub fn log(&self) -> PathBuf {
        self.path.join("log")
    }

    /// The checkpoint of the applied state.
    pub fn checkpoint(&self) -> PathBuf {
        self.path.join("checkpoint")
    }

    /// Snapshot files.
    pub fn snapshots(&self) -> PathBuf {
        self.path.join("snapshots")
    }

    /// Keys and certificates.
    pub fn pki(&self) -> PathBuf {
        pki(&self.path)
    }

    /// The node's identity.
    pub fn identity(&self) -> PathBuf {
        identity(&self.path)
    }

    /// Bytes that can still be written here.
    pub fn free_bytes(&self) -> Result<u64, Error> {
        free_bytes(&self.path)
    }

    /// The first that is gone of what a running node must keep beside its log and snapshot: the lock, which keeps a
    /// second process out, its identity, its keys, and its data key. A file that cannot be checked does not count as
    /// gone.
    pub fn lost_file(&self) -> Option<PathBuf> {
        let (lock, identity, pki) = (self.path.join(LOCK), self.identity(), self.pki());
        let has_keys = match std::fs::read_dir(&pki) {
            Ok(mut files) => Ok(files.next().is_some()),
            Err(_) => pki.try_exists(),
        };
        let found = [(crate::fs::is_at(&self.lock, &lock), lock), (identity.try_exists(), identity), (has_keys, pki)];
        let wrapped = self.key().map(|_| self.path.join(form::KEYS)).map(|file| (file.try_exists(), file));
        found.into_iter().chain(wrapped).find_map(|(is_there, path)| matches!(is_there, Ok(false)).then_some(path))
    }
}

/// The path of a data directory's keys and certificates, for callers that do not own the directory.
pub fn pki(dir: &Path) -> PathBuf {
    dir.join("pki")
}

/// The path of a data directory's node identity, for callers that do not own the directory.
pub fn identity(dir: &Path) -> PathBuf {
    dir.join("node.json")
}

/// Bytes that an unprivileged process can still write to the file system of this directory.
pub fn free_bytes(dir: &Path) -> Result<u64, Error> {
    let stat = statvfs(dir).map_err(|error| Error::io(dir, "measure the free space of", error.into()))?;
    Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
}

/// Identifies the lock of a data directory, by the running kernel and the lock file's inode. Two processes that hold a
/// lock with the same id cannot run at the same time. A copy of the directory, or of its machine's disk, has another.
pub fn lock_id(dir: &Path) -> Option<NonZeroU64> {
    let (boot, file) = (std::fs::read(BOOT_ID).ok()?, dir.join(LOCK).metadata().ok()?);
    let mut hasher = DefaultHasher::new();
    (boot, file.dev(), file.ino()).hash(&mut hasher);
    NonZeroU64::new(hasher.finish())
}

fn lock(dir: &Path) -> Result<File, Error> {
    let path = dir.join(LOCK);
    let io = |action| {
        let path = path.clone();
        move |error| Error::io(&path, action, error)
    };
    let mut file = private().create(true).truncate(false).open(&path).map_err(io("open"))?;
    match flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => {}
        Err(rustix::io::Errno::WOULDBLOCK) => {
            let pid = read_small(&mut file).ok().and_then(|text| text.trim().parse().ok());
            return Err(Error::Locked { dir: dir.to_owned(), pid });
        }
        Err(error) => return Err(io("lock")(error.into())),
    }
    file.set_len(0).map_err(io("write"))?;
    file.rewind().map_err(io("write"))?;
    writeln!(file, "{}", std::process::id()).map_err(io("write"))?;
    Ok(file)
}

fn make_dir(dir: &Path) -> Result<(), Error> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(|error| Error::io(dir, "create", error))
}

fn sync_dir(dir: &Path) -> Result<(), Error> {
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(|error| Error::io(dir, "sync", error))
}

fn private() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.read(true).write(true).mode(0o600);
    options
}

fn read_small(file: &mut File) -> std::io::Result<String> {
    let mut text = String::new();
    file.take(SMALL_FILE_BYTES).read_to_string(&mut text)?;
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn the_data_directory_is_owner_only_and_can_be_reopened() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("new/data");
        let dir = DataDir::open(&path).unwrap();
        for part in [dir.path().to_owned(), dir.log(), dir.checkpoint(), dir.snapshots(), dir.pki()] {
            assert_eq!(part.metadata().unwrap().permissions().mode() & 0o777, 0o700, "{}", part.display());
        }
        assert!(dir.free_bytes().unwrap() > 0);
        drop(dir);
        DataDir::open(&path).unwrap();
    }

    #[test]
    fn a_second_open_fails_with_the_pid_of_the_lock_holder() {
        let parent = tempfile::tempdir().unwrap();
        let first = DataDir::open(parent.path()).unwrap();
        let clone = first.clone();
        drop(first);
        let error = DataDir::open(parent.path()).unwrap_err();
        let pid = std::process::id();
        assert!(matches!(&error, Error::Locked { pid: Some(found), .. } if *found == pid), "{error}");
        assert!(error.to_string().ends_with(&format!("in use by another process (pid {pid})")), "{error}");
        drop(clone);
        DataDir::open(parent.path()).unwrap();
    }

    #[test]
    fn a_newer_format_is_refused() {
        let parent = tempfile::tempdir().unwrap();
        drop(DataDir::open(parent.path()).unwrap());
        std::fs::write(parent.path().join("VERSION"), "3\n").unwrap();
        let error = DataDir::open(parent.path()).unwrap_err();
        assert!(matches!(error, Error::Newer { found: 3, supported: 2, .. }), "{error}");
        std::fs::write(parent.path().join("VERSION"), "one").unwrap();
        assert!(matches!(DataDir::open(parent.path()).unwrap_err(), Error::Corrupt { .. }));
    }
}
