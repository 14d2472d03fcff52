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
    client::in_flight::{CREDENTIAL_ENDED, unless_cancelled},
    state::{
        filters::ActiveMasks,
        worker::{CurrentView, Worker},
    },
};
use access::{
    Access, Caller, Identity, KnownToken, Stage,
    problem::{ProblemType, Rejection},
    target,
};
use http::{HeaderMap, HeaderValue};
use machine::Name;
use reasons::Reason;
use resources::compile::CompiledRoute;
use std::{collections::HashSet, pin::pin, sync::Arc, time::Duration};
use tokio::time::Instant;

/// The interval of [`check_running`].
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The request might be permitted, but not in the way that it was prepared. Its client can send it again.
const OUTDATED: Rejection = Rejection::new(ProblemType::RouteUnavailable, Reason::ChangedWhileWaiting);

/// An authorized request that may have to wait before it is forwarded.
#[derive(Clone, Copy)]
pub(crate) struct WaitingRequest<'r> {
    pub(crate) access: &'r AuthorizedRequest<'r>,
    /// The client's `Host` header.
    pub(crate) host: Option<&'r HeaderValue>,
    /// The credential is not read again from these.
    pub(crate) headers: &'r HeaderMap,
    /// Whether `headers` are those for the upstream. No condition can be decided by them.
    pub(crate) are_headers_changed: bool,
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
    worker.in_flight.note_check();
    let is_cut_off = isolation::is_cut_off(shared, shared.clock.boot_us());
    let published = shared.published.load();
    if is_cut_off {
        let served =
            published.compiled.routes.iter().filter(|route| isolation::opt_out(shared, &published.view, route).is_ok());
        let served: HashSet<&Name> = served.map(|route| &route.name).collect();
        worker.in_flight.cut_off(|route| served.contains(route));
    }
    let first_epoch = shared.settings.allowances.place_cover().first_epoch(shared.clock.boot_us());
    if first_epoch > 0 {
        worker.in_flight.end_places(first_epoch);
    }
    worker.in_flight.check_expiry(&published.view, &shared.resolver.known, shared.clock.presumed())
}

impl WaitingRequest<'_> {
    /// Whether everything that the first decision read is certainly still the same. It nearly always is.
    pub(crate) fn is_unchanged(&self, worker: &Worker, record: &AccessRecord) -> bool {
        let CurrentView { has_lease, snapshot, .. } = worker.current_view();
        let holds = |Identity { credential, .. }: &Identity| {
            // An issuer can report other claims for a token without any change of the view.
            !credential.tokens().any(|known| known.is_introspected())
                && !credential.has_ended(&snapshot.view, &worker.shared.resolver.known, worker.shared.clock.presumed())
        };
        has_lease
            && record.has_lease
            && Arc::ptr_eq(&snapshot, &record.snapshot)
            && self.access.identity.as_ref().is_none_or(holds)
    }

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
        // A request stays admitted if an earlier attempt may have reached the upstream.
        if confirmed.is_err() && record.is_admitted() && record.upstream.is_none() {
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
        let Self { worker, facts, request: waiting, .. } = *self;
        if waiting.is_unchanged(worker, record) {
            return Ok(());
        }
        let mut again = AccessRecord::new(worker.current_view(), None);
        let (snapshot, now) = (Arc::clone(&again.snapshot), worker.shared.clock.presumed());
        let (view, compiled, resolved) = (&*snapshot.view, &*snapshot.plan.compiled, &worker.shared.resolver.known);
        let identity = match &waiting.access.identity {
            Some(first) => Some(first.confirmed(view, compiled, resolved, now).ok_or(CREDENTIAL_ENDED)?),
            None => None,
        };
        let target = isolation::target_of(&facts.uri, waiting.host).ok_or(OUTDATED)?;
        if waiting.are_headers_changed && compiled.vary(&target.host, &target.path).is_some() {
            return Err(OUTDATED.into());
        }
        suspension::check_client(worker, facts, &again, &target, waiting.headers)?;
        let request = facts.access_request(&target, waiting.headers).of_caller(identity.as_ref());
        let index = target::find(compiled, &request).and_then(|found| request.serving_route(compiled, found));
        let route = index.ok().and_then(|index| compiled.routes.get(index));
        if route.is_some_and(|route| !can_stand_for(route, waiting.access.route, identity.as_ref())) {
            return Err(OUTDATED.into());
        }
        let Access { route, .. } = authorize::permit(worker, facts, &mut again, &snapshot, request)?;
        let mut masks = ActiveMasks::of(view, route, identity.as_ref(), &request).rules(route);
        let has_new_masks = masks.any(|mask| !record.masks.rules(waiting.access.route).any(|first| first == mask));
        let identities = waiting.access.identity.as_ref().zip(identity.as_ref());
        if has_new_masks || identities.is_some_and(|(first, now)| misstates(first, now, waiting.access.route)) {
            return Err(OUTDATED.into());
        }
        record.opt_outs.include(again.opt_outs);
        // One wait for each token at most: a new result can expire again before the next check.
        let mut tokens =
            identity.iter().flat_map(|identity| identity.credential.tokens()).skip(usize::from(self.checks));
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
}

/// Whether the decision of the route that matches now also holds for the route that the request was prepared for.
fn can_stand_for(current: &CompiledRoute, first: &CompiledRoute, identity: Option<&Identity>) -> bool {
    let is_identified = access::is_caller_of(current, identity);
    let has_same_destination = current.destination() == first.destination();
    let is_equivalent = if current.name == first.name {
        let is_as_strict = current.authenticate.is_open() <= first.authenticate.is_open()
            && current.authenticate.may_lack_caller() <= first.authenticate.may_lack_caller()
            && current.policies.is_some() >= first.policies.is_some();
        // A fixed response is a usual way to block a path.
        let still_forwards = !matches!(current.upstream, Ok(None));
        (has_same_destination || (is_as_strict && still_forwards))
            && current.cuts_on_revoke <= first.cuts_on_revoke
            && current.mcp().is_some() <= first.mcp().is_some()
            && current.forward_auth().is_none_or(|service| first.forward_auth() == Some(service))
    } else {
        has_same_destination && first.has_guards_of(current)
    };
    is_identified && is_equivalent
}

/// Whether an upstream or an authorization service could be told of a role or an attribute that the caller no longer has.
fn misstates(first: &Identity, now: &Identity, route: &CompiledRoute) -> bool {
    let roles = now.roles();
    let has_other_attributes = match (&first.caller, &now.caller) {
        (Caller::Consumer(first), Caller::Consumer(now)) => first.attributes != now.attributes,
        _ => false,
    };
    let has_variables = route.headers().request.has_variables()
        || route.forward_auth().is_some_and(|service| service.headers.has_variables());
    !first.roles().iter().all(|role| roles.contains(role)) || (has_other_attributes && has_variables)
}
