//! The questions that one node asks another about its own gateway, each with its method of the service `Nodes`.
//!
//! Releases before 0.3.0 know only `Targets.Look`, whose request selects the question by the field that is set. That
//! encoding lives here alone: [`ask`] falls back to it, and [`LookAdapter`] serves it.

use data_encoding::BASE64;
use futures::future::BoxFuture;
use proto::peer::{
    CallsReport, CallsRequest, CanaryRequest, CanaryState, CountedValue, FailureSearch, FailuresReport, FirewallReport,
    FirewallRequest, LookReply, LookRequest, MetricsReport, MetricsRequest, SplitsReport, SplitsRequest, TargetsReport,
    TargetsRequest, TrafficSince, TrafficSummary, nodes_client::NodesClient, nodes_server::Nodes,
    targets_client::TargetsClient, targets_server::Targets,
};
use tonic::{Code, Request, Response, Status, transport::Channel};

/// In `Look`, traffic is a metric of this name. The cursor follows the name, and the report is a label.
const TRAFFIC: &str = "traffic-report";

/// A request of the service `Nodes`.
pub trait NodeQuestion: Clone + Send + 'static {
    /// Its response.
    type Report;

    /// Calls its method.
    fn call(self, client: NodesClient<Channel>) -> BoxFuture<'static, Result<Response<Self::Report>, Status>>;

    /// The same question for an older node.
    fn into_look(self) -> LookRequest;

    /// Reads an older node's response.
    fn from_look(reply: LookReply) -> Self::Report;
}

/// Asks one node.
///
/// # Errors
/// If the node does not respond.
pub async fn ask<Q: NodeQuestion>(channel: Channel, question: Q) -> Result<Q::Report, Status> {
    match question.clone().call(NodesClient::new(channel.clone())).await {
        // The cluster port denies a method that it does not know.
        Err(status) if matches!(status.code(), Code::PermissionDenied | Code::Unimplemented) => {
            Ok(Q::from_look(TargetsClient::new(channel).look(question.into_look()).await?.into_inner()))
        }
        reply => reply.map(Response::into_inner),
    }
}

macro_rules! question {
    ($request:ty => $report:ty, $method:ident, |$asked:pat_param| $look:expr, |$reply:ident| $read:expr) => {
        impl NodeQuestion for $request {
            type Report = $report;

            fn call(self, mut client: NodesClient<Channel>) -> BoxFuture<'static, Result<Response<$report>, Status>> {
                Box::pin(async move { client.$method(self).await })
            }

            fn into_look(self) -> LookRequest {
                let $asked = self;
                $look
            }

            fn from_look($reply: LookReply) -> $report {
                $read
            }
        }
    };
}

question!(TargetsRequest => TargetsReport, targets,
    |_| LookRequest::default(),
    |reply| TargetsReport { targets: reply.targets, loads: reply.loads });
question!(SplitsRequest => SplitsReport, splits,
    |_| LookRequest::default(),
    |reply| SplitsReport { splits: reply.splits });
question!(FirewallRequest => FirewallReport, firewall,
    |_| LookRequest::default(),
    |reply| FirewallReport { rules: reply.firewall_rules, digest: reply.firewall_digest, problem: reply.firewall_problem });
question!(CallsRequest => CallsReport, calls,
    |CallsRequest { limit, subject }| LookRequest { limit, subject, ..LookRequest::default() },
    |reply| CallsReport { reserved: reply.reserved, owed: reply.owed, unreported: reply.unreported });
question!(MetricsRequest => MetricsReport, metrics,
    |MetricsRequest { metrics }| LookRequest { metrics, ..LookRequest::default() },
    |reply| MetricsReport { values: reply.values });
question!(CanaryRequest => CanaryState, canary,
    |CanaryRequest { index, key }| LookRequest { canary: index, canary_key: key, ..LookRequest::default() },
    |reply| CanaryState { decides_by: reply.decides_by, state_digest: reply.state_digest, accepts_key: reply.accepts_canary });
question!(FailureSearch => FailuresReport, failures,
    |search| LookRequest { failures: Some(search), ..LookRequest::default() },
    |reply| FailuresReport { encoded: reply.failures });
question!(TrafficSince => TrafficSummary, traffic,
    |since| LookRequest { metrics: vec![TRAFFIC.to_owned(), BASE64.encode(&since.cursor)], ..LookRequest::default() },
    |reply| TrafficSummary { encoded: reply.values.last().and_then(|value| decoded(value.labels.get(TRAFFIC)?)) });

fn decoded<T: From<Vec<u8>>>(text: &str) -> Option<T> {
    BASE64.decode(text.as_bytes()).ok().map(T::from)
}

/// Answers an older node's `Look` from the service `Nodes`.
#[derive(Clone, Debug)]
pub struct LookAdapter<N>(pub N);

#[tonic::async_trait]
impl<N: Nodes> Targets for LookAdapter<N> {
    async fn look(&self, request: Request<LookRequest>) -> Result<Response<LookReply>, Status> {
        let LookRequest { limit, subject, metrics, canary, canary_key, failures } = request.into_inner();
        let mut reply = LookReply::default();
        if let Some(search) = failures {
            reply.failures = self.0.failures(Request::new(search)).await?.into_inner().encoded;
        } else if canary != 0 {
            let state = self.0.canary(Request::new(CanaryRequest { index: canary, key: canary_key })).await?;
            CanaryState {
                decides_by: reply.decides_by,
                state_digest: reply.state_digest,
                accepts_key: reply.accepts_canary,
            } = state.into_inner();
        } else if let [name, cursor] = metrics.as_slice()
            && name == TRAFFIC
        {
            let since = TrafficSince { cursor: decoded(cursor).unwrap_or_default() };
            let encoded = self.0.traffic(Request::new(since)).await?.into_inner().encoded;
            let labels = encoded.map(|report| [(TRAFFIC.to_owned(), BASE64.encode(&report))].into());
            reply.values.extend(labels.map(|labels| CountedValue { metric: TRAFFIC.to_owned(), labels, value: 0.0 }));
        } else if !metrics.is_empty() {
            reply.values = self.0.metrics(Request::new(MetricsRequest { metrics })).await?.into_inner().values;
        } else if !limit.is_empty() {
            CallsReport { reserved: reply.reserved, owed: reply.owed, unreported: reply.unreported } =
                self.0.calls(Request::new(CallsRequest { limit, subject })).await?.into_inner();
        } else {
            TargetsReport { targets: reply.targets, loads: reply.loads } =
                self.0.targets(Request::new(TargetsRequest {})).await?.into_inner();
            reply.splits = self.0.splits(Request::new(SplitsRequest {})).await?.into_inner().splits;
            FirewallReport {
                rules: reply.firewall_rules,
                digest: reply.firewall_digest,
                problem: reply.firewall_problem,
            } = self.0.firewall(Request::new(FirewallRequest {})).await?.into_inner();
        }
        Ok(Response::new(reply))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::peer::{
        SplitCounts, TargetHealth, UpstreamLoad, nodes_server::NodesServer, targets_server::TargetsServer,
    };
    use tonic::{
        service::Routes,
        transport::{Server, server::TcpIncoming},
    };

    /// Every report has values of its own, and repeats its request.
    #[derive(Clone)]
    struct Echo;

    type Answer<T> = Result<Response<T>, Status>;

    #[tonic::async_trait]
    impl Nodes for Echo {
        async fn targets(&self, _: Request<TargetsRequest>) -> Answer<TargetsReport> {
            let (target, load) =
                (TargetHealth { away_ms: 1, ..<_>::default() }, UpstreamLoad { refused: 2, ..<_>::default() });
            Ok(Response::new(TargetsReport { targets: vec![target], loads: vec![load] }))
        }

        async fn splits(&self, _: Request<SplitsRequest>) -> Answer<SplitsReport> {
            Ok(Response::new(SplitsReport { splits: vec![SplitCounts { late: 3, ..<_>::default() }] }))
        }

        async fn firewall(&self, _: Request<FirewallRequest>) -> Answer<FirewallReport> {
            Ok(Response::new(FirewallReport { rules: 4, digest: "d".into(), problem: "p".into() }))
        }

        async fn calls(&self, request: Request<CallsRequest>) -> Answer<CallsReport> {
            let CallsRequest { limit, subject } = request.into_inner();
            Ok(Response::new(CallsReport { reserved: limit.len() as u64, owed: subject.len() as u64, unreported: 5 }))
        }

        async fn metrics(&self, request: Request<MetricsRequest>) -> Answer<MetricsReport> {
            let values =
                request.into_inner().metrics.into_iter().map(|metric| CountedValue { metric, ..<_>::default() });
            Ok(Response::new(MetricsReport { values: values.collect() }))
        }

        async fn canary(&self, request: Request<CanaryRequest>) -> Answer<CanaryState> {
            let CanaryRequest { index, key } = request.into_inner();
            Ok(Response::new(CanaryState { decides_by: index, state_digest: key.into(), accepts_key: true }))
        }

        async fn failures(&self, request: Request<FailureSearch>) -> Answer<FailuresReport> {
            Ok(Response::new(FailuresReport { encoded: Some(request.into_inner().route.into()) }))
        }

        async fn traffic(&self, request: Request<TrafficSince>) -> Answer<TrafficSummary> {
            Ok(Response::new(TrafficSummary { encoded: Some(request.into_inner().cursor) }))
        }
    }

    async fn serve(routes: Routes) -> Channel {
        let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap();
        let url = format!("http://{}", incoming.local_addr().unwrap());
        tokio::spawn(Server::builder().add_routes(routes).serve_with_incoming(incoming));
        Channel::from_shared(url).unwrap().connect().await.unwrap()
    }

    #[tokio::test]
    async fn a_node_that_knows_only_look_gives_the_same_reports() {
        let newer = serve(Routes::new(NodesServer::new(Echo))).await;
        let older = serve(Routes::new(TargetsServer::new(LookAdapter(Echo)))).await;
        macro_rules! compare {
            ($($question:expr),+) => {$(
                let report = ask(newer.clone(), $question).await.unwrap();
                assert_ne!(report, <_>::default());
                assert_eq!(ask(older.clone(), $question).await.unwrap(), report);
            )+};
        }
        compare!(
            TargetsRequest {},
            SplitsRequest {},
            FirewallRequest {},
            CallsRequest { limit: "l".into(), subject: "ab".into() },
            MetricsRequest { metrics: vec!["a".into(), "b".into()] },
            CanaryRequest { index: 7, key: "k".into() },
            FailureSearch { route: "r".into(), ..FailureSearch::default() },
            TrafficSince { cursor: vec![0, 255].into() }
        );
    }
}
