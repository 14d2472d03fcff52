//! Builds the response for the client. Proxied, cached, fixed, upgraded and rejected responses all leave through
//! [`finish`], which applies the route's filters and adds the gateway's own headers.

use crate::{
    action::{
        caching::{self, CacheFetch},
        routed::RoutedRequest,
    },
    admission::suspension,
    client::in_flight::unless_cancelled,
    filter::{self, FilterContext, cors, vary},
    forward::{
        UpstreamResponse,
        headers::{self, OwnFields},
    },
    io::{held::HeldBytes, memory::PooledBuffer},
    message::{self, ResponseContent},
    pipeline::{forward_auth, unread},
    request::{
        context::RequestContext,
        diagnosis,
        filtered_body::{FilteredBody, ResponseOrigin},
        grpc,
        response_body::ResponseBody,
        tunnel::{self, NegotiatedUpgrade},
    },
    state::{cache::CacheUse, limit::fields, vary::CallerSeparation},
};
use access::problem::{ProblemType, Rejection};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, Version, header, request::Parts};
use http_body::Body as _;
use reasons::Reason;
use resources::{compile::CompiledRoute, document::Destination};
use std::{cell::Cell, pin::pin, sync::Arc};
use strict_http::http1::is_named;

/// Passes the upstream's response through the route's checks. An error response that fails them keeps its status and
/// loses its body.
///
/// # Errors
/// If the client may receive none of it.
pub(crate) async fn checked(
    context: &mut RequestContext,
    routed: &RoutedRequest<'_>,
    answer: UpstreamResponse,
) -> Result<Response<ResponseContent>, Rejection> {
    let mut response = answer.response.map(ResponseContent::upstream);
    let route = routed.access.route;
    let checking = async {
        if passes_only_if_empty(context, route, &response) {
            let held = HeldBytes::new(&context.connection.worker.shared.held_bodies, context.counted_client());
            message::find_empty_body(&mut response, held).await;
        }
        routed.access.state.filters.check(FilterContext::new(context, route), &mut response).await
    };
    let Err(reason) = unless_cancelled(routed.access.guard.as_ref(), pin!(checking)).await? else {
        return Ok(response);
    };
    if response.status().as_u16() < 400 {
        return Err(unavailable(reason));
    }
    context.record.reason = Some(reason);
    message::drop_body(&mut response);
    Ok(response)
}

/// Whether the route's filters could not read the body of this success. No other head waits for its body, which may
/// begin hours later.
fn passes_only_if_empty(context: &RequestContext, route: &CompiledRoute, response: &Response<ResponseContent>) -> bool {
    let (masks, media) = (context.record.masks.bodies, response.headers().get(header::CONTENT_TYPE));
    let is_unreadable = || match media.and_then(|media| media.to_str().ok()) {
        // The status of a call is in its trailers.
        Some(media) if media.starts_with("application/grpc") => false,
        Some(media) => masks != 0 && route.masks.as_ref().is_some_and(|rules| rules.masker(masks, media).is_none()),
        None => masks != 0 || route.validation.as_ref().is_some_and(|it| it.answers.is_some()),
    };
    response.status().is_success() && is_unreadable()
}

/// Turns the upstream's response, or its failure, into the response for the client.
///
/// # Errors
/// If there is no response that the client may receive.
pub(crate) fn of_upstream(
    context: &mut RequestContext,
    routed: &mut RoutedRequest<'_>,
    parts: &Parts,
    mut answered: Result<Response<ResponseContent>, Rejection>,
    fetch: Option<Box<CacheFetch>>,
    is_timeout_shortened: bool,
) -> Result<Response<ResponseBody>, Rejection> {
    note_for_split(context, routed, answered.as_ref().map(Response::status), is_timeout_shortened);
    // A write invalidates public URLs. The cache stores the upstream's, so its responses are mapped when they leave it.
    if let (Ok(answer), None) = (&mut answered, &fetch) {
        routed.map_urls(context, answer.headers_mut());
    }
    if let Some(target) = routed.cache_target.as_ref().filter(|_| !parts.method.is_safe()) {
        context.open_write = None;
        caching::written(context, routed.access.route, &parts.method, target, &parts.uri, answered.as_ref().ok());
    }
    let mut answer = match answered {
        Ok(answer) => answer,
        Err(rejection) => {
            context.record.had_own_deadline = is_timeout_shortened;
            let mut replaced = fetch.and_then(|fetch| fetch.failed(context, &rejection)).ok_or(rejection)?;
            routed.map_urls(context, replaced.headers_mut());
            context.guard = routed.access.guard.take();
            context.leaves_unread = context.is_uploading();
            return Ok(of_content(context, replaced));
        }
    };
    context.guard = routed.access.guard.take();
    if let Some(mut call) = context.record.metering() {
        call.answered(answer.status(), answer.headers());
    }
    context.leaves_unread = context.is_uploading() && may_end_upload(&answer);
    headers::clean_answer(&mut answer).map_err(unavailable)?;
    if let Some(fetch) = fetch {
        answer = fetch.settle(context, answer);
        routed.map_urls(context, answer.headers_mut());
    }
    Ok(of_content(context, answer))
}

/// Whether the upstream may read no more of the request body. Over HTTP/2 it says so only after the response, by a reset,
/// when it is too late to tell the client.
fn may_end_upload(answer: &Response<ResponseContent>) -> bool {
    answer.version() == Version::HTTP_2 || !answer.status().is_success() || unread::says_close(answer.headers())
}

/// Builds the response for content from the upstream or the cache.
#[inline]
pub(crate) fn of_content(context: &RequestContext, answer: Response<ResponseContent>) -> Response<ResponseBody> {
    let origin = match context.record.cached {
        Some(CacheUse::Hit | CacheUse::Stale | CacheUse::Revalidated) => ResponseOrigin::Cache,
        Some(CacheUse::Miss | CacheUse::Bypass) | None => ResponseOrigin::Upstream,
    };
    answer.map(|content| ResponseBody::new(FilteredBody::new(content, origin)))
}

/// Marks a response as the content of a route without an upstream.
pub(crate) fn of_route(mut response: Response<ResponseBody>) -> Response<ResponseBody> {
    response.body_mut().content.origin = ResponseOrigin::Route;
    response
}

fn note_for_split(
    context: &RequestContext,
    routed: &RoutedRequest<'_>,
    status: Result<StatusCode, &Rejection>,
    is_timeout_shortened: bool,
) {
    if let (Some(meter), Some(pool)) = (&routed.access.state.split_meter, routed.pool) {
        let took_us = context.connection.worker.shared.clock.boot_us().saturating_sub(context.record.decided_us);
        meter.note(pool, status, took_us, is_timeout_shortened);
    }
}

fn unavailable(reason: Reason) -> Rejection {
    Rejection::new(ProblemType::UpstreamUnavailable { sent: true }, reason)
}

/// Whether a response can skip [`of_upstream`], because nothing reads or changes its headers.
pub(crate) fn may_pass(context: &RequestContext, routed: &RoutedRequest<'_>, answer: &UpstreamResponse) -> bool {
    let is_read = context.is_uploading() || routed.access.state.split_meter.is_some() || routed.cache_target.is_some();
    // HTTP/2 has no header lines, and a response to `HEAD` declares the length of a body that is not sent.
    let has_lines = context.stream.is_none() && answer.response.version() != Version::HTTP_2;
    has_lines
        && context.facts.method != Method::HEAD
        && routed.access.state.filters.is_empty()
        && context.personal_headers.is_none()
        && !is_read
        && match routed.access.state.caller_headers.separation {
            CallerSeparation::None => true,
            CallerSeparation::Vary(_) => context.facts.vary.is_none() && !context.facts.seen.upgrade,
            CallerSeparation::Private => false,
        }
        && (routed.access.state.caller_headers.keyed.is_empty()
            || !answer.fields.iter().any(|(name, _)| is_named(name, b"vary")))
        && routed.public_url.as_ref().is_none_or(|url| !answer.fields.iter().any(|(name, _)| url.maps(name)))
        && headers::may_pass(answer.response.status(), &answer.fields)
}

/// Builds a response whose headers are passed on as the raw lines received: see [`may_pass`].
pub(crate) fn passed(
    context: &mut RequestContext,
    routed: &mut RoutedRequest<'_>,
    answer: &mut UpstreamResponse,
) -> Response<ResponseBody> {
    let UpstreamResponse { response: upstream, fields, .. } = answer;
    context.guard = routed.access.guard.take();
    if let Some(mut call) = context.record.metering() {
        call.answered(upstream.status(), fields);
    }
    let is_limited = !context.record.limited.statuses().is_empty();
    let mut lines = PooledBuffer::take();
    let separation = &routed.access.state.caller_headers.separation;
    let instructs_caches = Cell::new(false);
    let is_replaced = |name: &[u8]| {
        if matches!(separation, CallerSeparation::Vary(_)) && vary::instructs_caches(name) {
            instructs_caches.set(true);
        }
        is_limited && fields::is_rate_limit_field(name)
    };
    let has_date = headers::pass_fields(fields, is_replaced, &mut lines);
    let is_anonymous = routed.access.identity.is_none();
    match separation {
        CallerSeparation::Vary(names) if instructs_caches.get() => {
            vary::separate_in_lines(names, is_anonymous, fields, &mut lines);
        }
        CallerSeparation::Vary(names) => vary::separate_in_plain_lines(names, is_anonymous, &mut lines),
        CallerSeparation::None | CallerSeparation::Private => {}
    }
    if !has_date {
        let worker = &context.connection.worker;
        worker.date.write(&*worker.shared.clock, context.record.answered_us, &mut lines);
    }
    let body = ResponseContent::upstream(std::mem::take(upstream.body_mut()));
    let mut response = Response::new(ResponseBody::new(FilteredBody::new(body, ResponseOrigin::Upstream)));
    response.body_mut().lines = Some(lines);
    *response.status_mut() = upstream.status();
    // Carries over a non-standard reason phrase.
    std::mem::swap(response.extensions_mut(), upstream.extensions_mut());
    response
}

/// Notes an error response that is no rejection. A quota may leave it unbilled, and a client error from the upstream or
/// the cache counts for the suspension rules. A request has one such response, however many attempts it took.
#[cold]
pub(crate) fn note_error(context: &mut RequestContext, response: &Response<ResponseBody>) {
    // The refusal of an authorization service stays billed, because limits protect that service.
    if context.record.is_admitted() {
        context.record.leave_unbilled(&context.connection.worker, response.status().as_u16());
    }
    if response.status().is_client_error()
        && matches!(response.body().content.origin, ResponseOrigin::Upstream | ResponseOrigin::Cache)
    {
        suspension::count_status(&context.connection.worker, &context.facts, &context.record, response.status());
    }
}

/// The rejection of a request that the upstream may have received. A quota may leave it unbilled if the upstream has
/// failed. A caller can choose a deadline that no upstream meets, so that timeout is always billed.
#[cold]
pub(crate) fn after_forwarding(context: &mut RequestContext, rejection: Rejection) -> Rejection {
    let has_upstream_failed = match rejection.problem {
        ProblemType::UpstreamUnavailable { .. } => true,
        ProblemType::UpstreamTimeout => !context.record.had_own_deadline,
        _ => false,
    };
    let rejection = rejection.after_forwarding(&context.facts.method);
    if has_upstream_failed {
        context.record.leave_unbilled(&context.connection.worker, rejection.problem.status().as_u16());
    }
    rejection
}

/// Builds the response to a request that was rejected or could not be forwarded.
#[cold]
pub(crate) fn of_rejection(
    context: &mut RequestContext,
    parts: &Parts,
    rejection: Rejection,
) -> Response<ResponseBody> {
    suspension::count_rejection(
        &context.connection.worker,
        &context.facts,
        &context.record,
        &parts.headers,
        &rejection,
    );
    context.record.problem = Some(rejection.problem);
    context.record.reason = Some(rejection.reason);
    context.record.clue = diagnosis::of_rejection(context, &parts.headers, &rejection);
    context.leaves_unread = context.is_uploading();
    if context.facts.is_grpc {
        grpc::reject(rejection, context.facts.request_id(), context.grpc_type.as_deref())
    } else {
        let custom = context.record.snapshot.plan.compiled.custom_error(context.record.route, rejection.selector());
        let is_for_another_node = is_cut_off(context, &rejection) && parts.headers.contains_key(FAILOVER);
        let is_exchange = context.record.route().is_some_and(|it| matches!(it.destination(), Destination::Exchange(_)));
        let rejection = if is_exchange { rejection.of_exchange() } else { rejection };
        let mut response = rejection.response(context.facts.request_id(), custom).map(ResponseBody::text);
        if is_for_another_node {
            response.extensions_mut().insert(WithheldResponse);
        }
        response
    }
}

/// A balancer that sends this header tries another node if the connection closes without a response. It cannot use the
/// status for that: an upstream's 503 would be carried out and billed again.
const FAILOVER: &str = "x-quorate-failover";

/// Marks a response in whose place an HTTP/1 connection closes.
#[derive(Clone, Copy)]
pub(crate) struct WithheldResponse;

/// Whether a request is rejected, before any charge, only because this node does not reach the cluster.
fn is_cut_off(context: &RequestContext, rejection: &Rejection) -> bool {
    matches!(rejection.problem, ProblemType::Isolated | ProblemType::LimitUnavailable)
        && rejection.reason != Reason::LeaseEnded
        && !context.record.was_sent
}

/// Builds the response to a WebSocket upgrade that the upstream accepted. The connection then becomes a tunnel.
///
/// # Errors
/// If the client did not ask for the upgrade, or the upstream switched to another protocol.
pub(crate) fn of_upgrade(
    context: &mut RequestContext,
    routed: &mut RoutedRequest<'_>,
    answer: UpstreamResponse,
    wants_websocket: bool,
) -> Result<Response<ResponseBody>, Rejection> {
    note_for_split(context, routed, Ok(answer.response.status()), false);
    if !wants_websocket {
        return Err(unavailable(Reason::UnaskedUpgrade));
    }
    context.guard = routed.access.guard.take();
    let (head, body) = answer.response.into_parts();
    // An upstream that only relays a status still speaks HTTP, and would take unchecked requests from the tunnel.
    if !head.headers.get(header::UPGRADE).is_some_and(|to| to.as_bytes().eq_ignore_ascii_case(b"websocket")) {
        return Err(unavailable(Reason::WebsocketNotAccepted));
    }
    let (upstream, idle_timeout) = body.into_upgraded().ok_or(unavailable(Reason::UpgradeBrokeOff))?;
    let mut response = Response::from_parts(head, ());
    headers::clean_answer(&mut response).map_err(unavailable)?;
    routed.map_urls(context, response.headers_mut());
    match &context.upgrade {
        Some(upgrade) => upgrade.accept(&mut response)?,
        None => tunnel::write_upgrade(response.headers_mut()),
    }
    context.agreed = Some(NegotiatedUpgrade { upstream, idle_timeout });
    Ok(response.map(|()| ResponseBody::new(FilteredBody::new(ResponseContent::default(), ResponseOrigin::Upgrade))))
}

/// The one way out. Applies the route's filters, adds the gateway's own headers, and hands the context to the response
/// body or tunnel, which keeps it until the end.
pub(crate) fn finish(mut context: Box<RequestContext>, parts: &Parts, response: &mut Response<ResponseBody>) {
    let state = context.record.route.and_then(|route| context.record.snapshot.plan.route_states.get(route));
    let mut earlier_vary = None;
    let is_personal = context.personal_headers.is_some();
    let is_changed = is_personal || state.is_none_or(|state| !state.filters.is_empty());
    if is_changed {
        if let Some(added) = context.personal_headers.take() {
            forward_auth::add(*added, response.headers_mut());
        }
        earlier_vary = context.record.route().and_then(|route| vary::before_rules(route, response.headers()));
        filter(&mut context, parts, response);
    }
    let shared = &context.connection.worker.shared;
    let node = shared.settings.names_node.then_some(&shared.node_header);
    let mut lines = response.body_mut().lines.take();
    // Raw lines have no `Vary` that needs this: see `may_pass`.
    if lines.is_none()
        && (earlier_vary.is_some() || response.headers().contains_key(header::VARY))
        && let Some(route) = context.record.route()
        && let Some(state) = context.record.snapshot.plan.route_states.get(route.index)
    {
        vary::complete(route, &state.caller_headers.computed, earlier_vary.as_ref(), response.headers_mut());
    }
    let mut ours = lines.as_deref_mut().map_or(OwnFields::Map(response.headers_mut()), OwnFields::Lines);
    headers::add_ours(&mut ours, &context.facts.request_id, node);
    if let Some(vary) = &context.facts.vary {
        ours.add(header::VARY, vary);
    }
    if let Some(limits) = context.record.limits() {
        let limited = &context.record.limited;
        limits.fields().write(&mut ours, limited.statuses(), limited.amounts.all(), || shared.clock.time().wall);
    }
    response.body_mut().lines = lines;
    if let Some(end) = context.record.key_end {
        headers::add_key_expiry_header(response.headers_mut(), end);
    }
    if is_changed && let Some(route) = context.record.route() {
        if !route.headers().always.is_empty() {
            apply_always(&context, route, earlier_vary.unwrap_or_default(), response);
        }
        if is_personal {
            // Last, so that no rule lets a shared cache store a login cookie.
            vary::make_private(response.headers_mut());
        }
    }
    if response.body().lines.is_none() {
        separate_callers(&context, response);
    }
    if let Some(agreed) = context.agreed.take() {
        context.record.status = response.status().as_u16();
        let connection = Arc::clone(&context.connection);
        *connection.upgraded.lock() = Some((context, agreed));
        return;
    }
    if context.connection.is_ending() || (context.leaves_unread && context.stream.is_none()) {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    if context.stream.is_some()
        && context.facts.asked.map_or(context.facts.method == Method::HEAD, |asked| asked.is_head)
    {
        withhold_body(response);
    }
    // A rejected gRPC call has HTTP status 200, so the status of the problem is recorded instead.
    let grpc_problem = context.record.problem.filter(|_| context.facts.is_grpc);
    context.record.status = grpc_problem.map_or(response.status(), ProblemType::status).as_u16();
    if context.facts.is_grpc && grpc_problem.is_none() {
        grpc::note_status(&mut context, response.headers());
    }
    response.body_mut().carry(context);
}

/// Keeps a shared cache from serving a response to other callers. It follows all rules, which can mark the response as
/// `public`. [`passed`] does the same for raw lines.
#[inline(never)]
fn separate_callers(context: &RequestContext, response: &mut Response<ResponseBody>) {
    let Some(route) = context.record.route() else { return };
    let Some(state) = context.record.snapshot.plan.route_states.get(route.index) else { return };
    let (separation, origin) = (&state.caller_headers.separation, response.body().content.origin);
    // No cache stores a tunnel or a call.
    let is_call = context.facts.is_grpc && context.facts.method == Method::POST;
    if matches!(separation, CallerSeparation::None) || matches!(origin, ResponseOrigin::Upgrade) || is_call {
        return;
    }
    // A preflight has no credential.
    if matches!(origin, ResponseOrigin::Gateway) && context.facts.method == Method::OPTIONS {
        return;
    }
    // The token of a handshake can be among its subprotocols.
    if context.facts.seen.upgrade && route.authenticate.takes_tokens() && !matches!(origin, ResponseOrigin::Gateway) {
        vary::make_private(response.headers_mut());
    }
    let is_own = matches!(origin, ResponseOrigin::Gateway | ResponseOrigin::Route);
    let is_anonymous = route.authenticate.may_lack_caller()
        && context.record.problem.is_none()
        && context.record.consumer.is_none()
        && context.record.subject.is_none();
    vary::separate_callers(separation, is_own, is_anonymous, response.headers_mut());
}

/// Applies the rules for every response. They can replace `Vary` and `Cache-Control`, so this says again what the response
/// depends on. `earlier` is the `Vary` that a response rule has replaced.
#[inline(never)]
fn apply_always(
    context: &RequestContext,
    route: &CompiledRoute,
    earlier: HeaderMap,
    response: &mut Response<ResponseBody>,
) {
    let (always, origin) = (&route.headers().always, response.body().content.origin);
    let headers = response.headers_mut();
    let earlier = vary::remember(earlier, headers);
    filter::apply_rules(always, always, headers);
    if let Some(state) = context.record.snapshot.plan.route_states.get(route.index) {
        state.filters.restore_vary(origin, headers);
        vary::complete(route, &state.caller_headers.computed, Some(&earlier), headers);
    }
    if let Some(of_routing) = &context.facts.vary
        && !headers.get_all(header::VARY).iter().any(|value| value == of_routing)
    {
        headers.append(header::VARY, of_routing.clone());
    }
}

/// Keeps only the length of the body of a response to `HEAD`. HTTP/2 clients treat the body itself as a protocol
/// error.
#[cold]
fn withhold_body(response: &mut Response<ResponseBody>) {
    if response.body().is_end_stream() {
        return;
    }
    if let Some(length) = response.body().size_hint().exact().filter(|length| *length > 0) {
        response.headers_mut().entry(header::CONTENT_LENGTH).or_insert_with(|| length.into());
    }
    response.body_mut().content = FilteredBody::default();
}

/// Changes a response for its caller, or replaces it with an error if a filter cannot.
#[inline(never)]
fn filter(context: &mut RequestContext, parts: &Parts, response: &mut Response<ResponseBody>) {
    let plan = Arc::clone(&context.record.snapshot.plan);
    let routed =
        context.record.route.and_then(|route| plan.compiled.routes.get(route).zip(plan.route_states.get(route)));
    if let Some((route, state)) = routed {
        let unchanged = std::mem::replace(response, Response::new(ResponseBody::text(Bytes::new())));
        let mut changed = unchanged.map(|mut body| std::mem::take(&mut body.content));
        if let Err(reason) = state.filters.change(FilterContext::new(context, route), &mut changed) {
            *response = super::mcp::of_rejection(context, parts, unavailable(reason));
            // No filter fails on a rejection, so this recursion ends.
            return filter(context, parts, response);
        }
        *response = changed.map(ResponseBody::new);
    }
    // Outside the list, because a page may also read a rejection that came before routing.
    if plan.has_cors {
        cors::write(context, parts, context.facts.seen, response.headers_mut());
    }
}
