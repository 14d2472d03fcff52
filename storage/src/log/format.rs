//! The bytes of a segment, format 1. All numbers are little endian.
//!
//! ```text
//! segment = header (64 bytes), records
//! header  = magic "QUORLOG\n" | format u32 | 0 u32 | number u64 | salt u64 | durable u64 | 0 … | crc u32
//! record  = crc u32 | body_crc u32 | len u32 | kind u8, 0 0 0 | index u64 | synced u64 | body | zeros to a multiple of 8
//! ```
//!
//! A record's `crc` covers the rest of its 32-byte header, its own offset and the segment's salt. So neither stale
//! bytes nor a record copied elsewhere (into the body of another one, say) can pass for a record at this position.
//! `body_crc` covers body and padding.
//!
//! `synced` distinguishes a torn tail from damage. It is the length of the segment that was known to be on the disk
//! when this record was written. Bytes before the largest `synced` of any intact record were once durable, so a
//! checksum failure there is damage. Bytes after it may be the remains of an unacknowledged batch after a power cut.
//! `durable` does the same for the records at the head, which are synced before the segment gets its final name.
//!
//! An encrypted segment has the magic `QUORELG\n` and a key of its own. Each body, even an empty one, is stored as
//! `nonce | ciphertext | tag`. `len` and the checksums describe the stored bytes, so a torn tail is found without the key.
//! A crash cannot produce a record with valid checksums and an invalid tag, so such a record is always damage.
//!
//! The nonces are random, because offsets are used again after a torn tail. A key allows 2³² of them, and a segment of
//! 64 MiB holds at most 2²⁰ records.

use crc32fast::Hasher;

use crate::Error;
use crate::encryption::{Cipher, Nonces, SEAL_OVERHEAD};

const MAGIC: [u8; 8] = *b"QUORLOG\n";
const ENCRYPTED_MAGIC: [u8; 8] = *b"QUORELG\n";
/// The format that this release writes, and the newest that it reads.
pub(crate) const FORMAT: u32 = 1;
pub(crate) const SEGMENT_HEADER: u64 = 64;
pub(crate) const RECORD_HEADER: u64 = 32;
const ALIGNMENT: u64 = 8;
/// Maximum body size. A greater length indicates damage. The limit also lets a location store the length in 32 bits.
pub(crate) const BODY_BYTES_MAX: usize = 64 << 20;

/// The type of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RecordKind {
    /// An entry of the log, at `index`.
    Entry,
    /// The vote; replaces the one before.
    Vote,
    /// The committed marker; replaces the one before.
    Committed,
    /// Entries from `index` on are gone.
    Truncate,
    /// Entries up to and including `index` are gone; the body is the caller's marker.
    Purge,
    /// At the head of a segment: the entries that the log held when the segment was created, from `index` to the body's
    /// u64. An empty body means none.
    Held,
    /// Carries only a newer `synced`. Written when the log becomes idle or closes.
    Mark,
}

impl RecordKind {
    fn code(self) -> u8 {
        match self {
            RecordKind::Entry => 1,
            RecordKind::Vote => 2,
            RecordKind::Committed => 3,
            RecordKind::Truncate => 4,
            RecordKind::Purge => 5,
            RecordKind::Held => 6,
            RecordKind::Mark => 7,
        }
    }

    fn from_code(code: u8) -> Option<RecordKind> {
        [
            RecordKind::Entry,
            RecordKind::Vote,
            RecordKind::Committed,
            RecordKind::Truncate,
            RecordKind::Purge,
            RecordKind::Held,
            RecordKind::Mark,
        ]
        .into_iter()
        .find(|kind| kind.code() == code)
    }
}

/// The first bytes of a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SegmentHeader {
    pub(crate) number: u64,
    pub(crate) salt: u64,
    pub(crate) durable: u64,
    pub(crate) is_encrypted: bool,
}

/// Why a segment's header was not accepted.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum HeaderFault {
    NotASegment,
    Newer(u32),
    Damaged,
}

impl SegmentHeader {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(SEGMENT_HEADER as usize);
        bytes.extend_from_slice(if self.is_encrypted { &ENCRYPTED_MAGIC } else { &MAGIC });
        bytes.extend_from_slice(&FORMAT.to_le_bytes());
        bytes.extend_from_slice(&[0; 4]);
        bytes.extend_from_slice(&self.number.to_le_bytes());
        bytes.extend_from_slice(&self.salt.to_le_bytes());
        bytes.extend_from_slice(&self.durable.to_le_bytes());
        bytes.resize(SEGMENT_HEADER as usize - 4, 0);
        let crc = crc32fast::hash(&bytes);
        bytes.extend_from_slice(&crc.to_le_bytes());
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<SegmentHeader, HeaderFault> {
        let is_encrypted = bytes.starts_with(&ENCRYPTED_MAGIC);
        if !is_encrypted && !bytes.starts_with(&MAGIC) {
            return Err(HeaderFault::NotASegment);
        }
        let checked = bytes.get(..SEGMENT_HEADER as usize - 4).ok_or(HeaderFault::Damaged)?;
        if u32_at(bytes, SEGMENT_HEADER as usize - 4) != Some(crc32fast::hash(checked)) {
            return Err(HeaderFault::Damaged);
        }
        // Checked after the checksum, so that a damaged format number is not mistaken for a newer format.
        match u32_at(bytes, 8) {
            Some(FORMAT) => {}
            Some(newer) if newer > FORMAT => return Err(HeaderFault::Newer(newer)),
            _ => return Err(HeaderFault::Damaged),
        }
        match (u64_at(bytes, 16), u64_at(bytes, 24), u64_at(bytes, 32)) {
            (Some(number), Some(salt), Some(durable)) => Ok(SegmentHeader { number, salt, durable, is_encrypted }),
            _ => Err(HeaderFault::Damaged),
        }
    }
}

/// A record header with a valid checksum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RecordHeader {
    /// `None` for a kind written by a later release.
    pub(crate) kind: Option<RecordKind>,
    pub(crate) index: u64,
    pub(crate) len: u32,
    pub(crate) synced: u64,
    body_crc: u32,
}

impl RecordHeader {
    /// Parses the header of the record that starts with these bytes; `None` if it is invalid.
    pub(crate) fn decode(bytes: &[u8], salt: u64, offset: u64) -> Option<RecordHeader> {
        let header = bytes.get(..RECORD_HEADER as usize)?;
        if u32_at(header, 0)? != header_crc(header, salt, offset)? {
            return None;
        }
        let len = u32_at(header, 8)?;
        if len as usize > BODY_BYTES_MAX + SEAL_OVERHEAD {
            return None;
        }
        Some(RecordHeader {
            kind: header.get(12).copied().and_then(RecordKind::from_code),
            index: u64_at(header, 16)?,
            len,
            synced: u64_at(header, 24)?,
            body_crc: u32_at(header, 4)?,
        })
    }

    /// The body of the record that starts with these bytes; `None` if it is truncated or fails its checksum.
    pub(crate) fn body<'a>(&self, bytes: &'a [u8]) -> Option<&'a [u8]> {
        let padded = bytes.get(RECORD_HEADER as usize..footprint(self.len as usize) as usize)?;
        (crc32fast::hash(padded) == self.body_crc).then(|| padded.get(..self.len as usize)).flatten()
    }

    /// Decrypts the stored body of the record at `offset` into `plain`; `None` if it is not authentic.
    pub(crate) fn decrypt(&self, cipher: &Cipher, offset: u64, stored: &[u8], plain: &mut Vec<u8>) -> Option<()> {
        cipher.open(context(self.kind?, self.index, offset, self.synced).as_flattened(), stored, plain)
    }
}

/// Bytes that a record takes in the segment.
pub(crate) fn footprint(body: usize) -> u64 {
    RECORD_HEADER + (body as u64).next_multiple_of(ALIGNMENT)
}

/// The context in which a record is written: the segment's salt, the offset and the synced length.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Stamp {
    pub(crate) salt: u64,
    /// The record's position in its segment.
    pub(crate) offset: u64,
    pub(crate) synced: u64,
}

/// Appends an encoded record to `out`. The record is valid only at the offset in `stamp`.
pub(crate) fn encode(out: &mut Vec<u8>, stamp: Stamp, kind: RecordKind, index: u64, body: &[u8]) {
    let start = begin_record(out);
    out.extend_from_slice(body);
    end_record(out, start, stamp, kind, index);
}

/// Like [`encode`], for an encrypted segment.
pub(crate) fn encode_encrypted(
    out: &mut Vec<u8>,
    (cipher, nonces): (&Cipher, &mut Nonces),
    stamp: Stamp,
    kind: RecordKind,
    index: u64,
    body: &[u8],
) -> Result<(), Error> {
    let start = begin_record(out);
    let context = context(kind, index, stamp.offset, stamp.synced);
    cipher.seal(nonces, context.as_flattened(), &[body], out).inspect_err(|_| out.truncate(start))?;
    end_record(out, start, stamp, kind, index);
    Ok(())
}

/// What the tag authenticates besides the body.
fn context(kind: RecordKind, index: u64, offset: u64, synced: u64) -> [[u8; 8]; 4] {
    [u64::from(kind.code()).to_le_bytes(), index.to_le_bytes(), offset.to_le_bytes(), synced.to_le_bytes()]
}

/// Leaves room for a header, and returns where it starts.
fn begin_record(out: &mut Vec<u8>) -> usize {
    let start = out.len();
    out.extend_from_slice(&[0; RECORD_HEADER as usize]);
    start
}

/// Pads the body at the end of `out`, and fills in the header at `start`.
fn end_record(out: &mut Vec<u8>, start: usize, stamp: Stamp, kind: RecordKind, index: u64) {
    let len = out.len() - start - RECORD_HEADER as usize;
    out.resize(start + footprint(len) as usize, 0);
    let record = out.get_mut(start..).unwrap_or_default();
    let Some((header, padded)) = record.split_first_chunk_mut::<{ RECORD_HEADER as usize }>() else { return };
    header[4..8].copy_from_slice(&crc32fast::hash(padded).to_le_bytes());
    header[8..12].copy_from_slice(&(len as u32).to_le_bytes());
    header[12] = kind.code();
    header[16..24].copy_from_slice(&index.to_le_bytes());
    header[24..].copy_from_slice(&stamp.synced.to_le_bytes());
    let crc = header_crc(header, stamp.salt, stamp.offset).unwrap_or_default();
    header[..4].copy_from_slice(&crc.to_le_bytes());
}

/// Whether an intact later record proves that the bytes at offset `damaged` had been synced.
pub(crate) fn was_durable(bytes: &[u8], salt: u64, damaged: u64) -> bool {
    let mut offset = damaged;
    loop {
        offset += ALIGNMENT;
        let Some(rest) = bytes.get(offset as usize..).filter(|rest| rest.len() >= RECORD_HEADER as usize) else {
            return false;
        };
        if RecordHeader::decode(rest, salt, offset)
            .is_some_and(|found| found.synced > damaged && found.body(rest).is_some())
        {
            return true;
        }
    }
}

fn header_crc(header: &[u8], salt: u64, offset: u64) -> Option<u32> {
    let mut crc = Hasher::new();
    crc.update(&salt.to_le_bytes());
    crc.update(&offset.to_le_bytes());
    crc.update(header.get(4..)?);
    Some(crc.finalize())
}

pub(crate) fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?))
}

pub(crate) fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    Some(u64::from_le_bytes(*bytes.get(at..)?.first_chunk()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    const STAMP: Stamp = Stamp { salt: 7, offset: 640, synced: 320 };

    #[test]
    fn a_record_decodes_only_in_its_own_segment_and_at_its_offset() {
        for body in [b"".as_slice(), b"1", b"12345678", b"123456789"] {
            let mut bytes = Vec::new();
            encode(&mut bytes, STAMP, RecordKind::Entry, 42, body);
            assert_eq!(bytes.len() as u64, footprint(body.len()));
            let heading = RecordHeader::decode(&bytes, 7, 640).unwrap();
            assert_eq!((heading.kind, heading.index, heading.synced), (Some(RecordKind::Entry), 42, 320));
            assert_eq!(heading.body(&bytes), Some(body));
            assert_eq!(RecordHeader::decode(&bytes, 8, 640), None, "another segment");
            assert_eq!(RecordHeader::decode(&bytes, 7, 648), None, "another place");
        }
    }

    #[test]
    fn any_flipped_bit_is_noticed() {
        let mut bytes = Vec::new();
        encode(&mut bytes, STAMP, RecordKind::Entry, 42, b"body");
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            let body = RecordHeader::decode(&damaged, 7, 640).and_then(|heading| heading.body(&damaged));
            assert_eq!(body, None, "bit {bit}");
        }
    }

    #[test]
    fn only_a_later_record_written_after_a_sync_proves_damage() {
        let mut bytes = vec![0xff; 64];
        encode(&mut bytes, Stamp { salt: 7, offset: 64, synced: 16 }, RecordKind::Entry, 1, b"same batch");
        assert!(was_durable(&bytes, 7, 8));
        assert!(!was_durable(&bytes, 7, 16));
        assert!(!was_durable(&bytes, 9, 8));
    }
}
