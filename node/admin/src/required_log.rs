//! Warns when a change writes a route with `log: required` that some node could not serve.

use super::{Admin, health::DETAIL_TIMEOUT};
use machine::resource::Change;
use pki::ask::ask_members;
use proto::peer::{NodeHealthRequest, node_health_client::NodeHealthClient};
use resources::{Diagnostic, ResourceFile, route::log};

/// Maximum routes that get a warning, and nodes that it names.
const NAMED_MAX: usize = 10;

impl Admin {
    /// Asks the nodes only if such a route changes. A node that does not respond is left out.
    pub(super) async fn required_log_warnings(&self, file: &ResourceFile, changes: &[Change]) -> Vec<Diagnostic> {
        let routes = log::changed_routes(file, changes);
        if routes.is_empty() {
            return Vec::new();
        }
        let reports = ask_members(&self.registrar, DETAIL_TIMEOUT, |channel| async move {
            let Some(channel) = channel else { return Ok(self.health.own_health().await) };
            Ok(NodeHealthClient::new(channel).report(NodeHealthRequest {}).await?.into_inner())
        });
        let faults = reports.await.into_iter().filter_map(|(member, report)| {
            let fault = report?.required_log_fault;
            (!fault.is_empty()).then(|| format!("the access log of {} {fault}", member.name))
        });
        let faults: Vec<String> = faults.take(NAMED_MAX).collect();
        if faults.is_empty() {
            return Vec::new();
        }
        let message = format!(
            "requests will get 503, because {}: set `access_log` to a regular file on a working disk of every node",
            faults.join(", and ")
        );
        routes.into_iter().take(NAMED_MAX).map(|route| log::warning(file, route, message.clone())).collect()
    }
}
