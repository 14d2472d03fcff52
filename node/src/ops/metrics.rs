//! The recorder behind the `metrics` facade. All other code only records through the facade.

use super::{
    histograms::{Histograms, Recording, WATCHED},
    resource_series::{ResourceLabels, ResourceSeries, SeriesOwner, SeriesRetention},
};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use std::{
    sync::{Arc, OnceLock},
    time::Instant,
};

/// A handle for reading the recorded metrics.
#[derive(Clone)]
pub struct Metrics {
    exporter: PrometheusHandle,
    watched: PrometheusHandle,
    histograms: Histograms,
    resources: Arc<ResourceSeries>,
    started: Instant,
}

/// Installs the recorder. Must run before any code keeps a metric handle. A second call returns the same recorder.
pub fn start() -> Option<Metrics> {
    static METRICS: OnceLock<Option<Metrics>> = OnceLock::new();
    METRICS
        .get_or_init(|| {
            let [exporter, watched] = [(); 2].map(|()| PrometheusBuilder::new().build_recorder());
            let made = Metrics {
                exporter: exporter.handle(),
                watched: watched.handle(),
                histograms: Histograms::default(),
                resources: Arc::default(),
                started: Instant::now(),
            };
            metrics::set_global_recorder(Recording::new(
                exporter,
                watched,
                made.histograms.clone(),
                Arc::clone(&made.resources),
            ))
            .inspect_err(|error| tracing::error!(%error, "metrics are not available"))
            .ok()
            .map(|()| made)
        })
        .clone()
}

impl Metrics {
    /// The metrics in Prometheus' text format, for scrapers and collectors.
    pub(crate) fn render(&self) -> String {
        let (hidden, mut text) = (self.resources.hidden(Instant::now()), self.exporter.render());
        text.push_str(&self.watched.render());
        self.resources.render(&mut text, |_| true, &hidden);
        self.histograms.render(&mut text, &hidden);
        super::process::render(&mut text);
        super::help::explain(&text)
    }

    /// At least these counters and gauges, with the series of deleted resources. A reader that takes a new series to
    /// begin at 0 needs those.
    pub(crate) fn render_named(&self, names: &[String]) -> String {
        let mut text = self.exporter.render();
        text.push_str(&self.watched.render());
        self.resources.render(&mut text, |name| names.iter().any(|one| one == name), &ResourceLabels::new());
        super::process::render(&mut text);
        text
    }

    /// Only the counters and gauges that consoles and health reports read.
    pub(crate) fn render_watched(&self) -> String {
        let mut text = self.watched.render();
        self.resources.render(&mut text, |name| WATCHED.contains(&name), &ResourceLabels::new());
        text
    }

    /// Notes which resources exist, so that the series of the others go away.
    pub(crate) fn follow_resources(&self, exists: impl Fn(SeriesOwner, &str) -> bool, retention: SeriesRetention) {
        let removed = self.resources.sweep(exists, retention, Instant::now());
        if !removed.is_empty() {
            self.histograms.remove(&removed);
        }
    }

    /// Visits each series of a histogram with its rendered labels and the count of each bucket.
    pub(crate) fn each_histogram(&self, name: &str, visit: impl FnMut(&str, &[u64])) {
        self.histograms.each(name, visit);
    }

    /// The time since the metrics were at zero.
    pub(crate) fn uptime_ms(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }
}

#[expect(clippy::cast_precision_loss, reason = "metrics are doubles; these numbers stay far below 2^53")]
pub(super) const fn number(value: u64) -> f64 {
    value as f64
}
