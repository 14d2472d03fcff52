//! Listeners and the connections they accept: how bytes reach the gateway. Requests are not interpreted here.
//!
//! Every worker has its own listener on the same port (`SO_REUSEPORT`): the kernel hands each connection to one of them,
//! and it stays with that worker to its end.

pub(crate) mod admission;
pub(crate) mod deferral;
pub(crate) mod http1;
mod http2;
pub(crate) mod proxy_protocol;
mod recheck;
mod serving;
mod streams;
pub(crate) mod watch;
mod wire;

pub use crate::tls::{
    CertificateError, Certificates, ClientAuthorities, ClientVerifier, Expiry, ServerCertificate, server_config,
};
pub use proxy_protocol::skip_proxy_header;

use crate::{
    io::{
        LONG_PIECE_BYTES,
        client_socket::{ClientListener, ClientSocket},
        coalesced_writer::CoalescedWriter,
        silence,
    },
    options::GatewayStartError,
    request::connection::{self, Protocol},
    state::{challenges, listener::NamedListener, worker::Worker},
    tls::{self, WorkerTls},
};
use admission::{AdmittedConnection, ConnectionAdmission};
use arc_swap::ArcSwap;
use bytes::BytesMut;
use connections::{ConnectionPermit, ConnectionPhase, FIRST_BYTES_TIMEOUT};
use futures::future::BoxFuture;
use metrics::counter;
use reasons::Reason;
use rustls::{ServerConfig, server::Acceptor};
#[cfg(target_os = "linux")]
use socket2::SockFilter;
use socket2::{Domain, Socket, Type};
use std::{fmt, io, net::SocketAddr, sync::Arc, time::Duration};
use tokio::{io::AsyncWriteExt, sync::watch::Receiver, time::timeout};
use tokio_rustls::{LazyConfigAcceptor, TlsAcceptor, server::TlsStream};

/// Connections that wait to be accepted.
const BACKLOG: i32 = 4096;
/// How long a closing listener waits for TCP handshakes in progress: a round trip or two.
const ACCEPT_QUEUE_DRAIN_TIMEOUT: Duration = Duration::from_millis(300);
/// A BPF filter for a listening socket that drops SYN segments and nothing else. It sees segments from the TCP header
/// on, where byte 13 holds the flags.
#[cfg(target_os = "linux")]
const NO_NEW_CONNECTIONS: [SockFilter; 4] = [
    // Load byte 13.
    SockFilter::new(0x30, 0, 0, 13),
    // Is SYN set? (A listener gets no SYN-ACK.)
    SockFilter::new(0x45, 0, 1, 0x02),
    // If so, drop the segment.
    SockFilter::new(0x06, 0, 0, 0),
    // Otherwise accept it.
    SockFilter::new(0x06, 0, 0, u32::MAX),
];
/// How much is encrypted for one write: a piece of a body, with a head or a chunk's framing.
const ENCRYPTED_BYTES_MAX: usize = LONG_PIECE_BYTES + 4096;
/// The first bytes of an HTTP/2 connection. Without TLS, only they show which protocol the client speaks.
const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The addresses of the listeners.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ListenerAddresses {
    /// Without TLS.
    pub plain: Option<SocketAddr>,
    /// With TLS.
    pub tls: Option<SocketAddr>,
    /// For decisions.
    pub decisions: Option<SocketAddr>,
}

/// A listener of one worker.
pub(crate) struct Listener {
    pub(crate) socket: std::net::TcpListener,
    /// The current TLS configuration, if this is a TLS listener.
    pub(crate) tls: Option<Arc<ArcSwap<WorkerTls>>>,
    pub(crate) is_for_decisions: bool,
}

/// Opens one listener per worker on the same address. With port 0, all use the port that the first one gets.
pub(crate) fn open(
    address: SocketAddr,
    workers: usize,
) -> Result<(SocketAddr, Vec<std::net::TcpListener>), GatewayStartError> {
    let failed = |source| GatewayStartError::Listen { address, source };
    // The listeners of the workers share the port, so another program of the same user could share it too, unnoticed.
    // Listening without sharing fails if it is in use, even for one of two nodes that open it at the same moment.
    let first = socket(address, false).map_err(failed)?;
    socket2::SockRef::from(&first).listen(BACKLOG).map_err(failed)?;
    socket2::SockRef::from(&first).set_reuse_port(true).map_err(failed)?;
    let bound = first.local_addr().map_err(failed)?;
    let mut listeners = vec![first];
    for _ in 1..workers {
        listeners.push(socket(bound, true).map_err(failed)?);
    }
    for listener in listeners.iter().skip(1) {
        socket2::SockRef::from(listener).listen(BACKLOG).map_err(failed)?;
    }
    Ok((bound, listeners))
}

/// Makes the kernel end the connections of clients that have vanished. A response of small pieces never fills the send
/// buffer, so `watch` does not see that. The kernel waits longer than `watch`, which counts the clients that it drops.
pub(crate) fn end_vanished_clients(listener: &std::net::TcpListener, idle_timeout: Duration) {
    let patience = idle_timeout.saturating_add(watch::interval(idle_timeout)).saturating_add(Duration::from_secs(1));
    silence::end_after(&listener.into(), patience);
}

fn socket(address: SocketAddr, shares: bool) -> io::Result<std::net::TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    // Lingering connections of a process that has just exited must not block the port.
    socket.set_reuse_address(true)?;
    if shares {
        socket.set_reuse_port(true)?;
    }
    socket.set_nonblocking(true)?;
    // For the accepted sockets. Responses are written whole: waiting for more to send would only delay them.
    socket.set_tcp_nodelay(true)?;
    socket.bind(&address.into())?;
    Ok(socket.into())
}

/// Accepts connections until the node shuts down, and then drains the accept queue.
pub(crate) async fn accept(worker: Arc<Worker>, listener: Listener) {
    let _accepting = ActiveListener(Arc::clone(&worker));
    let Listener { socket, tls, is_for_decisions } = listener;
    let listener = match ClientListener::new(socket) {
        Ok(listener) => listener,
        Err(error) => {
            tracing::error!(%error, "cannot accept connections on a listener");
            return;
        }
    };
    let admission = Arc::new(ConnectionAdmission::new(Arc::clone(&worker), tls, is_for_decisions));
    tokio::select! {
        () = admission.admit_all(&listener) => {}
        () = worker.shared.draining.closing() => close(&admission, listener).await,
    }
}

/// Like [`accept`], for a port of the resources. `holder` names the listener that has the port. It can change without
/// closing the socket, and is `None` once no listener has the port.
pub(crate) async fn accept_named(
    worker: Arc<Worker>,
    socket: std::net::TcpListener,
    mut holder: Receiver<Option<Arc<NamedListener>>>,
) {
    let _accepting = ActiveListener(Arc::clone(&worker));
    let listener = match ClientListener::new(socket) {
        Ok(listener) => listener,
        Err(error) => {
            tracing::error!(%error, "cannot accept connections on a listener");
            return;
        }
    };
    loop {
        let Some(named) = holder.borrow_and_update().clone() else { break };
        let admission = Arc::new(ConnectionAdmission::of_named(Arc::clone(&worker), named));
        tokio::select! {
            biased;
            changed = holder.changed() => {
                if changed.is_ok() && holder.borrow().is_some() {
                    continue;
                }
                // Closing would reset these, although their clients may have sent a request.
                for (stream, peer) in (0..BACKLOG).map_while(|_| listener.accept_queued().ok()) {
                    admission.admit(stream, peer);
                }
                break;
            }
            () = worker.shared.draining.closing() => {}
            () = admission.admit_all(&listener) => {}
        }
        return close(&admission, listener).await;
    }
}

/// Accepts the connections that the kernel has established or is establishing for this listener, then closes it.
/// Clients consider them open and may already have sent a request, and closing at once would reset them. Other
/// listeners on the same port do not take them over.
async fn close(admission: &Arc<ConnectionAdmission>, listener: ClientListener) {
    if admission.worker.shared.draining.last_call().is_zero() {
        return;
    }
    // From here on the kernel ignores new connection attempts. A client that retries after a second is refused, and
    // knows that the node has received nothing from it.
    #[cfg(target_os = "linux")]
    if let Err(error) = listener.socket().attach_filter(&NO_NEW_CONNECTIONS) {
        tracing::warn!(
            %error,
            "cannot block new connections before closing a listener: connecting clients may be reset"
        );
    }
    let _ = timeout(ACCEPT_QUEUE_DRAIN_TIMEOUT, admission.admit_all(&listener)).await;
    while let Ok((stream, peer)) = listener.accept_queued() {
        admission.admit(stream, peer);
    }
}

/// Counts a listener as open while it accepts or drains its queue.
struct ActiveListener(Arc<Worker>);

impl Drop for ActiveListener {
    fn drop(&mut self) {
        self.0.shared.draining.listener_closed();
    }
}

async fn plain(place: AdmittedConnection, mut stream: ClientSocket, peer: SocketAddr) {
    let served = {
        let mut prefix = wire::read_arrived(&stream);
        let protocol = match protocol_of(&prefix) {
            Some(protocol) => protocol,
            None => {
                let patience = place.worker().shared.settings.caps.header_read_timeout;
                // Boxed so that the setup state is freed before the connection is served.
                let sniffing = Box::pin(patiently(&place, patience, "head", sniff(&mut stream, &mut prefix)));
                let Some(Some(protocol)) = sniffing.await else { return };
                protocol
            }
        };
        place.state.set(ConnectionPhase::Started);
        serving::serve(&place, peer, None, protocol, CoalescedWriter(stream), prefix)
    };
    served.await;
}

async fn encrypted(
    place: AdmittedConnection,
    counted: ConnectionPermit,
    stream: ClientSocket,
    peer: SocketAddr,
    tls: Arc<WorkerTls>,
) {
    if let Some(served) = Box::pin(secured(&place, counted, stream, peer, tls)).await {
        served.await;
    }
}

/// Waits for a step of connection setup, with the timeout `patience`. Gives up earlier if the node's shutdown grace
/// period ends or the connection is evicted.
async fn patiently<T>(
    place: &AdmittedConnection,
    patience: Duration,
    what: &'static str,
    beginning: impl Future<Output = T>,
) -> Option<T> {
    tokio::select! {
        begun = timeout(patience, beginning) => begun.inspect_err(|_| connection::end_stalled(what)).ok(),
        () = place.draining().last_call_over() => None,
        () = place.state.ended() => None,
    }
}

/// Reads until the client's protocol is known. `None` if the client disconnects.
async fn sniff(stream: &mut ClientSocket, prefix: &mut BytesMut) -> Option<Protocol> {
    loop {
        if !std::future::poll_fn(|cx| wire::poll_append(stream, prefix, cx)).await.is_ok_and(|bytes| bytes > 0) {
            return None;
        }
        if let Some(protocol) = protocol_of(prefix) {
            return Some(protocol);
        }
    }
}

/// The protocol of a plaintext connection that begins with `prefix`. `None` if that is too short to tell.
fn protocol_of(prefix: &[u8]) -> Option<Protocol> {
    if prefix.starts_with(PREFACE) {
        return Some(Protocol::Http2);
    }
    (!PREFACE.starts_with(prefix)).then_some(Protocol::Http1)
}

/// Performs the TLS handshake. Returns the future that serves the connection.
async fn secured(
    place: &AdmittedConnection,
    _counted: ConnectionPermit,
    mut stream: ClientSocket,
    peer: SocketAddr,
    tls: Arc<WorkerTls>,
) -> Option<BoxFuture<'static, ()>> {
    let shared = &place.worker().shared;
    let patience = shared.settings.caps.handshake_timeout;
    patiently(place, patience.min(FIRST_BYTES_TIMEOUT), "handshake", stream.stream().ok()?.readable()).await?.ok()?;
    place.state.set(ConnectionPhase::Started);
    let challenges = shared.challenges.load().tls();
    let handshake = accept_tls(Arc::clone(&tls.config), challenges, CoalescedWriter(stream));
    let failed = |reason: Reason, error: &dyn fmt::Display| {
        counter!(metric_names::TLS_HANDSHAKES_FAILED_TOTAL, "reason" => reason.code()).increment(1);
        tracing::debug!(%peer, reason = reason.code(), %error, "the TLS handshake with a client failed");
    };
    let stream = patiently(place, patience, "handshake", handshake).await?;
    let mut stream = stream.map_err(|error| failed(tls::failure_reason(&error), &error)).ok()?;
    if stream.get_ref().1.alpn_protocol() == Some(challenges::PROTOCOL) {
        // An ACME validation: the CA has seen the challenge certificate and needs nothing more.
        let _ = patiently(place, patience, "handshake", stream.shutdown()).await;
        return None;
    }
    let (_, session) = stream.get_ref();
    let client = tls.client(session, shared.clock.presumed()).map_err(io::Error::other);
    let client = client.map_err(|error| failed(tls::failure_reason(&error), &error)).ok()?;
    let protocol = if session.alpn_protocol() == Some(b"h2") { Protocol::Http2 } else { Protocol::Http1 };
    let shown = tls.shown(session.server_name(), client.as_ref().map(|client| Arc::clone(&client.identity)));
    stream.get_mut().1.set_buffer_limit(Some(ENCRYPTED_BYTES_MAX));
    // Boxed, because the stream is large and moved several times.
    let served = serving::serve(place, peer, Some(shown), protocol, Box::new(stream), BytesMut::new());
    Some(match client {
        Some(client) => recheck::while_trusted(place, client, served),
        None => served,
    })
}

/// Performs the handshake. `challenges` is the configuration for CAs that validate a domain, while ACME challenges are
/// pending.
async fn accept_tls(
    config: Arc<ServerConfig>,
    challenges: Option<Arc<ServerConfig>>,
    stream: CoalescedWriter<ClientSocket>,
) -> io::Result<TlsStream<CoalescedWriter<ClientSocket>>> {
    let Some(challenges) = challenges else { return TlsAcceptor::from(config).accept(stream).await };
    let begun = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
    let offered = begun.client_hello().alpn().map(|mut offered| offered.any(|one| one == challenges::PROTOCOL));
    begun.into_stream(if offered == Some(true) { challenges } else { config }).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_accepted_socket_sends_without_delay() {
        let (address, mut listeners) = open("127.0.0.1:0".parse().unwrap(), 1).unwrap();
        let listener = ClientListener::new(listeners.remove(0)).unwrap();
        let _client = std::net::TcpStream::connect(address).unwrap();
        let (mut socket, _) = listener.accept().await.unwrap();
        assert!(socket.stream().unwrap().nodelay().unwrap());
    }
}
