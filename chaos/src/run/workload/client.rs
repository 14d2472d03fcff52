//! A client of one node. It sends paced requests continuously, each with a unique request id.

use super::{Shared, credentials::Shown, rules};
use crate::history::{Request, RequestOutcome, What};
use sim::random::Random;
use std::{sync::atomic::Ordering, time::Duration};
use tests::{
    Connection,
    client::{Answer, Client, get},
};

/// The request timeout: longer than a node waits for the cluster. A slower request counts as lost.
const PATIENCE: Duration = Duration::from_secs(5);

/// Sends requests to one node until the workload stops.
pub(super) fn work(shared: &Shared, place: usize, mut random: Random) {
    let Some(mut line) = Line::new(shared, place) else { return };
    while !shared.stop.load(Ordering::Relaxed) {
        std::thread::sleep(Duration::from_millis(random.between(shared.pace_ms / 2, shared.pace_ms * 3 / 2)));
        let Some(shown) = shared.credentials.show(&mut random) else { continue };
        line.ask(rules::route(random.next()), &shown);
    }
}

/// A connection to a node that reconnects after a failure.
pub(crate) struct Line<'a> {
    shared: &'a Shared,
    place: usize,
    client: Client,
    connection: Option<Connection>,
}

impl<'a> Line<'a> {
    pub(crate) fn new(shared: &'a Shared, place: usize) -> Option<Self> {
        let seat = shared.seats.0.get(place)?;
        Some(Self { shared, place, client: Client::new(&seat.gateway).patience(PATIENCE), connection: None })
    }

    /// Sends a request and records its outcome. Returns the status, if any. Does nothing if the slot is empty.
    pub(crate) fn ask(&mut self, route: &str, shown: &Shown) -> Option<u16> {
        let shared = self.shared;
        let node = shared.seats.0.get(self.place)?.id();
        if node == 0 {
            self.connection = None;
            return None;
        }
        let request = shared.next_request.fetch_add(1, Ordering::Relaxed);
        let began_us = shared.recorder.now_us();
        let outcome = self.send(request, route, shown);
        let status = match &outcome {
            RequestOutcome::Answered { status, .. } => Some(*status),
            RequestOutcome::Lost { .. } => {
                self.connection = None;
                None
            }
        };
        let credential = shown.name.clone();
        shared.count(&match &outcome {
            RequestOutcome::Answered { status, problem: None } => format!("requests answered {status}"),
            RequestOutcome::Answered { status, problem: Some(problem) } => {
                format!("requests answered {status} {problem}")
            }
            RequestOutcome::Lost { unsent: true, .. } => "requests without a connection".to_owned(),
            RequestOutcome::Lost { .. } => "requests without an answer".to_owned(),
        });
        let route = route.into();
        shared.recorder.record(What::Request(Request { request, node, credential, route, began_us, outcome }));
        status
    }

    fn send(&mut self, request: u64, route: &str, shown: &Shown) -> RequestOutcome {
        let connection = match &mut self.connection {
            Some(connection) => connection,
            none => match self.client.connect() {
                Ok(connection) => none.insert(connection),
                Err(why) => return RequestOutcome::Lost { why: why.into(), unsent: true },
            },
        };
        let call = get(&format!("/{route}")).key(&shown.text).header("x-request-id", &request.to_string());
        match connection.try_send(call) {
            Ok(answer) => RequestOutcome::Answered { status: answer.status, problem: problem(&answer).map(Into::into) },
            Err(why) => RequestOutcome::Lost { why: why.into(), unsent: false },
        }
    }
}

/// The last segment of a problem document's `type`.
fn problem(answer: &Answer) -> Option<String> {
    if answer.status < 400 {
        return None;
    }
    let problem: serde_json::Value = serde_json::from_slice(&answer.body).ok()?;
    problem["type"].as_str()?.rsplit(['/', ':']).next().map(str::to_owned)
}
