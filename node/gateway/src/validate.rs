//! Validates a request: its body against a schema, or the whole request against an API description. This is the last
//! stage that can reject a request, so an unauthorized or rate-limited caller cannot make the gateway read a body. The
//! whole body is buffered, checked and forwarded byte for byte as received.
//!
//! Buffer memory is bounded for the node and for each client ([`held`]). A short body is checked on its worker, a long
//! one on a blocking thread so that it does not delay other requests.

mod answer;
mod held;

pub(crate) use answer::{ResponseCheck, check_answer, observe};
pub(crate) use held::{HeldBodies, HeldBytes};

use crate::{
    context::RequestContext,
    forward::{UploadBody, WholeBody, headers::named_by_connection},
    in_flight::{RevocationGuard, unless_cancelled},
    listen::client_body::ClientBody,
    traces::TracedStage,
    upload,
};
use access::{
    Stage,
    problem::{ProblemType, Rejection},
};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, header, request::Parts};
use http_body::Body as _;
use metrics::counter;
use resources::compile::{RequestRules, RouteValidation};
use std::{pin::pin, sync::Arc};
use validation::{ApiRules, BodyRule, BodySchema, InvalidBody, NotDescribed, Violation, is_json};

/// Maximum size of a body that is checked on its worker: about 100 microseconds.
const SHORT_BYTES_MAX: usize = 16 * 1024;

/// A request whose body has not been forwarded yet.
pub(crate) struct RequestBody<'r> {
    pub(crate) parts: &'r Parts,
    pub(crate) incoming: &'r mut Option<ClientBody>,
    /// The body, if an earlier stage had to read it.
    pub(crate) read: Option<UploadBody>,
    /// The route's maximum body size.
    pub(crate) bytes_max: u64,
    pub(crate) guard: Option<&'r RevocationGuard>,
}

/// Validates a request. Returns the body to forward.
///
/// # Errors
/// If the request is invalid, unless the route is in report mode.
pub(crate) async fn validate(
    context: &mut RequestContext,
    validation: &Arc<RouteValidation>,
    request: RequestBody<'_>,
) -> Result<UploadBody, Rejection> {
    context.withhold_admission(Stage::Validate);
    let RequestBody { parts, incoming, read, bytes_max, guard } = request;
    let has_body = match &read {
        Some(read) => !read.is_empty(),
        None => incoming.as_ref().is_some_and(|incoming| !incoming.is_end_stream()),
    };
    let schema = match body_schema(context, validation, parts, has_body) {
        Ok(schema) => schema,
        Err(fault) => {
            judge(context, validation, fault)?;
            None
        }
    };
    let mut body = read.unwrap_or_else(|| upload(context, incoming.take(), bytes_max, guard));
    let Some(schema) = schema else { return Ok(body) };
    context.enter(TracedStage::Validate);
    let fault = match read_whole(context, &mut body, validation.bytes_max, guard).await? {
        Ok(bytes) => unless_cancelled(guard, pin!(check(context, schema, bytes))).await?.err(),
        Err(fault) => Some(fault),
    };
    context.leave();
    if let Some(fault) = fault {
        judge(context, validation, fault)?;
    }
    Ok(body)
}

/// Buffers a whole body, which stays in `body` for forwarding. The inner error says why the body cannot be inspected.
/// Such a body can still be forwarded.
///
/// # Errors
/// If the body does not arrive, or the request's credential becomes invalid.
pub(crate) async fn read_whole(
    context: &RequestContext,
    body: &mut UploadBody,
    bytes_max: u64,
    guard: Option<&RevocationGuard>,
) -> Result<Result<Bytes, Rejection>, Rejection> {
    let held = HeldBytes::new(&context.connection.worker.shared.held_bodies, context.counted_client());
    match unless_cancelled(guard, pin!(body.read_whole(bytes_max, held))).await? {
        Ok(WholeBody::Read(bytes)) => Ok(Ok(bytes)),
        Ok(WholeBody::Long) => Ok(Err(Rejection::new(ProblemType::RequestTooLarge, "too-long-to-check"))),
        Ok(WholeBody::NoRoom) => Ok(Err(Rejection::new(ProblemType::Overloaded, "bodies-held"))),
        Err(_) => {
            let rejection = context.upload.as_ref().and_then(|upload| upload.rejection());
            Err(rejection.unwrap_or(Rejection::new(ProblemType::BadRequest, "body-broke-off")))
        }
    }
}

/// Checks everything except the body. Returns the body's schema, or `None` if there is no body or no schema for it.
fn body_schema(
    context: &RequestContext,
    validation: &RouteValidation,
    parts: &Parts,
    has_body: bool,
) -> Result<Option<Arc<BodySchema>>, Rejection> {
    match &validation.schema.rules {
        RequestRules::Body(schema) if has_body => {
            check_json(&parts.headers)?;
            Ok(Some(Arc::clone(schema)))
        }
        // Requests with these methods are meaningless without a body.
        RequestRules::Body(_) if [Method::POST, Method::PUT, Method::PATCH].contains(&parts.method) => Err(no_body()),
        RequestRules::Body(_) => Ok(None),
        RequestRules::Api(api) => described(api, validation.base_path.as_deref(), context.path(), parts, has_body),
    }
}

/// Checks everything except the body against an API description, and returns the body's schema.
fn described(
    api: &ApiRules,
    base_path: Option<&str>,
    path: &str,
    parts: &Parts,
    has_body: bool,
) -> Result<Option<Arc<BodySchema>>, Rejection> {
    let request = match api.find(base_path, parts.method.as_str(), path) {
        Ok(request) => request,
        // Browsers send a CORS preflight before the described request.
        Err(NotDescribed::Method(_)) if parts.method == Method::OPTIONS && !has_body => return Ok(None),
        Err(NotDescribed::Method(methods)) => {
            let methods: Vec<Method> = methods.iter().filter_map(|method| method.parse().ok()).collect();
            return Err(Rejection::new(ProblemType::MethodNotAllowed, "not-in-api").allowing(methods.iter()));
        }
        Err(NotDescribed::Path) => {
            return Err(Rejection::new(ProblemType::NoRoute, "not-in-api").telling("the API has no such path"));
        }
    };
    // The upstream does not get the headers that `Connection` names, so they count as missing.
    let dropped = named_by_connection(&parts.headers);
    let fields = |name: &str| {
        let is_forwarded = !dropped.iter().any(|one| one.as_str() == name);
        parts.headers.get_all(name).iter().filter(move |_| is_forwarded).map(HeaderValue::as_bytes)
    };
    request
        .check_parameters(parts.uri.query().unwrap_or_default(), fields)
        .map_err(|violations| rejection(ProblemType::InvalidParameter, "parameter", &violations))?;
    if !has_body {
        return if request.needs_body() { Err(no_body()) } else { Ok(None) };
    }
    match request.body(&media_type(&parts.headers).0) {
        BodyRule::Json(schema) => {
            check_json(&parts.headers)?;
            Ok(Some(Arc::clone(schema)))
        }
        BodyRule::Unchecked if has_ambiguous_type(&parts.headers) => {
            let told = "Content-Type must be one media type, in ASCII";
            Err(Rejection::new(ProblemType::UnsupportedMediaType, "media-type").telling(told))
        }
        BodyRule::Unchecked => Ok(None),
        BodyRule::None => {
            Err(Rejection::new(ProblemType::InvalidBody, "unwanted-body").telling("there must be no body"))
        }
        BodyRule::Other(media) => {
            let told = format!("the body must be {}", media.join(" or "));
            Err(Rejection::new(ProblemType::UnsupportedMediaType, "media-type").telling(told))
        }
    }
}

/// Rejects an invalid request or, in report mode, records that it would have been rejected.
fn judge(context: &mut RequestContext, validation: &RouteValidation, fault: Rejection) -> Result<(), Rejection> {
    let route = context.route.and_then(|route| context.snapshot.plan.compiled.routes.get(route));
    let route = route.map(|route| route.name.to_string()).unwrap_or_default();
    let mode = if validation.reports { "report" } else { "block" };
    counter!("quorate_invalid_requests_total", "route" => route, "mode" => mode, "reason" => fault.reason).increment(1);
    if !validation.reports {
        return Err(fault);
    }
    context.reported = fault.reason;
    Ok(())
}

async fn check(context: &RequestContext, schema: Arc<BodySchema>, body: Bytes) -> Result<(), Rejection> {
    let checked = if body.len() <= SHORT_BYTES_MAX {
        schema.check(&body)
    } else {
        let unchecked = || Rejection::new(ProblemType::Overloaded, "check-failed");
        let permits = Arc::clone(&context.connection.worker.shared.validations);
        let permit = permits.acquire_owned().await.map_err(|_| unchecked())?;
        // The check continues if the client disconnects, so it owns the permit.
        let checking = tokio::task::spawn_blocking(move || {
            let checked = schema.check(&body);
            drop(permit);
            checked
        });
        checking.await.map_err(|_| unchecked())?
    };
    checked.map_err(|invalid| match invalid {
        InvalidBody::Unreadable(violation) => rejection(ProblemType::InvalidBody, "unreadable", &[violation]),
        InvalidBody::Mismatch(violations) => rejection(ProblemType::InvalidBody, "schema", &violations),
    })
}

fn rejection(problem: ProblemType, reason: &'static str, violations: &[Violation]) -> Rejection {
    let rejection = Rejection::new(problem, reason);
    match serde_json::to_value(violations) {
        Ok(errors) if !violations.is_empty() => rejection.listing(errors),
        _ => rejection.telling("it does not fit the schema"),
    }
}

fn no_body() -> Rejection {
    Rejection::new(ProblemType::InvalidBody, "no-body").telling("a body is required")
}

/// Rejects a body that the upstream could parse as something other than the JSON that is validated.
fn check_json(headers: &HeaderMap) -> Result<(), Rejection> {
    let refuse = |reason, detail| Err(Rejection::new(ProblemType::UnsupportedMediaType, reason).telling(detail));
    let codings = headers.get_all(header::CONTENT_ENCODING).iter();
    if codings.into_iter().any(|coding| !coding.as_bytes().eq_ignore_ascii_case(b"identity")) {
        return refuse("compressed", "the body must not be compressed");
    }
    match media_type(headers) {
        (media, true) if is_json(&media) => Ok(()),
        _ => refuse("not-json", "the body must be application/json, in UTF-8"),
    }
}

/// Whether `Content-Type` is repeated, a list or not ASCII. Such a type matches a range like `*/*`, while the upstream
/// may read it as JSON.
fn has_ambiguous_type(headers: &HeaderMap) -> bool {
    let is_one = |text: &str| !read_media_type(text).0.contains([',', ' ', '\t']);
    let mut types = headers.get_all(header::CONTENT_TYPE).iter();
    types.next().is_some_and(|value| !value.to_str().is_ok_and(is_one)) || types.next().is_some()
}

/// The media type of a body in lower case, and whether its charset is UTF-8 or unspecified. The type is empty if
/// `Content-Type` is missing or repeated.
pub(crate) fn media_type(headers: &HeaderMap) -> (String, bool) {
    let mut types = headers.get_all(header::CONTENT_TYPE).iter();
    match (types.next().and_then(|value| value.to_str().ok()), types.next()) {
        (Some(media), None) => read_media_type(media),
        _ => (String::new(), false),
    }
}

fn read_media_type(text: &str) -> (String, bool) {
    let mut parts = text.split(';').map(str::trim);
    let essence = parts.next().unwrap_or_default().to_ascii_lowercase();
    let is_utf_8 = parts.all(|parameter| match parameter.split_once('=') {
        Some((name, value)) if name.trim().eq_ignore_ascii_case("charset") => {
            value.trim().trim_matches('"').eq_ignore_ascii_case("utf-8")
        }
        _ => true,
    });
    (essence, is_utf_8)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_utf_8_json_media_types_count_as_json() {
        for media in
            ["application/json", "Application/JSON; charset=UTF-8", "application/merge-patch+json;charset=\"utf-8\""]
        {
            let (essence, is_utf_8) = read_media_type(media);
            assert!(is_json(&essence) && is_utf_8, "{media}");
        }
        for media in ["", "text/json", "application/json; charset=utf-16", "application/jsonp", "application/x-ndjson"]
        {
            let (essence, is_utf_8) = read_media_type(media);
            assert!(!is_json(&essence) || !is_utf_8, "{media}");
        }
    }

    /// The reason for which a `POST /x` with a body and these headers is rejected before its body is read.
    fn rejected(operation: &serde_json::Value, headers: &[(&str, &str)]) -> Option<&'static str> {
        let document = serde_json::json!({ "openapi": "3.1.0", "paths": { "/x": { "post": operation } } });
        let api = ApiRules::compile(&document).unwrap();
        let mut request = http::Request::post("/x");
        for (name, value) in headers {
            request = request.header(*name, value.as_bytes());
        }
        let (parts, ()) = request.body(()).unwrap().into_parts();
        described(&api, None, "/x", &parts, true).err().map(|fault| fault.reason)
    }

    #[test]
    fn an_ambiguous_content_type_does_not_match_a_wildcard() {
        let content = serde_json::json!({ "application/json": { "schema": { "type": "object" } }, "*/*": {} });
        let operation = serde_json::json!({ "requestBody": { "content": content } });
        let json = ("content-type", "application/json");
        assert_eq!(rejected(&operation, &[json, json]), Some("media-type"));
        for media in ["application/json, application/json", "application/json x", "application/json; a=\u{e9}"] {
            assert_eq!(rejected(&operation, &[("content-type", media)]), Some("media-type"), "{media}");
        }
        assert_eq!(rejected(&operation, &[("content-type", "text/plain; a=\"b, c\"")]), None);
        assert_eq!(rejected(&operation, &[json]), None);
        assert_eq!(rejected(&operation, &[]), None);
    }

    #[test]
    fn a_header_named_in_connection_counts_as_missing() {
        let operation = serde_json::json!({
            "parameters": [{ "name": "X-Tenant", "in": "header", "required": true, "schema": { "type": "string" } }],
            "requestBody": { "content": { "*/*": {} } },
        });
        let tenant = ("x-tenant", "a");
        assert_eq!(rejected(&operation, &[tenant, ("connection", "close")]), None);
        assert_eq!(rejected(&operation, &[tenant, ("connection", "close, X-Tenant")]), Some("parameter"));
    }
}
