//! The response of a `decide_only` route to an admitted request.
//!
//! INVARIANT: every identity header is present, if only empty. Some proxies keep the client's own header if the
//! response omits it: `every_proxy_decides_like_the_gateway`.

use crate::{
    action::{header_rules::RequestValues, routed::RoutedRequest},
    admission::asked::DecisionQuestion,
    forward::headers::{self, CONSUMER, OwnFields, SUBJECT},
    io::memory::PooledBuffer,
    request::{context::RequestContext, response_body::ResponseBody},
};
use access::{Caller, Identity, problem::Rejection};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Response, header};
use machine::Name;
use resources::document::RuleValue;
use serde::Serialize;

/// A cached decision would outlive a revocation.
const NO_STORE: HeaderValue = HeaderValue::from_static("no-store");
const JSON: HeaderValue = HeaderValue::from_static("application/json");
/// Enough for the body of `/verify` with a few roles and limits.
const USUAL_BODY_BYTES: usize = 256;

/// The body for `/verify`.
#[derive(Serialize)]
struct VerifiedCaller<'r> {
    consumer: Option<&'r str>,
    subject: Option<&'r str>,
    key_id: Option<String>,
    roles: Vec<&'r str>,
    limits: Vec<VerifiedLimit<'r>>,
}

/// An unlimited plan has no numbers.
#[derive(Serialize)]
struct VerifiedLimit<'r> {
    name: &'r str,
    limit: Option<u64>,
    remaining: Option<u64>,
}

/// The response to an admitted decision.
///
/// # Errors
/// If the values of the header rules are too long.
pub(crate) fn answer(
    context: &RequestContext,
    question: DecisionQuestion,
    routed: &RoutedRequest<'_>,
    headers: &HeaderMap,
) -> Result<Response<ResponseBody>, Rejection> {
    let body = if question.wants_json { describe(context, routed) } else { Bytes::new() };
    let mut response = Response::new(ResponseBody::text(body));
    write_own_headers(context, question, routed, &mut response);
    if context.facts.seen.upgrade {
        write_subprotocols(headers, response.headers_mut());
    }
    write_rules(context, routed, headers, response.headers_mut()).map(|()| response)
}

fn write_own_headers(
    context: &RequestContext,
    question: DecisionQuestion,
    routed: &RoutedRequest<'_>,
    response: &mut Response<ResponseBody>,
) {
    let identity = routed.access.identity.as_ref();
    let subject = identity.and_then(subject_of);
    if let Some(subject) = subject {
        headers::add_subject(response.headers_mut(), subject);
    }
    // Raw lines need neither hashing nor allocation. HTTP/2 has none, and a filter would drop them.
    let mut lines = (context.stream.is_none() && routed.access.state.filters.is_empty()).then(PooledBuffer::take);
    if let Some(lines) = &mut lines {
        let worker = &context.connection.worker;
        worker.date.write(&*worker.shared.clock, context.record.decided_us, lines);
    }
    let mut ours = lines.as_deref_mut().map_or(OwnFields::Map(response.headers_mut()), OwnFields::Lines);
    ours.set(header::CACHE_CONTROL, &NO_STORE);
    if question.wants_json {
        ours.set(header::CONTENT_TYPE, &JSON);
    }
    ours.set_text(CONSUMER, identity.and_then(consumer_of).unwrap_or_default().as_bytes());
    if subject.is_none() {
        ours.set_text(SUBJECT, b"");
    }
    response.body_mut().lines = lines;
}

/// Adds the subprotocols that the upstream may see. They share one line, because nginx copies only the first.
fn write_subprotocols(cleaned: &HeaderMap, out: &mut HeaderMap) {
    let lines: Vec<&[u8]> = cleaned.get_all(header::SEC_WEBSOCKET_PROTOCOL).iter().map(HeaderValue::as_bytes).collect();
    if !lines.is_empty() {
        OwnFields::Map(out).set_text(header::SEC_WEBSOCKET_PROTOCOL, &lines.join(b", ".as_slice()));
    }
}

/// Adds the headers of the route's `headers.request.set`. A header without a value is empty.
fn write_rules(
    context: &RequestContext,
    routed: &RoutedRequest<'_>,
    headers: &HeaderMap,
    out: &mut HeaderMap,
) -> Result<(), Rejection> {
    let rules = &routed.access.route.headers().request;
    if rules.is_empty() {
        return Ok(());
    }
    for (name, action) in RequestValues::new(context, routed, headers).fill(rules)?.0 {
        let value = match action.value() {
            Some(RuleValue::Literal(value)) => value.clone(),
            _ => HeaderValue::from_static(""),
        };
        out.insert(name, value);
    }
    Ok(())
}

fn describe(context: &RequestContext, routed: &RoutedRequest<'_>) -> Bytes {
    let (identity, limited) = (routed.access.identity.as_ref(), &context.record.limited);
    let enforced = routed.access.limits.enforced.iter().zip(limited.statuses()).enumerate();
    let limits = enforced.map(|(place, (limit, status))| {
        let amount = limited.amounts.at(place, &limit.node.compiled);
        let has_bound = !amount.is_unlimited();
        VerifiedLimit {
            name: limit.name().as_str(),
            limit: has_bound.then(|| amount.rule.burst()),
            remaining: has_bound.then_some(status.left),
        }
    });
    let caller = VerifiedCaller {
        consumer: identity.and_then(consumer_of),
        subject: identity.and_then(subject_of),
        key_id: identity.and_then(Identity::key_id).map(|id| id.to_string()),
        roles: identity.map(Identity::roles).unwrap_or_default(),
        limits: limits.collect(),
    };
    let mut body = Vec::with_capacity(USUAL_BODY_BYTES);
    // Writing strings and numbers to memory cannot fail.
    let _ = serde_json::to_writer(&mut body, &caller);
    body.into()
}

fn consumer_of(identity: &Identity) -> Option<&str> {
    identity.caller.consumer().map(Name::as_str)
}

fn subject_of(identity: &Identity) -> Option<&str> {
    match &identity.caller {
        Caller::Subject(subject) => Some(&**subject),
        Caller::Consumer(_) => identity.subject_behind_consumer(),
    }
}
