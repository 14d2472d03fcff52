//! Upstreams that authenticate a connection instead of a request, as IIS does with NTLM and Negotiate.

use crate::harness::*;
use http::Request;
use hyper::{server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use std::{convert::Infallible, sync::Arc};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
    sync::Mutex,
};

/// Starts an upstream that responds with the user who last logged in on the connection.
async fn start() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let user = Arc::new(Mutex::new("nobody".to_owned()));
            let service = service_fn(move |request: Request<_>| {
                let user = user.clone();
                async move {
                    let mut user = user.lock().await;
                    if let Some(login) = request.headers().get("authorization") {
                        *user = login.to_str().unwrap().split(' ').next_back().unwrap().to_owned();
                    }
                    Ok::<_, Infallible>(http::Response::new(full(user.clone())))
                }
            });
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
        }
    });
    url
}

fn login(scheme: &str, user: &str) -> Request<AnyBody> {
    Request::get("/open/x").header("authorization", format!("{scheme} {user}")).body(full("")).unwrap()
}

#[tokio::test]
async fn a_login_stays_with_the_client_connection() {
    let mut with = settings();
    with.workers = 1;
    let cluster = Cluster::start_with(with, &resources(&start().await)).await;
    for scheme in ["NTLM", "Negotiate"] {
        let (mut alice, mut bob) = (Client::connect(cluster.address()).await, Client::connect(cluster.address()).await);
        assert_eq!(alice.ask(login(scheme, "alice")).await.body, "alice");
        for _ in 0..5 {
            assert_eq!(bob.get("/open/x", "").await.body, "nobody");
            assert_eq!(alice.get("/open/x", "").await.body, "alice");
        }
        assert_eq!(bob.ask(login(scheme, "bob")).await.body, "bob");
        assert_eq!(alice.get("/open/x", "").await.body, "alice");
        drop((alice, bob));
        for _ in 0..5 {
            assert_eq!(ask(cluster.address(), get("/open/x", "")).await.body, "nobody");
        }
    }
}

#[tokio::test]
async fn behind_a_proxy_a_login_ends_with_its_response() {
    let mut with = settings();
    with.workers = 1;
    with.trusted_proxies = vec!["127.0.0.1/32".parse().unwrap()];
    let cluster = Cluster::start_with(with, &resources(&start().await)).await;
    let mut proxy = Client::connect(cluster.address()).await;
    assert_eq!(proxy.ask(login("NTLM", "alice")).await.body, "alice");
    assert_eq!(proxy.get("/open/x", "").await.body, "nobody");
}

#[tokio::test]
async fn a_mirrored_login_ends_with_its_response() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (url, shadow) = (start().await, listener.local_addr().unwrap());
    let cluster = Cluster::start(&format!(
        "upstreams: {{ u: {{ targets: ['{url}'] }}, shadow: {{ targets: ['http://{shadow}'] }} }}
routes:
  a: {{ paths: ['/{{*rest}}'], upstream: u, authenticate: [none], mirror: {{ upstream: shadow }} }}
"
    ))
    .await;
    assert_eq!(ask(cluster.address(), login("Negotiate", "alice")).await.body, "alice");
    let (mut stream, _) = soon("the copy", listener.accept()).await.unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(soon("its head", stream.read_u8()).await.unwrap());
    }
    assert!(String::from_utf8(head).unwrap().contains("authorization: Negotiate alice"));
    stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await.unwrap();
    assert_eq!(soon("the end of the connection", stream.read(&mut [0])).await.unwrap(), 0);
}

#[tokio::test]
async fn a_logged_in_connection_shares_no_cached_response() {
    let text = resources(&start().await).replace("authenticate: [none]", "authenticate: [none], cache: { ttl: 30s }");
    let cluster = Cluster::start(&text).await;
    let (mut alice, mut bob) = (Client::connect(cluster.address()).await, Client::connect(cluster.address()).await);
    assert_eq!(alice.ask(login("NTLM", "alice")).await.body, "alice");
    // These requests have no header that identifies the user.
    assert_eq!(alice.get("/open/profile", "").await.body, "alice");
    assert_ne!(bob.get("/open/profile", "").await.body, "alice");
    assert_eq!(alice.get("/open/profile", "").await.body, "alice");
}
