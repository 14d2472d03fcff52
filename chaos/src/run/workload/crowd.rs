//! A crowd under one rate. Each node gets enough new callers to divide it; their requests end at the gateway, and are not
//! recorded. Beside them, the clients of all nodes overrun one recorded subject after another, starting on its implicit
//! shares.

use super::{Shared, client::Line};
use crate::{
    history::{Limit, Per, Recorder, Route, Rule, What},
    run::operator::Operator,
};
use proto::admin::{LimitUsageRequest, resources_client::ResourcesClient};
use sim::random::Random;
use std::{fmt::Write as _, sync::atomic::Ordering, time::Duration};
use tests::client::{Client, get};

/// The counter of the samples in which nodes held seats.
pub const DIVIDED: &str = "samples with a divided rate";
/// Clients on each node that send new callers, and the pause between the requests of one. Until the rate is divided, each
/// request also waits for a commit. They must still send 200 a second if that takes as long as the pause.
pub(super) const VISITORS: u64 = 32;
const VISIT_PAUSE: Duration = Duration::from_millis(80);
const LIMIT: &str = "crowd";
/// A recorded subject is a key on one of these routes. Each route has its turn for [`TURN_US`].
const ROUTES: u64 = 64;
const TURN_US: u64 = 1_500_000;

/// The limit and its routes.
pub(super) fn file() -> String {
    let mut text = format!(
        "limits:\n  {LIMIT}: {{ rate: 1/s, burst: 16, per: [key, route, 'header:X-Caller'], max_subjects: 1000000 }}\n\
         routes:\n  visit: {{ paths: [/visit], respond: {{ status: 204 }}, limits: [{LIMIT}] }}\n"
    );
    for name in routes() {
        let _ = writeln!(text, "  {name}: {{ paths: [/{name}], upstream: witness, limits: [{LIMIT}] }}");
    }
    text
}

/// Records the limit and the routes of the recorded subjects, which send no `X-Caller`.
pub(super) fn record(recorder: &Recorder, began_us: u64) {
    let rule = Rule::Rate { tokens: 1, period_us: 1_000_000, burst: 16 };
    recorder.record(What::Limit(Limit { name: LIMIT.into(), rule, per: Per::KeyAndRoute, began_us, known: true }));
    for name in routes() {
        let (name, limits) = (name.into(), vec![LIMIT.into()]);
        recorder.record(What::Route(Route { name, limits, cost: 1, serves_isolated: false }));
    }
}

/// Sends new callers to one node until the workload stops.
pub(super) fn visit(shared: &Shared, place: usize, mut random: Random) {
    let Some(seat) = shared.seats.0.get(place) else { return };
    let (client, mut connection) = (Client::new(&seat.gateway).patience(Duration::from_secs(5)), None);
    while !shared.stop.load(Ordering::Relaxed) {
        std::thread::sleep(VISIT_PAUSE);
        let Some(shown) = shared.credentials.show(&mut random).filter(|_| seat.id() != 0) else { continue };
        let call = get("/visit").key(&shown.text).header("x-caller", &random.next().to_string());
        connection = connection.or_else(|| client.connect().ok());
        match connection.as_mut().map(|open| open.try_send(call)) {
            Some(Ok(answer)) => shared.count(&format!("visits answered {}", answer.status)),
            Some(Err(_)) | None => connection = None,
        }
    }
}

/// Sends the recorded subject of each turn to one node until the workload stops.
pub(super) fn overrun(shared: &Shared, place: usize) {
    let Some(mut line) = Line::new(shared, place) else { return };
    while !shared.stop.load(Ordering::Relaxed) {
        std::thread::sleep(Duration::from_millis(50));
        let turn = shared.recorder.now_us() / TURN_US;
        if let Some(shown) = shared.credentials.show(&mut Random::new(turn)) {
            line.ask(&format!("{LIMIT}{}", turn % ROUTES), &shown);
        }
    }
}

/// Counts how often nodes hold shares of a subject that has never called, until the workload stops.
pub(super) fn watch(shared: &Shared, operator: &Operator) {
    for place in (0..shared.seats.0.len()).cycle().take_while(|_| !shared.stop.load(Ordering::Relaxed)) {
        std::thread::sleep(Duration::from_secs(1));
        let usage = operator.ask(place, Duration::from_secs(2), async |channel| {
            let request = LimitUsageRequest { name: LIMIT.to_owned(), overflow: true, ..LimitUsageRequest::default() };
            ResourcesClient::new(channel).limit_usage(request).await
        });
        if usage.is_ok_and(|usage| !usage.outstanding.is_empty()) {
            shared.count(DIVIDED);
        }
    }
}

fn routes() -> impl Iterator<Item = String> {
    (0..ROUTES).map(|number| format!("{LIMIT}{number}"))
}
