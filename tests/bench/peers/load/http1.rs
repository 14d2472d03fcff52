//! A minimal HTTP/1.1 client: one request at a time, and responses with a `Content-Length` or chunked encoding.

use super::{Callers, POST_BYTES, Shape, Shared};
use std::{
    fmt::Write,
    io::{Error, ErrorKind, Result},
};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Larger than any response head, and any chunked response.
const ANSWER_BYTES_MAX: usize = 16 * 1024;
/// The read size for the rest of a long body.
const DOWNLOAD_PIECE_BYTES: usize = 256 * 1024;

/// The encoded requests: one per key, or a single one if there are no keys.
pub fn requests(keys: &[String], shape: Shape) -> Vec<Vec<u8>> {
    let (method, fields, body) = match shape {
        Shape::Small | Shape::Download(_) | Shape::Crowd(_) => ("GET", String::new(), String::new()),
        Shape::NewConnection => ("GET", "Connection: close\r\n".to_owned(), String::new()),
        Shape::Post => ("POST", format!("Content-Length: {POST_BYTES}\r\n"), "x".repeat(POST_BYTES)),
        Shape::ManyHeaders => ("GET", many_fields(), String::new()),
    };
    let request = |key: &str| {
        format!("{method} / HTTP/1.1\r\nHost: localhost\r\nUser-Agent: bench\r\nAccept: */*\r\n{fields}{key}\r\n{body}")
            .into_bytes()
    };
    if keys.is_empty() {
        return vec![request("")];
    }
    keys.iter().map(|key| request(&format!("X-Api-Key: {key}\r\n"))).collect()
}

/// The 17 headers that make a request's three up to 20.
fn many_fields() -> String {
    let cookies: Vec<String> = (0..12).map(|number| format!("cookie{number}={}", "c".repeat(84))).collect();
    let mut fields = format!("Cookie: {}\r\n", cookies.join("; "));
    for number in 0..16 {
        write!(fields, "X-Extra-{number}: {}\r\n", "e".repeat(44)).expect("a String");
    }
    fields
}

/// Sends requests until the connection fails or is closed.
pub async fn speak(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    requests: &[Vec<u8>],
    shared: &Shared,
    lane: usize,
) -> Result<()> {
    let mut buffer = vec![0; ANSWER_BYTES_MAX];
    shared.opened();
    loop {
        let due = shared.turn(lane).await;
        let request = &requests[shared.next(requests.len())];
        if let Shape::Crowd(callers) = shared.shape {
            let before_key = &request[..request.len() - Callers::KEY.len() - 4];
            stream.write_all(&[before_key, format!("{:016x}\r\n\r\n", callers.next()).as_bytes()].concat()).await?;
        } else {
            stream.write_all(request).await?;
        }
        stream.flush().await?;
        let head = read_response(&mut stream, &mut buffer).await?;
        shared.answered(head.status, due);
        if head.closes {
            // The side that closes first keeps the port pair in TIME_WAIT, and the client would run out of ports.
            let _ = stream.read(&mut buffer).await;
            return Ok(());
        }
    }
}

/// Reads one response, and discards its body.
async fn read_response(stream: &mut (impl AsyncRead + Unpin), buffer: &mut Vec<u8>) -> Result<Head> {
    let mut filled = 0_usize;
    let head = loop {
        let seen = filled.saturating_sub(3);
        filled += read_some(stream, &mut buffer[filled..]).await?;
        if let Some(end) = end_of_head(&buffer[..filled], seen) {
            break Head::read(&buffer[..end]);
        }
    };
    let Some(length) = head.length else {
        while !buffer[head.bytes..filled].ends_with(b"0\r\n\r\n") {
            filled += read_some(stream, &mut buffer[filled..]).await?;
        }
        return Ok(head);
    };
    if length > buffer.len() {
        buffer.resize(DOWNLOAD_PIECE_BYTES, 0);
    }
    while filled < head.bytes + length {
        filled += read_some(stream, buffer).await?;
    }
    Ok(head)
}

async fn read_some(stream: &mut (impl AsyncRead + Unpin), room: &mut [u8]) -> Result<usize> {
    if room.is_empty() {
        return Err(Error::new(ErrorKind::InvalidData, "too long an answer"));
    }
    match stream.read(room).await? {
        0 => Err(ErrorKind::UnexpectedEof.into()),
        count => Ok(count),
    }
}

struct Head {
    status: [u8; 3],
    bytes: usize,
    /// The body length; `None` if the body is chunked.
    length: Option<usize>,
    closes: bool,
}

impl Head {
    fn read(bytes: &[u8]) -> Self {
        let mut head = Self { status: *b"000", bytes: bytes.len(), length: None, closes: false };
        head.status.copy_from_slice(&bytes[9..12]);
        for line in bytes.split(|byte| *byte == b'\n') {
            // Match on the name's length first, since most headers are neither of these.
            match line.iter().position(|byte| *byte == b':') {
                Some(14) if line[..14].eq_ignore_ascii_case(b"content-length") => {
                    let digits = line[15..].trim_ascii().iter();
                    head.length = Some(digits.fold(0, |number, digit| number * 10 + usize::from(digit - b'0')));
                }
                Some(10) if line[..10].eq_ignore_ascii_case(b"connection") => {
                    head.closes = line[11..].trim_ascii().eq_ignore_ascii_case(b"close");
                }
                _ => {}
            }
        }
        head
    }
}

fn end_of_head(answer: &[u8], from: usize) -> Option<usize> {
    answer[from..].windows(4).position(|four| four == b"\r\n\r\n").map(|place| from + place + 4)
}
