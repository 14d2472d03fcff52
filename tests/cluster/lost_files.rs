//! A node whose files are deleted while it runs acknowledges nothing more, and stops with the remedy.

use std::fs;
use tests::{
    Cluster,
    cluster::Node,
    json::{find, list},
};

fn empty_data_directory(node: &Node) {
    for entry in fs::read_dir(node.data_dir()).unwrap() {
        let path = entry.unwrap().path();
        // The test still needs the first operator's context.
        if path.ends_with("operator") {
            continue;
        }
        // The node may create a file meanwhile.
        drop(if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) });
    }
}

fn stops(node: &mut Node, file: &str) {
    let mut process = node.process.take().unwrap();
    assert_eq!(process.exit_code(), Some(1), "{}", process.tail());
    let log = process.stderr();
    let last = log.lines().last().unwrap();
    for part in [file, "was deleted, moved or replaced", &format!("`quoratectl members remove {}`", node.name)] {
        assert!(last.contains(part), "no {part:?} in {last}");
    }
    assert!(log.matches("could not be measured").count() <= 1, "{log}");
}

#[test]
#[ignore = "nodes"]
fn a_leader_and_a_follower_without_their_files_confirm_no_write_and_stop() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let (follower, last) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    empty_data_directory(cluster.node(leader));
    let written = cluster.ctl_at(last).json_soon(&["cluster", "join-token"]);
    let fenced = find(list(&written, "fence"), "name", cluster.node(leader).name.as_str()).unwrap();
    assert_eq!(fenced["state"], "expired");
    stops(cluster.node_mut(leader), "data/");

    // Without this voter, there is no majority.
    let (leader, follower) = if cluster.leader() == last { (last, follower) } else { (follower, last) };
    empty_data_directory(cluster.node(follower));
    cluster.ctl_at(leader).run_json(["--timeout", "2s", "--no-wait", "consumers", "create", "acme"]).refused(3);
    stops(cluster.node_mut(follower), "data/");
}

#[test]
fn an_idle_node_stops_for_each_file_that_a_restart_needs() {
    let mut cluster = Cluster::start(1);
    let node = cluster.node_mut(1);
    let faults = node.directory.join("faults.toml");
    fs::write(&faults, "snapshot_entries = 1").unwrap();
    node.kill();
    for name in ["snapshots", "log", "node.json", "pki", "LOCK"] {
        node.run_with(|command| _ = command.arg("--unsafe-test-faults").arg(&faults));
        node.wait_ready();
        let (path, aside) = (node.data_dir().join(name), node.directory.join(name));
        tests::eventually("a snapshot", || {
            let mut files = fs::read_dir(node.data_dir().join("snapshots")).unwrap();
            files
                .find(|file| file.as_ref().unwrap().path().extension().is_some_and(|it| it == "snapshot"))
                .ok_or("none")
        })
        .unwrap();
        fs::rename(&path, &aside).unwrap();
        stops(node, &format!("data/{name}"));
        fs::rename(&aside, &path).unwrap();
    }
}
