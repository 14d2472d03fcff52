//! The cost of the features that read a body, in CPU time of a node's worker threads. They are measured in turn:
//!
//!     cargo build --profile dist -p quorate -p quoratectl
//!     QUORATE_BIN_DIR=$PWD/target/dist cargo bench -p tests --bench content
#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "a measurement fails by panicking and answers on standard output"
)]

mod rounds;

use bytes::Bytes;
use tests::{
    Client, Cluster, Upstream,
    client::{Call, call, get},
    upstream::Reply,
};

const ROUNDS: usize = 200;
/// Requests in a round, sent at the same time.
const REQUESTS: usize = 32;

const ORDER: &str =
    r#"{"id":17,"email":"ann@example.com","tags":["gift","express"],"note":"Leave it at the door, please"}"#;

fn main() {
    let rules = tests::programs::core_rule_set().expect("this benchmark needs the Core Rule Set");

    let orders = Bytes::from(format!(r#"{{"orders":[{}],"usage":{{"rows":20}}}}"#, [ORDER; 20].join(",")));
    let large = Bytes::from(vec![b' '; 256 * 1024]);
    let upstream = Upstream::at([127, 0, 0, 1].into(), 0, move |seen| Reply {
        headers: vec![("content-type", "application/json".to_owned())],
        body: if seen.target == "/large" { large.clone() } else { orders.clone() },
        ..Reply::default()
    });
    let cluster = Cluster::start_with(
        1,
        &[
            ("QUORATE_ACCESS_LOG", "off"),
            ("QUORATE_GATEWAY_FIREWALL_RULES", rules.to_str().unwrap()),
            ("QUORATE_GATEWAY_WORKERS", "1"),
        ],
    );
    cluster.ctl().apply(&resources(&upstream.url()));

    let post = |path| call("POST", path).header("content-type", "application/json").body(ORDER);
    let upload = Bytes::from(vec![b' '; 256 * 1024]);
    let rows = [
        ("POST of 100 bytes, response of 2 KB", post("/plain")),
        ("with schema validation", post("/validated")),
        ("with the firewall", post("/firewall")),
        ("with a masked response", post("/masked")),
        ("with a cost read from the response", post("/metered")),
        ("GET from the cache", get("/cached")),
        ("256 KiB each way", call("POST", "/large").body(upload)),
    ];
    compare(&cluster, &rows);
}

fn resources(upstream: &str) -> String {
    let open = "upstream: u, authenticate: [none], policies: off";
    format!(
        "defaults: {{ allowance_wait: 5s }}
upstreams: {{ u: {{ targets: ['{upstream}'] }} }}
limits: {{ rows: {{ rate: 1000000/s, per: route }} }}
schemas:
  order:
    type: object
    required: [id]
    properties: {{ id: {{ type: integer }}, note: {{ type: string, maxLength: 99 }}, tags: {{ type: array, items: {{ type: string }} }} }}
routes:
  plain: {{ paths: [/plain, /large], {open} }}
  validated: {{ paths: [/validated], {open}, validate: {{ body: order }} }}
  firewall: {{ paths: [/firewall], {open}, firewall: {{ paranoia: 1 }} }}
  masked: {{ paths: [/masked], {open}, mask: [{{ fields: ['**.note'] }}, {{ find: [email] }}] }}
  metered: {{ paths: [/metered], {open}, limits: [rows], cost: {{ reserve: 30, settle: usage.rows }} }}
  cached: {{ paths: [/cached], {open}, cache: {{ ttl: 1h }} }}
"
    )
}

/// Measures the rows in turn and prints their table. Ratios are to the first row.
fn compare(cluster: &Cluster, rows: &[(&str, Call)]) {
    let process = cluster.node(1).process.as_ref().expect("it runs").pid();
    let client = Client::new(&cluster.node(1).gateway);
    let mut connections: Vec<_> = (0..REQUESTS).map(|_| client.connect().unwrap()).collect();
    let mut took = |call: &Call| {
        let mut send = || rounds::worker_us(process, &mut connections, vec![call.clone().host("shop.test"); REQUESTS]);
        // Warm up, so that a row does not pay for the state in which the row before it left the node.
        send();
        send()
    };
    let rounds: Vec<Vec<f64>> =
        (0..rounds::count(ROUNDS)).map(|_| rows.iter().map(|(_, call)| took(call)).collect()).collect();
    println!("| request | µs | of the first row's |\n| --- | ---: | ---: |");
    for (row, (name, _)) in rows.iter().enumerate() {
        let each = rounds::median(rounds.iter().map(|round| round[row]), 1);
        let of_first = rounds::median(rounds.iter().map(|round| round[row] / round[0]), 2);
        println!("| {name} | {each} | {of_first} |");
    }
}
