//! A node with a temporarily wrong date: the cluster is not affected, and the node recovers once its date is correct.

use std::fs;
use tests::{Cluster, cluster::Node, eventually, json::text};

/// Five years.
const AHEAD_MS: u64 = 5 * 365 * 24 * 60 * 60 * 1000;

/// Sets the clock offset in the node's fault injection file.
fn tell(node: &Node, utc_offset_ms: u64) {
    let file = node.directory.join("faults.toml");
    fs::write(file.with_extension("new"), format!("utc_offset_ms = {utc_offset_ms}\n")).unwrap();
    fs::rename(file.with_extension("new"), file).unwrap();
}

fn run(node: &mut Node) {
    let file = node.directory.join("faults.toml");
    node.run_with(|command| {
        command.arg("--unsafe-test-faults").arg(file);
    });
}

/// The expiry time of each node's certificate.
fn ends(cluster: &Cluster) -> Vec<u64> {
    (1..=3)
        .map(|place| {
            let status = cluster.node(place).ops().send(tests::client::get("/status")).ok().json();
            status["certificate"]["not_after_ms"].as_u64().unwrap()
        })
        .collect()
}

#[test]
fn a_node_with_a_wrong_date_reconnects_once_the_date_is_corrected() {
    let mut cluster = Cluster::start(3);
    let before = ends(&cluster);
    cluster.node(2).wait_for_authority_key();
    // The node starts with the wrong date and cannot detect it. It signs a certificate that no other node accepts.
    let node = cluster.node_mut(2);
    tell(node, AHEAD_MS);
    node.kill();
    run(node);
    eventually("the node has signed a certificate with the wrong date", || {
        let log = cluster.node(2).process.as_ref().unwrap().stderr();
        if log.contains("it has signed a new one") { Ok(()) } else { Err(log) }
    });

    // Once the date is correct, the node signs a new certificate and reconnects to the cluster.
    tell(cluster.node(2), 0);
    cluster.node_mut(2).wait_ready();
    assert!(ends(&cluster)[1] < before[1] + AHEAD_MS / 2);
    cluster.ctl().json_soon(&["cluster", "status"]);
    let made = cluster.ctl_at(2).json_soon(&["cluster", "join-token"]);
    assert!(text(&made, "token").starts_with("qj_"));
}
