//! Finds the steps that patterns such as `a[ab]{1000}c` take on a text.
//!
//! A search is fast while it reuses the states of its DFA. Under a wide pattern, a text can force a new and large state
//! with each byte. The validator does not say which pattern it applies to a text, so each long text is first tried
//! against all wide patterns of the schema. The trials of one body share their states, so ordinary texts cost little.

use crate::{metered::STEP_BYTES, open_matches};
use jsonschema_regex::Search;
use regex_automata::{
    Input,
    hybrid::dfa::{Cache, DFA},
    nfa::thompson::{self, WhichCaptures},
};
use regex_syntax::hir::{Hir, HirKind, Look};
use serde_json::Value;
use std::{
    collections::{BTreeMap, HashMap},
    hash::{BuildHasher, RandomState},
    sync::{Arc, OnceLock},
};

/// A pattern with at most this many positions takes no more steps for a byte than a body may take.
const NARROW_POSITIONS_MAX: usize = 64;
/// Beyond this many positions in all, the narrow patterns of a schema count as wide, if they can hold matches open.
const NARROW_TOTAL_MAX: usize = 4 * NARROW_POSITIONS_MAX;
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

/// A pattern that has many positions, or can hold many matches open.
#[derive(Debug)]
struct WidePattern {
    searched: String,
    positions: usize,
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
    /// The hash of the text that was tried last, and the steps of its dearest search.
    last_text: Option<(u64, usize)>,
    hasher: RandomState,
}

/// The patterns of one document, which all its schemas share. `None` stands for a cheap one.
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
        let mut wide: Vec<_> = found.into_values().collect();
        let is_narrow = |pattern: &Arc<WidePattern>| pattern.positions <= NARROW_POSITIONS_MAX;
        if wide.iter().filter(|one| is_narrow(one)).map(|one| one.positions).sum::<usize>() <= NARROW_TOTAL_MAX {
            wide.retain(|one| !is_narrow(one));
        }
        let positions = wide.iter().map(|one| one.positions).max().unwrap_or(0);
        (!wide.is_empty() || name_searches > 1).then(|| Arc::new(SchemaPatterns { wide, positions, name_searches }))
    }
}

impl PatternTrials {
    /// `steps` is what the body may take.
    pub(crate) fn new(patterns: &Arc<SchemaPatterns>, steps: usize) -> Self {
        Self {
            patterns: Arc::clone(patterns),
            caches: Vec::new(),
            cache_bytes: 0,
            untried_steps_left: steps,
            last_text: None,
            hasher: RandomState::new(),
        }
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
        // The trials of a text are paid for once. Each further access runs only its own searches.
        let hash = self.hasher.hash_one(text);
        if let Some((_, dearest)) = self.last_text.filter(|(last, _)| *last == hash) {
            return spend(dearest.saturating_mul(searches.min(self.patterns.wide.len())));
        }
        self.caches.resize_with(self.patterns.wide.len(), || None);
        let bytes = |cache: &Option<Box<Cache>>| cache.as_ref().map_or(0, |cache| cache.memory_usage());
        let mut dearest = 0;
        for (pattern, cache) in self.patterns.wide.iter().zip(&mut self.caches) {
            let (others, mut steps) = (self.cache_bytes.saturating_sub(bytes(cache)), 0);
            let mut count = |more| {
                steps += more;
                spend(more);
            };
            match pattern.dfa() {
                Some(dfa) if search(dfa, text, cache, &mut count).is_some() => {}
                Some(dfa) => open_matches::follow(dfa.get_nfa(), text.as_bytes(), &mut count),
                None => count(text.len().saturating_mul(pattern.positions)),
            }
            dearest = dearest.max(steps);
            if others + bytes(cache) > CACHES_BYTES_MAX {
                // The next trial builds these states again.
                spend(bytes(cache) / STEP_BYTES);
                *cache = None;
            }
            self.cache_bytes = others + bytes(cache);
        }
        self.last_text = Some((hash, dearest));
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
        let properties = parsed.properties();
        let starts_once = properties.look_set_prefix().contains(Look::Start) && properties.maximum_len().is_some();
        let positions = positions(&parsed);
        (positions > NARROW_POSITIONS_MAX || !starts_once).then(|| Self { searched, positions, dfa: OnceLock::new() })
    }

    fn dfa(&self) -> Option<&DFA> {
        let build = || {
            let config = DFA::config().cache_capacity(CACHE_BYTES);
            let config = config.skip_cache_capacity_check(true).unicode_word_boundary(true);
            let nfa = thompson::Config::new().which_captures(WhichCaptures::None);
            DFA::builder().configure(config).thompson(nfa).build(&self.searched).ok().map(Box::new)
        };
        self.dfa.get_or_init(build).as_deref()
    }
}

/// Searches a text, and charges each new state as it is built. `None` if a DFA cannot search this text.
fn search(dfa: &DFA, text: &str, cache: &mut Option<Box<Cache>>, spend: &mut impl FnMut(usize)) -> Option<()> {
    let cache = cache.get_or_insert_with(|| Box::new(dfa.create_cache()));
    let small_state = STATE_BYTES + (size_of::<u32>() << dfa.byte_classes().stride2());
    let (mut state, mut searched) = (dfa.start_state_forward(cache, &Input::new(text)).ok()?, 0);
    for byte in text.bytes() {
        if state.is_dead() || state.is_match() || state.is_quit() {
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
    (!state.is_quit()).then_some(())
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
