//! The metrics of one upstream, for one worker.

use http::StatusCode;
use metrics::{Counter, Gauge, Histogram, counter, gauge, histogram};
use parking_lot::Mutex;

/// The status logged when the client disconnected before the response was complete.
pub(crate) const CLIENT_CLOSED: u16 = 499;

/// The metrics of one worker's requests to one upstream.
pub(crate) struct UpstreamMeter {
    pub(crate) upstream: String,
    pub(crate) duration: Histogram,
    in_flight: Gauge,
    unanswered: Counter,
    /// Counters by status, created on first use.
    answers: Mutex<Vec<(u16, Counter)>>,
}

/// The upstream statuses whose counters are created at zero.
const ANSWERS_FROM_START: [u16; 3] = [200, 500, 503];

impl UpstreamMeter {
    pub(crate) fn new(upstream: &str, worker: usize) -> Self {
        let (of, worker) = (|| upstream.to_owned(), worker.to_string());
        let answers = ANSWERS_FROM_START.map(|status| (status, Self::requests(upstream, status_label(status))));
        Self {
            upstream: of(),
            duration: histogram!(metric_names::UPSTREAM_DURATION_SECONDS, "upstream" => of(), "worker" => worker.clone()),
            in_flight: gauge!(metric_names::UPSTREAM_REQUESTS_IN_FLIGHT, "upstream" => of(), "worker" => worker),
            unanswered: Self::requests(upstream, "none".to_owned()),
            answers: Mutex::new(answers.into()),
        }
    }

    pub(crate) fn requests(upstream: &str, status: String) -> Counter {
        counter!(metric_names::UPSTREAM_REQUESTS_TOTAL, "upstream" => upstream.to_owned(), "status" => status)
    }

    /// Records a response that began `latency_us` after its request was sent.
    pub(crate) fn answered(&self, status: u16, latency_us: u64) {
        self.duration.record(seconds(latency_us));
        let mut answers = self.answers.lock();
        if let Some((_, counter)) = answers.iter().find(|(of, _)| *of == status) {
            counter.increment(1);
            return;
        }
        let counter = Self::requests(&self.upstream, status_label(status));
        counter.increment(1);
        answers.push((status, counter));
    }

    /// Counts a request that got no response.
    pub(crate) fn unanswered(&self) {
        self.unanswered.increment(1);
    }

    pub(crate) fn show_in_flight(&self, requests: usize) {
        self.in_flight.set(u32::try_from(requests).unwrap_or(u32::MAX));
    }
}

impl Drop for UpstreamMeter {
    /// Resets the in-flight gauge, because a removed upstream has no requests.
    fn drop(&mut self) {
        self.in_flight.set(0);
    }
}

/// The label of a status. An upstream may send any number, so all that are not registered share the label `other`.
pub(crate) fn status_label(status: u16) -> String {
    let is_known =
        status == CLIENT_CLOSED || StatusCode::from_u16(status).is_ok_and(|status| status.canonical_reason().is_some());
    if is_known { status.to_string() } else { "other".to_owned() }
}

#[expect(clippy::cast_precision_loss, reason = "a duration in microseconds is far below 2^52")]
pub(crate) fn seconds(us: u64) -> f64 {
    us as f64 / 1_000_000.0
}
