//! The CPU time of a decision with a key, a policy and a cluster limit, as a ratio to that of the same request proxied.
//! The goal is at most 0.7. This is a manual benchmark, not a test:
//!
//!     cargo bench -p tests --bench decisions
//!
//! The time is that of the node's worker, in user space and in the kernel, with the access log on.
#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::print_stdout,
    reason = "a measurement fails by panicking and answers on standard output"
)]

mod rounds;

use serde_json::json;
use std::net::Ipv4Addr;
use tests::{
    Client, Cluster, Connection, Upstream,
    client::{call, get},
    free_port::free_port,
    json::text,
    upstream::Reply,
};

const ROUNDS: usize = 200;
/// Requests of one kind in a round.
const REQUESTS: usize = 320;
const CONNECTIONS: usize = 16;
const URL: &str = "http://decided.test/orders/1";
const CLIENT: &str = "192.0.2.1";

fn main() {
    let decisions = format!("127.0.0.1:{}", free_port());
    let settings = [
        ("QUORATE_DECISIONS_BIND", decisions.as_str()),
        ("QUORATE_DECISIONS_CLIENTS", "127.0.0.1/32"),
        ("QUORATE_GATEWAY_WORKERS", "1"),
    ];
    let cluster = Cluster::start_with(1, &settings);
    let upstream =
        Upstream::at(Ipv4Addr::LOCALHOST.into(), 0, |_| Reply { body: vec![b'a'; 1024].into(), ..Reply::default() });
    cluster.ctl().apply(&format!(
        r#"defaults: {{ allowance_wait: 5s }}
upstreams: {{ api: {{ targets: ['{}'] }} }}
consumers: {{ acme: {{ roles: [reader] }} }}
limits: {{ wide: {{ rate: 1000000/s, per: consumer }} }}
policies: {{ readers: 'permit(principal in Role::"reader", action, resource);' }}
routes:
  proxied: {{ hosts: [proxied.test], paths: ['/orders/{{*rest}}'], upstream: api, limits: [wide] }}
  decided: {{ hosts: [decided.test], paths: ['/orders/{{*rest}}'], decide_only: true, limits: [wide] }}"#,
        upstream.url()
    ));
    let created = cluster.ctl().json(["keys", "create", "--consumer", "acme"]);
    let (node, key) = (cluster.node(1), text(&created, "key"));
    let with = |target: &str, headers: &[(&str, &str)]| {
        headers.iter().fold(get(target).key(key), |call, (name, value)| call.header(name, value))
    };
    let client = ("x-forwarded-for", CLIENT);
    let forwarded = [
        ("x-forwarded-method", "GET"),
        ("x-forwarded-proto", "http"),
        ("x-forwarded-host", "decided.test"),
        ("x-forwarded-uri", "/orders/1"),
        client,
    ];
    let body = json!({ "method": "GET", "url": URL, "headers": { "x-api-key": key }, "client": CLIENT });
    let kinds = [
        ("proxied", with("/orders/1", &[]).host("proxied.test")),
        ("`/forward-auth`", with("/forward-auth", &forwarded)),
        ("`/auth-request`", with("/auth-request", &[("x-original-method", "GET"), ("x-original-url", URL), client])),
        ("`/ext-authz`", with("/ext-authz/orders/1", &[("x-forwarded-proto", "http"), client]).host("decided.test")),
        ("`/verify`", call("POST", "/verify").body(body.to_string())),
    ];
    let mut connections: [Vec<Connection>; 2] = [&node.gateway, &decisions]
        .map(|address| (0..CONNECTIONS).map(|_| Client::new(address).connect().expect("a connection")).collect());
    let pid = node.process.as_ref().expect("the node runs").pid();
    let mut round = || -> Vec<f64> {
        let calls = kinds.iter().enumerate().map(|(place, (_, call))| (place.min(1), vec![call.clone(); REQUESTS]));
        calls.map(|(listener, calls)| rounds::worker_us(pid, &mut connections[listener], calls)).collect()
    };
    // Opens the upstream's connections, and gets the first allowance.
    round();
    let all: Vec<Vec<f64>> = (0..rounds::count(ROUNDS)).map(|_| round()).collect();
    println!("| request | µs | ratio to proxied |\n| --- | ---: | ---: |");
    for (place, (name, _)) in kinds.iter().enumerate() {
        let us = rounds::median(all.iter().map(|round| round[place]), 1);
        println!("| {name} | {us} | {} |", rounds::median(all.iter().map(|round| round[place] / round[0]), 2));
    }
}
