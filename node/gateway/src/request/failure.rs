//! Decides which requests count as failed or slow, and describes them for the worker's record (`state/failures.rs`).

use super::{context::RequestContext, diagnosis, log_line::scrubbed_path};
use crate::{
    admission::record::AccessRecord,
    forward::UpstreamPool,
    state::{
        failures::{RequestFailure, record_us},
        worker::RouteState,
    },
};
use access::{Stage, credential, problem::ProblemType};
use machine::{Name, key::Key, resource::Kind};
use reasons::Reason;
use resources::document::Destination;
use std::sync::Arc;

/// Longer paths and token subjects are cut.
const TEXT_BYTES_MAX: usize = 256;
/// A longer method is invalid, but reaches the record over HTTP/2.
const METHOD_BYTES_MAX: usize = 32;

/// A request that takes this long is recorded even if it succeeds.
const SLOW_US: u64 = 1_000_000;

/// Whether a request that has ended may be failed or slow. This is all that any other request pays for the record.
#[inline]
pub(super) const fn is_suspect(record: &AccessRecord, now_us: u64) -> bool {
    may_have_failed(record) || is_slow(record, now_us)
}

#[inline]
pub(super) const fn may_have_failed(record: &AccessRecord) -> bool {
    record.status >= 400 || !record.finished || record.reason.is_some() || record.grpc_status != 0
}

/// A WebSocket is meant to last.
#[inline]
const fn is_slow(record: &AccessRecord, now_us: u64) -> bool {
    now_us.saturating_sub(record.began_us) >= SLOW_US && record.status != 101
}

/// Adds a request to the worker's record if it failed or was slow.
#[cold]
pub(super) fn keep(context: &mut RequestContext, now_us: u64) {
    let failed = may_have_failed(&context.record).then(|| reason(context)).flatten();
    let Some(reason) = failed.or_else(|| is_slow(&context.record, now_us).then_some(Reason::Slow)) else { return };
    let limit = context.record.limited.rejection.take();
    let RequestContext { facts, record, connection, .. } = &*context;
    let registry = &record.snapshot.view.registry;
    let invalid_key = record.invalid_key.and_then(|id| registry.keys.get(&id));
    // The team of the route reads this record, and must not learn of callers that the route would never accept.
    let (compiled, route) = (&record.snapshot.plan.compiled, record.route());
    let invalid_key = invalid_key.filter(|key| route.is_some_and(|it| compiled.accepts_consumer(it, key.consumer())));
    let consumer = record.consumer.as_ref().or_else(|| invalid_key.map(Key::consumer));
    let upstream = upstream(record);
    let state = record.route.and_then(|route| record.snapshot.plan.route_states.get(route));
    let pool = state.and_then(|state| state.pools().find(|pool| Some(&pool.upstream().name) == upstream.as_ref()));
    let clue = diagnosis::at_end(context, reason, pool.map(|pool| &**pool.upstream()), now_us);
    let failure = RequestFailure {
        request_id: facts.request_id().into(),
        began_us: record.began_us,
        answered_us: record.answered_us,
        decided_us: record.decided_us,
        ended_us: now_us,
        revision: registry.revision,
        method: cut(&credential::without_secrets(facts.method.as_str()), METHOD_BYTES_MAX),
        scheme: facts.client_scheme.into(),
        path: cut(&scrubbed_path(context), TEXT_BYTES_MAX),
        route: record.route().map(|route| route.name.clone()),
        team: route.and_then(|route| registry.team_of_document(Kind::Route, &route.name)).cloned(),
        client: facts.client,
        consumer: consumer.cloned(),
        consumer_team: consumer.and_then(|name| registry.team_of_consumer(name)).cloned(),
        key: record.key.or_else(|| invalid_key.map(|key| key.id)),
        subject: record.subject.as_deref().map(|subject| cut(subject, TEXT_BYTES_MAX)),
        status: record.status,
        grpc_status: record.grpc_status,
        stage: record.stage,
        problem: record.problem.map_or("", ProblemType::name).into(),
        reason,
        clue,
        connect_cause: pool.and_then(|pool| pool.targets().cause_of_request(record.upstream.as_deref(), reason)),
        upstream,
        target: record.upstream.clone(),
        limit,
        failed_forbid: (record.notes.as_ref().and_then(|notes| notes.failed_forbid.clone())).filter(|policy| {
            route.is_some_and(|it| registry.team_of_document(Kind::Policy, policy) == it.team.as_ref())
        }),
        firewall_rules: record
            .notes
            .as_ref()
            .and_then(|notes| firewall_rules(notes.firewall.as_deref()?))
            .unwrap_or_default(),
    };
    connection.worker.failures.add(failure.with_times(record_us));
}

/// Why a request failed, or `None` if it did not. An upstream's 4xx is its regular response.
fn reason(context: &RequestContext) -> Option<Reason> {
    let record = &context.record;
    let is_fixed = || record.route().is_some_and(|route| matches!(route.destination(), Destination::Respond(_)));
    match record.reason {
        Some(Reason::Preflight) => None,
        None if (record.status >= 500 || record.status == 404) && is_fixed() => Some(Reason::FixedError),
        None if record.grpc_status != 0 => Some(Reason::GrpcError),
        None if record.status >= 500 => Some(Reason::UpstreamError),
        // Without a rejection, only a signature leaves a clue.
        None if record.clue.is_some() && matches!(record.status, 400 | 401 | 403) => Some(Reason::SignedHeaderRemoved),
        // A gRPC client treats every HTTP error as a failed call, and may not read its body.
        None if context.facts.is_grpc && (400..499).contains(&record.status) && !is_fixed() => {
            Some(Reason::UpstreamError)
        }
        None if !record.finished => Some(Reason::ClientLeft),
        reason => reason,
    }
}

/// The upstream that the request was sent to, or that had no room for it.
fn upstream(record: &AccessRecord) -> Option<Name> {
    let state: &RouteState = record.snapshot.plan.route_states.get(record.route?)?;
    let name = |pool: &Arc<UpstreamPool>| pool.upstream().name.clone();
    if record.stage == Stage::ForwardAuth {
        return state.auth_service.as_ref()?.pool.as_ref().map(name);
    }
    if record.stage != Stage::Forward && record.upstream.is_none() && record.problem != Some(ProblemType::Overloaded) {
        return None;
    }
    if let Destination::Upstream(upstream) = record.route()?.destination() {
        return Some(upstream.clone());
    }
    // The parts of a split may have targets with equal URLs, so the text is compared by identity.
    let tried = record.upstream.as_ref()?;
    state.pools().find(|pool| pool.upstream().targets.iter().any(|target| Arc::ptr_eq(&target.text, tried))).map(name)
}

/// The ids in the firewall's findings for the access log. The rest names parts of the request.
fn firewall_rules(findings: &str) -> Option<Box<[u64]>> {
    let findings: serde_json::Value = serde_json::from_str(findings).ok()?;
    Some(findings.get("rules")?.as_array()?.iter().filter_map(|rule| rule.get("id")?.as_u64()).collect())
}

fn cut(text: &str, bytes_max: usize) -> Box<str> {
    let end = (0..=bytes_max.min(text.len())).rev().find(|end| text.is_char_boundary(*end)).unwrap_or(0);
    text.get(..end).unwrap_or_default().into()
}
