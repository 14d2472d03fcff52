//! Whether the policies still permit a request in flight. Its headers are gone by then, so it keeps its route.

use crate::{
    authorize::{self, DecisionCache, RequestFacts},
    decide::AccessRequest,
    identify::{Caller, CredentialRef, Identity, KnownToken},
    pending::ResolvedCredentials,
};
use http::Method;
use machine::{Name, View};
use parking_lot::Mutex;
use policy::ContextUse;
use resources::compile::{Compiled, CompiledRoute};
use std::{net::IpAddr, sync::Arc};

/// The bytes of text that an unused [`RunningRequest`] keeps. Most hosts and paths are shorter.
const KEPT_BYTES_MAX: usize = 256;

/// What policies read of a request, besides its caller and its address. One value serves request after request, so that
/// filling it does not allocate.
#[derive(Default)]
pub struct RunningRequest {
    method: Method,
    is_https: bool,
    host: String,
    path: String,
    /// The other readings of the path.
    other_paths: Vec<String>,
    /// The base route, if the request is for an MCP server.
    base: Option<Name>,
}

/// One pass over the requests in flight.
pub struct RunningCheck<'c> {
    view: &'c View,
    compiled: &'c Compiled,
    resolved: &'c ResolvedCredentials,
    cache: Mutex<DecisionCache>,
}

impl RunningRequest {
    /// Replaces the contents.
    #[inline]
    pub fn set(&mut self, request: &AccessRequest<'_>, other_paths: &[String], base: Option<&Name>) {
        self.method.clone_from(request.method);
        self.is_https = request.scheme == "https";
        self.host.clear();
        self.host.push_str(&request.target.host);
        self.path.clear();
        self.path.push_str(&request.target.path);
        if !other_paths.is_empty() || !self.other_paths.is_empty() {
            self.other_paths = other_paths.to_vec();
        }
        self.base = base.cloned();
    }

    /// Frees the memory of a long request that has ended.
    pub fn release(&mut self) {
        if self.host.capacity() + self.path.capacity() > KEPT_BYTES_MAX {
            *self = Self::default();
        }
    }
}

impl<'c> RunningCheck<'c> {
    /// A pass that decides by this state.
    #[must_use]
    pub fn new(view: &'c View, compiled: &'c Compiled, resolved: &'c ResolvedCredentials) -> Self {
        Self { view, compiled, resolved, cache: Mutex::default() }
    }

    /// Replaces a request's route by its current version, and returns whether the request has other policies now. If the
    /// route is deleted or no longer has the path, its last policies stay.
    pub fn follow(&self, route: &mut Arc<CompiledRoute>, line: &RunningRequest) -> bool {
        let policies = |route: &CompiledRoute| route.policies.as_ref().map(Arc::as_ptr);
        let current = self.compiled.route_named(&route.name);
        let current = current.filter(|it| !Arc::ptr_eq(it, route) && it.pattern(&line.path).is_some());
        let has_changed = current.is_some_and(|it| policies(it) != policies(route));
        current.into_iter().for_each(|it| route.clone_from(it));
        has_changed || line.base.is_some()
    }

    /// Whether an issuer now describes an opaque token differently.
    #[must_use]
    pub fn has_other_claims(&self, credential: &CredentialRef) -> bool {
        let claims = |known: &KnownToken| known.read_by(ContextUse::Credential);
        credential
            .tokens()
            .any(|known| known.is_introspected() && claims(&self.resolved.latest(known)) != claims(known))
    }

    /// Whether the policies deny a request of `route`, with the roles, attributes and claims that its caller has now.
    #[must_use]
    pub fn denies(
        &self,
        route: &CompiledRoute,
        line: &RunningRequest,
        credential: Option<&CredentialRef>,
        client: IpAddr,
    ) -> bool {
        let identity = credential.and_then(|it| self.identity(it.with_latest_claims(self.resolved)));
        let base = line.base.as_ref().and_then(|name| self.compiled.route_named(name)).map(|base| &**base);
        let scheme = if line.is_https { "https" } else { "http" };
        [route].into_iter().chain(base).any(|route| {
            let identity = identity.as_ref().filter(|_| !route.authenticate.is_open());
            [&line.path].into_iter().chain(&line.other_paths).any(|path| {
                let written_path = Some(line.path.as_str());
                let facts = RequestFacts { method: &line.method, host: &line.host, path, written_path, scheme, client };
                !authorize::is_permitted(self.view, self.compiled, Some(&self.cache), route, identity, &facts).0
            })
        })
    }

    fn identity(&self, credential: CredentialRef) -> Option<Identity> {
        let caller = match credential.each().first()? {
            CredentialRef::Token { known, names_consumer: false } => Caller::Subject(Arc::clone(known.subject()?)),
            first => Caller::Consumer(Arc::clone(self.view.registry.consumers.get(first.counted_consumer()?)?)),
        };
        Some(Identity { caller, credential })
    }
}
