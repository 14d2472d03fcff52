//! Accepts client connections within the node's limits, which apply to all its listeners together. The `connections`
//! crate decides which connections are evicted.

use super::{
    encrypted, patiently, plain,
    proxy_protocol::{self, ProxiedClient, ProxyProtocolError},
};
use crate::{
    io::client_socket::{ClientListener, ClientSocket},
    state::{draining::Draining, listener::NamedListener, worker::Worker},
    tls::WorkerTls,
};
use arc_swap::ArcSwap;
use connections::{ClientKey, ConnectionMeter, ConnectionPermit, ConnectionState, FileBudget, refused};
use metrics::{Counter, Gauge, counter, gauge};
use reasons::Reason;
use std::{net::SocketAddr, sync::Arc, time::Duration};

/// The pause after an accept error, such as running out of file descriptors, which will not clear at once.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Admission control for the connections of one listener.
pub(super) struct ConnectionAdmission {
    pub(crate) worker: Arc<Worker>,
    /// The listener's label in the metrics.
    listener: &'static str,
    /// The TLS configuration, and the metrics for the handshake limit.
    tls: Option<(Arc<ArcSwap<WorkerTls>>, ConnectionMeter)>,
    pub(crate) open: Gauge,
    connections: ConnectionMeter,
    /// Connections rejected because memory is low.
    memory: Counter,
    /// Proxy connections rejected for a missing or invalid PROXY header.
    unproxied: Counter,
    /// On the decisions listener: connections rejected because their peer is not one of its clients.
    strangers: Option<Counter>,
    /// `None` on the ports of the settings.
    named: Option<Arc<NamedListener>>,
}

/// A connection that counts against the limits.
pub(super) struct AdmittedConnection {
    pub(crate) state: Arc<ConnectionState>,
    /// Whether a PROXY header says that the client used TLS to the load balancer.
    pub(crate) used_tls: bool,
    pub(crate) is_for_decisions: bool,
    pub(crate) named: Option<Arc<NamedListener>>,
    // Must be dropped before `shown`, whose drop checks whether any connection is left.
    _permit: ConnectionPermit,
    shown: ConnectionGauge,
}

/// Counts a connection in the metrics.
struct ConnectionGauge {
    worker: Arc<Worker>,
    pub(crate) open: Gauge,
}

impl ConnectionAdmission {
    pub(crate) fn new(worker: Arc<Worker>, tls: Option<Arc<ArcSwap<WorkerTls>>>, is_for_decisions: bool) -> Self {
        let listener = match (is_for_decisions, &tls) {
            (true, _) => "decisions",
            (false, Some(_)) => "tls",
            (false, None) => "plain",
        };
        Self {
            open: gauge!(metric_names::CONNECTIONS, "listener" => listener),
            connections: ConnectionMeter::new(listener, Reason::Connections),
            memory: refused(listener, Reason::NoMemoryForConnections),
            unproxied: refused(listener, Reason::NoProxyHeader),
            strangers: is_for_decisions.then(|| refused(listener, Reason::NotADecisionClient)),
            worker,
            listener,
            named: None,
            tls: tls.map(|tls| (tls, ConnectionMeter::new(listener, Reason::Handshakes))),
        }
    }

    /// For a listener of the resources. It shares the limits and the metrics of the node's own ports.
    pub(super) fn of_named(worker: Arc<Worker>, named: Arc<NamedListener>) -> Self {
        let admission = Self::new(worker, named.tls.clone(), false);
        Self { named: Some(named), ..admission }
    }

    pub(super) async fn admit_all(self: &Arc<Self>, listener: &ClientListener) {
        let files = FileBudget::current();
        loop {
            match listener.accept().await {
                Ok((stream, peer)) if stream.descriptor() < files.clients_below => self.admit(stream, peer),
                Ok((stream, peer)) => {
                    self.admit_in_place_of_idle(stream, peer, files);
                    // Evicted connections free their descriptors when their tasks run.
                    tokio::task::yield_now().await;
                }
                Err(error) => {
                    tracing::warn!(%error, "a connection could not be accepted");
                    // Most likely the process is out of file descriptors.
                    self.worker.shared.connections.open.make_room(None);
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    /// Serves a connection beyond the clients' file descriptors only if idle ones can be evicted for it.
    #[cold]
    fn admit_in_place_of_idle(self: &Arc<Self>, stream: ClientSocket, peer: SocketAddr, files: FileBudget) {
        let (connections, reason) = (&self.worker.shared.connections, Reason::OpenFiles);
        let evicted = connections.open.make_room(None);
        counter!(metric_names::CONNECTIONS_EVICTED_TOTAL, "listener" => self.listener, "reason" => reason.code())
            .increment(evicted as u64);
        if evicted > 0 && stream.descriptor() < files.all_below {
            return self.admit(stream, peer);
        }
        refused(self.listener, reason).increment(1);
        connections.note_lack_of_files();
    }

    /// Serves a connection if there is capacity, evicting others if necessary.
    pub(super) fn admit(self: &Arc<Self>, stream: ClientSocket, peer: SocketAddr) {
        let shared = &self.worker.shared;
        if let Some(strangers) = &self.strangers
            && !shared.settings.decisions.as_ref().is_some_and(|decisions| decisions.admits(peer.ip()))
        {
            return strangers.increment(1);
        }
        if shared.overload.is_short_of_memory() {
            // Free the memory of idle connections first.
            shared.connections.open.make_room(None);
            return self.memory.increment(1);
        }
        let client = self.client(peer);
        let Some(place) = self.place(client) else { return };
        if shared.settings.proxy_protocol && client.is_none() && self.strangers.is_none() {
            drop(tokio::spawn(Arc::clone(self).admit_proxied(place, stream, peer)));
        } else {
            self.serve(place, client, stream, peer);
        }
    }

    /// Reads a proxy's PROXY header, then serves the connection as if the client had opened it directly.
    async fn admit_proxied(self: Arc<Self>, place: AdmittedConnection, mut stream: ClientSocket, proxy: SocketAddr) {
        let Ok(reading) = stream.stream().map(proxy_protocol::read) else { return };
        let read = patiently(&place, proxy_protocol::TIMEOUT, "proxy-header", reading).await;
        match read {
            None => {}
            // Some load balancers only check whether the port is open.
            Some(Err(ProxyProtocolError::Broken(_))) => {}
            Some(Err(error)) => {
                self.unproxied.increment(1);
                tracing::warn!(proxy = %proxy.ip(), %error, "rejected a connection from a trusted proxy");
            }
            Some(Ok(None)) => self.serve(place, None, stream, proxy),
            Some(Ok(Some(ProxiedClient { address: peer, used_tls }))) => {
                let client = self.client(peer);
                // From here on the connection counts as the client's.
                if let Some(counted) = self.place(client) {
                    drop(place);
                    self.serve(AdmittedConnection { used_tls, ..counted }, client, stream, peer);
                }
            }
        }
    }

    /// The client that a connection from this address counts against. `None` for a trusted proxy, which carries many
    /// clients.
    fn client(&self, peer: SocketAddr) -> Option<ClientKey> {
        let is_proxy = self.strangers.is_some() || self.worker.trusts(peer.ip().to_canonical());
        (!is_proxy).then(|| ClientKey::at(peer.ip()))
    }

    /// Counts a connection if there is capacity, evicting others if necessary.
    fn place(&self, client: Option<ClientKey>) -> Option<AdmittedConnection> {
        let state = Arc::<ConnectionState>::default();
        let permit = self.worker.shared.connections.open.admit(client, &state, &self.connections)?;
        self.open.increment(1);
        let shown = ConnectionGauge { worker: Arc::clone(&self.worker), open: self.open.clone() };
        Some(AdmittedConnection {
            state,
            used_tls: false,
            is_for_decisions: self.strangers.is_some(),
            named: self.named.clone(),
            _permit: permit,
            shown,
        })
    }

    fn serve(&self, place: AdmittedConnection, client: Option<ClientKey>, stream: ClientSocket, peer: SocketAddr) {
        match &self.tls {
            None => drop(tokio::spawn(plain(place, stream, peer))),
            Some((tls, meter)) => {
                let handshakes = &self.worker.shared.connections.handshakes;
                if let Some(handshake) = handshakes.admit(client, &place.state, meter) {
                    drop(tokio::spawn(encrypted(place, handshake, stream, peer, tls.load_full())));
                }
            }
        }
    }
}

impl AdmittedConnection {
    pub(crate) const fn worker(&self) -> &Arc<Worker> {
        &self.shown.worker
    }

    /// The stages in which its listener closes.
    pub(super) fn draining(&self) -> &Draining {
        self.named.as_ref().map_or(&self.shown.worker.shared.draining, |named| &named.draining)
    }
}

impl Drop for ConnectionGauge {
    fn drop(&mut self) {
        self.open.decrement(1);
        let shared = &self.worker.shared;
        if shared.connections.open() == 0 {
            shared.draining.no_connection();
        }
    }
}
