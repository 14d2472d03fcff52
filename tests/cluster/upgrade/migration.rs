//! `quorate migrate` on the cluster of commit 8528e00: wrong input, interruptions, and which nodes are trusted
//! afterwards. `clusters.rs` checks that the data is whole.

use super::{
    archive::{Archive, finalize, releases},
    clusters::{
        ADMIN, assert_serve_nothing, certificates, check_keys, connect_upstream, nodes, run, start,
        wait_for_equal_states, wait_until_ready,
    },
    files,
};
use std::{fs, path::Path, process::Command};
use tests::{
    Ran,
    cluster::Node,
    eventually,
    json::{number, text},
};

fn archive() -> Option<Archive> {
    Archive::unpack(&releases().join("clusters/8528e00.tar.xz"))
}

fn migrate(node: &Node, certificates: &Path, options: &[&str]) -> Ran {
    node.quorate("migrate", &[&["--certificates", certificates.to_str().unwrap()], options].concat())
}

fn assert_fails(ran: &Ran, message: &str) {
    assert!(ran.code == 1 && ran.stderr.contains(message), "expected {message:?}: {ran}");
}

fn assert_migrated(ran: &Ran) {
    assert!(ran.code == 0 && ran.stdout.contains("is migrated"), "{ran}");
}

#[test]
#[ignore = "tools"]
fn wrong_certificates_and_missing_data_stop_the_migration_before_it_begins() {
    let Some(archive) = archive() else { return };
    let nodes = nodes(&archive);
    let node = &nodes[0];
    nodes.iter().for_each(|node| assert_fails(&node.quorate("run", &[]), "quorate migrate"));
    assert_fails(&node.quorate("migrate", &[]), "no certificate is given for node 2 (n2), node 3 (n3)");
    assert_fails(&migrate(node, &certificates(&archive, &nodes[..2]), &[]), "given for node 3 (n3).");
    assert_fails(&migrate(node, &certificates(&archive, &nodes[1..]), &[]), "certificate of this node");
    for foreign in ["data-never-run/pki/node.pem", "n1/data/operator/operator.pem"] {
        assert_fails(&migrate(node, &archive.path(foreign), &[]), "certificate 1 does not belong to a node");
    }
    assert_fails(&migrate(node, &archive.path("facts.json"), &[]), "--print-certificate");
    let all = certificates(&archive, &nodes);
    assert_fails(&migrate(node, &all, &["--without", "2"]), "--without 2 names a node");
    for folder in ["log", "checkpoint"] {
        fs::remove_dir_all(nodes[2].data_dir().join(folder)).unwrap();
    }
    assert_fails(&migrate(&nodes[2], &all, &[]), "holds no state");
    assert!(nodes.iter().all(|node| !node.data_dir().join("migrating").exists()));

    // As an editor on Windows saves it.
    fs::write(&all, format!("\u{feff}{}", fs::read_to_string(&all).unwrap().replace('\n', "\r\n"))).unwrap();
    assert_migrated(&migrate(node, &all, &[]));
}

#[test]
#[ignore = "tools"]
fn an_interrupted_migration_can_be_repeated() {
    let Some(archive) = archive() else { return };
    let mut nodes = nodes(&archive);
    let all = certificates(&archive, &nodes);
    let [first, second, third] = nodes.each_ref().map(Node::data_dir);

    // Interrupted before `node.json` is replaced, with the new files half written.
    fs::create_dir(first.join("node.new")).unwrap();
    assert_fails(&migrate(&nodes[0], &all, &[]), "node.new");
    fs::remove_dir(first.join("node.new")).unwrap();
    for file in ["log", "snapshots"].iter().flat_map(|folder| files(&first.join(folder))) {
        let bytes = fs::read(&file).unwrap();
        fs::write(file, &bytes[..bytes.len() / 2]).unwrap();
    }
    // Interrupted after the first folder has moved.
    fs::create_dir(second.join("migrating")).unwrap();
    fs::rename(second.join("log"), second.join("migrating/log")).unwrap();
    for node in &nodes {
        assert_fails(&node.quorate("run", &[]), "quorate migrate");
        assert_migrated(&migrate(node, &all, &[]));
    }
    // Interrupted after `node.json` is replaced.
    fs::rename(third.join("before-migration"), third.join("migrating")).unwrap();
    assert_eq!(migrate(&nodes[2], &all, &[]).code, 0);
    assert!(third.join("before-migration/log").exists());

    let last_entry = |node: &Node| number(&node.quorate("recover", &["-o", "json"]).done(), "index");
    assert!(last_entry(&nodes[0]) > last_entry(&nodes[1]), "the leader keeps its uncommitted entries");
    start(&archive, &mut nodes);
    wait_for_equal_states(&nodes);
    let _upstream = connect_upstream(&archive.ctl(ADMIN, &nodes[0]), &archive.facts);
    nodes.iter().for_each(|node| check_keys(node, &archive.facts));
}

#[test]
#[ignore = "tools"]
fn only_nodes_whose_certificates_were_given_are_trusted() {
    let Some(_) = tests::programs::installed("curl") else { return };
    let Some(archive) = archive() else { return };
    let mut nodes = nodes(&archive);
    let two = certificates(&archive, &nodes[1..]);
    nodes[1..].iter().for_each(|node| assert_migrated(&migrate(node, &two, &["--without", "1"])));
    run(&archive, &mut nodes[1..]);
    let ctl = archive.ctl(ADMIN, &nodes[1]);
    assert_serve_nothing(&nodes[1..], &ctl);

    // The former leader is still a voter, and has a valid certificate and the CA key.
    let peer = nodes[1].cluster.clone();
    assert!(is_rejected_for_its_key(&nodes[0], &peer));
    assert!(!is_rejected_for_its_key(&nodes[2], &peer));

    ctl.json_soon(&["members", "remove", "1", "--yes"]);
    finalize(&ctl);
    wait_until_ready(&mut nodes[1..]);
    let _upstream = connect_upstream(&ctl, &archive.facts);
    check_keys(&nodes[2], &archive.facts);

    let mut newcomer = Node::prepare(&archive.path(""), "n4", "");
    archive.run(&mut newcomer, &["--peer", &peer, "--token", text(&archive.facts, "join_token")]);
    wait_for_log(&newcomer, "this is not a join token");
    let token = ctl.json(["cluster", "join-token"]);
    newcomer.kill();
    archive.run(&mut newcomer, &["--peer", &peer, "--token", text(&token, "token")]);
    check_keys(newcomer.wait_ready(), &archive.facts);
}

#[test]
#[ignore = "tools"]
fn a_cluster_with_an_external_ca_is_migrated_without_the_ca_key() {
    let Some(archive) = archive() else { return };
    let mut nodes = nodes(&archive);
    // These two things distinguish the data directory of such a cluster.
    for data in nodes.iter().map(Node::data_dir) {
        let identity = fs::read_to_string(data.join("node.json")).unwrap();
        fs::write(data.join("node.json"), identity.replacen('{', r#"{"signed_outside": true,"#, 1)).unwrap();
        let is_key = |file: &&std::path::PathBuf| file.file_name().unwrap().to_str().unwrap().starts_with("authority-");
        files(&data.join("pki")).iter().filter(is_key).for_each(|file| fs::remove_file(file).unwrap());
    }
    let all = certificates(&archive, &nodes);
    nodes.iter().for_each(|node| assert_migrated(&migrate(node, &all, &[])));
    start(&archive, &mut nodes);
    wait_for_equal_states(&nodes);
    let ctl = archive.ctl(ADMIN, &nodes[0]);
    let _upstream = connect_upstream(&ctl, &archive.facts);
    nodes.iter().for_each(|node| check_keys(node, &archive.facts));
    let rotation = ctl.run_json(["ca", "rotate", "--yes"]);
    assert!(rotation.code != 0 && rotation.to_string().contains("signed_outside"), "{rotation}");
}

/// Makes an empty Raft call with the node's certificate.
fn is_rejected_for_its_key(node: &Node, peer: &str) -> bool {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--include", "--insecure", "--http2", "--noproxy", "*", "--max-time", "60", "--data", ""]);
    curl.args(["--header", "content-type: application/grpc", "--cert"]).arg(node.data_dir().join("pki/node.pem"));
    let response = curl.arg(format!("https://{peer}/quorate.peer.v1.Raft/Vote")).output().unwrap().stdout;
    let response = String::from_utf8_lossy(&response).replace("%20", " ");
    assert!(response.contains("grpc-status"), "{response}");
    response.contains("does not match that node's registered key")
}

fn wait_for_log(node: &Node, message: &str) {
    eventually(message, || {
        let log = node.process.as_ref().unwrap().stderr();
        if log.contains(message) { Ok(()) } else { Err(log) }
    });
}

#[test]
#[ignore = "tools"]
fn a_first_node_that_has_never_run_needs_no_certificates() {
    let Some(archive) = archive() else { return };
    let mut node = archive.node("never-run", "data-never-run");
    assert_migrated(&node.quorate("migrate", &[]));
    archive.run(&mut node, &[]);
    let ctl = archive.ctl("never-run/data/operator/context.toml", &node);
    finalize(&ctl);
    node.wait_ready();
    ctl.apply("consumers: { acme: {} }");
}
