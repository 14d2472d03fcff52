//! Operations that only the leader can perform. They serve this node's own handle and requests from other nodes alike.

use crate::{
    batch::{ACQUIRE_BYTES_MAX, BatchError, PROPOSAL_BYTES_MAX},
    bugs, codec,
    node::Node,
    session::leader_state::LeaderState,
    status::{FenceState, Observation, Observed},
    timing::Delays,
};
use ::session::lease_table::ProcessId;
use allowances::inject_bug;
use machine::{
    Actor, At, Command, Outcome, Proposal,
    allowance::{Acquire, AcquireReply},
    member::{MemberStanding, NodeId},
};
use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

/// A voter may receive leadership if it lags by at most this many log entries.
pub(crate) const CAUGHT_UP_LAG_MAX: u64 = 256;

/// A handover may take this many election timeouts, and this many syncs on top.
const TRANSFER_STEPS: (u32, u32) = (4, 8);

/// A proposal that was committed and applied.
#[derive(Clone, Debug)]
pub(crate) struct Committed {
    pub(crate) outcome: Outcome,
    pub(crate) index: u64,
    pub(crate) fence: Vec<(NodeId, FenceState)>,
    /// Whether this node lost leadership before the fence was settled. The next leader can settle it.
    pub(crate) fence_lost: bool,
}

/// Why leadership was not transferred.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TransferFailure {
    /// This node is not the leader.
    NotLeader,
    /// The transfer was declined, for this reason.
    Refused(String),
    /// No other node became leader in time.
    TimedOut,
}

/// A lease, as the leader grants it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LeaseGrant {
    pub(crate) ttl_us: u64,
    pub(crate) read_index: u64,
}

/// Why the leader has no outcome for a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaderError {
    /// This node is not, or no longer, the leader. Not applied.
    NotLeader,
    /// The proposal queue is full. Not applied.
    Overloaded,
    /// Disk space is low. Not applied.
    DiskFull,
    /// The request exceeds the size limit. Not applied.
    TooLarge,
    /// The request may have been applied.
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
    /// Commits a proposal, and waits for the fence.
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
        if self.step_down_if_disk_low().await {
            return Err(LeaderError::NotLeader);
        }
        if !self.has_room(&leader_state, &proposal, bytes) {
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
        let (outcome, index) = self.commit(&leader_state, proposal, bytes, within).await?;
        let mut committed = Committed { outcome, index, fence: Vec::new(), fence_lost: false };
        inject_bug!(AcknowledgesBeforeTheFence, return Ok(bugs::unfenced(self, committed.outcome, index)));
        if !fence_within.is_zero() && !matches!(committed.outcome, Outcome::Refused(_)) {
            let began = Instant::now();
            // Fetch the leader state again after the commit. A leader state that ended before the commit lacks the
            // grants made between its end and the write.
            let now = self.leader_state();
            // The fence covers all members, including leaving ones. A node that joins later starts from a state that
            // has this entry.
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
            metrics::histogram!(metric_names::RAFT_FENCE_SECONDS).record(began.elapsed().as_secs_f64());
        }
        Ok(committed)
    }

    /// Whether a command removes this node's own vote. Another node should be leading when it is applied: followers
    /// usually accept nothing from a removed leader, and would have to wait for an election timeout.
    fn ends_own_vote(&self, command: &Command) -> bool {
        matches!(command, Command::SetStanding { id, standing } if *id == self.id && *standing != MemberStanding::Eligible)
            || matches!(command, Command::RemoveMember { id, .. } if *id == self.id)
    }

    /// Serves a node's allowance request.
    pub(crate) async fn lead_acquire(&self, acquire: Acquire, bytes: usize) -> Result<AcquireReply, LeaderError> {
        if bytes > ACQUIRE_BYTES_MAX {
            return Err(LeaderError::TooLarge);
        }
        self.leader_state().ok_or(LeaderError::NotLeader)?;
        Ok(self.batcher.acquire(acquire, bytes).await?)
    }

    /// Grants a member a lease in response to the report that just arrived. `None` if the member must not get one, or
    /// if no majority confirms this node's leadership. The guarantee depends on the order of the steps.
    pub(crate) async fn lead_grant(
        &self,
        leader_state: &LeaderState,
        member: NodeId,
        process: ProcessId,
    ) -> Option<LeaseGrant> {
        let stays = || {
            let view = self.view();
            view.registry.members.get(&member).is_some_and(|member| !member.is_leaving())
        };
        // A grant to a leaving member would only delay the time at which it can be forgotten.
        if !stays() {
            return None;
        }
        // Record the grant first: any later fence either waits for this lease or is for a write that `read_index`
        // covers.
        if !leader_state.grant(member, process) {
            return None;
        }
        // Check again: if the member is still not leaving, any later decision to forget it will see the recorded grant.
        if !stays() {
            return None;
        }
        // This node is one of the majority that confirms the lease, so its vote must tell a successor of it.
        self.horizon.adopt(leader_state.lease_us()).await.ok()?;
        // Then get the read index, confirmed by a quorum round that starts after the report arrived.
        let read_index = self.shared_read_index(leader_state).await?;
        // Grant nothing once this leadership has ended: the next leader only assumes grants made up to its own start.
        let lasts = self.leader_state().is_some_and(|now| now.leader_term == leader_state.leader_term);
        lasts.then(|| LeaseGrant { ttl_us: leader_state.lease_us(), read_index })
    }

    /// The read index of a quorum round that begins after this call, and serves all renewals that wait for it.
    async fn shared_read_index(&self, leader_state: &LeaderState) -> Option<u64> {
        inject_bug!(GrantsWithoutAMajority, return Some(self.applied().index()));
        let prepare = || {
            let (engine, patience) = (self.engine.clone(), self.timing.silence / 2);
            // A node sends no report while it waits for a reply. A new entry therefore ends the wait for further
            // renewals, which would delay its fence.
            let mut status = engine.watch();
            status.mark_unchanged();
            let hurry = async move { drop(status.changed().await) };
            (hurry, async move { tokio::time::timeout(patience, engine.read_index()).await.ok()?.ok() })
        };
        leader_state.rounds.join(self.timing.round_gap(), prepare).await
    }

    /// Whether this node and a majority of the voters have disk space for a command.
    fn has_room(&self, leader_state: &LeaderState, proposal: &Proposal, bytes: usize) -> bool {
        let status = self.raft_status();
        let said: Vec<_> = status.voters.iter().filter_map(|voter| Some(leader_state.heard(*voter)?.said)).collect();
        let is_half = |count: usize| count * 2 >= status.voters.len().max(1);
        let is_low = self.disk_low() || is_half(said.iter().filter(|said| said.disk_low).count());
        !is_half(said.iter().filter(|said| said.disk_full).count()) && self.disk.admits(is_low, proposal, bytes)
    }

    /// The index that a read must have applied; `None` if no majority confirms this node's leadership.
    pub(crate) async fn lead_read_index(&self) -> Option<u64> {
        self.leader_state()?;
        self.engine.read_index().await.ok()
    }

    /// The leader's information about the members. `None` if this node is not the leader or has lost contact with a
    /// majority: its information is then stale, and it may have a successor.
    pub(crate) fn lead_observe(&self) -> Option<Observation> {
        let leader_state = self.leader_state()?;
        self.engine.quorum_heard_ms().filter(|ms| u128::from(*ms) <= self.timing.silence.as_millis())?;
        let standing = self.raft_status();
        let at = leader_state.time(&standing.voters);
        let view = self.view();
        let nodes: BTreeSet<NodeId> = view.registry.members.keys().chain(standing.peers.keys()).copied().collect();
        let voter = |node: &NodeId| standing.voters.contains(node);
        let members = nodes
            .iter()
            .map(|node| Observed {
                unreachable_address: self.wrong_address(&leader_state, *node).unwrap_or_default(),
                ..observe(&leader_state, *node, voter(node), at)
            })
            .collect();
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

    /// Transfers leadership and waits until another node is the leader.
    pub(crate) async fn lead_transfer(&self, to: Option<NodeId>) -> Result<NodeId, TransferFailure> {
        let leader_state = self.leader_state().ok_or(TransferFailure::NotLeader)?;
        let to = match to {
            Some(to) => self.fit(&leader_state, to).map(|()| to).map_err(TransferFailure::Refused)?,
            None => self
                .heir(&leader_state)
                .ok_or_else(|| TransferFailure::Refused("no other voter is reachable and up to date".to_owned()))?,
        };
        if to == self.id {
            return Ok(to);
        }
        tracing::info!(to, name = self.name_of(to), "handing over leadership");
        self.hand_over(to, self.timing.election_max).await
    }

    /// Hands leadership to a voter, and waits until another node is the leader. This node has the longest log and would
    /// win, so it does not campaign for `abstention`, and for as long as the disks may need on top.
    pub(crate) async fn hand_over(&self, to: NodeId, abstention: Duration) -> Result<NodeId, TransferFailure> {
        let its_sync = self.leader_state().and_then(|leader_state| leader_state.heard(to)?.said.delays.sync);
        let sync = its_sync.max(self.delays().sync).unwrap_or_default().min(self.timing.room().sync);
        let syncs = sync * TRANSFER_STEPS.1;
        self.pace.abstain(abstention + syncs);
        self.engine.transfer(to).await.map_err(|_| TransferFailure::NotLeader)?;
        let mut standing = self.watch_raft_status();
        let led_by_another = standing.wait_for(|now| now.leader.is_some_and(|leader| leader != self.id));
        match tokio::time::timeout(self.timing.election_max * TRANSFER_STEPS.0 + syncs, led_by_another).await {
            Ok(Ok(now)) => Ok(now.leader.unwrap_or(to)),
            _ => Err(TransferFailure::TimedOut),
        }
    }

    /// Checks that leadership can be transferred to `to`. The error gives the reason if not.
    pub(crate) fn fit(&self, leader_state: &LeaderState, to: NodeId) -> Result<(), String> {
        let standing = self.raft_status();
        if to == self.id {
            return Ok(());
        }
        let name = self.name_of(to);
        if !standing.voters.contains(&to) {
            return Err(format!("{name} has no vote"));
        }
        if !leader_state.with_table(|table, now_us| table.reachable(to, now_us))
            || !self.engine.is_followed_by(to, self.timing.silence)
        {
            return Err(format!("{name} is not reachable"));
        }
        let behind = standing.last_index.saturating_sub(self.engine.matched(to));
        if behind > CAUGHT_UP_LAG_MAX {
            return Err(format!("{name} is {behind} log entries behind"));
        }
        Ok(())
    }

    /// Removes a stopping pool member at its own request. Returns whether the member is removed. Members outside a pool
    /// stay until an operator removes them.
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

    /// Transfers leadership if this leader's disk is nearly full and another voter's is not. Returns whether it did. A
    /// write cannot wait for the periodic handover.
    async fn step_down_if_disk_low(&self) -> bool {
        let Some(leader_state) = self.leader_state().filter(|_| self.disk.check()) else { return false };
        let Some(heir) = self.heir(&leader_state).filter(|heir| self.merits(&leader_state, *heir).has_disk_space)
        else {
            return false;
        };
        tracing::warn!("this node's disk is nearly full: handing over leadership");
        let handed = self.lead_transfer(Some(heir)).await;
        handed.inspect_err(|kept| tracing::warn!(?kept, "leadership could not be handed over")).is_ok()
    }

    /// The best voter to take over leadership.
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
            .max_by_key(|node| (self.merits(leader_state, *node), self.engine.matched(*node)))
    }
}

fn observe(leader_state: &Arc<LeaderState>, node: NodeId, voter: bool, at: At) -> Observed {
    let heard = leader_state.heard(node);
    let (reachable, now_us) = leader_state.with_table(|table, now_us| (table.reachable(node, now_us), now_us));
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
        disk_low: heard.said.disk_low,
        unreachable_address: String::new(),
        delays: if reachable { heard.said.delays } else { Delays::default() },
    }
}
