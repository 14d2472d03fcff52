//! Keeps an encrypted checkpoint in key order, although its stored keys are hashes.
//!
//! The caller builds its state much faster from ordered records, and sled writes them much faster. So the keys are
//! divided into *ranges* of a few hundred records, and a record's stored key begins with the number of its range:
//!
//! ```text
//! 0 | range u32            the first key of a range, encrypted. Range 0 starts at the empty key, and is not stored.
//! 1 | range u32 | digest   a record, encrypted with its key
//! ```
//!
//! A load reads the ranges in the order of their first keys, and sorts each. A commit divides a range that has grown,
//! and moves its upper records in the same batch.

use std::collections::{BTreeMap, btree_map};
use std::ops::Bound;

use super::RecordChanges;
use super::cipher::{RecordDecryptor, RecordEncryptor};
use super::records::VerifiedScan;
use super::tree::SledTree;
use crate::encryption::DataKey;
use crate::{Error, KeyValue};

const FIRST_KEY: u8 = 0;
const RECORD: u8 = 1;
/// A range is divided into parts of about this weight or less. Sorting one takes little time and memory.
const PART_WEIGHT: usize = 128 << 10;
/// A range is read, and divided if necessary, once it may weigh more than this. The gap to [`PART_WEIGHT`] bounds that
/// work by the weight that was written since the last time.
const WEIGHT_MAX: usize = 2 * PART_WEIGHT;
/// The weight of a record in addition to its bytes.
const RECORD_WEIGHT: usize = 128;

type RangeChange<'a> = (&'a [u8], Option<&'a [u8]>);

#[derive(Debug, Clone, Copy, Default)]
struct KeyRange {
    number: u32,
    /// At least the weight of its records. Every change adds to it, because a commit does not know what it replaces.
    weight: usize,
}

/// The ranges of a checkpoint.
pub(super) struct RangeTable {
    /// By first key. There is always one for the empty key.
    ranges: BTreeMap<Vec<u8>, KeyRange>,
    /// Stored ranges that a load found empty. The next commit removes them.
    empty: Vec<u32>,
    highest: u32,
}

impl Default for RangeTable {
    fn default() -> RangeTable {
        RangeTable { ranges: BTreeMap::from([(Vec::new(), KeyRange::default())]), empty: Vec::new(), highest: 0 }
    }
}

/// Turns changes to records into changes to stored records.
pub(super) struct RangeWriter {
    pub(super) encryptor: RecordEncryptor,
    decryptor: RecordDecryptor,
    pub(super) table: RangeTable,
}

impl RangeWriter {
    pub(super) fn new(key: &DataKey) -> Result<RangeWriter, Error> {
        let encryptor = RecordEncryptor::new(key)?;
        Ok(RangeWriter { decryptor: encryptor.decryptor(), encryptor, table: RangeTable::default() })
    }

    /// The number of stored records that describe ranges.
    pub(super) fn stored_ranges(&self) -> u64 {
        (self.table.ranges.len() + self.table.empty.len() - 1) as u64
    }

    /// The table is valid only if all of the result is then written to `tree`.
    pub(super) fn encrypt(&mut self, tree: &SledTree, mut changes: RecordChanges) -> Result<RecordChanges, Error> {
        let mut out = RecordChanges::default();
        for number in self.table.empty.drain(..) {
            out.push(&prefix(FIRST_KEY, number), None);
        }
        let mut changes = changes.sorted().peekable();
        while let Some((key, _)) = changes.peek().copied() {
            let ranges = &mut self.table.ranges;
            let end = ranges.range::<[u8], _>((Bound::Excluded(key), Bound::Unbounded)).next().map(|(end, _)| end);
            let is_inside = |(key, _): &RangeChange<'_>| end.is_none_or(|end| *key < end.as_slice());
            let inside: Vec<RangeChange<'_>> = std::iter::from_fn(|| changes.next_if(is_inside)).collect();
            let found = ranges.range_mut::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back();
            let (first, range) = found.ok_or_else(|| Error::refused("a checkpoint without its first range"))?;
            range.weight += inside.iter().map(|(key, value)| weight(key, value.unwrap_or_default())).sum::<usize>();
            let number = range.number;
            if range.weight > WEIGHT_MAX {
                let first = first.clone();
                self.divide(tree, first, number, &inside, &mut out)?;
            } else {
                inside.into_iter().try_for_each(|(key, value)| self.put(&mut out, number, key, value))?;
            }
        }
        Ok(out)
    }

    /// Applies the changes of one range, and divides it into parts of equal weight. A range that is empty afterwards is
    /// removed.
    fn divide(
        &mut self,
        tree: &SledTree,
        first: Vec<u8>,
        number: u32,
        changes: &[RangeChange<'_>],
        out: &mut RecordChanges,
    ) -> Result<(), Error> {
        let mut scan = tree.scan();
        let stored = read(&mut scan, &mut self.decryptor, number);
        scan.finish().map_err(|fault| tree.error("read", fault))?;
        // Each value, and whether it is already stored.
        let mut records: BTreeMap<&[u8], (&[u8], bool)> =
            stored.iter().map(|(key, value)| (key.as_slice(), (value.as_slice(), true))).collect();
        for &(key, value) in changes {
            let before = match value {
                Some(value) => records.insert(key, (value, false)),
                None => records.remove(key),
            };
            if before.is_some() {
                self.put(out, number, key, None)?;
            }
        }
        if records.is_empty() && number != 0 {
            self.table.ranges.remove(&first);
            out.push(&prefix(FIRST_KEY, number), None);
            return Ok(());
        }
        let whole: usize = records.iter().map(|(key, (value, _))| weight(key, value)).sum();
        let share = whole.div_ceil(whole.div_ceil(PART_WEIGHT).max(1));
        let (mut first, mut part) = (first, KeyRange { number, weight: 0 });
        for (key, (value, is_stored)) in records {
            if part.weight >= share {
                self.table.ranges.insert(std::mem::replace(&mut first, key.to_vec()), part);
                part = self.begin_range(key, out)?;
            }
            part.weight += weight(key, value);
            let is_moved = is_stored && part.number != number;
            if is_moved {
                self.put(out, number, key, None)?;
            }
            if is_moved || !is_stored {
                self.put(out, part.number, key, Some(value))?;
            }
        }
        self.table.ranges.insert(first, part);
        Ok(())
    }

    fn begin_range(&mut self, first: &[u8], out: &mut RecordChanges) -> Result<KeyRange, Error> {
        // After an error the checkpoint is replaced, which starts the numbers again.
        let number = self.table.highest.checked_add(1).ok_or_else(|| Error::refused("a range without a number"))?;
        self.table.highest = number;
        self.encryptor.push(out, &prefix(FIRST_KEY, number), first, &[])?;
        Ok(KeyRange { number, weight: 0 })
    }

    fn put(&mut self, out: &mut RecordChanges, range: u32, key: &[u8], value: Option<&[u8]>) -> Result<(), Error> {
        let stored_key = [prefix(RECORD, range).as_slice(), &self.encryptor.digest(key)].concat();
        match value {
            Some(value) => self.encryptor.push(out, &stored_key, key, value)?,
            None => out.push(&stored_key, None),
        }
        Ok(())
    }
}

/// Reads the records of an encrypted checkpoint by ascending key.
pub(super) struct RangeReader {
    decryptor: RecordDecryptor,
    unread: btree_map::IntoIter<Vec<u8>, u32>,
    records: std::vec::IntoIter<KeyValue>,
    /// The ranges that have been read.
    pub(super) table: RangeTable,
}

impl RangeReader {
    pub(super) fn new(scan: &mut VerifiedScan, mut decryptor: RecordDecryptor) -> RangeReader {
        scan.seek(&[FIRST_KEY]);
        let mut decode = |stored_key: &[u8], stored: &[u8]| {
            Some((decryptor.record(stored_key, stored)?.0, u32::from_be_bytes(*stored_key.last_chunk()?)))
        };
        let mut unread = BTreeMap::from([(Vec::new(), 0)]);
        unread.extend(std::iter::from_fn(|| scan.next_with(|stored_key, stored| decode(stored_key, &stored))));
        let records = Vec::new().into_iter();
        RangeReader { decryptor, unread: unread.into_iter(), records, table: RangeTable::default() }
    }

    pub(super) fn next(&mut self, scan: &mut VerifiedScan) -> Option<KeyValue> {
        while self.records.len() == 0 {
            let (first, number) = self.unread.next()?;
            let records = read(scan, &mut self.decryptor, number);
            self.table.highest = self.table.highest.max(number);
            if records.is_empty() && number != 0 {
                self.table.empty.push(number);
            } else {
                let weight = records.iter().map(|(key, value)| weight(key, value)).sum();
                self.table.ranges.insert(first, KeyRange { number, weight });
            }
            self.records = records.into_iter();
        }
        self.records.next()
    }
}

/// The records of a range, by ascending key. `scan` notes any failure.
fn read(scan: &mut VerifiedScan, decryptor: &mut RecordDecryptor, number: u32) -> Vec<KeyValue> {
    scan.seek(&prefix(RECORD, number));
    let mut records: Vec<KeyValue> =
        std::iter::from_fn(|| scan.next_with(|stored_key, stored| decryptor.record(stored_key, &stored))).collect();
    records.sort_unstable_by(|one, other| one.0.cmp(&other.0));
    records
}

fn prefix(kind: u8, range: u32) -> [u8; 5] {
    let [a, b, c, d] = range.to_be_bytes();
    [kind, a, b, c, d]
}

fn weight(key: &[u8], value: &[u8]) -> usize {
    RECORD_WEIGHT + key.len() + value.len()
}
