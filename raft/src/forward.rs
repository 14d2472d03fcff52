//! Forwards requests from any node to the leader, which may be this node, and retries when the leader changes, within
//! the caller's timeout. A proposal keeps its request id across attempts, so it is applied at most once. Once an
//! attempt may have been accepted, a later failure is reported as an unknown outcome, never as "not applied".

use crate::{
    adapt::engine::RaftStatus,
    codec,
    handle::{CommittedWrite, Fence, ProposeError, ReadError, TransferError, Usage},
    lead::{Committed, LeaderError, TransferFailure},
    node::Node,
    peers::Link,
    session::date::DateAcceptance,
    start::DialError,
    status::{FenceState, Observation},
};
use allowances::inject_bug;
use bytes::Bytes;
use machine::{
    Actor, At, Command, Name, Outcome, Proposal, RequestId, State, Tick, View, Wall, allowance::BucketId, limit::Rule,
    member::NodeId,
};
use proto::peer::{
    self, ConfirmDateRequest, DepartRequest, ObserveRequest, ProposeReply, ProposeRequest, ReadIndexRequest,
    TransferToRequest, leader_client::LeaderClient,
};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::Instant;
use tonic::{Code, Status, transport::Channel};

/// Delay before retrying the same leader.
const PAUSE: Duration = Duration::from_millis(25);

/// Extra time allowed for the network on a remote attempt.
const GRACE: Duration = Duration::from_millis(500);

/// Maximum buckets scanned when looking for nearly exhausted ones. The scan takes about 50 ms.
const BUCKET_SCAN_MAX: usize = 100_000;

/// How long a stopping node tries to leave the cluster. Long enough to cover an election.
const DEPART_TIMEOUT: Duration = Duration::from_secs(5);

/// A request to the leader.
#[derive(Clone)]
enum LeaderRequest {
    /// Commit a proposal.
    Propose { proposal: Box<Proposal>, encoded: Bytes, within: Duration, fence: Duration },
    /// Get the index that a read must have applied.
    ReadIndex,
    /// Get the leader's information about the members.
    Observe,
    /// Transfer leadership.
    Transfer(Option<NodeId>),
    /// Remove this node, which is stopping.
    Depart,
    /// Accept a step of the date for this admin, if it is the expected one.
    AcceptDate(Name, Option<u64>),
}

/// The leader's response.
enum LeaderReply {
    Proposed(Result<Committed, LeaderError>),
    Index(u64),
    Observation(Observation),
    Transferred(Result<NodeId, TransferFailure>),
    Departed(bool),
    DateAccepted(DateAcceptance),
}

/// The result of one attempt.
enum ForwardAttempt {
    /// The leader responded.
    Done(LeaderReply),
    /// The node is not the leader, could not be reached or rejected this node. The request had no effect.
    Elsewhere,
    /// The request was sent but got no response, so it may have had an effect.
    Lost,
}

/// Whether only a voter may submit this proposal: operators' commands, and the creation of operators.
pub(crate) const fn needs_vote(proposal: &Proposal) -> bool {
    matches!(proposal.actor, Actor::Operator(_)) || admits_operator(&proposal.command)
}

/// Whether the command gives an operator a certificate. The voter that the operator has reached proposes it.
const fn admits_operator(command: &Command) -> bool {
    matches!(
        command,
        Command::CreateOperator { .. }
            | Command::LogInOperator { .. }
            | Command::LogInTeamOperator(_)
            | Command::LogInSubject(_)
    )
}

/// Whether the leader takes this proposal from no other node: the writes of leader jobs, and of the bootstrap.
pub(crate) const fn is_leaders_own(proposal: &Proposal) -> bool {
    match (&proposal.actor, &proposal.command) {
        (Actor::Operator(_), _) | (Actor::Node(_), Command::AdmitMember { .. }) => false,
        (Actor::Node(_), command) => !command.is_own_report() && !admits_operator(command),
        (Actor::Bootstrap, _) => true,
    }
}

impl Node {
    /// See [`crate::Handle::propose`].
    pub(crate) async fn propose(
        &self,
        request: RequestId,
        actor: Actor,
        command: Command,
        fence: Fence,
    ) -> Result<CommittedWrite, ProposeError> {
        let began = Instant::now();
        let action = command.action();
        let proposal = Proposal { request, actor, command };
        let written = self.propose_until(began, proposal, fence).await;
        let result = match &written {
            Ok(CommittedWrite { outcome: Outcome::Refused(_), .. }) => "refused",
            Ok(_) => "done",
            Err(ProposeError::Unknown) => "unknown",
            Err(_) => "failed",
        };
        metrics::counter!(metric_names::RAFT_PROPOSALS_TOTAL, "action" => action, "result" => result).increment(1);
        written
    }

    async fn propose_until(
        &self,
        began: Instant,
        proposal: Proposal,
        fence: Fence,
    ) -> Result<CommittedWrite, ProposeError> {
        let max = crate::batch::PROPOSAL_BYTES_MAX as u64;
        let encoded = codec::encode(&proposal)
            .map_err(|_| ProposeError::TooLarge { bytes: codec::RECORD_BYTES_MAX as u64, max })?;
        let bytes = encoded.len() as u64;
        if bytes > max {
            return Err(ProposeError::TooLarge { bytes, max });
        }
        let mut deadline = began + self.timing.propose;
        // `perhaps`: an attempt may have been accepted. `done`: the write is committed, but its fence is not settled.
        let (mut perhaps, mut done) = (false, None);
        while Instant::now() < deadline {
            if !self.may_propose(&proposal) {
                if perhaps || done.is_some() {
                    // The write itself may have taken this node's vote. Only a voter can ask for its outcome, so the
                    // caller must get the time to try one.
                    break;
                }
                return Err(ProposeError::Learner);
            }
            if is_leaders_own(&proposal) && self.raft_status().leader.is_some_and(|leader| leader != self.id) {
                break;
            }
            let within = deadline - Instant::now();
            let (fence_within, end) = match done {
                Some(_) => (within, deadline),
                None => (fence.timeout(), deadline + fence.timeout()),
            };
            let question = LeaderRequest::Propose {
                proposal: Box::new(proposal.clone()),
                encoded: encoded.clone(),
                within,
                fence: fence_within,
            };
            let answer = match self.ask(end, question).await {
                ForwardAttempt::Done(LeaderReply::Proposed(answer)) => answer,
                ForwardAttempt::Done(_) | ForwardAttempt::Elsewhere => Err(LeaderError::NotLeader),
                ForwardAttempt::Lost => Err(LeaderError::Unknown),
            };
            match answer {
                Ok(Committed { outcome, index, fence: states, fence_lost }) => {
                    let elapsed_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
                    let written = CommittedWrite { outcome, index, fence: states, elapsed_ms };
                    if !fence_lost {
                        return Ok(written);
                    }
                    if done.is_none() {
                        deadline = Instant::now() + fence.timeout();
                    }
                    done = Some(written);
                }
                Err(LeaderError::NotLeader) => self.pause(deadline).await,
                Err(LeaderError::Unknown) => {
                    perhaps = true;
                    self.pause(deadline).await;
                }
                Err(_) if perhaps || done.is_some() => break,
                Err(LeaderError::Overloaded) => return Err(ProposeError::Overloaded),
                Err(LeaderError::DiskFull) => return Err(ProposeError::DiskFull),
                Err(LeaderError::TooLarge) => return Err(ProposeError::TooLarge { bytes, max }),
            }
            if self.is_stopping() {
                break;
            }
        }
        match done {
            Some(written) => Ok(written),
            None if perhaps => Err(ProposeError::Unknown),
            None if self.is_stopping() || self.raft_status().failed.is_some() => Err(ProposeError::Stopped),
            None => Err(ProposeError::NoLeader),
        }
    }

    /// Whether a leader would accept this proposal from this node, according to the local state. The leader may always
    /// propose.
    fn may_propose(&self, proposal: &Proposal) -> bool {
        let registry = &self.view().registry;
        let is_known = registry.is_initialized() && self.id < registry.next_member;
        // Right after startup, Raft has not reported the voters yet.
        let standing = self.raft_status();
        let votes = standing.voters.is_empty() || standing.voters.contains(&self.id);
        let is_trusted = self.is_eligible(self.id) && (votes || !needs_vote(proposal));
        !is_known || is_trusted || proposal.command.is_own_report() || self.leader_state().is_some()
    }

    /// See [`crate::Handle::read`].
    pub(crate) async fn read(&self) -> Result<Arc<View>, ReadError> {
        inject_bug!(StaleReads, return Ok(self.view()));
        let deadline = Instant::now() + self.timing.read;
        let Some(LeaderReply::Index(index)) = self.ask_until(deadline, LeaderRequest::ReadIndex).await else {
            return Err(self.why_no_answer());
        };
        let mut applied = self.watch_applied();
        let caught_up = applied.wait_for(|applied| applied.index() >= index);
        match tokio::time::timeout_at(deadline, caught_up).await {
            Ok(Ok(applied)) => Ok(Arc::clone(&applied.view)),
            Ok(Err(_)) => Err(ReadError::Stopped),
            Err(_) => Err(ReadError::Behind),
        }
    }

    /// See [`crate::Handle::usage`].
    pub(crate) async fn usage(&self, id: &BucketId) -> Result<Usage, ReadError> {
        self.read().await?;
        Ok(self.usage_here(&self.applied().state, id))
    }

    /// See [`crate::Handle::nearly_used`].
    pub(crate) fn nearly_used(&self, most: usize) -> Vec<(BucketId, Usage)> {
        let applied = self.applied();
        let known = applied.state.buckets.buckets.keys().take(BUCKET_SCAN_MAX);
        let mut found: Vec<_> = known.map(|id| (id.clone(), self.usage_here(&applied.state, id))).collect();
        let left = |usage: &Usage| {
            let held: u64 = usage.outstanding.iter().fold(0, |sum, (_, amount)| sum.saturating_add(*amount));
            usage.available.saturating_add(held).saturating_mul(1000) / usage.limit_value.max(1)
        };
        found.retain(|(_, usage)| usage.limit_value > 0 && left(usage) <= 200);
        found.sort_by_key(|(_, usage)| left(usage));
        found.truncate(most);
        found
    }

    pub(crate) fn usage_here(&self, state: &State, id: &BucketId) -> Usage {
        let at = state.at.max(self.time());
        let divided = state.buckets.peek_divided(&state.registry, at, id);
        let Some(bucket) = divided.or_else(|| state.buckets.peek(&state.registry, at, id)) else {
            return crate::holdings::place_usage(state, at, id).unwrap_or_default();
        };
        let mut outstanding: BTreeMap<NodeId, u64> = BTreeMap::new();
        for allowance in bucket.allowances().values().filter(|allowance| !allowance.expired) {
            let of_node = outstanding.entry(allowance.node).or_default();
            *of_node = of_node.saturating_add(allowance.left());
        }
        // Only its node knows how much is left in a standing share, so count the share as full.
        for share in bucket.shares().iter() {
            let of_node = outstanding.entry(share.node).or_default();
            *of_node = of_node.saturating_add(share.burst.into());
        }
        Usage {
            limit_value: bucket.rule().burst(),
            available: bucket.available(),
            outstanding: outstanding.into_iter().filter(|(_, amount)| *amount > 0).collect(),
            window_end: matches!(bucket.rule(), Rule::Quota(_)).then(|| bucket.window_end()),
            quota: state.buckets.peek_quota(&state.registry, at, id).map(|bucket| bucket.quota_use()),
            places: None,
            divided_by: state
                .buckets
                .divisions
                .get(&id.limit)
                .filter(|_| bucket.rule().window().is_none())
                .map(|it| it.one_of()),
        }
    }

    /// See [`crate::Handle::observe`].
    pub(crate) async fn observe(&self) -> Result<Observation, ReadError> {
        let deadline = Instant::now() + self.timing.read;
        match self.ask_until(deadline, LeaderRequest::Observe).await {
            Some(LeaderReply::Observation(observation)) => Ok(observation),
            _ => Err(self.why_no_answer()),
        }
    }

    /// See [`crate::Handle::transfer_leader`].
    pub(crate) async fn transfer_leader(&self, to: Option<NodeId>) -> Result<NodeId, TransferError> {
        let deadline = Instant::now() + self.timing.propose;
        match self.ask_until(deadline, LeaderRequest::Transfer(to)).await {
            Some(LeaderReply::Transferred(Ok(leader))) => Ok(leader),
            Some(LeaderReply::Transferred(Err(TransferFailure::Refused(why)))) => Err(TransferError::Refused(why)),
            Some(LeaderReply::Transferred(Err(TransferFailure::TimedOut))) => Err(TransferError::TimedOut),
            _ if self.is_stopping() => Err(TransferError::Stopped),
            _ => Err(TransferError::NoLeader),
        }
    }

    /// See [`crate::Handle::accept_date`].
    pub(crate) async fn accept_date(&self, admin: Name, expected_ms: Option<u64>) -> Result<DateAcceptance, ReadError> {
        let deadline = Instant::now() + self.timing.propose;
        match self.ask_until(deadline, LeaderRequest::AcceptDate(admin, expected_ms)).await {
            Some(LeaderReply::DateAccepted(acceptance)) => Ok(acceptance),
            _ => Err(self.why_no_answer()),
        }
    }

    /// Asks the cluster to remove this node, which is stopping. Returns whether it was removed.
    pub(crate) async fn depart(&self) -> bool {
        let deadline = Instant::now() + DEPART_TIMEOUT;
        while Instant::now() < deadline {
            if let ForwardAttempt::Done(LeaderReply::Departed(removed)) =
                self.ask(deadline, LeaderRequest::Depart).await
            {
                return removed;
            }
            self.pause(deadline).await;
        }
        tracing::warn!(
            "this node could not leave the cluster: it will be removed after being silent for `learner_expiry`"
        );
        false
    }

    fn why_no_answer(&self) -> ReadError {
        if self.is_stopping() || self.raft_status().failed.is_some() { ReadError::Stopped } else { ReadError::NoLeader }
    }

    /// Retries until there is a response or the deadline passes. Only for idempotent requests.
    async fn ask_until(&self, deadline: Instant, question: LeaderRequest) -> Option<LeaderReply> {
        while Instant::now() < deadline && !self.is_stopping() {
            if let ForwardAttempt::Done(answer) = self.ask(deadline, question.clone()).await {
                return Some(answer);
            }
            self.pause(deadline).await;
        }
        None
    }

    /// Makes one attempt with the current leader. Gives up if the leader changes.
    async fn ask(&self, deadline: Instant, question: LeaderRequest) -> ForwardAttempt {
        let mut standing = self.watch_raft_status();
        let Some(leader) = standing.borrow_and_update().leader else { return ForwardAttempt::Elsewhere };
        if leader == self.id {
            // No timeout needed: the leader's own work is bounded, and it notices when its leadership ends.
            return self.ask_here(question).await.map_or(ForwardAttempt::Elsewhere, ForwardAttempt::Done);
        }
        let link = match self.link_to_leader(leader).await {
            Ok(link) => link,
            Err(error) => {
                tracing::debug!(leader, %error, "the leader is not reachable");
                return ForwardAttempt::Elsewhere;
            }
        };
        let client = LeaderClient::new(link.channel.clone())
            .max_decoding_message_size(crate::adapt::network::MESSAGE_BYTES_MAX)
            .max_encoding_message_size(crate::adapt::network::MESSAGE_BYTES_MAX);
        let another = async {
            let moved = |now: &Arc<RaftStatus>| now.leader.is_some_and(|now| now != leader) || now.failed.is_some();
            // An error means that Raft has stopped on this node, which then knows of no leader.
            let _: Result<_, _> = standing.wait_for(moved).await.map(drop);
        };
        tokio::select! {
            answer = self.ask_there(client, question) => match answer {
                Ok(Some(answer)) => ForwardAttempt::Done(answer),
                Ok(None) => ForwardAttempt::Elsewhere,
                Err(status) if matches!(status.code(), Code::PermissionDenied | Code::Unauthenticated) => {
                    tracing::warn!(leader, why = status.message(), "the leader rejects this node");
                    ForwardAttempt::Elsewhere
                }
                Err(status) => {
                    tracing::debug!(leader, code = ?status.code(), why = status.message(), "no response");
                    self.peers.blame(&link, &status);
                    ForwardAttempt::Lost
                }
            },
            () = another => ForwardAttempt::Lost,
            () = tokio::time::sleep_until(deadline + GRACE) => ForwardAttempt::Lost,
        }
    }

    /// The channel to the leader. A dial that gets no response ends when another node leads.
    pub(crate) async fn link_to_leader(&self, leader: NodeId) -> Result<Link, DialError> {
        tokio::select! {
            biased;
            link = self.peers.link(leader) => link,
            () = self.succeeded(leader) => Err(DialError("the leader has changed".to_owned())),
        }
    }

    /// Resolves when this leader has a successor, or Raft has stopped.
    pub(crate) async fn succeeded(&self, leader: NodeId) {
        let _: Result<_, _> = self.watch_leader().wait_for(|now| now.is_some_and(|now| now != leader)).await.map(drop);
    }

    /// Waits for a new leader, or for the retry delay.
    async fn pause(&self, deadline: Instant) {
        let mut standing = self.watch_raft_status();
        let until = deadline.min(Instant::now() + PAUSE);
        let leader = standing.borrow_and_update().leader;
        let another = async {
            let found = standing.wait_for(|now| now.leader.is_some() && now.leader != leader).await.is_ok();
            if !found {
                // Raft has stopped on this node, so it will never learn of another leader.
                std::future::pending::<()>().await;
            }
        };
        // Retry in either case.
        let _: Result<_, _> = tokio::time::timeout_at(until, another).await;
    }

    /// Handles the request locally; `None` if this node is not the leader.
    async fn ask_here(&self, question: LeaderRequest) -> Option<LeaderReply> {
        match question {
            LeaderRequest::Propose { proposal, encoded, within, fence } => {
                Some(LeaderReply::Proposed(self.lead_propose(*proposal, encoded.len(), within, fence).await))
            }
            LeaderRequest::ReadIndex => self.lead_read_index().await.map(LeaderReply::Index),
            LeaderRequest::Observe => self.lead_observe().map(LeaderReply::Observation),
            LeaderRequest::Transfer(to) => match self.lead_transfer(to).await {
                Err(TransferFailure::NotLeader) => None,
                transferred => Some(LeaderReply::Transferred(transferred)),
            },
            LeaderRequest::Depart => self.lead_depart(self.id).await.ok().map(LeaderReply::Departed),
            LeaderRequest::AcceptDate(admin, expected_ms) => {
                self.lead_accept_date(&admin, expected_ms).await.ok().map(LeaderReply::DateAccepted)
            }
        }
    }

    /// Sends the request to another node; `None` if that node is not the leader.
    async fn ask_there(
        &self,
        mut client: LeaderClient<Channel>,
        question: LeaderRequest,
    ) -> Result<Option<LeaderReply>, Status> {
        match question {
            LeaderRequest::Propose { encoded, within, fence, .. } => {
                let (timeout_ms, fence_timeout_ms) = (millis(within), millis(fence));
                let request = ProposeRequest { proposal: encoded, timeout_ms, fence_timeout_ms };
                let reply = client.propose(request).await?.into_inner();
                if self.leads_not(reply.not_leader, reply.leader, &reply.leader_address) {
                    return Ok(None);
                }
                Ok(Some(LeaderReply::Proposed(proposed(&reply)?)))
            }
            LeaderRequest::ReadIndex => {
                let reply = client.read_index(ReadIndexRequest {}).await?.into_inner();
                if self.leads_not(reply.not_leader, reply.leader, &reply.leader_address) {
                    return Ok(None);
                }
                Ok(Some(LeaderReply::Index(reply.index)))
            }
            LeaderRequest::Observe => {
                let reply = client.observe(ObserveRequest {}).await?.into_inner();
                if self.leads_not(reply.not_leader, reply.leader, &reply.leader_address) {
                    return Ok(None);
                }
                Ok(Some(LeaderReply::Observation(Observation {
                    leader: reply.leader,
                    term: reply.term,
                    last_index: reply.last_index,
                    at: At { tick: Tick(reply.tick_us), wall: Wall(reply.wall_ms) },
                    settled: reply.settled,
                    held: reply.held,
                    members: reply.members.into_iter().map(Into::into).collect(),
                })))
            }
            LeaderRequest::Transfer(to) => {
                let reply = client.transfer_to(TransferToRequest { to: to.unwrap_or(0) }).await?.into_inner();
                if self.leads_not(reply.not_leader, reply.leader, &reply.leader_address) {
                    return Ok(None);
                }
                Ok(Some(LeaderReply::Transferred(match reply.refused {
                    _ if reply.timed_out => Err(TransferFailure::TimedOut),
                    why if why.is_empty() => Ok(reply.leader),
                    why => Err(TransferFailure::Refused(why)),
                })))
            }
            LeaderRequest::Depart => {
                let reply = match client.depart(DepartRequest {}).await {
                    // An earlier attempt succeeded, and the cluster has since forgotten this node.
                    Err(status) if status.code() == Code::NotFound => return Ok(Some(LeaderReply::Departed(true))),
                    reply => reply?.into_inner(),
                };
                if self.leads_not(reply.not_leader, reply.leader, &reply.leader_address) {
                    return Ok(None);
                }
                Ok(Some(LeaderReply::Departed(reply.removed)))
            }
            LeaderRequest::AcceptDate(admin, expected_ms) => {
                let request = ConfirmDateRequest { operator: admin.to_string(), expected_ms };
                let reply = client.confirm_date(request).await?.into_inner();
                let peer::ConfirmDateReply { wall_ms, accepted_ms, unexpected_ms, .. } = reply;
                let acceptance = DateAcceptance { wall: Wall(wall_ms), accepted_ms, unexpected_ms };
                let leads = !self.leads_not(reply.not_leader, reply.leader, &reply.leader_address);
                Ok(leads.then_some(LeaderReply::DateAccepted(acceptance)))
            }
        }
    }

    /// Returns `not_leader`. If it is set, records the leader's address from the response.
    fn leads_not(&self, not_leader: bool, leader: NodeId, address: &str) -> bool {
        if not_leader {
            self.peers.tell(leader, address.to_owned());
        }
        not_leader
    }
}

pub(crate) fn millis(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis()).unwrap_or(u32::MAX)
}

pub(crate) fn proposed(reply: &ProposeReply) -> Result<Result<Committed, LeaderError>, Status> {
    match reply.declined() {
        peer::Declined::Unspecified => {}
        peer::Declined::Overloaded => return Ok(Err(LeaderError::Overloaded)),
        peer::Declined::DiskFull => return Ok(Err(LeaderError::DiskFull)),
        peer::Declined::TooLarge => return Ok(Err(LeaderError::TooLarge)),
        peer::Declined::Unknown => return Ok(Err(LeaderError::Unknown)),
    }
    let outcome = codec::decode(&reply.outcome).map_err(|error| Status::data_loss(error.to_string()))?;
    let fence = reply.fence.iter().map(|fenced| (fenced.node, FenceState::from(fenced.state()))).collect();
    Ok(Ok(Committed { outcome, index: reply.index, fence, fence_lost: reply.fence_lost }))
}
