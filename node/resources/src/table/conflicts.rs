//! Finds the routes of a table that match the same requests. Only plans need this; a table that serves does not.

use super::{CONDITIONAL_ROUTES_MAX, MethodTable, Overlap, RouteCandidate, RouteTable};
use crate::{budget::WorkBudget, document::Route, route::conditions::RouteConditions};
use http::Method;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

/// What a route with the same conditions must take, for another to overlap with it.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum MethodClaim<'t> {
    /// Whatever methods.
    Some,
    /// Every method.
    All,
    /// This method.
    One(&'t Method),
}

impl RouteTable {
    /// For each path of a route, the first route before it that has the same conditions and a method in common. The
    /// table was built from `routes`. The time is linear in its size.
    pub(super) fn overlaps(&self, routes: &[&Route]) -> Vec<Overlap> {
        // Routes with the same conditions have the same class.
        #[allow(clippy::mutable_key_type, reason = "an expression is hashed by its text")]
        let mut first_with: HashMap<Option<&RouteConditions>, usize> = HashMap::new();
        let classes: Vec<usize> = (0..)
            .zip(routes)
            .map(|(index, route)| *first_with.entry(route.conditions.as_ref()).or_insert(index))
            .collect();
        let mut found: BTreeMap<_, (usize, usize)> = BTreeMap::new();
        for slot in self.slots().into_iter().filter(|slot| slot.choices.len() > 1) {
            let mut first: HashMap<_, (usize, usize)> = HashMap::new();
            for choice in &slot.choices {
                let (own, class) = ((choice.route, choice.path), classes.get(choice.route));
                let is_open = choice.methods.is_empty();
                let listed = || choice.methods.iter().map(MethodClaim::One);
                let rivals = listed().chain([if is_open { MethodClaim::Some } else { MethodClaim::All }]);
                if let Some(other) = rivals.filter_map(|claim| first.get(&(class, claim)).copied()).min() {
                    found.entry(own).and_modify(|known| *known = other.min(*known)).or_insert(other);
                }
                for claim in listed().chain([MethodClaim::Some]).chain(is_open.then_some(MethodClaim::All)) {
                    first.entry((class, claim)).or_insert(own);
                }
            }
        }
        found.into_iter().map(|(one, other)| Overlap { one, other }).collect()
    }

    /// Pairs of routes with different conditions that only their order tells apart, the winner first. Looks only at
    /// the paths of the routes that are `written`. If the budget ends, also returns such a route that was left out.
    pub(crate) fn ties(
        &self,
        is_written: impl Fn(usize) -> bool,
        budget: &mut WorkBudget,
    ) -> (BTreeSet<(usize, usize)>, Option<usize>) {
        // Routes that share many hosts and paths are compared once. The path matters only for its parameters.
        let (mut ties, mut compared) = (BTreeSet::new(), HashSet::new());
        for slot in self.slots() {
            let conditional = || slot.choices.iter().map_while(|choice| Some((choice, choice.conditional.as_ref()?)));
            let Some((written, _)) = conditional().find(|(choice, _)| is_written(choice.route)) else { continue };
            let members: Vec<_> = conditional()
                .map(|(choice, own)| (choice.route, own.conditions.read_path().then_some(choice.path)))
                .collect();
            if members.len() > 1 && compared.insert(members) && slot.add_ties(&mut ties, budget).is_none() {
                return (ties, Some(written.route));
            }
        }
        (ties, None)
    }
}

impl MethodTable {
    /// `None` if the budget ends.
    fn add_ties(&self, ties: &mut BTreeSet<(usize, usize)>, budget: &mut WorkBudget) -> Option<()> {
        let choices = self.choices.iter().take(CONDITIONAL_ROUTES_MAX).map_while(|choice| {
            let own = choice.conditional.as_deref()?;
            Some((choice, own, own.extent(), choice.rank()))
        });
        for of_rank in Vec::from_iter(choices).chunk_by(|one, other| one.3 == other.3) {
            for (place, (second, theirs, their_extent, _)) in of_rank.iter().enumerate() {
                for (first, own, extent, _) in of_rank.iter().take(place) {
                    budget.take_steps(
                        extent.steps_with(*their_extent) + first.methods.len() * second.methods.len() / 8,
                    )?;
                    if first.shares_method(second) && own.conditions != theirs.conditions && !own.excludes(theirs) {
                        ties.insert((first.route, second.route));
                        break;
                    }
                }
            }
        }
        Some(())
    }
}

impl RouteCandidate {
    fn shares_method(&self, other: &Self) -> bool {
        self.methods.is_empty()
            || other.methods.is_empty()
            || self.methods.iter().any(|one| other.methods.contains(one))
    }
}
