//! Reads a text file that a person saved. The commands of both programs read such files here, so all accept the same
//! ones: UTF-8 with or without a byte-order mark, and UTF-16. Other encodings cannot be told apart, so they are errors.
//!
//! Errors do not name the file, and never quote it: it may hold a secret.

use std::{
    fs::File,
    io::{self, ErrorKind, Read},
    path::Path,
};

/// Reads the text of a file.
///
/// # Errors
/// As [`read`].
pub fn open(path: &Path, bytes_max: u64) -> io::Result<String> {
    read(File::open(path)?, bytes_max)
}

/// Reads text to its end.
///
/// # Errors
/// As [`bytes`] and [`decode`].
pub fn read(source: impl Read, bytes_max: u64) -> io::Result<String> {
    decode(bytes(source, bytes_max)?)
}

/// Reads bytes to their end.
///
/// # Errors
/// An I/O error, or [`ErrorKind::FileTooLarge`] above `bytes_max`.
pub fn bytes(source: impl Read, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    source.take(bytes_max.saturating_add(1)).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > bytes_max {
        return Err(io::Error::new(
            ErrorKind::FileTooLarge,
            format!("the file is too large (maximum {bytes_max} bytes)"),
        ));
    }
    Ok(bytes)
}

/// Converts bytes to text without a byte-order mark. If most lines end with CR alone, those end with LF instead. CRLF
/// is kept: every parser accepts it, and an attached file is stored as it is.
///
/// # Errors
/// [`ErrorKind::InvalidData`], with the line of the first byte that is not text.
pub fn decode(bytes: Vec<u8>) -> io::Result<String> {
    let mut text = match bytes.as_slice() {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => return Err(invalid("the file is UTF-32")),
        [b'P', b'K', 3, 4, ..] => {
            let message = "the file is a workbook or an archive, not text: export it as CSV, or unpack it";
            return Err(io::Error::new(ErrorKind::InvalidData, message));
        }
        [0xff, 0xfe, ..] | [1..=0x7f, 0, 1..=0x7f, 0, ..] => utf16(&bytes, u16::from_le_bytes)?,
        [0xfe, 0xff, ..] | [0, 1..=0x7f, 0, 1..=0x7f, ..] => utf16(&bytes, u16::from_be_bytes)?,
        _ => String::from_utf8(bytes).map_err(|error| {
            let valid = error.as_bytes().get(..error.utf8_error().valid_up_to()).unwrap_or_default();
            invalid(&format!("line {} is not valid UTF-8", last_line(valid)))
        })?,
    };
    text.drain(..text.len() - text.trim_start_matches('\u{feff}').len());
    let (lone_returns, line_feeds) = line_ends(text.as_bytes());
    Ok(if lone_returns > line_feeds { text.replace("\r\n", "\n").replace('\r', "\n") } else { text })
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> io::Result<String> {
    let (pairs, rest) = bytes.as_chunks();
    let mut text = String::with_capacity(pairs.len());
    let broken = |text: &str| invalid(&format!("line {} is not valid UTF-16", last_line(text.as_bytes())));
    for letter in char::decode_utf16(pairs.iter().copied().map(unit)) {
        text.push(letter.map_err(|_| broken(&text))?);
    }
    if rest.is_empty() { Ok(text) } else { Err(broken(&text)) }
}

/// Counts each CR that no LF follows, and each LF.
fn line_ends(text: &[u8]) -> (usize, usize) {
    let lone_returns = text.split(|byte| *byte == b'\r').skip(1).filter(|after| !after.starts_with(b"\n")).count();
    (lone_returns, text.split(|byte| *byte == b'\n').count() - 1)
}

fn last_line(text: &[u8]) -> usize {
    let (lone_returns, line_feeds) = line_ends(text);
    1 + line_feeds + if lone_returns > line_feeds { lone_returns } else { 0 }
}

fn invalid(cause: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, format!("{cause}: save it as UTF-8"))
}
