//! A node that starts from an older copy of its data directory, or from a damaged one, catches up or stops with the
//! remedy.

use super::rotations::rotate;
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};
use tests::{
    Cluster,
    cluster::{Node, PATIENT},
    eventually,
    json::list,
};

/// Copies the data directory of a node that is stopped for the purpose.
fn copy(node: &mut Node) -> PathBuf {
    let copy = node.directory.join("copy");
    node.stop();
    assert!(Command::new("cp").arg("-a").arg(node.data_dir()).arg(&copy).status().unwrap().success());
    node.run();
    node.wait_ready();
    copy
}

fn restore(node: &mut Node, copy: &Path) {
    node.stop();
    fs::remove_dir_all(node.data_dir()).unwrap();
    fs::rename(copy, node.data_dir()).unwrap();
}

/// Starts a node, which must end with this cause and the remedy.
fn stops(node: &mut Node, cause: &str) {
    node.run();
    let mut process = node.process.take().unwrap();
    let status = eventually("the node stops", || process.ended().ok_or_else(|| process.tail()));
    let (log, remove) = (process.stderr(), format!("`quoratectl members remove {}`", node.name));
    let last = log.lines().last().unwrap();
    // 78 if its own files show the fault, and 1 if the cluster does.
    assert!(matches!(status.code(), Some(1 | 78)), "{log}");
    for part in [cause, &remove, node.data_dir().to_str().unwrap(), "`quorate join --config"] {
        assert!(last.contains(part), "no {part:?} in {last}");
    }
}

#[test]
#[ignore = "nodes"]
fn a_voter_stops_until_it_has_joined_again_and_a_learner_catches_up() {
    let mut cluster = Cluster::start_with(3, &[PATIENT]);
    cluster.add(&["--learner"]);
    let (ctl, voter) = (cluster.ctl(), cluster.leader() % 3 + 1);
    let copies = [voter, 4].map(|place| (place, copy(cluster.node_mut(place))));
    ctl.apply("consumers: {acme: {}}");
    for (place, copy) in &copies {
        restore(cluster.node_mut(*place), copy);
    }
    stops(cluster.node_mut(voter), "that this node acknowledged are missing");
    cluster.node_mut(4).run();
    cluster.node_mut(4).wait_ready();

    // The next leader does not know what the node acknowledged.
    let leader = cluster.leader();
    ctl.json_soon(&["cluster", "transfer-leader"]);
    assert_ne!(cluster.leader(), leader);
    stops(cluster.node_mut(voter), "that this node acknowledged are missing");

    ctl.json_soon(&["members", "remove", &cluster.node(voter).name, "--yes"]);
    eventually("the member is forgotten", || {
        let status = cluster.status();
        if list(&status, "nodes").len() == 3 { Ok(()) } else { Err(status) }
    });
    let (peer, token) = (cluster.node(leader).cluster.clone(), cluster.token());
    let node = cluster.node_mut(voter);
    fs::remove_dir_all(node.data_dir()).unwrap();
    let joined = node.quorate("join", &["--peer", &peer, "--token", &token]);
    assert_eq!(joined.code, 0, "{joined}");
    node.run();
    cluster.wait_until_voting(3);
}

/// With two voters, the stop costs the majority. Either node can then continue alone.
#[test]
#[ignore = "nodes"]
fn a_stopped_voter_can_still_be_recovered_as_the_only_member() {
    let mut cluster = Cluster::start_with(2, &[PATIENT]);
    cluster.node(2).wait_for_authority_key();
    let copy = copy(cluster.node_mut(2));
    cluster.ctl().apply("consumers: {acme: {}}");
    restore(cluster.node_mut(2), &copy);
    stops(cluster.node_mut(2), "`quorate recover`");
    cluster.node_mut(1).kill();
    let recovered = cluster.node(2).quorate("recover", &["--force-new-cluster"]);
    assert_eq!(recovered.code, 0, "{recovered}");
    cluster.node_mut(2).run();
    cluster.node_mut(2).wait_ready();
}

#[test]
#[ignore = "nodes"]
fn a_copy_from_before_two_ca_rotations_and_a_damaged_log_stop_with_the_remedy() {
    let mut cluster = Cluster::first("");
    cluster.add(&["--learner"]);
    let copy = copy(cluster.node_mut(2));
    rotate(&cluster.ctl());
    rotate(&cluster.ctl());
    let node = cluster.node_mut(2);
    restore(node, &copy);
    stops(node, "the cluster has retired the CA");

    let segment = fs::read_dir(node.data_dir().join("log")).unwrap().map(|file| file.unwrap().path()).min().unwrap();
    let mut bytes = fs::read(&segment).unwrap();
    bytes[200] ^= 1;
    fs::write(&segment, bytes).unwrap();
    stops(node, "damaged at byte");
}

#[test]
#[ignore = "nodes"]
fn only_a_known_voter_stops_an_outdated_copy_wherever_it_has_moved() {
    let mut cluster = Cluster::first("");
    cluster.add(&["--learner"]);
    let copy = copy(cluster.node_mut(2));
    rotate(&cluster.ctl());
    restore(cluster.node_mut(2), &copy);
    cluster.node_mut(1).stop();

    let other = Cluster::first_beside("");
    let node = cluster.node_mut(2);
    node.run_with(|command| _ = command.env("QUORATE_CLUSTER_PEERS", &other.node(1).cluster));
    let process = node.process.as_mut().unwrap();
    eventually("the remedy is logged", || {
        if process.stderr().contains("older than a CA rotation. Remove the member") {
            Ok(())
        } else {
            Err(process.tail())
        }
    });
    assert!(process.ended().is_none());
    node.kill();

    cluster.node_mut(1).renumber();
    cluster.node_mut(1).run();
    let moved = cluster.node(1).cluster.clone();
    cluster.node_mut(2).environment.push(("QUORATE_CLUSTER_PEERS", moved));
    stops(cluster.node_mut(2), "the cluster has retired the CA");
}
