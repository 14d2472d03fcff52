//! The nodes' transport: the product's own gRPC over simulated TCP. TLS is omitted because it would add a source of
//! randomness, so a node's claimed identity is trusted.

use super::{
    Mutation, address,
    seat::{Cluster, Seat, lock},
};
use futures::{FutureExt as _, Stream, stream};
use hyper_util::rt::TokioIo;
use raft::{Dial, DialError, Endorsed, Identify, PeerIdentity, Services};
use std::{
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::{
    Request, Status,
    service::InterceptorLayer,
    transport::{Endpoint, Server, server::Connected},
};
use tower::util::MapResponseLayer;
use turmoil::net::{TcpListener, TcpStream};

/// The port of the cluster listener.
pub const PORT: u16 = 7000;

/// The same values as in the product.
const KEEPALIVE: Duration = Duration::from_secs(5);
const STREAM_WINDOW: u32 = 1024 * 1024;
const CONNECTION_WINDOW: u32 = 4 * 1024 * 1024;

/// The dialer that a node uses to connect to its peers.
pub fn dial(seat: &Arc<Seat>, patience: Duration) -> Dial {
    let seat = Arc::clone(seat);
    Arc::new(move |node, address| {
        let seat = Arc::clone(&seat);
        async move {
            let endpoint = Endpoint::from_shared(format!("http://{address}"))
                .and_then(|endpoint| endpoint.user_agent(seat.id.to_string()))
                .map_err(|error| DialError(error.to_string()))?
                .connect_timeout(patience)
                .http2_keep_alive_interval(KEEPALIVE)
                .keep_alive_timeout(KEEPALIVE)
                .keep_alive_while_idle(true)
                .initial_stream_window_size(STREAM_WINDOW)
                .initial_connection_window_size(CONNECTION_WINDOW);
            let connector = tower::service_fn(move |_| {
                let (address, seat) = (address.clone(), Arc::clone(&seat));
                async move {
                    match connect(&seat, &address).await? {
                        (found, stream) if found == node => Ok(TokioIo::new(stream)),
                        (found, _) => Err(io::Error::other(format!("node {found} responded"))),
                    }
                }
            });
            endpoint.connect_with_connector(connector).await.map_err(|error| DialError(error.to_string()))
        }
        .boxed()
    })
}

/// Looks for the other members for as long as the process lives.
pub async fn search(seat: Arc<Seat>, handle: raft::Handle) {
    let cluster = Arc::clone(&seat.cluster);
    let named: Vec<String> = (1..=cluster.eligible).filter(|_| cluster.names_peers).map(address::name).collect();
    let identify: Identify = Arc::new(move |address| {
        let seat = Arc::clone(&seat);
        async move { connect(&seat, &address).await.map(|(node, _)| node).map_err(|error| DialError(error.to_string())) }.boxed()
    });
    if !cluster.is(Mutation::MovedNodeWaits) {
        handle.search(&named, &identify).await;
    }
}

/// Connects to an address, and returns the node there, as a TLS handshake would.
async fn connect(seat: &Seat, address: &str) -> io::Result<(u64, CountedStream)> {
    let peer = address::accepting(&seat.cluster, seat.id, address).await?;
    let stream = TcpStream::connect((peer.name(), PORT)).await?;
    Ok((
        peer.id,
        CountedStream(stream, Arc::clone(&seat.sent), Some(Outgoing { from: seat.id, peer, has_lost: false })),
    ))
}

/// Serves a node's cluster port for as long as the process lives.
pub async fn serve(listener: TcpListener, services: Services, seat: Arc<Seat>) -> Result<(), tonic::transport::Error> {
    let cluster = Arc::clone(&seat.cluster);
    Server::builder()
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .http2_keepalive_interval(Some(KEEPALIVE))
        .http2_keepalive_timeout(Some(KEEPALIVE))
        .layer(InterceptorLayer::new(move |request| proved(&cluster, request)))
        .layer(MapResponseLayer::new(dated))
        .add_service(services.raft)
        .add_service(services.leader)
        .add_service(services.contact)
        .serve_with_incoming(incoming(listener, &seat.sent))
        .await
}

/// Sets a fixed `Date` header. Otherwise hyper adds the real date, so response lengths would depend on how long the run
/// takes and the run would not be reproducible.
fn dated<B>(mut answer: tonic::codegen::http::Response<B>) -> tonic::codegen::http::Response<B> {
    answer.headers_mut().insert(
        tonic::codegen::http::header::DATE,
        tonic::codegen::http::HeaderValue::from_static("Thu, 01 Jan 1970 00:00:00 GMT"),
    );
    answer
}

/// Attaches the caller's identity, as sent by [`dial`], and its endorsement to a request.
fn proved(cluster: &Cluster, mut request: Request<()>) -> Result<Request<()>, Status> {
    let agent = request.metadata().get("user-agent").and_then(|agent| agent.to_str().ok()).unwrap_or_default();
    let node = agent.split(' ').next().and_then(|node| node.parse().ok());
    let node: u64 = node.ok_or_else(|| Status::unauthenticated("the caller does not say who it is"))?;
    request.extensions_mut().insert(PeerIdentity(node));
    if cluster.is(Mutation::LeaseLengthHidden) {
        request.metadata_mut().insert(raft::LEASE_HEADER, 0_u64.into());
        request.metadata_mut().remove(raft::HORIZON_HEADER);
    }
    if cluster.is(Mutation::SurveyUnanswered) && request.metadata().contains_key(raft::SURVEY_HEADER) {
        return Err(Status::failed_precondition("no response to a survey"));
    }
    if let Some(seat) = lock(&cluster.seats).iter().find(|seat| seat.id == node) {
        let endorsed = Endorsed(seat.certificate.borrow().endorsed_at);
        request.extensions_mut().insert(endorsed);
    }
    Ok(request)
}

fn incoming(listener: TcpListener, sent: &Arc<AtomicU64>) -> impl Stream<Item = io::Result<CountedStream>> + use<> {
    stream::unfold((listener, Arc::clone(sent)), async |(listener, sent)| {
        let accepted = listener.accept().await.map(|(stream, _)| CountedStream(stream, Arc::clone(&sent), None));
        Some((accepted, (listener, sent)))
    })
}

/// A connection that counts its writes.
struct CountedStream(TcpStream, Arc<AtomicU64>, Option<Outgoing>);

/// The dialing side of a connection, whose writes pass the peer's firewall.
struct Outgoing {
    from: u64,
    peer: Arc<Seat>,
    /// Whether a write was dropped.
    has_lost: bool,
}

impl Connected for CountedStream {
    type ConnectInfo = ();

    fn connect_info(&self) {}
}

impl AsyncRead for CountedStream {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, into)
    }
}

impl AsyncWrite for CountedStream {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if let Some(outgoing) = &mut self.2 {
            match lock(&outgoing.peer.port).rule_for(outgoing.from).filter(|rule| !rule.spares_open) {
                Some(rule) if rule.is_silent => {
                    outgoing.has_lost = true;
                    return Poll::Ready(Ok(bytes.len()));
                }
                None if !outgoing.has_lost => {}
                _ => return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into())),
            }
        }
        let written = Pin::new(&mut self.0).poll_write(context, bytes);
        self.1.fetch_add(u64::from(written.is_ready()), Ordering::Relaxed);
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
