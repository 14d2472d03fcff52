//! Data below the feature levels that are served: what a migrated cluster takes, a dead member, a recovery, and
//! `quorate dev`. `clusters.rs` checks that the data of every release is whole.

use super::{
    archive::{Archive, assert_exits_for_its_level, finalize, releases},
    clusters::{ADMIN, assert_serve_nothing, check_keys, connect_upstream, nodes, run, wait_until_ready},
};
use machine::{FEATURE_LEVEL_MAX, FEATURE_LEVEL_MIN};
use std::fs;
use tests::{
    Ctl, Ran,
    client::get,
    cluster::{Node, printed_context, quorate, set_first_level},
    dev::{Dev, DevOptions},
    eventually,
    json::text,
    permit::Permit,
};

/// The cluster of 0.14.0.
fn archive() -> Option<Archive> {
    Archive::unpack(&releases().join("clusters/1eb7e79.tar.xz"))
}

fn migrate(node: &Node) {
    let ran = node.quorate("migrate", &[]);
    assert!(ran.stdout.contains("is migrated"), "{ran}");
}

/// Runs a command of `quorate` for a node, at the archive's date.
fn at_its_date(archive: &Archive, node: &Node, command: &[&str]) -> Ran {
    let [faults, config] = [archive.path("faults.toml"), node.config()].map(|file| file.display().to_string());
    quorate(&[&["--unsafe-test-faults", faults.as_str()][..], command, &["--config", config.as_str()][..]].concat())
}

#[test]
#[ignore = "tools"]
fn a_migration_with_a_dead_member_ends_after_its_removal() {
    let Some(archive) = archive() else { return };
    // The leader is lost, and the cluster continues from a node that was killed and one that lags.
    let [_lost, second, third] = nodes(&archive);
    let mut nodes = [second, third];
    nodes.iter().for_each(migrate);
    run(&archive, &mut nodes);
    let ctl = archive.ctl(ADMIN, &nodes[0]);
    assert_serve_nothing(&nodes, &ctl);

    for write in ["keys create --consumer acme", "cluster join-token", "cluster finalize-upgrade --yes"] {
        eventually(&format!("`{write}` is rejected"), || {
            let ran = ctl.run_json(write.split(' '));
            assert_ne!(ran.code, 0, "{ran}");
            if ran.stderr.contains("feature_level") { Ok(()) } else { Err(ran.to_string()) }
        });
    }
    let order = at_its_date(&archive, &nodes[0], &["serve-isolated", "--for", "1h"]);
    assert!(order.stderr.contains("serves nothing until its migration"), "{order}");
    ctl.json_soon(&["snapshot", "save", archive.path("migrating.quorate").to_str().unwrap()]);

    ctl.json_soon(&["members", "remove", "n1", "--yes"]);
    finalize(&ctl);
    wait_until_ready(&mut nodes);
    let _upstream = connect_upstream(&ctl, &archive.facts);
    for node in &nodes {
        check_keys(node, &archive.facts);
        node.client().send(get("/guarded/x").key(text(&archive.facts, "created_late"))).ok();
    }
}

#[test]
#[ignore = "tools"]
fn a_node_starts_if_only_its_log_has_the_raise() {
    let Some(archive) = archive() else { return };
    let mut nodes = nodes(&archive);
    nodes.iter().for_each(migrate);
    run(&archive, &mut nodes);
    finalize(&archive.ctl(ADMIN, &nodes[0]));
    wait_until_ready(&mut nodes);

    // The directory is then like that of a node that crashed after the previous release had finalized.
    let node = &mut nodes[1];
    node.kill();
    fs::remove_file(node.data_dir().join("migrated")).unwrap();
    fs::remove_dir_all(node.data_dir().join("checkpoint")).unwrap();
    archive.run(node, &[]);
    node.wait_ready();
}

#[test]
#[ignore = "tools"]
fn a_recovery_raises_the_level_of_an_old_directory() {
    let Some(archive) = archive() else { return };
    let mut node = archive.node("n2", "data-n2");
    let ran = at_its_date(&archive, &node, &["recover", "--force-new-cluster"]);
    assert_eq!(ran.code, 0, "{ran}");
    assert!(ran.stderr.contains(&format!("continues at level {FEATURE_LEVEL_MIN}")), "{ran}");
    archive.run(&mut node, &[]);
    node.wait_ready();
    assert_eq!(node.ops().send(get("/status")).json()["feature_level"], FEATURE_LEVEL_MIN);
    let call = |key| node.client().send(get("/guarded/hidden").key(text(&archive.facts, key)));
    call("revoked_late").problem(401, "unauthenticated");
    // The key is known, and a policy forbids it this path.
    assert_eq!(call("created_late").status, 403);
}

#[test]
fn a_node_below_the_served_levels_starts_only_after_migrate() {
    let _permit = Permit::for_nodes(1);
    let folder = tempfile::tempdir().unwrap();
    let mut node = Node::prepare(folder.path(), "n1", "");
    let ctl = Ctl::new(printed_context(&node.quorate("init", &[])));
    set_first_level(&node.data_dir(), FEATURE_LEVEL_MIN - 1);
    node.run();
    assert_exits_for_its_level(&mut node);

    migrate(&node);
    node.run();
    assert_serve_nothing(std::slice::from_ref(&node), &ctl);
    assert_eq!(node.stop(), Some(0));
    // The migration of an earlier release does not count.
    fs::write(node.data_dir().join("migrated"), (FEATURE_LEVEL_MIN - 1).to_string()).unwrap();
    node.run();
    assert_exits_for_its_level(&mut node);

    migrate(&node);
    node.run();
    finalize(&ctl);
    node.wait_ready();
    ctl.apply("consumers: { acme: {} }");
}

#[test]
fn dev_migrates_an_old_folder_by_itself() {
    let folder = tempfile::tempdir().unwrap();
    let arguments = vec!["--nodes".to_owned(), "1".to_owned()];
    let options = DevOptions { data_dir: Some(folder.path().to_owned()), arguments, ..DevOptions::default() };
    let mut dev = Dev::start_with(options.clone());
    let data = dev.node(1).data_dir.clone();
    let context = dev.ready().context.parent().unwrap().to_owned();
    assert_eq!(dev.process().stop(), Some(0));
    drop(dev);

    // No archive has a folder of dev, so a new cluster at an old level takes the place of this one.
    fs::remove_dir_all(&data).unwrap();
    let [config, context] = [data.with_file_name("node.toml"), context].map(|file| file.display().to_string());
    let init = quorate(&["init", "--config", &config, "--operator", "dev", "--context-dir", &context]);
    assert_eq!(init.code, 0, "{init}");
    set_first_level(&data, FEATURE_LEVEL_MIN - 1);

    let dev = Dev::start_with(options);
    assert_eq!(dev.ctl().json(["cluster", "status"])["feature_level"], FEATURE_LEVEL_MAX);
}
