//! Exports request traces, the metrics of `/metrics`, and the node's log to an OpenTelemetry collector over OTLP.
//! Nothing is sent unless a collector is configured.
//!
//! Data is buffered in bounded queues that never block the producer. If the collector is slow or down, data is dropped
//! and counted in `quorate_telemetry_dropped_total`.

mod collector;
mod examples;
mod failures;
mod logs;
mod metrics;
mod retry;
mod split;
mod traces;

pub(crate) use failures::failures;
pub use logs::{LogLayer, log_layer};

use crate::{
    config::{
        TelemetrySettings,
        value::{SampleRule, TelemetrySignal},
    },
    ops::Condition,
};
use clock::SystemClock;
use collector::{Collector, DeliveryState};
use examples::TraceExemplars;
use opentelemetry_proto::tonic::{
    common::v1::{AnyValue, InstrumentationScope, KeyValue, any_value::Value},
    resource::v1::Resource,
};
use split::CountedExport;
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

/// Maximum queued traces or log records: a few seconds' worth on a busy node, and at most about 20 MB.
const QUEUE_MAX: usize = 8_192;
/// A batch is sent once it has this many items.
const BATCH_MAX: usize = 1_024;
/// How long the first item of a batch waits for more.
const BATCH_INTERVAL: Duration = Duration::from_secs(1);
/// How often metrics are sent.
const METRICS_INTERVAL: Duration = Duration::from_secs(15);
/// How often a collector that has failed is tried again while there is nothing to send.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// How long a stopping node waits for the collector.
const FINISH_TIMEOUT: Duration = Duration::from_secs(2);

/// The export tasks. They stop on `finish`, or when this is dropped.
pub struct Telemetry {
    tasks: JoinSet<()>,
    stop: CancellationToken,
    traces: Option<gateway::TraceOptions>,
}

/// Sends data to the collector under this node's identity.
#[derive(Clone)]
struct TelemetrySender {
    resource: Resource,
    collector: Arc<Collector>,
    stop: CancellationToken,
}

impl Telemetry {
    /// Starts exporting. The log is exported if [`log_layer`] was installed.
    ///
    /// # Errors
    /// The collector's settings are unusable. The collector itself is not contacted.
    pub fn start(settings: &TelemetrySettings, node: &str, condition: &Arc<Condition>) -> Result<Self, String> {
        let stop = CancellationToken::new();
        let resource = Resource {
            attributes: vec![
                attribute("service.name", text(&settings.service_name)),
                attribute("service.version", text(env!("QUORATE_BUILD_VERSION"))),
                attribute("service.instance.id", text(node)),
            ],
            ..Resource::default()
        };
        let sender = TelemetrySender { resource, collector: Arc::new(Collector::new(settings)?), stop: stop.clone() };
        let mut telemetry = Self { tasks: JoinSet::new(), stop, traces: None };
        let examples = Arc::new(TraceExemplars::default());
        for signal in &settings.signals {
            let sender = sender.clone();
            match signal {
                TelemetrySignal::Traces => {
                    let (queue, waiting) = mpsc::channel(QUEUE_MAX);
                    let follows_client = settings.sample == SampleRule::Parent;
                    telemetry.traces =
                        Some(gateway::TraceOptions { ratio: settings.sample_ratio, follows_client, queue });
                    let examples = Arc::clone(&examples);
                    telemetry.tasks.spawn(sender.send_all(waiting, move |traces, resource| {
                        examples.note(&traces);
                        traces::export(traces, resource)
                    }))
                }
                TelemetrySignal::Logs => match logs::waiting() {
                    Some(waiting) => telemetry.tasks.spawn(sender.send_all(waiting, logs::export)),
                    None => continue,
                },
                TelemetrySignal::Metrics => {
                    telemetry.tasks.spawn(sender.send_metrics(Arc::clone(condition), Arc::clone(&examples)))
                }
            };
        }
        Ok(telemetry)
    }

    /// The tracing options for the gateway.
    #[must_use]
    pub fn traces(&self) -> Option<gateway::TraceOptions> {
        self.traces.clone()
    }

    /// Flushes the remaining data, waiting at most `FINISH_TIMEOUT`.
    pub async fn finish(mut self) {
        self.stop.cancel();
        let _ = timeout(FINISH_TIMEOUT, async { while self.tasks.join_next().await.is_some() {} }).await;
    }
}

impl TelemetrySender {
    /// Exports a queue's items in batches. On stop, flushes the queue and returns.
    async fn send_all<T>(
        self,
        mut waiting: mpsc::Receiver<T>,
        export: impl Fn(Vec<T>, &Resource) -> Vec<CountedExport>,
    ) {
        let mut state = DeliveryState::default();
        let mut stopping = false;
        while !stopping {
            let mut batch = Vec::new();
            tokio::select! {
                count = waiting.recv_many(&mut batch, BATCH_MAX) => if count == 0 { return },
                () = sleep(PROBE_INTERVAL) => {
                    self.collector.probe(&mut state, &self.stop).await;
                    continue;
                }
                () = self.stop.cancelled() => stopping = true,
            }
            if !stopping {
                let filling = async {
                    while batch.len() < BATCH_MAX {
                        let room = BATCH_MAX - batch.len();
                        if waiting.recv_many(&mut batch, room).await == 0 {
                            break;
                        }
                    }
                };
                tokio::select! {
                    () = filling => {}
                    () = sleep(BATCH_INTERVAL) => {}
                    () = self.stop.cancelled() => stopping = true,
                }
            }
            while stopping && let Ok(one) = waiting.try_recv() {
                batch.push(one);
            }
            if !batch.is_empty() {
                self.collector.deliver(export(batch, &self.resource), &mut state, &self.stop).await;
            }
        }
    }

    /// Exports metrics periodically, and once more on stop.
    async fn send_metrics(self, condition: Arc<Condition>, examples: Arc<TraceExemplars>) {
        let mut state = DeliveryState::default();
        let began_ms = SystemClock.utc_ms();
        let mut stopping = false;
        while !stopping {
            tokio::select! {
                () = sleep(METRICS_INTERVAL) => {}
                () = self.stop.cancelled() => stopping = true,
            }
            let period = [began_ms, SystemClock.utc_ms()];
            let (condition, resource, examples) =
                (Arc::clone(&condition), self.resource.clone(), Arc::clone(&examples));
            let export = move || metrics::export(&condition.metrics(), &resource, period, &examples);
            let exports = super::render_apart(export).await.unwrap_or_default();
            self.collector.deliver(exports, &mut state, &self.stop).await;
        }
    }
}

/// The instrumentation scope of everything that the node exports.
fn scope() -> Option<InstrumentationScope> {
    Some(InstrumentationScope { name: "quorate".to_owned(), ..InstrumentationScope::default() })
}

fn attribute(key: &str, value: AnyValue) -> KeyValue {
    KeyValue { key: key.to_owned(), value: Some(value), ..KeyValue::default() }
}

fn text(text: impl Into<String>) -> AnyValue {
    AnyValue { value: Some(Value::StringValue(text.into())) }
}

const fn nanoseconds(milliseconds: u64) -> u64 {
    milliseconds.saturating_mul(1_000_000)
}

#[cfg(test)]
mod tests;
