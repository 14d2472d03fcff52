//! The cluster port: one listener for nodes and operators. It serves gRPC over mutual TLS, and the admin API as JSON.
//! TLS does not require a client certificate, because a joining node has none. `accept` limits connections, and `gate`
//! authorizes each request. The services are implemented elsewhere.

mod accept;
pub mod access;
mod gate;
#[cfg(test)]
mod tests;
mod uploads;

pub use gate::Gate;

use connections::ConnectionState;
use pki::{certificate::CertificateSubject, trust::Trust};
use rustls_pki_types::CertificateDer;
use std::{io, net::SocketAddr, sync::Arc, time::Duration};
use tokio::{net::TcpListener, sync::mpsc, task::JoinHandle};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::{service::Routes, transport::server::Server};

/// Maximum concurrent requests on one connection.
const STREAMS_MAX: u32 = 512;
/// A peer that is silent this long is pinged, and has the same time to respond.
const KEEPALIVE: Duration = Duration::from_secs(10);
/// Maximum size of a request's headers. Ours have a few hundred bytes.
const HEADER_BYTES_MAX: u32 = 16 * 1024;
/// Flow control windows, large enough for a snapshot to a joining node to saturate the network.
const STREAM_WINDOW: u32 = 1024 * 1024;
const CONNECTION_WINDOW: u32 = 4 * 1024 * 1024;

/// The peer of a connection, as authenticated by the TLS handshake.
#[derive(Clone, Debug)]
pub struct ConnectedPeer {
    /// The peer's address.
    pub address: SocketAddr,
    /// The peer's certificate, or `None` if it presented none.
    pub certificate: Option<PeerCertificate>,
    state: Arc<ConnectionState>,
}

impl ConnectedPeer {
    /// A copy that is detached from the connection, for requests that are made on the peer's behalf.
    #[must_use]
    pub fn apart(&self) -> Self {
        Self { state: Arc::default(), ..self.clone() }
    }
}

/// A client certificate that the cluster has signed or registered.
#[derive(Clone, Debug)]
pub struct PeerCertificate {
    /// The certificate's subject. `None` if it is neither a node nor an operator.
    pub speaker: Option<CertificateSubject>,
    /// SHA-256 of its DER.
    pub sha256: [u8; 32],
    /// The DER of its public key.
    pub public_key: Vec<u8>,
    /// Fingerprints of the trusted CAs that the certificate chained to at the handshake.
    pub sponsors: Vec<[u8; 32]>,
    /// The full chain as presented, for verifying again after the CAs have changed.
    pub chain: Vec<CertificateDer<'static>>,
}

/// A running cluster port.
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
    /// The listener's address cannot be read.
    pub fn serve(listener: TcpListener, trust: Trust, gate: Gate, routes: Routes) -> io::Result<Self> {
        let address = listener.local_addr()?;
        let stopped = CancellationToken::new();
        let stop = stopped.clone().drop_guard();
        let (http2, incoming_http2) = mpsc::channel(16);
        let (any, incoming) = mpsc::channel(16);
        let ready = accept::AcceptedSender { http2, any };
        let accepting = tokio::spawn(accept::accept(listener, trust, gate.clone(), ready, stopped.clone()));
        let serving = tokio::spawn(async move {
            let server = Server::builder()
                .layer(uploads::UploadLayer::default())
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

    /// The listening address.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Stops accepting, and gives requests in flight up to `patience` to finish. Streams between nodes never finish by
    /// themselves, so this usually takes the full time.
    pub async fn stop(self, patience: Duration) {
        drop(self.stop);
        let [accepting, mut serving] = self.tasks;
        accepting.abort();
        if tokio::time::timeout(patience, &mut serving).await.is_err() {
            serving.abort();
        }
    }
}
