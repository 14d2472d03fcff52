//! Runs one seed, from plan to verdict. A run depends only on its seed, provided that the process has no other source
//! of randomness. `main` ensures that.

use super::{Mutation, measure, record::Figures, shape::Shape, world::World};
use std::sync::atomic::{AtomicBool, Ordering};

static PANICKED: AtomicBool = AtomicBool::new(false);

/// The result of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Outcome {
    /// The counters.
    pub(crate) figures: Figures,
    /// The trace hash. Runs with the same hash were identical.
    pub(crate) trace: u64,
    /// What a shaped run has measured, as lines of text.
    pub(crate) measurements: Vec<String>,
    /// The violations found.
    pub(crate) violations: Vec<String>,
}

/// Runs one seed. Call it once per process: a second run would start from a different state.
pub(crate) fn run(seed: u64, mutation: Option<Mutation>, shape: Shape) -> Outcome {
    // Without this hook, a task that panics would look like one that finished.
    let before = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        PANICKED.store(true, Ordering::Relaxed);
        before(panic);
    }));
    let known = World::new(seed, mutation, shape).run();
    let measurements = measure::lines(&known);
    Outcome { trace: known.hash(), measurements, figures: known.figures, violations: known.violations }
}

/// The command line that reproduces a run.
pub(crate) fn repeat_line(seed: u64, mutation: Option<Mutation>, shape: Shape) -> String {
    let mutation = mutation.map(|mutation| format!(" --mutation {}", mutation.as_str())).unwrap_or_default();
    let shape: String = shape.arguments().iter().flat_map(|argument| [" ", argument]).collect();
    format!("cargo run --profile test -p whole -- --seed {seed}{mutation}{shape}")
}

/// Whether anything has panicked.
pub(crate) fn panicked() -> bool {
    PANICKED.load(Ordering::Relaxed)
}
