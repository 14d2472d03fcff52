//! The steps of a search. A search takes one step for each byte if the whole DFA of its expression fits into the cache.
//! Otherwise a value can force a new state with each byte, and each such state is as dear as the expression is long.

use regex_automata::{
    Anchored,
    hybrid::dfa::DFA,
    nfa::thompson::{self, WhichCaptures},
    util::start,
};
use regex_syntax::hir::{Hir, HirKind};
use std::collections::HashSet;

/// The steps of following one position of an expression over one byte, without a DFA.
const POSITION_STEPS: usize = 2;
/// A search that takes at most this many steps at worst is not worth exploring the DFA for.
const UNEXPLORED_STEPS_MAX: usize = 256;

/// Maximum work of exploring one DFA, in transitions times positions. Beyond it, the DFA counts as large.
const EXPLORING_STEPS_MAX: usize = 1_000_000;
/// The steps of exploring that are charged as one byte.
const EXPLORING_STEPS_PER_BYTE: usize = 4;

/// What the searches of one expression take. It does not depend on what a cache holds, so all nodes agree.
pub(super) struct SearchCost {
    per_byte: usize,
    /// A search ends after the longest value that can match.
    bytes_max: usize,
}

impl SearchCost {
    /// Also returns the charge for exploring the DFA. This is done now, so that no request pays for it.
    pub(super) fn of(expression: &Hir, cache_bytes: usize) -> (Self, usize) {
        let bytes_max = expression.properties().maximum_len().unwrap_or(usize::MAX);
        let worst = Self { per_byte: positions(expression).saturating_mul(POSITION_STEPS), bytes_max };
        if worst.steps(bytes_max) <= UNEXPLORED_STEPS_MAX {
            return (worst, 0);
        }
        match explore(expression, cache_bytes) {
            Some(bytes) => (Self { per_byte: 1, bytes_max }, bytes),
            None => (worst, cache_bytes.max(EXPLORING_STEPS_MAX / EXPLORING_STEPS_PER_BYTE)),
        }
    }

    /// The steps for a value of this length.
    pub(super) fn steps(&self, bytes: usize) -> usize {
        bytes.min(self.bytes_max).saturating_mul(self.per_byte)
    }
}

/// The characters and classes of an expression, with counted repetitions written out.
fn positions(expression: &Hir) -> usize {
    match expression.kind() {
        HirKind::Literal(literal) => literal.0.len(),
        HirKind::Class(_) | HirKind::Look(_) | HirKind::Empty => 1,
        HirKind::Repetition(repeated) => {
            positions(&repeated.sub).saturating_mul(repeated.max.unwrap_or(repeated.min).max(1) as usize)
        }
        other => other.subs().iter().map(positions).fold(0, usize::saturating_add),
    }
}

/// Visits all states of an anchored expression's DFA, and returns the charge for that. `None` if they do not fit into
/// `cache_bytes`, or take too long to build.
fn explore(expression: &Hir, cache_bytes: usize) -> Option<usize> {
    let config = thompson::Config::new().utf8(false).which_captures(WhichCaptures::None);
    let nfa = thompson::Compiler::new().configure(config).build_from_hir(expression).ok()?;
    let config = DFA::config().cache_capacity(cache_bytes).minimum_cache_clear_count(Some(0));
    let dfa = DFA::builder().configure(config).build_from_nfa(nfa).ok()?;
    let mut cache = dfa.create_cache();
    let bytes = Vec::from_iter(dfa.byte_classes().representatives(..).filter_map(|unit| unit.as_u8()));
    let first = dfa.start_state(&mut cache, &start::Config::new().anchored(Anchored::Yes)).ok()?;
    let (mut seen, mut open) = (HashSet::from([first]), vec![first]);
    let (state_steps, mut steps) = (bytes.len().saturating_mul(positions(expression)), 0_usize);
    while let Some(state) = open.pop() {
        steps = steps.checked_add(state_steps).filter(|steps| *steps <= EXPLORING_STEPS_MAX)?;
        for byte in &bytes {
            let next = dfa.next_state(&mut cache, state, *byte).ok()?;
            if seen.insert(next) {
                open.push(next);
            }
        }
    }
    Some(cache.memory_usage().max(steps / EXPLORING_STEPS_PER_BYTE))
}
