//! The CORS headers of a route whose responses may be read by pages of other origins.

use crate::document::{Cors, OriginPattern};
use http::{HeaderName, HeaderValue};
use std::fmt;
use units::Span;

/// Gateway headers that every page may read: when to retry, and the request id to quote in a support request.
const EXPOSED: [&str; 4] = ["retry-after", "ratelimit", "ratelimit-policy", "x-request-id"];
/// Default time for which browsers cache a preflight response. Without the header they cache it for 5 s.
const MAX_AGE: Span = Span::from_ms(600_000);

/// A route's `cors` settings, as header values.
#[derive(Debug)]
pub struct CorsPolicy {
    origins: Vec<OriginPattern>,
    /// `Access-Control-Allow-Methods`, or `None` to echo the requested method.
    pub allowed_methods: Option<HeaderValue>,
    /// `Access-Control-Allow-Headers`, or `None` to echo the requested headers.
    pub allowed_headers: Option<HeaderValue>,
    /// `Access-Control-Expose-Headers`.
    pub exposed_headers: HeaderValue,
    /// `Access-Control-Allow-Credentials`.
    pub has_credentials: bool,
    /// `Access-Control-Max-Age`, in seconds.
    pub max_age: HeaderValue,
}

impl CorsPolicy {
    /// Builds the header values.
    #[must_use]
    pub fn new(cors: &Cors) -> Self {
        let exposed = EXPOSED.into_iter().chain(cors.expose.iter().map(HeaderName::as_str));
        Self {
            origins: cors.origins.clone(),
            allowed_methods: list(&cors.methods),
            allowed_headers: list(&cors.headers),
            exposed_headers: list(&exposed.collect::<Vec<_>>()).unwrap_or(HeaderValue::from_static("")),
            has_credentials: cors.credentials,
            max_age: HeaderValue::from(cors.max_age.unwrap_or(MAX_AGE).duration().as_secs()),
        }
    }

    /// Whether every origin is allowed.
    #[must_use]
    pub fn allows_any(&self) -> bool {
        self.origins.contains(&OriginPattern::Any)
    }

    /// Whether this origin is allowed.
    #[must_use]
    pub fn allows(&self, origin: &HeaderValue) -> bool {
        origin.to_str().is_ok_and(|origin| self.origins.iter().any(|pattern| pattern.matches(origin)))
    }
}

fn list<T: fmt::Display>(items: &[T]) -> Option<HeaderValue> {
    let items: Vec<String> = items.iter().map(ToString::to_string).collect();
    HeaderValue::from_str(&items.join(", ")).ok().filter(|list| !list.is_empty())
}
