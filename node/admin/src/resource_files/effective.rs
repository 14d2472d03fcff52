//! The effective route in the form of the API, so that no client has to combine stored documents.

use machine::{Name, Registry, resource::Kind};
use proto::admin::{BindingPolicy, EffectiveRoute, InheritedPart};
use resources::{
    compile::{Compiled, CompiledRoute, DescribedPart},
    route::PartOrigin,
};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The routes of one registry, as one operator may see them.
pub(super) struct EffectiveRoutes<'r> {
    pub(super) registry: &'r Registry,
    pub(super) compiled: Compiled,
    pub(super) team: Option<&'r Name>,
}

impl EffectiveRoutes<'_> {
    /// `None` if there is no such route. Policies are optional, because each route of a long list could have thousands.
    pub(super) fn of(&self, name: &str, with_policies: bool) -> Option<EffectiveRoute> {
        let route = self.compiled.route_named(&Name::new(name).ok()?)?;
        let description = self.compiled.describe(route, self.registry);
        let upstreams = BTreeSet::from_iter(route.written().upstreams().map(|(name, _)| name.to_string()));
        Some(EffectiveRoute {
            json: Value::Object(description.fields).to_string(),
            inherited: description.inherited.into_iter().map(|part| self.part(part)).collect(),
            upstreams: upstreams.into_iter().collect(),
            policies: if with_policies { self.policies(route) } else { Vec::new() },
            needs_permit: route.policies.as_ref().is_some_and(|policies| policies.needs_permit()),
            is_unavailable: route.upstream.is_err(),
        })
    }

    fn part(&self, DescribedPart { field, value, origin }: DescribedPart) -> InheritedPart {
        let is_hidden = matches!(&origin, PartOrigin::Upstream(name) if !self.may_read(Kind::Upstream, name));
        let (origin, name) = match origin {
            PartOrigin::Defaults => ("defaults", None),
            PartOrigin::BaseRoute(name) => ("base_route", Some(name)),
            PartOrigin::Upstream(name) => ("upstream", Some(name)),
            PartOrigin::Listener(name) => ("listener", Some(name)),
            PartOrigin::Rollback => ("rollback", None),
        };
        InheritedPart {
            field,
            json: if is_hidden { String::new() } else { value.to_string() },
            origin: origin.to_owned(),
            name: name.map(|name| name.to_string()).unwrap_or_default(),
        }
    }

    fn policies(&self, route: &CompiledRoute) -> Vec<BindingPolicy> {
        let mut all = BTreeMap::new();
        for (name, permits) in route.policies.iter().flat_map(|policies| policies.effects()) {
            let policy =
                all.entry(name).or_insert_with(|| BindingPolicy { name: name.to_owned(), ..Default::default() });
            policy.permits |= permits;
            policy.forbids |= !permits;
        }
        all.retain(|name, _| Name::new(name).is_ok_and(|name| self.may_read(Kind::Policy, &name)));
        all.into_values().collect()
    }

    fn may_read(&self, kind: Kind, name: &Name) -> bool {
        self.team.is_none() || self.registry.team_of_document(kind, name) == self.team
    }
}
