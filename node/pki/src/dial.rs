//! Connections to other nodes: TCP, TLS and a gRPC channel on top. A channel reconnects automatically, each time with
//! the current TLS settings.

use crate::{
    ANY_NODE,
    certificate::{CertificateSubject, public_key, speaker},
    members::{KeyCheck, MemberKeys},
    node_server_name, pinned,
    token::JoinToken,
    trust::Trust,
};
use futures::{FutureExt, future::BoxFuture};
use hyper_util::rt::TokioIo;
use machine::{Registry, member::NodeId};
use raft::{Dial, DialError, Identify};
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use std::{
    io,
    pin::Pin,
    sync::{Arc, atomic::Ordering},
    task::{Context, Poll},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    sync::watch,
};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tonic::transport::{Channel, Endpoint};

/// Interval and timeout of HTTP/2 keepalive pings, which are also sent on idle connections.
const KEEPALIVE: Duration = Duration::from_secs(5);
/// Flow control windows, large enough for a snapshot transfer to saturate the network.
const STREAM_WINDOW: u32 = 1024 * 1024;
const CONNECTION_WINDOW: u32 = 4 * 1024 * 1024;

/// How often to check whether an unknown peer has appeared in the registry.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Dials members with this node's certificate. The peer must prove that it is the requested node, both by its
/// certificate and by the key registered for that node.
///
/// When this node's certificate changes, its connections are closed and their users reconnect with the new one. A
/// connection that kept the old certificate would be rejected once that certificate's CA is retired.
#[must_use]
pub fn dialer(trust: Trust, keys: MemberKeys, timeout: Duration) -> Dial {
    Arc::new(move |id, address| {
        let member = DialedMember { id, trust: trust.clone(), keys: keys.clone() };
        Box::pin(async move {
            let credentials = move || DialCredentials {
                shown: Some(member.trust.certificate()),
                config: Arc::clone(&member.trust.tls().client),
                member: Some(member.clone()),
            };
            channel(address, node_server_name(id), timeout, credentials).await.map_err(DialError)
        })
    })
}

/// Finds out which member is at an address: see [`identify`].
#[must_use]
pub fn identifier(trust: Trust, keys: MemberKeys, timeout: Duration) -> Identify {
    Arc::new(move |address| {
        let (trust, keys) = (trust.clone(), keys.clone());
        Box::pin(async move {
            identify(&address, &trust, &keys, timeout).await.map_err(|error| DialError(error.to_string()))
        })
    })
}

/// Why a joining node could not dial a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PinnedError {
    /// The peer belongs to a different cluster than the join token.
    OtherCluster,
    /// Any other failure, with its message.
    Failed(String),
}

/// Dials a node of the cluster that a join token names, without a client certificate.
///
/// # Errors
/// The node does not respond, or belongs to another cluster.
pub async fn dial_pinned(address: String, token: &JoinToken, timeout: Duration) -> Result<Channel, PinnedError> {
    let (config, saw_other_cluster) =
        pinned::client_config(token.clone()).map_err(|error| PinnedError::Failed(error.to_string()))?;
    dial_with(address, config, timeout).await.map_err(|error| {
        if saw_other_cluster.load(Ordering::Relaxed) { PinnedError::OtherCluster } else { PinnedError::Failed(error) }
    })
}

/// The cluster of the node at this address, if it responds and has the CA that a join token names.
pub async fn cluster_at(address: &str, token: &JoinToken, timeout: Duration) -> Option<[u8; 16]> {
    let config = Arc::new(pinned::client_config(token.clone()).ok()?.0);
    let credentials = DialCredentials { shown: None, config, member: None };
    let PeerConnection { tls, .. } = connect(address, ANY_NODE.to_owned(), credentials, timeout).await.ok()?;
    match speaker(tls.get_ref().1.peer_certificates()?.first()?)? {
        CertificateSubject::Node { cluster, .. } => Some(cluster),
        CertificateSubject::Operator { .. } => None,
    }
}

/// Dials whichever node is at this address, with these TLS settings and their client certificate, if any.
///
/// # Errors
/// A message that describes the failure.
pub async fn dial_with(address: String, config: ClientConfig, timeout: Duration) -> Result<Channel, String> {
    let config = Arc::new(config);
    let credentials = move || DialCredentials { shown: None, config: Arc::clone(&config), member: None };
    channel(address, ANY_NODE.to_owned(), timeout, credentials).await
}

/// Identifies the node at this address by its certificate and its registered key. Only the TLS handshake is performed:
/// no request is sent.
///
/// # Errors
/// The connection fails or times out, or the peer is not a member.
pub async fn identify(address: &str, trust: &Trust, keys: &MemberKeys, timeout: Duration) -> io::Result<NodeId> {
    let credentials = DialCredentials { shown: None, config: Arc::clone(&trust.tls().client), member: None };
    let PeerConnection { tls, .. } = connect(address, ANY_NODE.to_owned(), credentials, timeout).await?;
    let leaf = tls.get_ref().1.peer_certificates().and_then(<[_]>::first);
    let Some(CertificateSubject::Node { id, .. }) = leaf.and_then(speaker) else {
        return Err(io::Error::other("the peer did not present a node certificate"));
    };
    DialedMember { id, trust: trust.clone(), keys: keys.clone() }.verify(&tls).map(|_| id)
}

async fn channel(
    address: String,
    server_name: String,
    timeout: Duration,
    credentials: impl Fn() -> DialCredentials + Send + Sync + 'static,
) -> Result<Channel, String> {
    // The scheme is `http` because our connector adds TLS itself.
    let endpoint = Endpoint::from_shared(format!("http://{server_name}"))
        .map_err(|error| error.to_string())?
        .connect_timeout(timeout)
        .http2_keep_alive_interval(KEEPALIVE)
        .keep_alive_timeout(KEEPALIVE)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW);
    let credentials = Arc::new(credentials);
    let connector = tower::service_fn(move |_: http::Uri| {
        let (address, server_name, credentials) = (address.clone(), server_name.clone(), Arc::clone(&credentials));
        async move { connect(&address, server_name, credentials(), timeout).await.map(TokioIo::new) }
    });
    endpoint.connect_with_connector(connector).await.map_err(|error| innermost(&error))
}

/// The TLS settings and the expected peer of one connection.
struct DialCredentials {
    /// Signals a change of this node's certificate. Subscribed before `config` is read, so no change is missed.
    shown: Option<watch::Receiver<raft::ShownCertificate>>,
    config: Arc<ClientConfig>,
    /// The expected peer; `None` accepts any node.
    member: Option<DialedMember>,
}

/// The member that a connection is expected to reach.
#[derive(Clone)]
struct DialedMember {
    id: NodeId,
    trust: Trust,
    keys: MemberKeys,
}

impl DialedMember {
    /// Checks the peer's public key against the key that is known for this member.
    fn check(&self, public_key: &[u8]) -> KeyCheck {
        match self.trust.view() {
            Some(view) => self.keys.check(&view.registry, self.id, public_key),
            None => self.keys.check(&Registry::default(), self.id, public_key),
        }
    }

    /// Rejects a peer that is not the expected member. A peer that this node does not know yet is accepted on its
    /// certificate alone, because Raft may need its vote before this node can learn of it. In that case the returned
    /// future resolves once the peer is known, and the connection must then be re-established.
    fn verify(self, tls: &TlsStream<TcpStream>) -> io::Result<BoxFuture<'static, ()>> {
        let leaf = tls.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let key = leaf.and_then(|leaf| public_key(leaf).ok()).unwrap_or_default();
        match self.check(&key) {
            KeyCheck::Member => Ok(std::future::pending().boxed()),
            KeyCheck::NotYetKnown => Ok(async move {
                while self.check(&key) == KeyCheck::NotYetKnown {
                    tokio::time::sleep(CHECK_INTERVAL).await;
                }
            }
            .boxed()),
            KeyCheck::OtherKey | KeyCheck::Removed => Err(io::Error::new(
                io::ErrorKind::PermissionDenied,
                format!("the responding node is not node {}: its key is not the registered one", self.id),
            )),
        }
    }
}

async fn connect(
    address: &str,
    server_name: String,
    credentials: DialCredentials,
    timeout: Duration,
) -> io::Result<PeerConnection> {
    let connecting = async {
        let stream = resolver::connect(address).await?;
        stream.set_nodelay(true)?;
        let name = ServerName::try_from(server_name).map_err(io::Error::other)?;
        let tls = TlsConnector::from(credentials.config).connect(name, stream).await?;
        let known = match credentials.member {
            Some(member) => member.verify(&tls)?,
            None => std::future::pending().boxed(),
        };
        let renewed = async move {
            // The sender lives as long as the node. Once it is dropped, no renewal can follow.
            if let Some(mut shown) = credentials.shown
                && shown.changed().await.is_ok()
            {
                return;
            }
            std::future::pending().await
        };
        let outdated = futures::future::select(known, renewed.boxed()).map(drop).boxed();
        Ok(PeerConnection { tls, outdated })
    };
    tokio::time::timeout(timeout, connecting)
        .await
        .map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "did not respond in time"))?
}

/// A connection that fails when it must be re-established: this node's certificate has changed, or a previously unknown
/// peer has become known.
struct PeerConnection {
    tls: TlsStream<TcpStream>,
    outdated: BoxFuture<'static, ()>,
}

impl AsyncRead for PeerConnection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.outdated.as_mut().poll(cx).is_ready() {
            self.outdated = Box::pin(std::future::ready(()));
            return Poll::Ready(Err(io::Error::new(
                io::ErrorKind::ConnectionReset,
                "the connection's credentials are outdated: reconnecting",
            )));
        }
        Pin::new(&mut self.tls).poll_read(cx, buf)
    }
}

impl AsyncWrite for PeerConnection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.tls).poll_write(cx, buf)
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tls).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tls).poll_shutdown(cx)
    }
}

/// The message of an error's root cause. The outer layers add no information.
fn innermost(error: &(dyn std::error::Error + 'static)) -> String {
    let mut innermost = error;
    while let Some(source) = innermost.source() {
        innermost = source;
    }
    innermost.to_string()
}

#[cfg(test)]
mod tests;
