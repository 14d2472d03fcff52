//! Compiles the cluster's resources into the structures that serve requests: the route table, and each route's policies
//! and upstream. Resources are recompiled only when a document or consumer has changed. Unchanged parts are reused, so
//! upstream connections and TLS settings survive unrelated edits.
//!
//! A document that this release cannot read (because a newer one wrote it) fails closed, as narrowly as possible. An
//! unreadable route keeps matching its requests and rejects them (503 `route-unavailable`), even if only its hosts and
//! paths can be read. An unreadable upstream or limit disables the routes that use it. An unreadable policy disables
//! all routes that use policies, because it could be a `forbid` for any of them. Unreadable defaults disable every
//! route. [`Compiled::unreadable`] lists such documents.

mod certificate;
mod client_identity;
mod errors;
mod introspection;
mod issuer;
mod limit;
mod policies;
pub(crate) mod schema;
mod suspension;
mod upstream;
pub use crate::route::{CompiledRoute, CorsPolicy, DeprecationHeaders};
pub use client_identity::ClientIdentity;
pub use introspection::{ClaimSource, CompiledIntrospection, IntrospectionServer};
pub use limit::{CallerAmount, CompiledLimit, CompiledPlans};
pub use schema::{
    CHECKED_BYTES_DEFAULT, CHECKED_BYTES_MAX, CompiledSchema, RequestRules, ResponseValidation, RouteValidation,
};
pub use suspension::{CompiledSuspension, Suspensions, suspended_address};
pub use upstream::{CompiledHealthCheck, CompiledName, CompiledProbe, CompiledTarget, CompiledUpstream};

use crate::{
    document::{CertificateDocument, Defaults, Resource, Route},
    read::{DocumentReader, Path},
    resource_set,
    route::{
        RouteSource, RouteUpstream, compile_route, conditions::RouteConditions, is_judged, mirror, serves_isolated,
    },
    table::{RouteMatch, RouteTable},
    tree::{self, Value},
};
use http::{HeaderValue, Method};
use machine::{
    ENVIRONMENTS_LEVEL, Name, Registry,
    consumer::Consumer,
    resource::{Document, Kind},
};
use masking::MaskRules;
use policy::Policy;
use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};
use tokens::TrustedIssuer;

/// Everything that a worker needs to serve requests, except the keys.
#[derive(Debug, Default)]
pub struct Compiled {
    /// The resources revision that this was compiled from.
    pub revision: u64,
    /// Finds the index of a request's route in [`Compiled::routes`].
    pub table: RouteTable,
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
                let mirror = mirror::upstream(route, &by_name);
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

    /// Finds the route of a plain HTTP request without headers or a query.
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
pub(crate) type Read<T> = Result<Arc<T>, Arc<str>>;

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
        None => Err(format!("unknown upstream {name:?}").into()),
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
    let Value::Map(all) = tree::from_json(json).value else { return None };
    [["hosts", "paths", "methods"].as_slice(), ["hosts", "paths"].as_slice()].into_iter().find_map(|kept| {
        let mut entries: Vec<_> = all.iter().filter(|entry| kept.contains(&entry.key.as_str())).cloned().collect();
        let upstream = tree::from_json(serde_json::json!({"upstream": "unknown"}));
        if let Value::Map(upstream) = upstream.value {
            entries.extend(upstream);
        }
        let node = tree::YamlNode { value: Value::Map(entries), position: tree::Position::default() };
        let mut reader = DocumentReader::new("");
        match reader.resource(super::ResourceKind::Document(Kind::Route), &node, &Path::Root) {
            Some(Resource::Route(route)) => {
                Some(Route { conditions: RouteConditions::of_unreadable(&all, &route.paths), ..*route })
            }
            _ => None,
        }
    })
}

#[cfg(test)]
mod tests;
