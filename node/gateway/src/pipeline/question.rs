//! Turns a message on the decisions listener into the request that it asks about. The ordinary stages then decide that
//! request. Nothing is decided here.
//!
//! Each endpoint reads only its own form, because every proxy passes on a client's headers of the other forms.

mod verify;

use super::response;
use crate::{
    admission::asked::DecisionQuestion,
    client::client_body::ClientBody,
    forward::headers::{self, FORWARDED_HOST, FORWARDED_PROTO},
    request::{context::RequestContext, response_body::ResponseBody},
};
use access::{
    problem::{ProblemType, Rejection},
    target,
};
use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Response, Uri,
    header::{HOST, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_VERSION, UPGRADE},
    request::Parts,
    uri::PathAndQuery,
};
use http_body::Body as _;
use reasons::Reason;
use std::net::IpAddr;
use strict_http::{
    claims,
    http1::{Fault, is_method},
    query,
};

const FORWARDED_METHOD: HeaderName = HeaderName::from_static("x-forwarded-method");
const FORWARDED_URI: HeaderName = HeaderName::from_static("x-forwarded-uri");
const ORIGINAL_METHOD: HeaderName = HeaderName::from_static("x-original-method");
const ORIGINAL_URL: HeaderName = HeaderName::from_static("x-original-url");
const NGINX_ENDPOINT: &str = "/auth-request";
/// Envoy puts this before the client's target.
const ENVOY_PREFIX: &str = "/ext-authz";

/// The request that a message asks about, without its headers.
struct OriginalRequest {
    method: Method,
    scheme: &'static str,
    host: HeaderValue,
    /// The path and the query.
    uri: Uri,
}

/// Replaces the head in `parts`, and the facts, with those of the original request.
///
/// # Errors
/// If the message is not in the form of its endpoint. Pass the error to [`refuse`].
pub(super) async fn read(
    context: &mut RequestContext,
    parts: &mut Parts,
    incoming: &mut Option<ClientBody>,
) -> Result<(), Rejection> {
    let wants_json = parts.uri.path() == "/verify";
    let facts = &mut context.facts;
    facts.asked = Some(DecisionQuestion { wants_json, is_head: parts.method == Method::HEAD, cost: None });
    // A rejection in gRPC's format has the status 200, which would admit the request.
    facts.is_grpc = false;
    // The certificate is the proxy's, and a client may have written any `X-Forwarded-*` outside the endpoint's form.
    (facts.certificate, facts.is_trusted, facts.origin) = (None, false, None);
    if let Some(fault) = context.connection.uploads.fault() {
        return Err(target::malformed(fault));
    }
    let (original, client) = if wants_json {
        let (original, client) = verify::read(context, parts, incoming).await?;
        (original, Some(client))
    } else {
        let worker = &context.connection.worker;
        (of_proxy(parts)?, headers::named_client(&parts.headers, |address| worker.trusts(address)))
    };
    check_overrides(parts)?;
    adopt(context, parts, original, client);
    Ok(())
}

/// The response to a message that [`read`] has rejected.
#[cold]
pub(super) fn refuse(
    mut context: Box<RequestContext>,
    parts: &Parts,
    incoming: Option<ClientBody>,
    rejection: Rejection,
) -> Response<ResponseBody> {
    let mut response = response::of_rejection(&mut context, parts, rejection);
    context.leaves_unread = incoming.is_some_and(|rest| !rest.is_end_stream());
    response::finish(context, parts, &mut response);
    response
}

/// The gateway drops these headers, but a decision cannot. An upstream that obeyed one would run a request that was never
/// decided.
fn check_overrides(parts: &Parts) -> Result<(), Rejection> {
    let is_of_form =
        |name: &HeaderName| parts.uri.path() == NGINX_ENDPOINT && (*name == ORIGINAL_METHOD || *name == ORIGINAL_URL);
    match parts.headers.keys().find(|name| claims::is_override(name) && !is_of_form(name)) {
        Some(name) => Err(malformed(format!("{name} could override the method or the URL: remove it"))),
        None => Ok(()),
    }
}

fn adopt(context: &mut RequestContext, parts: &mut Parts, original: OriginalRequest, client: Option<IpAddr>) {
    let OriginalRequest { method, scheme, host, uri } = original;
    let facts = &mut context.facts;
    (facts.method, facts.uri, facts.scheme) = (method.clone(), uri.clone(), scheme);
    facts.client_scheme = scheme;
    (facts.client, facts.is_proxy) = (client.unwrap_or(context.connection.peer), client.is_none());
    (parts.method, parts.uri) = (method, uri);
    parts.headers.insert(HOST, host);
    // INVARIANT: a handshake is decided as one, although nginx and Traefik omit `Upgrade`. Another site could otherwise open
    // a WebSocket with a user's cookie: `every_proxy_decides_like_the_gateway`.
    if !facts.seen.upgrade
        && [SEC_WEBSOCKET_VERSION, SEC_WEBSOCKET_KEY].iter().any(|name| parts.headers.contains_key(name))
    {
        parts.headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
        facts.seen.upgrade = true;
    }
}

fn of_proxy(parts: &Parts) -> Result<OriginalRequest, Rejection> {
    let headers = &parts.headers;
    match parts.uri.path() {
        // Caddy appends the client's query to this path.
        "/forward-auth" => Ok(OriginalRequest {
            method: method(required(headers, &FORWARDED_METHOD)?.as_bytes())?,
            scheme: scheme(required(headers, &FORWARDED_PROTO)?.as_bytes())?,
            host: required(headers, &FORWARDED_HOST)?.clone(),
            uri: path_and_query(required(headers, &FORWARDED_URI)?.as_bytes())?,
        }),
        NGINX_ENDPOINT => {
            of_url(required(headers, &ORIGINAL_METHOD)?.as_bytes(), required(headers, &ORIGINAL_URL)?.as_bytes())
        }
        _ => of_envoy(parts),
    }
}

fn of_envoy(parts: &Parts) -> Result<OriginalRequest, Rejection> {
    let rest = parts.uri.path_and_query().and_then(|target| target.as_str().strip_prefix(ENVOY_PREFIX));
    let Some(rest) = rest.filter(|rest| rest.starts_with('/')) else {
        return Err(Rejection::new(ProblemType::NoRoute, Reason::DecisionEndpoint));
    };
    let host = match (parts.uri.authority(), single(&parts.headers, &HOST)?) {
        (Some(named), Some(host)) if !named.as_str().as_bytes().eq_ignore_ascii_case(host.as_bytes()) => {
            return Err(malformed("the request names two hosts"));
        }
        (Some(named), _) => host(named.as_str().as_bytes())?,
        (None, _) => required(&parts.headers, &HOST)?.clone(),
    };
    Ok(OriginalRequest {
        method: parts.method.clone(),
        scheme: single(&parts.headers, &FORWARDED_PROTO)?.map_or(Ok("http"), |value| scheme(value.as_bytes()))?,
        host,
        uri: path_and_query(rest.as_bytes())?,
    })
}

fn of_url(method_text: &[u8], url: &[u8]) -> Result<OriginalRequest, Rejection> {
    let split = || {
        let (scheme, rest) = url.split_at_checked(url.iter().position(|byte| *byte == b':')?)?;
        let rest = rest.strip_prefix(b"://")?;
        let (host, target) =
            rest.split_at_checked(rest.iter().take_while(|byte| !matches!(**byte, b'/' | b'?')).count())?;
        (!host.is_empty()).then_some((scheme, host, target))
    };
    let (scheme_text, host_text, target) = split().ok_or_else(|| malformed("the URL needs a scheme and a host"))?;
    Ok(OriginalRequest {
        method: method(method_text)?,
        scheme: scheme(scheme_text)?,
        host: host(host_text)?,
        uri: if target.starts_with(b"/") { path_and_query(target) } else { path_and_query(&[b"/", target].concat()) }?,
    })
}

fn required<'h>(headers: &'h HeaderMap, name: &HeaderName) -> Result<&'h HeaderValue, Rejection> {
    single(headers, name)?.filter(|value| !value.is_empty()).ok_or_else(|| malformed(format!("{name} is missing")))
}

fn single<'h>(headers: &'h HeaderMap, name: &HeaderName) -> Result<Option<&'h HeaderValue>, Rejection> {
    let mut values = headers.get_all(name).iter();
    match (values.next(), values.next()) {
        (value, None) => Ok(value),
        _ => Err(malformed(format!("{name} is repeated"))),
    }
}

fn method(text: &[u8]) -> Result<Method, Rejection> {
    Method::from_bytes(text).ok().filter(|_| is_method(text)).ok_or_else(|| target::malformed(Fault::Method))
}

/// Traefik reports a WebSocket as `ws` or `wss`.
fn scheme(text: &[u8]) -> Result<&'static str, Rejection> {
    let names = [("https", "https"), ("http", "http"), ("wss", "https"), ("ws", "http")];
    let found = names.into_iter().find(|(name, _)| text.eq_ignore_ascii_case(name.as_bytes()));
    found.map(|(_, scheme)| scheme).ok_or_else(|| malformed("the scheme must be http or https"))
}

/// `screen` validates the host, as that of any request.
fn host(text: &[u8]) -> Result<HeaderValue, Rejection> {
    HeaderValue::from_bytes(text).map_err(|_| Rejection::new(ProblemType::BadRequest, Reason::Host))
}

fn path_and_query(text: &[u8]) -> Result<Uri, Rejection> {
    // The parser drops a fragment, but an upstream may take it for a part of the path.
    let is_whole = text.starts_with(b"/") && !text.contains(&b'#');
    let parsed = PathAndQuery::try_from(text).ok().or_else(|| query::escaped(text)?.try_into().ok());
    parsed.filter(|_| is_whole).map(Uri::from).ok_or_else(|| target::malformed(Fault::Target))
}

#[cold]
fn malformed(detail: impl Into<std::borrow::Cow<'static, str>>) -> Rejection {
    Rejection::new(ProblemType::BadRequest, Reason::DecisionForm).telling(detail)
}
