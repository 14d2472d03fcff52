//! The routes whose traffic a change can affect, and how. `apply --watch` blames a change only for failures that it can
//! cause: a new policy cannot make an upstream fail, and a new header cannot make it refuse connections.

use super::{
    is_narrowed,
    revocations::{read, revokes_tokens},
    takers,
};
use crate::{
    compile::{Compiled, CompiledRoute},
    route::mcp::OTHER_TOOLS,
};
use imbl::ordmap::DiffItem;
use machine::{Name, Registry, history::ResourceHistory, resource::Kind};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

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

/// The documents and owners as they were at a revision. The history must reach back to it.
#[must_use]
pub fn documents_at(registry: &Registry, history: &ResourceHistory, revision: u64) -> Registry {
    fn restore<K: Ord + Clone, V: Clone>(map: &mut imbl::OrdMap<K, V>, key: K, value: Option<&V>) {
        match value {
            Some(value) => map.insert(key, value.clone()),
            None => map.remove(&key),
        };
    }
    let mut past = registry.clone();
    let later = history.changes.range(..=registry.revision).rev().take_while(|(later, _)| **later > revision);
    for (_, change) in later {
        for (kind, name, document) in &change.documents {
            restore(&mut past.documents, (*kind, name.clone()), document.as_ref());
        }
        change.limits.iter().for_each(|(name, limit)| restore(&mut past.limits, name.clone(), limit.as_ref()));
        change.owners.iter().for_each(|(one, owner)| restore(&mut past.owners, one.clone(), owner.as_ref()));
    }
    past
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
    for (name, [old, new]) in recompiled(before.1, after.1, !change.issuers.is_empty()) {
        let mut exposure = match (old, new) {
            (Some(old), Some(new)) => change.exposure(before.1, old, new),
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
pub(super) fn recompiled<'c>(
    old: &'c Compiled,
    new: &'c Compiled,
    all: bool,
) -> BTreeMap<&'c Name, [Option<&'c CompiledRoute>; 2]> {
    let mut indexes: BTreeSet<usize> = old.routes.differences(&new.routes).collect();
    indexes.extend(old.routes.iter().take_while(|_| all).map(|route| route.index));
    let mut routes: BTreeMap<&Name, [Option<&CompiledRoute>; 2]> = BTreeMap::new();
    for route in indexes.iter().filter_map(|index| old.routes.get(*index)) {
        let [before, _] = routes.entry(&route.name).or_default();
        *before = Some(&**route);
    }
    for route in indexes.iter().filter_map(|index| new.routes.get(*index)) {
        let [_, after] = routes.entry(&route.name).or_default();
        *after = Some(&**route);
    }
    routes
}

/// The documents that differ between two states.
struct DocumentChange<'r> {
    documents: BTreeSet<(Kind, &'r Name)>,
    policies: BTreeSet<&'r str>,
    /// The issuers whose settings change. Without those that revoke tokens, which is no mistake.
    issuers: Vec<&'r Name>,
}

impl<'r> DocumentChange<'r> {
    fn between(before: &'r Registry, after: &'r Registry) -> Self {
        let keys = before.documents.diff(&after.documents).map(|difference| {
            let (DiffItem::Add(key, _) | DiffItem::Remove(key, _) | DiffItem::Update { old: (key, _), .. }) =
                difference;
            (key.0, &key.1)
        });
        let documents: BTreeSet<(Kind, &Name)> = keys.collect();
        let of_kind = |wanted: Kind| documents.iter().filter(move |(kind, _)| *kind == wanted).map(|(_, name)| *name);
        let is_edited = |name: &&Name| {
            let [old, new] = [before, after].map(|it| read(Kind::Issuer, name, it.document(Kind::Issuer, name)));
            old.is_some() && !revokes_tokens(old.as_ref(), new.as_ref())
        };
        let policies = of_kind(Kind::Policy).map(Name::as_str).collect();
        let issuers = of_kind(Kind::Issuer).filter(is_edited).collect();
        Self { documents, policies, issuers }
    }

    fn exposure(&self, before: &Compiled, old: &CompiledRoute, new: &CompiledRoute) -> RouteExposure {
        use FailureCause::{Forbidden, Invalid, Limited, NoRoute, Token, Unauthenticated, Unreachable, Upstream};
        let mut causes: BTreeSet<FailureCause> = BTreeSet::new();
        if self.documents.contains(&(Kind::Route, &new.name)) {
            // Every edited route is watched, so that the verdict counts its traffic.
            causes.insert(NoRoute);
            causes.extend(changed_fields(old, new).iter().flat_map(|field| causes_of_field(field)));
        }
        let references = new.source.1.references().into_iter();
        for (_, kind, _) in references.filter(|(_, kind, name)| self.documents.contains(&(*kind, *name))) {
            causes.extend(match kind {
                Kind::Upstream => [Unreachable, Upstream].as_slice(),
                Kind::Limit => &[Limited],
                Kind::Schema | Kind::Api => &[Invalid, Upstream],
                _ => &[],
            });
        }
        let has_changed =
            |route: &CompiledRoute| route.policies.as_ref().is_some_and(|it| it.are_of_any(&self.policies));
        let has_other_issuer = self
            .issuers
            .iter()
            .any(|issuer| old.authenticate.takes_tokens_of(issuer) && before.accepts_issuer(old, issuer));
        let [old_upstreams, upstreams] =
            [old, new].map(|route| Vec::from_iter(route.source.1.upstreams().map(|(name, _)| name.clone())));
        for (applies, more) in [
            (has_changed(old) || has_changed(new), [Forbidden].as_slice()),
            (has_other_issuer, &[Token, Forbidden]),
            (old_upstreams != upstreams, &[Unreachable, Upstream]),
            // These three can follow from the defaults.
            (old.key_headers != new.key_headers, &[Unauthenticated]),
            (old.body_bytes_max != new.body_bytes_max, &[Invalid]),
            (old.response_timeout != new.response_timeout, &[Upstream]),
        ] {
            causes.extend(more.iter().filter(|_| applies));
        }
        let steady_upstreams = if causes.contains(&Unreachable) { Vec::new() } else { upstreams };
        RouteExposure { causes, predecessors: BTreeSet::new(), steady_upstreams }
    }
}

/// The stored fields in which two versions of a route differ. Rules for response headers do not count.
fn changed_fields(old: &CompiledRoute, new: &CompiledRoute) -> BTreeSet<String> {
    let [old, new] = [old, new].map(|route| match serde_json::to_value(&*route.source.1) {
        Ok(Value::Object(mut fields)) => {
            let request = fields.remove("headers").and_then(|mut rules| rules.get_mut("request").map(Value::take));
            fields.extend(request.map(|rules| ("headers".to_owned(), rules)));
            fields
        }
        _ => serde_json::Map::new(),
    });
    old.keys().chain(new.keys()).filter(|field| old.get(*field) != new.get(*field)).cloned().collect()
}

/// The failures that a change of a route's field can cause. A field that is not listed can cause those of the request's
/// form and of the upstream.
fn causes_of_field(field: &str) -> &'static [FailureCause] {
    use FailureCause::{Forbidden, Invalid, Limited, Token, Unauthenticated, Unreachable, Upstream};
    match field {
        "upstream" | "split" | "split_by" => &[Unreachable, Upstream],
        "authenticate" => &[Unauthenticated, Token, Forbidden, Limited, Upstream],
        "key_headers" => &[Unauthenticated],
        "policies" | "attributes" => &[Forbidden],
        "forward_auth" => &[Forbidden, Unreachable, Upstream],
        "limits" | "anonymous_limits" | "limit_messages" => &[Limited],
        "cost" => &[Limited, Invalid],
        "cors" | "deprecated" | "errors" | "accept_teams" | "on_revoke" | "when_isolated" | "isolated_max" => &[],
        _ => &[Invalid, Upstream],
    }
}
