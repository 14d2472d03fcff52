//! Membership.

use super::{Admin, caller, cluster::role, write::Write};
use futures::future::join_all;
use machine::{
    Command, Feature, Registry, View,
    authority::Phase,
    member::{MemberStanding, NodeId},
};
use pki::{
    enrol::{active_sha256, eligible},
    problem::Problem,
};
use proto::admin::{
    ListMembersReply, ListMembersRequest, MemberInfo, MemberRequest, WriteResult, members_server::Members,
};
use raft::{Observed, RollCall};
use std::{collections::BTreeSet, time::Duration};
use tonic::{Code, Request, Response, Status};

/// How long a removal waits for further holders of the CA key when this node is one. A dead voter must not delay it.
const FURTHER_HOLDERS_TIMEOUT: Duration = Duration::from_secs(1);

/// A context accepts a node only if another voter that it knows vouches for it.
const ONE_VOTER_LEFT: &str =
    "one voter is left, and no other can vouch for it: run `quoratectl cluster trust` with each context";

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
        let is_checked = standing != MemberStanding::Eligible && !request.force;
        let call = if is_checked { Some(self.led(self.raft().roll_call()).await?) } else { None };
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
        if let Some(call) = &call {
            check_quorum(&view.registry, call, id)?;
        }
        let mut notices = Vec::new();
        let mut command = Command::SetStanding { id, standing };
        if standing == MemberStanding::Leaving {
            let key_holders = self.other_key_holders(&view, id).await?;
            // A dead member can be removed before a migration is finalized, at any level.
            if !key_holders.is_empty() && view.registry.has(Feature::KeyHolders) {
                command = Command::RemoveMember { id, key_holders };
            }
            notices = self.after_removal(&view.registry, id);
        }
        let voters_left = eligible(&view, id).len().min(view.registry.settings.voters.into());
        if standing != MemberStanding::Eligible && self.raft().voters().contains(&id) && voters_left == 1 {
            notices.push(ONE_VOTER_LEFT.to_owned());
        }
        if standing != MemberStanding::Eligible
            && view.registry.members.get(&id).is_some_and(|it| it.standing == MemberStanding::Eligible)
        {
            let shortage = voter_shortage(eligible(&view, id).len(), view.registry.settings.voters);
            notices
                .extend(shortage.map(|notice| format!("{notice}; a replacement that joins first leaves no such gap")));
        }
        let done = self.write(&caller, &write, command).await?;
        Ok(Response::new(WriteResult { notices, ..done.result() }))
    }

    /// The warnings for a new number of voters.
    pub(super) async fn voter_notices(&self, wanted: u32) -> Result<Vec<String>, Problem> {
        let call = self.led(self.raft().roll_call()).await?;
        let (view, voters, wanted) =
            (self.read().await?, self.raft().voters().len(), u8::try_from(wanted).unwrap_or(u8::MAX));
        let eligible = || view.registry.members.values().filter(|member| member.standing == MemberStanding::Eligible);
        let down: Vec<&str> =
            eligible().filter(|it| !call.present.contains(&it.id)).map(|it| it.name.as_str()).collect();
        let waits = usize::from(wanted) > voters && !down.is_empty();
        let notices = [
            (wanted == 1 && voters > 1).then(|| ONE_VOTER_LEFT.to_owned()),
            voter_shortage(eligible().count(), wanted),
            waits.then(|| format!("new votes may wait until these nodes run again: {}", down.join(", "))),
        ];
        Ok(notices.into_iter().flatten().collect())
    }

    /// The voters that keep the CA key if the member `id` is removed. They fetch it now if necessary, while that member
    /// can still send it. Fails if it remains the only holder, because no node could then join or renew its certificate.
    /// Empty if there is no key to protect: the CA is external, or no reachable voter has its key.
    async fn other_key_holders(&self, view: &View, id: NodeId) -> Result<BTreeSet<NodeId>, Problem> {
        let registrar = &self.registrar;
        let successors: BTreeSet<NodeId> = eligible(view, id).iter().map(|other| other.id).collect();
        // Without a successor, the state machine rejects the removal, with a better reason.
        let Some(active) = active_sha256(view).filter(|_| !registrar.signed_outside && !successors.is_empty()) else {
            return Ok(BTreeSet::new());
        };
        // An interrupted rotation may have left the next CA's key on that member alone.
        for incoming in view.registry.authorities.values().filter(|authority| authority.phase == Phase::Incoming) {
            self.key_holders(view, &incoming.sha256, &successors).await;
        }
        let holders = self.key_holders(view, &active, &successors).await;
        if !holders.is_disjoint(&successors) {
            return Ok(&holders & &successors);
        }
        // Other nodes reject the calls of a removed node, so their silence would prove nothing.
        if self.read().await?.registry.members.get(&registrar.node).is_none_or(|own| own.is_leaving()) {
            return Err(Problem::new(Code::Unavailable, "no_leader", "this node is leaving the cluster"));
        }
        if !holders.contains(&id) {
            return Ok(BTreeSet::new());
        }
        let hint = "wait until `quoratectl cluster status` shows another running voter; a cluster that is set to one \
                    voter needs `quoratectl cluster settings set --voters 3` for that";
        Err(Problem::refused(
            "last_key_holder",
            format!("{} is the only voter that holds the CA key", self.raft().name_of(id)),
        )
        .hint(hint))
    }

    /// Has all voters fetch a CA key, and returns those that confirm that they hold it.
    async fn key_holders(&self, view: &View, sha256: &[u8; 32], successors: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let registrar = &self.registrar;
        let holds_here = self.raft().local().voter && registrar.fetch(sha256).await.is_ok();
        let responses = if holds_here && successors.contains(&registrar.node) {
            let others = registrar.voters(view).into_iter().filter(|voter| successors.contains(&voter.id));
            let ask = |voter| tokio::time::timeout(FURTHER_HOLDERS_TIMEOUT, registrar.ask_to_hold(sha256, vec![voter]));
            let asking: Vec<_> = others.map(ask).collect();
            join_all(asking).await.into_iter().flatten().flatten().collect()
        } else {
            registrar.ask_to_hold(sha256, registrar.voters(view)).await
        };
        let all = responses.into_iter().chain([(registrar.node, holds_here)]);
        all.filter_map(|(node, holds)| holds.then_some(node)).collect()
    }

    /// The manual steps that remain after a node is removed.
    fn after_removal(&self, registry: &Registry, id: NodeId) -> Vec<String> {
        let Some(member) = registry.members.get(&id) else { return Vec::new() };
        let mut notices =
            vec![format!("take {} out of the endpoints of scripts and read-only context files", member.address)];
        let name = &member.name;
        let had_key = self.raft().voters().contains(&id) || member.standing == MemberStanding::Eligible;
        if had_key && !self.registrar.signed_outside {
            notices.push(format!(
                "{name} may have held the key of the cluster's CA: if an outsider may have had access to the node \
                 or its disk, replace the CA with `quoratectl ca rotate`, and then `quoratectl ca rotate --finish`"
            ));
        }
        notices
    }

    /// Like [`Self::after_removal`], for a retry. The registry no longer says whether the node could vote.
    fn after_earlier_removal(&self) -> Vec<String> {
        let mut notices =
            vec!["take the node's address out of the endpoints of scripts and read-only context files".to_owned()];
        if !self.registrar.signed_outside {
            let notice = "if the node could vote, it may have held the key of the cluster's CA: if an outsider may have had \
                 access to the node or its disk, replace the CA with `quoratectl ca rotate`, and then `quoratectl ca \
                 rotate --finish`";
            notices.push(notice.to_owned());
        }
        notices
    }
}

/// The warning that fewer members may vote than the setting asks for.
fn voter_shortage(eligible: usize, wanted: u8) -> Option<String> {
    let risk = if eligible < 3 { ", and it stops if one of them fails" } else { "" };
    (eligible < usize::from(wanted)).then(|| {
        format!(
            "the cluster can have only {eligible} of {wanted} voters{risk}: join another node, or promote a learner"
        )
    })
}

/// Rejects taking the vote of a running voter while another is down, if the cluster then has no majority, or survives no
/// further failure although it does now. A node that could take the vote does not count: the change needs this voter.
fn check_quorum(registry: &Registry, call: &RollCall, id: NodeId) -> Result<(), Problem> {
    let stays = |node| registry.members.get(&node).filter(|member| member.standing == MemberStanding::Eligible);
    let is_running = |member: &Observed| match member.node {
        // Writes need more than half of the voters to have space, just as they need them to run.
        _ if member.disk_low => false,

        node if node == id => member.reachable,
        node => call.present.contains(&node),
    };
    let voters = call.observation.members.iter().filter(|member| member.voter);
    let voters = voters.filter_map(|member| Some((stays(member.node)?, is_running(member))));
    let (running, down): (Vec<_>, Vec<_>) = voters.partition(|(_, is_running)| *is_running);
    let Some((member, _)) = running.iter().find(|(member, _)| member.id == id) else { return Ok(()) };
    let Some(consequence) = loss(running.len(), down.len()) else { return Ok(()) };
    let is_disk_alone = down.iter().all(|(member, _)| call.present.contains(&member.id));
    let consequence = if is_disk_alone { "too few voters have free disk space" } else { consequence };
    let down = down.iter().map(|(member, _)| member.name.as_str()).collect::<Vec<_>>().join(", ");
    let message =
        format!("nothing was changed: {} is a running voter, and without it and {down} {consequence}", member.name);
    let hint = format!(
        "first start {down} again or free its disk, or remove or replace what is gone; --force overrides this check"
    );
    Err(Problem::refused("voter_down", message).hint(hint))
}

/// What the cluster loses if one of its `running` voters stops being a voter while `down` others do not respond.
const fn loss(running: usize, down: usize) -> Option<&'static str> {
    // A cluster survives a failure while it has three more running voters than silent ones.
    match running.saturating_sub(down) {
        _ if down == 0 => None,
        0 | 1 => Some("the cluster has no majority: no key could be revoked"),
        3 => Some("one more failure ends the majority"),
        _ => None,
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
pub(super) const fn standing(standing: MemberStanding) -> &'static str {
    match standing {
        MemberStanding::Eligible => "eligible",
        MemberStanding::Learner => "learner",
        MemberStanding::Leaving => "leaving",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_voter_may_go_unless_the_majority_or_the_last_tolerance_goes_with_it() {
        // Failures that the cluster still survives; negative without a majority.
        let spare = |running: i32, down: i32| running - ((running + down) / 2 + 1);
        for (running, down) in (1..=7).flat_map(|running| (1..=7 - running).map(move |down| (running, down))) {
            let (before, after) = (spare(running, down), spare(running - 1, down));
            let found = loss(running.try_into().unwrap(), down.try_into().unwrap());
            assert_eq!(found.is_some(), after < 0 || (after == 0 && before > 0), "{running} running, {down} down");
        }
        assert!((1..=7).all(|running| loss(running, 0).is_none()));
    }
}
