//! A node's runtime environment: threads for blocking work, and a file system. Both come either from the operating
//! system or from a simulation. In a simulation everything runs on the executor's single thread, so a seed determines
//! the order of all events.

use std::{
    fmt, io,
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};
use storage::fs::Fs;

/// A node's runtime environment.
#[derive(Clone, Debug, Default)]
pub enum Environment {
    /// The operating system.
    #[default]
    System,
    /// No threads, and a simulated file system. There is no checkpoint: the state is restored from snapshot and log.
    Simulated(SimulatedEnvironment),
}

/// Returns the latency of the next write and its sync.
pub type DiskPause = Arc<dyn Fn() -> Duration + Send + Sync>;

/// The environment of a simulated node.
#[derive(Clone)]
pub struct SimulatedEnvironment {
    /// The simulated disk.
    pub files: Arc<dyn Fs>,
    /// The disk's latency.
    pub pause: DiskPause,
    /// The free space that the disk reports.
    pub free_bytes: Arc<AtomicU64>,
    /// A bug that the simulation must find.
    pub bug: Option<SimulatedBug>,
}

/// A bug in a node's own decisions, which a simulation cannot inject from outside.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SimulatedBug {
    /// A leader stays although members cannot dial it.
    NeverHandsOver,
    /// A node gets a vote even if it has just restarted, or the majority then depends on it.
    PromotesAtOnce,

    /// A node keeps the allowances that the leader recalls.
    KeepsRecalledAllowances,
}

impl fmt::Debug for SimulatedEnvironment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Simulated").field("files", &self.files).finish_non_exhaustive()
    }
}

impl Environment {
    pub(crate) const fn bug(&self) -> Option<SimulatedBug> {
        match self {
            Self::System => None,
            Self::Simulated(simulated) => simulated.bug,
        }
    }

    /// Where blocking work runs.
    pub(crate) fn blocking(&self) -> Blocking {
        match self {
            Self::System => Blocking::Threads,
            Self::Simulated(_) => Blocking::Here,
        }
    }
}

/// Where blocking work runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Blocking {
    /// On tokio's blocking threads.
    #[default]
    Threads,
    /// Inline, because the simulated disk is in memory.
    Here,
}

impl Blocking {
    /// Runs blocking work.
    pub(crate) async fn run<T: Send + 'static>(self, work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
        match self {
            Self::Threads => tokio::task::spawn_blocking(work).await.map_err(io::Error::other),
            Self::Here => Ok(work()),
        }
    }
}
