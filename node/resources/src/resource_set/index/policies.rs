//! The cluster's parsed policies, by the routes that they can apply to. A team's policy applies only to that team's
//! routes, whatever its text.

use super::{SetsByKey, TeamIndex};
use crate::{document::Resource, resource_set::stored};
use imbl::{OrdMap, OrdSet};
use machine::{
    Name,
    resource::{Document, Kind},
};
use policy::{Policy, RouteScope, Statement, StatementGroup};
use std::{collections::BTreeSet, sync::Arc};

#[derive(Clone, Default)]
pub(crate) struct PolicyIndex {
    /// Why this release cannot read a policy, by the policy's name.
    pub(crate) unreadable: OrdMap<Name, String>,
    readable: OrdMap<Name, Arc<Policy>>,
    /// The team of each policy that has one.
    teams: OrdMap<Name, Name>,
    /// The statements that name no route.
    general: OrdSet<StatementPlace>,
    /// Those of them that no team has, gathered. All routes share them.
    general_group: Arc<StatementGroup>,
    /// The others, gathered by team. A team's routes share them.
    team_groups: OrdMap<Name, Arc<StatementGroup>>,
    /// The other statements, by their route.
    by_route: SetsByKey<Name, StatementPlace>,
}

/// The routes whose policies have changed.
#[derive(Default)]
pub(super) struct AffectedRoutes {
    pub(super) is_everything: bool,
    /// All routes of these teams.
    pub(super) teams: BTreeSet<Name>,
    pub(super) routes: BTreeSet<Name>,
}

/// The name of a policy, and the index of one of its statements.
type StatementPlace = (Name, usize);

impl super::ResourceIndex {
    /// The roles that can help a caller in this policy.
    #[must_use]
    pub fn granting_roles(&self, policy: &Name) -> BTreeSet<String> {
        let statements = self.policies.readable.get(policy).into_iter().flat_map(|policy| &policy.statements);
        statements.flat_map(|statement| &statement.reads.granting_roles).cloned().collect()
    }
}

impl PolicyIndex {
    /// The statements for only this route, or else those for every route, each with the name of its policy.
    /// Teams are ignored, as in the planner's warnings about policies that are not indexed.
    pub(crate) fn statements<'i>(&'i self, route: Option<&Name>) -> Vec<(&'i Name, &'i Statement)> {
        let find = |(name, index): &'i StatementPlace| Some((name, self.readable.get(name)?.statements.get(*index)?));
        match route {
            Some(route) => self.by_route.get(route).filter_map(find).collect(),
            None => self.general.iter().filter_map(find).collect(),
        }
    }

    /// Whether every policy that could apply to a route of `team` is readable.
    pub(crate) fn are_readable_for(&self, team: Option<&Name>) -> bool {
        self.unreadable.keys().all(|policy| self.teams.get(policy).is_some_and(|of| Some(of) != team))
    }

    /// The statements that apply to a route of `team`. The general ones without a team come first.
    pub(crate) fn groups(&self, route: &Name, team: Option<&Name>) -> Vec<Arc<StatementGroup>> {
        let own = self.group(Some(route), |of| of.is_none() || of == team);
        let of_team = team.and_then(|team| self.team_groups.get(team)).cloned();
        [Arc::clone(&self.general_group), own].into_iter().chain(of_team).collect()
    }

    /// Gathers the [statements](Self::statements) of the policies whose team `is_included`.
    fn group(&self, route: Option<&Name>, is_included: impl Fn(Option<&Name>) -> bool) -> Arc<StatementGroup> {
        let statements = self.statements(route).into_iter().filter(|(policy, _)| is_included(self.teams.get(*policy)));
        Arc::new(StatementGroup::new(statements.map(|(_, statement)| statement)))
    }

    /// Adds, replaces or removes policies.
    pub(super) fn update(&mut self, changes: &[(&Name, Option<&Document>)], teams: &TeamIndex) -> AffectedRoutes {
        let (mut affected, mut texts, mut unreadable) = (AffectedRoutes::default(), Vec::new(), Vec::new());
        for &(name, document) in changes {
            let team = self.teams.remove(name);
            if let Some(routes) = self.remove(name) {
                affected.add(routes, team.as_ref());
            }
            let Some(document) = document else { continue };
            self.teams.extend(teams.of_document(Kind::Policy, name).map(|team| (name.clone(), team.clone())));
            match stored(Kind::Policy, name, document) {
                Ok(Resource::Policy(text)) => texts.push((name, text)),
                Ok(_) => unreadable.push((name, "it is not a policy".to_owned())),
                Err(reason) => unreadable.push((name, reason)),
            }
        }
        let documents: Vec<(&Name, &str)> = texts.iter().map(|(name, text)| (*name, &**text)).collect();
        for (&(name, _), read) in documents.iter().zip(Policy::read_all(&documents)) {
            match read {
                Ok(policy) => affected.add(self.add(name, policy), self.teams.get(name)),
                Err(faults) => {
                    unreadable.push((name, faults.into_iter().next().map(|fault| fault.message).unwrap_or_default()));
                }
            }
        }
        for (name, reason) in unreadable {
            self.unreadable.insert(name.clone(), reason);
            affected.add(None, self.teams.get(name));
        }
        if affected.is_everything {
            self.general_group = self.group(None, |team| team.is_none());
        }
        for team in &affected.teams {
            match self.general.iter().any(|(policy, _)| self.teams.get(policy) == Some(team)) {
                true => self.team_groups.insert(team.clone(), self.group(None, |of| of == Some(team))),
                false => self.team_groups.remove(team),
            };
        }
        affected
    }

    /// Returns the policy's [`routes`].
    fn add(&mut self, name: &Name, policy: Policy) -> Option<Vec<Name>> {
        let routes = routes(&policy);
        for (index, statement) in policy.statements.iter().enumerate() {
            let place = (name.clone(), index);
            match &statement.scope {
                RouteScope::Any => drop(self.general.insert(place)),
                RouteScope::One(route) => {
                    if let Ok(route) = Name::new(route) {
                        self.by_route.insert(route, place);
                    }
                }
                RouteScope::Never => {}
            }
        }
        self.readable.insert(name.clone(), Arc::new(policy));
        routes
    }

    /// Returns the policy's [`routes`], if it was there. An unreadable one can apply to all routes.
    fn remove(&mut self, name: &Name) -> Option<Option<Vec<Name>>> {
        if self.unreadable.remove(name).is_some() {
            return Some(None);
        }
        let policy = self.readable.remove(name)?;
        for (index, statement) in policy.statements.iter().enumerate() {
            let place = (name.clone(), index);
            self.general.remove(&place);
            if let RouteScope::One(route) = &statement.scope
                && let Ok(route) = Name::new(route)
            {
                self.by_route.remove(&route, &place);
            }
        }
        Some(routes(&policy))
    }
}

impl AffectedRoutes {
    /// Adds the [`routes`] of a policy of `team`.
    fn add(&mut self, routes: Option<Vec<Name>>, team: Option<&Name>) {
        match (routes, team) {
            (Some(routes), _) => self.routes.extend(routes),
            (None, Some(team)) => drop(self.teams.insert(team.clone())),
            (None, None) => self.is_everything = true,
        }
    }
}

/// The routes that a policy can apply to, or `None` for all routes.
fn routes(policy: &Policy) -> Option<Vec<Name>> {
    let mut routes = Vec::new();
    for statement in &policy.statements {
        match &statement.scope {
            RouteScope::Any => return None,
            RouteScope::One(route) => routes.extend(Name::new(route).ok()),
            RouteScope::Never => {}
        }
    }
    Some(routes)
}
