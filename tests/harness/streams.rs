//! Clients and a backend for long-lived traffic: WebSockets, chunked uploads and chunked responses. The protocols are
//! implemented by hand, so that nothing is retried and no error is tolerated.

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use base64::{Engine, engine::general_purpose::STANDARD};
use std::{
    io::{BufRead, BufReader, ErrorKind, Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::{JoinHandle, sleep},
    time::Duration,
};

/// The number of chunks in a response or upload, and the time per chunk.
pub const PIECES: usize = 20;
const PIECE_TIME: Duration = Duration::from_millis(40);
/// How long a stopping backend sends `connection: close` before it closes idle connections.
const GOODBYE: Duration = Duration::from_millis(500);
/// How often an idle connection checks whether its backend is stopping.
const LOOK: Duration = Duration::from_millis(20);
const PATIENCE: Duration = Duration::from_secs(60);

/// A client's text frame, with an all-zero mask.
const MESSAGE: [u8; 10] = [0x81, 0x84, 0, 0, 0, 0, b'p', b'i', b'n', b'g'];
/// A Close frame with the status "going away".
const GOING_AWAY: [u8; 4] = [0x88, 2, 0x03, 0xe9];

/// An upstream that echoes WebSockets, responds to uploads with their length, and sends chunked responses to everything
/// else.
#[derive(Debug)]
pub struct Backend {
    address: SocketAddr,
    stage: Arc<Stage>,
    listener: Option<JoinHandle<()>>,
}

#[derive(Debug, Default)]
struct Stage {
    /// Each response closes its connection.
    is_leaving: AtomicBool,
    /// Idle connections are closed.
    is_closing: AtomicBool,
}

impl Backend {
    /// Starts a backend on a free port.
    pub fn start() -> Self {
        Self::at("127.0.0.1:0".parse().expect("an address"))
    }

    fn at(address: SocketAddr) -> Self {
        let listener = crate::eventually("the port is free", || TcpListener::bind(address));
        let address = listener.local_addr().expect("an address");
        let stage = Arc::<Stage>::default();
        let shared = Arc::clone(&stage);
        let listener = std::thread::spawn(move || {
            for stream in listener.incoming() {
                if shared.is_leaving.load(Ordering::SeqCst) {
                    return;
                }
                let stage = Arc::clone(&shared);
                // The thread ends when its client disconnects.
                std::thread::spawn(move || stream.and_then(|stream| serve(stream, &stage)));
            }
        });
        Self { address, stage, listener: Some(listener) }
    }

    /// The URL for a resource file.
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Stops gracefully and restarts at the same address. Connections are refused in between.
    pub fn restart(&mut self) {
        self.stop();
        *self = Self::at(self.address);
    }

    fn stop(&mut self) {
        let Some(listener) = self.listener.take() else { return };
        self.stage.is_leaving.store(true, Ordering::SeqCst);
        // Connect once to wake the listener, so that it sees the flag.
        let _ = TcpStream::connect(self.address);
        listener.join().expect("it does not panic");
        sleep(GOODBYE);
        self.stage.is_closing.store(true, Ordering::SeqCst);
    }
}

impl Drop for Backend {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Waits for the first byte. Returns `false` if the client has closed or `ends` is set.
fn is_called(reader: &mut BufReader<TcpStream>, ends: &AtomicBool) -> std::io::Result<bool> {
    reader.get_ref().set_read_timeout(Some(LOOK))?;
    loop {
        match reader.fill_buf() {
            Ok(bytes) => {
                let is_called = !bytes.is_empty();
                reader.get_ref().set_read_timeout(Some(PATIENCE))?;
                return Ok(is_called);
            }
            // A read with a timeout is interrupted when the process is stopped and continued.
            Err(error)
                if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut | ErrorKind::Interrupted) =>
            {
                if ends.load(Ordering::SeqCst) {
                    return Ok(false);
                }
            }
            Err(error) => return Err(error),
        }
    }
}

fn serve(stream: TcpStream, stage: &Stage) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    let mut writer = stream.try_clone()?;
    let mut reader = BufReader::new(stream);
    while is_called(&mut reader, &stage.is_closing)? {
        let head = head(&mut reader)?;
        if let Some(key) = field(&head, "sec-websocket-key") {
            let accept = accept(key);
            write!(
                writer,
                "HTTP/1.1 101 Switching Protocols\r\nconnection: Upgrade\r\nupgrade: websocket\r\nsec-websocket-accept: {accept}\r\n\r\n"
            )?;
            return echo(&mut reader, &mut writer, stage);
        }
        let uploaded = upload(&head, &mut reader)?;
        let is_last = stage.is_leaving.load(Ordering::SeqCst);
        let end = if is_last { "connection: close\r\n" } else { "" };
        if let Some(bytes) = uploaded {
            let text = bytes.to_string();
            write!(writer, "HTTP/1.1 200 OK\r\n{end}content-length: {}\r\n\r\n{text}", text.len())?;
        } else {
            write!(writer, "HTTP/1.1 200 OK\r\n{end}transfer-encoding: chunked\r\n\r\n")?;
            for _ in 0..PIECES {
                write!(writer, "5\r\npiece\r\n")?;
                sleep(PIECE_TIME);
            }
            write!(writer, "0\r\n\r\n")?;
        }
        if is_last {
            return Ok(());
        }
    }
    Ok(())
}

/// Reads a message head.
fn head(reader: &mut impl BufRead) -> std::io::Result<String> {
    let mut head = String::new();
    while reader.read_line(&mut head)? > 2 {}
    Ok(head)
}

/// The value of a header.
pub(crate) fn field<'h>(head: &'h str, name: &str) -> Option<&'h str> {
    let fields = head.lines().filter_map(|line| line.split_once(": "));
    fields.into_iter().find_map(|(one, value)| one.eq_ignore_ascii_case(name).then_some(value))
}

/// The `Sec-WebSocket-Accept` value for a key (RFC 6455, 4.2.2).
pub(crate) fn accept(key: &str) -> String {
    let text = format!("{key}258EAFA5-E914-47DA-95CA-C5AB0DC85B11");
    STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, text.as_bytes()))
}

/// Reads the whole request body and returns its length; `None` if there is no body.
fn upload(head: &str, reader: &mut impl BufRead) -> std::io::Result<Option<u64>> {
    if let Some(length) = field(head, "content-length") {
        let length = length.parse().expect("a length");
        return std::io::copy(&mut reader.take(length), &mut std::io::sink()).map(Some);
    }
    if field(head, "transfer-encoding") != Some("chunked") {
        return Ok(None);
    }
    let mut sum = 0;
    loop {
        let mut line = String::new();
        reader.read_line(&mut line)?;
        let length = u64::from_str_radix(line.trim(), 16).expect("the length of a chunk");
        // Also consume the CRLF after the chunk.
        std::io::copy(&mut reader.take(length + 2), &mut std::io::sink())?;
        if length == 0 {
            return Ok(Some(sum));
        }
        sum += length;
    }
}

/// Echoes a WebSocket's messages, and sends a Close frame when the backend stops.
fn echo(reader: &mut BufReader<TcpStream>, writer: &mut TcpStream, stage: &Stage) -> std::io::Result<()> {
    while is_called(reader, &stage.is_leaving)? {
        let bytes = reader.fill_buf()?;
        let length = bytes.len();
        writer.write_all(bytes)?;
        reader.consume(length);
        if stage.is_leaving.load(Ordering::SeqCst) {
            break;
        }
    }
    writer.write_all(&GOING_AWAY)?;
    // Drain any messages in flight, and the client's Close frame.
    std::io::copy(reader, &mut std::io::sink())?;
    Ok(())
}

/// A WebSocket client that reconnects after a clean close.
#[derive(Debug)]
pub struct Talker {
    address: String,
    target: String,
    key: String,
    open: Option<TcpStream>,
}

impl Talker {
    /// Creates a client for `target` with this API key. It connects on its first message.
    pub fn new(address: &str, target: &str, key: &str) -> Self {
        Self { address: address.to_owned(), target: target.to_owned(), key: key.to_owned(), open: None }
    }

    /// Sends a message and waits for the echo. The WebSocket may end only with a "going away" Close frame; the next
    /// message then opens a new one.
    ///
    /// # Errors
    /// On any other outcome.
    pub fn talk(&mut self) -> Result<(), String> {
        let mut stream = match self.open.take() {
            Some(open) => open,
            None => self.connect()?,
        };
        let text = |error: std::io::Error| error.to_string();
        // The write fails if the peer has just closed. Its Close frame can then still be read.
        let _ = stream.write_all(&MESSAGE);
        let mut begin = [0; 4];
        stream.read_exact(&mut begin).map_err(|error| format!("no answer and no Close frame: {error}"))?;
        if begin == GOING_AWAY {
            return Ok(());
        }
        let mut rest = [0; 6];
        stream.read_exact(&mut rest).map_err(text)?;
        sleep(Duration::from_millis(5));
        self.open = Some(stream);
        if [&begin[..], &rest].concat() == MESSAGE { Ok(()) } else { Err(format!("{begin:?} {rest:?}")) }
    }

    fn connect(&self) -> Result<TcpStream, String> {
        let text = |error: std::io::Error| format!("opening: {error}");
        let mut stream = TcpStream::connect(&self.address).map_err(text)?;
        stream.set_read_timeout(Some(PATIENCE)).map_err(text)?;
        let (target, key) = (&self.target, &self.key);
        write!(
            stream,
            "GET {target} HTTP/1.1\r\nhost: localhost\r\nx-api-key: {key}\r\nconnection: Upgrade\r\nupgrade: websocket\r\n\
             sec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
        )
        .map_err(text)?;
        // Read one byte at a time, because a frame may follow the head directly.
        let (mut head, mut byte) = (Vec::new(), [0]);
        while !head.ends_with(b"\r\n\r\n") {
            stream.read_exact(&mut byte).map_err(text)?;
            head.extend(byte);
        }
        if head.starts_with(b"HTTP/1.1 101 ") { Ok(stream) } else { Err(String::from_utf8_lossy(&head).into_owned()) }
    }
}

/// Uploads a chunked body, and expects the response to report its length.
///
/// # Errors
/// On any other response, or none.
pub fn upload_in_pieces(address: &str, target: &str, key: &str) -> Result<(), String> {
    let run = || -> std::io::Result<String> {
        let mut stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        write!(
            stream,
            "PUT {target} HTTP/1.1\r\nhost: localhost\r\nx-api-key: {key}\r\nconnection: close\r\ntransfer-encoding: chunked\r\n\r\n"
        )?;
        for _ in 0..PIECES {
            write!(stream, "5\r\npiece\r\n")?;
            sleep(PIECE_TIME);
        }
        write!(stream, "0\r\n\r\n")?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        Ok(answer)
    };
    let answer = run().map_err(|error| error.to_string())?;
    let is_whole = answer.starts_with("HTTP/1.1 200 ") && answer.contains(&(PIECES * 5).to_string());
    if is_whole { Ok(()) } else { Err(answer) }
}
