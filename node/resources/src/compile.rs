//! Compiles the cluster's resources into the structures that serve requests: the route table, and each route's policies
//! and upstream. A change recompiles only the routes that it affects, and the result shares everything else with the
//! previous one, so upstream connections and TLS settings survive unrelated edits.
//!
//! A document that this release cannot read (because a newer one wrote it) fails closed, as narrowly as possible. An
//! unreadable route keeps matching its requests and rejects them (503 `route-unavailable`), even if only its hosts and
//! paths can be read. An unreadable upstream or limit disables the routes that use it. An unreadable policy disables
//! all routes, because it could be a `forbid` for any of them; a team's policy disables only that
//! team's routes. Unreadable defaults disable every route. [`Compiled::unreadable`] lists such documents.

mod certificate;
mod client_identity;
mod description;
mod errors;
mod handshake_failure;
mod introspection;
mod issuer;
mod limit;
mod list;
mod listed_certificates;
mod listener;
mod routes;
pub(crate) mod schema;
mod suspension;
mod teams;
mod token_cookies;
mod upstream;
pub use crate::route::{CompiledRoute, CorsPolicy, DeprecationHeaders, mirror::MIRRORED_ALL};
pub use client_identity::ClientIdentity;
pub use description::{DescribedPart, RouteDescription};
pub use handshake_failure::HandshakeFailure;
pub use introspection::{ClaimSource, CompiledIntrospection, IntrospectionServer};
pub use limit::{CallerAmount, CompiledLimit, CompiledPlans};
pub use list::SharedList;
pub use routes::RouteFeatures;
pub use schema::{
    CHECKED_BYTES_DEFAULT, CHECKED_BYTES_MAX, CompiledSchema, RequestRules, ResponseValidation, RouteValidation,
};
pub use suspension::{CompiledSuspension, Suspensions, suspended_address};
pub use teams::TargetBoundary;
pub use upstream::{
    CompiledAddresses, CompiledHealthCheck, CompiledName, CompiledProbe, CompiledTarget, CompiledUpstream,
};

use crate::{
    document::{CertificateDocument, Defaults, ListenerDocument, Resource, WhenIsolated},
    key_header::KeyHeader,
    resource_set::{self, CertificateOwners, ResourceIndex},
    table::{RouteMatch, RouteTable},
};
use http::{HeaderValue, Method};
use machine::{Name, Registry, resource::Kind};
use masking::MaskRules;
use routes::RouteDependencies;
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};
use tokens::TrustedIssuer;

/// Everything that a worker needs to serve requests, except the keys. A clone shares the large parts.
#[derive(Clone, Debug, Default)]
pub struct Compiled {
    /// The resources revision that this was compiled from.
    pub revision: u64,
    /// Finds the index of a request's route in [`Compiled::routes`].
    pub table: RouteTable,
    /// A route keeps its index until it is deleted. Indexes differ between nodes.
    pub routes: SharedList<CompiledRoute>,
    /// The options that at least one route uses.
    pub features: RouteFeatures,
    /// Masks the logged path of a request that has no route. It finds what the masks of any route find.
    pub unrouted_masks: Option<Arc<MaskRules>>,
    /// Sorted by name.
    pub upstreams: Arc<[Arc<CompiledUpstream>]>,
    /// Sorted by name.
    pub limits: Arc<[Arc<CompiledLimit>]>,
    /// Schemas, then APIs, each sorted by name.
    pub schemas: Arc<[Arc<CompiledSchema>]>,
    /// The further ports, sorted by name.
    pub listeners: Arc<[(Name, ListenerDocument)]>,
    /// Certificates that listeners present in addition to the node's own files, sorted by name.
    pub certificates: Arc<[(Name, CertificateDocument)]>,
    /// The rules for temporarily suspending callers.
    pub suspensions: Suspensions,
    /// Whether unusual caller behaviour is reported.
    pub watches_callers: bool,
    /// The trusted token issuers with their keys, sorted by name. Those of teams come last, so that they cannot take
    /// the tokens of another issuer.
    pub issuers: Arc<[Arc<TrustedIssuer>]>,
    /// The settings of those [`Compiled::issuers`] that use introspection or SAML instead of keys.
    pub introspections: Vec<Arc<CompiledIntrospection>>,
    /// Consumers by the client certificates that they list: `dns:orders.internal`.
    pub consumers_by_certificate: CertificateOwners,
    /// The revisions that [`Compiled::issuers`] were compiled from.
    issuer_revisions: Vec<issuer::Revisions>,
    index: ResourceIndex,
    dependencies: RouteDependencies,
    /// The part of [`Compiled::unreadable`] that the index does not hold.
    problems: BTreeMap<Kind, Vec<String>>,
    defaults: Option<Defaults>,
    /// The key headers of the routes that name none, which share this list.
    default_key_headers: Arc<[KeyHeader]>,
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
    /// Compiles the registry's resources. The cost follows the difference from the registry of `before`.
    pub fn new(registry: &Registry, before: &Self) -> Self {
        let mut next = before.clone();
        let changes = next.index.follow(registry);
        next.follow_index(registry);
        next.defaults = defaults(registry, next.problems_of(Kind::Defaults));
        next.compile_dependencies(registry, before, &changes.kinds);
        let index = next.index.clone();
        let (issuers, revisions, introspections) =
            issuer::compile_all(registry, &index, before, next.problems_of(Kind::Issuer));
        (next.issuers, next.issuer_revisions, next.introspections) = (issuers.into(), revisions, introspections);
        let affects_all = changes.affects_all_policies
            || next.defaults != before.defaults
            || index.table.has_mistaken_guards() != before.index.table.has_mistaken_guards();
        next.compile_routes(registry, changes, affects_all);
        let places = (next.features.credential_headers(), next.features.credential_places());
        let unreadable = next.problems_of(Kind::Suspension);
        next.suspensions = Suspensions::compile(registry, &before.suspensions, places, unreadable);
        next.watches_callers = next.defaults.as_ref().is_some_and(|defaults| defaults.unusual_callers.is_some());
        next.serves_isolated = next.defaults.as_ref().is_some_and(|it| it.when_isolated == Some(WhenIsolated::Serve));
        next.cdn_name = HeaderValue::from_str(&format!("quorate-{}", hex::encode(registry.cluster))).ok();
        next.unreadable = next.list_unreadable();
        next
    }

    /// Whether it is certain that `registry` has the documents that this was compiled from, each in the same team.
    #[must_use]
    pub fn has_documents_of(&self, registry: &Registry) -> bool {
        self.index.documents.ptr_eq(&registry.documents)
            && self.index.teams.has_document_owners_of(registry)
            && self.index.inherited.moved_routes(registry).next().is_none()
    }

    /// These resources with the consumers of `registry`, which must [have the same documents](Self::has_documents_of).
    #[must_use]
    pub fn with_consumers_of(&self, registry: &Registry) -> Self {
        let mut next = self.clone();
        next.index.certificates.follow(registry);
        next.index.teams.follow(registry);
        next.index.inherited.follow(registry);
        next.follow_index(registry);
        next
    }

    /// Finds the route of a plain HTTP request without headers or a query.
    pub fn find(&self, host: &str, path: &str, method: &Method) -> RouteMatch<'_> {
        self.table.find(host, path, method)
    }

    fn follow_index(&mut self, registry: &Registry) {
        self.revision = registry.resources_revision;
        self.table = self.index.table.clone();
        self.consumers_by_certificate = self.index.certificates.clone();
    }

    /// Compiles the kinds of documents that have changed, and reuses their unchanged documents.
    fn compile_dependencies(&mut self, registry: &Registry, before: &Self, changed: &BTreeSet<Kind>) {
        if changed.contains(&Kind::Upstream) {
            let index = self.index.clone();
            self.dependencies.upstreams = upstreams(registry, &index, before, self.problems_of(Kind::Upstream)).into();
            self.upstreams = readable(&self.dependencies.upstreams);
        }
        if changed.contains(&Kind::Limit) {
            self.dependencies.limits = limit::compile_all(registry, before, self.problems_of(Kind::Limit)).into();
            self.limits = readable(&self.dependencies.limits);
        }
        if changed.contains(&Kind::Schema) || changed.contains(&Kind::Api) {
            let unreadable = self.problems_of(Kind::Schema);
            self.dependencies.schemas = schema::compile_all(registry, &before.schemas, unreadable).into();
            self.schemas = readable(&self.dependencies.schemas);
        }
        if changed.contains(&Kind::Listener) {
            self.listeners = listener::listeners(registry, self.problems_of(Kind::Listener)).into();
        }
        if changed.contains(&Kind::Certificate) {
            self.certificates = certificate::certificates(registry, self.problems_of(Kind::Certificate)).into();
        }
    }

    /// Empties the list of a kind's unreadable documents, for a new compilation to fill.
    fn problems_of(&mut self, kind: Kind) -> &mut Vec<String> {
        let problems = self.problems.entry(kind).or_default();
        problems.clear();
        problems
    }

    fn list_unreadable(&self) -> Vec<String> {
        let policies = self.index.policies.unreadable.iter().map(|(name, reason)| format!("policy {name}: {reason}"));
        let routes = self.index.unreadable_routes.iter().map(|(name, reason)| format!("route {name}: {reason}"));
        self.problems.values().flatten().cloned().chain(policies).chain(routes).collect()
    }
}

/// The readable ones among compiled documents.
fn readable<K, T>(all: &[(K, Read<T>)]) -> Arc<[Arc<T>]> {
    all.iter().filter_map(|(_, one)| one.as_ref().ok().cloned()).collect()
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
    index: &ResourceIndex,
    before: &Compiled,
    unreadable: &mut Vec<String>,
) -> Vec<(Name, Read<CompiledUpstream>)> {
    let known: HashMap<&Name, &Arc<CompiledUpstream>> =
        before.upstreams.iter().map(|upstream| (&upstream.name, upstream)).collect();
    registry
        .documents_of(Kind::Upstream)
        .map(|(name, document)| {
            // With other targets it is a new upstream, which does not inherit the open connections.
            let team = index.teams.targets_of(Kind::Upstream, name);
            let is_same = team == before.index.teams.targets_of(Kind::Upstream, name);
            if let Some(upstream) = known.get(name).filter(|upstream| is_same && upstream.revision == document.revision)
            {
                return (name.clone(), Ok((*upstream).clone()));
            }
            let compiled = resource_set::stored(Kind::Upstream, name, document).and_then(|resource| match resource {
                Resource::Upstream(upstream) => CompiledUpstream::new(name, document.revision, &upstream, team),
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

#[cfg(test)]
mod sequences;
#[cfg(test)]
mod tests;
