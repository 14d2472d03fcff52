//! Whether a request that was authorized earlier may go on.
//!
//! After a wait, a request is decided again by [`authorize::permit`], which also decided it on arrival. A check that
//! cannot be completed at once is waited for, and never counts as passed. A forwarded request runs while its
//! credential is valid and its node could learn of a revocation: see [`check_running`].

use super::{
    authorize::{self, AuthorizedRequest, Unauthorized},
    credential,
    facts::AdmissionFacts,
    isolation,
    record::AccessRecord,
    suspension,
};
use crate::{
    client::in_flight::{Cancellation, unless_cancelled},
    state::worker::{CurrentView, Worker},
};
use access::{
    KnownToken, Stage,
    problem::{ProblemType, Rejection},
};
use http::HeaderMap;
use machine::{Name, Wall};
use parking_lot::Mutex;
use std::{
    collections::HashSet,
    pin::pin,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::time::Instant;

/// The interval of [`check_running`].
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const CREDENTIAL_ENDED: Rejection = Cancellation::CredentialEnded.rejection();

/// An authorized request that may have to wait before it is forwarded.
#[derive(Clone, Copy)]
pub(crate) struct WaitingRequest<'r> {
    pub(crate) access: &'r AuthorizedRequest<'r>,
    /// The headers as the client sent them.
    pub(crate) headers: &'r HeaderMap,
}

/// The checks of one request after one wait.
pub(crate) struct Recheck<'r> {
    worker: &'r Worker,
    facts: &'r AdmissionFacts,
    request: WaitingRequest<'r>,
    /// The slow credential checks that were waited for.
    checks: u8,
}

/// Cancels the requests in flight whose credentials have expired or were withdrawn, and those that the node must not
/// serve while it is cut off. Returns the introspected tokens of the others. A revocation is checked for when its view
/// is published.
pub(crate) fn check_running(worker: &Worker) -> Vec<Arc<KnownToken>> {
    let shared = &worker.shared;
    let now_us = shared.clock.boot_us();
    worker.in_flight.checked_us.store(now_us, Ordering::Relaxed);
    let is_cut_off = isolation::is_cut_off(shared, now_us);
    let published = shared.published.load();
    if is_cut_off {
        let served =
            published.compiled.routes.iter().filter(|route| isolation::opt_out(shared, &published.view, route).is_ok());
        let served: HashSet<&Name> = served.map(|route| &route.name).collect();
        worker.in_flight.cut_off(|route| served.contains(route));
    }
    worker.in_flight.check_expiry(&published.view, &shared.resolver.known, shared.clock.time().wall)
}

/// Runs [`check_running`] if it is overdue. When a paused process resumes, its sockets are served before its timers, and
/// a WebSocket would relay the messages that were sent during the pause.
pub(crate) fn check_after_pause(worker: &Worker) {
    let since_us = worker.shared.clock.boot_us().saturating_sub(worker.in_flight.checked_us.load(Ordering::Relaxed));
    if Duration::from_micros(since_us) > CHECK_INTERVAL * 2 {
        check_running(worker);
    }
}

impl WaitingRequest<'_> {
    /// Decides the request again. Every wait between its authorization and its forwarding must end with this, or with
    /// a [`Recheck`] of its own.
    ///
    /// # Errors
    /// If the request would be rejected were it to arrive now.
    pub(crate) async fn confirm(
        self,
        worker: &Worker,
        facts: &AdmissionFacts,
        record: &mut AccessRecord,
    ) -> Result<(), Rejection> {
        let mut recheck = Recheck::new(worker, facts, self);
        let confirming = async {
            while let Err(obstacle) = recheck.check(record) {
                let until = isolation::lease_deadline(&worker.shared, self.access.route);
                recheck.wait_out(record, obstacle, until).await?;
            }
            Ok(())
        };
        let confirmed = unless_cancelled(self.access.guard.as_ref(), pin!(confirming)).await.and_then(|result| result);
        if confirmed.is_err() && record.is_admitted() {
            record.withhold_admission(Stage::Authorize);
        }
        confirmed
    }
}

impl<'r> Recheck<'r> {
    pub(crate) const fn new(worker: &'r Worker, facts: &'r AdmissionFacts, request: WaitingRequest<'r>) -> Self {
        Self { worker, facts, request, checks: 0 }
    }

    /// Reads the clock, the lease and the view, and decides the request by them.
    ///
    /// # Errors
    /// If it may not go on, or not yet: pass the error to [`Self::wait_out`].
    pub(crate) fn check(&self, record: &mut AccessRecord) -> Result<(), Unauthorized> {
        let shared = &self.worker.shared;
        let (current, now) = (self.worker.current_view(), shared.clock.time().wall);
        let snapshot = Arc::clone(&current.snapshot);
        let is_same_view = Arc::ptr_eq(&snapshot, &record.snapshot);
        let credential = self.request.access.identity.as_ref().map(|identity| &identity.credential);
        // An issuer can report other claims for a token without any change of the view.
        let is_introspected = credential.is_some_and(|one| one.tokens().any(|known| known.is_introspected()));
        if !(current.has_lease && record.has_lease && is_same_view) || is_introspected {
            self.decide(record, current, now)?;
        }
        // The upstream is told of this credential, so another valid one in the request does not replace it.
        let Some(credential) = credential else { return Ok(()) };
        let (compiled, resolved) = (&*snapshot.plan.compiled, &shared.resolver.known);
        credential
            .confirmed(&snapshot.view, (!is_same_view).then_some(compiled), resolved, now)
            .ok_or(CREDENTIAL_ENDED)?;
        // One wait for each token at most: a new result can expire again before the next check.
        let mut tokens = credential.tokens().skip(usize::from(self.checks));
        match tokens.find_map(|known| resolved.due(known, compiled, now)) {
            Some(pending) => Err(Unauthorized::Unresolved(Box::new(pending))),
            None => Ok(()),
        }
    }

    /// Waits for the credential check that `obstacle` asks for, or until `until` for a lease. [`Self::check`] must follow.
    ///
    /// # Errors
    /// If the obstacle is final.
    pub(crate) async fn wait_out(
        &mut self,
        record: &mut AccessRecord,
        obstacle: Unauthorized,
        until: Instant,
    ) -> Result<(), Rejection> {
        let settings = &self.worker.shared.settings;
        match obstacle {
            Unauthorized::Unresolved(pending) => {
                credential::resolve(self.worker, self.facts, record, *pending, &mut self.checks).await
            }
            Unauthorized::Rejected(rejection) if rejection.problem == ProblemType::Isolated => {
                let has_lease = settings.allowances.outage().wait_for_lease(&settings.lease, until).await;
                if has_lease { Ok(()) } else { Err(rejection) }
            }
            Unauthorized::Rejected(rejection) => Err(rejection),
            Unauthorized::Unread => Err(CREDENTIAL_ENDED),
        }
    }

    /// Repeats the first decision with the current view. The request keeps its route, limits and record.
    fn decide(&self, record: &mut AccessRecord, current: CurrentView, now: Wall) -> Result<(), Unauthorized> {
        let Self { worker, facts, request: WaitingRequest { headers, .. }, .. } = *self;
        let snapshot = Arc::clone(&current.snapshot);
        // A proof of possession must be recent when it arrives, not when a long upload ends, and is not a replay of
        // itself. The caller checks the credential's expiry by the real time.
        let arrived = Wall(now.0.saturating_sub(current.now_us.saturating_sub(record.began_us) / 1_000));
        let proofs = Mutex::default();
        let mut again = AccessRecord::new(current, None);
        let target =
            isolation::target_of(&facts.uri, headers).ok_or(Rejection::new(ProblemType::BadRequest, "host"))?;
        suspension::check_client(worker, facts, &again, &target, headers)?;
        let request = facts.access_request(&target, headers);
        authorize::permit(worker, facts, &mut again, &snapshot, request, &proofs, || arrived)?;
        record.opt_outs.include(again.opt_outs);
        Ok(())
    }
}
