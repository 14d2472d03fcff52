//! Lists and revokes join tokens.

use super::{Admin, caller, cluster::now, write::Write};
use machine::{
    Command, Feature, Registry,
    outcome::ObjectKind,
    token::{StoredJoinToken, token_id},
};
use pki::problem::Problem;
use proto::admin::{JoinTokenInfo, ListJoinTokensReply, RevokeJoinTokenRequest, WriteResult};
use tonic::Request;

impl Admin {
    /// Lists the tokens that can still admit a node.
    pub(super) async fn join_tokens(&self) -> Result<ListJoinTokensReply, Problem> {
        let view = self.read().await?;
        let (registry, now) = (&view.registry, now(&view, self.raft()));
        let is_good = |token: &&StoredJoinToken| token.used_by.is_none() && now < token.spec.not_after;
        let told = |token: &StoredJoinToken| JoinTokenInfo {
            id: token_id(&token.spec.public_key),
            learner: token.spec.learner,
            nodes_max: token.pool_max.unwrap_or(0),
            members: members_of(registry, &token.spec.public_key),
            expires_at_ms: token.spec.not_after.0,
        };
        Ok(ListJoinTokensReply { tokens: registry.join_tokens.values().filter(is_good).map(told).collect() })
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
        check_level(&view.registry)?;
        let mut named = view.registry.join_tokens.keys().filter(|key| token_id(key) == request.id);
        let token = *named.next().ok_or_else(|| Problem::not_found(ObjectKind::JoinToken, &request.id))?;
        Ok(self.write(&caller, &write, Command::RevokeJoinToken { token }).await?.result())
    }
}

/// Rejects commands that nodes of the previous release could not read from the log.
pub(super) fn check_level(registry: &Registry) -> Result<(), Problem> {
    registry.require(Feature::Pools)?;
    Ok(())
}

fn members_of(registry: &Registry, token: &[u8; 32]) -> Vec<u64> {
    let members = registry.members.values().filter(|member| member.pool.as_ref() == Some(token));
    members.map(|member| member.id).collect()
}
