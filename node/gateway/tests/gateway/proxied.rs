//! The PROXY protocol: a TCP load balancer names the client of each connection, and the connection counts as that
//! client's.

use crate::{
    bad_clients::{from, is_closed},
    harness::*,
    tls::{Authority, BOTH, with_tls},
};
use gateway::GatewayOptions;
use rustls_pki_types::ServerName;
use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

const BALANCER: &str = "127.0.0.3";

fn with_proxy_protocol(settings: GatewayOptions) -> GatewayOptions {
    GatewayOptions {
        trusted_proxies: vec![format!("{BALANCER}/32").parse().unwrap()],
        proxy_protocol: true,
        ..settings
    }
}

/// The PROXY protocol version 2 header that a load balancer sends for this client.
fn header(client: [u8; 4]) -> Vec<u8> {
    let addresses = [client, [10, 0, 0, 1], [0x30, 0x39, 0x1f, 0x90]].concat();
    [b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c".as_slice(), &addresses].concat()
}

async fn forwarded(header: &[u8], address: SocketAddr) -> TcpStream {
    let mut stream = from(BALANCER, address).await;
    stream.write_all(header).await.unwrap();
    stream
}

#[tokio::test]
async fn a_proxied_connection_counts_against_its_client() {
    let upstream = Upstream::echo().await;
    let mut settings = with_proxy_protocol(settings());
    settings.caps.connections_per_address_max = 2;
    // The timeouts are long, so that no connection is marked idle and evicted for a new one.
    (settings.caps.header_read_timeout, settings.caps.idle_timeout) = (20 * PATIENCE, 20 * PATIENCE);
    let text = format!(
        "upstreams: {{ u: {{ targets: ['{}'] }} }}
limits: {{ few: {{ quota: 2/day, per: ip, scope: node }} }}
routes:
  open: {{ paths: [/open], upstream: u, authenticate: [none] }}
  few: {{ paths: [/few], upstream: u, authenticate: [none], limits: [few] }}
",
        upstream.url()
    );
    let cluster = Cluster::start_with(settings, &text).await;
    let address = cluster.address();
    let (one, other) = (header([192, 0, 2, 1]), b"PROXY TCP4 192.0.2.2 10.0.0.1 12345 80\r\n");
    let mut open = Vec::new();
    for (header, client) in [(one.as_slice(), "192.0.2.1"), (&one, "192.0.2.1"), (other, "192.0.2.2")] {
        let mut connection = Client::http1(forwarded(header, address).await).await;
        let mut request = get("/open", "");
        request.headers_mut().insert("x-forwarded-for", "10.9.8.7".parse().unwrap());
        assert_eq!(connection.ask(request).await.received("x-forwarded-for").as_deref(), Some(client));
        open.push(connection);
    }
    assert_eq!(open[0].get("/few", "").await.status, 200);
    assert_eq!(open[1].get("/few", "").await.status, 200);
    assert_eq!(open[0].get("/few", "").await.problem(), "429 rate-limited");
    assert_eq!(open[2].get("/few", "").await.status, 200);
    // The client has reached its connection limit. The balancer has three connections by now, but they are not counted
    // against it.
    let mut third = forwarded(&one, address).await;
    assert!(is_closed(&mut third).await);
    // A client that the header does not name is not trusted. A version 2 health check counts as the balancer's own
    // connection.
    let unnamed = (b"PROXY UNKNOWN\r\n".as_slice(), "0.0.0.0");
    for (header, client) in [unnamed, (b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0", BALANCER)] {
        let mut connection = Client::http1(forwarded(header, address).await).await;
        assert_eq!(connection.get("/open", "").await.received("x-forwarded-for").as_deref(), Some(client));
    }
}

#[tokio::test]
async fn the_header_comes_before_tls() {
    let authority = Authority::new();
    let upstream = Upstream::echo().await;
    let settings = with_proxy_protocol(with_tls(vec![authority.certificate(&["api.test"])]));
    let cluster = Cluster::start_with(settings, &resources(&upstream.url())).await;
    let stream = forwarded(&header([192, 0, 2, 1]), cluster.gateway.addresses().tls.unwrap()).await;
    let name = ServerName::try_from("api.test").unwrap();
    let stream = soon("a handshake", authority.client(&[], BOTH).connect(name, stream)).await.unwrap();
    let reply = Client::http1(stream).await.get("/open/x", "").await;
    assert_eq!(reply.received("x-forwarded-for").as_deref(), Some("192.0.2.1"));
}

#[tokio::test]
async fn only_trusted_proxies_may_send_the_proxy_header() {
    let upstream = Upstream::echo().await;
    let cluster = Cluster::start_with(with_proxy_protocol(settings()), &resources(&upstream.url())).await;
    let address = cluster.address();
    let request = b"GET /open/x HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n";
    for (source, header, expected) in [
        ("127.0.0.1", b"".as_slice(), "HTTP/1.1 200 "),
        ("127.0.0.1", b"PROXY TCP4 192.0.2.2 10.0.0.1 12345 80\r\n", "HTTP/1.1 400 "),
        // A proxy's connection without the header is closed, because its client is unknown.
        (BALANCER, b"", ""),
    ] {
        let mut stream = from(source, address).await;
        stream.write_all(&[header, request].concat()).await.unwrap();
        let mut answer = Vec::new();
        let _ = soon("the end", stream.read_to_end(&mut answer)).await;
        let answer = String::from_utf8_lossy(&answer);
        assert!(answer.starts_with(expected) && answer.is_empty() == expected.is_empty(), "{source}: {answer}");
    }
}

/// The upstream is a second gateway, which accepts the PROXY protocol.
#[tokio::test]
async fn upstreams_get_the_client_address_by_proxy_protocol() {
    let checks = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&checks);
    let upstream = Upstream::start(move |request| {
        counter.fetch_add(usize::from(request.uri().path().ends_with("/health")), SeqCst);
        echo(request)
    })
    .await;
    let trusted = vec!["127.0.0.1/32".parse().unwrap()];
    let settings = GatewayOptions { trusted_proxies: trusted, ..with_proxy_protocol(settings()) };
    let inner = Cluster::start_with(settings, &resources(&upstream.url())).await;
    for version in ["v1", "v2"] {
        let text = format!(
            "upstreams: {{ u: {{ targets: ['http://{}'], proxy_protocol: {version}, health: {{ path: /open/health, interval: 100ms }} }} }}
routes: {{ open: {{ paths: ['/open/{{*rest}}'], upstream: u, authenticate: [none] }} }}",
            inner.address()
        );
        let outer = Cluster::start(&text).await;
        let mut clients = Vec::new();
        for source in ["127.0.0.8", "127.0.0.9"] {
            clients.push((source, Client::http1(from(source, outer.address()).await).await));
        }
        for _ in 0..3 {
            for (source, client) in &mut clients {
                let reply = client.get("/open/x", "").await;
                assert_eq!(reply.received("x-forwarded-for").as_deref(), Some(*source), "{version}");
            }
        }
        let before = checks.load(SeqCst);
        until("a health check", || checks.load(SeqCst) > before).await;
    }
}

#[tokio::test]
async fn a_balancer_that_ended_tls_makes_the_scheme_https() {
    let upstream = Upstream::echo().await;
    let settings = GatewayOptions { https_redirect: std::num::NonZero::new(443), ..with_proxy_protocol(settings()) };
    let cluster = Cluster::start_with(settings, &resources(&upstream.url())).await;
    for (flags, status) in [(None, 308), (Some(0), 308), (Some(1), 200)] {
        let mut header = header([192, 0, 2, 1]);
        if let Some(flags) = flags {
            // PP2_TYPE_SSL, whose lowest flag says that the client used TLS.
            header.extend([0x20, 0, 5, flags, 0, 0, 0, 0]);
            header[15] += 8;
        }
        let reply = Client::http1(forwarded(&header, cluster.address()).await).await.get("/open/x", "").await;
        assert_eq!(reply.status, status, "{flags:?}");
        assert!(status != 200 || reply.received("x-forwarded-proto").unwrap() == "https");
    }
}
