//! The record of failed requests: what goes in, and what stays out. The access log is off in all these tests.

use crate::harness::*;
use firewall::{FirewallRules, RuleFiles};
use futures::{StreamExt, stream};
use gateway::{FailureFilter, GatewayOptions, RequestFailure};
use http::{Request, Response};
use http_body_util::{BodyExt, StreamBody};
use hyper::{
    body::{Frame, Incoming},
    server::conn::http2,
    service::service_fn,
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::{convert::Infallible, sync::Arc};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

fn all(cluster: &Cluster) -> Vec<Arc<RequestFailure>> {
    cluster.gateway.failures(FailureFilter { count_max: 100, ..FailureFilter::default() }).failures
}

/// Waits for the entry of a request, which is made just after its response.
async fn entry(cluster: &Cluster, path: &str) -> Arc<RequestFailure> {
    let find = || all(cluster).into_iter().find(|failure| failure.path.starts_with(path));
    until(path, || find().is_some()).await;
    find().unwrap()
}

/// Responds with the status that ends the path.
async fn by_path(request: Request<Incoming>) -> Response<AnyBody> {
    let status: u16 = request.uri().path().rsplit('/').next().unwrap().parse().unwrap();
    Response::builder().status(status).body(full("")).unwrap()
}

#[tokio::test]
async fn errors_are_recorded_and_regular_responses_are_not() {
    let upstream = Upstream::start(by_path).await;
    let open = "authenticate: [none], policies: off";
    let cluster = Cluster::start(&format!(
        "upstreams: {{ a: {{ targets: ['{url}'] }}, b: {{ targets: ['{url}'] }} }}
routes:
  api: {{ paths: ['/api/{{*rest}}'], split: {{ a: 0, b: 1 }}, cors: {{ origins: ['https://a.test'] }}, {open} }}
  closed: {{ paths: [/closed], respond: {{ status: 503 }}, {open} }}",
        url = upstream.url()
    ))
    .await;
    let mut client = Client::connect(cluster.address()).await;
    let preflight = Request::options("/api/200").header("origin", "https://a.test");
    let preflight = preflight.header("access-control-request-method", "GET").body(full("")).unwrap();
    assert!(client.ask(preflight).await.status.is_success());
    for status in [200, 204, 304, 404, 500] {
        assert_eq!(client.get(&format!("/api/{status}"), "").await.status, status);
    }
    let closed = client.get("/closed", "").await;

    let fixed = entry(&cluster, "/closed").await;
    assert_eq!(
        (fixed.reason.code(), &*fixed.request_id),
        ("fixed-error", closed.headers["x-request-id"].to_str().unwrap())
    );
    let failed = entry(&cluster, "/api/500").await;
    assert_eq!((failed.reason.code(), failed.upstream.as_ref().unwrap().as_str()), ("upstream-error", "b"));
    assert_eq!(all(&cluster).len(), 2, "{:?}", all(&cluster));
}

#[tokio::test]
async fn an_entry_holds_no_secret_and_bounded_text() {
    let mut files = RuleFiles::default();
    files.insert("rules/a.conf", "SecRule ARGS \"@rx hunter\" \"id:10,phase:2,deny,t:none\"\n".to_owned());
    let with = GatewayOptions {
        trusted_proxies: vec!["127.0.0.1/32".parse().unwrap()],
        firewall: Some(Arc::new(FirewallRules::compile(&files).unwrap())),
        ..settings()
    };
    let upstream = Upstream::echo().await;
    let text = resources(&upstream.url()).replace("upstream: u }", "upstream: u, firewall: { mode: block } }");
    let mut cluster = Cluster::start_with(with, &text).await;
    let key = cluster.create_key("acme", None, &[]).await.text();
    let mut request = get(&format!("/k/{}/{}?password=hunter2", *key, "x".repeat(2000)), &key);
    request.headers_mut().insert("x-request-id", key.parse().unwrap());
    assert_eq!(ask(cluster.address(), request).await.problem(), "403 forbidden");

    let failure = entry(&cluster, "/k/").await;
    assert_eq!((failure.consumer.as_ref().unwrap().as_str(), &*failure.firewall_rules), ("acme", [10].as_slice()));
    assert_eq!(failure.path.len(), 256);
    let whole = format!("{failure:?}");
    assert!(
        !whole.contains(&key[key.len() - 20..]) && !whole.contains("hunter") && !whole.contains("password"),
        "{whole}"
    );
}

#[tokio::test]
async fn a_response_that_breaks_midway_is_recorded_with_the_side_that_left() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let cluster = Cluster::start(&resources(&format!("http://{}", listener.local_addr().unwrap()))).await;
    for (path, reason) in [("/open/upstream", "answer-broke-off"), ("/open/client", "client-left")] {
        let mut client = TcpStream::connect(cluster.address()).await.unwrap();
        client.write_all(format!("GET {path} HTTP/1.1\r\nhost: a\r\n\r\n").as_bytes()).await.unwrap();
        let (mut upstream, _) = soon("a connection", listener.accept()).await.unwrap();
        assert!(soon("the request", upstream.read(&mut [0; 4096])).await.unwrap() > 0);
        upstream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 10\r\n\r\nhalf").await.unwrap();
        soon("the response", client.read_u8()).await.unwrap();
        let (leaves, _stays) = if reason == "client-left" { (client, upstream) } else { (upstream, client) };
        drop(leaves);
        let failure = entry(&cluster, path).await;
        assert_eq!((failure.status, failure.reason.code()), (200, reason));
    }
}

/// Ends a call with the gRPC status that ends the path: in the trailers, or under `/head/` without a body.
async fn grpc_by_path(request: Request<Incoming>) -> Result<Response<AnyBody>, Infallible> {
    let status = request.uri().path().rsplit('/').next().unwrap();
    let response = Response::builder().header("content-type", "application/grpc");
    if request.uri().path().contains("/head/") {
        return Ok(response.header("grpc-status", status).body(full("")).unwrap());
    }
    let trailers = [("grpc-status".parse().unwrap(), status.parse().unwrap())].into_iter().collect();
    let frames = stream::iter([Frame::data(vec![0; 5].into()), Frame::trailers(trailers)]);
    Ok(response.body(BodyExt::boxed(StreamBody::new(frames.map(Ok)))).unwrap())
}

#[tokio::test]
async fn a_grpc_call_fails_by_its_status() {
    let upstream = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let text = resources(&format!("http://{}", upstream.local_addr().unwrap()));
    tokio::spawn(async move {
        while let Ok((stream, _)) = upstream.accept().await {
            let server = http2::Builder::new(TokioExecutor::new());
            tokio::spawn(server.serve_connection(TokioIo::new(stream), service_fn(grpc_by_path)));
        }
    });
    let cluster = Cluster::start(&text.replace("targets:", "protocol: http2, targets:")).await;
    let mut client = Client::http2(TcpStream::connect(cluster.address()).await.unwrap()).await;
    for path in ["/open/0", "/open/head/0", "/open/13", "/open/head/5", "/guarded"] {
        client.ask(Request::post(path).header("content-type", "application/grpc").body(full("")).unwrap()).await;
    }
    for (path, expected) in [
        ("/open/13", (200, 13, "grpc-error")),
        ("/open/head/5", (200, 5, "grpc-error")),
        ("/guarded", (401, 0, "no-credential")),
    ] {
        let failure = entry(&cluster, path).await;
        assert_eq!((failure.status, failure.grpc_status, failure.reason.code()), expected);
    }
    assert_eq!(all(&cluster).len(), 3, "{:?}", all(&cluster));
}
