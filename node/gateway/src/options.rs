//! The startup options of a node's data plane, and its startup errors.

pub(crate) mod log_fields;
pub(crate) mod log_writer;
pub(crate) mod node_ports;
pub(crate) mod traces;
pub(crate) mod trusted_headers;

use crate::{
    io::{process_memory::memory_default, secret::SecretSource},
    tls::{CertificateError, Certificates},
};
use access::target::HeadLimits;
use allowances::{Allowances, Lease};
use bytes::Bytes;
use futures::future::BoxFuture;
use ipnet::IpNet;
use log_fields::AccessLogFields;
use log_writer::LogWriterOptions;
use machine::At;
use resources::compile::IntrospectionServer;
use std::{
    fmt::Debug,
    net::{IpAddr, SocketAddr},
    num::NonZeroU16,
    path::PathBuf,
    sync::Arc,
    time::Duration,
};
use tokio::sync::Notify;
use traces::TraceOptions;
use zeroize::Zeroizing;

/// The clocks that the data plane reads. The real one is the node's `clock.rs`.
pub trait GatewayClock: Send + Sync + 'static {
    /// Microseconds since boot, including time spent suspended. Used for durations and leases. Must never be a cached
    /// value, or after a pause a worker would run on an expired lease.
    fn boot_us(&self) -> u64;
    /// The cluster's time. Its UTC dates limits and suspensions, and its tick orders events on different nodes.
    fn time(&self) -> At;
    /// The date for credentials and certificates: the cluster's UTC plus a step that it has not followed yet. It goes
    /// back if the step was wrong, so nothing that is kept may rely on it.
    fn presumed(&self) -> machine::Wall {
        self.time().wall
    }
    /// The tick with that date, for logs. The cluster's own date is hours behind after a night's downtime.
    fn presumed_time(&self) -> At {
        At { wall: self.presumed(), ..self.time() }
    }
}

/// Introspects opaque tokens at their issuer (RFC 7662).
pub trait TokenIntrospector: Debug + Send + Sync + 'static {
    /// Returns the body of a successful introspection response. `secret` is the gateway's client secret at the issuer.
    /// The caller applies the timeout.
    ///
    /// # Errors
    /// Why there is no successful response, for the node's log. Never contains the secret or the token.
    fn ask(
        &self,
        introspection: Arc<IntrospectionServer>,
        secret: Zeroizing<Vec<u8>>,
        token: Zeroizing<String>,
    ) -> BoxFuture<'static, Result<Bytes, String>>;
}

/// The options of one node's data plane.
#[derive(Clone, Debug)]
pub struct GatewayOptions {
    /// The listen address for requests without TLS.
    pub plain: Option<SocketAddr>,
    /// The listen address for requests with TLS, and the certificates to present.
    pub tls: Option<(SocketAddr, Certificates)>,
    /// The listener on which other proxies and applications ask for decisions.
    pub decisions: Option<DecisionOptions>,
    /// Where the listeners of the resources are opened. With `None`, the node opens none.
    pub listeners: Option<ListenerOptions>,
    /// Worker threads, each with its own runtime, listeners and upstream connections.
    pub workers: usize,
    /// How long the listeners will stay open after a drain begins.
    pub drain_delay: Duration,
    /// The proxies whose `X-Forwarded-For`, `X-Forwarded-Proto` and `X-Request-Id` are trusted.
    pub trusted_proxies: Vec<IpNet>,
    /// The further headers that are accepted from them.
    pub trusted_headers: trusted_headers::TrustedHeaders,
    /// Whether trusted proxies begin each connection with a PROXY protocol header.
    pub proxy_protocol: bool,
    /// The port to which requests without TLS are redirected, or `None` to serve them.
    pub https_redirect: Option<NonZeroU16>,
    /// Whether responses name the node in `X-Quorate-Node`.
    pub names_node: bool,
    /// Whether upstreams may be link-local, or a cloud's metadata service.
    pub link_local_upstreams: bool,
    /// The ports that teams may not reach. The gateway adds its own, and those of the other members.
    pub node_ports: Arc<node_ports::NodePorts>,
    /// The DNS servers for the names of targets. Empty to use only the system's.
    pub dns_servers: Vec<SocketAddr>,
    /// The rules for routes with a firewall, or `None` if the node has none.
    pub firewall: Option<Arc<firewall::FirewallRules>>,
    /// The destination of the access log, which has one JSON line per request.
    pub access_log: AccessLogTarget,
    /// The optional fields of its lines.
    pub access_log_fields: AccessLogFields,
    /// How its lines are written.
    pub access_log_writer: LogWriterOptions,
    /// Which requests are traced, or `None` if tracing is off.
    pub traces: Option<TraceOptions>,
    /// Caps on the resources that clients may use.
    pub caps: ClientCaps,
    /// The lease that says until when this node may admit requests.
    pub lease: Arc<Lease>,
    /// This node's allowances for cluster limits.
    pub allowances: Arc<Allowances>,
    /// How long before a key's secret expires responses start to warn of it.
    pub key_notice: Duration,
    /// Notified when a token names a signing key that its issuer is not known to have.
    pub unknown_key: Arc<Notify>,
    /// Introspects opaque tokens at their issuer.
    pub introspector: Arc<dyn TokenIntrospector>,
    /// The source of the secrets that resources refer to.
    pub secrets: Arc<dyn SecretSource>,
    /// How long a caller is observed before its unusual behaviour is reported.
    pub habits_after: Duration,
    /// Maximum consumers whose requests are counted in series of their own. With 0, no metric names a consumer.
    pub consumer_metrics_max: usize,
}

/// The options for the listeners of the resources.
#[derive(Clone, Debug)]
pub struct ListenerOptions {
    /// The address on which their ports are bound.
    pub address: IpAddr,
    /// The ports of the node's settings, each with its setting. A listener that took one while it is closed would keep
    /// the node from starting.
    pub reserved: Vec<(&'static str, u16)>,
    /// The certificates, for a node on which no port of the settings has TLS.
    pub tls: Option<Certificates>,
}

/// The options of the decisions listener.
#[derive(Clone, Debug)]
pub struct DecisionOptions {
    /// The listen address.
    pub address: SocketAddr,
    /// The peers that may connect.
    pub clients: Vec<IpNet>,
    /// The certificates, if the listener uses TLS. A node has one set, so those of [`GatewayOptions::tls`] win.
    pub tls: Option<Certificates>,
}

impl DecisionOptions {
    pub(crate) fn admits(&self, peer: IpAddr) -> bool {
        self.clients.iter().any(|network| network.contains(&peer.to_canonical()))
    }
}

/// Where the access log goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AccessLogTarget {
    /// No access log is written.
    Off,
    /// Standard output.
    Stdout,
    /// Appends to a file, creating it if needed. [`GatewayHandle::reopen_access_log`] reopens it.
    File(PathBuf),
}

/// Caps on the resources of this node that clients may use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientCaps {
    /// Maximum open client connections of the node. Idle ones are closed to admit new ones.
    pub connections_max: usize,
    /// Maximum connections from one address (IPv6: one /64) that is not a trusted proxy.
    pub connections_per_address_max: usize,
    /// Maximum TLS handshakes in progress. The oldest are closed to admit new ones.
    pub handshakes_max: usize,
    /// How long a TLS handshake may take.
    pub handshake_timeout: Duration,
    /// Maximum requests in flight on the node. Further requests are rejected immediately.
    pub requests_max: usize,
    /// Maximum requests in flight from one client (IPv6: one /64).
    pub requests_per_address_max: usize,
    /// A worker whose event loop lag repeatedly exceeds this rejects new requests.
    pub lag_max: Duration,
    /// Memory that the node may use before it rejects requests and connections.
    pub memory_bytes_max: u64,
    /// Whether that amount is the default, which follows the cgroup's limit while the node runs.
    pub follows_memory_limit: bool,
    /// Maximum number of headers in one request.
    pub header_count_max: usize,
    /// Maximum bytes of the request line and headers of one request.
    pub header_bytes_max: usize,
    /// Time allowed from the first byte of a request (or a new connection, after its TLS handshake) to the end of its
    /// headers.
    pub header_read_timeout: Duration,
    /// A connection is closed after this long without a request, or with a client that has stopped sending or reading.
    pub idle_timeout: Duration,
    /// A trusted proxy's connection is closed after this long without a request. The proxy must close first, or it may
    /// send a request on a connection that is closing.
    pub proxy_idle_timeout: Duration,
    /// Minimum rate of a request body in bytes per second, averaged over `idle_timeout` while the gateway waits for the
    /// client. Slower clients are disconnected.
    pub body_rate_min: u64,
    /// Maximum bytes of a request body, unless the route or the defaults set a limit.
    pub body_bytes_max: u64,
    /// Maximum concurrent HTTP/2 streams of one connection.
    pub streams_max: u32,
}

const CONNECTIONS_MAX: usize = 10_000;
const REQUESTS_MAX: usize = 10_000;

impl ClientCaps {
    /// The defaults of a node's settings. [`Self::default`] adds the memory limit, which depends on the machine.
    pub const DEFAULT: Self = Self {
        connections_max: CONNECTIONS_MAX,
        connections_per_address_max: Self::connections_per_address(CONNECTIONS_MAX),
        handshakes_max: 1_000,
        handshake_timeout: Duration::from_secs(10),
        requests_max: REQUESTS_MAX,
        requests_per_address_max: Self::requests_per_address(REQUESTS_MAX),
        lag_max: Duration::from_secs(1),
        memory_bytes_max: u64::MAX,
        follows_memory_limit: false,
        header_count_max: 100,
        header_bytes_max: 64 * 1024,
        header_read_timeout: Duration::from_secs(10),
        idle_timeout: Duration::from_secs(75),
        // Google Cloud's load balancers keep an idle connection for 600 s.
        proxy_idle_timeout: Duration::from_secs(620),
        body_rate_min: 100,
        body_bytes_max: 64 * 1024 * 1024,
        streams_max: Self::streams(Self::requests_per_address(REQUESTS_MAX)),
    };

    /// One address's default share of the node's connections.
    #[must_use]
    pub const fn connections_per_address(connections_max: usize) -> usize {
        connections_max.div_ceil(4)
    }

    /// One client's default share of the node's requests in flight.
    #[must_use]
    pub const fn requests_per_address(requests_max: usize) -> usize {
        requests_max.div_ceil(10)
    }

    /// The streams of one connection. A gRPC channel is one connection, so it gets all that its client may have. A proxy
    /// has many clients, so their cap lowers it only to 128.
    #[must_use]
    pub const fn streams(requests_per_address_max: usize) -> u32 {
        match requests_per_address_max {
            ..128 => 128,
            requests @ 128..65_536 => requests as u32,
            _ => 65_536,
        }
    }

    /// The bounds on the head of a request.
    #[must_use]
    pub const fn head_limits(&self) -> HeadLimits {
        HeadLimits { fields_max: self.header_count_max, bytes_max: self.header_bytes_max }
    }
}

impl Default for ClientCaps {
    fn default() -> Self {
        Self { memory_bytes_max: memory_default(), follows_memory_limit: true, ..Self::DEFAULT }
    }
}

/// Why the data plane could not start.
#[derive(Debug, thiserror::Error)]
pub enum GatewayStartError {
    /// An address cannot be bound.
    #[error("cannot listen on {address}: {source}")]
    Listen {
        /// The address that cannot be bound.
        address: SocketAddr,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// A thread or runtime could not be created.
    #[error("cannot start a worker: {0}")]
    Worker(std::io::Error),
    /// The access log cannot be opened.
    #[error("cannot open the access log {path}: {source}", path = path.display())]
    AccessLog {
        /// The path of the access log.
        path: PathBuf,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// The certificates cannot be used.
    #[error(transparent)]
    Certificates(#[from] CertificateError),
}
