//! Clients that hold resources which others need: they send slowly, read slowly, stay silent, or are too many. Each is
//! disconnected when its timeout expires, and another client is served meanwhile.

use crate::{
    harness::*,
    tls::{Authority, with_tls},
};
use bytes::Bytes;
use futures::StreamExt;
use gateway::{ClientCaps, GatewayOptions};
use http::{Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::{
    net::SocketAddr,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpSocket, TcpStream},
    sync::Notify,
    task::JoinHandle,
};

const LITTLE: Duration = Duration::from_millis(20);

fn with(caps: ClientCaps) -> GatewayOptions {
    GatewayOptions { caps, ..settings() }
}

fn impatient() -> ClientCaps {
    ClientCaps {
        header_read_timeout: Duration::from_millis(300),
        handshake_timeout: Duration::from_millis(300),
        idle_timeout: Duration::from_millis(300),
        ..ClientCaps::default()
    }
}

/// A client that must be served during the whole test, on new connections and on a persistent one.
struct Bystander {
    stop: Arc<Notify>,
    task: JoinHandle<usize>,
}

impl Bystander {
    fn of(address: SocketAddr) -> Self {
        let stop = Arc::new(Notify::new());
        let told = Arc::clone(&stop);
        let task = tokio::spawn(async move {
            let mut kept = Client::connect(address).await;
            let mut served = 0;
            loop {
                assert_eq!(kept.get("/open/x", "").await.status, 200);
                assert_eq!(ask(address, get("/open/x", "")).await.status, 200);
                served += 1;
                tokio::select! {
                    () = tokio::time::sleep(LITTLE) => {}
                    () = told.notified() => return served,
                }
            }
        });
        Self { stop, task }
    }

    async fn was_served(self) {
        self.stop.notify_one();
        assert!(soon("the bystander", self.task).await.unwrap() > 0);
    }
}

/// Writes one byte every 20 ms until the gateway closes the connection. Returns what the gateway sent.
async fn drip(stream: TcpStream) -> String {
    let (mut reader, mut writer) = stream.into_split();
    let dripping = tokio::spawn(async move {
        while writer.write_all(b"x").await.is_ok() {
            tokio::time::sleep(LITTLE).await;
        }
    });
    let mut reply = Vec::new();
    let _ = soon("the end of the connection", reader.read_to_end(&mut reply)).await;
    dripping.abort();
    String::from_utf8_lossy(&reply).into_owned()
}

/// Whether the gateway closes the connection without sending anything.
pub async fn is_closed(stream: &mut TcpStream) -> bool {
    let mut byte = [0];
    matches!(soon("an end", stream.read(&mut byte)).await, Ok(0) | Err(_))
}

#[tokio::test]
async fn a_slow_or_truncated_head_closes_the_connection() {
    let upstream = Upstream::echo().await;
    // A short idle timeout would close the bystander's connection whenever this thread stalls.
    let caps = ClientCaps { idle_timeout: 20 * PATIENCE, ..impatient() };
    let cluster = Cluster::start_with(with(caps), &resources(&upstream.url())).await;
    let bystander = Bystander::of(cluster.address());
    for beginning in ["GET /open/x HTTP/1.1\r\nhost: a\r\nx-long: ", "G", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"] {
        let mut stream = TcpStream::connect(cluster.address()).await.unwrap();
        stream.write_all(beginning.as_bytes()).await.unwrap();
        let reply = drip(stream).await;
        assert!(!reply.contains("200"), "{reply}");
    }
    // Two more cases: a slow second head after a completed request, and a partial head followed by a half-close.
    let mut stream = TcpStream::connect(cluster.address()).await.unwrap();
    stream.write_all(b"GET /open/x HTTP/1.1\r\nhost: a\r\n\r\nGET /open/x HTTP/1.1\r\nx-long: ").await.unwrap();
    assert_eq!(drip(stream).await.matches("HTTP/1.1 200 OK").count(), 1);
    let mut stream = TcpStream::connect(cluster.address()).await.unwrap();
    stream.write_all(b"GET /open/x HTTP/1.1\r\nhost: a").await.unwrap();
    stream.shutdown().await.unwrap();
    assert!(!drip(stream).await.contains("200"));
    bystander.was_served().await;
}

#[tokio::test]
async fn a_body_below_the_minimum_rate_closes_the_connection() {
    let upstream = Upstream::echo().await;
    let caps = ClientCaps { idle_timeout: Duration::from_secs(1), body_rate_min: 2_000, ..ClientCaps::default() };
    let cluster = Cluster::start_with(with(caps), &resources(&upstream.url())).await;
    let bystander = Bystander::of(cluster.address());
    let head = |length: usize| {
        format!("POST /open/x HTTP/1.1\r\nhost: a\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n")
    };
    let mut slow = TcpStream::connect(cluster.address()).await.unwrap();
    slow.write_all(head(1_000_000).as_bytes()).await.unwrap();
    // This upload is slow but above the minimum rate. It succeeds, although it lasts more than twice the idle timeout.
    let mut steady = TcpStream::connect(cluster.address()).await.unwrap();
    steady.write_all(head(150 * 2_000).as_bytes()).await.unwrap();
    let steady = tokio::spawn(async move {
        for _ in 0..150 {
            steady.write_all(&[b'x'; 2_000]).await.unwrap();
            tokio::time::sleep(LITTLE).await;
        }
        let mut reply = String::new();
        let _ = steady.read_to_string(&mut reply).await;
        reply
    });
    assert_eq!(drip(slow).await, "");
    let reply = soon("the steady one's answer", steady).await.unwrap();
    assert!(reply.starts_with("HTTP/1.1 200 OK") && reply.contains("\"body_length\":300000"), "{reply}");
    bystander.was_served().await;
}

#[tokio::test]
async fn an_unread_response_closes_the_connection() {
    let upstream = Upstream::start(|request| async move {
        let large = request.uri().path().ends_with("large");
        Response::new(full(vec![b'x'; if large { 32 * 1024 * 1024 } else { 1 }]))
    })
    .await;
    let cluster = Cluster::start_with(with(impatient()), &resources(&upstream.url())).await;
    let mut stream = TcpStream::connect(cluster.address()).await.unwrap();
    stream.write_all(b"GET /open/large HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
    let gateway = cluster.gateway.clone();
    // The request is in flight for only 300 ms, so a poll of `in_flight` could miss it.
    until("the request", || upstream.accepted.load(Ordering::SeqCst) > 0).await;
    until("its end", || gateway.status().connections == 0).await;
    assert_eq!(gateway.status().in_flight, 0);
    let bystander = Bystander::of(cluster.address());
    bystander.was_served().await;
    drop(stream);
}

/// An HTTP/2 client with a stream window of only 16 KiB.
async fn narrow(address: SocketAddr) -> http2::SendRequest<AnyBody> {
    let stream = TcpStream::connect(address).await.unwrap();
    let (sender, connection) = http2::Builder::new(TokioExecutor::new())
        .initial_stream_window_size(16 * 1024)
        .handshake(TokioIo::new(stream))
        .await
        .unwrap();
    tokio::spawn(connection);
    sender
}

fn open(path: &str, body: AnyBody) -> Request<AnyBody> {
    Request::post(format!("http://api.test/open/{path}")).body(body).unwrap()
}

#[tokio::test]
async fn an_unread_stream_is_reset_without_affecting_others() {
    let upstream = Upstream::start(|request| async move {
        let large = request.uri().path().ends_with("large");
        Response::new(full(vec![b'x'; if large { 4 * 1024 * 1024 } else { 1 }]))
    })
    .await;
    let cluster = Cluster::start_with(with(impatient()), &resources(&upstream.url())).await;
    let mut sender = narrow(cluster.address()).await;
    let stalled = soon("an answer", sender.send_request(open("large", full("")))).await.unwrap();
    let gateway = cluster.gateway.clone();
    // Other streams on the connection keep working meanwhile.
    soon("the end of the stream", async {
        while gateway.status().in_flight > 0 {
            let other = soon("an answer", sender.send_request(open("x", full("")))).await.unwrap();
            assert_eq!(other.into_body().collect().await.unwrap().to_bytes().len(), 1);
            tokio::time::sleep(LITTLE).await;
        }
    })
    .await;
    assert!(soon("its end", stalled.into_body().collect()).await.is_err());
    let other = soon("an answer", sender.send_request(open("x", full("")))).await.unwrap();
    assert_eq!(other.status(), 200);
}

#[tokio::test]
async fn a_stalled_upload_stream_is_reset_without_affecting_others() {
    let upstream = Upstream::echo().await;
    let cluster = Cluster::start_with(with(impatient()), &resources(&upstream.url())).await;
    let mut sender = narrow(cluster.address()).await;
    let beginning = futures::stream::iter([Ok(Frame::data(Bytes::from_static(b"abc")))]);
    let body = BodyExt::boxed(StreamBody::new(beginning.chain(futures::stream::pending())));
    let stopped = tokio::spawn(sender.send_request(open("x", body)));
    soon("the end of the stream", async {
        while !stopped.is_finished() {
            let other = soon("an answer", sender.send_request(open("x", full("whole")))).await.unwrap();
            assert_eq!(other.status(), 200);
            tokio::time::sleep(LITTLE).await;
        }
    })
    .await;
    assert!(stopped.await.unwrap().is_err());
    let gateway = cluster.gateway.clone();
    until("the end of the request", || gateway.status().in_flight == 0).await;
    let other = soon("an answer", sender.send_request(open("x", full("")))).await.unwrap();
    assert_eq!(other.status(), 200);
}

#[tokio::test]
async fn a_stalled_handshake_times_out() {
    let authority = Authority::new();
    let upstream = Upstream::echo().await;
    // Other short timeouts would close the bystander's connections whenever this thread stalls.
    let caps = ClientCaps { header_read_timeout: 20 * PATIENCE, idle_timeout: 20 * PATIENCE, ..impatient() };
    let settings = GatewayOptions { caps, ..with_tls(vec![authority.certificate(&["api.test"])]) };
    let cluster = Cluster::start_with(settings, &resources(&upstream.url())).await;
    let bystander = Bystander::of(cluster.address());
    for beginning in [&b""[..], b"\x16", b"\x16\x03\x01\x02\x00\x01"] {
        let mut stream = TcpStream::connect(cluster.gateway.addresses().tls.unwrap()).await.unwrap();
        stream.write_all(beginning).await.unwrap();
        assert!(is_closed(&mut stream).await);
    }
    bystander.was_served().await;
}

#[tokio::test]
async fn a_handshake_over_the_limit_evicts_a_pending_one() {
    let authority = Authority::new();
    let upstream = Upstream::echo().await;
    // The timeout is long, so that only eviction can close a handshake.
    let caps = ClientCaps { handshakes_max: 2, handshake_timeout: 20 * PATIENCE, ..ClientCaps::default() };
    let settings = GatewayOptions { caps, ..with_tls(vec![authority.certificate(&["api.test"])]) };
    let cluster = Cluster::start_with(settings, &resources(&upstream.url())).await;
    let address = cluster.gateway.addresses().tls.unwrap();
    let mut slow = Vec::new();
    for _ in 0..3 {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(b"\x16").await.unwrap();
        slow.push(stream);
    }
    // Which connection is evicted depends on whose first byte has been read by then.
    let ends = slow.iter_mut().map(|stream| Box::pin(is_closed(stream)));
    assert!(futures::future::select_all(ends).await.0);
    soon("an end that is counted", async {
        while cluster.gateway.status().connections != 2 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
    let connector = authority.client(&[], crate::tls::BOTH);
    // Completed handshakes do not count against the limit.
    let mut done = Vec::new();
    for _ in 0..4 {
        let stream = crate::tls::connect(&cluster, &connector, "api.test").await.unwrap();
        let mut client = Client::http1(stream).await;
        let request = Request::get("/open/x").header("host", "api.test").body(full("")).unwrap();
        assert_eq!(client.ask(request).await.status, 200);
        done.push(client);
    }
}

/// Connects from the local address `source`.
pub async fn from(source: &str, address: SocketAddr) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(SocketAddr::new(source.parse().unwrap(), 0)).unwrap();
    socket.connect(address).await.unwrap()
}

#[tokio::test]
async fn connections_are_limited_per_address() {
    let upstream = Upstream::echo().await;
    // The timeouts are long. Otherwise a connection wrongly accepted over the limit would be closed too, for its
    // silence.
    let caps = ClientCaps {
        connections_per_address_max: 3,
        header_read_timeout: 20 * PATIENCE,
        idle_timeout: 20 * PATIENCE,
        ..ClientCaps::default()
    };
    let settings = GatewayOptions { trusted_proxies: vec!["127.0.0.3/32".parse().unwrap()], ..with(caps) };
    let cluster = Cluster::start_with(settings, &resources(&upstream.url())).await;
    let mut open = Vec::new();
    for source in ["127.0.0.1", "127.0.0.1", "127.0.0.1", "127.0.0.2"] {
        let mut client = Client::http1(from(source, cluster.address()).await).await;
        assert_eq!(client.get("/open/x", "").await.status, 200);
        open.push(client);
    }
    assert!(is_closed(&mut from("127.0.0.1", cluster.address()).await).await);
    // A trusted proxy carries the connections of many clients, so the per-address limit does not apply to it.
    for _ in 0..10 {
        let mut client = Client::http1(from("127.0.0.3", cluster.address()).await).await;
        assert_eq!(client.get("/open/x", "").await.status, 200);
        open.push(client);
    }
    drop(open.remove(0));
    let gateway = cluster.gateway.clone();
    until("room", || gateway.status().connections == open.len()).await;
    let mut client = Client::http1(from("127.0.0.1", cluster.address()).await).await;
    assert_eq!(client.get("/open/x", "").await.status, 200);
}

#[tokio::test]
async fn requests_over_the_cap_are_rejected_at_once() {
    let go_on = Arc::new(tokio::sync::Semaphore::new(0));
    let wait = go_on.clone();
    let upstream = Upstream::start(move |_| {
        let wait = wait.clone();
        async move {
            wait.acquire().await.unwrap().forget();
            Response::new(full("done"))
        }
    })
    .await;
    let cluster =
        Cluster::start_with(with(ClientCaps { requests_max: 2, ..ClientCaps::default() }), &resources(&upstream.url()))
            .await;
    let address = cluster.address();
    let busy: Vec<_> = (0..2).map(|_| tokio::spawn(ask(address, get("/open/x", "")))).collect();
    let gateway = cluster.gateway.clone();
    until("both", || gateway.status().in_flight == 2).await;
    let mut client = Client::connect(address).await;
    for _ in 0..20 {
        let refused = client.get("/open/x", "").await;
        assert_eq!(refused.problem(), "503 overloaded");
        assert_eq!(refused.headers["retry-after"], "1");
    }
    go_on.add_permits(3);
    for one in busy {
        assert_eq!(soon("an answer", one).await.unwrap().body, "done");
    }
    until("room", || gateway.status().in_flight == 0).await;
    assert_eq!(client.get("/open/x", "").await.body, "done");
}

#[tokio::test]
async fn a_lagging_worker_rejects_requests() {
    let upstream = Upstream::echo().await;
    // Any measured lag exceeds zero.
    let caps = ClientCaps { lag_max: Duration::ZERO, ..ClientCaps::default() };
    let cluster = Cluster::start_with(with(caps), &resources(&upstream.url())).await;
    let mut client = Client::connect(cluster.address()).await;
    soon("a refusal", async {
        while client.get("/open/x", "").await.status == 200 {
            tokio::time::sleep(LITTLE).await;
        }
    })
    .await;
    assert_eq!(client.get("/open/x", "").await.problem(), "503 overloaded");
}

#[tokio::test]
async fn a_node_short_of_memory_rejects_requests_and_connections() {
    let upstream = Upstream::echo().await;
    // The header timeout is long. Otherwise a wrongly accepted connection would be closed too, for its silence.
    let caps = ClientCaps {
        memory_bytes_max: 1,
        follows_memory_limit: false,
        header_read_timeout: 20 * PATIENCE,
        ..ClientCaps::default()
    };
    let cluster = Cluster::start_with(with(caps), &resources(&upstream.url())).await;
    // A client that connected before the node noticed that it is short of memory.
    let mut early = None;
    soon("a refusal", async {
        let mut client = Client::connect(cluster.address()).await;
        while let Ok(response) = client.send(get("/open/x", "")).await {
            if response.status() == 503 {
                early = Some(client);
                return;
            }
            let _ = response.into_body().collect().await;
            tokio::time::sleep(LITTLE).await;
        }
    })
    .await;
    if let Some(mut client) = early {
        assert_eq!(client.get("/open/x", "").await.problem(), "503 overloaded");
    }
    assert!(is_closed(&mut TcpStream::connect(cluster.address()).await.unwrap()).await);
}
