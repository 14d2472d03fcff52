//! The routes whose traffic a change can affect. `apply --watch` counts every failure. The causes here only choose what it
//! rolls back: an edit of routing may cause any failure, and an edit of access only rejections.

use super::{
    METHODS, is_narrowed,
    revocations::{read, replaces_keys, revokes_tokens},
    takers,
};
use crate::{
    compile::{Compiled, CompiledRoute},
    document::{Resource, Route},
    route::mcp::OTHER_TOOLS,
};
use imbl::{OrdMap, ordmap::DiffItem};
use machine::{Name, Registry, owner::Ownable, resource::Kind};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Why a request failed or was rejected. The admin API has these names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FailureCause {
    /// It had this route before, and has none now.
    NoRoute,
    /// It has no credential of a kind and in a place that the route reads.
    Unauthenticated,
    /// Its token does not fit the issuer's settings.
    Token,
    /// A policy or an authorization service denied it.
    Forbidden,
    /// Another route guards its path in another spelling. The change of that route can cause this.
    Spelling,
    /// A limit rejected it.
    Limited,
    /// The route rejected its form or content.
    Invalid,
    /// No target of the upstream took it.
    Unreachable,
    /// The upstream's response was an error, late or broken. Also any failure that has no other cause.
    Upstream,
    /// The response to a preflight keeps the browser from sending its request.
    Preflight,
    /// Its credential is unknown or wrong.
    Credential,
    /// Its credential was revoked or has expired, or its caller is disabled or suspended.
    Revoked,
    /// The watched change edits its consumer, or excludes its caller by name.
    Excluded,
    /// The node was overloaded, or had lost contact with the cluster.
    Cluster,
}

impl FailureCause {
    /// What an edit of a route, or of anything that it uses, may cause.
    const OF_ROUTING: [Self; 9] = [
        Self::NoRoute,
        Self::Unauthenticated,
        Self::Token,
        Self::Forbidden,
        Self::Spelling,
        Self::Limited,
        Self::Invalid,
        Self::Upstream,
        Self::Preflight,
    ];

    /// The name in the admin API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::NoRoute => "no-route",
            Self::Unauthenticated => "unauthenticated",
            Self::Token => "token",
            Self::Forbidden => "forbidden",
            Self::Spelling => "spelling",
            Self::Limited => "limited",
            Self::Invalid => "invalid",
            Self::Unreachable => "unreachable",
            Self::Upstream => "upstream",
            Self::Preflight => "preflight",
            Self::Credential => "credential",
            Self::Revoked => "revoked",
            Self::Excluded => "excluded",
            Self::Cluster => "cluster",
        }
    }
}

/// What a change can do to one route.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RouteExposure {
    /// The failures that its rollback may end.
    pub causes: BTreeSet<FailureCause>,
    /// Whether the requests meet other guards than before, apart from edited policies and issuers.
    pub has_other_guards: bool,
    /// The routes that had some of its requests before.
    pub predecessors: BTreeSet<Name>,
    /// Its upstreams, if neither they nor their choice changed. Their failures on other routes are not the change's.
    pub steady_upstreams: Vec<Name>,
}

impl RouteExposure {
    /// Anything can happen to requests that come from another route.
    fn add_new_requests(&mut self) {
        self.causes.extend(FailureCause::OF_ROUTING);
        self.causes.extend([FailureCause::Unreachable, FailureCause::Credential]);
        self.has_other_guards = true;
        self.steady_upstreams.clear();
    }
}

/// The routes whose traffic decides the verdict on a change: the [`exposed_routes`], or all if the change also acts in
/// other ways. The result is empty only if no request can fail.
#[must_use]
pub fn watched_routes(before: (&Registry, &Compiled), after: (&Registry, &Compiled)) -> BTreeMap<Name, RouteExposure> {
    let mut exposed = exposed_routes(before, after);
    // Without its certificate or its port, the requests for a host reach no route.
    let edits_entrance = changed_keys(&before.0.documents, &after.0.documents)
        .any(|key| matches!(key.0, Kind::Certificate | Kind::Listener));
    if edits_entrance || (exposed.is_empty() && !acts_only_through_routes(before.0, after.0)) {
        for route in after.1.routes.iter() {
            let exposure = exposed.entry(route.name.clone()).or_default();
            exposure.causes.extend(edits_entrance.then_some(FailureCause::NoRoute));
        }
    }
    for (from, to) in moves_of_consumers(before.0, after) {
        exposed.entry(from.clone()).or_default();
        exposed.entry(to).or_default().predecessors.insert(from);
    }
    exposed
}

/// The routes from and to which the requests of edited consumers move, because they meet other conditions.
fn moves_of_consumers(before: &Registry, (after, compiled): (&Registry, &Compiled)) -> BTreeSet<(Name, Name)> {
    let edited = changed_keys(&before.consumers, &after.consumers);
    let edited = Vec::from_iter(edited.filter_map(|name| before.consumers.get(name).zip(after.consumers.get(name))));
    let mut moves = BTreeSet::new();
    for route in compiled.routes.iter() {
        let Some(conditions) = route.conditions().filter(|it| it.read_caller()) else { continue };
        let met = edited.iter().map(|(was, is)| (conditions.may_choose(was), conditions.may_choose(is)));
        for (_, enters) in BTreeSet::from_iter(met.filter(|(was, is)| was != is)) {
            let plain = Route { conditions: None, ..route.written().clone() };
            for next in takers(&compiled.table, &plain).into_iter().filter_map(|at| compiled.routes.get(at)) {
                let (own, next) = (route.name.clone(), next.name.clone());
                moves.insert(if enters { (next, own) } else { (own, next) });
            }
        }
    }
    moves
}

/// Whether two states differ only in documents that act through the routes that use them.
fn acts_only_through_routes(before: &Registry, after: &Registry) -> bool {
    let is_of_routes = |(kind, _): &(Kind, Name)| match kind {
        Kind::Route | Kind::Policy | Kind::Upstream | Kind::Limit | Kind::Schema | Kind::Api => true,
        Kind::Defaults | Kind::Issuer | Kind::Team | Kind::Suspension | Kind::Certificate | Kind::Listener => false,
    };
    changed_keys(&before.documents, &after.documents).all(is_of_routes)
        && before.consumers == after.consumers
        && moved(before, after).next().is_none()
}

/// The keys that two maps have with different values, or that one lacks.
pub fn changed_keys<'m, K: Ord, V: PartialEq>(
    old: &'m OrdMap<K, V>,
    new: &'m OrdMap<K, V>,
) -> impl Iterator<Item = &'m K> {
    old.diff(new).map(|(DiffItem::Add(key, _) | DiffItem::Remove(key, _) | DiffItem::Update { old: (key, _), .. })| key)
}

/// The resources that get another team with their owner.
pub fn moved<'r>(before: &'r Registry, after: &'r Registry) -> impl Iterator<Item = &'r Ownable> {
    changed_keys(&before.owners, &after.owners)
        .filter(|one| before.has_resource(one) && after.has_resource(one) && before.team_of(one) != after.team_of(one))
}

/// The documents that differ between two states, or that enter or leave a team.
#[must_use]
pub fn changed_documents<'r>(before: &'r Registry, after: &'r Registry) -> BTreeSet<(Kind, &'r Name)> {
    let mut changed =
        BTreeSet::from_iter(changed_keys(&before.documents, &after.documents).map(|(kind, name)| (*kind, name)));
    // A team that is created or deleted moves the documents of its name, although they keep their owner.
    let edits_team = changed.iter().any(|(kind, _)| *kind == Kind::Team);
    for one in moved(before, after).chain(before.owners.keys().take_while(|_| edits_team)) {
        if let Ownable::Document(kind, name) = one
            && before.team_of(one) != after.team_of(one)
        {
            changed.insert((*kind, name));
        }
    }
    changed
}

/// The routes that the change from `before` to `after` can affect, deleted ones included. One of the compiled forms is
/// derived from the other.
#[must_use]
pub fn exposed_routes(before: (&Registry, &Compiled), after: (&Registry, &Compiled)) -> BTreeMap<Name, RouteExposure> {
    let change = DocumentChange::between(before.0, after.0);
    let mut exposed: BTreeMap<Name, RouteExposure> = BTreeMap::new();
    let others = |compiled: &Compiled, route: &CompiledRoute| -> Vec<Name> {
        let found = takers(&compiled.table, &route.source.1).into_iter().filter_map(|at| compiled.routes.get(at));
        found.map(|other| other.name.clone()).filter(|other| *other != route.name).collect()
    };
    let (mut moves, mut shadowed) = (Vec::new(), Vec::new());
    for (name, versions) in recompiled(before.1, after.1, !change.issuers.is_empty()) {
        let [old, new] = versions.map(|route| route.map(Arc::as_ref));
        let mut exposure = match (old, new) {
            (Some(old), Some(new)) => change.exposure([before.1, after.1], old, new),
            _ => RouteExposure::default(),
        };
        if let Some(old) =
            old.filter(|old| is_narrowed(&old.source.1, new.map(|new| &*new.source.1)) || renames_tool(old, new))
        {
            exposure.causes.insert(FailureCause::NoRoute);
            moves.extend(others(after.1, old).into_iter().map(|heir| (name.clone(), heir)));
        }
        if let Some(new) = new.filter(|new| is_narrowed(&new.source.1, old.map(|old| &*old.source.1))) {
            // A route that still has these requests, as a more specific one does, has given none away.
            let kept = others(after.1, new);
            let givers = others(before.1, new).into_iter().filter(|giver| !kept.contains(giver));
            moves.extend(givers.map(|giver| (giver, name.clone())));
            if old.is_none() {
                exposure.add_new_requests();
            }
        }
        let is_placed = |new: &&CompiledRoute| old.is_none_or(|old| old.revision() != new.revision());
        if let Some(rest) = new.filter(is_placed).and_then(|new| with_other_methods(new.written())) {
            // The method is checked last, so these requests now get 405 instead of a less specific route.
            let [had, have] = [before.1, after.1].map(|state| {
                let found = takers(&state.table, &rest).into_iter().filter_map(|at| state.routes.get(at));
                BTreeSet::from_iter(found.map(|other| &other.name))
            });
            shadowed.extend(had.difference(&have).map(|other| (*other).clone()));
        }
        if !exposure.causes.is_empty() {
            exposed.insert(name.clone(), exposure);
        }
    }
    for (from, to) in moves {
        let heir = exposed.entry(to).or_default();
        heir.add_new_requests();
        heir.predecessors.insert(from);
    }
    for name in shadowed {
        exposed.entry(name).or_default().causes.insert(FailureCause::NoRoute);
    }
    exposed
}

/// A route for the common methods that this one does not take, if there are any.
fn with_other_methods(route: &Route) -> Option<Route> {
    let methods = Vec::from_iter(METHODS.into_iter().filter(|method| !route.methods.contains(method)));
    (!route.methods.is_empty() && !methods.is_empty()).then(|| Route { methods, ..route.clone() })
}

/// Whether a group of an MCP server lists a tool in place of another, whose calls then end on the base route. A tool
/// that is only taken away is closed on purpose.
fn renames_tool(old: &CompiledRoute, new: Option<&CompiledRoute>) -> bool {
    let Some((old, new)) = old.mcp().zip(new.and_then(CompiledRoute::mcp)) else { return false };
    !old.lists(OTHER_TOOLS)
        && !old.tools.iter().all(|tool| new.lists(tool))
        && !new.tools.iter().all(|tool| old.lists(tool))
}

/// For each upstream, the routes that use it.
#[must_use]
pub fn routes_by_upstream(compiled: &Compiled) -> BTreeMap<&Name, Vec<&Name>> {
    let mut users: BTreeMap<&Name, Vec<&Name>> = BTreeMap::new();
    for route in compiled.routes.iter() {
        route.source.1.upstreams().for_each(|(upstream, _)| users.entry(upstream).or_default().push(&route.name));
    }
    users
}

/// Both versions of each route that had to be compiled again, or of all routes.
#[must_use]
pub fn recompiled<'c>(
    old: &'c Compiled,
    new: &'c Compiled,
    all: bool,
) -> BTreeMap<&'c Name, [Option<&'c Arc<CompiledRoute>>; 2]> {
    let mut indexes: BTreeSet<usize> = old.routes.differences(&new.routes).collect();
    indexes.extend(old.routes.iter().take_while(|_| all).map(|route| route.index));
    let mut routes: BTreeMap<&Name, [Option<&Arc<CompiledRoute>>; 2]> = BTreeMap::new();
    for route in indexes.iter().filter_map(|index| old.routes.get(*index)) {
        let [before, _] = routes.entry(&route.name).or_default();
        *before = Some(route);
    }
    for route in indexes.iter().filter_map(|index| new.routes.get(*index)) {
        let [_, after] = routes.entry(&route.name).or_default();
        *after = Some(route);
    }
    routes
}

/// The documents that differ between two states, or that have another team.
struct DocumentChange<'r> {
    documents: BTreeSet<(Kind, &'r Name)>,
    edits_defaults: bool,
    policies: BTreeSet<&'r str>,
    /// The issuers that can take or reject tokens that passed before. Without those that revoke tokens on purpose.
    issuers: Vec<&'r Name>,
}

impl<'r> DocumentChange<'r> {
    fn between(before: &'r Registry, after: &'r Registry) -> Self {
        let documents = changed_documents(before, after);
        let of_kind = |wanted: Kind| documents.iter().filter(move |(kind, _)| *kind == wanted).map(|(_, name)| *name);
        let has_effect = |name: &&Name| match read(after, Kind::Issuer, name) {
            Some(Resource::Issuer(new)) if before.document(Kind::Issuer, name).is_none() => {
                super::revocations::issuers(before).any(|(_, old)| old.issuer == new.issuer)
            }
            _ => replaces_keys(before, after, name) || !revokes_tokens(before, after, name),
        };
        let policies = of_kind(Kind::Policy).map(Name::as_str).collect();
        let issuers = of_kind(Kind::Issuer).filter(has_effect).collect();
        let edits_defaults = of_kind(Kind::Defaults).next().is_some();
        Self { documents, edits_defaults, policies, issuers }
    }

    fn exposure(&self, states: [&Compiled; 2], old: &CompiledRoute, new: &CompiledRoute) -> RouteExposure {
        use FailureCause::{Credential, Forbidden, Limited, Spelling, Token, Unauthenticated, Unreachable};
        let has_changed =
            |route: &CompiledRoute| route.policies.as_ref().is_some_and(|it| it.are_of_any(&self.policies));
        let [before, after] = states;
        let takes = |issuer: &&Name| old.authenticate.takes_tokens_of(issuer) && after.accepts_issuer(old, issuer);
        // An upstream is compiled again if its document or the targets of its team change.
        let upstreams = |state: &Compiled, route: &CompiledRoute| {
            let find =
                |name: &Name| state.upstreams.get(state.upstreams.binary_search_by(|it| it.name.cmp(name)).ok()?);
            Vec::from_iter(route.source.1.upstreams().map(|(name, _)| find(name).map(Arc::as_ptr)))
        };
        let (was, is) = (old.written(), new.written());
        let has_other_targets = upstreams(before, old) != upstreams(after, new) || was.destination != is.destination;
        let has_other_guards =
            !new.is_guarded_like(old) || (&old.team, &old.respelling) != (&new.team, &new.respelling);
        let uses_changed = |(_, kind, name): &(_, Kind, &Name)| {
            !matches!(kind, Kind::Issuer | Kind::Policy) && self.documents.contains(&(*kind, *name))
        };
        let is_rerouted = has_other_targets
            || has_other_guards
            || self.edits_defaults
            || self.documents.contains(&(Kind::Route, &new.name))
            || is.references().iter().any(uses_changed)
            || old.upstream.is_ok() != new.upstream.is_ok();
        let mut causes = BTreeSet::new();
        for (applies, more) in [
            (is_rerouted, FailureCause::OF_ROUTING.as_slice()),
            (has_other_targets, &[Unreachable]),
            ((&old.authenticate, &old.key_headers) != (&new.authenticate, &new.key_headers), &[Credential]),
            (has_changed(old) || has_changed(new), &[Unauthenticated, Forbidden, Spelling]),
            (self.issuers.iter().any(takes), &[Token, Credential, Forbidden, Limited]),
        ] {
            causes.extend(more.iter().filter(|_| applies));
        }
        let steady_upstreams = is.upstreams().filter(|_| !has_other_targets).map(|(name, _)| name.clone()).collect();
        RouteExposure { causes, has_other_guards, predecessors: BTreeSet::new(), steady_upstreams }
    }
}
