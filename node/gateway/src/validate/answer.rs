//! Validates upstream responses against the API description. In report mode a response streams through and is checked
//! after its last byte. In block mode the whole response is buffered and checked first.

use super::{HeldBytes, SHORT_BYTES_MAX, check_json, media_type};
use crate::{caching::CacheUse, context::RequestContext, forward::UpstreamResponse, worker::Shared};
use bytes::Bytes;
use http::{Method, Response, StatusCode, header};
use http_body::Body;
use metrics::counter;
use resources::compile::{CompiledRoute, RequestRules, RouteValidation};
use std::sync::{Arc, atomic::Ordering};
use validation::{BodyRule, BodySchema, InvalidBody};

/// Minimum interval between log messages about invalid responses. The metrics count all of them.
const LOG_INTERVAL_US: u64 = 1_000_000;

/// What the API description requires of a response, given its head.
enum ExpectedResponse {
    /// There is no requirement that can be checked.
    Anything,
    /// The body must match this schema.
    Json(Arc<BodySchema>),
    /// The response is invalid, for this one-word reason.
    Nothing(&'static str),
}

/// Identifies a response in the log and the metrics.
struct ResponseLabels {
    shared: Arc<Shared>,
    route: String,
    method: Method,
    /// The path template from the API description: `/orders/{id}`.
    path: String,
    status: StatusCode,
    mode: &'static str,
}

/// Validates a response as it streams through.
pub(crate) struct ResponseCheck {
    place: ResponseLabels,
    schema: Arc<BodySchema>,
    body: Vec<u8>,
    held: HeldBytes,
    bytes_max: usize,
    /// The declared `Content-Length`. The body may be dropped as soon as that many bytes have passed.
    length: Option<usize>,
}

/// Creates the streaming check of a response in report mode. Cached responses were checked when they were fetched.
pub(crate) fn observe<B: Body>(
    context: &RequestContext,
    route: &CompiledRoute,
    answer: &Response<B>,
    has_body: bool,
) -> Option<Box<ResponseCheck>> {
    let validation = route.validation.as_ref().filter(|one| one.answers.as_ref().is_some_and(|one| one.reports))?;
    if matches!(context.cached, Some(CacheUse::Hit | CacheUse::Stale | CacheUse::Revalidated)) {
        return None;
    }
    let (place, expected) = expected(context, route, validation, answer, has_body)?;
    match expected {
        ExpectedResponse::Anything => None,
        ExpectedResponse::Nothing(reason) => {
            place.tell(reason, None);
            None
        }
        ExpectedResponse::Json(schema) => {
            let held = HeldBytes::new(&place.shared.held_bodies, context.counted_client());
            let length = answer.headers().get(header::CONTENT_LENGTH);
            let length = length.and_then(|length| length.to_str().ok()?.parse().ok());
            let bytes_max = usize::try_from(validation.bytes_max).unwrap_or(usize::MAX);
            Some(Box::new(ResponseCheck { place, schema, body: Vec::new(), held, bytes_max, length }))
        }
    }
}

/// In block mode, checks a whole response before the client receives any of it.
///
/// # Errors
/// A one-word reason if the response does not match the API description or does not arrive.
pub(crate) async fn check_answer(
    context: &RequestContext,
    route: &CompiledRoute,
    answer: &mut UpstreamResponse,
) -> Result<(), &'static str> {
    let blocks = |validation: &&Arc<RouteValidation>| validation.answers.as_ref().is_some_and(|one| !one.reports);
    let Some(validation) = route.validation.as_ref().filter(blocks) else { return Ok(()) };
    let Some((place, expected)) = expected(context, route, validation, &answer.response, answer.has_body()) else {
        return Ok(());
    };
    let schema = match expected {
        ExpectedResponse::Anything => return Ok(()),
        ExpectedResponse::Json(schema) => schema,
        ExpectedResponse::Nothing(reason) => {
            place.tell(reason, None);
            return Err("answer-not-in-api");
        }
    };
    let held = HeldBytes::new(&place.shared.held_bodies, context.counted_client());
    // Read one extra byte to detect a body over the limit.
    let bytes_max = usize::try_from(validation.bytes_max).unwrap_or(usize::MAX).saturating_add(1);
    let (body, is_whole) = answer.read_body_prefix(bytes_max, held).await?;
    if !is_whole {
        place.tell("too-long-to-check", None);
        return Err("answer-too-long-to-check");
    }
    match check(&place.shared, schema, body).await {
        Some(Ok(())) => Ok(()),
        Some(Err(invalid)) => {
            place.tell("schema", Some(&invalid));
            Err("answer-not-in-api")
        }
        None => Err("check-failed"),
    }
}

/// What the API description requires of a response, and the labels for reporting it. `None` if the description does not
/// cover the request, which is reported elsewhere.
fn expected<B: Body>(
    context: &RequestContext,
    route: &CompiledRoute,
    validation: &RouteValidation,
    answer: &Response<B>,
    has_body: bool,
) -> Option<(ResponseLabels, ExpectedResponse)> {
    let (Some(answers), RequestRules::Api(api)) = (&validation.answers, &validation.schema.rules) else { return None };
    let described = api.find(validation.base_path.as_deref(), context.method.as_str(), context.path()).ok()?;
    let status = answer.status();
    let place = ResponseLabels {
        shared: Arc::clone(&context.connection.worker.shared),
        route: route.name.to_string(),
        method: context.method.clone(),
        path: described.path().to_owned(),
        status,
        mode: if answers.reports { "report" } else { "block" },
    };
    // A 304 only refers to a response that the client already has.
    if status == StatusCode::NOT_MODIFIED {
        return Some((place, ExpectedResponse::Anything));
    }
    let (media, _) = media_type(answer.headers());
    let expected = match described.answer(&answers.rules, status.as_u16(), &media) {
        Err(_) => ExpectedResponse::Nothing("status"),
        Ok(_) if context.method == Method::HEAD => ExpectedResponse::Anything,
        Ok(BodyRule::Json(_) | BodyRule::Other(_)) if !has_body => ExpectedResponse::Nothing("no-body"),
        Ok(BodyRule::Json(schema)) => match check_json(answer.headers()) {
            Ok(()) => ExpectedResponse::Json(Arc::clone(schema)),
            Err(rejection) => ExpectedResponse::Nothing(rejection.reason),
        },
        Ok(BodyRule::Other(_)) => ExpectedResponse::Nothing("media-type"),
        Ok(BodyRule::None | BodyRule::Unchecked) => ExpectedResponse::Anything,
    };
    Some((place, expected))
}

/// Validates a body. Returns `None` if the check could not be run.
async fn check(shared: &Arc<Shared>, schema: Arc<BodySchema>, body: Bytes) -> Option<Result<(), InvalidBody>> {
    if body.len() <= SHORT_BYTES_MAX {
        return Some(schema.check(&body));
    }
    let permit = Arc::clone(&shared.validations).acquire_owned().await.ok()?;
    let checking = tokio::task::spawn_blocking(move || {
        let checked = schema.check(&body);
        drop(permit);
        checked
    });
    checking.await.ok()
}

impl ResponseCheck {
    /// Buffers the next chunk as the upstream sent it. Returns `None` if the check needs no more of the response.
    pub(crate) fn see(mut self: Box<Self>, data: &[u8]) -> Option<Box<Self>> {
        if self.body.len() + data.len() > self.bytes_max {
            self.place.tell("too-long-to-check", None);
            return None;
        }
        if !self.held.grow(data.len()) {
            self.place.tell("bodies-held", None);
            return None;
        }
        self.body.extend_from_slice(data);
        if self.length == Some(self.body.len()) {
            self.finish();
            return None;
        }
        Some(self)
    }

    /// Validates the body after the whole response has passed.
    pub(crate) fn finish(self) {
        let Self { place, schema, body, held, .. } = self;
        let body = Bytes::from(body);
        if body.len() <= SHORT_BYTES_MAX {
            if let Err(invalid) = schema.check(&body) {
                place.tell("schema", Some(&invalid));
            }
            return;
        }
        tokio::spawn(async move {
            if let Some(Err(invalid)) = check(&place.shared, schema, body).await {
                place.tell("schema", Some(&invalid));
            }
            drop(held);
        });
    }
}

impl ResponseLabels {
    /// Counts an invalid response, and logs it unless another was logged within the last second.
    fn tell(&self, reason: &'static str, invalid: Option<&InvalidBody>) {
        let Self { shared, route, method, path, status, mode } = self;
        counter!("quorate_invalid_responses_total", "route" => route.clone(), "mode" => *mode, "reason" => reason)
            .increment(1);
        let now_us = shared.clock.boot_us();
        let told_us = shared.invalid_response_logged_us.load(Ordering::Relaxed);
        let is_due = told_us == 0 || now_us.saturating_sub(told_us) >= LOG_INTERVAL_US;
        let swapped =
            shared.invalid_response_logged_us.compare_exchange(told_us, now_us, Ordering::Relaxed, Ordering::Relaxed);
        if !is_due || swapped.is_err() {
            return;
        }
        let violations = match invalid {
            Some(InvalidBody::Unreadable(violation)) => std::slice::from_ref(violation),
            Some(InvalidBody::Mismatch(violations)) => violations,
            None => &[],
        };
        let errors = serde_json::to_string(violations).unwrap_or_default();
        let status = status.as_u16();
        tracing::warn!(
            route,
            %method,
            path,
            status,
            mode,
            reason,
            errors,
            "a response does not match its API description"
        );
    }
}
