//! What a node does with environment variables that are not settings.

use serde_json::json;
use std::process::Command;
use tests::{Cluster, client::get, cluster::Node, eventually, programs};

#[test]
fn a_misspelt_variable_stops_the_program() {
    let folder = tempfile::tempdir().unwrap();
    let node = Node::prepare(folder.path(), "n1", "");
    for (variable, meant) in [
        ("QUORATE_GATEWAY_BODY_BYTES_MAXX", "QUORATE_GATEWAY_BODY_BYTES_MAX"),
        ("QUORATE_ENCRYPTION_KEYFILE", "QUORATE_ENCRYPTION_KEY_FILE"),
        ("QUORATE_zone", "QUORATE_ZONE"),
    ] {
        let mut command = Command::new(programs::quorate());
        let ran = command.args(["init", "--config"]).arg(node.config()).env(variable, "a-secret").output().unwrap();
        let error = format!("quorate: the environment variable {variable} is not a setting: did you mean {meant}?\n");
        assert_eq!((ran.status.code(), &*String::from_utf8_lossy(&ran.stderr)), (Some(1), &*error));
    }
    assert!(!node.data_dir().exists());
}

#[test]
fn variables_of_kubernetes_and_of_other_programs_do_not_stop_a_node() {
    let foreign = [
        "QUORATE_PORT",
        "QUORATE_SERVICE_HOST",
        "QUORATE_DECISIONS_SERVICE_HOST",
        "QUORATE_DECISIONS_SERVICE_PORT_DECISIONS",
        "QUORATE_DECISIONS_PORT_8081_TCP_ADDR",
        "QUORATE_CONTEXT",
        "QUORATE_HOME",
        "QUORATE_NODE",
        "QUORATE_TOKEN",
        "QUORATE_GATEWAY_URL",
    ];
    let cluster = Cluster::start_with(1, &foreign.map(|variable| (variable, "x")));
    let node = cluster.node(1);
    assert_eq!(node.ops().send(get("/status")).ok().json()["raft"]["voters"], json!(["n1"]));
    let log = eventually("a warning", || {
        let log = node.process.as_ref().unwrap().stderr();
        if log.contains("QUORATE_GATEWAY_URL") { Ok(log) } else { Err(log) }
    });
    assert_eq!(log.matches("is not a setting").count(), 1, "{log}");
}
