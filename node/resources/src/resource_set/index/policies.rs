//! The cluster's parsed policies, by the routes that they can apply to.

use super::SetsByKey;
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
    /// The statements for every route.
    general: OrdSet<StatementPlace>,
    /// The same, gathered. All routes share them.
    pub(crate) general_group: Arc<StatementGroup>,
    /// The other statements, by their route.
    by_route: SetsByKey<Name, StatementPlace>,
}

/// The name of a policy, and the index of one of its statements.
type StatementPlace = (Name, usize);

impl PolicyIndex {
    /// The statements for only this route, or else those for every route, each with the name of its policy.
    pub(crate) fn statements<'i>(&'i self, route: Option<&Name>) -> Vec<(&'i Name, &'i Statement)> {
        let find = |(name, index): &'i StatementPlace| Some((name, self.readable.get(name)?.statements.get(*index)?));
        match route {
            Some(route) => self.by_route.get(route).filter_map(find).collect(),
            None => self.general.iter().filter_map(find).collect(),
        }
    }

    /// The same as a group.
    pub(crate) fn group(&self, route: Option<&Name>) -> StatementGroup {
        StatementGroup::new(self.statements(route).into_iter().map(|(_, statement)| statement))
    }

    /// Adds, replaces or removes policies. Returns the routes that this affects, or `None` if it may affect all.
    pub(super) fn update(&mut self, changes: &[(&Name, Option<&Document>)]) -> Option<BTreeSet<Name>> {
        let were_readable = self.unreadable.is_empty();
        let (mut affected, mut texts) = (Vec::new(), Vec::new());
        for (name, document) in changes {
            affected.extend(self.remove(name));
            match document.map(|document| stored(Kind::Policy, name, document)) {
                Some(Ok(Resource::Policy(text))) => texts.push((*name, text)),
                Some(Ok(_)) => drop(self.unreadable.insert((*name).clone(), "it is not a policy".to_owned())),
                Some(Err(reason)) => drop(self.unreadable.insert((*name).clone(), reason)),
                None => {}
            }
        }
        let documents: Vec<(&Name, &str)> = texts.iter().map(|(name, text)| (*name, &**text)).collect();
        for ((name, _), read) in documents.iter().zip(Policy::read_all(&documents)) {
            match read {
                Ok(policy) => affected.push(self.add(name, policy)),
                Err(faults) => {
                    let reason = faults.into_iter().next().map(|fault| fault.message);
                    self.unreadable.insert((*name).clone(), reason.unwrap_or_default());
                }
            }
        }
        if affected.iter().any(Option::is_none) {
            self.general_group = Arc::new(self.group(None));
        }
        let affected: Vec<Vec<Name>> = affected.into_iter().collect::<Option<_>>()?;
        (were_readable == self.unreadable.is_empty()).then(|| affected.into_iter().flatten().collect())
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

    /// Returns the policy's [`routes`], if it was there and readable.
    fn remove(&mut self, name: &Name) -> Option<Option<Vec<Name>>> {
        self.unreadable.remove(name);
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
