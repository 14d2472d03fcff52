//! Tells apart the paths that differ only inside a segment, such as `/items/{id}` and `/items/{id}.csv`. They have the
//! same pattern, because a route's parameters are whole segments. For the same reason, the pattern of `/{id}.csv/info`
//! would take requests of `/{id}/{name}`.

use super::{OperationGroup, pattern, without_query};
use crate::{
    budget::ImportBudget,
    draft::{ConditionsDraft, TestDraft},
    lookup::Lookup,
    remark::RemarkKind,
    shape,
};
use std::collections::BTreeMap;

/// Maximum paths with one pattern. Each is compared with all others.
const ALIKE_MAX: usize = 64;
/// The cost of compiling an expression for each of its bytes, for the import's budget.
const COMPILE_COST: usize = 64;

/// The conditions for each path that needs them. The paths of one pattern get none if a request could meet the conditions
/// of two, because the routes' names would then decide who may call it.
pub fn conditions<'d>(paths: Lookup<'d>, budget: &ImportBudget) -> BTreeMap<&'d str, ConditionsDraft> {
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
        if tested().all(|one| tested().all(|other| one == other || one.excludes(other, budget))) {
            found.extend(alike.into_iter().zip(all));
        }
    }
    found
}

/// For each group, the conditions that keep it from the requests of a path with another pattern, if it needs them. A
/// group that cannot have them gets a remark instead.
pub fn narrow(groups: &mut [OperationGroup], budget: &ImportBudget) -> Vec<Option<ConditionsDraft>> {
    let outcomes: Vec<_> = groups.iter().map(|group| narrowed(group, groups, budget)).collect();
    let each = groups.iter_mut().zip(outcomes);
    each.map(|(group, outcome)| outcome?.map_err(|remark| group.said.push(remark)).ok()).collect()
}

/// Warns that a policy on one route does not cover the requests that a condition gives to another.
pub fn separation_remark(group: &OperationGroup, is_narrowed: bool) -> Option<(RemarkKind, String)> {
    (is_narrowed || !group.conditions.is_empty()).then(|| {
        let message = format!(
            "path {}: a condition separates its route from the others that match {}, so a `forbid` of yours that names \
             only one of them does not cover the rest: name each of them",
            group.written.join(", "),
            group.pattern
        );
        (RemarkKind::Changed, message)
    })
}

/// `None` if the group takes no requests that the document gives to another pattern.
fn narrowed(
    group: &OperationGroup,
    all: &[OperationGroup],
    budget: &ImportBudget,
) -> Option<Result<ConditionsDraft, (RemarkKind, String)>> {
    let is_widened = group.conditions.is_empty() && group.written.iter().all(|text| has_partial_parameter(text));
    if !is_widened || !budget.spend(all.len(), group.pattern.len()) {
        return None;
    }
    let (own, written) = (shape::of(&group.pattern), group.written.first()?);
    let overlapping = all.iter().filter(|other| shape::intersection(&group.pattern, &other.pattern).is_some());
    let (alike, others): (Vec<_>, Vec<_>) = overlapping.partition(|other| shape::of(&other.pattern) == own);
    let is_exposed = |other: &OperationGroup| {
        group.guard.admits_more_than(&other.guard) && group.methods.iter().any(|one| other.methods.contains(one))
    };
    let hidden = others.into_iter().filter(|other| shape::rank(&group.pattern) < shape::rank(&other.pattern));
    let hidden = hidden.min_by_key(|other| !is_exposed(other))?;
    let path = format!("{}{}", group.server.1, without_query(written));
    // Paths that share a pattern and have no conditions yet cannot be told apart.
    let is_alone = alike.iter().flat_map(|other| &other.written).all(|text| text == written);
    let conditions = (is_alone && budget.spend(path.len(), COMPILE_COST)).then(|| of_path(&path)).flatten();
    Some(conditions.ok_or_else(|| {
        let message = format!(
            "path {written} gets some requests of {}, because parameters match whole segments: add `match.params` to its \
             route (docs/routes.md)",
            hidden.written.join(", ")
        );
        (if is_exposed(hidden) { RemarkKind::Exposed } else { RemarkKind::Missing }, message)
    }))
}

pub fn has_partial_parameter(text: &str) -> bool {
    let is_whole = |segment: &str| segment.rfind('{') == Some(0) && segment.ends_with('}');
    without_query(text).split('/').any(|segment| segment.contains('{') && !is_whole(segment))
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
