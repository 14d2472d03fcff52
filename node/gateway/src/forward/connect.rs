//! Opens a connection to a target: TCP (`resolver` picks the address), TLS if the target uses it, then HTTP.

use super::{
    discovery,
    health::UpstreamTargets,
    http1::{Http1Connection, UpstreamStream},
    http2,
    pool::{Permit, PooledConnection},
    proxy_protocol,
};
use crate::{
    io::{coalesced_writer::CoalescedWriter, silence, upstream_socket},
    options::node_ports::{NodeAddresses, NodePorts},
};
use futures::future::BoxFuture;
use reasons::Reason;
use resolver::RemoteHost;
use resources::{
    compile::{CompiledTarget, CompiledUpstream, HandshakeFailure},
    document::UpstreamProtocol,
    link_local::is_link_local,
};
use rustls::ClientConfig;
use std::{io, net::IpAddr, os::fd::AsRawFd, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::{TlsConnector, client::TlsStream};

/// How long a connection is silent before the first TCP keep-alive probe.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(30);
/// The pause between probes. With Linux's default of nine probes, a vanished target is noticed after 75 s.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// How long a WebSocket or an HTTP/2 connection waits at most for a target that accepts nothing.
const SILENCE_MAX: Duration = Duration::from_secs(75);

/// A target that could not be reached.
pub(crate) struct ConnectError {
    pub(crate) target: usize,
    pub(crate) timed_out: bool,
    pub(crate) reason: Reason,
}

/// Options for a new connection.
pub(crate) struct ConnectOptions {
    /// Whether requests may share the connection, if the target speaks HTTP/2.
    pub(crate) may_share: bool,
    pub(crate) now_us: u64,
    /// The time after which the connection takes no new requests.
    pub(crate) ends_us: u64,
    /// Whether the node's settings allow link-local targets.
    pub(crate) may_be_link_local: bool,
    pub(crate) node_ports: Arc<NodePorts>,
    /// The client whose request needs the connection.
    pub(crate) client: IpAddr,
}

/// Opens a connection, or waits for a shareable one that another request is opening.
///
/// Boxed here, out of line: the handshake state would otherwise add some 30 KB to the stack frame of every request.
#[inline(never)]
pub(crate) fn connect(
    permit: Permit,
    at_most: Duration,
    options: ConnectOptions,
) -> BoxFuture<'static, Result<PooledConnection, ConnectError>> {
    Box::pin(connect_within(permit, at_most, options))
}

async fn connect_within(
    permit: Permit,
    at_most: Duration,
    options: ConnectOptions,
) -> Result<PooledConnection, ConnectError> {
    let index = permit.target();
    let error = |timed_out, reason| ConnectError { target: index, timed_out, reason };
    if let Some(host) = permit.pool().targets().addresses(index) {
        let resolved = discovery::resolve(host, permit.pool().upstream()).await;
        resolved.map_err(|reason| error(reason == Reason::ConnectTimeout, reason))?;
    }
    match timeout(at_most, establish(permit, options)).await {
        Ok(Ok(pooled)) => Ok(pooled),
        Ok(Err(reason)) => Err(error(false, reason)),
        Err(_) => Err(error(true, Reason::ConnectTimeout)),
    }
}

async fn establish(permit: Permit, options: ConnectOptions) -> Result<PooledConnection, Reason> {
    let ConnectOptions { may_share, now_us, ends_us, may_be_link_local, client, .. } = options;
    let pool = Arc::clone(permit.pool());
    // Concurrent requests share the connection that the first of them opens.
    let _turn = match pool.handshakes(permit.target()).filter(|_| may_share) {
        Some(handshakes) => handshakes.turn().await,
        None => None,
    };
    if let Some(sender) = may_share.then(|| pool.shared(permit.target(), now_us)).flatten() {
        return Ok(PooledConnection::sharing(permit, sender, true));
    }
    let target: Option<&CompiledTarget> = pool.upstream().targets.get(permit.target());
    let (target, addresses) = target.zip(pool.targets().addresses(permit.target())).ok_or(Reason::NoTarget)?;
    let mut stream = reach(target, addresses, may_be_link_local, &options.node_ports).await?;
    if let Some(version) = pool.upstream().proxy_protocol {
        proxy_protocol::introduce(&mut stream.0, version, Some(client)).await?;
    }
    let Some(tls) = &target.tls else {
        let is_http2 = may_share && pool.upstream().protocol == UpstreamProtocol::Http2;
        return if is_http2 {
            share(permit, stream, |plain| &plain.0, options).await
        } else {
            Ok(alone(permit, UpstreamStream::Plain(stream), ends_us))
        };
    };
    // As with other credentials: if the certificate is missing, nothing is sent.
    let certificate = pool.targets().certificate.as_deref();
    if certificate.is_some_and(|certificate| !certificate.is_known()) {
        return Err(Reason::NoClientCertificate);
    }
    let config = if may_share { &tls.http2_config } else { &tls.config };
    let stream = secure(pool.targets(), permit.target(), config, stream).await?;
    match stream.get_ref().1.alpn_protocol() {
        Some(b"h2") => share(permit, stream, |tls| &tls.get_ref().0.0, options).await,
        None if may_share && pool.upstream().protocol == UpstreamProtocol::Http2 => {
            share(permit, stream, |tls| &tls.get_ref().0.0, options).await
        }
        _ => {
            // If HTTP/2 was not offered, this says nothing about the target.
            if may_share {
                pool.speaks_http1(permit.target());
            }
            Ok(alone(permit, UpstreamStream::Tls(Box::new(stream)), ends_us))
        }
    }
}

/// Starts HTTP/2 on a connection, and makes it available to other requests.
async fn share<S>(
    permit: Permit,
    stream: S,
    socket: fn(&S) -> &TcpStream,
    options: ConnectOptions,
) -> Result<PooledConnection, Reason>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let upstream = permit.pool().upstream();
    end_when_silent(socket(&stream), upstream);
    let descriptor = socket(&stream).as_raw_fd();
    let sender = http2::handshake(stream, Some(descriptor), upstream.connect_timeout / 4).await?;
    permit.pool().share(permit.target(), &sender, options.now_us, options.ends_us);
    Ok(PooledConnection::sharing(permit, sender, false))
}

/// For a connection on which a client can keep sending to a target that has vanished. Other connections must not have
/// this: a target may leave a large request unread for as long as its route's `response_timeout` allows.
pub(super) fn end_when_silent(socket: &TcpStream, upstream: &CompiledUpstream) {
    let patience = upstream.call_idle_timeout.max(upstream.response_timeout).min(SILENCE_MAX);
    silence::end_after(&socket.into(), patience);
}

/// Starts HTTP/1.1 on a connection, which carries one request at a time.
fn alone(permit: Permit, stream: UpstreamStream, ends_us: u64) -> PooledConnection {
    let title_case = permit.pool().upstream().title_case_headers;
    PooledConnection::new(permit, Http1Connection::new(stream, title_case), ends_us)
}

/// Opens a TCP connection to a target, after [`discovery::resolve`].
pub(super) async fn reach(
    target: &CompiledTarget,
    addresses: &RemoteHost,
    may_be_link_local: bool,
    node_ports: &NodePorts,
) -> Result<CoalescedWriter<TcpStream>, Reason> {
    let refused = |error: io::Error| {
        tracing::debug!(target = %target.text, %error, "cannot connect");
        if upstream_socket::is_out_of_files(&error) { Reason::OpenFiles } else { Reason::ConnectRefused }
    };
    let mut found = addresses.addresses(target.port);
    let nodes = if target.boundary.is_some() { node_ports.at(target.port).await } else { NodeAddresses::default() };
    let check_team = |ip| target.boundary.as_ref().map_or(Ok(()), |it| it.check(ip)).and_then(|()| nodes.check(ip));
    if target.boundary.is_some() {
        let mut outside = None;
        found.retain(|address| check_team(address.ip()).map_err(|error| outside = Some(error)).is_ok());
        if let Some(error) = outside.filter(|_| found.is_empty()) {
            tracing::warn!(target = %target.text, %error, "the target of a team's upstream is refused");
            return Err(Reason::OutsideTeamTargets);
        }
    }
    // Checked here, not only when a file is applied: the owner of a name can point it elsewhere at any time.
    if !may_be_link_local && found.iter().any(|address| is_link_local(address.ip())) {
        found.retain(|address| !is_link_local(address.ip()));
        if found.is_empty() {
            tracing::warn!(target = %target.text, "the target is link-local or a metadata service: refused, unless gateway.link_local_upstreams is true");
            return Err(Reason::LinkLocalTarget);
        }
    }
    let is_allowed = |address| (may_be_link_local || !is_link_local(address)) && check_team(address).is_ok();
    let stream = addresses.connect_by(target.port, is_allowed, upstream_socket::connect).await.map_err(refused)?;
    // Requests are written whole: waiting for more to send would only delay them.
    let _ = stream.set_nodelay(true);
    // A gRPC call may be silent for an hour, so the kernel must notice a target that has vanished.
    let probes = socket2::TcpKeepalive::new().with_time(KEEPALIVE_AFTER).with_interval(KEEPALIVE_INTERVAL);
    let _ = socket2::SockRef::from(&stream).set_tcp_keepalive(&probes);
    Ok(CoalescedWriter(stream))
}

/// Performs the TLS handshake with a target. The cause of a failure is kept with the target's health.
pub(super) async fn secure<S>(
    of: &UpstreamTargets,
    index: usize,
    config: &Arc<ClientConfig>,
    stream: S,
) -> Result<TlsStream<S>, Reason>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let target = of.upstream.targets.get(index).ok_or(Reason::NoTarget)?;
    let (tls, certificate) = (target.tls.as_ref().ok_or(Reason::NoTls)?, of.certificate.as_deref());
    let connector = TlsConnector::from(certificate.map_or_else(|| Arc::clone(config), |it| it.present(config)));
    connector.connect(tls.name.clone(), stream).await.map_err(|error| {
        let error = HandshakeFailure::of(&error);
        tracing::warn!(target = %target.text, %error, "the TLS handshake with the target failed");
        of.note_handshake(index, error);
        Reason::TlsNotAccepted
    })
}
