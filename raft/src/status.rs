//! Status types: a node's own status, and the leader's status of every member.

use crate::timing::Delays;
use machine::{At, member::NodeId};

/// A node's role in Raft.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RaftRole {
    /// Leads.
    Leader,
    /// Votes, and follows.
    Follower,
    /// Seeks election.
    Candidate,
    /// Follows without a vote.
    Learner,
}

/// The status of a node's session with the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionStatus {
    /// No leader is known, or it does not respond.
    Seeking,
    /// The leader is replying to this node's reports.
    Open,
    /// The cluster has removed this node. It cannot come back under this id.
    Removed,
}

/// A node's own status, obtained without asking other nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalStatus {
    /// The node's id.
    pub node: NodeId,
    /// Its role in Raft.
    pub role: RaftRole,
    /// Its term.
    pub term: u64,
    /// The leader, as far as this node knows.
    pub leader: Option<NodeId>,
    /// Whether it is a voter.
    pub voter: bool,
    /// The index of the last entry in its log.
    pub last_index: u64,
    /// The index of the last entry that it knows to be committed.
    pub committed: u64,
    /// The index of the last entry that it has applied.
    pub applied: u64,
    /// The index of the last entry whose View all its workers enforce.
    pub enforced: u64,
    /// The index of the last entry in its newest snapshot file; 0 for none.
    pub snapshot: u64,
    /// The status of its session with the leader.
    pub session: SessionStatus,
    /// Time since it sent the last report that the leader replied to; `None` if there is none. On a leader: time since
    /// a majority last responded.
    pub leader_heard_ms: Option<u64>,
    /// The time left on its lease to admit requests; 0 while it is isolated.
    pub authority_ms: u64,
    /// Whether its workers enforce everything that was committed when its current session began. Until then a newly
    /// started node is not ready, because it may still decide by the state from before it went down.
    pub caught_up: bool,
    /// The leader's commit index when the current session began; `None` without a session.
    pub leader_committed: Option<u64>,
    /// Whether it is a voter that is granted leases, although no leader has replicated to it since its start. It does not
    /// count towards a majority yet, so no other voter may be stopped.
    pub awaits_replication: bool,
    /// This node's estimate of the cluster's time.
    pub at: At,
    /// Whether its free disk space is below the low watermark.
    pub disk_low: bool,
    /// Why Raft has stopped on this node, if it has: a disk error, for instance. Only a restart helps.
    pub failed: Option<String>,
}

/// The leader's information about the members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observation {
    /// The leader that reports this.
    pub leader: NodeId,
    /// The leader's term.
    pub term: u64,
    /// The index of the last entry in the leader's log.
    pub last_index: u64,
    /// The cluster's time.
    pub at: At,
    /// Whether no voter change is in progress. During one, a majority of both the old and the new voters is needed.
    pub settled: bool,
    /// Why a desired membership change is on hold; empty if none is.
    pub held: String,
    /// All nodes in the registry or in Raft's membership, ordered by id.
    pub members: Vec<Observed>,
}

/// The leader's information about one member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Observed {
    /// The member's node id.
    pub node: NodeId,
    /// Whether it has reported recently and is not stopping.
    pub reachable: bool,
    /// The index of the last entry whose View all its workers enforce.
    pub enforced: u64,
    /// Whether it is a voter.
    pub voter: bool,
    /// Its UTC minus the cluster's, if it has reported to this leader.
    pub clock_offset_ms: Option<i64>,
    /// SHA-256 of the CA that signed its certificate; empty if it has not reported.
    pub certificate_authority_sha256: Vec<u8>,
    /// When its certificate expires; 0 if it has not reported.
    pub certificate_not_after_ms: u64,
    /// Time since its last report; `None` if it has never reported to this leader.
    pub silent_ms: Option<u64>,
    /// The longest that it may still hold a lease; `None` if it certainly holds none.
    pub authority_ms: Option<u64>,
    /// Whether its disk was low at its last report.
    pub disk_low: bool,
    /// The address that it advertises, if it runs and cannot be dialed there; otherwise empty.
    pub unreachable_address: String,
    /// Its delays, if it is reachable.
    pub delays: Delays,
}

/// Whether a node enforces a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FenceState {
    /// All the node's workers enforce the write.
    Applied,
    /// The node cannot hold a lease from before the write: the lease has expired, or the node gave it up when it
    /// stopped.
    Expired,
    /// The node cannot hold a lease, but may still serve routes with `when_isolated: serve` from the old state.
    ServingIsolated,
    /// The node did not enforce the write in time, and may still hold a lease from before it.
    Pending,
}
