//! WebSockets, from the handshake to each way of closing.

use crate::{
    bank::{Bank, Refresher},
    harness::*,
};
use access::credential::Credential;
use base64::{Engine, engine::general_purpose::STANDARD};
use gateway::{AccessLogTarget, GatewayOptions};
use http::Request;
use http_body_util::BodyExt;
use hyper::{ext::Protocol, upgrade::Upgraded};
use hyper_util::rt::TokioIo;
use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

/// The frame "hello" as a client sends it (with a mask of zeros), and as a server sends it.
const MASKED: &[u8; 11] = b"\x81\x85\0\0\0\0hello";
const PLAIN: &[u8; 7] = b"\x81\x05hello";

async fn read_head(stream: &mut TcpStream) -> String {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(soon("a head", stream.read_u8()).await.unwrap());
    }
    String::from_utf8(head).unwrap()
}

/// The `Sec-WebSocket-Accept` value for a key (RFC 6455, section 1.3).
fn accept(key: &str) -> String {
    let text = format!("{key}258EAFA5-E914-47DA-95CA-C5AB0DC85B11");
    STANDARD.encode(aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA1_FOR_LEGACY_USE_ONLY, text.as_bytes()))
}

/// An upstream that accepts every WebSocket and replies to each "hello". Returns its URL and the request heads that it
/// receives.
async fn echo() -> (String, tokio::sync::mpsc::Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (seen, heads) = tokio::sync::mpsc::channel(16);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let seen = seen.clone();
            tokio::spawn(async move {
                let head = read_head(&mut stream).await;
                let fields = head.lines().filter_map(|line| line.split_once(": "));
                let mut key =
                    fields.filter(|(name, _)| name.eq_ignore_ascii_case("sec-websocket-key")).map(|(_, key)| key);
                let accept = accept(key.next_back().unwrap());
                let _ = seen.send(head).await;
                // The first message is sent together with the head, which is allowed.
                let agreed = format!(
                    "HTTP/1.1 101 Switching Protocols\r\nconnection: Upgrade\r\nupgrade: websocket\r\nsec-websocket-accept: {accept}\r\n\r\n\u{1}hello"
                );
                let mut agreed = agreed.into_bytes();
                let message = agreed.len() - 6;
                agreed.splice(message..=message, *b"\x81\x05");
                stream.write_all(&agreed).await.unwrap();
                let mut frame = [0; MASKED.len()];
                while stream.read_exact(&mut frame).await.is_ok() && frame == *MASKED {
                    stream.write_all(PLAIN).await.unwrap();
                }
                // Any other frame is echoed, and then the connection is closed.
                let _ = stream.write_all(&frame).await;
            });
        }
    });
    (url, heads)
}

async fn open(cluster: &Cluster, path: &str, key: &str) -> (TcpStream, String) {
    let mut stream = TcpStream::connect(cluster.address()).await.unwrap();
    let request = format!(
        "GET {path} HTTP/1.1\r\nhost: a\r\nx-api-key: {key}\r\nconnection: keep-alive, Upgrade\r\nupgrade: WebSocket\r\n\
         sec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\nsec-websocket-protocol: chat\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    let head = read_head(&mut stream).await.to_lowercase();
    (stream, head)
}

async fn receive<const N: usize>(stream: &mut TcpStream) -> [u8; N] {
    let mut bytes = [0; N];
    soon("bytes", stream.read_exact(&mut bytes)).await.unwrap();
    bytes
}

async fn ends(stream: &mut TcpStream) {
    let mut rest = Vec::new();
    let _ = soon("the end", stream.read_to_end(&mut rest)).await;
    assert_eq!(rest, b"");
}

async fn with_key(url: &str, options: GatewayOptions) -> (Cluster, Credential) {
    let mut cluster = Cluster::start_with(options, &resources(url)).await;
    let key = cluster.create_key("acme", None, &[]).await;
    (cluster, key)
}

const HANDSHAKE: &str = "GET /open/chat HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: websocket\r\n\
                         sec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";

#[tokio::test]
async fn a_client_that_leaves_before_the_101_leaves_nothing_open() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let cluster = Cluster::start(&resources(&format!("http://{}", listener.local_addr().unwrap()))).await;
    let mut client = TcpStream::connect(cluster.address()).await.unwrap();
    // The extra byte stops the gateway from reading, so it notices the reset only when it writes the 101.
    client.write_all(format!("{HANDSHAKE}x").as_bytes()).await.unwrap();
    let (mut upstream, _) = soon("a connection", listener.accept()).await.unwrap();
    read_head(&mut upstream).await;
    socket2::SockRef::from(&client).set_linger(Some(Duration::ZERO)).unwrap();
    drop(client);
    let agreed = b"HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n";
    upstream.write_all(agreed).await.unwrap();
    let _ = soon("the end of the upstream's connection", upstream.read_to_end(&mut Vec::new())).await;
    until("the end of the request", || cluster.gateway.status().in_flight == 0).await;
}

#[tokio::test]
async fn a_101_for_another_protocol_opens_no_tunnel() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let cluster = Cluster::start(&resources(&format!("http://{}", listener.local_addr().unwrap()))).await;
    for fields in ["", "connection: upgrade\r\nupgrade: h2c\r\n"] {
        let mut client = TcpStream::connect(cluster.address()).await.unwrap();
        client.write_all(HANDSHAKE.as_bytes()).await.unwrap();
        let (mut upstream, _) = soon("a connection", listener.accept()).await.unwrap();
        read_head(&mut upstream).await;
        upstream.write_all(format!("HTTP/1.1 101 Switching Protocols\r\n{fields}\r\n").as_bytes()).await.unwrap();
        let head = read_head(&mut client).await;
        assert!(head.starts_with("HTTP/1.1 502 "), "{head}");
    }
}

#[tokio::test]
async fn messages_go_both_ways() {
    let (url, mut heads) = echo().await;
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("access.log");
    let options = GatewayOptions { access_log: AccessLogTarget::File(log.clone()), ..settings() };
    let (cluster, key) = with_key(&url, options).await;
    let (mut stream, head) = open(&cluster, "/chat", &key.text()).await;
    assert!(head.starts_with("http/1.1 101 "), "{head}");
    for field in
        ["upgrade: websocket\r\n", "connection: upgrade\r\n", "sec-websocket-accept: s3pplmbitxaq9kygzzhzrbk+xoo=\r\n"]
    {
        assert!(head.contains(field), "{head}");
    }
    let sent = heads.recv().await.unwrap().to_lowercase();
    for field in [
        "upgrade: websocket\r\n",
        "connection: upgrade\r\n",
        "sec-websocket-protocol: chat\r\n",
        "x-quorate-consumer: acme\r\n",
    ] {
        assert!(sent.contains(field), "{sent}");
    }
    assert!(!sent.contains("x-api-key"), "{sent}");
    assert_eq!(receive(&mut stream).await, *PLAIN);
    for _ in 0..100 {
        stream.write_all(MASKED).await.unwrap();
        assert_eq!(receive(&mut stream).await, *PLAIN);
    }
    assert_eq!(cluster.gateway.status().in_flight, 1);
    let goodbye = b"\x88\x85\0\0\0\0\x03\xe8bye";
    stream.write_all(goodbye).await.unwrap();
    assert_eq!(receive(&mut stream).await, *goodbye);
    ends(&mut stream).await;
    until("it is over", || cluster.gateway.status().in_flight == 0).await;
    cluster.gateway.drain(PATIENCE).await;
    let line = std::fs::read_to_string(log).unwrap();
    assert!(line.contains("\"status\":101") && line.contains("\"consumer\":\"acme\""), "{line}");
}

#[tokio::test]
async fn a_websocket_needs_a_credential_and_ends_with_it() {
    let (url, _heads) = echo().await;
    let (mut cluster, key) = with_key(&url, settings()).await;
    let (_, head) = open(&cluster, "/chat", "qk_nobody").await;
    assert!(head.starts_with("http/1.1 401 "), "{head}");
    let (mut stream, _) = open(&cluster, "/chat", &key.text()).await;
    assert_eq!(receive(&mut stream).await, *PLAIN);
    cluster.revoke_key(key.id()).await;
    assert_eq!(cluster.gateway.status().in_flight, 0, "nothing is left when the revocation is enforced");
    assert_eq!(receive(&mut stream).await, *b"\x88\x02\x03\xf0", "closed for a violation of policy");
    ends(&mut stream).await;
}

#[tokio::test]
async fn a_node_that_is_cut_off_asks_websockets_to_try_again_later() {
    let (url, _heads) = echo().await;
    let options = settings();
    let lease = Arc::clone(&options.lease);
    let (cluster, key) = with_key(&url, options).await;
    let (mut stream, _) = open(&cluster, "/chat", &key.text()).await;
    assert_eq!(receive(&mut stream).await, *PLAIN);
    crate::isolated::set_lease(&lease, 0);
    assert_eq!(receive(&mut stream).await, *b"\x88\x02\x03\xf5", "closed with 1013");
    ends(&mut stream).await;
}

#[tokio::test]
async fn a_draining_node_sends_a_close_frame_to_websockets() {
    let (url, _heads) = echo().await;
    let cluster = Cluster::start(&resources(&url)).await;
    let (mut stream, _) = open(&cluster, "/open/chat", "").await;
    assert_eq!(receive(&mut stream).await, *PLAIN);
    let gateway = cluster.gateway.clone();
    let draining = tokio::spawn(async move { gateway.drain(PATIENCE).await });
    assert_eq!(receive(&mut stream).await, *b"\x88\x02\x03\xe9", "the node is going away");
    ends(&mut stream).await;
    soon("the end of the node", draining).await.unwrap();
}

#[tokio::test]
async fn a_websocket_without_traffic_ends_after_the_idle_timeout() {
    let (url, _heads) = echo().await;
    let text = resources(&url).replace("{ targets", "{ idle_timeout: 1s, targets");
    let cluster = Cluster::start(&text).await;
    let (mut stream, _) = open(&cluster, "/open/chat", "").await;
    assert_eq!(receive(&mut stream).await, *PLAIN);
    // The traffic lasts 2.5 timeouts. Each pause stays below the timeout, even if a thread stalls for 500 ms.
    for _ in 0..50 {
        tokio::time::sleep(Duration::from_millis(50)).await;
        stream.write_all(MASKED).await.unwrap();
        assert_eq!(receive(&mut stream).await, *PLAIN);
    }
    assert_eq!(receive(&mut stream).await, *b"\x88\x02\x03\xe9");
    ends(&mut stream).await;
}

#[tokio::test]
async fn limit_messages_counts_each_message_as_a_request() {
    let (url, _heads) = echo().await;
    let text = format!(
        "defaults: {{ allowance_wait: 10s }}
upstreams: {{ u: {{ targets: ['{url}'] }} }}
limits:
  cluster: {{ quota: 4/day, per: route }}
  node: {{ quota: 4/day, per: route, scope: node }}
routes:
  a: {{ paths: [/cluster], upstream: u, authenticate: [none], limits: [cluster], limit_messages: true }}
  b: {{ paths: [/node], upstream: u, authenticate: [none], limits: [node], limit_messages: true }}
"
    );
    let options = settings();
    let cluster = Cluster::start_with(options.clone(), &text).await;
    let bank = Bank::default();
    bank.follow(&cluster.state);
    let _refresher = bank.serve(options.allowances);
    for path in ["/cluster", "/node"] {
        let (mut stream, head) = open(&cluster, path, "").await;
        assert!(head.starts_with("http/1.1 101 "), "{head}");
        assert_eq!(receive(&mut stream).await, *PLAIN);
        for _ in 0..3 {
            stream.write_all(MASKED).await.unwrap();
            assert_eq!(receive(&mut stream).await, *PLAIN);
        }
        stream.write_all(MASKED).await.unwrap();
        assert_eq!(receive(&mut stream).await, *b"\x88\x02\x03\xf0", "closed for a violation of policy");
        ends(&mut stream).await;
    }
}

/// A recorder that keeps only `quorate_limit_refusals_total`, by limit. All tests of the process share it.
struct Refusals;

impl Refusals {
    fn of(limit: &str) -> Arc<AtomicU64> {
        static COUNTS: Mutex<BTreeMap<String, Arc<AtomicU64>>> = Mutex::new(BTreeMap::new());
        Arc::clone(COUNTS.lock().unwrap().entry(limit.to_owned()).or_default())
    }
}

impl Recorder for Refusals {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        let limit = key.labels().find(|label| label.key() == "limit" && key.name() == "quorate_limit_refusals_total");
        limit.map_or_else(Counter::noop, |limit| Counter::from_arc(Self::of(limit.value())))
    }
    fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::noop()
    }
    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}

/// Starts a gateway and opens a WebSocket at `/a`. `limits` and `routes` are lines of a resource file.
async fn open_limited(limits: &str, routes: &str) -> (Cluster, Refresher, TcpStream) {
    let (url, _) = echo().await;
    let text = format!(
        "defaults: {{ allowance_wait: 10s }}\nupstreams: {{ u: {{ targets: ['{url}'] }} }}\n\
         limits:\n{limits}\nroutes:\n{routes}\n"
    );
    let options = settings();
    let cluster = Cluster::start_with(options.clone(), &text).await;
    let bank = Bank::default();
    bank.follow(&cluster.state);
    let refresher = bank.serve(options.allowances);
    let (mut stream, head) = open(&cluster, "/a", "").await;
    assert!(head.starts_with("http/1.1 101 "), "{head}");
    assert_eq!(receive(&mut stream).await, *PLAIN);
    (cluster, refresher, stream)
}

#[tokio::test]
async fn a_rejected_message_is_counted_against_the_limit_that_rejected_it() {
    assert!(metrics::set_global_recorder(Refusals).is_ok());
    let limits = "  many-messages: { quota: 100/day, per: route }
  one-message: { quota: 1/day, per: route }";
    let routes = "  a: { paths: [/a], upstream: u, authenticate: [none], limit_messages: true, \
                  limits: [many-messages, one-message] }";
    let (_cluster, _refresher, mut stream) = open_limited(limits, routes).await;
    stream.write_all(MASKED).await.unwrap();
    assert_eq!(receive(&mut stream).await, *b"\x88\x02\x03\xf0");
    assert_eq!(["many-messages", "one-message"].map(|limit| Refusals::of(limit).load(Ordering::SeqCst)), [0, 1]);
}

#[tokio::test]
async fn a_rejected_message_spends_no_tokens_of_a_node_limit() {
    for scope in ["cluster", "node"] {
        let limits = format!(
            "  here: {{ quota: 4/day, per: ip, scope: node }}\n  two: {{ quota: 2/day, per: route, scope: {scope} }}"
        );
        let routes =
            "  a: { paths: [/a], upstream: u, authenticate: [none], limits: [here, two], limit_messages: true }
  b: { paths: [/b], upstream: u, authenticate: [none], limits: [here] }";
        let (cluster, _refresher, mut stream) = open_limited(&limits, routes).await;
        stream.write_all(MASKED).await.unwrap();
        assert_eq!(receive(&mut stream).await, *PLAIN);
        stream.write_all(MASKED).await.unwrap();
        assert_eq!(receive(&mut stream).await, *b"\x88\x02\x03\xf0");
        // The handshake and the admitted message have spent two of the four tokens.
        for status in [101, 101, 429] {
            let (_, head) = open(&cluster, "/b", "").await;
            assert!(head.starts_with(&format!("http/1.1 {status} ")), "{scope}: {head}");
        }
    }
}

#[tokio::test]
async fn a_limit_switched_to_shadow_mode_counts_messages_and_closes_no_websocket() {
    let routes = "  a: { paths: [/a], upstream: u, authenticate: [none], limits: [one], limit_messages: true }";
    let (mut cluster, _refresher, mut stream) =
        open_limited("  one: { quota: 2/day, per: route, scope: node }", routes).await;
    cluster.apply("limits: { one: { quota: 2/day, per: route, scope: node, mode: shadow } }").await;
    for _ in 0..2 {
        stream.write_all(MASKED).await.unwrap();
        assert_eq!(receive(&mut stream).await, *PLAIN);
    }
    cluster.apply("limits: { one: { quota: 2/day, per: route, scope: node } }").await;
    let (_, head) = open(&cluster, "/a", "").await;
    assert!(head.starts_with("http/1.1 429 "), "{head}");
}

#[tokio::test]
async fn messages_that_arrive_together_are_delivered_as_far_as_they_fit() {
    let upstream = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let cluster = Cluster::start(&format!(
        "upstreams: {{ u: {{ targets: ['http://{}'] }} }}
limits: {{ three: {{ rate: 1/hour, burst: 3, per: route, scope: node }} }}
routes: {{ a: {{ paths: [/a], upstream: u, authenticate: [none], limits: [three], limit_messages: true }} }}",
        upstream.local_addr().unwrap()
    ))
    .await;
    let agree = async {
        let (mut stream, _) = upstream.accept().await.unwrap();
        let head = read_head(&mut stream).await;
        let mut fields = head.lines().filter_map(|line| line.split_once(": "));
        let accept = accept(fields.find(|(name, _)| name.eq_ignore_ascii_case("sec-websocket-key")).unwrap().1);
        let agreed = format!(
            "HTTP/1.1 101 OK\r\nconnection: upgrade\r\nupgrade: websocket\r\nsec-websocket-accept: {accept}\r\n\r\n"
        );
        stream.write_all(agreed.as_bytes()).await.unwrap();
        stream
    };
    let ((mut client, _), mut upstream) = tokio::join!(open(&cluster, "/a", ""), agree);
    client.write_all(&MASKED.repeat(5)).await.unwrap();
    assert_eq!(receive(&mut client).await, *b"\x88\x02\x03\xf0");
    let mut delivered = Vec::new();
    soon("the end", upstream.read_to_end(&mut delivered)).await.unwrap();
    assert_eq!(delivered, MASKED.repeat(2));
}

#[tokio::test]
async fn an_upstream_can_decline_the_upgrade() {
    let upstream = Upstream::echo().await;
    let cluster = Cluster::start(&resources(&upstream.url())).await;
    let (_, head) = open(&cluster, "/open/chat", "").await;
    assert!(head.starts_with("http/1.1 200 ") && !head.contains("upgrade"), "{head}");
}

/// Opens a WebSocket over an HTTP/2 stream (RFC 8441).
async fn open_stream(client: &mut Client, path: &str, key: &str) -> Result<TokioIo<Upgraded>, Reply> {
    let request = Request::connect(format!("http://api.test{path}"))
        .header("x-api-key", key)
        .header("sec-websocket-version", "13")
        .extension(Protocol::from_static("websocket"));
    let response = client.send(request.body(full("")).unwrap()).await.unwrap();
    if response.status() == 200 {
        assert!(!response.headers().contains_key("sec-websocket-accept"));
        return Ok(TokioIo::new(hyper::upgrade::on(response).await.unwrap()));
    }
    let (parts, body) = response.into_parts();
    Err(Reply { status: parts.status, headers: parts.headers, body: body.collect().await.unwrap().to_bytes() })
}

#[tokio::test]
async fn websockets_share_a_connection_of_http_2_with_requests() {
    let (url, mut heads) = echo().await;
    let (mut cluster, key) = with_key(&url, settings()).await;
    let mut client = Client::http2(TcpStream::connect(cluster.address()).await.unwrap()).await;
    // The gateway's HTTP/2 settings arrive with the first response.
    assert_eq!(client.get("/nowhere", "").await.status, 401);
    assert_eq!(open_stream(&mut client, "/chat", "qk_nobody").await.err().unwrap().problem(), "401 unauthenticated");
    let mut streams = Vec::new();
    for path in ["/chat/1", "/chat/2"] {
        streams.push(open_stream(&mut client, path, &key.text()).await.unwrap());
        let sent = heads.recv().await.unwrap().to_lowercase();
        assert!(
            sent.starts_with(&format!("get {path} http/1.1\r\n")) && sent.contains("upgrade: websocket\r\n"),
            "{sent}"
        );
    }
    for stream in &mut streams {
        let mut message = [0; PLAIN.len()];
        for _ in 0..10 {
            soon("a message", stream.read_exact(&mut message)).await.unwrap();
            assert_eq!(message, *PLAIN);
            stream.write_all(MASKED).await.unwrap();
        }
    }
    assert_eq!(cluster.gateway.status().in_flight, 2);
    assert_eq!(client.get("/nowhere", "").await.status, 401, "requests go on beside them");
    cluster.revoke_key(key.id()).await;
    assert_eq!(cluster.gateway.status().in_flight, 0, "nothing is left when the revocation is enforced");
    for mut stream in streams {
        let mut rest = Vec::new();
        let _ = soon("the end", stream.read_to_end(&mut rest)).await;
        assert!(rest.ends_with(b"\x88\x02\x03\xf0"), "{rest:?}");
    }
}

#[tokio::test]
async fn a_websocket_over_http_2_carries_more_than_its_windows() {
    const BYTES: usize = 6 * 1024 * 1024;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let cluster = Cluster::start(&resources(&format!("http://{}", listener.local_addr().unwrap()))).await;
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        let head = read_head(&mut stream).await;
        let accept = accept(head.lines().find_map(|line| line.strip_prefix("sec-websocket-key: ")).unwrap());
        let agreed = format!("HTTP/1.1 101 Yes\r\nupgrade: websocket\r\nsec-websocket-accept: {accept}\r\n\r\n");
        stream.write_all(agreed.as_bytes()).await.unwrap();
        let (reader, mut writer) = stream.split();
        tokio::io::copy(&mut reader.take(BYTES as u64), &mut writer).await.unwrap();
    });
    let mut client = Client::http2(TcpStream::connect(cluster.address()).await.unwrap()).await;
    assert_eq!(client.get("/nowhere", "").await.status, 401);
    let (mut reader, mut writer) = tokio::io::split(open_stream(&mut client, "/open/chat", "").await.unwrap());
    let mut sent = [&[0x82, 127][..], &(BYTES as u64 - 10).to_be_bytes()].concat();
    sent.extend((10..BYTES).map(|place| (place % 251) as u8));
    let mut echoed = Vec::new();
    let both = futures::future::try_join(writer.write_all(&sent), reader.read_to_end(&mut echoed));
    soon("the echo", both).await.unwrap();
    assert!(echoed == sent, "{} bytes", echoed.len());
}

#[tokio::test]
async fn a_draining_node_sends_a_close_frame_to_websockets_over_http_2() {
    let (url, _heads) = echo().await;
    let cluster = Cluster::start(&resources(&url)).await;
    let mut client = Client::http2(TcpStream::connect(cluster.address()).await.unwrap()).await;
    assert_eq!(client.get("/nowhere", "").await.status, 401);
    let mut stream = open_stream(&mut client, "/open/chat", "").await.unwrap();
    let mut message = [0; PLAIN.len()];
    soon("a message", stream.read_exact(&mut message)).await.unwrap();
    let gateway = cluster.gateway.clone();
    let draining = tokio::spawn(async move { gateway.drain(PATIENCE).await });
    let mut goodbye = Vec::new();
    let _ = soon("the end", stream.read_to_end(&mut goodbye)).await;
    assert_eq!(goodbye, b"\x88\x02\x03\xe9", "the node is going away");
    soon("the end of the node", draining).await.unwrap();
}
