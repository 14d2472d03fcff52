//! Credit under a limit that counts by key. Only that key can spend it, so it is stranded once the key has ended.

use crate::CallingOperator;
use machine::{
    Name, Registry, State, Wall,
    adjustment::{AdjustmentAction, LimitAdjustment},
    allowance::BucketId,
    key::{KeyId, KeyState},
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
    let key = registry.terms_of(limit).consumer_part.as_ref().and_then(|part| registry.keys.get(&part.key(subject)?));
    let Some(key) = key.filter(|_| earlier.is_none()) else { return Ok(()) };
    let ended = match key.state(now) {
        KeyState::Active | KeyState::Rotating | KeyState::Paused => return Ok(()),
        KeyState::Expired => "has expired",
        KeyState::Revoked => "is revoked",
    };
    let message = format!("nothing was granted: the key {} {ended}, so no request could spend it", key.id);
    let hint = format!("grant it to a valid key: `quoratectl keys list --consumer {}`", key.consumer());
    Err(Problem::refused("key_revoked", message).hint(hint))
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
