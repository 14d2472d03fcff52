//! The load generator: one thread with many connections. A closed loop sends as fast as responses arrive. An
//! open loop sends at a constant rate regardless of responses, and measures latency from when a request was due.
//! `http1` and `http2` implement the protocols, and `clock` schedules the requests.

mod clock;
mod http1;
mod http2;

use rustls::{ClientConfig, RootCertStore, crypto::aws_lc_rs};
use rustls_pki_types::{CertificateDer, ServerName, pem::PemObject};
use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    io::{Error, Result},
    net::SocketAddr,
    path::Path,
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
        mpsc,
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};
use tokio::{
    net::TcpStream,
    sync::{Notify, oneshot},
};
use tokio_rustls::TlsConnector;

/// The protocol used towards the gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// HTTP/1.1 over TCP.
    Plain,
    /// HTTP/1.1 over TLS 1.3.
    Tls,
    /// HTTP/2 over TLS 1.3.
    Http2,
    /// gRPC calls over HTTP/2 and TLS 1.3.
    Grpc,
}

impl Protocol {
    fn is_http2(self) -> bool {
        matches!(self, Self::Http2 | Self::Grpc)
    }
}

/// The size and form of the messages. All but `Small` need HTTP/1.1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// A GET with three headers on a keep-alive connection, and a response of 1 KiB.
    Small,
    /// Each request has a connection of its own, which it asks the gateway to close.
    NewConnection,
    /// A POST with a body of [`POST_BYTES`].
    Post,
    /// A GET with 20 headers of about 2 KiB in all, half of it cookies.
    ManyHeaders,
    /// A response body of this many bytes.
    Download(usize),
    /// Like `Small`, with a random caller in each request. The only key must be [`Callers::KEY`].
    Crowd(Callers),
}

/// The callers of a crowd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Callers {
    /// How many there are at a time.
    pub present: u64,
    /// After this many requests of all callers, one leaves and a new one comes.
    pub requests_each: u64,
    /// The connections that they share.
    pub connections: usize,
}

impl Callers {
    /// The text that each request replaces with its caller.
    pub const KEY: &str = "0000000000000000";

    /// The caller of the next request. The sequence continues across loads, so that a new caller stays new.
    fn next(self) -> u64 {
        static REQUESTS: AtomicU64 = AtomicU64::new(0);
        let number = REQUESTS.fetch_add(1, Ordering::Relaxed);
        number / self.requests_each + crate::site::scramble(number) % self.present
    }
}

/// The body of a POST.
pub const POST_BYTES: usize = 2048;

impl Shape {
    /// The size of the upstream's response body.
    pub fn response_bytes(self) -> usize {
        if let Self::Download(bytes) = self { bytes } else { 1024 }
    }

    /// The number of HTTP/1.1 connections, each with one request at a time.
    fn connections(self) -> usize {
        match self {
            Self::Small | Self::Post | Self::ManyHeaders => 64,
            Self::Download(..=65_536) => 32,
            Self::NewConnection => 16,
            Self::Download(_) => 8,
            Self::Crowd(callers) => callers.connections,
        }
    }
}

/// When requests are sent.
#[derive(Clone, Copy, Debug)]
pub enum Pace {
    /// Each connection sends its next request when the response arrives.
    Closed,
    /// This many requests per second.
    Open(u32),
}

/// The number of HTTP/2 connections.
const CONNECTIONS_HTTP2: usize = 16;
/// Concurrent requests per HTTP/2 connection.
const STREAMS: usize = 8;
/// The delay before reopening a failed connection.
const PAUSE: Duration = Duration::from_millis(20);

/// The destination and the kind of the requests.
#[derive(Clone, Debug)]
pub struct Target {
    /// The gateways. Connections, and in an open loop requests, are distributed round-robin.
    pub addresses: Vec<SocketAddr>,
    /// The protocol.
    pub protocol: Protocol,
    /// The size and form of the messages.
    pub shape: Shape,
    /// Sent round-robin as `X-Api-Key`. If empty, requests carry no key.
    pub keys: Vec<String>,
    /// The CA that the gateway's certificate must chain to.
    pub authority: std::path::PathBuf,
}

/// A running load generator.
#[derive(Debug)]
pub struct Load {
    counts: Arc<Counts>,
    stop: oneshot::Sender<()>,
    thread: JoinHandle<Vec<u64>>,
}

/// The live counters of request outcomes.
#[derive(Debug, Default)]
struct Counts {
    open: AtomicU64,
    done: AtomicU64,
    limited: AtomicU64,
    refused: AtomicU64,
    failed: AtomicU64,
    /// Open loop only: the requests that were due.
    offered: AtomicU64,
    record: AtomicBool,
    hold: AtomicBool,
}

/// A snapshot of the request counters.
#[derive(Clone, Copy, Debug, Default)]
pub struct Count {
    /// Due so far, in an open loop.
    pub offered: u64,
    /// Answered with 200.
    pub done: u64,
    /// Answered with 429.
    pub limited: u64,
    /// Answered with anything else.
    pub refused: u64,
    /// Not answered.
    pub failed: u64,
}

/// The state shared by the thread's tasks.
struct Shared {
    counts: Arc<Counts>,
    pace: Pace,
    shape: Shape,
    /// One lane per gateway.
    lanes: Vec<Lane>,
    latencies: RefCell<Vec<u64>>,
    next: Cell<usize>,
}

/// Open loop only: the queue of due requests for one gateway.
#[derive(Default)]
struct Lane {
    /// The due times of requests that no connection has taken yet.
    due: RefCell<VecDeque<Instant>>,
    wake: Notify,
}

impl Load {
    /// Starts the load, and returns once all connections are open.
    ///
    /// # Errors
    /// If the connections do not open.
    pub fn start(target: &Target, pace: Pace) -> std::result::Result<Self, String> {
        let counts = Arc::new(Counts::default());
        let (stop, stopped) = oneshot::channel();
        let (target, theirs) = (target.clone(), Arc::clone(&counts));
        let wanted = if target.protocol.is_http2() { CONNECTIONS_HTTP2 } else { target.shape.connections() };
        let (ended, has_ended) = mpsc::channel::<()>();
        let thread = std::thread::Builder::new()
            .name("load".to_owned())
            .spawn(move || {
                let _ended = ended;
                run(&target, pace, wanted, theirs, stopped)
            })
            .expect("a thread");
        let load = Self { counts, stop, thread };
        let began = Instant::now();
        while load.counts.open.load(Ordering::Relaxed) < wanted as u64 {
            if began.elapsed() > Duration::from_secs(20)
                || has_ended.try_recv() == Err(mpsc::TryRecvError::Disconnected)
            {
                return Err(format!("of {wanted} connections not all open: {:?}", load.counts));
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        Ok(load)
    }

    /// The request counters so far.
    pub fn count(&self) -> Count {
        Count {
            offered: self.counts.offered.load(Ordering::Relaxed),
            done: self.counts.done.load(Ordering::Relaxed),
            limited: self.counts.limited.load(Ordering::Relaxed),
            refused: self.counts.refused.load(Ordering::Relaxed),
            failed: self.counts.failed.load(Ordering::Relaxed),
        }
    }

    /// Starts recording latencies.
    pub fn record(&self) {
        self.counts.record.store(true, Ordering::Relaxed);
    }

    /// Stops scheduling new requests.
    pub fn hold(&self) {
        self.counts.hold.store(true, Ordering::Relaxed);
    }

    /// Stops the load and returns the recorded latencies in nanoseconds, sorted ascending.
    pub fn stop(self) -> Vec<u64> {
        let _ = self.stop.send(());
        let mut latencies = self.thread.join().expect("the load does not panic");
        latencies.sort_unstable();
        latencies
    }
}

fn run(
    target: &Target,
    pace: Pace,
    connections: usize,
    counts: Arc<Counts>,
    stopped: oneshot::Receiver<()>,
) -> Vec<u64> {
    let shared = Rc::new(Shared {
        counts,
        pace,
        shape: target.shape,
        lanes: target.addresses.iter().map(|_| Lane::default()).collect(),
        latencies: RefCell::default(),
        next: Cell::new(0),
    });
    let requests = Rc::new(match target.protocol {
        Protocol::Http2 | Protocol::Grpc => http2::requests(&target.keys),
        Protocol::Plain | Protocol::Tls => http1::requests(&target.keys, target.shape),
    });
    let tls = connector(target);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let tasks = tokio::task::LocalSet::new();
    for number in 0..connections {
        let lane = number % target.addresses.len();
        let (shared, requests, tls, target) = (Rc::clone(&shared), Rc::clone(&requests), tls.clone(), target.clone());
        tasks.spawn_local(async move {
            loop {
                let ended = connection(&target, lane, &tls, &requests, &shared).await;
                if ended.is_err() {
                    shared.counts.failed.fetch_add(1, Ordering::Relaxed);
                }
                if ended.is_err() || target.shape != Shape::NewConnection {
                    tokio::time::sleep(PAUSE).await;
                }
            }
        });
    }
    if let Pace::Open(rate) = pace {
        tasks.spawn_local(clock::tick(rate, Rc::clone(&shared)));
    }
    let _ = tasks.block_on(&runtime, stopped);
    drop(tasks);
    shared.latencies.take()
}

async fn connection(
    target: &Target,
    lane: usize,
    tls: &TlsConnector,
    requests: &[Vec<u8>],
    shared: &Shared,
) -> Result<()> {
    let tcp = TcpStream::connect(target.addresses[lane]).await?;
    tcp.set_nodelay(true)?;
    if target.protocol == Protocol::Plain {
        return http1::speak(tcp, requests, shared, lane).await;
    }
    let name = ServerName::try_from("localhost").map_err(Error::other)?;
    let stream = tls.connect(name, tcp).await?;
    match target.protocol {
        Protocol::Http2 | Protocol::Grpc => {
            http2::speak(stream, requests, shared, STREAMS, target.protocol == Protocol::Grpc).await
        }
        Protocol::Plain | Protocol::Tls => http1::speak(stream, requests, shared, lane).await,
    }
}

/// Offers a single cipher suite, so that every gateway uses the same one.
fn connector(target: &Target) -> TlsConnector {
    let provider = rustls::crypto::CryptoProvider {
        cipher_suites: vec![aws_lc_rs::cipher_suite::TLS13_AES_128_GCM_SHA256],
        ..aws_lc_rs::default_provider()
    };
    let mut config = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("TLS 1.3")
        .with_root_certificates(roots(&target.authority))
        .with_no_client_auth();
    let protocol: &[u8] = if target.protocol.is_http2() { b"h2" } else { b"http/1.1" };
    config.alpn_protocols = vec![protocol.to_vec()];
    TlsConnector::from(Arc::new(config))
}

fn roots(file: &Path) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_file_iter(file).expect("a PEM file") {
        roots.add(certificate.expect("a certificate")).expect("an authority");
    }
    roots
}

impl Shared {
    /// Waits for the next request on a free connection and returns its due time. A closed loop returns `None` at once.
    async fn turn(&self, lane: usize) -> Option<Instant> {
        if matches!(self.pace, Pace::Closed) {
            return None;
        }
        let lane = &self.lanes[lane];
        loop {
            if let Some(due) = lane.due.borrow_mut().pop_front() {
                return Some(due);
            }
            lane.wake.notified().await;
        }
    }

    /// The index of the next request, which is also the index of its key.
    fn next(&self, of: usize) -> usize {
        let next = self.next.get();
        self.next.set(if next + 1 == of { 0 } else { next + 1 });
        next
    }

    fn opened(&self) {
        self.counts.open.fetch_add(1, Ordering::Relaxed);
    }

    fn answered(&self, status: [u8; 3], due: Option<Instant>) {
        let count = match &status {
            b"200" => &self.counts.done,
            b"429" => &self.counts.limited,
            _ => &self.counts.refused,
        };
        count.fetch_add(1, Ordering::Relaxed);
        if let Some(due) = due
            && self.counts.record.load(Ordering::Relaxed)
        {
            let nanoseconds = u64::try_from(due.elapsed().as_nanos()).unwrap_or(u64::MAX);
            self.latencies.borrow_mut().push(nanoseconds);
        }
    }
}
