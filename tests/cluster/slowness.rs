//! Slow links and disks do not stop the cluster, operators can see them, and the leader returns to its zones.

use super::wrong_date::{run, tell};
use std::{fs, time::Duration};
use tests::{
    Cluster,
    client::get,
    cluster::Node,
    eventually, eventually_within,
    json::{find, list},
    partition::Links,
};

const LIMITED: &str = "
limits:
  each: { rate: 1000/s, per: 'header:X-Caller', max_subjects: 100000 }
routes:
  each: { paths: [/each], respond: { status: 200 }, authenticate: [none], policies: off, limits: [each] }
";

/// A voter that has restarted must run for 30 s before leadership returns to it.
const RETURN: Duration = Duration::from_secs(120);

fn raft_status(node: &Node) -> serde_json::Value {
    node.ops().send(get("/status")).ok().json()["raft"].clone()
}

fn leads(node: &Node) -> Result<(), String> {
    let status = raft_status(node);
    if status["role"] == "leader" { Ok(()) } else { Err(status.to_string()) }
}

/// Waits until one of these nodes leads, and each has served a new caller, which needs a log entry.
fn serve_by_themselves(nodes: &[&Node]) {
    eventually("one of them leads", || nodes.iter().find_map(|node| leads(node).ok()).ok_or("none"));
    for node in nodes {
        let caller = format!("{}-{}", node.name, raft_status(node)["term"]);
        eventually("a new caller is served", || {
            let answer = node.client().try_send(get("/each").header("x-caller", &caller))?;
            if answer.status == 200 { Ok(()) } else { Err(answer.to_string()) }
        });
    }
}

fn others(cluster: &Cluster, place: usize) -> Vec<&Node> {
    (1..=3).filter(|other| *other != place).map(|other| cluster.node(other)).collect()
}

fn metric(node: &Node, name: &str) -> f64 {
    let metrics = node.ops().send(get("/metrics")).ok().text();
    metrics.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).unwrap_or_else(|| panic!("{metrics}"))
}

#[test]
#[ignore = "nodes"]
fn slow_disks_are_reported_and_elect_a_leader_after_a_stop_and_after_a_crash() {
    let mut cluster = Cluster::start(3);
    cluster.ctl().apply(LIMITED);
    for node in &mut cluster.nodes {
        node.stop();
        tell(node, 0);
        run(node);
        node.wait_ready();
    }
    for node in &cluster.nodes {
        fs::write(node.directory.join("faults.toml"), "sync_delay_ms = 300").unwrap();
    }
    let mut writes = (0..).map(|count| format!("c{count}"));
    eventually("every node shows its sync time", || {
        cluster.ctl().json_soon(&["consumers", "create", &writes.next().unwrap(), "--no-wait"]);
        let status = cluster.status();
        let is_shown = list(&status, "nodes").iter().all(|node| node["sync_us"].as_u64() >= Some(300_000));
        let is_exported = cluster.nodes.iter().all(|node| metric(node, "quorate_raft_sync_seconds ") >= 0.3);
        if is_shown && is_exported { Ok(()) } else { Err(status.to_string()) }
    });
    let first = cluster.leader();
    cluster.node_mut(first).stop();
    serve_by_themselves(&others(&cluster, first));
    run(cluster.node_mut(first));
    cluster.node_mut(first).wait_ready();
    let second = cluster.leader();
    cluster.node_mut(second).kill();
    serve_by_themselves(&others(&cluster, second));
}

#[test]
#[ignore = "nodes"]
fn voters_replace_a_leader_whose_link_is_slow_and_show_the_round_trip() {
    let links = Links::default();
    let cluster = Cluster::start_changed(3, |node| links.attach(node));
    cluster.ctl().apply(LIMITED);
    let place = cluster.leader();
    let (slow, healthy) = (cluster.node(place), others(&cluster, place));
    links.delay(slow, Duration::from_millis(170));
    serve_by_themselves(&healthy);
    eventually("the round trip is shown", || {
        let status = cluster.ctl_at(place % 3 + 1).json_soon(&["cluster", "status"]);
        let shown =
            find(list(&status, "nodes"), "name", slow.name.as_str()).and_then(|node| node["round_trip_us"].as_u64());
        let is_exported = metric(slow, "quorate_raft_round_trip_seconds ") >= 0.33;
        if shown >= Some(330_000) && is_exported { Ok(()) } else { Err(status.to_string()) }
    });
}

#[test]
#[ignore = "nodes"]
fn the_leader_moves_to_its_zones_and_returns_after_a_restart() {
    let mut cluster = Cluster::start_changed(3, |node| {
        let zone = format!("zone-{}", node.name);
        node.environment.push(("QUORATE_ZONE", zone));
    });
    let set =
        |cluster: &Cluster, zones: &str| cluster.ctl().run(["cluster", "settings", "set", "--leader-zones", zones]);
    let mistyped = set(&cluster, "zone-n3,zone-n4");
    assert!(mistyped.code != 0 && mistyped.stderr.contains(r#"zone "zone-n4": name one of"#), "{mistyped}");
    assert_eq!(set(&cluster, "zone-n3").code, 0);
    assert_eq!(cluster.ctl().json(["cluster", "settings"])["leader_zones"], serde_json::json!(["zone-n3"]));
    eventually_within(RETURN, "n3 leads", || leads(cluster.node(3)));
    cluster.node_mut(3).stop();
    cluster.node_mut(3).run();
    cluster.node_mut(3).wait_ready();
    assert!(leads(cluster.node(3)).is_err(), "it may be in a crash loop");
    eventually_within(RETURN, "n3 leads again", || leads(cluster.node(3)));
    assert_eq!(set(&cluster, "").code, 0);
    assert!(cluster.ctl().json(["cluster", "settings"])["leader_zones"].is_null());
}
