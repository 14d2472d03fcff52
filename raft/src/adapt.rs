//! The adapter to openraft. The rest of the crate sees only [`engine`], which uses this crate's own types.

pub(crate) mod append;
#[cfg(test)]
mod conformance;
pub(crate) mod election_pace;
pub(crate) mod engine;
pub(crate) mod followers;
mod heartbeat;
pub(crate) mod log;
pub(crate) mod lost_entries;
pub(crate) mod machine;
pub(crate) mod network;
pub(crate) mod quiet;
pub(crate) mod server;
pub(crate) mod vote_guard;

/// The log targets under which openraft reports an error for each call after it has stopped. Peers keep calling a node
/// while it shuts down, and the node itself reports a failure of Raft.
pub const STOPPED_LOG_TARGETS: [&str; 2] = ["openraft::raft::raft_inner", "openraft::raft::stream_append"];
