//! The document of an upstream: its servers, load balancing and health checks.

pub(crate) mod addresses;
pub(crate) mod credential;
pub(crate) mod read;

use crate::{
    document::{AddressReporter, CredentialPlace, Credentials, HeaderChanges, Per, SecretReference, as_texts},
    pattern::HostPattern,
};
use http::HeaderName;
use machine::Name;
use serde::{Serialize, Serializer, ser::SerializeMap};
use serde_saphyr::FlowSeq;
use std::{fmt, net::IpAddr};
use units::Span;
use url::Host;

/// A group of servers that requests are forwarded to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Upstream {
    /// The servers; at least one.
    #[serde(serialize_with = "in_one_line")]
    pub targets: Vec<UpstreamTarget>,
    /// The servers that get requests only while none of `targets` is usable. Guards must use [`Self::all_targets`].
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "in_one_line")]
    pub backup_targets: Vec<UpstreamTarget>,
    /// Who reports servers that take the place of `targets`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub addresses: Option<AddressReporter>,
    /// The load balancing strategy.
    #[serde(skip_serializing_if = "Balance::is_default")]
    pub balance: Balance,
    /// The HTTP version that the servers speak.
    #[serde(skip_serializing_if = "UpstreamProtocol::is_default")]
    pub protocol: UpstreamProtocol,
    /// The PROXY protocol version that tells servers the client's address, if they expect it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy_protocol: Option<ProxyProtocol>,
    /// How often a request that got no response is retried, where that is safe.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retries: Option<u32>,
    /// The statuses after which such a request is tried on another target.
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "in_one_line")]
    pub retry_on: Vec<u16>,
    /// The active health check that each node runs. With `None`, health is inferred only from the outcome of requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health: Option<HealthCheck>,
    /// PEM CA certificates for verifying the targets. Defaults to the system's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
    /// The name that the targets' certificates must carry. Defaults to the target's host.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server_name: Option<String>,
    /// DNS names and URIs of which a target's certificate must carry one, instead of the server name.
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "in_one_line")]
    pub subject_alt_names: Vec<String>,
    /// Which `Host` the upstream sees. With `None` it is the client's, which a route with a model's preset may reject.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<HostHeader>,
    /// The domain whose hosts share the cookie of [`Balance::Cookie`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cookie_domain: Option<String>,
    /// Whether the servers tell paths apart by letter case and a final slash.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub exact_paths: bool,
    /// Whether the token that identified the caller is forwarded. The upstream could then use that token itself.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub forward_token: bool,
    /// Whether the upstream gets the caller's name. With `None` it does, except on a route with a model's preset.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub forward_caller: Option<bool>,
    /// The issuer of the cluster-signed token that identifies the caller to the upstream.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub identity_token: Option<Name>,
    /// The credentials that the gateway presents to the upstream.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub credentials: Option<Credentials>,
    /// The client certificate that the gateway presents to the upstream, with its key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_certificate: Option<SecretReference>,
    /// Whether header names are sent as `Content-Type` rather than `content-type`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub title_case_headers: bool,
    /// Request headers that are not forwarded.
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "as_texts")]
    pub remove_headers: Vec<HeaderName>,
    /// Changes to requests, after those of their route. The values are literal.
    #[serde(skip_serializing_if = "HeaderChanges::is_empty")]
    pub request_headers: HeaderChanges,
    /// How long connecting may take, TLS included.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connect_timeout: Option<Span>,
    /// How long the upstream may take to begin a response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub response_timeout: Option<Span>,
    /// How long all attempts of a request may take, to the end of the response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub total_timeout: Option<Span>,
    /// How long the upstream may be silent between two chunks of a response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub idle_timeout: Option<Span>,
    /// Maximum open connections from one worker to one target.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connections_max: Option<u32>,
    /// The age after which a connection takes no new requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connection_age_max: Option<Span>,
    /// Maximum requests per node that may wait for a response at once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requests_max: Option<RequestsMax>,
}

/// One server of an upstream, or a DNS name that resolves to several, with its weight.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpstreamTarget {
    /// The server or the DNS name.
    pub target: Target,
    /// How the name is resolved to servers, or `None` for a single server.
    pub lookup: Option<TargetLookup>,
    /// The target's share of requests, relative to a target with weight 1.
    pub weight: u32,
}

/// How a DNS name is resolved to servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TargetLookup {
    /// Each address is a server.
    Addresses,
    /// Each SRV record is a server, with its own port and weight.
    Services,
}

/// How many requests per node may wait for an upstream's responses at once. Further requests are rejected quickly.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum RequestsMax {
    /// As many as the upstream can handle without its latency rising.
    Adaptive,
    /// A fixed number.
    #[serde(untagged)]
    Fixed(u32),
}

/// How requests are spread over the servers of an upstream.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Balance {
    /// To the least busy server, measured by its in-flight requests and its latency.
    #[default]
    LeastBusy,
    /// In turn.
    RoundRobin,
    /// Requests with the same value of this attribute go to the same server while it is healthy.
    Hash(Per),
    /// A client that returns its cookies stays on its server.
    Cookie(Box<AffinityCookies>),
}

/// The two cookies of `balance: hash:cookie:NAME`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AffinityCookies {
    /// The cookie `NAME`.
    pub named: CredentialPlace,
    /// The cookie in which the gateway notes its choice.
    pub own: CredentialPlace,
}

/// Which version of HTTP the servers of an upstream speak.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum UpstreamProtocol {
    /// HTTP/1.1: one request at a time per connection.
    #[default]
    Http1,
    /// HTTP/2: many requests share a connection. Without TLS it is used with prior knowledge.
    Http2,
    /// The protocol that the server selects in the TLS handshake, otherwise HTTP/1.1.
    Auto,
}

/// A version of the PROXY protocol, which sends the client's address at the start of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ProxyProtocol {
    /// A line of text.
    V1,
    /// Binary.
    V2,
}

/// The settings of an active health check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HealthCheck {
    /// The probe to send.
    pub probe: HealthProbe,
    /// The healthy statuses of [`HealthProbe::Get`], in order. If empty, they are 200 to 399.
    pub statuses: Vec<u16>,
    /// The `Host` of the probe. With `None`, it is the target's.
    pub host: Option<String>,
    /// The port that the probe goes to. With `None`, it is the target's.
    pub port: Option<u16>,
    /// The time between two checks.
    pub interval: Option<Span>,
    /// How long a check may take.
    pub timeout: Option<Span>,
}

/// The probe that a health check sends to a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HealthProbe {
    /// Opens a TCP connection.
    Tcp,
    /// A `GET` of this path.
    Get(String),
    /// The standard health service of gRPC, for the server as a whole.
    Grpc,
}

/// The address of a server.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Target {
    /// Whether the server uses TLS.
    pub tls: bool,
    /// A host name or address. An IPv6 address is in brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
}

/// Which `Host` the upstream sees.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum HostHeader {
    /// The client's.
    Preserve,
    /// The target's.
    Target,
    /// The same for every target.
    #[serde(untagged)]
    Fixed {
        /// A host with an optional port.
        fixed: String,
    },
}

impl Upstream {
    /// Whether the servers get the client's `Host`.
    #[must_use]
    pub const fn keeps_host(&self) -> bool {
        matches!(self.host, None | Some(HostHeader::Preserve))
    }

    /// Every server that can get a request: the targets, then the backup targets.
    pub fn all_targets(&self) -> impl Iterator<Item = &UpstreamTarget> {
        self.targets.iter().chain(&self.backup_targets)
    }

    /// [`Self::all_targets`], each with its field: `backup_targets[0]`.
    pub(crate) fn target_fields(&self) -> impl Iterator<Item = (String, &Target)> {
        [("targets", &self.targets), ("backup_targets", &self.backup_targets)].into_iter().flat_map(|(field, all)| {
            all.iter().enumerate().map(move |(index, one)| (format!("{field}[{index}]"), &one.target))
        })
    }
}

impl Serialize for UpstreamTarget {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Weighted {
            url: String,
            weight: u32,
        }
        let url = self.to_string();
        if self.weight == 1 {
            serializer.serialize_str(&url)
        } else {
            Weighted { url, weight: self.weight }.serialize(serializer)
        }
    }
}

impl UpstreamTarget {
    /// The URL schemes for DNS names, each with its lookup type and whether the servers use TLS.
    const LOOKUPS: [(&str, TargetLookup, bool); 4] = [
        ("dns", TargetLookup::Addresses, false),
        ("dns+https", TargetLookup::Addresses, true),
        ("srv", TargetLookup::Services, false),
        ("srv+https", TargetLookup::Services, true),
    ];

    /// Parses `http://host:port`, or a name that resolves to several servers: `dns://name:port`,
    /// `srv://_http._tcp.name`.
    ///
    /// # Errors
    /// Why the text is invalid.
    pub fn read(text: &str) -> Result<Self, String> {
        let lookup = text.split_once("://").and_then(|(scheme, name)| {
            let known = Self::LOOKUPS.into_iter().find(|(known, ..)| scheme.eq_ignore_ascii_case(known));
            known.map(|known| (known, name))
        });
        let Some(((scheme, lookup, tls), name)) = lookup else {
            return Ok(Self { target: Target::read_absolute(text)?, lookup: None, weight: 1 });
        };
        let target = Target::read_absolute(&format!("{}://{name}", if tls { "https" } else { "http" }))
            .map_err(|message| if message.contains("write http") { wrong_name(text) } else { message })?;
        let is_address = target.host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
        if is_address {
            return Err(format!("{text:?} is an IP address, not a DNS name: write http://{name}"));
        }
        if lookup == TargetLookup::Services && name.contains(':') {
            return Err(format!("{text:?}: the SRV records provide the ports: write {scheme}://{}", target.host));
        }
        Ok(Self { target, lookup: Some(lookup), weight: 1 })
    }
}

fn wrong_name(text: &str) -> String {
    format!("{text:?} is not a DNS target: write dns://name:port or srv://_http._tcp.name")
}

impl fmt::Display for UpstreamTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let known =
            Self::LOOKUPS.iter().find(|(_, lookup, tls)| (Some(*lookup), *tls) == (self.lookup, self.target.tls));
        match known {
            Some((scheme, ..)) => write!(f, "{scheme}://{}", self.target.authority()),
            None => self.target.fmt(f),
        }
    }
}

fn in_one_line<S: Serializer, T: Serialize>(items: &[T], serializer: S) -> Result<S::Ok, S::Error> {
    FlowSeq(items).serialize(serializer)
}

impl Serialize for HealthCheck {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        match &self.probe {
            HealthProbe::Tcp => map.serialize_entry("tcp", &true)?,
            HealthProbe::Get(path) => map.serialize_entry("path", path)?,
            HealthProbe::Grpc => map.serialize_entry("grpc", &true)?,
        }
        if !self.statuses.is_empty() {
            map.serialize_entry("statuses", &FlowSeq(&self.statuses))?;
        }
        if let Some(host) = &self.host {
            map.serialize_entry("host", host)?;
        }
        if let Some(port) = &self.port {
            map.serialize_entry("port", port)?;
        }
        for (name, span) in [("interval", self.interval), ("timeout", self.timeout)] {
            if let Some(span) = span {
                map.serialize_entry(name, &span)?;
            }
        }
        map.end()
    }
}

impl Balance {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

impl fmt::Display for Balance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::LeastBusy => f.write_str("least-busy"),
            Self::RoundRobin => f.write_str("round-robin"),
            Self::Hash(per) => write!(f, "hash:{per}"),
            Self::Cookie(cookies) => write!(f, "hash:{}", cookies.named),
        }
    }
}

impl Serialize for Balance {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl Target {
    /// The value for `Host` and `:authority`. The scheme's default port is omitted.
    pub fn authority(&self) -> String {
        if self.port == if self.tls { 443 } else { 80 } {
            self.host.clone()
        } else {
            format!("{}:{}", self.host, self.port)
        }
    }

    /// The server of a URL, ignoring its path.
    ///
    /// # Errors
    /// Why the URL names no valid server.
    pub fn of(address: &http::Uri) -> Result<Self, String> {
        let authority = address.authority().map_or("", http::uri::Authority::as_str);
        Self::read(&format!("{}://{authority}", address.scheme_str().unwrap_or_default()))
    }

    /// Parses `http://host:port` or `https://host:port`.
    ///
    /// # Errors
    /// Why the text is invalid.
    pub fn read(text: &str) -> Result<Self, String> {
        Self::read_with(text, |host| host)
    }

    /// Like [`Self::read`], but a name may end in a dot, which keeps it out of the search domains.
    fn read_absolute(text: &str) -> Result<Self, String> {
        Self::read_with(text, |host| match Host::parse(host) {
            Ok(Host::Domain(_)) => host.strip_suffix('.').unwrap_or(host),
            _ => host,
        })
    }

    /// The same server without a final dot, as `Host` and certificates name it.
    pub(crate) fn without_dot(&self) -> Self {
        Self { host: self.host.trim_end_matches('.').to_owned(), ..*self }
    }

    /// `checked` returns the part of the host that must be a valid name or address.
    fn read_with(text: &str, checked: fn(&str) -> &str) -> Result<Self, String> {
        let wrong = || format!("{text:?} is not a target: write http://host:port or https://host:port");
        let uri: http::Uri = text.parse().map_err(|_| wrong())?;
        let tls = match uri.scheme_str() {
            Some("http") => false,
            Some("https") => true,
            _ => return Err(wrong()),
        };
        let authority = uri.authority().ok_or_else(wrong)?;
        if authority.as_str().contains('@') {
            return Err("a target URL must not contain a user or password".to_owned());
        }
        if uri.query().is_some() || !matches!(uri.path(), "" | "/") || text.contains('#') {
            return Err(format!("{text:?}: a target URL must not have a path; use rewrite on the route"));
        }
        let host = HostPattern::new(checked(authority.host())).map_err(|_| wrong())?;
        let port = match authority.as_str().get(authority.host().len()..) {
            None | Some("") => {
                if tls {
                    443
                } else {
                    80
                }
            }
            Some(rest) => {
                let port: Option<u16> = rest.strip_prefix(':').and_then(|digits| digits.parse().ok());
                port.filter(|port| *port > 0).ok_or_else(wrong)?
            }
        };
        match host {
            HostPattern::Exact(_) => Ok(Self { tls, host: authority.host().to_ascii_lowercase(), port }),
            HostPattern::Below(_) => Err(wrong()),
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", if self.tls { "https" } else { "http" }, self.authority())
    }
}

impl UpstreamProtocol {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dns_and_srv_targets_are_parsed() {
        for text in
            ["http://a", "https://a:8443", "dns://a.b:8080", "dns+https://a", "srv://_http._tcp.a", "srv+https://a"]
        {
            assert_eq!(UpstreamTarget::read(text).unwrap().to_string(), text);
        }
        for text in
            ["dns://10.0.0.5:80", "dns://[::1]:80", "srv://a:80", "dns://", "dns://a/x", "srvs://a", "dns://a:x"]
        {
            assert!(UpstreamTarget::read(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_name_may_end_in_a_dot() {
        for text in ["http://a.b.", "https://a.:8443", "dns://a.b.:8080", "srv+https://_http._tcp.a."] {
            assert_eq!(UpstreamTarget::read(text).unwrap().to_string(), text);
        }
        for text in ["http://.", "http://a..", "http://10.0.0.5.", "dns://10.0.0.5.:80", "http://*.a."] {
            assert!(UpstreamTarget::read(text).is_err(), "{text}");
        }
    }

    #[test]
    fn targets() {
        for (text, canonical) in [
            ("http://a", "http://a"),
            ("HTTP://A:80/", "http://a"),
            ("https://10.0.0.5:8443", "https://10.0.0.5:8443"),
            ("https://[::1]:443", "https://[::1]"),
            ("http://[fe80::1]:8080", "http://[fe80::1]:8080"),
        ] {
            assert_eq!(Target::read(text).unwrap().to_string(), canonical);
        }
        for text in [
            "",
            "a:80",
            "ftp://a",
            "http://",
            "http://u:p@a",
            "http://a/x",
            "http://a?x",
            "http://a#x",
            "http://a:0",
            "http://a:",
            "http://a:70000",
            "http://*.a",
            "http://a b",
            "unix:/x",
            "http:///x",
        ] {
            assert!(Target::read(text).is_err(), "{text}");
        }
    }
}
