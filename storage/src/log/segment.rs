//! One file of the log: its name, its creation, and reading records back with checksum verification.

use std::hash::{BuildHasher, Hasher, RandomState};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use super::contents::Markers;
use super::format::{self, RECORD_HEADER, RecordHeader, RecordKind, SEGMENT_HEADER, SegmentHeader, Stamp, footprint};
use crate::Error;
use crate::encryption::{Cipher, DataKey, Nonces, Purpose, SEAL_OVERHEAD};
use crate::fs::{File, Fs};

const SUFFIX: &str = ".log";
/// Suffix of an unfinished segment, which holds nothing acknowledged.
pub(crate) const UNFINISHED: &str = ".new";

/// A segment that exists under its final name.
#[derive(Debug)]
pub(crate) struct Segment {
    pub(crate) number: u64,
    pub(crate) path: PathBuf,
    pub(crate) codec: SegmentCodec,
    pub(crate) file: Box<dyn File>,
}

/// What encodes and verifies the records of one segment.
#[derive(Debug)]
pub(crate) struct SegmentCodec {
    salt: u64,
    /// `None` in a plain segment.
    pub(crate) cipher: Option<Cipher>,
}

impl SegmentCodec {
    pub(crate) fn new(number: u64, salt: u64, key: Option<&DataKey>) -> Result<SegmentCodec, Error> {
        let of_segment = [number.to_le_bytes(), salt.to_le_bytes()];
        let cipher = key.map(|key| key.cipher(Purpose::LogSegment, of_segment.as_flattened())).transpose()?;
        Ok(SegmentCodec { salt, cipher })
    }

    pub(crate) fn stamp(&self, offset: u64, synced: u64) -> Stamp {
        Stamp { salt: self.salt, offset, synced }
    }

    /// Appends a record to `out`.
    pub(crate) fn encode(
        &self,
        out: &mut Vec<u8>,
        nonces: &mut Nonces,
        stamp: Stamp,
        kind: RecordKind,
        index: u64,
        body: &[u8],
    ) -> Result<(), Error> {
        match &self.cipher {
            Some(cipher) => format::encode_encrypted(out, (cipher, nonces), stamp, kind, index, body)?,
            None => format::encode(out, stamp, kind, index, body),
        }
        Ok(())
    }

    /// Bytes that a record with a body of this length takes in the segment.
    fn footprint(&self, body: u32) -> u64 {
        footprint(body as usize + if self.cipher.is_some() { SEAL_OVERHEAD } else { 0 })
    }
}

pub(crate) fn path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:016}{SUFFIX}"))
}

/// The number in a segment's file name; `None` for other files.
pub(crate) fn number(name: &str) -> Option<u64> {
    name.strip_suffix(SUFFIX)?.parse().ok()
}

impl Segment {
    /// Creates a segment. The state that must outlive earlier segments is written at its head and synced, and only then
    /// does the file get its final name. `reserve` is the number of bytes to preallocate.
    ///
    /// [`Error::Full`] means that nothing has changed, so writing to the previous segment may continue.
    pub(crate) fn begin(
        fs: &dyn Fs,
        dir: &Path,
        number: u64,
        held: Option<(u64, u64)>,
        markers: &Markers,
        reserve: Option<u64>,
        key: Option<&DataKey>,
    ) -> Result<(Segment, u64), Error> {
        // The salt is not a secret. It only keeps bytes from other files from passing for records of this one.
        let salt = RandomState::new().build_hasher().finish();
        let codec = SegmentCodec::new(number, salt, key)?;
        let (mut records, mut nonces) = (Vec::new(), Nonces::default());
        let mut put = |kind, index, body: &[u8]| {
            let stamp = codec.stamp(SEGMENT_HEADER + records.len() as u64, 0);
            codec.encode(&mut records, &mut nonces, stamp, kind, index, body)
        };
        match held {
            Some((first, last)) => put(RecordKind::Held, first, &last.to_le_bytes())?,
            None => put(RecordKind::Held, 0, &[])?,
        }
        if let Some((index, marker)) = &markers.purged {
            put(RecordKind::Purge, *index, marker)?;
        }
        if let Some(vote) = &markers.vote {
            put(RecordKind::Vote, 0, vote)?;
        }
        if let Some(committed) = &markers.committed {
            put(RecordKind::Committed, 0, committed)?;
        }
        let durable = SEGMENT_HEADER + records.len() as u64;
        let mut bytes = SegmentHeader { number, salt, durable, is_encrypted: key.is_some() }.encode();
        bytes.append(&mut records);

        let path = path(dir, number);
        let unfinished = path.with_extension(UNFINISHED.trim_start_matches('.'));
        let file = fs.create(&unfinished).map_err(|error| Error::io(&unfinished, "create", error))?;
        if let Some(reserve) = reserve
            && let Err(error) = file.reserve(0, reserve)
        {
            // Remove the unfinished file, which is of no use.
            drop(fs.remove(&unfinished));
            return Err(Error::io(&unfinished, "preallocate space for", error));
        }
        file.write_at(&bytes, 0).map_err(|error| Error::io(&unfinished, "write", error))?;
        file.sync().map_err(|error| Error::io(&unfinished, "sync", error))?;
        fs.rename(&unfinished, &path).map_err(|error| Error::io(&unfinished, "rename", error))?;
        // Never report this as `Full`: after the rename, nothing may be written to the previous segment.
        let sync = |error| Error::Io { file: dir.to_owned(), action: "sync", source: Arc::new(error) };
        fs.sync_dir(dir).map_err(sync)?;
        Ok((Segment { number, path, codec, file }, durable))
    }

    pub(crate) fn write(&self, bytes: &[u8], offset: u64) -> Result<(), Error> {
        self.file.write_at(bytes, offset).map_err(|error| Error::io(&self.path, "write", error))
    }

    /// Preallocates `bytes` bytes from `offset`.
    pub(crate) fn reserve(&self, offset: u64, bytes: u64) -> Result<(), Error> {
        self.file.reserve(offset, bytes).map_err(|error| Error::io(&self.path, "preallocate space for", error))
    }

    pub(crate) fn sync(&self) -> Result<(), Error> {
        self.file.sync().map_err(|error| Error::io(&self.path, "sync", error))
    }

    /// Checks that a restart would find this file.
    pub(crate) fn check_name(&self) -> Result<(), Error> {
        let is_named = self.file.is_at(&self.path).map_err(|error| Error::io(&self.path, "find", error))?;
        if is_named { Ok(()) } else { Err(Error::Lost { file: self.path.clone() }) }
    }

    /// Reads neighbouring entries with one read. `run` lists `(index, offset, body length)` in ascending order.
    pub(crate) fn read_run(&self, run: &[(u64, u64, u32)]) -> Result<Vec<(u64, Bytes)>, Error> {
        let (Some((_, start, _)), Some((_, last, len))) = (run.first(), run.last()) else {
            return Ok(Vec::new());
        };
        let end = last + self.codec.footprint(*len);
        let mut bytes = vec![0; (end - start) as usize];
        let read = self.file.read_at(&mut bytes, *start).map_err(|error| Error::io(&self.path, "read", error))?;
        bytes.truncate(read);
        let mut entries = Vec::with_capacity(run.len());
        for (index, offset, _) in run {
            let record = bytes.get((offset - start) as usize..).unwrap_or_default();
            let heading = RecordHeader::decode(record, self.codec.salt, *offset)
                .filter(|heading| heading.kind == Some(RecordKind::Entry) && heading.index == *index);
            let Some((heading, stored)) = heading.and_then(|heading| Some((heading, heading.body(record)?))) else {
                return Err(Error::corrupt(&self.path, *offset, format!("entry {index} does not match its checksum")));
            };
            let Some(cipher) = &self.codec.cipher else {
                entries.push((*index, Bytes::copy_from_slice(stored)));
                continue;
            };
            let mut body = Vec::new();
            if heading.decrypt(cipher, *offset, stored, &mut body).is_none() {
                return Err(Error::corrupt(&self.path, *offset, format!("entry {index} fails authentication")));
            }
            entries.push((*index, body.into()));
        }
        Ok(entries)
    }
}

/// Entries of one segment closer together than this are read at once.
const RUN_GAP: u64 = 4096;
const RUN_BYTES_MAX: u64 = 1 << 20;

/// Collects neighbouring entries for [`Segment::read_run`].
#[derive(Debug, Default)]
pub(crate) struct EntryRun {
    segment: Option<Arc<Segment>>,
    entries: Vec<(u64, u64, u32)>,
}

impl EntryRun {
    pub(crate) fn takes(&self, segment: &Arc<Segment>, offset: u64) -> bool {
        match (&self.segment, self.entries.first(), self.entries.last()) {
            (Some(own), Some((_, start, _)), Some((_, last, len))) => {
                let end = last + RECORD_HEADER + u64::from(*len);
                own.number == segment.number
                    && offset >= end
                    && offset - end < RUN_GAP
                    && offset - start < RUN_BYTES_MAX
            }
            _ => true,
        }
    }

    pub(crate) fn add(&mut self, segment: Arc<Segment>, index: u64, offset: u64, len: u32) {
        self.segment = Some(segment);
        self.entries.push((index, offset, len));
    }

    pub(crate) fn read(&mut self) -> Result<Vec<(u64, Bytes)>, Error> {
        let entries = std::mem::take(&mut self.entries);
        self.segment.take().map_or(Ok(Vec::new()), |segment| segment.read_run(&entries))
    }
}
