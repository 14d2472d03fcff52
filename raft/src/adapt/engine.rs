//! The crate's interface to openraft, in its own types: leader status, proposals, leadership confirmation and
//! membership changes.

use crate::{
    adapt::{followers::Followers, log::RaftLog, machine::Machine, network::Network, quiet::QuietLearners},
    codec::form::LogIdForm,
    start::StartError,
    status::RaftRole,
    timing::{Maintenance, Timing},
    types::{EntryBatch, EntryResult, LeaderId, LogId, Peer, Raft, TypeConfig},
};
use futures::future::BoxFuture;
use machine::member::NodeId;
use openraft::{
    ChangeMembers, Config, Instant as _, ReadPolicy, ServerState, SnapshotPolicy, StepDownPolicy,
    async_runtime::watch::WatchReceiver,
    errors::{ClientWriteError, Fatal, InitializeError, RaftError},
    impls::ProgressResponder,
    metrics::RaftMetrics,
    raft::TransferLeaderRequest,
    vote::RaftLeaderId,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

/// Maximum entries in one append request. Their size in bytes is bounded where they are read from the log.
const ENTRIES_PER_APPEND_MAX: u64 = 512;

/// A leader that was removed from the cluster hands over leadership and steps down after this time.
const STEP_DOWN_MS: u64 = 150;

/// Identifies one leadership: the term and the leader's node id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LeaderTerm {
    pub(crate) term: u64,
    pub(crate) node: NodeId,
}

impl LeaderTerm {
    /// Whether this leader created `entry`.
    pub(crate) fn made(self, entry: LogIdForm) -> bool {
        self.term == entry.term && self.node == entry.node
    }
}

/// This node's Raft status. It must not change with each peer's acknowledgement, which would wake all its watchers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RaftStatus {
    pub(crate) role: RaftRole,
    pub(crate) term: u64,
    /// The leader, as far as this node knows.
    pub(crate) leader: Option<NodeId>,
    /// `Some` while this node is the leader.
    pub(crate) leader_term: Option<LeaderTerm>,
    pub(crate) last_index: u64,
    pub(crate) committed: u64,
    pub(crate) snapshot: u64,
    /// All voters. During joint consensus, the union of both sets.
    pub(crate) voters: BTreeSet<NodeId>,
    /// The sets of voters of which each must have a majority: two during joint consensus, otherwise one.
    pub(crate) voter_sets: Vec<BTreeSet<NodeId>>,
    /// Every node in Raft's membership, with its address.
    pub(crate) peers: Arc<BTreeMap<NodeId, String>>,
    /// The entry that set the membership.
    membership: Option<LogId>,
    /// Whether the membership is in joint consensus: one set of voters is replacing another.
    pub(crate) joint: bool,
    /// Whether the membership is committed.
    pub(crate) settled: bool,
    /// Why Raft has stopped on this node, if it has.
    pub(crate) failed: Option<String>,
}

impl RaftStatus {
    /// Whether these nodes are a majority of each set of voters.
    pub(crate) fn is_majority(&self, nodes: &BTreeSet<NodeId>) -> bool {
        self.voter_sets.iter().all(|voters| voters.intersection(nodes).count() * 2 > voters.len())
    }

    /// The status in these metrics. It shares the peers of `previous` while the membership is the same.
    fn of(metrics: &RaftMetrics<TypeConfig>, previous: Option<&Self>) -> Self {
        let leads = metrics.state == ServerState::Leader && metrics.vote.is_committed();
        let leader = metrics.vote.leader_id();
        let membership = metrics.membership_config.membership();
        let index = |id: &Option<LogId>| id.as_ref().map_or(0, |id| id.index());
        let set_by = *metrics.membership_config.log_id();
        let peers = match previous.filter(|previous| previous.membership == set_by) {
            Some(previous) => Arc::clone(&previous.peers),
            None => Arc::new(membership.nodes().map(|(id, peer)| (*id, peer.address.clone())).collect()),
        };
        Self {
            role: match metrics.state {
                ServerState::Leader => RaftRole::Leader,
                ServerState::Follower => RaftRole::Follower,
                ServerState::Candidate => RaftRole::Candidate,
                ServerState::Learner | ServerState::Shutdown => RaftRole::Learner,
            },
            term: metrics.current_term,
            leader: metrics.current_leader,
            leader_term: leads.then_some(LeaderTerm { term: leader.term, node: leader.node_id }),
            last_index: metrics.last_log_index.unwrap_or(0),
            committed: index(&metrics.local_committed),
            snapshot: index(&metrics.snapshot),
            voters: membership.voter_ids().collect(),
            voter_sets: membership.get_joint_config().clone(),
            peers,
            membership: set_by,
            joint: membership.get_joint_config().len() > 1,
            settled: metrics.membership_config.log_id() == metrics.committed_membership_config.log_id(),
            failed: metrics.running_state.as_ref().err().map(ToString::to_string),
        }
    }
}

/// Why this node did not apply an entry as the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteError {
    /// This node is not the leader; nothing was appended.
    NotLeader,
    /// The entry was appended, and may still be committed.
    Unknown,
    /// Raft has stopped on this node; nothing was appended.
    Stopped,
}

/// The result of writing an entry.
pub(crate) type WriteOutcome = Result<EntryResult, WriteError>;

/// Why a membership change failed, as text for logging.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct ChangeError(pub(crate) String);

/// openraft on this node.
#[derive(Clone)]
pub(crate) struct Engine {
    node: NodeId,
    raft: Raft,
    followers: Followers,
    /// Timeout for a majority to confirm that this node is the leader.
    patience: Duration,
    raft_status: watch::Receiver<Arc<RaftStatus>>,
    leader: watch::Receiver<Option<NodeId>>,
}

impl Engine {
    /// Starts openraft on the stored log and state.
    pub(crate) async fn open(
        node: NodeId,
        timing: &Timing,
        maintenance: &Maintenance,
        network: Network,
        log: RaftLog,
        machine: Machine,
    ) -> Result<Self, StartError> {
        let config = config(timing, maintenance)?;
        let (followers, patience) = (network.followers.clone(), timing.read);
        let raft = Raft::new(node, Arc::new(config), network, log, machine).await.map_err(|error| match error {
            RaftError::Fatal(Fatal::StorageError(error)) => StartError::Damaged(error.to_string()),
            other => StartError::Disk(other.to_string()),
        })?;
        let (raft_status, leader) = watch_raft_status(&raft, followers.quiet.clone());
        Ok(Self { node, raft, followers, patience, raft_status, leader })
    }

    /// The openraft handle, for the peer service.
    pub(crate) fn raft(&self) -> Raft {
        self.raft.clone()
    }

    /// Watches this node's Raft status.
    pub(crate) fn watch(&self) -> watch::Receiver<Arc<RaftStatus>> {
        self.raft_status.clone()
    }

    /// Watches the leader. Unlike the status, this does not change with every entry.
    pub(crate) fn watch_leader(&self) -> watch::Receiver<Option<NodeId>> {
        self.leader.clone()
    }

    /// This node's current Raft status.
    pub(crate) fn raft_status(&self) -> Arc<RaftStatus> {
        Arc::clone(&self.raft_status.borrow())
    }

    /// On a leader: the highest index at which a peer's log is known to match the leader's; 0 if none is known.
    pub(crate) fn matched(&self, peer: NodeId) -> u64 {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.replication.as_ref().and_then(|matched| *matched.get(&peer)?).map_or(0, |matched| matched.index())
    }

    /// On a leader: whether a peer has accepted a message that was sent within this time.
    pub(crate) fn is_followed_by(&self, peer: NodeId, within: Duration) -> bool {
        self.followers.last_accepted(peer).is_some_and(|at| at.elapsed() <= within)
    }

    /// The learners whose heartbeats are held back.
    pub(crate) const fn quiet(&self) -> &QuietLearners {
        &self.followers.quiet
    }

    /// Makes this node the only voter of a new cluster. Does nothing if Raft is already initialized.
    pub(crate) async fn initialize(&self, node: NodeId, address: String) -> Result<(), WriteError> {
        match self.raft.initialize(BTreeMap::from([(node, Peer { address })])).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(_) => Err(WriteError::Stopped),
        }
    }

    /// Appends an entry if `leader_term` is still current. Returns once openraft has queued the entry, which fixes its
    /// order. The returned future yields the outcome.
    pub(crate) async fn write(
        &self,
        leader_term: LeaderTerm,
        entry: Arc<machine::Entry>,
    ) -> BoxFuture<'static, WriteOutcome> {
        let (responder, answer) = ProgressResponder::complete_only();
        let leader = LeaderId { term: leader_term.term, node_id: leader_term.node };
        let request = self.raft.write(EntryBatch(entry)).with_leader(leader.to_committed());
        if request.responder(responder).await.is_err() {
            return Box::pin(async { Err(WriteError::Stopped) });
        }
        Box::pin(async move {
            match answer.await {
                Ok(Ok(written)) => Ok(written.data),
                Ok(Err(ClientWriteError::ForwardToLeader(forward))) => {
                    tracing::debug!(reason = ?forward.reason, leader = forward.leader_id, "not appended");
                    Err(WriteError::NotLeader)
                }
                // The entry was discarded from this log, but the next leader may have committed it.
                _ => Err(WriteError::Unknown),
            }
        })
    }

    /// The index that a read must have applied to see every earlier acknowledged write. Confirms leadership with a
    /// majority on each call, because a leader lease is not safe across a follower's restart.
    pub(crate) async fn read_index(&self) -> Result<u64, WriteError> {
        let began = Instant::now();
        let voters = self.raft.metrics().borrow_watched().membership_config.membership().get_joint_config().clone();
        // openraft asks the followers, but may mistake an old response for a new one. So leadership is confirmed again
        // below.
        let index = match self.raft.get_read_log_id(ReadPolicy::ReadIndex).await {
            Ok((read, _)) => read.index(),
            Err(RaftError::APIError(_)) => return Err(WriteError::NotLeader),
            Err(RaftError::Fatal(_)) => return Err(WriteError::Stopped),
        };
        // Wait for late responses: a follower that is writing a large entry responds late but still follows this
        // leader.
        let mut status = self.raft_status.clone();
        let confirmed = async {
            tokio::select! {
                () = self.followers.confirm(self.node, &voters, began) => true,
                _ = status.wait_for(|now| now.leader_term.is_none()) => false,
            }
        };
        match timeout(self.patience, confirmed).await {
            Ok(true) => Ok(index),
            _ => Err(WriteError::NotLeader),
        }
    }

    /// Adds a learner: a node that replicates the log without voting.
    pub(crate) async fn add_learner(&self, node: NodeId, address: String) -> Result<(), ChangeError> {
        changed(self.raft.add_learner(node, Peer { address }, false).await)
    }

    /// Replaces the set of voters. Former voters stay as learners.
    pub(crate) async fn set_voters(&self, voters: BTreeSet<NodeId>) -> Result<(), ChangeError> {
        changed(self.raft.change_membership(ChangeMembers::ReplaceAllVoters(voters), true).await)
    }

    /// Removes learners from Raft's membership.
    pub(crate) async fn let_go(&self, learners: BTreeSet<NodeId>) -> Result<(), ChangeError> {
        changed(self.raft.change_membership(ChangeMembers::RemoveNodes(learners), true).await)
    }

    /// Completes a voter change that was left in joint consensus.
    pub(crate) async fn settle(&self) -> Result<(), ChangeError> {
        changed(self.raft.change_membership(ChangeMembers::AddVoterIds(BTreeSet::new()), true).await)
    }

    /// Transfers leadership to this voter once it has the whole log. No node accepts proposals until there is a new
    /// leader.
    pub(crate) async fn transfer(&self, to: NodeId) -> Result<(), WriteError> {
        self.raft.trigger().transfer_leader(to).await.map_err(|_| WriteError::Stopped)
    }

    /// Campaigns as if `leader` had handed over to this node, so that its heartbeats do not keep the others from voting.
    /// Does nothing if this node follows another leader by now. Leases and reads never rely on that refusal.
    pub(crate) async fn challenge(&self, leader: NodeId) {
        let vote = self.raft.metrics().borrow_watched().vote;
        if vote.is_committed() && vote.leader_id().node_id == leader {
            let result = self.raft.handle_transfer_leader(TransferLeaderRequest::new(vote, self.node, None)).await;
            tracing::debug!(?result, "challenge");
        }
    }

    /// Triggers a snapshot, after which the log up to it is purged.
    pub(crate) async fn snapshot(&self) -> Result<(), WriteError> {
        self.raft.trigger().snapshot().await.map_err(|_| WriteError::Stopped)
    }

    /// Milliseconds since a majority last acknowledged this leader; `None` if that never happened.
    pub(crate) fn quorum_heard_ms(&self) -> Option<u64> {
        if self.raft_status.borrow().voters.len() <= 1 {
            return Some(0);
        }
        let acked = self.raft.metrics().borrow_watched().last_quorum_acked?;
        u64::try_from(acked.elapsed().as_millis()).ok()
    }

    /// Shuts Raft down on this node.
    pub(crate) async fn stop(&self) {
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "raft did not shut down cleanly");
        }
    }
}

fn changed<T>(result: Result<T, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>) -> Result<(), ChangeError> {
    result.map(|_| ()).map_err(|error| ChangeError(error.to_string()))
}

/// Derives watches of the status and of the leader from openraft's metrics, and tells `quiet` the learners.
fn watch_raft_status(
    raft: &Raft,
    quiet: QuietLearners,
) -> (watch::Receiver<Arc<RaftStatus>>, watch::Receiver<Option<NodeId>>) {
    let mut metrics = raft.metrics();
    let first = RaftStatus::of(&metrics.borrow_watched(), None);
    let (leaders, leader) = watch::channel(first.leader);
    let (status_sender, raft_status) = watch::channel(Arc::new(first));
    // This task ends when Raft stops and drops the metrics sender.
    tokio::spawn(async move {
        while metrics.changed().await.is_ok() {
            let previous = Arc::clone(&status_sender.borrow());
            let next = {
                let metrics = metrics.borrow_and_update();
                let next = RaftStatus::of(&metrics, Some(&previous));
                let roles = |status: &RaftStatus| (status.leader_term, status.membership, status.settled);
                if roles(&next) != roles(&previous) {
                    quiet.set_learners(next.leader_term.map(|leader_term| leader_term.term), &learners(&metrics));
                }
                next
            };
            leaders.send_if_modified(|leader| std::mem::replace(leader, next.leader) != next.leader);
            status_sender.send_if_modified(|raft_status| {
                let news = **raft_status != next;
                if news {
                    *raft_status = Arc::new(next);
                }
                news
            });
        }
        quiet.set_learners(None, &BTreeSet::new());
        status_sender.send_modify(|raft_status| {
            let mut last = (**raft_status).clone();
            last.failed.get_or_insert_with(|| "raft has stopped".to_owned());
            last.leader_term = None;
            last.leader = None;
            *raft_status = Arc::new(last);
        });
    });
    (raft_status, leader)
}

/// The members that hold no elections. A demoted voter may hold one until its demotion is committed.
fn learners(metrics: &RaftMetrics<TypeConfig>) -> BTreeSet<NodeId> {
    let (latest, committed) =
        (metrics.membership_config.membership(), metrics.committed_membership_config.membership());
    let voters: BTreeSet<NodeId> = latest.voter_ids().chain(committed.voter_ids()).collect();
    latest.nodes().map(|(id, _)| *id).filter(|id| !voters.contains(id)).collect()
}

fn config(timing: &Timing, maintenance: &Maintenance) -> Result<Config, StartError> {
    let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let config = Config {
        cluster_name: "quorate".to_owned(),
        heartbeat_interval: ms(timing.heartbeat),
        // Entries and the quorum rounds of lease renewals show that the leader is alive just as well.
        heartbeat_min_interval: Some(ms(timing.heartbeat)),
        election_timeout_min: ms(timing.election_min),
        election_timeout_max: ms(timing.election_max),
        max_payload_entries: ENTRIES_PER_APPEND_MAX,
        // `maintenance` decides when to write a snapshot, based on bytes.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: maintenance.keep_entries,
        purge_batch_size: 1,
        removed_leader_step_down: StepDownPolicy::After(STEP_DOWN_MS),
        // A node that was partitioned must not depose a leader that a majority follows.
        enable_pre_vote: Some(true),
        // Leadership must not survive a restart: the member table and the clocks belong to one leader's term.
        enable_leader_restore: Some(false),
        // Lets a learner with an older disk catch up. A voter's conflict does not get this far: see `lost_entries`.
        allow_log_reversion: Some(true),
        ..Config::default()
    };
    config.validate().map_err(|error| StartError::Settings(format!("the timing profile: {error}")))
}
