//! Converts the text of `/metrics` to OTLP, with the same names, labels and values.

use super::{
    attribute,
    collector::Export,
    examples::TraceExemplars,
    nanoseconds, scope,
    split::{CountedExport, EXPORT_BYTES_MAX, by_size, field_bytes},
    text,
};
use crate::ops::samples::{MetricLine, MetricSample, read};
use opentelemetry_proto::tonic::{
    collector::metrics::v1::ExportMetricsServiceRequest,
    common::v1::KeyValue,
    metrics::v1::{
        AggregationTemporality, Gauge, Histogram, HistogramDataPoint, Metric, NumberDataPoint, ResourceMetrics,
        ScopeMetrics, Sum, metric::Data, number_data_point,
    },
    resource::v1::Resource,
};

/// The metric whose series get exemplars.
const REQUEST_DURATION: &str = metric_names::REQUEST_DURATION_SECONDS;

/// Converts a metrics text, in as many exports as its size needs. Counters started at `began_ms` and
/// are read at `now_ms`.
pub(super) fn export(
    rendered: &str,
    resource: &Resource,
    [began_ms, now_ms]: [u64; 2],
    examples: &TraceExemplars,
) -> Vec<CountedExport> {
    let (mut metrics, mut help) = (Vec::<Metric>::new(), "");
    let period = [nanoseconds(began_ms), nanoseconds(now_ms)];
    for line in read(rendered) {
        match line {
            MetricLine::Help(text) => help = text,
            MetricLine::Type(name, kind) => metrics.push(Metric {
                name: name.to_owned(),
                description: std::mem::take(&mut help).to_owned(),
                data: Some(data(kind)),
                ..Metric::default()
            }),
            MetricLine::Sample(sample) => {
                let Some(Metric { name, data: Some(data), .. }) = metrics.last_mut() else { continue };
                let route =
                    sample.labels.iter().find(|(label, _)| label == "route").filter(|_| *name == REQUEST_DURATION);
                let example = route.and_then(|(_, route)| examples.of(route));
                let is_new = add(data, name, sample, period);
                if let (true, Data::Histogram(histogram)) = (is_new, data) {
                    histogram
                        .data_points
                        .last_mut()
                        .into_iter()
                        .for_each(|point| point.exemplars.extend(example.clone()));
                }
            }
        }
    }
    let groups = by_size(metrics.into_iter().flat_map(pieces), EXPORT_BYTES_MAX, |(metric, _)| field_bytes(metric));
    groups.into_iter().map(|group| request(group, resource)).collect()
}

/// Splits a metric into copies that each fit in an export, and returns each with its number of data points.
fn pieces(mut metric: Metric) -> Vec<(Metric, usize)> {
    fn split<P: prost::Message>(empty: &Metric, points: Vec<P>, data: impl Fn(Vec<P>) -> Data) -> Vec<(Metric, usize)> {
        let groups = by_size(points, EXPORT_BYTES_MAX.saturating_sub(field_bytes(empty)), field_bytes);
        let piece = |points: Vec<P>| {
            let count = points.len();
            (Metric { data: Some(data(points)), ..empty.clone() }, count)
        };
        groups.into_iter().map(piece).collect()
    }
    match metric.data.take() {
        Some(Data::Gauge(gauge)) => split(&metric, gauge.data_points, |data_points| Data::Gauge(Gauge { data_points })),
        Some(Data::Sum(Sum { data_points, aggregation_temporality, is_monotonic })) => {
            split(&metric, data_points, |data_points| {
                Data::Sum(Sum { data_points, aggregation_temporality, is_monotonic })
            })
        }
        Some(Data::Histogram(Histogram { data_points, aggregation_temporality })) => {
            split(&metric, data_points, |data_points| {
                Data::Histogram(Histogram { data_points, aggregation_temporality })
            })
        }
        Some(Data::ExponentialHistogram(_) | Data::Summary(_)) | None => Vec::new(),
    }
}

fn request(pieces: Vec<(Metric, usize)>, resource: &Resource) -> CountedExport {
    let count = pieces.iter().map(|(_, count)| count).sum();
    let metrics = pieces.into_iter().map(|(metric, _)| metric).collect();
    let scope_metrics = vec![ScopeMetrics { scope: scope(), metrics, ..ScopeMetrics::default() }];
    let of_node = ResourceMetrics { resource: Some(resource.clone()), scope_metrics, ..ResourceMetrics::default() };
    (Export::Metrics(ExportMetricsServiceRequest { resource_metrics: vec![of_node] }), count)
}

fn data(kind: &str) -> Data {
    let aggregation_temporality = AggregationTemporality::Cumulative.into();
    match kind {
        "counter" => Data::Sum(Sum { data_points: Vec::new(), aggregation_temporality, is_monotonic: true }),
        "histogram" => Data::Histogram(Histogram { data_points: Vec::new(), aggregation_temporality }),
        _ => Data::Gauge(Gauge::default()),
    }
}

/// Adds a sample to its metric. Returns whether it starts a new series.
fn add(data: &mut Data, metric: &str, sample: MetricSample<'_>, [start_time_unix_nano, now]: [u64; 2]) -> bool {
    let MetricSample { name, mut labels, value } = sample;
    let bound = labels.iter().position(|(name, _)| name == "le").map(|place| labels.remove(place).1);
    let attributes: Vec<KeyValue> = labels.into_iter().map(|(name, value)| attribute(&name, text(value))).collect();
    let number = |attributes| NumberDataPoint {
        attributes,
        start_time_unix_nano,
        time_unix_nano: now,
        value: Some(number_data_point::Value::AsDouble(value)),
        ..NumberDataPoint::default()
    };
    match data {
        Data::Sum(sum) => sum.data_points.push(number(attributes)),
        Data::Gauge(gauge) => gauge.data_points.push(number(attributes)),
        Data::Histogram(histogram) => {
            let points = &mut histogram.data_points;
            let is_new = points.last().is_none_or(|point| point.attributes != attributes);
            if is_new {
                let times = HistogramDataPoint { start_time_unix_nano, time_unix_nano: now, ..Default::default() };
                points.push(HistogramDataPoint { attributes, ..times });
            }
            let Some(point) = points.last_mut() else { return is_new };
            match (name.strip_prefix(metric), bound) {
                (Some("_bucket"), Some(bound)) => {
                    // Prometheus buckets are cumulative, OTLP buckets are not.
                    let before: u64 = point.bucket_counts.iter().sum();
                    point.bucket_counts.push(whole(value).saturating_sub(before));
                    point.explicit_bounds.extend(bound.parse().ok().filter(|bound: &f64| bound.is_finite()));
                }
                (Some("_sum"), _) => point.sum = Some(value),
                (Some("_count"), _) => point.count = whole(value),
                _ => {}
            }
            return is_new;
        }
        Data::ExponentialHistogram(_) | Data::Summary(_) => {}
    }
    true
}

/// Converts a count to an integer.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "counts are whole, and the cast saturates")]
const fn whole(value: f64) -> u64 {
    value as u64
}
