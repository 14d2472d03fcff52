//! The layout of records in sled, and the running total that proves a checkpoint complete.

use std::borrow::Cow;
use std::fmt;

use bytes::Bytes;
use crc32fast::Hasher;

use super::cipher::{RecordDecryptor, RecordEncryptor};
use super::ranges::{RangeReader, RangeTable};
use super::tree::{SledError, guarded};
use crate::{Error, KeyValue};

const MARKER: u8 = 0;
const RECORD: u8 = 1;
const PART: u8 = 2;
/// Layout version of the marker and the records. Other versions are not read: the checkpoint is rebuilt instead.
const FORMAT: u32 = 1;
const ENCRYPTED_FORMAT: u32 = 2;
/// Values are split into parts of this size. A sled leaf holds up to 17 of them, and a leaf over 128 KiB gets its own
/// file.
const PART_BYTES: usize = 4 << 10;
const RECORD_HEADER: usize = 8;

/// The totals of a checkpoint: the record count, and a sum of checksums that any missing, stale or foreign record
/// changes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Total {
    pub(super) count: u64,
    sum: u64,
    pub(super) bytes: u64,
}

impl Total {
    pub(super) fn add(&mut self, stamp: RecordChecksum) {
        self.count = self.count.wrapping_add(1);
        self.sum = self.sum.wrapping_add(stamp.mixed());
        self.bytes = self.bytes.wrapping_add(stamp.bytes());
    }

    pub(super) fn remove(&mut self, stamp: RecordChecksum) {
        self.count = self.count.wrapping_sub(1);
        self.sum = self.sum.wrapping_sub(stamp.mixed());
        self.bytes = self.bytes.wrapping_sub(stamp.bytes());
    }
}

impl fmt::Display for Total {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} records of {} bytes (sum {:016x})", self.count, self.bytes, self.sum)
    }
}

/// A record's contribution to the total.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RecordChecksum {
    crc: u32,
    key: u32,
    value: u32,
}

impl RecordChecksum {
    pub(super) fn of(key: &[u8], value: &[u8]) -> RecordChecksum {
        let mut crc = Hasher::new();
        crc.update(&(key.len() as u32).to_le_bytes());
        crc.update(key);
        crc.update(value);
        RecordChecksum { crc: crc.finalize(), key: key.len() as u32, value: value.len() as u32 }
    }

    /// Parses the checksum and length in front of a stored record's value.
    pub(super) fn stored(key: &[u8], head: &[u8]) -> Option<RecordChecksum> {
        Some(RecordChecksum { crc: u32_at(head, 0)?, key: key.len() as u32, value: u32_at(head, 4)? })
    }

    /// How many parts follow the first one.
    pub(super) fn parts(&self) -> u32 {
        (self.value as usize).div_ceil(PART_BYTES).saturating_sub(1) as u32
    }

    fn bytes(&self) -> u64 {
        u64::from(self.key) + u64::from(self.value)
    }

    /// Mixes the checksum over 64 bits, so that different sets of records have different sums.
    fn mixed(&self) -> u64 {
        let mut mixed = (u64::from(self.value) << 32 | u64::from(self.crc)).wrapping_add(0x9e37_79b9_7f4a_7c15);
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }
}

pub(super) fn marker_key() -> [u8; 1] {
    [MARKER]
}

pub(super) fn record_key(key: &[u8]) -> Vec<u8> {
    let mut stored = Vec::with_capacity(1 + key.len());
    stored.push(RECORD);
    stored.extend_from_slice(key);
    stored
}

pub(super) fn part_key(key: &[u8], part: u32) -> Vec<u8> {
    let mut stored = Vec::with_capacity(9 + key.len());
    stored.push(PART);
    stored.extend_from_slice(&(key.len() as u32).to_be_bytes());
    stored.extend_from_slice(key);
    stored.extend_from_slice(&part.to_be_bytes());
    stored
}

/// Splits a value into the head, which is stored under the record's key, and the remaining parts.
pub(super) fn split<'a>(stamp: &RecordChecksum, value: &'a [u8]) -> (Vec<u8>, impl Iterator<Item = &'a [u8]>) {
    let (first, rest) = value.split_at_checked(PART_BYTES).unwrap_or((value, &[]));
    let mut head = Vec::with_capacity(RECORD_HEADER + first.len());
    head.extend_from_slice(&stamp.crc.to_le_bytes());
    head.extend_from_slice(&stamp.value.to_le_bytes());
    head.extend_from_slice(first);
    (head, rest.chunks(PART_BYTES))
}

pub(super) fn encode_marker(
    total: &Total,
    marker: &[u8],
    encryptor: Option<&mut RecordEncryptor>,
) -> Result<Vec<u8>, Error> {
    let mut head = if encryptor.is_some() { ENCRYPTED_FORMAT } else { FORMAT }.to_le_bytes().to_vec();
    head.extend_from_slice(&total.count.to_le_bytes());
    head.extend_from_slice(&total.sum.to_le_bytes());
    head.extend_from_slice(&total.bytes.to_le_bytes());
    let mut bytes = head.clone();
    match encryptor {
        Some(encryptor) => encryptor.seal(&head, &[marker], &mut bytes)?,
        None => bytes.extend_from_slice(marker),
    }
    Ok(crc32fast::hash(&bytes).to_le_bytes().into_iter().chain(bytes).collect())
}

/// The total and the caller's marker, or the reason why they are unreadable.
pub(super) fn decode_marker(
    bytes: &[u8],
    decryptor: Option<&mut RecordDecryptor>,
) -> Result<(Total, Bytes), &'static str> {
    let checked = || {
        let total = Total { count: u64_at(bytes, 8)?, sum: u64_at(bytes, 16)?, bytes: u64_at(bytes, 24)? };
        let parts = (u32_at(bytes, 4)?, total, bytes.get(4..32)?, bytes.get(32..)?);
        (u32_at(bytes, 0)? == crc32fast::hash(bytes.get(4..)?)).then_some(parts)
    };
    let (format, total, head, stored) = checked().ok_or("its marker does not match its checksum")?;
    let marker = match (format, decryptor) {
        (FORMAT, None) => stored,
        (ENCRYPTED_FORMAT, Some(decryptor)) => decryptor.open(head, stored).ok_or("its marker fails authentication")?,
        _ => return Err("it has another format"),
    };
    Ok((total, Bytes::copy_from_slice(marker)))
}

/// An iterator over a checkpoint's records, each verified as it is read. It ends early at a damaged record.
/// Completeness is only checked at the end.
pub struct Records {
    scan: VerifiedScan,
    /// `None` in a plain checkpoint.
    ranges: Option<RangeReader>,
    /// How many of the stored records describe ranges.
    pub(super) stored_ranges: u64,
}

impl Records {
    pub(super) fn new(mut scan: VerifiedScan, decryptor: Option<RecordDecryptor>) -> Records {
        let ranges = decryptor.map(|decryptor| RangeReader::new(&mut scan, decryptor));
        Records { stored_ranges: scan.total.count, scan, ranges }
    }

    /// Reads the remaining records. Returns their total and their ranges, or the reason why a record is unreadable.
    pub(super) fn finish(mut self) -> Result<(Total, RangeTable), SledError> {
        self.by_ref().for_each(drop);
        Ok((self.scan.finish()?, self.ranges.map(|ranges| ranges.table).unwrap_or_default()))
    }
}

impl Iterator for Records {
    type Item = KeyValue;

    fn next(&mut self) -> Option<KeyValue> {
        match &mut self.ranges {
            Some(ranges) => ranges.next(&mut self.scan),
            None => self.scan.next_with(|key, value| Some((key.to_vec(), value.into_owned()))),
        }
    }
}

impl fmt::Debug for Records {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Records").field("total", &self.scan.total).finish_non_exhaustive()
    }
}

/// Reads stored records, verifies their checksums, and totals them. After a failure it reads nothing more.
pub(super) struct VerifiedScan {
    db: sled::Db,
    iter: sled::Iter,
    total: Total,
    failed: Option<SledError>,
}

impl VerifiedScan {
    /// Starts a scan of all records.
    pub(super) fn new(db: &sled::Db) -> VerifiedScan {
        VerifiedScan { db: db.clone(), iter: db.scan_prefix([RECORD]), total: Total::default(), failed: None }
    }

    /// Continues with only the records whose keys have this prefix.
    pub(super) fn seek(&mut self, prefix: &[u8]) {
        self.iter = self.db.scan_prefix(record_key(prefix));
    }

    /// The next record, as `decode` returns it. `decode` returns `None` for a record that is not authentic.
    pub(super) fn next_with<T>(&mut self, decode: impl FnOnce(&[u8], Cow<'_, [u8]>) -> Option<T>) -> Option<T> {
        if self.failed.is_some() {
            return None;
        }
        self.step(decode).map_err(|why| self.failed = Some(why)).ok().flatten()
    }

    /// The total of the records read, or the reason why a record is unreadable.
    pub(super) fn finish(self) -> Result<Total, SledError> {
        self.failed.map_or(Ok(self.total), Err)
    }

    fn step<T>(&mut self, decode: impl FnOnce(&[u8], Cow<'_, [u8]>) -> Option<T>) -> Result<Option<T>, SledError> {
        let Some((stored, head)) = guarded(|| self.iter.next().transpose())? else {
            return Ok(None);
        };
        let key = stored.get(1..).unwrap_or_default();
        let stamp =
            RecordChecksum::stored(key, &head).ok_or(SledError::BadRecord("a record is too short for its header"))?;
        let mut value = Cow::Borrowed(head.get(RECORD_HEADER..).unwrap_or_default());
        for part in 1..=stamp.parts() {
            let stored = guarded(|| self.db.get(part_key(key, part)))?;
            value.to_mut().extend_from_slice(&stored.ok_or(SledError::BadRecord("a part of a value is missing"))?);
        }
        if RecordChecksum::of(key, &value) != stamp {
            return Err(SledError::BadRecord("a record does not match its checksum"));
        }
        self.total.add(stamp);
        Ok(Some(decode(key, value).ok_or(SledError::BadRecord("a record fails authentication"))?))
    }
}

fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?))
}

fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    Some(u64::from_le_bytes(*bytes.get(at..)?.first_chunk()?))
}
