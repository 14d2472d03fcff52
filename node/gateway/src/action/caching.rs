//! The cache stage, between the limits and the upstream, for routes with `cache`. It serves a cached response or
//! fetches a new one. The `cache` crate decides what may be stored and builds responses from it; this module decides
//! which callers get them.
//!
//! **Content.** The cache stores what the upstream sent, before the route changes or masks anything. Each caller's own
//! rules and masks are then applied, as to a fresh response. A caller whose responses are masked never gets one that
//! was fetched for an unmasked caller, because such a request lets the upstream compress.
//!
//! **Audience.** Two callers share a response only if it is marked `public`, the route is `shared`, or neither caller
//! is identified to the upstream. Everything else by which an upstream can tell callers apart is part of the key: see
//! [`audience`]. So are the revisions of the route and the upstream, so that no response outlives the rules under which
//! it was fetched.
//!
//! All workers share one store. A purge does not search the store: each request compares the revision at which a cached
//! response was fetched with the purges in its own view.

mod audience;
mod filling;
mod refresh;
mod search;

pub(crate) use search::find;

use crate::{
    action::credentials::ForwardedKey,
    forward::UpstreamPool,
    io::held::HeldBytes,
    message::ResponseContent,
    request::context::RequestContext,
    state::{
        cache::{
            CacheUse,
            flights::{FetchGuard, FetchProgress},
            invalidations::OutdatedUrl,
        },
        worker::{Shared, Worker},
    },
};
use access::{
    Caller,
    problem::{ProblemType, Rejection},
    target::RequestTarget,
};
use bytes::Bytes;
use cache::{CacheKey, CacheRules, CachedResponse, FetchedResponse, ServedResponse, TargetDigest, invalidated_by};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, Uri, header};
use http_body::Body as _;
use machine::Name;
use reasons::Reason;
use resources::compile::CompiledRoute;
use std::sync::Arc;
use strict_http::path;

const CACHE_STATUS: HeaderName = HeaderName::from_static("cache-status");

/// A request, as the upstream would get it.
pub(crate) struct CacheLookup<'r> {
    pub(crate) route: &'r CompiledRoute,
    pub(crate) pool: &'r Arc<UpstreamPool>,
    pub(crate) target: &'r CacheTarget,
    pub(crate) caller: Option<&'r Caller>,
    /// Tells the caller from an earlier one with the same name.
    pub(crate) caller_revision: u64,
    /// The headers whose values the route computes for each request.
    pub(crate) keyed: &'r [HeaderName],
    /// The key that the upstream gets. It is not among `headers`, whose values the cache may store.
    pub(crate) forwarded_key: Option<&'r ForwardedKey>,
    pub(crate) method: &'r Method,
    /// The URI for the upstream.
    pub(crate) uri: &'r Uri,
    /// Mutable because the cache may change the conditions sent to the upstream.
    pub(crate) headers: &'r mut HeaderMap,
}

/// The request target, as the client named it.
pub(crate) struct CacheTarget {
    digest: TargetDigest,
    pub(crate) host: Box<str>,
    pub(crate) path: Box<str>,
}

impl CacheTarget {
    /// A URL on the same host.
    pub(crate) fn url(&self, path: &str, query: Option<&str>) -> OutdatedUrl {
        OutdatedUrl { host: self.host.to_string(), path: path.to_owned(), query: query.map(str::to_owned) }
    }

    pub(crate) fn new(shared: &Shared, target: &RequestTarget<'_>, uri: &Uri) -> Self {
        let path = cache::folded_path(&target.path);
        let digest = shared.cache.keys.target(&target.host, &path, uri.query());
        Self { digest, host: (*target.host).into(), path: path.into() }
    }
}

/// The result of a cache lookup.
pub(crate) enum CacheDecision {
    /// Send this response to the client.
    Answer(Box<Response<ResponseContent>>),
    /// Forward the request, and pass the response to [`CacheFetch::settle`].
    Fetch(Box<CacheFetch>),
}

/// The cache's state for a request that goes to the upstream.
pub(crate) struct CacheFetch {
    question: CacheFillContext,
    /// The client's own conditions, which the upstream does not get.
    conditions: Option<HeaderMap>,
    /// The cached response being revalidated.
    stale: Option<Arc<CachedResponse>>,
    /// `None` if the response is not to be stored.
    pub(crate) fetching: Option<FetchGuard>,
    may_store: bool,
}

/// The request data needed to store its response.
pub(crate) struct CacheFillContext {
    rules: Arc<CacheRules>,
    pub(crate) route: Name,
    /// The key for callers with the same identity.
    pub(crate) own: CacheKey,
    /// The key for all callers.
    pub(crate) shared: CacheKey,
    /// The headers that carry credentials.
    credentials: Arc<[HeaderName]>,
    /// The request headers as sent to the upstream, without conditions.
    pub(crate) request: HeaderMap,
    asked_ms: u64,
    pub(crate) revision: u64,
    /// Whether the request holds a place of a limit on requests in flight. No fetch may then outlast it.
    holds_place: bool,
}

/// Serves a stale response in place of an upstream failure, if that is allowed.
fn serve_stale_on_error(
    context: &mut RequestContext,
    stale: &CachedResponse,
    conditions: Option<&HeaderMap>,
    now_ms: u64,
) -> Option<Response<ResponseContent>> {
    stale.may_replace_error(now_ms).then(|| {
        context.record.cached = Some(CacheUse::Stale);
        answer(stale.answer(conditions, now_ms), &format!("quorate; hit; ttl={}; detail=error", stale.ttl_s(now_ms)))
    })
}

/// Builds the client's response from a cached one, with `Cache-Status` (RFC 9211).
fn answer(answer: ServedResponse, status: &str) -> Response<ResponseContent> {
    let ServedResponse { status: code, headers, body } = answer;
    let mut response = Response::new(ResponseContent::whole(body));
    *response.status_mut() = code;
    *response.headers_mut() = headers;
    say(response.headers_mut(), status);
    response
}

/// Appends this cache's `Cache-Status` to those of other caches.
pub(crate) fn say(headers: &mut HeaderMap, status: &str) {
    if let Ok(status) = HeaderValue::from_str(status) {
        headers.append(CACHE_STATUS, status);
    }
}

impl CacheFetch {
    /// Handles an upstream failure. Returns a stale response to serve in place of the error, if there is one.
    pub(crate) fn failed(
        self,
        context: &mut RequestContext,
        rejection: &Rejection,
    ) -> Option<Response<ResponseContent>> {
        let is_of_upstream =
            matches!(rejection.problem, ProblemType::UpstreamUnavailable { .. } | ProblemType::UpstreamTimeout);
        if !is_of_upstream {
            return None;
        }
        if let Some(fetching) = &self.fetching {
            fetching.tell(FetchProgress::Failed(rejection.problem, rejection.reason));
        }
        let now_ms = context.connection.worker.shared.clock.time().wall.0;
        serve_stale_on_error(context, self.stale.as_deref()?, self.conditions.as_ref(), now_ms)
    }

    /// Stores the upstream's response, or renews the cached one from it. The response head must already be cleaned for
    /// the client.
    pub(crate) fn settle(
        mut self: Box<Self>,
        context: &mut RequestContext,
        answer: Response<ResponseContent>,
    ) -> Response<ResponseContent> {
        // Over HTTP/2, another request may have logged in since the lookup.
        self.may_store &= !context.connection.pinned.has_login();
        let worker = Arc::clone(&context.connection.worker);
        let now_ms = worker.shared.clock.time().wall.0;
        if answer.status().is_server_error()
            && let Some(stale) = &self.stale
            && let Some(replaced) = serve_stale_on_error(context, stale, self.conditions.as_ref(), now_ms)
        {
            if let Some(fetching) = &self.fetching {
                fetching
                    .tell(FetchProgress::Failed(ProblemType::UpstreamUnavailable { sent: true }, Reason::ServerError));
            }
            return replaced;
        }
        let (conditions, holds_place) = (self.conditions.clone(), self.question.holds_place);
        let client = context.facts.counted_client();
        match self.keep(&worker, client, answer, now_ms) {
            StoreResult::Renewed(response, is_stored) => {
                context.record.cached = Some(CacheUse::Revalidated);
                let stored = if is_stored { "; stored" } else { "" };
                let status = format!("quorate; fwd=stale; fwd-status=304{stored}");
                self::answer(response.answer(conditions.as_ref(), now_ms), &status)
            }
            StoreResult::Stored(response, mut answer) => {
                let known = conditions.and_then(|conditions| response.answer_if_known(&conditions, now_ms));
                if let Some(known) = known.filter(|_| !holds_place) {
                    // The upstream body is read to its end without the client.
                    return self::answer(known, "quorate; fwd=miss; stored");
                }
                say(answer.headers_mut(), "quorate; fwd=miss; stored");
                *answer
            }
            StoreResult::Nothing(reason, mut answer) => {
                let status = match (context.record.cached, reason) {
                    (Some(CacheUse::Bypass), _) => "quorate; fwd=bypass".to_owned(),
                    (_, "") => "quorate; fwd=miss".to_owned(),
                    (_, reason) => format!("quorate; fwd=miss; detail={reason}"),
                };
                say(answer.headers_mut(), &status);
                *answer
            }
        }
    }

    /// Stores a response, or renews the cached one.
    fn keep(
        self,
        worker: &Arc<Worker>,
        client: Option<std::net::IpAddr>,
        answer: Response<ResponseContent>,
        now_ms: u64,
    ) -> StoreResult {
        let Self { question, stale, fetching, may_store, .. } = self;
        let cache = &worker.shared.cache;
        let fetched = FetchedResponse {
            request: &question.request,
            status: answer.status(),
            headers: answer.headers(),
            asked_ms: question.asked_ms,
            received_ms: now_ms,
            revision: question.revision,
        };
        let is_outdated = fetching.as_ref().is_some_and(FetchGuard::is_outdated);
        let is_temporary = answer.status().is_server_error()
            || matches!(answer.status(), StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS);
        let replaced = stale.clone().filter(|_| !is_temporary).map(|response| ReplacedResponse {
            shared: Arc::clone(&worker.shared),
            key: question.place(&response),
            response: Some(response),
        });
        if let Some(stale) = stale.filter(|_| answer.status() == StatusCode::NOT_MODIFIED) {
            let (response, is_storable) = stale.renewed(&question.rules, fetched);
            let is_stored = is_storable && !is_outdated;
            if is_stored {
                cache.insert(question.place(&response), question.route.as_str(), response.clone(), fetching.as_ref());
            }
            if let Some(fetching) = fetching {
                fetching.tell(if is_stored { FetchProgress::Stored } else { FetchProgress::NotStored });
            }
            drop(answer);
            return StoreResult::Renewed(Box::new(response), is_stored);
        }
        if !may_store {
            return StoreResult::Nothing("", Box::new(answer));
        }
        let bytes_max = cache.store.read().response_bytes_max();
        let length = fetched.headers.get(header::CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
        let stored = match CachedResponse::new(&question.rules, fetched) {
            Ok(_) if length.is_some_and(|length: usize| length > bytes_max) => Err("too-large"),
            Ok(response) => Ok(response),
            Err(refused) => Err(refused.0),
        };
        let response = match stored {
            Ok(response) => response,
            Err(reason) => {
                // A server error says nothing about whether later responses are cacheable.
                if !answer.status().is_server_error() {
                    cache.pass(question.own, now_ms);
                }
                if let Some(fetching) = fetching {
                    fetching.tell(FetchProgress::NotStored);
                }
                return StoreResult::Nothing(reason, Box::new(answer));
            }
        };
        if let Some(fetching) = &fetching {
            fetching.tell(FetchProgress::Answering);
        }
        let held = HeldBytes::new(&worker.shared.held_bodies, client);
        let (head, incoming) = answer.into_parts();
        if incoming.is_end_stream() {
            let response = response.with_body(Bytes::new());
            if !is_outdated {
                cache.insert(question.place(&response), question.route.as_str(), response.clone(), fetching.as_ref());
            }
            if let Some(fetching) = fetching {
                fetching.tell(FetchProgress::Stored);
            }
            let answer = Response::from_parts(head, ResponseContent::whole(Bytes::new()));
            return StoreResult::Stored(Box::new(response), Box::new(answer));
        }
        let (body, source) = filling::pipe(incoming, held, bytes_max, question.holds_place);
        let key = question.place(&response);
        tokio::spawn(store(Arc::clone(&worker.shared), source, key, question, response.clone(), fetching, replaced));
        StoreResult::Stored(Box::new(response), Box::new(Response::from_parts(head, ResponseContent::stream(body))))
    }
}

/// A stale response that the upstream has replaced. It is withdrawn when the fetch ends, because the new one may be
/// stored under another key or, like a 403, not at all.
struct ReplacedResponse {
    shared: Arc<Shared>,
    key: CacheKey,
    /// `None` if the new response broke off, which is what `stale_if_error` is for.
    response: Option<Arc<CachedResponse>>,
}

impl Drop for ReplacedResponse {
    fn drop(&mut self) {
        if let Some(response) = &self.response {
            self.shared.cache.store.write().withdraw(&self.key, response);
        }
    }
}

/// The result of trying to store a response.
enum StoreResult {
    /// The cached response is still valid. The flag says whether the renewed version was stored.
    Renewed(Box<CachedResponse>, bool),
    /// The response will be stored once its body has arrived.
    Stored(Box<CachedResponse>, Box<Response<ResponseContent>>),
    /// Not stored, with a one-word reason. The reason is empty if storing was ruled out before the fetch.
    Nothing(&'static str, Box<Response<ResponseContent>>),
}

/// Reads a response to its end and stores it.
async fn store(
    shared: Arc<Shared>,
    source: filling::FillSource,
    key: CacheKey,
    question: CacheFillContext,
    response: CachedResponse,
    fetching: Option<FetchGuard>,
    mut replaced: Option<ReplacedResponse>,
) {
    let now_ms = || shared.clock.time().wall.0;
    let too_long = || {
        drop(replaced.take());
        shared.cache.pass(question.own, now_ms());
        if let Some(fetching) = &fetching {
            fetching.tell(FetchProgress::NotStored);
        }
    };
    let body = source.read(too_long).await;
    if let (None, Some(replaced)) = (&body, &mut replaced) {
        replaced.response = None;
    }
    let is_outdated = fetching.as_ref().is_some_and(FetchGuard::is_outdated);
    if let Some(body) = body.filter(|_| !is_outdated) {
        shared.cache.insert(key, question.route.as_str(), response.with_body(body), fetching.as_ref());
        if let Some(fetching) = &fetching {
            fetching.tell(FetchProgress::Stored);
        }
    }
}

impl CacheFillContext {
    /// The key under which to store a response.
    fn place(&self, response: &CachedResponse) -> CacheKey {
        if response.is_public(self.credentials.iter().cloned()) { self.shared } else { self.own }
    }
}

/// Handles a request that may have been a write: invalidates its target and the URLs that its response names.
///
/// `answered` is `None` if the upstream did not respond. The write may have happened even then.
pub(crate) fn written(
    context: &RequestContext,
    route: &CompiledRoute,
    method: &Method,
    target: &CacheTarget,
    uri: &Uri,
    answered: Option<&Response<ResponseContent>>,
) {
    let (cache, compiled) = (&context.connection.worker.shared.cache, &context.record.snapshot.plan.compiled);
    let asked = uri.path_and_query().map_or("/", |asked| asked.as_str());
    let (status, headers) = answered.map_or((StatusCode::OK, None), |answer| (answer.status(), Some(answer.headers())));
    let empty = HeaderMap::new();
    let Some(named) = invalidated_by(method, status, &target.host, asked, headers.unwrap_or(&empty)) else { return };
    let own = target.url(&target.path, uri.query());
    let named = named.iter().filter_map(|changed| {
        let canonical = path::canonical(&changed.path).ok()?;
        compiled
            .may_affect(route, &target.host, &canonical.path)
            .then(|| target.url(&canonical.path, changed.query.as_deref()))
    });
    for url in std::iter::once(own).chain(named) {
        cache.outdate_everywhere(url);
    }
}
