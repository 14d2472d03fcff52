//! Which upstream responses are cached, and which callers they are reused for.

use http::HeaderName;
use serde::Serialize;
use units::Span;

/// The response caching settings of a route.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct RouteCache {
    /// The freshness lifetime of a response that does not specify its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl: Option<Span>,
    /// How long a stale response is served while it is revalidated, unless the response specifies this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stale_while_revalidate: Option<Span>,
    /// How long a stale response is served while the upstream fails, unless the response specifies this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stale_if_error: Option<Span>,
    /// Whether responses are shared among all callers, even those not marked `public`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub shared: bool,
    /// Request headers that responses depend on, in addition to those in `Vary`.
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "super::as_texts")]
    pub vary: Vec<HeaderName>,
}
