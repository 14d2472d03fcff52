//! Parses a request head, including what it says about body framing. Each byte is scanned once, mostly eight at a time.
//! The positions of the parts are recorded, and `request` builds a request from them.

use super::{Bounds, Fault, body::BodyReader};
use std::ops::Range;

/// The longest method: the longest registered one has 17 characters.
const METHOD_BYTES_MAX: usize = 32;
/// The longest header name.
pub(super) const NAME_BYTES_MAX: usize = 256;
/// The longest target that `http::Uri` can hold.
const TARGET_BYTES_MAX: usize = u16::MAX as usize - 1;
/// Maximum digits of a length. This keeps it below 2^60, so that no sum overflows.
const LENGTH_DIGITS_MAX: usize = 18;
/// Initial header capacity: more than most requests have.
const FIELDS_USUAL: usize = 32;

/// The parser state of a head. Offsets count from its first byte.
#[derive(Debug)]
pub(super) struct Head {
    /// The offset up to which the input has been scanned.
    at: usize,
    /// The offset of the current line.
    line: usize,
    pub(super) request_line: RequestLine,
    pub(super) fields: Vec<FieldLine>,
    length: Option<u64>,
    is_chunked: bool,
}

/// The positions of the parts of a valid request line. `target` is empty until one has been parsed.
#[derive(Debug)]
pub(super) struct RequestLine {
    pub(super) method: Range<usize>,
    pub(super) target: Range<usize>,
    pub(super) is_http_1_0: bool,
}

/// The position of a header line.
#[derive(Debug)]
pub(super) struct FieldLine {
    begin: usize,
    colon: usize,
    end: usize,
}

pub(super) enum HeadProgress {
    /// More input is needed.
    Partial,
    /// The head is complete: its length, and the reader for its body.
    Whole {
        bytes: usize,
        body: BodyReader,
    },
    Malformed(Fault),
}

impl FieldLine {
    pub(super) const fn name(&self) -> Range<usize> {
        self.begin..self.colon
    }

    /// The position of the value, including surrounding whitespace.
    pub(super) const fn value(&self) -> Range<usize> {
        self.colon + 1..self.end
    }
}

impl Head {
    pub(super) const fn new() -> Self {
        let request_line = RequestLine { method: 0..0, target: 0..0, is_http_1_0: false };
        Self { at: 0, line: 0, request_line, fields: Vec::new(), length: None, is_chunked: false }
    }

    /// Continues parsing; `head` is all input received so far. The outcome does not depend on how the input is split: a
    /// line is validated once it is complete, and bytes beyond the size limit are ignored.
    pub(super) fn advance(&mut self, head: &[u8], bounds: &Bounds) -> HeadProgress {
        let seen = head.get(..bounds.head_bytes_max).unwrap_or(head);
        let is_full = seen.len() >= bounds.head_bytes_max;
        let partial = |has_request_line: bool| match (is_full, has_request_line) {
            (false, _) => HeadProgress::Partial,
            (true, false) => HeadProgress::Malformed(Fault::TargetTooLong),
            (true, true) => HeadProgress::Malformed(Fault::HeadTooLong),
        };
        loop {
            let has_request_line = !self.request_line.target.is_empty();
            let Some(end) = control_byte(seen, skip_text(seen, self.at)) else {
                self.at = seen.len();
                return partial(has_request_line);
            };
            self.at = end;
            match (seen.get(end), seen.get(end + 1)) {
                (Some(b'\r'), Some(b'\n')) => {}
                (Some(b'\r'), None) => return partial(has_request_line),
                (Some(b'\r' | b'\n'), _) => return HeadProgress::Malformed(Fault::LineEnd),
                (Some(0x16), _) if end == 0 => return HeadProgress::Malformed(Fault::TlsHandshake),
                _ => return HeadProgress::Malformed(Fault::ControlByte),
            }
            let line = seen.get(self.line..end).unwrap_or_default();
            let next = end + 2;
            let judged = if has_request_line {
                if line.is_empty() {
                    return self.whole(next);
                }
                self.field(line, bounds)
            } else if line.is_empty() && self.line == 0 {
                // One empty line before a request is tolerated (RFC 9112, 2.2).
                Ok(())
            } else {
                self.request(line)
            };
            if let Err(fault) = judged {
                return HeadProgress::Malformed(fault);
            }
            self.line = next;
            self.at = next;
        }
    }

    fn whole(&self, bytes: usize) -> HeadProgress {
        let body = match (self.length, self.is_chunked) {
            (Some(_), true) => return HeadProgress::Malformed(Fault::TwoLengths),
            (None, true) => BodyReader::chunked(),
            (None, false) => BodyReader::none(),
            (Some(length), false) => BodyReader::length(length),
        };
        HeadProgress::Whole { bytes, body }
    }

    fn request(&mut self, line: &[u8]) -> Result<(), Fault> {
        let space = |bytes: &[u8]| bytes.iter().position(|byte| *byte == b' ');
        let method_end = space(line).ok_or(Fault::RequestLine)?;
        let (method, rest) = line.split_at(method_end);
        let rest = rest.get(1..).unwrap_or_default();
        let (target, version) = rest.split_at(space(rest).ok_or(Fault::RequestLine)?);
        if method.is_empty() || target.is_empty() || version.get(1..).is_some_and(|version| version.contains(&b' ')) {
            return Err(Fault::RequestLine);
        }
        if !is_method(method) {
            return Err(Fault::Method);
        }
        if target.len() > TARGET_BYTES_MAX {
            return Err(Fault::TargetTooLong);
        }
        if !is_target(method, target) {
            let escaped = crate::query::escaped(target).ok_or(Fault::Target)?;
            if escaped.len() > TARGET_BYTES_MAX {
                return Err(Fault::TargetTooLong);
            }
            if !is_target(method, escaped.as_bytes()) {
                return Err(Fault::Target);
            }
        }
        let is_http_1_0 = match version {
            b" HTTP/1.1" => false,
            b" HTTP/1.0" => true,
            _ => return Err(Fault::Version),
        };
        let method = self.line..self.line + method_end;
        let target = method.end + 1..method.end + 1 + target.len();
        self.request_line = RequestLine { method, target, is_http_1_0 };
        self.fields = Vec::with_capacity(FIELDS_USUAL);
        Ok(())
    }

    fn field(&mut self, line: &[u8], bounds: &Bounds) -> Result<(), Fault> {
        let (name, value) = split_field(line)?;
        if self.fields.len() >= bounds.fields_max {
            return Err(Fault::TooManyFields);
        }
        match name.len() {
            14 if is_named(name, b"content-length") => {
                if self.length.is_some() {
                    return Err(Fault::ContentLength);
                }
                self.length = Some(number(value).ok_or(Fault::ContentLength)?);
            }
            17 if is_named(name, b"transfer-encoding") => {
                let is_known = trim(value).eq_ignore_ascii_case(b"chunked");
                if self.request_line.is_http_1_0 || self.is_chunked || !is_known {
                    return Err(Fault::TransferEncoding);
                }
                self.is_chunked = true;
            }
            _ => {}
        }
        self.fields.push(FieldLine { begin: self.line, colon: self.line + name.len(), end: self.line + line.len() });
        Ok(())
    }
}

/// Splits a header line into name and value.
fn split_field(line: &[u8]) -> Result<(&[u8], &[u8]), Fault> {
    let end = token_bytes(line);
    let (name, rest) = line.split_at(end);
    match rest.split_first() {
        Some((b':', value)) if (1..=NAME_BYTES_MAX).contains(&end) => Ok((name, value)),
        Some((b' ' | b'\t', _)) if end == 0 => Err(Fault::FoldedLine),
        _ => Err(Fault::FieldName),
    }
}

/// Whether a method has only upper-case letters, digits, `-` and `_`. Methods are case-sensitive, but not every
/// upstream treats them so.
pub fn is_method(method: &[u8]) -> bool {
    method.len() <= METHOD_BYTES_MAX
        && method.first().is_some_and(u8::is_ascii_uppercase)
        && method.iter().all(|byte| matches!(byte, b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_'))
}

/// Whether all of `target` is a valid request target. [`http::Uri`] alone would drop what follows `#`.
fn is_target(method: &[u8], target: &[u8]) -> bool {
    let is_sound = if target.first() == Some(&b'/') {
        let end = target.iter().position(|byte| CLASSES.get(usize::from(*byte)).is_none_or(|class| class & PATH == 0));
        match end {
            None => true,
            Some(end) => {
                let (_, query) = target.split_at(end);
                query.first() == Some(&b'?')
                    && query.iter().all(|byte| CLASSES.get(usize::from(*byte)).is_some_and(|class| class & QUERY != 0))
            }
        }
    } else {
        // The rare forms: absolute, authority and asterisk.
        !target.contains(&b'#')
            && match http::Uri::try_from(target) {
                Ok(uri) => match uri.scheme_str() {
                    // `http://a?b` would leave a target without a path.
                    Some(scheme) => {
                        (scheme == "http" || scheme == "https")
                            && uri.path_and_query().is_some_and(|path| path.as_str().starts_with('/'))
                    }
                    None => method == b"CONNECT" || target == b"*",
                },
                Err(_) => false,
            }
    };
    is_sound && (target.is_ascii() || std::str::from_utf8(target).is_ok())
}

/// Parses a value that is a single number.
fn number(value: &[u8]) -> Option<u64> {
    let digits = trim(value);
    if !(1..=LENGTH_DIGITS_MAX).contains(&digits.len()) {
        return None;
    }
    digits.iter().try_fold(0_u64, |number, byte| byte.is_ascii_digit().then(|| number * 10 + u64::from(byte - b'0')))
}

/// Removes the spaces and tabs around a value.
pub(super) fn trim(mut value: &[u8]) -> &[u8] {
    while let [b' ' | b'\t', rest @ ..] = value {
        value = rest;
    }
    while let [rest @ .., b' ' | b'\t'] = value {
        value = rest;
    }
    value
}

/// Skips blocks without a control byte or tab, which the compiler checks with vector instructions. Cookies and tokens
/// make header lines long.
#[inline]
fn skip_text(bytes: &[u8], mut from: usize) -> usize {
    while let Some(block) = bytes.get(from..).and_then(<[u8]>::first_chunk::<32>)
        && block.iter().fold(0, |found, byte| found | u8::from(*byte < b' ') | u8::from(*byte == 0x7f)) == 0
    {
        from += block.len();
    }
    from
}

/// The index of the first control byte at or after `from`. Control bytes are those below space except tab, and DEL.
#[inline]
pub fn control_byte(bytes: &[u8], mut from: usize) -> Option<usize> {
    const ONES: u64 = 0x0101_0101_0101_0101;
    const HIGH: u64 = ONES * 0x80;
    loop {
        let mut rest = bytes.get(from..)?;
        // The lowest marked byte is always a true match, since a borrow only comes from below. Marks above it do not
        // matter.
        while let Some((chunk, behind)) = rest.split_first_chunk::<8>() {
            let word = u64::from_le_bytes(*chunk);
            let del = word ^ (ONES * 0x7f);
            let marked = ((word.wrapping_sub(ONES * 0x20) & !word) | (del.wrapping_sub(ONES) & !del)) & HIGH;
            if marked != 0 {
                from += marked.trailing_zeros() as usize / 8;
                break;
            }
            from += 8;
            rest = behind;
        }
        if rest.len() < 8 {
            from += rest.iter().position(|byte| is_control(*byte))?;
        }
        if bytes.get(from) != Some(&b'\t') {
            return Some(from);
        }
        from += 1;
    }
}

const fn is_control(byte: u8) -> bool {
    (byte < b' ' && byte != b'\t') || byte == 0x7f
}

/// Whether a byte is allowed in a header name (RFC 9110, 5.6.2).
#[inline]
pub fn is_token(byte: u8) -> bool {
    CLASSES.get(usize::from(byte)).is_some_and(|class| class & TOKEN != 0)
}

/// The length of the token with which a line begins.
#[inline]
pub(super) fn token_bytes(line: &[u8]) -> usize {
    // One branch for four bytes halves the instructions.
    let class = |byte: &u8| CLASSES.get(usize::from(*byte)).copied().unwrap_or(0);
    let mut rest = line;
    while let Some((block, behind)) = rest.split_first_chunk::<4>()
        && block.iter().fold(TOKEN, |all, byte| all & class(byte)) != 0
    {
        rest = behind;
    }
    line.len() - rest.len() + rest.iter().position(|byte| !is_token(*byte)).unwrap_or(rest.len())
}

/// Whether a header name equals `known`, ignoring case. The name must contain no control character, and `known` only
/// lower-case letters, digits and hyphens. Then case is one bit of each byte, and all bytes are compared at once.
#[inline]
pub fn is_named<const N: usize>(name: &[u8], known: &[u8; N]) -> bool {
    name.len() == N && name.iter().zip(known).fold(0, |differ, (byte, known)| differ | ((byte | 0x20) ^ known)) == 0
}

const TOKEN: u8 = 1;
/// Allowed in the path of a target.
const PATH: u8 = 2;
/// Allowed in the query of a target, including the leading question mark.
const QUERY: u8 = 4;

static CLASSES: [u8; 256] = classes();

const fn classes() -> [u8; 256] {
    let mut classes = [0; 256];
    let mut byte = 0_u8;
    loop {
        let mut class = 0;
        if byte.is_ascii_alphanumeric()
            || matches!(
                byte,
                b'!' | b'#' | b'$' | b'%' | b'&' | b'\'' | b'*' | b'+' | b'-' | b'.' | b'^' | b'_' | b'`' | b'|' | b'~'
            )
        {
            class |= TOKEN;
        }
        // The bytes that `http::Uri` accepts. The path rules are stricter, and report their own errors.
        if matches!(byte, 0x21..=0x7e | 0x80..) && !matches!(byte, b'#' | b'<' | b'>' | b'`' | b'?') {
            class |= PATH;
        }
        if matches!(byte, 0x21..=0x7e | 0x80..) && !matches!(byte, b'"' | b'#' | b'<' | b'>') {
            class |= QUERY;
        }
        #[expect(clippy::indexing_slicing, reason = "a byte is a place in a table of 256")]
        {
            classes[byte as usize] = class;
        }
        if byte == u8::MAX {
            return classes;
        }
        byte += 1;
    }
}
