//! The request data for `quoratectl top`: selected metrics from every node. The node that receives the query asks the
//! others. `reports` does the same for the console. Both carry the findings of `slowness`.

pub(crate) mod reports;
pub(crate) mod slowness;

use crate::{
    ops::{
        samples::{MetricLine, MetricSample, read},
        start_metrics,
    },
    service::local_gateway::LocalGateway,
};
use admin::CallingOperator;
use machine::{Registry, allowance::BucketId, resource::Kind};
use pki::{ask::ask_members, question::ask};
use prost::Message as _;
use proto::{
    admin::{
        MetricValue, NodeTraffic, Slowness, SlownessReport, TrafficReply, TrafficRequest, UsedBucket,
        traffic_server::Traffic,
    },
    peer::{CountedValue, MetricsReport, MetricsRequest},
};
use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};
use tonic::{Request, Response, Status, transport::Channel};

/// Timeout for each node. A slower node is reported as unreachable.
const PATIENCE: Duration = Duration::from_secs(1);
/// Maximum buckets in one response.
const BUCKETS_MAX: usize = 100;
/// Buckets of a team that one call reads, as many as for the whole cluster.
const TEAM_BUCKETS_SCANNED_MAX: usize = 100_000;
/// The labels that name a resource. The first one that a value has decides whose it is.
const RESOURCE_LABELS: [(&str, Kind); 4] =
    [("route", Kind::Route), ("upstream", Kind::Upstream), ("limit", Kind::Limit), ("issuer", Kind::Issuer)];

impl LocalGateway {
    /// This node's values for these metrics, summed over all workers, and what is slow on it.
    pub(crate) async fn own_metrics(&self, metrics: Vec<String>) -> MetricsReport {
        let values = crate::ops::render_apart(move || sums(&metrics)).await.unwrap_or_default();
        let slow = SlownessReport { findings: self.slow.lock().clone() };
        MetricsReport { values, slow: Some(slow.encode_to_vec().into()) }
    }

    async fn metrics_of(&self, channel: Option<Channel>, metrics: &[String]) -> Result<MetricsReport, Status> {
        match channel {
            None => Ok(self.own_metrics(metrics.to_vec()).await),
            Some(channel) => ask(channel, MetricsRequest { metrics: metrics.to_vec() }).await,
        }
    }
}

fn sums(metrics: &[String]) -> Vec<CountedValue> {
    let Some(recorder) = start_metrics() else { return Vec::new() };
    let mut sums: BTreeMap<(String, Vec<(String, String)>), f64> = BTreeMap::new();
    for line in read(&recorder.render_named(metrics)) {
        let MetricLine::Sample(MetricSample { name, mut labels, value }) = line else { continue };
        // Every idle route has these at zero, which is also what a missing counter means.
        if metrics.iter().any(|metric| metric == name) && (value != 0.0 || name != metric_names::REQUESTS_TOTAL) {
            labels.retain(|(label, _)| label != "worker");
            *sums.entry((name.to_owned(), labels)).or_default() += value;
        }
    }
    let told = |((metric, labels), value): ((String, Vec<_>), f64)| CountedValue {
        metric,
        labels: labels.into_iter().collect::<HashMap<_, _>>(),
        value,
    };
    sums.into_iter().map(told).collect()
}

/// The resources that an operator of a team must own to see a finding.
pub(crate) fn named_in(found: &Slowness) -> impl Iterator<Item = (Kind, &str)> {
    let named = [(Kind::Route, found.route.as_str()), (Kind::Upstream, found.upstream.as_str())];
    named.into_iter().filter(|(_, name)| !name.is_empty())
}

/// Whether the caller may see a value. A value without a resource counts the traffic of all teams.
fn is_seen(caller: &CallingOperator, registry: &Registry, value: &MetricValue) -> bool {
    let resource = RESOURCE_LABELS.iter().find_map(|(label, kind)| Some((*kind, value.labels.get(*label)?)));
    resource.map_or_else(|| caller.sees(None), |(kind, name)| caller.sees_document(registry, kind, name))
}

/// [`raft::Handle::nearly_used`] for the limits that the caller may see.
fn nearly_used(caller: &CallingOperator, raft: &raft::Handle, most: usize) -> Vec<(BucketId, raft::Usage)> {
    if caller.team.is_none() {
        return raft.nearly_used(most);
    }
    let state = raft.state();
    let (registry, buckets) = (&state.registry, &state.buckets.buckets);
    let limits = registry.limits.keys().filter(|limit| caller.sees(registry.team_of_document(Kind::Limit, limit)));
    let ids = limits.flat_map(|limit| {
        let first = BucketId { limit: limit.clone(), subject: Arc::default() };
        buckets.range(first..).map(|(id, _)| id).take_while(move |id| id.limit == *limit)
    });
    let permille = |usage: &raft::Usage| left(usage).saturating_mul(1000) / usage.limit_value.max(1);
    let used = ids.take(TEAM_BUCKETS_SCANNED_MAX).map(|id| (id.clone(), raft.usage_here(id)));
    let mut found: Vec<_> = used.filter(|(_, usage)| usage.limit_value > 0 && permille(usage) <= 200).collect();
    found.sort_by_key(|(_, usage)| permille(usage));
    found.truncate(most);
    found
}

/// Tokens that nodes hold count as left.
fn left(usage: &raft::Usage) -> u64 {
    usage.outstanding.iter().fold(usage.available, |left, (_, held)| left.saturating_add(*held))
}

/// Formats a subject for display. Its parts are stored with unprintable separators.
fn subject(id: &BucketId) -> String {
    let text = |part: &[u8]| match part {
        resources::subject::OVERFLOW => resources::subject::text(part),
        _ => String::from_utf8_lossy(part).replace(|it| it < ' ', ""),
    };
    let parts = id.subject.split(|byte| *byte == machine::plan::SUBJECT_SEPARATOR);
    let parts: Vec<_> = parts.map(text).filter(|part| !part.is_empty()).collect();
    parts.join(" / ")
}

#[tonic::async_trait]
impl Traffic for LocalGateway {
    async fn count(&self, request: Request<TrafficRequest>) -> Result<Response<TrafficReply>, Status> {
        let caller = admin::caller(&request)?;
        let TrafficRequest { metrics, buckets } = request.into_inner();
        let (raft, reader) = (self.registrar.raft().clone(), caller.clone());
        let most = usize::try_from(buckets).unwrap_or(BUCKETS_MAX).min(BUCKETS_MAX);
        let used = tokio::task::spawn_blocking(move || nearly_used(&reader, &raft, most));
        let replies = ask_members(&self.registrar, PATIENCE, |channel| self.metrics_of(channel, &metrics)).await;
        let view = self.registrar.raft().view();
        let nodes = replies.into_iter().map(|(member, report)| {
            let (unreachable, MetricsReport { values, slow }) = (report.is_none(), report.unwrap_or_default());
            let same = |CountedValue { metric, labels, value }| MetricValue { metric, labels, value };
            let values = values.into_iter().map(same).filter(|value| is_seen(&caller, &view.registry, value)).collect();
            let mut slow = slow.and_then(|encoded| SlownessReport::decode(encoded).ok());
            if let Some(SlownessReport { findings }) = &mut slow {
                findings.retain(|it| named_in(it).all(|(kind, name)| caller.sees_document(&view.registry, kind, name)));
            }
            NodeTraffic { node: member.id, name: member.name.to_string(), unreachable, values, slow }
        });
        let nodes = nodes.collect();
        let told = |(id, usage): (BucketId, raft::Usage)| UsedBucket {
            limit: id.limit.to_string(),
            subject: subject(&id),
            limit_value: usage.limit_value,
            left: left(&usage),
        };
        let buckets = used.await.unwrap_or_default().into_iter().map(told).collect();
        Ok(Response::new(TrafficReply { nodes, buckets }))
    }
}
