//! The remedies for nodes, their votes, disks and clocks.

use super::{Cured, Row};
use crate::cluster::{
    full_disk::{can_mount, fill, on_a_small_disk},
    health::restart,
    wrong_date::{restart_all, run, tell, tell_all},
};
use std::{fs, time::Duration};
use tests::{Cluster, free_port::free_port, json::text, partition::Links, programs::skip};

const MINUTE_MS: u64 = 60_000;

/// Kills these nodes, and starts them as the remedy.
fn start_again(row: Row, mut cluster: Cluster, places: &[usize], advice: &str) -> Option<Cured> {
    for place in places {
        cluster.node_mut(*place).kill();
    }
    row.cure(&cluster.ctl(), advice, || places.iter().for_each(|place| cluster.node_mut(*place).run()))
}

pub(super) fn no_response(row: Row) -> Option<Cured> {
    start_again(row, Cluster::start(1), &[1], "that the nodes are running")
}

pub(super) fn no_leader(row: Row) -> Option<Cured> {
    start_again(row, Cluster::start(3), &[2, 3], "start the missing voters")
}

pub(super) fn node_down(row: Row) -> Option<Cured> {
    let mut cluster = Cluster::start(3);
    cluster.node_mut(3).kill();
    row.cure_by(&cluster.ctl(), "members remove", &["n3"])
}

pub(super) fn no_failure_tolerance(row: Row) -> Option<Cured> {
    start_again(row, Cluster::start(3), &[3], "bring the voter back")
}

pub(super) fn vote_moved(row: Row) -> Option<Cured> {
    let cluster = Cluster::start(4);
    cluster.ctl().json(["cluster", "settings", "set", "--voter-timeout", "30s"]);
    start_again(row, cluster, &[3], "repair or remove the former voter")
}

pub(super) fn too_few_voters(row: Row) -> Option<Cured> {
    let cluster = Cluster::start(3);
    let ctl = cluster.ctl();
    let demoted = ctl.json(["members", "demote", "n3"]);
    assert!(demoted["notices"].to_string().contains("only 2 of 3 voters"), "{demoted}");
    row.cure_by(&ctl, "members promote", &["n3"]);
    let raised = ctl.json(["cluster", "settings", "set", "--voters", "5"]);
    assert!(raised["notices"].to_string().contains("only 3 of 5 voters"), "{raised}");
    row.cure_by(&ctl, "cluster settings set --voters", &["3"])
}

pub(super) fn membership_stuck(row: Row) -> Option<Cured> {
    let mut cluster = Cluster::start(4);
    // The spare is then no newcomer, whose vote may take a minute.
    restart_all(&mut cluster, 10 * MINUTE_MS);
    cluster.node_mut(3).kill();
    let raised = cluster.ctl().json_soon(&["cluster", "settings", "set", "--voters", "5"]);
    assert!(raised["notices"].to_string().contains("run again: n3"), "{raised}");
    row.cure(&cluster.ctl(), "bring back the voters that are down", || run(cluster.node_mut(3)))
}

pub(super) fn cluster_full(row: Row) -> Option<Cured> {
    let cluster = Cluster::start(1);
    let token = cluster.ctl().json(["cluster", "join-token", "--nodes", "99"]);
    let node = cluster.prepare("absent");
    let settings = fs::read_to_string(node.config()).unwrap();
    for number in 2..=100 {
        fs::write(node.config(), settings.replace("absent", &format!("n{number}"))).unwrap();
        let joined = node.quorate("join", &["--peer", &cluster.peer(), "--token", text(&token, "token")]);
        assert_eq!(joined.code, 0, "{joined}");
        fs::remove_dir_all(node.data_dir()).unwrap();
    }
    row.cure_by(&cluster.ctl(), "members remove", &["n100"])
}

pub(super) fn address_unreachable(row: Row) -> Option<Cured> {
    let mut cluster = Cluster::start(3);
    cluster.node_mut(3).renumber();
    restart(&mut cluster, 3, &[("QUORATE_CLUSTER_ADVERTISE", &format!("127.0.0.1:{}", free_port()))]);
    row.cure(&cluster.ctl(), "correct `cluster.advertise` on the node and restart it", || restart(&mut cluster, 3, &[]))
}

pub(super) fn no_report(row: Row) -> Option<Cured> {
    let links = Links::default();
    let cluster = Cluster::start_changed(3, |node| links.attach(node));
    links.close(cluster.node(3), true);
    row.cure(&cluster.ctl_at(1), "the network between the two nodes", || links.heal())
}

pub(super) fn node_behind(row: Row) -> Option<Cured> {
    let mut cluster = Cluster::start(3);
    let node = cluster.node_mut(3);
    node.kill();
    tell(node, 0);
    run(node);
    node.wait_ready();
    fs::write(node.directory.join("faults.toml"), "sync_delay_ms = 10000").unwrap();
    for name in ["acme", "beta"] {
        cluster.ctl().json_soon(&["consumers", "create", name, "--no-wait"]);
    }
    row.cure(&cluster.ctl(), "its disk", || tell(cluster.node(3), 0))
}

pub(super) fn node_slow(row: Row) -> Option<Cured> {
    let links = Links::default();
    let cluster = Cluster::start_changed(3, |node| links.attach(node));
    links.delay(cluster.node(3), Duration::from_millis(70));
    row.cure(&cluster.ctl(), "a faster disk or network", || links.heal())
}

pub(super) fn disk_low(row: Row) -> Option<Cured> {
    if !can_mount() {
        skip("mounting a small file system needs root");
        return None;
    }
    let mut cluster = Cluster::single("disk_free_min = \"32MiB\"\n");
    let filler = on_a_small_disk(cluster.node_mut(1));
    fill(&filler, 16 << 20);
    row.cure(&cluster.ctl(), "free up space", || fs::remove_file(filler).unwrap())
}

pub(super) use disk_low as writes_blocked;

pub(super) fn date_pending(row: Row) -> Option<Cured> {
    let mut cluster = Cluster::start(1);
    restart_all(&mut cluster, 0);
    tell_all(&cluster, 300 * MINUTE_MS);
    row.cure(&cluster.ctl(), "correct the clocks", || tell_all(&cluster, 0));
    tell_all(&cluster, 300 * MINUTE_MS);
    row.cure_by(&cluster.ctl(), "cluster accept-date", &["--yes"])
}

pub(super) fn clock_off(row: Row) -> Option<Cured> {
    let mut cluster = Cluster::start(3);
    restart_all(&mut cluster, 0);
    tell(cluster.node(3), MINUTE_MS);
    row.cure(&cluster.ctl(), "restore time synchronization", || tell(cluster.node(3), 0))
}

pub(super) fn settings_differ(row: Row) -> Option<Cured> {
    let mut cluster = Cluster::start(3);
    restart(&mut cluster, 3, &[("QUORATE_TIMING", "wan")]);
    row.cure(&cluster.ctl(), "the same settings, and restart", || restart(&mut cluster, 3, &[]))
}
