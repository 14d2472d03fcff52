//! Watches how much of the capacity for limits is in use, for the metrics and this node's health report. `verdict`
//! decides; this file only samples and exports.

mod verdict;

use crate::{faults, service::local_gateway::LocalGateway};
use metrics::gauge;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use verdict::{CapacityPart, CapacitySample, CapacityWarning, CapacityWindow};

/// The time between two samples.
const INTERVAL: Duration = Duration::from_secs(1);

/// Runs on every node.
pub(crate) async fn watch(local: LocalGateway) {
    let raft = local.registrar.raft();
    let factor = f64::from(faults::at_start().and_then(|faults| faults.limit_load_factor).unwrap_or(1));
    let mut parts = CapacityPart::ALL.map(|part| (CapacityWindow::new(part), None::<CapacityWarning>));
    let mut sampled = Instant::now();
    loop {
        let (work, elapsed) = (raft.take_limit_work(), std::mem::replace(&mut sampled, Instant::now()).elapsed());
        if work.entries.count > 0 || work.requests.count > 0 {
            tracing::debug!(?elapsed, ?work, "work for limits");
        }
        let view = raft.view();
        let fullest = raft.allowances().fullest(view.registry.limits.keys());
        for (window, exported) in &mut parts {
            let sample = match window.part {
                CapacityPart::Leader => {
                    let sample = CapacitySample::of_leader(&work, elapsed, raft.timing().lease);
                    CapacitySample { used: sample.used * factor, ..sample }
                }
                CapacityPart::Node => CapacitySample::of_node(&work, elapsed),
                CapacityPart::Buckets => CapacitySample::of_buckets(fullest),
            };
            window.add(sample);
            export(window, exported);
        }
        let warnings = parts.iter().filter_map(|(_, warning)| warning.as_ref());
        *local.health.capacity_warnings.lock() = warnings.map(ToString::to_string).collect();
        drop(view);
        sleep(INTERVAL).await;
    }
}

/// Sets the gauges of a part. `exported` is the warning that they show.
fn export(window: &CapacityWindow, exported: &mut Option<CapacityWarning>) {
    let part = window.part.name();
    let set = |warning: &CapacityWarning, value: f64| {
        gauge!(metric_names::LIMIT_NEAR_CAPACITY, "limit" => warning.limit.to_string(), "part" => part).set(value);
    };
    gauge!(metric_names::LIMIT_CAPACITY_USED_RATIO, "part" => part).set(window.used());
    let warning = window.warning(exported.as_ref().map(|warning| &warning.limit));
    let is_over = |old: &&CapacityWarning| warning.as_ref().is_none_or(|new| new.limit != old.limit);
    if let Some(new) = &warning {
        set(new, 1.0);
    }
    if let Some(old) = exported.as_ref().filter(is_over) {
        set(old, 0.0);
    }
    *exported = warning;
}
