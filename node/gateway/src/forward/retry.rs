//! The retry policy: whether a request is sent again, and the budget for that. Choosing a target, recording its health
//! and sending are not done here.
//!
//! A request is resent if none of it was sent, if an HTTP/2 upstream refused it unprocessed, or if it is idempotent, has
//! no body and got no response or a status in `retry_on`. It is charged to its limits once, however often it is sent. A
//! missing response on an idle connection that the upstream has just closed is not a failure. Any other resend of a request
//! that may have arrived counts against the [`RetryBudget`]. After a timeout, the request goes to the same target only if
//! its connection was at fault.

use super::{
    NO_ANSWER_IN_TIME,
    connect::ConnectError,
    pool::{TargetSet, UpstreamPool},
};
use access::problem::{ProblemType, Rejection};
use http::Method;
use reasons::Reason;

/// Maximum attempts per request, counting both targets tried and idle connections found dead.
const ATTEMPTS_MAX: u8 = 6;
/// Idle connections that one request tries before it opens a new one.
const IDLE_ATTEMPTS_MAX: u8 = 2;
/// Refusals of one request that count as a failure. A healthy upstream refuses a request once or twice, when it ends a
/// connection or before its stream limit is known.
const REFUSALS_MAX: u8 = 3;
/// Requests that earn one retry, so that retries add at most a fifth to the load of a failing upstream.
const REQUESTS_PER_RETRY: u32 = 5;
/// Maximum retries that can be saved up, for when a target dies with requests in flight.
const RETRIES_SAVED_MAX: u32 = 100;
/// The reason for a request whose connection closed before a response began.
pub(crate) const CLOSED_WITHOUT_ANSWER: Reason = Reason::ClosedWithoutAnswer;

/// The attempts that one request has made.
pub(crate) struct RetryState {
    /// Whether the request may be resent after the upstream may have received it.
    may_repeat: bool,
    /// Attempts begun, including the current one.
    attempts: u8,
    /// Attempts that a target accepted, and that got no response or a status in `retry_on`.
    failures: u8,
    /// Attempts that an HTTP/2 upstream did not process.
    refusals: u8,
    /// The targets that failed. Nearly always `None`.
    tried: Option<Box<TargetSet>>,
    /// The last failure. Smaller than a whole `Rejection`, which matters because it lives as long as the request waits.
    problem: ProblemType,
    reason: Reason,
}

impl RetryState {
    pub(crate) fn new(method: &Method, has_body: bool) -> Self {
        Self {
            may_repeat: method.is_idempotent() && !has_body,
            attempts: 0,
            failures: 0,
            refusals: 0,
            tried: None,
            problem: ProblemType::UpstreamUnavailable { sent: false },
            reason: Reason::NoTarget,
        }
    }

    /// Counts the next attempt. Returns `false` if the request has none left.
    pub(crate) fn begin_attempt(&mut self, pool: &UpstreamPool) -> bool {
        if self.attempts >= ATTEMPTS_MAX {
            return false;
        }
        if self.attempts > 0 {
            pool.repeated.increment(1);
        }
        self.attempts += 1;
        true
    }

    /// Whether the request may be resent after the upstream may have received it.
    pub(crate) const fn may_repeat(&self) -> bool {
        self.may_repeat
    }

    pub(crate) const fn is_first_attempt(&self) -> bool {
        self.attempts == 1
    }

    /// Whether the current attempt should prefer a new connection to an idle one.
    pub(crate) const fn wants_new_connection(&self) -> bool {
        self.attempts > IDLE_ATTEMPTS_MAX
    }

    /// The targets that the current attempt must skip.
    pub(crate) fn tried(&self) -> TargetSet {
        self.tried.as_deref().copied().unwrap_or_default()
    }

    /// Notes that a target was unreachable. Nothing was sent, so any request may try another target.
    #[cold]
    pub(crate) fn not_connected(&mut self, error: &ConnectError) {
        self.tried.get_or_insert_default().insert(error.target);
        self.problem = if error.timed_out {
            ProblemType::UpstreamTimeout
        } else {
            ProblemType::UpstreamUnavailable { sent: false }
        };
        self.reason = error.reason;
    }

    /// Notes that an HTTP/2 target did not process the request. Returns `true` if that counts as a failure of the
    /// target, which the request then avoids.
    #[cold]
    pub(crate) fn refused(&mut self, pool: &UpstreamPool, target: usize) -> bool {
        self.reason = CLOSED_WITHOUT_ANSWER;
        self.refusals += 1;
        let has_failed = self.refusals == REFUSALS_MAX;
        if has_failed && pool.upstream().targets.len() > 1 {
            self.tried.get_or_insert_default().insert(target);
        }
        has_failed
    }

    /// Decides whether to resend a request whose connection closed without a response. `was_stale` says whether the
    /// upstream may have closed the connection while it was idle.
    ///
    /// # Errors
    /// If the request must not be resent.
    #[cold]
    pub(crate) fn closed(&mut self, pool: &UpstreamPool, target: usize, was_stale: bool) -> Result<(), Rejection> {
        let problem = ProblemType::UpstreamUnavailable { sent: true };
        if !self.may_repeat {
            return Err(Rejection::new(problem, CLOSED_WITHOUT_ANSWER));
        }
        let may_go_on = was_stale || {
            let upstream = pool.upstream();
            self.problem = problem;
            self.reason = CLOSED_WITHOUT_ANSWER;
            if upstream.targets.len() > 1 {
                self.tried.get_or_insert_default().insert(target);
            }
            self.failures += 1;
            u32::from(self.failures) <= upstream.retries && pool.spend_retry()
        };
        if may_go_on { Ok(()) } else { Err(Rejection::new(problem, CLOSED_WITHOUT_ANSWER)) }
    }

    /// Decides whether to resend a request that got no response in time. `may_move` says whether another target can serve
    /// it, and `was_forgotten` whether its connection had worked before and has gone silent.
    #[cold]
    pub(crate) fn timed_out(
        &mut self,
        pool: &UpstreamPool,
        target: usize,
        may_move: bool,
        was_forgotten: bool,
    ) -> bool {
        (self.problem, self.reason) = (ProblemType::UpstreamTimeout, NO_ANSWER_IN_TIME);
        self.failures += 1;
        let mut tried = self.tried();
        tried.insert(target);
        let moves = may_move && pool.has_healthy_besides(tried);
        if moves {
            self.tried = Some(Box::new(tried));
        }
        self.may_repeat
            && (moves || was_forgotten)
            && u32::from(self.failures) <= pool.upstream().retries
            && pool.spend_retry()
    }

    /// Decides whether to try another target after this one responded with a status in `retry_on`.
    #[cold]
    pub(crate) fn declined(&mut self, pool: &UpstreamPool, target: usize) -> bool {
        self.tried.get_or_insert_default().insert(target);
        self.failures += 1;
        self.may_repeat
            && u32::from(self.failures) <= pool.upstream().retries
            && pool.has_healthy_besides(self.tried())
            && pool.spend_retry()
    }

    /// The rejection for a request that has no attempt or no target left.
    pub(crate) fn rejection(&self) -> Rejection {
        Rejection::new(self.problem, self.reason)
    }
}

/// One worker's budget for resending requests that an upstream may already have received. It keeps retries from
/// worsening an outage. The pool stores it, under the lock that every attempt takes anyway.
pub(super) struct RetryBudget {
    /// Requests not yet spent on retries.
    earned: u32,
}

impl RetryBudget {
    pub(super) const FULL: Self = Self { earned: RETRIES_SAVED_MAX * REQUESTS_PER_RETRY };

    /// Credits one request.
    pub(super) fn earn(&mut self) {
        self.earned = (self.earned + 1).min(Self::FULL.earned);
    }

    /// Takes one retry. Returns `false` if the budget has none.
    pub(super) fn spend(&mut self) -> bool {
        // Plus one, because the retry itself earns one back.
        let left = self.earned.checked_sub(REQUESTS_PER_RETRY + 1);
        self.earned = left.unwrap_or(self.earned);
        left.is_some()
    }
}
