//! Pages of other origins (CORS, <https://fetch.spec.whatwg.org/#http-cors-protocol>): which of them may read the answers of
//! a route, refusals included, and what a browser hears that asks before it sends a request of such a page.

use crate::{context::RequestContext, forward::ResponseBody};
use access::{
    FieldsSeen, Stage,
    target::{self, RequestTarget},
};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, header, request::Parts};
use resources::{
    compile::{Compiled, CorsPolicy},
    table::RouteMatch,
};
use std::sync::Arc;

/// What an upstream says of all this is replaced.
const OF_UPSTREAM: [HeaderName; 6] = [
    header::ACCESS_CONTROL_ALLOW_CREDENTIALS,
    header::ACCESS_CONTROL_ALLOW_HEADERS,
    header::ACCESS_CONTROL_ALLOW_METHODS,
    header::ACCESS_CONTROL_ALLOW_ORIGIN,
    header::ACCESS_CONTROL_EXPOSE_HEADERS,
    header::ACCESS_CONTROL_MAX_AGE,
];
/// Why a request was answered that showed no credential, for the access log.
const PREFLIGHT: &str = "preflight";

/// The answer to a browser that asks whether a page may send a request, if the route of that request says `cors`. Such a
/// question carries no credential.
pub(crate) fn preflight(
    context: &mut RequestContext,
    target: &RequestTarget<'_>,
    parts: &Parts,
) -> Option<Response<ResponseBody>> {
    if parts.method != Method::OPTIONS {
        return None;
    }
    let asked = parts.headers.get(header::ACCESS_CONTROL_REQUEST_METHOD)?;
    let origin = context.origin.clone()?;
    let method = Method::from_bytes(asked.as_bytes()).ok()?;
    let plan = Arc::clone(&context.snapshot.plan);
    let (index, cors) = policy(&plan.compiled, target, &method)?;
    context.route = Some(index);
    context.reason = PREFLIGHT;
    context.stage = Stage::Forward;
    context.decide(&Arc::clone(&context.connection.worker));

    let mut response = Response::new(ResponseBody::text(Bytes::new()));
    *response.status_mut() = StatusCode::NO_CONTENT;
    let headers = response.headers_mut();
    headers.insert(
        header::VARY,
        HeaderValue::from_static("origin, access-control-request-method, access-control-request-headers"),
    );
    if cors.allows(&origin) {
        let methods = cors.allowed_methods.as_ref().unwrap_or(asked);
        headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, methods.clone());
        let wanted = parts.headers.get(header::ACCESS_CONTROL_REQUEST_HEADERS);
        if let Some(allowed) = cors.allowed_headers.as_ref().or(wanted) {
            headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, allowed.clone());
        }
        headers.insert(header::ACCESS_CONTROL_MAX_AGE, cors.max_age.clone());
    }
    Some(response)
}

/// Removes what an upstream says.
pub(crate) fn clean_answer(headers: &mut HeaderMap) {
    for name in &OF_UPSTREAM {
        headers.remove(name);
    }
}

/// Says whether the page that sent a request may read its answer.
pub(crate) fn write(context: &RequestContext, parts: &Parts, seen: FieldsSeen, answer: &mut HeaderMap) {
    let compiled = &context.snapshot.plan.compiled;
    let found = match context.route {
        Some(route) => compiled.routes.get(route).and_then(|route| route.cors.as_deref()),
        // Refused before its route was looked for: because the node is overloaded, say.
        None if context.origin.is_some() => {
            let limits = context.connection.worker.shared.settings.caps.head_limits();
            let target = target::read(parts, seen, limits).ok();
            target.and_then(|target| policy(compiled, &target, &parts.method)).map(|(_, cors)| cors)
        }
        None => None,
    };
    let Some(cors) = found else { return };
    let allowed = if cors.allows_any() {
        // Said to programs as well: what a cache keeps of their answers may go to a page.
        Some(HeaderValue::from_static("*"))
    } else {
        add_vary(answer);
        context.origin.clone().filter(|origin| cors.allows(origin))
    };
    let Some(allowed) = allowed else { return };
    answer.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, allowed);
    answer.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, cors.exposed_headers.clone());
    if cors.has_credentials {
        answer.insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
    }
}

/// The route that takes a request, if it says `cors`.
fn policy<'c>(compiled: &'c Compiled, target: &RequestTarget<'_>, method: &Method) -> Option<(usize, &'c CorsPolicy)> {
    let RouteMatch::Route(index) = compiled.find(&target.host, &target.path, method) else { return None };
    Some((index, compiled.routes.get(index)?.cors.as_deref()?))
}

/// Tells caches that the answer depends on the page, also where no page asked: they would give it to one.
fn add_vary(answer: &mut HeaderMap) {
    let is_said = |value: &HeaderValue| {
        let mut names = value.as_bytes().split(|byte| *byte == b',').map(<[u8]>::trim_ascii);
        names.any(|name| name == b"*" || name.eq_ignore_ascii_case(b"origin"))
    };
    if !answer.get_all(header::VARY).iter().any(is_said) {
        answer.append(header::VARY, HeaderValue::from_static("origin"));
    }
}
