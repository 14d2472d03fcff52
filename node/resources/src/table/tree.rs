//! A persistent tree of path patterns, with one level for each segment. An edit copies only the nodes on the way to its
//! pattern, so the tables of successive views share all others.

use super::text_map::TextMap;
use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};
use strict_http::path::stem::PathStem;

/// The rank of a pattern without a catch-all. A catch-all ranks by the number of segments before it.
const EXACT: usize = usize::MAX;

/// The patterns that begin with the same segments, each with a value.
#[derive(Clone, Debug)]
pub(super) struct PatternTree<V: Clone> {
    literals: TextMap<Arc<Self>>,
    parameter: Option<Arc<Self>>,
    /// The pattern that ends here.
    end: Option<V>,
    /// The catch-all that begins with the next segment.
    rest: Option<V>,
    /// The catch-alls that begin inside the next segment, by the length and the text of their prefix.
    prefixed: BTreeMap<usize, TextMap<V>>,
}

impl<V: Clone> Default for PatternTree<V> {
    fn default() -> Self {
        Self { literals: TextMap::default(), parameter: None, end: None, rest: None, prefixed: BTreeMap::new() }
    }
}

impl<V: Clone> PatternTree<V> {
    /// Lets `change` add, replace or remove the value of a pattern, which is given by its
    /// [shape](crate::pattern::PathPattern::shape).
    pub(super) fn edit(&mut self, shape: &str, change: &mut dyn FnMut(&mut Option<V>)) {
        let Some(inner) = shape.strip_prefix('/') else { return change(&mut self.end) };
        let (segment, behind) = inner.split_at(inner.find('/').unwrap_or(inner.len()));
        match segment.strip_suffix("{*r}") {
            Some("") => change(&mut self.rest),
            Some(prefix) => {
                let prefixes = self.prefixed.entry(prefix.len()).or_default();
                prefixes.edit(prefix.as_bytes(), change);
                if prefixes.is_empty() {
                    self.prefixed.remove(&prefix.len());
                }
            }
            None if segment == "{p}" => Self::edit_child(&mut self.parameter, behind, change),
            None => self.literals.edit(segment.as_bytes(), |child| Self::edit_child(child, behind, change)),
        }
    }

    /// Like [`Self::edit`], for a tree that exists only while it has patterns.
    pub(super) fn edit_child(child: &mut Option<Arc<Self>>, shape: &str, change: &mut dyn FnMut(&mut Option<V>)) {
        let tree = Arc::make_mut(child.get_or_insert_default());
        tree.edit(shape, change);
        if tree.is_empty() {
            *child = None;
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        let has_value = self.end.is_some() || self.rest.is_some() || !self.prefixed.is_empty();
        !has_value && self.literals.is_empty() && self.parameter.is_none()
    }

    /// Adds the values of all patterns, in no particular order.
    pub(super) fn add_values<'t>(&'t self, values: &mut Vec<&'t V>) {
        values.extend(self.end.iter().chain(&self.rest).chain(self.prefixed.values().flat_map(TextMap::values)));
        self.literals.values().into_iter().chain(&self.parameter).for_each(|child| child.add_values(values));
    }

    /// Visits the patterns that match, the most specific first, until `visit` has a result. Allocates only if the first
    /// pattern gives none.
    #[inline]
    pub(super) fn find_map<'t, T>(&'t self, path: &str, mut visit: impl FnMut(&'t V) -> Option<T>) -> Option<T> {
        let path = path.as_bytes().strip_prefix(b"/")?;
        let mut best: Option<(usize, &V)> = None;
        self.walk(path, 0, &mut |rank, value| {
            if best.is_none_or(|(best, _)| rank > best) {
                best = Some((rank, value));
            }
            rank == EXACT
        });
        visit(best?.1).or_else(|| self.all_matches(path).into_iter().skip(1).find_map(|(_, value)| visit(value)))
    }

    /// Visits all patterns that match, in no particular order.
    pub(super) fn each_match<'t>(&'t self, path: &str, mut visit: impl FnMut(&'t V)) {
        let Some(path) = path.as_bytes().strip_prefix(b"/") else { return };
        self.walk(path, 0, &mut |_, value| {
            visit(value);
            false
        });
    }

    /// Visits the patterns that may match a path with this stem, which lacks its first slash, until `visit` gives `None`.
    pub(super) fn try_stem<'t>(&'t self, stem: PathStem<'_>, visit: &mut dyn FnMut(&'t V) -> Option<()>) -> Option<()> {
        let (segment, behind) = stem.text.split_once('/').map_or((stem.text, None), |(one, rest)| (one, Some(rest)));
        let segment = segment.as_bytes();
        let continues = |text: &[u8]| {
            let added = text.strip_prefix(segment).filter(|_| behind.is_none());
            added.is_some_and(|added| !stem.ends_word || matches!(added.first(), None | Some(b'%' | b';')))
        };
        self.rest.iter().try_for_each(&mut *visit)?;
        for prefixes in self.prefixed.values() {
            prefixes.try_each(|prefix, value| match segment.starts_with(prefix) || continues(prefix) {
                true => visit(value),
                false => Some(()),
            })?;
        }
        let Some(text) = behind else {
            self.literals.try_each(|key, child| if continues(key) { child.try_all(visit) } else { Some(()) })?;
            return self.parameter.iter().try_for_each(|child| child.try_all(visit));
        };
        for child in self.literals.get(segment).into_iter().chain(&self.parameter) {
            // The stem's last slash may be a final one.
            child.end.iter().filter(|_| text.is_empty()).try_for_each(&mut *visit)?;
            child.try_stem(PathStem { text, ..stem }, visit)?;
        }
        Some(())
    }

    fn try_all<'t>(&'t self, visit: &mut dyn FnMut(&'t V) -> Option<()>) -> Option<()> {
        self.end.iter().chain(&self.rest).try_for_each(&mut *visit)?;
        self.prefixed.values().try_for_each(|prefixes| prefixes.try_each(|_, value| visit(value)))?;
        self.literals.try_each(|_, child| child.try_all(visit))?;
        self.parameter.iter().try_for_each(|child| child.try_all(visit))
    }

    #[cold]
    fn all_matches(&self, path: &[u8]) -> Vec<(usize, &V)> {
        let mut found = Vec::new();
        self.walk(path, 0, &mut |rank, value| {
            found.push((rank, value));
            false
        });
        // The sort is stable, so literals stay before prefixes and parameters.
        found.sort_by_key(|(rank, _)| Reverse(*rank));
        found
    }

    /// Reports each match with its rank, until `found` returns true. The recursion is as deep as the longest pattern.
    fn walk<'t, F: FnMut(usize, &'t V) -> bool>(&'t self, rest: &[u8], depth: usize, found: &mut F) -> bool {
        let length = rest.iter().position(|byte| *byte == b'/').unwrap_or(rest.len());
        let (segment, behind) = (rest.get(..length).unwrap_or_default(), rest.get(length + 1..));
        let enter = |child: &'t Self, found: &mut F| match behind {
            Some(behind) => child.walk(behind, depth + 1, found),
            None => child.end.as_ref().is_some_and(|value| found(EXACT, value)),
        };
        if self.literals.get(segment).is_some_and(|child| enter(child, found)) {
            return true;
        }
        if !self.prefixed.is_empty() {
            for (length, prefixes) in self.prefixed.range(..=segment.len()).rev() {
                if let Some(value) = segment.get(..*length).and_then(|prefix| prefixes.get(prefix)) {
                    found(depth + 1, value);
                }
            }
        }
        if let Some(value) = &self.rest {
            found(depth, value);
        }
        // A parameter matches the empty segment of `//`, but not the end of `/a/`.
        !rest.is_empty() && self.parameter.as_ref().is_some_and(|child| enter(child, found))
    }
}
