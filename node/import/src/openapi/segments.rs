//! Tells apart the paths that differ only inside a segment, such as `/items/{id}` and `/items/{id}.csv`. They have the
//! same pattern, because a route's parameters are whole segments.

use super::{pattern, without_query};
use crate::{
    draft::{ConditionsDraft, TestDraft},
    lookup::Lookup,
    shape,
};
use std::collections::BTreeMap;

/// Maximum paths with one pattern. Each is compared with all others.
const ALIKE_MAX: usize = 64;
/// The cost of compiling an expression for each of its bytes, for the import's budget.
const COMPILE_COST: usize = 64;

/// The conditions for each path that needs them. The paths of one pattern get none if a request could meet the conditions
/// of two, because the routes' names would then decide who may call it.
pub fn conditions(paths: Lookup<'_>) -> BTreeMap<&str, ConditionsDraft> {
    let mut by_shape: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for (text, _) in paths.entries() {
        by_shape.entry(shape::of(&pattern(without_query(text)))).or_default().push(text);
    }
    let mut found = BTreeMap::new();
    for alike in by_shape.into_values().filter(|alike| (2..=ALIKE_MAX).contains(&alike.len())) {
        let each =
            alike.iter().map(|text| paths.spend(text.len(), COMPILE_COST).then(|| of_path(without_query(text)))?);
        let Some(all) = each.collect::<Option<Vec<_>>>() else { continue };
        let tested = || all.iter().filter(|one| !one.is_empty());
        if tested().all(|one| tested().all(|other| one == other || one.excludes(other))) {
            found.extend(alike.into_iter().zip(all));
        }
    }
    found
}

/// A test for each parameter that is a part of its segment. `None` if routes cannot test one.
fn of_path(text: &str) -> Option<ConditionsDraft> {
    let (mut conditions, pattern) = (ConditionsDraft::default(), pattern(text));
    for (place, name) in shape::parameters(&pattern) {
        // Parameters are decoded before they are tested.
        let segment = text.split('/').nth(place).filter(|segment| !segment.contains('%'))?;
        let mut pieces = segment.split('{');
        let mut expression = regex::escape(pieces.next()?);
        for piece in pieces {
            expression.extend([".+", &regex::escape(piece.split_once('}')?.1)]);
        }
        if expression != ".+" {
            conditions.params.insert(name.to_owned(), TestDraft::regex(expression)?);
        }
    }
    Some(conditions)
}
