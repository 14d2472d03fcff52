//! Credit under a limit that counts by key. Only that key can spend it, so it is stranded once the key has ended.

use crate::CallingOperator;
use machine::{
    Name, Registry, State, Wall,
    adjustment::{AdjustmentAction, LimitAdjustment},
    allowance::BucketId,
    key::{Key, KeyId, KeyState},
    plan::ConsumerPart,
};
use pki::problem::{PLACES_MAX, Problem};
use resources::subject;
use std::sync::Arc;

/// Rejects a grant or credit for a key that has ended. An order that has already counted adds nothing, so it can be
/// repeated.
pub(crate) fn check_grant(registry: &Registry, now: Wall, wanted: &LimitAdjustment) -> Result<(), Problem> {
    let (AdjustmentAction::Grant { id: order, .. } | AdjustmentAction::Credit { id: order, .. }) = &wanted.action
    else {
        return Ok(());
    };
    let BucketId { limit, subject } = &wanted.bucket;
    let earlier = order.as_ref().and_then(|order| registry.adjustments.get(limit, subject)?.receipt(order, now));
    let Some((key, why)) = ended_key(registry, now, &wanted.bucket).filter(|_| earlier.is_none()) else {
        return Ok(());
    };
    let message = format!("nothing was granted: {why}, so no request could spend it");
    let hint = format!("grant it to a valid key: `quoratectl keys list --consumer {}`", key.consumer());
    Err(Problem::refused("key_revoked", message).hint(hint))
}

/// The subject's key if it has ended, and a phrase that says how.
pub(crate) fn ended_key<'r>(registry: &'r Registry, now: Wall, bucket: &BucketId) -> Option<(&'r Key, String)> {
    let id = registry.terms_of(&bucket.limit).consumer_part.as_ref()?.key(&bucket.subject)?;
    let key: &Key = registry.keys.get(&id)?;
    let ended = match key.state(now) {
        KeyState::Active | KeyState::Rotating | KeyState::Paused => return None,
        KeyState::Expired => "has expired",
        KeyState::Revoked => "is revoked",
    };
    Some((key, format!("the key {id} {ended}")))
}

/// A notice for each balance that only this key could spend.
pub(super) fn stranded(state: &State, caller: &CallingOperator, key: KeyId) -> Vec<String> {
    let registry = &state.registry;
    let mut notices = Vec::new();
    for (limit, terms) in &registry.limit_terms {
        let Some(part @ ConsumerPart::Key(_)) = &terms.consumer_part else { continue };
        let is_seen = caller.team.is_none() || registry.team_of_limit(limit) == caller.team.as_ref();
        let adjusted = registry.adjustments.of_limit(limit).into_iter().flatten();
        for (of, _) in adjusted.filter(|(of, it)| it.credit > 0 && part.key(of) == Some(key)) {
            match state.credit_left(&BucketId { limit: limit.clone(), subject: Arc::clone(of) }) {
                0 => {}
                left if is_seen => notices.push(format!(
                    "{} has {left} of credit left in the limit {limit}, which no other key can spend: grant it to the \
                     key that replaces this one, with `quoratectl limits grant {limit} {} --amount {left} --credit`",
                    subject::text(of),
                    options(registry, limit, of).unwrap_or_default().replace(&key.to_string(), "KEY")
                )),
                _ => notices.push("the key has credit left in a limit outside the team: ask an admin".to_owned()),
            }
        }
    }
    notices.dedup();
    notices.truncate(PLACES_MAX);
    notices
}

/// The options that name a subject of this limit.
fn options(registry: &Registry, limit: &Name, encoded: &[u8]) -> Option<String> {
    Some(subject::written(&crate::usage::find(registry, limit).ok()?.per, encoded)?.options())
}
