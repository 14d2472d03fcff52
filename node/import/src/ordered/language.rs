//! Sets of texts that regular expressions describe, and the questions that routing asks about them: whether two sets
//! overlap, whether one contains the other, and what may follow a prefix. All answers come from derivatives (Brzozowski,
//! 1964): the derivative of a set by a byte holds what may follow that byte.

use crate::budget::ImportBudget;
use regex_syntax::hir::{Class, Hir, HirKind};
use std::{collections::BTreeSet, fmt::Write};

/// Maximum states of a comparison. Beyond it, two sets count as overlapping, and neither contains the other.
const STATES_MAX: usize = 400;
/// Maximum nodes of a derivative. Nested repetitions can make them grow with every byte.
const NODES_MAX: usize = 4_000;
/// The cost of deriving one node, for the import's budget.
const NODE_BYTES: usize = 4;

/// Maximum states that are remembered for each kind of comparison, and maximum nodes of each.
const SETTLED_MAX: usize = 2_048;
const SETTLED_NODES_MAX: usize = 256;

/// States from which an earlier comparison found no text. One expression is compared with every prefix of a configuration,
/// and those comparisons soon reach the same states.
#[derive(Debug, Default)]
pub struct SettledComparisons {
    disjoint: BTreeSet<(TextSet, TextSet)>,
    contained: BTreeSet<(TextSet, TextSet)>,
}

/// A set of texts, compared as bytes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TextSet {
    /// One byte from these sorted ranges.
    Byte(Vec<(u8, u8)>),
    Sequence(Vec<Self>),
    /// Sorted. Without options, the set is empty.
    Either(Vec<Self>),
    Repeat(Box<Self>, u32, Option<u32>),
    /// An expression with a feature such as `\b`. It counts as too large for every comparison.
    Opaque(String),
}

const ANY_BYTE: [(u8, u8); 1] = [(0, u8::MAX)];

impl TextSet {
    const NOTHING: Self = Self::Either(Vec::new());
    const EMPTY_TEXT: Self = Self::Sequence(Vec::new());

    pub fn any() -> Self {
        Self::Repeat(Box::new(Self::Byte(ANY_BYTE.to_vec())), 0, None)
    }

    /// Every text of at least `least` bytes that has no slash.
    pub fn segment(least: u32) -> Self {
        Self::Repeat(Box::new(Self::Byte(vec![(0, b'/' - 1), (b'/' + 1, u8::MAX)])), least, None)
    }

    pub fn literal(text: &[u8]) -> Self {
        Self::sequence(text.iter().map(|byte| Self::Byte(vec![(*byte, *byte)])))
    }

    pub fn sequence(parts: impl IntoIterator<Item = Self>) -> Self {
        let mut flat = Vec::new();
        for part in parts {
            match part {
                Self::Sequence(inner) => flat.extend(inner),
                part if part == Self::NOTHING => return part,
                part => flat.push(part),
            }
        }
        flat.dedup_by(|one, other| one.is_any() && other.is_any());
        <[Self; 1]>::try_from(flat).map_or_else(Self::Sequence, |[one]| one)
    }

    pub fn either(options: impl IntoIterator<Item = Self>) -> Self {
        let mut flat = Vec::new();
        for option in options {
            match option {
                Self::Either(inner) => flat.extend(inner),
                option if option.is_any() => return option,
                option => flat.push(option),
            }
        }
        flat.sort();
        flat.dedup();
        <[Self; 1]>::try_from(flat).map_or_else(Self::Either, |[one]| one)
    }

    /// The texts that an expression matches as a whole. `None` if it has an anchor or a word boundary.
    pub fn of(hir: &Hir) -> Option<Self> {
        let all = |parts: &[Hir]| parts.iter().map(Self::of).collect::<Option<Vec<_>>>();
        Some(match hir.kind() {
            HirKind::Empty => Self::EMPTY_TEXT,
            HirKind::Literal(text) => Self::literal(&text.0),
            HirKind::Class(class) => {
                let bytes = match class {
                    Class::Bytes(bytes) => bytes.clone(),
                    Class::Unicode(letters) => letters.to_byte_class()?,
                };
                let ranges: Vec<(u8, u8)> = bytes.iter().map(|range| (range.start(), range.end())).collect();
                if ranges.is_empty() { Self::NOTHING } else { Self::Byte(ranges) }
            }
            HirKind::Look(_) => return None,
            HirKind::Repetition(repeat) => Self::Repeat(Box::new(Self::of(&repeat.sub)?), repeat.min, repeat.max),
            HirKind::Capture(group) => Self::of(&group.sub)?,
            HirKind::Concat(parts) => Self::sequence(all(parts)?),
            HirKind::Alternation(options) => Self::either(all(options)?),
        })
    }

    /// The texts that pass a route's `regex` condition.
    pub fn matching(expression: &str) -> Self {
        let parsed = super::SearchExpression::new(&format!("^(?:{expression})$"), false);
        parsed.and_then(|parsed| parsed.texts()).unwrap_or_else(|| Self::Opaque(expression.to_owned()))
    }

    pub fn is_any(&self) -> bool {
        matches!(self, Self::Repeat(inner, 0, None) if inner.is_any_byte())
    }

    pub fn is_any_byte(&self) -> bool {
        matches!(self, Self::Byte(ranges) if *ranges == ANY_BYTE)
    }

    /// The only text of the set, if it is written as one.
    pub fn only_text(&self) -> Option<Vec<u8>> {
        match self {
            Self::Byte(ranges) => matches!(ranges.as_slice(), [(from, to)] if from == to)
                .then(|| ranges.iter().map(|(byte, _)| *byte).collect()),
            Self::Sequence(parts) => Some(parts.iter().map(Self::only_text).collect::<Option<Vec<_>>>()?.concat()),
            Self::Either(_) | Self::Repeat(..) | Self::Opaque(_) => None,
        }
    }

    pub fn has_empty_text(&self) -> bool {
        match self {
            Self::Byte(_) | Self::Opaque(_) => false,
            Self::Sequence(parts) => parts.iter().all(Self::has_empty_text),
            Self::Either(options) => options.iter().any(Self::has_empty_text),
            Self::Repeat(inner, least, _) => *least == 0 || inner.has_empty_text(),
        }
    }

    /// Whether a text of the set may contain this byte.
    pub fn uses(&self, byte: u8) -> bool {
        self.classes().into_iter().any(|ranges| holds(ranges, byte))
    }

    /// What may follow a prefix. `None` if the result is too large.
    pub fn after(&self, prefix: &[u8], budget: &ImportBudget) -> Option<Self> {
        prefix.iter().try_fold(self.clone(), |set, byte| set.affords(budget).then(|| set.derivative(*byte)))
    }

    /// Whether the sets may have a text in common.
    pub fn overlaps(&self, other: &Self, budget: &ImportBudget) -> bool {
        self.finds(other, true, budget) != Some(false)
    }

    /// Whether every text of this set is known to be in the other.
    pub fn is_within(&self, other: &Self, budget: &ImportBudget) -> bool {
        self == other || self.finds(other, false, budget) == Some(false)
    }

    /// Whether a text of this set is (`is_in`), or is not, in the other. `None` if the search is too long.
    fn finds(&self, other: &Self, is_in: bool, budget: &ImportBudget) -> Option<bool> {
        // Bytes that are in the same classes have the same derivatives, so one of each kind is enough.
        let classes: BTreeSet<&[(u8, u8)]> = self.classes().into_iter().chain(other.classes()).collect();
        let edges = classes.iter().copied().flatten().flat_map(|(from, to)| [*from, to.saturating_add(1)]);
        let mut kinds = BTreeSet::new();
        let bytes: Vec<u8> = BTreeSet::from_iter(edges.chain([0]))
            .into_iter()
            .filter(|byte| kinds.insert(classes.iter().map(|ranges| holds(ranges, *byte)).collect::<Vec<_>>()))
            .collect();
        let mut waiting = vec![(self.clone(), other.clone())];
        let mut seen = BTreeSet::new();
        let mut settled = budget.comparisons.borrow_mut();
        let settled = if is_in { &mut settled.disjoint } else { &mut settled.contained };
        while let Some((own, theirs)) = waiting.pop() {
            if own.has_empty_text() && theirs.has_empty_text() == is_in {
                return Some(true);
            }
            for byte in &bytes {
                if seen.len() > STATES_MAX || !own.affords(budget) || !theirs.affords(budget) {
                    return None;
                }
                let Some(rest) = Some(own.derivative(*byte)).filter(|rest| *rest != Self::NOTHING) else { continue };
                let next = (rest, theirs.derivative(*byte));
                let is_hopeless = if is_in { next.1 == Self::NOTHING } else { next.1.is_any() || next.0 == next.1 };
                if !is_hopeless && !settled.contains(&next) && seen.insert(next.clone()) {
                    waiting.push(next);
                }
            }
        }
        let room = SETTLED_MAX.saturating_sub(settled.len());
        settled.extend(
            seen.into_iter().filter(|(own, theirs)| own.nodes() + theirs.nodes() <= SETTLED_NODES_MAX).take(room),
        );
        Some(false)
    }

    fn derivative(&self, byte: u8) -> Self {
        match self {
            Self::Byte(ranges) if holds(ranges, byte) => Self::EMPTY_TEXT,
            Self::Byte(_) | Self::Repeat(_, _, Some(0)) | Self::Opaque(_) => Self::NOTHING,
            Self::Either(options) => Self::either(options.iter().map(|option| option.derivative(byte))),
            Self::Sequence(parts) => {
                let mut options = Vec::new();
                for (place, part) in parts.iter().enumerate() {
                    let rest = parts.iter().skip(place + 1).cloned();
                    options.push(Self::sequence(std::iter::once(part.derivative(byte)).chain(rest)));
                    if !part.has_empty_text() {
                        break;
                    }
                }
                Self::either(options)
            }
            Self::Repeat(inner, least, most) => {
                let rest = match most {
                    Some(1) => Self::EMPTY_TEXT,
                    most => Self::Repeat(inner.clone(), least.saturating_sub(1), most.map(|most| most - 1)),
                };
                Self::sequence([inner.derivative(byte), rest])
            }
        }
    }

    fn affords(&self, budget: &ImportBudget) -> bool {
        let nodes = self.nodes();
        nodes <= NODES_MAX && budget.spend(nodes, NODE_BYTES)
    }

    pub fn nodes(&self) -> usize {
        let own = if matches!(self, Self::Opaque(_)) { NODES_MAX + 1 } else { 1 };
        own + self.inner().iter().map(Self::nodes).sum::<usize>()
    }

    fn inner(&self) -> &[Self] {
        match self {
            Self::Byte(_) | Self::Opaque(_) => &[],
            Self::Sequence(all) | Self::Either(all) => all,
            Self::Repeat(inner, ..) => std::slice::from_ref(inner),
        }
    }

    fn classes(&self) -> Vec<&[(u8, u8)]> {
        match self {
            Self::Byte(ranges) => vec![ranges],
            _ => self.inner().iter().flat_map(Self::classes).collect(),
        }
    }

    /// The set as an expression for a route's `match`.
    pub fn expression(&self) -> String {
        let classes = self.classes();
        let is_blind = |ranges: &&[(u8, u8)]| (b'a'..=b'z').all(|low| holds(ranges, low) == holds(ranges, low - 32));
        let ignores_case = classes.iter().all(is_blind) && classes.iter().any(|ranges| letter_of(ranges).is_some());
        let mut out = if ignores_case { "(?i)" } else { "" }.to_owned();
        self.write(&mut out, ignores_case, true);
        out
    }

    fn write(&self, out: &mut String, ignores_case: bool, is_alone: bool) {
        match self {
            Self::Byte(ranges) => match letter_of(ranges).filter(|_| ignores_case) {
                Some(letter) => out.push(char::from(letter)),
                None => write_class(out, ranges),
            },
            Self::Sequence(parts) => parts.iter().for_each(|part| part.write(out, ignores_case, false)),
            Self::Opaque(expression) => out.extend(["(?:", expression, ")"]),
            Self::Either(options) if options.is_empty() => out.push_str("[a&&b]"),
            Self::Either(options) => {
                out.push_str(if is_alone { "" } else { "(" });
                for (place, option) in options.iter().enumerate() {
                    out.push_str(if place == 0 { "" } else { "|" });
                    option.write(out, ignores_case, true);
                }
                out.push_str(if is_alone { "" } else { ")" });
            }
            Self::Repeat(inner, least, most) => {
                let (open, close) = if matches!(**inner, Self::Byte(_)) { ("", "") } else { ("(", ")") };
                out.push_str(open);
                inner.write(out, ignores_case, true);
                out.push_str(close);
                out.push_str(&match (least, most) {
                    (0, None) => "*".to_owned(),
                    (1, None) => "+".to_owned(),
                    (0, Some(1)) => "?".to_owned(),
                    (least, None) => format!("{{{least},}}"),
                    (least, Some(most)) if least == most => format!("{{{least}}}"),
                    (least, Some(most)) => format!("{{{least},{most}}}"),
                });
            }
        }
    }
}

fn holds(ranges: &[(u8, u8)], byte: u8) -> bool {
    ranges.iter().any(|(from, to)| (*from..=*to).contains(&byte))
}

/// The lower-case letter of a class such as `[Aa]`.
fn letter_of(ranges: &[(u8, u8)]) -> Option<u8> {
    let [(upper, upper_end), (lower, lower_end)] = ranges else { return None };
    let is_pair = upper == upper_end && lower == lower_end && upper.to_ascii_lowercase() == *lower;
    is_pair.then_some(*lower)
}

fn write_class(out: &mut String, ranges: &[(u8, u8)]) {
    let write_byte = |out: &mut String, byte: u8, special: &[u8]| {
        if !(b' '..=b'~').contains(&byte) {
            // Writing to a string cannot fail.
            let _ = write!(out, "\\x{byte:02X}");
            return;
        }
        out.push_str(if special.contains(&byte) { "\\" } else { "" });
        out.push(char::from(byte));
    };
    match ranges {
        [(0, u8::MAX)] => out.push('.'),
        [(from, to)] if from == to => write_byte(out, *from, br"\.+*?()|[]{}^$"),
        _ => {
            let is_negated = holds(ranges, 0) && holds(ranges, u8::MAX);
            let gaps = ranges.iter().zip(ranges.iter().skip(1)).map(|((_, end), (start, _))| (end + 1, start - 1));
            out.push_str(if is_negated { "[^" } else { "[" });
            for (from, to) in if is_negated { gaps.collect() } else { ranges.to_vec() } {
                write_byte(out, from, br"\[]^-&~");
                if to > from {
                    out.push_str(if to - from > 1 { "-" } else { "" });
                    write_byte(out, to, br"\[]^-&~");
                }
            }
            out.push(']');
        }
    }
}
