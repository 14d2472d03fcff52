//! `quoratectl upstreams health` and `quoratectl firewall rules`: each node's view of its upstream targets, and the
//! firewall rules that it uses. The node that receives the query asks the others.

use crate::{
    job::canary::Canary,
    service::{key_uses::KeyUseReader, traffic},
};
use gateway::{FirewallStatus, GatewayHandle, TargetStatus};
use machine::{Name, allowance::BucketId, member::Member};
use pki::{ask::ask_members, enrol::Registrar};
use prost::Message as _;
use proto::{
    admin::{
        FirewallRulesReply, FirewallRulesRequest, NodeFirewallRules, NodeTargets, TargetHealth, UpstreamHealthReply,
        UpstreamHealthRequest, UpstreamLoad, firewall_server::Firewall, upstreams_server::Upstreams,
    },
    peer::{self, LookReply, LookRequest, targets_client::TargetsClient, targets_server::Targets},
};
use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};
use tonic::{Request, Response, Status};

/// Timeout for each node. A slower node is reported as unreachable.
const PATIENCE: Duration = Duration::from_secs(2);

/// Collects the nodes' views of their upstream targets. Clones share state.
#[derive(Clone)]
pub struct UpstreamHealth {
    pub(super) registrar: Registrar,
    pub(super) gateway: Arc<OnceLock<GatewayHandle>>,
}

impl UpstreamHealth {
    /// Creates the service before the gateway is running.
    #[must_use]
    pub fn new(registrar: Registrar) -> Self {
        Self { registrar, gateway: Arc::default() }
    }

    /// Registers the running gateway.
    pub fn has_gateway(&self, gateway: GatewayHandle) {
        // The gateway only starts once.
        let _ = self.gateway.set(gateway);
    }

    /// A reader of key uses, backed by the same gateway.
    #[must_use]
    pub fn key_uses(&self) -> KeyUseReader {
        KeyUseReader::new(self.registrar.clone(), Arc::clone(&self.gateway))
    }

    /// The canary, backed by the same gateway. It checks how gateways apply the entries that prove that the cluster is
    /// live.
    #[must_use]
    pub fn canary(&self) -> Canary {
        Canary::new(self.registrar.clone(), Arc::clone(&self.gateway))
    }

    /// The request outcomes of splits on this node.
    pub(crate) fn own_splits(&self) -> Vec<gateway::SplitStatus> {
        self.gateway.get().map(GatewayHandle::splits).unwrap_or_default()
    }

    /// Each node's targets, loads, splits and firewall rules. `None` if it does not respond.
    pub(crate) async fn look_at_all(&self) -> Vec<(Arc<Member>, Option<LookReply>)> {
        ask_members(&self.registrar, PATIENCE, |channel| async move {
            let Some(channel) = channel else { return Ok(self.own_status()) };
            Ok(TargetsClient::new(channel).look(LookRequest::default()).await?.into_inner())
        })
        .await
    }

    fn own_status(&self) -> LookReply {
        let Some(gateway) = self.gateway.get() else { return LookReply::default() };
        let load = |gateway::UpstreamLoad { upstream, requests_max, in_flight, refused }| peer::UpstreamLoad {
            upstream: upstream.to_string(),
            requests_max,
            in_flight,
            refused,
        };
        let FirewallStatus { rules, digest, problem } = gateway.firewall();
        LookReply {
            targets: gateway.targets().into_iter().map(target_health).collect(),
            loads: gateway.loads().into_iter().map(load).collect(),
            splits: gateway.splits().into_iter().map(split_counts).collect(),
            firewall_rules: u32::try_from(rules).unwrap_or(u32::MAX),
            firewall_digest: digest,
            firewall_problem: problem,
            ..LookReply::default()
        }
    }
}

fn split_counts(status: gateway::SplitStatus) -> peer::SplitCounts {
    let gateway::SplitStatus { route, revision, upstream, requests, failed, late, .. } = status;
    peer::SplitCounts { route: route.to_string(), revision, upstream: upstream.to_string(), requests, failed, late }
}

fn target_health(status: TargetStatus) -> peer::TargetHealth {
    let (reason, away) = status.away.unwrap_or_default();
    peer::TargetHealth {
        upstream: status.upstream.to_string(),
        target: status.target.to_string(),
        reason: reason.to_owned(),
        away_ms: u64::try_from(away.as_millis()).unwrap_or(u64::MAX),
    }
}

#[tonic::async_trait]
impl Upstreams for UpstreamHealth {
    async fn health(&self, _: Request<UpstreamHealthRequest>) -> Result<Response<UpstreamHealthReply>, Status> {
        let target = |peer::TargetHealth { upstream, target, reason, away_ms }| TargetHealth {
            upstream,
            target,
            reason,
            away_ms,
        };
        let load = |peer::UpstreamLoad { upstream, requests_max, in_flight, refused }| UpstreamLoad {
            upstream,
            requests_max,
            in_flight,
            refused,
        };
        let nodes = self.look_at_all().await.into_iter().map(|(member, reply)| {
            let (unreachable, reply) = (reply.is_none(), reply.unwrap_or_default());
            let targets = reply.targets.into_iter().map(target).collect();
            let loads = reply.loads.into_iter().map(load).collect();
            NodeTargets { node: member.id, name: member.name.to_string(), unreachable, targets, loads }
        });
        Ok(Response::new(UpstreamHealthReply { nodes: nodes.collect() }))
    }
}

#[tonic::async_trait]
impl Firewall for UpstreamHealth {
    async fn rules(&self, _: Request<FirewallRulesRequest>) -> Result<Response<FirewallRulesReply>, Status> {
        let nodes = self.look_at_all().await.into_iter().map(|(member, reply)| {
            let (unreachable, reply) = (reply.is_none(), reply.unwrap_or_default());
            let LookReply { firewall_rules: rules, firewall_digest: digest, firewall_problem: problem, .. } = reply;
            NodeFirewallRules { node: member.id, name: member.name.to_string(), unreachable, rules, digest, problem }
        });
        Ok(Response::new(FirewallRulesReply { nodes: nodes.collect() }))
    }
}

#[tonic::async_trait]
impl Targets for UpstreamHealth {
    async fn look(&self, request: Request<LookRequest>) -> Result<Response<LookReply>, Status> {
        let LookRequest { limit, subject, metrics, canary, canary_key, failures } = request.into_inner();
        if let Some(search) = failures {
            let failures = Some(self.own_failures(&search).encode_to_vec().into());
            return Ok(Response::new(LookReply { failures, ..LookReply::default() }));
        }
        if canary != 0 {
            return Ok(Response::new(self.canary().own_report(canary, &canary_key).await));
        }
        if !metrics.is_empty() {
            return Ok(Response::new(LookReply { values: traffic::own(metrics).await, ..LookReply::default() }));
        }
        if let Ok(limit) = Name::new(&limit) {
            let id = BucketId { limit, subject: subject.as_ref().into() };
            let calls = self.registrar.raft().allowances().calls(&id);
            let (reserved, owed, unreported) = (calls.reserved, calls.owed, calls.unreported);
            let reply = LookReply { reserved, owed, unreported, ..LookReply::default() };
            return Ok(Response::new(reply));
        }
        Ok(Response::new(self.own_status()))
    }
}
