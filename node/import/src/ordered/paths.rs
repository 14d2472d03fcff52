//! Sets of paths that one pattern and its conditions can describe, each with the path that it is rewritten to. Paths are
//! percent-decoded here, as nginx and Traefik compare them.

mod rules;

use super::language::TextSet;
use crate::budget::ImportBudget;
use resources::document::PathTemplate;
use std::{cmp::Reverse, ops::Range};

/// A set of paths, and what becomes of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PathMap {
    parts: Vec<PathPart>,
    target: PathTarget,
    /// Whether the old gateway would have written `//` where the target has one slash.
    pub merges_slashes: bool,
    /// Whether the target is `/` only because it would be empty. A prefix then replaces it.
    is_empty: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PathPart {
    Byte(u8),
    /// A whole segment.
    Segment(TextSet),
    /// The end of the path.
    Rest(TextSet),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PathTarget {
    Same,
    Pieces(Vec<TargetPiece>),
    /// No template describes it.
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TargetPiece {
    Byte(u8),
    /// The value of the wildcard with this index.
    Part(usize),
}

/// The order in which the gateway tries the patterns that match a path.
pub type PathRank = (Reverse<usize>, Vec<(u8, Reverse<usize>)>);

const SLASH: PathPart = PathPart::Byte(b'/');

/// A pattern for the paths that two patterns share, and possibly for more.
#[derive(Default)]
struct PathMeeting {
    parts: Vec<PathPart>,
    /// For each of the two patterns, its wildcards with the parts that they became.
    spans: [Vec<(usize, Range<usize>)>; 2],
}

impl TargetPiece {
    /// The pieces that copy these parts.
    pub fn of(parts: &[PathPart], range: Range<usize>) -> Vec<Self> {
        let piece = |index| match parts.get(index) {
            Some(PathPart::Byte(byte)) => Self::Byte(*byte),
            _ => Self::Part(index),
        };
        range.map(piece).collect()
    }
}

impl PathMap {
    /// The target gets a leading slash, and loses repeated ones.
    pub fn new(mut parts: Vec<PathPart>, mut target: PathTarget) -> Self {
        // A rest that can be only one text is that text.
        if let Some(PathPart::Rest(rest)) = parts.last()
            && let Some(text) = rest.only_text()
        {
            parts.pop();
            if let PathTarget::Pieces(pieces) = &mut target {
                let filled = |piece: &TargetPiece| match piece {
                    TargetPiece::Part(index) if *index == parts.len() => {
                        text.iter().copied().map(TargetPiece::Byte).collect()
                    }
                    other => vec![*other],
                };
                *pieces = pieces.iter().flat_map(filled).collect();
            }
            parts.extend(text.into_iter().map(PathPart::Byte));
        }
        let PathTarget::Pieces(mut pieces) = target else {
            return Self { parts, target, merges_slashes: false, is_empty: false };
        };
        let (slash, count) = (TargetPiece::Byte(b'/'), pieces.len());
        pieces.dedup_by(|one, other| *one == slash && *other == slash);
        let may_vanish = matches!(parts.last(), Some(PathPart::Rest(rest)) if rest.has_empty_text())
            && pieces.windows(2).any(|two| two == [TargetPiece::Part(parts.len() - 1), slash]);
        let merges_slashes = pieces.len() < count || may_vanish || follows_slash(&parts, &pieces);
        if pieces.first() != Some(&slash) {
            pieces.insert(0, slash);
        }
        let is_same = pieces == TargetPiece::of(&parts, 0..parts.len());
        Self {
            parts,
            target: if is_same { PathTarget::Same } else { PathTarget::Pieces(pieces) },
            merges_slashes,
            is_empty: count == 0,
        }
    }

    pub fn all() -> Self {
        Self::prefix(b"/")
    }

    pub fn exact(path: &[u8]) -> Self {
        Self::new(path.iter().copied().map(PathPart::Byte).collect(), PathTarget::Same)
    }

    /// Every path that begins with this text.
    pub fn prefix(prefix: &[u8]) -> Self {
        let mut map = Self::exact(if prefix.is_empty() { b"/" } else { prefix });
        map.parts.push(PathPart::Rest(TextSet::any()));
        map
    }

    /// Every path that begins with `prefix`, which is replaced by `onto`.
    pub fn moved(prefix: &[u8], onto: &[u8]) -> Self {
        let parts = Self::prefix(prefix).parts;
        let pieces = onto.iter().copied().map(TargetPiece::Byte).chain([TargetPiece::Part(parts.len() - 1)]).collect();
        Self::new(parts, PathTarget::Pieces(pieces))
    }

    /// The same paths with another target.
    pub fn to(&self, target: PathTarget) -> Self {
        Self::new(self.parts.clone(), target)
    }

    /// All paths of the pattern, whatever its conditions.
    pub fn untested(&self) -> Self {
        let part = |part: &PathPart| match part {
            PathPart::Byte(byte) => PathPart::Byte(*byte),
            PathPart::Segment(_) => PathPart::Segment(TextSet::segment(1)),
            PathPart::Rest(_) => PathPart::Rest(TextSet::any()),
        };
        Self::new(self.parts.iter().map(part).collect(), PathTarget::Same)
    }

    /// This pattern without conditions, in which the parameter that a prefix ends in is that prefix's text: `/a/top/b`
    /// for `/a/{id}/b` and `/a/top{*rest}`.
    pub fn with_end_of(&self, prefix: &Self) -> Option<Self> {
        let (place, last) = prefix.parts.split(|part| *part == SLASH).enumerate().last()?;
        let [text @ .., PathPart::Rest(_)] = last else { return None };
        let own = self.untested().parts;
        let mut segments: Vec<&[PathPart]> = own.split(|part| *part == SLASH).collect();
        *segments.get_mut(place).filter(|one| !text.is_empty() && matches!(one, [PathPart::Segment(_)]))? = text;
        Some(Self::new(segments.join(&SLASH), PathTarget::Same))
    }

    /// The same paths with a fixed target, which may be percent-encoded.
    pub fn to_fixed(&self, path: &str) -> Self {
        let pieces = decoded(path).map(|path| path.into_iter().map(TargetPiece::Byte).collect());
        self.to(pieces.map_or(PathTarget::Unknown, PathTarget::Pieces))
    }

    /// Puts a prefix, which may be percent-encoded, before the target.
    pub fn prefixed(&self, prefix: &str) -> Self {
        let Some((prefix, own)) = decoded(prefix).zip(self.pieces()) else { return self.to(PathTarget::Unknown) };
        let own = own.into_iter().filter(|_| !self.is_empty);
        self.derived(self.parts.clone(), Some(prefix.into_iter().map(TargetPiece::Byte).chain(own).collect()))
    }

    /// For a map that removes a prefix, the path that is only that prefix, with an empty target.
    pub fn emptied(&self) -> Option<Self> {
        let (last, prefix) = self.parts.split_last()?;
        let parts = match last {
            PathPart::Rest(rest) => rest.is_any().then_some(prefix)?,
            _ => &self.parts,
        };
        Some(Self::new(parts.to_vec(), PathTarget::Pieces(Vec::new())))
    }

    /// Whether the target gives `/apix` and `/api/x` the same path.
    pub fn joins_paths(&self) -> bool {
        matches!(&self.target, PathTarget::Pieces(pieces) if follows_slash(&self.parts, pieces))
    }

    pub fn is_unchanged(&self) -> bool {
        self.target == PathTarget::Same
    }

    /// The text that every path begins with.
    pub fn lead(&self) -> Vec<u8> {
        lead(&self.parts)
    }

    /// The cost of copying the map, for the import's budget.
    pub fn cost(&self) -> usize {
        let pieces = if let PathTarget::Pieces(pieces) = &self.target { pieces.len() } else { 0 };
        4 * (pieces + self.parts.iter().map(|part| part.texts().map_or(1, TextSet::nodes)).sum::<usize>())
    }

    pub fn overlaps(&self, other: &Self, budget: &ImportBudget) -> bool {
        overlap(&self.parts, &other.parts, budget)
    }

    pub fn is_within(&self, other: &Self, budget: &ImportBudget) -> bool {
        is_within(&self.parts, &other.parts, budget)
    }

    /// The paths that are also in `other`, with this map's target. The result may have more paths, if the flag says so.
    pub fn and(&self, other: &Self, budget: &ImportBudget) -> Option<(Self, bool)> {
        let meeting = meet(&self.parts, &other.parts, budget)?;
        let is_wider = !meeting.is_within(&self.parts, &other.parts, budget);
        let map = match &self.target {
            PathTarget::Same => {
                Self { merges_slashes: self.merges_slashes, ..Self::new(meeting.parts, PathTarget::Same) }
            }
            _ => self.derived(meeting.parts.clone(), self.pieces().and_then(|pieces| meeting.copy(0, &pieces))),
        };
        Some((map, is_wider))
    }

    /// The paths whose target is in `next`, with the target that `next` gives them. The flag is as for [`Self::and`].
    pub fn then(&self, next: &Self, budget: &ImportBudget) -> Option<(Self, bool)> {
        if next.parts == Self::all().parts && next.is_unchanged() {
            return Some((self.clone(), false));
        }
        let doubtful = || Some((self.to(PathTarget::Unknown), true));
        let Some(pieces) = self.pieces() else { return doubtful() };
        let part = |piece: &TargetPiece| match piece {
            TargetPiece::Byte(byte) => Some(PathPart::Byte(*byte)),
            TargetPiece::Part(index) => self.parts.get(*index).cloned(),
        };
        let image: Vec<PathPart> = pieces.iter().filter_map(part).collect();
        if !is_pattern(&image) {
            return overlap(&image, &next.parts, budget).then(doubtful).flatten();
        }
        let meeting = meet(&image, &next.parts, budget)?;
        // Each wildcard of this map is replaced by what the meeting made of its copy in the target.
        let (mut parts, mut moved) = (Vec::new(), Vec::new());
        for (index, own) in self.parts.iter().enumerate() {
            let mut copies = pieces.iter().enumerate().filter(|(_, piece)| **piece == TargetPiece::Part(index));
            match (copies.next().map(|(place, _)| meeting.span(0, place)), copies.next()) {
                (None, _) => parts.push(own.clone()),
                (Some(Some(span)), None) => {
                    moved.extend(span.clone().zip(parts.len()..));
                    parts.extend_from_slice(meeting.parts.get(span)?);
                }
                _ => return doubtful(),
            }
        }
        if !is_pattern(&parts) || !is_within(&meeting.parts, &image, budget) {
            return doubtful();
        }
        let target = if next.is_unchanged() {
            Some(TargetPiece::of(&meeting.parts, 0..meeting.parts.len()))
        } else {
            next.pieces().and_then(|pieces| meeting.copy(1, &pieces))
        };
        let back = |piece| match piece {
            TargetPiece::Part(at) => moved.iter().find(|(from, _)| *from == at).map(|(_, to)| TargetPiece::Part(*to)),
            byte => Some(byte),
        };
        let mut map = self.derived(parts, target.and_then(|target| target.into_iter().map(back).collect()));
        map.is_empty |= next.is_empty;
        Some((map, !is_within(&meeting.parts, &next.parts, budget)))
    }

    /// The paths below a prefix that ends inside a segment, if the target merges their slash with its own. They need a
    /// rule of their own before the target can be compared with anything.
    pub fn merged_part(&self, budget: &ImportBudget) -> Option<Self> {
        let mut parts = self.parts.clone();
        parts.pop().filter(|_| self.joins_paths())?;
        parts.extend([SLASH, PathPart::Rest(TextSet::any())]);
        Some(self.and(&Self::new(parts, PathTarget::Same), budget)?.0)
    }

    /// The pattern for a route's `paths`.
    pub fn pattern(&self) -> String {
        self.pattern_with(&|index| self.name(index))
    }

    fn pattern_with(&self, name: &dyn Fn(usize) -> String) -> String {
        let part = |(index, part): (usize, &PathPart)| match part {
            PathPart::Byte(byte) => encoded(*byte),
            PathPart::Segment(_) => format!("{{{}}}", name(index)),
            PathPart::Rest(_) => format!("{{*{}}}", name(index)),
        };
        self.parts.iter().enumerate().map(part).collect()
    }

    /// The parameters that do not accept every value.
    pub fn tests(&self) -> Vec<(String, &TextSet)> {
        self.tests_with(&|index| self.name(index))
    }

    fn tests_with(&self, name: &dyn Fn(usize) -> String) -> Vec<(String, &TextSet)> {
        let all = self.parts.iter().enumerate().filter_map(|(index, part)| Some((index, part, part.texts()?)));
        all.filter(|(_, part, texts)| !texts.is_any() && **part != PathPart::Segment(TextSet::segment(1)))
            .map(|(index, _, texts)| (name(index), texts))
            .collect()
    }

    /// The target for `rewrite` or `redirect`. `None` if a template cannot describe it.
    pub fn template(&self) -> Option<String> {
        self.template_with(&|index| self.name(index)).filter(|text| PathTemplate::new(text).is_ok())
    }

    fn template_with(&self, name: &dyn Fn(usize) -> String) -> Option<String> {
        let mut text = String::new();
        for piece in self.pieces()? {
            text.push_str(&match piece {
                TargetPiece::Byte(byte) => encoded(byte),
                TargetPiece::Part(index) if text.ends_with('/') => format!("{{{}}}", name(index)),
                TargetPiece::Part(index) => format!("{{*{}}}", name(index)),
            });
        }
        Some(text)
    }

    /// Mirrors the order of `resources::table`. The differential test watches that they agree.
    pub fn rank(&self) -> PathRank {
        let mut depth = usize::MAX;
        let segment = |(place, parts): (usize, &[PathPart])| match parts.last() {
            Some(PathPart::Rest(_)) => {
                depth = place + usize::from(parts.len() > 1);
                (1, Reverse(parts.len()))
            }
            Some(PathPart::Segment(_)) => (2, Reverse(0)),
            _ => (0, Reverse(0)),
        };
        let segments = self.parts.split(|part| *part == SLASH).enumerate().map(segment).collect();
        (Reverse(depth), segments)
    }

    fn name(&self, index: usize) -> String {
        match self.parts.get(index) {
            Some(PathPart::Rest(_)) => "rest".to_owned(),
            _ => format!("p{}", self.parts.iter().take(index + 1).filter(|part| part.texts().is_some()).count()),
        }
    }

    fn pieces(&self) -> Option<Vec<TargetPiece>> {
        match &self.target {
            PathTarget::Same => Some(TargetPiece::of(&self.parts, 0..self.parts.len())),
            PathTarget::Pieces(pieces) => Some(pieces.clone()),
            PathTarget::Unknown => None,
        }
    }

    fn derived(&self, parts: Vec<PathPart>, pieces: Option<Vec<TargetPiece>>) -> Self {
        let mut map = Self::new(parts, pieces.map_or(PathTarget::Unknown, PathTarget::Pieces));
        map.merges_slashes |= self.merges_slashes;
        map
    }
}

impl PathPart {
    const fn texts(&self) -> Option<&TextSet> {
        match self {
            Self::Byte(_) => None,
            Self::Segment(texts) | Self::Rest(texts) => Some(texts),
        }
    }
}

impl PathMeeting {
    fn span(&self, side: usize, index: usize) -> Option<Range<usize>> {
        self.spans.get(side)?.iter().find(|(own, _)| *own == index).map(|(_, span)| span.clone())
    }

    /// Makes the pieces of one side refer to the parts of the meeting.
    fn copy(&self, side: usize, pieces: &[TargetPiece]) -> Option<Vec<TargetPiece>> {
        let copy = |piece: &TargetPiece| match piece {
            TargetPiece::Part(index) => Some(TargetPiece::of(&self.parts, self.span(side, *index)?)),
            byte => Some(vec![*byte]),
        };
        Some(pieces.iter().map(copy).collect::<Option<Vec<_>>>()?.concat())
    }

    fn is_within(&self, one: &[PathPart], other: &[PathPart], budget: &ImportBudget) -> bool {
        is_within(&self.parts, one, budget) && is_within(&self.parts, other, budget)
    }

    /// Appends parts of the pattern on `side`, which begin at `index` there.
    fn append(&mut self, side: usize, index: usize, parts: &[PathPart]) {
        for (offset, part) in parts.iter().enumerate() {
            self.parts.push(part.clone());
            self.mark(side, index + offset, self.parts.len() - 1);
        }
    }

    /// Records that a wildcard became all parts from `start`.
    fn mark(&mut self, side: usize, index: usize, start: usize) {
        let span = (index, start..self.parts.len());
        self.spans.iter_mut().skip(side).take(1).for_each(|spans| spans.push(span.clone()));
    }
}

/// `None` if the patterns share no path. If one parameter cannot have the conditions of both, it keeps those of `one`.
fn meet(one: &[PathPart], other: &[PathPart], budget: &ImportBudget) -> Option<PathMeeting> {
    if !overlap(one, other, budget) {
        return None;
    }
    let mut meeting = PathMeeting::default();
    let mut at = (0, 0);
    loop {
        let (own, theirs) = (one.get(at.0..)?, other.get(at.1..)?);
        // The side that has the wider part here takes its parts from the other.
        let is_wide = |parts: &[PathPart], than: &[PathPart]| match (parts.first(), than.first()) {
            (Some(PathPart::Rest(_)), _) => true,
            (Some(PathPart::Segment(_)), Some(than)) => !matches!(than, PathPart::Rest(_)),
            _ => false,
        };
        let (side, wide, narrow, wide_at, narrow_at) =
            if is_wide(own, theirs) { (0, own, theirs, at.0, at.1) } else { (1, theirs, own, at.1, at.0) };
        let both = |wide: TextSet, narrow: &TextSet| {
            let (first, second) = if side == 0 { (wide, narrow.clone()) } else { (narrow.clone(), wide) };
            if !first.is_within(&second, budget) && second.is_within(&first, budget) { second } else { first }
        };
        let (start, literal) = (meeting.parts.len(), lead(narrow));
        let taken = match wide.first() {
            None => return Some(meeting),
            Some(PathPart::Byte(byte)) => {
                meeting.parts.push(PathPart::Byte(*byte));
                1
            }
            Some(PathPart::Rest(texts)) => {
                meeting.append(1 - side, narrow_at, narrow);
                if let Some(PathPart::Rest(rest)) = meeting.parts.get_mut(start + literal.len())
                    && let Some(after) = texts.after(&literal, budget)
                {
                    *rest = both(after, rest);
                }
                meeting.mark(side, wide_at, start);
                return Some(meeting);
            }
            Some(PathPart::Segment(texts)) => {
                let segment = narrow.split(|part| *part == SLASH).next()?;
                match segment.last() {
                    // A prefix that ends inside this segment becomes a condition. Its rest has no parts of its own.
                    Some(PathPart::Rest(_)) => {
                        let begins = TextSet::sequence([TextSet::literal(&literal), TextSet::segment(0)]);
                        meeting.append(side, wide_at, wide);
                        *meeting.parts.get_mut(start)? = PathPart::Segment(both(texts.clone(), &begins));
                        return Some(meeting);
                    }
                    Some(PathPart::Segment(theirs)) => {
                        meeting.append(1 - side, narrow_at, &[PathPart::Segment(both(texts.clone(), theirs))]);
                    }
                    _ => meeting.append(1 - side, narrow_at, segment),
                }
                meeting.mark(side, wide_at, start);
                segment.len()
            }
        };
        at = if side == 0 { (at.0 + 1, at.1 + taken) } else { (at.0 + taken, at.1 + 1) };
    }
}

/// Two patterns without the literal text that both begin with. `None` if they begin differently.
fn differing<'p>(one: &'p [PathPart], other: &'p [PathPart]) -> Option<(&'p [PathPart], &'p [PathPart])> {
    let same = one.iter().zip(other).take_while(|(one, other)| one.texts().is_none() && one == other).count();
    let (one, other) = (one.get(same..)?, other.get(same..)?);
    let has_wildcard = [one, other].iter().any(|parts| parts.first().is_some_and(|part| part.texts().is_some()));
    (has_wildcard || one == other).then_some((one, other))
}

fn overlap(one: &[PathPart], other: &[PathPart], budget: &ImportBudget) -> bool {
    differing(one, other).is_some_and(|(one, other)| {
        one == other || is_open(one) || is_open(other) || texts_of(one).overlaps(&texts_of(other), budget)
    })
}

fn is_within(inner: &[PathPart], outer: &[PathPart], budget: &ImportBudget) -> bool {
    differing(inner, outer).is_some_and(|(inner, outer)| {
        let may_be =
            inner.first().is_none_or(|part| part.texts().is_none()) || !is_open(inner) || lead(outer).is_empty();
        inner == outer || is_open(outer) || (may_be && texts_of(inner).is_within(&texts_of(outer), budget))
    })
}

fn is_open(parts: &[PathPart]) -> bool {
    matches!(parts, [PathPart::Rest(texts)] if texts.is_any())
}

fn texts_of(parts: &[PathPart]) -> TextSet {
    TextSet::sequence(parts.iter().map(|part| match part {
        PathPart::Byte(byte) => TextSet::literal(&[*byte]),
        PathPart::Segment(texts) | PathPart::Rest(texts) => texts.clone(),
    }))
}

fn lead(parts: &[PathPart]) -> Vec<u8> {
    parts.iter().map_while(|part| if let PathPart::Byte(byte) = part { Some(*byte) } else { None }).collect()
}

/// Whether every segment parameter is a whole segment, and the rest comes last.
fn is_pattern(parts: &[PathPart]) -> bool {
    let has_inner_rest = parts.iter().rev().skip(1).any(|part| matches!(part, PathPart::Rest(_)));
    let is_split =
        |segment: &[PathPart]| segment.len() > 1 && segment.iter().any(|one| matches!(one, PathPart::Segment(_)));
    !has_inner_rest && !parts.split(|part| *part == SLASH).any(is_split)
}

/// Whether a target puts a slash before a rest that may begin with one.
fn follows_slash(parts: &[PathPart], pieces: &[TargetPiece]) -> bool {
    let [.., before, PathPart::Rest(rest)] = parts else { return false };
    let pair = [TargetPiece::Byte(b'/'), TargetPiece::Part(parts.len() - 1)];
    *before != SLASH && rest.uses(b'/') && pieces.windows(2).any(|two| two == pair)
}

/// Decodes a path. `None` if it has an encoded slash, which would become a real one, or is not a path alone.
pub fn decoded(text: &str) -> Option<Vec<u8>> {
    let mut parts = text.split('%');
    let mut bytes = parts.next().filter(|_| !text.contains(['?', '#', '$']))?.as_bytes().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(digits, 16).ok().filter(|byte| *byte != b'/')?);
        bytes.extend(rest.as_bytes());
    }
    Some(bytes)
}

/// A byte as the gateway's normalized paths spell it.
fn encoded(byte: u8) -> String {
    let is_plain = byte.is_ascii_alphanumeric() || b"/-._~!$&'()*,=:@+;".contains(&byte);
    if is_plain { char::from(byte).to_string() } else { format!("%{byte:02X}") }
}
