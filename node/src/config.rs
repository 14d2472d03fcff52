//! A node's startup settings, from the command line, the environment and a TOML file, validated and with defaults
//! filled in. The rest of the program only sees [`NodeConfig`]. Cluster-wide settings are replicated and not defined
//! here.

mod advertised;
mod backup;
pub mod check;
mod decisions;
mod encryption;
mod login;
mod position;
mod telemetry;
mod tls;
pub mod value;
mod variables;
pub mod written;

pub use advertised::unserved_addresses;
pub use backup::{BackupSettings, BackupTarget, BucketSettings};
pub use decisions::DecisionSettings;
pub use encryption::EncryptionSettings;
use gateway::ClientCaps;
pub use login::{LoginSettings, TeamGroup};
use machine::{Name, member::MemberSpec};
use std::{
    net::{IpAddr, SocketAddr},
    num::NonZeroU16,
    path::{Path, PathBuf},
    time::Duration,
};
pub use telemetry::TelemetrySettings;
pub use tls::{ClientFiles, TlsListener};
use units::Span;
use value::{AccessLog, Address, Bind, LogFormat, TimingProfile};
pub use variables::ignored_variables;
pub use written::{WrittenEncryption, WrittenSettings};
use written::{WrittenGateway, WrittenGatewayTls, WrittenTelemetry, bounds};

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
    /// Where the admin log goes.
    pub admin_log: value::AdminLogTarget,
    /// Where the access log goes.
    pub access_log: AccessLog,
    /// Its optional fields. Empty if it is off.
    pub access_log_fields: gateway::AccessLogFields,
    /// The data plane.
    pub gateway: GatewaySettings,
    /// The listener for nodes and operators.
    pub cluster: ListenerSettings,
    /// Addresses at which to look for other members if their registered addresses are out of date.
    pub peers: Vec<String>,
    /// The listener for health checks and metrics.
    pub ops: Option<ListenerSettings>,
    /// Maximum consumers that metrics name.
    pub consumer_metrics_max: usize,
    /// The web console.
    pub console: Option<ListenerSettings>,
    /// Scheduled backups.
    pub backup: Option<BackupSettings>,
    /// Encryption of the data directory and of backups.
    pub encryption: Option<EncryptionSettings>,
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
    /// HTTPS, and the files of all TLS ports.
    pub tls: Option<TlsListener>,
    /// Decisions for other proxies and applications.
    pub decisions: Option<DecisionSettings>,
    /// The address for the listeners of resource files. `None` on a node that serves no clients.
    pub listeners_bind: Option<IpAddr>,
    /// The number of worker threads. Never 0.
    pub workers: usize,
    /// Caps on the resources that clients may use.
    pub caps: ClientCaps,
    /// Proxies that are trusted for the client's address and scheme.
    pub trusted_proxies: Vec<ipnet::IpNet>,
    /// The further headers that are accepted from them.
    pub trusted_headers: gateway::TrustedHeaders,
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
    /// The DNS servers for the names of targets. Empty means only the system's servers.
    pub dns_servers: Vec<SocketAddr>,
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
    /// An environment variable has nearly the name of a setting.
    #[error("the environment variable {variable} is not a setting: did you mean {meant}?")]
    Misspelt {
        /// The variable that is set.
        variable: String,
        /// The setting's variable.
        meant: String,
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
    variables::reject_misspelt()?;
    let source = file.map(|file| read(file, FILE_BYTES_MAX).map(|text| (file, text))).transpose()?;
    let under = match &source {
        Some((file, text)) => parse(file, text)?,
        None => WrittenSettings::default(),
    };
    let mut written = over.or(under);
    written.name = written.name.take().or_else(|| stored_name(&written.data_dir().ok()?));
    // systemd sets this for a unit with `LogsDirectory=`. Its journal discards lines without telling their writer.
    let folders = std::env::var_os("LOGS_DIRECTORY").unwrap_or_default();
    if let Some(folder) = std::env::split_paths(&folders).find(|folder| folder.is_absolute()) {
        written.access_log.get_or_insert(AccessLog::File(folder.join("access.log")));
        written.admin_log.get_or_insert(value::AdminLogTarget::File(folder.join("admin.log")));
    }
    written.telemetry = written.telemetry.or(WrittenTelemetry::from_otel_env(|name| std::env::var(name).ok())?);
    settle(written).map_err(|error| match &source {
        Some((file, text)) => position::in_file(error, file, text),
        None => error,
    })
}

/// Like [`load`], for a command that needs only the key file.
///
/// # Errors
/// The first error, with its location.
pub fn load_encryption(
    file: Option<&Path>,
    over: WrittenEncryption,
) -> Result<Option<EncryptionSettings>, ConfigError> {
    match file.filter(|_| over.key_file.is_none()) {
        Some(file) => parse(file, &read(file, FILE_BYTES_MAX)?)?.encryption.settle_alone(),
        None => over.settle_alone(),
    }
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
    written.resolve(file.parent().unwrap_or(Path::new("")));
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
    let name = match &written.name {
        Some(name) => Name::new(name),
        None => Name::new(host.split('.').next().unwrap_or("")),
    }
    .map_err(|error| setting("name", error.to_string()))?;

    let voters = written.voters()?;
    let log = LogOutputSettings { level: written.log_level()?, format: written.log_format()? };
    let zone = written.zone.clone().filter(|zone| !zone.is_empty());
    if zone.as_ref().is_some_and(|zone| zone.len() > machine::cap::MEMBER_TEXT_BYTES_MAX) {
        return Err(setting("zone", format!("is longer than {} bytes", machine::cap::MEMBER_TEXT_BYTES_MAX)));
    }

    let cluster_bind = match written.cluster.bind()? {
        Bind::At(bind) => bind,
        Bind::Off => return Err(setting("cluster.bind", "the cluster listener cannot be off".to_owned())),
    };
    let cluster_advertise = match written.cluster.advertise.clone() {
        Some(Address(address)) => address,
        None if cluster_bind.ip().is_unspecified() => format!("{host}:{}", cluster_bind.port()),
        None => cluster_bind.to_string(),
    };
    let cluster = ListenerSettings { bind: cluster_bind, advertise: cluster_advertise };
    if cluster.bind.port() == 0 {
        return Err(setting("cluster.bind", "needs a fixed port: the other nodes store this address".to_owned()));
    }

    let decisions = written.decisions.clone().settle()?;
    let gateway = settle_gateway(written.gateway.clone(), written.gateway_tls.clone(), decisions, &cluster)?;
    let ops = listener(written.ops.bind()?, written.ops.advertise.clone(), &cluster);

    let console = settle_console(written.console.clone(), &gateway, &cluster)?;

    let access_log = written.access_log()?;
    let access_log_fields =
        settle_log_fields(&access_log, written.access_log_host()?, written.access_log_headers.clone())?;

    let settings = NodeConfig {
        name,
        // Absolute, because messages name this path and their reader may be in another working directory.
        data_dir: std::path::absolute(written.data_dir()?).map_err(|error| setting("data_dir", error.to_string()))?,
        zone,
        timing: written.timing()?,
        voters,
        drain_delay: written.drain_delay()?.duration(),
        drain_timeout: written.drain_timeout()?.duration(),
        disk_free_min: written.disk_free_min()?.0,
        log,
        admin_log: written.admin_log()?,
        access_log,
        access_log_fields,
        gateway,
        cluster,
        peers: written.cluster.peers.unwrap_or_default().into_iter().map(|Address(address)| address).collect(),
        ops,
        consumer_metrics_max: written.ops.consumer_metrics_max()? as usize,
        console,
        backup: backup::settle_backup(written.backup)?,
        encryption: None,
        telemetry: telemetry::settle_telemetry(written.telemetry)?,
        key_notices: settle_key_notices(written.key_notices)?,
        operator_login: login::settle(written.operator_login)?,
    };
    refuse_shared_addresses(&settings)?;
    written.gateway_tls.reject_unused(&settings)?;
    Ok(NodeConfig { encryption: written.encryption.settle(&settings)?, ..settings })
}

fn settle_log_fields(
    log: &AccessLog,
    host: bool,
    headers: Option<Vec<String>>,
) -> Result<gateway::AccessLogFields, ConfigError> {
    // An empty variable is a list of one empty entry.
    let headers = headers.filter(|list| *list != [""]).unwrap_or_default();
    if *log == AccessLog::Off && (host || !headers.is_empty()) {
        let name = if host { "access_log_host" } else { "access_log_headers" };
        return Err(setting(name, "has no effect while access_log is off: remove it, or turn the log on".to_owned()));
    }
    gateway::AccessLogFields::new(host, &headers).map_err(|message| setting("access_log_headers", message))
}

/// Validates the console's listener: operator sessions must use TLS or stay on loopback.
fn settle_console(
    written: written::WrittenConsole,
    gateway: &GatewaySettings,
    cluster: &ListenerSettings,
) -> Result<Option<ListenerSettings>, ConfigError> {
    let console = listener(written.bind()?, written.advertise, cluster);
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
    let before = written.before()?.duration();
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
    written: WrittenGateway,
    tls: WrittenGatewayTls,
    decisions: Option<DecisionSettings>,
    cluster: &ListenerSettings,
) -> Result<GatewaySettings, ConfigError> {
    let certificates = tls.certificates.clone().unwrap_or_default();
    let (clients, tls_bind) = (tls.client_files()?, tls.address());
    if written.bind.is_none() && clients.as_ref().is_some_and(|clients| clients.required) {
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
    let caps = settle_caps(&written, &tls)?;
    let workers = match written.workers()? {
        0 => std::thread::available_parallelism().map_or(1, usize::from),
        workers => usize::from(workers),
    };
    if workers > WORKERS_MAX {
        return Err(setting("gateway.workers", format!("must be at most {WORKERS_MAX}")));
    }
    let trusted_proxies = written.trusted_proxies.clone().unwrap_or_default();
    let proxy_protocol = written.proxy_protocol()?;
    // An empty variable is a list of one empty entry.
    let listed = written.trusted_headers.clone().filter(|list| *list != [""]).unwrap_or_default();
    let trusted_headers =
        gateway::TrustedHeaders::new(&listed).map_err(|why| setting("gateway.trusted_headers", why))?;
    if (proxy_protocol || !listed.is_empty()) && trusted_proxies.is_empty() {
        let message = "is accepted only from trusted proxies: name them in gateway.trusted_proxies".to_owned();
        return Err(setting(
            if proxy_protocol { "gateway.proxy_protocol" } else { "gateway.trusted_headers" },
            message,
        ));
    }
    let bind = written.bind()?;
    // A listener of the resources can have TLS without the HTTPS port.
    let uses_tls = tls_bind != Bind::Off || decides_over_tls || !certificates.is_empty() || clients.is_some();
    let served_address =
        [bind, tls_bind].into_iter().find_map(|bind| if let Bind::At(at) = bind { Some(at.ip()) } else { None });
    Ok(GatewaySettings {
        plain: listener(bind, written.advertise.clone(), cluster),
        decisions,
        tls: uses_tls.then(|| TlsListener {
            listener: listener(tls_bind, tls.advertise, cluster),
            certificates,
            clients,
        }),
        listeners_bind: written.listeners_bind.or(served_address),
        workers,
        caps,
        trusted_proxies,
        trusted_headers,
        proxy_protocol,
        https_redirect: written.https_redirect,
        node_header: written.node_header()?,
        link_local_upstreams: written.link_local_upstreams()?,
        secret_files: written.secret_files()?,
        firewall_rules: written.firewall_rules,
        dns_servers: written.dns_servers.unwrap_or_default(),
    })
}

fn settle_caps(written: &WrittenGateway, tls: &WrittenGatewayTls) -> Result<ClientCaps, ConfigError> {
    let header_bytes_max = usize::try_from(written.header_bytes_max()?.0).unwrap_or(usize::MAX);
    let (connections_max, requests_max) = (written.connections_max()?, written.requests_max()?);
    let connections_per_address_max =
        written.connections_per_address_max.map_or(ClientCaps::connections_per_address(count(connections_max)), count);
    let requests_per_address_max =
        written.requests_per_address_max.map_or(ClientCaps::requests_per_address(count(requests_max)), count);
    let idle_timeout = written.idle_timeout()?.duration();
    let proxy_idle_timeout =
        written.proxy_idle_timeout.map_or(idle_timeout.max(ClientCaps::DEFAULT.proxy_idle_timeout), Span::duration);
    for (name, checked) in [
        ("gateway.connections_per_address_max", bounds::positive(&connections_per_address_max)),
        ("gateway.requests_per_address_max", bounds::positive(&requests_per_address_max)),
        ("gateway.proxy_idle_timeout", bounds::positive(&proxy_idle_timeout)),
    ] {
        checked.map_err(|message| setting(name, message))?;
    }
    Ok(ClientCaps {
        connections_max: count(connections_max),
        connections_per_address_max,
        handshakes_max: count(tls.handshakes_max()?),
        handshake_timeout: tls.handshake_timeout()?.duration(),
        requests_max: count(requests_max),
        requests_per_address_max,
        lag_max: written.lag_max()?.duration(),
        memory_bytes_max: written.memory_max.map_or_else(gateway::memory_default, |bytes| bytes.0),
        follows_memory_limit: written.memory_max.is_none(),
        header_count_max: usize::from(written.headers_max()?),
        header_bytes_max,
        header_read_timeout: written.header_timeout()?.duration(),
        idle_timeout,
        proxy_idle_timeout,
        body_rate_min: written.body_rate_min()?.0,
        body_bytes_max: written.body_bytes_max()?.0,
        streams_max: ClientCaps::streams(requests_per_address_max),
    })
}

fn count(number: u32) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

/// More threads than any machine has cores for.
const WORKERS_MAX: usize = 512;

/// The addresses that the settings bind to a fixed port, each with its setting.
pub(crate) fn fixed_binds(settings: &NodeConfig) -> impl Iterator<Item = (&'static str, SocketAddr)> {
    let binds = [
        ("gateway.bind", settings.gateway.plain.as_ref().map(|listener| listener.bind)),
        ("gateway_tls.bind", settings.gateway.tls.as_ref().and_then(|tls| Some(tls.listener.as_ref()?.bind))),
        ("decisions.bind", settings.gateway.decisions.as_ref().map(|decisions| decisions.bind)),
        ("cluster.bind", Some(settings.cluster.bind)),
        ("ops.bind", settings.ops.as_ref().map(|listener| listener.bind)),
        ("console.bind", settings.console.as_ref().map(|listener| listener.bind)),
    ];
    binds.into_iter().filter_map(|(name, bind)| Some((name, bind?))).filter(|(_, bind)| bind.port() != 0)
}

/// Rejects two listeners on one address, which would otherwise fail much later with "address in use".
fn refuse_shared_addresses(settings: &NodeConfig) -> Result<(), ConfigError> {
    let mut taken: Vec<(&'static str, SocketAddr)> = Vec::new();
    for (name, bind) in fixed_binds(settings) {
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

/// The name of the node in a data directory. It outranks the host name, which is new in each container. A damaged file is
/// reported when the directory is opened.
fn stored_name(data_dir: &Path) -> Option<String> {
    let identity = pki::identity::NodeIdentity::load(&storage::layout::identity(data_dir)).ok()??;
    Some(identity.name.to_string())
}

/// The name of this machine, as the kernel knows it.
fn host_name() -> String {
    let system = rustix::system::uname();
    system.nodename().to_str().ok().map(str::trim).filter(|name| !name.is_empty()).unwrap_or("localhost").to_owned()
}

#[cfg(test)]
mod tests;
