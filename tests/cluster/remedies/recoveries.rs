//! The remedy for nodes that a recovery has left behind.

use super::{Cured, Row};
use tests::{Cluster, cluster::Node, eventually};

/// A site with two of three voters gets its power back after the third was recovered.
pub(super) fn old_nodes_running(row: Row) -> Option<Cured> {
    let mut cluster = Cluster::start(3);
    cluster.nodes.iter().for_each(Node::wait_for_authority_key);
    // A node stops if its own leader tells it that it was removed, so the survivor must not be that leader.
    let survivor = if cluster.leader() == 3 { 2 } else { 3 };
    let old = [1, 5 - survivor];
    for place in [survivor].into_iter().chain(old) {
        cluster.node_mut(place).kill();
    }
    cluster.node(survivor).quorate("recover", &["--force-new-cluster", "-o", "json"]).done();
    cluster.node_mut(survivor).run();
    cluster.node_mut(survivor).wait_ready();
    let ctl = cluster.ctl_at(survivor);
    ctl.json_soon(&["cluster", "trust", "--yes"]);
    assert!(!ctl.run_json(["cluster", "health"]).stdout.contains("old_nodes_running"));

    old.iter().for_each(|place| cluster.node_mut(*place).run());
    let names = old.map(|place| format!("{} at {}", cluster.node(place).name, cluster.node(place).cluster));
    eventually("health names both old nodes", || {
        let health = ctl.run_json(["cluster", "health"]).stdout;
        if names.iter().all(|name| health.contains(name)) { Ok(()) } else { Err(health) }
    });
    // They are named, and not stopped.
    old.iter().for_each(|place| _ = cluster.node_mut(*place).wait_ready());
    row.cure(&ctl, "stop them", || old.iter().for_each(|place| cluster.node_mut(*place).kill()))
}
