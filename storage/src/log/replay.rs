//! Opens a log: reads every segment in order, truncates a torn tail, and reports any other invalid data as damage.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use super::INDEX_MAX;
use super::contents::{EntryLocation, LogContents};
use super::format::{self, HeaderFault, RecordHeader, RecordKind, SEGMENT_HEADER, SegmentHeader, footprint};
use super::segment::{self, Segment, SegmentCodec, UNFINISHED};
use crate::Error;
use crate::encryption::{DataKey, KeyProblem};
use crate::fs::Fs;

/// The log as found on disk, with everything in it durable.
#[derive(Debug)]
pub(crate) struct Replayed {
    pub(crate) contents: LogContents,
    /// The segments in order. New records go to the last one.
    pub(crate) segments: Vec<ReplayedSegment>,
    /// The length of the last segment.
    pub(crate) end: u64,
    /// Size of the torn tail that was truncated: the remains of an unacknowledged batch after a crash.
    pub(crate) torn_bytes: u64,
}

#[derive(Debug)]
pub(crate) struct ReplayedSegment {
    pub(crate) segment: Arc<Segment>,
    pub(crate) bytes: u64,
    /// The highest index of any entry in the segment. Once the log is purged to there, the segment can be removed.
    pub(crate) highest: Option<u64>,
}

pub(crate) fn replay(fs: &dyn Fs, dir: &Path, key: Option<&DataKey>) -> Result<Replayed, Error> {
    let names = fs.list(dir).map_err(|error| Error::io(dir, "list", error))?;
    let numbers = Vec::from_iter(names.iter().filter_map(|name| segment::number(name)).collect::<BTreeSet<_>>());
    let mut contents = LogContents::default();
    let mut segments = Vec::with_capacity(numbers.len());
    let (mut end, mut torn_bytes) = (0, 0);
    for (at, number) in numbers.iter().enumerate() {
        let path = segment::path(dir, *number);
        if at > 0 && numbers.get(at - 1).is_some_and(|before| before + 1 != *number) {
            return Err(Error::corrupt(&path, 0, "the segment before this one is missing"));
        }
        let file = fs.open(&path).map_err(|error| Error::io(&path, "open", error))?;
        let newest = at + 1 == numbers.len();
        if newest {
            // After a process crash, the last writes may exist only in the page cache, so sync them before treating
            // them as durable. After a failed sync, the page cache may hold data marked clean that never reached the
            // disk, so drop it too.
            file.sync().map_err(|error| Error::io(&path, "sync", error))?;
            file.forget().map_err(|error| Error::io(&path, "read", error))?;
        }
        let length = file.len().map_err(|error| Error::io(&path, "read", error))?;
        let mut bytes = vec![0; usize::try_from(length).map_err(|_| Error::corrupt(&path, 0, "invalid length"))?];
        let read = file.read_at(&mut bytes, 0).map_err(|error| Error::io(&path, "read", error))?;
        bytes.truncate(read);

        let header = SegmentHeader::decode(&bytes).map_err(|fault| match fault {
            HeaderFault::NotASegment => Error::corrupt(&path, 0, "not a log segment"),
            HeaderFault::Damaged => Error::corrupt(&path, 0, "the segment's header does not match its checksum"),
            HeaderFault::Newer(found) => Error::Newer { file: path.clone(), found, supported: format::FORMAT },
        })?;
        if header.number != *number {
            return Err(Error::corrupt(&path, 16, format!("the header says that this is segment {}", header.number)));
        }
        match (header.is_encrypted, key) {
            (true, None) => return Err(Error::key(&path, KeyProblem::NoDataKey)),
            (false, Some(_)) => return Err(Error::corrupt(&path, 0, "not an encrypted log segment")),
            _ => {}
        }
        let codec = SegmentCodec::new(*number, header.salt, key)?;
        let segment = Arc::new(Segment { number: *number, path, codec, file });
        let mut reading =
            SegmentReplay { segment: &segment, header, contents: &mut contents, oldest: at == 0, highest: None };
        end = reading.read(&bytes, newest)?;
        let highest = reading.highest;
        if end < bytes.len() as u64 {
            torn_bytes = bytes.len() as u64 - end;
            segment.file.truncate(end).map_err(|error| Error::io(&segment.path, "cut the torn tail of", error))?;
        }
        segments.push(ReplayedSegment { segment, bytes: end, highest });
    }
    if let (Some((first, last)), Some(oldest)) = (contents.missing(), segments.first()) {
        let what = format!("entries {first} to {last} should be in an earlier segment, which is missing");
        return Err(Error::corrupt(&oldest.segment.path, SEGMENT_HEADER, what));
    }
    // Only now, so that opening with the wrong key changes nothing.
    for path in names.iter().filter(|name| name.ends_with(UNFINISHED)).map(|name| dir.join(name)) {
        fs.remove(&path).map_err(|error| Error::io(&path, "remove", error))?;
    }
    if !segments.is_empty() {
        fs.sync_dir(dir).map_err(|error| Error::io(dir, "sync", error))?;
    }
    Ok(Replayed { contents, segments, end, torn_bytes })
}

struct SegmentReplay<'a> {
    segment: &'a Segment,
    header: SegmentHeader,
    contents: &'a mut LogContents,
    oldest: bool,
    highest: Option<u64>,
}

impl SegmentReplay<'_> {
    /// Applies the records of the segment, and returns where they end.
    fn read(&mut self, bytes: &[u8], newest: bool) -> Result<u64, Error> {
        let mut offset = SEGMENT_HEADER;
        let mut plain = Vec::new();
        while offset < bytes.len() as u64 {
            let record = bytes.get(offset as usize..).unwrap_or_default();
            let heading = RecordHeader::decode(record, self.header.salt, offset);
            let (Some(heading), Some(body)) = (heading, heading.and_then(|heading| heading.body(record))) else {
                let durable = offset < self.header.durable || format::was_durable(bytes, self.header.salt, offset);
                if newest && !durable {
                    return Ok(offset);
                }
                return Err(self.corrupt(offset, "the record does not match its checksum"));
            };
            let body = match &self.segment.codec.cipher {
                // `apply` rejects an unknown kind.
                Some(cipher) if heading.kind.is_some() => {
                    let what = "the record fails authentication: it was altered, or belongs to another data directory";
                    heading.decrypt(cipher, offset, body, &mut plain).ok_or_else(|| self.corrupt(offset, what))?;
                    plain.as_slice()
                }
                _ => body,
            };
            self.apply(offset, &heading, body)?;
            offset += footprint(heading.len as usize);
        }
        if offset < self.header.durable {
            return Err(self.corrupt(offset, "the segment is truncated"));
        }
        Ok(offset)
    }

    fn apply(&mut self, offset: u64, heading: &RecordHeader, body: &[u8]) -> Result<(), Error> {
        let index = heading.index;
        let Some(kind) = heading.kind else {
            return Err(self.corrupt(offset, "unknown record type"));
        };
        if index > INDEX_MAX {
            return Err(self.corrupt(offset, format!("invalid index: {index}")));
        }
        match kind {
            RecordKind::Entry => {
                if self.contents.next().is_some_and(|next| next != index) {
                    let next = self.contents.next().unwrap_or_default();
                    return Err(self.corrupt(offset, format!("found entry {index}, expected entry {next}")));
                }
                let place =
                    EntryLocation::Stored { segment: self.segment.number as u32, len: body.len() as u32, offset };
                self.contents.push(index, place, None);
                self.highest = self.highest.max(Some(index));
            }
            RecordKind::Vote => self.contents.markers.vote = Some(Bytes::copy_from_slice(body)),
            RecordKind::Committed => self.contents.markers.committed = Some(Bytes::copy_from_slice(body)),
            RecordKind::Truncate => self.contents.truncate_from(index),
            RecordKind::Purge => self.contents.purge_to(index, Bytes::copy_from_slice(body)),
            RecordKind::Held => self.held(offset, index, body)?,
            RecordKind::Mark => {}
        }
        Ok(())
    }

    /// Applies a `Held` record. In the oldest segment it gives the entries that were in removed segments. In each later
    /// one it must match what the earlier segments hold.
    fn held(&mut self, offset: u64, first: u64, body: &[u8]) -> Result<(), Error> {
        let held = format::u64_at(body, 0).map(|last| (first, last));
        if self.oldest {
            match held {
                Some((first, last)) if first > last || last > INDEX_MAX => {
                    return Err(self.corrupt(offset, format!("invalid range of entries: {first} to {last}")));
                }
                Some((first, last)) if self.contents.first().is_none() => self.contents.begin_unfound(first, last),
                Some(_) => {
                    return Err(self.corrupt(offset, "the segment's initial range of entries comes after its entries"));
                }
                None => {}
            }
            return Ok(());
        }
        let found = self.contents.first().zip(self.contents.last());
        if found == held {
            return Ok(());
        }
        let told =
            |range: Option<(u64, u64)>| range.map_or("none".to_owned(), |(first, last)| format!("{first} to {last}"));
        let what = format!("this segment began when the log held entries {}; found {}", told(held), told(found));
        Err(self.corrupt(offset, what))
    }

    fn corrupt(&self, offset: u64, what: impl Into<String>) -> Error {
        Error::corrupt(&self.segment.path, offset, what)
    }
}
