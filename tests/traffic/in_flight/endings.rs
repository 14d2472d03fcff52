//! A request returns its place however it ends. Each ending runs on every node under a limit of one place, so the next
//! request is admitted only if the place came back.

use super::{Rig, route};
use std::time::Duration;
use tests::{
    Upstream,
    client::{Answer, Call, call},
    eventually,
    json::text,
    occupancy::OpenRequest,
    runtime::runtime,
    upstream::Reply,
};

const UPGRADE: &str = "connection: Upgrade\r\nupgrade: websocket\r\nsec-websocket-version: 13\r\n\
                       sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n";
/// A client's Close frame, with an all-zero mask.
const CLOSE: [u8; 6] = [0x88, 0x80, 0, 0, 0, 0];

/// Runs `end` on each node, and checks after each run that the next node gets the only place.
fn on_each_node(rig: &Rig, name: &str, end: impl Fn(usize)) {
    for node in 1..=3 {
        end(node);
        eventually(&format!("the place of {name} returns from node {node}"), || {
            let answer = rig.send(node % 3 + 1, name, "length");
            if answer.status == 200 { Ok(()) } else { Err(answer.to_string()) }
        });
    }
}

fn begin(rig: &Rig, node: usize, path: &str, headers: &str) -> OpenRequest {
    let headers = format!("x-api-key: {}\r\n{headers}", rig.key);
    OpenRequest::send(&rig.cluster.node(node).gateway, path, &headers).unwrap()
}

/// Sends a request over HTTP/2, and resets its stream after `meanwhile`. The connection stays open until the check.
fn reset_stream(rig: &Rig, node: usize, request: Call, meanwhile: impl FnOnce()) -> tests::Connection {
    let mut connection = rig.cluster.node(node).client().http2().connect().unwrap();
    let (reset, is_reset) = tokio::sync::oneshot::channel::<()>();
    let task = runtime().spawn(async move {
        tokio::select! {
            answer = connection.exchange(request) => panic!("the request has ended: {answer:?}"),
            _ = is_reset => connection,
        }
    });
    meanwhile();
    drop(reset);
    runtime().block_on(task).unwrap()
}

#[test]
fn a_client_that_leaves_returns_its_place() {
    let rig = Rig::shared();
    rig.limit("left", "in_flight: 1, per: consumer");
    for kind in ["silent", "stream"] {
        on_each_node(&rig, "left", |node| {
            let _request = begin(&rig, node, &format!("/left/{kind}"), "");
            rig.wait_for_running("left", 1);
        });
        let connections = std::sync::Mutex::new(Vec::new());
        on_each_node(&rig, "left", |node| {
            let connection = reset_stream(&rig, node, rig.get("left", kind), || rig.wait_for_running("left", 1));
            connections.lock().unwrap().push(connection);
        });
    }
    on_each_node(&rig, "left", |node| drop(begin(&rig, node, "/left/large", "").admitted().unwrap()));
    // The client leaves while its request waits for the place, which another node holds.
    on_each_node(&rig, "left", |node| drop(begin(&rig, node % 3 + 1, "/left/silent", "")));
    rig.assert_free("left", 1);
}

#[test]
fn a_request_that_the_upstream_fails_returns_its_place() {
    let rig = Rig::shared();
    rig.cluster.ctl().apply(&format!(
        "upstreams: {{ failing: {{ targets: ['{}'] }} }}
limits: {{ failed: {{ in_flight: 1, per: consumer }} }}
routes:
  failed: {{ paths: ['/failed/{{*rest}}'], upstream: failing, policies: off, limits: [failed] }}
  failed-late: {{ paths: [/failed/silent], upstream: failing, policies: off, limits: [failed], response_timeout: 50ms }}",
        rig.upstream.url()
    ));
    for (kind, status) in [("reset", 502), ("silent", 504)] {
        on_each_node(&rig, "failed", |node| assert_eq!(rig.send(node, "failed", kind).status, status, "{kind}"));
    }
    on_each_node(&rig, "failed", |node| {
        let outcome = rig.cluster.node(node).client().try_send(rig.get("failed", "broken"));
        assert!(outcome.as_ref().map_or(true, |answer| answer.status == 502), "{outcome:?}");
    });
    // A retry keeps the place of its first attempt, so it needs no second one.
    on_each_node(&rig, "failed", |node| {
        let before = rig.upstream.arrived("failed");
        for _ in 0..2 {
            rig.send(node, "failed", "flaky").ok();
        }
        assert!(rig.upstream.arrived("failed") - before > 2, "no request was retried");
    });
    rig.assert_free("failed", 1);
}

#[test]
fn a_request_that_a_later_stage_ends_returns_its_place() {
    let rig = Rig::shared();
    let service = Upstream::with(|_| Reply { status: 403, ..Reply::default() });
    rig.cluster.ctl().apply(&format!(
        "upstreams: {{ denying: {{ targets: ['{}'] }} }}
schemas: {{ staged: {{ required: [id] }} }}
limits: {{ staged: {{ in_flight: 1, per: consumer }} }}
routes:
  {}
  {}
  {}
  fixed: {{ paths: [/fixed/x], respond: {{ status: 202 }}, policies: off, limits: [staged] }}",
        service.url(),
        route("staged", "limits: [staged]"),
        route("denied", "limits: [staged], forward_auth: { upstream: denying, path: /check }"),
        route("invalid", "limits: [staged], validate: { body: staged }"),
    ));
    for (path, status) in [("/denied/x", 403), ("/invalid/x", 400), ("/fixed/x", 202)] {
        let request = call("POST", path).key(&rig.key).header("content-type", "application/json").body("{}");
        on_each_node(&rig, "staged", |node| {
            let answer = rig.cluster.node(node).client().send(request.clone());
            assert!(answer.status == status && answer.header("ratelimit-policy").is_some(), "{path}: {answer}");
        });
    }
    rig.assert_free("staged", 1);
}

#[test]
fn a_websocket_holds_its_place_until_it_closes() {
    let rig = Rig::shared();
    rig.limit("talk", "in_flight: 1, per: consumer");
    for sends_close in [true, false] {
        on_each_node(&rig, "talk", |node| {
            let mut socket = begin(&rig, node, "/talk/socket", UPGRADE).admitted().unwrap();
            rig.assert_full("talk");
            if sends_close {
                socket.write(&CLOSE);
                eventually("the WebSocket ends", || if socket.is_open() { Err("it is open") } else { Ok(()) });
            }
        });
    }
    rig.assert_free("talk", 1);
}

#[test]
fn a_grpc_call_holds_its_place_until_it_ends() {
    let rig = Rig::shared();
    let server = Upstream::with(|seen| Reply {
        headers: vec![("content-type", "application/grpc".to_owned()), ("grpc-status", "0".to_owned())],
        after: Duration::from_secs(if seen.target.ends_with("Watch") { 600 } else { 0 }),
        ..Reply::default()
    });
    rig.cluster.ctl().apply(&format!(
        "upstreams: {{ calls: {{ targets: ['{}'], protocol: http2 }} }}
limits: {{ calls: {{ in_flight: 1, per: consumer }} }}
routes:
  {}
  methods: {{ paths: ['/shop.Orders/{{method}}'], upstream: calls, policies: off, limits: [calls] }}",
        server.url(),
        route("calls", "limits: [calls]"),
    ));
    let grpc = |method: &str| {
        let request = call("POST", &format!("/shop.Orders/{method}")).key(&rig.key).body(vec![0; 5]);
        request.header("content-type", "application/grpc").header("te", "trailers")
    };
    let send = |node: usize, request: Call| -> Answer { rig.cluster.node(node).client().http2().send(request) };
    on_each_node(&rig, "calls", |node| assert_eq!(send(node, grpc("Get")).header("grpc-status"), Some("0")));
    on_each_node(&rig, "calls", |node| {
        let expired = send(node, grpc("Watch").header("grpc-timeout", "200m"));
        assert_eq!(expired.header("grpc-status"), Some("4"), "{expired}");
    });
    on_each_node(&rig, "calls", |node| {
        let before = server.seen().len();
        reset_stream(&rig, node, grpc("Watch"), || {
            eventually("the call arrives", || (server.seen().len() > before).then_some(()).ok_or("it has not"));
            assert_eq!(send(node % 3 + 1, grpc("Get")).header("grpc-status"), Some("8"));
        });
    });
    rig.assert_free("calls", 1);
}

#[test]
fn a_stream_whose_key_is_revoked_returns_its_place() {
    let rig = Rig::shared();
    rig.limit("revoked", "in_flight: 3, per: consumer");
    let created = rig.cluster.ctl().json(["keys", "create", "--consumer", "acme"]);
    let key = format!("x-api-key: {}\r\n", text(&created, "key"));
    let open = |node: &tests::cluster::Node| OpenRequest::send(&node.gateway, "/revoked/stream", &key)?.admitted();
    let _streams: Vec<_> = rig.cluster.nodes.iter().map(|node| open(node).unwrap()).collect();
    rig.assert_full("revoked");
    rig.cluster.ctl().json(["keys", "revoke", text(&created, "id")]);
    rig.assert_free("revoked", 3);
}
