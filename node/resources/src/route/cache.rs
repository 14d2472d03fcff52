//! Which upstream responses are cached, and which callers they are reused for.

use crate::{
    field::{FieldShape as Is, FieldSpec, FieldTable},
    header_pattern::covers,
    read::{DocumentReader, Path, header::header_name},
    route::{CompiledRoute, headers::request_header_name},
    tree::YamlNode,
};
use cache::CacheRules;
use http::{HeaderName, header};
use serde::Serialize;
use units::Span;

/// One year, the lifetime for content that never expires (RFC 2616, section 14.21).
const KEPT_MAX: Span = Span::from_ms(365 * 24 * 60 * 60 * 1000);
/// Maximum headers in `vary`, and in `ignore_headers`. Each is looked up on every request.
const FIELDS_MAX: usize = 16;

pub(crate) const CACHE: FieldTable = FieldTable::new(
    "cache",
    &[
        FieldSpec::new("ttl", Is::Duration, "The freshness lifetime of responses that do not specify one."),
        FieldSpec::new(
            "stale_while_revalidate",
            Is::Duration,
            "How long a stale response is served while a new one is fetched.",
        )
        .or("0s"),
        FieldSpec::new("stale_if_error", Is::Duration, "How long a stale response is served if the upstream fails.")
            .or("0s"),
        FieldSpec::new("shared", Is::Switch, "Declares that responses are the same for all callers.").or("`false`"),
        FieldSpec::new(
            "vary",
            Is::List(&Is::Text),
            "Request headers that responses depend on, besides those in `Vary`.",
        ),
        FieldSpec::new(
            "ignore_headers",
            Is::List(&Is::Text),
            "Request headers that no response depends on. `X-Trace-*` matches by prefix.",
        ),
    ],
);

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
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "crate::document::as_texts")]
    pub vary: Vec<HeaderName>,
    /// Request headers that are left out of a caller's cache key, as names or patterns.
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "crate::document::as_texts")]
    pub ignore_headers: Vec<HeaderName>,
}

impl DocumentReader<'_> {
    /// `cache: { ttl: 30s, stale_while_revalidate: 10s, stale_if_error: 1h, shared: true, vary: [X-Tenant] }`
    pub(crate) fn cache(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<RouteCache> {
        let fields = self.fields(node, path, &CACHE)?;
        let mut kept = |name, min| {
            self.field(&fields, path, name, |reader, node, path| reader.span(node, path, Span::from_ms(min), KEPT_MAX))
        };
        let (ttl, stale_while_revalidate, stale_if_error) =
            (kept("ttl", 1), kept("stale_while_revalidate", 0), kept("stale_if_error", 0));
        let shared = self.field(&fields, path, "shared", Self::switch).unwrap_or_default();
        let vary =
            self.field(&fields, path, "vary", |reader, node, path| reader.cache_headers(node, path, header_name));
        let vary = vary.unwrap_or_default();
        let ignored = self.field(&fields, path, "ignore_headers", |reader, node, path| {
            if shared && vary.is_empty() {
                reader.wrong(node.position, path, "has no effect: with `shared`, these headers separate no responses");
            }
            reader.cache_headers(node, path, |text| ignored_header(text, &vary))
        });
        let ignore_headers = ignored.unwrap_or_default();
        Some(RouteCache { ttl, stale_while_revalidate, stale_if_error, shared, vary, ignore_headers })
    }

    fn cache_headers(
        &mut self,
        node: &YamlNode,
        path: &Path<'_>,
        parse: impl Fn(&str) -> Result<HeaderName, String>,
    ) -> Option<Vec<HeaderName>> {
        let names = self.list(node, path, |reader, node, path| reader.parsed(node, path, &parse))?;
        self.reject_duplicates(node, path, &names, |name| format!("the header {name:?}"));
        if names.len() > FIELDS_MAX {
            self.wrong(node.position, path, format!("too many headers: {} (maximum {FIELDS_MAX})", names.len()));
        }
        Some(names)
    }
}

fn ignored_header(text: &str, vary: &[HeaderName]) -> Result<HeaderName, String> {
    let listed = request_header_name(text)?;
    let credentials = [header::AUTHORIZATION, header::COOKIE, HeaderName::from_static("x-api-key")];
    match credentials.iter().chain(vary.iter().take(FIELDS_MAX)).find(|name| covers(listed.as_str(), name)) {
        Some(name) => Err(format!(
            "responses can depend on {name}: if the upstream does not need it, list it in `headers.request.remove`"
        )),
        None => Ok(listed),
    }
}

impl CompiledRoute {
    /// Whether the route declares that all callers get the same responses.
    pub fn shares_responses(&self) -> bool {
        self.source.1.cache.as_ref().is_some_and(|cache| cache.shared)
    }

    /// The names and patterns in `cache.ignore_headers`.
    pub fn ignored_by_cache(&self) -> &[HeaderName] {
        self.source.1.cache.as_ref().map_or(&[], |cache| &cache.ignore_headers)
    }
}

pub(crate) fn rules(cache: &RouteCache) -> CacheRules {
    let ms = |span: Option<Span>| span.map_or(0, Span::ms);
    CacheRules {
        ttl_ms: cache.ttl.map(Span::ms),
        stale_while_revalidate_ms: ms(cache.stale_while_revalidate),
        stale_if_error_ms: ms(cache.stale_if_error),
        vary: cache.vary.clone(),
    }
}
