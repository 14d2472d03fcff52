//! Builds the response for the client: removes hop-by-hop headers, applies the route's changes and adds the gateway's
//! own headers.

use crate::{
    caching::{self, CacheFetch, CacheOutcome},
    context::RequestContext,
    cors,
    filter::{self, FilteredBody, ResponseFilters, ResponseSource},
    forward::{
        ResponseBody, UpstreamResponse,
        headers::{self, OwnFields},
    },
    grpc, limit,
    memory::PooledBuffer,
    response_checks,
    routed::RoutedRequest,
    suspension,
    tunnel::{self, NegotiatedUpgrade},
    unread, validate,
};
use access::problem::{ProblemType, Rejection};
use bytes::Bytes;
use http::{HeaderValue, Method, Response, StatusCode, Version, header, request::Parts};
use resources::compile::CompiledRoute;
use std::sync::Arc;

/// Turns the upstream's response, or its failure, into the response for the client.
///
/// # Errors
/// If there is no response that the client may receive.
pub(crate) fn of_upstream(
    context: &mut RequestContext,
    routed: &mut RoutedRequest<'_>,
    parts: &Parts,
    answered: Result<UpstreamResponse, Rejection>,
    fetch: Option<Box<CacheFetch>>,
    wants_websocket: bool,
    is_timeout_shortened: bool,
) -> Result<Response<ResponseBody>, Rejection> {
    let RoutedRequest { route, state, pool, .. } = *routed;
    let (guard, cache_target) = (routed.guard.take(), routed.cache_target.take());
    let connection = Arc::clone(&context.connection);
    let shared = &connection.worker.shared;
    if let (Some(meter), Some(pool)) = (&state.split_meter, pool) {
        meter.note(pool, &answered, shared.clock.boot_us().saturating_sub(context.decided_us), is_timeout_shortened);
    }
    let changed = cache_target.filter(|_| !parts.method.is_safe());
    let mut answer = match answered {
        Ok(answer) => answer,
        Err(rejection) => {
            if let Some(target) = &changed {
                caching::written(shared, &parts.method, target, &parts.uri, None);
            }
            let replaced = fetch.and_then(|fetch| fetch.failed(context, &rejection)).ok_or(rejection)?;
            context.guard = guard;
            context.leaves_unread = context.is_uploading();
            return stored(context, route, replaced);
        }
    };
    context.guard = guard;
    if let Some(mut call) = context.metering() {
        call.answered(answer.response.status(), answer.response.headers());
    }
    if answer.response.status() == StatusCode::SWITCHING_PROTOCOLS {
        if wants_websocket {
            return open_websocket(context, answer);
        }
        return Err(Rejection::new(
            ProblemType::UpstreamUnavailable { sent: true },
            "the upstream changed the protocol unasked",
        ));
    }
    // An upstream that closes the connection reads no more of the request body.
    context.leaves_unread = context.is_uploading() && unread::says_close(answer.response.headers());
    headers::clean_answer(&mut answer.response)
        .map_err(|reason| Rejection::new(ProblemType::UpstreamUnavailable { sent: true }, reason))?;
    if let Some(target) = &changed {
        caching::written(shared, &parts.method, target, &parts.uri, Some(&answer.response));
    }
    if let Some(fetch) = fetch {
        answer = match fetch.settle(context, answer) {
            CacheOutcome::Answer(answer) => return stored(context, route, answer),
            CacheOutcome::Direct(answer) => answer,
        };
    }
    let has_body = answer.has_body();
    let filters = change_answer(context, route, &mut answer.response, has_body)?;
    Ok(answer.into_response(filters))
}

/// Whether a response can skip [`of_upstream`]. Every feature that reads or changes response headers must be listed
/// here.
pub(crate) fn may_pass(context: &RequestContext, routed: &RoutedRequest<'_>, answer: &UpstreamResponse) -> bool {
    let route = routed.route;
    let is_changed = !route.headers().response.is_empty()
        || route.masks.is_some()
        || route.deprecated.is_some()
        || context.snapshot.plan.has_cors;
    let is_read = context.is_uploading()
        || routed.state.split_meter.is_some()
        || routed.cache_target.is_some()
        || route.validation.is_some()
        || response_checks::checks_responses(route);
    // HTTP/2 has no header lines, and a response to `HEAD` declares the length of a body that is not sent.
    let has_lines = context.stream.is_none() && answer.response.version() != Version::HTTP_2;
    has_lines
        && context.method != Method::HEAD
        && !is_changed
        && !is_read
        && headers::may_pass(answer.response.status(), &answer.fields)
}

/// Builds a response whose headers are passed on as the raw lines received: see [`may_pass`].
pub(crate) fn passed(
    context: &mut RequestContext,
    routed: &mut RoutedRequest<'_>,
    answer: &mut UpstreamResponse,
) -> Response<ResponseBody> {
    let UpstreamResponse { response: upstream, fields, .. } = answer;
    context.guard = routed.guard.take();
    if let Some(mut call) = context.metering() {
        call.answered(upstream.status(), fields);
    }
    let is_limited = !context.limited.statuses().is_empty();
    let mut lines = PooledBuffer::take();
    let has_date = headers::pass_fields(fields, |name| is_limited && limit::is_rate_limit_field(name), &mut lines);
    if !has_date {
        let worker = &context.connection.worker;
        worker.date.write(&*worker.shared.clock, context.answered_us, &mut lines);
    }
    let body = ResponseSource::Upstream(std::mem::take(upstream.body_mut()));
    let mut response = Response::new(ResponseBody::answer(FilteredBody::new(body, ResponseFilters::default())));
    response.body_mut().lines = Some(lines);
    *response.status_mut() = upstream.status();
    // Carries over a non-standard reason phrase.
    std::mem::swap(response.extensions_mut(), upstream.extensions_mut());
    response
}

/// Builds the response to a request that was rejected or could not be forwarded.
#[cold]
pub(crate) fn of_rejection(
    context: &mut RequestContext,
    parts: &Parts,
    rejection: Rejection,
) -> Response<ResponseBody> {
    suspension::count_rejection(context, &parts.headers, &rejection);
    context.problem = Some(rejection.problem);
    context.reason = rejection.reason;
    context.leaves_unread = context.is_uploading();
    if context.is_grpc {
        grpc::reject(rejection, context.request_id())
    } else {
        rejection.response(context.request_id()).map(ResponseBody::text)
    }
}

/// Applies the route's response changes for this caller. Returns the filters for the body.
fn change_answer<B: http_body::Body>(
    context: &RequestContext,
    route: &CompiledRoute,
    answer: &mut Response<B>,
    has_body: bool,
) -> Result<ResponseFilters, Rejection> {
    let check = validate::observe(context, route, answer, has_body);
    if route.cors.is_some() {
        cors::clean_answer(answer.headers_mut());
    }
    route.headers().response.apply(answer.headers_mut());
    context.masks.cover_headers(route, answer.headers_mut());
    let masker = match route.masks.as_ref().filter(|_| context.masks.bodies != 0) {
        Some(rules) => filter::masker(rules, context.masks.bodies, answer, has_body)?,
        None => None,
    };
    Ok(ResponseFilters { masker, check })
}

/// Applies the route's response changes for this caller to a cached response.
pub(crate) fn stored(
    context: &RequestContext,
    route: &CompiledRoute,
    mut answer: Response<ResponseSource>,
) -> Result<Response<ResponseBody>, Rejection> {
    let has_body = !http_body::Body::is_end_stream(answer.body());
    let filters = change_answer(context, route, &mut answer, has_body)?;
    Ok(answer.map(|body| ResponseBody::answer(FilteredBody::new(body, filters))))
}

/// Builds the response to a WebSocket upgrade that the upstream accepted. The connection then becomes a tunnel.
fn open_websocket(context: &mut RequestContext, answer: UpstreamResponse) -> Result<Response<ResponseBody>, Rejection> {
    let unavailable = |reason| Rejection::new(ProblemType::UpstreamUnavailable { sent: true }, reason);
    let (head, body) = answer.response.into_parts();
    // An upstream that only relays a status still speaks HTTP, and would take unchecked requests from the tunnel.
    if !head.headers.get(header::UPGRADE).is_some_and(|to| to.as_bytes().eq_ignore_ascii_case(b"websocket")) {
        return Err(unavailable("websocket-not-accepted"));
    }
    let (upstream, idle_timeout) = body.into_upgraded().ok_or(unavailable("upgrade-broke-off"))?;
    let mut response = Response::from_parts(head, ());
    headers::clean_answer(&mut response).map_err(unavailable)?;
    match &context.upgrade {
        Some(upgrade) => upgrade.accept(&mut response)?,
        None => tunnel::write_upgrade(response.headers_mut()),
    }
    if let Some(route) = context.route() {
        context.masks.cover_headers(route, response.headers_mut());
    }
    context.agreed = Some(NegotiatedUpgrade { upstream, idle_timeout });
    Ok(response.map(|()| ResponseBody::text(Bytes::new())))
}

/// Adds the gateway's own headers and hands the context to the response body or tunnel, which keeps it until the end.
pub(crate) fn finish(mut context: Box<RequestContext>, response: &mut Response<ResponseBody>) {
    let shared = &context.connection.worker.shared;
    let node = shared.settings.names_node.then_some(&shared.node_header);
    let mut lines = response.body_mut().lines.take();
    let mut ours = lines.as_deref_mut().map_or(OwnFields::Map(response.headers_mut()), OwnFields::Lines);
    headers::add_ours(&mut ours, &context.request_id, node);
    if let Some(limits) = context.limits() {
        limits.fields().write(&mut ours, context.limited.statuses());
    }
    response.body_mut().lines = lines;
    if let Some(deprecated) = context.route().and_then(|route| route.deprecated.as_ref()) {
        deprecated.write(response.headers_mut());
    }
    if let Some(end) = context.key_end {
        headers::add_key_expiry_header(response.headers_mut(), end);
    }
    if let Some(agreed) = context.agreed.take() {
        if let Some(upgrade) = context.upgrade.take() {
            context.status = response.status().as_u16();
            upgrade.carry(context, agreed);
            return;
        }
        context.status = StatusCode::SWITCHING_PROTOCOLS.as_u16();
        let connection = Arc::clone(&context.connection);
        *connection.upgraded.lock() = Some((context, agreed));
        return;
    }
    if context.connection.is_ending() || (context.leaves_unread && context.stream.is_none()) {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    // A rejected gRPC call has HTTP status 200, so the status of the problem is recorded instead.
    context.status = context.problem.map_or(response.status(), ProblemType::status).as_u16();
    response.body_mut().carry(context);
}
