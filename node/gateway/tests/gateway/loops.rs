//! Routes that lead back to the gateway.

use crate::harness::*;
use http::Request;
use std::sync::atomic::Ordering;

/// Starts a gateway that is its own upstream.
async fn scene() -> (Cluster, Upstream) {
    let upstream = Upstream::echo().await;
    let mut cluster = Cluster::start("consumers: {}").await;
    let text = format!(
        "upstreams:
  echo: {{ targets: ['{}'] }}
  self: {{ targets: ['http://{}'], host: target }}
routes:
  loop: {{ paths: [/loop], upstream: self, authenticate: [none] }}
  outer: {{ hosts: [api.test], paths: [/twice], upstream: self, authenticate: [none] }}
  inner: {{ hosts: ['127.0.0.1'], paths: [/twice], upstream: echo, authenticate: [none] }}
",
        upstream.url(),
        cluster.address()
    );
    cluster.apply(&text).await;
    (cluster, upstream)
}

#[tokio::test]
async fn a_routing_loop_is_detected() {
    let (cluster, _upstream) = scene().await;
    assert_eq!(problem(&ask(cluster.address(), get("/loop", "")).await), "508 loop-detected");
}

#[tokio::test]
async fn a_gateway_may_call_itself_once() {
    let (cluster, upstream) = scene().await;
    // Naming `cdn-loop` in `Connection` must not remove it, or a client could hide earlier passes.
    let request = Request::get("/twice").header("cdn-loop", "other.example; a=b").header("connection", "cdn-loop");
    let request = request.body(full("")).unwrap();
    let reply = ask(cluster.address(), request).await;
    assert_eq!(reply.status, 200);
    let passes = reply.received("cdn-loop").unwrap();
    let passes: Vec<&str> = passes.split(" | ").collect();
    assert!(passes.len() == 3 && passes[0] == "other.example; a=b", "{passes:?}");
    assert!(passes[1] == passes[2] && passes[1].starts_with("quorate-"), "{passes:?}");
    assert_eq!(upstream.accepted.load(Ordering::SeqCst), 1);
}

/// The status and problem type. Does not check the headers: the response has passed through the gateway again, which
/// replaced the original ones.
fn problem(reply: &Reply) -> String {
    format!("{} {}", reply.status.as_u16(), reply.json()["type"].as_str().unwrap())
}
