//! A response's freshness lifetime, its age, and how long it may be served stale (RFC 9111, section 4.2; RFC 5861).

use crate::{
    CacheRules,
    control::{ResponseDirectives, seconds},
    date,
};
use http::{HeaderMap, StatusCode, header};

/// Whether a cached response can be served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CacheCondition {
    /// Can be served as it is.
    Fresh,
    /// Can be served as it is, but must be revalidated in the background.
    StaleWhileRevalidate,
    /// Must be revalidated first.
    Stale,
}

/// A response's age, and how long it may be served. All times are in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Lifetime {
    /// When the response arrived.
    pub(crate) received_ms: u64,
    /// Its age on arrival.
    pub(crate) initial_age_ms: u64,
    /// The age up to which it is fresh.
    pub(crate) fresh_ms: u64,
    /// How long it may be served stale while it is revalidated.
    pub(crate) while_revalidate_ms: u64,
    /// How long it may be served stale if the upstream fails.
    pub(crate) if_error_ms: u64,
    /// Whether the route's `ttl` applied because the response states no lifetime.
    pub(crate) by_ttl: bool,
}

/// When a request was sent and its response arrived, in milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Exchanged {
    pub(crate) asked_ms: u64,
    pub(crate) received_ms: u64,
    /// The age that the response states in `Age`.
    pub(crate) said_age_ms: u64,
}

impl Lifetime {
    /// Computes the lifetime of a response. `headers` have either a valid `Date` or none.
    pub(crate) fn of(
        rules: &CacheRules,
        directives: &ResponseDirectives,
        status: StatusCode,
        headers: &HeaderMap,
        at: Exchanged,
    ) -> Self {
        let initial_age_ms = initial_age(headers, at);
        let said = explicit(directives, headers, at.received_ms);
        let by_ttl = said.is_none() && rules.ttl_ms.is_some() && is_heuristically_cacheable(status);
        // The route's `ttl` counts from arrival: the age that such a response states was not meant for caches.
        let ttl = || rules.ttl_ms.filter(|_| by_ttl).map_or(0, |ttl_ms| initial_age_ms.saturating_add(ttl_ms));
        let fresh_ms = if directives.no_cache { 0 } else { said.unwrap_or_else(ttl) };
        // `s-maxage` implies `proxy-revalidate` (section 5.2.2.10).
        let may_be_stale = !directives.must_revalidate && !directives.no_cache && directives.s_maxage.is_none();
        let stale = |said: Option<u64>, rule_ms: u64| match said {
            _ if !may_be_stale => 0,
            Some(seconds) => seconds.saturating_mul(1000),
            None => rule_ms,
        };
        Self {
            received_ms: at.received_ms,
            initial_age_ms,
            fresh_ms,
            while_revalidate_ms: stale(directives.stale_while_revalidate, rules.stale_while_revalidate_ms),
            if_error_ms: stale(directives.stale_if_error, rules.stale_if_error_ms),
            by_ttl,
        }
    }

    pub(crate) const fn age_ms(&self, now_ms: u64) -> u64 {
        self.initial_age_ms.saturating_add(now_ms.saturating_sub(self.received_ms))
    }

    pub(crate) const fn condition(&self, now_ms: u64) -> CacheCondition {
        let age_ms = self.age_ms(now_ms);
        if age_ms < self.fresh_ms {
            CacheCondition::Fresh
        } else if age_ms < self.fresh_ms.saturating_add(self.while_revalidate_ms) {
            CacheCondition::StaleWhileRevalidate
        } else {
            CacheCondition::Stale
        }
    }

    pub(crate) const fn may_replace_error(&self, now_ms: u64) -> bool {
        self.age_ms(now_ms) < self.fresh_ms.saturating_add(self.if_error_ms)
    }

    /// Whether the response can ever be served without revalidation.
    pub(crate) const fn is_useful(&self) -> bool {
        let stale_ms =
            if self.while_revalidate_ms > self.if_error_ms { self.while_revalidate_ms } else { self.if_error_ms };
        self.initial_age_ms < self.fresh_ms.saturating_add(stale_ms)
    }
}

/// The freshness lifetime that the response itself states, in milliseconds (section 4.2.1).
fn explicit(directives: &ResponseDirectives, headers: &HeaderMap, received_ms: u64) -> Option<u64> {
    if let Some(seconds) = directives.s_maxage.or(directives.max_age) {
        return Some(seconds.saturating_mul(1000));
    }
    if !headers.contains_key(header::EXPIRES) {
        return None;
    }
    // An invalid date, notably `0`, counts as a date in the past (section 5.3).
    let expires_ms = date::field(headers, &header::EXPIRES).unwrap_or(0);
    let date_ms = date::field(headers, &header::DATE).unwrap_or(received_ms);
    Some(expires_ms.saturating_sub(date_ms))
}

/// The `Age` header in milliseconds: the first member of a list, without parameters. A non-numeric value is ignored
/// (section 5.1).
pub(crate) fn said_age(headers: &HeaderMap) -> u64 {
    let first =
        headers.get(header::AGE).and_then(|value| value.as_bytes().split(|byte| matches!(byte, b',' | b';')).next());
    first.and_then(|first| seconds(first.trim_ascii())).unwrap_or(0).saturating_mul(1000)
}

/// The age of a response on arrival (section 4.2.3).
fn initial_age(headers: &HeaderMap, Exchanged { asked_ms, received_ms, said_age_ms }: Exchanged) -> u64 {
    let apparent_ms = date::field(headers, &header::DATE).map_or(0, |date_ms| received_ms.saturating_sub(date_ms));
    // `Date` has whole seconds, so a brand-new response can look almost a second old.
    let apparent_ms = apparent_ms - apparent_ms % 1000;
    apparent_ms.max(said_age_ms.saturating_add(received_ms.saturating_sub(asked_ms)))
}

/// Whether a response with this status may be cached without an explicit lifetime (RFC 9110, section 15.1).
pub(crate) const fn is_heuristically_cacheable(status: StatusCode) -> bool {
    matches!(status.as_u16(), 200 | 203 | 204 | 300 | 301 | 308 | 404 | 405 | 410 | 414 | 501)
}
