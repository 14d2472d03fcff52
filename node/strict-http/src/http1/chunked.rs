//! Parses chunked framing (sizes, extensions, trailers) one byte at a time. Chunk data is not inspected.

use super::{
    Fault,
    head::{NAME_BYTES_MAX, is_token, trim},
};
use http::{HeaderMap, HeaderName, HeaderValue};

/// How much irregular framing is tolerated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Strictness {
    /// For requests: nothing that two parsers could read differently.
    Strict,
    /// For responses: old servers put whitespace after a size, and arbitrary text into an extension. All parsers agree
    /// on what that means.
    Lenient,
}

/// Limits on chunked framing.
struct FrameLimits {
    /// Digits of a size, leading zeros included.
    size_digits: u8,
    /// Total bytes after the chunk sizes of one body, which are not passed on. For requests, half of what hyper
    /// accepts.
    ignored_bytes: usize,
    /// Total bytes of trailers.
    trailer_bytes: usize,
    /// Number of trailers.
    trailers: usize,
}

impl Strictness {
    const fn limits(self) -> FrameLimits {
        match self {
            Self::Strict => {
                FrameLimits { size_digits: 15, ignored_bytes: 8 * 1024, trailer_bytes: 8 * 1024, trailers: 32 }
            }
            // The most hex digits that a 64-bit number can have.
            Self::Lenient => {
                FrameLimits { size_digits: 16, ignored_bytes: 16 * 1024, trailer_bytes: 16 * 1024, trailers: 100 }
            }
        }
    }
}

/// The parser state of a chunked body.
#[derive(Debug)]
pub(super) struct Chunks {
    strictness: Strictness,
    state: ChunkState,
    ignored_bytes: usize,
    /// The trailer lines received so far.
    trailer_lines: Vec<u8>,
    trailers: usize,
}

#[derive(Clone, Copy, Debug)]
enum ChunkState {
    Size {
        digits: u8,
        size: u64,
    },
    /// Whitespace after a size.
    Padding {
        size: u64,
    },
    Extension {
        size: u64,
    },
    SizeLf {
        size: u64,
    },
    Data {
        left: u64,
    },
    DataCr,
    DataLf,
    /// The start of a trailer line, or of the final empty line.
    Trailer,
    TrailerName {
        bytes: usize,
    },
    TrailerValue,
    TrailerLf,
    EndLf,
}

/// What follows a run of framing bytes.
#[derive(Debug)]
pub(super) enum Next {
    /// More input is needed.
    More,
    /// Chunk data: [`Chunks::data_left`] says how much.
    Data,
    /// The body has ended, with these trailers. Boxed because almost no body has any.
    End(Option<Box<HeaderMap>>),
    /// An invalid byte.
    Malformed(Fault),
}

impl Chunks {
    pub(super) const fn new(strictness: Strictness) -> Self {
        let state = ChunkState::Size { digits: 0, size: 0 };
        Self { strictness, state, ignored_bytes: 0, trailer_lines: Vec::new(), trailers: 0 }
    }

    /// Bytes of data up to the end of this chunk.
    pub(super) const fn data_left(&self) -> u64 {
        if let ChunkState::Data { left } = self.state { left } else { 0 }
    }

    /// Records that `bytes` of chunk data were consumed.
    pub(super) const fn take(&mut self, bytes: u64) {
        let left = self.data_left().saturating_sub(bytes);
        self.state = if left > 0 { ChunkState::Data { left } } else { ChunkState::DataCr };
    }

    /// Parses framing up to the next data. Returns the number of framing bytes, and what follows them.
    pub(super) fn pass(&mut self, bytes: &[u8]) -> (usize, Next) {
        for (at, byte) in bytes.iter().enumerate() {
            if let ChunkState::Data { .. } = self.state {
                return (at, Next::Data);
            }
            match self.step(*byte) {
                Ok(Some(state)) => self.state = state,
                Ok(None) => return (at + 1, self.end()),
                Err(fault) => return (at, Next::Malformed(fault)),
            }
        }
        (bytes.len(), Next::More)
    }

    fn end(&self) -> Next {
        if self.trailer_lines.is_empty() {
            return Next::End(None);
        }
        match read_trailers(&self.trailer_lines) {
            Some(trailers) => Next::End(Some(Box::new(trailers))),
            None => Next::Malformed(Fault::Trailer),
        }
    }

    /// The state after a byte, or `None` after the body's last byte.
    fn step(&mut self, byte: u8) -> Result<Option<ChunkState>, Fault> {
        let is_lenient = self.strictness == Strictness::Lenient;
        let next = match (self.state, byte) {
            (ChunkState::Size { digits, size }, b'0'..=b'9' | b'a'..=b'f' | b'A'..=b'F')
                if digits < self.strictness.limits().size_digits =>
            {
                let digit = char::from(byte).to_digit(16).unwrap_or(0);
                ChunkState::Size { digits: digits + 1, size: size << 4 | u64::from(digit) }
            }
            (
                ChunkState::Size { digits: 1.., size } | ChunkState::Padding { size } | ChunkState::Extension { size },
                b'\r',
            ) => ChunkState::SizeLf { size },
            (ChunkState::Size { digits: 1.., size } | ChunkState::Padding { size }, b';') => {
                ChunkState::Extension { size }
            }
            (ChunkState::Size { digits: 1.., size } | ChunkState::Padding { size }, b' ' | b'\t') if is_lenient => {
                self.ignore()?;
                ChunkState::Padding { size }
            }
            (ChunkState::Size { .. } | ChunkState::Padding { .. }, _) => return Err(Fault::ChunkSize),

            (ChunkState::Extension { size }, b'\t' | b' '..=b'~') => {
                self.ignore()?;
                ChunkState::Extension { size }
            }
            (ChunkState::Extension { size }, 0x80..) if is_lenient => {
                self.ignore()?;
                ChunkState::Extension { size }
            }
            (ChunkState::Extension { .. }, _) => return Err(Fault::ChunkExtension),

            (ChunkState::SizeLf { size: 0 }, b'\n') => ChunkState::Trailer,
            (ChunkState::SizeLf { size }, b'\n') => ChunkState::Data { left: size },
            (ChunkState::SizeLf { .. }, _) => return Err(Fault::LineEnd),

            (ChunkState::DataCr, b'\r') => ChunkState::DataLf,
            (ChunkState::DataLf, b'\n') => ChunkState::Size { digits: 0, size: 0 },
            // Data bytes never reach this function.
            (ChunkState::Data { .. } | ChunkState::DataCr | ChunkState::DataLf, _) => return Err(Fault::ChunkEnd),

            (ChunkState::Trailer, b'\r') => ChunkState::EndLf,
            (ChunkState::EndLf, b'\n') => return Ok(None),
            (ChunkState::EndLf | ChunkState::TrailerLf, byte) if byte != b'\n' => return Err(Fault::LineEnd),
            (_, byte) => return self.trailer(byte).map(Some),
        };
        Ok(Some(next))
    }

    const fn ignore(&mut self) -> Result<(), Fault> {
        self.ignored_bytes += 1;
        if self.ignored_bytes > self.strictness.limits().ignored_bytes { Err(Fault::ChunkExtension) } else { Ok(()) }
    }

    fn trailer(&mut self, byte: u8) -> Result<ChunkState, Fault> {
        let limits = self.strictness.limits();
        if self.trailer_lines.len() >= limits.trailer_bytes {
            return Err(Fault::Trailer);
        }
        self.trailer_lines.push(byte);
        match (self.state, byte) {
            (ChunkState::Trailer, byte) if is_token(byte) => {
                self.trailers += 1;
                if self.trailers > limits.trailers {
                    return Err(Fault::Trailer);
                }
                Ok(ChunkState::TrailerName { bytes: 1 })
            }
            (ChunkState::TrailerName { bytes }, byte) if is_token(byte) && bytes < NAME_BYTES_MAX => {
                Ok(ChunkState::TrailerName { bytes: bytes + 1 })
            }
            (ChunkState::TrailerName { .. }, b':') => Ok(ChunkState::TrailerValue),
            (ChunkState::TrailerValue, b'\r') => Ok(ChunkState::TrailerLf),
            (ChunkState::TrailerValue, b'\t' | b' '..=b'~' | 0x80..) => Ok(ChunkState::TrailerValue),
            (ChunkState::TrailerLf, b'\n') => Ok(ChunkState::Trailer),
            _ => Err(Fault::Trailer),
        }
    }
}

/// Parses trailer lines that have already been validated.
fn read_trailers(lines: &[u8]) -> Option<HeaderMap> {
    let mut trailers = HeaderMap::new();
    for line in lines.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
        let colon = line.iter().position(|byte| *byte == b':')?;
        let (name, value) = line.split_at_checked(colon)?;
        let value = trim(value.get(1..)?.strip_suffix(b"\r")?);
        trailers.append(HeaderName::from_bytes(name).ok()?, HeaderValue::from_bytes(value).ok()?);
    }
    Some(trailers)
}
