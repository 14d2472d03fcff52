//! Compiles the routes that a change affects, and keeps count of what all routes use.

use super::{
    Compiled, CompiledLimit, CompiledRoute, CompiledSchema, CompiledUpstream, Read, limit, schema,
    token_cookies::TokenCookies,
};
use crate::{
    document::{CredentialPlace, Defaults, Destination, Route},
    key_header::KeyHeader,
    resource_set::{IndexChanges, IndexedRoute},
    route::{PartOrigin, compile_route, is_judged, mirror},
};
use http::{HeaderName, Method};
use imbl::OrdMap;
use machine::{Name, Registry, resource::Kind};
use masking::MaskRules;
use policy::{RoutePolicies, StatementGroup};
use std::{collections::HashMap, sync::Arc};

/// The options that at least one route uses.
#[derive(Clone, Debug, Default)]
pub struct RouteFeatures {
    caches: usize,
    cors: usize,
    exchanges: usize,
    masked: OrdMap<Name, Arc<CompiledRoute>>,
    /// The actions in `unless_permitted` by their route's team, each with the number of its uses.
    mask_actions: OrdMap<(Option<Name>, String), usize>,
    /// The headers that can carry a credential, each with the number of its uses.
    credential_headers: OrdMap<String, usize>,
    /// The same for query parameters and cookies.
    credential_places: OrdMap<CredentialPlace, usize>,
    /// The routes that share a list of key headers, by its address. A list counts as one use of its headers.
    key_header_lists: OrdMap<usize, usize>,
    pub(super) token_cookies: TokenCookies,
}

/// The documents that routes refer to, readable or not. Each list is sorted.
#[derive(Clone, Debug, Default)]
pub(super) struct RouteDependencies {
    pub(super) upstreams: ReadList<Name, CompiledUpstream>,
    pub(super) limits: ReadList<Name, CompiledLimit>,
    pub(super) schemas: ReadList<(Kind, Name), CompiledSchema>,
}

type ReadList<K, T> = Arc<[(K, Read<T>)]>;

impl Compiled {
    /// Brings [`Compiled::routes`] up to date with the index and the dependencies.
    pub(super) fn compile_routes(&mut self, registry: &Registry, changes: IndexChanges, affects_all: bool) {
        if affects_all || self.default_key_headers.is_empty() {
            let said = self.defaults.as_ref().map(|defaults| &defaults.key_headers).filter(|said| !said.is_empty());
            self.default_key_headers = said.map_or_else(|| KeyHeader::defaults().into(), |said| said.as_slice().into());
        }
        let (mut changed, masked) = (changes.routes, self.features.masked.clone());
        if affects_all {
            changed.extend(self.index.numbers());
        }
        // Groups of tools come last, because they read the policies of their base routes.
        let mut numbers = Vec::from_iter(changed.union(&changes.users).copied());
        numbers.sort_by_key(|number| self.index.routes.get(*number).is_some_and(|it| !it.source.1.tools().is_empty()));
        for number in numbers {
            self.put_route(registry, number, changed.contains(&number));
        }
        if !masked.ptr_eq(&self.features.masked) {
            let masks = self.features.masked().filter_map(|route| route.masks.as_deref());
            self.unrouted_masks = MaskRules::finding_all(masks).map(Arc::new);
        }
    }

    fn put_route(&mut self, registry: &Registry, number: usize, is_changed: bool) {
        // A usable route whose document and policies are unchanged only needs its references resolved again.
        let known = self.routes.get(number).filter(|route| route.upstream.is_ok() && !is_changed);
        let new = self.index.routes.get(number).map(|route| {
            let mut route = self.compile_one(registry, number, route, known.map(Arc::as_ref));
            if route.mcp().is_some() {
                self.lift_masks_like_bases(&mut route);
            }
            route.respelling = route.needed_respelling();
            route.rereads_paths = route.rewrite().is_some() || self.index.table.has_mistaken_guards();
            Arc::new(route)
        });
        if let Some(old) = self.routes.set(number, new.clone()) {
            self.features.remove(&old);
        }
        new.iter().for_each(|new| self.features.add(new));
    }

    /// An inherited mask is lifted by the policies of its base route, and not by those of the group.
    fn lift_masks_like_bases(&self, group: &mut CompiledRoute) {
        let route = &group.source.1;
        for (index, (mask, policies)) in route.mask.iter().zip(&mut group.mask_policies).enumerate() {
            let Some(PartOrigin::BaseRoute(base)) = route.origin(&format!("mask[{index}]")) else { continue };
            *policies = self.route_named(base).and_then(|base| {
                base.mask_policies.get(base.mask_settings().iter().position(|own| own == mask)?)?.clone()
            });
        }
    }

    fn compile_one(
        &self,
        registry: &Registry,
        number: usize,
        IndexedRoute { name, source, refusal }: &IndexedRoute,
        known: Option<&CompiledRoute>,
    ) -> CompiledRoute {
        let (route, all) = (&*source.1, &self.dependencies);
        let upstreams = route.upstreams().filter_map(|(name, _)| find(&all.upstreams, name)).collect();
        let limits = route.charged_limits().filter_map(|name| find(&all.limits, name)).collect();
        let description = route.validate.as_ref().map(|validate| validate.description.document());
        let schemas = description.and_then(|(kind, name)| find(&all.schemas, &(kind, name.clone())));
        let schemas = schemas.into_iter().map(|((kind, name), schema)| ((*kind, name), schema)).collect();

        let team = self.index.teams.of_document(Kind::Route, name);
        let has_policies = self.index.policies.are_readable_for(team);
        let parts = match (refusal, &self.defaults) {
            (Some(reason), _) => Err(reason.clone()),
            (None, None) => Err("the defaults cannot be read".into()),
            (None, Some(_)) if !has_policies => Err("a policy cannot be read".into()),
            (None, Some(_)) => route.excess().map_or_else(|| upstreams_of(route, &upstreams), |(_, it)| Err(it.into())),
        };
        let (upstream, split) = match parts {
            Ok(parts) => {
                let first = parts.first().map(|(upstream, _)| Arc::clone(upstream));
                (Ok(first), if parts.len() > 1 { parts } else { Vec::new() })
            }
            Err(reason) => (Err(reason), Vec::new()),
        };
        let (upstream, (limits, anonymous_limits)) = match limit::of_route(route, &limits) {
            Ok(limits) => (upstream, limits),
            Err(reason) => (upstream.and(Err(reason)), Default::default()),
        };
        let (upstream, validation) = match schema::of_route(route, &schemas, registry) {
            Ok(validation) => (upstream, validation),
            Err(reason) => (upstream.and(Err(reason)), None),
        };
        let mirror = mirror::upstreams(route, &upstreams);
        if let Some(known) = known {
            return CompiledRoute { upstream, split, mirror, limits, anonymous_limits, validation, ..known.clone() };
        }
        let unset = Defaults::default();
        let inherited = (self.defaults.as_ref().unwrap_or(&unset), &self.default_key_headers);
        // An unreadable policy could be a `forbid`, so the others must not lift a mask either.
        let groups = if has_policies { self.index.policies.groups(name, team) } else { Vec::new() };
        let statements = Vec::from_iter(groups.iter().map(Arc::as_ref));
        let environment = route.attributes.get(policy::ENVIRONMENT);
        let mut compiled = compile_route(number, name, source, inherited, upstream, (&statements, environment));
        if !is_judged(route) {
            match forbids(name, route, team, &statements, environment) {
                Ok(policies) => compiled.policies = policies.map(Arc::new),
                Err(reason) => compiled.upstream = Err(reason.into()),
            }
        }
        CompiledRoute { team: team.cloned(), split, mirror, limits, anonymous_limits, validation, ..compiled }
    }
}

/// The `forbid`s and the environment that bind a route which is open or has `policies: off`. `None` if there are none, so
/// that its requests evaluate nothing. The first of `groups` has the general statements without a team.
fn forbids(
    name: &Name,
    route: &Route,
    team: Option<&Name>,
    groups: &[&StatementGroup],
    environment: Option<&String>,
) -> Result<Option<RoutePolicies>, String> {
    let (mut outline, mut binding) = (route.outline(name), Vec::new());
    for (index, group) in groups.iter().enumerate() {
        // A team must not exempt itself from the cluster's `forbid`s by opening a route.
        outline.is_open = route.authenticate.is_open() && (team.is_none() || index > 0);
        binding.extend(group.forbids_of(&outline));
    }
    let environment = environment.filter(|_| route.authenticate.identifies());
    if binding.is_empty() && environment.is_none() {
        return Ok(None);
    }
    Ok(Some(RoutePolicies::new(name, &route.attributes, &binding)?.without_permits().within(environment)))
}

impl RouteFeatures {
    /// Whether any route caches responses.
    #[must_use]
    pub const fn has_cache(&self) -> bool {
        self.caches > 0
    }

    /// Whether any route has a CORS policy.
    #[must_use]
    pub const fn has_cors(&self) -> bool {
        self.cors > 0
    }

    /// Whether any route exchanges credentials for tokens.
    #[must_use]
    pub const fn has_exchange(&self) -> bool {
        self.exchanges > 0
    }

    /// The routes that have masks, by name.
    pub fn masked(&self) -> impl Iterator<Item = &Arc<CompiledRoute>> {
        self.masked.values()
    }

    /// Whether a mask asks policies about an action with this name, which `route` does not list as a method. A team's masks
    /// count only on its own routes, or it could close a method of others.
    #[must_use]
    pub fn is_mask_action(&self, route: &CompiledRoute, method: &Method) -> bool {
        let has = |team: Option<Name>| self.mask_actions.contains_key(&(team, method.to_string()));
        method.as_str().contains('-')
            && (has(None) || has(route.team.clone()))
            && !route.source.1.methods.contains(method)
    }

    /// The headers in which any route without a team accepts a key or a token.
    pub(super) fn credential_headers(&self) -> Vec<HeaderName> {
        self.credential_headers.keys().filter_map(|name| HeaderName::try_from(name).ok()).collect()
    }

    /// The query parameters and cookies in which any route without a team accepts a key or a token.
    pub(super) fn credential_places(&self) -> Vec<CredentialPlace> {
        self.credential_places.keys().cloned().collect()
    }

    fn add(&mut self, route: &Arc<CompiledRoute>) {
        self.count(route, usize::saturating_add);
        if route.masks.is_some() {
            self.masked.insert(route.name.clone(), Arc::clone(route));
        }
    }

    fn remove(&mut self, route: &Arc<CompiledRoute>) {
        self.count(route, usize::saturating_sub);
        if route.masks.is_some() {
            self.masked.remove(&route.name);
        }
    }

    fn count(&mut self, route: &CompiledRoute, step: fn(usize, usize) -> usize) {
        self.caches = step(self.caches, usize::from(route.cache.is_some()));
        self.cors = step(self.cors, usize::from(route.cors.is_some()));
        self.exchanges = step(self.exchanges, usize::from(matches!(route.destination(), Destination::Exchange(_))));
        for action in route.mask_settings().iter().filter_map(|mask| mask.unless_permitted.as_ref()) {
            count_use(&mut self.mask_actions, (route.team.clone(), action.clone()), step);
        }
        self.token_cookies.count(route, step);
        // A team must not change how the credentials of other routes are told apart.
        if route.team.is_some() {
            return;
        }
        for place in route.authenticate.places() {
            count_use(&mut self.credential_places, place.clone(), step);
        }
        let list = Arc::as_ptr(&route.key_headers).addr();
        let users = step(self.key_header_lists.get(&list).copied().unwrap_or(0), 1);
        let is_first_or_last = match users {
            0 => self.key_header_lists.remove(&list).is_some(),
            _ => self.key_header_lists.insert(list, users).is_none(),
        };
        let key_headers = route.key_headers.iter().take_while(|_| is_first_or_last);
        for header in key_headers.map(|header| &header.name).chain(route.authenticate.token_headers()) {
            count_use(&mut self.credential_headers, header.as_str().to_owned(), step);
        }
    }
}

/// Adds or subtracts one use. A key without uses is removed.
pub(super) fn count_use<K: Ord + Clone>(uses: &mut OrdMap<K, usize>, key: K, step: fn(usize, usize) -> usize) {
    match step(uses.get(&key).copied().unwrap_or(0), 1) {
        0 => uses.remove(&key),
        count => uses.insert(key, count),
    };
}

fn find<'l, K: Ord, T>(sorted: &'l [(K, Read<T>)], key: &K) -> Option<(&'l K, &'l Read<T>)> {
    let (key, found) = sorted.get(sorted.binary_search_by(|(own, _)| own.cmp(key)).ok()?)?;
    Some((key, found))
}

/// The upstreams of a route. If one is unusable the whole route is, because otherwise a split would reject requests at
/// random.
fn upstreams_of(
    route: &Route,
    by_name: &HashMap<&Name, &Read<CompiledUpstream>>,
) -> Result<Vec<(Arc<CompiledUpstream>, u32)>, Arc<str>> {
    let part = |(name, weight)| match by_name.get(name) {
        Some(upstream) => (*upstream).clone().map(|upstream| (upstream, weight)),
        None => Err(format!("unknown upstream {name:?}").into()),
    };
    route.destination.parts().into_iter().map(part).collect()
}
