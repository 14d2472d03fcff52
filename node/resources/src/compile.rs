//! Compiles the cluster's resources into the structures that serve requests: the route table, and each route's policies
//! and upstream. Resources are recompiled only when a document or consumer has changed. Unchanged parts are reused, so
//! upstream connections and TLS settings survive unrelated edits.
//!
//! A document that this release cannot read (because a newer one wrote it) fails closed, as narrowly as possible. An
//! unreadable route keeps matching its requests and rejects them (503 `route-unavailable`), even if only its hosts and
//! paths can be read. An unreadable upstream or limit disables the routes that use it. An unreadable policy disables
//! all routes that use policies, because it could be a `forbid` for any of them. Unreadable defaults disable every
//! route. [`Compiled::unreadable`] lists such documents.

mod cache;
mod certificate;
mod client_identity;
mod cors;
mod deprecated;
mod destination;
mod guards;
mod introspection;
mod issuer;
mod limit;
mod policies;
mod schema;
mod suspension;
mod upstream;

pub use client_identity::ClientIdentity;
pub use cors::CorsPolicy;
pub use deprecated::DeprecationHeaders;
pub use introspection::{ClaimSource, CompiledIntrospection, IntrospectionServer};
pub use limit::CompiledLimit;
pub use schema::{
    CHECKED_BYTES_DEFAULT, CHECKED_BYTES_MAX, CompiledSchema, RequestRules, ResponseValidation, RouteValidation,
};
pub use suspension::{CompiledSuspension, Suspensions, suspended_address};
pub use upstream::{CompiledHealthCheck, CompiledName, CompiledProbe, CompiledTarget, CompiledUpstream};

use super::{
    document::{
        Authenticate, BodyForm, CertificateDocument, Cost, Defaults, HeaderRules, Mask, OnRevoke, PolicyMode, Priority,
        RequestFirewall, Resource, Route, SecretReference, SplitBy, SplitReturn, WhenIsolated,
    },
    key_header::KeyHeader,
    pattern::PathPattern,
    read::{DocumentReader, Path},
    resource_set,
    table::{RouteMatch, RouteTable},
    tree,
    tree::Value,
};
use ::cache::CacheRules;
use http::{HeaderValue, Method};
use machine::{
    ENVIRONMENTS_LEVEL, Name, Registry,
    consumer::Consumer,
    resource::{Document, Kind},
};
use masking::MaskRules;
use policy::{Policy, RoutePolicies, Statement};
use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};
use strict_http::path::ambiguity::Ambiguities;
use tokens::TrustedIssuer;

/// Everything that a worker needs to serve requests, except the keys.
#[derive(Debug, Default)]
pub struct Compiled {
    /// The resources revision that this was compiled from.
    pub revision: u64,
    table: RouteTable,
    /// Sorted by name, with unreadable routes first.
    pub routes: Vec<Arc<CompiledRoute>>,
    /// Masks the logged path of a request that has no route. It finds what the masks of any route find.
    pub unrouted_masks: Option<Arc<MaskRules>>,
    /// Sorted by name.
    pub upstreams: Vec<Arc<CompiledUpstream>>,
    /// Sorted by name.
    pub limits: Vec<Arc<CompiledLimit>>,
    /// Schemas, then APIs, each sorted by name.
    pub schemas: Vec<Arc<CompiledSchema>>,
    /// Certificates that the HTTPS listener presents in addition to the node's own files, sorted by name.
    pub certificates: Vec<(Name, CertificateDocument)>,
    /// The rules for temporarily suspending callers.
    pub suspensions: Suspensions,
    /// Whether unusual caller behaviour is reported.
    pub watches_callers: bool,
    /// The trusted token issuers with their keys, sorted by name.
    pub issuers: Vec<Arc<TrustedIssuer>>,
    /// The settings of those [`Compiled::issuers`] that use introspection or SAML instead of keys.
    pub introspections: Vec<Arc<CompiledIntrospection>>,
    /// Consumers by the client certificates that they list: `dns:orders.internal`.
    pub consumers_by_certificate: HashMap<String, Name>,
    /// The revisions that [`Compiled::issuers`] were compiled from.
    issuer_revisions: Vec<issuer::Revisions>,
    policies: BTreeMap<Name, (u64, Arc<Policy>)>,
    defaults: Option<Defaults>,
    /// Whether callers are restricted to routes of their own environment.
    separates_environments: bool,
    /// Documents that this release cannot read, and why.
    pub unreadable: Vec<String>,
    /// Whether the defaults let a node without a lease serve requests. This also applies to requests that match no
    /// route.
    pub serves_isolated: bool,
    /// The cluster's name in `CDN-Loop`. All nodes share it, because a load balancer may send a looping request to any
    /// of them.
    pub cdn_name: Option<HeaderValue>,
}

/// A route, ready to run.
#[derive(Clone, Debug)]
pub struct CompiledRoute {
    /// The route's name.
    pub name: Name,
    /// Index into [`Compiled::routes`].
    pub index: usize,
    /// How callers are identified.
    pub authenticate: Authenticate,
    /// The headers that may carry an API key, in search order.
    pub key_headers: Arc<[KeyHeader]>,
    /// The policies that authorize callers. With `None`, every identified caller is permitted.
    pub policies: Option<Arc<RoutePolicies>>,
    /// Maximum bytes of a request body. With `None`, the node's setting applies.
    pub body_bytes_max: Option<u64>,
    /// How long the upstream may take to begin its response. With `None`, the upstream's setting applies.
    pub response_timeout: Option<Duration>,
    /// Whether a node without a lease serves this route from its last known state.
    pub serves_isolated: bool,
    /// How long after its last lease a node does so. `None` means without a bound.
    pub isolated_max: Option<Duration>,
    /// Whether in-flight requests are cancelled when their credential becomes invalid.
    pub cuts_on_revoke: bool,
    /// The route's limits. All of them must admit a request.
    pub limits: Vec<Arc<CompiledLimit>>,
    /// The tokens that a request costs in each limit, unless [`CompiledRoute::metered_costs`] overrides this.
    pub cost: u64,
    /// The path ambiguities that the route permits.
    pub paths_may_hold: Ambiguities,
    /// How long a request may wait for the cluster. With `None`, it waits through a short fault.
    pub allowance_wait: Option<Duration>,
    /// The upstream, or why the route is unavailable. For a split, its first upstream. `Ok(None)` if the gateway
    /// responds itself.
    pub upstream: RouteUpstream,
    /// The upstreams of a split, with their weights. Empty if there is only one upstream.
    pub split: Vec<(Arc<CompiledUpstream>, u32)>,
    /// The upstream that gets copies of requests, and the percentage that is copied.
    pub mirror: Option<(Arc<CompiledUpstream>, u32)>,
    /// The rules for masking responses, or `None` if nothing is masked.
    pub masks: Option<Arc<MaskRules>>,
    /// For each mask, the policies that can permit a caller to see the unmasked values, if it has any.
    mask_policies: Vec<Option<Arc<RoutePolicies>>>,
    /// The rules for caching responses, or `None` if nothing is cached.
    pub cache: Option<Arc<CacheRules>>,
    /// The CORS policy, or `None` if the route has none.
    pub cors: Option<Arc<CorsPolicy>>,
    /// The headers added to responses if the route is deprecated.
    pub deprecated: Option<Arc<DeprecationHeaders>>,
    /// The validation settings, or `None` if requests are not validated.
    pub validation: Option<Arc<RouteValidation>>,
    /// The source document and its revision.
    source: RouteSource,
}

/// The upstream of a route, if it has one, or why it cannot be used.
type RouteUpstream = Result<Option<Arc<CompiledUpstream>>, Arc<str>>;
/// The revision and contents of a route's document.
type RouteSource = (u64, Arc<Route>);

impl CompiledRoute {
    /// The request attribute that selects an upstream of a split. With `None`, the choice is random.
    pub fn split_by(&self) -> Option<&SplitBy> {
        self.source.1.split_by.as_ref()
    }

    /// The conditions under which all requests fall back to one upstream of the split.
    pub fn split_return(&self) -> Option<&SplitReturn> {
        self.source.1.split_return.as_ref()
    }

    /// The priority of the route's requests when an upstream is overloaded.
    pub fn priority(&self) -> Priority {
        self.source.1.priority
    }

    /// Whether each WebSocket message is charged to the route's limits like a request.
    pub fn limits_messages(&self) -> bool {
        self.source.1.limit_messages
    }

    /// The route's cost settings, including metered costs.
    pub fn metered_costs(&self) -> &Cost {
        &self.source.1.cost
    }

    /// The route's path pattern that matches this path.
    pub fn pattern(&self, path: &str) -> Option<&PathPattern> {
        self.source.1.paths.iter().find(|pattern| pattern.captures(path).is_some())
    }

    /// The changes to request and response headers.
    pub fn headers(&self) -> &HeaderRules {
        &self.source.1.headers
    }

    /// The revision of the route's document.
    pub fn revision(&self) -> u64 {
        self.source.0
    }

    /// The body format of the upstream, if clients use the other format.
    pub fn translation(&self) -> Option<BodyForm> {
        self.source.1.translate
    }

    /// The firewall settings, or `None` if the route has no firewall.
    pub fn firewall(&self) -> Option<&RequestFirewall> {
        self.source.1.firewall.as_ref()
    }

    /// The masks that hash values, each as its index and the reference to its key.
    pub fn mask_keys(&self) -> impl Iterator<Item = (usize, &SecretReference)> {
        self.source.1.mask.iter().enumerate().filter_map(|(index, mask)| Some((index, mask.key.as_ref()?)))
    }

    /// A bit set of the masks that apply to a caller. `is_permitted` evaluates policies for an action.
    pub fn masks_for(
        &self,
        has_role: impl Fn(&Name) -> bool,
        is_permitted: impl Fn(&RoutePolicies, &str) -> bool,
    ) -> u64 {
        let masks = (0_u32..).zip(self.source.1.mask.iter().zip(&self.mask_policies));
        let holding = masks.filter(|(_, (mask, policies))| {
            let by_policy = policies.as_ref().zip(mask.unless_permitted.as_ref());
            !mask.unless_roles.iter().any(&has_role)
                && !by_policy.is_some_and(|(policies, action)| is_permitted(policies, action))
        });
        holding.fold(0, |active, (index, _)| active | 1_u64.checked_shl(index).unwrap_or(0))
    }
}

impl Compiled {
    /// Compiles the registry's resources, reusing unchanged parts of `before`.
    pub fn new(registry: &Registry, before: &Self) -> Self {
        let mut unreadable = Vec::new();
        let defaults = defaults(registry, &mut unreadable);
        let policies = policies::compile(registry, before, &mut unreadable);
        let upstreams = upstreams(registry, before, &mut unreadable);
        let limits = limit::compile_all(registry, before, &mut unreadable);
        let schemas = schema::compile_all(registry, &before.schemas, &mut unreadable);
        let (issuers, issuer_revisions, introspections) = issuer::compile_all(registry, before, &mut unreadable);
        let by_name: HashMap<&Name, &Read<CompiledUpstream>> =
            upstreams.iter().map(|(name, upstream)| (name, upstream)).collect();
        let limits_by_name: HashMap<&Name, &Read<CompiledLimit>> =
            limits.iter().map(|(name, limit)| (name, limit)).collect();
        let schemas_by_name: HashMap<(Kind, &Name), &Read<CompiledSchema>> =
            schemas.iter().map(|((kind, name), schema)| ((*kind, name), schema)).collect();

        // A route that was usable and has not changed is not parsed again. Its policies are reselected only if a policy
        // or the defaults changed. An edit usually touches one route out of ten thousand.
        let known: HashMap<&Name, &Arc<CompiledRoute>> =
            before.routes.iter().filter(|route| route.upstream.is_ok()).map(|route| (&route.name, route)).collect();
        let separates_environments = registry.feature_level >= ENVIRONMENTS_LEVEL;
        let policies_unchanged = defaults == before.defaults
            && separates_environments == before.separates_environments
            && policies.as_ref().is_some_and(|policies| {
                let revision = |(name, (revision, _)): (&Name, &(u64, _))| (name.clone(), *revision);
                policies.iter().map(revision).eq(before.policies.iter().map(revision))
            });
        let mut documents: Vec<(Name, RouteSource, Option<Arc<str>>)> = Vec::new();
        let mut closed = 0;
        for (name, document) in registry.documents_of(Kind::Route) {
            if let Some(there) = known.get(name).filter(|there| there.source.0 == document.revision) {
                documents.push((name.clone(), there.source.clone(), None));
                continue;
            }
            match resource_set::stored(Kind::Route, name, document) {
                Ok(Resource::Route(route)) => {
                    documents.push((name.clone(), (document.revision, Arc::from(route)), None));
                }
                Ok(_) => {}
                Err(reason) => {
                    unreadable.push(format!("route {name}: {reason}"));
                    // Insert it first, so that no other route takes over its requests.
                    if let Some(route) = match_of_unreadable(document) {
                        let source = (document.revision, Arc::new(route));
                        documents.insert(closed, (name.clone(), source, Some(reason.into())));
                        closed += 1;
                    }
                }
            }
        }

        let (table, _) = RouteTable::build(documents.iter().map(|(_, (_, route), _)| &**route));
        let routes: Vec<Arc<CompiledRoute>> = documents
            .iter()
            .enumerate()
            .map(|(index, (name, source, refused))| {
                let route = &*source.1;
                let upstreams = match (refused, &defaults, &policies) {
                    (Some(reason), ..) => Err(reason.clone()),
                    (None, None, _) => Err("the defaults cannot be read".into()),
                    (None, Some(_), None) if is_judged(route) => Err("a policy cannot be read".into()),
                    (None, Some(_), _) => upstreams_of(route, &by_name),
                };
                let (upstream, split) = match upstreams {
                    Ok(parts) if parts.len() > 1 => (first(&parts), parts),
                    Ok(parts) => (first(&parts), Vec::new()),
                    Err(reason) => (Err(reason), Vec::new()),
                };
                let (upstream, limits) = match limit::of_route(route, &limits_by_name) {
                    Ok(limits) => (upstream, limits),
                    Err(reason) => (upstream.and(Err(reason)), Vec::new()),
                };
                let (upstream, validation) = match schema::of_route(route, &schemas_by_name, registry) {
                    Ok(validation) => (upstream, validation),
                    Err(reason) => (upstream.and(Err(reason)), None),
                };
                let taken_over = known
                    .get(name)
                    .filter(|there| policies_unchanged && refused.is_none() && there.source.0 == source.0);
                let mirror = destination::mirror(route, &by_name);
                if let Some(there) = taken_over {
                    let there = CompiledRoute::clone(there);
                    return Arc::new(CompiledRoute { index, upstream, split, mirror, limits, validation, ..there });
                }
                let inherited = defaults.clone().unwrap_or_default();
                let statements =
                    policies.iter().flat_map(|policies| policies.values()).flat_map(|(_, one)| &one.statements);
                let environment = separates_environments.then(|| route.attributes.get(policy::ENVIRONMENT)).flatten();
                let mut compiled = compile_route(index, name, source, &inherited, upstream, (statements, environment));
                compiled.limits = limits;
                compiled.split = split;
                compiled.mirror = mirror;
                compiled.validation = validation;
                Arc::new(compiled)
            })
            .collect();
        let certificates = certificate::certificates(registry, &mut unreadable);
        let suspensions = Suspensions::compile(registry, &before.suspensions, &routes, &mut unreadable);
        Self {
            revision: registry.resources_revision,
            table,
            unrouted_masks: MaskRules::finding_all(routes.iter().filter_map(|route| route.masks.as_deref()))
                .map(Arc::new),
            routes,
            upstreams: upstreams.iter().filter_map(|(_, upstream)| upstream.as_ref().ok().cloned()).collect(),
            limits: limits.iter().filter_map(|(_, limit)| limit.as_ref().ok().cloned()).collect(),
            schemas: schemas.iter().filter_map(|(_, schema)| schema.as_ref().ok().cloned()).collect(),
            certificates,
            suspensions,
            watches_callers: defaults.as_ref().is_some_and(|defaults| defaults.unusual_callers.is_some()),
            issuers,
            introspections,
            consumers_by_certificate: consumers_by_certificate(registry),
            issuer_revisions,
            policies: policies.unwrap_or_default(),
            serves_isolated: serves_isolated(None, &defaults.clone().unwrap_or_default()),
            defaults,
            separates_environments,
            unreadable,
            cdn_name: HeaderValue::from_str(&format!("quorate-{}", hex::encode(registry.cluster))).ok(),
        }
    }

    /// Finds the route of a request.
    pub fn find(&self, host: &str, path: &str, method: &Method) -> RouteMatch<'_> {
        self.table.find(host, path, method)
    }
}

fn consumers_by_certificate(registry: &Registry) -> HashMap<String, Name> {
    let with_name = |(name, consumer): (&Name, &Arc<Consumer>)| {
        let (certificates, name) = (consumer.certificates.clone(), name.clone());
        certificates.into_iter().map(move |certificate| (certificate, name.clone()))
    };
    registry.consumers.iter().flat_map(with_name).collect()
}

fn defaults(registry: &Registry, unreadable: &mut Vec<String>) -> Option<Defaults> {
    let Some((name, document)) = registry.documents_of(Kind::Defaults).next() else {
        return Some(Defaults::default());
    };
    match resource_set::stored(Kind::Defaults, name, document) {
        Ok(Resource::Defaults(defaults)) => Some(defaults),
        Ok(_) => None,
        Err(reason) => {
            unreadable.push(format!("defaults: {reason}"));
            None
        }
    }
}

/// A compiled dependency of routes, or why this release cannot read it.
type Read<T> = Result<Arc<T>, Arc<str>>;

fn upstreams(
    registry: &Registry,
    before: &Compiled,
    unreadable: &mut Vec<String>,
) -> Vec<(Name, Read<CompiledUpstream>)> {
    let known: HashMap<&Name, &Arc<CompiledUpstream>> =
        before.upstreams.iter().map(|upstream| (&upstream.name, upstream)).collect();
    registry
        .documents_of(Kind::Upstream)
        .map(|(name, document)| {
            if let Some(upstream) = known.get(name).filter(|upstream| upstream.revision == document.revision) {
                return (name.clone(), Ok((*upstream).clone()));
            }
            let compiled = resource_set::stored(Kind::Upstream, name, document).and_then(|resource| match resource {
                Resource::Upstream(upstream) => CompiledUpstream::new(name, document.revision, &upstream),
                _ => Err("it is not an upstream".to_owned()),
            });
            let compiled = compiled.map(Arc::new).map_err(|reason| {
                unreadable.push(format!("upstream {name}: {reason}"));
                format!("upstream {name}: {reason}").into()
            });
            (name.clone(), compiled)
        })
        .collect()
}

/// The upstreams of a route. If one is unusable the whole route is, because otherwise a split would reject requests at
/// random.
fn upstreams_of(
    route: &Route,
    by_name: &HashMap<&Name, &Read<CompiledUpstream>>,
) -> Result<Vec<(Arc<CompiledUpstream>, u32)>, Arc<str>> {
    let part = |(name, weight)| match by_name.get(name) {
        Some(upstream) => (*upstream).clone().map(|upstream| (upstream, weight)),
        None => Err(format!("there is no upstream {name:?}").into()),
    };
    route.destination.parts().into_iter().map(part).collect()
}

fn first(parts: &[(Arc<CompiledUpstream>, u32)]) -> RouteUpstream {
    Ok(parts.first().map(|(upstream, _)| Arc::clone(upstream)))
}

/// Recovers the match conditions of a route whose options this release does not know: its hosts, paths and methods, or
/// failing that its hosts and paths for any method.
fn match_of_unreadable(document: &Document) -> Option<Route> {
    let json = serde_json::from_slice(&document.bytes).ok()?;
    let Value::Map(entries) = tree::from_json(json).value else { return None };
    [["hosts", "paths", "methods"].as_slice(), ["hosts", "paths"].as_slice()].into_iter().find_map(|kept| {
        let mut entries: Vec<_> = entries.iter().filter(|entry| kept.contains(&entry.key.as_str())).cloned().collect();
        let upstream = tree::from_json(serde_json::json!({"upstream": "unknown"}));
        if let Value::Map(upstream) = upstream.value {
            entries.extend(upstream);
        }
        let node = tree::YamlNode { value: Value::Map(entries), position: tree::Position::default() };
        let mut reader = DocumentReader::new("");
        match reader.resource(super::ResourceKind::Document(Kind::Route), &node, &Path::Root) {
            Some(Resource::Route(route)) => Some(*route),
            _ => None,
        }
    })
}

/// Whether an isolated node serves requests for this route, or with `None` requests that match no route. The route's
/// setting wins over the defaults. If neither is set, the node rejects the requests.
pub(super) fn serves_isolated(route: Option<&Route>, defaults: &Defaults) -> bool {
    let said = route.and_then(|route| route.when_isolated).or(defaults.when_isolated);
    said == Some(WhenIsolated::Serve)
}

fn is_judged(route: &Route) -> bool {
    route.policies == PolicyMode::On && !route.authenticate.is_open()
}

fn compile_route<'p>(
    index: usize,
    name: &Name,
    source: &RouteSource,
    defaults: &Defaults,
    mut upstream: RouteUpstream,
    (statements, environment): (impl Iterator<Item = &'p Statement> + Clone, Option<&String>),
) -> CompiledRoute {
    let route = &*source.1;
    // If these policies cannot be built, the values stay masked.
    let of_mask = |mask: &Mask| {
        let action = mask.unless_permitted.as_ref()?;
        let about = statements.clone().filter(|statement| statement.is_about(action));
        RoutePolicies::new(name, &route.attributes, about).ok().map(Arc::new)
    };
    let mask_policies = route.mask.iter().map(of_mask).collect();
    let policies = if is_judged(route) {
        match RoutePolicies::new(name, &route.attributes, statements.clone()) {
            Ok(policies) => Some(Arc::new(policies.within(environment))),
            Err(reason) => {
                upstream = Err(reason.into());
                None
            }
        }
    } else {
        None
    };
    CompiledRoute {
        name: name.clone(),
        index,
        authenticate: route.authenticate.clone(),
        key_headers: key_headers(route, defaults),
        policies,
        body_bytes_max: schema::body_bytes_max(route, defaults),
        serves_isolated: serves_isolated(Some(route), defaults),
        isolated_max: route.isolated_max.or(defaults.isolated_max).map(units::Span::duration),
        cuts_on_revoke: route.on_revoke.or(defaults.on_revoke) != Some(OnRevoke::Finish),
        response_timeout: route.response_timeout.or(defaults.response_timeout).map(units::Span::duration),
        limits: Vec::new(),
        split: Vec::new(),
        mirror: None,
        validation: None,
        masks: (!route.mask.is_empty())
            .then(|| Arc::new(MaskRules::new(route.mask.iter().map(|mask| mask.rule.clone()).collect()))),
        mask_policies,
        cache: route.cache.as_ref().map(|cache| Arc::new(cache::rules(cache))),
        cors: route.cors.as_ref().map(|cors| Arc::new(CorsPolicy::new(cors))),
        deprecated: route.deprecated.as_ref().map(|deprecated| Arc::new(DeprecationHeaders::new(deprecated))),
        cost: route.cost.fixed(),
        paths_may_hold: route.paths_may_hold,
        allowance_wait: defaults.allowance_wait.map(units::Span::duration),
        upstream,
        source: source.clone(),
    }
}

fn key_headers(route: &Route, defaults: &Defaults) -> Arc<[KeyHeader]> {
    let said = [&route.key_headers, &defaults.key_headers].into_iter().find(|headers| !headers.is_empty());
    said.map_or_else(|| KeyHeader::defaults().into(), |headers| headers.as_slice().into())
}

#[cfg(test)]
mod tests;
