//! Accepts connections to the cluster port in such a way that unauthenticated clients cannot lock out nodes and
//! operators. A connection is counted by its address until its handshake completes, then by its certificate.
//! Connections without a certificate have a small pool of their own and a short lifetime: they only serve joins and
//! logins. `ConnectionLimiter` decides which connection is evicted for which.

use super::{ConnectedPeer, Gate, PeerCertificate};
use connections::{
    ClientKey, ConnectionLimiter, ConnectionMeter, ConnectionPermit, ConnectionPhase, ConnectionState,
    FIRST_BYTES_TIMEOUT,
};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use pki::{
    certificate::{public_key, speaker},
    sha256,
    trust::{Trust, sponsors, with_rejected_certificate},
};
use reasons::Reason;
use rustls_pki_types::CertificateDer;
use std::{
    collections::HashMap,
    io,
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpListener, TcpStream},
    sync::mpsc,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status, transport::server::Connected};

/// Maximum concurrent handshakes. An idle one costs little more than its socket. At this size, a client must open
/// thousands a second to evict the handshake of another client behind the same address.
const HANDSHAKES_MAX: usize = 512;
/// A handshake takes two round trips.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum remembered addresses from which a client presented a certificate: more than a cluster has members and
/// operators.
const KNOWN_ADDRESSES_MAX: usize = 1_024;
/// Maximum connections with a certificate. Every member holds a few, and operators come and go.
const CERTIFIED_MAX: usize = 2_048;
/// Maximum connections with the same certificate. Scripts may run many commands at once.
const CERTIFIED_PER_CLIENT_MAX: usize = 256;
/// Maximum connections without a certificate. Nodes join one by one, or a few at once when a deployment starts.
const ANONYMOUS_MAX: usize = 32;
/// Maximum connections without a certificate from one address. Below the limit on concurrent joins, so that one client
/// cannot use up that limit either.
const ANONYMOUS_PER_CLIENT_MAX: usize = 4;
/// Idle timeout for a connection without a certificate.
const ANONYMOUS_IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Total lifetime of a connection without a certificate: somewhat longer than a joining node waits for its response.
const ANONYMOUS_TIMEOUT: Duration = Duration::from_secs(30);
/// At most one failed handshake is logged in this time: any client can cause them, and could fill the log.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// The queues for connections that have completed their handshake.
#[derive(Clone)]
pub(super) struct AcceptedSender {
    /// Connections that negotiated HTTP/2: those of nodes and `quoratectl`, which wait for the server's first bytes.
    pub http2: mpsc::Sender<Accepted>,
    /// All other connections. Their HTTP version is detected from their first bytes.
    pub any: mpsc::Sender<Accepted>,
}

/// Accepts connections and passes them on after their handshake.
pub(super) async fn accept(
    listener: TcpListener,
    trust: Trust,
    gate: Gate,
    ready: AcceptedSender,
    stopped: CancellationToken,
) {
    let admission = Arc::new(Admission::new());
    let mut handshakes = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = stopped.cancelled() => return,
        };
        let (stream, address) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "the cluster port could not accept a connection");
                // Most likely out of file descriptors, so an immediate retry would spin.
                admission.strangers.limiter.make_room(None);
                sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        while handshakes.try_join_next().is_some() {}
        let state = Arc::<ConnectionState>::default();
        let Some(permit) = admission.handshake(address, &state) else { continue };
        let (trust, gate, ready, admission) = (trust.clone(), gate.clone(), ready.clone(), Arc::clone(&admission));
        handshakes.spawn(async move {
            let (shaken, rejected) = tokio::select! {
                shaken = with_rejected_certificate(shake(stream, address, &trust, &state)) => shaken,
                () = state.ended() => return,
            };
            match shaken {
                Ok((io, certificate)) => {
                    let peer = ConnectedPeer { address, certificate, state };
                    if let Some(accepted) = admission.admit(io, peer) {
                        drop(permit);
                        let is_http2 = accepted.io.get_ref().1.alpn_protocol() == Some(b"h2");
                        let queue = if is_http2 { ready.http2 } else { ready.any };
                        let _ = queue.send(accepted).await;
                    }
                }
                Err(error) => {
                    if let Some(leaf) = rejected {
                        gate.record_handshake(address, &leaf, &trust, &error);
                    }
                    admission.log_failure(address, &error);
                }
            }
        });
    }
}

async fn shake(
    stream: TcpStream,
    address: SocketAddr,
    trust: &Trust,
    state: &ConnectionState,
) -> io::Result<(TlsStream<TcpStream>, Option<PeerCertificate>)> {
    let late = |_| io::Error::new(io::ErrorKind::TimedOut, "the TLS handshake timed out");
    stream.set_nodelay(true)?;
    timeout(FIRST_BYTES_TIMEOUT, stream.readable()).await.map_err(late)??;
    state.set(ConnectionPhase::Started);
    let tls = trust.tls();
    let handshake = TlsAcceptor::from(Arc::clone(&tls.server)).accept(stream);
    let io = timeout(HANDSHAKE_TIMEOUT, handshake).await.map_err(late)??;
    let certificate = io.get_ref().1.peer_certificates().and_then(<[CertificateDer<'_>]>::split_first).map(
        |(leaf, intermediates)| PeerCertificate {
            speaker: speaker(leaf),
            sha256: sha256(leaf),
            public_key: public_key(leaf).unwrap_or_default(),
            sponsors: sponsors(leaf, intermediates, &tls.authorities),
            chain: std::iter::once(leaf).chain(intermediates).map(|one| one.clone().into_owned()).collect(),
        },
    );
    tracing::trace!(
        %address,
        certified = certificate.is_some(),
        "a connection to the cluster port completed its TLS handshake"
    );
    Ok((io, certificate))
}

/// The connection pools of the cluster port.
struct Admission {
    /// Handshakes from addresses from which no client has presented a certificate.
    strangers: Pool,
    /// Handshakes from all other addresses. Unknown addresses cannot use this pool's capacity, however many there are.
    acquaintances: Pool,
    known: Mutex<HashMap<ClientKey, Instant>>,
    certified: Pool,
    anonymous: Pool,
    logged: Mutex<Option<Instant>>,
}

struct Pool {
    limiter: Arc<ConnectionLimiter>,
    meter: ConnectionMeter,
}

impl Pool {
    fn new(max: usize, per_client_max: usize, reason: Reason) -> Self {
        Self { limiter: ConnectionLimiter::new(max, per_client_max), meter: ConnectionMeter::new("cluster", reason) }
    }

    fn admit(&self, client: ClientKey, state: &Arc<ConnectionState>) -> Option<ConnectionPermit> {
        self.limiter.admit(Some(client), state, &self.meter)
    }
}

impl Admission {
    fn new() -> Self {
        let handshakes_max = connections::FileBudget::current().fit(HANDSHAKES_MAX);
        Self {
            strangers: Pool::new(handshakes_max, HANDSHAKES_MAX, Reason::Handshakes),
            acquaintances: Pool::new(handshakes_max, HANDSHAKES_MAX, Reason::Handshakes),
            known: Mutex::default(),
            certified: Pool::new(CERTIFIED_MAX, CERTIFIED_PER_CLIENT_MAX, Reason::Connections),
            anonymous: Pool::new(ANONYMOUS_MAX, ANONYMOUS_PER_CLIENT_MAX, Reason::Anonymous),
            logged: Mutex::default(),
        }
    }

    /// Admits a new connection to a handshake pool.
    fn handshake(&self, address: SocketAddr, state: &Arc<ConnectionState>) -> Option<ConnectionPermit> {
        let client = ClientKey::at(address.ip());
        let is_known = self.known.lock().contains_key(&client);
        if is_known { &self.acquaintances } else { &self.strangers }.admit(client, state)
    }

    /// Admits a connection that has completed its handshake.
    fn admit(&self, io: TlsStream<TcpStream>, peer: ConnectedPeer) -> Option<Accepted> {
        let address = ClientKey::at(peer.address.ip());
        let state = Arc::clone(&peer.state);
        let (permit, end): (_, BoxFuture<'static, ()>) = if let Some(certificate) = &peer.certificate {
            self.remember(address);
            let permit = self.certified.admit(ClientKey::with_certificate(&certificate.sha256), &state)?;
            (permit, Box::pin(async move { state.ended().await }))
        } else {
            let permit = self.anonymous.admit(address, &state)?;
            (permit, Box::pin(anonymous_end(state)))
        };
        Some(Accepted { io, peer, end, _permit: permit })
    }

    /// Remembers an address from which a client has presented a certificate.
    fn remember(&self, address: ClientKey) {
        let mut known = self.known.lock();
        if known.len() >= KNOWN_ADDRESSES_MAX && !known.contains_key(&address) {
            let oldest = known.iter().min_by_key(|(_, seen)| **seen).map(|(address, _)| *address);
            oldest.and_then(|oldest| known.remove(&oldest));
        }
        known.insert(address, Instant::now());
    }

    fn log_failure(&self, address: SocketAddr, error: &io::Error) {
        let mut logged = self.logged.lock();
        if logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            *logged = Some(Instant::now());
            tracing::info!(%address, %error, "a connection to the cluster port was refused (at most one a second is logged)");
        }
    }
}

/// Resolves when a connection without a certificate times out or is evicted.
async fn anonymous_end(state: Arc<ConnectionState>) {
    let over = async {
        // The idle time counts from the end of a call, whose response may not have been written yet.
        let (began, mut active_at) = (Instant::now(), Instant::now());
        while active_at.elapsed() < ANONYMOUS_IDLE_TIMEOUT && began.elapsed() < ANONYMOUS_TIMEOUT {
            sleep(Duration::from_secs(1)).await;
            if state.is_active() {
                active_at = Instant::now();
            }
        }
    };
    tokio::select! {
        () = over => {}
        () = state.ended() => {}
    }
}

/// A connection that has completed its handshake.
pub(super) struct Accepted {
    io: TlsStream<TcpStream>,
    peer: ConnectedPeer,
    /// Resolves when the connection must be closed.
    end: BoxFuture<'static, ()>,
    _permit: ConnectionPermit,
}

impl Connected for Accepted {
    type ConnectInfo = ConnectedPeer;
    fn connect_info(&self) -> ConnectedPeer {
        self.peer.clone()
    }
}

impl AsyncRead for Accepted {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.end.as_mut().poll(cx).is_ready() {
            self.end = Box::pin(std::future::ready(()));
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        Pin::new(&mut self.io).poll_read(cx, buf)
    }
}

impl AsyncWrite for Accepted {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, buf)
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

/// A request in progress on a connection without a certificate.
pub(super) struct AnonymousRequest(Arc<ConnectionState>);

impl Drop for AnonymousRequest {
    fn drop(&mut self) {
        self.0.set(ConnectionPhase::Idle);
    }
}

impl ConnectedPeer {
    /// Records that a request was admitted, which protects the connection from eviction. With a certificate the
    /// protection is permanent, because streams between nodes outlive the calls that open them. Without one it lasts as
    /// long as the request.
    pub(super) fn begin_request(&self) -> Result<Option<AnonymousRequest>, Status> {
        if self.certificate.is_none() && self.state.is_active() {
            return Err(Status::new(
                Code::ResourceExhausted,
                "only one request at a time is allowed without a client certificate",
            ));
        }
        self.state.set(ConnectionPhase::Active);
        Ok(self.certificate.is_none().then(|| AnonymousRequest(Arc::clone(&self.state))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_anonymous_connection_is_idle_only_from_the_end_of_its_call() {
        for (call_ms, closed_s) in [(0, 10), (9_999, 19), (19_999, 29), (60_000, 30)] {
            let (state, began) = (Arc::new(ConnectionState::default()), Instant::now());
            state.set(ConnectionPhase::Active);
            let end = tokio::spawn(anonymous_end(Arc::clone(&state)));
            let call = tokio::spawn(async move {
                sleep(Duration::from_millis(call_ms)).await;
                state.set(ConnectionPhase::Idle);
            });
            end.await.unwrap();
            call.abort();
            assert_eq!(began.elapsed().as_secs(), closed_s, "after a call of {call_ms} ms");
        }
    }
}
