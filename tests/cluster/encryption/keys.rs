//! Keys that are rotated, missing or wrong.

use super::{assert_refused, assert_serves, files, plant, save, snapshot, utf8};
use rustix::process::Signal;
use std::{fs, os::unix::fs::symlink};
use tests::{
    Cluster, Upstream,
    client::get,
    cluster::{Node, quorate},
    eventually,
    json::{list, text},
    key_file::new_key,
    load::Load,
};

/// Waits until every node has this many keys, and returns their ids.
fn key_ids(cluster: &Cluster, count: usize) -> Vec<String> {
    eventually("all nodes have the keys", || {
        let status = cluster.status();
        let all = Vec::from_iter(list(&status, "nodes").iter().map(|node| &node["encryption_key_ids"]));
        let ids: Vec<String> = serde_json::from_value(all[0].clone()).unwrap_or_default();
        if ids.len() == count && all.iter().all(|other| *other == all[0]) { Ok(ids) } else { Err(status.to_string()) }
    })
}

#[test]
#[ignore = "nodes"]
fn keys_are_rotated_under_traffic() {
    let (upstream, old, new) = (Upstream::echo(), new_key(), new_key());
    let mut cluster = Cluster::start_changed(3, |node| node.encrypt_with(&[&old]));
    let api_key = plant(&cluster, &upstream);
    cluster.nodes.iter().for_each(|node| assert_serves(node, &api_key));
    let (old_id, before) = (key_ids(&cluster, 1).remove(0), save(&cluster, "before"));
    let load = Load::start(3, |number| {
        let (client, api_key) = (cluster.nodes[number].client(), api_key.clone());
        move || {
            let response = client.try_send(get("/orders").key(&api_key))?;
            if response.status == 200 { Ok(()) } else { Err(response.to_string()) }
        }
    });

    // Without a signal, as when a vault's agent replaces the file.
    cluster.nodes.iter().for_each(|node| node.encrypt_with(&[&old, &new]));
    assert!(key_ids(&cluster, 2).contains(&old_id));
    let during = save(&cluster, "during");
    for node in &mut cluster.nodes {
        node.encrypt_with(&[&new]);
        node.process.as_mut().unwrap().signal(Signal::HUP);
    }
    let new_id = key_ids(&cluster, 1).remove(0);
    assert!(new_id != old_id && cluster.ctl().run(["cluster", "status"]).stdout.contains(&new_id));
    let after = save(&cluster, "after");
    load.wait_for_more(10);
    assert_eq!(load.stop().failures, Vec::<String>::new());

    let node = cluster.node_mut(1);
    assert_refused(&snapshot(node, "inspect", &before, &[]), &[&old_id, &new_id]);
    assert_eq!(list(&snapshot(node, "inspect", &during, &[]).done(), "encryption_key_ids").len(), 2);
    assert_eq!(list(&snapshot(node, "inspect", &after, &[]).done(), "encryption_key_ids"), [new_id.as_str()]);
    node.kill();
    node.encrypt_with(&[&old]);
    assert_refused(&node.quorate("run", &[]), &[&old_id, &new_id]);

    // A start applies the file too.
    for keys in [&[new.as_str(), &old][..], &[old.as_str()]] {
        node.encrypt_with(keys);
        node.run();
        assert_serves(node.wait_ready(), &api_key);
        node.kill();
    }
}

#[test]
#[ignore = "nodes"]
fn a_wrong_or_missing_key_changes_no_file() {
    let (key, wrong) = (new_key(), new_key());
    let mut cluster = Cluster::start_changed(1, |node| node.encrypt_with(&[&key]));
    let (id, token) = (key_ids(&cluster, 1).remove(0), cluster.token());

    // A running node does not lock out the right key for one that replaces it by mistake.
    cluster.node(1).encrypt_with(&[&wrong]);
    eventually("health reports the file", || {
        let health = cluster.ctl().run(["cluster", "health"]);
        if health.stdout.contains("key_file_unusable") && health.stdout.contains(&id) { Ok(()) } else { Err(health) }
    });
    assert_eq!(key_ids(&cluster, 1), [id.as_str()]);

    let node = cluster.node_mut(1);
    node.kill();
    let (before, config) = (files(&node.data_dir()), node.config());
    let context = node.directory.join("rescue");
    let assert_all_refused = |words: &[&str]| {
        // `run` waits for a missing file.
        let run = node.key_file().exists().then_some(&["run"][..]);
        for command in run.into_iter().chain([
            &["init"][..],
            &["join", "--peer", &node.cluster, "--token", &token],
            &["recover", "--force-new-cluster"],
            &["migrate"],
            &["operators", "create", "rescue", "--context-dir", utf8(&context)],
        ]) {
            let ran = quorate(&[command, &["--config", utf8(&config)]].concat());
            assert_refused(&ran, words);
            assert!(!ran.stderr.contains(&key[..40]) && !ran.stderr.contains(&wrong[..40]), "{ran}");
            assert!(files(&node.data_dir()) == before, "{ran}");
        }
        assert_refused(&quorate(&["check", utf8(&config)]), words);
    };
    assert_all_refused(&[&id, "the key file has only", "encryption.key_file"]);
    fs::write(node.key_file(), format!("{key}\n{}\n", &wrong[..41])).unwrap();
    assert_all_refused(&["encryption.key_file", "line 2"]);
    fs::remove_file(node.key_file()).unwrap();
    assert_all_refused(&["encryption.key_file", "No such file"]);
    let settings = fs::read_to_string(&config).unwrap();
    fs::write(&config, settings.split("[encryption]").next().unwrap()).unwrap();
    assert_all_refused(&[&id, "no key file was given", "encryption.key_file"]);

    node.encrypt_with(&[&key]);
    node.run();
    node.wait_ready();
    let created =
        quorate(&["operators", "create", "rescue", "--context-dir", utf8(&context), "--config", utf8(&config)]);
    assert_eq!(created.code, 0, "{created}");
}

#[test]
fn a_node_waits_for_its_key_file_and_can_be_stopped_meanwhile() {
    let key = new_key();
    let mut cluster = Cluster::start_changed(1, |node| node.encrypt_with(&[&key]));
    let node = cluster.node_mut(1);
    let waits = |node: &mut Node, why: &str| {
        node.run();
        eventually("the node says that it waits", || {
            let log = node.process.as_ref().unwrap().stderr();
            if log.contains("waiting for the key file") && log.contains(why) { Ok(()) } else { Err(log) }
        });
    };
    node.kill();
    fs::write(node.key_file(), "").unwrap();
    waits(node, "it is empty");
    assert_eq!(node.stop(), Some(0));
    fs::remove_file(node.key_file()).unwrap();
    waits(node, "it does not exist");
    node.encrypt_with(&[&key]);
    node.wait_ready();
}

#[test]
fn settings_that_would_leave_data_or_keys_readable_are_refused() {
    let (folder, key) = (tempfile::tempdir().unwrap(), new_key());
    let plain = Node::prepare(folder.path(), "plain", "");
    assert_eq!(plain.quorate("init", &[]).code, 0);
    plain.encrypt_with(&[&key]);
    let before = files(&plain.data_dir());
    assert_refused(&plain.quorate("run", &[]), &["holds unencrypted data", "join it again"]);
    assert!(files(&plain.data_dir()) == before);

    let node = Node::prepare(folder.path(), "new", "");
    node.encrypt_with(&[&key]);
    assert_eq!(quorate(&["check", utf8(&node.config())]).code, 0);
    assert_refused(&node.quorate("init", &[]), &["--context-dir"]);
    assert_refused(&node.quorate("init", &["--context-dir", utf8(&node.data_dir().join("x"))]), &["--context-dir"]);
    let link = folder.path().join("link");
    symlink(&node.directory, &link).unwrap();
    let context = folder.path().join("context");
    let init = |more: &[&str]| node.quorate("init", &[&["--context-dir", utf8(&context)], more].concat());
    assert_refused(&init(&["--encryption-key-file", utf8(&node.data_dir().join("keys"))]), &["inside data_dir"]);
    assert_refused(&init(&["--gateway-secret-files", utf8(&link)]), &["inside gateway.secret_files"]);
    assert_refused(&init(&["--backup-folder", utf8(&node.directory)]), &["inside backup.folder"]);
    assert!(!node.data_dir().exists());
    assert_eq!(init(&[]).code, 0);
    assert!(files(&node.data_dir())[std::path::Path::new("first-entry.json")].starts_with(b"QUORE"));
}

#[test]
fn a_pool_node_joins_again_with_keys_that_were_rotated_while_it_was_down() {
    let key = new_key();
    let cluster = Cluster::start_changed(1, |node| node.encrypt_with(&[&key]));
    let token = cluster.ctl().json(["cluster", "join-token", "--nodes", "2"]);
    let mut node = cluster.prepare("pool");
    node.environment.push(("QUORATE_JOIN_TOKEN", text(&token, "token").to_owned()));
    node.environment.push(("QUORATE_JOIN_PEER", cluster.peer()));
    for key in [key, new_key()] {
        node.encrypt_with(&[&key]);
        node.run();
        node.wait_ready();
        assert_eq!(node.stop(), Some(0));
    }
}
