//! Suspended callers: refused before anything else is looked at; and the refusals for which callers are suspended.
//!
//! A request looks into the map of suspensions, which is mostly empty ([`check_client`], and [`check_caller`] once it is known who
//! calls). A refusal is counted where some rule counts its kind ([`count`]): first by this node alone ([`counts`]), then by the
//! cluster, with the tokens of a limit. The core suspends a caller when its bucket has none left: see
//! [`machine::suspension`].

mod counts;

pub(crate) use counts::RejectionCounts;

use crate::{context::RequestContext, in_flight::CANCELLED, listen::connection::is_trusted, worker::Worker};
use access::{
    Stage,
    problem::{ProblemType, Rejection},
    target::{self, RequestTarget},
};
use allowances::TokenResult;
use counts::RejectedRequest;
use http::{HeaderMap, request::Parts};
use machine::{
    Registry, Wall,
    allowance::BucketId,
    cap::SUBJECT_BYTES_MAX,
    member::NodeId,
    suspension::{Suspended, Suspension},
};
use metrics::{counter, gauge};
use resources::{
    compile::{CompiledSuspension, suspended_address},
    document::{RejectionKind, SuspendedBy},
};
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

/// How long a refusal waits to be counted by the cluster: an election takes less.
const COUNT_WAIT: Duration = Duration::from_secs(2);
/// The most refusals of one worker that wait to be counted. Each takes one of the places to wait for an allowance, which
/// requests under limits need.
const WAITING_MAX: usize = 256;

/// Refuses a request whose address or credential is suspended, before its credential is checked.
///
/// # Errors
/// It is, and the route is not one that the rule leaves out.
pub(crate) fn check_client(
    context: &RequestContext,
    target: &RequestTarget<'_>,
    parts: &Parts,
) -> Result<(), Rejection> {
    let registry = &context.snapshot.view.registry;
    // Without a lease the node does not know whether a suspension still holds.
    if registry.suspensions.is_empty() || !context.has_lease {
        return Ok(());
    }
    let compiled = &context.snapshot.plan.compiled;
    let route = || {
        let index = target::find(compiled, target, &parts.method).ok()?;
        compiled.routes.get(index).map(|route| &route.name)
    };
    if let Some(suspension) = registry.suspension(&suspended_address(context.client))
        && !is_trusted(&context.connection.worker, context.client)
    {
        let networks = rule(context, suspension).map(|rule| rule.document.except.networks.as_slice());
        if !networks.unwrap_or_default().iter().any(|network| network.contains(&context.client.to_canonical())) {
            refuse(context, suspension, route, "suspended-address")?;
        }
    }
    if registry.suspends_credentials()
        && let Some(credential) = compiled.suspensions.credential(&parts.headers)
        && let Some(suspension) = registry.suspension(&Suspended::Credential(credential))
    {
        refuse(context, suspension, route, "suspended-credential")?;
    }
    Ok(())
}

/// Refuses a request whose caller is suspended.
///
/// # Errors
/// It is, and the route is not one that the rule leaves out.
pub(crate) fn check_caller(context: &RequestContext) -> Result<(), Rejection> {
    let registry = &context.snapshot.view.registry;
    if registry.suspensions.is_empty() || !context.has_lease {
        return Ok(());
    }
    let route = || Some(&context.snapshot.plan.compiled.routes.get(context.route?)?.name);
    let key = context.key.map(Suspended::Key);
    let consumer = context.consumer.clone().map(Suspended::Consumer);
    let subject = context.subject.clone().map(Suspended::Subject);
    for (who, reason) in [(key, "suspended-key"), (consumer, "suspended-consumer"), (subject, "suspended-subject")] {
        if let Some(suspension) = who.and_then(|who| registry.suspension(&who)) {
            refuse(context, suspension, route, reason)?;
        }
    }
    Ok(())
}

/// Refuses until the suspension ends, unless the route is left out.
#[cold]
fn refuse<'r>(
    context: &'r RequestContext,
    suspension: &Suspension,
    route: impl Fn() -> Option<&'r machine::Name>,
    reason: &'static str,
) -> Result<(), Rejection> {
    let now = context.connection.worker.shared.clock.time().wall;
    let left_ms = suspension.until.0.saturating_sub(now.0);
    let except = rule(context, suspension).map(|rule| rule.document.except.routes.as_slice()).unwrap_or_default();
    if left_ms == 0 || (!except.is_empty() && route().is_some_and(|route| except.contains(route))) {
        return Ok(());
    }
    Err(Rejection::new(ProblemType::Suspended, reason).retrying_after(left_ms.div_ceil(1_000)))
}

fn rule<'r>(context: &'r RequestContext, suspension: &Suspension) -> Option<&'r Arc<CompiledSuspension>> {
    context.snapshot.plan.compiled.suspensions.rules.iter().find(|rule| rule.name == suspension.rule)
}

/// Counts a request that was refused, by every rule that counts refusals of its kind. Never waits.
pub(crate) fn count_rejection(context: &RequestContext, headers: &HeaderMap, rejection: &Rejection) {
    if context.snapshot.plan.compiled.suspensions.is_empty() {
        return;
    }
    let kind = match rejection.problem {
        // One that was accepted and has ended since was not refused.
        ProblemType::Unauthenticated if rejection.reason != CANCELLED => RejectionKind::Unauthenticated,
        ProblemType::Forbidden if context.stage == Stage::Firewall => RejectionKind::Firewall,
        ProblemType::Forbidden => RejectionKind::Forbidden,
        _ => return,
    };
    count(context, headers, kind, rejection);
}

/// Counts a refusal of a kind. `headers` are those that came from the client.
pub(crate) fn count(context: &RequestContext, headers: &HeaderMap, kind: RejectionKind, rejection: &Rejection) {
    let compiled = &context.snapshot.plan.compiled;
    let route = context.route.and_then(|route| compiled.routes.get(route)).map(|route| &route.name);
    let is_unknown = kind == RejectionKind::Unauthenticated;
    if is_unknown && !rejection.is_of_a_credential() {
        return;
    }
    let credential = compiled.suspensions.credential(headers);
    for rule in &compiled.suspensions.rules {
        let except = &rule.document.except;
        let is_left_out = !rule.document.of.contains(&kind)
            || route.is_some_and(|route| except.routes.contains(route))
            || context.consumer.as_ref().is_some_and(|consumer| except.consumers.contains(consumer));
        if is_left_out {
            continue;
        }
        let who = match rule.document.per {
            SuspendedBy::Ip => {
                let client = context.client.to_canonical();
                let is_left_out = is_trusted(&context.connection.worker, context.client)
                    || except.networks.iter().any(|network| network.contains(&client))
                    || (is_unknown && !rejection.is_a_guess());
                (!is_left_out).then(|| suspended_address(client))
            }
            SuspendedBy::Key => context
                .key
                .map(Suspended::Key)
                .or_else(|| context.subject.clone().map(Suspended::Subject))
                .or_else(|| credential.filter(|_| is_unknown).map(Suspended::Credential)),
            SuspendedBy::Consumer => context
                .consumer
                .clone()
                .map(Suspended::Consumer)
                .or_else(|| context.subject.clone().map(Suspended::Subject)),
        };
        let Some(who) = who else { continue };
        // One bad key that is sent again and again says nothing of those who share its address.
        let once_per = credential.filter(|_| rule.document.per == SuspendedBy::Ip);
        tell(&context.connection.worker, rule, RejectedRequest { who, once_per });
    }
}

/// Counts a refusal on this node, and tells the cluster if there is enough to tell.
fn tell(worker: &Worker, rule: &Arc<CompiledSuspension>, refused: RejectedRequest) {
    let now_us = worker.shared.clock.boot_us();
    let subject = refused.who.bucket_subject();
    let cost = match worker.shared.rejections.lock().count(rule, refused, now_us) {
        Ok(0) => return,
        Ok(cost) if subject.len() <= SUBJECT_BYTES_MAX => cost,
        _ => return uncounted(),
    };
    let id = BucketId { limit: rule.name.clone(), subject };
    let Some(slot) = worker.shared.settings.allowances.slot(&id, rule.document.after.0) else { return uncounted() };
    let parts = [(slot, cost)];
    if !matches!(allowances::admit(&parts, now_us), TokenResult::Dry) {
        return;
    }
    let waiting = Arc::clone(&worker.shadows);
    if waiting.fetch_add(1, Ordering::Relaxed) >= WAITING_MAX {
        waiting.fetch_sub(1, Ordering::Relaxed);
        return uncounted();
    }
    let allowances = Arc::clone(&worker.shared.settings.allowances);
    // It ends with its waiting, or with the worker's runtime.
    tokio::spawn(async move {
        if matches!(allowances.wait(&parts, COUNT_WAIT).await, TokenResult::Dry) {
            uncounted();
        }
        waiting.fetch_sub(1, Ordering::Relaxed);
    });
}

#[cold]
fn uncounted() {
    counter!("quorate_suspension_uncounted_total").increment(1);
}

/// Says who has been suspended since a state. Each suspension is told by the node that saw the last refusal.
pub(crate) fn announce(before: &Registry, after: &Registry, node: NodeId, now: Wall) {
    use imbl::ordmap::DiffItem;
    // What was there when the process began has been told.
    if before.suspensions.ptr_eq(&after.suspensions) || !before.is_initialized() {
        return;
    }
    for item in before.suspensions.diff(&after.suspensions) {
        let (DiffItem::Add(who, new) | DiffItem::Update { new: (who, new), .. }) = item else { continue };
        if new.node == node && new.until > now {
            let seconds = new.until.0.saturating_sub(new.since.0) / 1_000;
            tracing::warn!(id = new.id, kind = who.kind(), caller = %who, rule = %new.rule, seconds, "a caller is suspended");
            counter!("quorate_suspensions_total", "suspension" => new.rule.to_string()).increment(1);
        }
    }
}

/// Shows how many callers are suspended. An idle cluster forgets none that has ended, so they are looked through.
pub(crate) fn show(registry: &Registry, now: Wall) {
    let lasting = registry.suspensions.values().filter(|suspension| suspension.until > now).count();
    gauge!("quorate_suspended_callers").set(u32::try_from(lasting).unwrap_or(u32::MAX));
}
