//! The access decision for one request.

use crate::{
    authorize::{self, DecisionCache, RequestFacts},
    identify::{self, ClientCertificate, CredentialLocation, Identity, KeyCache, Presented, TokenCache, Unidentified},
    lookup::RouteLookup,
    mcp::{self, McpMessage},
    method_parameter,
    pending::{PendingCredential, ResolvedCredentials},
    problem::{ProblemType, Rejection},
    readings::{self, ReadingError},
    target::{self, RequestTarget},
};
use http::{HeaderMap, Method};
use machine::{View, Wall};
use parking_lot::Mutex;
use policy::PolicyDecision;
use reasons::Reason;
use resources::{
    compile::{Compiled, CompiledRoute},
    document::Destination,
    route::conditions::{ConditionInputs, ConditionalPath, RequestReadings},
    table::RouteMatch,
};
use std::{net::IpAddr, sync::Arc};
use tokens::{TokenError, dpop::Replays};

/// A stage of request processing. The last stage that a request reaches is the one that decided it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// Matching a route.
    Route,
    /// Identifying the caller.
    Identify,
    /// Evaluating policies.
    Authorize,
    /// Checking rate limits.
    Limit,
    /// Asking the route's authorization service.
    ForwardAuth,
    /// Validating the body against the route's requirements.
    Validate,
    /// Searching for attacks with the firewall rules.
    Firewall,
    /// Waiting until the request's line of the access log is on disk.
    Log,
    /// The request is admitted.
    Forward,
}

/// The state that requests are decided against: a snapshot of the cluster state and its compiled form.
#[derive(Clone, Copy)]
pub struct Rules<'s> {
    /// Keys and consumers.
    pub view: &'s View,
    /// Routes and their policies.
    pub compiled: &'s Compiled,
    /// The decision cache. With `None`, policies are always evaluated and [`Access::policy`] holds the result.
    pub cache: Option<&'s Mutex<DecisionCache>>,
    /// The cache of accepted keys, which must belong to the keys of `view`. With `None`, every key is searched for.
    pub keys: Option<&'s Mutex<KeyCache>>,
    /// The cache of verified tokens. With `None`, every signature is checked.
    pub tokens: Option<&'s Mutex<TokenCache>>,
    /// Results for credentials that cannot be checked synchronously. With `None`, such credentials are rejected.
    pub resolved: Option<&'s ResolvedCredentials>,
    /// Proofs of possession that were already used. With `None`, no proof is accepted.
    pub proofs: Option<&'s Mutex<Replays>>,
    /// Whether the credential came in the body of a token exchange, where it may be a SAML assertion.
    pub is_exchange: bool,
    /// Whether the node held a valid lease when the request began. Without a lease it serves only routes that allow
    /// this.
    pub has_lease: bool,
}

/// The parts of a request that the decision reads.
#[derive(Clone, Copy)]
pub struct AccessRequest<'r> {
    /// The host and path.
    pub target: &'r RequestTarget<'r>,
    /// The HTTP method.
    pub method: &'r Method,
    /// The credential.
    pub presented: Presented<'r>,
    /// The headers, for the conditions of routes.
    pub headers: &'r HeaderMap,
    /// `http` or `https`: the scheme that the client used, to this gateway or to a trusted proxy.
    pub scheme: &'r str,
    /// Whether the peer is a trusted proxy.
    pub is_trusted: bool,
    /// The client's address.
    pub client: IpAddr,
    /// The certificate that the client presented in the TLS handshake.
    pub certificate: Option<&'r Arc<ClientCertificate>>,
    /// The message to an MCP server, once the body has been read.
    pub mcp: Option<&'r McpMessage>,
}

/// A permitted request.
#[derive(Debug)]
pub struct Access<'s> {
    /// The matched route.
    pub route: &'s CompiledRoute,
    /// The caller, or `None` if it is anonymous or the route is open.
    pub identity: Option<Identity>,
    /// Where in the request the credential was found.
    pub credential: CredentialLocation<'s>,
    /// The other paths that an upstream may read the request's as. They are permitted too.
    pub other_paths: Box<[String]>,
    /// The policy decision, if policies were evaluated.
    pub policy: Option<Box<PolicyDecision>>,
}

/// A rejected request, with what was known about it at that point.
#[derive(Debug)]
pub struct Denied {
    /// The stage that rejected the request.
    pub stage: Stage,
    /// The rejection to send to the client.
    pub rejection: Rejection,
    /// Index into [`Compiled::routes`], if a route matched.
    pub route: Option<usize>,
    /// The caller, if identified.
    pub identity: Option<Identity>,
    /// The token error, if a token was presented and rejected.
    pub token: Option<TokenError>,
    /// The key, if its secret was right but it is no longer valid.
    pub invalid_key: Option<crate::UsedKey>,
    /// A credential that must be resolved before the caller can be identified. If set, the rejection is not final.
    pub pending: Option<Box<PendingCredential>>,
    /// The policy decision, if policies were evaluated.
    pub policy: Option<Box<PolicyDecision>>,
}

impl<'s> Rules<'s> {
    /// The rules for a request that is not sent: a node with a lease, and no caches.
    pub(crate) const fn uncached(view: &'s View, compiled: &'s Compiled) -> Self {
        Self {
            view,
            compiled,
            cache: None,
            keys: None,
            tokens: None,
            resolved: None,
            proofs: None,
            is_exchange: false,
            has_lease: true,
        }
    }
}

impl<'r> AccessRequest<'r> {
    /// The route that stands for a canonical path while the caller is unknown: conditions on the caller fail.
    #[inline]
    #[must_use]
    pub fn route_at<'c>(&self, compiled: &'c Compiled, path: &str) -> RouteMatch<'c> {
        self.route_with(compiled, path, &mut None)
    }

    /// Most lookups meet no condition, and then build no `inputs`.
    #[inline]
    pub(crate) fn route_with<'c>(
        &self,
        compiled: &'c Compiled,
        path: &str,
        inputs: &mut Option<ConditionInputs<'r>>,
    ) -> RouteMatch<'c> {
        let check = |route: &'c ConditionalPath| route.check(path, inputs.get_or_insert_with(|| self.inputs()));
        compiled.table.find_by(self.target.route_host(), path, self.method, check)
    }

    /// The route of the request that this CORS preflight announces. The values of its headers are unknown, so a route
    /// that tests them is taken only if it allows the `origin`.
    #[must_use]
    pub fn announced_route<'c>(&self, compiled: &'c Compiled, origin: &http::HeaderValue) -> RouteMatch<'c> {
        let inputs = self.inputs();
        compiled.table.find_by(self.target.route_host(), &self.target.path, self.method, |route| {
            let cors = compiled.routes.get(route.route).and_then(|route| route.cors.as_ref());
            route.check_preflight(&self.target.path, &inputs, cors.is_some_and(|cors| cors.allows(origin)))
        })
    }

    pub(crate) fn inputs(&self) -> ConditionInputs<'r> {
        ConditionInputs {
            headers: Some(self.headers),
            query: self.target.query,
            is_tls: self.scheme == "https",
            is_trusted: self.is_trusted,
            readings: RequestReadings::default(),
        }
    }
}

impl Stage {
    /// The stage's name in logs and in `explain`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Route => "route",
            Self::Identify => "identify",
            Self::Authorize => "authorize",
            Self::Limit => "limit",
            Self::ForwardAuth => "forward_auth",
            Self::Validate => "validate",
            Self::Firewall => "firewall",
            Self::Log => "log",
            Self::Forward => "forward",
        }
    }
}

/// Decides a request: route, authenticate, authorize. `now` returns the cluster time and is called only for credentials
/// that can expire.
///
/// # Errors
/// [`Denied`] holds the reason and what was known about the request at that point.
pub fn decide<'s>(
    rules: Rules<'s>,
    request: AccessRequest<'_>,
    now: impl Fn() -> Wall,
) -> Result<Access<'s>, Box<Denied>> {
    let compiled = rules.compiled;
    let lookup = RouteLookup { rules: &rules, request: &request, now: &now };
    let (index, unidentified) = match lookup.own() {
        // Without a lease the snapshot may be stale, so the route might exist after all.
        Err(_) if !rules.has_lease && !compiled.serves_isolated => return Err(Denied::at(None).into()),
        Err(rejection) => return Err(Denied::at(None).because(rejection)),
        Ok(found) => found,
    };
    let Some(route) = compiled.routes.get(index) else {
        return Err(Denied::at(Some(index)).because(Rejection::new(ProblemType::NoRoute, Reason::UnknownRoute)));
    };
    if request.target.query.is_some_and(method_parameter::is_in) {
        return method_parameter::decide(lookup, route, unidentified);
    }
    if route.mcp().is_some() {
        return mcp::decide(lookup, route, unidentified);
    }
    decide_on(lookup, (route, index), unidentified)
}

/// Authenticates and authorizes a request on `route`. `found` is the index that the lookup has returned: that of `route`,
/// or of its base route if `route` is a group of tools.
#[inline(always)]
pub(crate) fn decide_on<'s>(
    lookup: RouteLookup<'_, '_>,
    (route, found): (&'s CompiledRoute, usize),
    unidentified: Option<Unidentified>,
) -> Result<Access<'s>, Box<Denied>> {
    let RouteLookup { rules, request, now } = lookup;
    let (compiled, index) = (rules.compiled, route.index);
    let mut denied = Denied::at(Some(index));
    if !rules.has_lease && !route.serves_isolated {
        return Err(denied.into());
    }
    // An exchange moves its credential into a header, which a condition may test. Only an exchange accepts assertions.
    if rules.is_exchange && !matches!(route.destination(), Destination::Exchange(_)) {
        let rejection = Rejection::new(ProblemType::BadRequest, Reason::AmbiguousMatch);
        return Err(denied.because(rejection.telling("the credential in the form selects another route")));
    }
    let (readings, unidentified) = match readings::find(lookup, (route, found)) {
        Ok(readings) => (readings, unidentified),
        Err(ReadingError::Path(error)) => return Err(denied.because(target::rejected_path(error))),
        Err(ReadingError::Caller(error)) => (Vec::new(), unidentified.or(Some(error))),
    };
    if route.upstream.is_err() {
        return Err(denied.because(Rejection::new(ProblemType::RouteUnavailable, Reason::UnreadableDocument)));
    }

    denied.stage = Stage::Identify;
    if request.certificate.is_some_and(|shown| rules.view.registry.is_certificate_revoked(&shown.sha256)) {
        return Err(denied.because(Rejection::new(ProblemType::Unauthenticated, Reason::RevokedCertificate)));
    }
    let (identity, credential) = match unidentified.map_or_else(|| identify::identify(rules, route, request, now), Err)
    {
        Ok(identified) => identified,
        Err(unidentified) => {
            (denied.token, denied.invalid_key) = (unidentified.token, unidentified.key);
            let rejection = unidentified.rejection().challenging(&route.authenticate, &route.key_headers);
            denied.pending = unidentified.pending;
            return Err(denied.because(rejection));
        }
    };

    denied.stage = Stage::Authorize;
    let facts = RequestFacts {
        method: request.method,
        host: &request.target.host,
        path: &request.target.path,
        written_path: None,
        scheme: request.scheme,
        client: request.client,
    };
    let (is_permitted, policy) =
        authorize::is_permitted(rules.view, compiled, rules.cache, route, identity.as_ref(), &facts);
    denied.policy = policy;
    let permitted = if is_permitted {
        match readings.is_empty() {
            true => Ok(Box::default()),
            false => readings::authorize(lookup, route, readings, identity.as_ref(), &facts),
        }
    } else {
        let has_failed = denied.policy.as_ref().is_some_and(|policy| policy.failed_forbid.is_some());
        Err(Rejection::new(
            ProblemType::Forbidden,
            if has_failed { Reason::ForbidFailed } else { Reason::NotPermitted },
        ))
    };
    match permitted {
        Ok(other_paths) => Ok(Access { route, identity, credential, other_paths, policy: denied.policy }),
        // A credential may help an anonymous caller.
        Err(_) if identity.is_none() && route.authenticate.identifies() => {
            let rejection = Rejection::new(ProblemType::Unauthenticated, Reason::NoCredential);
            Err(denied.because(rejection.challenging(&route.authenticate, &route.key_headers)))
        }
        Err(rejection) => {
            denied.identity = identity;
            Err(denied.because(rejection))
        }
    }
}

/// A node without a lease cannot know whether its state is still current.
const ISOLATED: Rejection = Rejection::new(ProblemType::Isolated, Reason::NoLease);

impl Denied {
    /// A request of which only the route is known, rejected because the node has no lease.
    #[inline]
    const fn at(route: Option<usize>) -> Self {
        Self {
            stage: Stage::Route,
            rejection: ISOLATED,
            route,
            identity: None,
            token: None,
            invalid_key: None,
            pending: None,
            policy: None,
        }
    }

    fn because(mut self, rejection: Rejection) -> Box<Self> {
        self.rejection = rejection;
        Box::new(self)
    }
}
