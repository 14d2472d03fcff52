//! Percent-encoded text, as in links. Values are searched in the decoded text, and replaced in the original.

use std::ops::Range;

/// A text with its percent escapes decoded.
pub(crate) struct DecodedLink {
    pub(crate) text: String,
    /// The offset in the original of each byte of `text`, and of its end.
    offsets: Vec<usize>,
}

impl DecodedLink {
    /// Returns `None` if the text has no escapes.
    pub(crate) fn of(original: &str) -> Option<Self> {
        let mut rest = original.as_bytes();
        memchr::memchr(b'%', rest)?;
        let (mut bytes, mut offsets) = (Vec::with_capacity(rest.len()), Vec::with_capacity(rest.len() + 1));
        while let Some((&(mut byte), after)) = rest.split_first() {
            offsets.push(original.len() - rest.len());
            rest = after;
            // A link inside a link is encoded twice: `%2540` is `@`.
            while byte == b'%'
                && let Some((digits, after)) = rest.split_at_checked(2)
                && hex::decode_to_slice(digits, std::slice::from_mut(&mut byte)).is_ok()
            {
                rest = after;
            }
            bytes.push(byte);
        }
        offsets.push(original.len());
        let mut text = String::with_capacity(bytes.len());
        for chunk in bytes.utf8_chunks() {
            text.push_str(chunk.valid());
            // One character for each byte keeps the offsets right, and this one does not end an e-mail address.
            text.extend(chunk.invalid().iter().map(|_| '-'));
        }
        (text.len() < original.len()).then_some(Self { text, offsets })
    }

    /// The range of the original that a range of the decoded text came from.
    pub(crate) fn original(&self, range: Range<usize>) -> Option<Range<usize>> {
        Some(*self.offsets.get(range.start)?..*self.offsets.get(range.end)?)
    }
}
