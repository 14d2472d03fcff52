//! Bad clients: they send slowly, never send, never read, send far too much, or do not speak HTTP. A node must close
//! each of these connections in bounded time, without affecting other clients.

use super::load::connect;
use sim::random::Random;
use std::{
    collections::BTreeMap,
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tests::runtime::runtime;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

/// A connection that is still open this long after the idle timeout counts as never closed.
const PATIENCE: Duration = Duration::from_secs(90);
/// The receive buffer of a client that never reads. With the kernel's default of megabytes, a node on a busy machine
/// could keep responding for minutes before a write blocks.
const UNREAD_BYTES: u32 = 4 * 1024;

/// A bad client's behaviour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// Sends a request head one byte at a time.
    SlowHead,
    /// Sends nothing.
    Silent,
    /// Sends half a request, then nothing.
    Half,
    /// Sends many requests and never reads a response.
    NeverReads,
    /// Sends an endless header.
    Oversize,
    /// Sends a body larger than any limit.
    LargeBody,
    /// Sends random bytes.
    Garbage,
    /// Resets the connection in the middle of a request.
    Reset,
}

const KINDS: [(Kind, &str); 8] = [
    (Kind::SlowHead, "slow-head"),
    (Kind::Silent, "silent"),
    (Kind::Half, "half"),
    (Kind::NeverReads, "never-reads"),
    (Kind::Oversize, "oversize"),
    (Kind::LargeBody, "large-body"),
    (Kind::Garbage, "garbage"),
    (Kind::Reset, "reset"),
];

/// The running bad clients. They run until the program exits.
#[derive(Debug)]
pub struct Bad(Arc<[Count; 8]>);

#[derive(Debug, Default)]
struct Count {
    ended: AtomicU64,
    endless: AtomicU64,
}

/// The number of finished connections of one kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct Ended {
    /// Connections closed by the node or by the client.
    pub ended: u64,
    /// Connections that the node left open for too long.
    pub endless: u64,
}

impl Bad {
    /// The counts by kind, since the start.
    #[must_use]
    pub fn ended(&self) -> BTreeMap<&'static str, Ended> {
        let count = |count: &Count| Ended {
            ended: count.ended.load(Ordering::Relaxed),
            endless: count.endless.load(Ordering::Relaxed),
        };
        KINDS.iter().zip(self.0.iter()).map(|((_, name), counted)| (*name, count(counted))).collect()
    }
}

/// How many kinds there are.
pub const KINDS_COUNT: usize = KINDS.len();

/// Starts `clients` bad clients, each cycling through the kinds, against nodes with the given idle timeout.
#[must_use]
pub fn start(gateways: &[SocketAddr], clients: usize, idle_timeout: Duration, seed: u64) -> Bad {
    let counts: Arc<[Count; 8]> = Arc::default();
    for client in 0..clients {
        let (counts, gateways) = (Arc::clone(&counts), gateways.to_vec());
        let mut random = Random::new(seed ^ 0xbad ^ ((client as u64) << 32));
        runtime().spawn(async move {
            // Each client starts with a different kind, so that the first few cover all kinds.
            for kind in client.. {
                let place = kind % KINDS.len();
                let (Some((kind, _)), Some(count)) = (KINDS.get(place), counts.get(place)) else { return };
                match tokio::time::timeout(idle_timeout + PATIENCE, misbehave(*kind, &gateways, client, &mut random))
                    .await
                {
                    // A failed connection attempt is not counted.
                    Ok(Err(Unconnected)) => {}
                    Ok(Ok(())) => drop(count.ended.fetch_add(1, Ordering::Relaxed)),
                    Err(_) => drop(count.endless.fetch_add(1, Ordering::Relaxed)),
                }
                tokio::time::sleep(Duration::from_millis(random.between(50, 500))).await;
            }
        });
    }
    Bad(counts)
}

struct Unconnected;

/// Misbehaves on one connection until it is closed.
async fn misbehave(kind: Kind, gateways: &[SocketAddr], client: usize, random: &mut Random) -> Result<(), Unconnected> {
    // Pick a random node each time.
    let client = client + usize::try_from(random.between(0, 9)).unwrap_or(0);
    let unread = (kind == Kind::NeverReads).then_some(UNREAD_BYTES);
    let mut stream = connect(gateways, client, unread).await.map_err(|_| Unconnected)?;
    // An error also means that the connection has ended.
    drop(speak(kind, &mut stream, random).await);
    Ok(())
}

async fn speak(kind: Kind, stream: &mut TcpStream, random: &mut Random) -> io::Result<()> {
    const HEAD: &[u8] = b"GET /soak/x HTTP/1.1\r\nhost: soak.example\r\n";
    match kind {
        Kind::SlowHead => {
            for byte in HEAD.iter().cycle() {
                stream.write_all(&[*byte]).await?;
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        }
        Kind::Silent => {}
        Kind::Half => stream.write_all(HEAD).await?,
        Kind::NeverReads => {
            let request = [HEAD, b"\r\n"].concat();
            while stream.write_all(&request).await.is_ok() {}
            return Ok(());
        }
        Kind::Oversize => {
            stream.write_all(HEAD).await?;
            stream.write_all(b"x-endless: ").await?;
            return pour(stream, b"x").await;
        }
        Kind::LargeBody => {
            stream
                .write_all(b"POST /soak/x HTTP/1.1\r\nhost: soak.example\r\ncontent-length: 99999999999\r\n\r\n")
                .await?;
            return pour(stream, &[0]).await;
        }
        Kind::Garbage => {
            let bytes: Vec<u8> = (0..random.between(1, 512)).flat_map(|_| random.next().to_le_bytes()).collect();
            stream.write_all(&bytes).await?;
        }
        Kind::Reset => {
            stream.write_all(HEAD).await?;
            stream.set_zero_linger()?;
            return Ok(());
        }
    }
    read_to_end(stream).await
}

/// Writes until a write fails, or until the node has responded and closed the connection.
async fn pour(stream: &mut TcpStream, what: &[u8]) -> io::Result<()> {
    let piece = what.repeat(16 * 1024);
    let (mut from, mut to) = stream.split();
    let writing = async { while to.write_all(&piece).await.is_ok() {} };
    let reading = async {
        let mut bytes = [0; 4096];
        while from.read(&mut bytes).await.is_ok_and(|read| read > 0) {}
    };
    tokio::select! {
        () = writing => {}
        () = reading => {}
    }
    Ok(())
}

async fn read_to_end(stream: &mut TcpStream) -> io::Result<()> {
    let mut bytes = [0; 4096];
    while stream.read(&mut bytes).await? > 0 {}
    Ok(())
}
