//! Limits for metered calls. A call reserves its maximum cost against all limits or none, and settles when it ends
//! ([`crate::admission::cost`]). Limits for which the call has a fixed cost are charged as for any request.

use super::{
    Attempt, CallerAmounts, ChargeResult, LimitState, SlotCharges, refuse,
    shadow::{UncoveredCost, ask_in_background},
    waiting::{self, NoTokens, ObtainedTokens},
};
use crate::{
    admission::{authorize::AuthorizedRequest, cost::MeteredCall, facts::AdmissionFacts, record::AccessRecord},
    state::{
        limit::{
            fields::{self, RateLimitStatus},
            kept::{self, RouteLimits, WorkerLimit},
            slots::SlotCharge,
        },
        worker::Worker,
    },
};
use access::problem::{ProblemType, Rejection};
use allowances::{Reservation, Reservations, TokenResult, outage::LocalReservation};
use machine::{Name, limit::Rule};
use reasons::Reason;
use resources::subject::{self, SubjectInputs};
use smallvec::SmallVec;
use std::sync::Arc;

/// A call's reservation against one limit.
pub(crate) enum HeldCost {
    Cluster(Reservation),
    /// Tokens from the node's part of a cluster limit, while the cluster is out of reach.
    Local(Box<LocalReservation>),
    /// Tokens from a bucket of a limit with `scope: node`.
    Node(Box<NodeReservation>),
    /// No tokens, under a shadow limit.
    Uncovered(Box<UncoveredCost>),
}

pub(crate) struct NodeReservation {
    limit: Arc<WorkerLimit>,
    subject: SmallVec<u8, 32>,
    is_overflow: bool,
    tokens: u64,
}

impl HeldCost {
    /// Whether this is a reservation against that limit.
    pub(crate) fn is_of(&self, limit: &Name) -> bool {
        match self {
            Self::Cluster(reservation) => reservation.is_of(limit),
            Self::Local(reservation) => reservation.is_of(limit),
            Self::Uncovered(uncovered) => uncovered.limit.name() == limit,
            Self::Node(reservation) => reservation.limit.name() == limit,
        }
    }

    /// Settles the reservation with the actual `cost` of a call that ended before `now_us`.
    #[inline]
    pub(crate) fn settle(self, cost: u64, worker: &Worker, now_us: u64) {
        match self {
            Self::Cluster(reservation) => {
                reservation.settle(cost, now_us);
            }
            Self::Local(reservation) => reservation.settle(cost),
            Self::Uncovered(uncovered) => uncovered.settle(cost, false, worker),
            Self::Node(reservation) => reservation.settle(cost, worker),
        }
    }

    /// Like [`HeldCost::settle`], for a call that reported no cost.
    #[cold]
    pub(crate) fn settle_estimate(self, cost: u64, worker: &Worker, now_us: u64) {
        match self {
            Self::Cluster(reservation) => {
                reservation.settle_as(cost, true, now_us);
            }
            Self::Local(reservation) => reservation.settle_estimate(cost),
            Self::Uncovered(uncovered) => uncovered.settle(cost, true, worker),
            Self::Node(reservation) => reservation.settle(cost, worker),
        }
    }
}

impl NodeReservation {
    pub(super) fn held(limit: &Arc<WorkerLimit>, subject: &[u8], is_overflow: bool, tokens: u64) -> HeldCost {
        HeldCost::Node(Box::new(Self { limit: Arc::clone(limit), subject: subject.into(), is_overflow, tokens }))
    }

    #[inline(never)]
    #[expect(clippy::boxed_local, reason = "the box is freed here, not in the code that every call runs")]
    fn settle(self: Box<Self>, cost: u64, worker: &Worker) {
        if let Some(locals) = &self.limit.node.locals {
            let now = kept::now(worker, Some(self.limit.node.compiled.rule));
            locals.settle(&self.subject, self.is_overflow, self.tokens, cost, now);
        }
    }
}

/// The result of an attempt to reserve.
pub(crate) enum ReserveAttempt {
    Decided(Result<(), Rejection>),
    /// The node holds no allowance for at least one of these cluster limits, or no idle place.
    Waits(SlotCharges),
}

/// Reserves the maximum cost of the call in `context`, rejects the call, or returns what it must wait for.
pub(crate) fn reserve(
    record: &mut AccessRecord,
    worker: &Worker,
    limits: &RouteLimits,
    traits: &SubjectInputs<'_>,
    must_wait: bool,
) -> ReserveAttempt {
    if reserve_single(record, worker, limits, traits).is_some() {
        return ReserveAttempt::Decided(Ok(()));
    }
    reserve_each(record, worker, limits, traits, must_wait)
}

/// The fast path for nearly all calls: the route has a single cluster limit, whose slot is cached and has enough
/// tokens. Returns `None`, with nothing reserved, if the general path is needed.
fn reserve_single(
    record: &mut AccessRecord,
    worker: &Worker,
    limits: &RouteLimits,
    traits: &SubjectInputs<'_>,
) -> Option<()> {
    let ([limit], [_], []) = (limits.enforced.as_slice(), limits.shared.as_slice(), limits.shadow.as_slice()) else {
        return None;
    };
    let (cost, limited) = (record.call.as_mut()?.first()?, &mut record.limited);
    let tokens = Some(cost.tokens.max(1))
        .filter(|tokens| *tokens <= limited.amounts.at(0, &limit.node.compiled).rule.burst())?;
    let mut subject = worker.scratch.lock();
    subject::encode(&limit.node.compiled.per, traits, &mut subject);
    let (reservation, left, now_us) = limit.slots.with(&subject, |(slot, _)| {
        // Read the clock only now: an older reading could let an expired allowance be spent.
        let now_us = worker.shared.clock.boot_us();
        let reservation = Reservation::of(slot, tokens, now_us)?;
        Some((reservation, slot.outlook(now_us), now_us))
    })??;
    cost.held = Some(HeldCost::Cluster(reservation));
    limited.statuses.clear();
    limited.statuses.push(RateLimitStatus::of_cluster(left));
    limited.admitted_us = now_us;
    Some(())
}

/// The general path, for any set of limits.
#[inline(never)]
fn reserve_each(
    record: &mut AccessRecord,
    worker: &Worker,
    limits: &RouteLimits,
    traits: &SubjectInputs<'_>,
    must_wait: bool,
) -> ReserveAttempt {
    let Some(call) = record.call.as_mut() else { return ReserveAttempt::Decided(Ok(())) };
    let limited = &mut record.limited;
    let mut attempt = Attempt::new(worker, limits, traits, limited);
    let has_tokens = |place: &usize| limits.shared.contains(place) || limits.locals.contains(place);
    let with_tokens = || limits.enforced.iter().enumerate().filter(|(place, _)| has_tokens(place));
    let cost_at = |call: &MeteredCall, place: usize| call.reserved(place).unwrap_or(limits.cost);
    limited.statuses.resize(limits.enforced.len(), RateLimitStatus::default());
    let mut refused =
        |spent, limited: &mut LimitState| ReserveAttempt::Decided(Err(refuse(&mut attempt, spent, limited)));

    for (place, limit) in with_tokens() {
        let cost = cost_at(call, place);
        if cost > limited.amounts.at(place, &limit.node.compiled).rule.burst() {
            announce_unfit(worker, limit, traits, cost);
            return refused(ChargeResult::Unfit { place, cost }, limited);
        }
    }
    let mut parts = SlotCharges::new();
    let mut subject = worker.scratch.lock();
    for (place, limit) in with_tokens() {
        subject::encode(&limit.node.compiled.per, traits, &mut subject);
        let tokens = cost_at(call, place);
        let Some(locals) = &limit.node.locals else {
            match limit.slots.find(&subject).or_else(|| limit.fetch(worker, &subject)) {
                // A free call asks for a token too, from which the node learns what is left.
                Some(slot) => parts.push((slot, tokens.max(1))),
                None => {
                    drop(subject);
                    call.give_back(worker);
                    return refused(ChargeResult::Crowded { place }, limited);
                }
            }
            continue;
        };
        let amount = limited.amounts.at(place, &limit.node.compiled);
        let now = kept::now(worker, Some(amount.rule));
        let (left, seconds, taken) = match locals.reserve(amount.rule, &subject, tokens, now, false) {
            Ok(taken) => (taken.left.tokens, taken.left.more_us, Some(taken.is_overflow)),
            Err(used_up) => (used_up.left.tokens, used_up.retry_us, None),
        };
        if let Some(status) = limited.statuses.get_mut(place) {
            *status = RateLimitStatus { left, seconds: fields::seconds(seconds).max(1) };
        }
        let Some(is_overflow) = taken else {
            drop(subject);
            call.give_back(worker);
            return refused(ChargeResult::UsedUp { place, retry_us: seconds }, limited);
        };
        // The call now owns the reservation, and returns it if the client disconnects during the wait.
        call.hold(place, tokens, NodeReservation::held(limit, &subject, is_overflow, tokens));
    }
    drop(subject);
    if must_wait {
        return ReserveAttempt::Waits(parts);
    }
    // Read the clock only now: an older reading could let an expired allowance be spent.
    let now_us = worker.shared.clock.boot_us();
    let reserved = if parts.is_empty() { Ok(Reservations::new()) } else { allowances::reserve(&parts, now_us) };
    if matches!(reserved, Err(TokenResult::Dry)) || (reserved.is_err() && waive_free_parts(call, limits, &mut parts)) {
        return ReserveAttempt::Waits(parts);
    }
    record.limited.admitted_us = if parts.is_empty() || reserved.is_err() { 0 } else { now_us };
    let reserved = reserved.map(|all| all.into_iter().map(HeldCost::Cluster).collect()).map_err(NoTokens::Cluster);
    ReserveAttempt::Decided(decide(record, worker, limits, traits, &parts, (reserved, now_us)))
}

/// Shows the cluster a cost that the node has rejected by itself, if that can be worth a notice: a caller's last credit
/// may be less than one call reserves.
#[cold]
fn announce_unfit(worker: &Worker, limit: &WorkerLimit, traits: &SubjectInputs<'_>, cost: u64) {
    let published = worker.shared.published.load();
    let has_notices = published.view.registry.limit_plans.get(limit.name()).is_some_and(|plans| plans.thresholds != 0);
    if !has_notices || !limit.is_cluster_quota() {
        return;
    }
    let mut subject = worker.scratch.lock();
    subject::encode(&limit.node.compiled.per, traits, &mut subject);
    let Some(slot) = limit.slots.find(&subject).or_else(|| limit.fetch(worker, &subject)) else { return };
    let wait = worker.shared.settings.allowances.outage().patience();
    ask_in_background(worker, (slot, cost), wait, |obtained, now_us| {
        if let Ok(reservation) = obtained {
            reservation.settle(0, now_us);
        }
    });
}

/// Lets a call do without the limits for which it is free. Returns whether that has changed any part.
#[cold]
fn waive_free_parts(call: &MeteredCall, limits: &RouteLimits, parts: &mut [SlotCharge]) -> bool {
    let free = limits.shared.iter().zip(parts).filter(|(place, _)| call.reserved(**place) == Some(0));
    free.map(|(_, (_, tokens))| std::mem::take(tokens)).sum::<u64>() > 0
}

/// Waits for the tokens of a call.
pub(crate) async fn wait(
    worker: &Worker,
    facts: &AdmissionFacts,
    record: &mut AccessRecord,
    access: &AuthorizedRequest<'_>,
    limits: &RouteLimits,
    traits: &SubjectInputs<'_>,
    mut parts: SlotCharges,
) -> Result<(), Rejection> {
    let reserved = loop {
        let reserved = waiting::wait(worker, facts, record, access, limits, traits, &parts).await;
        let is_denied =
            matches!(reserved, Ok(Err(NoTokens::Cluster(TokenResult::Refused { .. }) | NoTokens::Local(_))));
        if !(is_denied && record.call.as_ref().is_some_and(|call| waive_free_parts(call, limits, &mut parts))) {
            break reserved;
        }
    };
    let reserved = reserved.inspect_err(|_| {
        record.limited.statuses.clear();
        record.call.iter_mut().for_each(|call| call.give_back(worker));
    })?;
    decide(record, worker, limits, traits, &parts, (reserved, worker.shared.clock.boot_us()))
}

/// Admits or rejects the call by the result that the cluster limits gave at `now_us`.
fn decide(
    record: &mut AccessRecord,
    worker: &Worker,
    limits: &RouteLimits,
    traits: &SubjectInputs<'_>,
    parts: &[SlotCharge],
    (reserved, now_us): (ObtainedTokens, u64),
) -> Result<(), Rejection> {
    let Some(call) = record.call.as_mut() else { return Ok(()) };
    let limited = &mut record.limited;
    let mut attempt = Attempt::new(worker, limits, traits, limited);
    let spent = attempt.judge_obtained(&reserved, parts, now_us, &mut limited.statuses);
    let reservations = match reserved {
        Ok(reservations) => reservations,
        Err(_) => {
            call.give_back(worker);
            return Err(refuse(&mut attempt, spent, limited));
        }
    };
    for ((place, (_, tokens)), held) in limits.shared.iter().zip(parts).zip(reservations) {
        if call.reserved(*place).is_none() && limits.is_cluster_quota(*place) {
            limited.quotas.keep(held, *tokens);
        } else {
            call.hold(*place, *tokens, held);
        }
    }
    if !limits.shadow.is_empty() {
        attempt.count_shadows(limited, Some(&mut *call));
    }
    for (held, tokens) in call.take_fixed() {
        match limits.holds_rates {
            true => limited.quotas.keep_rate(held, tokens),
            false => held.settle(tokens, worker, worker.shared.clock.boot_us()),
        }
    }
    Ok(())
}

/// The rejection of a call that reserves more than a limit's full capacity.
pub(super) fn unfit(limits: &RouteLimits, amounts: &CallerAmounts, place: usize, cost: u64) -> Rejection {
    let rejection = Rejection::new(ProblemType::RateLimited, Reason::OverTheLimit).without_retry();
    let Some(limit) = limits.enforced.get(place).map(|limit| &limit.node.compiled) else { return rejection };
    let (name, most) = (&limit.name, amounts.at(place, limit).rule.burst());
    let what = if matches!(limit.rule, Rule::Rate(_)) { "at once" } else { "in a window" };
    rejection.telling(format!("the request may cost {cost}, but the limit {name} allows at most {most} {what}"))
}
