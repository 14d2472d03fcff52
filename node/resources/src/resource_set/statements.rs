//! The statements of all policies and the routes that they apply to, for the checks that compare the two. A plan reads
//! the routes outside its set only if a check asks for them.

use super::{Callers, ResourceSet};
use crate::document::Route;
use machine::{Name, resource::Kind};
use policy::{RouteScope, Statement, StatementReads};
use std::{cell::OnceCell, collections::BTreeMap, sync::Arc};

/// What a statement reads, and the name of its policy.
pub(super) type NamedStatement<'s> = (&'s Name, Arc<StatementReads>);

/// The statements of a planned cluster. Lists have the same order with and without an index.
pub(super) struct PlannedStatements<'s, C> {
    pub(super) set: &'s ResourceSet,
    pub(super) callers: &'s C,
    /// Those that name no route.
    general: Vec<NamedStatement<'s>>,
    /// The others, unless they are indexed.
    by_route: BTreeMap<String, Vec<NamedStatement<'s>>>,
    /// Whether a policy of the set has a statement of interest.
    has_parsed: bool,
    all_routes: OnceCell<BTreeMap<&'s Name, &'s Route>>,
}

impl<'s, C: Callers> PlannedStatements<'s, C> {
    /// Begins with the indexed policies.
    pub(super) fn new(set: &'s ResourceSet, callers: &'s C) -> Self {
        let general = Vec::new();
        let by_route = BTreeMap::new();
        let mut all = Self { set, callers, general, by_route, has_parsed: false, all_routes: OnceCell::new() };
        all.general = all.indexed(None);
        all
    }

    /// Adds a statement of a policy that is not indexed.
    pub(super) fn add(&mut self, policy: &'s Name, statement: &Statement) {
        if !is_of_interest(&statement.reads) {
            return;
        }
        let list = match &statement.scope {
            RouteScope::Any => &mut self.general,
            RouteScope::One(route) => self.by_route.entry(route.clone()).or_default(),
            RouteScope::Never => return,
        };
        list.insert(list.partition_point(|(other, _)| *other <= policy), (policy, Arc::clone(&statement.reads)));
        self.has_parsed = true;
    }

    /// The statements that name no route.
    pub(super) fn general(&self) -> &[NamedStatement<'s>] {
        &self.general
    }

    /// The statements that name this route, and apply to it.
    pub(super) fn naming(&self, route: &Name) -> Vec<NamedStatement<'s>> {
        let mut own = self.indexed(Some(route));
        own.extend(self.by_route.get(route.as_str()).into_iter().flatten().cloned());
        own.retain(|(policy, _)| self.applies(policy, route));
        own.sort_by_key(|(policy, _)| *policy);
        own
    }

    /// A team's policy applies only to that team's routes.
    pub(super) fn applies(&self, policy: &Name, route: &Name) -> bool {
        let team = self.callers.team_of(Kind::Policy, policy);
        team.is_none() || team == self.callers.team_of(Kind::Route, route)
    }

    /// The routes whose statements the change can affect: all if it has a policy, and otherwise those of the set.
    pub(super) fn affected_routes(&self) -> Vec<(&'s Name, &'s Route)> {
        if self.has_parsed { self.all_routes().collect() } else { self.set.routes().collect() }
    }

    /// All readable routes of the cluster, by name.
    pub(super) fn all_routes(&self) -> impl Iterator<Item = (&'s Name, &'s Route)> {
        let set = self.set;
        let all = self.all_routes.get_or_init(|| {
            let indexed = set.surroundings.iter().flat_map(|index| index.routes.iter());
            let indexed = indexed.filter(|route| route.refusal.is_none()).map(|route| (&route.name, &*route.source.1));
            let mut all = BTreeMap::from_iter(indexed);
            all.extend(set.routes());
            all
        });
        all.iter().map(|(name, route)| (*name, *route))
    }

    fn indexed(&self, route: Option<&Name>) -> Vec<NamedStatement<'s>> {
        let set = self.set;
        let all = set.surroundings.iter().flat_map(|index| index.policies.statements(route));
        let kept = all.filter(|(policy, one)| is_of_interest(&one.reads) && set.is_indexed(policy, self.callers));
        kept.map(|(policy, one)| (policy, Arc::clone(&one.reads))).collect()
    }
}

/// Most statements name only a consumer and a route, and no check here reads them.
fn is_of_interest(reads: &StatementReads) -> bool {
    reads.parameters.is_some()
        || !(reads.granting_roles.is_empty() && reads.route_attributes.is_empty() && reads.denied_prefixes.is_empty())
}
