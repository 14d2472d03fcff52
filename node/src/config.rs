//! A node's startup settings, from the command line, the environment and a TOML file, validated and with defaults
//! filled in. The rest of the program only sees [`NodeConfig`]. Cluster-wide settings are replicated and not defined
//! here.

mod backup;
pub mod check;
mod decisions;
mod login;
mod position;
mod telemetry;
pub mod value;
pub mod written;

pub use backup::{BackupSettings, BackupTarget, BucketSettings};
pub use decisions::DecisionSettings;
pub use login::{LoginSettings, TeamGroup};
use machine::{Name, member::MemberSpec};
use std::{
    net::{IpAddr, SocketAddr},
    num::NonZeroU16,
    path::{Path, PathBuf},
    time::Duration,
};
pub use telemetry::TelemetrySettings;
use units::Span;
use value::{AccessLog, Address, Bind, CertificateFiles, ClientCertificates, LogFormat, TimingProfile};
pub use written::WrittenSettings;
use written::WrittenTelemetry;

/// A node's validated settings.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// The node's name, unique in the cluster.
    pub name: Name,
    /// The directory for all of the node's persistent data.
    pub data_dir: PathBuf,
    /// The failure domain.
    pub zone: Option<String>,
    /// The timing profile.
    pub timing: TimingProfile,
    /// How many nodes vote, for `init`.
    pub voters: u8,
    /// How long listeners still accept after SIGTERM.
    pub drain_delay: Duration,
    /// How long requests in flight may take after that.
    pub drain_timeout: Duration,
    /// The low-disk watermark in bytes.
    pub disk_free_min: u64,
    /// Settings for the node's own log.
    pub log: LogOutputSettings,
    /// Where the access log goes.
    pub access_log: AccessLog,
    /// The data plane.
    pub gateway: GatewaySettings,
    /// The listener for nodes and operators.
    pub cluster: ListenerSettings,
    /// Addresses at which to look for other members if their registered addresses are out of date.
    pub peers: Vec<String>,
    /// The listener for health checks and metrics.
    pub ops: Option<ListenerSettings>,
    /// The web console.
    pub console: Option<ListenerSettings>,
    /// Scheduled backups.
    pub backup: Option<BackupSettings>,
    /// Export to an OpenTelemetry collector.
    pub telemetry: Option<TelemetrySettings>,
    /// Notices about expiring keys.
    pub key_notices: KeyNoticeSettings,
    /// Operator login through an identity provider.
    pub operator_login: Option<LoginSettings>,
}

/// Settings for notices about expiring keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyNoticeSettings {
    /// How long before expiry a notice is sent.
    pub before: Duration,
    /// The webhook's URL, and the file with the secret that signs notices.
    pub webhook: Option<(http::Uri, PathBuf)>,
}

/// Settings for the node's own log.
#[derive(Clone, Debug)]
pub struct LogOutputSettings {
    /// Directives of tracing's filter.
    pub level: String,
    /// Text or JSON.
    pub format: LogFormat,
}

/// A listener's bind address and advertised address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenerSettings {
    /// The address to listen on.
    pub bind: SocketAddr,
    /// The `host:port` at which others reach the listener.
    pub advertise: String,
}

/// Settings of the data plane.
#[derive(Clone, Debug)]
pub struct GatewaySettings {
    /// Plain HTTP.
    pub plain: Option<ListenerSettings>,
    /// HTTPS, and TLS for decisions.
    pub tls: Option<TlsListener>,
    /// Decisions for other proxies and applications.
    pub decisions: Option<DecisionSettings>,
    /// The number of worker threads. Never 0.
    pub workers: usize,
    /// Maximum concurrent client connections.
    pub connections_max: usize,
    /// Maximum concurrent connections from one address.
    pub connections_per_address_max: usize,
    /// Maximum requests in flight.
    pub requests_max: usize,
    /// Maximum requests in flight from one client.
    pub requests_per_address_max: usize,
    /// The worker lag above which requests are rejected.
    pub lag_max: Duration,
    /// The memory use, in bytes, above which requests are rejected. `None` means a fraction of the available memory.
    pub memory_max: Option<u64>,
    /// Minimum transfer rate of a request body, in bytes per second.
    pub body_rate_min: u64,
    /// Maximum number of headers in a request.
    pub headers_max: usize,
    /// Maximum total size of a request's headers.
    pub header_bytes_max: usize,
    /// Maximum size of a request body.
    pub body_bytes_max: u64,
    /// Timeout for reading a request's headers.
    pub header_timeout: Duration,
    /// How long a connection may be idle.
    pub idle_timeout: Duration,
    /// How long a trusted proxy's connection may be idle between requests.
    pub proxy_idle_timeout: Duration,
    /// Proxies whose `X-Forwarded-*` headers are trusted.
    pub trusted_proxies: Vec<ipnet::IpNet>,
    /// Whether trusted proxies send the client's address with the PROXY protocol.
    pub proxy_protocol: bool,
    /// The port to which plain HTTP requests are redirected. `None` if they are served.
    pub https_redirect: Option<NonZeroU16>,
    /// Whether responses carry `X-Quorate-Node`.
    pub node_header: bool,
    /// Whether upstreams may be link-local, or a cloud's metadata service.
    pub link_local_upstreams: bool,
    /// The folder of the rules for routes with a firewall.
    pub firewall_rules: Option<PathBuf>,
    /// The only folder from which resources may read secret files.
    pub secret_files: PathBuf,
    /// The DNS servers that resolve upstream names. Empty means the system's servers.
    pub dns_servers: Vec<SocketAddr>,
}

/// The HTTPS listener.
#[derive(Clone, Debug)]
pub struct TlsListener {
    /// The listener's addresses. `None` if only the decisions listener uses TLS.
    pub listener: Option<ListenerSettings>,
    /// The node's own certificates. It also serves those that the cluster stores.
    pub certificates: Vec<CertificateFiles>,
    /// The files for verifying client certificates.
    pub clients: Option<ClientFiles>,
    /// Maximum concurrent handshakes.
    pub handshakes_max: usize,
    /// Timeout for a handshake.
    pub handshake_timeout: Duration,
}

/// The files for verifying client certificates.
#[derive(Clone, Debug)]
pub struct ClientFiles {
    /// The trusted CAs, in PEM.
    pub authorities: PathBuf,
    /// Revocation lists, in PEM.
    pub revoked: Vec<PathBuf>,
    /// Whether clients must present a certificate.
    pub required: bool,
}

impl NodeConfig {
    /// The description of this node that is registered with the cluster.
    #[must_use]
    pub fn member_spec(&self) -> MemberSpec {
        let advertised = |listener: Option<&ListenerSettings>| {
            listener.map(|listener| listener.advertise.clone()).unwrap_or_default()
        };
        MemberSpec {
            name: self.name.clone(),
            address: self.cluster.advertise.clone(),
            gateway_address: advertised(self.gateway.plain.as_ref()),
            gateway_tls_address: advertised(self.gateway.tls.as_ref().and_then(|tls| tls.listener.as_ref())),
            ops_address: advertised(self.ops.as_ref()),
            zone: self.zone.clone(),
            version: env!("QUORATE_BUILD_VERSION").to_owned(),
            feature_level_max: machine::FEATURE_LEVEL_MAX,
        }
    }
}

/// Settings that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("{}: cannot be read: {source}", .file.display())]
    Unreadable {
        /// The settings file.
        file: PathBuf,
        /// The I/O error.
        source: std::io::Error,
    },
    /// The file has a syntax error or an invalid value.
    #[error("{}:{line}:{column}: {message}", .file.display())]
    Invalid {
        /// The settings file.
        file: PathBuf,
        /// The line, counted from 1.
        line: usize,
        /// The column, counted from 1.
        column: usize,
        /// The error message.
        message: String,
    },
    /// A setting from any source is invalid.
    #[error("{setting}: {message}")]
    Setting {
        /// The setting's name, as written in the file.
        setting: &'static str,
        /// The error message.
        message: String,
    },
}

/// Settings files are written by hand, so a larger file is probably the wrong one.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// Reads the file, if one is given, overrides it with the settings in `over`, and validates the result.
///
/// # Errors
/// The first error, with its location.
pub fn load(file: Option<&Path>, over: WrittenSettings) -> Result<NodeConfig, ConfigError> {
    let source = file.map(|file| read(file, FILE_BYTES_MAX).map(|text| (file, text))).transpose()?;
    let under = match &source {
        Some((file, text)) => parse(file, text)?,
        None => WrittenSettings::default(),
    };
    let mut written = over.or(under);
    written.telemetry = written.telemetry.or(WrittenTelemetry::from_otel_env(|name| std::env::var(name).ok())?);
    settle(written).map_err(|error| match &source {
        Some((file, text)) => position::in_file(error, file, text),
        None => error,
    })
}

/// Reads a file of bounded size.
fn read(file: &Path, bytes_max: u64) -> Result<String, ConfigError> {
    units::text_file::open(file, bytes_max).map_err(|source| ConfigError::Unreadable { file: file.to_owned(), source })
}

/// Parses settings from TOML. Relative paths are resolved against the file's folder.
///
/// # Errors
/// The first error, with line and column.
pub fn parse(file: &Path, text: &str) -> Result<WrittenSettings, ConfigError> {
    let mut written: WrittenSettings = toml::from_str(text).map_err(|error| {
        let (line, column) = place(text, error.span().map_or(0, |span| span.start));
        ConfigError::Invalid {
            file: file.to_owned(),
            line,
            column,
            message: position::explained(error.message(), text, line),
        }
    })?;
    let folder = file.parent().unwrap_or(Path::new(""));
    if let Some(data_dir) = &mut written.data_dir {
        *data_dir = folder.join(&data_dir);
    }
    for path in written.gateway.secret_files.iter_mut().chain(&mut written.gateway.firewall_rules) {
        *path = folder.join(&path);
    }
    if let Some(AccessLog::File(path)) = &mut written.access_log {
        *path = folder.join(&path);
    }
    written.backup.resolve(folder);
    let telemetry = &mut written.telemetry;
    for file in telemetry.headers_file.iter_mut().chain(&mut telemetry.ca) {
        *file = folder.join(&file);
    }
    if let Some(secret) = &mut written.key_notices.secret_file {
        *secret = folder.join(&secret);
    }
    let tls = &mut written.gateway_tls;
    for files in tls.certificates.iter_mut().flatten() {
        files.resolve(folder);
    }
    for file in tls.client_ca.iter_mut().chain(tls.client_revoked.iter_mut().flatten()) {
        *file = folder.join(&file);
    }
    Ok(written)
}

/// The line and column of a byte offset, counted from 1.
fn place(text: &str, byte: usize) -> (usize, usize) {
    let before = text.get(..byte.min(text.len())).unwrap_or("");
    let line = before.matches('\n').count() + 1;
    let column = before.rsplit('\n').next().map_or(0, |rest| rest.chars().count()) + 1;
    (line, column)
}

/// Fills in defaults and validates constraints that involve several settings.
///
/// # Errors
/// The first invalid setting.
pub fn settle(written: WrittenSettings) -> Result<NodeConfig, ConfigError> {
    let host = host_name();
    let name = match written.name {
        Some(name) => Name::new(&name),
        None => Name::new(host.split('.').next().unwrap_or("")),
    }
    .map_err(|error| setting("name", error.to_string()))?;

    let voters = written.voters.unwrap_or(3);
    if !matches!(voters, 1 | 3 | 5 | 7) {
        return Err(setting("voters", format!("{voters} is not a valid number of voters: use 1, 3, 5 or 7")));
    }
    let level = written.log_level.unwrap_or_else(|| "info".to_owned());
    if let Err(error) = level.parse::<tracing_subscriber::filter::Targets>() {
        return Err(setting("log_level", format!("{level:?} is not a level or a list of directives: {error}")));
    }
    let zone = written.zone.filter(|zone| !zone.is_empty());
    if zone.as_ref().is_some_and(|zone| zone.len() > machine::cap::MEMBER_TEXT_BYTES_MAX) {
        return Err(setting("zone", format!("is longer than {} bytes", machine::cap::MEMBER_TEXT_BYTES_MAX)));
    }

    let cluster_bind = match written.cluster.bind.unwrap_or(every_address(7400)) {
        Bind::At(bind) => bind,
        Bind::Off => return Err(setting("cluster.bind", "the cluster listener cannot be off".to_owned())),
    };
    let cluster_advertise = match written.cluster.advertise {
        Some(Address(address)) => address,
        None if cluster_bind.ip().is_unspecified() => format!("{host}:{}", cluster_bind.port()),
        None => cluster_bind.to_string(),
    };
    let cluster = ListenerSettings { bind: cluster_bind, advertise: cluster_advertise };
    if cluster.bind.port() == 0 {
        return Err(setting("cluster.bind", "needs a fixed port: the other nodes store this address".to_owned()));
    }

    let gateway = settle_gateway(written.gateway, written.gateway_tls, written.decisions.settle()?, &cluster)?;
    let ops = listener(written.ops.bind.unwrap_or(OPS_DEFAULT), written.ops.advertise, &cluster);

    let console = settle_console(written.console, &gateway, &cluster)?;

    let settings = NodeConfig {
        name,
        // Absolute, because messages name this path and their reader may be in another working directory.
        data_dir: std::path::absolute(written.data_dir.unwrap_or_else(|| PathBuf::from("/var/lib/quorate")))
            .map_err(|error| setting("data_dir", error.to_string()))?,
        zone,
        timing: written.timing.unwrap_or_default(),
        voters,
        drain_delay: written.drain_delay.map_or(Duration::from_secs(5), Span::duration),
        drain_timeout: written.drain_timeout.map_or(Duration::from_secs(30), Span::duration),
        disk_free_min: written.disk_free_min.map_or(256 * 1024 * 1024, |bytes| bytes.0),
        log: LogOutputSettings { level, format: written.log_format.unwrap_or_default() },
        access_log: written.access_log.unwrap_or_default(),
        gateway,
        cluster,
        peers: written.cluster.peers.unwrap_or_default().into_iter().map(|Address(address)| address).collect(),
        ops,
        console,
        backup: backup::settle_backup(written.backup)?,
        telemetry: telemetry::settle_telemetry(written.telemetry)?,
        key_notices: settle_key_notices(written.key_notices)?,
        operator_login: login::settle(written.operator_login)?,
    };
    refuse_shared_addresses(&settings)?;
    Ok(settings)
}

/// Validates the console's listener: operator sessions must use TLS or stay on loopback.
fn settle_console(
    written: written::WrittenConsole,
    gateway: &GatewaySettings,
    cluster: &ListenerSettings,
) -> Result<Option<ListenerSettings>, ConfigError> {
    let console = listener(written.bind.unwrap_or(Bind::Off), written.advertise, cluster);
    // The node needs a certificate file of its own: the console starts before the cluster's certificates can be read.
    let has_certificate = gateway.tls.as_ref().is_some_and(|tls| !tls.certificates.is_empty());
    match &console {
        Some(console) if !console.bind.ip().is_loopback() && !has_certificate => Err(setting(
            "console.bind",
            "needs HTTPS where others can reach it: set gateway_tls.certificates, or bind it to 127.0.0.1 and open it through \
             `ssh -L`"
                .to_owned(),
        )),
        _ => Ok(console),
    }
}

fn settle_key_notices(written: written::WrittenKeyNotices) -> Result<KeyNoticeSettings, ConfigError> {
    let before = written.before.map_or(Duration::from_secs(14 * 24 * 60 * 60), Span::duration);
    let webhook = match (written.url, written.secret_file) {
        (None, None) => None,
        (Some(url), Some(secret_file)) => {
            let uri = url.parse::<http::Uri>().ok().filter(|uri| uri.host().is_some());
            let uri = uri.filter(|uri| matches!(uri.scheme_str(), Some("http" | "https")));
            let wrong = || setting("key_notices.url", format!("invalid URL {url:?}: write https://HOST/PATH"));
            Some((uri.ok_or_else(wrong)?, secret_file))
        }
        (None, Some(_)) => {
            return Err(setting("key_notices.url", "is required: the URL that receives notices".to_owned()));
        }
        (Some(_), None) => {
            let message = "is required: notices are signed with the secret in this file".to_owned();
            return Err(setting("key_notices.secret_file", message));
        }
    };
    Ok(KeyNoticeSettings { before, webhook })
}

fn settle_gateway(
    written: written::WrittenGateway,
    tls: written::WrittenGatewayTls,
    decisions: Option<DecisionSettings>,
    cluster: &ListenerSettings,
) -> Result<GatewaySettings, ConfigError> {
    let certificates = tls.certificates.unwrap_or_default();
    let clients = match (tls.client_ca, tls.client_certificates, tls.client_revoked) {
        (Some(authorities), wish, revoked) => Some(ClientFiles {
            authorities,
            revoked: revoked.unwrap_or_default(),
            required: wish.unwrap_or_default() == ClientCertificates::Required,
        }),
        (None, None, None) => None,
        (None, ..) => {
            return Err(setting(
                "gateway_tls.client_ca",
                "is required to verify client certificates: set it, or leave out the other client certificate settings"
                    .to_owned(),
            ));
        }
    };
    let tls_bind = match tls.bind {
        Some(bind) => bind,
        None if certificates.is_empty() => Bind::Off,
        None => every_address(8443),
    };
    if tls_bind != Bind::Off && written.bind.is_none() && clients.as_ref().is_some_and(|clients| clients.required) {
        return Err(setting(
            "gateway.bind",
            "must be set where clients need a certificate (gateway_tls.client_ca): plain HTTP asks for none; write \
             \"off\", or the address on which to serve plain HTTP anyway"
                .to_owned(),
        ));
    }
    let decides_over_tls = decisions.as_ref().is_some_and(|decisions| decisions.uses_tls);
    if decides_over_tls && tls.bind.is_none() && certificates.is_empty() {
        let message = "needs certificates: set gateway_tls.certificates, or gateway_tls.bind for those of the cluster";
        return Err(setting("decisions.tls", message.to_owned()));
    }
    let header_bytes_max = written.header_bytes_max.map_or(64 * 1024, |bytes| bytes.0);
    if !(8 * 1024..=1024 * 1024).contains(&header_bytes_max) {
        // hyper reads headers into one buffer, which must be at least 8 KiB.
        return Err(setting("gateway.header_bytes_max", "must be between 8KiB and 1MiB".to_owned()));
    }
    let connections_max = written.connections_max.unwrap_or(10_000);
    let headers_max = written.headers_max.unwrap_or(100);
    let connections_per_address_max = written.connections_per_address_max.unwrap_or(connections_max.div_ceil(4));
    let requests_max = written.requests_max.unwrap_or(10_000);
    let requests_per_address_max = written.requests_per_address_max.unwrap_or(requests_max.div_ceil(10));
    let handshakes_max = tls.handshakes_max.unwrap_or(1_000);
    for (name, value) in [
        ("gateway.connections_max", connections_max),
        ("gateway.connections_per_address_max", connections_per_address_max),
        ("gateway.requests_max", requests_max),
        ("gateway.requests_per_address_max", requests_per_address_max),
        ("gateway_tls.handshakes_max", handshakes_max),
        ("gateway.headers_max", u32::from(headers_max)),
    ] {
        if value == 0 {
            return Err(setting(name, "must be more than 0".to_owned()));
        }
    }
    let header_timeout = written.header_timeout.map_or(Duration::from_secs(10), Span::duration);
    let idle_timeout = written.idle_timeout.map_or(Duration::from_secs(75), Span::duration);
    // Google Cloud's load balancers keep an idle connection for 600 s.
    let proxy_idle_timeout =
        written.proxy_idle_timeout.map_or(idle_timeout.max(Duration::from_secs(620)), Span::duration);
    let lag_max = written.lag_max.map_or(Duration::from_secs(1), Span::duration);
    let handshake_timeout = tls.handshake_timeout.map_or(Duration::from_secs(10), Span::duration);
    for (name, value) in [
        ("gateway.header_timeout", header_timeout),
        ("gateway.idle_timeout", idle_timeout),
        ("gateway.proxy_idle_timeout", proxy_idle_timeout),
        ("gateway.lag_max", lag_max),
        ("gateway_tls.handshake_timeout", handshake_timeout),
    ] {
        if value.is_zero() {
            return Err(setting(name, "must be more than 0".to_owned()));
        }
    }
    let workers = match written.workers.unwrap_or(0) {
        0 => std::thread::available_parallelism().map_or(1, usize::from),
        workers => usize::from(workers),
    };
    if workers > WORKERS_MAX {
        return Err(setting("gateway.workers", format!("must be at most {WORKERS_MAX}")));
    }
    let trusted_proxies = written.trusted_proxies.unwrap_or_default();
    let proxy_protocol = written.proxy_protocol.unwrap_or(false);
    if proxy_protocol && trusted_proxies.is_empty() {
        let message = "is accepted only from trusted proxies: name them in gateway.trusted_proxies".to_owned();
        return Err(setting("gateway.proxy_protocol", message));
    }
    Ok(GatewaySettings {
        plain: listener(written.bind.unwrap_or(every_address(8080)), written.advertise, cluster),
        decisions,
        tls: (tls_bind != Bind::Off || decides_over_tls).then(|| TlsListener {
            listener: listener(tls_bind, tls.advertise, cluster),
            certificates,
            clients,
            handshakes_max: usize::try_from(handshakes_max).unwrap_or(usize::MAX),
            handshake_timeout,
        }),
        workers,
        connections_max: usize::try_from(connections_max).unwrap_or(usize::MAX),
        connections_per_address_max: usize::try_from(connections_per_address_max).unwrap_or(usize::MAX),
        requests_max: usize::try_from(requests_max).unwrap_or(usize::MAX),
        requests_per_address_max: usize::try_from(requests_per_address_max).unwrap_or(usize::MAX),
        lag_max,
        memory_max: written.memory_max.map(|bytes| bytes.0),
        body_rate_min: written.body_rate_min.map_or(100, |bytes| bytes.0),
        headers_max: usize::from(headers_max),
        header_bytes_max: usize::try_from(header_bytes_max).unwrap_or(usize::MAX),
        body_bytes_max: written.body_bytes_max.map_or(64 * 1024 * 1024, |bytes| bytes.0),
        header_timeout,
        idle_timeout,
        proxy_idle_timeout,
        trusted_proxies,
        proxy_protocol,
        https_redirect: written.https_redirect,
        node_header: written.node_header.unwrap_or(true),
        link_local_upstreams: written.link_local_upstreams.unwrap_or(false),
        firewall_rules: written.firewall_rules,
        secret_files: written.secret_files.unwrap_or_else(|| PathBuf::from(SECRET_FILES)),
        dns_servers: written.dns_servers.unwrap_or_default(),
    })
}

/// Loopback only, because the ops listener requires no credentials. For a load balancer, configure an address that it
/// can reach.
const OPS_DEFAULT: Bind = Bind::At(SocketAddr::new(IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 9400));

/// A folder dedicated to secret files.
const SECRET_FILES: &str = "/etc/quorate/secrets";

/// More threads than any machine has cores for.
const WORKERS_MAX: usize = 512;

/// Rejects two listeners on one address, which would otherwise fail much later with "address in use".
fn refuse_shared_addresses(settings: &NodeConfig) -> Result<(), ConfigError> {
    let binds = [
        ("gateway.bind", settings.gateway.plain.as_ref().map(|listener| listener.bind)),
        ("gateway_tls.bind", settings.gateway.tls.as_ref().and_then(|tls| Some(tls.listener.as_ref()?.bind))),
        ("decisions.bind", settings.gateway.decisions.as_ref().map(|decisions| decisions.bind)),
        ("cluster.bind", Some(settings.cluster.bind)),
        ("ops.bind", settings.ops.as_ref().map(|listener| listener.bind)),
        ("console.bind", settings.console.as_ref().map(|listener| listener.bind)),
    ];
    let mut taken: Vec<(&'static str, SocketAddr)> = Vec::new();
    for (name, bind) in
        binds.into_iter().filter_map(|(name, bind)| Some((name, bind?))).filter(|(_, bind)| bind.port() != 0)
    {
        let other = taken.iter().find(|(_, other)| {
            other.port() == bind.port()
                && (other.ip() == bind.ip() || other.ip().is_unspecified() || bind.ip().is_unspecified())
        });
        if let Some((other, _)) = other {
            return Err(setting(name, format!("{bind} is also {other}: each listener needs its own port")));
        }
        taken.push((name, bind));
    }
    Ok(())
}

fn listener(bind: Bind, advertise: Option<Address>, cluster: &ListenerSettings) -> Option<ListenerSettings> {
    let Bind::At(bind) = bind else { return None };
    let advertise = match advertise {
        Some(Address(address)) => address,
        None if bind.ip().is_unspecified() => {
            let host = cluster.advertise.rsplit_once(':').map_or("localhost", |(host, _)| host);
            format!("{host}:{}", bind.port())
        }
        None => bind.to_string(),
    };
    Some(ListenerSettings { bind, advertise })
}

const fn every_address(port: u16) -> Bind {
    Bind::At(SocketAddr::new(IpAddr::V4(std::net::Ipv4Addr::UNSPECIFIED), port))
}

fn setting(setting: &'static str, message: String) -> ConfigError {
    ConfigError::Setting { setting, message }
}

/// The name of this machine, as the kernel knows it.
fn host_name() -> String {
    let system = rustix::system::uname();
    system.nodename().to_str().ok().map(str::trim).filter(|name| !name.is_empty()).unwrap_or("localhost").to_owned()
}

#[cfg(test)]
mod tests;
