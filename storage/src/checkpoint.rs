//! The checkpoint: the applied state as key-value records in sled, written incrementally, so that a restart need not
//! replay the log.
//!
//! **It guarantees integrity, not durability.** sled 0.34 loses data on power cuts (its `flush` is not an `fdatasync`,
//! and it rewrites its segments in place), panics on damaged files, and has no integrity check. So each commit is one
//! atomic batch with a marker that counts the records and sums their checksums. The batch is flushed, and this module
//! syncs the files. [`Checkpoint::load`] verifies the data against that marker with a full scan. A checkpoint that is
//! missing, damaged, incomplete or makes sled panic is deleted, and the caller rebuilds it from a snapshot and the log.
//! A power cut at a bad moment may destroy even a previously committed checkpoint, so data that only the checkpoint
//! holds is not safe. Purge the log no further than the newest snapshot file.
//!
//! The keys in sled: `0` is the marker, `1 key` is a record with its checksum and the first part of its value, and `2
//! length key part` holds the other parts. Values are split because sled stores large ones in separate files.
//!
//! In an encrypted directory, the records and the marker are encrypted first (`checkpoint/ranges.rs`). The keys in sled,
//! the checksums and the totals then describe the encrypted records.
//!
//! **Not here**: what keys and values mean, when to commit, snapshots. Calls block, so keep them off the threads that
//! serve requests.

use std::fmt;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use crate::encryption::DataKey;
use crate::{Error, KeyValue};
use ranges::{RangeTable, RangeWriter};
use records::{Records, Total, encode_marker};
use tree::{SledTree, Writes, add};

mod changes;
mod cipher;
mod ranges;
mod records;
mod tree;

pub use changes::RecordChanges;

/// Bytes of records that [`Checkpoint::replace`] encrypts at a time.
const ENCRYPTED_PART_BYTES: usize = 4 << 20;

/// A checkpoint being loaded. It is only known to be complete once all its records have been read.
#[derive(Debug)]
pub struct Loading {
    /// The marker that the caller committed with the records.
    pub marker: Bytes,
    /// The expected number of records.
    pub count: u64,
    /// The records, by ascending key.
    pub records: Records,
}

/// The checkpoint in its directory.
pub struct Checkpoint {
    dir: PathBuf,
    /// `None` if there is no checkpoint to build on.
    tree: Option<SledTree>,
    /// The totals of the tree's records; `None` until it has been loaded or replaced.
    total: Option<Total>,
    discarded: Option<String>,
    /// `None` in a plain directory.
    ranges: Option<RangeWriter>,
}

/// The size of a checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CheckpointSize {
    /// Records.
    pub records: u64,
    /// Bytes of their keys and values, as stored.
    pub live_bytes: u64,
    /// Bytes of sled's files.
    pub disk_bytes: u64,
}

impl Checkpoint {
    /// Opens the existing checkpoint, if any. One that sled cannot open is deleted; [`Checkpoint::discarded`] says why.
    pub fn open(dir: &Path) -> Result<Checkpoint, Error> {
        Checkpoint::open_with(dir, None)
    }

    /// Like `open`. With a key, the checkpoint is encrypted. One that was written with another key, or in the other
    /// form, counts as damaged, so take the key from [`DataDir::key`](crate::DataDir::key).
    pub fn open_with(dir: &Path, key: Option<&DataKey>) -> Result<Checkpoint, Error> {
        let ranges = key.map(RangeWriter::new).transpose()?;
        let mut checkpoint = Checkpoint { dir: dir.to_owned(), tree: None, total: None, discarded: None, ranges };
        if tree::exists(dir) {
            match SledTree::open(dir)? {
                Ok(tree) => checkpoint.tree = Some(tree),
                Err(why) => checkpoint.discard(why.to_string())?,
            }
        }
        Ok(checkpoint)
    }

    /// Passes the checkpoint to `read`, verifying it in the same single scan. The result of `read` is returned only if
    /// the checkpoint was complete and intact. `None` means that there is no checkpoint, or that it failed verification
    /// and was deleted ([`Checkpoint::discarded`] says why). In that case rebuild the state and [`Checkpoint::replace`]
    /// it.
    pub fn load<T>(&mut self, read: impl FnOnce(&mut Loading) -> T) -> Result<Option<T>, Error> {
        let Some(tree) = &self.tree else {
            return Ok(None);
        };
        let mut decryptor = self.ranges.as_ref().map(|ranges| ranges.encryptor.decryptor());
        let why = match tree.marker(decryptor.as_mut()) {
            Ok(Some((total, marker))) => {
                let records = Records::new(tree.scan(), decryptor);
                let mut loading = Loading { marker, count: total.count.saturating_sub(records.stored_ranges), records };
                let read = read(&mut loading);
                match loading.records.finish() {
                    Ok((found, table)) if found == total => {
                        if let Some(ranges) = &mut self.ranges {
                            ranges.table = table;
                        }
                        self.total = Some(total);
                        return Ok(Some(read));
                    }
                    Ok((found, _)) => format!("it should hold {total}, but holds {found}"),
                    Err(why) => why.to_string(),
                }
            }
            Ok(None) => "it was never finished".to_owned(),
            Err(why) => why,
        };
        self.discard(why)?;
        Ok(None)
    }

    /// Why the previous checkpoint was deleted, for the operator's log.
    pub fn discarded(&self) -> Option<&str> {
        self.discarded.as_deref()
    }

    /// Applies changes to the records (`None` removes one) and sets the marker, on top of a loaded or replaced
    /// checkpoint. The last change to a key wins. On return, sled has written the commit and its files are synced.
    ///
    /// A commit of up to 500 changes, or of up to 1/32 of the records, is one atomic batch if it fits in 20,000 writes
    /// and 16 MiB. A crash during it leaves the previous checkpoint. A larger commit is written in slices, and a crash
    /// during it loses the checkpoint. After an error the checkpoint is gone, but nothing else is lost: continue
    /// without it, and replace it.
    pub fn commit(&mut self, changes: impl Into<RecordChanges>, marker: Bytes) -> Result<(), Error> {
        self.write(changes.into(), Some(&marker))
    }

    /// Writes a part of a commit that is too large to hold in memory. A crash before [`Checkpoint::commit`] has written
    /// the rest loses the checkpoint.
    pub fn commit_part(&mut self, changes: impl Into<RecordChanges>) -> Result<(), Error> {
        self.write(changes.into(), None)
    }

    fn write(&mut self, changes: RecordChanges, marker: Option<&[u8]>) -> Result<(), Error> {
        let (Some(tree), Some(total)) = (&self.tree, self.total) else {
            return Err(Error::refused("there is no complete checkpoint to change: replace it first"));
        };
        let written = write(tree, self.ranges.as_mut(), total, changes, marker);
        match written {
            Ok(total) => {
                self.total = Some(total);
                Ok(())
            }
            Err(error) => self.give_up(error),
        }
    }

    /// Replaces the whole checkpoint. Each key must occur once. Until this returns, there is no checkpoint.
    pub fn replace(&mut self, records: impl IntoIterator<Item = KeyValue>, marker: Bytes) -> Result<(), Error> {
        self.clear()?;
        let tree = SledTree::open(&self.dir)?.map_err(|fault| fault.in_dir(&self.dir, "open the new checkpoint in"))?;
        let written = match &mut self.ranges {
            Some(ranges) => fill_encrypted(&tree, ranges, records, &marker),
            None => fill(&tree, records, &marker),
        };
        self.tree = Some(tree);
        match written {
            Ok(total) => {
                self.total = Some(total);
                Ok(())
            }
            Err(error) => self.give_up(error),
        }
    }

    /// The checkpoint's size; `None` without a complete checkpoint.
    pub fn size(&self) -> Option<CheckpointSize> {
        let (tree, total) = (self.tree.as_ref()?, self.total?);
        let records = total.count.saturating_sub(self.ranges.as_ref().map_or(0, RangeWriter::stored_ranges));
        Some(CheckpointSize { records, live_bytes: total.bytes, disk_bytes: tree.disk_bytes() })
    }

    fn give_up(&mut self, error: Error) -> Result<(), Error> {
        // Report the first error, which is the cause. Deletion is retried when the directory is next opened.
        drop(self.discard(error.to_string()));
        Err(error)
    }

    fn discard(&mut self, why: String) -> Result<(), Error> {
        self.discarded = Some(why);
        self.clear()
    }

    /// Closes sled and deletes its files. There is no checkpoint until the next [`Checkpoint::replace`].
    pub fn clear(&mut self) -> Result<(), Error> {
        self.total = None;
        if let Some(tree) = self.tree.take() {
            tree.close();
        }
        tree::delete(&self.dir)
    }
}

/// Writes changes, and the marker if there is one. Returns the new total.
fn write(
    tree: &SledTree,
    mut ranges: Option<&mut RangeWriter>,
    mut total: Total,
    mut changes: RecordChanges,
    marker: Option<&[u8]>,
) -> Result<Total, Error> {
    if let Some(ranges) = &mut ranges {
        changes = ranges.encrypt(tree, changes)?;
    }
    // The lookups then follow the order of sled's pages.
    let changes = changes.sorted();
    let mut writes = Writes::default();
    // A commit that cannot be atomic uses small batches, which take less memory.
    let mut is_sliced = marker.is_none() || Writes::cannot_hold(changes.len(), total.count);
    for (key, value) in changes {
        if writes.full() || is_sliced && writes.enough() {
            is_sliced = true;
            tree.begin(&mut writes);
            tree.apply(&mut writes)?;
        }
        tree.change(&mut writes, &mut total, key, value)?;
    }
    if let Some(marker) = marker {
        tree.finish(writes, encode_marker(&total, marker, ranges.map(|ranges| &mut ranges.encryptor))?)?;
    } else {
        tree.begin(&mut writes);
        tree.apply(&mut writes)?;
    }
    Ok(total)
}

/// Writes records and the marker into an empty tree.
fn fill(tree: &SledTree, records: impl IntoIterator<Item = KeyValue>, marker: &[u8]) -> Result<Total, Error> {
    let mut total = Total::default();
    let mut writes = Writes::default();
    for (key, value) in records {
        if writes.enough() {
            tree.apply(&mut writes)?;
        }
        add(&mut writes, &mut total, &key, &value)?;
    }
    tree.finish(writes, encode_marker(&total, marker, None)?)?;
    Ok(total)
}

/// Like [`fill`]. The records come in any order, so they are written as a commit in parts, which divides the ranges.
fn fill_encrypted(
    tree: &SledTree,
    ranges: &mut RangeWriter,
    records: impl IntoIterator<Item = KeyValue>,
    marker: &[u8],
) -> Result<Total, Error> {
    ranges.table = RangeTable::default();
    let (mut total, mut part) = (Total::default(), RecordChanges::default());
    for (key, value) in records {
        part.push(&key, Some(&value));
        if part.bytes() >= ENCRYPTED_PART_BYTES {
            total = write(tree, Some(ranges), total, std::mem::take(&mut part), None)?;
        }
    }
    total = write(tree, Some(ranges), total, part, None)?;
    write(tree, Some(ranges), total, RecordChanges::default(), Some(marker))
}

impl fmt::Debug for Checkpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Checkpoint").field("dir", &self.dir).field("total", &self.total).finish_non_exhaustive()
    }
}
