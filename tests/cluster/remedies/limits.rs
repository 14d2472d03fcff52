//! The remedy for limits that are near the cluster's capacity.

use super::{super::wrong_date::run, Cured, Row};
use futures::future::join_all;
use std::fs;
use tests::{Cluster, client::get, eventually, load::Load, runtime::runtime};

/// Requests at once, so that log entries are large.
const CONNECTIONS: usize = 100;

pub(super) fn limits_near_capacity(row: Row) -> Option<Cured> {
    let mut cluster = Cluster::start(1);
    let node = cluster.node_mut(1);
    node.stop();
    fs::write(node.directory.join("faults.toml"), "limit_load_factor = 30").unwrap();
    run(node);
    node.wait_ready();
    let (node, ctl) = (cluster.node(1), cluster.ctl());
    let apply = |per: &str| {
        ctl.apply(&format!(
            "limits:
  visitors: {{ quota: 10000000/month, {per} }}
  whole: {{ quota: 10000000/month, per: route }}
routes:
  crowd: {{ paths: [/crowd], respond: {{ status: 200 }}, authenticate: [none], policies: off, limits: [visitors] }}
  calm: {{ paths: [/calm], respond: {{ status: 200 }}, authenticate: [none], policies: off, limits: [whole] }}"
        ))
    };
    apply("per: 'header:x-caller', max_subjects: 1000000");
    let _crowd = Load::start(1, |_| {
        let mut connections: Vec<_> = (0..CONNECTIONS).map(|_| node.client().connect().unwrap()).collect();
        let mut callers = 0_u64..;
        move || {
            let sent = connections.iter_mut().zip(&mut callers).map(|(connection, caller)| {
                let path = if caller.is_multiple_of(10) { "/calm" } else { "/crowd" };
                connection.exchange(get(path).header("x-caller", &caller.to_string()))
            });
            runtime().block_on(join_all(sent)).into_iter().try_for_each(|response| response.map(drop))
        }
    });
    let shows = |line: &str| {
        eventually(line, || node.ops().send(get("/metrics")).text().contains(line).then_some(()).ok_or("it is absent"));
    };
    let near = r#"quorate_limit_near_capacity{limit="visitors",part="leader"}"#;
    let cured = row.cure(&ctl, "fewer subjects with `per`", || {
        shows(&format!("{near} 1\n"));
        let health = ctl.run(["cluster", "health"]);
        let message = "of the leader's capacity for limits is in use, mostly by the limit visitors";
        assert!(health.stdout.contains(message), "{health}");
        apply("per: route")
    });
    shows(&format!("{near} 0\n"));
    cured
}
