//! Join tokens. Each expires, and is valid for one node or for a pool of short-lived nodes. The cluster stores enough
//! to recognise a token, but not enough to reconstruct it.

use crate::{
    Feature,
    apply::Effect,
    cap::{JOIN_TOKEN_KEPT_MS, JOIN_TOKENS_MAX},
    member::NodeId,
    outcome::{ObjectKind, ProposalRejection},
    registry::Registry,
    text::Hex,
    time::Wall,
};
use serde::{Deserialize, Serialize};

/// A join token's keys and terms.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenSpec {
    /// The token's Ed25519 public key (RFC 8032). The token's secret is the private key, which signs the join request.
    pub public_key: [u8; 32],
    /// Derived from the secret. The cluster uses it to prove to the joining node that the reply comes from a member.
    pub reply_key: [u8; 32],
    /// The node that joins with it never votes unless promoted.
    pub learner: bool,
    /// The first instant at which the token is rejected.
    pub not_after: Wall,
}

/// A join token, as stored. A used token is kept until it expires, so that reuse can be told apart from a wrong token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredJoinToken {
    /// The token's keys and terms.
    pub spec: TokenSpec,
    /// The node that used it.
    pub used_by: Option<NodeId>,
    /// For a pool's token, which is reusable: the pool's maximum number of members. Serialized separately, so that a
    /// single-node token keeps its original encoding.
    #[serde(skip)]
    pub pool_max: Option<u32>,
}

/// Creates the token of a pool, whose members never vote.
pub(crate) fn create_pool(
    registry: &mut Registry,
    now: Wall,
    spec: &TokenSpec,
    nodes_max: u32,
) -> Result<Effect, ProposalRejection> {
    registry.require(Feature::Pools)?;
    create(registry, now, &TokenSpec { learner: true, ..spec.clone() }, Some(nodes_max))
}

/// Creates a join token.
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

/// Revokes a token, so that no more nodes can join with it. Nodes that already joined stay.
pub(crate) fn revoke(registry: &mut Registry, key: &[u8; 32]) -> Result<Effect, ProposalRejection> {
    registry.require(Feature::Pools)?;
    match registry.join_tokens.remove(key) {
        Some(_) => Ok(Effect::changed(token_id(key), None)),
        None => Err(ProposalRejection::not_found(ObjectKind::JoinToken, &token_id(key))),
    }
}

/// Uses a token for the joining member `id`.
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

/// Drops at most `most` tokens that expired more than `JOIN_TOKEN_KEPT_MS` ago.
pub(crate) fn forget_ended(registry: &mut Registry, now: Wall, most: usize) {
    let is_over = |token: &&StoredJoinToken| token.spec.not_after.plus_ms(JOIN_TOKEN_KEPT_MS) < now;
    let over: Vec<[u8; 32]> =
        registry.join_tokens.values().filter(is_over).map(|token| token.spec.public_key).take(most).collect();
    for key in over {
        registry.join_tokens.remove(&key);
    }
}

/// Drops the token that expired first, if any has expired.
fn make_room(registry: &mut Registry, now: Wall) {
    let first = registry.join_tokens.values().min_by_key(|token| (token.spec.not_after, token.spec.public_key));
    if let Some(key) = first.filter(|token| now >= token.spec.not_after).map(|token| token.spec.public_key) {
        registry.join_tokens.remove(&key);
    }
}

/// A token's display id: enough of its public key to distinguish it from others.
#[must_use]
pub fn token_id(key: &[u8; 32]) -> String {
    Hex(key.first_chunk::<8>().map_or(&[], |start| start.as_slice())).to_string()
}
