//! HTTP/1 connections at the byte level, as clients see them: `100 Continue`, keep-alive, and what happens to a request
//! whose client disconnects.

use crate::harness::*;
use http::{Request, Response};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    sync::mpsc,
};
use tokio_stream::wrappers::ReceiverStream;

/// Reads until the received text ends with `end`.
async fn read_until(stream: &mut TcpStream, end: &str) -> String {
    let mut text = Vec::new();
    while !text.ends_with(end.as_bytes()) {
        let read = soon(end, stream.read_buf(&mut text)).await.unwrap();
        assert_ne!(read, 0, "the connection ended after {:?}", String::from_utf8_lossy(&text));
    }
    String::from_utf8(text).unwrap()
}

#[tokio::test]
async fn expect_100_continue_gets_an_interim_response() {
    let upstream = Upstream::echo().await;
    let cluster = Cluster::start(&resources(&upstream.url())).await;
    let mut stream = TcpStream::connect(cluster.address()).await.unwrap();
    for (length, body) in [("content-length: 5", "hello"), ("transfer-encoding: chunked", "5\r\nhello\r\n0\r\n\r\n")] {
        let head = format!("POST /open/x HTTP/1.1\r\nhost: a\r\nexpect: 100-continue\r\n{length}\r\n\r\n");
        stream.write_all(head.as_bytes()).await.unwrap();
        assert_eq!(read_until(&mut stream, "\r\n\r\n").await, "HTTP/1.1 100 Continue\r\n\r\n");
        stream.write_all(body.as_bytes()).await.unwrap();
        let answer = read_until(&mut stream, "}").await;
        assert!(answer.starts_with("HTTP/1.1 200 OK\r\n") && answer.contains("\"body_length\":5"), "{answer}");
    }
    // HTTP/1.0 has no interim responses.
    let old = "POST /open/x HTTP/1.0\r\nhost: a\r\nexpect: 100-continue\r\ncontent-length: 5\r\n\r\nhello";
    let answer = raw(cluster.address(), old.as_bytes()).await;
    assert!(answer.starts_with("HTTP/1.0 200 OK\r\n") && answer.contains("\"body_length\":5"), "{answer}");
}

#[tokio::test]
async fn keep_alive_follows_the_http_version() {
    let upstream = Upstream::echo().await;
    let cluster = Cluster::start(&resources(&upstream.url())).await;
    let answers = async |first: &str| {
        let last = "GET /open/last HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n";
        let text = raw(cluster.address(), format!("{first}\r\n\r\n{last}").as_bytes()).await;
        let connection = text.split("\r\n\r\n").next().unwrap().lines().find(|line| line.starts_with("connection"));
        (text.matches(" 200 OK\r\n").count(), connection.map(str::to_owned))
    };
    let told = |text: &str| Some(format!("connection: {text}"));
    assert_eq!(answers("GET /open/x HTTP/1.1\r\nhost: a").await, (2, None));
    assert_eq!(answers("GET /open/x HTTP/1.1\r\nhost: a\r\nconnection: close").await, (1, told("close")));
    assert_eq!(answers("GET /open/x HTTP/1.0\r\nhost: a").await, (1, None));
    assert_eq!(answers("GET /open/x HTTP/1.0\r\nhost: a\r\nconnection: keep-alive").await, (2, told("keep-alive")));
}

#[tokio::test]
async fn requests_may_come_in_any_pieces() {
    let upstream = Upstream::echo().await;
    let cluster = Cluster::start(&resources(&upstream.url())).await;
    let requests = "\r\nPOST /open/1 HTTP/1.1\r\nhost: a\r\ncontent-length: 3\r\n\r\nabc\
                    PUT /open/2 HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n2;x\r\nab\r\n1\r\nc\r\n0\r\nt: u\r\n\r\n\
                    POST /open/3 HTTP/1.1\r\nhost: a\r\nconnection: close\r\ncontent-length: 3\r\n\r\nabc";
    for length in [1, 7, 64, requests.len()] {
        let mut stream = TcpStream::connect(cluster.address()).await.unwrap();
        stream.set_nodelay(true).unwrap();
        for piece in requests.as_bytes().chunks(length) {
            stream.write_all(piece).await.unwrap();
            tokio::task::yield_now().await;
        }
        let mut text = String::new();
        soon("the answers", stream.read_to_string(&mut text)).await.unwrap();
        assert_eq!(text.matches("\"body_length\":3").count(), 3, "in pieces of {length}: {text}");
    }
}

#[tokio::test]
async fn a_client_disconnect_cancels_its_request() {
    /// Counts the requests that were cancelled at the upstream.
    struct Left(Arc<AtomicUsize>);
    impl Drop for Left {
        fn drop(&mut self) {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }
    let (arrived, left) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    let (arrivals, counter) = (Arc::clone(&arrived), Arc::clone(&left));
    let upstream = Upstream::start(move |request| {
        let left = Left(Arc::clone(&counter));
        arrivals.fetch_add(1, Ordering::SeqCst);
        async move {
            let _body = request.into_body().collect().await;
            std::future::pending::<()>().await;
            drop(left);
            Response::new(full(""))
        }
    })
    .await;
    let cluster = Cluster::start(&resources(&upstream.url())).await;
    let gateway = cluster.gateway.clone();
    for (count, request) in
        ["GET /open/x HTTP/1.1\r\nhost: a\r\n\r\n", "POST /open/x HTTP/1.1\r\nhost: a\r\ncontent-length: 1\r\n\r\na"]
            .into_iter()
            .enumerate()
    {
        let mut stream = TcpStream::connect(cluster.address()).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        until("the request at the upstream", || arrived.load(Ordering::SeqCst) > count).await;
        assert_eq!(gateway.status().in_flight, 1);
        // A half-close is enough to cancel the request: a client that waits for a response keeps its side open.
        stream.shutdown().await.unwrap();
        until("its end", || gateway.status().in_flight == 0).await;
        until("its end at the upstream", || left.load(Ordering::SeqCst) > count).await;
        let mut text = String::new();
        let _ = soon("the end of the connection", stream.read_to_string(&mut text)).await;
        assert_eq!(text, "");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upload_can_outlive_its_response() {
    let (tell, mut told) = mpsc::channel(1);
    let upstream = Upstream::start(move |request: Request<Incoming>| {
        let tell = tell.clone();
        async move {
            tokio::spawn(async move {
                let body = request.into_body().collect().await.map(|body| body.to_bytes().len());
                let _ = tell.send(body.ok()).await;
            });
            Response::new(full("early"))
        }
    })
    .await;
    let cluster = Cluster::start(&resources(&upstream.url())).await;
    let mut client = Client::connect(cluster.address()).await;
    for _ in 0..2 {
        let (sender, parts) = mpsc::channel(1);
        let body = BodyExt::boxed(StreamBody::new(ReceiverStream::new(parts)));
        sender.send(Ok(Frame::data("a".into()))).await.unwrap();
        let answer = client.send(Request::post("/open/x").body(body).unwrap()).await.unwrap();
        assert_eq!(soon("the answer", answer.into_body().collect()).await.unwrap().to_bytes(), "early");
        tokio::time::sleep(Duration::from_millis(10)).await;
        sender.send(Ok(Frame::data("bc".into()))).await.unwrap();
        drop(sender);
        assert_eq!(soon("the upload", told.recv()).await.unwrap(), Some(3));
    }
}

#[tokio::test]
async fn the_header_timeout_spares_an_upload_that_outlives_its_response() {
    const BYTES: usize = 40;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut with = settings();
    with.caps.header_read_timeout = Duration::from_millis(500);
    let cluster = Cluster::start_with(with, &resources(&format!("http://{}", listener.local_addr().unwrap()))).await;
    let mut client = TcpStream::connect(cluster.address()).await.unwrap();
    let head = format!("POST /open/x HTTP/1.1\r\nhost: a\r\ncontent-length: {BYTES}\r\n\r\n");
    client.write_all(head.as_bytes()).await.unwrap();
    let (mut upstream, _) = soon("a connection", listener.accept()).await.unwrap();
    read_until(&mut upstream, "\r\n\r\n").await;
    upstream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nearly").await.unwrap();
    read_until(&mut client, "early").await;
    // The upload takes four times the header read timeout.
    for _ in 0..BYTES {
        client.write_all(b"a").await.unwrap();
        assert_eq!(soon("the next byte", upstream.read_u8()).await.unwrap(), b'a');
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test]
async fn a_response_head_has_a_date_and_no_extra_headers() {
    let upstream = Upstream::start(|_| async {
        let answer =
            Response::builder().status(404).header("x-a", "1").header("set-cookie", "a").header("set-cookie", "b");
        answer.body(full("gone")).unwrap()
    })
    .await;
    let cluster = Cluster::start(&resources(&upstream.url())).await;
    let text = raw(cluster.address(), b"GET /open/x HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n").await;
    let (head, body) = text.split_once("\r\n\r\n").unwrap();
    let mut names: Vec<&str> = head.lines().skip(1).map(|line| line.split(':').next().unwrap()).collect();
    names.sort_unstable();
    assert_eq!((head.lines().next(), body), (Some("HTTP/1.1 404 Not Found"), "gone"));
    assert_eq!(
        names,
        ["connection", "content-length", "date", "set-cookie", "set-cookie", "x-a", "x-quorate-node", "x-request-id"]
    );
}

/// Starts an upload, and sends until the buffers are full: the upstream responds and reads none of the body. Returns the
/// client's socket and the upstream's.
async fn blocked_upload(cluster: &Cluster, listener: &tokio::net::TcpListener, key: &str) -> (TcpStream, TcpStream) {
    let mut client = TcpStream::connect(cluster.address()).await.unwrap();
    let head = format!("POST /x HTTP/1.1\r\nhost: a\r\nx-api-key: {key}\r\ncontent-length: 60000000\r\n\r\n");
    client.write_all(head.as_bytes()).await.unwrap();
    let (mut upstream, _) = soon("a connection", listener.accept()).await.unwrap();
    read_until(&mut upstream, "\r\n\r\n").await;
    upstream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nearly").await.unwrap();
    read_until(&mut client, "early").await;
    let piece = vec![b'a'; 64 * 1024];
    while let Ok(Ok(())) = tokio::time::timeout(Duration::from_millis(300), client.write_all(&piece)).await {}
    (client, upstream)
}

/// Writes until the gateway has closed its end. Reading would let a blocked upload continue.
async fn write_until_closed(stream: &mut TcpStream, piece: &[u8]) {
    soon("the end of the upstream's connection", async {
        while stream.write_all(piece).await.is_ok() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
}

#[tokio::test]
async fn a_blocked_upload_after_its_response_ends_at_the_idle_timeout() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let text = resources(&format!("http://{}", listener.local_addr().unwrap()));
    let mut cluster = Cluster::start(&text.replace("{ targets", "{ idle_timeout: 500ms, targets")).await;
    let key = cluster.create_key("acme", None, &[]).await;
    let (_client, mut upstream) = blocked_upload(&cluster, &listener, &key.text()).await;
    write_until_closed(&mut upstream, b"x").await;
}

#[tokio::test]
async fn a_blocked_upload_after_its_response_ends_on_key_revocation() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut cluster = Cluster::start(&resources(&format!("http://{}", listener.local_addr().unwrap()))).await;
    let key = cluster.create_key("acme", None, &[]).await;
    let (_client, mut upstream) = blocked_upload(&cluster, &listener, &key.text()).await;
    cluster.revoke_key(key.id()).await;
    write_until_closed(&mut upstream, b"x").await;
}

#[tokio::test]
async fn a_stalled_http_1_0_client_can_detect_a_truncated_response() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut with = settings();
    with.caps.idle_timeout = Duration::from_millis(400);
    let cluster = Cluster::start_with(with, &resources(&format!("http://{}", listener.local_addr().unwrap()))).await;
    let mut client = TcpStream::connect(cluster.address()).await.unwrap();
    client.write_all(b"GET /open/x HTTP/1.0\r\nhost: a\r\n\r\n").await.unwrap();
    let (mut upstream, _) = soon("a connection", listener.accept()).await.unwrap();
    read_until(&mut upstream, "\r\n\r\n").await;
    upstream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
    let piece = vec![b'a'; 256 * 1024];
    write_until_closed(&mut upstream, &piece).await;
    let read = soon("the end", client.read_to_end(&mut Vec::new())).await;
    assert_eq!(read.unwrap_err().kind(), std::io::ErrorKind::ConnectionReset);
}
