//! Join tokens: good for one node, or for a pool of nodes that come and go, and with an end. The cluster keeps what it needs to
//! recognise one, and cannot make it from that.

use crate::{
    POOLS_LEVEL,
    apply::Effect,
    cap::{JOIN_TOKEN_KEPT_MS, JOIN_TOKENS_MAX},
    member::NodeId,
    outcome::{ObjectKind, ProposalRejection},
    registry::Registry,
    text::Hex,
    time::Wall,
};
use serde::{Deserialize, Serialize};

/// What a join token is good for, and how it is recognised.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenSpec {
    /// The Ed25519 public key of the token (RFC 8032). Its secret is the private half, with which the newcomer signs its request.
    pub public_key: [u8; 32],
    /// Derived from the secret: with it the cluster proves to the newcomer that the answer comes from a member.
    pub reply_key: [u8; 32],
    /// The node that joins with it never votes unless promoted.
    pub learner: bool,
    /// The first instant at which it is refused.
    pub not_after: Wall,
}

/// A join token, as stored. A used one is kept until its end, so that a second use is told apart from a wrong one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredJoinToken {
    /// What it is good for.
    pub spec: TokenSpec,
    /// The node that used it.
    pub used_by: Option<NodeId>,
    /// Of a pool's token: how many members the pool has at most. Such a token is not used up. Written as a part of its own, so that a
    /// token for one node is what it always was.
    #[serde(skip)]
    pub pool_max: Option<u32>,
}

/// Makes the token of a pool, whose members never vote.
pub(crate) fn create_pool(
    registry: &mut Registry,
    now: Wall,
    spec: &TokenSpec,
    nodes_max: u32,
) -> Result<Effect, ProposalRejection> {
    if registry.feature_level < POOLS_LEVEL {
        return Err(ProposalRejection::NeedsFeatureLevel { needed: POOLS_LEVEL });
    }
    create(registry, now, &TokenSpec { learner: true, ..spec.clone() }, Some(nodes_max))
}

/// Makes a join token.
pub(crate) fn create(
    registry: &mut Registry,
    now: Wall,
    spec: &TokenSpec,
    pool_max: Option<u32>,
) -> Result<Effect, ProposalRejection> {
    let key = spec.public_key;
    if registry.join_tokens.contains_key(&key) {
        return Err(ProposalRejection::already_exists(ObjectKind::JoinToken, &token_id(&key)));
    }
    if registry.join_tokens.len() >= JOIN_TOKENS_MAX {
        make_room(registry, now);
    }
    ProposalRejection::if_full(ObjectKind::JoinToken, registry.join_tokens.len(), JOIN_TOKENS_MAX)?;
    registry.join_tokens.insert(key, StoredJoinToken { spec: spec.clone(), used_by: None, pool_max });
    Ok(Effect::changed(token_id(&key), None))
}

/// Takes a token back: no node joins with it any more. Those that have stay.
pub(crate) fn revoke(registry: &mut Registry, key: &[u8; 32]) -> Result<Effect, ProposalRejection> {
    if registry.feature_level < POOLS_LEVEL {
        return Err(ProposalRejection::NeedsFeatureLevel { needed: POOLS_LEVEL });
    }
    match registry.join_tokens.remove(key) {
        Some(_) => Ok(Effect::changed(token_id(key), None)),
        None => Err(ProposalRejection::not_found(ObjectKind::JoinToken, &token_id(key))),
    }
}

/// Uses a token for the member that gets this number.
pub(crate) fn consume(
    registry: &mut Registry,
    now: Wall,
    key: &[u8; 32],
    id: NodeId,
) -> Result<StoredJoinToken, ProposalRejection> {
    let token = registry.join_tokens.get(key).cloned().ok_or(ProposalRejection::TokenUnknown)?;
    if let Some(by) = token.used_by {
        return Err(ProposalRejection::TokenUsed { by });
    }
    if now >= token.spec.not_after {
        return Err(ProposalRejection::TokenExpired);
    }
    if let Some(nodes_max) = token.pool_max {
        let present = registry.members.values().filter(|member| member.pool == Some(*key) && !member.is_leaving());
        if present.count() >= usize::try_from(nodes_max).unwrap_or(usize::MAX) {
            return Err(ProposalRejection::PoolFull { nodes_max });
        }
    } else {
        registry.join_tokens.insert(*key, StoredJoinToken { used_by: Some(id), ..token.clone() });
    }
    Ok(token)
}

/// Forgets at most `most` tokens that ended long enough ago.
pub(crate) fn forget_ended(registry: &mut Registry, now: Wall, most: usize) {
    let is_over = |token: &&StoredJoinToken| token.spec.not_after.plus_ms(JOIN_TOKEN_KEPT_MS) < now;
    let over: Vec<[u8; 32]> =
        registry.join_tokens.values().filter(is_over).map(|token| token.spec.public_key).take(most).collect();
    for key in over {
        registry.join_tokens.remove(&key);
    }
}

/// Forgets the token that ended first, if one has ended.
fn make_room(registry: &mut Registry, now: Wall) {
    let first = registry.join_tokens.values().min_by_key(|token| (token.spec.not_after, token.spec.public_key));
    if let Some(key) = first.filter(|token| now >= token.spec.not_after).map(|token| token.spec.public_key) {
        registry.join_tokens.remove(&key);
    }
}

/// What people call a token by: enough of its public key to tell it from others.
#[must_use]
pub fn token_id(key: &[u8; 32]) -> String {
    Hex(key.first_chunk::<8>().map_or(&[], |start| start.as_slice())).to_string()
}
