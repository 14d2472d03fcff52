//! Finds the steps that patterns such as `a[ab]{1000}c` take on a text.
//!
//! A search is fast while it reuses the states of its DFA. Under a wide pattern, a text can force a new and large state
//! with each byte. The validator does not say which pattern it applies to a text, so each long text is first tried
//! against all wide patterns of the schema. The trials of one body share their states, so ordinary texts cost little.

use crate::metered::STEP_BYTES;
use jsonschema_regex::Search;
use regex_automata::{
    Input, MatchKind,
    hybrid::dfa::{Cache, DFA},
    nfa::thompson::{self, WhichCaptures},
};
use regex_syntax::hir::{Hir, HirKind};
use serde_json::Value;
use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, OnceLock},
};

/// A pattern with at most this many positions takes no more steps for a byte than a body may take.
const NARROW_POSITIONS_MAX: usize = 64;
/// Texts up to this length are tried only once a body has many of them.
const SHORT_TEXT_BYTES_MAX: usize = 256;
/// Maximum memory for the states of all patterns, for one body.
const CACHES_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Maximum memory for the states of one pattern.
const CACHE_BYTES: usize = 512 * 1024;
/// The steps of building a transition to a small state.
const TRANSITION_STEPS: usize = 8;
/// Memory of a state, without its transitions and positions.
const STATE_BYTES: usize = 64;

/// A pattern with many positions.
#[derive(Debug)]
struct WidePattern {
    searched: String,
    positions: usize,
    /// A DFA cannot find a word boundary beside a letter outside ASCII. The trial then ignores the boundaries, and reads
    /// on after a match, so it follows at least the positions that the real search follows.
    has_boundaries: bool,
    /// Built for the first long text.
    dfa: OnceLock<Option<Box<DFA>>>,
}

/// The patterns of one schema that can make a text dear.
#[derive(Debug)]
pub(crate) struct SchemaPatterns {
    wide: Vec<Arc<WidePattern>>,
    /// Of the widest pattern.
    positions: usize,
    /// The size of the largest `patternProperties`. One access to a member's name can start that many searches.
    name_searches: usize,
}

/// The trials for one body.
pub(crate) struct PatternTrials {
    patterns: Arc<SchemaPatterns>,
    /// One for each wide pattern, once it has been tried.
    caches: Vec<Option<Box<Cache>>>,
    cache_bytes: usize,
    /// The steps that searches of short texts may still take at worst, before such texts are tried as well.
    untried_steps_left: usize,
}

/// The patterns of one document, which all its schemas share. `None` stands for a narrow one.
#[derive(Debug, Default)]
pub(crate) struct KnownPatterns(HashMap<String, Option<Arc<WidePattern>>>);

impl KnownPatterns {
    /// `None` if the schema has no pattern that needs a charge of its own.
    pub(crate) fn of_schema(&mut self, schema: &Value) -> Option<Arc<SchemaPatterns>> {
        let (mut found, mut open, mut name_searches) = (BTreeMap::new(), vec![schema], 0);
        while let Some(value) = open.pop() {
            open.extend(crate::listing::children(value));
            let names = value.get("patternProperties").and_then(Value::as_object);
            name_searches = name_searches.max(names.map_or(0, serde_json::Map::len));
            let names = names.into_iter().flatten();
            for pattern in names.map(|(name, _)| name.as_str()).chain(value.get("pattern").and_then(Value::as_str)) {
                let known = self.0.entry(pattern.to_owned()).or_insert_with(|| WidePattern::of(pattern).map(Arc::new));
                found.extend(known.clone().map(|wide| (pattern, wide)));
            }
        }
        let wide: Vec<_> = found.into_values().collect();
        let positions = wide.iter().map(|one| one.positions).max().unwrap_or(0);
        (!wide.is_empty() || name_searches > 1).then(|| Arc::new(SchemaPatterns { wide, positions, name_searches }))
    }
}

impl PatternTrials {
    /// `steps` is what the body may take.
    pub(crate) fn new(patterns: &Arc<SchemaPatterns>, steps: usize) -> Self {
        Self { patterns: Arc::clone(patterns), caches: Vec::new(), cache_bytes: 0, untried_steps_left: steps }
    }

    /// Passes the steps of the searches that one access to a text can start to `spend`, which may end the run.
    pub(crate) fn charge(&mut self, text: &str, is_name: bool, spend: fn(usize)) {
        let searches = if is_name { self.patterns.name_searches } else { 1 };
        spend(searches.saturating_sub(1).saturating_mul(1 + text.len() / STEP_BYTES));
        let worst = text.len().saturating_mul(self.patterns.positions).saturating_mul(searches);
        if worst == 0 || (text.len() <= SHORT_TEXT_BYTES_MAX && worst <= self.untried_steps_left) {
            self.untried_steps_left -= worst;
            return;
        }
        self.caches.resize_with(self.patterns.wide.len(), || None);
        let bytes = |cache: &Option<Box<Cache>>| cache.as_ref().map_or(0, |cache| cache.memory_usage());
        for (pattern, cache) in self.patterns.wide.iter().zip(&mut self.caches) {
            let others = self.cache_bytes.saturating_sub(bytes(cache));
            if pattern.try_on(text, cache, spend).is_none() {
                spend(text.len().saturating_mul(pattern.positions));
            }
            if others + bytes(cache) > CACHES_BYTES_MAX {
                // The next trial builds these states again.
                spend(bytes(cache) / STEP_BYTES);
                *cache = None;
            }
            self.cache_bytes = others + bytes(cache);
        }
    }
}

impl WidePattern {
    fn of(pattern: &str) -> Option<Self> {
        if pattern.len() <= NARROW_POSITIONS_MAX && !pattern.contains('{') {
            return None;
        }
        let translated = jsonschema_regex::to_rust_regex(pattern).ok()?;
        let searched = match jsonschema_regex::search_form(pattern, &translated) {
            Some(Search::RepeatedClass(_)) => return None,
            Some(Search::Collapsed(collapsed)) => collapsed,
            None => translated.to_string(),
        };
        let parsed = regex_syntax::parse(&searched).ok()?;
        let (positions, has_boundaries) = (positions(&parsed), parsed.properties().look_set().contains_word());
        (positions > NARROW_POSITIONS_MAX).then(|| Self { searched, positions, has_boundaries, dfa: OnceLock::new() })
    }

    /// Searches a text, and charges each new state as it is built. `None` if the pattern has no DFA.
    fn try_on(&self, text: &str, cache: &mut Option<Box<Cache>>, spend: fn(usize)) -> Option<()> {
        let dfa = self.dfa.get_or_init(|| {
            let kind = if self.has_boundaries { MatchKind::All } else { MatchKind::LeftmostFirst };
            let config = DFA::config().cache_capacity(CACHE_BYTES).skip_cache_capacity_check(true).match_kind(kind);
            let parsed = without_boundaries(&regex_syntax::parse(&self.searched).ok()?);
            let nfa = thompson::Config::new().which_captures(WhichCaptures::None);
            let nfa = thompson::Compiler::new().configure(nfa).build_from_hir(&parsed).ok()?;
            DFA::builder().configure(config).build_from_nfa(nfa).ok().map(Box::new)
        });
        let dfa = dfa.as_ref()?;
        let cache = cache.get_or_insert_with(|| Box::new(dfa.create_cache()));
        let small_state = STATE_BYTES + (size_of::<u32>() << dfa.byte_classes().stride2());
        let (mut state, mut searched) = (dfa.start_state_forward(cache, &Input::new(text)).ok()?, 0);
        for byte in text.bytes() {
            if state.is_dead() || (state.is_match() && !self.has_boundaries) {
                break;
            }
            searched += 1;
            let known = (!state.is_tagged()).then(|| dfa.next_state_untagged(cache, state, byte));
            if let Some(next) = known.filter(|next| !next.is_unknown()) {
                state = next;
                continue;
            }
            let before = cache.memory_usage();
            state = dfa.next_state(cache, state, byte).ok()?;
            // Beyond a small state, each byte of a state stands for a position that was followed.
            spend(TRANSITION_STEPS + cache.memory_usage().saturating_sub(before + small_state));
        }
        spend(1 + searched / STEP_BYTES);
        Some(())
    }
}

fn without_boundaries(pattern: &Hir) -> Hir {
    match pattern.kind() {
        _ if !pattern.properties().look_set().contains_word() => pattern.clone(),
        HirKind::Repetition(repeated) => Hir::repetition(repeated.with(without_boundaries(&repeated.sub))),
        HirKind::Capture(group) => without_boundaries(&group.sub),
        HirKind::Concat(parts) => Hir::concat(parts.iter().map(without_boundaries).collect()),
        HirKind::Alternation(parts) => Hir::alternation(parts.iter().map(without_boundaries).collect()),
        HirKind::Look(_) | HirKind::Empty | HirKind::Literal(_) | HirKind::Class(_) => Hir::empty(),
    }
}

/// The characters and classes of a pattern, with counted repetitions written out.
fn positions(pattern: &Hir) -> usize {
    match pattern.kind() {
        HirKind::Literal(literal) => literal.0.len(),
        HirKind::Class(_) => 1,
        HirKind::Repetition(repeated) => {
            positions(&repeated.sub).saturating_mul(repeated.max.unwrap_or(repeated.min).max(1) as usize)
        }
        other => other.subs().iter().map(positions).fold(0, usize::saturating_add),
    }
}
