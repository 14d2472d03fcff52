//! The routes whose traffic a change can affect, and how. `apply --watch` blames a change only for failures that it can
//! cause: a new policy cannot make an upstream fail, and a new header cannot make it refuse connections.

use super::{
    is_narrowed,
    revocations::{read, revokes_tokens},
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
    /// A limit rejected it.
    Limited,
    /// The route rejected its form or content.
    Invalid,
    /// No target of the upstream took it.
    Unreachable,
    /// The upstream's response was an error, late or broken.
    Upstream,
}

impl FailureCause {
    /// All causes.
    pub const ALL: [Self; 8] = [
        Self::NoRoute,
        Self::Unauthenticated,
        Self::Token,
        Self::Forbidden,
        Self::Limited,
        Self::Invalid,
        Self::Unreachable,
        Self::Upstream,
    ];

    /// The name in the admin API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::NoRoute => "no-route",
            Self::Unauthenticated => "unauthenticated",
            Self::Token => "token",
            Self::Forbidden => "forbidden",
            Self::Limited => "limited",
            Self::Invalid => "invalid",
            Self::Unreachable => "unreachable",
            Self::Upstream => "upstream",
        }
    }
}

/// What a change can do to one route.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RouteExposure {
    /// The failures that it can cause.
    pub causes: BTreeSet<FailureCause>,
    /// The routes that had some of its requests before.
    pub predecessors: BTreeSet<Name>,
    /// Its upstreams, if neither they nor their choice changed. Their failures on other routes are not the change's.
    pub steady_upstreams: Vec<Name>,
}

/// Whether two states differ only in documents that act through the routes that use them. Only then does an empty
/// [`exposed_routes`] prove that no request can fail.
#[must_use]
pub fn acts_only_through_routes(before: &Registry, after: &Registry) -> bool {
    let is_of_routes = |(kind, _): &(Kind, Name)| match kind {
        Kind::Route | Kind::Policy | Kind::Upstream | Kind::Limit | Kind::Schema | Kind::Api => true,
        Kind::Defaults | Kind::Issuer | Kind::Team | Kind::Suspension | Kind::Certificate => false,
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
    let mut moves = Vec::new();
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
            exposure.causes.extend(FailureCause::ALL.into_iter().filter(|_| old.is_none()));
        }
        if !exposure.causes.is_empty() {
            exposed.insert(name.clone(), exposure);
        }
    }
    for (from, to) in moves {
        let heir = exposed.entry(to).or_default();
        heir.causes.extend(FailureCause::ALL);
        heir.predecessors.insert(from);
        heir.steady_upstreams.clear();
    }
    exposed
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
    policies: BTreeSet<&'r str>,
    /// The issuers that can take or reject tokens that passed before. Without those that revoke tokens on purpose.
    issuers: Vec<&'r Name>,
}

impl<'r> DocumentChange<'r> {
    fn between(before: &'r Registry, after: &'r Registry) -> Self {
        let written = changed_keys(&before.documents, &after.documents).map(|(kind, name)| (*kind, name));
        let moved = moved(before, after)
            .filter_map(|one| if let Ownable::Document(kind, name) = one { Some((*kind, name)) } else { None });
        let documents: BTreeSet<(Kind, &Name)> = written.chain(moved).collect();
        let of_kind = |wanted: Kind| documents.iter().filter(move |(kind, _)| *kind == wanted).map(|(_, name)| *name);
        let has_effect = |name: &&Name| match read(after, Kind::Issuer, name) {
            Some(Resource::Issuer(new)) if before.document(Kind::Issuer, name).is_none() => {
                super::revocations::issuers(before).any(|(_, old)| old.issuer == new.issuer)
            }
            _ => !revokes_tokens(before, after, name),
        };
        let policies = of_kind(Kind::Policy).map(Name::as_str).collect();
        let issuers = of_kind(Kind::Issuer).filter(has_effect).collect();
        Self { documents, policies, issuers }
    }

    fn exposure(&self, states: [&Compiled; 2], old: &CompiledRoute, new: &CompiledRoute) -> RouteExposure {
        use FailureCause::{Forbidden, Invalid, Limited, NoRoute, Token, Unreachable, Upstream};
        let mut causes = causes_of_fields(old, new);
        let references = new.source.1.references().into_iter();
        for (_, kind, _) in references.filter(|(_, kind, name)| self.documents.contains(&(*kind, *name))) {
            causes.extend(match kind {
                Kind::Limit => [Limited].as_slice(),
                Kind::Schema | Kind::Api => &[Invalid, Upstream],
                // Compared below.
                Kind::Upstream | Kind::Issuer | Kind::Policy | Kind::Route => &[],
                // No route refers to these.
                Kind::Defaults | Kind::Team | Kind::Suspension | Kind::Certificate => &[],
            });
        }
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
        for (applies, more) in [
            // Every edited route is watched, so that the verdict counts its traffic.
            (self.documents.contains(&(Kind::Route, &new.name)), [NoRoute].as_slice()),
            (has_changed(old) || has_changed(new), &[Forbidden]),
            (self.issuers.iter().any(takes), &[Token, Forbidden]),
            (upstreams(before, old) != upstreams(after, new), &[Unreachable, Upstream]),
            (old.source.1.headers.request != new.source.1.headers.request, &[Invalid, Upstream]),
        ] {
            causes.extend(more.iter().filter(|_| applies));
        }
        let steady = new.source.1.upstreams().filter(|_| !causes.contains(&Unreachable));
        let steady_upstreams = steady.map(|(name, _)| name.clone()).collect();
        RouteExposure { causes, predecessors: BTreeSet::new(), steady_upstreams }
    }
}

/// The failures that the differing fields of two versions of a route can cause.
///
/// INVARIANT: every field is named, so that a new one does not compile until its effect is stated.
fn causes_of_fields(old: &CompiledRoute, new: &CompiledRoute) -> BTreeSet<FailureCause> {
    let mut causes = BTreeSet::new();
    macro_rules! compare {
        ($kind:ident($old:expr, $new:expr) $([$($field:ident),+] => $($cause:ident),+;)+ except $($other:ident),+) => {
            let $kind { $($($field,)+)+ $($other: _),+ } = $old;
            $(if $(*$field != $new.$field)||+ {
                causes.extend([$(FailureCause::$cause),+]);
            })+
        };
    }
    compare! {
        CompiledRoute(old, new)
        [authenticate] => Unauthenticated, Token, Forbidden, Limited, Upstream;
        [key_headers] => Unauthenticated;
        [team, respelling] => Forbidden;
        [allowance_wait] => Limited;
        [body_bytes_max, response_timeout, paths_may_hold] => Invalid, Upstream;
        // These act only during an isolation or a revocation.
        except serves_isolated, isolated_max, cuts_on_revoke,
        // These follow from the document and from what it refers to.
        name, index, source, policies, limits, anonymous_limits, cost, upstream, split, mirror, masks, mask_policies,
        cache, cors, deprecated, validation
    }
    compare! {
        Route(&*old.source.1, new.source.1)
        [destination, split_by, split_return, priority] => Invalid, Unreachable, Upstream;
        [policies, attributes] => Forbidden;
        [forward_auth] => Forbidden, Unreachable, Upstream;
        [limits, anonymous_limits, limit_messages, cost] => Limited, Invalid;
        [hosts, paths, methods, conditions, mcp, validate, firewall, translate, cors] => Invalid, Upstream;
        [mirror, rewrite, mask, cache, compress, forward_key, keep_request_id, method_override] => Invalid, Upstream;
        // These change only responses, or withdraw access by name.
        except errors, deprecated, accept_teams,
        // These are compared in their compiled form, or by the caller.
        authenticate, key_headers, body_bytes_max, response_timeout, paths_may_hold, when_isolated, isolated_max,
        on_revoke, headers, exact_paths
    }
    causes
}
