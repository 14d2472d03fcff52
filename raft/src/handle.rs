//! The handle through which the rest of the gateway uses consensus. Every method works on any node: operations that
//! need the leader are forwarded to it.

use crate::{
    adapt::server::RaftService,
    contact::{search::search, server::ContactService},
    digest::Digest,
    electorate::AuthenticatedNode,
    holdings::Holdings,
    limit_work::LimitWork,
    majority::NoMajority,
    node::Node,
    roll_call::RollCall,
    session::{date::DateAcceptance, server::LeaderService},
    start::{Endorsed, Identify, PeerIdentity, Start, StartError},
    status::{FenceState, LocalStatus, Observation},
    timing::Timing,
};
use ::session::date::{ClusterDate, DateStep};
use allowances::Allowances;
use bytes::Bytes;
use futures::future::BoxFuture;
use machine::{
    Actor, At, Command, Outcome, RequestId, View, Wall,
    allowance::BucketId,
    audit::AuditEntry,
    command::Initialize,
    history::{PastRegistry, ResourceHistory},
    member::{MemberSpec, NodeId},
};
use proto::peer::{contact_server::ContactServer, leader_server::LeaderServer, raft_server::RaftServer};
use std::{collections::BTreeSet, io, path::PathBuf, sync::Arc, time::Duration};
use tokio::{
    sync::{mpsc, watch},
    time::Instant,
};
use tonic::Status;

/// How long a write waits, once committed, for the nodes to enforce it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fence {
    /// Do not wait.
    None,
    /// Wait until every member enforces the write or can no longer hold a lease from before it, for at most this long.
    Within(Duration),
    /// The same, but at most until this time, however long the commit takes.
    Until(Instant),
}

impl Fence {
    /// How long a fence that begins now may wait. Zero only if there is none.
    pub(crate) fn timeout(self) -> Duration {
        match self {
            Self::None => Duration::ZERO,
            Self::Within(within) => within,
            Self::Until(end) => end.saturating_duration_since(Instant::now()).max(Duration::from_millis(1)),
        }
    }
}

/// A proposal that was committed and applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedWrite {
    /// The outcome, which may be a rejection.
    pub outcome: Outcome,
    /// The index of the log entry that applied the proposal. For a retry, this is the entry that applied it first.
    pub index: u64,
    /// Each member's fence state. Empty without a fence, and for a rejection, which changes nothing.
    pub fence: Vec<(NodeId, FenceState)>,
    /// Total duration, including the fence.
    pub elapsed_ms: u64,
}

/// Why a proposal has no outcome.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// No leader accepted the proposal in time. It was not applied, and will not be.
    #[error("no leader could be reached: a majority of the voters must be up and connected")]
    NoLeader,
    /// A leader may have accepted the proposal but did not respond in time. A retry with the same request id returns
    /// the outcome.
    #[error("the outcome is unknown: the request may have been applied; repeating it is safe")]
    Unknown,
    /// This node is a learner or was removed, so it may not propose. The proposal was not applied.
    #[error("this node is a learner and cannot make changes: ask a voter")]
    Learner,
    /// The leader's proposal queue is full. The proposal was not applied.
    #[error("the leader is overloaded: try again later")]
    Overloaded,
    /// A disk's free space is below the low watermark. The proposal was not applied.
    #[error("a disk is nearly full, and has no room for this write")]
    DiskFull,
    /// The proposal is too large for a log entry. It was not applied.
    #[error("the request is too large for a log entry: {bytes} bytes (maximum {max})")]
    TooLarge {
        /// The proposal's size in bytes.
        bytes: u64,
        /// The maximum size in bytes.
        max: u64,
    },
    /// This node is stopping, or Raft has failed on it. The proposal was not applied through this node.
    #[error("this node is stopping or has failed")]
    Stopped,
}

/// Why a read failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// No leader confirmed its leadership in time.
    #[error("no leader could be reached: a majority of the voters must be up and connected")]
    NoLeader,
    /// This node did not apply the log in time.
    #[error("this node is behind and did not catch up in time")]
    Behind,
    /// The snapshot could not be written or read.
    #[error("snapshot: {0}")]
    Snapshot(String),
    /// This node is stopping, or Raft has failed on it.
    #[error("this node is stopping or has failed")]
    Stopped,
}

/// Why leadership was not handed over.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// No leader could be reached.
    #[error("no leader could be reached: a majority of the voters must be up and connected")]
    NoLeader,
    /// The leader declined, for this reason.
    #[error("{0}")]
    Refused(String),
    /// The leader agreed, but no other node became leader in time.
    #[error("the other node did not become leader in time; the current leader stays")]
    TimedOut,
    /// This node is stopping, or Raft has failed on it.
    #[error("this node is stopping or has failed")]
    Stopped,
}

/// A page of the audit log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuditPage {
    /// Entries by number, in order.
    pub entries: Vec<(u64, Arc<AuditEntry>)>,
    /// The number of the oldest retained entry. Earlier ones have been deleted.
    pub oldest: u64,
    /// The number that the next entry will get.
    pub next: u64,
}

/// A snapshot of the whole state, as the bytes of a file. It is encrypted if the node's data is.
#[derive(Debug)]
pub struct Backup {
    /// The index of the last log entry in the snapshot.
    pub index: u64,
    /// The cluster revision in the snapshot.
    pub revision: u64,
    /// The cluster's time in the snapshot.
    pub at: At,
    /// The size of the file.
    pub bytes: u64,
    /// The keys that decrypt it; `None` if it is not encrypted.
    pub keys: Option<storage::encryption::KeyRing>,
    /// The file's bytes, in order. After an error, or fewer bytes than announced, the backup is unusable.
    pub pieces: mpsc::Receiver<Result<Bytes, ReadError>>,
}

/// The current state of a limit's bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The bucket's capacity: the burst of a rate, the amount of a quota, or the places. 0 if there is no such limit.
    pub limit_value: u64,
    /// Whole tokens available in the bucket.
    pub available: u64,
    /// Tokens that each node holds and has not reported as spent. An upper bound, because a standing share counts as
    /// full.
    pub outstanding: Vec<(NodeId, u64)>,
    /// The end of a quota's current window; `None` for a rate.
    pub window_end: Option<Wall>,
    /// A quota's accounts; `None` for a rate.
    pub quota: Option<machine::bucket::QuotaUse>,
    /// The nodes that hold places; `None` unless the limit counts requests in flight.
    pub places: Option<Vec<machine::allowance::PlaceHolder>>,
    /// While the rate is divided for a crowd: the part of it that each node's share is, as a divisor.
    pub divided_by: Option<u32>,
}

/// The tonic services that the node's cluster port mounts, with their message sizes set.
#[derive(Clone)]
pub struct Services {
    /// Raft between peers.
    pub raft: RaftServer<RaftService>,
    /// Requests from nodes to the leader.
    pub leader: LeaderServer<LeaderService>,
    /// Greetings between members.
    pub contact: ContactServer<ContactService>,
}

/// A handle to a running member. Clones refer to the same member.
#[derive(Clone)]
pub struct Handle {
    /// Behind `dyn`, so that the compiler need not walk all of openraft's types to see that each async method of a service
    /// is `Send`.
    node: Arc<dyn std::ops::Deref<Target = Arc<Node>> + Send + Sync>,
}

impl std::fmt::Debug for Handle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Handle").field("node", &self.node.id).finish_non_exhaustive()
    }
}

// The futures are boxed. Otherwise every crate that awaits one analyses and instantiates openraft's nested futures again.
impl Handle {
    /// Creates a new cluster with this node as its only voter. Repeating the call with the same values does nothing. On
    /// the data of another cluster it is rejected.
    ///
    /// # Errors
    /// [`ProposeError`]. A rejection is returned as an outcome, not as an error.
    pub fn bootstrap(&self, initialize: Initialize) -> BoxFuture<'_, Result<Outcome, ProposeError>> {
        Box::pin(self.node.bootstrap(initialize))
    }

    /// The newest View that this node has applied.
    #[must_use]
    pub fn view(&self) -> Arc<View> {
        self.node.view()
    }

    /// Watches the Views that this node applies. A slow receiver skips intermediate ones.
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<Arc<View>> {
        self.node.watch()
    }

    /// This node's lease to admit requests, which workers check for each request.
    #[must_use]
    pub fn lease(&self) -> Arc<allowances::Lease> {
        self.node.lease()
    }

    /// The allowances that this node's workers may spend.
    #[must_use]
    pub fn allowances(&self) -> Arc<Allowances> {
        self.node.allowances()
    }

    /// A bucket's state, including all spending that was booked before this call. Spending from allowances is booked
    /// when nodes report it, about once a second.
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn usage<'a>(&'a self, id: &'a BucketId) -> BoxFuture<'a, Result<Usage, ReadError>> {
        Box::pin(self.node.usage(id))
    }

    /// Like [`Handle::usage`], according to this node's applied state. It needs no leader.
    #[must_use]
    pub fn usage_here(&self, id: &BucketId) -> Usage {
        self.node.usage_here(&self.node.applied().state, id)
    }

    /// Whether the cluster limits requests in flight, and grants this process no places yet, because the node's
    /// previous process still has the tenancy.
    #[must_use]
    pub fn awaits_tenancy(&self) -> bool {
        let state = &self.node.applied().state;
        let tenant = state.buckets.tenancies.get(&self.node.id).and_then(|tenancy| tenancy.process);
        tenant.is_some_and(|process| process != self.node.incarnation)
            && state.registry.limits.values().any(|limit| limit.rule.is_in_flight())
    }

    /// The whole state that this node has applied. It shares its maps, so the call is cheap.
    #[must_use]
    pub fn state(&self) -> machine::State {
        self.node.applied().state.clone()
    }

    /// Up to `most` buckets with a fifth or less of their tokens left, emptiest first, according to this node's applied
    /// state. Scans only the first 100,000 buckets, and none with places. Blocks for some milliseconds.
    #[must_use]
    pub fn nearly_used(&self, most: usize) -> Vec<(BucketId, Usage)> {
        self.node.nearly_used(most)
    }

    /// The tokens that these nodes hold, by limit, according to this node's applied state. Scans only the first 100,000
    /// buckets. Blocks for some milliseconds.
    #[must_use]
    pub fn held_by(&self, nodes: &BTreeSet<NodeId>) -> Holdings {
        self.node.held_by(nodes)
    }

    /// What this node has done for limits since the last call. Only one task may call this.
    #[must_use]
    pub fn take_limit_work(&self) -> LimitWork {
        self.node.batcher.work.take()
    }

    /// The timing settings of consensus.
    #[must_use]
    pub fn timing(&self) -> &Timing {
        &self.node.timing
    }

    /// This node's estimate of the cluster's time: the leader's last value plus the local time elapsed since.
    #[must_use]
    pub fn time(&self) -> At {
        self.node.time()
    }

    /// Like [`Handle::time`], with the pending step. Check credentials against [`ClusterDate::presumed`].
    #[must_use]
    pub fn date(&self) -> ClusterDate {
        self.node.date()
    }

    /// The step of the date that the cluster has not followed yet, as this node last heard it. It needs no leader.
    #[must_use]
    pub fn pending_date(&self) -> Option<DateStep> {
        self.node.date().step
    }

    /// Has the leader follow the pending step, unless that differs from `expected_ms`. The new date is durable, and in
    /// force on all nodes, after the next fenced write.
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn accept_date(
        &self,
        admin: machine::Name,
        expected_ms: Option<u64>,
    ) -> BoxFuture<'_, Result<DateAcceptance, ReadError>> {
        Box::pin(self.node.accept_date(admin, expected_ms))
    }

    /// The cluster's wall clock, if this node is the leader or has received it from one.
    #[must_use]
    pub fn heard_wall(&self) -> Option<machine::Wall> {
        self.node.heard_wall()
    }

    /// Commits a command through the leader, and waits for the fence. The request id makes retries safe. This method
    /// retries across leader changes, within the profile's timeout.
    ///
    /// # Errors
    /// [`ProposeError`].
    pub fn propose(
        &self,
        request: RequestId,
        actor: Actor,
        command: Command,
        fence: Fence,
    ) -> BoxFuture<'_, Result<CommittedWrite, ProposeError>> {
        Box::pin(self.node.propose(request, actor, command, fence))
    }

    /// A linearizable read: a View that includes every write acknowledged by any node before this call.
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn read(&self) -> BoxFuture<'_, Result<Arc<View>, ReadError>> {
        Box::pin(self.node.read())
    }

    /// Whether this node's applied state holds the outcome of a request. After a [`Handle::read`], that state includes
    /// every request whose effect is in the returned View.
    #[must_use]
    pub fn remembers(&self, request: &RequestId) -> bool {
        self.node.applied().state.requests.contains_key(request)
    }

    /// The outcome of a request and the index of its entry, if this node's applied state holds them.
    #[must_use]
    pub fn outcome_of(&self, request: &RequestId) -> Option<(Outcome, u64)> {
        self.node.applied().state.requests.get(request).map(|known| (known.outcome, known.index))
    }

    /// The leader's information about the members.
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn observe(&self) -> BoxFuture<'_, Result<Observation, ReadError>> {
        Box::pin(self.node.observe())
    }

    /// Waits until each member that may vote has reported to the leader since this call, or counts as unreachable.
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn roll_call(&self) -> BoxFuture<'_, Result<RollCall, ReadError>> {
        self.node.roll_call()
    }

    /// The voters, according to this node's log.
    #[must_use]
    pub fn voters(&self) -> BTreeSet<NodeId> {
        self.node.raft_status().voters.clone()
    }

    /// The sets of voters of which each must have a majority: two during a change of voters, otherwise one.
    #[must_use]
    pub fn voter_sets(&self) -> Vec<BTreeSet<NodeId>> {
        self.node.raft_status().voter_sets.clone()
    }

    /// Resolves within about two election timeouts when this node reaches too few voters to elect a leader. Never
    /// resolves while there is a leader.
    pub fn majority_lost(&self) -> BoxFuture<'_, NoMajority> {
        Box::pin(self.node.majority_lost())
    }

    /// Members that currently do not respond to this node.
    pub fn silent_peers(&self) -> BoxFuture<'_, Vec<NodeId>> {
        Box::pin(self.node.silent_peers())
    }

    /// This node's own status.
    #[must_use]
    pub fn local(&self) -> LocalStatus {
        self.node.local()
    }

    /// Hands leadership to this member, or to the best candidate, and waits until another node leads.
    ///
    /// # Errors
    /// [`TransferError`].
    pub fn transfer_leader(&self, to: Option<NodeId>) -> BoxFuture<'_, Result<NodeId, TransferError>> {
        Box::pin(self.node.transfer_leader(to))
    }

    /// Rejects a node that this one must not follow or vote for. The Raft service repeats this check for each message.
    ///
    /// # Errors
    /// `NotFound` for a node that was removed, `PermissionDenied` for one without a vote.
    pub fn check_leader(&self, caller: PeerIdentity, endorsed: Option<Endorsed>) -> Result<(), Status> {
        self.node.electorate.check_caller(AuthenticatedNode::new(caller, endorsed))
    }

    /// The services for the node's cluster port.
    #[must_use]
    pub fn services(&self) -> Services {
        self.node.services()
    }

    /// Whether this node encrypts its data and its backups.
    #[must_use]
    pub fn is_encrypted(&self) -> bool {
        self.node.state_store.cipher.data_key().is_some()
    }

    /// Streams a snapshot that includes every write acknowledged before this call. If it is encrypted, it also has what
    /// `private` returns for its registry.
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn snapshot<'h>(
        &'h self,
        private: impl FnOnce(&machine::Registry) -> zeroize::Zeroizing<Vec<u8>> + Send + 'h,
    ) -> BoxFuture<'h, Result<Backup, ReadError>> {
        Box::pin(self.node.snapshot(private))
    }

    /// Up to `limit` audit entries from this node's applied state, starting at number `from`. After a [`Handle::read`],
    /// that state includes every acknowledged write.
    #[must_use]
    pub fn audit(&self, from: u64, limit: usize) -> AuditPage {
        self.node.audit(from, limit)
    }

    /// The retained resource changes in this node's applied state. They include those of every view returned earlier.
    #[must_use]
    pub fn history(&self) -> ResourceHistory {
        self.node.applied().state.history.clone()
    }

    /// The registry with the resources as they were at `at`, according to this node's applied state.
    ///
    /// # Errors
    /// The history does not reach back to `at`. The error holds the time at which the history begins, if there is one.
    pub fn registry_at(&self, at: Wall) -> Result<PastRegistry, Option<Wall>> {
        self.node.registry_at(at)
    }

    /// Digests of the replicated state at the most recent indexes where it was retained. Also includes the digest at
    /// the last applied index, if that index is unchanged since the previous call. `None` if
    /// [`crate::Maintenance::digest_entries`] is 0. Blocks while it reads whole states.
    ///
    /// # Errors
    /// A record cannot be encoded, which should never happen.
    pub fn digests(&self) -> io::Result<Option<Vec<(u64, Digest)>>> {
        self.node.digests()
    }

    /// The digest of the replicated state after the log entry at `index`, if that is the last entry with a
    /// [`Command::Nothing`] or [`Command::RevokeCanary`]. It is the same on every node. The first call blocks while it
    /// reads the whole state.
    ///
    /// # Errors
    /// A record cannot be encoded, which should never happen.
    pub fn proof(&self, index: u64) -> io::Result<Option<Digest>> {
        self.node.proof(index)
    }

    /// Resolves with the reason when Raft has failed on this node. The process must then exit so that it is restarted.
    pub fn failed(&self) -> BoxFuture<'_, String> {
        Box::pin(self.node.failed())
    }

    /// A file of the log, or the newest snapshot, that is gone. The process must then exit. Blocks.
    #[must_use]
    pub fn lost_file(&self) -> Option<PathBuf> {
        self.node.lost_file()
    }

    /// Looks for the other members, and tells them this node's address, whenever it has no lease or its address is not
    /// registered. `named` are further addresses at which members may be. Call it once the cluster port serves. Never resolves.
    pub fn search<'a>(&'a self, named: &'a [String], identify: &'a Identify) -> BoxFuture<'a, ()> {
        Box::pin(search(&self.node, named, identify))
    }

    /// The address that a running member advertises, if this node knows that it cannot be dialed there.
    #[must_use]
    pub fn unreachable_address(&self, node: NodeId) -> Option<String> {
        self.node.peers.unreachable_address(node)
    }

    /// A member's name, or `node N` if this node does not know it.
    #[must_use]
    pub fn name_of(&self, node: NodeId) -> String {
        self.node.name_of(node)
    }

    /// Reports a change in this node's description (a new address, a new release) to the cluster.
    pub fn set_spec(&self, spec: MemberSpec) {
        self.node.set_spec(spec);
    }

    /// Transfers leadership, gives up this node's lease, writes a checkpoint, and stops all tasks. Workers must have
    /// been drained first. Completes within seconds and never fails.
    pub fn stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.node.stop(false).await;
        })
    }

    /// Whether this node joined with a pool's token. Such a node leaves the cluster when it stops.
    #[must_use]
    pub fn is_of_pool(&self) -> bool {
        self.node.is_of_pool()
    }

    /// Stops like [`Handle::stop`], and asks the cluster to remove this node. Returns whether it was removed, in which
    /// case the node's data is no longer usable.
    pub fn leave(&self) -> BoxFuture<'_, bool> {
        Box::pin(self.node.stop(true))
    }

    pub(crate) async fn start(start: Start) -> Result<Self, StartError> {
        Ok(Self { node: Arc::new(Box::new(Node::start(start).await?)) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Callers spawn these futures, so they must be `Send`.
    #[test]
    fn futures_can_move_between_threads() {
        fn is_send<T: Send>(_: impl FnOnce(Handle) -> T) {}
        is_send(|handle| async move { handle.read().await });
        is_send(|handle| async move { handle.observe().await });
        is_send(|handle| async move { handle.majority_lost().await });
        is_send(|handle| async move { handle.snapshot(|_| Vec::new().into()).await });
        is_send(|handle| async move {
            let id = BucketId { limit: machine::Name::new("l").unwrap(), subject: [].into() };
            handle.usage(&id).await
        });
        is_send(|handle| async move { handle.allowances().wait(&[], Duration::ZERO).await });
        is_send(|handle| async move { handle.transfer_leader(None).await });
        is_send(|handle| async move { handle.failed().await });
        is_send(|handle| async move { handle.stop().await });
        is_send(|handle| async move {
            let request = RequestId { issued: machine::Wall(0), random: 0 };
            handle.propose(request, Actor::Bootstrap, Command::Nothing, Fence::None).await
        });
    }
}
