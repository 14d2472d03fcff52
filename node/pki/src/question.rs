//! The questions that one node asks another about its own gateway, each with its method of the service `Nodes`.

use futures::future::BoxFuture;
use proto::peer::{
    CallsReport, CallsRequest, CanaryRequest, CanaryState, FailureSearch, FailuresReport, FirewallReport,
    FirewallRequest, ListenersReport, ListenersRequest, MetricsReport, MetricsRequest, SplitsReport, SplitsRequest,
    TargetsReport, TargetsRequest, TrafficSince, TrafficSummary, nodes_client::NodesClient,
};
use tonic::{Response, Status, transport::Channel};

/// Maximum size of a report: enough for the counters of the most routes.
const REPORT_BYTES_MAX: usize = 64 * 1024 * 1024;

/// A request of the service `Nodes`.
pub trait NodeQuestion: Clone + Send + 'static {
    /// Its response.
    type Report;

    /// Calls its method.
    fn call(self, client: NodesClient<Channel>) -> BoxFuture<'static, Result<Response<Self::Report>, Status>>;
}

/// Asks one node.
///
/// # Errors
/// If the node does not respond.
pub async fn ask<Q: NodeQuestion>(channel: Channel, question: Q) -> Result<Q::Report, Status> {
    question.call(NodesClient::new(channel).max_decoding_message_size(REPORT_BYTES_MAX)).await.map(Response::into_inner)
}

macro_rules! question {
    ($request:ty => $report:ty, $method:ident) => {
        impl NodeQuestion for $request {
            type Report = $report;

            fn call(self, mut client: NodesClient<Channel>) -> BoxFuture<'static, Result<Response<$report>, Status>> {
                Box::pin(async move { client.$method(self).await })
            }
        }
    };
}

question!(TargetsRequest => TargetsReport, targets);
question!(SplitsRequest => SplitsReport, splits);
question!(FirewallRequest => FirewallReport, firewall);
question!(ListenersRequest => ListenersReport, listeners);
question!(CallsRequest => CallsReport, calls);
question!(MetricsRequest => MetricsReport, metrics);
question!(CanaryRequest => CanaryState, canary);
question!(FailureSearch => FailuresReport, failures);
question!(TrafficSince => TrafficSummary, traffic);
