//! Connections to outside servers: identity providers, certificate authorities, object stores, webhooks and
//! collectors. A connection with TLS goes through the proxy in `HTTPS_PROXY`, unless `NO_PROXY` lists the server.
//! Upstreams and other nodes are never reached this way. A server that a team names must be inside the team's targets,
//! and not a port of a node.

use gateway::{NodeAddresses, NodePorts};
use http::Uri;
use hyper_util::{
    client::{
        legacy::connect::{Connected, Connection, proxy::Tunnel},
        proxy::matcher::{Intercept, Matcher},
    },
    rt::TokioIo,
};
use resolver::RemoteHost;
use resources::{
    compile::{CompiledTarget, HandshakeFailure, TargetBoundary},
    link_local::is_link_local,
};
use std::{
    error::Error,
    io,
    net::{IpAddr, SocketAddr},
    sync::{Arc, LazyLock},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::TlsConnector;
use tower::ServiceExt;

/// Timeout for a TCP connection, once the host has addresses.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The ports that teams may not reach. The gateway shares it, and keeps it current.
pub(crate) static NODE_PORTS: LazyLock<Arc<NodePorts>> = LazyLock::new(Arc::default);

static PROXIES: LazyLock<ProxyVariables> = LazyLock::new(|| proxies(|name| std::env::var(name).ok()));

/// The values of `HTTPS_PROXY`, empty without a usable proxy, and `NO_PROXY`.
#[derive(Default)]
struct ProxyVariables {
    proxy: String,
    exceptions: String,
}

/// A connection, with or without TLS.
pub(crate) trait OutboundStream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> OutboundStream for T {}

impl Connection for Box<dyn OutboundStream> {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

/// Connects to a server. `link_local` if it may be at a link-local address. The caller bounds the total time.
pub(crate) async fn connect(target: &CompiledTarget, link_local: bool) -> io::Result<TokioIo<Box<dyn OutboundStream>>> {
    let boundary = target.boundary.as_deref();
    let stream = match proxy_for(&PROXIES, target) {
        // The proxy would look the name up again, and could get another address.
        Some((proxy, _)) if boundary.is_some() => {
            let (.., address) = resolve(&target.host, target.port, link_local, boundary).await?;
            tunnel(&proxy, format!("https://{address}").parse().map_err(io::Error::other)?).await?
        }
        Some((proxy, server)) => tunnel(&proxy, server).await?,
        None => dial(&target.host, target.port, link_local, boundary).await?,
    };
    Ok(TokioIo::new(match &target.tls {
        None => Box::new(stream),
        Some(tls) => {
            let handshake = TlsConnector::from(Arc::clone(&tls.config)).connect(tls.name.clone(), stream);
            Box::new(handshake.await.map_err(|error| in_words(&error))?)
        }
    }))
}

/// The error of a handshake with its remedy. Every outside call gets it, so every log line and health problem has it.
fn in_words(error: &io::Error) -> io::Error {
    let failure = HandshakeFailure::of(error);
    io::Error::new(error.kind(), format!("{failure}: {}", failure.remedy()))
}

/// An error and its causes, on one line.
pub(crate) fn with_causes(error: &(dyn Error + 'static)) -> String {
    let causes = std::iter::successors(Some(error), |error| (*error).source());
    causes.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

/// Reads the proxy variables. The warning does not quote the value, which may contain a password.
fn proxies(variable: impl Fn(&str) -> Option<String>) -> ProxyVariables {
    let first = |names: [&str; 2]| names.into_iter().filter_map(&variable).find(|value| !value.is_empty());
    let Some(proxy) = first(["HTTPS_PROXY", "https_proxy"]) else { return ProxyVariables::default() };
    let parsed = Matcher::builder().https(&proxy).build_lossy().intercept(&Uri::from_static("https://example.com"));
    if parsed.is_none_or(|proxy| proxy.uri().scheme_str() != Some("http")) {
        tracing::warn!("HTTPS_PROXY is ignored, and servers are reached directly: it must be an http:// URL");
        return ProxyVariables::default();
    }
    ProxyVariables { proxy, exceptions: first(["NO_PROXY", "no_proxy"]).unwrap_or_default() }
}

/// The entries of `NO_PROXY` that apply to a port, as the matcher reads them: without the port, and `*.a` as `.a`.
fn exceptions_for(exceptions: &str, port: u16) -> String {
    let entries = exceptions.split([',', ' ']).filter_map(|entry| {
        let entry = entry.strip_prefix('*').filter(|rest| rest.starts_with('.')).unwrap_or(entry);
        match entry.rsplit_once(':').filter(|(host, _)| !host.contains(':') || host.ends_with(']')) {
            Some((host, listed)) => (listed.parse() == Ok(port)).then(|| host.trim_matches(['[', ']'])),
            None => Some(entry),
        }
    });
    entries.filter(|entry| !entry.is_empty()).collect::<Vec<_>>().join(",")
}

/// The proxy for a server, and the address to ask it for. Loopback and link-local addresses would mean another
/// machine to the proxy, so they are never sent there.
fn proxy_for(variables: &ProxyVariables, target: &CompiledTarget) -> Option<(Intercept, Uri)> {
    let address = target.host.parse::<IpAddr>();
    let is_local = target.host.eq_ignore_ascii_case("localhost")
        || address.is_ok_and(|address| address.to_canonical().is_loopback() || is_link_local(address));
    // The matcher applies the star only to names.
    let excepts_all = variables.exceptions.split([',', ' ']).any(|entry| entry == "*");
    if variables.proxy.is_empty() || target.tls.is_none() || is_local || excepts_all {
        return None;
    }
    let server: Uri = format!("https://{}", target.authority.to_str().ok()?).parse().ok()?;
    let matcher = Matcher::builder().https(&variables.proxy).no(exceptions_for(&variables.exceptions, target.port));
    Some((matcher.build_lossy().intercept(&server)?, server))
}

/// Asks a proxy for a tunnel to the server, with CONNECT.
async fn tunnel(proxy: &Intercept, server: Uri) -> io::Result<TcpStream> {
    let dialer = tower::service_fn(|proxy: Uri| async move {
        dial(proxy.host().unwrap_or_default(), proxy.port_u16().unwrap_or(80), true, None).await.map(TokioIo::new)
    });
    let mut tunnel = Tunnel::new(proxy.uri().clone(), dialer);
    if let Some(credentials) = proxy.basic_auth() {
        tunnel = tunnel.with_auth(credentials.clone());
    }
    let name = server.authority().map(ToString::to_string).unwrap_or_default();
    tunnel.oneshot(server).await.map(TokioIo::into_inner).map_err(|error| {
        let error = with_causes(&error);
        io::Error::other(format!(
"the proxy in HTTPS_PROXY failed to connect to {name} ({error}): check its log, or list the server in NO_PROXY"))
    })
}

/// Connects to an address of the host that the node may connect to.
async fn dial(host: &str, port: u16, link_local: bool, boundary: Option<&TargetBoundary>) -> io::Result<TcpStream> {
    let (remote, nodes, first) = resolve(host, port, link_local, boundary).await?;
    let connecting = remote.connect(port, |address| check(address, link_local, boundary, &nodes).is_ok());
    let late = |_| io::Error::new(io::ErrorKind::TimedOut, format!("connecting to {first} timed out"));
    let stream = timeout(CONNECT_TIMEOUT, connecting).await.map_err(late)??;
    stream.set_nodelay(true).map(|()| stream)
}

/// Resolves a host, and finds the first address that the node may connect to. If all are refused, the error says why.
async fn resolve(
    host: &str,
    port: u16,
    link_local: bool,
    boundary: Option<&TargetBoundary>,
) -> io::Result<(RemoteHost, NodeAddresses, SocketAddr)> {
    boundary.map_or(Ok(()), TargetBoundary::check_host).map_err(io::Error::other)?;
    let remote = RemoteHost::outside(host);
    remote.resolve().await?;
    let nodes = if boundary.is_some() { NODE_PORTS.at(port).await } else { NodeAddresses::default() };
    let mut refused = String::new();
    for address in remote.addresses(port) {
        match check(address.ip(), link_local, boundary, &nodes) {
            Ok(()) => return Ok((remote, nodes, address)),
            Err(why) => refused = why,
        }
    }
    Err(io::Error::other(refused))
}

fn check(
    address: IpAddr,
    link_local: bool,
    boundary: Option<&TargetBoundary>,
    nodes: &NodeAddresses,
) -> Result<(), String> {
    if !link_local && is_link_local(address) {
        return Err(format!(
            "{address} is link-local or a cloud's metadata service, which needs gateway.link_local_upstreams = true"
        ));
    }
    boundary.map_or(Ok(()), |boundary| boundary.check(address)).and_then(|()| nodes.check(address))
}

#[cfg(test)]
mod tests {
    use super::*;
    use resources::document::Target;

    /// The proxy that would be chosen. Nothing is connected to.
    fn chosen(url: &str, all: &[(&str, &str)]) -> Option<String> {
        let proxies = proxies(|name| all.iter().find(|(of, _)| *of == name).map(|(_, value)| (*value).to_owned()));
        let ca = rcgen::generate_simple_self_signed(["ca.test".to_owned()]).unwrap().cert.pem();
        let target = CompiledTarget::with_ca(&Target::of(&url.parse().unwrap()).unwrap(), Some(&ca)).unwrap();
        proxy_for(&proxies, &target).map(|(proxy, server)| format!("{} for {server}", proxy.uri()))
    }

    #[test]
    fn only_remote_servers_with_tls_are_reached_through_the_proxy() {
        let all = [("HTTPS_PROXY", ""), ("https_proxy", "a:b@proxy.test:3128"), ("NO_PROXY", ".corp.test,10.0.0.0/8")];
        let expected = "http://proxy.test:3128/ for https://id.test:8443/";
        assert_eq!(chosen("https://id.test:8443", &all).as_deref(), Some(expected));
        assert!(chosen("https://[2001:db8::1]", &all).is_some());
        for direct in ["id.corp.test", "10.1.2.3", "localhost", "127.0.0.2", "[::1]", "[fe80::1]"] {
            assert_eq!(chosen(&format!("https://{direct}"), &all), None, "{direct}");
        }
        let listed =
            [("HTTPS_PROXY", "proxy.test"), ("NO_PROXY", "*.corp.test, id.test:8443,[2001:db8::1]:443,2001:db8::2")];
        for direct in ["a.corp.test", "id.test:8443", "[2001:db8::1]", "[2001:db8::2]"] {
            assert_eq!(chosen(&format!("https://{direct}"), &listed), None, "{direct}");
        }
        assert!(chosen("https://id.test", &listed).is_some());
        for direct in ["id.test", "10.1.2.3", "[2001:db8::1]"] {
            assert_eq!(chosen(&format!("https://{direct}"), &[listed[0], ("NO_PROXY", "a.test, *")]), None, "{direct}");
        }
        assert_eq!(chosen("http://id.test", &all), None);
        assert_eq!(chosen("https://id.test", &[]), None);
        assert_eq!(chosen("https://id.test", &[("HTTPS_PROXY", "socks5://proxy.test")]), None);
    }
}
