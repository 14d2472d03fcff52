//! The cluster port: one listener for nodes and operators, gRPC over mutual TLS, and the admin API as JSON besides. A client
//! certificate is optional for TLS, because a newcomer has none; `accept` decides which connections there may be, and `gate`,
//! request by request, who may call what. What the services do is not here.

mod accept;
pub mod access;
mod gate;
#[cfg(test)]
mod tests;

pub use gate::Gate;

use connections::ConnectionState;
use pki::{certificate::CertificateSubject, trust::Trust};
use rustls_pki_types::CertificateDer;
use std::{io, net::SocketAddr, sync::Arc, time::Duration};
use tokio::{net::TcpListener, sync::mpsc, task::JoinHandle};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::{service::Routes, transport::server::Server};

/// Requests at a time on one connection.
const STREAMS_MAX: u32 = 512;
/// A peer that is silent this long is asked whether it lives, and gets as long to answer.
const KEEPALIVE: Duration = Duration::from_secs(10);
/// Metadata of a request; ours has a few hundred bytes.
const HEADER_BYTES_MAX: u32 = 16 * 1024;
/// Flow control windows: a snapshot to a newcomer should fill the network.
const STREAM_WINDOW: u32 = 1024 * 1024;
const CONNECTION_WINDOW: u32 = 4 * 1024 * 1024;

/// Who is at the other end of a connection, as the handshake proved it.
#[derive(Clone, Debug)]
pub struct ConnectedPeer {
    /// From where.
    pub address: SocketAddr,
    /// Its certificate; `None` if it showed none.
    pub certificate: Option<PeerCertificate>,
    state: Arc<ConnectionState>,
}

impl ConnectedPeer {
    /// The same peer without its connection, for requests that others send in its name.
    #[must_use]
    pub fn apart(&self) -> Self {
        Self { state: Arc::default(), ..self.clone() }
    }
}

/// A certificate that was shown and found to be signed by, or known to, the cluster.
#[derive(Clone, Debug)]
pub struct PeerCertificate {
    /// Whom it names; `None` for neither a node nor an operator.
    pub speaker: Option<CertificateSubject>,
    /// SHA-256 of its DER.
    pub sha256: [u8; 32],
    /// The DER of its public key.
    pub public_key: Vec<u8>,
    /// The authorities by which it could be trusted when the connection was made.
    pub sponsors: Vec<[u8; 32]>,
    /// Itself and what came with it, to ask again when authorities have changed since.
    pub chain: Vec<CertificateDer<'static>>,
}

/// A cluster port that is served.
#[derive(Debug)]
pub struct ClusterPort {
    stop: DropGuard,
    tasks: [JoinHandle<()>; 2],
    address: SocketAddr,
}

impl ClusterPort {
    /// Serves these services on a listener that is bound.
    ///
    /// # Errors
    /// The listener is of no use.
    pub fn serve(listener: TcpListener, trust: Trust, gate: Gate, routes: Routes) -> io::Result<Self> {
        let address = listener.local_addr()?;
        let stopped = CancellationToken::new();
        let stop = stopped.clone().drop_guard();
        let (http2, incoming_http2) = mpsc::channel(16);
        let (any, incoming) = mpsc::channel(16);
        let accepting =
            tokio::spawn(accept::accept(listener, trust, accept::AcceptedSender { http2, any }, stopped.clone()));
        let serving = tokio::spawn(async move {
            let server = Server::builder()
                .layer(gate.json_api())
                .layer(gate.into_layer())
                .initial_stream_window_size(STREAM_WINDOW)
                .initial_connection_window_size(CONNECTION_WINDOW)
                .max_concurrent_streams(STREAMS_MAX)
                .http2_keepalive_interval(Some(KEEPALIVE))
                .http2_keepalive_timeout(Some(KEEPALIVE))
                .http2_max_header_list_size(HEADER_BYTES_MAX);
            let routes = routes.prepare();
            let serve = |server: Server<_>, incoming| {
                let incoming = tokio_stream::StreamExt::map(ReceiverStream::new(incoming), Ok::<_, io::Error>);
                server.serve_with_incoming_shutdown(routes.clone(), incoming, stopped.cancelled())
            };
            let any = serve(server.clone().accept_http1(true), incoming);
            if let Err(error) = tokio::try_join!(serve(server, incoming_http2), any) {
                tracing::error!(%error, "the cluster port has failed");
            }
        });
        Ok(Self { stop, tasks: [accepting, serving], address })
    }

    /// Where it listens.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Accepts nothing more, and lets requests finish for so long. Streams between nodes do not end by themselves, so
    /// it usually takes all of it.
    pub async fn stop(self, patience: Duration) {
        drop(self.stop);
        let [accepting, mut serving] = self.tasks;
        accepting.abort();
        if tokio::time::timeout(patience, &mut serving).await.is_err() {
            serving.abort();
        }
    }
}
