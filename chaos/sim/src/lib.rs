//! Simulation of the pure core: the state machine's buckets and the session's lease table, lease, tokens and clocks,
//! driven by a seeded scheduler. Messages are delayed, lost, duplicated and reordered. Nodes crash, stall and are
//! partitioned, leaders change, and clocks have wrong rates and dates. After each run, the checker verifies every
//! interval of every bucket, every admit, every allowance, and that the cluster recovers.
//!
//! Only the code under test is real: the network, disks, clocks and consensus are models. A run depends only on its
//! seed, so a failing seed always reproduces.

mod accounts;
mod adversary;
mod bugs;
mod charged;
mod consensus;
mod costs;
pub mod crowd;
mod crowds;
mod endings;
pub mod figures;
mod leader;
pub mod levels;
mod mischarged;
pub mod mutation;
mod node;
mod places;
mod quotas;
pub mod random;
mod replica;
pub mod scenario;
mod seated;
mod sharing;
mod trace;
mod unsound;
mod worker;
mod world;

pub use mutation::Mutation;
pub use scenario::{Scenario, Steady};

/// The result of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// Requests admitted.
    pub admits: u64,
    /// Requests refused by a limit.
    pub refused: u64,
    /// Requests that found no lease.
    pub isolated: u64,
    /// Requests that waited for an allowance and got none.
    pub unavailable: u64,
    /// Writes acknowledged.
    pub writes: u64,
    /// Standing shares granted.
    pub shares: u64,
    /// Admitted requests that spent a token from a share.
    pub by_share: u64,
    /// Log entries.
    pub entries: u64,
    /// The violation found, if any.
    pub verdict: Result<(), String>,
}

/// Runs one seed of a scenario.
#[must_use]
pub fn run(scenario: Scenario, seed: u64, mutation: Option<Mutation>) -> Outcome {
    world::World::new(scenario, seed, mutation).run()
}

/// The command line that reproduces a run.
#[must_use]
pub fn repeat_line(scenario: Scenario, seed: u64, mutation: Option<Mutation>) -> String {
    let scenario = scenario.as_str();
    let mutation = mutation.map(|mutation| format!(" --mutation {}", mutation.as_str())).unwrap_or_default();
    format!("cargo run --release -p chaos -- sim --scenario {scenario} --first {seed} --seeds 1{mutation}")
}
