//! Forwards a request and returns the response: connection choice, timeouts and error reporting. `forward/retry.rs`
//! decides whether a request is sent again.

use crate::{
    action::{mirror::MirroredRequest, routed::RoutedRequest},
    admission::{limit::LimitsPassed, trace_notes::TracedStage},
    forward::{
        NO_ANSWER_IN_TIME, UpstreamHead, UpstreamResponse,
        body::UploadBody,
        buffer,
        connect::{self, ConnectError, ConnectOptions},
        pool::{PoolCheckout, PoolRequest, PooledConnection, SendFailure, UpstreamPool},
        retry::{CLOSED_WITHOUT_ANSWER, RetryState},
        throttle::ThrottlePermit,
        upstream_body::UpstreamBody,
        wait_for_answer,
    },
    io::batch,
    request::context::RequestContext,
    state::{
        overload,
        worker::{Snapshot, Worker},
    },
};
use access::problem::{ProblemType, Rejection};
use http::{Response, header};
use reasons::Reason;
use std::{sync::Arc, time::Duration};
use strict_http::http1::response::FieldLines;
use tokio::time::Instant;

/// A request to send to an upstream.
pub(crate) struct UpstreamRequest<'r> {
    pub(crate) head: UpstreamHead<'r>,
    pub(crate) body: UploadBody,
    /// Whether the request has a usable `Host`.
    pub(crate) has_host: bool,
    /// Whether the request authenticates its connection: see [`crate::forward::authenticates_connection`].
    pub(crate) logs_in: bool,
    /// Requests with the same value go to the same target, if the upstream uses affinity.
    pub(crate) affinity: u64,
    /// How long the upstream may take to begin its response.
    pub(crate) response_timeout: Duration,
    /// Whether the caller's own deadline has shortened `response_timeout`.
    pub(crate) is_timeout_shortened: bool,
    /// The copy to send to a mirror upstream.
    pub(crate) mirrored: Option<Box<MirroredRequest>>,
    /// The client's request, which is decided again after each wait. `None` if the caller does that afterwards.
    pub(crate) routed: Option<&'r RoutedRequest<'r>>,
}

/// Sends a request and waits for the response head.
pub(crate) async fn forward(
    context: &mut RequestContext,
    pool: &Arc<UpstreamPool>,
    request: &mut UpstreamRequest<'_>,
    _: LimitsPassed,
) -> Result<UpstreamResponse, Rejection> {
    let UpstreamRequest { has_host, logs_in, affinity, response_timeout, is_timeout_shortened, routed, .. } = *request;
    let UpstreamRequest { head, body, mirrored, .. } = request;
    let worker = Arc::clone(&context.connection.worker);
    let watch = worker.deadlines.watch(response_timeout);
    let mut retry = RetryState::new(head.method, !body.is_empty());
    let found = if pool.upstream().targets.is_empty() {
        // Boxed because it is rare: the upstream's names were applied only a moment ago.
        Box::pin(found(&worker, Arc::clone(&context.record.snapshot), context.record.route, pool)).await
    } else {
        None
    };
    let pool = found.as_ref().unwrap_or(pool);
    let upstream = pool.upstream();
    // A connection that is tied to one client's identity must serve no other client.
    let logs_in = logs_in || upstream.proxy_protocol.is_some();
    let may_share = pool.can_share() && !logs_in && !head.headers.contains_key(header::UPGRADE);
    let mut has_waited = false;
    overload::shed_for_upstream(&worker, || pool.busy())?;
    // A gRPC call may expect a response to its first message, so its body is not buffered.
    if let Some(upload) = context.upload.as_ref().filter(|_| !(context.facts.is_grpc && may_share)) {
        let waiting = buffer::buffer_body(body, &watch, pool, context.facts.counted_client(), response_timeout);
        if let Err(refused) = waiting.await {
            let broken = || upload.rejection().unwrap_or(Rejection::new(ProblemType::BadRequest, Reason::BodyBrokeOff));
            return Err(refused.unwrap_or_else(broken));
        }
        watch.rearm(response_timeout);
        has_waited = true;
    }

    let mut place = match pool.targets().throttle() {
        // Boxed so that the future stays small for upstreams without a throttle.
        Some(throttle) => {
            let rank = (context.priority(), context.queued_caller());
            Some(Box::pin(throttle.enter(rank, &*worker.shared.clock)).await?)
        }
        None => None,
    };
    if let Some(routed) = routed.filter(|_| has_waited || place.is_some() || found.is_some()) {
        context.confirm(routed.waiting_to_be_sent(head.headers)).await?;
    }
    if place.is_some() {
        // Time spent in the queue or on connecting does not count against the response timeout.
        watch.rearm(response_timeout);
    }

    if let Some(mirrored) = mirrored.take() {
        mirrored.send(context, head.method, head.uri, body);
    }

    while retry.begin_attempt(pool) {
        context.enter(TracedStage::Upstream);
        let mut now_us = if retry.is_first_attempt() && !has_waited {
            context.record.decided_us
        } else {
            worker.shared.clock.boot_us()
        };
        let pinned = context.connection.pinned.take(pool);
        let is_pinned = logs_in || pinned.is_some();
        let taken = match pinned {
            Some(pooled) => PoolCheckout::Idle(pooled),
            None => {
                let (client, fresh, tried) =
                    (context.facts.counted_client(), retry.wants_new_connection(), retry.tried());
                pool.take(now_us, PoolRequest { client, fresh, may_share, affinity, tried })
            }
        };
        let is_at_once = retry.is_first_attempt() && matches!(taken, PoolCheckout::Idle(_));
        let mut pooled = match taken {
            PoolCheckout::Idle(pooled) => pooled,
            PoolCheckout::Connect(permit) => {
                let connecting = connect::connect(
                    permit,
                    upstream.connect_timeout,
                    connect_options(context, pool, may_share, now_us),
                );
                let connected = connecting.await;
                watch.rearm(response_timeout);
                match connected {
                    Ok(pooled) => {
                        pool.connected.increment(u64::from(!pooled.is_reused()));
                        pooled
                    }
                    Err(error) => {
                        not_connected(context, pool, &error);
                        retry.not_connected(&error);
                        continue;
                    }
                }
            }
            PoolCheckout::Full(reason) => return Err(Rejection::new(ProblemType::Overloaded, reason)),
            PoolCheckout::NoTarget => break,
        };
        if let Some(routed) = routed.filter(|_| !is_at_once) {
            context.confirm(routed.waiting_to_be_sent(head.headers)).await?;
        }
        // A request that cannot be resent must not be sent on a connection that the upstream is closing.
        if !retry.may_repeat() {
            if let Some(until_us) = pooled.doubt_us().filter(|until_us| *until_us > now_us) {
                // Boxed because it is rare: most targets soon prove that they keep connections open.
                Box::pin(pooled.wait_for_close(Duration::from_micros(until_us - now_us))).await;
                now_us = worker.shared.clock.boot_us();
                watch.rearm(response_timeout);
            }
            if !pooled.is_open_now() {
                pool.note_closed(pooled.target());
                continue;
            }
        }
        if is_pinned {
            pooled.pin_to(&context.connection.pinned, context.connection.is_trusted);
        }
        let is_call = is_grpc_call(context, &pooled, head);
        if context.facts.is_grpc {
            body.limit_each_message(is_call);
        }
        // Without a client's request, this is a question to an authorization service, or a refresh of the cache.
        let was_sent = context.record.was_sent;
        context.record.was_sent |= routed.is_some();
        begin_request(context, pool, &mut pooled, head, body, has_host);
        if !pooled.is_shared() {
            batch::join().await;
        }
        match wait_for_answer(&mut pooled, &watch, context.upload.as_deref(), response_timeout).await {
            Ok(response) => {
                record_answer(context, pool, &pooled, &mut place, &response, now_us);
                let idle_timeout = if is_call { upstream.call_idle_timeout } else { upstream.idle_timeout };
                let body = UpstreamBody::new(pooled, watch, idle_timeout, context.record.answered_us);
                return Ok(UpstreamResponse::new(response, body));
            }
            Err(SendFailure::NotSent(unsent)) => {
                (*body, context.record.was_sent) = (unsent, was_sent);
                if pooled.is_shared() && retry.refused(pool, pooled.target()) {
                    no_answer(&worker, pool, pooled.target(), CLOSED_WITHOUT_ANSWER);
                }
            }
            Err(SendFailure::TimedOut) => {
                return Err(timed_out(&worker, pool, &pooled, &mut place, is_timeout_shortened));
            }
            Err(SendFailure::Malformed(reason)) => {
                pool.note_failure(pooled.target());
                return Err(Rejection::new(ProblemType::UpstreamUnavailable { sent: true }, reason));
            }
            Err(SendFailure::Broken) => {
                check_caller_fault(context, pool, is_timeout_shortened.then_some(response_timeout), now_us)?;
                let was_stale = pooled.may_have_been_closed();
                if was_stale {
                    // In doubt, the caller does not pay for it.
                    context.record.was_sent = was_sent;
                    pool.note_closed(pooled.target());
                } else {
                    no_answer(&worker, pool, pooled.target(), CLOSED_WITHOUT_ANSWER);
                }
                retry.closed(pool, pooled.target(), was_stale)?;
                context.leave_failed(CLOSED_WITHOUT_ANSWER);
            }
        }
    }
    Err(retry.rejection())
}

/// The options for a connection that is opened for this request.
fn connect_options(context: &RequestContext, pool: &UpstreamPool, may_share: bool, now_us: u64) -> ConnectOptions {
    let worker = &context.connection.worker;
    let ends_us = now_us.saturating_add(pool.upstream().connection_age_us(worker.random.next()));
    let may_be_link_local = worker.shared.settings.link_local_upstreams;
    ConnectOptions { may_share, now_us, ends_us, may_be_link_local, client: context.facts.client }
}

/// Addresses the request to the connection's target, and moves the body to the connection.
fn begin_request(
    context: &mut RequestContext,
    pool: &UpstreamPool,
    pooled: &mut PooledConnection,
    head: &mut UpstreamHead<'_>,
    body: &mut UploadBody,
    has_host: bool,
) {
    let upstream = pool.upstream();
    let target = upstream.targets.get(pooled.target());
    context.record.upstream = target.map(|target| target.text.clone());
    if let Some(target) = target.filter(|_| !upstream.keeps_host || !has_host) {
        head.headers.insert(header::HOST, target.authority.clone());
    }
    context.trace_attempt(&upstream.name, head.headers);
    pooled.begin(head, std::mem::replace(body, UploadBody::empty()), target);
}

/// Whether this attempt calls a gRPC method over HTTP/2.
fn is_grpc_call(context: &RequestContext, pooled: &PooledConnection, head: &UpstreamHead<'_>) -> bool {
    context.facts.is_grpc && pooled.is_shared() && crate::request::grpc::names_method(head.method, head.uri)
}

/// Records that a target responded to the attempt that began at `began_us`.
fn record_answer(
    context: &mut RequestContext,
    pool: &UpstreamPool,
    pooled: &PooledConnection,
    place: &mut Option<ThrottlePermit>,
    response: &Response<FieldLines>,
    began_us: u64,
) {
    let status = response.status();
    context.record.answered_us = context.connection.worker.shared.clock.boot_us();
    context.trace_answer(status);
    // A fast error must not make the upstream look idle.
    if let Some(place) = place.take().filter(|_| !status.is_server_error()) {
        place.answered(&*context.connection.worker.shared.clock);
    }
    pool.targets().answered(pooled.target(), began_us);
    pool.note_answer(pooled, response, context.record.answered_us.saturating_sub(began_us));
}

/// Records that no response began in time, and returns the rejection.
#[cold]
fn timed_out(
    worker: &Worker,
    pool: &UpstreamPool,
    pooled: &PooledConnection,
    place: &mut Option<ThrottlePermit>,
    is_timeout_shortened: bool,
) -> Rejection {
    pooled.give_up();
    if is_timeout_shortened {
        // A caller can choose a deadline that no upstream meets, so this says nothing about the target.
        pool.meter.unanswered();
    } else {
        if let Some(place) = place.take() {
            place.answered(&*worker.shared.clock);
        }
        no_answer(worker, pool, pooled.target(), NO_ANSWER_IN_TIME);
    }
    Rejection::new(ProblemType::UpstreamTimeout, NO_ANSWER_IN_TIME)
}

/// Rejects a request whose attempt broke because of the caller: its upload failed, or its own `deadline` passed.
#[cold]
fn check_caller_fault(
    context: &RequestContext,
    pool: &UpstreamPool,
    deadline: Option<Duration>,
    began_us: u64,
) -> Result<(), Rejection> {
    if let Some(rejection) = context.upload.as_ref().and_then(|upload| upload.rejection()) {
        return Err(rejection);
    }
    // The upstream knows the caller's deadline too, and may reset the stream before the gateway's timer fires.
    let waited = Duration::from_micros(context.connection.worker.shared.clock.boot_us().saturating_sub(began_us));
    if deadline.is_some_and(|deadline| waited >= deadline) {
        pool.meter.unanswered();
        return Err(Rejection::new(ProblemType::UpstreamTimeout, NO_ANSWER_IN_TIME));
    }
    Ok(())
}

/// Records that a target was unreachable.
#[cold]
fn not_connected(context: &mut RequestContext, pool: &UpstreamPool, error: &ConnectError) {
    let ConnectError { target, reason, .. } = *error;
    let shared = &context.connection.worker.shared;
    pool.refused.increment(1);
    if pool.targets().unreachable(target, reason, shared.clock.boot_us()) {
        shared.target_checks.notify_one();
    }
    context.record.upstream = pool.upstream().targets.get(target).map(|target| target.text.clone());
    context.leave_failed(reason);
}

/// Records that a target accepted a request and did not respond.
fn no_answer(worker: &Worker, pool: &UpstreamPool, target: usize, reason: Reason) {
    pool.meter.unanswered();
    pool.note_failure(target);
    if pool.targets().unanswered(target, reason, worker.shared.clock.boot_us()) {
        worker.shared.target_checks.notify_one();
    }
}

/// Waits until an upstream's names are resolved, and returns its pool with those targets. `None` if that takes longer
/// than the connect timeout.
async fn found(
    worker: &Worker,
    before: Arc<Snapshot>,
    route: Option<usize>,
    pool: &UpstreamPool,
) -> Option<Arc<UpstreamPool>> {
    let until = Instant::now() + pool.upstream().connect_timeout;
    loop {
        let changed = worker.shared.discovery.found.notified();
        let snapshot = worker.snapshot();
        // After a change of documents, the route may refer to a different upstream.
        let is_same = Arc::ptr_eq(&snapshot.plan.compiled, &before.plan.compiled);
        let route = snapshot.plan.route_states.get(route.filter(|_| is_same)?)?;
        let of_document = |of: &&Arc<UpstreamPool>| Arc::ptr_eq(of.targets().document(), pool.targets().document());
        let found = route.pools().find(of_document)?;
        if !found.upstream().targets.is_empty() {
            return Some(Arc::clone(found));
        }
        drop(snapshot);
        tokio::time::timeout_at(until, changed).await.ok()?;
    }
}
