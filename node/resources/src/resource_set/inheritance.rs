//! Makes the routes of a set effective, and checks what groups of MCP tools inherit. `route/effective.rs` has the rules.

use super::{Finding, Findings, ResourceSet, mcp::involving};
use crate::{
    ResourceFile, ResourceKind,
    document::{Resource, Route},
    lost_requests::stored_route,
    owner::owner_of,
    route::PartOrigin,
    table::RouteTable,
};
use machine::{Name, Registry, resource::Kind};
use std::{collections::BTreeSet, sync::Arc};

const ROUTE: ResourceKind = ResourceKind::Document(Kind::Route);

/// A node of the previous release serves a group without these, unless the group repeats them.
const REPEATED_GUARDS: [&str; 4] = ["authenticate", "key_headers", "forward_auth", "log"];

impl ResourceSet {
    /// Like [`ResourceSet::of`], but routes have what they inherit.
    pub(crate) fn as_enforced(registry: &Registry) -> Self {
        let mut set = Self::of(registry);
        set.inherit(|route| owner_of(registry, ROUTE, route));
        set
    }

    /// Gives the routes what they inherit. `owner` names the owner of a route.
    pub(crate) fn inherit<'o>(&mut self, owner: impl Fn(&Name) -> Option<&'o Name>) {
        let limits = self.defaults().map(|(_, defaults)| defaults.limits.clone()).unwrap_or_default();
        let mut rules = self.surroundings.as_ref().map(|it| it.inherited.upstream_rules.clone()).unwrap_or_default();
        for (name, _) in self.of_kind(Kind::Upstream) {
            match self.upstream(name).map(|upstream| &upstream.request_headers).filter(|own| !own.is_empty()) {
                Some(own) => rules.insert(name.clone(), Arc::new(own.clone())),
                None => rules.remove(name),
            };
        }
        for ((_, name), resource) in &mut self.documents {
            if let Ok(Resource::Route(route)) = resource {
                route.inherit(&limits, owner(name), &rules);
            }
        }
        for (name, group) in self.completed_groups() {
            self.put(Kind::Route, name, Resource::Route(Box::new(group)));
        }
    }

    fn completed_groups(&self) -> Vec<(Name, Route)> {
        let routes = Vec::from_iter(self.routes().filter(|(_, route)| route.mcp.is_some()));
        let (table, _) = RouteTable::build(routes.iter().map(|(_, route)| *route));
        let rule_of = |name: &Name| match self.documents.get(&(Kind::Limit, name.clone()))? {
            Ok(Resource::Limit(limit)) => Some(limit.rule),
            _ => None,
        };
        let completed =
            table.bases_of_groups(|index| routes.get(index).copied()).into_iter().filter_map(|(index, bases)| {
                let (name, written) = *routes.get(index)?;
                let mut group = written.clone();
                group.inherit_from(&bases, rule_of);
                Some((name.clone(), group))
            });
        completed.collect()
    }

    /// Rejects what a group cannot inherit. Unless `all_inherit`, nodes of the previous release may serve it.
    pub(crate) fn check_inheritance(&self, file: &ResourceFile, all_inherit: bool, findings: &mut Findings) {
        for (name, group) in self.routes().filter(|(_, route)| !route.tools().is_empty()) {
            let about =
                |base: &Name, field: &str, message: String| involving((Kind::Route, base), name, field, message);
            for (field, base) in &group.origins.disputed {
                let message =
                    format!("the base route {base:?} has another value than an earlier one: give the group its own");
                findings.unprotected.push(about(base, field, message));
            }
            if let Some(((field, message), base)) = group.excess().zip(group.giving_bases().last()) {
                findings.unprotected.push(about(base, field, message + ": remove some"));
            }
            for field in REPEATED_GUARDS {
                let Some(PartOrigin::BaseRoute(base)) = group.origin(field) else { continue };
                // A stored route cannot tell `[api_key]` from no value, but a file can.
                let message = if field == "authenticate" && file.has_field(ROUTE, name, field) {
                    format!("a group must identify callers like its base route {base:?}: leave out `{field}`")
                } else if field == "log" && file.has_field(ROUTE, name, field) {
                    format!("its base route {base:?} has `log: required`, which a group cannot weaken: leave out `log`")
                } else if all_inherit {
                    continue;
                } else {
                    format!("a group inherits `{field}` only once the upgrade is finalized: copy it from {base:?}")
                };
                findings.errors.push(about(base, field, message));
            }
        }
    }

    /// Warns about the routes whose split stays rolled back, although the file has their weights.
    pub(crate) fn check_rollbacks(file: &ResourceFile, registry: &Registry, findings: &mut Findings) {
        for name in registry.split_returns.keys() {
            if let Some(Resource::Route(route)) = file.resources.get(&(ROUTE, name.clone()))
                && let Some(rollback) = &route.split_return
                && registry.document(Kind::Route, name).and_then(|it| stored_route(name, it)).as_ref() == Some(&**route)
            {
                let message = format!(
                    "it was rolled back, so all requests go to {:?}: to try again or to end the split, change the route",
                    rollback.to
                );
                findings.warning(Kind::Route, name, "split", message);
            }
        }
    }

    /// Drops the findings about an inherited part that its base route has too.
    pub(super) fn drop_inherited(&self, findings: &mut Findings) {
        let Findings { errors, unresolved, unprotected, mistaken, warnings } = findings;
        for list in [errors, unresolved, unprotected, mistaken, warnings] {
            let of_routes = list.iter().filter(|one| one.resource_kind == ROUTE);
            let of_bases = of_routes.filter(|one| self.route(&one.name).is_some_and(Route::is_mcp_base));
            let of_bases = BTreeSet::from_iter(of_bases.map(|one| (one.name.clone(), one.message.clone())));
            if !of_bases.is_empty() {
                list.retain(|one| !self.is_repeated(one, &of_bases));
            }
        }
    }

    fn is_repeated(&self, one: &Finding, of_bases: &BTreeSet<(Name, String)>) -> bool {
        let Some(group) = self.route(&one.name).filter(|_| one.resource_kind == ROUTE) else { return false };
        let root = one.field.split(['.', '[']).next();
        let message = one.message.strip_suffix(&group.remark_on(&one.field)).unwrap_or(&one.message);
        group.origins.parts.iter().any(|(field, origin)| {
            field.split(['.', '[']).next() == root
                && matches!(origin, PartOrigin::BaseRoute(base) if of_bases.contains(&(base.clone(), message.to_owned())))
        })
    }

    fn route(&self, name: &Name) -> Option<&Route> {
        match self.documents.get(&(Kind::Route, name.clone()))? {
            Ok(Resource::Route(route)) => Some(route),
            _ => None,
        }
    }
}
