//! What was decided about a request, what it holds, and how it ended. The stages fill the record in, and the access log,
//! the metrics and the trace are written from it.

use super::clearance::Turn;
use super::{
    cost::{self, MeteredCall, Metering},
    isolation::OptOuts,
    limit::{LimitState, MessageLimits},
    timing::RequestTiming,
};
use crate::{
    admission::trace_notes::TraceNotes,
    state::{
        cache::CacheUse,
        failures::FailureClue,
        filters::ActiveMasks,
        limit::kept::RouteLimits,
        worker::{CurrentView, Snapshot, Worker},
    },
};
use access::{
    Denied, Identity, LimitSelection, Stage,
    problem::{ProblemType, Rejection},
};
use machine::{At, Name, Wall, key::KeyId};
use reasons::Reason;
use resources::compile::CompiledRoute;
use std::{net::IpAddr, sync::Arc};
use tokens::TokenError;

/// The record of one request. Its owner must call [`Self::settle`] when the request ends.
pub(crate) struct AccessRecord {
    pub(crate) snapshot: Arc<Snapshot>,
    /// Whether the node held a valid lease when the request began. The view was read after this check.
    pub(crate) has_lease: bool,
    /// When the lease and the view were last read for this request.
    pub(super) decided_in: Turn,
    pub(crate) opt_outs: OptOuts,
    /// The last stage that the request entered. See [`Self::is_admitted`] for the outcome.
    pub(crate) stage: Stage,
    decision: RequestDecision,
    /// The data collected for the trace, if the request is sampled.
    pub(crate) trace: Option<Box<TraceNotes>>,
    /// Index into the compiled routes.
    pub(crate) route: Option<usize>,
    /// Which of the route's limits apply to the caller. Set when the request is authorized.
    pub(crate) selected_limits: Option<LimitSelection>,
    pub(crate) consumer: Option<Name>,
    /// The issuer and subject of the caller's token: `corp/alice`.
    pub(crate) subject: Option<Arc<str>>,
    pub(crate) key: Option<KeyId>,
    /// A key that was rejected although its secret was right. Only for the log and the record of failures.
    pub(crate) invalid_key: Option<KeyId>,
    /// Whether the secret of either key was its previous one. `None` if it has only one.
    pub(crate) is_previous_secret: Option<bool>,
    /// When the key's secret expires, if that is within the notice period.
    pub(crate) key_end: Option<Wall>,
    pub(crate) upstream: Option<Arc<str>>,
    /// Whether any part of the request may have been sent to the route's upstream.
    pub(crate) was_sent: bool,
    /// Whether forwarding has failed under a timeout that the caller's own deadline had shortened.
    pub(crate) had_own_deadline: bool,
    /// The response status, or 0 until there is a response.
    pub(crate) status: u16,
    /// The status with which the upstream ended a gRPC call, or 0.
    pub(crate) grpc_status: u8,
    pub(crate) problem: Option<ProblemType>,
    /// Why the request was rejected, for operators.
    pub(crate) reason: Option<Reason>,
    /// Only for the record of failures.
    pub(crate) clue: Option<FailureClue>,
    pub(crate) limited: LimitState,
    /// The validation failure of a request that passed in report mode, or empty if there was none.
    pub(crate) reported: Option<Reason>,
    /// How the cache was used, if the route has one.
    pub(crate) cached: Option<CacheUse>,
    pub(crate) notes: Option<Box<LogNotes>>,
    /// Whether the access log has got the line of a route with `log: required`.
    pub(crate) has_required_line: bool,
    /// The route's masks that apply to the caller.
    pub(crate) masks: ActiveMasks,
    /// The metering state, if the route has metered costs. Not boxed: allocating would cost more than settling.
    pub(crate) call: Option<MeteredCall>,
    /// The limits on WebSocket messages, if the route counts messages.
    pub(crate) messages: Option<Box<MessageLimits>>,
    pub(crate) bytes_out: u64,
    /// The client whose in-flight count includes this request, or `None` if the request is not counted.
    pub(crate) counted: Option<IpAddr>,
    /// Whether the response was sent completely.
    pub(crate) finished: bool,
    /// Cluster time of the decision. `None` before the decision, and if the access log is off.
    pub(crate) decided: Option<At>,
    /// Boot clock microseconds: when the head arrived, the decision was made and the upstream began to respond.
    pub(crate) began_us: u64,
    pub(crate) decided_us: u64,
    pub(crate) answered_us: u64,
    pub(crate) timing: RequestTiming,
}

/// What few requests have for the access log. It is one field of the record, so that the others test only once.
#[derive(Default)]
pub(crate) struct LogNotes {
    /// The attempts at the route's upstream after the first.
    pub(crate) retries: u64,
    /// The firewall's findings as JSON, or `None` if no rule matched.
    pub(crate) firewall: Option<Box<str>>,
    /// The policy whose `forbid` denied the request because it could not be evaluated.
    pub(crate) failed_forbid: Option<Name>,
    /// The host as it arrived, if it is logged.
    pub(crate) host: Option<String>,
    /// The values of each logged header, as they arrived.
    pub(crate) headers: Vec<Vec<String>>,
}

/// Whether the gateway admits a request. Only `Admitted` counts as admitted when the request ends.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RequestDecision {
    /// The request has not passed the checks on its head, or was rejected by one of them.
    NotAdmitted,
    /// The head passed, but content inspection began and the request has not been cleared for forwarding since.
    Withheld,
    Admitted,
}

impl AccessRecord {
    /// The record of a request that has just begun.
    #[inline]
    pub(crate) fn new(current: CurrentView, trace: Option<Box<TraceNotes>>) -> Self {
        Self {
            snapshot: current.snapshot,
            has_lease: current.has_lease,
            decided_in: Turn::current(),
            opt_outs: OptOuts::default(),
            stage: Stage::Route,
            decision: RequestDecision::NotAdmitted,
            trace,
            route: None,
            selected_limits: None,
            consumer: None,
            subject: None,
            key: None,
            invalid_key: None,
            is_previous_secret: None,
            key_end: None,
            upstream: None,
            was_sent: false,
            had_own_deadline: false,
            status: 0,
            grpc_status: 0,
            problem: None,
            reason: None,
            clue: None,
            limited: LimitState::default(),
            reported: None,
            cached: None,
            notes: None,
            has_required_line: false,
            masks: ActiveMasks::default(),
            call: None,
            messages: None,
            bytes_out: 0,
            counted: None,
            finished: false,
            decided: None,
            began_us: current.now_us,
            decided_us: 0,
            answered_us: 0,
            timing: RequestTiming::default(),
        }
    }

    /// Restarts the decision with the current lease and view. Every wait before the decision must end with this: a
    /// revocation that was acknowledged during the wait did not find the request.
    pub(crate) fn renew(&mut self, worker: &Worker) {
        CurrentView { has_lease: self.has_lease, snapshot: self.snapshot, .. } = worker.current_view();
        self.decided_in = Turn::current();
        self.opt_outs = OptOuts::default();
        self.route = None;
        self.stage = Stage::Route;
    }

    /// Records for the log what was known about the request when it was rejected.
    pub(crate) fn denied(&mut self, worker: &Worker, denied: Denied) -> Rejection {
        if denied.token == Some(TokenError::UnknownKey) {
            worker.shared.settings.unknown_key.notify_one();
        }
        self.stage = denied.stage;
        self.route = denied.route;
        self.invalid_key = denied.invalid_key.map(|key| key.id);
        self.is_previous_secret = denied.invalid_key.and_then(|key| key.is_previous).or(self.is_previous_secret);
        if let Some(identity) = &denied.identity {
            self.identified(worker, identity);
        }
        if let Some(statement) = denied.policy.and_then(|policy| policy.failed_forbid) {
            // Cedar's message can quote a claim, so only `explain` shows it.
            let route = self.route().map_or("", |route| route.name.as_str());
            tracing::warn!(statement, route, "a forbid could not be evaluated, so it denies: see `quoratectl explain`");
            let policy = policy::document_of(&statement);
            metrics::counter!(metric_names::FORBID_FAILURES_TOTAL, "policy" => policy.to_owned()).increment(1);
            self.notes.get_or_insert_default().failed_forbid = Name::new(policy).ok();
        }
        denied.rejection
    }

    /// Records the caller's identity. For an exchanged token, it is that of the original credential.
    pub(crate) fn identified(&mut self, worker: &Worker, identity: &Identity) {
        self.consumer = identity.counted_consumer().cloned();
        self.subject = identity.token().and_then(|known| known.counted_subject()).cloned();
        self.key_end = None;
        if let Some((key, shown)) = identity.credential.key() {
            let Worker { shared, key_uses, .. } = worker;
            identity.credential.keys().for_each(|(_, one)| key_uses.note(&shared.key_uses, &one.hash, self.began_us));
            self.key = Some(key.id);
            self.is_previous_secret = access::UsedKey::of(key, Some(&shown.hash)).is_previous;
            self.key_end = shown.not_after.filter(|end| {
                let notice_ms = u64::try_from(shared.settings.key_notice.as_millis()).unwrap_or(u64::MAX);
                key.is_ending(*end, notice_ms, shared.clock.presumed())
            });
        } else {
            self.key = identity.key_id();
        }
    }

    /// Counts a further attempt at the route's upstream.
    pub(crate) fn count_retry(&mut self) {
        self.notes.get_or_insert_default().retries += 1;
    }

    /// The matched route, once there is one.
    pub(crate) fn route(&self) -> Option<&CompiledRoute> {
        self.route.and_then(|route| self.snapshot.plan.compiled.routes.get(route)).map(|route| &**route)
    }

    /// The limits that were selected for the request.
    pub(crate) fn limits(&self) -> Option<&RouteLimits> {
        self.snapshot.plan.selected_limits(self.route, self.selected_limits)
    }

    /// The metering of the call, if its route has metered costs.
    #[inline]
    pub(crate) fn metering(&mut self) -> Option<Metering<'_>> {
        Metering::of(self.call.as_mut()?, self.snapshot.plan.selected_limits(self.route, self.selected_limits)?)
    }

    /// The metering of the call, if a cost depends on the body or the trailers of its response.
    #[inline]
    pub(crate) fn body_metering(&mut self) -> Option<Metering<'_>> {
        let call = self.call.as_mut().filter(|call| call.follows_answer())?;
        Metering::of(call, self.snapshot.plan.selected_limits(self.route, self.selected_limits)?)
    }

    /// Admits the request and records when, by this machine's clock and the cluster's. Both are read here and not
    /// later, because the access log is the evidence of which caller was admitted when.
    pub(crate) fn admit(&mut self, worker: &Worker) {
        self.confirm_admission();
        self.decided_us = match self.limited.admitted_us {
            0 => worker.shared.clock.boot_us(),
            // The limit stage has just read the clock.
            admitted_us => admitted_us,
        };
        self.decided = worker.log.is_kept().then(|| worker.shared.clock.presumed_time());
    }

    /// Enters a stage that inspects the content. A request that ends before [`Self::confirm_admission`] is recorded as
    /// denied, whether it was rejected or its client disconnected.
    pub(crate) fn withhold_admission(&mut self, stage: Stage) {
        self.stage = stage;
        self.decision = RequestDecision::Withheld;
    }

    /// Marks the request as admitted, without changing the time of the decision.
    pub(crate) fn confirm_admission(&mut self) {
        self.stage = Stage::Forward;
        self.decision = RequestDecision::Admitted;
    }

    /// Whether the gateway admitted the request.
    pub(crate) fn is_admitted(&self) -> bool {
        self.decision == RequestDecision::Admitted
    }

    /// Returns the request's tokens to the quotas that list the status of its response in `unbilled_statuses`.
    #[cold]
    pub(crate) fn leave_unbilled(&mut self, worker: &Worker, status: u16) {
        let Some(limits) = self.snapshot.plan.selected_limits(self.route, self.selected_limits) else { return };
        for limit in limits.enforced.iter().chain(&limits.shadow) {
            if limit.node.compiled.unbilled_statuses.iter().any(|listed| listed.covers(status)) {
                let now_us = worker.shared.clock.boot_us();
                self.limited.quotas.leave_unbilled(limit.name(), now_us);
                if let Some(call) = &mut self.call {
                    call.leave_unbilled(limit, worker, now_us);
                }
            }
        }
    }

    /// Makes the charges of quotas final, once the request has a response or the gateway's `rejection`.
    #[inline]
    pub(crate) fn settle_quotas(&mut self, worker: &Worker, rejection: Option<&Rejection>) {
        // A client that leaves during its upload is noticed by the broken body.
        let is_unserved = |it: &Rejection| it.problem.status().is_server_error() || it.reason == Reason::BodyBrokeOff;
        let is_free = rejection.is_some_and(|rejection| !self.was_sent && is_unserved(rejection));
        self.limited.quotas.settle(is_free, worker, self.decided_us);
    }

    /// Releases what the request holds: its count among its client's requests, its places, and its reserved cost.
    #[inline]
    pub(crate) fn settle(&mut self, worker: &Worker, now_us: u64) {
        if let Some(client) = self.counted.take() {
            worker.shared.client_requests.leave(client);
        }
        self.limited.free_places();
        if !self.limited.quotas.is_empty() {
            // The client has left. A request that no upstream has got is no use.
            self.limited.quotas.settle(!self.was_sent, worker, now_us);
        }
        let reached = self.call.is_some() && cost::may_have_reached(self);
        if let Some(mut call) = self.metering() {
            call.settle(worker, reached, now_us);
        }
    }
}
