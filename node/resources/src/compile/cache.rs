//! Converts a route's cache settings to the rules that the cache uses.

use super::CompiledRoute;
use crate::document::RouteCache;
use cache::CacheRules;
use units::Span;

impl CompiledRoute {
    /// Whether the route declares that all callers get the same responses.
    pub fn shares_responses(&self) -> bool {
        self.source.1.cache.as_ref().is_some_and(|cache| cache.shared)
    }
}

pub(super) fn rules(cache: &RouteCache) -> CacheRules {
    let ms = |span: Option<Span>| span.map_or(0, Span::ms);
    CacheRules {
        ttl_ms: cache.ttl.map(Span::ms),
        stale_while_revalidate_ms: ms(cache.stale_while_revalidate),
        stale_if_error_ms: ms(cache.stale_if_error),
        vary: cache.vary.clone(),
    }
}
