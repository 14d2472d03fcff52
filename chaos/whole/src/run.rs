//! Runs one seed, from plan to verdict. A run depends only on its seed, provided that the process has no other source
//! of randomness. `main` ensures that.

use super::{Mutation, record::Figures, world::World};
use std::{
    panic::PanicHookInfo,
    sync::atomic::{AtomicBool, Ordering},
};

static PANICKED: AtomicBool = AtomicBool::new(false);
static ASKED_TOO_LATE: AtomicBool = AtomicBool::new(false);

/// openraft's `join_core_task` must not be dropped while it waits for an exiting core. If that happens during process
/// shutdown, the next caller panics with the first of these messages. Later callers panic with the second, because the
/// lock was held. Such a task acknowledges nothing and would die with the process a moment later.
const KNOWN_PANICS: [&str; 2] = ["RaftCore should have already quit", "PoisonError"];
/// The source file of those panics.
const KNOWN_PLACE: &str = "raft_inner.rs";

/// The result of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Outcome {
    /// The counters.
    pub(crate) figures: Figures,
    /// The trace hash. Runs with the same hash were identical.
    pub(crate) trace: u64,
    /// The violations found.
    pub(crate) violations: Vec<String>,
}

/// Runs one seed. Call it once per process: a second run would start from a different state.
pub(crate) fn run(seed: u64, mutation: Option<Mutation>) -> Outcome {
    // Without this hook, a task that panics would look like one that finished.
    let before = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        let is_known = panic.location().is_some_and(|place| place.file().ends_with(KNOWN_PLACE))
            && said(panic).is_some_and(|said| KNOWN_PANICS.iter().any(|known| said.contains(known)));
        if is_known {
            ASKED_TOO_LATE.store(true, Ordering::Relaxed);
            return;
        }
        PANICKED.store(true, Ordering::Relaxed);
        before(panic);
    }));
    let known = World::new(seed, mutation).run();
    Outcome { trace: known.hash(), figures: known.figures, violations: known.violations }
}

fn said<'a>(panic: &'a PanicHookInfo<'_>) -> Option<&'a str> {
    let payload = panic.payload();
    payload.downcast_ref::<&str>().copied().or_else(|| payload.downcast_ref::<String>().map(String::as_str))
}

/// The command line that reproduces a run.
pub(crate) fn repeat_line(seed: u64, mutation: Option<Mutation>) -> String {
    let mutation = mutation.map(|mutation| format!(" --mutation {}", mutation.as_str())).unwrap_or_default();
    format!("cargo run --profile test -p whole -- --seed {seed}{mutation}")
}

/// Whether anything has panicked.
pub(crate) fn panicked() -> bool {
    PANICKED.load(Ordering::Relaxed)
}

/// Whether a task has hit the known panic since the last call.
pub(crate) fn asked_too_late() -> bool {
    ASKED_TOO_LATE.swap(false, Ordering::Relaxed)
}
