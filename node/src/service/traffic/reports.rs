//! The traffic reports for consoles: reads this node's counters, and asks the other nodes for theirs. A report is one
//! message, because a value for each series would be megabytes with thousands of routes.

use crate::{
    ops::{
        Metrics, render_apart,
        samples::{MetricLine, MetricSample, read},
        start_metrics,
    },
    service::local_gateway::LocalGateway,
};
use console::{CounterReading, NodeReport, ReportCursor, TrafficReport, TrafficReporter};
use machine::member::Member;
use parking_lot::Mutex;
use pki::question::ask;
use prost::Message;
use proto::peer::TrafficSince;
use std::{
    collections::BTreeMap,
    hash::{BuildHasher as _, RandomState},
    sync::LazyLock,
    time::Duration,
};
use tonic::transport::Channel;

/// Timeout for each node. Shorter than the time between two samples.
const PATIENCE: Duration = Duration::from_secs(3);
/// Maximum certificates in a report. Those that expire first are kept.
const CERTIFICATES_MAX: usize = 100;

/// The metrics belong to the process, and so does their reporter.
static REPORTER: LazyLock<Mutex<TrafficReporter>> =
    LazyLock::new(|| Mutex::new(TrafficReporter::new(RandomState::new().hash_one(std::process::id()))));

/// Asks all members for their reports.
pub(crate) struct ReportCollector {
    local: LocalGateway,
    /// The connections that worked last time, by node. A handshake for each report would cost more than the report.
    channels: Mutex<BTreeMap<u64, Channel>>,
}

impl ReportCollector {
    pub(crate) fn new(local: LocalGateway) -> Self {
        Self { local, channels: Mutex::default() }
    }

    /// Each member's report since its cursor.
    pub(crate) async fn collect(&self, cursors: BTreeMap<u64, ReportCursor>) -> Vec<NodeReport> {
        let members: Vec<_> = self.local.registrar.raft().view().registry.members.values().cloned().collect();
        let mut channels = std::mem::take(&mut *self.channels.lock());
        let reports = members.iter().map(|member| {
            let (channel, after) = (channels.remove(&member.id), cursors.get(&member.id).copied().unwrap_or_default());
            async move {
                let asked = tokio::time::timeout(PATIENCE, self.ask(member, channel, after)).await;
                let report = asked.ok().flatten();
                NodeReport { id: member.id, name: member.name.to_string(), report }
            }
        });
        futures::future::join_all(reports).await
    }

    async fn ask(&self, member: &Member, known: Option<Channel>, after: ReportCursor) -> Option<TrafficReport> {
        if member.id == self.local.registrar.node {
            return own(&self.local, after).await;
        }
        let channel = match known {
            Some(channel) => channel,
            None => self.local.registrar.dial(member).await.ok()?,
        };
        let since = TrafficSince { cursor: after.encode_to_vec().into() };
        let summary = ask(channel.clone(), since).await.ok()?;
        self.channels.lock().insert(member.id, channel);
        let encoded = summary.encoded?;
        let decoding = tokio::task::spawn_blocking(move || TrafficReport::decode(encoded).ok());
        decoding.await.ok().flatten()
    }
}

/// This node's report since a cursor.
pub(crate) async fn own(local: &LocalGateway, after: ReportCursor) -> Option<TrafficReport> {
    let metrics = start_metrics()?;
    let report = render_apart(move || REPORTER.lock().report(after, metrics.uptime_ms(), || reading(&metrics))).await?;
    Some(TrafficReport { slow: local.slow.lock().clone(), ..report })
}

fn reading(metrics: &Metrics) -> CounterReading {
    let mut reading = counters(&metrics.render_watched());
    reading.gauges.issuer_errors = crate::job::issuers::errors::all();
    metrics.each_histogram(metric_names::REQUEST_DURATION_SECONDS, |labels, buckets| {
        // Route names contain no quotes.
        let route = labels.strip_prefix("route=\"").and_then(|rest| rest.split('"').next());
        if let Some(route) = route.filter(|_| buckets.iter().any(|count| *count > 0)) {
            reading.routes.entry(route.to_owned()).or_default().add_latency(buckets);
        }
    });
    reading
}

/// Extracts the errors and gauges from the text of the metrics.
fn counters(text: &str) -> CounterReading {
    let mut reading = CounterReading::default();
    let mut certificates = Vec::new();
    for line in read(text) {
        let MetricLine::Sample(MetricSample { name, labels, value }) = line else { continue };
        let label = |wanted: &str| labels.iter().find(|(name, _)| name == wanted).map_or("", |(_, value)| value);
        match name {
            metric_names::ROUTE_ERRORS_TOTAL => {
                let counts = reading.routes.entry(label("route").to_owned()).or_default();
                counts.add_errors(label("status"), label("reason"), value as u64);
            }
            metric_names::GATEWAY_CERTIFICATE_EXPIRY_TIMESTAMP_SECONDS if value.is_finite() => {
                certificates.push(((value * 1e3) as u64, label("certificate").to_owned()));
            }
            metric_names::ISSUER_KEYS_FETCHED_TIMESTAMP_SECONDS if value > 0.0 => {
                reading.gauges.issuers.insert(label("issuer").to_owned(), (value * 1e3) as u64);
            }
            _ => {}
        }
    }
    certificates.sort();
    reading.gauges.certificates =
        certificates.into_iter().take(CERTIFICATES_MAX).map(|(at, name)| (name, at)).collect();
    reading
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_and_times_are_read_from_the_metrics() {
        let reading = counters(
            "quorate_route_errors_total{route=\"a\",status=\"503\",reason=\"no-target\"} 12\n\
             quorate_gateway_certificate_expiry_timestamp_seconds{certificate=\"a.example\"} 7\n\
             quorate_gateway_certificate_expiry_timestamp_seconds{certificate=\"removed.example\"} +Inf\n\
             quorate_issuer_keys_fetched_timestamp_seconds{issuer=\"corp\"} 0\n",
        );
        assert_eq!(reading.routes["a"].errors, [("503 no-target".to_owned(), 12)].into());
        assert_eq!(reading.gauges.certificates, [("a.example".to_owned(), 7_000)].into());
        assert!(reading.gauges.issuers.is_empty());
    }
}
