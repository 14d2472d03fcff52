//! Histograms that count into fixed buckets. The exporter's own histograms keep every sample until they are drained. At
//! 100,000 requests a second, that costs more time and memory than everything else recorded about a request. The
//! exporter still handles the rules of the text format, and the counters and gauges that name no resource.

use super::resource_series::{ResourceLabels, ResourceSeries, first_label, labels_text};
use metrics::{Counter, Gauge, Histogram, HistogramFn, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use metrics_exporter_prometheus::{PrometheusRecorder, formatting::write_type_line};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    fmt::Write,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

/// Bucket bounds for durations: from 10 µs (one stage of a request) to 10 s (a request that timed out).
static SECONDS: [f64; 19] = console::LATENCY_BOUNDS;
/// Bucket bounds for counts.
static COUNTS: [f64; 10] = [1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0, 128.0, 512.0, 2048.0];
/// Sums are stored as integer millionths, so that they can be updated without a lock. A sum of seconds wraps after half
/// a million years.
const SUM_SCALE: f64 = 1e6;

/// The counters and gauges that consoles and health reports read. They have an exporter of their own, so that a reading
/// does not render the six counters that even an idle route has.
pub(super) const WATCHED: [&str; 6] = [
    metric_names::GATEWAY_CERTIFICATES_UNUSABLE,
    metric_names::ROUTE_ERRORS_TOTAL,
    metric_names::PREFLIGHTS_DENIED_TOTAL,
    metric_names::TLS_HANDSHAKES_FAILED_TOTAL,
    metric_names::GATEWAY_CERTIFICATE_EXPIRY_TIMESTAMP_SECONDS,
    metric_names::ISSUER_KEYS_FETCHED_TIMESTAMP_SECONDS,
];

/// The process's recorder. It delegates to the exporter, except for histograms and the series of resources.
pub(super) struct Recording {
    exporter: PrometheusRecorder,
    /// The exporter of `WATCHED`.
    watched: PrometheusRecorder,
    histograms: Histograms,
    resources: Arc<ResourceSeries>,
}

/// All histograms, by name and labels.
#[derive(Clone, Default)]
pub(super) struct Histograms(Arc<Mutex<BTreeMap<String, Series>>>);

type Series = BTreeMap<String, Arc<HistogramBuckets>>;

/// One histogram.
struct HistogramBuckets {
    bounds: &'static [f64],
    /// The count for each bound at the same index, plus one for values above all bounds.
    counts: Box<[AtomicU64]>,
    sum: AtomicU64,
}

impl Recording {
    pub(super) const fn new(
        exporter: PrometheusRecorder,
        watched: PrometheusRecorder,
        histograms: Histograms,
        resources: Arc<ResourceSeries>,
    ) -> Self {
        Self { exporter, watched, histograms, resources }
    }

    fn exporter_of(&self, key: &Key) -> &PrometheusRecorder {
        if WATCHED.contains(&key.name()) { &self.watched } else { &self.exporter }
    }
}

impl Recorder for Recording {
    fn describe_counter(&self, name: KeyName, unit: Option<Unit>, description: SharedString) {
        self.exporter.describe_counter(name, unit, description);
    }

    fn describe_gauge(&self, name: KeyName, unit: Option<Unit>, description: SharedString) {
        self.exporter.describe_gauge(name, unit, description);
    }

    fn describe_histogram(&self, name: KeyName, unit: Option<Unit>, description: SharedString) {
        self.exporter.describe_histogram(name, unit, description);
    }

    fn register_counter(&self, key: &Key, metadata: &Metadata<'_>) -> Counter {
        self.resources
            .get(key, true)
            .map_or_else(|| self.exporter_of(key).register_counter(key, metadata), Counter::from)
    }

    fn register_gauge(&self, key: &Key, metadata: &Metadata<'_>) -> Gauge {
        self.resources.get(key, false).map_or_else(|| self.exporter_of(key).register_gauge(key, metadata), Gauge::from)
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::from_arc(self.histograms.get(key))
    }
}

impl Histograms {
    fn get(&self, key: &Key) -> Arc<HistogramBuckets> {
        let labels = labels_text(key);
        let mut all = self.0.lock();
        let series = all.entry(key.name().to_owned()).or_default();
        Arc::clone(series.entry(labels).or_insert_with(|| Arc::new(HistogramBuckets::new(key.name()))))
    }

    pub(super) fn each(&self, name: &str, mut visit: impl FnMut(&str, &[u64])) {
        let mut counts = Vec::new();
        for (labels, buckets) in self.0.lock().get(name).into_iter().flatten() {
            counts.clear();
            counts.extend(buckets.counts.iter().map(|count| count.load(Relaxed)));
            visit(labels, &counts);
        }
    }

    /// Removes the histograms of these resources, unless a new resource of the same name already holds them.
    pub(super) fn remove(&self, resources: &ResourceLabels) {
        for series in self.0.lock().values_mut() {
            series.retain(|labels, buckets| Arc::strong_count(buckets) > 1 || !resources.contains(first_label(labels)));
        }
    }

    /// Writes the histograms in the text format, without those of the hidden resources, and of routes that have had
    /// no request.
    pub(super) fn render(&self, text: &mut String, hidden: &ResourceLabels) {
        let all = self.0.lock();
        for (name, series) in all.iter() {
            let is_idle = |labels: &str, buckets: &HistogramBuckets| {
                labels.starts_with("route=") && buckets.counts.iter().all(|count| count.load(Relaxed) == 0)
            };
            let shown = series.iter().filter(|(labels, _)| !hidden.contains(first_label(labels)));
            let mut shown = shown.filter(|(labels, buckets)| !is_idle(labels, buckets)).peekable();
            if shown.peek().is_none() {
                continue;
            }
            write_type_line(text, name, None, None, "histogram");
            for (labels, buckets) in shown {
                buckets.render(name, labels, text);
            }
            text.push('\n');
        }
    }
}

impl HistogramBuckets {
    fn new(name: &str) -> Self {
        let bounds: &[f64] = if name.ends_with("_seconds") { &SECONDS } else { &COUNTS };
        Self { bounds, counts: (0..=bounds.len()).map(|_| AtomicU64::new(0)).collect(), sum: AtomicU64::new(0) }
    }

    fn render(&self, name: &str, labels: &str, text: &mut String) {
        let comma = if labels.is_empty() { "" } else { "," };
        let mut total = 0_u64;
        for (place, count) in self.counts.iter().enumerate() {
            total = total.saturating_add(count.load(Relaxed));
            let _ = match self.bounds.get(place) {
                Some(bound) => writeln!(text, "{name}_bucket{{{labels}{comma}le=\"{bound}\"}} {total}"),
                None => writeln!(text, "{name}_bucket{{{labels}{comma}le=\"+Inf\"}} {total}"),
            };
        }
        let sum = super::metrics::number(self.sum.load(Relaxed)) / SUM_SCALE;
        let (open, close) = if labels.is_empty() { ("", "") } else { ("{", "}") };
        let _ = writeln!(text, "{name}_sum{open}{labels}{close} {sum}\n{name}_count{open}{labels}{close} {total}");
    }
}

impl HistogramFn for HistogramBuckets {
    fn record(&self, value: f64) {
        // Counting is faster than a binary search here, because no comparison waits for another.
        let place = self.bounds.iter().filter(|bound| **bound < value).count();
        if let Some(count) = self.counts.get(place) {
            count.fetch_add(1, Relaxed);
        }
        // Negative values and NaN saturate to 0.
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the cast saturates")]
        self.sum.fetch_add((value * SUM_SCALE) as u64, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use metrics::Label;

    #[test]
    fn recorded_values_appear_in_their_bucket_and_the_sum() {
        let histograms = Histograms::default();
        let key = Key::from_parts("wait_seconds", vec![Label::new("route", "a\"b")]);
        let one = histograms.get(&key);
        // A second `get` returns the same histogram.
        let again = histograms.get(&key);
        for value in [0.000_01, 0.000_011, 0.3, 11.0] {
            one.record(value);
        }
        again.record(f64::NAN);
        histograms.get(&Key::from_name("things")).record(3.0);
        let mut text = String::new();
        histograms.render(&mut text, &ResourceLabels::new());
        for line in [
            "# TYPE wait_seconds histogram",
            "wait_seconds_bucket{route=\"a\\\"b\",le=\"0.00001\"} 2",
            "wait_seconds_bucket{route=\"a\\\"b\",le=\"0.000025\"} 3",
            "wait_seconds_bucket{route=\"a\\\"b\",le=\"0.25\"} 3",
            "wait_seconds_bucket{route=\"a\\\"b\",le=\"0.5\"} 4",
            "wait_seconds_bucket{route=\"a\\\"b\",le=\"10\"} 4",
            "wait_seconds_bucket{route=\"a\\\"b\",le=\"+Inf\"} 5",
            "wait_seconds_sum{route=\"a\\\"b\"} 11.300021",
            "wait_seconds_count{route=\"a\\\"b\"} 5",
            "things_bucket{le=\"2\"} 0",
            "things_bucket{le=\"4\"} 1",
            "things_sum 3",
        ] {
            assert!(text.lines().any(|one| one == line), "{line}\n{text}");
        }
    }
}
