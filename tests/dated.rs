//! A cluster whose date a test sets, so that windows end without waiting. The date starts at 01:00 UTC tomorrow, so no
//! window of a day or longer ends unless the test wants that.

use std::{fs, path::PathBuf};
use tests::{Cluster, Ctl, admin::now_ms, cluster::Node, eventually, json::number};

pub const HOUR_MS: u64 = 3_600_000;
pub const DAY_MS: u64 = 24 * HOUR_MS;

pub struct DatedCluster {
    pub cluster: Cluster,
    /// How far the nodes' clocks are ahead of the machine's.
    pub offset_ms: u64,
    /// Whether `quoratectl` gets the same date from `faketime`, as certificates that are issued after a step require.
    pub moves_clients: bool,
}

/// The node's fault injection file.
pub fn faults(node: &Node) -> PathBuf {
    node.directory.join("faults.toml")
}

fn set_offset(node: &Node, offset_ms: u64) {
    let file = faults(node);
    fs::write(file.with_extension("new"), format!("utc_offset_ms = {offset_ms}\n")).unwrap();
    fs::rename(file.with_extension("new"), file).unwrap();
}

/// Makes a node take its date from its fault injection file.
pub fn obey_faults(node: &mut Node) {
    set_offset(node, 0);
    let words = ["sh", "-c", r#"exec "$@" --unsafe-test-faults "$0""#];
    node.under = words.into_iter().map(str::to_owned).chain([faults(node).display().to_string()]).collect();
}

impl DatedCluster {
    pub fn start(count: usize) -> Self {
        Self::of(Cluster::start_changed(count, obey_faults))
    }

    /// Takes over a cluster whose nodes [`obey_faults`].
    pub fn of(cluster: Cluster) -> Self {
        cluster.nodes.iter().for_each(Node::wait_for_authority_key);
        let mut dated = Self { cluster, offset_ms: 0, moves_clients: false };
        dated.go_to(dated.midnight_ms() + HOUR_MS);
        dated
    }

    pub fn ctl(&self) -> Ctl {
        let (ctl, offset) = (self.cluster.ctl(), format!("+{}", self.offset_ms / 1000));
        if self.moves_clients { ctl.under(&["faketime", "--exclude-monotonic", "-f", &offset]) } else { ctl }
    }

    pub fn now_ms(&self) -> u64 {
        now_ms() + self.offset_ms
    }

    /// The end of the cluster's day.
    pub fn midnight_ms(&self) -> u64 {
        (self.now_ms() / DAY_MS + 1) * DAY_MS
    }

    /// Moves the date forward, and waits until the cluster has followed. From about 10 days on, nodes renew their
    /// certificates, and clients need the same date.
    pub fn go_to(&mut self, wall_ms: u64) {
        self.offset_ms = wall_ms - now_ms();
        self.cluster.nodes.iter().for_each(|node| set_offset(node, self.offset_ms));
        eventually("the cluster follows the date", || {
            let accepted = self.ctl().run_json(["cluster", "accept-date", "--yes"]);
            let clock = self.ctl().json_soon(&["cluster", "clock"]);
            if number(&clock, "wall_ms") >= wall_ms { Ok(()) } else { Err(format!("{clock} after {accepted}")) }
        });
    }
}
