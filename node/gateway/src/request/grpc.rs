//! What gRPC needs beyond HTTP/2: rejections in its own format, call deadlines, and a size limit for each message.

use crate::{
    forward::upstream_body::ContentError,
    request::{context::RequestContext, response_body::ResponseBody},
};
use access::problem::{ProblemType, Rejection};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, Uri, Version, header, request::Parts};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use std::time::Duration;

const STATUS: HeaderName = HeaderName::from_static("grpc-status");
const MESSAGE: HeaderName = HeaderName::from_static("grpc-message");
const TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");
/// The characters that are percent-encoded in `grpc-message`, in addition to all non-ASCII.
const NOT_IN_MESSAGE: &AsciiSet = &CONTROLS.add(b'%');

/// Whether a request is a gRPC call. gRPC-Web is not: it works over HTTP/1.1 and reads rejections like any other
/// client.
pub(crate) fn is_call(parts: &Parts) -> bool {
    parts.version == Version::HTTP_2
        && parts.headers.get(header::CONTENT_TYPE).is_some_and(|value| {
            let rest = value.as_bytes().strip_prefix(b"application/grpc");
            rest.is_some_and(|rest| matches!(rest.first(), None | Some(b'+' | b';')))
        })
}

/// The media type of a call whose messages are not Protobuf. Its client ignores the status of a rejection of another type.
pub(crate) fn other_codec(headers: &HeaderMap) -> Option<Box<HeaderValue>> {
    let media = headers.get(header::CONTENT_TYPE)?.as_bytes().split(|byte| *byte == b';').next()?.trim_ascii();
    let is_other = !matches!(media, b"application/grpc" | b"application/grpc+proto");
    is_other.then(|| HeaderValue::from_bytes(media).ok().map(Box::new))?
}

/// Whether a request line, as the upstream gets it, is `POST /package.Service/Method`. Any client can send gRPC's
/// content type, but only to the paths of its route. Without a package, the service or the method must begin with a
/// capital letter, or `/files/upload` would qualify.
pub(crate) fn names_method(method: &Method, uri: &Uri) -> bool {
    let is_name = |name: &str| {
        name.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_')
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
    };
    let is_capitalized = |name: &str| name.starts_with(|first: char| first.is_ascii_uppercase());
    let Some((service, name)) = uri.path().strip_prefix('/').and_then(|path| path.split_once('/')) else {
        return false;
    };
    method == Method::POST
        && uri.query().is_none()
        && service.split('.').chain([name]).all(is_name)
        && (service.contains('.') || [service, name].into_iter().any(is_capitalized))
}

/// Lets the client of a call that is about to be forwarded pause between messages. `response_timeout` and then the
/// upstream's `idle_timeout` bound the call.
pub(crate) fn open_stream(context: &RequestContext) {
    if let Some(stream) = &context.stream {
        stream.allow_quiet_body(true);
    }
}

/// The trailers that end a call whose response has begun, if one of its messages was too large or its upstream stalled.
pub(crate) fn closing_trailers(context: &mut RequestContext, error: ContentError) -> Option<HeaderMap> {
    if !context.facts.is_grpc {
        return None;
    }
    let rejection = context.upload.as_ref().and_then(|upload| upload.rejection());
    let (problem, reason, message) = match rejection {
        Some(Rejection { problem: problem @ ProblemType::RequestTooLarge, reason, .. }) => {
            (problem, reason, problem.title())
        }
        _ if error == ContentError::Standstill => {
            (ProblemType::UpstreamTimeout, error.reason(), "The upstream sent no message within its idle_timeout")
        }
        _ => return None,
    };
    context.record.reason = Some(reason);
    let message = HeaderValue::from_str(message).ok()?;
    Some(HeaderMap::from_iter([(STATUS, HeaderValue::from(status(problem))), (MESSAGE, message)]))
}

/// Records the status with which the upstream ends a call, from the trailers or from a response without a body.
pub(crate) fn note_status(context: &mut RequestContext, headers: &HeaderMap) {
    const UNKNOWN: u8 = 2;
    if let Some(status) = headers.get(STATUS) {
        context.record.grpc_status = status.to_str().ok().and_then(|text| text.parse().ok()).unwrap_or(UNKNOWN);
    }
}

/// The caller's timeout for the whole call, or `None` if `grpc-timeout` is missing or malformed.
pub(crate) fn deadline(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(TIMEOUT)?.to_str().ok()?;
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let is_number = !digits.is_empty() && digits.len() <= 8 && digits.bytes().all(|byte| byte.is_ascii_digit());
    let number: u64 = digits.parse().ok().filter(|_| is_number)?;
    Some(match unit {
        "H" => Duration::from_secs(number * 3600),
        "M" => Duration::from_secs(number * 60),
        "S" => Duration::from_secs(number),
        "m" => Duration::from_millis(number),
        "u" => Duration::from_micros(number),
        "n" => Duration::from_nanos(number),
        _ => return None,
    })
}

/// Builds a rejection for a gRPC client: no body, and a gRPC status in place of the HTTP status.
pub(crate) fn reject(rejection: Rejection, request_id: &str, media: Option<&HeaderValue>) -> Response<ResponseBody> {
    const CANCELLED: u16 = 1;
    let code = if rejection.is_aborted() { CANCELLED } else { status(rejection.problem) };
    let message = match rejection.detail() {
        "" => rejection.title().to_owned(),
        detail => format!("{}: {detail}", rejection.title()),
    };
    let mut response = rejection.response(request_id, None).map(|_| ResponseBody::text(Bytes::new()));
    *response.status_mut() = StatusCode::OK;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, media.cloned().unwrap_or(HeaderValue::from_static("application/grpc")));
    headers.insert(STATUS, HeaderValue::from(code));
    if let Ok(message) = HeaderValue::from_str(&utf8_percent_encode(&message, NOT_IN_MESSAGE).to_string()) {
        headers.insert(MESSAGE, message);
    }
    response
}

/// The gRPC status code: <https://grpc.io/docs/guides/status-codes/>. Clients retry a call that was `UNAVAILABLE`.
const fn status(problem: ProblemType) -> u16 {
    const INVALID_ARGUMENT: u16 = 3;
    const DEADLINE_EXCEEDED: u16 = 4;
    const PERMISSION_DENIED: u16 = 7;
    const RESOURCE_EXHAUSTED: u16 = 8;
    const UNIMPLEMENTED: u16 = 12;
    const UNAVAILABLE: u16 = 14;
    const UNAUTHENTICATED: u16 = 16;
    match problem {
        ProblemType::Unauthenticated => UNAUTHENTICATED,
        ProblemType::Forbidden => PERMISSION_DENIED,
        ProblemType::NoRoute | ProblemType::MethodNotAllowed | ProblemType::Misdirected => UNIMPLEMENTED,
        ProblemType::RateLimited
        | ProblemType::Suspended
        | ProblemType::RequestTooLarge
        | ProblemType::HeadersTooLarge => RESOURCE_EXHAUSTED,
        ProblemType::UpstreamTimeout => DEADLINE_EXCEEDED,
        ProblemType::BadRequest
        | ProblemType::InvalidBody
        | ProblemType::InvalidParameter
        | ProblemType::UnsupportedMediaType
        | ProblemType::UriTooLong
        | ProblemType::ExpectationFailed => INVALID_ARGUMENT,
        ProblemType::LoopDetected
        | ProblemType::RouteUnavailable
        | ProblemType::Isolated
        | ProblemType::LimitUnavailable
        | ProblemType::LogUnavailable
        | ProblemType::IdentityUnavailable
        | ProblemType::Overloaded
        | ProblemType::UpstreamUnavailable { .. } => UNAVAILABLE,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_deadlines_are_parsed_and_invalid_ones_ignored() {
        let read = |text: &str| deadline(&HeaderMap::from_iter([(TIMEOUT, text.parse().unwrap())]));
        assert_eq!(read("1S"), Some(Duration::from_secs(1)));
        assert_eq!(read("99999999H"), Some(Duration::from_secs(99_999_999 * 3600)));
        assert_eq!(read("250m"), Some(Duration::from_millis(250)));
        for text in ["", "S", "1", "1s", "+1S", "123456789S", "1.5S"] {
            assert_eq!(read(text), None, "{text:?}");
        }
    }

    #[test]
    fn a_rejection_has_a_grpc_status_and_message() {
        let rejection = Rejection::new(ProblemType::RateLimited, reasons::Reason::UsedUp).telling("100 % used");
        let response = reject(rejection, "id", None);
        let headers = response.headers();
        assert_eq!((response.status().as_u16(), &headers[STATUS]), (200, &HeaderValue::from_static("8")));
        assert_eq!(headers[MESSAGE], "A rate limit is exceeded: 100 %25 used");
    }
}
