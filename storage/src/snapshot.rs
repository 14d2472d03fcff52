//! Snapshot files: a whole state as (key, value) records, for new nodes, for backups and for rebuilding a checkpoint.
//!
//! A file is written (or received) under a temporary name, synced and renamed, and its directory is synced. A file with
//! its final name is therefore complete. Format 1, little endian:
//!
//! ```text
//! file    = header, blocks, trailer
//! header  = magic "QUORSNP\n" | format u32 | head length u32 | index u64 | head | crc u32 of all this
//! block   = length u32 (never 0) | records u32 | crc u32 (of the block's position, these lengths and the payload) | payload
//! record  = key length u32 | value length u32 | key | value
//! trailer = 0 u32 | records u64 | crc u32 of every byte before the trailer | crc u32 of the trailer before it
//! ```
//!
//! In an encrypted directory these bytes are stored in [encrypted chunks](crate::encryption), temporary files included.
//! Callers see format 1 in both cases, so nodes of both kinds exchange snapshots.
//!
//! Not here: when to take a snapshot, and what keys and values mean.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;

use crate::Error;
use crate::encryption::{CHUNK_BYTES, DataKey, Decryptor, Encryptor, snapshot_content_bytes};
use crate::fs::{File, Fs, Real};

mod reader;
mod writer;

pub use reader::Reader;
pub use writer::{Incoming, Writer};

const MAGIC: [u8; 8] = *b"QUORSNP\n";
/// The format that this release writes, and the newest that it reads.
pub const FORMAT: u32 = 1;
const SUFFIX: &str = ".snapshot";
const UNFINISHED: &str = ".partial";
/// A block is written once it holds this much.
const BLOCK_BYTES: usize = 128 << 10;
/// Maximum size of a key and value together, and of the head. A greater length indicates damage.
pub const RECORD_BYTES_MAX: usize = 64 << 20;
const BLOCK_HEADER: usize = 12;
const TRAILER: usize = 20;

/// The directory of snapshot files.
#[derive(Debug, Clone)]
pub struct Snapshots {
    fs: Arc<dyn Fs>,
    dir: PathBuf,
    /// A counter that makes the names of temporary files unique.
    unfinished: Arc<AtomicU64>,
    key: Option<DataKey>,
}

/// A complete snapshot file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stored {
    /// The log index whose state it holds.
    pub index: u64,
    /// The file's path.
    pub path: PathBuf,
    /// The size in format 1. An encrypted file is 0.03 % larger.
    pub bytes: u64,
}

impl Snapshots {
    /// Opens the directory, removes unfinished files left by an earlier process, and makes the others durable.
    pub fn open(dir: &Path) -> Result<Snapshots, Error> {
        Snapshots::open_on(Arc::new(Real), dir)
    }

    /// Like `open`, on the given file system.
    pub fn open_on(fs: Arc<dyn Fs>, dir: &Path) -> Result<Snapshots, Error> {
        fs.create_dir(dir).map_err(|error| Error::io(dir, "create", error))?;
        for name in fs.list(dir).map_err(|error| Error::io(dir, "list", error))? {
            if name.ends_with(UNFINISHED) {
                let path = dir.join(name);
                fs.remove(&path).map_err(|error| Error::io(&path, "remove", error))?;
            }
        }
        let snapshots = Snapshots { fs, dir: dir.to_owned(), unfinished: Arc::default(), key: None };
        // That process may have ended between a rename and its sync, and this one purges its log up to the file.
        if !snapshots.list()?.is_empty() {
            snapshots.fs.sync_dir(dir).map_err(|error| Error::io(dir, "sync", error))?;
        }
        Ok(snapshots)
    }

    /// With a key, encrypts new files and accepts only encrypted ones.
    #[must_use]
    pub fn with_key(self, key: Option<&DataKey>) -> Snapshots {
        Snapshots { key: key.cloned(), ..self }
    }

    /// Starts a snapshot of the state at this index. `head` is the caller's metadata, which can be read without the
    /// records.
    pub fn write(&self, index: u64, head: Bytes) -> Result<Writer, Error> {
        Writer::begin(self.aside()?, index, &head)
    }

    /// Starts receiving a snapshot file from another node.
    pub fn receive(&self) -> Result<Incoming, Error> {
        Ok(Incoming::begin(self.aside()?))
    }

    /// Opens a snapshot of this directory.
    pub fn read(&self, stored: &Stored) -> Result<Reader, Error> {
        Reader::from_file(&stored.path, self.file(stored)?)
    }

    /// Opens a snapshot file for reading its bytes in format 1.
    pub fn file(&self, stored: &Stored) -> Result<Box<dyn File>, Error> {
        contents(&stored.path, self.fs.open(&stored.path), self.key.as_ref())
    }

    /// The snapshots, oldest first. Their contents are verified only when they are read.
    pub fn list(&self) -> Result<Vec<Stored>, Error> {
        let mut found = Vec::new();
        for name in self.fs.list(&self.dir).map_err(|error| Error::io(&self.dir, "list", error))? {
            let Some(index) = name.strip_suffix(SUFFIX).and_then(|index| index.parse().ok()) else {
                continue;
            };
            let path = self.dir.join(&name);
            let length = self.fs.open(&path).and_then(|file| file.len());
            let bytes = length.map_err(|error| Error::io(&path, "open", error))?;
            let bytes = if self.key.is_some() { snapshot_content_bytes(bytes) } else { bytes };
            found.push(Stored { index, path, bytes });
        }
        found.sort_by_key(|stored| stored.index);
        Ok(found)
    }

    /// The snapshot with the highest index.
    pub fn latest(&self) -> Result<Option<Stored>, Error> {
        Ok(self.list()?.pop())
    }

    /// Removes the snapshots below this index; returns how many. Open readers of them still work.
    pub fn remove_older_than(&self, keep: u64) -> Result<usize, Error> {
        let mut removed = 0;
        for stored in self.list()?.iter().filter(|stored| stored.index < keep) {
            self.remove(stored)?;
            removed += 1;
        }
        Ok(removed)
    }

    /// Removes one snapshot, such as a damaged one.
    pub fn remove(&self, stored: &Stored) -> Result<(), Error> {
        self.fs.remove(&stored.path).map_err(|error| Error::io(&stored.path, "remove", error))?;
        self.fs.sync_dir(&self.dir).map_err(|error| Error::io(&self.dir, "sync", error))
    }

    fn aside(&self) -> Result<TemporaryFile, Error> {
        let number = self.unfinished.fetch_add(1, Ordering::Relaxed);
        let path = self.dir.join(format!("{number}{UNFINISHED}"));
        let encryptor = self.key.as_ref().map(Encryptor::for_snapshot).transpose()?;
        let file = self.fs.create(&path).map_err(|error| Error::io(&path, "create", error))?;
        Ok(TemporaryFile { snapshots: self.clone(), path, file, encryptor, end: 0, written: 0, finished: false })
    }
}

/// The bytes in format 1 of a file that was just opened.
fn contents(path: &Path, opened: io::Result<Box<dyn File>>, key: Option<&DataKey>) -> Result<Box<dyn File>, Error> {
    let file = opened.map_err(|error| Error::io(path, "open", error))?;
    match key {
        Some(key) => Ok(Box::new(Decryptor::of_snapshot(path, file, key)?)),
        None => Ok(file),
    }
}

/// A file that does not have its final name yet. It is removed if dropped unfinished.
#[derive(Debug)]
struct TemporaryFile {
    snapshots: Snapshots,
    path: PathBuf,
    file: Box<dyn File>,
    /// `None` in a plain directory, after the last chunk, and after a failed write, which has lost chunks.
    encryptor: Option<Encryptor>,
    /// Bytes of format 1 so far.
    end: u64,
    /// Bytes in the file.
    written: u64,
    finished: bool,
}

impl TemporaryFile {
    fn append(&mut self, bytes: &[u8]) -> Result<(), Error> {
        match (self.encryptor.take(), &self.snapshots.key) {
            (None, None) => self.write(bytes)?,
            (None, Some(_)) => return Err(Error::refused("adding to a snapshot file after a failed write")),
            (Some(mut encryptor), _) => {
                let mut chunks = Vec::with_capacity(bytes.len() + CHUNK_BYTES);
                encryptor.push(bytes, &mut chunks)?;
                self.write(&chunks)?;
                self.encryptor = Some(encryptor);
            }
        }
        self.end += bytes.len() as u64;
        Ok(())
    }

    /// Empties the file. It gets a new key, because the numbers of its chunks are used again.
    fn restart(&mut self) -> Result<(), Error> {
        self.file.truncate(0).map_err(|error| Error::io(&self.path, "cut", error))?;
        self.encryptor = self.snapshots.key.as_ref().map(Encryptor::for_snapshot).transpose()?;
        (self.end, self.written) = (0, 0);
        Ok(())
    }

    /// Completes the file, and opens it for verification.
    fn read(&mut self) -> Result<Reader, Error> {
        self.write_last_chunk()?;
        let Snapshots { fs, key, .. } = &self.snapshots;
        Reader::from_file(&self.path, contents(&self.path, fs.open(&self.path), key.as_ref())?)
    }

    /// Makes the contents durable, then the name.
    fn finish(mut self, index: u64) -> Result<Stored, Error> {
        self.write_last_chunk()?;
        let Snapshots { fs, dir, .. } = &self.snapshots;
        let path = dir.join(format!("{index:020}{SUFFIX}"));
        self.file.sync().map_err(|error| Error::io(&self.path, "sync", error))?;
        fs.rename(&self.path, &path).map_err(|error| Error::io(&self.path, "rename", error))?;
        self.finished = true;
        fs.sync_dir(dir).map_err(|error| Error::io(dir, "sync", error))?;
        Ok(Stored { index, path, bytes: self.end })
    }

    fn write_last_chunk(&mut self) -> Result<(), Error> {
        let Some(encryptor) = self.encryptor.take() else { return Ok(()) };
        let mut chunk = Vec::new();
        encryptor.finish(&mut chunk)?;
        self.write(&chunk)
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.file.write_at(bytes, self.written).map_err(|error| Error::io(&self.path, "write", error))?;
        self.written += bytes.len() as u64;
        Ok(())
    }
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        if !self.finished {
            // If this fails, the file is removed when the directory is next opened.
            drop(self.snapshots.fs.remove(&self.path));
        }
    }
}
