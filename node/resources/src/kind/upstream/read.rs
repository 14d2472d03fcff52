//! The grammar of upstreams.

use crate::{
    document::{
        AffinityCookies, Balance, CredentialPlace, Credentials, HeaderChanges, HealthCheck, HealthProbe, HostHeader,
        Per, ProxyProtocol, RequestsMax, Upstream, UpstreamProtocol, UpstreamTarget,
    },
    field::{FieldShape as Is, FieldSpec, FieldTable},
    kind::limit::part,
    read::{DocumentReader, Path},
    tree::{Value, YamlNode},
};
use http::header;
use units::Span;

/// More retries would only keep a client waiting for a failing upstream.
const RETRIES_MAX: u32 = 5;
/// Each response is compared with every status of a list.
const STATUSES_MAX: usize = 16;
/// The gateway tracks the targets that a request has tried in a set of this size.
const TARGETS_MAX: usize = 256;
/// Enough to express shares in percent.
const WEIGHT_MAX: u32 = 100;
/// A higher value would limit nothing, because connections are bounded too.
const REQUESTS_MAX: u32 = 65_536;
/// Maximum bytes of a health check's path. More is a mistake.
const PATH_BYTES_MAX: usize = 1024;
/// Each handshake may compare every name with those of the certificate.
const ALT_NAMES_MAX: usize = 16;
/// More frequent checks would be a significant load themselves.
const INTERVAL_MIN: Span = Span::from_ms(100);
const INTERVAL_MAX: Span = Span::from_ms(3_600_000);

pub(crate) const UPSTREAM: FieldTable = FieldTable::new(
    "upstream",
    &[
        FieldSpec::new(
            "targets",
            Is::List(&Is::Either(&[Is::Text, Is::Table(&TARGET)])),
            "`http://host:port`, `https://host:port`, or DNS names that resolve to several servers.",
        )
        .required(),
        FieldSpec::new(
            "backup_targets",
            Is::List(&Is::Either(&[Is::Text, Is::Table(&TARGET)])),
            "Servers that get requests [only while no target is usable](upstreams.md#backup-targets).",
        ),
        FieldSpec::new(
            "addresses",
            Is::Table(&super::addresses::ADDRESSES),
            "Lets an operator [report servers](upstreams.md#reported-addresses) that replace `targets`.",
        ),
        FieldSpec::new(
            "balance",
            Is::Suggested(&["least-busy", "round-robin", "hash:consumer", "hash:key", "hash:ip"]),
            "`least-busy`, `round-robin`, or `hash:` and a value of the request.",
        )
        .or("`least-busy`"),
        FieldSpec::new(
            "cookie_domain",
            Is::Text,
            "The domain whose hosts share the [affinity cookie](upstreams.md#affinity-by-cookie).",
        )
        .or("each host has its own"),
        FieldSpec::new("protocol", Is::Choice(&["http1", "http2", "auto"]), "The HTTP version that the targets speak.")
            .or("`http1`"),
        FieldSpec::new(
            "proxy_protocol",
            Is::Choice(&["v1", "v2"]),
            "Starts each connection with a PROXY protocol header.",
        ),
        FieldSpec::new(
            "retries",
            Is::Integer(0, RETRIES_MAX as u64),
            "Retries of an idempotent request without a body that got no response, or a status in `retry_on`.",
        )
        .or("2"),
        FieldSpec::new(
            "retry_on",
            Is::List(&Is::Integer(400, 599)),
            "At most 16 statuses after which another target is tried.",
        ),
        FieldSpec::new("health", Is::Table(&HEALTH), "Active health checks."),
        FieldSpec::new("ca", Is::Pem, "PEM certificates of the targets' CAs, or of the targets themselves.")
            .or("the system's"),
        FieldSpec::new("server_name", Is::Text, "The name that the targets' certificates must carry.")
            .or("the target's host"),
        FieldSpec::new(
            "subject_alt_names",
            Is::List(&Is::Text),
            "At most 16 DNS names or URIs. `*.internal` stands for all names below it. A target's certificate must carry one of them, instead of `server_name`.",
        ),
        FieldSpec::new(
            "host",
            Is::Either(&[Is::Choice(&["preserve", "target"]), Is::Table(&FIXED_HOST)]),
            "The `Host` that the upstream sees: the client's, the target's or a fixed one. Required for a named `https` target of a route with a `preset`.",
        )
        .or("`preserve`"),
        FieldSpec::new(
            "exact_paths",
            Is::Switch,
            "Whether the targets tell paths apart by [letter case and a final slash](http.md#letter-case-and-final-slashes).",
        )
        .or("`false`"),
        FieldSpec::new("forward_token", Is::Switch, "Whether to forward the caller's token.").or("`false`"),
        FieldSpec::new("forward_caller", Is::Switch, "Whether to send the [caller's name](headers.md#the-callers-name).")
            .or("without a `preset`"),
        FieldSpec::new("identity_token", Is::Name, "The issuer that signs a token with the caller's identity."),
        FieldSpec::new(
            "credentials",
            Is::Table(&super::credential::CREDENTIALS),
            "The credentials that the gateway presents.",
        ),
        FieldSpec::new(
            "client_certificate",
            Is::Secret,
            "The certificate and key that the gateway presents to TLS targets.",
        ),
        FieldSpec::new(
            "title_case_headers",
            Is::Switch,
            "Whether to write header names as `Content-Type`. HTTP/1.1 only.",
        )
        .or("`false`"),
        FieldSpec::new(
            "remove_headers",
            Is::List(&Is::Text),
            "Request headers to remove. `X-Debug-*` matches by prefix.",
        ),
        FieldSpec::new(
            "request_headers",
            Is::Table(&crate::route::headers::HEADER_CHANGES),
            "Changes to requests, after those of their route. Values are literal.",
        ),
        FieldSpec::new("connect_timeout", Is::Duration, "How long connecting may take, TLS included.").or("2s"),
        FieldSpec::new("response_timeout", Is::Duration, "How long the upstream may take to start its response.")
            .or("30s; 10min with a `preset`"),
        FieldSpec::new("total_timeout", Is::Duration, "How long all attempts of a request may take together, to the end of the response's body.")
            .since(machine::Feature::TotalTimeouts),
        FieldSpec::new(
            "idle_timeout",
            Is::Duration,
            "How long the upstream may be silent within a response. The default for a gRPC call is 1h.",
        )
        .or("60s; 10min with a `preset`"),
        FieldSpec::new("connections_max", Is::Integer(1, 65_536), "Maximum connections from one worker to one target.")
            .or("the node's limits"),
        FieldSpec::new("connection_age_max", Is::Duration, "Maximum age of a connection.").or("60s"),
        FieldSpec::new(
            "requests_max",
            Is::Either(&[Is::Choice(&["adaptive"]), Is::Integer(1, REQUESTS_MAX as u64)]),
            "Maximum requests from one node that wait for a response.",
        ),
    ],
);

pub(crate) const TARGET: FieldTable = FieldTable::new(
    "target",
    &[
        FieldSpec::new("url", Is::Text, "The target's URL, without a path.").required(),
        FieldSpec::new("weight", Is::Integer(1, WEIGHT_MAX as u64), "The target's share of requests.").or("1"),
    ],
);

pub(crate) const HEALTH: FieldTable = FieldTable::new(
    "health",
    &[
        FieldSpec::new("path", Is::Text, "Requests this path. Set exactly one of `path`, `tcp` and `grpc`."),
        FieldSpec::new("statuses", Is::List(&Is::Integer(200, 599)), "The healthy statuses of `path`, at most 16.")
            .or("200 to 399")
            .since(machine::Feature::HealthyStatuses),
        FieldSpec::new("tcp", Is::Switch, "Only opens a connection."),
        FieldSpec::new("grpc", Is::Switch, "Calls the standard gRPC health service."),
        FieldSpec::new("host", Is::Text, "The `Host` of the check's request."),
        FieldSpec::new("port", Is::Integer(1, u16::MAX as u64), "The port that the check connects to.")
            .or("the target's"),
        FieldSpec::new("interval", Is::Duration, "The time between checks, from `100ms` to `1h`.").or("`2s`"),
        FieldSpec::new("timeout", Is::Duration, "How long a check may take.").or("`2s`"),
    ],
);

const FIXED_HOST: FieldTable = FieldTable::new(
    "fixed_host",
    &[FieldSpec::new("fixed", Is::Text, "The `Host` for every target, with an optional port. TLS uses `server_name`.")
        .required()],
);

impl DocumentReader<'_> {
    pub(crate) fn upstream(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Upstream> {
        let fields = self.fields(node, path, &UPSTREAM)?;
        let before = self.places.len();
        let targets = self.required(&fields, node, path, "targets", |reader, node, path| {
            reader.list(node, path, Self::upstream_target)
        });
        let targets = targets.unwrap_or_default();
        let backup_targets = self
            .field(&fields, path, "backup_targets", |reader, node, path| reader.backup_targets(node, path, &targets));
        let upstream = Upstream {
            targets,
            backup_targets: backup_targets.unwrap_or_default(),
            addresses: self.field(&fields, path, "addresses", Self::address_source),
            balance: self
                .field(&fields, path, "balance", |reader, node, path| reader.parsed(node, path, balance))
                .unwrap_or_default(),
            protocol: self
                .field(&fields, path, "protocol", |reader, node, path| {
                    let known = [
                        ("http1", UpstreamProtocol::Http1),
                        ("http2", UpstreamProtocol::Http2),
                        ("auto", UpstreamProtocol::Auto),
                    ];
                    reader.one_of(node, path, &known)
                })
                .unwrap_or_default(),
            proxy_protocol: self.field(&fields, path, "proxy_protocol", |reader, node, path| {
                reader.one_of(node, path, &[("v1", ProxyProtocol::V1), ("v2", ProxyProtocol::V2)])
            }),
            retries: self
                .field(&fields, path, "retries", |reader, node, path| reader.number(node, path, 0, RETRIES_MAX)),
            retry_on: self
                .field(&fields, path, "retry_on", |reader, node, path| reader.upstream_statuses(node, path, 400))
                .unwrap_or_default(),
            health: self.field(&fields, path, "health", Self::health_check),
            ca: self.field(&fields, path, "ca", Self::certificates),
            server_name: self.field(&fields, path, "server_name", |reader, node, path| {
                reader.parsed(node, path, |text| {
                    rustls_pki_types::ServerName::try_from(text)
                        .map(|_| text.to_owned())
                        .map_err(|_| format!("{text:?} is not a valid server name"))
                })
            }),
            subject_alt_names: self.field(&fields, path, "subject_alt_names", Self::alt_names).unwrap_or_default(),
            host: self.field(&fields, path, "host", Self::host_header),
            cookie_domain: self
                .field(&fields, path, "cookie_domain", |reader, node, path| reader.parsed(node, path, cookie_domain)),
            exact_paths: self.field(&fields, path, "exact_paths", Self::switch).unwrap_or_default(),
            forward_token: self.field(&fields, path, "forward_token", Self::switch).unwrap_or_default(),
            forward_caller: self.field(&fields, path, "forward_caller", Self::switch),
            identity_token: self.field(&fields, path, "identity_token", Self::name),
            credentials: self.field(&fields, path, "credentials", Self::credentials),
            client_certificate: self.field(&fields, path, "client_certificate", Self::secret),
            title_case_headers: self.field(&fields, path, "title_case_headers", Self::switch).unwrap_or_default(),
            remove_headers: self.field(&fields, path, "remove_headers", Self::removed_headers).unwrap_or_default(),
            request_headers: self.field(&fields, path, "request_headers", Self::literal_changes).unwrap_or_default(),
            connect_timeout: self.field(&fields, path, "connect_timeout", Self::timeout),
            response_timeout: self.field(&fields, path, "response_timeout", Self::timeout),
            total_timeout: self.field(&fields, path, "total_timeout", Self::timeout),
            idle_timeout: self.field(&fields, path, "idle_timeout", Self::timeout),
            connections_max: self
                .field(&fields, path, "connections_max", |reader, node, path| reader.number(node, path, 1, 65_536)),
            connection_age_max: self.field(&fields, path, "connection_age_max", Self::timeout),
            requests_max: self.field(&fields, path, "requests_max", |reader, node, path| match &node.value {
                Value::Text(text) if text == "adaptive" => Some(RequestsMax::Adaptive),
                Value::Integer(_) => reader.number(node, path, 1, REQUESTS_MAX).map(RequestsMax::Fixed),
                other => {
                    reader.wrong(
                        node.position,
                        path,
                        format!("must be adaptive or a number, not {}", other.describe()),
                    );
                    None
                }
            }),
        };
        if upstream.targets.is_empty() && fields.get("targets").is_some() && self.places.len() == before {
            self.wrong(node.position, &Path::Key(path, "targets"), "at least one target is required");
        }
        if upstream.cookie_domain.is_some() && !matches!(upstream.balance, Balance::Cookie(_)) {
            let message = "has no effect without `balance: hash:cookie:NAME`";
            self.wrong(node.position, &Path::Key(path, "cookie_domain"), message);
        }
        if upstream.retries == Some(0) && !upstream.retry_on.is_empty() {
            self.wrong(node.position, &Path::Key(path, "retry_on"), "has no effect with `retries: 0`");
        }
        if upstream.proxy_protocol.is_some() && upstream.protocol != UpstreamProtocol::Http1 {
            let message = "requires HTTP/1.1, because HTTP/2 shares connections between clients: remove protocol";
            self.wrong(node.position, &Path::Key(path, "proxy_protocol"), message);
        }
        for field in ["client_certificate", "subject_alt_names"] {
            if let Some(node) = fields.get(field)
                && upstream.all_targets().all(|target| !target.target.tls)
            {
                self.wrong(node.position, &Path::Key(path, field), "has no effect: no target uses TLS");
            }
        }
        if upstream.addresses.is_some() && upstream.targets.len() > 1 {
            let message = "reported servers take the scheme and the name of one target: keep only one in `targets`";
            self.wrong(node.position, &Path::Key(path, "addresses"), message);
        }
        if upstream.title_case_headers && upstream.protocol == UpstreamProtocol::Http2 {
            let message = "HTTP/2 header names are always lower case: leave out protocol";
            self.wrong(node.position, &Path::Key(path, "title_case_headers"), message);
        }
        let own = upstream.credentials.as_ref().map(Credentials::header);
        if upstream.forward_token && own == Some(header::AUTHORIZATION) {
            let message = "cannot be combined with forward_token: both use the Authorization header";
            self.wrong(node.position, &Path::Key(path, "credentials"), message);
        }
        (self.places.len() == before).then_some(upstream)
    }

    fn alt_names(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Vec<String>> {
        let before = self.places.len();
        let names = self.list(node, path, |reader, node, path| reader.parsed(node, path, alt_name))?;
        if !(1..=ALT_NAMES_MAX).contains(&names.len()) && self.places.len() == before {
            self.wrong(node.position, path, format!("must list 1 to {ALT_NAMES_MAX} names"));
        }
        Some(names)
    }

    fn literal_changes(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<HeaderChanges> {
        let changes = self.request_changes(node, path)?;
        if changes.has_variables() {
            self.wrong(node.position, path, "an upstream has no variables: move such a rule to the route's `headers`");
        }
        Some(changes)
    }

    /// A list of statuses from `lowest` up.
    fn upstream_statuses(&mut self, node: &YamlNode, path: &Path<'_>, lowest: u32) -> Option<Vec<u16>> {
        let mut statuses =
            self.list(node, path, |reader, node, path| u16::try_from(reader.number(node, path, lowest, 599)?).ok())?;
        statuses.sort_unstable();
        statuses.dedup();
        if statuses.len() > STATUSES_MAX {
            let message = format!("too many statuses: {} (maximum {STATUSES_MAX})", statuses.len());
            self.wrong(node.position, path, message);
        }
        Some(statuses)
    }

    fn backup_targets(
        &mut self,
        node: &YamlNode,
        path: &Path<'_>,
        targets: &[UpstreamTarget],
    ) -> Option<Vec<UpstreamTarget>> {
        let backups = self.list(node, path, |reader, node, path| {
            let backup = reader.upstream_target(node, path)?;
            if backup.lookup.is_some() {
                reader.wrong(node.position, path, "must be one server: write http://host:port or https://host:port");
            } else if targets.iter().any(|one| one.lookup.is_none() && one.target == backup.target) {
                reader.wrong(node.position, path, format!("{backup} is also in `targets`: remove one of them"));
            }
            Some(backup)
        })?;
        let count = targets.len() + backups.len();
        if count > TARGETS_MAX {
            let message = format!("too many servers together with `targets`: {count} (maximum {TARGETS_MAX})");
            self.wrong(node.position, path, message);
        }
        Some(backups)
    }

    /// `https://10.0.0.5:8443`, or `{ url: …, weight: 3 }`.
    fn upstream_target(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<UpstreamTarget> {
        if !matches!(node.value, Value::Map(_)) {
            return self.parsed(node, path, UpstreamTarget::read);
        }
        let fields = self.fields(node, path, &TARGET)?;
        let target = self
            .required(&fields, node, path, "url", |reader, node, path| reader.parsed(node, path, UpstreamTarget::read));
        let weight = if fields.get("weight").is_some() {
            self.field(&fields, path, "weight", |reader, node, path| reader.number(node, path, 1, WEIGHT_MAX))?
        } else {
            1
        };
        Some(UpstreamTarget { weight, ..target? })
    }

    fn health_check(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<HealthCheck> {
        let fields = self.fields(node, path, &HEALTH)?;
        let before = self.places.len();
        let asked = self.field(&fields, path, "path", |reader, node, path| {
            reader.parsed(node, path, |text| {
                let is_path = text.starts_with('/') && text.len() <= PATH_BYTES_MAX && !text.contains('#');
                match text.parse::<http::uri::PathAndQuery>() {
                    Ok(_) if is_path => Ok(text.to_owned()),
                    _ => Err(format!("{text:?} is not a path: write /healthz")),
                }
            })
        });
        let is_tcp = self.field(&fields, path, "tcp", Self::switch) == Some(true);
        let is_grpc = self.field(&fields, path, "grpc", Self::switch) == Some(true);
        let probe = match (asked, is_tcp, is_grpc) {
            (Some(path), false, false) => Some(HealthProbe::Get(path)),
            (None, true, false) => Some(HealthProbe::Tcp),
            (None, false, true) => Some(HealthProbe::Grpc),
            _ => None,
        };
        if probe.is_none() && self.places.len() == before {
            self.wrong(node.position, path, "must have exactly one of path: /healthz, tcp: true or grpc: true");
        }
        if is_tcp && let Some(node) = fields.get("host") {
            let message = "has no effect: a TCP check sends no request. Use path or grpc, or leave out host";
            self.wrong(node.position, &Path::Key(path, "host"), message);
        }
        if (is_tcp || is_grpc)
            && let Some(node) = fields.get("statuses")
        {
            self.wrong(node.position, &Path::Key(path, "statuses"), "has no effect without `path`: leave it out");
        }
        self.reject_empty(&fields, path, "statuses", "200 to 399");
        let statuses =
            self.field(&fields, path, "statuses", |reader, node, path| reader.upstream_statuses(node, path, 200));
        let check = HealthCheck {
            statuses: statuses.unwrap_or_default(),
            host: self.field(&fields, path, "host", |reader, node, path| reader.parsed(node, path, host_and_port)),
            port: self.field(&fields, path, "port", |reader, node, path| {
                u16::try_from(reader.number(node, path, 1, u16::MAX.into())?).ok()
            }),
            interval: self.field(&fields, path, "interval", |reader, node, path| {
                reader.span(node, path, INTERVAL_MIN, INTERVAL_MAX)
            }),
            timeout: self.field(&fields, path, "timeout", Self::timeout),
            probe: probe?,
        };
        (self.places.len() == before).then_some(check)
    }
}

impl DocumentReader<'_> {
    /// `preserve`, `target` or `{ fixed: api.internal }`
    fn host_header(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<HostHeader> {
        if !matches!(node.value, Value::Map(_)) {
            return self.parsed(node, path, |text| match text {
                "preserve" => Ok(HostHeader::Preserve),
                "target" => Ok(HostHeader::Target),
                _ => Err("must be preserve, target or { fixed: api.example.com }".to_owned()),
            });
        }
        let fields = self.fields(node, path, &FIXED_HOST)?;
        let read = |reader: &mut Self, node: &YamlNode, path: &Path<'_>| reader.parsed(node, path, host_and_port);
        self.required(&fields, node, path, "fixed", read).map(|fixed| HostHeader::Fixed { fixed })
    }
}

fn alt_name(text: &str) -> Result<String, String> {
    let is_valid = match text.contains(':') {
        true => text.len() <= PATH_BYTES_MAX && text.is_ascii() && url::Url::parse(text).is_ok(),
        false => rustls_pki_types::DnsName::try_from(text.strip_prefix("*.").unwrap_or(text)).is_ok(),
    };
    let wrong = || format!("{text:?} is neither a DNS name nor a URI: write api.internal or spiffe://prod/orders");
    is_valid.then(|| text.to_owned()).ok_or_else(wrong)
}

fn host_and_port(text: &str) -> Result<String, String> {
    let is_host = text.parse::<http::uri::Authority>().is_ok_and(|authority| {
        let host = authority.host();
        let is_name = rustls_pki_types::ServerName::try_from(host.trim_matches(['[', ']'])).is_ok();
        is_name && authority.port_u16().map_or_else(|| text == host, |port| text == format!("{host}:{port}"))
    });
    if is_host {
        Ok(text.to_owned())
    } else {
        Err("must be a host with an optional port: write api.example.com".into())
    }
}

/// Browsers ignore a leading dot, and reject a domain of one label.
fn cookie_domain(text: &str) -> Result<String, String> {
    let name = text.strip_prefix('.').unwrap_or(text).to_ascii_lowercase();
    let is_domain =
        rustls_pki_types::DnsName::try_from(name.as_str()).is_ok() && name.contains('.') && !name.ends_with('.');
    if is_domain { Ok(name) } else { Err(format!("{text:?} is not a domain: write example.com")) }
}

fn balance(text: &str) -> Result<Balance, String> {
    match text {
        "least-busy" => return Ok(Balance::LeastBusy),
        "round-robin" => return Ok(Balance::RoundRobin),
        _ => {}
    }
    let cookie = text.strip_prefix("hash:").filter(|rest| rest.starts_with("cookie:"));
    if let Some(named) = cookie.and_then(CredentialPlace::parse).transpose()? {
        let own = CredentialPlace::Cookie(format!("quorate-{}", named.name()));
        return Ok(Balance::Cookie(Box::new(AffinityCookies { named, own })));
    }
    match text.strip_prefix("hash:").map(part) {
        Some(Ok(per)) if per != Per::Route => Ok(Balance::Hash(per)),
        Some(Err(message)) if text.starts_with("hash:header:") || text.starts_with("hash:claim:") => Err(message),
        _ => Err(format!(
            "{text:?} is not a balancing method: use least-busy, round-robin or hash:consumer (or key, ip, \
             header:NAME, cookie:NAME, claim:NAME)"
        )),
    }
}
