//! The disk of the access log, for routes with `log: required`.

use super::{Bystander, Outlived};
use crate::{
    cluster::required_log::{LogVolume, routes},
    dated::{faults, obey_faults},
};
use std::fs;
use tests::{
    Cluster, Upstream,
    client::get,
    eventually,
    json::{Value, find, list, text},
};

pub(super) fn slow() -> Option<Outlived> {
    let (mut cluster, upstream) = (Cluster::start_changed(1, obey_faults), Upstream::echo());
    let bystander = join(&cluster, &upstream);
    delay_syncs(&cluster, 100);
    eventually("a request waits for its sync, and is served", || {
        cluster.node(1).client().send(get("/required/1"));
        let has_waited =
            |line: &Value| line["status"] == 200 && line["duration_us"]["decide"].as_u64() >= Some(100_000);
        cluster.node(1).access_log().into_iter().find(has_waited).ok_or("none yet")
    });
    delay_syncs(&cluster, 1_200);
    wait_for_rejection(&cluster, "the access log has ");
    bystander.outlives(&mut cluster)
}

pub(super) fn silent() -> Option<Outlived> {
    let (mut cluster, upstream) = (Cluster::start_changed(1, obey_faults), Upstream::echo());
    let bystander = join(&cluster, &upstream);
    delay_syncs(&cluster, 3_600_000);
    wait_for_rejection(&cluster, "s for its disk");
    bystander.outlives(&mut cluster)
}

pub(super) fn gone() -> Option<Outlived> {
    let volume = LogVolume::mount()?;
    let (mut cluster, upstream) = (Cluster::start_changed(1, |node| volume.take_log(node)), Upstream::echo());
    let bystander = join(&cluster, &upstream);
    volume.fill();
    wait_for_rejection(&cluster, "No space left");
    assert!(upstream.seen().is_empty());
    bystander.outlives(&mut cluster)
}

fn join(cluster: &Cluster, upstream: &Upstream) -> Bystander {
    cluster.ctl().apply(&routes(upstream));
    Bystander::join(cluster)
}

fn delay_syncs(cluster: &Cluster, ms: u64) {
    let file = faults(cluster.node(1));
    fs::write(file.with_extension("new"), format!("access_log_sync_delay_ms = {ms}")).unwrap();
    fs::rename(file.with_extension("new"), file).unwrap();
}

/// Waits until the route returns 503, and health gives a cause with these words.
fn wait_for_rejection(cluster: &Cluster, words: &str) {
    eventually(&format!("health says `{words}`"), || {
        let response = cluster.node(1).client().send(get("/required/1"));
        let ran = cluster.ctl().run_json(["cluster", "health"]);
        let health: Value = serde_json::from_str(&ran.stdout).map_err(|_| ran.to_string())?;
        let problem = find(list(&health, "problems"), "code", "log_unavailable");
        let is_told = problem.is_some_and(|it| text(it, "message").contains(words));
        if is_told && response.text().contains("log-unavailable") {
            Ok(())
        } else {
            Err(format!("{response} {health}"))
        }
    });
}
