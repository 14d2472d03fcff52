//! The resources that the checks of an upgrade read, from files or from a cluster.

use crate::{
    ResourceFile, ResourceKind,
    document::{Issuer, Resource, Route, Upstream},
    resource_set::ResourceSet,
};
use machine::{Name, Registry, resource::Kind};
use std::collections::BTreeSet;

/// Fields of resources. An empty one stands for the whole resource.
pub(super) type AffectedFields = BTreeSet<(ResourceKind, Name, String)>;

/// Documents and consumers. Routes have what they inherit.
pub(super) struct ReviewedResources<'r> {
    pub set: ResourceSet,
    source: ReviewSource<'r>,
}

#[derive(Clone, Copy)]
enum ReviewSource<'r> {
    File(&'r ResourceFile),
    Cluster(&'r Registry),
}

impl<'r> ReviewedResources<'r> {
    pub fn of_file(file: &'r ResourceFile) -> Self {
        let mut set = ResourceSet::default();
        for ((resource_kind, name), resource) in &file.resources {
            if let ResourceKind::Document(kind) = resource_kind {
                set.put(*kind, name.clone(), resource.clone());
            }
        }
        set.inherit(|route| file.owners.get(&(ResourceKind::Document(Kind::Route), route.clone())));
        Self { set, source: ReviewSource::File(file) }
    }

    pub fn of_cluster(registry: &'r Registry) -> Self {
        Self { set: ResourceSet::as_enforced(registry), source: ReviewSource::Cluster(registry) }
    }

    /// This field of each document that is affected.
    pub fn documents(&self, field: &str, is_affected: impl Fn(&Name, &Resource) -> bool) -> AffectedFields {
        let mut found = AffectedFields::new();
        for ((kind, name), resource) in &self.set.documents {
            if resource.as_ref().is_ok_and(|resource| is_affected(name, resource)) {
                found.insert((ResourceKind::Document(*kind), name.clone(), field.to_owned()));
            }
        }
        found
    }

    /// This field of each route that is affected.
    pub fn routes(&self, field: &str, is_affected: impl Fn(&Route) -> bool) -> AffectedFields {
        self.documents(field, |_, resource| matches!(resource, Resource::Route(route) if is_affected(route)))
    }

    /// The upstreams that a route forwards to. A file need not have them all.
    pub fn upstreams_of(&self, route: &Route) -> Vec<&Upstream> {
        let found = route.destination.parts().into_iter().filter_map(|(name, _)| {
            match self.set.documents.get(&(Kind::Upstream, name.clone()))? {
                Ok(Resource::Upstream(upstream)) => Some(upstream),
                _ => None,
            }
        });
        found.collect()
    }

    pub fn issuer(&self, name: &Name) -> Option<&Issuer> {
        match self.set.documents.get(&(Kind::Issuer, name.clone()))? {
            Ok(Resource::Issuer(issuer)) => Some(issuer),
            _ => None,
        }
    }

    /// All consumers in the order of their names, each with its value of an attribute. A missing value is empty.
    pub fn consumers(&self, attribute: &str) -> Vec<(&'r Name, &'r str)> {
        match self.source {
            ReviewSource::File(file) => {
                let written = file.resources.iter().filter_map(|((_, name), resource)| match resource {
                    Resource::Consumer(spec) => Some((name, spec.attributes.get(attribute).map_or("", String::as_str))),
                    _ => None,
                });
                written.collect()
            }
            ReviewSource::Cluster(registry) => {
                let stored = registry.consumers.iter();
                stored.map(|(name, it)| (name, it.attributes.get(attribute).map_or("", String::as_str))).collect()
            }
        }
    }

    /// Whether a consumer counts as a member of its organisation in a limit.
    pub fn may_share_in(&self, limit: &Name, consumer: &Name) -> bool {
        match self.source {
            ReviewSource::File(file) => {
                let team_of = |resource_kind: ResourceKind, name: &Name| {
                    let owner = file.owners.get(&(resource_kind, name.clone()));
                    owner.filter(|owner| self.set.has(Kind::Team, owner))
                };
                let team = team_of(ResourceKind::Consumer, consumer);
                team.is_none() || team == team_of(ResourceKind::Document(Kind::Limit), limit)
            }
            ReviewSource::Cluster(registry) => registry.may_share_in(limit, consumer),
        }
    }
}
