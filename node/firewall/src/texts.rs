//! The texts of one request, original and transformed. Each transformation of a text is computed once, however many
//! rules use it. Each text is searched once for the required literals of all patterns.

use crate::transform::{self, Classes, Transformation};
use aho_corasick::AhoCorasick;
use std::borrow::Cow;

/// Identifies one text of the request under inspection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TextId(u32);

/// Identifies a sequence of transformations. The first entry of [`Chains`] is the identity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ChainId(u32);

/// All transformation sequences that rules use. Each is stored as a shorter sequence plus one transformation.
#[derive(Debug)]
pub(crate) struct Chains(Vec<TransformationChain>);

#[derive(Debug)]
struct TransformationChain {
    before: ChainId,
    last: Transformation,
    /// The chain cannot change a text that has none of these byte classes.
    touches: Classes,
}

impl Chains {
    pub(crate) fn new() -> Self {
        Self(vec![TransformationChain { before: ChainId(0), last: Transformation::Lowercase, touches: 0 }])
    }

    /// Returns the chain that applies `next` after `before`, adding it if it is new.
    pub(crate) fn then(&mut self, before: ChainId, next: Transformation) -> ChainId {
        let known = self.0.iter().skip(1).position(|chain| chain.before == before && chain.last == next);
        let index = known.map_or(self.0.len(), |index| index + 1);
        if known.is_none() {
            let touches = self.get(before).map_or(0, |chain| chain.touches) | next.touches();
            self.0.push(TransformationChain { before, last: next, touches });
        }
        ChainId(index as u32)
    }

    fn get(&self, id: ChainId) -> Option<&TransformationChain> {
        self.0.get(id.0 as usize)
    }

    /// Whether the chain leaves texts with these byte classes unchanged.
    pub(crate) fn keeps(&self, id: ChainId, classes: Classes) -> bool {
        self.get(id).is_none_or(|chain| chain.touches & classes == 0)
    }

    /// The chain without its last transformation. `None` for the empty chain.
    pub(crate) fn before(&self, id: ChainId) -> Option<ChainId> {
        (id.0 != 0).then(|| self.get(id).map(|chain| chain.before)).flatten()
    }
}

/// Searches for the required literals of all patterns in one pass.
#[derive(Debug)]
pub(crate) struct Prefilter {
    automaton: AhoCorasick,
    /// For each literal, a bit set of the patterns that it enables. Each set has as many words as `always`.
    patterns: Vec<u64>,
    /// Bit set of the patterns without required literals, which must always run.
    always: Vec<u64>,
}

impl Prefilter {
    /// Builds the prefilter. `required` holds, by pattern number, the literals of which a match needs one.
    ///
    /// # Errors
    /// If there are too many literals.
    pub(crate) fn new(required: &[Option<Vec<Vec<u8>>>]) -> Result<Self, aho_corasick::BuildError> {
        let none = vec![0; required.len().div_ceil(64)];
        let mut always = none.clone();
        let mut strings = std::collections::BTreeMap::<&[u8], Vec<u64>>::new();
        for (number, required) in required.iter().enumerate() {
            match required {
                Some(required) => required.iter().for_each(|string| {
                    set(strings.entry(string).or_insert_with(|| none.clone()), number as u32);
                }),
                None => set(&mut always, number as u32),
            }
        }
        let automaton = AhoCorasick::builder().ascii_case_insensitive(true).build(strings.keys())?;
        Ok(Self { automaton, patterns: strings.into_values().flatten().collect(), always })
    }

    fn search(&self, text: &[u8], found: &mut Vec<u64>) {
        let start = found.len();
        found.extend_from_slice(&self.always);
        let Some(bits) = found.get_mut(start..) else { return };
        // Use an overlapping search, so that one literal cannot hide another.
        for string in self.automaton.find_overlapping_iter(text) {
            let patterns = self.patterns.get(string.pattern().as_usize() * bits.len()..).unwrap_or_default();
            add(bits, patterns);
        }
    }
}

fn set(bits: &mut [u64], number: u32) {
    if let Some(word) = bits.get_mut(number as usize / 64) {
        *word |= 1 << (number % 64);
    }
}

fn add(bits: &mut [u64], more: &[u64]) {
    bits.iter_mut().zip(more).for_each(|(bits, more)| *bits |= more);
}

/// The offset in `Texts::bits` of the set of patterns that may match one or more texts. The default is the empty set.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Candidates(usize);

/// All texts of a request.
pub(crate) struct Texts<'a> {
    chains: &'a Chains,
    prefilter: &'a Prefilter,
    texts: Vec<Text<'a>>,
    transformed: Vec<Transformed>,
    bits: Vec<u64>,
    /// The work done so far, in bytes read.
    pub(crate) cost: u64,
}

struct Text<'a> {
    bytes: Cow<'a, [u8]>,
    /// Computed lazily; zero until then.
    classes: Classes,
    candidates: Option<Candidates>,
    /// Head of the linked list of this text's cached transformations.
    transformed: Option<u32>,
}

/// The cached result of transforming a text.
#[derive(Clone, Copy)]
struct Transformed {
    by: ChainId,
    to: TextId,
    /// The previous cache entry for the same text.
    before: Option<u32>,
}

impl<'a> Texts<'a> {
    pub(crate) fn new(chains: &'a Chains, prefilter: &'a Prefilter) -> Self {
        let mut bits = Vec::with_capacity(2048);
        bits.resize(prefilter.always.len(), 0);
        Self { chains, prefilter, texts: Vec::with_capacity(256), transformed: Vec::with_capacity(256), bits, cost: 0 }
    }

    pub(crate) fn add(&mut self, bytes: impl Into<Cow<'a, [u8]>>) -> TextId {
        let id = TextId(self.texts.len() as u32);
        self.texts.push(Text { bytes: bytes.into(), classes: 0, candidates: None, transformed: None });
        id
    }

    fn get(&self, id: TextId) -> Option<&Text<'a>> {
        self.texts.get(id.0 as usize)
    }

    pub(crate) fn bytes(&self, id: TextId) -> &[u8] {
        self.get(id).map(|text| text.bytes.as_ref()).unwrap_or_default()
    }

    pub(crate) fn classes(&mut self, id: TextId) -> Classes {
        let Some(text) = self.texts.get_mut(id.0 as usize) else { return 0 };
        if text.classes == 0 {
            text.classes = transform::classes(&text.bytes);
            self.cost += text.bytes.len() as u64 / 4;
        }
        text.classes
    }

    /// Applies a transformation chain to a text, with caching.
    pub(crate) fn transformed(&mut self, id: TextId, chain: ChainId) -> TextId {
        let chains = self.chains;
        let Some(TransformationChain { before, last, touches }) = chains.get(chain) else { return id };
        if self.classes(id) & touches == 0 {
            return id;
        }
        if let Some(known) = self.known(id, chain) {
            return known;
        }
        let from = self.transformed(id, *before);
        let to = if self.classes(from) & last.touches() == 0 { from } else { self.applied(from, *last) };
        let next = Some(self.transformed.len() as u32);
        if let Some(text) = self.texts.get_mut(id.0 as usize) {
            let before = std::mem::replace(&mut text.transformed, next);
            self.transformed.push(Transformed { by: chain, to, before });
        }
        to
    }

    fn known(&self, id: TextId, chain: ChainId) -> Option<TextId> {
        let mut at = self.get(id)?.transformed;
        while let Some(transformed) = self.transformed.get(at? as usize) {
            if transformed.by == chain {
                return Some(transformed.to);
            }
            at = transformed.before;
        }
        None
    }

    fn applied(&mut self, from: TextId, transformation: Transformation) -> TextId {
        let bytes = self.bytes(from);
        let (length, transformed) = (bytes.len() as u64, transformation.apply(bytes));
        // Most transformations change nothing. Reusing the text then avoids a second search.
        let same = transformed == bytes;
        self.cost += 16 + 2 * length;
        if same {
            return from;
        }
        // The prefilter ignores case, so lower-casing keeps the same candidates.
        let known = (transformation == Transformation::Lowercase).then(|| self.candidates(from));
        let to = self.add(transformed);
        self.texts.last_mut().into_iter().for_each(|text| text.candidates = known);
        to
    }

    /// The patterns that may match a text.
    fn candidates(&mut self, id: TextId) -> Candidates {
        let start = Candidates(self.bits.len());
        let Some(text) = self.texts.get_mut(id.0 as usize) else { return start };
        if let Some(known) = text.candidates {
            return known;
        }
        text.candidates = Some(start);
        self.prefilter.search(&text.bytes, &mut self.bits);
        self.cost += 16 + text.bytes.len() as u64;
        start
    }

    /// The patterns that may match any of these texts.
    pub(crate) fn union_of_candidates(&mut self, texts: impl Iterator<Item = TextId> + Clone) -> Candidates {
        let (mut last, mut count) = (Candidates::default(), 0);
        for text in texts.clone() {
            last = self.candidates(text);
            count += 1;
        }
        if count <= 1 {
            return last;
        }
        let start = self.bits.len();
        self.bits.resize(start + self.prefilter.always.len(), 0);
        let (of_each, common) = self.bits.split_at_mut(start);
        for Candidates(known) in texts.filter_map(|text| self.texts.get(text.0 as usize)?.candidates) {
            add(common, of_each.get(known..).unwrap_or_default());
        }
        Candidates(start)
    }

    /// Whether a pattern may match one of the texts.
    pub(crate) fn may_match(&self, candidates: Candidates, pattern: u32) -> bool {
        self.bits.get(candidates.0 + pattern as usize / 64).is_some_and(|word| word >> (pattern % 64) & 1 == 1)
    }

    /// Whether a pattern may match a text.
    pub(crate) fn may_match_text(&mut self, id: TextId, pattern: u32) -> bool {
        let candidates = self.candidates(id);
        self.may_match(candidates, pattern)
    }
}
