//! The reader or disk of the admin log.

use super::{Bystander, Outlived, logs::wait_for_problem};
use crate::cluster::log_reader::{FAST, LogReader, SLOW, STALLED};
use serde_json::json;
use tests::{Cluster, eventually, json_api::JsonOperator};

pub(super) fn slow() -> Option<Outlived> {
    let (mut cluster, reader, bystander) = node_with_reader();
    // At this pace, the lines that the pipe cannot hold take about a minute. That of an export waits behind them.
    reader.read(SLOW / 16);
    send_calls(&cluster, 600);
    assert_no_secrets(&cluster, &["keys", "export"]);
    reader.read(FAST);
    cluster.ctl().json(["snapshot", "save", cluster.node(1).directory.join("backup").to_str().unwrap()]);
    let lines = reader.wait_for("Snapshots.Save");
    assert!(lines.iter().zip(1..).all(|(line, sequence)| line.ends_with(&format!(r#""sequence":{sequence}}}"#))));
    reader.read(SLOW);
    bystander.outlives(&mut cluster)
}

pub(super) fn silent() -> Option<Outlived> {
    let (mut cluster, reader, bystander) = node_with_reader();
    reader.read(STALLED);
    send_calls(&cluster, 300);
    assert_no_secrets(&cluster, &["keys", "export"]);
    wait_for_problem(&cluster, "the admin log has waited");
    bystander.outlives(&mut cluster)
}

pub(super) fn gone() -> Option<Outlived> {
    let (mut cluster, reader, bystander) = node_with_reader();
    reader.close();
    let backup = cluster.node(1).directory.join("backup");
    assert_no_secrets(&cluster, &["snapshot", "save", backup.to_str().unwrap()]);
    assert!(!backup.exists());
    wait_for_problem(&cluster, "the admin log cannot be written: Broken pipe");

    reader.read(FAST);
    assert_eq!(cluster.ctl().run(["keys", "export"]).code, 0);
    let lines = reader.wait_for("Keys.Export");
    let last: serde_json::Value = serde_json::from_str(lines.last().unwrap()).unwrap();
    assert!(last["sequence"].as_u64().unwrap() > lines.len() as u64, "dropped lines must leave a gap: {lines:?}");
    reader.close();
    bystander.outlives(&mut cluster)
}

/// The default destination fails in the same way.
#[test]
fn a_node_whose_own_log_is_gone_sends_no_secrets() {
    let reader = LogReader::start();
    let cluster = Cluster::start_changed(1, |node| reader.take_output(node));
    assert_eq!(cluster.ctl().run(["keys", "export"]).code, 0);
    reader.wait_for(r#"admin log event="admitted" via="grpc" operator="admin" method="Keys.Export""#);
    reader.close();
    assert_no_secrets(&cluster, &["keys", "export"]);
}

fn node_with_reader() -> (Cluster, LogReader, Bystander) {
    let reader = LogReader::start();
    let cluster = Cluster::start_with(1, &[("QUORATE_ADMIN_LOG", &reader.path())]);
    let bystander = Bystander::join(&cluster);
    reader.wait_for("Keys.Create");
    (cluster, reader, bystander)
}

/// Each call adds about 300 bytes, and a pipe holds 64 KiB.
fn send_calls(cluster: &Cluster, count: usize) {
    let mut viewer = JsonOperator::create(&cluster.ctl(), &cluster.node(1).cluster, "viewer", &["--role", "viewer"]);
    (0..count).for_each(|_| assert_eq!(viewer.call("members/list", &json!({})).0, 200));
}

/// A busy machine may let the command's timeout end before the node has responded.
fn assert_no_secrets(cluster: &Cluster, command: &[&str]) {
    eventually("the node names its admin log", || {
        let ran = cluster.ctl().run([&["--timeout", "4s"], command].concat());
        assert!(ran.code != 0 && ran.stdout.is_empty(), "{ran}");
        ran.stderr.contains("n1 cannot write its admin log").then_some(()).ok_or_else(|| ran.to_string())
    });
}
