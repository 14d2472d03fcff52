//! Makes a pseudo-header in a client's trailers a stream error (RFC 9113, section 8.1).
//!
//! The parser discards such a field silently, and finding it here would need a second header compression table. However,
//! the parser does reject a pseudo-header that follows a regular field. So each block of trailers gets a regular field
//! in front: an empty `age`, which leaves the compression table unchanged and is never forwarded as a trailer.

use super::{HEADER_BYTES, HEADERS};
use std::ops::Range;

const CONTINUATION: u8 = 9;
const END_HEADERS: u8 = 4;
const PADDED: u8 = 8;
const PRIORITY: u8 = 0x20;
const PRIORITY_BYTES: usize = 5;
/// The largest frame that the gateway accepts. A longer one is left for the parser to reject.
const PAYLOAD_BYTES_MAX: usize = 16_384;
/// Entry 21 of the static table (RFC 7541, appendix A).
const EMPTY_AGE: u8 = 0x80 | 21;
/// Maximum gaps in the stream ids that are remembered. Clients skip ids once, if at all. A request in a further gap only
/// gets a stream error.
const GAPS_MAX: usize = 64;

/// Follows the frames of one client connection and marks its trailers.
#[derive(Debug)]
pub struct TrailerMarker {
    /// Bytes of the current frame that are still to come.
    left: usize,
    /// The newest stream. A further header block on it or on an older stream holds trailers, unless the client skipped that.
    newest: u32,
    /// The ids that the client has skipped. A request with one of them must reach the parser unmarked, which then ends the
    /// connection (RFC 9113, section 5.1.1).
    gaps: Vec<Range<u32>>,
    /// An incomplete frame header, or an incomplete frame of trailers.
    held: Vec<u8>,
}

impl TrailerMarker {
    /// `preface_bytes` is the length of the client's preface, which precedes its frames.
    #[must_use]
    pub const fn new(preface_bytes: usize) -> Self {
        Self { left: preface_bytes, newest: 0, gaps: Vec::new(), held: Vec::new() }
    }

    /// Takes received bytes. Returns how many of them the parser gets unchanged, which is nearly always all. What it
    /// gets after those is appended to `changed`.
    #[inline]
    pub fn push(&mut self, bytes: &[u8], changed: &mut Vec<u8>) -> usize {
        let rest = if self.held.is_empty() { self.skip(bytes) } else { bytes };
        if !rest.is_empty() {
            self.rewrite(rest, changed);
        }
        bytes.len() - rest.len()
    }

    /// Skips to the first frame that holds trailers or whose header is incomplete.
    #[inline]
    fn skip<'b>(&mut self, mut bytes: &'b [u8]) -> &'b [u8] {
        while let Some(rest) = bytes.get(self.left..) {
            (bytes, self.left) = (rest, 0);
            let Some(header) = bytes.first_chunk() else { return bytes };
            let length = payload_bytes(header);
            if let [_, _, _, HEADERS, _, stream @ ..] = *header {
                let stream = u32::from_be_bytes(stream) & (u32::MAX >> 1);
                if stream <= self.newest && length <= PAYLOAD_BYTES_MAX && self.was_opened(stream) {
                    return bytes;
                }
                if stream > self.newest + 2 && self.gaps.len() < GAPS_MAX {
                    self.gaps.push(self.newest + 1..stream);
                }
                self.newest = self.newest.max(stream);
            }
            self.left = HEADER_BYTES + length;
        }
        self.left -= bytes.len();
        &[]
    }

    /// Whether the client has opened this stream, which is not newer than its newest. Its streams have odd ids.
    #[cold]
    fn was_opened(&self, stream: u32) -> bool {
        stream % 2 == 1 && !self.gaps.iter().any(|gap| gap.contains(&stream))
    }

    #[cold]
    fn rewrite(&mut self, bytes: &[u8], changed: &mut Vec<u8>) {
        let mut held = std::mem::take(&mut self.held);
        held.extend_from_slice(bytes);
        let mut rest = held.as_slice();
        loop {
            let next = self.skip(rest);
            changed.extend_from_slice(rest.get(..rest.len() - next.len()).unwrap_or_default());
            rest = next;
            let Some((header, behind)) = rest.split_first_chunk() else { break };
            let Some((payload, behind)) = behind.split_at_checked(payload_bytes(header)) else { break };
            changed.extend(marked(header, payload).unwrap_or_else(|| [header, payload].concat()));
            rest = behind;
        }
        if !rest.is_empty() {
            held.drain(..held.len() - rest.len());
            self.held = held;
        }
    }
}

fn payload_bytes(&[high, middle, low, ..]: &[u8; HEADER_BYTES]) -> usize {
    usize::from(high) << 16 | usize::from(middle) << 8 | usize::from(low)
}

/// A HEADERS frame with the marker, and a CONTINUATION with the client's fields, which may fill a whole frame. `None`
/// if the frame is malformed.
fn marked(&[_, _, _, _, flags, stream @ ..]: &[u8; HEADER_BYTES], mut payload: &[u8]) -> Option<Vec<u8>> {
    if flags & PADDED != 0 {
        let (padding, rest) = payload.split_first()?;
        payload = rest.get(..rest.len().checked_sub(usize::from(*padding))?)?;
    }
    let mut fields = payload.get(if flags & PRIORITY == 0 { 0 } else { PRIORITY_BYTES }..)?;
    // Updates of the table size must stay first (RFC 7541, section 4.2).
    loop {
        fields = match fields {
            [0x20..=0x3e, rest @ ..] => rest,
            [0x3f, rest @ ..] => match rest.iter().position(|byte| *byte < 0x80) {
                Some(last) => rest.get(last + 1..)?,
                None => break,
            },
            _ => break,
        };
    }
    let first = [payload.strip_suffix(fields)?, &[EMPTY_AGE]].concat();
    let frame = |kind: u8, flags: u8, payload: &[u8]| {
        let [.., high, middle, low] = payload.len().to_be_bytes();
        [[high, middle, low, kind, flags].as_slice(), &stream, payload].concat()
    };
    Some(
        [frame(HEADERS, flags & !(END_HEADERS | PADDED), &first), frame(CONTINUATION, flags & END_HEADERS, fields)]
            .concat(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
        [&[0, 0, payload.len() as u8, kind, flags, 0, 0, 0, stream], payload].concat()
    }

    #[test]
    fn only_trailers_are_marked_however_the_bytes_are_split() {
        let before =
            [b"PRI".to_vec(), frame(HEADERS, 4, 1, b"head"), frame(0, 0, 1, &frame(HEADERS, 5, 1, b""))].concat();
        let after = [frame(HEADERS, 5, 3, b"next"), frame(HEADERS, 5 | PADDED, 1, b"\x09too much")].concat();
        let trailers = frame(HEADERS, 5 | PADDED | PRIORITY, 1, b"\x02order\x20\x3f\xe1\x1ffields\0\0");
        let sent = [before.clone(), trailers, after.clone()].concat();
        let first = frame(HEADERS, 1 | PRIORITY, 1, b"order\x20\x3f\xe1\x1f\x95");
        let expected = [before, first, frame(CONTINUATION, 4, 1, b"fields"), after].concat();
        for size in 1..=sent.len() {
            let (mut marker, mut passed) = (TrailerMarker::new(3), Vec::new());
            for piece in sent.chunks(size) {
                let mut changed = Vec::new();
                passed.extend_from_slice(&piece[..marker.push(piece, &mut changed)]);
                passed.extend(changed);
            }
            assert_eq!(passed, expected, "{size}");
        }
    }
}
