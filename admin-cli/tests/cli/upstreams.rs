//! The fake node's `Upstreams` service.

use super::{Answer, Node};
use proto::admin::upstreams_server::Upstreams;
use proto::admin::{NodeTargets, TargetHealth, UpstreamHealthReply, UpstreamHealthRequest, UpstreamLoad};
use tonic::{Request, Response};

#[tonic::async_trait]
impl Upstreams for Node {
    async fn health(&self, request: Request<UpstreamHealthRequest>) -> Answer<UpstreamHealthReply> {
        self.gate("upstreams.health", None, &request.into_inner()).await?;
        let target = |target: &str, reason: &str| TargetHealth {
            upstream: "orders".into(),
            target: target.into(),
            reason: reason.into(),
            away_ms: if reason.is_empty() { 0 } else { 12_345 },
            ..TargetHealth::default()
        };
        let targets = |reason| vec![target("http://10.0.0.5", ""), target("http://10.0.0.6", reason)];
        let load = |node: u64| UpstreamLoad {
            upstream: "orders".into(),
            requests_max: 40 + node,
            in_flight: 12,
            refused: 3 * node,
        };
        let node = |node: u64, targets: Vec<TargetHealth>| NodeTargets {
            node,
            name: format!("n{node}"),
            unreachable: targets.is_empty(),
            loads: if targets.is_empty() { Vec::new() } else { vec![load(node)] },
            targets,
        };
        let nodes = vec![node(1, targets("connect-refused")), node(2, targets("")), node(3, Vec::new())];
        Ok(Response::new(UpstreamHealthReply { nodes }))
    }
}
