//! Responses of routes that have no upstream: fixed responses and redirects.

use crate::{
    forward::headers::FORWARDED_PROTO,
    request::{connection::Connection, response_body::ResponseBody},
};
use access::{
    problem::{ProblemType, Rejection},
    target::RequestTarget,
};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Response, StatusCode, Uri, header};
use reasons::Reason;
use resources::{
    compile::CompiledRoute,
    document::{FixedResponse, Redirect},
};
use std::num::NonZeroU16;
use strict_http::path;

/// The content type of a fixed body if the route sets none.
const PLAIN_TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");

/// Whether the client sent its request without TLS, to this gateway or to a trusted proxy. A proxy must say so
/// plainly: a redirect for a mixed or missing report could repeat without end.
pub(crate) fn is_plaintext(connection: &Connection, headers: &HeaderMap) -> bool {
    let says_plain =
        || headers.get(FORWARDED_PROTO).is_some_and(|scheme| scheme.as_bytes().eq_ignore_ascii_case(b"http"));
    if connection.is_trusted { says_plain() } else { !connection.is_https }
}

/// Redirects to the same URL over HTTPS. Runs before authentication, because a credential sent in cleartext must not be
/// accepted.
///
/// # Errors
/// If the request names no host.
pub(crate) fn to_https(
    target: &RequestTarget<'_>,
    uri: &Uri,
    port: NonZeroU16,
) -> Result<Response<ResponseBody>, Rejection> {
    let no_host = Rejection::new(ProblemType::BadRequest, Reason::Host);
    if target.host.is_empty() {
        return Err(no_host);
    }
    let port = if port.get() == 443 { String::new() } else { format!(":{port}") };
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    let location = format!("https://{}{port}{}{query}", target.host, path::forwarded(uri.path()));
    let mut response = Response::new(ResponseBody::text(Bytes::new()));
    *response.status_mut() = StatusCode::PERMANENT_REDIRECT;
    response.headers_mut().insert(header::LOCATION, HeaderValue::try_from(location.into_bytes()).map_err(|_| no_host)?);
    Ok(response)
}

/// An empty 204 response, for an `OPTIONS` request whose `Max-Forwards` ends at this hop.
pub(crate) fn nothing() -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::text(Bytes::new()));
    *response.status_mut() = StatusCode::NO_CONTENT;
    response
}

/// Builds the fixed response of a route.
pub(crate) fn fixed(answer: &FixedResponse) -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::text(Bytes::copy_from_slice(answer.body.as_bytes())));
    *response.status_mut() = answer.status;
    response.headers_mut().extend(answer.headers.iter().cloned());
    if !answer.body.is_empty() {
        response.headers_mut().entry(header::CONTENT_TYPE).or_insert(PLAIN_TEXT);
    }
    response
}

/// Builds the redirect of a route.
///
/// # Errors
/// If the location cannot be built for this request.
pub(crate) fn redirect(
    route: &CompiledRoute,
    redirect: &Redirect,
    target: &RequestTarget<'_>,
    uri: &Uri,
) -> Result<Response<ResponseBody>, Rejection> {
    let location = route.location(redirect, &target.host, &target.path, &path::forwarded(uri.path()), uri.query());
    let location = location.and_then(|location| HeaderValue::try_from(location.into_bytes()).ok());
    let location = location.ok_or(Rejection::new(ProblemType::BadRequest, Reason::RedirectTarget))?;
    let mut response = Response::new(ResponseBody::text(Bytes::new()));
    *response.status_mut() = redirect.status;
    response.headers_mut().insert(header::LOCATION, location);
    if redirect.any_host {
        // A cache that ignores `Host` would send everyone to the host that one client has named.
        response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("private"));
    }
    Ok(response)
}
