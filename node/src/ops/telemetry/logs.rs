//! Converts the node's log to OTLP. The output on standard error is unaffected.

use super::{
    attribute,
    collector::Export,
    nanoseconds, scope,
    split::{CountedExport, EXPORT_BYTES_MAX, by_size, field_bytes},
    text,
};
use clock::SystemClock;
use opentelemetry_proto::tonic::{
    collector::logs::v1::ExportLogsServiceRequest,
    common::v1::{AnyValue, KeyValue, any_value::Value},
    logs::v1::{LogRecord, ResourceLogs, ScopeLogs, SeverityNumber},
    resource::v1::Resource,
};
use parking_lot::Mutex;
use std::{
    fmt,
    sync::atomic::{AtomicI64, Ordering},
};
use tokio::sync::mpsc;
use tracing::{
    Event, Level, Subscriber,
    field::{Field, Visit},
};
use tracing_subscriber::layer::{Context, Layer};

/// The receiving end of the log queue. It is global because logging starts before the node does.
static WAITING: Mutex<Option<mpsc::Receiver<LogRecord>>> = Mutex::new(None);

/// Queues log events for export. Events are dropped and counted when the queue is full.
#[derive(Debug)]
pub struct LogLayer {
    queue: mpsc::Sender<LogRecord>,
    /// The number of the latest record. It differs from the line's, because some lines are not exported.
    sequence: AtomicI64,
}

/// Creates the layer that exports the log.
#[must_use]
pub fn log_layer() -> LogLayer {
    let (queue, waiting) = mpsc::channel(super::QUEUE_MAX);
    *WAITING.lock() = Some(waiting);
    LogLayer { queue, sequence: AtomicI64::new(0) }
}

/// Takes the queue of events logged since the layer was created. `None` if no layer was created.
pub(super) fn waiting() -> Option<mpsc::Receiver<LogRecord>> {
    WAITING.lock().take()
}

pub(super) fn export(records: Vec<LogRecord>, resource: &Resource) -> Vec<CountedExport> {
    by_size(records, EXPORT_BYTES_MAX, field_bytes).into_iter().map(|group| request(group, resource)).collect()
}

fn request(log_records: Vec<LogRecord>, resource: &Resource) -> CountedExport {
    let count = log_records.len();
    let scope_logs = vec![ScopeLogs { scope: scope(), log_records, ..ScopeLogs::default() }];
    let of_node = ResourceLogs { resource: Some(resource.clone()), scope_logs, ..ResourceLogs::default() };
    (Export::Logs(ExportLogsServiceRequest { resource_logs: vec![of_node] }), count)
}

impl<S: Subscriber> Layer<S> for LogLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        if !crate::logging::is_exported(event.metadata().target()) {
            return;
        }
        let (severity, name) = match *event.metadata().level() {
            Level::ERROR => (SeverityNumber::Error, "ERROR"),
            Level::WARN => (SeverityNumber::Warn, "WARN"),
            Level::INFO => (SeverityNumber::Info, "INFO"),
            Level::DEBUG => (SeverityNumber::Debug, "DEBUG"),
            Level::TRACE => (SeverityNumber::Trace, "TRACE"),
        };
        let sequence = self.sequence.fetch_add(1, Ordering::Relaxed) + 1;
        let Ok(room) = self.queue.try_reserve() else {
            metrics::counter!(metric_names::TELEMETRY_DROPPED_TOTAL, "signal" => "logs").increment(1);
            return;
        };
        let mut told = EventFields::default();
        event.record(&mut told);
        told.attributes.push(attribute("code.namespace", text(event.metadata().target())));
        told.attributes.push(attribute("process", text(crate::logging::process_id())));
        told.attributes.push(attribute("sequence", AnyValue { value: Some(Value::IntValue(sequence)) }));
        let now = nanoseconds(SystemClock.utc_ms());
        room.send(LogRecord {
            time_unix_nano: now,
            observed_time_unix_nano: now,
            severity_number: severity.into(),
            severity_text: name.to_owned(),
            body: told.message,
            attributes: told.attributes,
            ..LogRecord::default()
        });
    }
}

/// The fields of an event.
#[derive(Default)]
struct EventFields {
    message: Option<AnyValue>,
    attributes: Vec<KeyValue>,
}

impl EventFields {
    fn add(&mut self, field: &Field, value: Value) {
        let value = AnyValue { value: Some(value) };
        match field.name() {
            "message" => self.message = Some(value),
            name => self.attributes.push(attribute(name, value)),
        }
    }
}

impl Visit for EventFields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.record_str(field, &format!("{value:?}"));
    }
    fn record_str(&mut self, field: &Field, value: &str) {
        self.add(field, Value::StringValue(crate::logging::without_secrets(value)));
    }
    fn record_i64(&mut self, field: &Field, value: i64) {
        self.add(field, Value::IntValue(value));
    }
    fn record_u64(&mut self, field: &Field, value: u64) {
        self.add(field, i64::try_from(value).map_or_else(|_| Value::StringValue(value.to_string()), Value::IntValue));
    }
    fn record_f64(&mut self, field: &Field, value: f64) {
        self.add(field, Value::DoubleValue(value));
    }
    fn record_bool(&mut self, field: &Field, value: bool) {
        self.add(field, Value::BoolValue(value));
    }
}
