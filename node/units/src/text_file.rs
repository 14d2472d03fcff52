//! Reads a text file that a person saved. The commands of both programs read such files here, so all accept the same
//! ones: UTF-8 with or without a byte-order mark, and UTF-16 with one. Other encodings cannot be told apart, so they are
//! errors. Lines end with LF or CRLF. CRLF is kept: every parser accepts it, and an attached file is stored as it is.
//!
//! Errors do not name the file, and never quote it: it may hold a secret.

use encoding_rs::{Encoding, UTF_8};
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

/// Reads text to its end, without its byte-order mark.
///
/// # Errors
/// As [`read_lossy`] and [`from_bytes`].
pub fn read(source: impl Read, bytes_max: u64) -> io::Result<String> {
    from_bytes(&bytes(source, bytes_max)?)
}

/// The text of a file's content.
///
/// # Errors
/// As [`from_bytes_lossy`], and [`ErrorKind::InvalidData`] with the line of the first bytes that are not text.
pub fn from_bytes(bytes: &[u8]) -> io::Result<String> {
    let (text, malformed) = decode(bytes)?;
    let Some(encoding) = malformed else { return Ok(text) };
    let line = text.split(char::REPLACEMENT_CHARACTER).next().unwrap_or_default().split('\n').count();
    Err(invalid(&format!("line {line} is not valid {}", encoding.name())))
}

/// Like [`read`], but bytes that are not text become [`char::REPLACEMENT_CHARACTER`].
///
/// # Errors
/// An I/O error, [`ErrorKind::FileTooLarge`] above `bytes_max`, or as [`from_bytes_lossy`].
pub fn read_lossy(source: impl Read, bytes_max: u64) -> io::Result<String> {
    from_bytes_lossy(&bytes(source, bytes_max)?)
}

/// Like [`from_bytes`], but bytes that are not text become [`char::REPLACEMENT_CHARACTER`].
///
/// # Errors
/// [`ErrorKind::InvalidData`] for a file of another format.
pub fn from_bytes_lossy(bytes: &[u8]) -> io::Result<String> {
    Ok(decode(bytes)?.0)
}

fn bytes(source: impl Read, bytes_max: u64) -> io::Result<Vec<u8>> {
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

/// The text, and its encoding if some bytes are malformed in it.
fn decode(bytes: &[u8]) -> io::Result<(String, Option<&'static Encoding>)> {
    match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => return Err(invalid("the file is UTF-32")),
        [1..=0x7f, 0, 1..=0x7f, 0, ..] | [0, 1..=0x7f, 0, 1..=0x7f, ..] => {
            return Err(invalid("the file is UTF-16 without a byte-order mark"));
        }
        [b'P', b'K', 3, 4, ..] => {
            let message = "the file is a workbook or an archive, not text: export it as CSV, or unpack it";
            return Err(io::Error::new(ErrorKind::InvalidData, message));
        }
        _ => {}
    }
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    // A parser would see one line, and a comment at its start would hide the whole file.
    if text.trim_end().contains('\r') && !text.trim_end().contains('\n') {
        return Err(io::Error::new(ErrorKind::InvalidData, "lines end with CR alone: save it with LF or CRLF"));
    }
    Ok((text.trim_start_matches('\u{feff}').to_owned(), is_malformed.then_some(encoding)))
}

fn invalid(cause: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, format!("{cause}: save it as UTF-8"))
}
