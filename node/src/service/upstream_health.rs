//! `quoratectl upstreams health` and `quoratectl firewall rules`: each node's view of its upstream targets, and the
//! firewall rules that it uses. The node that receives the query asks the others.

use crate::service::local_gateway::LocalGateway;
use machine::resource::Kind;
use proto::{
    admin::{
        FirewallRulesReply, FirewallRulesRequest, NodeFirewallRules, NodeTargets, TargetHealth, UpstreamHealthReply,
        UpstreamHealthRequest, UpstreamLoad, firewall_server::Firewall, upstreams_server::Upstreams,
    },
    peer::{self, FirewallReport, FirewallRequest, TargetsRequest},
};
use tonic::{Request, Response, Status};

#[tonic::async_trait]
impl Upstreams for LocalGateway {
    async fn health(&self, request: Request<UpstreamHealthRequest>) -> Result<Response<UpstreamHealthReply>, Status> {
        let caller = admin::caller(&request)?;
        let target = |peer::TargetHealth { upstream, target, reason, away_ms, detail, cause, remedy, untried }| {
            TargetHealth { upstream, target, reason, away_ms, detail, cause, remedy, untried }
        };
        let load = |peer::UpstreamLoad { upstream, requests_max, in_flight, refused }| UpstreamLoad {
            upstream,
            requests_max,
            in_flight,
            refused,
        };
        let replies = self.ask_all(TargetsRequest {}, Self::own_targets).await;
        let view = self.registrar.raft().view();
        let is_seen = |upstream: &str| caller.sees_document(&view.registry, Kind::Upstream, upstream);
        let nodes = replies.into_iter().map(|(member, reply)| {
            let (unreachable, reply) = (reply.is_none(), reply.unwrap_or_default());
            let targets = reply.targets.into_iter().filter(|one| is_seen(&one.upstream)).map(target).collect();
            let loads = reply.loads.into_iter().filter(|one| is_seen(&one.upstream)).map(load).collect();
            NodeTargets { node: member.id, name: member.name.to_string(), unreachable, targets, loads }
        });
        Ok(Response::new(UpstreamHealthReply { nodes: nodes.collect() }))
    }
}

#[tonic::async_trait]
impl Firewall for LocalGateway {
    async fn rules(&self, _: Request<FirewallRulesRequest>) -> Result<Response<FirewallRulesReply>, Status> {
        let nodes = self.ask_all(FirewallRequest {}, Self::own_firewall).await.into_iter().map(|(member, reply)| {
            let (unreachable, reply) = (reply.is_none(), reply.unwrap_or_default());
            let FirewallReport { rules, digest, problem } = reply;
            NodeFirewallRules { node: member.id, name: member.name.to_string(), unreachable, rules, digest, problem }
        });
        Ok(Response::new(FirewallRulesReply { nodes: nodes.collect() }))
    }
}
