//! The cluster's parsed policies, by the routes that they can apply to.

use super::SetsByKey;
use crate::{document::Resource, resource_set::stored};
use imbl::{OrdMap, OrdSet};
use machine::{
    Name,
    resource::{Document, Kind},
};
use policy::{Policy, RouteScope, Statement};
use std::{collections::BTreeSet, sync::Arc};

#[derive(Clone, Default)]
pub(crate) struct PolicyIndex {
    /// Why this release cannot read a policy, by the policy's name.
    pub(crate) unreadable: OrdMap<Name, String>,
    readable: OrdMap<Name, Arc<Policy>>,
    /// The policies that have a statement for every route.
    general: OrdSet<Name>,
    /// The other policies, by the routes that their statements are for.
    by_route: SetsByKey<Name, Name>,
}

impl PolicyIndex {
    /// The statements that can apply to a route, each with the name of its policy.
    pub(crate) fn of_route<'i>(&'i self, route: &'i Name) -> impl Iterator<Item = (&'i Name, &'i Statement)> {
        let names = self.general.iter().chain(self.by_route.get(route));
        let policies = names.filter_map(|name| Some((name, self.readable.get(name)?)));
        let statements = policies.flat_map(|(name, policy)| policy.statements.iter().map(move |one| (name, one)));
        statements.filter(move |(_, statement)| statement.scope.includes(route))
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
        let affected: Vec<Vec<Name>> = affected.into_iter().collect::<Option<_>>()?;
        (were_readable == self.unreadable.is_empty()).then(|| affected.into_iter().flatten().collect())
    }

    /// Returns the policy's [`routes`].
    fn add(&mut self, name: &Name, policy: Policy) -> Option<Vec<Name>> {
        let routes = routes(&policy);
        match &routes {
            Some(routes) => routes.iter().for_each(|route| self.by_route.insert(route.clone(), name.clone())),
            None => drop(self.general.insert(name.clone())),
        }
        self.readable.insert(name.clone(), Arc::new(policy));
        routes
    }

    /// Returns the policy's [`routes`], if it was there and readable.
    fn remove(&mut self, name: &Name) -> Option<Option<Vec<Name>>> {
        self.unreadable.remove(name);
        let routes = routes(&*self.readable.remove(name)?);
        self.general.remove(name);
        routes.iter().flatten().for_each(|route| self.by_route.remove(route, name));
        Some(routes)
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
