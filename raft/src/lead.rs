//! What only the leader can answer. Each of these is asked by this node's own handle and by other nodes' alike.

use crate::{
    batch::{ACQUIRE_BYTES_MAX, BatchError, PROPOSAL_BYTES_MAX},
    bugs, codec,
    node::Node,
    session::leader_state::{LeaderState, SessionId},
    status::{FenceState, Observation, Observed},
};
use allowances::inject_bug;
use machine::{
    Actor, At, Command, Outcome, Proposal,
    allowance::{Acquire, AcquireReply},
    bucket::Incarnation,
    member::{MemberStanding, NodeId},
};
use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

/// A voter may be handed leadership if so few entries of the log are missing there.
pub(crate) const NEARLY_THERE: u64 = 256;

/// A node whose UTC is off by more does not lead while another can: the cluster's calendar would rest on the others' word
/// about it alone.
const OFF_MS_MAX: u64 = 1_000;

/// A proposal that was committed and applied.
#[derive(Clone, Debug)]
pub(crate) struct Committed {
    pub(crate) outcome: Outcome,
    pub(crate) index: u64,
    pub(crate) fence: Vec<(NodeId, FenceState)>,
    /// This node has ceased to lead before the fence was settled: the next leader can settle it.
    pub(crate) fence_lost: bool,
}

/// Why leadership stays where it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LeadershipKept {
    /// It was not this node's to give.
    NotLeader,
    /// It would be wrong, and why.
    Refused(String),
    /// No other node became leader in time.
    TimedOut,
}

/// A lease, as the leader answers it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LeaseGrant {
    pub(crate) ttl_us: u64,
    pub(crate) read_index: u64,
}

/// Why a leader has no outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaderError {
    /// This node does not lead, or no longer. Not done.
    NotLeader,
    /// Not done.
    Overloaded,
    /// Not done.
    DiskFull,
    /// Not done.
    TooLarge,
    /// Perhaps done.
    Unknown,
}

impl From<BatchError> for LeaderError {
    fn from(declined: BatchError) -> Self {
        match declined {
            BatchError::NotLeader | BatchError::Stopped => Self::NotLeader,
            BatchError::Overloaded => Self::Overloaded,
            BatchError::DiskFull => Self::DiskFull,
            BatchError::Unknown => Self::Unknown,
        }
    }
}

impl Node {
    /// Has a proposal done, and waits for the fence.
    pub(crate) async fn lead_propose(
        &self,
        proposal: Proposal,
        bytes: usize,
        within: Duration,
        fence_within: Duration,
    ) -> Result<Committed, LeaderError> {
        let leader_state = self.leader_state().ok_or(LeaderError::NotLeader)?;
        if bytes > PROPOSAL_BYTES_MAX {
            return Err(LeaderError::TooLarge);
        }
        if self.disks_full(&leader_state) {
            return Err(LeaderError::DiskFull);
        }
        if self.ends_own_vote(&proposal.command)
            && let Some(heir) = self.heir(&leader_state)
            && self.lead_transfer(Some(heir)).await.is_ok()
        {
            return Err(LeaderError::NotLeader);
        }
        inject_bug!(AcknowledgesBeforeTheCommit if bugs::has_begun(self), {
            return Ok(bugs::uncommitted(self, &leader_state, proposal, bytes, within));
        });
        let (outcome, index) = self.batcher.propose(proposal, bytes, within).await?;
        let mut committed = Committed { outcome, index, fence: Vec::new(), fence_lost: false };
        inject_bug!(AcknowledgesBeforeTheFence, return Ok(bugs::unfenced(self, committed.outcome, index)));
        if !fence_within.is_zero() && !matches!(committed.outcome, Outcome::Refused(_)) {
            let began = Instant::now();
            // The leader state after the commit. One that ended before the commit lacks the grants that were made since
            // its end and before the write.
            let now = self.leader_state();
            // All members, leaving ones too. A node that joins later starts from a state that has this entry.
            let members: Vec<_> = self.view().registry.members.keys().copied().collect();
            let mut leader_states = self.watch_leader_state();
            let states = match &now {
                Some(leader_state) => {
                    let over = leader_states
                        .wait_for(|now| now.as_ref().is_none_or(|now| now.leader_term != leader_state.leader_term));
                    tokio::select! {
                        states = leader_state.fence(index, &members, fence_within) => Some(states),
                        _ = over => None,
                    }
                }
                None => None,
            };
            committed.fence_lost = states.is_none();
            committed.fence =
                states.unwrap_or_else(|| members.iter().map(|member| (*member, FenceState::Pending)).collect());
            metrics::histogram!("quorate_raft_fence_seconds").record(began.elapsed().as_secs_f64());
        }
        Ok(committed)
    }

    /// Whether a command takes this node's own vote. Another node is to lead when it is done: followers take nothing from a leader that is
    /// removed, and would have to find out by silence.
    fn ends_own_vote(&self, command: &Command) -> bool {
        matches!(command, Command::SetStanding { id, standing } if *id == self.id && *standing != MemberStanding::Eligible)
    }

    /// Serves what a node asks of the limits.
    pub(crate) async fn lead_acquire(&self, acquire: Acquire, bytes: usize) -> Result<AcquireReply, LeaderError> {
        if bytes > ACQUIRE_BYTES_MAX {
            return Err(LeaderError::TooLarge);
        }
        self.leader_state().ok_or(LeaderError::NotLeader)?;
        Ok(self.batcher.acquire(acquire, bytes).await?)
    }

    /// Grants a member a lease for what it reported just now, or `None` if it is to have none or no majority says that
    /// this node leads. The order of the steps is what the guarantee rests on.
    pub(crate) async fn lead_grant(
        &self,
        leader_state: &LeaderState,
        session: SessionId,
        member: NodeId,
        process: Incarnation,
    ) -> Option<LeaseGrant> {
        let stays = || {
            let view = self.view();
            view.registry.members.get(&member).is_some_and(|member| !member.is_leaving())
        };
        // A grant to a leaving member would only delay the time at which it can be forgotten.
        if !stays() {
            return None;
        }
        // Book the grant first: a fence that begins later waits for it, or is for a write that `read_index` covers.
        if !leader_state.grant(session, member, process) {
            return None;
        }
        // Check again: if the member has not begun to leave by now, a later request to forget it finds the grant.
        if !stays() {
            return None;
        }
        // Then the index, confirmed by a round that begins after the report has arrived.
        let patience = self.timing.silence / 2;
        let confirmed = async {
            inject_bug!(GrantsWithoutAMajority, return Some(self.applied().index()));
            self.engine.read_index().await.ok()
        };
        let read_index = tokio::time::timeout(patience, confirmed).await.ok()??;
        // A leader whose time has ended grants no more leases: the next one assumes grants up to its own beginning alone.
        let lasts = self.leader_state().is_some_and(|now| now.leader_term == leader_state.leader_term);
        lasts.then(|| LeaseGrant { ttl_us: leader_state.lease_us(), read_index })
    }

    /// Whether so many voters' disks are nearly full that the others are no majority, or this node's own is.
    fn disks_full(&self, leader_state: &LeaderState) -> bool {
        let voters = self.raft_status().voters.clone();
        let full = |node: &NodeId| leader_state.heard(*node).is_some_and(|heard| heard.said.disk_low);
        self.disk_low() || voters.iter().filter(|node| full(node)).count() * 2 >= voters.len().max(1)
    }

    /// The index that a read must have applied; `None` if no majority says that this node leads.
    pub(crate) async fn lead_read_index(&self) -> Option<u64> {
        self.leader_state()?;
        self.engine.read_index().await.ok()
    }

    /// What this node knows of the members as their leader. A leader that was cut off knows nothing of them any more,
    /// and may have a successor.
    pub(crate) fn lead_observe(&self) -> Option<Observation> {
        let leader_state = self.leader_state()?;
        self.engine.quorum_heard_ms().filter(|ms| u128::from(*ms) <= self.timing.silence.as_millis())?;
        let standing = self.raft_status();
        let at = leader_state.time(&standing.voters);
        let view = self.view();
        let nodes: BTreeSet<NodeId> = view.registry.members.keys().chain(standing.peers.keys()).copied().collect();
        let voter = |node: &NodeId| standing.voters.contains(node);
        let members = nodes.iter().map(|node| observe(&leader_state, *node, voter(node), at)).collect();
        Some(Observation {
            leader: self.id,
            term: standing.term,
            last_index: standing.last_index,
            at,
            settled: standing.settled && !standing.joint,
            held: self.held().to_owned(),
            members,
        })
    }

    /// Hands leadership over and waits until another leads.
    pub(crate) async fn lead_transfer(&self, to: Option<NodeId>) -> Result<NodeId, LeadershipKept> {
        let leader_state = self.leader_state().ok_or(LeadershipKept::NotLeader)?;
        let to = match to {
            Some(to) => self.fit(&leader_state, to).map(|()| to).map_err(LeadershipKept::Refused)?,
            None => self
                .heir(&leader_state)
                .ok_or_else(|| LeadershipKept::Refused("no other voter is reachable and up to date".to_owned()))?,
        };
        if to == self.id {
            return Ok(to);
        }
        tracing::info!(to, "handing over leadership");
        self.engine.transfer(to).await.map_err(|_| LeadershipKept::NotLeader)?;
        let mut standing = self.watch_raft_status();
        let led_by_another = standing.wait_for(|now| now.leader.is_some_and(|leader| leader != self.id));
        match tokio::time::timeout(self.timing.election_max * 4, led_by_another).await {
            Ok(Ok(now)) => Ok(now.leader.unwrap_or(to)),
            _ => Err(LeadershipKept::TimedOut),
        }
    }

    /// Why leadership cannot be handed to this node, if it cannot.
    fn fit(&self, leader_state: &LeaderState, to: NodeId) -> Result<(), String> {
        let standing = self.raft_status();
        if to == self.id {
            return Ok(());
        }
        if !standing.voters.contains(&to) {
            return Err(format!("node {to} has no vote"));
        }
        if !leader_state.look(|table, now_us| table.reachable(to, now_us)) {
            return Err(format!("node {to} is not reachable"));
        }
        let behind = standing.last_index.saturating_sub(standing.matched.get(&to).copied().unwrap_or(0));
        if behind > NEARLY_THERE {
            return Err(format!("node {to} is {behind} log entries behind"));
        }
        Ok(())
    }

    /// Removes a member of a pool that stops, as it asks itself. Whether it is removed: other members stay until an operator removes them.
    pub(crate) async fn lead_depart(&self, member: NodeId) -> Result<bool, LeaderError> {
        let leader_state = self.leader_state().ok_or(LeaderError::NotLeader)?;
        match self.view().registry.members.get(&member) {
            Some(known) if known.is_leaving() => return Ok(true),
            Some(known) if known.pool.is_none() => return Ok(false),
            _ => {}
        }
        let request = leader_state.request(leader_state.time(&self.raft_status().voters).wall);
        let command = Command::SetStanding { id: member, standing: MemberStanding::Leaving };
        let proposal = Proposal { request, actor: Actor::Node(member), command };
        let bytes = codec::encode(&proposal).map_err(|_| LeaderError::TooLarge)?.len();
        let committed = self.lead_propose(proposal, bytes, self.timing.propose, Duration::ZERO).await?;
        Ok(!matches!(committed.outcome, Outcome::Refused(_)))
    }

    /// Whether a member's date is wrong, by what a majority of the voters says.
    fn is_off(&self, leader_state: &LeaderState, node: NodeId) -> bool {
        let off_by_ms = leader_state.off_by_ms(node, &self.raft_status().voters);
        off_by_ms.is_some_and(|off_by_ms| off_by_ms.unsigned_abs() > OFF_MS_MAX)
    }

    /// Hands leadership over if this node leads with a wrong date and another voter has the right one.
    pub(crate) async fn lead_with_right_date(&self) {
        let Some(leader_state) = self.leader_state().filter(|leader_state| self.is_off(leader_state, self.id)) else {
            return;
        };
        let Some(heir) = self.heir(&leader_state) else { return };
        tracing::error!("this node's date is off by more than a second from the other voters': it does not lead");
        if let Err(kept) = self.lead_transfer(Some(heir)).await {
            tracing::warn!(?kept, "leadership could not be handed over");
        }
    }

    /// The voter that may best take over.
    pub(crate) fn heir(&self, leader_state: &LeaderState) -> Option<NodeId> {
        let standing = self.raft_status();
        let view = self.view();
        let stays = |node: &NodeId| {
            let member = view.registry.members.get(node);
            member.is_none_or(|member| member.standing == machine::member::MemberStanding::Eligible)
        };
        standing
            .voters
            .iter()
            .copied()
            .filter(|node| *node != self.id && stays(node) && self.fit(leader_state, *node).is_ok())
            .filter(|node| !self.is_off(leader_state, *node))
            .max_by_key(|node| standing.matched.get(node).copied().unwrap_or(0))
    }
}

fn observe(leader_state: &Arc<LeaderState>, node: NodeId, voter: bool, at: At) -> Observed {
    let heard = leader_state.heard(node);
    let (reachable, now_us) = leader_state.look(|table, now_us| (table.reachable(node, now_us), now_us));
    let authority_ms = leader_state.lease_left_us(node).map(|us| us / 1000);
    let Some(heard) = heard else { return Observed { node, voter, authority_ms, ..Observed::default() } };
    let silent_us = now_us.saturating_sub(heard.at_us);
    let utc_ms = heard.said.utc_ms.saturating_add(silent_us / 1000);
    let offset = i128::from(utc_ms) - i128::from(at.wall.0);
    Observed {
        node,
        reachable,
        voter,
        enforced: heard.said.enforced,
        clock_offset_ms: i64::try_from(offset).ok(),
        certificate_authority_sha256: heard.said.authority_sha256,
        certificate_not_after_ms: heard.said.not_after_ms,
        silent_ms: Some(silent_us / 1000),
        authority_ms,
    }
}
