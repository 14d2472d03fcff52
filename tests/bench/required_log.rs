//! What `log: required` costs a request, as ratios to the same route without it. This is a manual benchmark, not a test:
//!
//!     cargo bench -p tests --bench required_log
//!
//! The access log is in the temporary directory, so set `TMPDIR` to measure another disk.
#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::print_stdout,
    reason = "a measurement fails by panicking and answers on standard output"
)]

mod rounds;

use futures::future::join_all;
use std::{fs::File, io::Write, net::Ipv4Addr, time::Instant};
use tests::{Cluster, Connection, Upstream, client::get, runtime::runtime, upstream::Reply};

const ROUNDS: usize = 100;
/// Requests on each connection in a round, and syncs of the bare disk.
const REQUESTS: usize = 20;
const CONNECTIONS: usize = 64;
/// About the length of an `admitted` line.
const LINE_BYTES: usize = 330;

fn main() {
    let cluster = Cluster::start_with(1, &[("QUORATE_GATEWAY_WORKERS", "1")]);
    let upstream =
        Upstream::at(Ipv4Addr::LOCALHOST.into(), 0, |_| Reply { body: vec![b'a'; 1024].into(), ..Reply::default() });
    cluster.ctl().apply(&format!(
        "upstreams: {{ api: {{ targets: ['{}'] }} }}
consumers: {{ acme: {{}} }}
routes:
  usual: {{ paths: [/usual], upstream: api, policies: off }}
  required: {{ paths: [/required], upstream: api, policies: off, log: required }}",
        upstream.url()
    ));
    let (node, key) = (cluster.node(1), cluster.ctl().key("acme"));
    let pid = node.process.as_ref().expect("the node runs").pid();
    let mut connections = Vec::from_iter((0..CONNECTIONS).map(|_| node.client().connect().expect("a connection")));
    let mut bare = File::create(node.directory.join("bare")).expect("a file beside the log");
    let mut round = || {
        let routes = ["/usual", "/required"].map(|path| {
            let call = get(path).key(&key);
            let send = async |connection: &mut Connection| {
                for _ in 0..REQUESTS {
                    connection.exchange(call.clone()).await.expect("a response").ok();
                }
            };
            let latency_us = seconds(|| runtime().block_on(send(&mut connections[0]))) * 1e6 / REQUESTS as f64;
            let together = seconds(|| drop(runtime().block_on(join_all(connections.iter_mut().map(&send)))));
            let worker_us = rounds::worker_us(pid, &mut connections, vec![call.clone(); 4 * CONNECTIONS]);
            [latency_us, (REQUESTS * CONNECTIONS) as f64 / together, worker_us]
        });
        let sync = |_| bare.write_all(&[b'a'; LINE_BYTES]).and_then(|()| bare.sync_all()).expect("a sync");
        (routes, seconds(|| (0..REQUESTS).for_each(sync)) * 1e6 / REQUESTS as f64)
    };
    // Opens the upstream's connections.
    round();
    let all = Vec::from_iter((0..rounds::count(ROUNDS)).map(|_| round()));
    println!("| | without | with | ratio |\n| --- | ---: | ---: | ---: |");
    let names = ["Latency on one connection, µs", "Requests a second on 64 connections", "The worker's CPU time, µs"];
    for (place, name) in names.iter().enumerate() {
        let [without, with] = [0, 1].map(|route| rounds::median(all.iter().map(|(it, _)| it[route][place]), 0));
        let ratio = rounds::median(all.iter().map(|(it, _)| it[1][place] / it[0][place]), 2);
        println!("| {name} | {without} | {with} | {ratio} |");
    }
    println!("\nA bare write and sync: {} µs", rounds::median(all.iter().map(|(_, us)| *us), 0));
}

fn seconds(work: impl FnOnce()) -> f64 {
    let began = Instant::now();
    work();
    began.elapsed().as_secs_f64()
}
