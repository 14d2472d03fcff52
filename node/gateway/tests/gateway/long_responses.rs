//! Long response bodies with a length. Without TLS they pass from socket to socket, and must behave like copied ones.

use crate::{
    harness::*,
    tls::{Authority, BOTH, connect, with_tls},
};
use gateway::{AccessLogTarget, GatewayOptions};
use http::{Request, Response};
use std::sync::atomic::Ordering;
use tempfile::NamedTempFile;
use tokio::{
    io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpSocket, TcpStream},
};

const MIB: usize = 1024 * 1024;
const REQUEST: &[u8] = b"GET /open/x HTTP/1.1\r\nhost: a\r\n\r\n";

/// Bytes that differ for each length, and that show a piece in the wrong place.
fn content(bytes: usize) -> Vec<u8> {
    let period: Vec<u8> = (0..1021).map(|place| ((place * place + bytes) % 251) as u8).collect();
    let mut content = period.repeat(bytes / period.len() + 1);
    content.truncate(bytes);
    content
}

/// An upstream that responds to `/open/N` with `content(N)`.
async fn sized_upstream() -> Upstream {
    Upstream::start(|request: Request<_>| async move {
        Response::new(full(content(request.uri().path().rsplit('/').next().unwrap().parse().unwrap())))
    })
    .await
}

/// A gateway with one worker, so that all responses share its pipe.
struct Logged {
    cluster: Cluster,
    log: NamedTempFile,
}

impl Logged {
    async fn start(resources: &str) -> Self {
        let log = NamedTempFile::new().unwrap();
        let with = GatewayOptions { workers: 1, access_log: AccessLogTarget::File(log.path().into()), ..settings() };
        Self { cluster: Cluster::start_with(with, resources).await, log }
    }

    /// Starts it before an upstream that the test plays itself. `options` are fields of the upstream.
    async fn before_listener(options: &str) -> (Self, TcpListener) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let text = resources(&format!("http://{}", listener.local_addr().unwrap()));
        (Self::start(&text.replace("{ targets", &format!("{{ {options} targets"))).await, listener)
    }

    async fn send(&self, request: &[u8]) -> BufReader<TcpStream> {
        let mut client = TcpStream::connect(self.cluster.address()).await.unwrap();
        client.write_all(request).await.unwrap();
        BufReader::new(client)
    }

    /// Waits for a line of the access log.
    async fn line(&self, number: usize) -> serde_json::Value {
        let read = || std::fs::read_to_string(self.log.path()).unwrap();
        until("the access log", || read().matches('\n').count() > number).await;
        serde_json::from_str(read().lines().nth(number).unwrap()).unwrap()
    }
}

async fn read_head(stream: &mut BufReader<impl AsyncRead + Unpin>) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        assert_ne!(soon("a head", stream.read_line(&mut head)).await.unwrap(), 0, "closed after {head:?}");
    }
    head
}

/// Reads a response, and checks that its body is `content(bytes)`.
async fn expect_content(stream: &mut BufReader<impl AsyncRead + Unpin>, bytes: usize) {
    let head = read_head(stream).await;
    assert!(head.starts_with("HTTP/1.1 200 OK\r\n"), "{head}");
    let mut body = vec![0; bytes];
    soon("a body", stream.read_exact(&mut body)).await.unwrap();
    assert!(body == content(bytes), "the body of {bytes} bytes differs");
}

/// Accepts a request, and sends a head that announces `length` bytes.
async fn begin_response(listener: &TcpListener, length: usize) -> TcpStream {
    let mut stream = BufReader::new(soon("a connection", listener.accept()).await.unwrap().0);
    read_head(&mut stream).await;
    stream.write_all(format!("HTTP/1.1 200 OK\r\ncontent-length: {length}\r\n\r\n").as_bytes()).await.unwrap();
    stream.into_inner()
}

/// Sends a body until the gateway closes the connection.
async fn send_until_closed(mut stream: TcpStream) {
    let piece = vec![b'x'; MIB];
    while stream.write_all(&piece).await.is_ok() {}
}

#[tokio::test]
async fn pipelined_responses_arrive_whole_and_are_counted() {
    let upstream = sized_upstream().await;
    let gateway = Logged::start(&resources(&upstream.url())).await;
    let sizes = [3 * MIB + 1, 5, 16_000, 32_700, 32_768, 65_536, 81_920, 3_000, MIB, 18_000];
    let requests = sizes.map(|bytes| format!("GET /open/{bytes} HTTP/1.1\r\nhost: a\r\n\r\n")).concat();
    let mut client = gateway.send(requests.as_bytes()).await;
    for bytes in sizes {
        expect_content(&mut client, bytes).await;
    }
    for (number, bytes) in sizes.into_iter().enumerate() {
        assert_eq!(gateway.line(number).await["bytes_out"], bytes);
    }
    assert_eq!(upstream.accepted.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn clients_that_pause_get_their_own_bytes() {
    let upstream = sized_upstream().await;
    let gateway = Logged::start(&resources(&upstream.url())).await;
    let mut paused = Vec::new();
    // More than a send buffer holds.
    for (bytes, connection) in [(6 * MIB, "close"), (6 * MIB + 1, "keep-alive")] {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(32 * 1024).unwrap();
        let mut client = BufReader::new(socket.connect(gateway.cluster.address()).await.unwrap());
        let request = format!("GET /open/{bytes} HTTP/1.1\r\nhost: a\r\nconnection: {connection}\r\n\r\n");
        client.write_all(request.as_bytes()).await.unwrap();
        soon("a response", client.fill_buf()).await.unwrap();
        paused.push((client, bytes));
    }
    let mut prompt = gateway.send(format!("GET /open/{} HTTP/1.1\r\nhost: a\r\n\r\n", 7 * MIB).as_bytes()).await;
    expect_content(&mut prompt, 7 * MIB).await;
    futures::future::join_all(paused.iter_mut().map(|(client, bytes)| expect_content(client, *bytes))).await;
}

#[tokio::test]
async fn a_tls_client_gets_the_body_encrypted() {
    let (authority, upstream) = (Authority::new(), sized_upstream().await);
    let with = with_tls(vec![authority.certificate(&["api.test"])]);
    let cluster = Cluster::start_with(with, &resources(&upstream.url())).await;
    for bytes in [5, MIB] {
        let mut client = BufReader::new(connect(&cluster, &authority.client(&[], BOTH), "api.test").await.unwrap());
        let request = format!("GET /open/{bytes} HTTP/1.1\r\nhost: api.test\r\nconnection: close\r\n\r\n");
        client.write_all(request.as_bytes()).await.unwrap();
        expect_content(&mut client, bytes).await;
        // Without `close_notify`, this would be an error.
        assert_eq!(soon("the end", client.read(&mut [0])).await.unwrap(), 0);
    }
}

#[tokio::test]
async fn a_body_that_breaks_off_or_stalls_closes_the_connection() {
    for (closes, options, reason) in
        [(true, "", "answer-broke-off"), (false, "idle_timeout: 1s,", "answer-stood-still")]
    {
        let (gateway, listener) = Logged::before_listener(options).await;
        let mut client = gateway.send(REQUEST).await;
        let mut upstream = begin_response(&listener, 2 * MIB).await;
        let sent = content(MIB);
        tokio::join!(async { upstream.write_all(&sent).await.unwrap() }, expect_content(&mut client, MIB));
        if closes {
            upstream.shutdown().await.unwrap();
        }
        assert_eq!(soon("the end", client.read(&mut [0])).await.unwrap(), 0);
        let line = gateway.line(0).await;
        assert!(line["reason"] == reason && line["bytes_out"] == MIB, "{line}");
    }
}

#[tokio::test]
async fn a_body_that_keeps_arriving_outlasts_the_idle_timeout() {
    const PIECE_BYTES: usize = 20_000;
    let (gateway, listener) = Logged::before_listener("idle_timeout: 1s,").await;
    let mut client = gateway.send(REQUEST).await;
    let mut upstream = begin_response(&listener, 15 * PIECE_BYTES).await;
    let sending = async {
        for piece in content(15 * PIECE_BYTES).chunks(PIECE_BYTES) {
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
            upstream.write_all(piece).await.unwrap();
        }
    };
    tokio::join!(sending, expect_content(&mut client, 15 * PIECE_BYTES));
}

#[tokio::test]
async fn bytes_after_a_long_body_reach_no_client() {
    const BYTES: usize = 40_000;
    let (gateway, listener) = Logged::before_listener("").await;
    let mut client = gateway.send(&REQUEST.repeat(2)).await;
    let mut first = begin_response(&listener, BYTES).await;
    first
        .write_all(&[&content(BYTES), &b"HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nstray"[..]].concat())
        .await
        .unwrap();
    expect_content(&mut client, BYTES).await;
    begin_response(&listener, 5).await.write_all(&content(5)).await.unwrap();
    expect_content(&mut client, 5).await;
}

#[tokio::test]
async fn a_client_that_leaves_ends_the_download() {
    let (gateway, listener) = Logged::before_listener("").await;
    let mut client = gateway.send(REQUEST).await;
    let sending = tokio::spawn(send_until_closed(begin_response(&listener, 1 << 50).await));
    soon("a part", client.read_exact(&mut vec![0; MIB])).await.unwrap();
    drop(client);
    soon("the end", sending).await.unwrap();
    until("the end of the request", || gateway.cluster.gateway.status().in_flight == 0).await;
}

#[tokio::test]
async fn a_revocation_ends_the_download() {
    let (mut gateway, listener) = Logged::before_listener("").await;
    let key = gateway.cluster.create_key("acme", None, &[]).await;
    let request = format!("GET /x HTTP/1.1\r\nhost: a\r\nx-api-key: {}\r\n\r\n", key.text().as_str());
    let mut client = gateway.send(request.as_bytes()).await;
    let mut upstream = begin_response(&listener, 2 * MIB).await;
    let sent = content(MIB);
    tokio::join!(async { upstream.write_all(&sent).await.unwrap() }, expect_content(&mut client, MIB));
    gateway.cluster.revoke_key(key.id()).await;
    tokio::spawn(send_until_closed(upstream));
    assert_eq!(soon("the end", client.read(&mut [0])).await.unwrap(), 0);
    assert_eq!(gateway.line(0).await["reason"], "credential-ended");
}
