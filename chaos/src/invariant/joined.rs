//! Joins requests with their arrivals at the upstream, and finds a run's milestones. Events that cannot be joined count
//! as unknown and are omitted.

use crate::history::{Event, History, Request, RequestOutcome, What};
use std::collections::HashMap;

/// A request that a client sent.
#[derive(Clone, Copy, Debug)]
pub(super) struct Joined<'a> {
    /// The client's record.
    pub request: &'a Request,
    /// When it ended for the client.
    pub ended_us: u64,
    /// When the upstream saw it first.
    pub arrived_us: Option<u64>,
}

impl Joined<'_> {
    /// Whether the request was definitely admitted.
    pub(super) fn is_admitted(&self) -> bool {
        self.arrived_us.is_some() || self.is_served()
    }

    /// Whether the client got a 2xx response.
    pub(super) fn is_served(&self) -> bool {
        matches!(self.request.outcome, RequestOutcome::Answered { status: 200..=299, .. })
    }
}

/// All requests, in the order in which they were recorded.
pub(super) fn requests(history: &History) -> Vec<Joined<'_>> {
    let mut arrived: HashMap<u64, u64> = HashMap::new();
    for Event { at_us, what } in &history.events {
        if let What::Arrival(arrival) = what {
            // A request that reached the upstream twice was still admitted only once.
            arrived.entry(arrival.request).and_modify(|first| *first = (*first).min(*at_us)).or_insert(*at_us);
        }
    }
    let joined = history.events.iter().filter_map(|event| match &event.what {
        What::Request(request) => {
            Some(Joined { request, ended_us: event.at_us, arrived_us: arrived.get(&request.request).copied() })
        }
        _ => None,
    });
    joined.collect()
}

/// The time and the members when the run settled, if it got that far.
pub(super) fn settled(history: &History) -> Option<(u64, &[u64])> {
    history.events.iter().rev().find_map(|event| match &event.what {
        What::Settled { nodes } => Some((event.at_us, nodes.as_slice())),
        _ => None,
    })
}
