//! Listeners and the connections they accept: how bytes reach the gateway. What a request means is not decided here.
//!
//! Every worker has its own listener on the same port (`SO_REUSEPORT`): the kernel hands each connection to one of them,
//! and it stays with that worker to its end.

pub(crate) mod admission;
pub(crate) mod client_body;
pub(crate) mod connection;
pub(crate) mod http1;
mod http2;
mod proxy_protocol;
mod serving;
pub(crate) mod stream;
pub(crate) mod tls;
mod watch;
mod wire;

use crate::{GatewayStartError, Worker, challenges, coalesced_writer::CoalescedWriter};
use admission::{AdmittedConnection, ConnectionAdmission};
use arc_swap::ArcSwap;
use connection::Protocol;
use connections::{ConnectionPermit, ConnectionPhase, FIRST_BYTES_TIMEOUT};
use futures::future::BoxFuture;
use http::HeaderValue;
use metrics::counter;
use rustls::{ServerConfig, server::Acceptor};
use socket2::{Domain, SockFilter, Socket, Type};
use std::{
    fmt, io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};
use tls::WorkerTls;
pub use tls::{ClientAuthorities, Expiry, ServerCertificate, server_config};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    time::timeout,
};
use tokio_rustls::{LazyConfigAcceptor, TlsAcceptor, server::TlsStream};

/// Connections that wait to be accepted.
const BACKLOG: i32 = 4096;
/// How long a closing listener waits for handshakes of TCP that have begun: a round trip or two.
const QUEUE_PATIENCE: Duration = Duration::from_millis(300);
/// A program for the kernel's filter of a listening socket: drops what would begin a connection, and nothing else. It
/// sees segments from their TCP header on, and in its byte 13 the flags.
const NO_NEW_CONNECTIONS: [SockFilter; 4] = [
    // The byte at 13.
    SockFilter::new(0x30, 0, 0, 13),
    // Is SYN set? (A listener gets none with SYN and ACK.)
    SockFilter::new(0x45, 0, 1, 0x02),
    // Then nothing of it is kept,
    SockFilter::new(0x06, 0, 0, 0),
    // else all.
    SockFilter::new(0x06, 0, 0, u32::MAX),
];
/// The first bytes of an HTTP/2 connection. Without TLS they alone say which protocol the client speaks.
const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Where the listeners are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ListenerAddresses {
    /// Without TLS.
    pub plain: Option<SocketAddr>,
    /// With TLS.
    pub tls: Option<SocketAddr>,
}

/// The certificates of the TLS listener, and whose certificates it takes.
#[derive(Clone, Debug)]
pub struct Certificates {
    /// The one whose names fit the client's SNI is shown, else the first. What the cluster keeps comes before them.
    pub shown: Vec<Arc<ServerCertificate>>,
    /// Who signs those of clients; without it they are not asked for any.
    pub clients: Option<ClientAuthorities>,
}

/// Certificates that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    /// There is none.
    #[error("the TLS listener has no certificate")]
    None,
    /// The private key cannot be used.
    #[error("the private key cannot be used: {0}")]
    Key(String),
    /// The private key belongs to none of the certificates.
    #[error("the private key does not belong to the certificate")]
    KeyMismatch,
    /// The private key belongs to a certificate that is not the first.
    #[error("the chain is in the wrong order: the server's own certificate must come first")]
    Order,
    /// It is damaged, or says what cannot be.
    #[error("the certificate cannot be used: {0}")]
    Unusable(String),
}

/// A listener of one worker.
pub(crate) struct Listener {
    pub(crate) socket: std::net::TcpListener,
    /// The certificates in force, if it speaks TLS.
    pub(crate) tls: Option<Arc<ArcSwap<WorkerTls>>>,
}

/// Opens one listener for each worker on the same address. With port 0 the first one chooses.
pub(crate) fn open(
    address: SocketAddr,
    workers: usize,
) -> Result<(SocketAddr, Vec<std::net::TcpListener>), GatewayStartError> {
    let failed = |source| GatewayStartError::Listen { address, source };
    if address.port() != 0 {
        // The listeners of the workers share the port, so another program of the same user could share it too,
        // unnoticed. Binding it once without sharing fails if it is in use.
        socket(address, false).map_err(failed)?;
    }
    let first: std::net::TcpListener = socket(address, true).map_err(failed)?;
    let bound = first.local_addr().map_err(failed)?;
    let mut listeners = vec![first];
    for _ in 1..workers {
        listeners.push(socket(bound, true).map_err(failed)?);
    }
    for listener in &listeners {
        // Only now: a listener that is not served would take connections and leave them waiting.
        socket2::SockRef::from(listener).listen(BACKLOG).map_err(failed)?;
    }
    Ok((bound, listeners))
}

fn socket(address: SocketAddr, shares: bool) -> io::Result<std::net::TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    // Connections of a process that has just ended do not hold the port.
    socket.set_reuse_address(true)?;
    if shares {
        socket.set_reuse_port(true)?;
    }
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    Ok(socket.into())
}

/// Accepts connections until the node closes, and then those that are in its queue.
pub(crate) async fn accept(worker: Arc<Worker>, listener: Listener) {
    let _accepting = ActiveListener(Arc::clone(&worker));
    let Listener { socket, tls } = listener;
    let listener = match TcpListener::from_std(socket) {
        Ok(listener) => listener,
        Err(error) => {
            tracing::error!(%error, "a listener cannot be served");
            return;
        }
    };
    let admission = Arc::new(ConnectionAdmission::new(Arc::clone(&worker), tls));
    tokio::select! {
        () = admission.admit_all(&listener) => {}
        () = worker.shared.draining.closing() => close(&admission, listener).await,
    }
}

/// Takes the connections that the kernel has made for this listener, or is about to make, and closes it. Clients take
/// them for open, and may have sent a request already: closing at once would reset them. Others that share the port do not
/// take them over.
async fn close(admission: &Arc<ConnectionAdmission>, listener: TcpListener) {
    if admission.worker.shared.draining.last_call().is_zero() {
        return;
    }
    // From here on the kernel ignores new connection attempts. A client that repeats its attempt after a second is
    // refused, and knows that the node has taken nothing from it.
    if let Err(error) = socket2::SockRef::from(&listener).attach_filter(&NO_NEW_CONNECTIONS) {
        tracing::warn!(%error, "a listener closes while clients may be connecting");
    }
    let _ = timeout(QUEUE_PATIENCE, admission.admit_all(&listener)).await;
    let Ok(listener) = listener.into_std() else { return };
    while let Ok((stream, peer)) = listener.accept() {
        let stream = stream.set_nonblocking(true).and_then(|()| TcpStream::from_std(stream));
        if let Ok(stream) = stream {
            admission.admit(stream, peer);
        }
    }
}

/// A listener that accepts, or takes what is queued.
struct ActiveListener(Arc<Worker>);

impl Drop for ActiveListener {
    fn drop(&mut self) {
        self.0.shared.draining.listener_closed();
    }
}

async fn plain(place: AdmittedConnection, stream: TcpStream, peer: SocketAddr) {
    // What it takes to begin is given back before the connection is served.
    if let Some(served) = Box::pin(identified(&place, stream, peer)).await {
        served.await;
    }
}

async fn encrypted(
    place: AdmittedConnection,
    counted: ConnectionPermit,
    stream: TcpStream,
    peer: SocketAddr,
    tls: Arc<WorkerTls>,
) {
    if let Some(served) = Box::pin(secured(&place, counted, stream, peer, tls)).await {
        served.await;
    }
}

/// A connection whose protocol is known, ready to be served.
async fn identified(
    place: &AdmittedConnection,
    mut stream: TcpStream,
    peer: SocketAddr,
) -> Option<BoxFuture<'static, ()>> {
    let patience = place.worker().shared.settings.caps.header_read_timeout;
    let (protocol, prefix) = patiently(place, patience, "head", sniff(&mut stream)).await??;
    place.state.set(ConnectionPhase::Started);
    Some(serving::serve(place, peer, None, protocol, CoalescedWriter(stream), &prefix))
}

/// Waits for the beginning of a connection: not too long, less so while the node closes, and not at all once others need
/// its place.
async fn patiently<T>(
    place: &AdmittedConnection,
    patience: Duration,
    what: &'static str,
    beginning: impl Future<Output = T>,
) -> Option<T> {
    tokio::select! {
        begun = timeout(patience, beginning) => begun.inspect_err(|_| connection::end_stalled(what)).ok(),
        () = place.worker().shared.draining.last_call_over() => None,
        () = place.state.ended() => None,
    }
}

/// Reads until it is clear which protocol the client speaks. Nothing if it went away.
async fn sniff(stream: &mut TcpStream) -> Option<(Protocol, Vec<u8>)> {
    let mut prefix = Vec::with_capacity(PREFACE.len());
    loop {
        let mut limited = (&mut *stream).take((PREFACE.len() - prefix.len()) as u64);
        if limited.read_buf(&mut prefix).await.ok()? == 0 {
            return None;
        }
        if !PREFACE.starts_with(&prefix) {
            return Some((Protocol::Http1, prefix));
        }
        if prefix.len() == PREFACE.len() {
            return Some((Protocol::Http2, prefix));
        }
    }
}

/// A connection whose handshake is done, ready to be served.
async fn secured(
    place: &AdmittedConnection,
    _counted: ConnectionPermit,
    stream: TcpStream,
    peer: SocketAddr,
    tls: Arc<WorkerTls>,
) -> Option<BoxFuture<'static, ()>> {
    let shared = &place.worker().shared;
    let patience = shared.settings.caps.handshake_timeout;
    patiently(place, patience.min(FIRST_BYTES_TIMEOUT), "handshake", stream.readable()).await?.ok()?;
    place.state.set(ConnectionPhase::Started);
    let challenges = shared.challenges.load().tls();
    let handshake = accept_tls(Arc::clone(&tls.config), challenges, CoalescedWriter(stream));
    let failed = |reason: &'static str, error: &dyn fmt::Display| {
        counter!("quorate_tls_handshakes_failed_total", "reason" => reason).increment(1);
        tracing::debug!(%peer, reason, %error, "no TLS with a client");
    };
    let stream = patiently(place, patience, "handshake", handshake).await?;
    let mut stream = stream.map_err(|error| failed(tls::failure_reason(&error), &error)).ok()?;
    if stream.get_ref().1.alpn_protocol() == Some(challenges::PROTOCOL) {
        // The authority has seen the certificate that it asked for.
        let _ = patiently(place, patience, "handshake", stream.shutdown()).await;
        return None;
    }
    let (_, session) = stream.get_ref();
    let identity = tls.identity(session, shared.clock.time().wall);
    let identity = identity.map_err(|error| failed("expired-certificate", &error)).ok()?;
    let protocol = if session.alpn_protocol() == Some(b"h2") { Protocol::Http2 } else { Protocol::Http1 };
    let shown = tls.shown(session.server_name(), identity);
    // Boxed, because it is large and handed on several times.
    Some(serving::serve(place, peer, Some(shown), protocol, Box::new(stream), &[]))
}

/// Does the handshake. `challenges` are for authorities that look whose a domain is, while there are any.
async fn accept_tls(
    config: Arc<ServerConfig>,
    challenges: Option<Arc<ServerConfig>>,
    stream: CoalescedWriter<TcpStream>,
) -> io::Result<TlsStream<CoalescedWriter<TcpStream>>> {
    let Some(challenges) = challenges else { return TlsAcceptor::from(config).accept(stream).await };
    let begun = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
    let offered = begun.client_hello().alpn().map(|mut offered| offered.any(|one| one == challenges::PROTOCOL));
    begun.into_stream(if offered == Some(true) { challenges } else { config }).await
}

/// An address as a header field says it.
fn headers_of(address: IpAddr) -> HeaderValue {
    HeaderValue::from_str(&address.to_string()).unwrap_or(HeaderValue::from_static("unknown"))
}
