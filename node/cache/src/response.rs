//! A stored answer: whether there may be one (RFC 9111, section 3), and what a validation makes of it (sections 3.2 and 4.3.4).

use crate::{
    CacheCondition, CacheRules,
    control::ResponseDirectives,
    date,
    freshness::{Exchanged, Lifetime, is_heuristically_cacheable, said_age},
    vary::VaryFields,
};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};

/// What an answer takes of memory beside its texts.
const OVERHEAD_BYTES: usize = 512;
/// The same for one header field.
const FIELD_BYTES: usize = 48;

/// How long an answer is kept that is not fresh any more and can be validated: a day.
const STALE_KEPT_MS: u64 = 24 * 60 * 60 * 1000;

/// Fields by which a client makes its request depend on what it has.
const CONDITIONS: [HeaderName; 6] = [
    header::IF_MATCH,
    header::IF_MODIFIED_SINCE,
    header::IF_NONE_MATCH,
    header::IF_RANGE,
    header::IF_UNMODIFIED_SINCE,
    header::RANGE,
];

/// Fields that are not stored: they are of one connection or one exchange (section 3.1). `Age` is counted on.
const NOT_STORED: [HeaderName; 5] = [
    header::AGE,
    header::TRAILER,
    HeaderName::from_static("proxy-authentication-info"),
    HeaderName::from_static("x-request-id"),
    HeaderName::from_static("warning"),
];

/// Fields that describe the stored body. A 304 does not change them: it says that the body is still right.
const OF_BODY: [HeaderName; 5] = [
    header::CONTENT_ENCODING,
    header::CONTENT_LENGTH,
    header::CONTENT_RANGE,
    header::ETAG,
    HeaderName::from_static("content-md5"),
];

/// An answer as the upstream gave it, without its body.
#[derive(Clone, Copy, Debug)]
pub struct FetchedResponse<'a> {
    /// The fields of the request, as the upstream got them.
    pub request: &'a HeaderMap,
    /// Its status.
    pub status: StatusCode,
    /// Its fields, but for those of one connection.
    pub headers: &'a HeaderMap,
    /// When the request was sent, in milliseconds since 1970.
    pub asked_ms: u64,
    /// When the answer came.
    pub received_ms: u64,
    /// The revision of the cluster that the request saw: what is purged later makes the answer invalid.
    pub revision: u64,
}

/// Why an answer is not stored, in one word.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotStorable(pub &'static str);

/// An answer that can be used again.
#[derive(Clone, Debug)]
pub struct CachedResponse {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
    pub(crate) lifetime: Lifetime,
    selecting: VaryFields,
    is_public: bool,
    revision: u64,
}

impl CachedResponse {
    /// The answer without its body: see [`CachedResponse::with_body`].
    ///
    /// # Errors
    /// If it must not be stored, or would be of no use.
    pub fn new(rules: &CacheRules, fetched: FetchedResponse<'_>) -> Result<Self, NotStorable> {
        let (response, refusal) = Self::build(rules, fetched, storable_fields(&fetched), Bytes::new());
        refusal.map_or(Ok(response), Err)
    }

    /// The same with this body, which must be whole.
    #[must_use]
    pub fn with_body(mut self, body: Bytes) -> Self {
        if !matches!(self.status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED) {
            self.headers.insert(header::CONTENT_LENGTH, HeaderValue::from(body.len()));
        }
        self.body = body;
        self
    }

    /// What a 304 makes of it, and whether that may be stored. It answers the present request in either case.
    #[must_use]
    pub fn renewed(&self, rules: &CacheRules, fetched: FetchedResponse<'_>) -> (Self, bool) {
        let mut headers = self.headers.clone();
        let new = storable_fields(&fetched);
        for name in new.keys().filter(|name| !OF_BODY.contains(name)) {
            headers.remove(name);
            for value in new.get_all(name) {
                headers.append(name.clone(), value.clone());
            }
        }
        let fetched = FetchedResponse { status: self.status, ..fetched };
        let (response, refusal) = Self::build(rules, fetched, headers, self.body.clone());
        (response, refusal.is_none())
    }

    /// The answer with these fields, and why it may not be stored, if so.
    fn build(
        rules: &CacheRules,
        fetched: FetchedResponse<'_>,
        headers: HeaderMap,
        body: Bytes,
    ) -> (Self, Option<NotStorable>) {
        let FetchedResponse { request, status, asked_ms, received_ms, revision, .. } = fetched;
        let directives = ResponseDirectives::of(&headers);
        let at = Exchanged { asked_ms, received_ms, said_age_ms: said_age(fetched.headers) };
        let lifetime = Lifetime::of(rules, &directives, status, &headers, at);
        let selecting = VaryFields::of(rules, lifetime.by_ttl, request, &headers);
        let refusal =
            if selecting.is_none() { Some("vary") } else { refusal(&directives, status, &headers, &lifetime) };
        let (selecting, is_public) = (selecting.unwrap_or_default(), directives.public);
        (Self { status, headers, body, lifetime, selecting, is_public, revision }, refusal.map(NotStorable))
    }

    /// Whether it says that it is the same for all callers. An answer that depends on a credential is not, whatever it says.
    #[must_use]
    pub fn is_public(&self, credentials: impl IntoIterator<Item = HeaderName>) -> bool {
        self.is_public && !credentials.into_iter().any(|name| self.selecting.names(&name))
    }

    /// The revision that its request saw.
    #[must_use]
    pub const fn revision(&self) -> u64 {
        self.revision
    }

    /// Whether a request gets this answer, by the fields on which it depends.
    #[must_use]
    pub fn matches(&self, request: &HeaderMap) -> bool {
        self.selecting.matches(request)
    }

    /// Whether another answer is for the same requests.
    pub(crate) fn is_same_variant(&self, other: &Self) -> bool {
        self.selecting == other.selecting
    }

    /// Whether it can be used now.
    #[must_use]
    pub const fn condition(&self, now_ms: u64) -> CacheCondition {
        self.lifetime.condition(now_ms)
    }

    /// Whether it has to be validated before each use.
    #[must_use]
    pub const fn is_never_fresh(&self) -> bool {
        self.lifetime.fresh_ms == 0
    }

    /// Whether it may be used in place of an error of the upstream (RFC 5861, section 4).
    #[must_use]
    pub const fn may_replace_error(&self, now_ms: u64) -> bool {
        self.lifetime.may_replace_error(now_ms)
    }

    /// For how many seconds it is still fresh; negative if it is not.
    #[must_use]
    pub fn ttl_s(&self, now_ms: u64) -> i64 {
        let seconds = |ms: u64| i64::try_from(ms / 1000).unwrap_or(i64::MAX);
        seconds(self.lifetime.fresh_ms).saturating_sub(seconds(self.lifetime.age_ms(now_ms)))
    }

    /// Whether it is of no use any more: not fresh, and there is nothing to validate it by.
    pub(crate) fn is_spent(&self, now_ms: u64) -> bool {
        let is_stale = self.condition(now_ms) == CacheCondition::Stale && !self.may_replace_error(now_ms);
        is_stale
            && (!has_validator(&self.headers) || self.lifetime.age_ms(now_ms) > STALE_KEPT_MS + self.lifetime.fresh_ms)
    }

    /// Makes a request one that asks whether this answer is still right (section 4.3.1). False if it has nothing to ask by.
    pub fn validate(&self, request: &mut HeaderMap) -> bool {
        remove_conditions(request);
        for (condition, validator) in
            [(header::IF_NONE_MATCH, header::ETAG), (header::IF_MODIFIED_SINCE, header::LAST_MODIFIED)]
        {
            if let Some(value) = self.headers.get(validator) {
                request.insert(condition, value.clone());
            }
        }
        has_validator(&self.headers)
    }

    /// What it takes of memory.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let fields: usize =
            self.headers.iter().map(|(name, value)| name.as_str().len() + value.len() + FIELD_BYTES).sum();
        OVERHEAD_BYTES + self.body.len() + fields + self.selecting.bytes()
    }
}

/// Makes a request one for the whole answer. Gives back what is removed; none if there was nothing.
pub fn remove_conditions(request: &mut HeaderMap) -> Option<HeaderMap> {
    let mut removed = HeaderMap::new();
    for name in CONDITIONS {
        let values: Vec<HeaderValue> = request.get_all(&name).iter().cloned().collect();
        request.remove(&name);
        for value in values {
            removed.append(name.clone(), value);
        }
    }
    (!removed.is_empty()).then_some(removed)
}

fn has_validator(headers: &HeaderMap) -> bool {
    headers.contains_key(header::ETAG) || headers.contains_key(header::LAST_MODIFIED)
}

/// What is stored of the fields of an answer, and when it was made if it does not say so (RFC 9110, section 6.6.1).
fn storable_fields(fetched: &FetchedResponse<'_>) -> HeaderMap {
    let mut headers = fetched.headers.clone();
    for name in NOT_STORED {
        headers.remove(name);
    }
    if !headers.contains_key(header::DATE)
        && let Some(date) = date::write(fetched.received_ms)
    {
        headers.insert(header::DATE, date);
    }
    headers
}

/// Why an answer must not be stored, or is not worth it.
fn refusal(
    directives: &ResponseDirectives,
    status: StatusCode,
    headers: &HeaderMap,
    lifetime: &Lifetime,
) -> Option<&'static str> {
    let is_understood = status.canonical_reason().is_some();
    // Who says must-understand says no-store for caches that do not know the directive (section 5.2.2.3).
    let no_store = if directives.must_understand { !is_understood } else { directives.no_store };
    if no_store {
        return Some("no-store");
    }
    if directives.private {
        return Some("private");
    }
    // It was made for one caller, and would give the same session to the next.
    if headers.contains_key(header::SET_COOKIE) {
        return Some("set-cookie");
    }
    // It has no end that could be waited for.
    let media = headers.get(header::CONTENT_TYPE).map_or(b"".as_slice(), |media| media.as_bytes());
    if media.get(..17).is_some_and(|media| media.eq_ignore_ascii_case(b"text/event-stream")) {
        return Some("stream");
    }
    if status.is_informational() || matches!(status, StatusCode::PARTIAL_CONTENT | StatusCode::NOT_MODIFIED) {
        return Some("status");
    }
    let says_nothing = lifetime.fresh_ms == 0 && !directives.no_cache && !directives.public;
    if says_nothing && !is_heuristically_cacheable(status) {
        return Some("status");
    }
    (!lifetime.is_useful() && !has_validator(headers)).then_some("no-lifetime")
}

#[cfg(test)]
mod tests;
