//! Consensus: one replicated [`machine::State`] on all nodes, through Raft.
//!
//! The rest of the gateway sees only [`start()`] and the [`Handle`] that it returns: propose a command from any node,
//! read committed state, watch the [`machine::View`], list the members. openraft is used only in `adapt` and `types`,
//! so everything else would work with another engine. HTTP, certificates and configuration are not here: the caller
//! supplies a dialer for peers, a clock, and a callback for new Views.
//!
//! **The life of a write.** `forward` sends the proposal to the leader, over the network or locally, and retries with
//! the same request id when the leader changes. On the leader, `batch` collects proposals that arrive together, stamps
//! them with the cluster's time (`session/leader_state`) and appends them as one log entry. openraft replicates the
//! entry (`adapt/network`, `adapt/server`). Every node syncs it (`adapt/log`) and applies it once a majority has it
//! (`adapt/machine`), and the leader returns the outcome. On every node, `publish` hands the new View to the workers.
//! When they all have it, `session/report` reports that to the leader's member table (`session/table`), on which the
//! write's fence is waiting (`lead`).
//!
//! **The life of a read.** The leader confirms its leadership with a majority (ReadIndex, never a leader lease). The
//! node that serves the read then waits until it has applied the log up to that index.
//!
//! **On disk.** The log and the vote are the source of truth. The applied state is stored in a checkpoint, which may be
//! lost, and in snapshot files. The log is purged only up to a snapshot file (`state_store`, `maintenance`). A node
//! whose log is gone does not start, because it may have cast votes and acknowledged entries that it no longer
//! remembers.
//!
//! **Membership** is decided by commands in the replicated state. `membership` makes Raft's own membership follow.
//! `contact` finds members that have moved, and keeps leadership on a voter that can keep a majority leased.
//!
//! **Time** is always passed in. The caller supplies the clocks ([`Clock`]). The cluster's shared time is part of the
//! leader's state, which ends with its leadership.
//!
//! **The life of a token.** A worker spends from the allowances that the node holds (`allowances`). `session/refresher`
//! asks for more before they run out, and `session/report` carries the request to the leader. There `batch` puts the
//! requests of all nodes into one entry, and apply produces a reply for each node.

mod adapt;
mod applied;
mod backup;
mod batch;
mod bugs;
mod cipher;
pub mod codec;
mod contact;
mod digest;
mod disk;
mod electorate;
mod environment;
mod forward;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod handle;
mod holdings;
mod inspect;
mod lead;
mod lease_horizon;
mod limit_work;
mod maintenance;
mod majority;
mod membership;
mod migration;
mod node;
mod offline;
mod peers;
mod pool;
mod publish;
mod roll_call;
mod session;
mod start;
mod state_store;
mod status;
mod tenancies;
mod timing;
mod types;

pub use ::session::date::{ClusterDate, DateStep};
pub use adapt::{STOPPED_LOG_TARGETS, server::RaftService, vote_guard::SURVEY_HEADER};
pub use cipher::DirectoryCipher;
pub use codec::first_layout::FirstLayoutInitialize;
pub use contact::server::ContactService;
pub use digest::Digest;
pub use environment::{DiskPause, Environment, SimulatedBug, SimulatedEnvironment};
pub use handle::{
    AuditPage, Backup, CommittedWrite, Fence, Handle, ProposeError, ReadError, Services, TransferError, Usage,
};
pub use holdings::{HeldTokens, Holdings};
pub use inspect::{InspectError, Inspected, InspectedMember, audit_log, inspect};
pub use lease_horizon::{HORIZON_HEADER, LEASE_HEADER};
pub use limit_work::{LimitBatches, LimitWork};
pub use majority::NoMajority;
pub use migration::Migration;
pub use node::remedy::{lost_file_cause, rejoin_remedy};
pub use offline::Recovered;
pub use roll_call::RollCall;
pub use session::{date::DateAcceptance, server::LeaderService};
pub use start::{
    Dial, DialError, Endorsed, Folders, Identify, PeerIdentity, Publish, ShownCertificate, Start, StartError, start,
};
pub use status::{FenceState, LocalStatus, Observation, Observed, RaftRole, SessionStatus};
pub use timing::{Delays, Maintenance, Profile, Room, Timing};
