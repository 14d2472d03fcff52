//! Decides which requests count as failed, and describes them for the worker's record (`state/failures.rs`).

use super::{context::RequestContext, log_line::scrubbed_path};
use crate::{
    admission::record::AccessRecord,
    forward::UpstreamPool,
    state::{failures::RequestFailure, worker::RouteState},
};
use access::{Stage, credential, problem::ProblemType};
use machine::Name;
use reasons::Reason;
use resources::document::Destination;
use std::sync::Arc;

/// Longer paths and token subjects are cut.
const TEXT_BYTES_MAX: usize = 256;
/// A longer method is invalid, but reaches the record over HTTP/2.
const METHOD_BYTES_MAX: usize = 32;

/// Whether a request that has ended may be a failure. This is all that a successful request pays for the record.
#[inline]
pub(super) const fn is_suspect(record: &AccessRecord) -> bool {
    record.status >= 400 || !record.finished || record.reason.is_some() || record.grpc_status != 0
}

/// Adds a request to the worker's record if it failed.
#[cold]
pub(super) fn keep(context: &mut RequestContext, now_us: u64) {
    let Some(reason) = reason(context) else { return };
    let limit = context.record.limited.rejection.take();
    let RequestContext { facts, record, connection, .. } = &*context;
    connection.worker.failures.add(RequestFailure {
        request_id: facts.request_id().into(),
        began_us: record.began_us,
        ended_us: now_us,
        method: cut(&credential::without_secrets(facts.method.as_str()), METHOD_BYTES_MAX),
        scheme: facts.scheme,
        path: cut(&scrubbed_path(context), TEXT_BYTES_MAX),
        route: record.route().map(|route| route.name.clone()),
        client: facts.client,
        consumer: record.consumer.clone(),
        key: record.key,
        subject: record.subject.as_deref().map(|subject| cut(subject, TEXT_BYTES_MAX)),
        status: record.status,
        grpc_status: record.grpc_status,
        stage: record.stage,
        problem: record.problem.map_or("", ProblemType::name),
        reason,
        upstream: upstream(record),
        target: record.upstream.clone(),
        limit,
        firewall_rules: record.firewall.as_deref().and_then(firewall_rules).unwrap_or_default(),
    });
}

/// Why a request failed, or `None` if it did not. An upstream's 4xx is its regular response.
fn reason(context: &RequestContext) -> Option<Reason> {
    let record = &context.record;
    let is_fixed = || record.route().is_some_and(|route| matches!(route.destination(), Destination::Respond(_)));
    match record.reason {
        Some(Reason::Preflight) => None,
        None if record.status >= 500 && is_fixed() => Some(Reason::FixedError),
        None if record.grpc_status != 0 => Some(Reason::GrpcError),
        None if record.status >= 500 => Some(Reason::UpstreamError),
        None if !record.finished => Some(Reason::ClientLeft),
        // A gRPC client treats every HTTP error as a failed call.
        None if context.facts.is_grpc && !is_fixed() => Some(Reason::UpstreamError),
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
