//! The gRPC service for requests from nodes to the leader. The node's own methods do the work; this module converts to
//! and from messages.

use crate::{
    adapt::network::MESSAGE_BYTES_MAX,
    batch::ACQUIRE_BYTES_MAX,
    codec,
    electorate::AuthenticatedNode,
    forward::{is_leaders_own, needs_vote},
    lead::{Committed, LeaderError, TransferFailure},
    node::Node,
    session::{
        leader_state::{LeaderState, Recalls, recalled},
        progress::ReportedProgress,
        renewals::Renewals,
        succession,
        table::MemberReport,
    },
    status::{FenceState, Observed},
    timing::{Delays, micros},
};
use ::session::{date::ClusterDate, lease_table::ProcessId};
use bytes::Bytes;
use futures::{
    future::BoxFuture,
    stream::{self, BoxStream, StreamExt},
};
use machine::{
    Actor, Name, Proposal,
    allowance::Acquire,
    member::{MemberSpec, NodeId},
};
use proto::peer::{
    self, Advice, ConfirmDateReply, ConfirmDateRequest, DepartReply, DepartRequest, Fenced, ObserveReply,
    ObserveRequest, ProposeReply, ProposeRequest, ReadIndexReply, ReadIndexRequest, Report, TransferToReply,
    TransferToRequest, leader_server,
};
use std::{
    num::NonZeroU64,
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::{sync::broadcast, time::Instant};
use tonic::{Request, Response, Status, Streaming};

/// Upper limit on the timeouts that a caller may request.
const PATIENCE_MAX: Duration = Duration::from_secs(60);

/// The size of a SHA-256 digest.
const DIGEST_BYTES: usize = 32;

/// The leader's gRPC service for members. Holds the node weakly: a server that outlives the node responds that it has
/// stopped.
#[derive(Clone)]
pub struct LeaderService {
    node: Weak<Node>,
}

impl LeaderService {
    pub(crate) fn new(node: &Arc<Node>) -> Self {
        Self { node: Arc::downgrade(node) }
    }

    pub(crate) fn server(self) -> leader_server::LeaderServer<Self> {
        leader_server::LeaderServer::new(self)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }

    fn node(&self) -> Result<Arc<Node>, Status> {
        self.node.upgrade().ok_or_else(|| Status::unavailable("this node has stopped"))
    }
}

fn millis(ms: u32) -> Duration {
    Duration::from_millis(ms.into()).min(PATIENCE_MAX)
}

fn decode<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<T, Status> {
    codec::decode(bytes).map_err(|error| Status::invalid_argument(error.to_string()))
}

fn encode<T: serde::Serialize>(value: &T) -> Result<Bytes, Status> {
    codec::encode(value).map_err(|error| Status::internal(error.to_string()))
}

/// Rejects a proposal that its caller may not make. The actor in the log is either the authenticated caller, or an
/// operator that a voter has authenticated: a voter holds the cluster's CA key and is as trusted as an admin. A member
/// that is eligible but not yet a voter cannot act for operators. Any member may report what it has served. All other
/// node commands are proposed by the leader itself.
fn permit(node: &Node, caller: AuthenticatedNode, proposal: &Proposal) -> Result<(), Status> {
    if let (Actor::Node(actor), true) = (&proposal.actor, proposal.command.is_own_report()) {
        let state = &node.applied().state;
        // A learner must not fill the tables of requests and audit entries.
        let has_room = node.is_eligible(caller.node) || state.requests.len() < machine::cap::REQUESTS_MAX / 8;
        if !has_room {
            return Err(Status::permission_denied("the cluster cannot accept this report now"));
        }
        return caller.speaks_for(*actor);
    }
    if !node.is_eligible(caller.node) {
        return Err(Status::permission_denied(format!("node {} has no vote and cannot propose", caller.node)));
    }
    if needs_vote(proposal) && !node.raft_status().voters.contains(&caller.node) {
        let what = format!("node {} does not vote yet and cannot act for an operator", caller.node);
        return Err(Status::permission_denied(what));
    }
    if is_leaders_own(proposal) {
        return Err(Status::permission_denied(format!("only the leader may propose {}", proposal.command.action())));
    }
    match &proposal.actor {
        Actor::Node(actor) => caller.speaks_for(*actor),
        Actor::Operator(_) | Actor::Bootstrap => Ok(()),
    }
}

#[tonic::async_trait]
impl leader_server::Leader for LeaderService {
    type SessionStream = BoxStream<'static, Result<Advice, Status>>;

    async fn propose(&self, request: Request<ProposeRequest>) -> Result<Response<ProposeReply>, Status> {
        let node = self.node()?;
        let caller = AuthenticatedNode::of(&request)?;
        let ProposeRequest { proposal, fence_timeout_ms, timeout_ms } = request.into_inner();
        let bytes = proposal.len();
        let proposal: Proposal = decode(&proposal)?;
        permit(&node, caller, &proposal)?;
        let answer = node.lead_propose(proposal, bytes, millis(timeout_ms), millis(fence_timeout_ms)).await;
        let mut reply = ProposeReply::default();
        match answer {
            Ok(Committed { outcome, index, fence, fence_lost }) => {
                let outcome = encode(&outcome)?;
                let fence = fence.into_iter().map(|(node, state)| Fenced { node, state: state.into() }).collect();
                reply = ProposeReply { outcome, index, fence, fence_lost, ..reply };
            }
            Err(LeaderError::NotLeader) => {
                let (leader, leader_address) = node.leader_hint();
                reply = ProposeReply { not_leader: true, leader, leader_address, ..reply };
            }
            Err(LeaderError::Overloaded) => reply.set_declined(peer::Declined::Overloaded),
            Err(LeaderError::DiskFull) => reply.set_declined(peer::Declined::DiskFull),
            Err(LeaderError::TooLarge) => reply.set_declined(peer::Declined::TooLarge),
            Err(LeaderError::Unknown) => reply.set_declined(peer::Declined::Unknown),
        }
        Ok(Response::new(reply))
    }

    async fn read_index(&self, request: Request<ReadIndexRequest>) -> Result<Response<ReadIndexReply>, Status> {
        let node = self.node()?;
        AuthenticatedNode::of(&request)?;
        let mut reply = ReadIndexReply::default();
        if let Some(index) = node.lead_read_index().await {
            reply.index = index;
        } else {
            let (leader, leader_address) = node.leader_hint();
            reply = ReadIndexReply { not_leader: true, leader, leader_address, ..reply };
        }
        Ok(Response::new(reply))
    }

    async fn session(&self, request: Request<Streaming<Report>>) -> Result<Response<Self::SessionStream>, Status> {
        let node = self.node()?;
        let proved = AuthenticatedNode::of(&request)?;
        let leader_state =
            node.leader_state().ok_or_else(|| Status::failed_precondition("this node is not the leader"))?;
        let session = MemberSession {
            node: Arc::downgrade(&node),
            proved,
            recalls: leader_state.recalls(),
            leader_state,
            renewals: Renewals::default(),
            progress: ReportedProgress::default(),
            reports: request.into_inner(),
            advice: None,
            answer: None,
        };
        let advice = stream::try_unfold(session, async |mut session| {
            let advice = session.next().await?;
            Ok(advice.map(|advice| (advice, session)))
        });
        Ok(Response::new(advice.boxed()))
    }

    async fn observe(&self, request: Request<ObserveRequest>) -> Result<Response<ObserveReply>, Status> {
        let node = self.node()?;
        AuthenticatedNode::of(&request)?;
        let Some(observation) = node.lead_observe() else {
            let (leader, leader_address) = node.leader_hint();
            return Ok(Response::new(ObserveReply { not_leader: true, leader, leader_address, ..Default::default() }));
        };
        Ok(Response::new(ObserveReply {
            leader: observation.leader,
            term: observation.term,
            last_index: observation.last_index,
            tick_us: observation.at.tick.0,
            wall_ms: observation.at.wall.0,
            settled: observation.settled,
            held: observation.held,
            members: observation.members.into_iter().map(Into::into).collect(),
            ..Default::default()
        }))
    }

    async fn transfer_to(&self, request: Request<TransferToRequest>) -> Result<Response<TransferToReply>, Status> {
        let node = self.node()?;
        AuthenticatedNode::of(&request)?;
        let to = Some(request.into_inner().to).filter(|to| *to != 0);
        let mut reply = TransferToReply::default();
        match node.lead_transfer(to).await {
            Ok(to) => reply.leader = to,
            Err(TransferFailure::NotLeader) => {
                let (leader, leader_address) = node.leader_hint();
                reply = TransferToReply { not_leader: true, leader, leader_address, ..reply };
            }
            Err(TransferFailure::Refused(why)) => reply.refused = why,
            Err(TransferFailure::TimedOut) => reply.timed_out = true,
        }
        Ok(Response::new(reply))
    }

    async fn confirm_date(&self, request: Request<ConfirmDateRequest>) -> Result<Response<ConfirmDateReply>, Status> {
        let node = self.node()?;
        let caller = AuthenticatedNode::of(&request)?;
        if !node.raft_status().voters.contains(&caller.node) {
            let what = format!("node {} does not vote and cannot act for an operator", caller.node);
            return Err(Status::permission_denied(what));
        }
        let ConfirmDateRequest { operator, expected_ms } = request.into_inner();
        let operator = Name::new(&operator).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let reply = if let Ok(done) = node.lead_accept_date(&operator, expected_ms).await {
            let (accepted_ms, unexpected_ms) = (done.accepted_ms, done.unexpected_ms);
            ConfirmDateReply { wall_ms: done.wall.0, accepted_ms, unexpected_ms, ..ConfirmDateReply::default() }
        } else {
            let (leader, leader_address) = node.leader_hint();
            ConfirmDateReply { not_leader: true, leader, leader_address, ..ConfirmDateReply::default() }
        };
        Ok(Response::new(reply))
    }

    async fn depart(&self, request: Request<DepartRequest>) -> Result<Response<DepartReply>, Status> {
        let node = self.node()?;
        let caller = AuthenticatedNode::of(&request)?;
        match node.lead_depart(caller.node).await {
            Ok(removed) => Ok(Response::new(DepartReply { removed, ..DepartReply::default() })),
            Err(LeaderError::NotLeader) => {
                let (leader, leader_address) = node.leader_hint();
                Ok(Response::new(DepartReply { not_leader: true, leader, leader_address, ..DepartReply::default() }))
            }
            Err(why) => Err(Status::unavailable(format!("not done: {why:?}"))),
        }
    }
}

/// A reply to a member that is still being computed.
type PendingReply = BoxFuture<'static, Result<Advice, Status>>;

/// One member's session on the leader. A lease waits for a quorum round, and an allowance reply waits for a log entry.
/// Each is sent as soon as it is ready.
struct MemberSession {
    node: Weak<Node>,
    leader_state: Arc<LeaderState>,
    proved: AuthenticatedNode,
    renewals: Renewals,
    progress: ReportedProgress,
    reports: Streaming<Report>,
    /// The pending reply to the last report.
    advice: Option<PendingReply>,
    /// The pending reply to the last allowance request.
    answer: Option<PendingReply>,
    /// The recalls for all nodes.
    recalls: broadcast::Receiver<Arc<Recalls>>,
}

impl MemberSession {
    /// The next message for the member; `None` when the member has closed the session. Fails once this leadership ends.
    async fn next(&mut self) -> Result<Option<Advice>, Status> {
        let Some(mut leader_state) = self.node.upgrade().map(|node| node.watch_leader_state()) else {
            return Err(Status::unavailable("this node has stopped"));
        };
        let leader_term = self.leader_state.leader_term;
        let over = async {
            // An error means that the node is gone, which also ends its leadership.
            let _: Result<_, _> = leader_state
                .wait_for(|now| now.as_ref().is_none_or(|leader_state| leader_state.leader_term != leader_term))
                .await
                .map(drop);
        };
        tokio::pin!(over);
        loop {
            let report = tokio::select! {
                advice = said(&mut self.advice) => {
                    self.advice = None;
                    return advice.map(Some);
                }
                answer = said(&mut self.answer) => {
                    self.answer = None;
                    return answer.map(Some);
                }
                recalls = recalled(&mut self.recalls, self.proved.node) => {
                    let (recalls, allowance_recalls) = (encode(&recalls.shares)?, encode(&recalls.allowances)?);
                    return Ok(Some(Advice { recalls, allowance_recalls, ..Advice::default() }));
                }
                report = self.reports.message() => report?,
                () = &mut over => return Err(Status::failed_precondition("this node is no longer the leader")),
            };
            let Some(report) = report else { return Ok(None) };
            self.take(report)?;
        }
    }

    /// Starts processing a report or an allowance request. A member has one of each kind in flight. If it sends
    /// another, it no longer waits for the previous reply, which is dropped.
    fn take(&mut self, report: Report) -> Result<(), Status> {
        self.proved.speaks_for(report.node)?;
        let node = self.node.upgrade().ok_or_else(|| Status::unavailable("this node has stopped"))?;
        if !node.is_member(report.node) {
            return Err(Status::not_found("not a member of this cluster, or removed from it"));
        }
        if report.acquire.is_empty() {
            self.advice = Some(self.advise(&node, report)?);
        } else {
            self.answer = Some(serve(&node, report.node, &report.acquire)?);
        }
        Ok(())
    }

    fn advise(&mut self, node: &Arc<Node>, report: Report) -> Result<PendingReply, Status> {
        if report.certificate_authority_sha256.len() > DIGEST_BYTES {
            return Err(Status::invalid_argument("the digest of the certificate's CA is too long"));
        }
        let arrived = Instant::now();
        let (member, sequence) = (report.node, report.sequence);
        let process = ProcessId { incarnation: report.process, lock: NonZeroU64::new(report.lock) };
        if let Some(granted) = &report.granted {
            succession::inherit(&self.leader_state, member, granted);
        }
        let spec: Option<MemberSpec> = (!report.spec.is_empty()).then(|| decode(&report.spec)).transpose()?;
        let said = MemberReport {
            enforced: report.enforced,
            utc_ms: report.utc_ms,
            wall_ms: report.wall_ms,
            authority_sha256: report.certificate_authority_sha256.into(),
            not_after_ms: report.certificate_not_after_ms,
            endorsed_at: report.endorsed_at,
            disk_low: report.disk_low,
            disk_full: report.disk_full,
            has_just_restarted: report.has_just_restarted,
            leaving: report.leaving,
            delays: Delays::from_micros(report.round_trip_us, report.sync_us),
        };
        let renews = !said.leaving && self.renewals.is_due(node.timing.report);
        if self.progress.keeps_up(said.enforced, node.raft_status().committed) {
            // Heartbeats resume if the next report is missing.
            node.engine.quiet().hold(member, Instant::now() + node.timing.report * 2);
        } else {
            node.engine.quiet().release(member, Instant::now());
        }
        self.leader_state.report(member, process, said, spec);
        let (node, leader_state) = (Arc::clone(node), Arc::clone(&self.leader_state));
        Ok(Box::pin(async move {
            let grant = if renews { node.lead_grant(&leader_state, member, process).await } else { None };
            let standing = node.raft_status();
            let ClusterDate { at, step, is_continuous } = leader_state.date(&standing.voters);
            Ok(Advice {
                leader: node.id,
                term: leader_state.leader_term.term,
                committed: standing.committed,
                tick_us: at.tick.0,
                wall_ms: at.wall.0,
                step_ms: step.map_or(0, |step| step.ahead_ms),
                step_since_ms: step.map_or(0, |step| step.since.0),
                step_is_downtime: step.is_some_and(|step| step.is_downtime),
                wall_is_from_log: !is_continuous,
                lease_ttl_us: grant.map_or(0, |grant| grant.ttl_us),
                read_index: grant.map_or(0, |grant| grant.read_index),
                sequence,
                held_us: Some(micros(arrived.elapsed())),
                ..Advice::default()
            })
        }))
    }
}

/// Serves a member's allowance request. A member may only request allowances for itself.
fn serve(node: &Arc<Node>, member: NodeId, record: &[u8]) -> Result<PendingReply, Status> {
    if record.len() > ACQUIRE_BYTES_MAX {
        return Err(Status::resource_exhausted(format!("an allowance request of {} bytes is too large", record.len())));
    }
    let acquire: Acquire = decode(record)?;
    if acquire.node != member {
        return Err(Status::permission_denied(format!("node {member} requests allowances for node {}", acquire.node)));
    }
    let (node, request, bytes) = (Arc::clone(node), acquire.request, record.len());
    Ok(Box::pin(async move {
        let answer = node.lead_acquire(acquire, bytes).await;
        // After an error the node retries with the next leader.
        let answer = answer.map_err(|why| Status::failed_precondition(format!("not served: {why:?}")))?;
        let shares = if answer.shares.is_empty() { Bytes::new() } else { encode(&answer.shares)? };
        let places = if answer.places.is_empty() { Bytes::new() } else { encode(&answer.places)? };
        Ok(Advice { answer: encode(&answer)?, shares, places, request, ..Advice::default() })
    }))
}

async fn said(saying: &mut Option<PendingReply>) -> Result<Advice, Status> {
    match saying {
        Some(saying) => saying.await,
        None => std::future::pending().await,
    }
}

impl From<FenceState> for i32 {
    fn from(state: FenceState) -> Self {
        Self::from(match state {
            FenceState::Applied => peer::FenceState::Applied,
            FenceState::Expired => peer::FenceState::Expired,
            FenceState::ServingIsolated => peer::FenceState::ServingIsolated,
            FenceState::Pending => peer::FenceState::Pending,
        })
    }
}

impl From<peer::FenceState> for FenceState {
    fn from(state: peer::FenceState) -> Self {
        match state {
            peer::FenceState::Applied => Self::Applied,
            peer::FenceState::Expired => Self::Expired,
            peer::FenceState::ServingIsolated => Self::ServingIsolated,
            // A state from a later release is not known to be enforced.
            peer::FenceState::Pending | peer::FenceState::Unspecified => Self::Pending,
        }
    }
}

impl From<Observed> for peer::Observed {
    fn from(observed: Observed) -> Self {
        Self {
            node: observed.node,
            reachable: observed.reachable,
            enforced: observed.enforced,
            voter: observed.voter,
            clock_offset_ms: observed.clock_offset_ms,
            certificate_authority_sha256: observed.certificate_authority_sha256.into(),
            certificate_not_after_ms: observed.certificate_not_after_ms,
            silent_ms: observed.silent_ms,
            authority_ms: observed.authority_ms,
            disk_low: observed.disk_low,
            unreachable_address: observed.unreachable_address,
            round_trip_us: observed.delays.round_trip_us(),
            sync_us: observed.delays.sync_us(),
        }
    }
}

impl From<peer::Observed> for Observed {
    fn from(observed: peer::Observed) -> Self {
        Self {
            node: observed.node,
            reachable: observed.reachable,
            enforced: observed.enforced,
            voter: observed.voter,
            clock_offset_ms: observed.clock_offset_ms,
            certificate_authority_sha256: observed.certificate_authority_sha256.into(),
            certificate_not_after_ms: observed.certificate_not_after_ms,
            silent_ms: observed.silent_ms,
            authority_ms: observed.authority_ms,
            disk_low: observed.disk_low,
            unreachable_address: observed.unreachable_address,
            delays: Delays::from_micros(observed.round_trip_us, observed.sync_us),
        }
    }
}
