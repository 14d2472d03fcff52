//! Lets a node join in the place of a pool's member that has died. Such a member would otherwise keep its name and its
//! place, in the pool and among the cluster's members, until the learner expiry.
//!
//! The leader acts only after the state machine has rejected the admission for one of those reasons, so the join
//! token is valid and the request is no retry. It removes the member as the learner expiry does. If the member was
//! only cut off, it has no lease, and joins again as a new node.

use crate::{batch::BatchError, codec, node::Node, session::leader_state::LeaderState};
use machine::{
    Actor, Command, Outcome, Proposal, ProposalRejection,
    cap::MEMBERS_MAX,
    member::{Member, MemberStanding, NodeId},
    outcome::ObjectKind,
};
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

/// How long a member that has just been admitted may take to report for the first time.
const START_GRACE: Duration = Duration::from_secs(60);

impl Node {
    /// Commits a proposal, and returns its outcome and index. An admission is repeated after each removal of a dead
    /// member in its way, for at most `within`.
    pub(crate) async fn commit(
        &self,
        leader_state: &LeaderState,
        proposal: Proposal,
        bytes: usize,
        within: Duration,
    ) -> Result<(Outcome, u64), BatchError> {
        let Command::AdmitMember { token, spec, .. } = &proposal.command else {
            return self.batcher.propose(proposal, bytes, within).await;
        };
        let deadline = Instant::now() + within;
        loop {
            let (outcome, index) = self.batcher.propose(proposal.clone(), bytes, within).await?;
            let is_at_cap =
                matches!(outcome, Outcome::Refused(ProposalRejection::CapReached { object: ObjectKind::Member, .. }));
            if is_at_cap && self.place_comes_free(deadline).await {
                continue;
            }
            let view = self.view();
            let is_namesake = |member: &Member| member.pool.is_some() && member.name == spec.name;
            let is_in_the_way = |member: &&Arc<Member>| match &outcome {
                Outcome::Refused(ProposalRejection::PoolFull { .. }) => member.pool == Some(*token),
                Outcome::Refused(ProposalRejection::AlreadyExists { object: ObjectKind::Member, .. }) => {
                    is_namesake(member)
                }
                _ => is_at_cap && (member.pool == Some(*token) || is_namesake(member)),
            };
            let staying = view.registry.members.values().filter(|member| !member.is_leaving());
            let mut members: Vec<Arc<Member>> = staying.filter(is_in_the_way).cloned().collect();
            // The namesake frees both the name and a place.
            members.sort_by_key(|member| member.name != spec.name);
            let Some(dead) = self.first_dead(leader_state, members, deadline).await else {
                return Ok((outcome, index));
            };
            tracing::info!(
                node = dead,
                name = self.name_of(dead),
                successor = %spec.name,
                "a pool's member has lost its lease, and is removed for a node that joins"
            );
            let request = leader_state.request(leader_state.time(&self.raft_status().voters).wall);
            let command = Command::SetStanding { id: dead, standing: MemberStanding::Leaving };
            let removal = Proposal { request, actor: Actor::Node(self.id), command };
            let removal_bytes = codec::encode(&removal).map_or(bytes, |encoded| encoded.len());
            self.batcher.propose(removal, removal_bytes, within).await?;
        }
    }

    /// Waits until the cluster has room for a member, while a pool's member is leaving. A removed member counts until it
    /// is forgotten, and without this wait one successor would remove several.
    async fn place_comes_free(&self, deadline: Instant) -> bool {
        while Instant::now() < deadline {
            let view = self.view();
            if view.registry.members.len() < MEMBERS_MAX {
                return true;
            }
            if !view.registry.members.values().any(|member| member.pool.is_some() && member.is_leaving()) {
                break;
            }
            sleep(self.timing.report / 4).await;
        }
        false
    }

    /// Waits until one of these members has been silent for longer than its lease. `None` once each has reported since
    /// the call, or at the deadline. A successor can arrive while the lease of the dead member still runs.
    async fn first_dead(
        &self,
        leader_state: &LeaderState,
        mut members: Vec<Arc<Member>>,
        deadline: Instant,
    ) -> Option<NodeId> {
        let began_us = self.clock.boot_us();
        members.retain(|member| !self.is_starting(leader_state, member));
        loop {
            members.retain(|member| leader_state.heard(member.id).is_none_or(|heard| heard.at_us <= began_us));
            let leads = self.raft_status().leader_term == Some(leader_state.leader_term);
            if members.is_empty() || !leads || Instant::now() >= deadline {
                return None;
            }
            let is_dead = |id: &NodeId| {
                let silent_us = leader_state.with_table(|table, now_us| table.silent_us(*id, now_us));
                silent_us >= leader_state.lease_us() && leader_state.is_over(*id)
            };
            if let Some(dead) = members.iter().map(|member| member.id).find(is_dead) {
                return Some(dead);
            }
            sleep(self.timing.report / 4).await;
        }
    }

    /// Whether this leader has just admitted a member, which has not reported yet.
    fn is_starting(&self, leader_state: &LeaderState, member: &Member) -> bool {
        let age_ms = leader_state.time(&self.raft_status().voters).wall.0.saturating_sub(member.joined_at.0);
        let leading = Duration::from_micros(leader_state.with_table(|table, now_us| table.open_us(now_us)));
        leader_state.heard(member.id).is_none() && Duration::from_millis(age_ms) < leading.min(START_GRACE)
    }
}
