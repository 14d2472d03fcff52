//! `log: required`: a request is served only once its `admitted` line is on disk.
//!
//! This is the last stage before a route acts, whatever its destination. So the line is written only for a request that
//! has passed every check, and covers all that follows from it: the cache, retries, a mirror's copy and a tunnel.
//!
//! INVARIANT: no route acts before this stage: `no_kind_of_route_discloses_anything_without_a_synced_line`.

use super::forward_auth::end_wait;
use crate::{
    action::routed::RoutedRequest,
    admission::limit::HeldRates,
    client::in_flight::unless_cancelled,
    forward::UploadBody,
    request::{context::RequestContext, log_line},
    state::worker::Worker,
};
use access::{
    Stage,
    problem::{ProblemType, Rejection},
};
use http::{HeaderMap, request::Parts};
use reasons::Reason;
use std::{pin::pin, time::Duration};

/// How long rates stay reserved while a request is inspected. A bucket does not refill reserved tokens, so a client that
/// holds back its body could otherwise starve the others of a shared rate.
const INSPECTION_HOLD_MAX: Duration = Duration::from_millis(100);

/// Rejects a request before the limits, if the log is known to be unusable.
#[inline(never)]
pub(super) fn check(context: &mut RequestContext) -> Result<(), Rejection> {
    let checked = context.connection.worker.log.check_syncable();
    checked.map_err(unavailable).inspect_err(|_| context.record.stage = Stage::Log)
}

/// Writes the line of a request that the gateway answers itself, and waits for the sync.
///
/// # Errors
/// If the line is not synced, or the caller loses its access during the wait.
pub(super) async fn write(
    context: &mut RequestContext,
    worker: &Worker,
    routed: &RoutedRequest<'_>,
    headers: &HeaderMap,
) -> Result<(), Rejection> {
    let rates = context.record.limited.quotas.take_rates(worker);
    write_holding(rates, context, worker, routed, headers).await
}

/// Like [`write()`], for a request to an upstream. It passes the route's filters first.
///
/// # Errors
/// As [`write()`], or if a filter rejects the request.
pub(super) async fn filter_and_write(
    context: &mut RequestContext,
    worker: &Worker,
    routed: &RoutedRequest<'_>,
    parts: &mut Parts,
    body: &mut UploadBody,
) -> Result<(), Rejection> {
    let mut rates = context.record.limited.quotas.take_rates(worker);
    if routed.access.state.filters.inspects() {
        inspect(&mut rates, Box::pin(routed.filter(context, parts, body))).await?;
    }
    write_holding(rates, context, worker, routed, &parts.headers).await
}

async fn write_holding(
    mut rates: HeldRates<'_>,
    context: &mut RequestContext,
    worker: &Worker,
    routed: &RoutedRequest<'_>,
    headers: &HeaderMap,
) -> Result<(), Rejection> {
    context.record.withhold_admission(Stage::Log);
    let synced = match worker.log.require(|lines| log_line::write_admitted(lines, context)) {
        Ok(line) => {
            context.record.has_required_line = true;
            unless_cancelled(routed.access.guard.as_ref(), pin!(line.synced())).await
        }
        Err(reason) => Ok(Err(reason)),
    };
    end_wait(context);
    synced?.map_err(unavailable).inspect_err(|_| rates.give_back())?;
    rates.spend();
    context.confirm(routed.waiting(headers)).await?;
    context.record.confirm_admission();
    Ok(())
}

/// Runs `filtering`, and spends the rates if it takes long.
async fn inspect<T>(rates: &mut HeldRates<'_>, mut filtering: impl Future<Output = T> + Unpin) -> T {
    if let Ok(done) = tokio::time::timeout(INSPECTION_HOLD_MAX, &mut filtering).await {
        return done;
    }
    rates.spend();
    filtering.await
}

fn unavailable(reason: Reason) -> Rejection {
    Rejection::new(ProblemType::LogUnavailable, reason)
}
