//! Load shedding at the start of a request. `state/overload.rs` measures the load.

use super::{facts::AdmissionFacts, record::AccessRecord};
use crate::state::worker::Worker;
use access::problem::{ProblemType, Rejection};
use reasons::Reason;
use std::sync::atomic::Ordering;

/// Rejects a request for which the node has no capacity. The in-flight count already includes the request.
pub(crate) fn shed(worker: &Worker, facts: &AdmissionFacts, record: &mut AccessRecord) -> Result<(), Rejection> {
    let shared = &worker.shared;
    let caps = &shared.settings.caps;
    let in_flight = shared.in_flight.load(Ordering::Relaxed);
    let reason = if in_flight > caps.requests_max {
        Reason::RequestsInFlight
    } else if worker.is_late.load(Ordering::Relaxed) {
        Reason::WorkerLate
    } else if shared.overload.is_short_of_memory() {
        Reason::Memory
    } else if in_flight <= caps.requests_per_address_max / 2 {
        // Under low load requests are not counted per client, so a client can exceed its cap by at most half.
        return Ok(());
    } else {
        match facts.counted_client() {
            Some(client) if !shared.client_requests.enter(client, caps.requests_per_address_max) => {
                Reason::RequestsOfClient
            }
            client => {
                record.counted = client;
                return Ok(());
            }
        }
    };
    Err(Rejection::new(ProblemType::Overloaded, reason))
}
