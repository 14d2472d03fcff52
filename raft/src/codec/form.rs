//! Our own disk and wire equivalents of openraft's types. openraft's types may change with any release; these do not.
//! Each converts in both directions.

use crate::types::{
    EntryBatch, LeaderId, LogEntry, LogId, Membership, Payload, Peer, SnapshotMeta, StoredMembership, TypeConfig, Vote,
};
use machine::{At, member::NodeId};
pub(crate) use openraft::raft::{
    AppendEntriesRequest, AppendResult, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{
    EntryPayload,
    raft::{AppendError, TransferLeaderError},
};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Identifies a log entry: the leader that created it, and its index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogIdForm {
    pub(crate) term: u64,
    pub(crate) node: NodeId,
    pub(crate) index: u64,
}

impl From<&LogId> for LogIdForm {
    fn from(id: &LogId) -> Self {
        let leader = id.committed_leader_id();
        Self { term: leader.term, node: leader.node_id, index: id.index() }
    }
}

impl From<LogIdForm> for LogId {
    fn from(form: LogIdForm) -> Self {
        Self::new(LeaderId { term: form.term, node_id: form.node }, form.index)
    }
}

fn id_form(id: &Option<LogId>) -> Option<LogIdForm> {
    id.as_ref().map(Into::into)
}

/// The candidate that a node has voted for, or the leader that it follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VoteForm {
    pub(crate) term: u64,
    pub(crate) node: NodeId,
    pub(crate) committed: bool,
}

impl From<&Vote> for VoteForm {
    fn from(vote: &Vote) -> Self {
        let leader = vote.leader_id();
        Self { term: leader.term, node: leader.node_id, committed: vote.is_committed() }
    }
}

impl From<VoteForm> for Vote {
    fn from(form: VoteForm) -> Self {
        if form.committed { Self::new_committed(form.term, form.node) } else { Self::new(form.term, form.node) }
    }
}

/// Raft's membership: the voters (two sets during joint consensus), and the addresses of all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MembershipForm {
    pub(crate) voters: Vec<BTreeSet<NodeId>>,
    pub(crate) addresses: BTreeMap<NodeId, String>,
}

impl From<&Membership> for MembershipForm {
    fn from(membership: &Membership) -> Self {
        Self {
            voters: membership.get_joint_config().clone(),
            addresses: membership.nodes().map(|(id, peer)| (*id, peer.address.clone())).collect(),
        }
    }
}

impl TryFrom<MembershipForm> for Membership {
    type Error = std::io::Error;

    fn try_from(form: MembershipForm) -> Result<Self, Self::Error> {
        let peers: BTreeMap<NodeId, Peer> =
            form.addresses.into_iter().map(|(id, address)| (id, Peer { address })).collect();
        Self::new(form.voters, peers)
            .map_err(|error| std::io::Error::new(std::io::ErrorKind::InvalidData, format!("membership: {error}")))
    }
}

/// A membership, and the entry that set it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredMembershipForm {
    pub(crate) set_by: Option<LogIdForm>,
    pub(crate) membership: MembershipForm,
}

impl From<&StoredMembership> for StoredMembershipForm {
    fn from(stored: &StoredMembership) -> Self {
        Self { set_by: id_form(stored.log_id()), membership: stored.membership().into() }
    }
}

impl TryFrom<StoredMembershipForm> for StoredMembership {
    type Error = std::io::Error;

    fn try_from(form: StoredMembershipForm) -> Result<Self, Self::Error> {
        Ok(Self::new(form.set_by.map(Into::into), form.membership.try_into()?))
    }
}

/// One log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EntryForm {
    pub(crate) id: LogIdForm,
    pub(crate) payload: PayloadForm,
}

/// The payload of a log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum PayloadForm {
    /// No payload: a leader's first entry.
    Blank,
    /// Proposals.
    Proposals(Arc<machine::Entry>),
    /// A change of Raft's membership.
    Membership(MembershipForm),
}

impl From<&LogEntry> for EntryForm {
    fn from(entry: &LogEntry) -> Self {
        let payload = match &entry.payload {
            EntryPayload::Blank => PayloadForm::Blank,
            EntryPayload::Normal(gathered) => PayloadForm::Proposals(Arc::clone(&gathered.0)),
            EntryPayload::Membership(membership) => PayloadForm::Membership(membership.into()),
        };
        Self { id: (&entry.log_id).into(), payload }
    }
}

impl TryFrom<EntryForm> for LogEntry {
    type Error = std::io::Error;

    fn try_from(form: EntryForm) -> Result<Self, Self::Error> {
        let payload: Payload = match form.payload {
            PayloadForm::Blank => EntryPayload::Blank,
            PayloadForm::Proposals(entry) => EntryPayload::Normal(EntryBatch(entry)),
            PayloadForm::Membership(membership) => EntryPayload::Membership(membership.try_into()?),
        };
        Ok(Self { log_id: form.id.into(), payload })
    }
}

/// The position of a state in the log. Stored as a checkpoint's marker and a snapshot's header.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogPositionForm {
    /// The last applied entry.
    pub(crate) last: Option<LogIdForm>,
    /// Raft's membership as of that entry.
    pub(crate) membership: StoredMembershipForm,
    /// The cluster's id. Like `revision` and `at`, it is informational, for people and for `snapshot inspect`.
    pub(crate) cluster: [u8; 16],
    /// The cluster revision.
    pub(crate) revision: u64,
    /// The cluster's time.
    pub(crate) at: At,
}

impl TryFrom<LogPositionForm> for SnapshotMeta {
    type Error = std::io::Error;

    fn try_from(form: LogPositionForm) -> Result<Self, Self::Error> {
        Ok(Self { last_log_id: form.last.map(Into::into), last_membership: form.membership.try_into()? })
    }
}

/// A leader's entries for a follower. Without entries it is a heartbeat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AppendForm {
    pub(crate) vote: VoteForm,
    pub(crate) previous: Option<LogIdForm>,
    pub(crate) committed: Option<LogIdForm>,
    pub(crate) entries: Vec<EntryForm>,
}

impl From<&AppendEntriesRequest<TypeConfig>> for AppendForm {
    fn from(request: &AppendEntriesRequest<TypeConfig>) -> Self {
        Self {
            vote: (&request.vote).into(),
            previous: id_form(&request.prev_log_id),
            committed: id_form(&request.leader_commit),
            entries: request.entries.iter().map(Into::into).collect(),
        }
    }
}

impl TryFrom<AppendForm> for AppendEntriesRequest<TypeConfig> {
    type Error = std::io::Error;

    fn try_from(form: AppendForm) -> Result<Self, Self::Error> {
        Ok(Self {
            vote: form.vote.into(),
            prev_log_id: form.previous.map(Into::into),
            leader_commit: form.committed.map(Into::into),
            entries: form.entries.into_iter().map(TryInto::try_into).collect::<Result<_, _>>()?,
        })
    }
}

/// A follower's response to an [`AppendForm`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum AppendedForm {
    /// The follower's log matches the leader's up to this entry.
    Matched(Option<LogIdForm>),
    /// The follower's log conflicts at this entry.
    Conflict(LogIdForm),
    /// The follower knows a later leader or candidate.
    HigherVote(VoteForm),
}

impl From<&AppendResult<TypeConfig>> for AppendedForm {
    fn from(result: &AppendResult<TypeConfig>) -> Self {
        match result {
            Ok(matched) => Self::Matched(id_form(matched)),
            Err(AppendError::Conflict { log_id, hint: _ }) => Self::Conflict(log_id.into()),
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote.into()),
        }
    }
}

impl From<AppendedForm> for AppendResult<TypeConfig> {
    fn from(form: AppendedForm) -> Self {
        match form {
            AppendedForm::Matched(matched) => Ok(matched.map(Into::into)),
            AppendedForm::Conflict(at) => Err(AppendError::Conflict { log_id: at.into(), hint: None }),
            AppendedForm::HigherVote(vote) => Err(AppendError::HigherVote(vote.into())),
        }
    }
}

/// A candidate's vote request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VoteRequestForm {
    /// Whether this is a pre-vote, which only asks whether the vote would be granted.
    pub(crate) preliminary: bool,
    pub(crate) vote: VoteForm,
    pub(crate) last: Option<LogIdForm>,
    /// Whether the leader requested this election to transfer leadership.
    pub(crate) transfer: bool,
}

impl VoteRequestForm {
    pub(crate) fn new(request: &VoteRequest<TypeConfig>, preliminary: bool) -> Self {
        Self {
            preliminary,
            vote: (&request.vote).into(),
            last: id_form(&request.last_log_id),
            transfer: request.leadership_transfer_from.is_some(),
        }
    }

    /// The request as a voter reads it that follows `leader`. The form does not name the leader that asked for a
    /// transfer, but its term directly precedes the candidate's. So a delayed transfer does not depose the leader of a
    /// later term.
    pub(crate) fn into_request(self, leader: NodeId) -> VoteRequest<TypeConfig> {
        let mut request = VoteRequest::new(self.vote.into(), self.last.map(Into::into));
        request.leadership_transfer_from =
            self.transfer.then(|| Vote::new_committed(self.vote.term.saturating_sub(1), leader));
        request
    }
}

/// The response to a [`VoteRequestForm`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VoteReplyForm {
    pub(crate) vote: VoteForm,
    pub(crate) granted: bool,
    pub(crate) last: Option<LogIdForm>,
}

impl From<&VoteResponse<TypeConfig>> for VoteReplyForm {
    fn from(response: &VoteResponse<TypeConfig>) -> Self {
        Self { vote: (&response.vote).into(), granted: response.vote_granted, last: id_form(&response.last_log_id) }
    }
}

impl From<VoteReplyForm> for VoteResponse<TypeConfig> {
    fn from(form: VoteReplyForm) -> Self {
        Self::new(Vote::from(form.vote), form.last.map(Into::into), form.granted)
    }
}

/// A leader's request to transfer leadership to another node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TransferForm {
    pub(crate) from: VoteForm,
    pub(crate) to: NodeId,
    pub(crate) last: Option<LogIdForm>,
}

impl From<&TransferLeaderRequest<TypeConfig>> for TransferForm {
    fn from(request: &TransferLeaderRequest<TypeConfig>) -> Self {
        Self {
            from: request.from_leader().into(),
            to: *request.to_node_id(),
            last: request.last_log_id().map(Into::into),
        }
    }
}

impl From<TransferForm> for TransferLeaderRequest<TypeConfig> {
    fn from(form: TransferForm) -> Self {
        Self::new(form.from.into(), form.to, form.last.map(Into::into))
    }
}

/// The response to a [`TransferForm`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum TransferredForm {
    /// The target will start an election.
    Accepted,
    /// The target knows another leader or candidate.
    VoteChanged { expected: VoteForm, actual: VoteForm },
    /// The target does not have the whole log yet.
    Behind { expected: Option<LogIdForm>, actual: Option<LogIdForm> },
}

impl From<&TransferLeaderResponse<TypeConfig>> for TransferredForm {
    fn from(response: &TransferLeaderResponse<TypeConfig>) -> Self {
        match response {
            Ok(()) => Self::Accepted,
            Err(TransferLeaderError::VoteChanged { expected, actual }) => {
                Self::VoteChanged { expected: expected.into(), actual: actual.into() }
            }
            Err(TransferLeaderError::LogNotFlushed { expected, actual }) => {
                Self::Behind { expected: id_form(expected), actual: id_form(actual) }
            }
        }
    }
}

impl From<TransferredForm> for TransferLeaderResponse<TypeConfig> {
    fn from(form: TransferredForm) -> Self {
        match form {
            TransferredForm::Accepted => Ok(()),
            TransferredForm::VoteChanged { expected, actual } => {
                Err(TransferLeaderError::VoteChanged { expected: expected.into(), actual: actual.into() })
            }
            TransferredForm::Behind { expected, actual } => Err(TransferLeaderError::LogNotFlushed {
                expected: expected.map(Into::into),
                actual: actual.map(Into::into),
            }),
        }
    }
}

/// The header that precedes the bytes of a snapshot file sent to a peer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SnapshotHeadForm {
    pub(crate) vote: VoteForm,
    pub(crate) place: LogPositionForm,
    /// The size of the file, so that a truncated stream is detected.
    pub(crate) bytes: u64,
}
