//! The headers of a response, validated and kept as the lines that the upstream wrote. Most go to the client in that
//! form. They are parsed into a map only when a stage needs to inspect them individually.

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use std::ops::Range;

/// Headers in their original order, as slices of a head.
#[derive(Clone, Debug, Default)]
pub struct FieldLines {
    head: Bytes,
    lines: Vec<ResponseFieldLine>,
}

/// The positions of a line's name and value, without surrounding whitespace.
#[derive(Clone, Debug)]
pub(super) struct ResponseFieldLine {
    pub(super) name: Range<usize>,
    pub(super) value: Range<usize>,
}

impl ResponseFieldLine {
    /// The name and value, as slices of the line's `head`.
    #[inline]
    pub(super) fn parts<'h>(&self, head: &'h [u8]) -> (&'h [u8], &'h [u8]) {
        let part = |range: &Range<usize>| head.get(range.clone()).unwrap_or_default();
        (part(&self.name), part(&self.value))
    }
}

impl FieldLines {
    /// No lines: the response has no headers, or they are already in a map.
    pub const fn none() -> Self {
        Self::new(Bytes::new(), Vec::new())
    }

    pub(super) const fn new(head: Bytes, lines: Vec<ResponseFieldLine>) -> Self {
        Self { head, lines }
    }

    /// The name and value of each header, as received.
    #[inline]
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&[u8], &[u8])> + Clone {
        self.lines.iter().map(|line| line.parts(&self.head))
    }

    /// The values of the headers with this name.
    #[inline]
    pub fn values<'f>(&'f self, name: &'f HeaderName) -> impl Iterator<Item = &'f [u8]> {
        let name = name.as_str().as_bytes();
        let of_its_length = self.lines.iter().filter(move |line| line.name.end - line.name.start == name.len());
        of_its_length.filter_map(move |line| {
            let (other, value) = line.parts(&self.head);
            other
                .iter()
                .zip(name)
                .all(|(byte, lower)| byte == lower || byte.to_ascii_lowercase() == *lower)
                .then_some(value)
        })
    }

    /// Appends the headers to a map.
    pub fn read(&self, headers: &mut HeaderMap) {
        headers.reserve(self.lines.len());
        for line in &self.lines {
            let name = HeaderName::from_bytes(line.parts(&self.head).0);
            let value = HeaderValue::from_maybe_shared(self.head.slice(line.value.clone()));
            // Both were validated with the line: `oracle::read` asserts it.
            if let (Ok(name), Ok(value)) = (name, value) {
                headers.append(name, value);
            }
        }
    }

    /// Writes the headers that `passes` selects by name. Names are written in lower case.
    #[inline]
    pub fn write(&self, out: &mut Vec<u8>, mut passes: impl FnMut(&[u8]) -> bool) {
        for (name, value) in self.iter() {
            // As a `filter`, this call is not inlined.
            if !passes(name) {
                continue;
            }
            out.extend(name.iter().map(u8::to_ascii_lowercase));
            out.extend_from_slice(b": ");
            out.extend_from_slice(value);
            out.extend_from_slice(b"\r\n");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_found_by_their_name_in_any_case() {
        let lines = [(0..3, 4..5), (6..9, 10..11), (12..16, 17..18), (19..22, 23..24)];
        let lines = lines.map(|(name, value)| ResponseFieldLine { name, value }).to_vec();
        let fields = FieldLines::new(Bytes::from_static(b"X-A:1 x-b:2 x-ab:3 x-a:4"), lines);
        assert_eq!(fields.values(&HeaderName::from_static("x-a")).collect::<Vec<_>>(), [b"1", b"4"]);
    }
}
