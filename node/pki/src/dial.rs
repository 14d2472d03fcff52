//! Connections to other nodes: TCP, TLS with the settings in force, and a gRPC channel over both. A channel connects
//! again by itself, each time with the settings of that moment.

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
use raft::{Dial, DialError};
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

/// A connection that carries nothing is asked this often whether it lives, and gets as long to answer.
const KEEPALIVE: Duration = Duration::from_secs(5);
/// Flow control windows: a snapshot should fill the network.
const STREAM_WINDOW: u32 = 1024 * 1024;
const CONNECTION_WINDOW: u32 = 4 * 1024 * 1024;

/// How often to look whether a node that was not known yet has become known.
const LOOK: Duration = Duration::from_secs(1);

/// Dials members as this node. The one that answers has proved that it is the node that was asked for, by its certificate and by the
/// key that is registered for that node. When this node shows another certificate, its connections end, and what uses them connects again with that one: a connection that
/// outlived its certificate would be refused once the authority of then is retired.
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

/// Why a node could not be dialed by a newcomer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PinnedError {
    /// It is of another cluster than the join token.
    OtherCluster,
    /// In words.
    Failed(String),
}

/// Dials a node of the cluster that a join token names, without a client certificate.
///
/// # Errors
/// It does not answer, or is of another cluster.
pub async fn dial_pinned(address: String, token: &JoinToken, timeout: Duration) -> Result<Channel, PinnedError> {
    let (config, met_stranger) =
        pinned::client_config(token.clone()).map_err(|error| PinnedError::Failed(error.to_string()))?;
    dial_with(address, config, timeout).await.map_err(|error| {
        if met_stranger.load(Ordering::Relaxed) { PinnedError::OtherCluster } else { PinnedError::Failed(error) }
    })
}

/// Dials whichever node is at this address, with these TLS settings and their client certificate, if any.
///
/// # Errors
/// In words.
pub async fn dial_with(address: String, config: ClientConfig, timeout: Duration) -> Result<Channel, String> {
    let config = Arc::new(config);
    let credentials = move || DialCredentials { shown: None, config: Arc::clone(&config), member: None };
    channel(address, ANY_NODE.to_owned(), timeout, credentials).await
}

/// Which node is at this address: it shows that node's certificate, and has its registered key. Nothing is asked of it.
///
/// # Errors
/// Nothing answers there in time, or it is not a member.
pub async fn identify(address: &str, trust: &Trust, keys: &MemberKeys, timeout: Duration) -> io::Result<NodeId> {
    let credentials = DialCredentials { shown: None, config: Arc::clone(&trust.tls().client), member: None };
    let PeerConnection { tls, .. } = connect(address, ANY_NODE.to_owned(), credentials, timeout).await?;
    let leaf = tls.get_ref().1.peer_certificates().and_then(<[_]>::first);
    let Some(CertificateSubject::Node { id, .. }) = leaf.and_then(speaker) else {
        return Err(io::Error::other("shows no certificate of a node"));
    };
    DialedMember { id, trust: trust.clone(), keys: keys.clone() }.verify(&tls).map(|_| id)
}

async fn channel(
    address: String,
    server_name: String,
    timeout: Duration,
    credentials: impl Fn() -> DialCredentials + Send + Sync + 'static,
) -> Result<Channel, String> {
    // The scheme names what the channel speaks to our connector, which adds TLS itself.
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

/// What one connection is made with.
struct DialCredentials {
    /// Says when another certificate is shown; taken before the settings are.
    shown: Option<watch::Receiver<raft::ShownCertificate>>,
    config: Arc<ClientConfig>,
    /// Who is to be reached; `None` for any node.
    member: Option<DialedMember>,
}

/// A member that is dialed.
#[derive(Clone)]
struct DialedMember {
    id: NodeId,
    trust: Trust,
    keys: MemberKeys,
}

impl DialedMember {
    /// What is known of the node at the other end.
    fn check(&self, public_key: &[u8]) -> KeyCheck {
        match self.trust.view() {
            Some(view) => self.keys.check(&view.registry, self.id, public_key),
            None => self.keys.check(&Registry::default(), self.id, public_key),
        }
    }

    /// Refuses another node. One that this node does not know yet is believed by its certificate alone, because raft may need its vote
    /// before this node can learn of it. The answer resolves when it has become known, and the connection is to be made again.
    fn verify(self, tls: &TlsStream<TcpStream>) -> io::Result<BoxFuture<'static, ()>> {
        let leaf = tls.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let key = leaf.and_then(|leaf| public_key(leaf).ok()).unwrap_or_default();
        match self.check(&key) {
            KeyCheck::Member => Ok(std::future::pending().boxed()),
            KeyCheck::NotYetKnown => Ok(async move {
                while self.check(&key) == KeyCheck::NotYetKnown {
                    tokio::time::sleep(LOOK).await;
                }
            }
            .boxed()),
            KeyCheck::OtherKey | KeyCheck::Removed => Err(io::Error::new(
                io::ErrorKind::PermissionDenied,
                format!("the node that answers is not node {}: its key is not the registered one", self.id),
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
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let name = ServerName::try_from(server_name).map_err(io::Error::other)?;
        let tls = TlsConnector::from(credentials.config).connect(name, stream).await?;
        let known = match credentials.member {
            Some(member) => member.verify(&tls)?,
            None => std::future::pending().boxed(),
        };
        let renewed = async move {
            // The sender lives as long as the node; without it nothing is renewed any more.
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
        .map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "did not answer in time"))?
}

/// A connection that ends when it is to be made again: this node shows another certificate, or knows the other one better.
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
                "the connection was made with what no longer holds: it is made again",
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

/// What an error comes from: the layers above it say nothing.
fn innermost(error: &(dyn std::error::Error + 'static)) -> String {
    let mut innermost = error;
    while let Some(source) = innermost.source() {
        innermost = source;
    }
    innermost.to_string()
}

#[cfg(test)]
mod tests;
