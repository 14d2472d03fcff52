//! The upstream behind the gateways. Every request that arrives here was admitted. It records each request id and
//! responds at once.

use crate::history::{Arrival, Recorder, What};
use std::net::IpAddr;
use tests::{Upstream, upstream::Reply};

/// A recording upstream at this address.
#[must_use]
pub fn start(host: IpAddr, recorder: Recorder) -> Upstream {
    Upstream::at(host, 0, move |seen| {
        let header = |name: &str| seen.headers.get(name).and_then(|value| value.to_str().ok());
        // A request without a numeric id was not sent by this run's clients.
        if let Some(request) = header("x-request-id").and_then(|id| id.parse().ok()) {
            recorder.record(What::Arrival(Arrival { request, consumer: header("x-quorate-consumer").map(Into::into) }));
        }
        Reply::default()
    })
}
