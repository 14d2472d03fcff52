//! Selects the stored documents that the checks of a file have to read, so that a small file is planned at the same cost
//! in a cluster of any size. The other documents were checked when they were applied, and the file cannot affect them.
//!
//! INVARIANT: a plan against the selection equals the plan against all documents. A new check that compares documents
//! must add them here. `any_file_is_planned_alike_with_and_without_an_index` checks this.

use super::{
    Callers, IndexedRoute, ResourceIndex, ResourceSet, conditions, fallback, idle_guards, in_flight, index::references,
    stored, supplied_headers, upstream_needs,
};
use crate::{
    ResourceFile, ResourceKind,
    document::{Destination, Resource, Route, Upstream},
    lost_requests::stored_route,
    table::SeenPaths,
};
use machine::{Name, Registry, resource::Kind};
use std::collections::{BTreeMap, BTreeSet};

impl ResourceSet {
    /// The stored documents that `file` replaces or can affect, for a plan that deletes nothing. `index` must be that
    /// of `registry`.
    pub(crate) fn around(file: &ResourceFile, registry: &Registry, index: &ResourceIndex) -> Self {
        let written = file.resources.iter().filter_map(|((resource_kind, name), resource)| match resource_kind {
            ResourceKind::Document(kind) => Some((*kind, name, resource)),
            ResourceKind::Consumer => None,
        });
        // Whether any issuer exists affects every route and policy, and an unreadable policy is an error of every plan.
        if written.clone().any(|(kind, ..)| kind == Kind::Issuer) || !index.policies.unreadable.is_empty() {
            return Self::of(registry);
        }
        let changes_limits =
            |it: &Resource| matches!(it, Resource::Defaults(new) if new.limits != index.inherited.names);
        if file.resources.values().any(changes_limits)
            || may_fall_back(file, index)
            || may_mix_providers(file, registry)
        {
            return Self::of(registry);
        }
        let mut selection = DocumentSelection {
            index,
            keys: BTreeSet::new(),
            upstreams: BTreeMap::new(),
            seen: SeenPaths::default(),
            has_mcp: false,
        };
        let (mut has_listener, mut has_decision) = (false, false);
        for (kind, name, resource) in written {
            selection.add_written(kind, name, resource);
            has_listener |= matches!(kind, Kind::Listener | Kind::Certificate);
            has_decision |= matches!(resource, Resource::Route(route) if route.destination == Destination::DecideOnly);
            if matches!(resource, Resource::Defaults(defaults) if in_flight::can_warn(defaults)) {
                selection.add_routes_with_places(registry);
            }
        }
        // The routes of an MCP server need each other on all their hosts and paths.
        if selection.has_mcp {
            return Self::of(registry);
        }
        let mut keys = selection.keys;
        // Listeners must not share a port, and must agree with their certificates.
        for kind in [Kind::Listener, Kind::Certificate].into_iter().filter(|_| has_listener) {
            keys.extend(registry.documents_of(kind).map(|(name, _)| (kind, name.clone())));
        }
        // A suspension rule can count no statuses on a route that only decides.
        if has_decision {
            keys.extend(registry.documents_of(Kind::Suspension).map(|(name, _)| (Kind::Suspension, name.clone())));
        }
        if !keys.is_empty() {
            keys.extend(index.inherited.names.iter().map(|name| (Kind::Limit, name.clone())));
            for kind in [Kind::Issuer, Kind::Defaults] {
                keys.extend(registry.documents_of(kind).map(|(name, _)| (kind, name.clone())));
            }
        }
        // Limits give a consumer's attributes their meaning.
        if file.resources.values().any(|one| matches!(one, Resource::Consumer(spec) if !spec.attributes.is_empty())) {
            keys.extend(registry.documents_of(Kind::Limit).map(|(name, _)| (Kind::Limit, name.clone())));
        }
        let documents = keys.into_iter().filter_map(|(kind, name)| {
            let resource = stored(kind, &name, registry.document(kind, &name)?);
            Some(((kind, name), resource))
        });
        Self { documents: documents.collect(), surroundings: Some(index.clone()) }
    }

    /// Whether the index already holds a policy in its parsed form, so that the checks need not parse it.
    pub(super) fn is_indexed(&self, policy: &Name, callers: &impl Callers) -> bool {
        self.surroundings.is_some() && !callers.names(Kind::Policy, policy)
    }

    /// Whether an [indexed](Self::is_indexed) policy has a `permit` for only this route, or else for every route.
    pub(super) fn has_indexed_permit(&self, route: Option<&Name>, callers: &impl Callers) -> bool {
        let mut statements = self.surroundings.iter().flat_map(|index| index.policies.statements(route));
        statements.any(|(policy, statement)| statement.permits() && self.is_indexed(policy, callers))
    }

    /// The readable routes outside this set.
    pub(super) fn routes_elsewhere(&self) -> impl Iterator<Item = &Route> {
        let routes = self.surroundings.iter().flat_map(|index| index.routes.iter());
        routes.filter(|route| self.is_elsewhere(route)).map(|route| &*route.source.1)
    }

    /// Those of [`Self::routes_elsewhere`] that use an upstream.
    pub(super) fn users_elsewhere(&self, upstream: &Name) -> impl Iterator<Item = &Route> {
        let routes = self.surroundings.iter().flat_map(|index| index.users_of(Kind::Upstream, upstream));
        routes.filter(|route| self.is_elsewhere(route)).map(|route| &*route.source.1)
    }

    fn is_elsewhere(&self, route: &IndexedRoute) -> bool {
        route.refusal.is_none() && !self.documents.contains_key(&(Kind::Route, route.name.clone()))
    }
}

/// Whether a protected and an open route share an upstream and may share requests, and the file has one of them, may
/// remove a route between them, or hides the host from that upstream.
fn may_fall_back(file: &ResourceFile, index: &ResourceIndex) -> bool {
    let mut routes: BTreeMap<&Name, &Route> = BTreeMap::new();
    let (mut of_protected, mut of_open) = (BTreeSet::new(), BTreeSet::new());
    let written_hides = |name: &Name| match file.resources.get(&(ResourceKind::Document(Kind::Upstream), name.clone()))
    {
        Some(Resource::Upstream(upstream)) => Some(fallback::hides_host(upstream)),
        _ => None,
    };
    for ((_, name), resource) in &file.resources {
        if matches!(resource, Resource::Upstream(upstream) if fallback::hides_host(upstream)) {
            of_protected.insert(name);
            of_open.insert(name);
        }
        let Resource::Route(route) = resource else { continue };
        routes.insert(name, route);
        if conditions::is_open(route) {
            of_open.extend(fallback::upstreams_of(route));
        } else if conditions::is_avoidable(route) {
            of_protected.extend(fallback::upstreams_of(route));
        }
    }
    let is_displaced = |name: &&Name| {
        let stored = index.documents.get(&(Kind::Route, (*name).clone()));
        stored.is_some_and(|stored| fallback::is_displaced(file, name, stored))
    };
    let is_moved = index.avoidable_upstreams().next().is_some() && routes.keys().any(is_displaced);
    for upstream in index.avoidable_upstreams().take_while(|_| is_moved) {
        of_protected.insert(upstream);
        of_open.insert(upstream);
    }
    let open = of_protected.into_iter().flat_map(|upstream| index.open_routes(upstream));
    let protected = of_open.into_iter().flat_map(|upstream| index.avoidable_routes(upstream));
    for route in open.chain(protected) {
        routes.entry(&route.name).or_insert(&route.source.1);
    }
    let is_written = |name: &Name, route: &Route| {
        is_moved
            || file.resources.contains_key(&(ResourceKind::Document(Kind::Route), name.clone()))
            || fallback::upstreams_of(route).any(|upstream| written_hides(upstream) == Some(true))
    };
    let stored_hides = |name: &Name| {
        let document = index.documents.get(&(Kind::Upstream, name.clone()));
        let upstream = document.and_then(|document| stored(Kind::Upstream, name, document).ok());
        matches!(upstream, Some(Resource::Upstream(upstream)) if fallback::hides_host(&upstream))
    };
    let hides_host = |name: &Name| written_hides(name).unwrap_or_else(|| stored_hides(name));
    fallback::may_occur(&Vec::from_iter(routes), is_written, hides_host)
}

/// Whether the file has a route whose opaque tokens another route could send to a second provider.
fn may_mix_providers(file: &ResourceFile, registry: &Registry) -> bool {
    let introspects = |bytes: &[u8]| str::from_utf8(bytes).is_ok_and(|json| json.contains(r#""introspection":"#));
    file.resources.values().any(|one| matches!(one, Resource::Route(route) if route.authenticate.takes_tokens()))
        && registry.documents_of(Kind::Issuer).filter(|(_, issuer)| introspects(&issuer.bytes)).nth(1).is_some()
}

/// Whether a setting of the upstream can cause a finding about a route that uses it.
fn can_warn(upstream: &Upstream, route: &Route) -> bool {
    supplied_headers::can_warn(upstream, route)
        || idle_guards::may_undo(upstream, route)
        || (route.cost.has_preset() && upstream_needs::may_need_host(upstream))
}

struct DocumentSelection<'i> {
    index: &'i ResourceIndex,
    keys: BTreeSet<(Kind, Name)>,
    /// The stored upstreams of the written routes, each parsed once.
    upstreams: BTreeMap<Name, Option<Resource>>,
    /// The hosts and paths whose routes are selected.
    seen: SeenPaths,
    /// Whether the file can affect a route with `mcp`.
    has_mcp: bool,
}

impl DocumentSelection<'_> {
    fn add_written(&mut self, kind: Kind, name: &Name, resource: &Resource) {
        let index = self.index;
        self.keys.insert((kind, name.clone()));
        match resource {
            Resource::Route(route) => {
                let replaced = || index.documents.get(&(kind, name.clone())).and_then(|it| stored_route(name, it));
                self.has_mcp |= index.table.has_mcp() && replaced().is_some_and(|replaced| replaced.mcp.is_some());
                let upstreams = fallback::upstreams_of(route).take_while(|_| index.table.has_mcp());
                let mut sharing = upstreams.flat_map(|upstream| index.users_of(Kind::Upstream, upstream));
                self.has_mcp |= sharing.any(|other| other.source.1.mcp.is_some());
                self.add_references(route);
                self.add_covering(route);
                self.add_upstreams(route);
            }
            Resource::Upstream(upstream) => {
                let mut relaying =
                    index.users_of(kind, name).take_while(|_| upstream.forward_token && index.table.has_mcp());
                self.has_mcp |= relaying.any(|route| route.source.1.mcp.is_some());
                let has_rules = !upstream.request_headers.is_empty();
                index.users_of(kind, name).take_while(|_| has_rules).for_each(|route| self.add_route(route));
                let is_read = supplied_headers::is_read(upstream)
                    || idle_guards::changes_headers(upstream)
                    || upstream_needs::may_need_host(upstream);
                let users = index.users_of(kind, name).take_while(|_| is_read);
                users.filter(|route| can_warn(upstream, &route.source.1)).for_each(|route| self.add_route(route));
                let users = index.users_of(kind, name).take_while(|_| upstream.requests_max.is_none());
                for route in users.filter(|route| upstream_needs::has_priority(&route.source.1)) {
                    self.add_route(route);
                    self.add_upstreams(&route.source.1);
                }
            }
            Resource::Limit(_) => {
                self.keys.insert((Kind::Suspension, name.clone()));
                index.users_of(kind, name).for_each(|route| self.add_route(route));
            }
            Resource::Api(_) => index.users_of(kind, name).for_each(|route| self.add_route(route)),
            Resource::Suspension(rule) => {
                let routes = index.routes.iter().take_while(|_| !rule.routes.is_empty());
                let deciding = routes.filter(|route| route.source.1.destination == Destination::DecideOnly);
                deciding.filter(|route| rule.routes.contains(&route.name)).for_each(|route| self.add_route(route));
            }
            // The checks ask only whether these exist, or compare them with what `ResourceSet::surroundings` knows.
            Resource::Defaults(_)
            | Resource::Certificate(_)
            | Resource::Issuer(_)
            | Resource::Consumer(_)
            | Resource::Schema(_)
            | Resource::Policy(_)
            | Resource::Listener(_)
            | Resource::Team(_) => {}
        }
    }

    /// Adds the routes that have a limit on requests in flight.
    fn add_routes_with_places(&mut self, registry: &Registry) {
        let index = self.index;
        for (name, _) in registry.limits.iter().filter(|(_, limit)| limit.rule.is_in_flight()) {
            index.users_of(Kind::Limit, name).for_each(|route| self.add_route(route));
        }
    }

    /// Adds the stored upstreams whose settings can cause a warning about a route.
    fn add_upstreams(&mut self, route: &Route) {
        for (name, _) in route.upstreams() {
            let key = (Kind::Upstream, name.clone());
            let read = || stored(Kind::Upstream, name, self.index.documents.get(&key)?).ok();
            if let Some(Resource::Upstream(upstream)) = self.upstreams.entry(name.clone()).or_insert_with(read)
                && (can_warn(upstream, route)
                    || !upstream.request_headers.is_empty()
                    || upstream_needs::depends_on_routes(upstream)
                    || upstream_needs::has_priority(route))
            {
                self.keys.insert(key);
            }
        }
    }

    fn add_covering(&mut self, route: &Route) {
        let index = self.index;
        for other in
            index.table.covering(route, &mut self.seen).into_iter().filter_map(|number| index.routes.get(number))
        {
            self.add_route(other);
        }
    }

    fn add_route(&mut self, route: &IndexedRoute) {
        self.keys.insert((Kind::Route, route.name.clone()));
        self.add_references(&route.source.1);
    }

    /// Adds the documents whose contents the checks of a route read.
    fn add_references(&mut self, route: &Route) {
        self.has_mcp |= route.mcp.is_some();
        let validates_responses = route.validate.as_ref().is_some_and(|validate| validate.responses.is_some());
        let is_read = |kind: Kind| kind == Kind::Limit || (kind == Kind::Api && validates_responses);
        self.keys.extend(references(route).filter(|(kind, _)| is_read(*kind)));
    }
}
