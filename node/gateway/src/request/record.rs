//! Records each request as one access log line and a few metrics, including rejected requests and those whose client
//! disconnected. A record contains no secret, no query, and only the headers that the node's settings name.

use super::{context::RequestContext, failure, log_line, traces};
use crate::{
    forward::{
        balance::is_grpc_server_error,
        meter::{CLIENT_CLOSED, seconds},
    },
    state::{consumer_meters::ConsumerMeters, meter::StageMeters},
};
use reasons::Reason;
use std::sync::atomic::Ordering;

/// Records a request that ended at boot clock time `now_us`.
pub(crate) fn record(context: &mut RequestContext, now_us: u64) {
    let worker = &context.connection.worker;
    worker.shared.in_flight.fetch_sub(1, Ordering::Relaxed);
    context.connection.request_ended();
    if context.record.status == 0 {
        context.record.status = CLIENT_CLOSED;
    }
    context.record.record_latency(worker, context.upload.as_deref(), now_us);
    let plan = &context.record.snapshot.plan;
    let route_state = context.record.route.and_then(|route| plan.route_states.get(route));
    let meter = route_state.map_or(&plan.unrouted, |state| &state.meter);
    if let Some(cached) = context.record.cached {
        route_state.and_then(|state| state.cache_meter.as_ref()).into_iter().for_each(|meter| meter.count(cached));
    }
    let latency_us = context.record.head_us(now_us).saturating_sub(context.record.began_us);
    meter.count(context.record.status, context.record.is_admitted(), latency_us);
    let is_suspect = failure::is_suspect(&context.record, now_us);
    if is_suspect {
        // An upstream's body can also fail after a good status was sent.
        if context.record.status >= 400 || context.record.reason.is_some_and(Reason::is_of_response) {
            meter.count_error(context.record.status, context.record.reason);
        } else if is_grpc_server_error(context.record.grpc_status) {
            meter.count_error(context.record.status, Some(Reason::GrpcError));
        }
        if let Some(problem) = context.record.problem {
            worker.stages.refuse(problem.name(), context.record.reason);
        }
    }
    if let Some(meters) = &worker.shared.consumer_meters {
        count_for_consumer(meters, context);
    }
    worker.stages.count(context);
    for name in context.record.opt_outs.names().filter(|_| context.record.is_admitted()) {
        metrics::counter!(metric_names::OPT_OUT_REQUESTS_TOTAL, "opt_out" => name).increment(1);
    }
    let is_logged = route_state.is_none_or(|state| state.logs_successes) || !is_plain_success(context);
    if is_logged && let Some(mut lines) = worker.log.lines(context.record.has_required_line) {
        log_line::write(&mut lines, context, now_us);
    }
    if is_suspect {
        failure::keep(context, now_us);
    }
    traces::finish(context, now_us);
}

/// Whether `log: failures` leaves a request out. One that passed only by an opt-out, or because a check merely reports,
/// would otherwise have been rejected, so it keeps its line.
#[cold]
fn is_plain_success(context: &RequestContext) -> bool {
    let record = &context.record;
    record.is_admitted()
        && !failure::may_have_failed(record)
        && !record.has_required_line
        && !record.limited.is_shadowed()
        && record.reported.is_none()
        && record.opt_outs.names().next().is_none()
        && record.notes.as_ref().is_none_or(|notes| notes.firewall.is_none())
}

/// Counts a request for its consumer, or for the owner of a key that was rejected although its secret was right.
#[inline(never)]
fn count_for_consumer(meters: &ConsumerMeters, context: &RequestContext) {
    let record = &context.record;
    let invalid_key = record.invalid_key.and_then(|id| record.snapshot.view.registry.keys.get(&id));
    let Some(consumer) = record.consumer.as_ref().or_else(|| invalid_key.map(|key| key.consumer())) else { return };
    let published = &context.connection.worker.shared.published;
    meters.count(consumer, record.status, || published.load().view.registry.consumers.contains_key(consumer));
}

impl StageMeters {
    pub(crate) fn count(&self, context: &RequestContext) {
        if context.record.decided_us > 0 {
            self.decide.record(seconds(context.record.decided_us.saturating_sub(context.record.began_us)));
        }
        if context.record.limited.waited_us > 0 {
            self.limit.record(seconds(context.record.limited.waited_us));
        }
        if context.record.answered_us > 0 {
            self.upstream.record(seconds(context.record.answered_us.saturating_sub(context.record.decided_us)));
        }
        let bytes_in = context.upload.as_ref().map_or(0, |upload| upload.bytes());
        if bytes_in > 0 {
            self.bytes_in.increment(bytes_in);
        }
        if context.record.bytes_out > 0 {
            self.bytes_out.increment(context.record.bytes_out);
        }
    }
}
