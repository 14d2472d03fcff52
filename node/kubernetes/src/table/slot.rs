//! Orders the matches of one host and shape of path.
//!
//! Quorate tries the routes with more conditions first, then those with more exact ones, and then goes by name.
//! The standard can prefer a match with
//! fewer conditions: one header comes before two query parameters. The preferred match then gets a further route with
//! the conditions of both, which Quorate tries before either.

use crate::route::{CONDITIONS_MAX, METHODS, RequiredValues, RuleMatch};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

/// Quorate's maximum of routes with conditions on one host and path.
pub(super) const CONDITIONAL_MAX: usize = 256;
/// Maximum comparisons of conditions for one host, path and method. The maximum of routes needs a third of them.
const STEPS_MAX: usize = 200_000;

/// A match, by its index, in one place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SlotMember {
    pub index: usize,
    pub state: MemberState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum MemberState {
    Whole,
    /// It responds with an error here.
    Closed,
    /// It does so without testing its conditions.
    Cut,
}

/// The routes of a slot, each with its methods. No methods means all.
pub(super) type SlotRoutes = BTreeMap<(SlotMember, RequiredValues), Vec<&'static str>>;

/// The routes that choose as the standard does among `members`, which are in its order. `None` if they are too many.
pub(super) fn arrange(members: &[SlotMember], matches: &[RuleMatch<'_>]) -> Option<SlotRoutes> {
    let with_matches = || members.iter().filter_map(|member| Some((*member, matches.get(member.index)?)));
    let named: BTreeSet<&str> = with_matches().filter_map(|(_, it)| it.request.method).collect();
    let of_method = |method: Option<&str>| {
        order(with_matches().filter(|(_, it)| it.request.method.is_none() || it.request.method == method))
    };
    let others = of_method(None)?;
    let mut routes = SlotRoutes::new();
    if named.is_empty() {
        routes.extend(others.into_iter().map(|route| (route, Vec::new())));
    } else {
        // Quorate cannot say "every other method", so each route lists its own.
        for method in METHODS {
            for route in if named.contains(method) { of_method(Some(method))? } else { others.clone() } {
                routes.entry(route).or_default().push(method);
            }
        }
    }
    (routes.keys().filter(|(_, values)| !values.0.is_empty()).count() <= CONDITIONAL_MAX).then_some(routes)
}

fn order<'m, 'a: 'm>(
    members: impl Iterator<Item = (SlotMember, &'m RuleMatch<'a>)>,
) -> Option<Vec<(SlotMember, RequiredValues)>> {
    let none = RequiredValues::default();
    // The matches that some request reaches, with their names.
    let mut reached: Vec<(SlotMember, &RequiredValues, &str)> = Vec::new();
    let (mut further, mut steps) = (BTreeSet::new(), STEPS_MAX);
    for (member, one) in members {
        let values = if member.state == MemberState::Cut { &none } else { &one.request.values };
        steps = steps.checked_sub(2 * reached.len())?;
        if !reached.iter().any(|(_, better, _)| better.are_among(values)) {
            reached.push((member, values, &one.name));
        }
        if values.0.is_empty() {
            break;
        }
    }
    // A further route can come too early as well, so it is compared with the better matches in turn.
    let mut open = Vec::from_iter(reached.iter().enumerate().map(|(rank, (_, values, _))| (rank, (*values).clone())));
    while let Some((rank, values)) = open.pop() {
        let own = (Reverse(values.rank()), reached.get(rank)?.2);
        let better = reached.iter().enumerate().take(rank);
        for (rank, (_, theirs, _)) in better.filter(|(_, (_, theirs, name))| (Reverse(theirs.rank()), *name) >= own) {
            steps = steps.checked_sub(1 + rank)?;
            let Some(both) = theirs.and(&values).filter(|both| both != *theirs) else { continue };
            if reached.iter().take(rank).any(|(_, best, _)| best.are_among(&both)) {
                continue;
            }
            if both.0.len() > CONDITIONS_MAX || further.len() > CONDITIONAL_MAX {
                return None;
            }
            open.extend(further.insert((rank, both.clone())).then_some((rank, both)));
        }
    }
    let further = further.into_iter().filter_map(|(rank, values)| Some((reached.get(rank)?.0, values)));
    Some(reached.iter().map(|(member, values, _)| (*member, (*values).clone())).chain(further).collect())
}
