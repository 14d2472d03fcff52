//! Finds out whether a request is served from the cache, fetches its response, or waits for another request's fetch.

use super::{
    CacheDecision, CacheFetch, CacheFillContext, CacheLookup, answer, audience, refresh, serve_stale_on_error,
};
use crate::{
    action::routed::RoutedRequest,
    admission::{timing::Awaited, trace_notes::TracedStage},
    client::in_flight::unless_cancelled,
    request::context::RequestContext,
    state::{
        cache::{
            CacheUse,
            flights::{self, FetchGuard, FetchProgress, FlightResult, FlightRole},
        },
        worker::Worker,
    },
};
use access::problem::{ProblemType, Rejection};
use cache::{CacheCondition, CacheKey, CacheRules, CachedResponse, RequestDirectives, remove_conditions};
use http::{HeaderMap, Method, header};
use reasons::Reason;
use std::{pin::pin, sync::Arc};
use tokio::sync::watch;

/// How many times a request waits for another request's fetch before it fetches on its own.
const WAITS_MAX: usize = 3;

/// One request's use of the cache.
struct CacheSearch<'r> {
    worker: Arc<Worker>,
    /// Its headers lack the conditions.
    question: CacheLookup<'r>,
    rules: &'r Arc<CacheRules>,
    /// The keys for callers with the same identity, and for all callers.
    keys: (CacheKey, CacheKey),
    revision: u64,
    /// The oldest revision whose responses no purge has removed.
    since: u64,
    wishes: RequestDirectives,
    conditions: Option<HeaderMap>,
    is_masked: bool,
    is_part: bool,
    holds_place: bool,
    /// How many more fetches of others it may wait for. At 0 it fetches alone.
    waits_left: usize,
}

/// What a request does next. `stale` is a response that needs revalidation.
enum CacheStep {
    Serve(CacheKey, Arc<CachedResponse>, CacheUse),
    /// Serve the response, and revalidate it in the background.
    Refresh(Arc<CachedResponse>, FetchGuard),
    /// With `fetching`, other requests wait for this one.
    Fetch {
        stale: Option<Arc<CachedResponse>>,
        fetching: Option<FetchGuard>,
    },
    Wait {
        stale: Option<Arc<CachedResponse>>,
        progress: watch::Receiver<FetchProgress>,
    },
}

/// Looks up a cached response. If another request is fetching the same one, waits for it.
///
/// # Errors
/// If the fetch that this request waited for failed at the upstream, or the client sent `only-if-cached` and nothing is
/// cached.
pub(crate) async fn find(
    context: &mut RequestContext,
    question: CacheLookup<'_>,
    routed: &RoutedRequest<'_>,
) -> Result<CacheDecision, Rejection> {
    let is_conditional =
        [header::IF_MATCH, header::IF_UNMODIFIED_SINCE].iter().any(|name| question.headers.contains_key(name));
    let mut search = CacheSearch::new(context, question, routed)?;
    // After a login, the upstream identifies the caller by the connection, which is not part of the key.
    if is_conditional || search.wishes.no_store || context.connection.pinned.has_login() {
        return Ok(search.bypass(context));
    }
    if *search.question.method == Method::HEAD
        && let Some(conditions) = &mut search.conditions
    {
        // Ranges do not apply to HEAD (RFC 9110, section 14.2).
        conditions.remove(header::RANGE);
    }
    loop {
        let now_ms = search.now_ms();
        let (stale, progress) = match search.next_step(now_ms)? {
            CacheStep::Serve(key, stored, used) => {
                if let Some(coding) = &mut context.coding {
                    coding.cached = Some((key, Arc::clone(&stored)));
                }
                return Ok(search.serve(context, &stored, used, now_ms));
            }
            CacheStep::Refresh(stored, fetching) => {
                search.refresh(context, &stored, fetching);
                return Ok(search.serve(context, &stored, CacheUse::Stale, now_ms));
            }
            CacheStep::Fetch { stale, fetching } => return Ok(search.fetch(context, stale, fetching)),
            CacheStep::Wait { stale, progress } => (stale, progress),
        };
        context.enter(TracedStage::Cache);
        context.record.timing.begin_wait(Awaited::Upstream, search.worker.shared.clock.boot_us());
        let result = unless_cancelled(routed.access.guard.as_ref(), pin!(flights::ended(progress))).await?;
        context.record.timing.end_wait(search.worker.shared.clock.boot_us());
        context.confirm(routed.waiting_to_be_sent(search.question.headers)).await?;
        search.waits_left = match result {
            FlightResult::Failed(problem, reason) => {
                let replaced = stale.and_then(|it| serve_stale_on_error(context, &it, search.own_conditions(), now_ms));
                return replaced.map(Box::new).map(CacheDecision::Answer).ok_or(Rejection::new(problem, reason));
            }
            // The newly stored response may be for a different variant.
            FlightResult::Stored | FlightResult::Alone => 0,
            FlightResult::GivenUp => search.waits_left.saturating_sub(1),
        };
    }
}

impl<'r> CacheSearch<'r> {
    fn new(context: &RequestContext, question: CacheLookup<'r>, routed: &RoutedRequest<'_>) -> Result<Self, Rejection> {
        let (worker, registry) = (Arc::clone(&context.connection.worker), &context.record.snapshot.view.registry);
        let (route, is_masked) = (question.route, context.record.masks.bodies != 0);
        Ok(Self {
            rules: route.cache.as_ref().ok_or(Rejection::new(ProblemType::RouteUnavailable, Reason::NoCache))?,
            keys: audience::keys(&worker.shared.cache.keys, &question, is_masked),
            revision: registry.revision,
            since: registry.purges.get(&route.name).map_or(0, |purges| purges.since(&question.target.path)),
            wishes: RequestDirectives::of(question.headers),
            is_part: question.headers.contains_key(header::RANGE),
            conditions: remove_conditions(question.headers),
            is_masked,
            holds_place: !routed.access.limits.places.is_empty(),
            waits_left: if *question.method == Method::HEAD { 0 } else { WAITS_MAX },
            worker,
            question,
        })
    }

    /// Chooses by what the cache has now. It may make this request the one that fetches for all.
    fn next_step(&self, now_ms: u64) -> Result<CacheStep, Rejection> {
        let (cache, is_get) = (&self.worker.shared.cache, *self.question.method == Method::GET);
        let (key, stale) = match cache.find([&self.keys.0, &self.keys.1], self.question.headers, self.since) {
            Some((key, stored)) => match stored.condition(now_ms) {
                CacheCondition::Fresh => return Ok(CacheStep::Serve(key, stored, CacheUse::Hit)),
                CacheCondition::StaleWhileRevalidate => return Ok(self.step_while_revalidating(key, stored)),
                CacheCondition::Stale => (key, Some(stored)),
            },
            None => (self.keys.0, None),
        };
        if self.wishes.only_if_cached {
            let nothing = Rejection::new(ProblemType::UpstreamTimeout, Reason::OnlyIfCached);
            return Err(nothing.telling("the response is not cached, and the request says only-if-cached"));
        }
        // A response that is never fresh must be revalidated for each request separately. A range of an uncached response
        // is of no use to other requests.
        let is_alone = self.waits_left == 0 || stale.as_ref().map_or(self.is_part, |stale| stale.is_never_fresh());
        if is_alone || cache.passes(&key, now_ms) {
            return Ok(CacheStep::Fetch { stale: stale.filter(|_| is_get), fetching: None });
        }
        Ok(match cache.turn(key, self.revision, self.since) {
            FlightRole::Fetch(fetching) => CacheStep::Fetch { stale, fetching: Some(fetching) },
            FlightRole::Wait(progress) => CacheStep::Wait { stale, progress },
        })
    }

    /// No fetch may outlast a request that holds a place. So that request revalidates itself, and the others get the stale
    /// response meanwhile.
    fn step_while_revalidating(&self, key: CacheKey, stored: Arc<CachedResponse>) -> CacheStep {
        let may_fetch = !self.holds_place || (*self.question.method == Method::GET && !self.wishes.only_if_cached);
        match may_fetch.then(|| self.worker.shared.cache.turn(key, self.revision, self.since)) {
            Some(FlightRole::Fetch(fetching)) if self.holds_place => {
                CacheStep::Fetch { stale: Some(stored), fetching: Some(fetching) }
            }
            Some(FlightRole::Fetch(fetching)) => CacheStep::Refresh(stored, fetching),
            Some(FlightRole::Wait(_)) | None => CacheStep::Serve(key, stored, CacheUse::Stale),
        }
    }

    fn serve(
        &self,
        context: &mut RequestContext,
        stored: &CachedResponse,
        used: CacheUse,
        now_ms: u64,
    ) -> CacheDecision {
        context.record.cached = Some(used);
        let status = format!("quorate; hit; ttl={}", stored.ttl_s(now_ms));
        CacheDecision::Answer(Box::new(answer(stored.answer(self.own_conditions(), now_ms), &status)))
    }

    fn refresh(&self, context: &RequestContext, stored: &Arc<CachedResponse>, fetching: FetchGuard) {
        let (stale, fetching) = (Some(Arc::clone(stored)), Some(fetching));
        let fetch = CacheFetch { question: self.fill_context(), conditions: None, stale, fetching, may_store: true };
        let mut fields = self.question.headers.clone();
        if let Some(key) = self.question.forwarded_key {
            key.write(&mut fields);
        }
        refresh::refresh(&self.worker, self.question.pool, self.question.uri, fields, context.facts.client, fetch);
    }

    fn fetch(
        mut self,
        context: &mut RequestContext,
        stale: Option<Arc<CachedResponse>>,
        fetching: Option<FetchGuard>,
    ) -> CacheDecision {
        context.record.cached = Some(CacheUse::Miss);
        let question = self.fill_context();
        if let Some(stale) = &stale {
            stale.validate(self.question.headers);
        } else if fetching.is_none() {
            // Nothing is known about the response, so forward the client's conditions: they may save the transfer.
            self.question.headers.extend(self.conditions.take().unwrap_or_default());
        }
        let conditions = self.conditions.filter(|_| !self.is_masked);
        let may_store = *self.question.method == Method::GET;
        let fetching =
            fetching.or_else(|| may_store.then(|| self.worker.shared.cache.fetch_alone(self.keys.0, self.revision)));
        CacheDecision::Fetch(Box::new(CacheFetch { question, conditions, stale, fetching, may_store }))
    }

    fn bypass(self, context: &mut RequestContext) -> CacheDecision {
        context.record.cached = Some(CacheUse::Bypass);
        let question = self.fill_context();
        self.question.headers.extend(self.conditions.unwrap_or_default());
        let fetch = CacheFetch { question, conditions: None, stale: None, fetching: None, may_store: false };
        CacheDecision::Fetch(Box::new(fetch))
    }

    /// With masking, the client's copy differs from the cached one, so its entity tag says nothing about the cached one.
    fn own_conditions(&self) -> Option<&HeaderMap> {
        self.conditions.as_ref().filter(|_| !self.is_masked)
    }

    fn fill_context(&self) -> CacheFillContext {
        CacheFillContext {
            rules: Arc::clone(self.rules),
            route: self.question.route.name.clone(),
            own: self.keys.0,
            shared: self.keys.1,
            credentials: audience::credentials(self.question.route),
            request: self.question.headers.clone(),
            asked_ms: self.now_ms(),
            revision: self.revision,
            holds_place: self.holds_place,
        }
    }

    fn now_ms(&self) -> u64 {
        self.worker.shared.clock.time().wall.0
    }
}
