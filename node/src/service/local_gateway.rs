//! This node's gateway as the services and jobs see it, and its responses to the questions of other nodes. The gateway
//! starts after the cluster port, and until then it has nothing to report.

use crate::service::{health::LocalHealth, traffic};
use bytes::Bytes;
use gateway::{FirewallStatus, GatewayHandle, SplitStatus, TargetStatus};
use machine::{Name, allowance::BucketId, member::Member};
use pki::{
    ask::ask_members,
    enrol::Registrar,
    problem::Problem,
    question::{NodeQuestion, ask},
};
use prost::Message as _;
use proto::peer::{
    CallsReport, CallsRequest, CanaryRequest, CanaryState, FailureSearch, FailuresReport, FirewallReport,
    FirewallRequest, ListenersReport, ListenersRequest, MetricsReport, MetricsRequest, SplitCounts, SplitsReport,
    SplitsRequest, TargetHealth, TargetsReport, TargetsRequest, TrafficSince, TrafficSummary, UpstreamLoad,
    nodes_server::Nodes,
};
use std::{
    ops::Deref,
    sync::{Arc, OnceLock},
    time::Duration,
};
use tonic::{Request, Response, Status};

/// Timeout for each node. A slower node is reported as unreachable.
const PATIENCE: Duration = Duration::from_secs(2);

/// The one handle to this node's gateway. Clones share it.
#[derive(Clone)]
pub struct LocalGateway {
    pub(crate) registrar: Registrar,
    pub(crate) health: Arc<LocalHealth>,
    /// The routes and targets that are slower than usual on this node.
    pub(crate) slow: Arc<parking_lot::Mutex<Vec<proto::admin::Slowness>>>,
    /// Behind `dyn`, so that the compiler need not walk the gateway's types to see that each async method is `Send`.
    running: Arc<dyn Deref<Target = OnceLock<GatewayHandle>> + Send + Sync>,
}

impl LocalGateway {
    /// Creates the handle before the gateway is running.
    #[must_use]
    pub fn new(registrar: Registrar) -> Self {
        Self { registrar, health: Arc::default(), slow: Arc::default(), running: Arc::new(Box::new(OnceLock::new())) }
    }

    /// Registers the running gateway.
    pub fn set_running(&self, gateway: GatewayHandle) {
        // The gateway only starts once.
        let _ = self.running.set(gateway);
    }

    /// `None` until the gateway has started.
    pub(crate) fn running(&self) -> Option<&GatewayHandle> {
        self.running.get()
    }

    /// Each member's report, or `None` if it does not respond. `own` makes this node's.
    pub(crate) async fn ask_all<Q: NodeQuestion>(
        &self,
        question: Q,
        own: fn(&Self) -> Q::Report,
    ) -> Vec<(Arc<Member>, Option<Q::Report>)> {
        ask_members(&self.registrar, PATIENCE, |channel| {
            let question = question.clone();
            async move {
                let Some(channel) = channel else { return Ok(own(self)) };
                ask(channel, question).await
            }
        })
        .await
    }

    pub(crate) fn own_targets(&self) -> TargetsReport {
        let Some(gateway) = self.running() else { return TargetsReport::default() };
        let target = |TargetStatus { upstream, target, away, cause, is_unchecked, is_untried }| {
            let detail = cause.as_ref().and_then(gateway::ConnectCause::code).unwrap_or_default().to_owned();
            let (cause, remedy) =
                cause.map(|it| super::unreachable_target::in_words(&it, &upstream)).unwrap_or_default();
            TargetHealth {
                upstream: upstream.to_string(),
                target: target.to_string(),
                reason: match away {
                    Some((reason, _)) => reason.to_string(),
                    None if is_unchecked => "unchecked".to_owned(),
                    None => String::new(),
                },
                away_ms: away.map_or(0, |(_, away)| u64::try_from(away.as_millis()).unwrap_or(u64::MAX)),
                detail,
                cause,
                remedy,
                untried: is_untried,
            }
        };
        let load = |gateway::UpstreamLoad { upstream, requests_max, in_flight, refused }| UpstreamLoad {
            upstream: upstream.to_string(),
            requests_max,
            in_flight,
            refused,
        };
        let targets = gateway.targets().into_iter().map(target).collect();
        TargetsReport { targets, loads: gateway.loads().into_iter().map(load).collect() }
    }

    pub(crate) fn own_splits(&self) -> SplitsReport {
        let counts = |SplitStatus { route, revision, upstream, requests, failed, late, .. }| SplitCounts {
            route: route.to_string(),
            revision,
            upstream: upstream.to_string(),
            requests,
            failed,
            late,
        };
        SplitsReport { splits: self.running().into_iter().flat_map(GatewayHandle::splits).map(counts).collect() }
    }

    pub(crate) fn own_firewall(&self) -> FirewallReport {
        let Some(gateway) = self.running() else { return FirewallReport::default() };
        let FirewallStatus { rules, digest, problem } = gateway.firewall();
        FirewallReport { rules: u32::try_from(rules).unwrap_or(u32::MAX), digest, problem }
    }

    pub(crate) async fn own_canary(&self, CanaryRequest { index, key }: CanaryRequest) -> CanaryState {
        let decides_by = self.running().map_or(0, GatewayHandle::decides_by);
        let accepts_key = self.running().is_some_and(|gateway| gateway.accepts_canary(&key));
        let raft = self.registrar.raft().clone();
        let digest = tokio::task::spawn_blocking(move || raft.proof(index)).await.ok().and_then(Result::ok).flatten();
        let state_digest = digest.map(|digest| Bytes::copy_from_slice(&digest)).unwrap_or_default();
        CanaryState { decides_by, state_digest, accepts_key }
    }
}

#[tonic::async_trait]
impl Nodes for LocalGateway {
    async fn targets(&self, _: Request<TargetsRequest>) -> Result<Response<TargetsReport>, Status> {
        Ok(Response::new(self.own_targets()))
    }

    async fn splits(&self, _: Request<SplitsRequest>) -> Result<Response<SplitsReport>, Status> {
        Ok(Response::new(self.own_splits()))
    }

    async fn firewall(&self, _: Request<FirewallRequest>) -> Result<Response<FirewallReport>, Status> {
        Ok(Response::new(self.own_firewall()))
    }

    async fn listeners(&self, _: Request<ListenersRequest>) -> Result<Response<ListenersReport>, Status> {
        Ok(Response::new(self.own_listeners()))
    }

    async fn calls(&self, request: Request<CallsRequest>) -> Result<Response<CallsReport>, Status> {
        let CallsRequest { limit, subject } = request.into_inner();
        let limit = Name::new(&limit).map_err(|error| Problem::invalid(format!("limit: {error}")))?;
        let calls = self.registrar.raft().allowances().calls(&BucketId { limit, subject: subject.as_ref().into() });
        Ok(Response::new(CallsReport { reserved: calls.reserved, owed: calls.owed, unreported: calls.unreported }))
    }

    async fn metrics(&self, request: Request<MetricsRequest>) -> Result<Response<MetricsReport>, Status> {
        Ok(Response::new(self.own_metrics(request.into_inner().metrics).await))
    }

    async fn canary(&self, request: Request<CanaryRequest>) -> Result<Response<CanaryState>, Status> {
        Ok(Response::new(self.own_canary(request.into_inner()).await))
    }

    async fn failures(&self, request: Request<FailureSearch>) -> Result<Response<FailuresReport>, Status> {
        Ok(Response::new(FailuresReport { encoded: Some(self.own_failures(request.get_ref()).encode_to_vec().into()) }))
    }

    async fn traffic(&self, request: Request<TrafficSince>) -> Result<Response<TrafficSummary>, Status> {
        let cursor = prost::Message::decode(request.into_inner().cursor).unwrap_or_default();
        let report =
            traffic::reports::own(self, cursor).await.ok_or_else(|| Status::unavailable("no metrics are recorded"))?;
        Ok(Response::new(TrafficSummary { encoded: Some(report.encode_to_vec().into()) }))
    }
}
