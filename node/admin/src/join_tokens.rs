//! Lists and revokes join tokens.

use super::{Admin, caller, cluster::now, write::Write};
use machine::{
    Actor, Command, Registry, State, Wall,
    authority::Phase,
    outcome::ObjectKind,
    token::{StoredJoinToken, token_id},
};
use pki::problem::Problem;
use proto::admin::{JoinTokenInfo, ListJoinTokensReply, RevokeJoinTokenRequest, WriteResult};
use std::collections::BTreeSet;
use tonic::Request;

impl Admin {
    /// Lists the tokens that can still admit a node.
    pub(super) async fn join_tokens(&self) -> Result<ListJoinTokensReply, Problem> {
        let view = self.read().await?;
        let (registry, now) = (&view.registry, now(&view, self.raft()));
        let ended = before_rotation(&self.raft().state(), now, if is_rotating(registry) { 2 } else { 1 });
        let is_good =
            |token: &&StoredJoinToken| is_unspent(token, now) && !ended.contains(&token_id(&token.spec.public_key));
        let told = |token: &StoredJoinToken| JoinTokenInfo {
            id: token_id(&token.spec.public_key),
            learner: token.spec.learner,
            nodes_max: token.pool_max.unwrap_or(0),
            members: members_of(registry, &token.spec.public_key),
            expires_at_ms: token.spec.not_after.0,
        };
        Ok(ListJoinTokensReply { tokens: registry.join_tokens.values().filter(is_good).map(told).collect() })
    }

    /// Names the tokens that a CA rotation will end, or has ended.
    pub(super) fn rotation_notice(&self) -> Option<String> {
        let (state, now) = (self.raft().state(), self.raft().date().at.wall);
        let ids = Vec::from_iter(&before_rotation(&state, now, 1) - &before_rotation(&state, now, 2));
        let fate =
            if is_rotating(&state.registry) { "stop working when the rotation is finished" } else { "have ended" };
        (!ids.is_empty()).then(|| {
            format!(
                "the join tokens from before the rotation {fate} ({}): create new ones with `quoratectl cluster \
                 join-token`, and replace them in machine templates",
                ids.join(", ")
            )
        })
    }

    /// Revokes a token, so that no further node can join with it.
    pub(super) async fn revoke_token(&self, request: Request<RevokeJoinTokenRequest>) -> Result<WriteResult, Problem> {
        let caller = caller(&request)?;
        let request = request.into_inner();
        let write = Write::new(request.write)?;
        let view = self.read().await?;
        if self.is_retry(&write) {
            return Ok(self.first_outcome(&caller, &write).await?.result());
        }
        let mut named = view.registry.join_tokens.keys().filter(|key| token_id(key) == request.id);
        let token = *named.next().ok_or_else(|| Problem::not_found(ObjectKind::JoinToken, &request.id))?;
        Ok(self.write(&caller, &write, Command::RevokeJoinToken { token }).await?.result())
    }
}

fn is_unspent(token: &StoredJoinToken, now: Wall) -> bool {
    token.used_by.is_none() && now < token.spec.not_after
}

fn is_rotating(registry: &Registry) -> bool {
    registry.authorities.values().any(|authority| authority.phase == Phase::Retiring)
}

/// The ids of the unspent tokens from before the `nth` newest CA rotation. A stored token says neither its CA nor its
/// age, so this reads the audit log. The result is empty once that no longer reaches back to the rotation.
fn before_rotation(state: &State, now: Wall, nth: usize) -> BTreeSet<String> {
    let unspent = state.registry.join_tokens.values().filter(|token| is_unspent(token, now));
    let mut ids: BTreeSet<String> = unspent.map(|token| token_id(&token.spec.public_key)).collect();
    let activation = Command::SetAuthorityPhase { sha256: [0; 32], phase: Phase::Active }.action();
    let mut rotations = 0;
    // Entries before a restore are those of another cluster.
    for entry in state.audit.values().rev().take_while(|entry| entry.actor != Actor::Bootstrap) {
        rotations += usize::from(entry.action == activation);
        if ids.is_empty() || rotations == nth {
            return ids;
        }
        ids.remove(&entry.subject);
    }
    BTreeSet::new()
}

fn members_of(registry: &Registry, token: &[u8; 32]) -> Vec<u64> {
    let members = registry.members.values().filter(|member| member.pool.as_ref() == Some(token));
    members.map(|member| member.id).collect()
}
