//! Translates bodies on routes with `translate`: from JSON clients to upstreams that read URL-encoded forms, or the
//! reverse. A request is translated last, just before it is sent, and a response first, as it arrives, so all other
//! stages see the client's format. The whole body is buffered, within the same bounds as for validation.
//!
//! A form is a list of named strings, so it can express only one flat JSON object. Any other JSON is rejected rather
//! than approximated.

use crate::{
    context::RequestContext,
    forward::{UploadBody, UpstreamResponse},
    in_flight::RevocationGuard,
    message::form::{self, FormError},
    validate::{self, HeldBytes, read_whole},
};
use access::problem::{ProblemType, Rejection};
use http::{HeaderMap, HeaderValue, header, request::Parts};
use resources::{
    compile::{CHECKED_BYTES_DEFAULT, CHECKED_BYTES_MAX, CompiledRoute},
    document::BodyForm,
};
use validation::is_json;

const FORM: &str = "application/x-www-form-urlencoded";
const JSON: &str = "application/json";

/// Translates a request body. A body that is not in the client-side format passes unchanged.
///
/// # Errors
/// If the body cannot be expressed in the upstream's format, or cannot be buffered.
pub(crate) async fn request(
    context: &RequestContext,
    route: &CompiledRoute,
    parts: &mut Parts,
    body: &mut UploadBody,
    guard: Option<&RevocationGuard>,
) -> Result<(), Rejection> {
    let Some(upstream) = route.translation().filter(|_| !body.is_empty()) else { return Ok(()) };
    if form_of(&parts.headers) != Some(upstream.other()) {
        return Ok(());
    }
    let text = read_whole(context, body, bytes_max(route), guard).await??;
    let translated = form::convert(&text, upstream, bytes_max(route)).map_err(rejection)?;
    describe(&mut parts.headers, upstream, translated.len());
    body.replace(translated.into());
    Ok(())
}

/// Translates a response.
///
/// # Errors
/// A one-word reason if the response cannot be expressed in the client's format.
pub(crate) async fn answer(
    context: &RequestContext,
    route: &CompiledRoute,
    answer: &mut UpstreamResponse,
) -> Result<(), &'static str> {
    let Some(upstream) = route.translation() else { return Ok(()) };
    if form_of(answer.response.headers()) != Some(upstream) {
        return Ok(());
    }
    let held = HeldBytes::new(&context.connection.worker.shared.held_bodies, context.counted_client());
    // Read one extra byte to detect a body over the limit.
    let read_max = usize::try_from(bytes_max(route)).unwrap_or(usize::MAX).saturating_add(1);
    let (text, is_whole) = answer.read_body_prefix(read_max, held).await?;
    if !is_whole {
        return Err("answer-too-long-to-translate");
    }
    if !text.is_empty() {
        let translated =
            form::convert(&text, upstream.other(), bytes_max(route)).map_err(|_| "answer-not-translatable")?;
        let headers = answer.response.headers_mut();
        describe(headers, upstream.other(), translated.len());
        headers.remove(header::ETAG);
        answer.replace_body(translated.into());
    }
    Ok(())
}

fn rejection(error: FormError) -> Rejection {
    let rejection = match error {
        FormError::TooLong(_) | FormError::TooManyNames => {
            Rejection::new(ProblemType::RequestTooLarge, "too-long-to-translate")
        }
        FormError::NotFlat | FormError::Duplicate | FormError::NotUtf8 => {
            Rejection::new(ProblemType::InvalidBody, "not-translatable")
        }
    };
    rejection.telling(error.to_string())
}

fn bytes_max(route: &CompiledRoute) -> u64 {
    route.body_bytes_max.unwrap_or(CHECKED_BYTES_DEFAULT).min(CHECKED_BYTES_MAX)
}

/// The format of a body, or `None` if it cannot be translated.
fn form_of(headers: &HeaderMap) -> Option<BodyForm> {
    let is_plain = headers.get(header::CONTENT_ENCODING).is_none_or(|coding| coding == "identity");
    match validate::media_type(headers) {
        (media, true) if is_plain && media == FORM => Some(BodyForm::Form),
        (media, true) if is_plain && is_json(&media) => Some(BodyForm::Json),
        _ => None,
    }
}

fn describe(headers: &mut HeaderMap, form: BodyForm, length: usize) {
    let media = if form == BodyForm::Form { FORM } else { JSON };
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(media));
    headers.insert(header::CONTENT_LENGTH, HeaderValue::from(length));
}
