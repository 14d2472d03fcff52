//! Connections whose first bytes have arrived when they are accepted. The gateway serves them without registering their
//! socket, until it has to wait for it.

use crate::harness::*;
use http::Response;
use socket2::SockRef;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpSocket, TcpStream},
};

const LAST_REQUEST: &str = "GET /open/x HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n";

/// Connects, and sends `first` with the last segment of the TCP handshake.
async fn open_with(cluster: &Cluster, first: &str) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    #[cfg(target_os = "linux")]
    SockRef::from(&socket).set_tcp_quickack(false).unwrap();
    let mut stream = socket.connect(cluster.address()).await.unwrap();
    stream.write_all(first.as_bytes()).await.unwrap();
    stream
}

/// Reads until the gateway closes the connection. Fails if it resets it instead.
async fn read_to_close(mut stream: TcpStream) -> String {
    let mut text = String::new();
    soon("the end", stream.read_to_string(&mut text)).await.unwrap();
    text
}

#[tokio::test]
async fn the_last_response_is_followed_by_an_orderly_close() {
    let upstream = Upstream::echo().await;
    let cluster = Cluster::start(&resources(&upstream.url())).await;
    let first = "GET /open/x HTTP/1.1\r\nhost: a\r\n\r\n";
    let post = "POST /open/x HTTP/1.1\r\nhost: a\r\nconnection: close\r\ncontent-length: 20000\r\n\r\n";
    for (sent, statuses, end) in [
        (LAST_REQUEST.to_owned(), vec!["200"], "}"),
        ("GET /open/x HTTP/1.0\r\n\r\n".to_owned(), vec!["200"], "}"),
        (LAST_REQUEST.replace("GET", "HEAD"), vec!["200"], "\r\n\r\n"),
        (LAST_REQUEST.replace("/open", ""), vec!["401"], "}"),
        (format!("{first}{LAST_REQUEST}{first}"), vec!["200", "200"], "}"),
        (format!("{post}{}", "x".repeat(20_000)), vec!["200"], "}"),
        (format!("GET  /\r\n\r\n{}", "x".repeat(20_000)), vec!["400"], "}"),
    ] {
        let text = read_to_close(open_with(&cluster, &sent).await).await;
        let got: Vec<&str> = text.split("HTTP/1.").skip(1).map(|response| &response[2..5]).collect();
        assert!(got == statuses && text.trim_end_matches('\n').ends_with(end.trim_end_matches('\n')), "{text}");
    }
}

#[tokio::test]
async fn the_first_bytes_may_be_too_few_to_tell_the_protocol() {
    let upstream = Upstream::echo().await;
    let cluster = Cluster::start(&resources(&upstream.url())).await;
    let request = LAST_REQUEST.replace("GET", "PROPFIND");
    for split in [2, 3, 30] {
        let mut stream = open_with(&cluster, &request[..split]).await;
        // Gives the gateway time to read the first part.
        ask(cluster.address(), get("/open/x", "")).await;
        stream.write_all(&request.as_bytes()[split..]).await.unwrap();
        assert!(read_to_close(stream).await.contains(r#""method":"PROPFIND""#));
    }
}

#[tokio::test]
async fn a_disconnect_cancels_the_only_request() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let text = resources(&format!("http://{}", listener.local_addr().unwrap()));
    let cluster = Cluster::start(&text.replace("{ targets", "{ response_timeout: 5m, targets")).await;
    let client = open_with(&cluster, LAST_REQUEST).await;
    let (mut upstream, _) = soon("a connection", listener.accept()).await.unwrap();
    soon("the request", upstream.read_u8()).await.unwrap();
    drop(client);
    read_to_close(upstream).await;
}

#[tokio::test]
async fn a_response_that_fills_the_send_buffer_arrives_whole() {
    const BYTES: usize = 8 * 1024 * 1024;
    let upstream = Upstream::start(|_| async { Response::new(full(vec![b'x'; BYTES])) }).await;
    let cluster = Cluster::start(&resources(&upstream.url())).await;
    let text = read_to_close(open_with(&cluster, LAST_REQUEST).await).await;
    assert_eq!(text.split_once("\r\n\r\n").unwrap().1.len(), BYTES);
}
