//! The two tasks of health that run on every node: one exports the verdict as metrics, and one samples the traffic of
//! routes.

use crate::service::local_gateway::LocalGateway;
use admin::{ClusterHealth, cluster_health};
use metrics::gauge;
use proto::health::HealthCode;
use raft::RaftRole;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The time between two verdicts, and between two samples while the resources do not change.
const INTERVAL: Duration = Duration::from_secs(10);
/// How soon a change of resources is sampled, so that few requests are counted for the wrong version of a route.
const TICK: Duration = Duration::from_millis(250);

/// Only the leader judges, because each verdict asks every node. A node without a lease judges too, because there may be
/// no leader.
pub(super) async fn export(local: LocalGateway) {
    let raft = local.registrar.raft();
    set_gauges(None);
    loop {
        sleep(INTERVAL).await;
        let status = raft.local();
        if status.role == RaftRole::Leader || status.authority_ms == 0 {
            set_gauges(Some(&cluster_health(&local.registrar, &local, true).await));
        } else {
            set_gauges(None);
        }
    }
}

pub(super) async fn sample_routes(local: LocalGateway) {
    let mut sampled: Option<(u64, Instant)> = None;
    loop {
        sleep(TICK).await;
        let Some(revision) = local.running().map(|gateway| gateway.published().1.revision) else { continue };
        if sampled.is_none_or(|(known, at)| known != revision || at.elapsed() >= INTERVAL) {
            let local = local.clone();
            // A panic has been logged, and the next sample makes up for this one.
            let _ = tokio::task::spawn_blocking(move || local.sample_routes()).await;
            sampled = Some((revision, Instant::now()));
        }
    }
}

#[expect(clippy::cast_precision_loss, reason = "metrics are doubles; these numbers stay far below 2^53")]
fn set_gauges(health: Option<&ClusterHealth>) {
    for row in HealthCode::ALL.iter().map(|code| code.description()) {
        let problems = health.iter().flat_map(|health| &health.reply.problems).filter(|one| one.code == row.code);
        gauge!(metric_names::HEALTH_PROBLEMS, "code" => row.code, "severity" => row.severity.as_str())
            .set(problems.count() as f64);
    }
    gauge!(metric_names::ROUTE_LOST_REVISION).set(health.and_then(|health| health.route_lost_in).unwrap_or(0) as f64);
}
