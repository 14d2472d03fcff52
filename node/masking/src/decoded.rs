//! Text as its reader sees it: without percent escapes, the escapes of JSON within a string, HTML character references,
//! and full-width forms. Values are searched in the decoded text, and replaced in the original.

use crate::gap;
use std::ops::Range;

/// A text with its escapes decoded.
pub(crate) struct DecodedText {
    pub(crate) text: String,
    /// The offset in the original of each byte of `text`, and of its end.
    offsets: Vec<usize>,
}

impl DecodedText {
    /// Returns `None` if the text has no escapes.
    pub(crate) fn of(original: &str) -> Option<Self> {
        let Some(link) = Self::of_link(original) else { return Self::of_characters(original) };
        let Some(mut both) = Self::of_characters(&link.text) else { return Some(link) };
        for offset in &mut both.offsets {
            *offset = *link.offsets.get(*offset)?;
        }
        Some(both)
    }

    /// The range of the original that a range of the decoded text came from.
    pub(crate) fn original(&self, range: Range<usize>) -> Option<Range<usize>> {
        Some(*self.offsets.get(range.start)?..*self.offsets.get(range.end)?)
    }

    fn of_link(original: &str) -> Option<Self> {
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

    fn of_characters(original: &str) -> Option<Self> {
        let bytes = original.as_bytes();
        let (mut text, mut offsets, mut done) = (String::new(), Vec::new(), 0);
        // Every full-width form begins with the byte 0xEF.
        for at in memchr::memchr3_iter(b'&', b'\\', 0xef, bytes) {
            let Some((letter, length)) = original.get(at..).filter(|_| at >= done).and_then(escaped) else { continue };
            text.push_str(original.get(done..at)?);
            text.push(letter);
            offsets.extend((done..at).chain(std::iter::repeat_n(at, letter.len_utf8())));
            done = at + length;
        }
        text.push_str(original.get(done..).filter(|_| done > 0)?);
        offsets.extend(done..=original.len());
        Some(Self { text, offsets })
    }
}

/// The character for which the start of a text stands, and the length of that start. `None` if it stands for itself.
fn escaped(text: &str) -> Option<(char, usize)> {
    let (letter, length) = gap::first_char(text.as_bytes())?;
    let narrow = match letter {
        '！'..='～' => char::from_u32(u32::from(letter) - 0xfee0)?,
        _ => letter,
    };
    (!text.starts_with(narrow) || length > narrow.len_utf8()).then_some((narrow, length))
}
