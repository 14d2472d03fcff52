//! Headers in which a `POST` names its real method, for clients that cannot send that method.
//!
//! The named method replaces the request's before anything is decided, and the headers are removed. So routes, policies
//! and the upstream all see one method. The route that is then found must have `method_override`.

use crate::problem::{ProblemType, Rejection};
use http::{HeaderMap, HeaderName, Method, header};
use reasons::Reason;
use resources::compile::CompiledRoute;
use strict_http::http1::is_method;

pub(crate) const NAMES: [&str; 3] = ["x-http-method-override", "x-http-method", "x-method-override"];

/// Whether a header is one of [`NAMES`]. All punctuation counts as a hyphen, as it does under CGI.
#[inline]
pub(crate) fn is_named(name: &str) -> bool {
    let plain = || name.bytes().map(|byte| if byte.is_ascii_punctuation() { b'-' } else { byte });
    matches!(name.as_bytes(), [b'x', _, b'h' | b'm', ..]) && NAMES.iter().any(|known| known.bytes().eq(plain()))
}

/// Whether a CORS preflight announces one of the headers.
#[must_use]
pub fn is_announced(headers: &HeaderMap) -> bool {
    let lists = headers.get_all(header::ACCESS_CONTROL_REQUEST_HEADERS).iter().filter_map(|list| list.to_str().ok());
    lists.flat_map(|list| list.split(',')).any(|name| is_named(&name.trim().to_ascii_lowercase()))
}

/// Removes the headers, and returns the method that they name if it differs from the one that was `sent`.
///
/// # Errors
/// If the request cannot be turned into one with that method.
#[cold]
pub fn take(sent: &Method, headers: &mut HeaderMap, has_body: bool) -> Result<Option<Method>, Rejection> {
    let invalid =
        |detail: &'static str| Rejection::new(ProblemType::BadRequest, Reason::MethodOverrideInvalid).telling(detail);
    let names: Vec<HeaderName> = headers.keys().filter(|name| is_named(name.as_str())).cloned().collect();
    let values = names.iter().flat_map(|name| headers.get_all(name)).filter(|value| !value.is_empty());
    let mut named: Vec<_> = values.map(|value| value.as_bytes().to_ascii_uppercase()).collect();
    named.dedup();
    for name in names {
        headers.remove(name);
    }
    let method = match named.as_slice() {
        [] => return Ok(None),
        [only] if is_method(only) => Method::from_bytes(only).ok(),
        _ => None,
    };
    match method.ok_or_else(|| invalid("a method override must name one method"))? {
        method if method == sent => Ok(None),
        _ if sent != Method::POST => Err(invalid("only a POST can have a method override")),
        // The response to these is framed differently, or comes before a route is known.
        Method::HEAD | Method::OPTIONS | Method::CONNECT | Method::TRACE => {
            Err(invalid("a method override cannot name HEAD, OPTIONS, CONNECT or TRACE"))
        }
        // Some clients move a long query into the body, which the upstream would ignore.
        Method::GET if has_body || headers.contains_key(header::UPGRADE) => {
            Err(invalid("a method override cannot name GET in a request with a body or an upgrade"))
        }
        method => Ok(Some(method)),
    }
}

/// Checks the route of a request whose method was replaced.
///
/// # Errors
/// If the route does not allow that.
#[cold]
pub fn check(route: &CompiledRoute) -> Result<(), Rejection> {
    if route.takes_method_override() {
        return Ok(());
    }
    Err(Rejection::new(ProblemType::BadRequest, Reason::MethodOverride)
        .telling("a method override is not accepted here: send the method itself"))
}
