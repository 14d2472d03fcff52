//! CORS (<https://fetch.spec.whatwg.org/#http-cors-protocol>): which origins may read a route's responses, including
//! rejections, and the responses to preflight requests.

use crate::{
    message::add_vary,
    request::{context::RequestContext, response_body::ResponseBody},
};
use access::{
    AccessRequest, FieldsSeen, method_override,
    target::{self, RequestTarget},
};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, header, request::Parts};
use reasons::Reason;
use resources::{
    compile::{Compiled, CorsPolicy},
    table::RouteMatch,
};
use std::sync::Arc;

/// The upstream's CORS headers, which the gateway replaces.
const UPSTREAM_CORS_HEADERS: [HeaderName; 6] = [
    header::ACCESS_CONTROL_ALLOW_CREDENTIALS,
    header::ACCESS_CONTROL_ALLOW_HEADERS,
    header::ACCESS_CONTROL_ALLOW_METHODS,
    header::ACCESS_CONTROL_ALLOW_ORIGIN,
    header::ACCESS_CONTROL_EXPOSE_HEADERS,
    header::ACCESS_CONTROL_MAX_AGE,
];
/// The access log's reason for responding to a request that presented no credential.
const PREFLIGHT: Reason = Reason::Preflight;

/// Responds to a preflight request if the route of the actual request has `cors`. A preflight carries no credential.
pub(crate) fn preflight(
    context: &mut RequestContext,
    target: &RequestTarget<'_>,
    parts: &Parts,
) -> Option<Response<ResponseBody>> {
    if parts.method != Method::OPTIONS {
        return None;
    }
    let asked = parts.headers.get(header::ACCESS_CONTROL_REQUEST_METHOD)?;
    let origin = context.facts.origin.clone()?;
    let method = Method::from_bytes(asked.as_bytes()).ok()?;
    let plan = Arc::clone(&context.record.snapshot.plan);
    let request = AccessRequest { method: &method, ..context.facts.access_request(target, &parts.headers) };
    let (index, cors) = overridden(&plan.compiled, request, &origin)
        .or_else(|| policy(&plan.compiled, request.announced_route(&plan.compiled, &origin)))?;
    context.record.route = Some(index);
    context.record.reason = Some(PREFLIGHT);
    context.record.admit(&context.connection.worker);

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
    if let Some(route) = plan.compiled.routes.get(index).filter(|_| !satisfies(response.headers(), asked, parts)) {
        metrics::counter!(metric_names::PREFLIGHTS_DENIED_TOTAL, "route" => route.name.to_string()).increment(1);
    }
    Some(response)
}

/// The route for a preflight that announces a method override. It does not say which method the header will name, so any
/// route of the path counts that takes an override from this origin.
fn overridden<'c>(
    compiled: &'c Compiled,
    request: AccessRequest<'_>,
    origin: &HeaderValue,
) -> Option<(usize, &'c CorsPolicy)> {
    if request.method != Method::POST || !method_override::is_announced(request.headers) {
        return None;
    }
    let route_of = |method: &Method| AccessRequest { method, ..request }.announced_route(compiled, origin);
    // A lookup by a method that routes do not list returns those that they do.
    let listed = if let RouteMatch::OtherMethods(listed) = route_of(&Method::CONNECT) { listed } else { Vec::new() };
    let usual = [Method::POST, Method::PUT, Method::PATCH, Method::DELETE, Method::GET];
    usual.iter().chain(listed).filter_map(|method| policy(compiled, route_of(method))).find(|(index, cors)| {
        cors.allows(origin) && compiled.routes.get(*index).is_some_and(|route| route.takes_method_override())
    })
}

/// Whether a browser sends its request after this response to its preflight.
fn satisfies(response: &HeaderMap, method: &HeaderValue, preflight: &Parts) -> bool {
    fn items(list: Option<&HeaderValue>) -> impl Iterator<Item = &[u8]> {
        let all = list.into_iter().flat_map(|list| list.as_bytes().split(|byte| *byte == b','));
        all.map(<[u8]>::trim_ascii).filter(|item| !item.is_empty())
    }
    let lists = |name: &header::HeaderName, wanted: &[u8]| {
        items(response.get(name)).any(|item| item == b"*" || item.eq_ignore_ascii_case(wanted))
    };
    let wanted = preflight.headers.get(header::ACCESS_CONTROL_REQUEST_HEADERS);
    // Only an allowed origin is told the methods. A browser needs no permission for three of them.
    response.contains_key(header::ACCESS_CONTROL_ALLOW_METHODS)
        && (matches!(method.as_bytes(), b"GET" | b"HEAD" | b"POST")
            || lists(&header::ACCESS_CONTROL_ALLOW_METHODS, method.as_bytes()))
        // An echoed list is as long as the client likes, so it is not searched for each of its items.
        && (response.get(header::ACCESS_CONTROL_ALLOW_HEADERS) == wanted
            || items(wanted).all(|name| lists(&header::ACCESS_CONTROL_ALLOW_HEADERS, name)))
}

/// Removes the upstream's CORS headers.
pub(crate) fn clean_answer(headers: &mut HeaderMap) {
    for name in &UPSTREAM_CORS_HEADERS {
        headers.remove(name);
    }
}

/// Adds the headers that tell the browser whether the requesting origin may read the response.
pub(crate) fn write(context: &RequestContext, parts: &Parts, seen: FieldsSeen, answer: &mut HeaderMap) {
    let compiled = &context.record.snapshot.plan.compiled;
    let found = match context.record.route {
        Some(route) => compiled.routes.get(route).and_then(|route| route.cors.as_deref()),
        // The request was rejected before routing, for example because the node is overloaded.
        None if context.facts.origin.is_some() => {
            let limits = context.connection.worker.shared.settings.caps.head_limits();
            let target = target::read(&context.facts.listener, parts, seen, limits).ok();
            let found = target
                .map(|target| context.facts.access_request(&target, &parts.headers).route_at(compiled, &target.path));
            found.and_then(|found| policy(compiled, found)).map(|(_, cors)| cors)
        }
        None => None,
    };
    let Some(cors) = found else { return };
    let allowed = if cors.allows_any() && !cors.has_credentials {
        // Also sent to requests without an `Origin`, because a cache may serve the same response to a browser.
        Some(HeaderValue::from_static("*"))
    } else {
        // Even if the request had no `Origin`: a cache could otherwise serve the response to one that has.
        add_vary(answer, header::ORIGIN);
        context.facts.origin.clone().filter(|origin| cors.allows(origin))
    };
    let Some(allowed) = allowed else { return };
    answer.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, allowed);
    if let Some(exposed) = &cors.exposed_headers {
        answer.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, exposed.clone());
    }
    if cors.has_credentials {
        answer.insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
    }
}

/// The index and CORS policy of the matching route, if it has `cors`.
fn policy<'c>(compiled: &'c Compiled, found: RouteMatch<'_>) -> Option<(usize, &'c CorsPolicy)> {
    let RouteMatch::Route(index) = found else { return None };
    Some((index, compiled.routes.get(index)?.cors.as_deref()?))
}
