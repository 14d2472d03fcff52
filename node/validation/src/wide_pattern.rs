//! Finds the steps that patterns such as `a[ab]{1000}c` take on a text.
//!
//! A search is fast while it reuses the states of its DFA. Under a wide pattern, a text can force a new and large state
//! with each byte. The validator does not say which pattern it applies to a text, so each long text is first tried
//! against all wide patterns of the schema, with a bounded cache. A text that is easy for all of them costs little.

use crate::metered::STEP_BYTES;
use jsonschema_regex::Search;
use regex_automata::{
    Input,
    hybrid::dfa::DFA,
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
pub(crate) const SHORT_TEXT_BYTES_MAX: usize = 256;
/// Maximum memory for the states of one trial.
const CACHE_BYTES: usize = 512 * 1024;
/// Memory of a state, without its transitions and positions.
const STATE_BYTES: usize = 64;

/// A pattern with many positions.
#[derive(Debug)]
pub(crate) struct WidePattern {
    searched: String,
    pub(crate) positions: usize,
    /// Built for the first long text.
    dfa: OnceLock<Option<Box<DFA>>>,
}

/// The patterns of one document, which all its schemas share. `None` stands for a narrow one.
#[derive(Debug, Default)]
pub(crate) struct KnownPatterns(HashMap<String, Option<Arc<WidePattern>>>);

impl KnownPatterns {
    /// The wide patterns of a schema, if it has any.
    pub(crate) fn wide_in(&mut self, schema: &Value) -> Option<Arc<[Arc<WidePattern>]>> {
        let (mut found, mut open) = (BTreeMap::new(), vec![schema]);
        while let Some(value) = open.pop() {
            open.extend(crate::listing::children(value));
            let names = value.get("patternProperties").and_then(Value::as_object).into_iter().flatten();
            for pattern in names.map(|(name, _)| name.as_str()).chain(value.get("pattern").and_then(Value::as_str)) {
                let known = self.0.entry(pattern.to_owned()).or_insert_with(|| WidePattern::of(pattern).map(Arc::new));
                found.extend(known.clone().map(|wide| (pattern, wide)));
            }
        }
        (!found.is_empty()).then(|| found.into_values().collect())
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
        let positions = positions(&regex_syntax::parse(&searched).ok()?);
        (positions > NARROW_POSITIONS_MAX).then(|| Self { searched, positions, dfa: OnceLock::new() })
    }

    /// The steps of searching a text. They do not depend on earlier texts.
    pub(crate) fn steps(&self, text: &str) -> usize {
        self.tried(text).unwrap_or_else(|| text.len().saturating_mul(self.positions))
    }

    /// `None` if the states do not fit into the cache.
    fn tried(&self, text: &str) -> Option<usize> {
        let dfa = self.dfa.get_or_init(|| {
            let config = DFA::config().cache_capacity(CACHE_BYTES).minimum_cache_clear_count(Some(0));
            let config = config.skip_cache_capacity_check(true).unicode_word_boundary(true);
            let nfa = thompson::Config::new().which_captures(WhichCaptures::None);
            DFA::builder().configure(config).thompson(nfa).build(&self.searched).ok().map(Box::new)
        });
        let dfa = dfa.as_ref()?;
        let mut cache = dfa.create_cache();
        let empty = cache.memory_usage();
        dfa.try_search_fwd(&mut cache, &Input::new(text).earliest(true)).ok()?;
        // Each byte may add a small state. Beyond that, a byte of a state stands for a position that was followed.
        let small_states = text.len() * (STATE_BYTES + (size_of::<u32>() << dfa.byte_classes().stride2()));
        Some(1 + cache.search_total_len() / STEP_BYTES + cache.memory_usage().saturating_sub(empty + small_states))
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
