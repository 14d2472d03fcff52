//! Follows the paths of a route's rules through a document. A path that can be read in several ways keeps a position
//! for each, so that it masks the fields of all of them.

use crate::{MaskRules, path::PathSegment};
use smallvec::SmallVec;

/// The pattern positions that the names so far have matched: each is a pattern id and the index of its next segment.
/// The positions of one pattern are adjacent.
pub(crate) type Positions = SmallVec<(u16, u16), 4>;

impl MaskRules {
    /// The start positions of all patterns of the rules in `active`. A pattern id combines the index of the rule with
    /// the index of the field in that rule and, in the lowest two bits, of its reading.
    pub(crate) fn roots(&self, active: u64) -> Positions {
        let mut roots = Positions::new();
        for (index, rule) in self.active(active) {
            for (field, path) in rule.fields.iter().enumerate() {
                let ids = (0..path.readings.len()).map(|reading| (index << 8) | (field << 2) | reading);
                roots.extend(ids.filter_map(|id| Some((u16::try_from(id).ok()?, 0))));
            }
        }
        roots
    }

    /// The positions of the patterns that have this name.
    pub(crate) fn naming(&self, all: &Positions, name: &str) -> Positions {
        let is_name = |segment: &PathSegment| matches!(segment, PathSegment::Name(own) if own == name);
        all.iter().copied().filter(|(id, _)| self.rest((*id, 0)).iter().any(is_name)).collect()
    }

    /// The last name of each pattern.
    pub(crate) fn last_names<'r>(&'r self, all: &'r Positions) -> impl Iterator<Item = &'r str> {
        all.iter().filter_map(|position| {
            self.rest(*position).iter().rev().find_map(|segment| match segment {
                PathSegment::Name(name) => Some(name.as_str()),
                _ => None,
            })
        })
    }

    /// Advances the positions by a member name. Also returns the rule that masks the member's value, if any. Flattened
    /// documents have names such as `user.email`, so a name with dots also counts as its parts.
    pub(crate) fn step(&self, from: &Positions, name: &str) -> (Positions, Option<usize>) {
        let whole = self.step_once(from, name);
        if from.is_empty() || !name.contains('.') {
            return whole;
        }
        let parts = name.split('.').fold((from.clone(), None), |(from, _), part| self.step_once(&from, part));
        (united([&whole.0, &parts.0]), whole.1.into_iter().chain(parts.1).min())
    }

    /// The positions of an array's elements. `*` may stand for the element, or for a name inside it.
    pub(crate) fn of_elements(&self, of_array: &Positions) -> Positions {
        let mut to = Positions::new();
        for &(pattern, first) in of_array {
            let rest = self.rest((pattern, first));
            if rest.first() != Some(&PathSegment::Each) {
                to.push((pattern, first));
            }
            let mut segments = (first + 1..).zip(rest).skip_while(|(_, segment)| **segment == PathSegment::Deep);
            if let (Some((next, PathSegment::Any | PathSegment::Each)), Some(_)) = (segments.next(), segments.next()) {
                to.push((pattern, next));
            }
        }
        if to.len() > 1 { united([&to]) } else { to }
    }

    /// The rule whose final wildcard masks a value that has no members, such as each string under `tags.*`.
    pub(crate) fn of_leaf(&self, positions: &Positions, is_element: bool) -> Option<usize> {
        let is_end = |position: &&(u16, u16)| match self.rest(**position) {
            [PathSegment::Any] | [PathSegment::Any, PathSegment::Deep] | [PathSegment::Deep, PathSegment::Any] => {
                is_element
            }
            rest => rest == [PathSegment::Deep],
        };
        positions.iter().filter(is_end).map(|(pattern, _)| usize::from(pattern >> 8)).min()
    }

    fn step_once(&self, from: &Positions, name: &str) -> (Positions, Option<usize>) {
        let (mut to, mut masked) = (Positions::new(), None::<usize>);
        for &(pattern, first) in from {
            let rest = self.rest((pattern, first));
            let mut add = |next: u16| {
                if usize::from(next - first) >= rest.len() {
                    let rule = usize::from(pattern >> 8);
                    masked = Some(masked.map_or(rule, |other| other.min(rule)));
                } else if !to.iter().rev().take_while(|(other, _)| *other == pattern).any(|(_, there)| *there == next) {
                    to.push((pattern, next));
                }
            };
            for (at, segment) in (first..).zip(rest) {
                match segment {
                    // `**` may match this name too, or may have ended before it.
                    PathSegment::Deep => {
                        add(at);
                        if usize::from(at - first) + 1 == rest.len() {
                            add(at + 1);
                        }
                        continue;
                    }
                    PathSegment::Each => {
                        add(at + 1);
                        continue;
                    }
                    PathSegment::Any => add(at + 1),
                    PathSegment::Name(wanted) if wanted == name => add(at + 1),
                    PathSegment::OneOf(wanted) if wanted.contains(&name) => add(at + 1),
                    PathSegment::Name(_) | PathSegment::OneOf(_) => {}
                }
                break;
            }
        }
        (to, masked)
    }

    /// The segments that a pattern has yet to match.
    fn rest(&self, (id, next): (u16, u16)) -> &[PathSegment] {
        let field = self.get(usize::from(id >> 8)).and_then(|rule| rule.fields.get(usize::from((id & 0xff) >> 2)));
        let reading = field.and_then(|field| field.readings.get(usize::from(id & 3)));
        reading.and_then(|reading| reading.get(usize::from(next)..)).unwrap_or_default()
    }
}

pub(crate) fn united<const N: usize>(lists: [&Positions; N]) -> Positions {
    let mut all: Positions = lists.into_iter().flatten().copied().collect();
    all.sort_unstable();
    all.dedup();
    all
}
