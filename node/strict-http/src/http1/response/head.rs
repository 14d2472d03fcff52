//! Parses a response head, including what it says about body framing and connection reuse. Each line is validated once
//! it is complete, and the positions of its parts are recorded.

use super::{
    ResponseBodyReader, ResponseFault,
    fields::{FieldLines, ResponseFieldLine},
};
use crate::http1::{
    control_byte,
    head::{NAME_BYTES_MAX, is_named, token_bytes},
};
use bytes::{Buf, Bytes};
use http::{StatusCode, Version};

/// Maximum headers per response. This is more than any known application sends, and bounds the memory that an upstream
/// can tie up.
const FIELDS_MAX: usize = 1000;
/// Initial header capacity: more than most responses have.
const FIELDS_USUAL: usize = 12;
/// Maximum size of a head, which bounds memory too.
const HEAD_BYTES_MAX: usize = 128 * 1024;
/// Maximum interim (1xx) responses before the final one. An endless series would keep the worker busy.
const INTERIMS_MAX: u32 = 32;
/// The length of `HTTP/1.1 200`, which is the offset of the space after it.
const STATUS_BYTES: usize = 12;

/// Parses the response heads of a connection, in whatever pieces they arrive. Each byte is scanned once.
#[derive(Debug, Default)]
pub struct ResponseReader {
    /// The offset up to which the input has been scanned.
    at: usize,
    /// The offset of the current line.
    line: usize,
    status: Option<StatusLine>,
    fields: Vec<ResponseFieldLine>,
    framing: Framing,
    /// The number of interim responses before this one.
    interims: u32,
}

/// The parsed status line, and the offset of its end.
#[derive(Clone, Copy, Debug)]
struct StatusLine {
    version: Version,
    status: StatusCode,
    end: usize,
}

/// A complete response head.
#[derive(Debug)]
pub struct ResponseHead {
    /// HTTP/1.1 or HTTP/1.0.
    pub version: Version,
    /// The status code. Never 1xx, except for 101.
    pub status: StatusCode,
    /// The reason phrase, if it is not the standard one.
    pub reason: Option<Bytes>,
    /// The headers, in their original order.
    pub fields: FieldLines,
    /// The reader for the body that follows.
    pub body: ResponseBodyReader,
    /// Whether the connection can be reused after this response.
    pub keeps_alive: bool,
}

impl ResponseReader {
    /// Takes the next response head from the buffer, or returns `None` if more input is needed. `is_bare` means that
    /// the request was a `HEAD`, so the response has no body regardless of its headers.
    ///
    /// # Errors
    /// If the head is malformed or ambiguous. Nothing after it can be read.
    pub fn read(&mut self, come: &mut Bytes, is_bare: bool) -> Result<Option<ResponseHead>, ResponseFault> {
        loop {
            // An empty line before a response is left over from the previous one.
            while self.status.is_none() && come.starts_with(b"\r\n") {
                come.advance(2);
                self.at = 0;
            }
            let Some(end) = line_end(come, self.at)? else { return self.wait(come) };
            let line = come.get(self.line..end).unwrap_or_default();
            let next = end + 2;
            match self.status {
                None => {
                    self.status = Some(read_status(line)?);
                    self.fields = Vec::with_capacity(FIELDS_USUAL);
                }
                Some(status) if line.is_empty() => {
                    let head = come.split_to(next);
                    let Self { fields, framing, interims, .. } = std::mem::take(self);
                    if !status.is_interim() {
                        return status.answer(head, fields, &framing, is_bare).map(Some);
                    }
                    self.interims = interims + 1;
                    if self.interims > INTERIMS_MAX {
                        return Err(ResponseFault::TooMuch);
                    }
                    continue;
                }
                Some(_) if self.fields.len() >= FIELDS_MAX => return Err(ResponseFault::TooMuch),
                Some(status) => {
                    let field = read_field(line, self.line)?;
                    if !status.is_interim() {
                        self.framing.note(field.parts(come))?;
                    }
                    self.fields.push(field);
                }
            }
            self.line = next;
            self.at = next;
        }
    }

    /// Handles an incomplete line.
    fn wait(&mut self, come: &Bytes) -> Result<Option<ResponseHead>, ResponseFault> {
        if come.len() >= HEAD_BYTES_MAX {
            return Err(ResponseFault::TooMuch);
        }
        // Fail early: data that is not a response may never contain a line ending.
        let may_begin = come.iter().zip(b"HTTP/1.").all(|(byte, expected)| byte == expected);
        if self.status.is_none() && !may_begin && **come != *b"\r" {
            return Err(ResponseFault::StatusLine);
        }
        // A trailing CR may be the first half of a CR LF.
        self.at = come.len() - usize::from(come.ends_with(b"\r"));
        Ok(None)
    }
}

impl StatusLine {
    /// 101 is final: after it, the connection speaks another protocol.
    fn is_interim(self) -> bool {
        self.status.is_informational() && self.status != StatusCode::SWITCHING_PROTOCOLS
    }

    fn answer(
        self,
        head: Bytes,
        fields: Vec<ResponseFieldLine>,
        framing: &Framing,
        is_bare: bool,
    ) -> Result<ResponseHead, ResponseFault> {
        let Self { version, status, end } = self;
        let body = match status {
            // The bytes that follow are not HTTP.
            StatusCode::SWITCHING_PROTOCOLS => ResponseBodyReader::until_close(),
            StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED => ResponseBodyReader::none(),
            _ if is_bare => ResponseBodyReader::none(),
            _ => framing.body(version)?,
        };
        let says_so = version == Version::HTTP_11 || framing.says_keep_alive;
        let keeps_alive = says_so && !framing.says_close && !body.lasts_until_close();
        let reason = head.get(STATUS_BYTES + 1..end).unwrap_or_default();
        // A non-ASCII reason phrase has no known meaning, so drop it.
        let reason = if reason.is_ascii() { reason } else { Default::default() };
        let is_usual = status.canonical_reason().is_some_and(|usual| usual.as_bytes() == reason);
        let reason = (!is_usual).then(|| head.slice_ref(reason));
        Ok(ResponseHead { version, status, reason, fields: FieldLines::new(head, fields), body, keeps_alive })
    }
}

/// What the headers say about body framing and connection reuse.
#[derive(Debug, Default)]
struct Framing {
    says_close: bool,
    /// Only HTTP/1.0 needs an explicit `keep-alive`.
    says_keep_alive: bool,
    is_chunked: bool,
    length: Option<u64>,
    /// Whether several lengths differ, or one is not a number.
    is_length_wrong: bool,
}

impl Framing {
    fn note(&mut self, (name, value): (&[u8], &[u8])) -> Result<(), ResponseFault> {
        match name.len() {
            10 if is_named(name, b"connection") && value == b"keep-alive" => self.says_keep_alive = true,
            10 if is_named(name, b"connection") => {
                for option in value.split(|byte| *byte == b',').map(<[u8]>::trim_ascii) {
                    self.says_close |= option.eq_ignore_ascii_case(b"close");
                    self.says_keep_alive |= option.eq_ignore_ascii_case(b"keep-alive");
                }
            }
            17 if is_named(name, b"transfer-encoding") => {
                // No other coding was requested, and the client would get it undecoded and unannounced.
                if self.is_chunked || !value.eq_ignore_ascii_case(b"chunked") {
                    return Err(ResponseFault::TransferEncoding);
                }
                self.is_chunked = true;
            }
            14 if is_named(name, b"content-length") => {
                for length in value.split(|byte| *byte == b',').map(<[u8]>::trim_ascii) {
                    let length = number(length);
                    self.is_length_wrong |= length.is_none() || self.length.is_some_and(|other| Some(other) != length);
                    self.length = length;
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn body(&self, version: Version) -> Result<ResponseBodyReader, ResponseFault> {
        match self.length {
            _ if self.is_chunked && version == Version::HTTP_10 => Err(ResponseFault::TransferEncoding),
            // Chunked framing overrides a length (RFC 9112, 6.3).
            _ if self.is_chunked => Ok(ResponseBodyReader::chunked()),
            _ if self.is_length_wrong => Err(ResponseFault::ContentLength),
            Some(length) => Ok(ResponseBodyReader::length(length)),
            None => Ok(ResponseBodyReader::until_close()),
        }
    }
}

/// The offset of the current line's end. `None` if it has not arrived yet.
fn line_end(bytes: &[u8], from: usize) -> Result<Option<usize>, ResponseFault> {
    let Some(end) = control_byte(bytes, from) else { return Ok(None) };
    match (bytes.get(end), bytes.get(end + 1)) {
        (Some(b'\r'), Some(b'\n')) => Ok(Some(end)),
        (Some(b'\r'), None) => Ok(None),
        (Some(b'\r' | b'\n'), _) => Err(ResponseFault::LineEnd),
        _ => Err(ResponseFault::ControlByte),
    }
}

fn read_status(line: &[u8]) -> Result<StatusLine, ResponseFault> {
    let read = || {
        let (said, reason) = line.split_at_checked(STATUS_BYTES)?;
        let version = match said.get(..9)? {
            b"HTTP/1.1 " => Version::HTTP_11,
            b"HTTP/1.0 " => Version::HTTP_10,
            _ => return None,
        };
        let status = StatusCode::from_bytes(said.get(9..)?).ok()?;
        matches!(reason.first(), None | Some(b' ')).then_some(StatusLine { version, status, end: line.len() })
    };
    read().ok_or(ResponseFault::StatusLine)
}

/// Parses a header line that starts at offset `begin` and has been checked for control bytes.
fn read_field(line: &[u8], begin: usize) -> Result<ResponseFieldLine, ResponseFault> {
    let name_end = token_bytes(line);
    let (name, rest) = line.split_at(name_end);
    // Whitespace before the colon is removed before the response is passed on (RFC 9112, 5.1).
    let value = rest.trim_ascii_start().strip_prefix(b":").ok_or(ResponseFault::Field)?.trim_ascii_start();
    if name.is_empty() || name_end > NAME_BYTES_MAX {
        return Err(ResponseFault::Field);
    }
    let value_begin = begin + line.len() - value.len();
    let value_end = value_begin + value.trim_ascii_end().len();
    Ok(ResponseFieldLine { name: begin..begin + name_end, value: value_begin..value_end })
}

/// Parses a value that consists only of digits.
fn number(digits: &[u8]) -> Option<u64> {
    let add = |number: u64, byte: &u8| number.checked_mul(10)?.checked_add(char::from(*byte).to_digit(10)?.into());
    digits.iter().try_fold(0, add).filter(|_| !digits.is_empty())
}
