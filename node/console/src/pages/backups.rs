//! The page of backups and disks: the newest backup and each node's free space, from the nodes' metrics, with the
//! problems that the cluster's health reports about them.

use super::{PageContent, Visit, attention};
use crate::{
    api::{ApiFailure, ReadAt, read},
    html::{Html, html},
    parts::{ago, badge, facts, moment, notice, still, table},
};
use metric_names::{
    BACKUP_FAILURES_TOTAL, BACKUP_LAST_SUCCESS_BYTES, BACKUP_LAST_SUCCESS_TIMESTAMP_SECONDS, DISK_FREE_BYTES, DISK_LOW,
};
use proto::{
    admin::{NodeTraffic, TrafficRequest},
    health::HealthCode,
};

const METRICS: [&str; 5] = [
    DISK_FREE_BYTES,
    DISK_LOW,
    BACKUP_LAST_SUCCESS_TIMESTAMP_SECONDS,
    BACKUP_LAST_SUCCESS_BYTES,
    BACKUP_FAILURES_TOTAL,
];
const PROBLEMS: [HealthCode; 4] =
    [HealthCode::WritesBlocked, HealthCode::DiskLow, HealthCode::BackupFailing, HealthCode::BackupOverdue];

pub(super) async fn show(visit: &Visit) -> Result<PageContent, ApiFailure> {
    let request = TrafficRequest { metrics: METRICS.map(str::to_owned).into(), buckets: 0 };
    // This service needs no majority.
    let mut client = visit.admin.traffic(ReadAt::Cluster);
    let (reply, health) =
        futures::join!(read(client.count(request)), visit.console.recent.health(&visit.admin, &*visit.console.host));
    let nodes = reply?.nodes;
    let problems = health.iter().flat_map(|health| &health.problems);
    let problems = problems.filter(|problem| problem.kind().is_some_and(|kind| PROBLEMS.contains(&kind)));
    let problems: Html = problems.map(|problem| attention::cluster_concern(visit, problem).notice).collect();
    let rows: Vec<Vec<Html>> = nodes.iter().map(row).collect();
    let columns = ["Node", "Disk", "Free space", "Backups"];
    let content = html!(
        "{}{}{}",
        problems,
        still("backup", "Newest backup", &newest(visit, &nodes)),
        still("disks", "Nodes", &table("Disks and backups by node", &columns, &rows, &Html::default()))
    );
    // Every node renders all its metrics for this page.
    Ok(PageContent::from(content).not_refreshed())
}

fn newest(visit: &Visit, nodes: &[NodeTraffic]) -> Html {
    let known = nodes.iter().filter_map(|node| Some((value(node, BACKUP_LAST_SUCCESS_TIMESTAMP_SECONDS)?, node)));
    match known.max_by_key(|(seconds, _)| *seconds) {
        None | Some((0, _)) if nodes.iter().any(|node| node.unreachable) => {
            notice("warn", "The newest backup is unknown", &"Only an unreachable node may know of one.")
        }
        None => {
            let text = html!(
                "Add <code>[backup]</code> to the settings of every node that may vote, or take one with \
                 <code>quoratectl snapshot save</code>. This page does not know of backups taken that way."
            );
            notice("warn", "No backups are scheduled", &text)
        }
        Some((0, _)) => notice("warn", "There is no backup yet", &"The leader takes the first one when it is due."),
        Some((seconds, node)) => {
            let at_ms = seconds.saturating_mul(1_000);
            facts(&[
                ("Taken", html!("{}<br>{}", ago(at_ms.min(visit.here.now_ms), visit.here.now_ms), moment(at_ms))),
                ("Size", html!("{}", value(node, BACKUP_LAST_SUCCESS_BYTES).map(bytes))),
                ("Reported by", html!("{}", node.name)),
            ])
        }
    }
}

fn row(node: &NodeTraffic) -> Vec<Html> {
    let state = match value(node, DISK_LOW) {
        _ if node.unreachable => badge("bad", "Node unreachable"),
        Some(0) => badge("good", "Enough space"),
        Some(_) => badge("bad", "Nearly full"),
        None => badge("idle", "Not measured yet"),
    };
    let scheduled = value(node, BACKUP_LAST_SUCCESS_TIMESTAMP_SECONDS).map_or("Not scheduled", |_| "Scheduled");
    let failures = value(node, BACKUP_FAILURES_TOTAL).filter(|failures| *failures > 0);
    let failures = failures.map(|failures| html!(", {} failed since the node started", failures));
    vec![
        html!("{}", node.name),
        state,
        html!("{}", value(node, DISK_FREE_BYTES).map(bytes)),
        html!("{}{}", (!node.unreachable).then_some(scheduled), failures),
    ]
}

fn value(node: &NodeTraffic, metric: &str) -> Option<u64> {
    node.values.iter().find(|value| value.metric == metric).map(|value| value.value as u64)
}

/// `512 B`, `1.5 GiB`
fn bytes(bytes: u64) -> String {
    let units = [(1_u64 << 40, "TiB"), (1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")];
    match units.into_iter().find(|(size, _)| bytes >= *size) {
        Some((size, unit)) => format!("{:.1} {unit}", bytes as f64 / size as f64),
        None => format!("{bytes} B"),
    }
}
