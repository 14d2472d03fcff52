//! Tests of how the node's metrics are exported to the collector.

use super::*;
use opentelemetry_proto::tonic::metrics::v1::{Metric, metric::Data};

fn exported(text: &str) -> (Vec<Metric>, usize) {
    let (Export::Metrics(request), count) =
        metrics::export(text, &Resource::default(), [1, 2], &TraceExemplars::default())
    else {
        panic!()
    };
    (request.resource_metrics[0].scope_metrics[0].metrics.clone(), count)
}

#[test]
fn histogram_buckets_are_exported_as_non_cumulative_counts() {
    let text = "# HELP wait_seconds How long.\n# TYPE wait_seconds histogram\nwait_seconds_bucket{a=\"1\",le=\"0.5\"} 2\n\
                wait_seconds_bucket{a=\"1\",le=\"1\"} 5\nwait_seconds_bucket{a=\"1\",le=\"+Inf\"} 6\nwait_seconds_sum{a=\"1\"} 4.5\n\
                wait_seconds_count{a=\"1\"} 6\nwait_seconds_bucket{a=\"2\",le=\"0.5\"} 0\nwait_seconds_bucket{a=\"2\",le=\"+Inf\"} 1\n";
    let (metrics, count) = exported(text);
    let Some(Data::Histogram(histogram)) = &metrics[0].data else { panic!("{metrics:?}") };
    assert_eq!((metrics.len(), &*metrics[0].description, count), (1, "How long.", 2));
    let [one, other] = &histogram.data_points[..] else { panic!("{histogram:?}") };
    assert_eq!((&one.bucket_counts[..], &one.explicit_bounds[..]), (&[2, 3, 1][..], &[0.5, 1.0][..]));
    assert_eq!((one.count, one.sum), (6, Some(4.5)));
    assert_eq!((&other.bucket_counts[..], &other.explicit_bounds[..]), (&[0, 1][..], &[0.5][..]));
    assert_eq!(one.attributes[0], attribute("a", text_of("1")));
}

fn text_of(word: &str) -> AnyValue {
    super::text(word)
}

#[test]
fn counters_export_as_monotonic_sums_and_gauges_as_gauges() {
    let (metrics, count) = exported("# TYPE a_total counter\na_total 3\n\n# TYPE b gauge\nb{x=\"y\"} -1.5\nb 2\n");
    let [Some(Data::Sum(sum)), Some(Data::Gauge(gauge))] = [&metrics[0].data, &metrics[1].data] else { panic!() };
    assert!(sum.is_monotonic && sum.data_points[0].start_time_unix_nano == 1_000_000);
    assert_eq!((gauge.data_points.len(), count), (2, 3));
}
