//! A tree of path patterns that finds every pattern that matches a path. The routers in [`super`] are faster, but find
//! only the most specific one, and do not rank prefixes that end inside a segment.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap},
};

/// The patterns that begin with the same segments, each as the index of its slot.
#[derive(Debug, Default)]
pub(super) struct PatternTree {
    literals: HashMap<String, Self>,
    parameter: Option<Box<Self>>,
    /// The pattern that ends here.
    end: Option<usize>,
    /// The catch-alls, by the length and the text of their segment's prefix.
    rests: BTreeMap<usize, HashMap<String, usize>>,
}

impl PatternTree {
    /// Adds a pattern by its [shape](crate::pattern::PathPattern::shape).
    pub(super) fn insert(&mut self, shape: &str, slot: usize) {
        let mut node = self;
        for segment in shape.split('/').skip(1) {
            if let Some(prefix) = segment.strip_suffix("{*r}") {
                node.rests.entry(prefix.len()).or_default().insert(prefix.to_owned(), slot);
                return;
            }
            node = match segment {
                "{p}" => node.parameter.get_or_insert_default(),
                literal => node.literals.entry(literal.to_owned()).or_default(),
            };
        }
        node.end = Some(slot);
    }

    /// The slots of the patterns that match, the most specific first.
    pub(super) fn find(&self, path: &str) -> impl Iterator<Item = usize> + use<> {
        let mut found = Vec::new();
        self.collect(path.strip_prefix('/'), 0, &mut found);
        // The sort is stable, so literals stay before prefixes and parameters.
        found.sort_by_key(|(segments, _)| Reverse(*segments));
        found.into_iter().map(|(_, slot)| slot)
    }

    /// Adds each match with the number of segments before its catch-all. `rest` is `None` at the end of the path. The
    /// recursion is as deep as the longest pattern.
    fn collect(&self, rest: Option<&str>, depth: usize, found: &mut Vec<(usize, usize)>) {
        let Some(rest) = rest else {
            found.extend(self.end.map(|slot| (usize::MAX, slot)));
            return;
        };
        let (segment, behind) = rest.split_once('/').map_or((rest, None), |(first, behind)| (first, Some(behind)));
        if let Some(node) = self.literals.get(segment) {
            node.collect(behind, depth + 1, found);
        }
        for (length, prefixes) in self.rests.range(..=segment.len()).rev() {
            let slot = segment.get(..*length).and_then(|prefix| prefixes.get(prefix));
            found.extend(slot.map(|slot| (depth + usize::from(*length > 0), *slot)));
        }
        // As in the routers, a parameter matches the empty segment of `//`, but not the end of `/a/`.
        if let Some(node) = self.parameter.as_ref().filter(|_| !rest.is_empty()) {
            node.collect(behind, depth + 1, found);
        }
    }
}
