//! Client connections: timeouts, connection limits, eviction and draining.

use crate::harness::*;
use gateway::{ClientCaps, GatewayStartError};
use http::Response;
use http_body_util::StreamBody;
use std::{sync::Arc, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    sync::Notify,
};

fn impatient() -> gateway::GatewayOptions {
    let mut with = settings();
    with.caps = ClientCaps {
        header_read_timeout: Duration::from_millis(200),
        idle_timeout: Duration::from_millis(200),
        connections_max: 10,
        ..ClientCaps::default()
    };
    with
}

/// Reads until the connection closes.
async fn end_of(stream: &mut TcpStream) -> String {
    let mut text = Vec::new();
    let _ = soon("the end of the connection", stream.read_to_end(&mut text)).await;
    String::from_utf8_lossy(&text).into_owned()
}

#[tokio::test]
async fn a_client_without_a_complete_head_is_disconnected() {
    let upstream = Upstream::echo().await;
    let cluster = Cluster::start_with(impatient(), &resources(&upstream.url())).await;
    for beginning in ["", "G", "PRI * HTTP/2.0\r\n", "GET /open/x HTTP/1.1\r\nhost: a\r\n"] {
        let mut stream = TcpStream::connect(cluster.address()).await.unwrap();
        stream.write_all(beginning.as_bytes()).await.unwrap();
        assert_eq!(end_of(&mut stream).await, "");
    }
    // Trickling bytes does not reset the timeout.
    let mut stream = TcpStream::connect(cluster.address()).await.unwrap();
    let drip = async {
        while stream.write_all(b"G").await.is_ok() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    soon("the end of a drip", drip).await;
}

#[tokio::test]
async fn an_idle_connection_ends_and_a_busy_one_does_not() {
    let go_on = Arc::new(Notify::new());
    let wait = go_on.clone();
    let upstream = Upstream::start(move |_| {
        let wait = wait.clone();
        async move {
            wait.notified().await;
            Response::new(full("late"))
        }
    })
    .await;
    let cluster = Cluster::start_with(impatient(), &resources(&upstream.url())).await;
    let mut stream = TcpStream::connect(cluster.address()).await.unwrap();
    stream.write_all(b"GET /open/x HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
    // Several times the idle timeout, which does not apply while the gateway waits for the upstream.
    tokio::time::sleep(Duration::from_millis(700)).await;
    go_on.notify_one();
    let reply = end_of(&mut stream).await;
    assert!(reply.starts_with("HTTP/1.1 200 OK") && reply.ends_with("late"), "{reply}");
}

#[tokio::test]
async fn a_client_that_stalls_in_its_body_is_disconnected() {
    let upstream = Upstream::echo().await;
    let cluster = Cluster::start_with(impatient(), &resources(&upstream.url())).await;
    let mut stream = TcpStream::connect(cluster.address()).await.unwrap();
    stream.write_all(b"POST /open/x HTTP/1.1\r\nhost: a\r\ncontent-length: 10\r\n\r\nabc").await.unwrap();
    assert_eq!(end_of(&mut stream).await, "");
    let gateway = cluster.gateway.clone();
    until("the end of the request", || gateway.status().in_flight == 0).await;
}

#[tokio::test]
async fn connections_over_the_limit_are_closed() {
    let upstream = Upstream::echo().await;
    let mut with = impatient();
    // The timeouts are long, so that no connection is marked idle and evicted for a new one.
    with.caps.header_read_timeout = 20 * PATIENCE;
    with.caps.idle_timeout = 20 * PATIENCE;
    let cluster = Cluster::start_with(with, &resources(&upstream.url())).await;
    let mut open = Vec::new();
    for _ in 0..10 {
        let mut client = Client::connect(cluster.address()).await;
        assert_eq!(client.get("/open/x", "").await.status, 200);
        open.push(client);
    }
    let mut stream = TcpStream::connect(cluster.address()).await.unwrap();
    let _ = stream.write_all(b"GET /open/x HTTP/1.1\r\nhost: a\r\n\r\n").await;
    assert_eq!(end_of(&mut stream).await, "");
    open.pop();
    let gateway = cluster.gateway.clone();
    until("room", || gateway.status().connections < 10).await;
    assert_eq!(ask(cluster.address(), get("/open/x", "")).await.status, 200);
}

#[tokio::test]
async fn idle_connections_are_evicted_for_new_ones() {
    let upstream = Upstream::start(|request| async move {
        if request.uri().path() == "/open/endless" {
            return Response::new(AnyBody::new(StreamBody::new(futures::stream::pending())));
        }
        echo(request).await
    })
    .await;
    let mut with = impatient();
    // Connections are checked every 50 ms. The idle timeout is long, so only eviction can close them.
    with.caps.idle_timeout = 20 * PATIENCE;
    with.caps.connections_max = 2;
    let cluster = Cluster::start_with(with, &resources(&upstream.url())).await;
    let mut http1 = Client::connect(cluster.address()).await;
    let mut http2 = Client::http2(TcpStream::connect(cluster.address()).await.unwrap()).await;
    for client in [&mut http1, &mut http2] {
        assert_eq!(client.get("/open/x", "").await.status, 200);
    }
    let mut served = Vec::new();
    while served.len() < 2 {
        let mut client = Client::connect(cluster.address()).await;
        // The new connections stay busy. Otherwise the second could evict the first.
        if let Ok(answer) = client.send(get("/open/endless", "")).await
            && answer.status() == 200
        {
            served.push((client, answer));
        }
        assert!(cluster.gateway.status().connections <= 2);
    }
    for client in [&mut http1, &mut http2] {
        // An evicted HTTP/2 connection still serves a request that crosses its GOAWAY.
        until("the end of an evicted connection", || match &*client {
            Client::Http1(sender) => sender.is_closed(),
            Client::Http2(sender) => sender.is_closed(),
        })
        .await;
        assert!(client.send(get("/open/x", "")).await.is_err());
    }
}

#[tokio::test]
async fn an_evicted_http_2_connection_gets_goaway() {
    const GOAWAY: u8 = 7;
    let upstream = Upstream::echo().await;
    let mut with = impatient();
    // The timeouts are long, so that only eviction can close the connection.
    with.caps.header_read_timeout = 20 * PATIENCE;
    with.caps.idle_timeout = 20 * PATIENCE;
    with.caps.connections_max = 1;
    let cluster = Cluster::start_with(with, &resources(&upstream.url())).await;
    let mut stream = TcpStream::connect(cluster.address()).await.unwrap();
    let settings = [0, 0, 0, 4, 0, 0, 0, 0, 0];
    stream.write_all(&[b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".as_slice(), &settings].concat()).await.unwrap();
    let mut kinds = Vec::new();
    let mut newcomer = None;
    let reading = async {
        loop {
            let mut header = [0; 9];
            if stream.read_exact(&mut header).await.is_err() {
                return;
            }
            let mut payload = vec![0; usize::from(header[1]) << 8 | usize::from(header[2])];
            stream.read_exact(&mut payload).await.unwrap();
            kinds.push(header[3]);
            if newcomer.is_none() {
                newcomer = Some(TcpStream::connect(cluster.address()).await.unwrap());
            }
        }
    };
    soon("the end of the connection", reading).await;
    assert!(kinds.contains(&GOAWAY), "{kinds:?}");
}

#[tokio::test]
async fn draining_lets_requests_finish() {
    let go_on = Arc::new(Notify::new());
    let wait = go_on.clone();
    let upstream = Upstream::start(move |_| {
        let wait = wait.clone();
        async move {
            wait.notified().await;
            Response::new(full("done"))
        }
    })
    .await;
    let cluster = Cluster::start(&resources(&upstream.url())).await;
    let address = cluster.address();
    let _idle = Client::connect(address).await;
    let busy = tokio::spawn(ask(address, get("/open/x", "")));
    let gateway = cluster.gateway.clone();
    until("the request", || gateway.status().in_flight == 1).await;
    let draining = tokio::spawn(cluster.gateway.drain(PATIENCE));
    until("the listener's end", || std::net::TcpStream::connect(address).is_err()).await;
    go_on.notify_one();
    assert_eq!(soon("the answer", busy).await.unwrap().body, "done");
    soon("the end", draining).await.unwrap();
    assert_eq!(cluster.gateway.status().connections, 0);
}

#[tokio::test]
async fn a_connection_that_is_silent_until_the_listener_has_closed_is_still_served() {
    let upstream = Upstream::echo().await;
    // The request must arrive within two seconds of the drain's start, so a stalled machine may need several attempts.
    for _ in 0..3 {
        let cluster = Cluster::start(&resources(&upstream.url())).await;
        let address = cluster.address();
        cluster.gateway.leave(Duration::ZERO).await;
        let mut silent = TcpStream::connect(address).await.unwrap();
        let draining = tokio::spawn(cluster.gateway.drain(PATIENCE));
        // Binding succeeds once the listeners are closed. Connecting would wait for a repeated SYN.
        until("the listener's end", || std::net::TcpListener::bind(address).is_ok()).await;
        let _ = silent.write_all(b"GET /open/x HTTP/1.1\r\nhost: a\r\n\r\n").await;
        let mut response = String::new();
        let _ = soon("the response", silent.read_to_string(&mut response)).await;
        soon("the end", draining).await.unwrap();
        if response.starts_with("HTTP/1.1 200") {
            return;
        }
    }
    panic!("no request was served");
}

#[tokio::test]
async fn draining_cancels_requests_after_its_timeout() {
    let upstream = Upstream::start(|_| std::future::pending::<Response<AnyBody>>()).await;
    let cluster = Cluster::start(&resources(&upstream.url())).await;
    let mut client = Client::connect(cluster.address()).await;
    let busy = tokio::spawn(async move { client.send(get("/open/x", "")).await.is_err() });
    let gateway = cluster.gateway.clone();
    until("the request", || gateway.status().in_flight == 1).await;
    soon("the end", cluster.gateway.drain(Duration::from_millis(50))).await;
    assert!(soon("the client's end", busy).await.unwrap());
    assert_eq!(cluster.gateway.status().in_flight, 0);
}

#[tokio::test]
async fn a_port_in_use_is_an_error() {
    let upstream = Upstream::echo().await;
    let cluster = Cluster::start(&resources(&upstream.url())).await;
    let mut with = settings();
    with.plain = Some(cluster.address());
    let clock = cluster.clock.clone();
    match gateway::start(with, 8, clock, Arc::new(machine::View::default())) {
        Err(GatewayStartError::Listen { address, .. }) => assert_eq!(address, cluster.address()),
        Err(other) => panic!("{other}"),
        Ok(_) => panic!("two gateways on one port"),
    }
}

#[tokio::test]
async fn a_port_is_free_again_at_once() {
    let upstream = Upstream::echo().await;
    let cluster = Cluster::start(&resources(&upstream.url())).await;
    let address = cluster.address();
    assert_eq!(ask(address, get("/open/x", "")).await.status, 200);
    cluster.gateway.drain(PATIENCE).await;
    let mut with = settings();
    with.plain = Some(address);
    let again = Cluster::start_with(with, &resources(&upstream.url())).await;
    assert_eq!(ask(again.address(), get("/open/x", "")).await.status, 200);
}

#[tokio::test]
async fn http_2_with_prior_knowledge_is_served() {
    let upstream = Upstream::echo().await;
    let mut cluster = Cluster::start(&resources(&upstream.url())).await;
    let key = cluster.create_key("acme", None, &[]).await;
    let mut client = Client::http2(TcpStream::connect(cluster.address()).await.unwrap()).await;
    let reply = client.get("/x?y", &key.text()).await;
    assert_eq!(reply.status, 200);
    assert_eq!(reply.json()["target"], "/x?y");
    assert_eq!(reply.received("host").unwrap(), "api.test");
    assert_eq!(client.get("/x", "").await.problem(), "401 unauthenticated");
    let two_hosts = http::Request::get("http://api.test/open/x").header("host", "other.test").body(full("")).unwrap();
    assert_eq!(client.ask(two_hosts).await.problem(), "400 bad-request");
}

#[tokio::test]
async fn pipelined_requests_are_served() {
    let upstream = Upstream::echo().await;
    let cluster = Cluster::start(&resources(&upstream.url())).await;
    let one = "GET /open/1 HTTP/1.1\r\nhost: a\r\n\r\n";
    let last = "GET /open/3 HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n";
    let reply = raw(cluster.address(), format!("{one}{one}{last}").as_bytes()).await;
    assert_eq!(reply.matches("HTTP/1.1 200 OK").count(), 3, "{reply}");
}

#[tokio::test]
async fn an_idle_connection_serves_again_and_drains() {
    let upstream = Upstream::echo().await;
    let mut with = impatient();
    // The connection is checked every 400 ms, and counts as idle from the second check on.
    with.caps.header_read_timeout = Duration::from_millis(1_600);
    with.caps.idle_timeout = 20 * PATIENCE;
    let cluster = Cluster::start_with(with, &resources(&upstream.url())).await;
    let mut kept = Client::connect(cluster.address()).await;
    for _ in 0..3 {
        assert_eq!(kept.get("/open/x", "").await.status, 200);
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    // After an idle period, requests may arrive in pieces or pipelined.
    let mut raw = TcpStream::connect(cluster.address()).await.unwrap();
    for piece in [
        "GET /open/1 HTTP/1.1\r\nhost: a\r\n\r\n",
        "G",
        "ET /open/2 HTTP/1.1\r\nhost: a\r\n\r\nGET /open/3 HTTP/1.1\r\nhost: a\r\n\r\n",
    ] {
        raw.write_all(piece.as_bytes()).await.unwrap();
        if piece.len() > 1 {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
    raw.write_all(b"GET /open/4 HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n").await.unwrap();
    assert_eq!(end_of(&mut raw).await.matches("HTTP/1.1 200 OK").count(), 4);
    soon("the end", cluster.gateway.drain(PATIENCE)).await;
    assert_eq!(cluster.gateway.status().connections, 0);
}

/// The clients' connections that time out meanwhile show that the proxy's has been idle for longer.
#[tokio::test]
async fn a_trusted_proxy_may_be_idle_for_longer_but_may_not_stall() {
    let upstream = Upstream::echo().await;
    let mut with = settings();
    with.caps.idle_timeout = Duration::from_millis(200);
    with.trusted_proxies = vec!["127.0.0.3/32".parse().unwrap()];
    let cluster = Cluster::start_with(with, &resources(&upstream.url())).await;
    let connect = || crate::bad_clients::from("127.0.0.3", cluster.address());
    let mut proxies = [Client::http1(connect().await).await, Client::http2(connect().await).await];
    for _ in 0..2 {
        for proxy in &mut proxies {
            assert_eq!(proxy.get("/open/x", "").await.status, 200);
        }
        assert!(raw(cluster.address(), b"GET /open/x HTTP/1.1\r\nhost: a\r\n\r\n").await.starts_with("HTTP/1.1 200"));
        let mut stalled = connect().await;
        stalled.write_all(b"POST /open/x HTTP/1.1\r\nhost: a\r\ncontent-length: 9\r\n\r\nx").await.unwrap();
        assert_eq!(end_of(&mut stalled).await, "");
    }
}
