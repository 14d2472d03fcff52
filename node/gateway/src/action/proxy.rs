//! Forwards a request and returns the response: connection choice, timeouts and error reporting. `forward/retry.rs`
//! decides whether a request is sent again.

use crate::{
    action::{mirror::MirroredRequest, routed::RoutedRequest},
    admission::{
        clearance::Clearance, limit::LimitsPassed, standing::OUTDATED, timing::Awaited, trace_notes::TracedStage,
    },
    forward::{
        NO_ANSWER_IN_TIME, UpstreamHead, UpstreamResponse, Watch,
        body::UploadBody,
        buffer,
        connect::{self, ConnectError, ConnectOptions},
        health::comparison::TargetResult,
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
use http::{Response, StatusCode, header};
use reasons::Reason;
use resources::{compile::CompiledUpstream, document::Balance};
use std::{cell::OnceCell, sync::Arc, time::Duration};
use strict_http::http1::response::FieldLines;
use tokio::time::Instant;

/// The media type of server-sent events.
const EVENTS: &[u8] = b"text/event-stream";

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
    /// The copies to send to mirror upstreams.
    pub(crate) mirrored: Option<Box<MirroredRequest>>,
    /// The client's request, which is decided again after each wait. `None` if the caller does that afterwards.
    pub(crate) routed: Option<&'r RoutedRequest<'r>>,
}

/// What the attempts to send one request share.
struct Forwarding<'f> {
    worker: &'f Worker,
    pool: &'f Arc<UpstreamPool>,
    watch: Watch,
    retry: RetryState,
    /// The request's place under the upstream's concurrency limit.
    place: Option<ThrottlePermit>,
    /// Whether the connection is tied to this client's identity, and so must serve no other client.
    logs_in: bool,
    may_share: bool,
    /// Whether an affinity or the client's own connection chose the target. A caller can aim such requests, so their errors
    /// eject no target.
    is_placed: bool,
    /// See [`UpstreamRequest::may_stream`].
    may_stream: bool,
    /// When the current attempt began.
    now_us: u64,
    declined: Option<Box<DeclinedAttempt>>,
}

/// The last response with a status in `retry_on`. The client gets it if no other target can be reached.
struct DeclinedAttempt {
    response: UpstreamResponse,
    target: Option<Arc<str>>,
    answered_us: u64,
}

/// Sends a request and waits for the response head.
pub(crate) async fn forward(
    context: &mut RequestContext,
    pool: &Arc<UpstreamPool>,
    request: &mut UpstreamRequest<'_>,
    _: LimitsPassed,
) -> Result<UpstreamResponse, Rejection> {
    let worker = Arc::clone(&context.connection.worker);
    // A request moves to other targets of its upstream at most once.
    let (successor, mut pool) = (OnceCell::new(), pool);
    if pool.targets().lack_servers() {
        // Boxed because it is rare: the upstream's names were applied only a moment ago, or are gone.
        let (before, patience) = (Arc::clone(&context.record.snapshot), pool.targets().lookup_patience());
        if let Some(found) = Box::pin(found(&worker, before, context.record.route, pool, patience)).await {
            pool = successor.get_or_init(|| found);
        }
    }
    let may_stream = request.may_stream(context);
    let wants_only_events = may_stream && request.head.headers.get(header::ACCEPT).is_some_and(|it| it == EVENTS);
    let is_watch = context.facts.is_grpc && overload::keeps_calls_open(&worker, pool, request.head.uri.path());
    overload::shed_for_upstream(&worker, pool, wants_only_events || is_watch || context.facts.seen.upgrade)?;
    let mut forwarding = Forwarding::new(&worker, pool, request, may_stream, context.record.decided_us);
    if context.upload.is_some() || pool.targets().throttle().is_some() || request.mirrored.is_some() {
        forwarding.prepare(context, request).await?;
    }
    if let Some(total) = pool.upstream().total_timeout {
        forwarding.watch.end_after(total);
    }
    while forwarding.retry.begin_attempt(pool) {
        forwarding.check_time_left()?;
        context.enter(TracedStage::Upstream);
        let (taken, is_pinned) = match forwarding.retry.is_first_attempt() {
            true => forwarding.check_out(context, request.affinity),
            false => forwarding.check_out_again(context, request),
        };
        forwarding.time_attempt(context, &taken);
        let mut pooled = match taken {
            PoolCheckout::Idle(pooled) if forwarding.retry.may_repeat() => pooled,
            other => match forwarding.make_ready(context, other, request.response_timeout).await {
                Ok(Some(pooled)) => pooled,
                Ok(None) if !pool.upstream().discovers_servers() || successor.get().is_some() => continue,
                Ok(None) => {
                    let before = Arc::clone(&context.record.snapshot);
                    if let Some(next) = Box::pin(forwarding.next_pool(before, context.record.route)).await {
                        pool = successor.get_or_init(|| next);
                        forwarding.move_to(pool, request);
                    }
                    continue;
                }
                Err(rejection) => return forwarding.give_up(context, rejection),
            },
        };
        if request.clearance(context).is_none() {
            request.confirm(context).await?;
        }
        forwarding.check_time_left()?;
        if is_pinned {
            pooled.pin_to(&context.connection.pinned, context.connection.is_trusted);
        }
        let (is_call, was_sent) = (is_grpc_call(context, &pooled, &request.head), context.record.was_sent);
        if context.facts.is_grpc {
            request.body.limit_each_message(is_call);
        }
        begin_request(request.clearance(context).ok_or(OUTDATED)?, context, pool, &mut pooled, request);
        if !pooled.is_shared() {
            batch::join().await;
        }
        // INVARIANT: no wait lies between this and the first write, or a client that left during it would be billed:
        // `generated_accounts_bill_what_the_upstream_received`. A question to an authorization service has no `routed`.
        context.record.was_sent |= request.routed.is_some();
        match wait_for_answer(&mut pooled, &forwarding.watch, context.upload.as_deref(), request.response_timeout).await
        {
            Ok(response) if forwarding.tries_another(context, response.status(), &pooled, is_pinned) => {
                forwarding.set_aside(context, pooled, response, request.response_timeout);
            }
            Ok(response) => {
                let Forwarding { place, is_placed, now_us, .. } = &mut forwarding;
                record_answer(context, pool, &pooled, place, &response, *is_placed, *now_us);
                let idle_timeout = request.idle_timeout(pool.upstream(), is_call);
                let mut body = UpstreamBody::new(pooled, forwarding.watch, idle_timeout, context.record.answered_us);
                if let Some(open) = body.connection()
                    && (context.facts.is_grpc || has_events(&response))
                {
                    overload::count_stream(&worker, open, context.facts.is_grpc.then(|| request.head.uri.path()));
                }
                return Ok(UpstreamResponse::new(response, body));
            }
            Err(failure) => match forwarding.classify(context, request, &pooled, failure, was_sent, is_pinned) {
                Err(rejection) if matches!(rejection.problem, ProblemType::UpstreamUnavailable { .. }) => {
                    return forwarding.give_up(context, rejection);
                }
                other => other?,
            },
        }
    }
    forwarding.give_up(context, forwarding.retry.rejection())
}

impl UpstreamRequest<'_> {
    /// `None` if the request has waited, until [`Self::confirm`].
    #[inline]
    fn clearance(&self, context: &RequestContext) -> Option<Clearance> {
        self.routed.map_or(Some(Clearance::OF_QUESTION), |_| Clearance::of(&context.record))
    }

    /// How long the upstream may be silent within its response.
    #[inline]
    fn idle_timeout(&self, upstream: &CompiledUpstream, is_call: bool) -> Duration {
        match self.routed {
            _ if is_call => upstream.call_idle_timeout,
            Some(routed) => routed.access.route.idle_timeout_of(upstream),
            None => upstream.idle_timeout,
        }
    }

    /// Whether this is a gRPC call or asks for events, so that its response may last for hours.
    #[inline]
    fn may_stream(&self, context: &RequestContext) -> bool {
        let accepted = self.head.headers.get(header::ACCEPT).map_or(&[][..], http::HeaderValue::as_bytes);
        context.facts.is_grpc || accepted.starts_with(EVENTS) || accepted.ends_with(EVENTS)
    }

    async fn confirm(&mut self, context: &mut RequestContext) -> Result<(), Rejection> {
        let Some(routed) = self.routed else { return Ok(()) };
        context.confirm(routed.waiting_to_be_sent(self.head.headers)).await
    }
}

impl<'f> Forwarding<'f> {
    #[inline]
    fn new(
        worker: &'f Worker,
        pool: &'f Arc<UpstreamPool>,
        request: &UpstreamRequest<'_>,
        may_stream: bool,
        now_us: u64,
    ) -> Self {
        let logs_in = request.logs_in || pool.upstream().proxy_protocol.is_some();
        Self {
            worker,
            pool,
            watch: worker.deadlines.watch(request.response_timeout),
            retry: RetryState::new(request.head.method, !request.body.is_empty()),
            place: None,
            declined: None,
            logs_in,
            may_share: pool.can_share() && !logs_in && !request.head.headers.contains_key(header::UPGRADE),
            is_placed: request.affinity != 0,
            may_stream,
            now_us,
        }
    }

    /// Waits for the start of the body and for a place at the upstream, and sends the mirror's copy.
    async fn prepare(
        &mut self,
        context: &mut RequestContext,
        request: &mut UpstreamRequest<'_>,
    ) -> Result<(), Rejection> {
        let (clock, timeout) = (&*self.worker.shared.clock, request.response_timeout);
        // A gRPC call may expect a response to its first message, so its body is not buffered.
        if let Some(upload) = context.upload.as_ref().filter(|_| !(context.facts.is_grpc && self.may_share)) {
            let client = context.facts.counted_client();
            let buffered = buffer::buffer_body(&mut request.body, &self.watch, self.pool, client, timeout).await;
            let broken = Rejection::new(ProblemType::BadRequest, Reason::BodyBrokeOff);
            buffered.map_err(|refused| refused.or_else(|| upload.rejection()).unwrap_or(broken))?;
            self.now_us = clock.boot_us();
        }
        if let Some(throttle) = self.pool.targets().throttle() {
            context.record.timing.begin_wait(Awaited::Limit, clock.boot_us());
            // Boxed so that the future stays small for upstreams without a throttle.
            self.place = Some(Box::pin(throttle.enter((context.priority(), context.queued_caller()), clock)).await?);
            context.record.timing.end_wait(clock.boot_us());
        }
        if request.clearance(context).is_none() {
            request.confirm(context).await?;
        }
        // These waits do not count against the response timeout.
        self.watch.rearm(timeout);
        if let Some(mirrored) = request.mirrored.take() {
            let clearance = request.clearance(context).ok_or(OUTDATED)?;
            mirrored.send(clearance, context, request.head.method, request.head.uri, &request.body);
        }
        Ok(())
    }

    /// Rejects the request if the upstream's `total_timeout` is over.
    #[inline]
    fn check_time_left(&self) -> Result<(), Rejection> {
        match self.pool.upstream().total_timeout.is_some() && self.watch.has_ended() {
            true => Err(Rejection::new(ProblemType::UpstreamTimeout, NO_ANSWER_IN_TIME)),
            false => Ok(()),
        }
    }

    /// Takes a connection, or the permit for a new one. Also returns whether it must stay with the client's connection.
    #[inline(always)]
    fn check_out(&mut self, context: &RequestContext, affinity: u64) -> (PoolCheckout, bool) {
        if let Some(pinned) = context.connection.pinned.take(self.pool) {
            self.is_placed = true;
            return (PoolCheckout::Idle(pinned), true);
        }
        let (client, fresh, tried) =
            (context.facts.counted_client(), self.retry.wants_new_connection(), self.retry.tried());
        let wanted = PoolRequest { client, fresh, may_share: self.may_share, affinity, tried };
        (self.pool.take(self.now_us, wanted), self.logs_in)
    }

    /// Like [`Self::check_out`], for a further attempt. It counts for the access log if it has a target.
    #[cold]
    fn check_out_again(&mut self, context: &mut RequestContext, request: &UpstreamRequest<'_>) -> (PoolCheckout, bool) {
        self.now_us = self.worker.shared.clock.boot_us();
        let (taken, is_pinned) = self.check_out(context, request.affinity);
        if request.routed.is_some() && matches!(taken, PoolCheckout::Idle(_) | PoolCheckout::Connect(_)) {
            context.record.count_retry();
        }
        (taken, is_pinned)
    }

    /// Begins to time the wait for the target.
    fn time_attempt(&self, context: &mut RequestContext, taken: &PoolCheckout) {
        let target = match taken {
            PoolCheckout::Idle(pooled) => pooled.target(),
            PoolCheckout::Connect(permit) => permit.target(),
            PoolCheckout::Full(_) | PoolCheckout::NoTarget => return,
        };
        // `now_us` can be older than the gateway's last checks and waits, which are not the target's time.
        let now_us = self.worker.shared.clock.boot_us();
        context.record.begin_attempt(
            self.worker,
            (self.pool, target),
            context.upload.as_ref(),
            self.may_stream,
            now_us,
        );
    }

    /// Waits until the connection can take the request. `None` if this attempt has failed.
    async fn make_ready(
        &mut self,
        context: &mut RequestContext,
        taken: PoolCheckout,
        timeout: Duration,
    ) -> Result<Option<PooledConnection>, Rejection> {
        let pool = self.pool;
        let mut pooled = match taken {
            PoolCheckout::Idle(pooled) => pooled,
            PoolCheckout::Connect(permit) => {
                let options = connect_options(context, pool, self.may_share, self.now_us);
                let connected = connect::connect(permit, pool.upstream().connect_timeout, options).await;
                self.watch.rearm(timeout);
                match connected {
                    Ok(pooled) => {
                        pool.connected.increment(u64::from(!pooled.is_reused()));
                        pooled
                    }
                    Err(ConnectError { reason: Reason::OpenFiles, .. }) => {
                        self.worker.shared.connections.note_lack_of_files();
                        return Err(Rejection::new(ProblemType::Overloaded, Reason::OpenFiles));
                    }
                    Err(error) => {
                        not_connected(context, pool, &error);
                        self.retry.not_connected(&error);
                        return Ok(None);
                    }
                }
            }
            PoolCheckout::Full(reason) => return Err(Rejection::new(ProblemType::Overloaded, reason)),
            PoolCheckout::NoTarget => return Err(self.retry.rejection()),
        };
        // A request that cannot be resent must not be sent on a connection that the upstream is closing.
        if !self.retry.may_repeat() {
            if let Some(until_us) = pooled.doubt_us().filter(|until_us| *until_us > self.now_us) {
                // Boxed because it is rare: most targets soon prove that they keep connections open.
                Box::pin(pooled.wait_for_close(Duration::from_micros(until_us - self.now_us))).await;
                self.now_us = self.worker.shared.clock.boot_us();
                self.watch.rearm(timeout);
            }
            if !pooled.is_open_now() {
                pool.note_closed(pooled.target());
                return Ok(None);
            }
        }
        Ok(Some(pooled))
    }

    /// The pool in which to go on after a failed connection to a discovered target, which has started a lookup. If no
    /// healthy target is left, waits briefly for that lookup, and returns the same pool if it changes nothing.
    async fn next_pool(&mut self, before: Arc<Snapshot>, route: Option<usize>) -> Option<Arc<UpstreamPool>> {
        let is_last = !self.pool.has_healthy_besides(self.retry.tried());
        let patience = if is_last { resolver::DOUBT_WAIT } else { Duration::ZERO };
        let found = found(self.worker, before, route, self.pool, patience).await;
        found.or_else(|| is_last.then(|| Arc::clone(self.pool)))
    }

    /// Goes on in a pool of the same upstream. If its targets are others, the attempts start over.
    #[cold]
    fn move_to(&mut self, pool: &'f Arc<UpstreamPool>, request: &UpstreamRequest<'_>) {
        if !Arc::ptr_eq(pool, self.pool) {
            self.pool = pool;
            self.retry = RetryState::new(request.head.method, !request.body.is_empty());
            // The attempt that has just failed counts as the first.
            self.retry.begin_attempt(pool);
        }
        self.watch.rearm(request.response_timeout);
    }

    /// Whether the request goes to another target after this status.
    #[inline]
    fn tries_another(
        &mut self,
        context: &RequestContext,
        status: StatusCode,
        pooled: &PooledConnection,
        is_pinned: bool,
    ) -> bool {
        status.as_u16() >= 400
            && self.pool.upstream().retry_on.contains(&status.as_u16())
            && self.may_move(context, is_pinned)
            && self.retry.declined(self.pool, pooled.target())
    }

    /// Whether another target can serve the request. An MCP session or a connection's login exists on one target only.
    fn may_move(&self, context: &RequestContext, is_pinned: bool) -> bool {
        context.facts.mcp.is_none() && (!is_pinned || self.pool.upstream().proxy_protocol.is_some())
    }

    /// Keeps a response while another target is tried. The request keeps its place at the upstream.
    #[cold]
    fn set_aside(
        &mut self,
        context: &mut RequestContext,
        pooled: PooledConnection,
        response: Response<FieldLines>,
        timeout: Duration,
    ) {
        record_answer(context, self.pool, &pooled, &mut None, &response, self.is_placed, self.now_us);
        let (answered_us, idle_timeout) =
            (std::mem::take(&mut context.record.answered_us), self.pool.upstream().idle_timeout);
        let body = UpstreamBody::new(pooled, self.worker.deadlines.watch(idle_timeout), idle_timeout, answered_us);
        let (response, target) = (UpstreamResponse::new(response, body), context.record.upstream.clone());
        self.declined = Some(Box::new(DeclinedAttempt { response, target, answered_us }));
        self.begin_again(context, timeout);
    }

    /// Prepares the next attempt after a response that is not passed on, or a timeout.
    fn begin_again(&self, context: &RequestContext, timeout: Duration) {
        if self.pool.upstream().proxy_protocol.is_some() {
            // The next attempt would take the client's own connection again, whatever its target.
            while context.connection.pinned.take(self.pool).is_some() {}
        }
        self.watch.rearm(timeout);
    }

    /// The result of a request that no further target can take.
    #[cold]
    fn give_up(&mut self, context: &mut RequestContext, rejection: Rejection) -> Result<UpstreamResponse, Rejection> {
        let DeclinedAttempt { response, target, answered_us } = *self.declined.take().ok_or(rejection)?;
        (context.record.upstream, context.record.answered_us) = (target, answered_us);
        Ok(response)
    }

    /// Records a failed attempt, and rejects the request unless it may be sent again. `was_sent` is whether an earlier
    /// attempt may have arrived.
    #[cold]
    fn classify(
        &mut self,
        context: &mut RequestContext,
        request: &mut UpstreamRequest<'_>,
        pooled: &PooledConnection,
        failure: SendFailure,
        was_sent: bool,
        is_pinned: bool,
    ) -> Result<(), Rejection> {
        let (worker, pool, target) = (self.worker, self.pool, pooled.target());
        if !pooled.has_taken_head() {
            context.record.was_sent = was_sent;
        }
        match failure {
            SendFailure::NotSent(unsent) => {
                (request.body, context.record.was_sent) = (unsent, was_sent);
                if pooled.is_shared() && self.retry.refused(pool, target) {
                    no_answer(worker, pool, target, CLOSED_WITHOUT_ANSWER);
                }
                Ok(())
            }
            SendFailure::TimedOut => self.timed_out(context, request, pooled, is_pinned),
            SendFailure::Malformed(reason) => {
                pool.note_failure(target);
                if !self.is_placed {
                    pool.compare(target, TargetResult::Error, worker.shared.clock.boot_us());
                }
                Err(Rejection::new(ProblemType::UpstreamUnavailable { sent: true }, reason))
            }
            SendFailure::Broken => {
                let deadline = request.is_timeout_shortened.then_some(request.response_timeout);
                check_caller_fault(context, pool, deadline, self.now_us)?;
                let was_stale = pooled.may_have_been_closed();
                if was_stale {
                    // In doubt, the caller does not pay for it.
                    context.record.was_sent = was_sent;
                    pool.note_closed(target);
                } else {
                    no_answer(worker, pool, target, CLOSED_WITHOUT_ANSWER);
                }
                self.retry.closed(pool, target, was_stale)?;
                context.leave_failed(CLOSED_WITHOUT_ANSWER);
                Ok(())
            }
        }
    }

    /// Records that no response began in time, and rejects the request unless it may be sent again.
    #[cold]
    fn timed_out(
        &mut self,
        context: &mut RequestContext,
        request: &UpstreamRequest<'_>,
        pooled: &PooledConnection,
        is_pinned: bool,
    ) -> Result<(), Rejection> {
        let (pool, target) = (self.pool, pooled.target());
        let rejection = Rejection::new(ProblemType::UpstreamTimeout, NO_ANSWER_IN_TIME);
        pooled.give_up();
        if request.is_timeout_shortened {
            // A caller can choose a deadline that no upstream meets, so this says nothing about the target.
            pool.meter.unanswered();
            return Err(rejection);
        }
        pooled.condemn_idle(self.now_us);
        // Another target would start a new session, and replace the browser's cookie.
        let has_session = context.has_affinity_cookie && matches!(pool.upstream().balance, Balance::Cookie(_));
        if pool.targets().has_answered_since(target, self.now_us) || (has_session && pool.upstream().health.is_some()) {
            // The target serves other requests, or its check decides about its sessions. A slow route must not eject it.
            pool.meter.unanswered();
            pool.note_failure(target);
        } else {
            no_answer(self.worker, pool, target, NO_ANSWER_IN_TIME);
        }
        let may_move = !has_session && self.may_move(context, is_pinned);
        let was_forgotten = pooled.is_reused() && pooled.is_silent();
        if was_forgotten {
            // Targets usually share a firewall, so the retry would wait on the next target's forgotten connection.
            pool.close_unused(self.now_us);
        }
        if self.check_time_left().is_ok() && self.retry.timed_out(pool, target, may_move, was_forgotten) {
            context.leave_failed(NO_ANSWER_IN_TIME);
            self.begin_again(context, request.response_timeout);
            return Ok(());
        }
        if let Some(place) = self.place.take() {
            place.answered(&*self.worker.shared.clock);
        }
        Err(rejection)
    }
}

/// The options for a connection that is opened for this request.
fn connect_options(context: &RequestContext, pool: &UpstreamPool, may_share: bool, now_us: u64) -> ConnectOptions {
    let worker = &context.connection.worker;
    let ends_us = now_us.saturating_add(pool.upstream().connection_age_us(worker.random.next()));
    let may_be_link_local = worker.shared.settings.link_local_upstreams;
    let node_ports = Arc::clone(&worker.shared.settings.node_ports);
    ConnectOptions { may_share, now_us, ends_us, may_be_link_local, node_ports, client: context.facts.client }
}

/// Addresses the request to the connection's target, and moves the body to the connection.
fn begin_request(
    _: Clearance,
    context: &mut RequestContext,
    pool: &UpstreamPool,
    pooled: &mut PooledConnection,
    request: &mut UpstreamRequest<'_>,
) {
    let UpstreamRequest { head, body, has_host, .. } = request;
    let upstream = pool.upstream();
    let target = upstream.targets.get(pooled.target());
    context.record.upstream = target.map(|target| target.text.clone());
    if let Some(target) = target.filter(|_| !upstream.keeps_host || !*has_host) {
        head.headers.insert(header::HOST, target.authority.clone());
    }
    context.trace_attempt(&upstream.name, head.headers);
    pooled.begin(head, std::mem::replace(body, UploadBody::empty()), target);
}

/// Whether this attempt calls a gRPC method over HTTP/2.
fn is_grpc_call(context: &RequestContext, pooled: &PooledConnection, head: &UpstreamHead<'_>) -> bool {
    context.facts.is_grpc && pooled.is_shared() && crate::request::grpc::names_method(head.method, head.uri)
}

/// Whether a response is an event stream. SDKs of models ask for one without saying so in `Accept`.
fn has_events(response: &Response<FieldLines>) -> bool {
    let mapped = response.headers().get(header::CONTENT_TYPE).map(http::HeaderValue::as_bytes);
    mapped.or_else(|| response.body().values(&header::CONTENT_TYPE).next()).is_some_and(|it| it.starts_with(EVENTS))
}

/// Records that a target responded to the attempt that began at `began_us`.
fn record_answer(
    context: &mut RequestContext,
    pool: &UpstreamPool,
    pooled: &PooledConnection,
    place: &mut Option<ThrottlePermit>,
    response: &Response<FieldLines>,
    is_placed: bool,
    began_us: u64,
) {
    let status = response.status();
    context.record.answered_us = context.connection.worker.shared.clock.boot_us();
    let (worker, upload) = (&context.connection.worker, context.upload.as_deref());
    context.record.timing.end_attempt(worker, upload, status.as_u16(), context.record.answered_us);
    context.trace_answer(status);
    // A fast error must not make the upstream look idle.
    if let Some(place) = place.take().filter(|_| !status.is_server_error()) {
        place.answered(&*context.connection.worker.shared.clock);
    }
    pool.targets().answered(pooled.target(), context.record.answered_us);
    pool.note_answer(pooled, response, is_placed, began_us, context.record.answered_us);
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
        if pool.upstream().addresses.is_some() {
            shared.discovery.check();
        }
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

/// Waits until an upstream's names resolve to other targets than `pool` has, and returns its pool with those. `None` if
/// that takes longer than `patience`.
async fn found(
    worker: &Worker,
    before: Arc<Snapshot>,
    route: Option<usize>,
    pool: &UpstreamPool,
    patience: Duration,
) -> Option<Arc<UpstreamPool>> {
    let until = Instant::now() + patience;
    loop {
        let changed = worker.shared.discovery.found.notified();
        let snapshot = worker.snapshot();
        // After a change of documents, the route may refer to a different upstream.
        let is_same = Arc::ptr_eq(&snapshot.plan.compiled, &before.plan.compiled);
        let route = snapshot.plan.route_states.get(route.filter(|_| is_same)?)?;
        let of_document = |of: &&Arc<UpstreamPool>| Arc::ptr_eq(of.targets().document(), pool.targets().document());
        let found = route.pools().find(of_document)?;
        if !Arc::ptr_eq(found.targets(), pool.targets()) && !found.targets().lack_servers() {
            return Some(Arc::clone(found));
        }
        drop(snapshot);
        tokio::time::timeout_at(until, changed).await.ok()?;
    }
}
