//! The pure half of the node–leader session: plain values, with the time passed in.
//!
//! - [`clock`]: the cluster's clocks, as the leader keeps them.
//! - [`date`]: large steps of the date, which the clocks do not follow at once.
//! - [`denials`]: the leader denies a quota only after other nodes have returned what they hold.
//! - [`lease_table`]: which leases the leader has granted, and when a write is enforced everywhere.
//! - [`lease`]: a node's right to admit requests.
//! - [`local_tokens`]: a node's allowances, spent with an atomic decrement.
//! - [`local_use`]: what a node admits of a limit while it cannot reach the cluster.
//! - [`pacing`]: how often the leader serves requests for tokens, and how large they are.
//!
//! There is deliberately no I/O, task, system clock or randomness here, so a simulation can drive thousands of runs a
//! minute through the same code that a node runs. Local times are microseconds of a node's CLOCK_BOOTTIME.

pub mod clock;
pub mod date;
pub mod denials;
pub mod lease;
pub mod lease_table;
pub mod local_tokens;
pub mod local_use;
pub mod pacing;

/// The assumed clock rate error between machines, in percent. Leases and cluster time allow for it.
pub const DRIFT_PERCENT: u64 = 1;

/// Lengthens a span of local time so that it has elapsed on every clock within [`DRIFT_PERCENT`] of this one.
#[must_use]
pub const fn with_drift(us: u64) -> u64 {
    us.saturating_add(us / 100 * DRIFT_PERCENT).saturating_add(us / 5_000 + 1)
}
