//! Describes the limit that rejected a request, while the request's headers and token are still at hand.

use super::Attempt;
use crate::state::{failures::LimitRejection, limit::fields};
use access::problem::{ProblemType, Rejection, RetryHint};
use allowances::NO_RETRY_US;
use costs::Preset;
use jiff::Timestamp;
use machine::{bucket::ASK_LATE_US, limit::Rule};
use reasons::Reason;
use resources::{document::Per, subject};
use std::slice;
use units::subject::WrittenSubject;

/// How long a step of the date is usually pending.
const STEP_RETRY_US: u64 = 15 * 60 * 1_000_000;

/// The wait to name for the enforced limit at `place`; `None` if waiting brings nothing back.
pub(super) fn useful_wait_us(attempt: &Attempt<'_>, place: usize, retry_us: u64) -> Option<u64> {
    let limit = attempt.limits.enforced.get(place)?;
    let amount = attempt.amounts.at(place, &limit.node.compiled);
    // Only a denial that the leader has reviewed says so itself.
    let is_futile = amount.is_prepaid
        && matches!(amount.rule, Rule::Quota(_))
        && (amount.rule.burst() == 0 || (retry_us > ASK_LATE_US && !limit.is_cluster_quota()));
    (!is_futile && retry_us != NO_RETRY_US).then(|| before_step_us(attempt, retry_us))
}

/// Shortens a wait that a pending step of the date would end sooner.
fn before_step_us(attempt: &Attempt<'_>, retry_us: u64) -> u64 {
    if retry_us <= STEP_RETRY_US {
        return retry_us;
    }
    let clock = &attempt.worker.shared.clock;
    let step_ms = clock.presumed().0.saturating_sub(clock.time().wall.0);
    retry_us.saturating_sub(step_ms.saturating_mul(1000)).max(STEP_RETRY_US)
}

/// The rejection by the enforced limit at `place`, which admits the request in `retry_us`. A quota says when that is.
pub(super) fn used_up(attempt: &Attempt<'_>, place: usize, retry_us: Option<u64>) -> Rejection {
    let limits = attempt.limits;
    let rejection =
        Rejection::new(ProblemType::RateLimited, Reason::UsedUp).retrying_after(retry_us.map_or(0, fields::seconds));
    let amount = limits.enforced.get(place).map(|limit| attempt.amounts.at(place, &limit.node.compiled));
    let Some(amount) = amount.filter(|amount| matches!(amount.rule, Rule::Quota(_))) else { return rejection };
    // A cheaper request may still be admitted.
    let has_costs = limits.cost > 1 || limits.told.is_some();
    let state = if has_costs { "has too little left for this request" } else { "is used up" };
    let Some(retry_us) = retry_us else {
        let what = if amount.is_prepaid { "credit" } else { "quota" };
        return rejection.without_retry().telling(format!("the {what} {state}"));
    };
    // A window ends on a full second, which the conversion between clocks misses by a few milliseconds. The caller's
    // clock has already made a pending step of the date.
    let second = attempt.worker.shared.clock.presumed().plus_ms(retry_us / 1000 + 500).0 / 1000;
    let Some(until) = i64::try_from(second).ok().and_then(|second| Timestamp::from_second(second).ok()) else {
        return rejection;
    };
    rejection.telling(format!("the quota {state} until {until}"))
}

/// Marks a rejection if the enforced limit at `place` is a quota that cannot admit the request soon. `retry_us` is `None`
/// if no wait would help.
pub(super) fn mark_spent_quota(
    attempt: &Attempt<'_>,
    place: usize,
    retry_us: Option<u64>,
    rejection: Rejection,
) -> Rejection {
    let limits = attempt.limits;
    let Some(limit) = limits.enforced.get(place) else { return rejection };
    let rule = attempt.amounts.at(place, &limit.node.compiled).rule;
    let may_fit_soon = retry_us.is_some_and(|us| us <= ASK_LATE_US) && limits.cost <= rule.burst();
    if may_fit_soon || !matches!(rule, Rule::Quota(_)) {
        return rejection;
    }
    rejection.of_spent_quota(match limits.told.as_ref().and_then(|costs| costs.preset) {
        None => RetryHint::Absent,
        Some(Preset::OpenAi | Preset::Anthropic) => RetryHint::NoRetry,
        Some(Preset::Gemini) => RetryHint::NoRetryOrWait,
    })
}

/// Describes the enforced limit at `place`. It `is_full` if it is used up, and `retry_us` says for how long.
pub(super) fn describe(
    attempt: &Attempt<'_>,
    place: usize,
    is_full: bool,
    retry_us: Option<u64>,
) -> Option<Box<LimitRejection>> {
    let limit = attempt.limits.enforced.get(place)?;
    let (compiled, is_global) = (&limit.node.compiled, limit.node.locals.is_none());
    let mut encoded = attempt.worker.scratch.lock();
    let written = |per: &Per| {
        subject::encode(slice::from_ref(per), attempt.traits, &mut encoded);
        WrittenSubject::part(per, subject::text(&encoded))
    };
    let subject = compiled.per.iter().map(written).collect();
    let is_overflow = is_global && is_full && compiled.subjects_max.is_some() && {
        subject::encode(&compiled.per, attempt.traits, &mut encoded);
        limit.has_overflowed(&encoded)
    };
    let amount = attempt.amounts.at(place, compiled);
    Some(Box::new(LimitRejection {
        name: compiled.name.clone(),
        subject,
        is_by_address: compiled.per.iter().any(|per| matches!(per, Per::Ip)),
        is_overflow,
        rule: amount.rule,
        credit: amount.credit,
        overage: compiled.overage(&amount),
        is_prepaid: amount.is_prepaid,
        is_global,
        refills_us: retry_us.map(|retry_us| attempt.worker.shared.clock.boot_us().saturating_add(retry_us)),
    }))
}
