//! `quoratectl listeners status`: which nodes have opened the listeners of the resources. The node that receives the
//! query asks the others.

use crate::service::local_gateway::LocalGateway;
use gateway::{GatewayHandle, PortStatus};
use machine::{Name, member::Member, resource::Kind};
use proto::{
    admin::{ListenerStatus, ListenerStatusReply, ListenerStatusRequest, NodeListener, listeners_server::Listeners},
    peer::{ListenerAttempt, ListenersReport, ListenersRequest},
};
use resources::{
    document::{ListenerDocument, Resource},
    resource_set,
};
use std::sync::Arc;
use tonic::{Request, Response, Status};

const OPEN: &str = "open";
const OFF: &str = "off";

#[tonic::async_trait]
impl Listeners for LocalGateway {
    async fn status(&self, _: Request<ListenerStatusRequest>) -> Result<Response<ListenerStatusReply>, Status> {
        let reports = self.ask_all(ListenersRequest {}, Self::own_listeners).await;
        let view = self.registrar.raft().view();
        let listeners = view.registry.documents_of(Kind::Listener).map(|(name, document)| {
            match resource_set::stored(Kind::Listener, name, document) {
                Ok(Resource::Listener(listener)) => status(name, &listener, &reports),
                _ => ListenerStatus { name: name.to_string(), ..ListenerStatus::default() },
            }
        });
        Ok(Response::new(ListenerStatusReply { listeners: listeners.collect() }))
    }
}

impl LocalGateway {
    pub(super) fn own_listeners(&self) -> ListenersReport {
        let attempt = |PortStatus { name, listener, problem }| ListenerAttempt {
            name: name.to_string(),
            port: listener.port.into(),
            tls: listener.tls,
            problem: problem.unwrap_or_default(),
        };
        match self.running().map(GatewayHandle::listeners) {
            None => ListenersReport::default(),
            Some(None) => ListenersReport { listeners: Vec::new(), is_off: true },
            Some(Some(ports)) => ListenersReport { listeners: ports.into_iter().map(attempt).collect(), is_off: false },
        }
    }
}

/// The messages of the health problem `listener_closed`.
pub(super) fn faults(gateway: &GatewayHandle) -> Vec<String> {
    let fault = |port: PortStatus| Some(format!("the listener {} is closed: {}", port.name, port.problem?));
    gateway.listeners().into_iter().flatten().filter_map(fault).collect()
}

fn status(
    name: &Name,
    listener: &ListenerDocument,
    reports: &[(Arc<Member>, Option<ListenersReport>)],
) -> ListenerStatus {
    let (port, tls) = (u32::from(listener.port), listener.tls);
    let of_node = |(member, report): &(Arc<Member>, Option<ListenersReport>)| {
        let mut attempts = report.iter().flat_map(|report| &report.listeners);
        let attempt = attempts.find(|it| (it.name.as_str(), it.port, it.tls) == (name.as_str(), port, tls));
        let state = match (report, attempt) {
            (None, _) => "unreachable",
            (Some(report), _) if report.is_off => OFF,
            (Some(_), None) => "pending",
            (Some(_), Some(attempt)) if attempt.problem.is_empty() => OPEN,
            (Some(_), Some(_)) => "failed",
        };
        let problem = attempt.map(|attempt| attempt.problem.clone()).unwrap_or_default();
        NodeListener { node: member.id, name: member.name.to_string(), state: state.to_owned(), problem }
    };
    let mut nodes = Vec::from_iter(reports.iter().map(of_node));
    nodes.sort_by_key(|node| node.node);
    let open = nodes.iter().any(|it| it.state == OPEN) && nodes.iter().all(|it| it.state == OPEN || it.state == OFF);
    ListenerStatus { name: name.to_string(), port, tls, open, nodes }
}
