//! The remedies for listeners, secret files, issuers and the collector.

use super::{Cured, Row};
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use std::fs;
use tests::{
    Cluster, Upstream,
    client::get,
    eventually,
    json::json,
    outside_server::{OutsideServer, ServerFault},
    upstream::Reply,
};

pub(super) fn listener_closed(row: Row) -> Option<Cured> {
    let port = tests::free_port::free_port();
    let (cluster, other) = (Cluster::start(1), std::net::TcpListener::bind(("127.0.0.1", port)).unwrap());
    cluster.ctl().apply(&json!({ "listeners": { "side": { "port": port } } }).to_string());
    row.cure(&cluster.ctl(), "stop the program that uses the port", || drop(other))
}

pub(super) fn header_dropped(row: Row) -> Option<Cured> {
    let mut cluster = Cluster::start(1);
    let ctl = cluster.ctl();
    ctl.apply(
        "limits: { clients: { rate: 10/s, per: 'header:X-Real-IP', scope: node } }
routes: { all: { paths: [/], authenticate: [none], policies: off, respond: { status: 200 }, limits: [clients] } }",
    );
    row.cure(&ctl, "list it in `gateway.trusted_headers`", || {
        let node = cluster.node_mut(1);
        node.stop();
        node.run_with(|command| {
            command.args(["--gateway-trusted-headers", "X-Real-IP"]);
        });
        node.wait_ready();
    })
}

pub(super) fn secret_file_unreadable(row: Row) -> Option<Cured> {
    let (folder, upstream) = (tempfile::tempdir().unwrap(), Upstream::echo());
    let file = folder.path().join("orders");
    let cluster = Cluster::start_with(1, &[("QUORATE_GATEWAY_SECRET_FILES", folder.path().to_str().unwrap())]);
    let orders =
        json!({ "targets": [upstream.url()], "credentials": { "bearer": format!("file:{}", file.display()) } });
    cluster.ctl().apply(&json!({ "upstreams": { "orders": orders } }).to_string());
    row.cure(&cluster.ctl(), "restore the file", || fs::write(&file, "s3cr3t").unwrap())
}

pub(super) fn issuer_without_keys(row: Row) -> Option<Cured> {
    let key = URL_SAFE_NO_PAD.encode(Ed25519KeyPair::generate().unwrap().public_key());
    let keys = json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "x": key }] }).to_string();
    let provider = Upstream::with(move |seen| match seen.target.as_str() {
        "/keys" => Reply { body: keys.clone().into(), ..Reply::default() },
        _ => Reply { status: 404, ..Reply::default() },
    });
    let cluster = Cluster::start(1);
    let apply = |path: &str| {
        let corp = json!({ "issuer": "https://corp.test", "audiences": ["api"], "jwks_url": provider.url() + path });
        cluster.ctl().apply(&json!({ "issuers": { "corp": corp } }).to_string())
    };
    apply("/kyes");
    row.cure(&cluster.ctl(), "correct the issuer's address", || apply("/keys"))
}

pub(super) fn collector_failing(row: Row) -> Option<Cured> {
    let collector = Upstream::with(|_| Reply::default());
    let mut server = OutsideServer::before(&collector.url(), ServerFault::Gone);
    let settings = [
        ("QUORATE_TELEMETRY_PROTOCOL", "http/protobuf"),
        ("QUORATE_TELEMETRY_SAMPLE_RATIO", "1"),
        ("QUORATE_TELEMETRY_ENDPOINT", &server.url()),
    ];
    let cluster = Cluster::start_with(1, &settings);
    cluster.node(1).client().send(get("/"));
    row.cure(&cluster.ctl(), "repair the collector", || {
        // The problem must end although the node has nothing left to send.
        eventually("the trace is dropped", || {
            let metrics = cluster.node(1).ops().send(get("/metrics")).text();
            let is_dropped = |line: &str| line.starts_with("quorate_telemetry_dropped_total{") && !line.ends_with(" 0");
            if metrics.lines().any(is_dropped) { Ok(()) } else { Err(metrics) }
        });
        server.set(ServerFault::None);
    })
}
