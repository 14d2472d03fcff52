//! The stages of a request, in order: see [`pass`].

mod admit;
mod arrival;
mod assess;
mod decide;
mod forward_auth;
mod loops;
mod mcp;
mod method_parameter;
mod outgoing;
mod question;
mod required_log;
pub(crate) mod response;
pub(crate) mod screen;
mod second_call;
mod unread;

use crate::{
    action::{
        caching::{self, CacheDecision},
        cookie_affinity, decision, header_rules, proxy, respond,
        routed::RoutedRequest,
        token_exchange, usage,
    },
    admission::{clearance, isolation, limit::LimitsPassed, standing},
    client::{client_body::ClientBody, in_flight},
    filter::compress,
    forward::{UploadBody, UpstreamPool, headers},
    message::ResponseContent,
    request::{context::RequestContext, grpc, response_body::ResponseBody, upload::upload},
};
use access::{
    Stage,
    problem::{ProblemType, Rejection},
    target::RequestTarget,
};
use admit::AdmitResult;
use decide::Decided;
use http::{Response, StatusCode, request::Parts};
use reasons::Reason;
use resources::document::Destination;
use std::{pin::pin, sync::Arc};

/// Takes one request through all its stages. The context records the outcome when it is dropped, after the response has
/// been sent or the client has disconnected.
pub(crate) async fn handle(
    mut context: Box<RequestContext>,
    parts: &mut Parts,
    body: ClientBody,
) -> Response<ResponseBody> {
    let mut incoming = Some(body);
    if context.connection.reads_head_first {
        let read = match context.connection.is_for_decisions {
            true => question::read(&mut context, parts, &mut incoming).await,
            false => Ok(()),
        };
        crate::request::log_fields::note(&mut context, parts);
        if context.connection.is_for_decisions {
            context.record.timing.restart(&context.connection.worker);
        }
        if let Err(rejection) = read {
            return question::refuse(context, parts, incoming, rejection);
        }
    }
    headers::join_cookies(&mut parts.headers);
    if !context.record.has_lease {
        let RequestContext { connection, facts, record, .. } = &mut *context;
        // Boxed so that the future stays small.
        Box::pin(isolation::wait_for_lease(&connection.worker, facts, record, &parts.headers)).await;
    }
    let passed = clearance::noting_waits(pin!(pass(&mut context, parts, &mut incoming))).await;
    context.record.stop_timing(&context.connection.worker, context.upload.as_deref());
    let mut response = match passed {
        Ok(response) => {
            if response.status().as_u16() >= 400 {
                response::note_error(&mut context, &response);
            }
            context.record.settle_quotas(&context.connection.worker, None);
            response
        }
        Err(mut rejection) => {
            if context.record.was_sent {
                rejection = response::after_forwarding(&mut context, rejection);
            } else if rejection.reason == Reason::MethodParameter {
                context.record.withhold_admission(Stage::Authorize);
            }
            context.record.settle_quotas(&context.connection.worker, Some(&rejection));
            mcp::of_rejection(&mut context, parts, rejection)
        }
    };
    if matches!(response.status(), StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) {
        mcp::challenge(&context, &mut response);
    }
    if let Some(rest) = incoming.filter(|_| context.stream.is_none()) {
        context.leaves_unread = !unread::discard(rest, &parts.headers, &context.connection.worker.deadlines).await;
    }
    response::finish(context, parts, &mut response);
    response
}

/// The stages, in order. Each can end the request.
async fn pass(
    context: &mut RequestContext,
    parts: &mut Parts,
    incoming: &mut Option<ClientBody>,
) -> Result<Response<ResponseBody>, Rejection> {
    if context.facts.seen.method_override {
        screen::override_method(context, parts, incoming.as_ref())?;
    }
    // Later stages borrow from these.
    let (connection, mut checks, mut repriced) = (Arc::clone(&context.connection), 0, None);
    let (mut snapshot, arrived_uri, mut routed);

    // After a wait, the request is decided again with the view that is current by then.
    let target = loop {
        snapshot = Arc::clone(&context.record.snapshot);
        let missing = match decide::decide(context, &connection.worker, &snapshot, parts, checks) {
            Decided::Rejected(rejection) => return Err(rejection),
            Decided::Answered(response) => return Ok(*response),
            Decided::Permitted(target, access) if arrival::has_work(&access, &snapshot.plan.compiled, &target) => {
                arrived_uri = Box::new(parts.uri.clone());
                let target = target.detached(&arrived_uri);
                routed = arrival::route(context, access, &snapshot.plan.compiled, &target, parts)?;
                break target;
            }
            Decided::Permitted(target, access) => {
                // `?` would copy it once more.
                routed = match RoutedRequest::new(context, access, &target, parts) {
                    Ok(routed) => routed,
                    Err(rejection) => return Err(rejection),
                };
                break target;
            }
            Decided::Lacks(missing) => missing,
        };
        // Boxed so that the future stays small for requests that do not wait.
        Box::pin(decide::wait(context, missing, &mut checks, parts, incoming)).await?;
    };
    check_head(context, &routed, parts, incoming.as_ref())?;
    let (read, passed) =
        match admit::admit(context, &connection.worker, &mut routed, &mut repriced, &target, parts, incoming).await? {
            AdmitResult::Passed(read, passed) => (read, passed),
            AdmitResult::Refused(response) => return Ok(*response),
        };
    if routed.pool.is_none() && routed.access.route.requires_log {
        Box::pin(required_log::write(context, &connection.worker, &routed, &parts.headers)).await?;
    }
    if let Some(question) = context.facts.asked.filter(|_| routed.pool.is_none()) {
        outgoing::clean_for_decision(context, &routed, parts);
        return decision::answer(context, question, &routed, &parts.headers).map(response::of_route);
    }
    let Some(pool) = routed.pool else { return respond_itself(context, &routed, &target, parts) };

    let affinity = routed.affinity(context, pool, &parts.headers);
    let mut body =
        read.unwrap_or_else(|| upload(context, incoming.take(), routed.bytes_max, routed.access.guard.as_ref()));
    if routed.access.state.auth_service.is_some()
        && !body.is_empty()
        && let Some(refusal) =
            Box::pin(forward_auth::check_body(context, &mut routed, &target, parts, &mut body, passed)).await?
    {
        return Ok(*refusal);
    }
    if routed.access.route.requires_log {
        Box::pin(required_log::filter_and_write(context, &connection.worker, &routed, parts, &mut body)).await?;
    } else if routed.access.state.filters.inspects() {
        // Boxed so that the future stays small on routes without inspection.
        Box::pin(routed.filter(context, parts, &mut body)).await?;
    }
    fetch(context, &mut routed, pool, parts, body, affinity, passed).await
}

/// Runs the remaining checks of the head, before the limits, so that a request that fails one spends no tokens.
#[inline]
fn check_head(
    context: &mut RequestContext,
    routed: &RoutedRequest<'_>,
    parts: &Parts,
    incoming: Option<&ClientBody>,
) -> Result<(), Rejection> {
    if context.facts.seen.method_override {
        access::method_override::check(routed.access.route)?;
    }
    routed.check_length(&parts.headers, incoming)?;
    routed.check_throttle(context, &parts.method)?;
    if routed.access.route.requires_log {
        required_log::check(context)?;
    }
    header_rules::prepare_response(context, routed, &parts.headers)
}

/// Builds the response of a route without an upstream.
fn respond_itself(
    context: &RequestContext,
    routed: &RoutedRequest<'_>,
    target: &RequestTarget<'_>,
    parts: &Parts,
) -> Result<Response<ResponseBody>, Rejection> {
    let (access, route) = (&routed.access, routed.access.route);
    let response = match route.destination() {
        Destination::Respond(fixed) => Ok(respond::fixed(fixed)),
        Destination::Redirect(redirect) => respond::redirect(route, redirect, target, &parts.uri),
        Destination::Exchange(exchange) => token_exchange::answer(context, route, exchange, access.identity.as_ref()),
        Destination::KeySet(issuer) => token_exchange::key_set(context, issuer),
        Destination::Usage(limits) => usage::answer(context, access, limits, &parts.headers),
        Destination::Upstream(_) | Destination::Split(_) | Destination::DecideOnly => {
            Err(Rejection::new(ProblemType::RouteUnavailable, Reason::NoOwnAnswer))
        }
    };
    response.map(response::of_route)
}

/// Gets the response to an admitted request from the cache or from the upstream.
#[inline]
async fn fetch(
    context: &mut RequestContext,
    routed: &mut RoutedRequest<'_>,
    pool: &Arc<UpstreamPool>,
    parts: &mut Parts,
    mut body: UploadBody,
    affinity: u64,
    passed: LimitsPassed,
) -> Result<Response<ResponseBody>, Rejection> {
    if routed.access.route.compression().is_some() {
        compress::restore_conditions(context.coding.as_deref_mut(), parts);
    }
    let outgoing = outgoing::write_head(context, routed, pool, parts, !body.is_empty(), passed)?;
    if !headers::count_hop(&mut parts.headers, &parts.method) {
        context.leaves_unread = context.is_uploading();
        return Ok(respond::nothing());
    }
    if !body.is_empty() {
        method_parameter::watch(context, routed, &parts.headers, &mut body)?;
    }
    let (wants_websocket, mut fetch) = (outgoing.wants_websocket, None);
    if let Some(question) = routed.cache_question(pool, parts).filter(|_| body.is_empty() && !wants_websocket) {
        // Boxed so that the future stays small on routes without a cache.
        match Box::pin(caching::find(context, question, routed)).await? {
            CacheDecision::Fetch(found) => fetch = Some(found),
            CacheDecision::Answer(mut stored) => {
                routed.map_urls(context, stored.headers_mut());
                context.guard = routed.access.guard.take();
                return Ok(response::of_content(context, *stored));
            }
        }
    }
    if routed.is_grpc(context) {
        grpc::open_stream(context);
    }
    if let Some(target) = routed.cache_target.as_ref().filter(|_| !parts.method.is_safe()) {
        context.open_write = Some(Box::new(target.url(&target.path, parts.uri.query())));
    }
    let is_timeout_shortened;
    let mut answered = {
        let mut request = outgoing.request(context, routed, pool, parts, (body, affinity));
        is_timeout_shortened = request.is_timeout_shortened;
        let mut answered = {
            let forwarding = pin!(proxy::forward(context, pool, &mut request, passed));
            in_flight::unless_cancelled(routed.access.guard.as_ref(), forwarding).await.and_then(|answered| answered)
        };
        if let Some(second) = second_call::take(context, &answered) {
            drop(answered);
            // Boxed so that the future stays small.
            answered = Box::pin(second_call::send(context, pool, &mut request, second, passed)).await;
        }
        answered
    };
    // These are now the headers sent to the upstream, and may contain its credential.
    parts.headers.clear();
    if routed.access.guard.is_none()
        && routed.access.route.cuts_on_revoke
        && answered.as_mut().is_ok_and(|answer| answer.response.body_mut().connection().is_some())
    {
        let request = routed.waiting_to_be_sent(&parts.headers);
        match standing::track_response(&context.connection.worker, &context.facts, &context.record, request) {
            Ok(guard) => routed.access.guard = Some(guard),
            Err(rejection) => answered = Err(rejection),
        }
    }
    if let Ok(answer) = &mut answered {
        if !wants_websocket && response::may_pass(context, routed, answer) {
            return Ok(response::passed(context, routed, answer));
        }
        answer.read_fields();
        if context.personal_headers.is_some() {
            cookie_affinity::follow(context, pool, &routed.authority, affinity);
        }
    }
    let answered = match answered {
        Ok(answer) if answer.response.status() == StatusCode::SWITCHING_PROTOCOLS => {
            return response::of_upgrade(context, routed, answer, wants_websocket);
        }
        // Boxed so that the future stays small on routes without inspection.
        Ok(answer) if routed.access.state.filters.inspects() || context.record.masks.bodies != 0 => {
            Box::pin(response::checked(context, routed, answer)).await
        }
        answered => answered.map(|answer| answer.response.map(ResponseContent::upstream)),
    };
    response::of_upstream(context, routed, parts, answered, fetch, is_timeout_shortened)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn size_of_future<A, B, C, F>(_: impl Fn(A, B, C) -> F) -> usize {
        size_of::<F>()
    }

    /// Every request creates this future. If this test fails, something large is held across an `await`, or passed to
    /// an `async fn` by value.
    #[test]
    fn the_request_future_is_small() {
        let size = size_of_future(handle);
        assert!(size <= 4096, "{size} bytes");
    }
}
