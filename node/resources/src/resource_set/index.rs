//! The parsed routes and policies of a registry, indexed so that a change finds what it affects without a scan. The
//! compiler and the planner each keep an index, and move it from one registry to the next by their difference.
//!
//! INVARIANT: an index that has followed any sequence of registries equals one that was built from the last, except for
//! the numbers of its routes. `any_sequence_of_changes_compiles_like_a_fresh_start` checks this.

mod certificates;
mod inherited;
mod policies;
mod teams;

pub use certificates::CertificateOwners;

use super::stored;
use crate::{
    ResourceKind,
    budget::{CostLedger, DocumentCost},
    compile::SharedList,
    document::{Resource, Route},
    read::{DocumentReader, Path},
    route::{RouteSource, conditions::RouteConditions},
    table::RouteTable,
    tree::{self, Value},
};
use imbl::{OrdMap, OrdSet, ordmap::DiffItem};
use inherited::InheritedParts;
use machine::{
    Name, Registry,
    resource::{Document, Kind},
};
use policies::PolicyIndex;
use std::{collections::BTreeSet, fmt, sync::Arc};
use teams::TeamIndex;

/// The routes and policies of one registry. A clone shares all data.
#[derive(Clone, Default)]
pub struct ResourceIndex {
    /// The documents that are indexed.
    pub(crate) documents: OrdMap<(Kind, Name), Document>,
    pub(crate) certificates: CertificateOwners,
    pub(crate) policies: PolicyIndex,
    pub(crate) teams: TeamIndex,
    pub(crate) inherited: InheritedParts,
    pub(crate) costs: CostLedger,
    /// By number. A route keeps its number until it is deleted.
    pub(crate) routes: SharedList<IndexedRoute>,
    /// Finds the number of a request's route.
    pub(crate) table: RouteTable,
    /// Why this release cannot read a route, by the route's name.
    pub(crate) unreadable_routes: OrdMap<Name, String>,
    numbers: OrdMap<Name, usize>,
    /// The numbers of deleted routes, which new routes take first.
    free_numbers: OrdSet<usize>,
    /// The routes that refer to each upstream, limit, schema and API.
    users: SetsByKey<(Kind, Name), usize>,
    /// The protected routes that a caller can miss on purpose, by upstream.
    avoidable: SetsByKey<Name, usize>,
    /// The open routes, by upstream.
    open: SetsByKey<Name, usize>,
}

/// A route, or the part of an unreadable route that matches requests.
pub(crate) struct IndexedRoute {
    pub(crate) name: Name,
    pub(crate) source: RouteSource,
    /// Why this release cannot read the route.
    pub(crate) refusal: Option<Arc<str>>,
}

/// What differs between two registries. A document also counts as changed if its team has.
#[derive(Default)]
pub(crate) struct IndexChanges {
    /// The kinds of the documents that were added, changed or deleted.
    pub(crate) kinds: BTreeSet<Kind>,
    /// The routes that were added, changed or deleted, or whose policies were.
    pub(crate) routes: BTreeSet<usize>,
    /// The routes that refer to a document that was added, changed or deleted.
    pub(crate) users: BTreeSet<usize>,
    /// Whether the policies of every route may have changed.
    pub(crate) affects_all_policies: bool,
}

impl ResourceIndex {
    /// The index of `registry`, which may be older or newer than that of `self`. The cost follows their difference.
    #[must_use]
    pub fn following(&self, registry: &Registry) -> Self {
        let mut index = self.clone();
        index.follow(registry);
        index
    }

    pub(crate) fn follow(&mut self, registry: &Registry) -> IndexChanges {
        self.certificates.follow(registry);
        let mut moved = self.teams.follow(registry);
        let before = std::mem::replace(&mut self.documents, registry.documents.clone());
        let (mut changes, mut policies) = (IndexChanges::default(), Vec::new());
        let routes_before = self.routes.clone();
        let differences = Vec::from_iter(before.diff(&registry.documents).map(|difference| match difference {
            DiffItem::Add(key, document) | DiffItem::Update { new: (key, document), .. } => (key, Some(document)),
            DiffItem::Remove(key, _) => (key, None),
        }));
        let mut heirs = BTreeSet::from_iter(self.inherited.follow(registry));
        for ((kind, name), document) in &differences {
            if *kind == Kind::Upstream && self.inherited.follow_upstream(name, *document) {
                heirs.extend(self.users_of(*kind, name).map(|route| route.name.clone()));
            }
        }
        for name in heirs {
            let key = (Kind::Route, name);
            // A changed document is read below.
            if let Some(document) = registry.documents.get(&key).filter(|it| before.get(&key) == Some(it)) {
                changes.routes.extend(self.set_route(&key.1, Some(document)));
            }
        }
        for (key @ (kind, name), document) in differences {
            changes.kinds.insert(*kind);
            moved.remove(key);
            if matches!(kind, Kind::Schema | Kind::Api) {
                self.costs.set(key, document.map(DocumentCost::of_description));
            }
            match kind {
                Kind::Route => changes.routes.extend(self.set_route(name, document)),
                Kind::Policy => policies.push((name, document)),
                _ => changes.users.extend(self.users.get(key)),
            }
        }
        for key @ (kind, name) in &moved {
            changes.kinds.insert(*kind);
            match kind {
                Kind::Route => changes.routes.extend(self.numbers.get(name)),
                Kind::Policy => policies.push((name, registry.documents.get(key))),
                _ => changes.users.extend(self.users.get(key)),
            }
        }
        let has_mcp = |number: &usize| {
            [&routes_before, &self.routes].iter().filter_map(|all| all.get(*number)).any(|it| it.source.1.mcp.is_some())
        };
        if changes.routes.union(&changes.users).any(has_mcp) {
            self.follow_base_routes(&mut changes);
        }
        let affected = self.policies.update(&policies, &self.teams);
        let routes = affected.routes.iter().chain(self.teams.documents_of(Kind::Route, &affected.teams));
        changes.routes.extend(routes.filter_map(|route| self.numbers.get(route)));
        // The policies of a base route lift the masks that its groups inherit.
        let bases = changes.routes.iter().filter_map(|number| self.routes.get(*number));
        let bases = bases.filter(|route| route.source.1.mcp.is_some()).map(|route| (Kind::Route, route.name.clone()));
        let groups: Vec<usize> = bases.flat_map(|base| self.users.get(&base)).copied().collect();
        changes.routes.extend(groups);
        changes.affects_all_policies = affected.is_everything;
        changes
    }

    /// The number of a route.
    pub(crate) fn number_of(&self, route: &Name) -> Option<usize> {
        self.numbers.get(route).copied()
    }

    /// A readable route, with all that it inherits.
    pub(crate) fn route(&self, name: &Name) -> Option<&Route> {
        self.routes.get(self.number_of(name)?).filter(|it| it.refusal.is_none()).map(|it| &*it.source.1)
    }

    /// The numbers of all routes.
    pub(crate) fn numbers(&self) -> impl Iterator<Item = usize> {
        self.numbers.values().copied()
    }

    /// The routes that refer to an upstream, limit, schema or API.
    pub(super) fn users_of(&self, kind: Kind, name: &Name) -> impl Iterator<Item = &IndexedRoute> + use<'_> {
        self.users.get(&(kind, name.clone())).filter_map(|number| Some(&**self.routes.get(*number)?))
    }

    /// The protected routes to an upstream that a caller can miss on purpose.
    pub(super) fn avoidable_routes(&self, upstream: &Name) -> impl Iterator<Item = &IndexedRoute> + use<'_> {
        self.avoidable.get(upstream).filter_map(|number| Some(&**self.routes.get(*number)?))
    }

    /// The open routes to an upstream.
    pub(super) fn open_routes(&self, upstream: &Name) -> impl Iterator<Item = &IndexedRoute> + use<'_> {
        self.open.get(upstream).filter_map(|number| Some(&**self.routes.get(*number)?))
    }

    /// The upstreams that have routes of both kinds.
    pub(super) fn avoidable_upstreams(&self) -> impl Iterator<Item = &Name> {
        self.avoidable.0.keys().filter(|upstream| self.open.0.contains_key(*upstream))
    }

    /// Adds, replaces or removes a route. Returns its number, unless it matches no request before and after.
    fn set_route(&mut self, name: &Name, document: Option<&Document>) -> Option<usize> {
        self.unreadable_routes.remove(name);
        let new = document.and_then(|document| self.read_route(name, document));
        self.put_route(name, new)
    }

    fn put_route(&mut self, name: &Name, new: Option<IndexedRoute>) -> Option<usize> {
        let known = self.numbers.remove(name);
        if let Some((number, old)) = known.and_then(|number| Some((number, self.routes.set(number, None)?))) {
            self.table.remove(number, &old.source.1);
            references(&old.source.1).for_each(|key| self.users.remove(&key, &number));
            avoidable_upstreams(&old.source.1).for_each(|upstream| self.avoidable.remove(upstream, &number));
            open_upstreams(&old.source.1).for_each(|upstream| self.open.remove(upstream, &number));
        }
        self.costs.set(&(Kind::Route, name.clone()), new.as_ref().map(|new| DocumentCost::of_route(&new.source.1)));
        let Some(new) = new else {
            self.free_numbers.extend(known);
            return known;
        };
        let number = known.or_else(|| self.free_numbers.remove_min()).unwrap_or(self.numbers.len());
        // An unreadable route comes first, so that no other route takes over its requests.
        self.table.insert(number, Some((new.refusal.is_none(), name)), &new.source.1);
        references(&new.source.1).for_each(|key| self.users.insert(key, number));
        avoidable_upstreams(&new.source.1).for_each(|upstream| self.avoidable.insert(upstream.clone(), number));
        open_upstreams(&new.source.1).for_each(|upstream| self.open.insert(upstream.clone(), number));
        self.numbers.insert(name.clone(), number);
        self.routes.set(number, Some(Arc::new(new)));
        Some(number)
    }

    fn read_route(&mut self, name: &Name, document: &Document) -> Option<IndexedRoute> {
        let (route, refusal) = match stored(Kind::Route, name, document) {
            Ok(Resource::Route(mut route)) => {
                self.inherited.add_to(name, &mut route);
                (Arc::from(route), None)
            }
            Ok(_) => return None,
            Err(reason) => {
                self.unreadable_routes.insert(name.clone(), reason.clone());
                (Arc::new(match_of_unreadable(document)?), Some(reason.into()))
            }
        };
        Some(IndexedRoute { name: name.clone(), source: (document.revision, route), refusal })
    }
}

impl fmt::Debug for ResourceIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ResourceIndex").field("documents", &self.documents.len()).finish_non_exhaustive()
    }
}

/// The upstreams, limits, schemas and APIs that a route refers to, and the base routes that it inherits from.
pub(super) fn references(route: &Route) -> impl Iterator<Item = (Kind, Name)> {
    let upstreams = route.upstreams().map(|(name, _)| (Kind::Upstream, name));
    let limits = route.charged_limits().chain(route.destination.reported_limits()).map(|name| (Kind::Limit, name));
    let description = route.validate.as_ref().map(|validate| validate.description.document());
    let bases = route.giving_bases().map(|name| (Kind::Route, name));
    upstreams.chain(limits).chain(description).chain(bases).map(|(kind, name)| (kind, name.clone()))
}

fn avoidable_upstreams(route: &Route) -> impl Iterator<Item = &Name> {
    let parts = super::conditions::is_avoidable(route).then(|| route.destination.parts());
    parts.into_iter().flatten().map(|(upstream, _)| upstream)
}

fn open_upstreams(route: &Route) -> impl Iterator<Item = &Name> {
    super::fallback::upstreams_of(route).filter(move |_| super::is_open(route))
}

/// Recovers the match conditions of a route whose options this release does not know: its listeners, hosts, paths and
/// methods, or failing that the same for any method.
fn match_of_unreadable(document: &Document) -> Option<Route> {
    let json = serde_json::from_slice(&document.bytes).ok()?;
    let Value::Map(all) = tree::from_json(json).value else { return None };
    [["listeners", "hosts", "paths", "methods"].as_slice(), ["listeners", "hosts", "paths"].as_slice()]
        .into_iter()
        .find_map(|kept| {
            let mut entries: Vec<_> = all.iter().filter(|entry| kept.contains(&entry.key.as_str())).cloned().collect();
            let upstream = tree::from_json(serde_json::json!({"upstream": "unknown"}));
            if let Value::Map(upstream) = upstream.value {
                entries.extend(upstream);
            }
            let node = tree::YamlNode { value: Value::Map(entries), position: tree::Position::default() };
            let mut reader = DocumentReader::new("");
            match reader.resource(ResourceKind::Document(Kind::Route), &node, &Path::Root) {
                Some(Resource::Route(route)) => {
                    Some(Route { conditions: RouteConditions::of_unreadable(&all, &route.paths), ..*route })
                }
                _ => None,
            }
        })
}

/// A persistent set of values for each key.
#[derive(Clone)]
struct SetsByKey<K, V>(OrdMap<K, OrdSet<V>>);

impl<K, V> Default for SetsByKey<K, V> {
    fn default() -> Self {
        Self(OrdMap::new())
    }
}

impl<K: Ord + Clone, V: Ord + Clone> SetsByKey<K, V> {
    fn get<'s>(&'s self, key: &K) -> impl Iterator<Item = &'s V> + use<'s, K, V> {
        self.0.get(key).into_iter().flatten()
    }

    fn insert(&mut self, key: K, value: V) {
        self.0.entry(key).or_default().insert(value);
    }

    fn remove(&mut self, key: &K, value: &V) {
        let Some(values) = self.0.get_mut(key) else { return };
        values.remove(value);
        if values.is_empty() {
            self.0.remove(key);
        }
    }
}
