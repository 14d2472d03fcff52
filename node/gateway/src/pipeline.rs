//! The stages of a request, in order: see [`pass`].

mod arrival;
mod assess;
mod forward_auth;
mod loops;
mod mcp;
mod outgoing;
mod question;
pub(crate) mod response;
pub(crate) mod screen;
mod unread;

use crate::{
    action::{
        caching::{self, CacheDecision},
        cookie_affinity, decision, header_rules, proxy, respond,
        routed::RoutedRequest,
        token_exchange, usage,
    },
    admission::{
        self,
        authorize::{Unauthorized, authorize},
        clearance, credential, isolation,
        limit::LimitsPassed,
    },
    client::{client_body::ClientBody, in_flight},
    filter::compress,
    forward::{UploadBody, UpstreamPool, headers},
    message::ResponseContent,
    request::{context::RequestContext, grpc, response_body::ResponseBody, upload::upload},
};
use access::{PendingCredential, problem::Rejection};
use http::{Response, StatusCode, request::Parts};
use screen::Screened;
use std::{pin::pin, sync::Arc};

/// Takes one request through all its stages. The context records the outcome when it is dropped, after the response has
/// been sent or the client has disconnected.
pub(crate) async fn handle(
    mut context: Box<RequestContext>,
    parts: &mut Parts,
    body: ClientBody,
) -> Response<ResponseBody> {
    let mut incoming = Some(body);
    if context.connection.is_for_decisions
        && let Err(rejection) = question::read(&mut context, parts, &mut incoming).await
    {
        return question::refuse(context, parts, incoming, rejection);
    }
    if !context.record.has_lease {
        let RequestContext { connection, facts, record, .. } = &mut *context;
        // Boxed so that the future stays small.
        Box::pin(isolation::wait_for_lease(&connection.worker, facts, record, &parts.headers)).await;
    }
    let passed = clearance::noting_waits(pin!(pass(&mut context, parts, &mut incoming))).await;
    let mut response = match passed {
        Ok(response) => {
            context.record.settle_quotas(&context.connection.worker, None);
            response
        }
        Err(rejection) => {
            context.record.settle_quotas(&context.connection.worker, Some(rejection.problem));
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
    let connection = Arc::clone(&context.connection);
    let worker = &*connection.worker;

    if context.facts.seen.method_override {
        screen::override_method(context, parts, incoming.as_ref())?;
    }

    // Screen and authorize. After a wait for the credential or for an MCP message, both run again with the view that is
    // current by then.
    let mut checks = 0;
    let mut snapshot;
    let arrived_uri;
    let mut repriced;
    let (target, mut routed) = loop {
        snapshot = Arc::clone(&context.record.snapshot);
        let is_first = checks == 0 && context.facts.exchange.is_none() && context.facts.mcp.is_none();
        let target = match screen::screen(context, parts, is_first)? {
            Screened::Answered(response) => return Ok(*response),
            Screened::Target(target) => target,
        };
        if snapshot.plan.compiled.table.has_mcp()
            && let Some(response) = mcp::metadata(context, &target)
        {
            return Ok(response);
        }
        let pending = match authorize(worker, &context.facts, &mut context.record, &snapshot, &target, &parts.headers) {
            Ok(access) if arrival::has_work(&access, &snapshot.plan.compiled, &target) => {
                if access.route.mcp().is_some() {
                    if context.facts.mcp.is_none() {
                        Box::pin(mcp::read(context, access, parts, incoming)).await?;
                        continue;
                    }
                    mcp::note_caller(context, &access, &target, &parts.headers);
                }
                arrived_uri = Box::new(parts.uri.clone());
                let target = target.detached(&arrived_uri);
                let routed = arrival::route(context, access, &snapshot.plan.compiled, &target, parts)?;
                break (target, routed);
            }
            Ok(access) => {
                let routed = RoutedRequest::new(context, access, &target, parts)?;
                break (target, routed);
            }
            Err(Unauthorized::Rejected(rejection)) => return Err(rejection),
            Err(Unauthorized::Unresolved(pending)) => Some(pending),
            Err(Unauthorized::Unread) => None,
        };
        // Boxed so that the future stays small for requests that do not wait.
        Box::pin(wait_for_credential(context, pending, &mut checks, parts, incoming)).await?;
    };
    if context.facts.seen.method_override {
        access::method_override::check(routed.access.route)?;
    }
    routed.check_length(&parts.headers, incoming.as_ref())?;
    routed.check_throttle(context, &parts.method)?;
    header_rules::prepare_response(context, &routed, &parts.headers)?;

    // If a limit counts by what the authorization service says, ask that first. Boxed so that the future stays small.
    if routed.access.limits.follows_service
        && let Some(refusal) = Box::pin(forward_auth::check_first(context, &mut routed, &target, parts)).await?
    {
        return Ok(*refusal);
    }

    // Charge the limits. All other checks on the head have run, so a request that fails one spends no tokens.
    if let Some(cost) = context.facts.asked.and_then(|asked| asked.cost) {
        repriced = Box::new(routed.access.limits.clone());
        repriced.cost = cost.get().into();
        routed.access.limits = &repriced;
        admission::limit::check_fit(worker, &context.facts, &mut context.record, &routed.access, &parts.headers)?;
    }
    let read = match &routed.access.limits.told {
        Some(costs) => assess::assess(context, costs, &routed, &parts.headers, incoming).await?,
        None => None,
    };
    let passed = admission::charge(worker, &context.facts, &mut context.record, &routed.access, &parts.headers).await?;

    if let Some(settings) = routed.access.route.compression().filter(|_| !context.facts.is_grpc) {
        context.coding = compress::negotiate(settings, parts);
    }
    // Ask the route's authorization service, which the limits protect. Boxed so that the future stays small without one.
    if let Some(service) = &routed.access.state.auth_service
        && !routed.access.limits.follows_service
        && let Some(refusal) =
            Box::pin(forward_auth::check(context, &mut routed, service, &target, parts, passed)).await?
    {
        return Ok(*refusal);
    }

    let Some(pool) = routed.pool else {
        if let Some(question) = context.facts.asked {
            outgoing::clean_for_decision(context, &routed, parts);
            return decision::answer(context, question, &routed, &parts.headers).map(response::of_route);
        }
        let exchanged = token_exchange::answer(context, routed.access.route, routed.access.identity.as_ref());
        return exchanged
            .or_else(|| usage::answer(context, &routed.access, &parts.headers))
            .unwrap_or_else(|| respond::answer(routed.access.route, &target, &parts.uri))
            .map(response::of_route);
    };

    // Inspect the content. Boxed so that the future stays small on routes without inspection.
    let affinity = routed.affinity(context, pool, &parts.headers);
    let mut body =
        read.unwrap_or_else(|| upload(context, incoming.take(), routed.bytes_max, routed.access.guard.as_ref()));
    if routed.access.state.filters.inspects() {
        Box::pin(routed.filter(context, parts, &mut body)).await?;
    }

    // Get the response from the cache or from the upstream.
    fetch(context, &mut routed, pool, parts, body, affinity, passed).await
}

/// Waits for the `pending` check of a credential or, without one, reads the credential from the body. Then reads the
/// clock, the lease and the view again. A request waits for one body at most.
async fn wait_for_credential(
    context: &mut RequestContext,
    pending: Option<Box<PendingCredential>>,
    checks: &mut u8,
    parts: &mut Parts,
    incoming: &mut Option<ClientBody>,
) -> Result<(), Rejection> {
    match pending {
        Some(pending) => {
            credential::resolve(&context.connection.worker, &context.facts, &mut context.record, *pending, checks)
                .await?;
        }
        None => token_exchange::read(context, parts, incoming).await?,
    }
    context.record.renew(&context.connection.worker);
    Ok(())
}

/// Gets the response to an admitted request from the cache or from the upstream.
#[inline]
async fn fetch(
    context: &mut RequestContext,
    routed: &mut RoutedRequest<'_>,
    pool: &Arc<UpstreamPool>,
    parts: &mut Parts,
    body: UploadBody,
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
        let forwarding = pin!(proxy::forward(context, pool, &mut request, passed));
        in_flight::unless_cancelled(routed.access.guard.as_ref(), forwarding).await.and_then(|answered| answered)
    };
    // These are now the headers sent to the upstream, and may contain its credential.
    parts.headers.clear();
    if let Ok(answer) = &mut answered {
        if !wants_websocket && response::may_pass(context, routed, answer) {
            return Ok(response::passed(context, routed, answer));
        }
        answer.read_fields();
        if context.personal_headers.is_some() {
            cookie_affinity::follow(context, pool, affinity);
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
