//! Requests that are rejected while their body is still being sent. The client receives the rejection and learns
//! whether the connection stays open. Other requests on the same connection are not affected.

use crate::harness::*;
use bytes::Bytes;
use http::Request;
use std::time::Duration;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

async fn cluster() -> Cluster {
    Cluster::start(&resources(&Upstream::echo().await.url())).await
}

/// Reads the head of the next response, in lower case. The result may include a short body.
async fn head(stream: &mut TcpStream) -> String {
    let mut text = Vec::new();
    while !text.windows(4).any(|window| window == b"\r\n\r\n") {
        assert_ne!(soon("an answer", stream.read_buf(&mut text)).await.unwrap(), 0, "closed without an answer");
    }
    String::from_utf8(text).unwrap().to_ascii_lowercase()
}

#[tokio::test]
async fn a_short_unread_body_keeps_the_connection_open() {
    let cluster = cluster().await;
    let mut client = Client::connect(cluster.address()).await;
    for length in [1, 1000, 60_000] {
        let post = Request::post("/x").body(full(vec![b'x'; length])).unwrap();
        let refused = client.ask(post).await;
        assert_eq!(refused.problem(), "401 unauthenticated");
        assert!(!refused.headers.contains_key("connection"), "{length}: {refused:?}");
        assert_eq!(client.get("/open/x", "").await.status, 200);
    }
}

#[tokio::test]
async fn a_body_that_never_arrives_is_not_waited_for() {
    let cluster = cluster().await;
    for length in [
        "content-length: 2",
        "content-length: 100000",
        "transfer-encoding: chunked",
        "expect: 100-continue\r\ncontent-length: 2",
    ] {
        let mut stream = TcpStream::connect(cluster.address()).await.unwrap();
        stream.write_all(format!("POST /x HTTP/1.1\r\nhost: a\r\n{length}\r\n\r\n").as_bytes()).await.unwrap();
        let head = head(&mut stream).await;
        assert!(head.starts_with("http/1.1 401") && head.contains("connection: close\r\n"), "{length}: {head}");
    }
}

#[tokio::test]
async fn a_client_that_sends_all_before_it_reads_gets_the_refusal() {
    let cluster = cluster().await;
    for length in [200_000, 2_000_000] {
        let mut stream = TcpStream::connect(cluster.address()).await.unwrap();
        let head_of_request = format!("POST /x HTTP/1.1\r\nhost: a\r\ncontent-length: {length}\r\n\r\n");
        stream.write_all(head_of_request.as_bytes()).await.unwrap();
        for _ in 0..20 {
            stream.write_all(&vec![b'x'; length / 20]).await.unwrap();
            // By now the gateway has responded and closed its side of the connection.
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let head = head(&mut stream).await;
        assert!(head.starts_with("http/1.1 401"), "{length}: {head}");
    }
}

#[tokio::test]
async fn discarding_a_rejected_body_is_bounded() {
    let cluster = cluster().await;
    let mut stream = TcpStream::connect(cluster.address()).await.unwrap();
    stream.write_all(b"POST /x HTTP/1.1\r\nhost: a\r\ncontent-length: 60000000\r\n\r\n").await.unwrap();
    let sent = soon("the end of the connection", async {
        let piece = vec![b'x'; 64 * 1024];
        let mut sent = 0;
        while stream.write_all(&piece).await.is_ok() {
            sent += piece.len();
        }
        sent
    })
    .await;
    assert!(sent < 40_000_000, "{sent} bytes were taken of a refused body");
}

#[tokio::test]
async fn rejected_uploads_keep_an_http2_connection_open() {
    let cluster = cluster().await;
    let mut client = Client::http2(TcpStream::connect(cluster.address()).await.unwrap()).await;
    // In total, far more than the connection's flow-control window.
    for _ in 0..20 {
        let post = Request::post("/x").body(full(Bytes::from(vec![b'x'; 300_000]))).unwrap();
        assert_eq!(client.ask(post).await.problem(), "401 unauthenticated");
        assert_eq!(client.get("/open/x", "").await.status, 200);
    }
}

#[tokio::test]
async fn an_error_that_overtakes_its_upload_announces_the_end_of_the_connection() {
    let forbid = async |_| http::Response::builder().status(403).body(full("")).unwrap();
    let (http1, http2) = (Upstream::start(forbid).await, crate::http2_upstreams::Http2Upstream::start(forbid).await);
    for text in [http2.resources(), resources(&http1.url())] {
        let cluster = Cluster::start(&text).await;
        for (sent, closes) in [(70_000, true), (10, false)] {
            let length = if closes { 100_000 } else { sent };
            let request = format!("POST /open/x HTTP/1.1\r\nhost: a\r\ncontent-length: {length}\r\n\r\n");
            let mut stream = TcpStream::connect(cluster.address()).await.unwrap();
            stream.write_all((request + &"x".repeat(sent)).as_bytes()).await.unwrap();
            let head = head(&mut stream).await;
            assert!(head.starts_with("http/1.1 403") && head.contains("connection: close") == closes, "{head}");
        }
    }
}
