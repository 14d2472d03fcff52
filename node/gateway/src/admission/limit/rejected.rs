//! Describes the limit that rejected a request, while the request's headers and token are still at hand.

use super::Attempt;
use crate::state::failures::LimitRejection;
use machine::limit::Rule;
use resources::{document::Per, subject};
use std::slice;

/// Describes the enforced limit at `place`. `retry_us` is set if it is used up.
pub(super) fn describe(attempt: &Attempt<'_>, place: usize, retry_us: Option<u64>) -> Option<Box<LimitRejection>> {
    let limit = attempt.limits.enforced.get(place)?;
    let (compiled, is_global) = (&limit.node.compiled, limit.node.locals.is_none());
    let mut encoded = attempt.worker.scratch.lock();
    let written = |per: &Per| {
        subject::encode(slice::from_ref(per), attempt.traits, &mut encoded);
        match per {
            Per::Header(_) | Per::Claim(_) if !encoded.is_empty() => format!("hash:{}", subject::text(&encoded)),
            _ => subject::text(&encoded),
        }
    };
    let subject = compiled.per.iter().map(written).collect();
    // A subject that was charged to a bucket of its own has a cached slot.
    let is_overflow = is_global && retry_us.is_some() && compiled.subjects_max.is_some() && {
        subject::encode(&compiled.per, attempt.traits, &mut encoded);
        limit.slots.with(&encoded, |_| ()).is_none()
    };
    Some(Box::new(LimitRejection {
        name: compiled.name.clone(),
        subject,
        is_overflow,
        amount: attempt.amounts.at(place, compiled).rule.burst(),
        is_quota: matches!(compiled.rule, Rule::Quota(_)),
        is_global,
        refills_us: retry_us.map(|retry_us| attempt.worker.shared.clock.boot_us().saturating_add(retry_us)),
    }))
}
