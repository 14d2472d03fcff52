//! A command succeeds only when no process can accept what it has revoked.

use rustix::process::Signal;
use std::{fs, process::Command};
use tests::{
    Cluster,
    client::get,
    cluster::{Node, PATIENT},
    eventually,
    json::{Value, find, list, text},
    partition::Links,
};

const RESOURCES: &str = "consumers: { acme: {} }\nroutes: { a: { paths: [/a], respond: { body: ok }, policies: off } }";

fn status(node: &Node, key: &Value) -> u16 {
    node.client().send(get("/a").key(text(key, "key"))).status
}

fn state<'a>(written: &'a Value, name: &str) -> &'a str {
    text(find(list(written, "fence"), "name", name).unwrap(), "state")
}

#[test]
#[ignore = "nodes"]
fn a_short_timeout_fails_with_the_result_and_the_default_outlasts_a_lost_leader() {
    let links = Links::default();
    let cluster = Cluster::start_changed(3, |node| {
        links.attach(node);
        node.environment.push((PATIENT.0, PATIENT.1.to_owned()));
    });
    cluster.ctl().apply(RESOURCES);
    let leader = cluster.leader();
    let (ctl, name) = (cluster.ctl_at(leader % 3 + 1), &cluster.node(leader).name);
    let key = ctl.json(["keys", "create", "--consumer", "acme"]);
    links.cut(cluster.node(leader));

    let revoked = std::thread::scope(|scope| {
        let revoked = scope.spawn(|| ctl.run(["keys", "revoke", text(&key, "id")]));
        ctl.json_soon(&["cluster", "settings"]);
        // The new leader assumes that the old one has a lease of 9.5 s.
        let hurried = ctl.run_json(["--timeout", "4s", "keys", "create", "--consumer", "acme"]);
        assert!(hurried.code == 3 && hurried.stderr.contains("fence_pending"), "{hurried}");
        let created: Value = serde_json::from_str(&hurried.stdout).unwrap();
        assert_eq!(state(&created, name), "pending");
        assert_eq!(status(cluster.node(leader % 3 + 1), &created), 200);
        revoked.join().unwrap()
    });
    assert_eq!(revoked.code, 0, "{revoked}");
    assert!(revoked.stderr.contains(&format!("is committed; waiting for {name} to confirm it")), "{revoked}");
    assert_eq!(cluster.node(leader).ops().send(get("/readyz")).status, 503);
}

#[test]
#[ignore = "nodes"]
fn a_clone_does_not_confirm_for_its_original_even_under_the_next_leader() {
    let mut cluster = Cluster::start(2);
    cluster.add(&["--learner"]);
    let ctl = cluster.ctl();
    ctl.apply(RESOURCES);
    let folder = tempfile::tempdir().unwrap();
    let mut clone = Node::prepare(folder.path(), "n3", "");
    // The log goes to the original alone.
    let advertise = format!("[cluster]\nadvertise = \"{}\"\n", cluster.node(3).cluster);
    fs::write(clone.config(), fs::read_to_string(clone.config()).unwrap().replace("[cluster]\n", &advertise)).unwrap();

    for hands_over in [false, true] {
        // The clone needs the newest state to get a lease, so it is copied after each write.
        let key = ctl.json(["keys", "create", "--consumer", "acme"]);
        eventually("the clone accepts the key", || {
            clone.process = None;
            let original = cluster.node_mut(3);
            original.process.as_mut().unwrap().signal(Signal::STOP);
            drop(fs::remove_dir_all(clone.data_dir()));
            let copied = Command::new("cp").arg("-a").arg(original.data_dir()).arg(clone.data_dir()).status();
            original.process.as_mut().unwrap().signal(Signal::CONT);
            assert!(copied.unwrap().success());
            clone.run();
            has_lease_unless_behind(&clone, original)
        });
        assert_eq!(status(&clone, &key), 200);
        if hands_over {
            ctl.json(["cluster", "transfer-leader"]);
        }
        let revoked = ctl.json(["keys", "revoke", text(&key, "id")]);
        assert_eq!(clone.ops().send(get("/readyz")).status, 503, "{revoked}");
        assert_eq!(status(cluster.node(3), &key), 401);
    }
}

/// Waits until the clone is ready. Fails if a write of the cluster's own has left it behind for good.
fn has_lease_unless_behind(clone: &Node, original: &Node) -> Result<(), &'static str> {
    eventually("the clone is ready or behind", || {
        let [own, other] = [clone, original].map(|node| node.ops().try_send(get("/status")).map(|it| it.json()));
        let (own, other) = (own?, other?);
        match own["raft"]["last_index"].as_u64() {
            _ if own["ready"] == true => Ok(Ok(())),
            Some(last) if last > 0 && Some(last) < other["raft"]["committed"].as_u64() => Ok(Err("it is behind")),
            _ => Err(own.to_string()),
        }
    })
}

#[test]
fn neither_a_restart_nor_a_handover_makes_a_fence_wait_for_a_lease() {
    let mut cluster = Cluster::start_with(2, &[PATIENT]);
    for fault in ["stop", "kill", "handover"] {
        let follower = cluster.leader() % 2 + 1;
        match fault {
            "stop" => drop(cluster.node_mut(follower).stop()),
            "kill" => cluster.node_mut(follower).kill(),
            _ => drop(cluster.ctl().json(["cluster", "transfer-leader"])),
        }
        if cluster.node(follower).process.is_none() {
            cluster.node_mut(follower).run();
            cluster.node_mut(follower).wait_ready();
        }
        // A lease of 9.5 s would leave a node pending.
        let written = cluster.ctl().json(["--timeout", "5s", "consumers", "create", fault]);
        assert_eq!([state(&written, "n1"), state(&written, "n2")], ["applied"; 2], "after a {fault}");
    }
}
