//! Compiled upstreams, ready for connecting. The connections themselves belong to the workers.

use super::{ClientIdentity, CompiledRoute, TargetBoundary, listed_certificates::ListedCertificates};
use crate::document::{
    AddressReporter, Balance, Credentials, HeaderChanges, HealthProbe, HostHeader, ProxyProtocol, RequestsMax, Target,
    TargetLookup, Upstream, UpstreamProtocol, UpstreamTarget,
};
use crate::{header_pattern::CALLER_HEADERS, route::spellings::common_port, team::TeamTargets};
use http::{HeaderName, HeaderValue, Uri};
use machine::Name;
use rustls::{ClientConfig, RootCertStore, crypto::aws_lc_rs, version};
use rustls_pki_types::ServerName;
use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
    sync::{Arc, LazyLock},
    time::Duration,
};
use units::Span;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Default timeout between two chunks of a response.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The same for a gRPC call. A watch or a subscription is healthy while it has nothing to report.
const CALL_IDLE_TIMEOUT: Duration = Duration::from_secs(3600);
/// Both defaults on a route with a model's preset. The SDKs of OpenAI and Anthropic wait this long.
const MODEL_TIMEOUT: Duration = Duration::from_secs(600);
/// Default number of retries for a request that got no response.
const RETRIES: u32 = 2;
/// Default interval between health checks of a server.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// Default maximum age of a connection. It matches common DNS caching times, so a changed name is followed as quickly.
const CONNECTION_AGE_MAX: Duration = Duration::from_secs(60);
/// The tier of backup targets. They come after all standbys from SRV records.
const BACKUP_TIER: usize = usize::MAX;

/// A compiled upstream, ready for connecting.
#[derive(Clone, Debug)]
pub struct CompiledUpstream {
    /// The upstream's name.
    pub name: Name,
    /// The revision of the upstream's document.
    pub revision: u64,
    /// The static servers, in document order, with the backup targets last. The node discovers the servers behind
    /// `names` separately.
    pub targets: Vec<CompiledTarget>,
    /// DNS names that resolve to servers.
    pub names: Vec<CompiledName>,
    /// How reported addresses become servers, if the upstream takes any.
    pub addresses: Option<Arc<CompiledAddresses>>,
    /// The load balancing strategy.
    pub balance: Balance,
    /// The domain whose hosts share the cookie of [`Balance::Cookie`].
    pub cookie_domain: Option<String>,
    /// The HTTP version that the servers speak.
    pub protocol: UpstreamProtocol,
    /// The PROXY protocol version that tells servers the client's address, if they expect it.
    pub proxy_protocol: Option<ProxyProtocol>,
    /// How often a request that got no response is retried, where that is safe.
    pub retries: u32,
    /// The statuses after which such a request is tried on another target.
    pub retry_on: Vec<u16>,
    /// The active health check. With `None`, health is inferred only from the outcome of requests.
    pub health: Option<CompiledHealthCheck>,
    /// How long connecting may take, TLS included.
    pub connect_timeout: Duration,
    /// How long the upstream may take to begin a response.
    pub response_timeout: Duration,
    /// How long all attempts of a request may take, to the end of the response.
    pub total_timeout: Option<Duration>,
    /// How long the upstream may be silent between two chunks of a response.
    pub idle_timeout: Duration,
    /// How long the upstream may be silent between two messages of a gRPC call.
    pub call_idle_timeout: Duration,
    /// What replaces `response_timeout` on a route with a model's preset.
    model_response_timeout: Duration,
    /// What replaces `idle_timeout` there.
    model_idle_timeout: Duration,
    /// Maximum open connections from one worker to one target. By default, only the node's own limits bound them.
    pub connections_max: usize,
    /// The age after which a connection takes no new requests.
    pub connection_age_max: Duration,
    /// Maximum requests per node that may wait for a response at once. With `None`, they are not counted.
    pub requests_max: Option<RequestsMax>,
    /// Whether the upstream sees the client's `Host`.
    pub keeps_host: bool,
    /// Whether the servers tell paths apart by letter case and a final slash.
    pub(crate) exact_paths: bool,
    /// The host and port of each target, as written.
    pub(crate) servers: BTreeSet<(String, u16)>,
    /// Whether the caller's token is forwarded.
    pub forwards_token: bool,
    /// Whether it gets the caller's name even on a route that [withholds it](super::CompiledRoute::withholds_caller).
    pub asks_for_caller: bool,
    /// The issuer of the token that identifies the caller to the upstream.
    pub identity_token: Option<Name>,
    /// The credentials that the gateway presents to the upstream. The node resolves the secret.
    pub credentials: Option<Credentials>,
    /// The client certificate that the gateway presents to the upstream. The node resolves the key.
    pub client_identity: Option<Arc<ClientIdentity>>,
    /// Whether header names are sent in title case, as in `Content-Type`.
    pub title_case_headers: bool,
    /// Request headers that are not forwarded, with underscores normalized to hyphens.
    pub remove_headers: Vec<HeaderName>,
    /// Changes to requests, after those of their route.
    pub request_headers: HeaderChanges,
}

/// The `addresses` of an upstream.
#[derive(Debug)]
pub struct CompiledAddresses {
    /// Who reports them.
    pub source: AddressReporter,
    /// The target whose place they take.
    target: CompiledName,
}

/// The settings of an active health check.
#[derive(Clone, Debug)]
pub struct CompiledHealthCheck {
    /// The probe to send.
    pub probe: CompiledProbe,
    /// The `Host` of the probe. With `None`, it is the target's.
    pub host: Option<HeaderValue>,
    /// The port that the probe goes to. With `None`, it is the target's.
    pub port: Option<u16>,
    /// The time between two checks.
    pub interval: Duration,
    /// How long a check may take.
    pub timeout: Duration,
}

/// The probe of a health check: see [`HealthProbe`].
#[derive(Clone, Debug)]
pub enum CompiledProbe {
    /// Opens a TCP connection.
    Tcp,
    /// A `GET` request.
    Get {
        /// The path, with its query.
        path: Uri,
        /// The healthy statuses, or none for the default.
        statuses: Vec<u16>,
    },
    /// The standard health service of gRPC.
    Grpc,
}

impl CompiledProbe {
    /// Whether a response to the probe may have this status.
    #[must_use]
    pub fn accepts(&self, status: u16) -> bool {
        match self {
            Self::Get { statuses, .. } if !statuses.is_empty() => statuses.contains(&status),
            _ => (200..400).contains(&status),
        }
    }
}

/// A DNS name that resolves to servers of an upstream.
#[derive(Clone, Debug)]
pub struct CompiledName {
    /// The name to look up.
    pub name: String,
    /// The type of lookup.
    pub lookup: TargetLookup,
    /// The port of all servers, unless their records give one.
    pub port: u16,
    /// The weight of each server.
    pub weight: u32,
    /// The name that all servers' certificates must carry, if they share one.
    server_name: Option<String>,
    fixed_host: Option<HeaderValue>,
    /// The TLS configurations, if the servers use TLS.
    tls: Option<[Arc<ClientConfig>; 2]>,
    boundary: Option<Arc<TargetBoundary>>,
}

/// One server of an upstream.
#[derive(Clone, Debug)]
pub struct CompiledTarget {
    /// `https://10.0.0.5:8443`, for logs.
    pub text: Arc<str>,
    /// A host name, or an address without brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
    /// The value for the `Host` header.
    pub authority: HeaderValue,
    /// The server's share of requests, relative to a server with weight 1.
    pub weight: u32,
    /// 0 for a primary. A backup target or a standby from an SRV record has a higher number, and gets requests only
    /// while no server with a lower one is healthy.
    pub tier: usize,
    /// The TLS settings, or `None` for plain text.
    pub tls: Option<TargetTls>,
    /// The addresses that it may have, if a team's resource names it. Whatever connects to it must check them.
    pub boundary: Option<Arc<TargetBoundary>>,
}

/// The TLS settings for a target.
#[derive(Clone, Debug)]
pub struct TargetTls {
    /// Offers HTTP/1.1.
    pub config: Arc<ClientConfig>,
    /// Offers HTTP/2, and where the server may choose, HTTP/1.1 as well.
    pub http2_config: Arc<ClientConfig>,
    pub name: ServerName<'static>,
}

impl CompiledUpstream {
    /// Compiles the document of an upstream. `team` has the targets of its team, if it has one.
    ///
    /// # Errors
    /// Which setting is unusable, and why.
    pub fn new(
        name: &Name,
        revision: u64,
        upstream: &Upstream,
        team: Option<&Arc<TeamTargets>>,
    ) -> Result<Self, String> {
        let client_identity =
            upstream.client_certificate.clone().map(|reference| Arc::new(ClientIdentity::new(reference)));
        let configs = if upstream.all_targets().any(|one| one.target.tls) {
            Some(client_configs(
                upstream.ca.as_deref(),
                &upstream.subject_alt_names,
                upstream.protocol,
                client_identity.clone(),
            )?)
        } else {
            None
        };
        let server_name = upstream.server_name.as_deref();
        let fixed_host = match &upstream.host {
            Some(HostHeader::Fixed { fixed }) => {
                Some(HeaderValue::from_bytes(fixed.as_bytes()).map_err(|_| "host: is not a valid host")?)
            }
            None | Some(HostHeader::Preserve | HostHeader::Target) => None,
        };
        let boundary_of = |target: &Target| team.map(|targets| Arc::new(TargetBoundary::new(targets, &target.host)));
        let name_of = |target: &Target, lookup: TargetLookup, weight: u32| CompiledName {
            name: target.host.clone(),
            lookup,
            port: target.port,
            weight,
            server_name: server_name.map(str::to_owned),
            fixed_host: fixed_host.clone(),
            tls: configs.clone().filter(|_| target.tls),
            boundary: boundary_of(target),
        };
        let addresses = upstream.addresses.clone().zip(upstream.targets.first()).map(|(source, first)| {
            Arc::new(CompiledAddresses { source, target: name_of(&first.target, TargetLookup::Addresses, 1) })
        });
        let (mut targets, mut names) = (Vec::new(), Vec::new());
        for (index, UpstreamTarget { target, lookup, weight }) in upstream.all_targets().enumerate() {
            let tier = if index < upstream.targets.len() { 0 } else { BACKUP_TIER };
            match lookup {
                None => {
                    let boundary = boundary_of(target);
                    let target = CompiledTarget::new(target, *weight, server_name, configs.as_ref())?;
                    let authority = fixed_host.clone().unwrap_or(target.authority);
                    targets.push(CompiledTarget { authority, tier, boundary, ..target });
                }
                Some(lookup) => names.push(name_of(target, *lookup, *weight)),
            }
        }
        let or = |span: Option<Span>, otherwise| span.map_or(otherwise, Span::duration);
        let health = upstream.health.as_ref().map(|check| {
            let probe = match &check.probe {
                HealthProbe::Tcp => CompiledProbe::Tcp,
                HealthProbe::Grpc => CompiledProbe::Grpc,
                HealthProbe::Get(path) => CompiledProbe::Get {
                    path: path.parse().map_err(|_| "health: the path is not a valid request path")?,
                    statuses: check.statuses.clone(),
                },
            };
            let (interval, timeout) = (or(check.interval, CHECK_INTERVAL), or(check.timeout, CHECK_TIMEOUT));
            let host = check.host.as_deref().map(|host| HeaderValue::from_bytes(host.as_bytes())).transpose();
            let host = host.map_err(|_| "health: the host is not a valid header value")?;
            Ok::<_, String>(CompiledHealthCheck { probe, host, port: check.port, interval, timeout })
        });
        Ok(Self {
            name: name.clone(),
            revision,
            targets,
            names,
            addresses,
            balance: upstream.balance.clone(),
            cookie_domain: upstream.cookie_domain.clone(),
            protocol: upstream.protocol,
            proxy_protocol: upstream.proxy_protocol,
            retries: upstream.retries.unwrap_or(RETRIES),
            retry_on: upstream.retry_on.clone(),
            health: health.transpose()?,
            connect_timeout: or(upstream.connect_timeout, CONNECT_TIMEOUT)
                .min(or(upstream.total_timeout, Duration::MAX)),
            total_timeout: upstream.total_timeout.map(|total| total.duration()),
            response_timeout: or(upstream.response_timeout, RESPONSE_TIMEOUT),
            idle_timeout: or(upstream.idle_timeout, IDLE_TIMEOUT),
            call_idle_timeout: or(upstream.idle_timeout, CALL_IDLE_TIMEOUT),
            model_response_timeout: or(upstream.response_timeout, MODEL_TIMEOUT),
            model_idle_timeout: or(upstream.idle_timeout, MODEL_TIMEOUT),
            connections_max: upstream
                .connections_max
                .and_then(|number| usize::try_from(number).ok())
                .unwrap_or(usize::MAX),
            connection_age_max: or(upstream.connection_age_max, CONNECTION_AGE_MAX),
            requests_max: upstream.requests_max,
            keeps_host: upstream.keeps_host(),
            exact_paths: upstream.exact_paths,
            servers: upstream.all_targets().map(|one| server_of(&one.target)).collect(),
            forwards_token: upstream.forward_token,
            asks_for_caller: upstream.forward_caller == Some(true),
            identity_token: upstream.identity_token.clone(),
            credentials: upstream.credentials.clone(),
            client_identity,
            title_case_headers: upstream.title_case_headers,
            remove_headers: upstream
                .remove_headers
                .iter()
                .cloned()
                .chain(CALLER_HEADERS.into_iter().filter(|_| upstream.forward_caller == Some(false)))
                .collect(),
            request_headers: upstream.request_headers.clone(),
        })
    }
}

fn server_of(target: &Target) -> (String, u16) {
    (target.without_dot().host, common_port(target.port))
}

impl CompiledAddresses {
    /// The target for a reported address. `None` if it lies outside the networks, which may have changed since the report.
    #[must_use]
    pub fn server(&self, address: SocketAddr) -> Option<CompiledTarget> {
        let allowed = self.source.allows(address.ip()).then_some(address.ip())?;
        self.target.server(allowed, &self.target.name, address.port(), 1).ok()
    }
}

impl CompiledUpstream {
    /// Whether its servers can change while its document stays.
    #[must_use]
    pub const fn discovers_servers(&self) -> bool {
        !self.names.is_empty() || self.addresses.is_some()
    }

    /// The maximum age of one connection, in microseconds. It is randomly shortened by up to a quarter, so that
    /// connections opened together do not expire together.
    pub fn connection_age_us(&self, random: u64) -> u64 {
        let most = u64::try_from(self.connection_age_max.as_micros()).unwrap_or(u64::MAX);
        most - random % (most / 4 + 1)
    }
}

impl CompiledRoute {
    /// How long `upstream` may take to begin a response on this route.
    #[inline]
    #[must_use]
    pub fn response_timeout_of(&self, upstream: &CompiledUpstream) -> Duration {
        let is_model = self.metered_costs().has_preset();
        self.response_timeout.unwrap_or(if is_model {
            upstream.model_response_timeout
        } else {
            upstream.response_timeout
        })
    }

    /// How long `upstream` may be silent within a response on this route, other than a gRPC call's.
    #[inline]
    #[must_use]
    pub fn idle_timeout_of(&self, upstream: &CompiledUpstream) -> Duration {
        if self.metered_costs().has_preset() { upstream.model_idle_timeout } else { upstream.idle_timeout }
    }
}

impl CompiledTarget {
    /// Whether the document lists it under `backup_targets`.
    #[must_use]
    pub const fn is_backup(&self) -> bool {
        self.tier == BACKUP_TIER
    }
}

impl CompiledName {
    /// Creates the target for an address that the name, or one of its records, resolved to.
    ///
    /// # Errors
    /// `host` is not a valid server name.
    pub fn server(&self, address: IpAddr, host: &str, port: u16, weight: u32) -> Result<CompiledTarget, String> {
        let of = |host: String| Target { tls: self.tls.is_some(), host, port };
        let at = of(if address.is_ipv6() { format!("[{address}]") } else { address.to_string() });
        let named = self.server_name.as_deref().unwrap_or_else(|| host.trim_matches(['[', ']']));
        let mut target = CompiledTarget::new(&at, weight, Some(named), self.tls.as_ref())?;
        let own =
            HeaderValue::from_str(&of(host.to_owned()).without_dot().authority()).map_err(|error| error.to_string())?;
        target.authority = self.fixed_host.clone().unwrap_or(own);
        target.boundary.clone_from(&self.boundary);
        Ok(target)
    }
}

impl CompiledTarget {
    /// Creates a target that belongs to no upstream. `ca` has the same meaning as in an upstream.
    ///
    /// # Errors
    /// Which setting is unusable, and why.
    pub fn with_ca(target: &Target, ca: Option<&str>) -> Result<Self, String> {
        let configs = target.tls.then(|| client_configs(ca, &[], UpstreamProtocol::Http1, None)).transpose()?;
        Self::new(target, 1, None, configs.as_ref())
    }

    /// Confines the target to the targets of a team, if there is one.
    #[must_use]
    pub fn within(self, team: Option<&Arc<TeamTargets>>) -> Self {
        Self { boundary: team.map(|targets| Arc::new(TargetBoundary::new(targets, &self.host))), ..self }
    }

    fn new(
        target: &Target,
        weight: u32,
        server_name: Option<&str>,
        configs: Option<&[Arc<ClientConfig>; 2]>,
    ) -> Result<Self, String> {
        let host = target.host.trim_start_matches('[').trim_end_matches(']').to_owned();
        let tls = match configs.filter(|_| target.tls) {
            Some([config, http2_config]) => {
                let name = ServerName::try_from(server_name.unwrap_or(&host).trim_end_matches('.').to_owned())
                    .map_err(|_| format!("{host:?} is not a valid server name"))?;
                Some(TargetTls { config: Arc::clone(config), http2_config: Arc::clone(http2_config), name })
            }
            None => None,
        };
        let authority = HeaderValue::from_str(&target.without_dot().authority()).map_err(|error| error.to_string())?;
        Ok(Self {
            text: target.to_string().into(),
            host,
            port: target.port,
            authority,
            weight,
            tier: 0,
            tls,
            boundary: None,
        })
    }
}

/// Builds two TLS configurations: one for HTTP/1.1 and one for the upstream's own protocol.
fn client_configs(
    ca: Option<&str>,
    alt_names: &[String],
    protocol: UpstreamProtocol,
    identity: Option<Arc<ClientIdentity>>,
) -> Result<[Arc<ClientConfig>; 2], String> {
    const HTTP1: &[u8] = b"http/1.1";
    const HTTP2: &[u8] = b"h2";
    let config = client_config(ca, alt_names, identity)?;
    let offering = |protocols: &[&[u8]]| {
        let mut config = config.clone();
        config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
        Arc::new(config)
    };
    let http1 = offering(&[HTTP1]);
    let own = match protocol {
        UpstreamProtocol::Http1 => Arc::clone(&http1),
        UpstreamProtocol::Http2 => offering(&[HTTP2]),
        UpstreamProtocol::Auto => offering(&[HTTP2, HTTP1]),
    };
    Ok([http1, own])
}

fn client_config(
    ca: Option<&str>,
    alt_names: &[String],
    identity: Option<Arc<ClientIdentity>>,
) -> Result<ClientConfig, String> {
    let builder = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_protocol_versions(&[&version::TLS13, &version::TLS12])
        .map_err(|error| error.to_string())?;
    let verifier = match ca {
        Some(pem) => ListedCertificates::read(pem)?,
        None => ListedCertificates::of_system(
            SYSTEM_ROOTS.clone().ok_or("the system has no CA certificates: name them in the upstream's ca")?,
        ),
    };
    let config = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier.requiring(alt_names)));
    Ok(match identity {
        Some(identity) => config.with_client_cert_resolver(identity),
        None => config.with_no_client_auth(),
    })
}

/// The system's CA certificates. Loaded once, because some systems spread them over hundreds of files.
static SYSTEM_ROOTS: LazyLock<Option<Arc<RootCertStore>>> = LazyLock::new(|| {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    (!roots.is_empty()).then(|| Arc::new(roots))
});
