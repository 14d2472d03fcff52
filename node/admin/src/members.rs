//! Membership.

use super::{Admin, caller, cluster::role, write::Write};
use machine::{
    Command, Registry, View,
    member::{MemberStanding, NodeId},
};
use pki::{
    enrol::{active_sha256, others},
    problem::Problem,
};
use proto::admin::{
    ListMembersReply, ListMembersRequest, MemberInfo, MemberRequest, WriteResult, members_server::Members,
};
use std::collections::BTreeSet;
use tonic::{Request, Response, Status};

#[tonic::async_trait]
impl Members for Admin {
    async fn list(&self, _: Request<ListMembersRequest>) -> Result<Response<ListMembersReply>, Status> {
        let view = self.read().await?;
        let observation = self.led(self.raft().observe()).await?;
        let voters: BTreeSet<NodeId> =
            observation.members.iter().filter(|member| member.voter).map(|member| member.node).collect();
        let members = view
            .registry
            .members
            .values()
            .map(|member| MemberInfo {
                id: member.id,
                name: member.name.to_string(),
                role: role(member, observation.leader, voters.contains(&member.id)).to_owned(),
                address: member.address.clone(),
                gateway_address: member.gateway_address.clone(),
                gateway_tls_address: member.gateway_tls_address.clone(),
                ops_address: member.ops_address.clone(),
                zone: member.zone.clone().unwrap_or_default(),
                version: member.version.clone(),
                standing: standing(member.standing).to_owned(),
                joined_at_ms: member.joined_at.0,
                revision: member.revision,
            })
            .collect();
        Ok(Response::new(ListMembersReply { members }))
    }

    async fn promote(&self, request: Request<MemberRequest>) -> Result<Response<WriteResult>, Status> {
        Ok(self.set_standing(request, MemberStanding::Eligible).await?)
    }

    async fn demote(&self, request: Request<MemberRequest>) -> Result<Response<WriteResult>, Status> {
        Ok(self.set_standing(request, MemberStanding::Learner).await?)
    }

    async fn remove(&self, request: Request<MemberRequest>) -> Result<Response<WriteResult>, Status> {
        Ok(self.set_standing(request, MemberStanding::Leaving).await?)
    }
}

impl Admin {
    async fn set_standing(
        &self,
        request: Request<MemberRequest>,
        standing: MemberStanding,
    ) -> Result<Response<WriteResult>, Problem> {
        let caller = caller(&request)?;
        let request = request.into_inner();
        let write = Write::new(request.write)?;
        let view = self.read().await?;
        if self.is_retry(&write) {
            let done = self.first_outcome(&caller, &write).await?;
            let notices = if standing == MemberStanding::Leaving { self.after_earlier_removal() } else { Vec::new() };
            return Ok(Response::new(WriteResult { notices, ..done.result() }));
        }
        let id = find(&view.registry, &request.member)?;
        if let (Some(expected), Some(member)) = (write.if_revision, view.registry.members.get(&id))
            && member.revision != expected
        {
            let object = machine::outcome::ObjectKind::Member;
            return Err(machine::ProposalRejection::Conflict { object, expected, actual: member.revision }.into());
        }
        let mut notices = Vec::new();
        if standing == MemberStanding::Leaving {
            self.refuse_last_key_holder(&view, id).await?;
            notices = self.after_removal(&view.registry, id);
        }
        let done = self.write(&caller, &write, Command::SetStanding { id, standing }).await?;
        Ok(Response::new(WriteResult { notices, ..done.result() }))
    }

    /// Has a voter fetch the CA key if necessary, while the member that is to be removed can still send it. Fails if that
    /// member remains the only voter with the key, because no node could then join or renew its certificate. A member
    /// that cannot be reached may always be removed.
    async fn refuse_last_key_holder(&self, view: &View, id: NodeId) -> Result<(), Problem> {
        let registrar = &self.registrar;
        let Some(active) = active_sha256(view).filter(|_| !registrar.signed_outside) else { return Ok(()) };
        let has_successor = others(view, id).any(|other| other.standing == MemberStanding::Eligible);
        // Without a successor, the state machine rejects the removal, with a better reason.
        if !has_successor {
            return Ok(());
        }
        let holds_here = self.raft().local().voter && registrar.fetch(&active).await.is_ok();
        if holds_here && others(view, id).any(|other| other.id == registrar.node) {
            return Ok(());
        }
        let mut answers = registrar.ask_to_hold(&active, registrar.voters(view)).await;
        answers.push((registrar.node, holds_here && id == registrar.node));
        if !answers.into_iter().filter_map(|(node, holds)| holds.then_some(node)).eq([id]) {
            return Ok(());
        }
        let hint = "wait until `quoratectl cluster status` shows another running voter; a cluster that is set to one \
                    voter needs `quoratectl cluster settings set --voters 3` for that";
        Err(Problem::refused("last_key_holder", format!("node {id} is the only voter that holds the CA key"))
            .hint(hint))
    }

    /// The manual steps that remain after a node is removed.
    fn after_removal(&self, registry: &Registry, id: NodeId) -> Vec<String> {
        let Some(member) = registry.members.get(&id) else { return Vec::new() };
        let mut notices = vec![format!("take {} out of the endpoints of context files", member.address)];
        let had_key = self.raft().voters().contains(&id) || member.standing == MemberStanding::Eligible;
        if had_key && !self.registrar.signed_outside {
            notices.push(format!(
                "node {id} may have held the key of the cluster's CA: if an outsider may have had access to the node \
                 or its disk, replace the CA with `quoratectl ca rotate`, and then `quoratectl ca rotate --finish`"
            ));
        }
        notices
    }

    /// Like [`Self::after_removal`], for a retry. The registry no longer says whether the node could vote.
    fn after_earlier_removal(&self) -> Vec<String> {
        let mut notices = vec!["take the node's address out of the endpoints of context files".to_owned()];
        if !self.registrar.signed_outside {
            let notice = "if the node could vote, it may have held the key of the cluster's authority: if an outsider \
                          may have had access to the node or its disk, replace the authority with \
                          `quoratectl ca rotate`, and then `quoratectl ca rotate --finish`";
            notices.push(notice.to_owned());
        }
        notices
    }
}

/// Finds a member by id or name. If several share the name, prefers one that is not leaving.
pub(super) fn find(registry: &Registry, text: &str) -> Result<NodeId, Problem> {
    if let Ok(id) = text.parse::<NodeId>()
        && registry.members.contains_key(&id)
    {
        return Ok(id);
    }
    let named = || registry.members.values().filter(|member| member.name.as_str() == text);
    let found = named().find(|member| !member.is_leaving()).or_else(|| named().next());
    found.map(|member| member.id).ok_or_else(|| Problem::not_found(machine::outcome::ObjectKind::Member, text))
}

/// A member's standing, as named in the admin API.
const fn standing(standing: MemberStanding) -> &'static str {
    match standing {
        MemberStanding::Eligible => "eligible",
        MemberStanding::Learner => "learner",
        MemberStanding::Leaving => "leaving",
    }
}
