//! Finds the steps that patterns such as `a[ab]{1000}c` take on a text.
//!
//! A search is fast while it reuses the states of its DFA. Under a wide pattern, a text can force a new and large state
//! with each byte. A long text is therefore first tried against the pattern, state by state. The trials of one body share
//! their states, so ordinary texts cost little.

use crate::{
    charged_pattern::ChargedPattern,
    groups,
    metered::{MeteredJson, STEP_BYTES},
    open_matches,
};
use jsonschema::Validator;
use jsonschema_regex::{PatternAnalysis, Search};
use regex_automata::{
    Input,
    hybrid::dfa::{Cache, DFA},
    nfa::thompson::{self, WhichCaptures},
};
use regex_syntax::hir::{Hir, HirKind, Look};
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{Arc, OnceLock},
};

/// A pattern with at most this many positions takes no more steps for a byte than a body may take.
const NARROW_POSITIONS_MAX: usize = 64;
/// The same for a pattern that can hold many matches open. Its states can double with each position.
const OPEN_POSITIONS_MAX: usize = 14;
/// Texts up to this length are tried only once a body has many of them.
const SHORT_TEXT_BYTES_MAX: usize = 256;
/// Maximum memory for the states of all patterns, for one body.
const CACHES_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Maximum memory for the states of one pattern.
const CACHE_BYTES: usize = 512 * 1024;
/// The steps of building a transition to a small state.
const TRANSITION_STEPS: usize = 8;
/// The validator compares a text with this many words of `^(a|b|c)$` in one step.
const WORDS_PER_STEP: usize = 8;
/// Memory of a state, without its transitions and positions.
const STATE_BYTES: usize = 64;

/// A pattern that has many positions, or can hold many matches open.
#[derive(Debug)]
struct WidePattern {
    searched: String,
    positions: usize,
    /// The number of words, if the pattern is a list that the validator reads through without an automaton.
    words: Option<usize>,
    /// Whether a search must do without the pattern's [`groups`].
    has_many_groups: bool,
    /// Built for the first long text.
    dfa: OnceLock<Option<Box<DFA>>>,
}

/// The patterns of one schema that can make a text dear.
#[derive(Debug)]
pub(crate) struct SchemaPatterns {
    wide: Vec<Arc<WidePattern>>,
    /// The places of those in `patternProperties`. A member's name is tried against all of them.
    of_names: Vec<usize>,
    /// The values of the keyword `pattern`. Empty if none of them is wide.
    pub(crate) of_values: HashMap<String, ChargedPattern>,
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
    pub(crate) untried_steps_left: usize,
}

/// The patterns of one document, which all its schemas share.
#[derive(Debug, Default)]
pub(crate) struct KnownPatterns {
    /// `None` stands for a cheap pattern.
    wide: HashMap<String, Option<Arc<WidePattern>>>,
    /// `None` stands for an invalid pattern.
    searches: HashMap<String, Option<Arc<Validator<MeteredJson>>>>,
}

impl KnownPatterns {
    /// `None` if the schema has no pattern that needs a charge of its own. `compile` makes a validator for one pattern.
    pub(crate) fn of_schema(
        &mut self,
        schema: &Value,
        compile: impl Fn(&str) -> Option<Validator<MeteredJson>>,
    ) -> Option<Arc<SchemaPatterns>> {
        let (mut of_names, mut of_values, mut open, mut name_searches) =
            (BTreeSet::new(), BTreeSet::new(), vec![schema], 0);
        while let Some(value) = open.pop() {
            open.extend(crate::listing::children(value));
            let names = value.get("patternProperties").and_then(Value::as_object);
            name_searches = name_searches.max(names.map_or(0, serde_json::Map::len));
            of_names.extend(names.into_iter().flatten().map(|(name, _)| name.as_str()));
            of_values.extend(value.get("pattern").and_then(Value::as_str));
        }
        let mut found = BTreeMap::new();
        for pattern in of_names.union(&of_values) {
            let known =
                self.wide.entry((*pattern).to_owned()).or_insert_with(|| WidePattern::of(pattern).map(Arc::new));
            found.extend(known.clone().map(|wide| (*pattern, wide)));
        }
        let places: HashMap<&str, usize> = found.keys().copied().zip(0..).collect();
        let has_wide_values = of_values.iter().any(|pattern| places.contains_key(pattern));
        let of_values = of_values.into_iter().filter(|_| has_wide_values).filter_map(|pattern| {
            let search = self.searches.entry(pattern.to_owned()).or_insert_with(|| {
                // The pattern must compile as it is written, because nodes of older releases use it that way.
                let written = compile(pattern)?;
                let wide = found.get(pattern).filter(|wide| wide.has_many_groups);
                let plain = wide.and_then(|_| compile(&groups::without_groups(pattern)?));
                Some(Arc::new(plain.unwrap_or(written)))
            });
            Some((pattern.to_owned(), ChargedPattern { search: search.clone()?, place: places.get(pattern).copied() }))
        });
        let of_values = of_values.collect();
        let wide = Vec::from_iter(found.into_values());
        let of_names = of_names.into_iter().filter_map(|pattern| places.get(pattern).copied()).collect();
        (!wide.is_empty() || name_searches > 1)
            .then(|| Arc::new(SchemaPatterns { wide, of_names, of_values, name_searches }))
    }
}

impl PatternTrials {
    /// `steps` is what the body may take.
    pub(crate) fn new(patterns: &Arc<SchemaPatterns>, steps: usize) -> Self {
        Self { patterns: Arc::clone(patterns), caches: Vec::new(), cache_bytes: 0, untried_steps_left: steps }
    }

    /// Passes the steps of the searches that one access to a member's name can start to `spend`.
    pub(crate) fn charge_name(&mut self, name: &str, spend: fn(usize)) {
        let patterns = Arc::clone(&self.patterns);
        spend(patterns.name_searches.max(patterns.of_names.len()).saturating_sub(1) * (1 + name.len() / STEP_BYTES));
        patterns.of_names.iter().for_each(|place| self.charge(*place, name, spend));
    }

    /// Passes the steps of one search with a wide pattern to `spend`, which may end the run.
    pub(crate) fn charge(&mut self, place: usize, text: &str, mut spend: fn(usize)) {
        let Some(pattern) = self.patterns.wide.get(place) else { return };
        if let Some(words) = pattern.words {
            return spend(words / WORDS_PER_STEP * (1 + text.len().min(pattern.positions / words) / STEP_BYTES));
        }
        let worst = text.len().saturating_mul(pattern.positions);
        if text.len() <= SHORT_TEXT_BYTES_MAX && worst <= self.untried_steps_left {
            self.untried_steps_left -= worst;
            return;
        }
        self.caches.resize_with(self.patterns.wide.len(), || None);
        let Some(cache) = self.caches.get_mut(place) else { return };
        let bytes = |cache: &Option<Box<Cache>>| cache.as_ref().map_or(0, |cache| cache.memory_usage());
        let others = self.cache_bytes.saturating_sub(bytes(cache));
        match pattern.dfa() {
            Some(dfa) if search(dfa, text, cache, &mut spend).is_some() => {}
            Some(dfa) => open_matches::follow(dfa.get_nfa(), text.as_bytes(), &mut spend),
            None => spend(worst),
        }
        if others + bytes(cache) > CACHES_BYTES_MAX {
            // The next trial builds these states again.
            spend(bytes(cache) / STEP_BYTES);
            *cache = None;
        }
        self.cache_bytes = others + bytes(cache);
    }
}

impl WidePattern {
    fn of(pattern: &str) -> Option<Self> {
        let words = match jsonschema_regex::analyze_pattern(pattern) {
            Some(PatternAnalysis::Alternation(words)) if words.len() > NARROW_POSITIONS_MAX => Some(words.len()),
            Some(_) => return None,
            None => None,
        };
        let translated = jsonschema_regex::to_rust_regex(pattern).ok()?;
        let searched = match jsonschema_regex::search_form(pattern, &translated) {
            Some(Search::RepeatedClass(_)) => return None,
            Some(Search::Collapsed(collapsed)) => collapsed,
            None => translated.to_string(),
        };
        let parsed = regex_syntax::parse(&searched).ok()?;
        let properties = parsed.properties();
        let starts_once = properties.look_set_prefix().contains(Look::Start) && properties.maximum_len().is_some();
        let positions = if words.is_some() { pattern.len() } else { positions(&parsed) };
        let positions_max = if starts_once { NARROW_POSITIONS_MAX } else { OPEN_POSITIONS_MAX };
        let has_many_groups = groups::excess_bytes(&parsed) > 0;
        let is_wide = has_many_groups || positions > positions_max;
        is_wide.then(|| Self { searched, positions, words, has_many_groups, dfa: OnceLock::new() })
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

/// The characters, classes and empty alternatives of a pattern, with counted repetitions written out.
fn positions(pattern: &Hir) -> usize {
    match pattern.kind() {
        HirKind::Literal(literal) => literal.0.len(),
        HirKind::Class(_) => 1,
        HirKind::Repetition(repeated) => {
            positions(&repeated.sub).saturating_mul(repeated.max.unwrap_or(repeated.min).max(1) as usize)
        }
        HirKind::Alternation(all) => all.iter().map(|one| positions(one).max(1)).fold(0, usize::saturating_add),
        other => other.subs().iter().map(positions).fold(0, usize::saturating_add),
    }
}
