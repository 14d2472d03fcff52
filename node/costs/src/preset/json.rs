//! Walks a JSON text in place. A tree of a body of megabytes would take many times its size.

use memchr::memchr2;
use serde::de::IgnoredAny;
use std::borrow::Cow;

/// One value of a valid JSON text.
#[derive(Clone, Copy, Debug)]
pub struct JsonSpan<'t> {
    /// The value as it is written.
    pub text: &'t [u8],
    /// The position of `text` in the whole body.
    pub start: usize,
}

impl<'t> JsonSpan<'t> {
    /// `None` unless `body` is exactly one JSON object.
    #[must_use]
    pub fn object(body: &'t [u8]) -> Option<Self> {
        let text = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body).trim_ascii_start();
        let span = Self { text: text.trim_ascii_end(), start: body.len() - text.len() };
        (span.is_object() && serde_json::from_slice::<IgnoredAny>(text).is_ok()).then_some(span)
    }

    pub(super) fn is_object(self) -> bool {
        self.text.starts_with(b"{")
    }

    pub(super) fn is_array(self) -> bool {
        self.text.starts_with(b"[")
    }

    /// The content of a string, with its escapes.
    pub(super) fn raw_string(self) -> Option<&'t [u8]> {
        self.text.strip_prefix(b"\"")?.strip_suffix(b"\"")
    }

    /// The content of a string.
    #[must_use]
    pub fn string(self) -> Option<Cow<'t, str>> {
        let raw = self.raw_string()?;
        if raw.contains(&b'\\') {
            serde_json::from_slice::<String>(self.text).ok().map(Cow::Owned)
        } else {
            str::from_utf8(raw).ok().map(Cow::Borrowed)
        }
    }

    /// The items of an array. Other values have none.
    pub fn items(self) -> impl Iterator<Item = Self> {
        self.children(self.is_array())
    }

    /// The members of an object. Other values have none.
    pub fn members(self) -> impl Iterator<Item = (Cow<'t, str>, Self)> {
        let mut children = self.children(self.is_object());
        std::iter::from_fn(move || Some((children.next()?.string().unwrap_or_default(), children.next()?)))
    }

    /// The names and values directly inside the brackets.
    fn children(self, has_any: bool) -> impl Iterator<Item = Self> {
        let mut at = if has_any { 1 } else { self.text.len() };
        std::iter::from_fn(move || {
            let is_filler = |byte: &u8| byte.is_ascii_whitespace() || matches!(byte, b',' | b':');
            at += self.text.get(at..)?.iter().position(|byte| !is_filler(byte))?;
            let rest = self.text.get(at..)?;
            let child = Self { text: rest.get(..value_length(rest)?)?, start: self.start + at };
            at += child.text.len();
            Some(child)
        })
    }
}

/// The length of the value at the start of `text`. `None` at a closing bracket.
fn value_length(text: &[u8]) -> Option<usize> {
    if !matches!(text.first()?, b'"' | b'{' | b'[') {
        let is_end = |byte: &u8| byte.is_ascii_whitespace() || matches!(byte, b',' | b'}' | b']');
        return text.iter().position(is_end).filter(|length| *length > 0);
    }
    let (mut at, mut depth) = (0, 0_usize);
    loop {
        match text.get(at)? {
            b'"' => loop {
                at += 1 + memchr2(b'"', b'\\', text.get(at + 1..)?)?;
                if text.get(at) == Some(&b'"') {
                    break;
                }
                at += 1;
            },
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth = depth.checked_sub(1)?,
            _ => {}
        }
        at += 1;
        if depth == 0 {
            return Some(at);
        }
    }
}
