//! An upstream that records how many requests it serves at once, and a client that keeps a response open.
//!
//! The first segment of a path names the group in which a request counts. The second selects the response: see
//! `respond`. A request counts from its head until just before the last byte of its response, or until the gateway
//! closes its connection.

use crate::{
    runtime::runtime,
    streams::{accept, field},
};
use std::{
    collections::BTreeMap,
    io::{self, ErrorKind, Read, Write},
    net::{IpAddr, SocketAddr, TcpStream},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::TcpListener,
    task::AbortHandle,
};

/// The body length of `large`. The gateway splices it.
pub const LARGE_BYTES: usize = 1 << 20;
/// How long `slow` takes.
const SLOW: Duration = Duration::from_millis(30);
/// Longer than any wait for a place.
const PATIENCE: Duration = Duration::from_secs(30);
const CHUNKED: &str = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n5\r\nfirst\r\n";
const WITH_LENGTH: &str = "HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\n";

/// A running upstream, stopped when dropped.
#[derive(Debug)]
pub struct Occupancy {
    address: SocketAddr,
    groups: Arc<Groups>,
    task: AbortHandle,
}

#[derive(Debug, Default)]
struct Groups(Mutex<BTreeMap<String, Group>>);

#[derive(Debug, Default)]
struct Group {
    /// The connections of the running requests, by their number of arrival.
    running: BTreeMap<u64, Arc<TcpStream>>,
    arrived: u64,
    peak: usize,
}

/// A request that counts until this is dropped.
struct Counted<'g> {
    groups: &'g Groups,
    group: &'g str,
    number: u64,
}

/// A client's connection with a request that has not ended. Dropping it closes the connection.
#[derive(Debug)]
pub struct OpenRequest(TcpStream);

impl Occupancy {
    /// Starts the upstream on a free port of this address.
    pub fn start(host: IpAddr) -> Self {
        let listener = runtime().block_on(TcpListener::bind((host, 0))).expect("a free port");
        let address = listener.local_addr().expect("an address");
        let groups = Arc::<Groups>::default();
        let shared = Arc::clone(&groups);
        let task = runtime().spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(stream, Arc::clone(&shared)));
            }
        });
        Self { address, groups, task: task.abort_handle() }
    }

    /// The URL for a resource file.
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// The requests of a group that are running now.
    pub fn running(&self, group: &str) -> usize {
        self.groups.with(group, Group::count)
    }

    /// The requests of a group that have arrived so far.
    pub fn arrived(&self, group: &str) -> u64 {
        self.groups.with(group, |group| group.arrived)
    }

    /// The maximum number of a group's requests that have run at once since the last call.
    pub fn take_peak(&self, group: &str) -> usize {
        self.groups.with(group, |group| {
            let running = group.count();
            std::mem::replace(&mut group.peak, running)
        })
    }
}

impl Drop for Occupancy {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Groups {
    fn with<T>(&self, name: &str, action: impl FnOnce(&mut Group) -> T) -> T {
        let mut groups: MutexGuard<'_, _> = self.0.lock().expect("never poisoned");
        action(groups.entry(name.to_owned()).or_default())
    }

    fn enter<'g>(&'g self, name: &'g str, connection: &Arc<TcpStream>) -> Counted<'g> {
        let number = self.with(name, |group| {
            group.arrived += 1;
            group.running.insert(group.arrived, Arc::clone(connection));
            group.peak = group.count().max(group.peak);
            group.arrived
        });
        Counted { groups: self, group: name, number }
    }
}

impl Group {
    /// Asks the kernel which connections are closed. Their tasks may notice that only after the next request arrives.
    fn count(&mut self) -> usize {
        self.running.retain(|_, connection| match connection.peek(&mut [0]) {
            Ok(length) => length > 0,
            Err(error) => error.kind() == ErrorKind::WouldBlock,
        });
        self.running.len()
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.groups.with(self.group, |group| group.running.remove(&self.number));
    }
}

/// Serves requests without a body.
async fn serve(stream: tokio::net::TcpStream, groups: Arc<Groups>) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let stream = stream.into_std()?;
    let connection = Arc::new(stream.try_clone()?);
    let mut stream = BufReader::new(tokio::net::TcpStream::from_std(stream)?);
    loop {
        let mut head = String::new();
        while stream.read_line(&mut head).await? > 2 {}
        let [_, _, group, kind, ..] = head.splitn(5, [' ', '/']).collect::<Vec<_>>()[..] else { return Ok(()) };
        let counted = groups.enter(group, &connection);
        let Some(end) = respond(&mut stream, &head, kind, counted.number).await? else { return Ok(()) };
        drop(counted);
        stream.write_all(end.as_bytes()).await?;
    }
}

/// Writes the start of a response and returns its end. `None` closes the connection.
async fn respond(
    stream: &mut BufReader<tokio::net::TcpStream>,
    head: &str,
    kind: &str,
    number: u64,
) -> io::Result<Option<String>> {
    let (start, end) = match kind {
        _ if head.starts_with("HEAD ") => (String::new(), Some(WITH_LENGTH.to_owned())),
        "length" | "slow" => (String::new(), Some(format!("{WITH_LENGTH}done"))),
        "empty" => (String::new(), Some("HTTP/1.1 204 No Content\r\n\r\n".to_owned())),
        "chunked" => (CHUNKED.to_owned(), Some("0\r\n\r\n".to_owned())),
        "large" => {
            let body = "x".repeat(LARGE_BYTES - 1);
            (format!("HTTP/1.1 200 OK\r\ncontent-length: {LARGE_BYTES}\r\n\r\n{body}"), Some("x".to_owned()))
        }
        // Every second attempt gets a response.
        "flaky" => (String::new(), number.is_multiple_of(2).then(|| format!("{WITH_LENGTH}done"))),
        "reset" | "silent" => (String::new(), None),
        "broken" | "stream" => (CHUNKED.to_owned(), None),
        "socket" => {
            let accept = accept(field(head, "sec-websocket-key").unwrap_or_default());
            let headers = format!("connection: Upgrade\r\nupgrade: websocket\r\nsec-websocket-accept: {accept}");
            (format!("HTTP/1.1 101 Switching Protocols\r\n{headers}\r\n\r\n"), None)
        }
        _ => (String::new(), Some("HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\n\r\n".to_owned())),
    };
    stream.write_all(start.as_bytes()).await?;
    match kind {
        "slow" => tokio::time::sleep(SLOW).await,
        // Until the gateway closes the connection, or relays a WebSocket's first frame.
        "silent" | "stream" | "socket" => drop(stream.fill_buf().await?),
        _ => {}
    }
    Ok(end)
}

impl OpenRequest {
    /// Sends a GET with these header lines, each with its line ending, and does not wait for the response.
    pub fn send(address: &str, path: &str, headers: &str) -> Result<Self, String> {
        let send = || {
            let mut stream = TcpStream::connect(address)?;
            stream.set_read_timeout(Some(PATIENCE))?;
            stream.write_all(format!("GET {path} HTTP/1.1\r\nhost: localhost\r\n{headers}\r\n").as_bytes())?;
            Ok(Self(stream))
        };
        send().map_err(|error: io::Error| format!("{address}: {error}"))
    }

    /// Waits for the head of the response. Unless its status is 200 or 101, the error starts with the status.
    pub fn admitted(mut self) -> Result<Self, String> {
        let (mut head, mut byte) = (Vec::new(), [0]);
        while !head.ends_with(b"\r\n\r\n") {
            self.0.read_exact(&mut byte).map_err(|error| format!("no response: {error}"))?;
            head.extend(byte);
        }
        let head = String::from_utf8_lossy(&head);
        let status = head.trim_start_matches("HTTP/1.1 ");
        if status.starts_with("200") || status.starts_with("101") { Ok(self) } else { Err(status.to_owned()) }
    }

    /// Sends further bytes, such as a WebSocket's frame.
    pub fn write(&mut self, bytes: &[u8]) {
        self.0.write_all(bytes).expect("the connection is open");
    }

    /// Whether the gateway has not closed the connection. Discards what has arrived.
    pub fn is_open(&self) -> bool {
        self.0.set_nonblocking(true).expect("a socket");
        let copied = io::copy(&mut &self.0, &mut io::sink());
        self.0.set_nonblocking(false).expect("a socket");
        copied.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    }
}
