//! Decides which requests can share a cached response. The upstream identifies callers by headers that the gateway adds
//! and headers that they send themselves. All of those are part of the key, except for responses that are shared by
//! everyone.

use super::CacheLookup;
use access::{API_KEY, Caller};
use cache::{CacheKey, CacheKeys};
use http::{HeaderName, header};
use resources::{compile::CompiledRoute, header_pattern};
use smallvec::SmallVec;
use std::sync::Arc;

/// Headers that tell the upstream the URL that the client used. A response can contain it, in a link or a redirect.
static CLIENT_URL_HEADERS: [HeaderName; 5] = [
    header::HOST,
    HeaderName::from_static("x-forwarded-host"),
    HeaderName::from_static("x-forwarded-port"),
    HeaderName::from_static("x-forwarded-prefix"),
    HeaderName::from_static("x-forwarded-proto"),
];

/// Substrings of header names that suggest a caller's identity. Upstreams that were never behind a cache do not list
/// such headers in `Vary`.
const IDENTITY_NAME_PARTS: [&str; 27] = [
    "account",
    "auth",
    "cert",
    "client-dn",
    "client-id",
    "client_id",
    "clientid",
    "consumer",
    "cookie",
    "credential",
    "customer",
    "email",
    "group",
    "identity",
    "jwt",
    "key",
    "login",
    "oidc",
    "passw",
    "principal",
    "role",
    "secret",
    "session",
    "signature",
    "tenant",
    "token",
    "user",
];

/// Standard headers that identify no caller. A name that ends with a hyphen is a prefix.
const IMPERSONAL: [&str; 27] = [
    "accept",
    "accept-charset",
    "accept-encoding",
    "accept-language",
    "cache-control",
    "cdn-loop",
    "if-match",
    "if-modified-since",
    "if-none-match",
    "if-range",
    "if-unmodified-since",
    "origin",
    "pragma",
    "priority",
    "range",
    "referer",
    "sec-ch-",
    "sec-fetch-",
    "sec-gpc",
    "sec-purpose",
    "sec-websocket-",
    "traceparent",
    "tracestate",
    "user-agent",
    "via",
    "x-forwarded-for",
    "x-request-id",
];

/// Returns two keys: one for callers with the same identity, and one for all callers.
pub(crate) fn keys(keys: &CacheKeys, lookup: &CacheLookup<'_>, is_masked: bool) -> (CacheKey, CacheKey) {
    let (route, upstream, headers) = (lookup.route, lookup.pool.upstream(), &*lookup.headers);
    let target = lookup.target.digest;
    let revisions = [route.revision().to_le_bytes(), upstream.revision.to_le_bytes()];
    let caller_revision = lookup.caller_revision.to_le_bytes();
    let mut parts: Vec<&[u8]> = vec![route.name.as_str().as_bytes(), upstream.name.as_str().as_bytes()];
    parts.extend(revisions.iter().map(<[u8; 8]>::as_slice));
    // The upstream can tell spellings of a path apart. They share `target`, so that a write invalidates all of them.
    parts.push(lookup.uri.path().as_bytes());
    parts.push(if is_masked { b"masked" } else { b"" });
    // An upstream that marks a response as public for its customers may not know that the route has a free tier.
    parts.push(if lookup.caller.is_some() { b"identified" } else { b"" });
    // What the route itself tells the upstream about a request separates even responses that are marked as shared.
    let names = || CLIENT_URL_HEADERS.iter().chain(lookup.keyed);
    let counts: SmallVec<[_; 8]> = names().map(|name| headers.get_all(name).iter().count().to_le_bytes()).collect();
    for (name, count) in names().zip(&counts) {
        parts.push(count);
        parts.extend(headers.get_all(name).iter().map(|value| value.as_bytes()));
    }
    for pattern in lookup.keyed.iter().map(HeaderName::as_str).filter(|listed| header_pattern::prefix(listed).is_some())
    {
        for (name, value) in headers.iter().filter(|(name, _)| header_pattern::covers(pattern, name)) {
            parts.extend([name.as_str().as_bytes(), value.as_bytes()]);
        }
    }
    parts.push(lookup.forwarded_key.map_or(&[], |key| key.id.0.as_slice()));
    parts.push(b"caller");
    let shared = keys.key(target, parts.iter().copied());
    if route.shares_responses() && !(lookup.caller.is_some() && varies_by_credential(route)) {
        return (shared, shared);
    }
    match lookup.caller {
        Some(Caller::Consumer(consumer)) => parts.extend([b"consumer".as_slice(), consumer.name.as_str().as_bytes()]),
        Some(Caller::Subject(subject)) => parts.extend([b"subject".as_slice(), subject.as_bytes()]),
        None => parts.push(b"anyone"),
    }
    parts.push(&caller_revision);
    // If only the authorization service knows the caller, its credential can be in any header.
    let is_unknown = lookup.caller.is_none() && route.forward_auth().is_some();
    let identifies = |name| is_of_caller(name, route) || (is_unknown && !is_impersonal(name));
    for (name, value) in headers.iter().filter(|(name, _)| identifies(name)) {
        parts.extend([name.as_str().as_bytes(), value.as_bytes()]);
    }
    (keys.key(target, parts), shared)
}

/// The headers that carry credentials. A response that varies on one is private to its caller, whatever it says,
/// because the upstream may not have received the header.
pub(super) fn credentials(route: &CompiledRoute) -> Arc<[HeaderName]> {
    let of_route = route.key_headers.iter().map(|header| header.name.clone());
    [header::AUTHORIZATION, API_KEY]
        .into_iter()
        .chain(of_route)
        .chain(route.authenticate.token_headers().cloned())
        .chain(route.authenticate.reads_cookies().then_some(header::COOKIE))
        .collect()
}

/// Whether `cache.vary` names a credential. That header is removed before the cache compares it, so only the caller in the
/// key keeps responses apart.
fn varies_by_credential(route: &CompiledRoute) -> bool {
    let mut listed = route.cache.iter().flat_map(|cache| &cache.vary);
    listed.any(|listed| credentials(route).iter().any(|name| header_pattern::is_spelling(listed.as_str(), name)))
}

fn is_impersonal(name: &HeaderName) -> bool {
    IMPERSONAL.iter().any(|known| name.as_str() == *known || (known.ends_with('-') && name.as_str().starts_with(known)))
}

fn is_of_caller(name: &HeaderName, route: &CompiledRoute) -> bool {
    let is_named = IDENTITY_NAME_PARTS.iter().any(|part| name.as_str().contains(part)) && !is_impersonal(name);
    // Users of one consumer get different responses if the upstream is told who they are.
    is_named
        || *name == crate::forward::headers::SUBJECT
        || route.key_headers.iter().any(|header| header.name == *name)
        || route.authenticate.token_headers().any(|header| header == name)
}
