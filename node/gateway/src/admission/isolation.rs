//! Requests on a node without a lease. After a short fault they wait for the next lease. After a long one they are served
//! only where the operator has opted out of a guarantee, and each opt-out is recorded.

use crate::{
    admission::{facts::AdmissionFacts, record::AccessRecord},
    state::worker::{Shared, Worker},
};
use access::{
    AccessRequest,
    problem::{ProblemType, Rejection},
    target::{self, RequestTarget},
};
use allowances::inject_bug;
use http::{HeaderMap, HeaderValue, header::HOST, uri::Authority};
use machine::View;
use reasons::Reason;
use resources::compile::CompiledRoute;
use std::time::Duration;
use strict_http::path;
use tokio::time::Instant;

/// The opt-outs that a request relied on.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct OptOuts {
    when_isolated: bool,
    pub(crate) when_unavailable: bool,
    pub(crate) serve_isolated: bool,
}

impl OptOuts {
    /// Adds the opt-outs that a later check relied on.
    pub(super) fn include(&mut self, other: Self) {
        self.when_isolated |= other.when_isolated;
        self.when_unavailable |= other.when_unavailable;
        self.serve_isolated |= other.serve_isolated;
    }

    /// Their names in the access log and in metrics.
    pub(crate) fn names(self) -> impl Iterator<Item = &'static str> {
        let all = [
            (self.when_isolated, "when_isolated"),
            (self.when_unavailable, "when_unavailable"),
            (self.serve_isolated, "serve_isolated"),
        ];
        all.into_iter().filter_map(|(is_used, name)| is_used.then_some(name))
    }
}

/// The opt-out under which a node without a lease serves `route` now.
///
/// # Errors
/// If there is none.
pub(crate) fn opt_out(shared: &Shared, view: &View, route: &CompiledRoute) -> Result<OptOuts, Rejection> {
    let (outage, lease) = (shared.settings.allowances.outage(), &shared.settings.lease);
    let state_age = || Duration::from_millis(shared.clock.time().wall.0.saturating_sub(view.at.wall.0));
    if outage.is_removed() {
        Err(Rejection::new(ProblemType::Isolated, Reason::Removed))
    } else if route.serves_isolated && route.isolated_max.is_none_or(|max| outage.isolated_for(lease, state_age) < max)
    {
        Ok(OptOuts { when_isolated: true, ..OptOuts::default() })
    } else if outage.serves_all(lease) {
        Ok(OptOuts { serve_isolated: true, ..OptOuts::default() })
    } else {
        Err(Rejection::new(
            ProblemType::Isolated,
            if route.serves_isolated { Reason::IsolatedMax } else { Reason::NoLease },
        ))
    }
}

/// Whether the wait through a short fault has ended without a lease. The end of the lease alone is not enough, because
/// streams must survive an election.
pub(super) fn is_cut_off(shared: &Shared, now_us: u64) -> bool {
    inject_bug!(KeepsStreamsWhenCutOff, return false);
    !shared.holds_lease(now_us) && shared.settings.allowances.outage().patience_left(&shared.settings.lease).is_zero()
}

/// Holds back a request that would be rejected only because the lease has just expired.
pub(crate) async fn wait_for_lease(
    worker: &Worker,
    facts: &AdmissionFacts,
    record: &mut AccessRecord,
    headers: &HeaderMap,
) {
    let (shared, snapshot) = (&worker.shared, &record.snapshot);
    let (outage, lease) = (shared.settings.allowances.outage(), &shared.settings.lease);
    let compiled = &snapshot.plan.compiled;
    if outage.patience_left(lease).is_zero() {
        return;
    }
    let index = target_of(facts, headers.get(HOST))
        .and_then(|target| target::find(compiled, &facts.access_request(&target, headers)).ok());
    let until = match index.and_then(|index| compiled.routes.get(index)) {
        Some(route) if opt_out(shared, &snapshot.view, route).is_err() => lease_deadline(shared, route),
        // The caller may still select a route.
        None if compiled.table.reads_callers() => Instant::now() + outage.patience_left(lease),
        _ => return,
    };
    outage.wait_for_lease(lease, until).await;
    record.limited.waited_us = shared.clock.boot_us().saturating_sub(record.began_us);
    record.renew(worker);
}

/// When a wait for a lease that begins now ends.
pub(super) fn lease_deadline(shared: &Shared, route: &CompiledRoute) -> Instant {
    let left = shared.settings.allowances.outage().patience_left(&shared.settings.lease);
    Instant::now() + route.allowance_wait.map_or(left, |wait| wait.min(left))
}

/// Whether a request that began without a lease is decided as if there were one. If no route matches, the defaults
/// decide otherwise.
///
/// # Errors
/// If its route is not served without a lease.
#[cold]
pub(crate) fn waives_lease(
    worker: &Worker,
    record: &mut AccessRecord,
    request: &AccessRequest<'_>,
) -> Result<bool, Rejection> {
    let shared = &worker.shared;
    record.route = target::find(&record.snapshot.plan.compiled, request).ok();
    let Some(route) = record.route() else {
        return Ok(shared.settings.allowances.outage().serves_all(&shared.settings.lease));
    };
    record.opt_outs = opt_out(shared, &record.snapshot.view, route)?;
    Ok(true)
}

/// The host and path that select the route, from the URI and the `Host` header. [`crate::pipeline::screen`] validates them.
pub(crate) fn target_of<'r>(facts: &'r AdmissionFacts, field: Option<&'r HeaderValue>) -> Option<RequestTarget<'r>> {
    let uri = &facts.uri;
    // HTTP/1.0 may omit the host.
    let text = uri.authority().map(Authority::as_str).or_else(|| field?.to_str().ok()).unwrap_or_default();
    let authority = field.cloned().or_else(|| HeaderValue::from_str(text).ok())?;
    Some(RequestTarget::new(
        &facts.listener,
        authority,
        target::host_of(text).unwrap_or_default(),
        uri,
        path::canonical(uri.path()).ok()?,
    ))
}
