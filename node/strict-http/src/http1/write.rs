//! Serializes the parts that HTTP/1 requests and responses share: header lines and chunked framing. The caller decides
//! what to write.

use http::{HeaderMap, HeaderName, HeaderValue};

/// The end of a chunked body without trailers.
pub const LAST_CHUNK: &[u8] = b"0\r\n\r\n";

/// Writes a header line.
#[inline(always)]
pub fn write_field(out: &mut Vec<u8>, name: &HeaderName, value: &HeaderValue) {
    write_line(out, name.as_str().as_bytes(), value.as_bytes());
}

/// Writes a header line from raw bytes. The caller must ensure that they contain no control character.
/// Always inlined, so that a constant name is copied without a call.
#[inline(always)]
pub fn write_line(out: &mut Vec<u8>, name: &[u8], value: &[u8]) {
    out.reserve(name.len() + value.len() + 4);
    out.extend_from_slice(name);
    out.extend_from_slice(b": ");
    out.extend_from_slice(value);
    out.extend_from_slice(b"\r\n");
}

/// Writes the size line of a chunk. The caller must write CR LF after the data.
pub fn write_chunk_size(out: &mut Vec<u8>, bytes: usize) {
    let digits = (usize::BITS - bytes.leading_zeros()).div_ceil(4).max(1);
    for place in (0..digits).rev() {
        let digit = (bytes >> (place * 4)) as u8 & 0xf;
        out.push(if digit < 10 { b'0' + digit } else { b'A' + digit - 10 });
    }
    out.extend_from_slice(b"\r\n");
}

/// Writes the end of a chunked body, with trailers.
pub fn write_trailers(out: &mut Vec<u8>, trailers: &HeaderMap) {
    out.extend_from_slice(b"0\r\n");
    for (name, value) in trailers {
        write_field(out, name, value);
    }
    out.extend_from_slice(b"\r\n");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_of_chunks_are_hexadecimal() {
        for bytes in [0, 1, 9, 10, 15, 16, 255, 256, 4095, 65_536, usize::MAX] {
            let mut out = Vec::new();
            write_chunk_size(&mut out, bytes);
            assert_eq!(String::from_utf8(out).unwrap(), format!("{bytes:X}\r\n"));
        }
    }
}
