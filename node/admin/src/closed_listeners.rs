//! Tells the author of a listener which nodes could not open it. The fence says only that each node has tried.

use super::{Admin, health::DETAIL_TIMEOUT};
use machine::resource::{Change, Kind};
use pki::ask::ask_members;
use proto::{
    health::HealthCode,
    peer::{NodeHealthRequest, node_health_client::NodeHealthClient},
};

/// Maximum notices in one response.
const NOTICES_MAX: usize = 10;

/// Whether the changes create or edit a listener.
pub(super) fn writes_listener(changes: &[Change]) -> bool {
    changes.iter().any(|change| matches!(change, Change::PutDocument { kind: Kind::Listener, .. }))
}

impl Admin {
    /// A notice for each listener that is closed on a node, and for each node that does not say.
    pub(super) async fn closed_listener_notices(&self) -> Vec<String> {
        let reports = ask_members(&self.registrar, DETAIL_TIMEOUT, |channel| async move {
            let Some(channel) = channel else { return Ok(self.health.own_health().await) };
            Ok(NodeHealthClient::new(channel).report(NodeHealthRequest {}).await?.into_inner())
        });
        let (code, mut notices) = (HealthCode::ListenerClosed.description().code, Vec::new());
        for (member, report) in reports.await {
            let (node, remedy) = (&member.name, "see `quoratectl listeners status`");
            let Some(report) = report else {
                notices.push(format!("{node} has not said whether it has opened the listeners: {remedy}"));
                continue;
            };
            let faults = report.outside.into_iter().filter(|fault| fault.code == code);
            notices.extend(faults.map(|fault| format!("on {node}, {}: {remedy}", fault.message)));
        }
        notices.truncate(NOTICES_MAX);
        notices
    }
}
