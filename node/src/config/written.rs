//! Node settings as they are written: one definition for the file, the environment and the command line. Every setting
//! is optional here. `config` fills in defaults and rejects contradictions.
//!
//! The comments on the fields are what `--help` prints and what the documentation lists.

use super::backup::WrittenBackup;
use super::decisions::WrittenDecisions;
use super::login::WrittenOperatorLogin;
use super::value::{
    AccessLog, Address, Bind, CertificateFiles, ClientCertificates, LogFormat, OtlpProtocol, SampleRule,
    TelemetrySignal, TimingProfile,
};
use ipnet::IpNet;
use serde::Deserialize;
use std::{net::SocketAddr, num::NonZeroU16, path::PathBuf};
use units::{ByteSize, Span};

/// Settings of a node. The command line overrides the environment, and the environment overrides the file.
#[derive(Clone, Debug, Default, Deserialize, clap::Args)]
#[serde(deny_unknown_fields, default)]
#[command(next_help_heading = "Node settings (each can also be set in the --config file)")]
pub struct WrittenSettings {
    /// Name of the node, unique in the cluster. [default: the host name up to its first dot]
    #[arg(long, env = "QUORATE_NAME", value_name = "NAME")]
    pub name: Option<String>,
    /// Folder for all of the node's data. Each node needs its own. [default: /var/lib/quorate]
    #[arg(long, env = "QUORATE_DATA_DIR", value_name = "FOLDER")]
    pub data_dir: Option<PathBuf>,
    /// Failure domain of the node, such as a rack or an availability zone. Shown in `cluster status`. [default: none]
    #[arg(long, env = "QUORATE_ZONE", value_name = "TEXT")]
    pub zone: Option<String>,
    /// Heartbeat and election timeout profile, for one site (`lan`) or several (`wan`). Must be the same on all nodes.
    /// [default: lan]
    #[arg(long, env = "QUORATE_TIMING", value_name = "lan|wan")]
    pub timing: Option<TimingProfile>,
    /// Number of voters: 1, 3, 5 or 7. Only `init` reads it. Change it later with `quoratectl cluster settings set`.
    /// [default: 3]
    #[arg(long, env = "QUORATE_VOTERS", value_name = "NUMBER")]
    pub voters: Option<u8>,
    /// How long the listeners keep accepting connections after SIGTERM while `/readyz` returns 503, so that load
    /// balancers can move traffic away first. [default: 5s]
    #[arg(long, env = "QUORATE_DRAIN_DELAY", value_name = "TIME")]
    pub drain_delay: Option<Span>,
    /// How long requests in flight may take to finish after the drain delay. [default: 30s]
    #[arg(long, env = "QUORATE_DRAIN_TIMEOUT", value_name = "TIME")]
    pub drain_timeout: Option<Span>,
    /// Minimum free space on the disk of `data_dir`. Below it, a leader hands over. Only small writes are accepted
    /// if no voter can take over, or half of the voters are affected. [default: 256MiB]
    #[arg(long, env = "QUORATE_DISK_FREE_MIN", value_name = "SIZE")]
    pub disk_free_min: Option<ByteSize>,
    /// Level of the log on standard error: `error`, `warn`, `info`, `debug`, `trace`, or directives such as
    /// `info,raft=debug`. With a plain level, the consensus engine (`openraft`) logs only errors. [default: info]
    #[arg(long, env = "QUORATE_LOG_LEVEL", value_name = "LEVEL")]
    pub log_level: Option<String>,
    /// Log format: `text` or `json`. [default: text]
    #[arg(long, env = "QUORATE_LOG_FORMAT", value_name = "text|json")]
    pub log_format: Option<LogFormat>,
    /// Destination of the access log, one JSON line per request: `stdout`, `off`, or a file (reopened on SIGHUP).
    /// [default: stdout]
    #[arg(long, env = "QUORATE_ACCESS_LOG", value_name = "TARGET")]
    pub access_log: Option<AccessLog>,
    /// The plain HTTP listener, and settings for both gateway listeners.
    #[command(flatten)]
    pub gateway: WrittenGateway,
    /// The HTTPS listener.
    #[command(flatten)]
    pub gateway_tls: WrittenGatewayTls,
    /// The listener for other proxies and applications.
    #[command(flatten)]
    pub decisions: WrittenDecisions,
    /// The listener for nodes and operators: gRPC with mutual TLS.
    #[command(flatten)]
    pub cluster: WrittenCluster,
    /// The plain HTTP listener for health checks and metrics.
    #[command(flatten)]
    pub ops: WrittenOps,
    /// The web console.
    #[command(flatten)]
    pub console: WrittenConsole,
    /// Automatic backups.
    #[command(flatten)]
    pub backup: WrittenBackup,
    /// Export to an OpenTelemetry collector.
    #[command(flatten)]
    pub telemetry: WrittenTelemetry,
    /// Notices about expiring keys.
    #[command(flatten)]
    pub key_notices: WrittenKeyNotices,
    /// Operators who log in through an identity provider.
    #[command(flatten)]
    pub operator_login: WrittenOperatorLogin,
}

/// `[gateway]`: the plain HTTP listener, and settings for both gateway listeners.
#[derive(Clone, Debug, Default, Deserialize, clap::Args)]
#[serde(deny_unknown_fields, default)]
pub struct WrittenGateway {
    /// Listen address for plain HTTP, or `off`. [default: 0.0.0.0:8080]
    #[arg(id = "gateway.bind", long = "gateway-bind", env = "QUORATE_GATEWAY_BIND", value_name = "ADDRESS")]
    pub bind: Option<Bind>,
    /// Plain HTTP address advertised to clients. Shown in `members list`.
    /// [default: the host of `cluster.advertise` and the port of `bind`]
    #[arg(
        id = "gateway.advertise",
        long = "gateway-advertise",
        env = "QUORATE_GATEWAY_ADVERTISE",
        value_name = "ADDRESS"
    )]
    pub advertise: Option<Address>,
    /// Number of worker threads, each with its own upstream connections. 0 means one per core. [default: 0]
    #[arg(id = "gateway.workers", long = "gateway-workers", env = "QUORATE_GATEWAY_WORKERS", value_name = "NUMBER")]
    pub workers: Option<u16>,
    /// Maximum concurrent client connections. Idle connections are closed to admit new ones. [default: 10000]
    #[arg(
        id = "gateway.connections_max",
        long = "gateway-connections-max",
        env = "QUORATE_GATEWAY_CONNECTIONS_MAX",
        value_name = "NUMBER"
    )]
    pub connections_max: Option<u32>,
    /// Maximum connections from one address (IPv6: one /64). Addresses in `trusted_proxies` are exempt.
    /// [default: a quarter of `connections_max`]
    #[arg(
        id = "gateway.connections_per_address_max",
        long = "gateway-connections-per-address-max",
        env = "QUORATE_GATEWAY_CONNECTIONS_PER_ADDRESS_MAX",
        value_name = "NUMBER"
    )]
    pub connections_per_address_max: Option<u32>,
    /// Maximum requests in flight. Further requests are rejected immediately with 503 `overloaded`. [default: 10000]
    #[arg(
        id = "gateway.requests_max",
        long = "gateway-requests-max",
        env = "QUORATE_GATEWAY_REQUESTS_MAX",
        value_name = "NUMBER"
    )]
    pub requests_max: Option<u32>,
    /// Maximum requests in flight from one client (IPv6: one /64). Behind `trusted_proxies`, this applies to the client
    /// that the proxy reports. [default: a tenth of `requests_max`]
    #[arg(
        id = "gateway.requests_per_address_max",
        long = "gateway-requests-per-address-max",
        env = "QUORATE_GATEWAY_REQUESTS_PER_ADDRESS_MAX",
        value_name = "NUMBER"
    )]
    pub requests_per_address_max: Option<u32>,
    /// Maximum event loop lag of a worker before it rejects new requests with 503 `overloaded`. [default: 1s]
    #[arg(id = "gateway.lag_max", long = "gateway-lag-max", env = "QUORATE_GATEWAY_LAG_MAX", value_name = "TIME")]
    pub lag_max: Option<Span>,
    /// Maximum memory use of the process. Above it, new requests are rejected with 503 `overloaded` and new connections
    /// are closed. [default: 80 % of the cgroup limit, or of the machine's memory]
    #[arg(
        id = "gateway.memory_max",
        long = "gateway-memory-max",
        env = "QUORATE_GATEWAY_MEMORY_MAX",
        value_name = "SIZE"
    )]
    pub memory_max: Option<ByteSize>,
    /// Minimum transfer rate of a request body in bytes per second, averaged over `idle_timeout` while the gateway
    /// waits for it. Slower clients are disconnected. [default: 100]
    #[arg(
        id = "gateway.body_rate_min",
        long = "gateway-body-rate-min",
        env = "QUORATE_GATEWAY_BODY_RATE_MIN",
        value_name = "SIZE"
    )]
    pub body_rate_min: Option<ByteSize>,
    /// Maximum number of request headers. Requests with more are rejected with 431. [default: 100]
    #[arg(
        id = "gateway.headers_max",
        long = "gateway-headers-max",
        env = "QUORATE_GATEWAY_HEADERS_MAX",
        value_name = "NUMBER"
    )]
    pub headers_max: Option<u16>,
    /// Maximum total size of the request headers. Larger requests are rejected with 431. [default: 64KiB]
    #[arg(
        id = "gateway.header_bytes_max",
        long = "gateway-header-bytes-max",
        env = "QUORATE_GATEWAY_HEADER_BYTES_MAX",
        value_name = "SIZE"
    )]
    pub header_bytes_max: Option<ByteSize>,
    /// Maximum size of a request body. Larger requests are rejected with 413. [default: 64MiB]
    #[arg(
        id = "gateway.body_bytes_max",
        long = "gateway-body-bytes-max",
        env = "QUORATE_GATEWAY_BODY_BYTES_MAX",
        value_name = "SIZE"
    )]
    pub body_bytes_max: Option<ByteSize>,
    /// Timeout for receiving the request headers. [default: 10s]
    #[arg(
        id = "gateway.header_timeout",
        long = "gateway-header-timeout",
        env = "QUORATE_GATEWAY_HEADER_TIMEOUT",
        value_name = "TIME"
    )]
    pub header_timeout: Option<Span>,
    /// Timeout for an idle connection, between requests or during one. [default: 75s]
    #[arg(
        id = "gateway.idle_timeout",
        long = "gateway-idle-timeout",
        env = "QUORATE_GATEWAY_IDLE_TIMEOUT",
        value_name = "TIME"
    )]
    pub idle_timeout: Option<Span>,
    /// Timeout for a trusted proxy's connection between requests. [default: 620s, or `idle_timeout` if longer]
    #[arg(
        id = "gateway.proxy_idle_timeout",
        long = "gateway-proxy-idle-timeout",
        env = "QUORATE_GATEWAY_PROXY_IDLE_TIMEOUT",
        value_name = "TIME"
    )]
    pub proxy_idle_timeout: Option<Span>,
    /// Networks of proxies whose `X-Forwarded-For` and `X-Forwarded-Proto` headers are trusted. [default: none]
    #[arg(
        id = "gateway.trusted_proxies",
        long = "gateway-trusted-proxies",
        env = "QUORATE_GATEWAY_TRUSTED_PROXIES",
        value_name = "NETWORK,…",
        value_delimiter = ','
    )]
    pub trusted_proxies: Option<Vec<IpNet>>,
    /// Whether connections from `trusted_proxies` start with a PROXY protocol header. [default: false]
    #[arg(
        id = "gateway.proxy_protocol",
        long = "gateway-proxy-protocol",
        env = "QUORATE_GATEWAY_PROXY_PROTOCOL",
        value_name = "true|false"
    )]
    pub proxy_protocol: Option<bool>,
    /// Redirect plain HTTP requests to HTTPS on this port, usually 443. [default: no redirect]
    #[arg(
        id = "gateway.https_redirect",
        long = "gateway-https-redirect",
        env = "QUORATE_GATEWAY_HTTPS_REDIRECT",
        value_name = "PORT"
    )]
    pub https_redirect: Option<NonZeroU16>,
    /// Whether responses include the `X-Quorate-Node` header. [default: true]
    #[arg(
        id = "gateway.node_header",
        long = "gateway-node-header",
        env = "QUORATE_GATEWAY_NODE_HEADER",
        value_name = "true|false"
    )]
    pub node_header: Option<bool>,
    /// Whether upstreams may use link-local or cloud metadata service addresses. [default: false]
    #[arg(
        id = "gateway.link_local_upstreams",
        long = "gateway-link-local-upstreams",
        env = "QUORATE_GATEWAY_LINK_LOCAL_UPSTREAMS",
        value_name = "true|false"
    )]
    pub link_local_upstreams: Option<bool>,
    /// Folder of the OWASP Core Rule Set, for routes with a firewall. [default: none]
    #[arg(
        id = "gateway.firewall_rules",
        long = "gateway-firewall-rules",
        env = "QUORATE_GATEWAY_FIREWALL_RULES",
        value_name = "DIR"
    )]
    pub firewall_rules: Option<PathBuf>,
    /// Folder of secret files that resources may refer to as file:PATH. [default: /etc/quorate/secrets]
    #[arg(
        id = "gateway.secret_files",
        long = "gateway-secret-files",
        env = "QUORATE_GATEWAY_SECRET_FILES",
        value_name = "DIR"
    )]
    pub secret_files: Option<PathBuf>,
    /// DNS servers for resolving dns:// and srv:// upstream targets. [default: the servers in /etc/resolv.conf]
    #[arg(
        id = "gateway.dns_servers",
        long = "gateway-dns-servers",
        env = "QUORATE_GATEWAY_DNS_SERVERS",
        value_name = "ADDRESS:PORT,…",
        value_delimiter = ','
    )]
    pub dns_servers: Option<Vec<SocketAddr>>,
}

/// `[gateway_tls]`: the HTTPS listener. It is enabled if it has an address or certificates.
#[derive(Clone, Debug, Default, Deserialize, clap::Args)]
#[serde(deny_unknown_fields, default)]
pub struct WrittenGatewayTls {
    /// Listen address for HTTPS, or `off`. Without certificate files, the node serves the certificates stored in the
    /// cluster. [default: 0.0.0.0:8443 with certificates, else off]
    #[arg(
        id = "gateway_tls.bind",
        long = "gateway-tls-bind",
        env = "QUORATE_GATEWAY_TLS_BIND",
        value_name = "ADDRESS"
    )]
    pub bind: Option<Bind>,
    /// HTTPS address advertised to clients. Shown in `members list`.
    /// [default: the host of `cluster.advertise` and the port of `bind`]
    #[arg(
        id = "gateway_tls.advertise",
        long = "gateway-tls-advertise",
        env = "QUORATE_GATEWAY_TLS_ADVERTISE",
        value_name = "ADDRESS"
    )]
    pub advertise: Option<Address>,
    /// Server certificates, selected by SNI. The first one is the default. In the settings file, a list of tables
    /// `{ certificate = "chain.pem", key = "key.pem" }`. Reloaded on SIGHUP. [default: none]
    #[arg(
        id = "gateway_tls.certificates",
        long = "gateway-tls-certificates",
        env = "QUORATE_GATEWAY_TLS_CERTIFICATES",
        value_name = "CHAIN.pem:KEY.pem,…",
        value_delimiter = ','
    )]
    pub certificates: Option<Vec<CertificateFiles>>,
    /// CA certificates (PEM) for verifying client certificates. If set, clients are asked for a certificate. Reloaded
    /// on SIGHUP. [default: none]
    #[arg(
        id = "gateway_tls.client_ca",
        long = "gateway-tls-client-ca",
        env = "QUORATE_GATEWAY_TLS_CLIENT_CA",
        value_name = "FILE"
    )]
    pub client_ca: Option<PathBuf>,
    /// Whether a client without a certificate is rejected (`required`) or served (`optional`).
    /// [default: required with `client_ca`]
    #[arg(
        id = "gateway_tls.client_certificates",
        long = "gateway-tls-client-certificates",
        env = "QUORATE_GATEWAY_TLS_CLIENT_CERTIFICATES",
        value_name = "required|optional"
    )]
    pub client_certificates: Option<ClientCertificates>,
    /// Certificate revocation lists (PEM), one for each CA that signs client certificates. Reloaded on SIGHUP.
    /// [default: none]
    #[arg(
        id = "gateway_tls.client_revoked",
        long = "gateway-tls-client-revoked",
        env = "QUORATE_GATEWAY_TLS_CLIENT_REVOKED",
        value_name = "FILE,…",
        value_delimiter = ','
    )]
    pub client_revoked: Option<Vec<PathBuf>>,
    /// Maximum TLS handshakes in progress. The oldest are dropped to admit new ones. [default: 1000]
    #[arg(
        id = "gateway_tls.handshakes_max",
        long = "gateway-tls-handshakes-max",
        env = "QUORATE_GATEWAY_TLS_HANDSHAKES_MAX",
        value_name = "NUMBER"
    )]
    pub handshakes_max: Option<u32>,
    /// Timeout for a TLS handshake. [default: 10s]
    #[arg(
        id = "gateway_tls.handshake_timeout",
        long = "gateway-tls-handshake-timeout",
        env = "QUORATE_GATEWAY_TLS_HANDSHAKE_TIMEOUT",
        value_name = "TIME"
    )]
    pub handshake_timeout: Option<Span>,
}

/// `[cluster]`: the listener for nodes and operators.
#[derive(Clone, Debug, Default, Deserialize, clap::Args)]
#[serde(deny_unknown_fields, default)]
pub struct WrittenCluster {
    /// Listen address for other nodes and operators. [default: 0.0.0.0:7400]
    #[arg(id = "cluster.bind", long = "cluster-bind", env = "QUORATE_CLUSTER_BIND", value_name = "ADDRESS")]
    pub bind: Option<Bind>,
    /// Cluster address advertised to other nodes and operators.
    /// [default: the address of `bind`, or the host name if that is a wildcard address]
    #[arg(
        id = "cluster.advertise",
        long = "cluster-advertise",
        env = "QUORATE_CLUSTER_ADVERTISE",
        value_name = "ADDRESS"
    )]
    pub advertise: Option<Address>,
    /// Addresses at which to look for members that have moved. Needed only once, when so many members have new
    /// addresses that the cluster cannot elect a leader. [default: none]
    #[arg(
        id = "cluster.peers",
        long = "cluster-peers",
        env = "QUORATE_CLUSTER_PEERS",
        value_name = "ADDRESS,…",
        value_delimiter = ','
    )]
    pub peers: Option<Vec<Address>>,
}

/// `[ops]`: the listener for health checks and metrics.
#[derive(Clone, Debug, Default, Deserialize, clap::Args)]
#[serde(deny_unknown_fields, default)]
pub struct WrittenOps {
    /// Listen address for `/livez`, `/readyz`, `/serving`, `/metrics` and `/status`, or `off`. Serves plain HTTP
    /// without authentication to any client that can connect, such as a load balancer. [default: 127.0.0.1:9400]
    #[arg(id = "ops.bind", long = "ops-bind", env = "QUORATE_OPS_BIND", value_name = "ADDRESS")]
    pub bind: Option<Bind>,
    /// Advertised address of the ops listener. Shown in `members list`.
    /// [default: the host of `cluster.advertise` and the port of `bind`]
    #[arg(id = "ops.advertise", long = "ops-advertise", env = "QUORATE_OPS_ADVERTISE", value_name = "ADDRESS")]
    pub advertise: Option<Address>,
}

/// `[console]`: the web console.
#[derive(Clone, Debug, Default, Deserialize, clap::Args)]
#[serde(deny_unknown_fields, default)]
pub struct WrittenConsole {
    /// Listen address for the web console, or `off`. A loopback address serves plain HTTP. Any other address serves
    /// HTTPS with `gateway_tls.certificates`. [default: off]
    #[arg(id = "console.bind", long = "console-bind", env = "QUORATE_CONSOLE_BIND", value_name = "ADDRESS")]
    pub bind: Option<Bind>,
    /// Console address advertised to browsers. Printed by `quoratectl console`.
    /// [default: the host of `cluster.advertise` and the port of `bind`]
    #[arg(
        id = "console.advertise",
        long = "console-advertise",
        env = "QUORATE_CONSOLE_ADVERTISE",
        value_name = "ADDRESS"
    )]
    pub advertise: Option<Address>,
}

/// `[telemetry]`: export to an OpenTelemetry collector.
#[derive(Clone, Debug, Default, Deserialize, clap::Args)]
#[serde(deny_unknown_fields, default)]
pub struct WrittenTelemetry {
    /// URL of an OpenTelemetry collector, such as `http://127.0.0.1:4317`. [default: none, nothing is exported]
    #[arg(
        id = "telemetry.endpoint",
        long = "telemetry-endpoint",
        env = "QUORATE_TELEMETRY_ENDPOINT",
        value_name = "URL"
    )]
    pub endpoint: Option<String>,
    /// OTLP protocol: `grpc` or `http/protobuf`. [default: grpc]
    #[arg(
        id = "telemetry.protocol",
        long = "telemetry-protocol",
        env = "QUORATE_TELEMETRY_PROTOCOL",
        value_name = "grpc|http/protobuf"
    )]
    pub protocol: Option<OtlpProtocol>,
    /// Signals to export: `traces`, `metrics`, `logs`. [default: traces]
    #[arg(
        id = "telemetry.signals",
        long = "telemetry-signals",
        env = "QUORATE_TELEMETRY_SIGNALS",
        value_name = "SIGNAL,…",
        value_delimiter = ','
    )]
    pub signals: Option<Vec<TelemetrySignal>>,
    /// File of headers to send to the collector, such as credentials, with one `Name: value` per line. [default: none]
    #[arg(
        id = "telemetry.headers_file",
        long = "telemetry-headers-file",
        env = "QUORATE_TELEMETRY_HEADERS_FILE",
        value_name = "FILE"
    )]
    pub headers_file: Option<PathBuf>,
    /// CA certificates (PEM) for verifying the collector's certificate. [default: the system's CAs]
    #[arg(id = "telemetry.ca", long = "telemetry-ca", env = "QUORATE_TELEMETRY_CA", value_name = "FILE")]
    pub ca: Option<PathBuf>,
    /// Trace sampler: `ratio` samples by `sample_ratio`, and `parent` follows the client's decision if the request has
    /// a trace context. [default: ratio]
    #[arg(
        id = "telemetry.sample",
        long = "telemetry-sample",
        env = "QUORATE_TELEMETRY_SAMPLE",
        value_name = "ratio|parent"
    )]
    pub sample: Option<SampleRule>,
    /// Fraction of requests to trace, from 0 to 1. [default: 0.01]
    #[arg(
        id = "telemetry.sample_ratio",
        long = "telemetry-sample-ratio",
        env = "QUORATE_TELEMETRY_SAMPLE_RATIO",
        value_name = "RATIO"
    )]
    pub sample_ratio: Option<f64>,
    /// Service name that the nodes report to the collector. [default: quorate]
    #[arg(
        id = "telemetry.service_name",
        long = "telemetry-service-name",
        env = "QUORATE_TELEMETRY_SERVICE_NAME",
        value_name = "NAME"
    )]
    pub service_name: Option<String>,
}

/// `[key_notices]`: notices about expiring keys.
#[derive(Clone, Debug, Default, Deserialize, clap::Args)]
#[serde(deny_unknown_fields, default)]
pub struct WrittenKeyNotices {
    /// How long before a key expires to notify its caller (in `X-Quorate-Key-Expires`) and the webhook. [default: 14d]
    #[arg(
        id = "key_notices.before",
        long = "key-notices-before",
        env = "QUORATE_KEY_NOTICES_BEFORE",
        value_name = "TIME"
    )]
    pub before: Option<Span>,
    /// Webhook URL to which the leader sends signed key expiry notices. [default: none]
    #[arg(id = "key_notices.url", long = "key-notices-url", env = "QUORATE_KEY_NOTICES_URL", value_name = "URL")]
    pub url: Option<String>,
    /// File with the secret for signing the notices. [default: none]
    #[arg(
        id = "key_notices.secret_file",
        long = "key-notices-secret-file",
        env = "QUORATE_KEY_NOTICES_SECRET_FILE",
        value_name = "FILE"
    )]
    pub secret_file: Option<PathBuf>,
}

/// Takes each field from `$over` if it is set there, otherwise from `$under`.
macro_rules! first_of {
    ($over:ident, $under:ident; $($field:ident),* $(,)?) => {
        Self { $($field: $over.$field.or($under.$field),)* }
    };
}

impl WrittenSettings {
    /// Merges two layers of settings: values that are not set in `self` come from `under`.
    #[must_use]
    pub fn or(self, under: Self) -> Self {
        Self {
            gateway: self.gateway.or(under.gateway),
            gateway_tls: self.gateway_tls.or(under.gateway_tls),
            decisions: self.decisions.or(under.decisions),
            cluster: self.cluster.or(under.cluster),
            ops: self.ops.or(under.ops),
            console: self.console.or(under.console),
            backup: self.backup.or(under.backup),
            telemetry: self.telemetry.or(under.telemetry),
            key_notices: self.key_notices.or(under.key_notices),
            operator_login: self.operator_login.or(under.operator_login),
            name: self.name.or(under.name),
            data_dir: self.data_dir.or(under.data_dir),
            zone: self.zone.or(under.zone),
            timing: self.timing.or(under.timing),
            voters: self.voters.or(under.voters),
            drain_delay: self.drain_delay.or(under.drain_delay),
            drain_timeout: self.drain_timeout.or(under.drain_timeout),
            disk_free_min: self.disk_free_min.or(under.disk_free_min),
            log_level: self.log_level.or(under.log_level),
            log_format: self.log_format.or(under.log_format),
            access_log: self.access_log.or(under.access_log),
        }
    }
}

impl WrittenGateway {
    fn or(self, under: Self) -> Self {
        first_of!(self, under; bind, advertise, workers, connections_max,
            connections_per_address_max, requests_max, requests_per_address_max, lag_max, memory_max, body_rate_min, headers_max, header_bytes_max, body_bytes_max,
            header_timeout, idle_timeout, proxy_idle_timeout, trusted_proxies, proxy_protocol, https_redirect, node_header, link_local_upstreams, firewall_rules, secret_files, dns_servers)
    }
}

impl WrittenGatewayTls {
    fn or(self, under: Self) -> Self {
        first_of!(self, under; bind, advertise, certificates, client_ca, client_certificates, client_revoked,
            handshakes_max, handshake_timeout)
    }
}

impl WrittenCluster {
    fn or(self, under: Self) -> Self {
        first_of!(self, under; bind, advertise, peers)
    }
}

impl WrittenOps {
    fn or(self, under: Self) -> Self {
        first_of!(self, under; bind, advertise)
    }
}

impl WrittenConsole {
    fn or(self, under: Self) -> Self {
        first_of!(self, under; bind, advertise)
    }
}

impl WrittenKeyNotices {
    fn or(self, under: Self) -> Self {
        first_of!(self, under; before, url, secret_file)
    }
}

impl WrittenOperatorLogin {
    fn or(self, under: Self) -> Self {
        first_of!(self, under; issuer, client_id, scope, name, groups, viewers, operators, security, admins, team_viewers, team_operators, expires)
    }
}

impl WrittenTelemetry {
    pub(super) fn or(self, under: Self) -> Self {
        first_of!(self, under; endpoint, protocol, signals, headers_file, ca, sample, sample_ratio, service_name)
    }
}
