//! The second stage, who calls and whether they may, and what it makes of a request: one that has a route.

use crate::{
    caching::{CacheQuestion, CacheTarget},
    context::RequestContext,
    exchange,
    filter::ActiveMasks,
    firewall,
    forward::{self, Upload, UploadBody, UpstreamPool},
    habits,
    in_flight::RevocationGuard,
    listen::{client_body::ClientBody, connection::Connection},
    suspension, translate,
    validate::{self, RequestBody},
    worker::{RouteState, Snapshot, Worker},
};
use access::{
    Access, AccessRequest, Caller, CredentialPlace, Identity, PendingCredential, Presented, Rules, Stage,
    problem::{ProblemType, Rejection},
    target::{self, RequestTarget},
};
use http::{HeaderMap, HeaderValue, Method, Uri, header, request::Parts};
use http_body::Body as _;
use resources::{
    compile::CompiledRoute,
    document::{Balance, Per},
    subject::{self, SubjectInputs},
};
use std::sync::Arc;

/// A request that the policies let pass, and what the stages after that go by.
pub(crate) struct RoutedRequest<'s> {
    pub(crate) route: &'s CompiledRoute,
    pub(crate) state: &'s RouteState,
    /// Where it goes; none if the gateway answers by itself.
    pub(crate) pool: Option<&'s Arc<UpstreamPool>>,
    /// None on a route that is open.
    pub(crate) identity: Option<Identity>,
    /// Where the credential stood.
    pub(crate) credential: CredentialPlace<'s>,
    /// Ends the request with its credential, if the route wants that.
    pub(crate) guard: Option<RevocationGuard>,
    /// As the client named the host, port included.
    pub(crate) authority: HeaderValue,
    /// Path and query for the upstream.
    pub(crate) uri: Uri,
    /// The most that its body may have.
    pub(crate) bytes_max: u64,
    /// What the client asks for, if that can be stored or can change what is.
    pub(crate) cache_target: Option<Box<CacheTarget>>,
}

/// Why a request does not go on.
pub(crate) enum Unauthorized {
    Rejected(Rejection),
    /// Something must be found out about the credential first.
    Unresolved(Box<PendingCredential>),
    /// The credential may stand in the body, which was not read yet.
    Unread,
}

impl From<Rejection> for Unauthorized {
    fn from(rejection: Rejection) -> Self {
        Self::Rejected(rejection)
    }
}

/// Finds the route and the caller of a request, and asks the policies.
///
/// # Errors
/// If they do not let it pass, or not yet.
pub(crate) fn authorize<'s>(
    context: &mut RequestContext,
    connection: &'s Connection,
    snapshot: &'s Snapshot,
    target: &RequestTarget<'_>,
    parts: &Parts,
) -> Result<RoutedRequest<'s>, Unauthorized> {
    let worker = &connection.worker;
    let shared = &worker.shared;
    let rules = Rules {
        view: &snapshot.view,
        compiled: &snapshot.plan.compiled,
        cache: Some(&snapshot.plan.decisions),
        tokens: Some(&worker.tokens),
        resolved: Some(&shared.resolver.known),
        proofs: Some(&shared.proofs),
        is_exchange: context.exchange.is_some(),
        has_lease: context.has_lease,
    };
    let certificate = connection.tls.as_ref().and_then(|tls| tls.client.as_ref());
    let request = AccessRequest {
        target,
        method: &parts.method,
        presented: Presented::Headers(&parts.headers),
        scheme: connection.scheme(),
        client: context.client,
        certificate,
    };
    let Access { route, identity, credential, .. } = match access::decide(rules, request, || shared.clock.time().wall) {
        Ok(access) => access,
        Err(mut denied) => {
            let pending = denied.pending.take();
            let rejection = context.denied(*denied);
            return Err(match pending {
                Some(pending) => Unauthorized::Unresolved(pending),
                None if exchange::brings_credential(context, &rejection) => Unauthorized::Unread,
                None => Unauthorized::Rejected(suspension::check_caller(context).err().unwrap_or(rejection)),
            });
        }
    };
    context.stage = Stage::Authorize;
    context.route = Some(route.index);
    context.masks = ActiveMasks::of(route, identity.as_ref(), &request);
    if let Some(identity) = &identity {
        context.identified(identity);
        suspension::check_caller(context)?;
        if snapshot.plan.compiled.watches_callers {
            habits::note(context);
        }
    }
    // From here on, whatever this worker is told of the credential finds the request. There is no await between the reading
    // of the view and this.
    let is_guarded = route.cuts_on_revoke && (identity.is_some() || certificate.is_some());
    let guard = is_guarded.then(|| {
        let credential = identity.as_ref().map(|identity| identity.credential.clone());
        worker.in_flight.guard(credential, certificate.map(|shown| shown.sha256), connection.id)
    });
    let unavailable = || Rejection::new(ProblemType::RouteUnavailable, "a document that it needs cannot be read");
    let state = snapshot.plan.route_states.get(route.index).ok_or_else(unavailable)?;
    let uri = match route.rewritten(&target.path) {
        Some(path) => target::upstream_uri(&parts.uri, &path),
        None => target::upstream_uri(&parts.uri, &target.path),
    };
    let may_matter = snapshot.plan.has_cache && (route.cache.is_some() || !parts.method.is_safe());
    let mut routed = RoutedRequest {
        route,
        state,
        pool: None,
        identity,
        credential,
        guard,
        authority: target.authority.clone(),
        uri: uri.ok_or(Rejection::new(ProblemType::BadRequest, "path"))?,
        bytes_max: route.body_bytes_max.unwrap_or(shared.settings.caps.body_bytes_max),
        cache_target: may_matter.then(|| Box::new(CacheTarget::new(shared, target, &parts.uri))),
    };
    if !matches!(route.upstream, Ok(None)) {
        let choice = || match route.split_by() {
            Some(by) => hash(by.per(), &routed.traits(context, &parts.headers), worker),
            None => worker.random.next(),
        };
        routed.pool = Some(state.pool(&snapshot.view.registry, choice).ok_or_else(unavailable)?);
    }
    Ok(routed)
}

impl RoutedRequest<'_> {
    /// What limits and targets can go by.
    pub(crate) fn traits<'r>(&'r self, context: &RequestContext, headers: &'r HeaderMap) -> SubjectInputs<'r> {
        let token = self.identity.as_ref().and_then(Identity::token);
        SubjectInputs {
            key: context.key,
            consumer: self.caller().and_then(Caller::consumer),
            subject: token.and_then(|known| known.subject()).map(|subject| &**subject),
            token: token.map(|known| &known.token),
            route: &self.route.name,
            client: context.client,
            headers,
        }
    }

    pub(crate) fn caller(&self) -> Option<&Caller> {
        self.identity.as_ref().map(|identity| &identity.caller)
    }

    /// Refuses a body that says that it is too long.
    pub(crate) fn check_length(&self, headers: &HeaderMap, incoming: Option<&ClientBody>) -> Result<(), Rejection> {
        let Some(incoming) = incoming.filter(|incoming| !incoming.is_end_stream()) else { return Ok(()) };
        let bytes_max = self.bytes_max;
        let declared = headers.get(header::CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
        if declared.or(incoming.size_hint().exact()).is_some_and(|length| length > bytes_max) {
            let detail = format!("the most is {bytes_max} bytes");
            return Err(
                Rejection::new(ProblemType::RequestTooLarge, "Content-Length is over the limit").telling(detail)
            );
        }
        Ok(())
    }

    fn reads_cache(&self, method: &Method) -> bool {
        self.route.cache.is_some() && matches!(*method, Method::GET | Method::HEAD)
    }

    /// Refuses a request whose upstream is known to have no room for it. One that the cache may answer goes on.
    pub(crate) fn check_throttle(&self, context: &RequestContext, method: &Method) -> Result<(), Rejection> {
        match self.pool.filter(|_| !self.reads_cache(method)).and_then(|pool| pool.targets().throttle()) {
            Some(throttle) => throttle.check(context),
            None => Ok(()),
        }
    }

    /// A number that requests share which are to go to the same target, where the upstream wants that.
    pub(crate) fn affinity(&self, context: &RequestContext, pool: &UpstreamPool, headers: &HeaderMap) -> u64 {
        let Balance::Hash(per) = &pool.upstream().balance else { return 0 };
        hash(std::slice::from_ref(per), &self.traits(context, headers), &context.connection.worker)
    }

    /// Whether something must look at the request's body.
    pub(crate) fn is_inspected(&self) -> bool {
        self.state.firewall.is_some() || self.route.validation.is_some() || self.route.translation().is_some()
    }

    /// Looks at what the request carries. `read` is its body, if that was read before. Its body as it will be sent on.
    ///
    /// # Errors
    /// If the route does not take it.
    pub(crate) async fn inspect(
        &self,
        context: &mut RequestContext,
        parts: &mut Parts,
        incoming: &mut Option<ClientBody>,
        mut read: Option<UploadBody>,
    ) -> Result<UploadBody, Rejection> {
        let (bytes_max, guard) = (self.bytes_max, self.guard.as_ref());
        if let Some(firewall) = &self.state.firewall {
            let request = RequestBody { parts, incoming, read, bytes_max, guard };
            read = Some(firewall::inspect(context, firewall, &self.authority, request).await?);
        }
        if let Some(validation) = &self.route.validation {
            let request = RequestBody { parts, incoming, read, bytes_max, guard };
            read = Some(validate::validate(context, validation, request).await?);
        }
        let mut body = read.unwrap_or_else(|| upload(context, incoming.take(), bytes_max, guard));
        translate::request(context, self.route, parts, &mut body, guard).await?;
        Ok(body)
    }

    /// What to ask the cache, if it may have the answer. `parts` is the head for the upstream.
    pub(crate) fn cache_question<'r>(
        &'r self,
        pool: &'r Arc<UpstreamPool>,
        parts: &'r mut Parts,
    ) -> Option<CacheQuestion<'r>> {
        let target = self.cache_target.as_ref().filter(|_| self.reads_cache(&parts.method))?;
        let (method, headers) = (&parts.method, &mut parts.headers);
        Some(CacheQuestion { route: self.route, pool, target, caller: self.caller(), method, uri: &self.uri, headers })
    }
}

/// A number that requests share which have this in common; if they lack it, those of one address.
fn hash(per: &[Per], traits: &SubjectInputs<'_>, worker: &Worker) -> u64 {
    let mut subject = worker.scratch.lock();
    subject::encode(per, traits, &mut subject);
    if subject.is_empty() {
        subject::encode(&[Per::Ip], traits, &mut subject);
    }
    forward::affinity(&subject)
}

/// The body as it will be sent on.
pub(crate) fn upload(
    context: &mut RequestContext,
    incoming: Option<ClientBody>,
    bytes_max: u64,
    guard: Option<&RevocationGuard>,
) -> UploadBody {
    let Some(incoming) = incoming.filter(|incoming| !incoming.is_end_stream()) else { return UploadBody::empty() };
    let upload = Arc::new(Upload::default());
    context.upload = Some(Arc::clone(&upload));
    let client = (Arc::clone(&context.connection), context.stream.clone());
    UploadBody::new(incoming, upload, bytes_max, client, guard.cloned())
}
