//! What routes inherit. A route's document does not change with the defaults, its owner, its upstreams or its base
//! routes, so these are followed separately.

use super::{IndexChanges, ResourceIndex, stored, teams::changed};
use crate::{
    document::{Resource, Route},
    lost_requests::admission::stored_defaults,
    route::effective::UpstreamRules,
};
use imbl::OrdMap;
use machine::{
    Name, Registry,
    owner::Ownable,
    resource::{Document, Kind},
};
use std::sync::Arc;

/// The default limits and the upstreams' header rules of one registry.
#[derive(Clone, Default)]
pub(crate) struct InheritedParts {
    pub(crate) names: Vec<Name>,
    pub(crate) upstream_rules: UpstreamRules,
    /// The defaults that `names` were read from.
    document: Option<Document>,
    /// Empty without default limits.
    owners: OrdMap<Ownable, Name>,
}

impl InheritedParts {
    /// Moves to `registry`. Returns the routes that may inherit other limits than before.
    pub(crate) fn follow(&mut self, registry: &Registry) -> Vec<Name> {
        let document = registry.documents_of(Kind::Defaults).next().map(|(_, document)| document);
        let mut are_other = false;
        if self.document.as_ref() != document {
            let names = stored_defaults(registry).limits;
            are_other = names != self.names;
            self.names = names;
            self.document = document.cloned();
        }
        let routes = match are_other {
            true => registry.documents_of(Kind::Route).map(|(name, _)| name.clone()).collect(),
            false => self.moved_routes(registry).cloned().collect(),
        };
        self.owners = if self.names.is_empty() { OrdMap::new() } else { registry.owners.clone() };
        routes
    }

    /// The routes that have another owner in `registry`, if that can matter.
    pub(crate) fn moved_routes<'r>(&'r self, registry: &'r Registry) -> impl Iterator<Item = &'r Name> {
        let owners = if self.names.is_empty() { &self.owners } else { &registry.owners };
        changed(&self.owners, owners).filter_map(|resource| match resource {
            Ownable::Document(Kind::Route, name) => Some(name),
            _ => None,
        })
    }

    /// Follows one upstream. Returns whether its rules have changed.
    pub(super) fn follow_upstream(&mut self, name: &Name, document: Option<&Document>) -> bool {
        let has_rules = |it: &&Document| str::from_utf8(&it.bytes).is_ok_and(|it| it.contains(r#""request_headers":"#));
        let rules = match document.filter(has_rules).map(|document| stored(Kind::Upstream, name, document)) {
            Some(Ok(Resource::Upstream(upstream))) => Some(Arc::new(upstream.request_headers.clone())),
            _ => None,
        };
        let rules = rules.filter(|rules| !rules.is_empty());
        let before = self.upstream_rules.remove(name);
        self.upstream_rules.extend(rules.clone().map(|rules| (name.clone(), rules)));
        before != rules
    }

    pub(super) fn add_to(&self, name: &Name, route: &mut Route) {
        let owner = self.owners.get(&Ownable::Document(Kind::Route, name.clone()));
        route.inherit(&self.names, owner, &self.upstream_rules);
    }
}

impl ResourceIndex {
    /// Gives every group of tools what it inherits from its present base routes.
    pub(super) fn follow_base_routes(&mut self, changes: &mut IndexChanges) {
        let routes = self.routes.clone();
        let documents = self.documents.clone();
        let rule_of = |name: &Name| match stored(Kind::Limit, name, documents.get(&(Kind::Limit, name.clone()))?) {
            Ok(Resource::Limit(limit)) => Some(limit.rule),
            _ => None,
        };
        let route = |number: usize| routes.get(number).map(|it| (&it.name, &*it.source.1));
        for (number, bases) in self.table.bases_of_groups(route) {
            let Some((name, present)) = route(number) else { continue };
            let document = documents.get(&(Kind::Route, name.clone()));
            let Some(mut group) = document.and_then(|document| self.read_route(name, document)) else { continue };
            Arc::make_mut(&mut group.source.1).inherit_from(&bases, rule_of);
            if *group.source.1 != *present {
                changes.routes.extend(self.put_route(name, Some(group)));
            }
        }
    }
}
