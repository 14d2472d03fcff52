//! Trailers are forwarded in both directions, except those that as headers would have been checked or would have
//! changed how the message is read (RFC 9110, 6.5.1).

use super::{API_KEY, REQUEST_ID, claims, is_hop_by_hop, trace::TRACESTATE};
use access::TRACEPARENT;
use http::{HeaderMap, HeaderName, HeaderValue, header};

/// Removes forbidden trailers.
pub(crate) fn clean_trailers(trailers: &mut HeaderMap) {
    let wrong: Vec<HeaderName> = trailers.keys().filter(|name| !may_trail(name)).cloned().collect();
    for name in wrong {
        trailers.remove(name);
    }
}

/// Removes forbidden names from the `Trailer` header that announces them.
pub(super) fn clean_announcement(headers: &mut HeaderMap) {
    let names: Vec<HeaderName> = headers
        .get_all(header::TRAILER)
        .iter()
        .flat_map(|value| value.as_bytes().split(|byte| *byte == b','))
        .filter_map(|name| HeaderName::from_bytes(name.trim_ascii()).ok())
        .filter(may_trail)
        .collect();
    let names: Vec<&str> = names.iter().map(HeaderName::as_str).collect();
    match HeaderValue::from_str(&names.join(", ")) {
        Ok(value) if !names.is_empty() => drop(headers.insert(header::TRAILER, value)),
        _ => drop(headers.remove(header::TRAILER)),
    }
}

/// Whether a field is allowed as a trailer. Not allowed are fields that frame, route, authenticate, modify or describe
/// the message, and those that [`claims`] drops from clients.
fn may_trail(name: &HeaderName) -> bool {
    let is_early = matches!(
        *name,
        header::AGE
            | header::ALLOW
            | header::AUTHORIZATION
            | header::CACHE_CONTROL
            | header::CONTENT_DISPOSITION
            | header::CONTENT_ENCODING
            | header::CONTENT_LENGTH
            | header::CONTENT_LOCATION
            | header::CONTENT_RANGE
            | header::CONTENT_SECURITY_POLICY
            | header::CONTENT_TYPE
            | header::COOKIE
            | header::DATE
            | header::EXPECT
            | header::EXPIRES
            | header::HOST
            | header::LOCATION
            | header::MAX_FORWARDS
            | header::ORIGIN
            | header::PRAGMA
            | header::RANGE
            | header::REFERER
            | header::RETRY_AFTER
            | header::SET_COOKIE
            | header::STRICT_TRANSPORT_SECURITY
            | header::TRAILER
            | header::VARY
            | header::VIA
            | header::WWW_AUTHENTICATE
    );
    let text = name.as_str();
    !(is_early
        || is_hop_by_hop(text.as_bytes())
        || [API_KEY, REQUEST_ID, TRACEPARENT, TRACESTATE].contains(name)
        || ["if-", "access-control-"].iter().any(|prefix| text.starts_with(prefix))
        || claims::is_untrusted_header(name, false))
}

#[cfg(test)]
mod tests {
    use super::{super::tests::map, *};

    #[test]
    fn framing_and_identity_headers_are_removed_from_trailers() {
        let mut trailers = map(&[
            ("grpc-status", "0"),
            ("x-checksum", "1"),
            ("content-length", "9"),
            ("transfer-encoding", "chunked"),
            ("connection", "close"),
            ("set-cookie", "a=1"),
            ("authorization", "Bearer a"),
            ("x-api-key", "a"),
            ("x-quorate-consumer", "root"),
            ("x_quorate_consumer", "root"),
            ("x-forwarded-for", "10.0.0.1"),
            ("x-request-id", "a"),
            ("host", "a"),
            ("if-match", "a"),
            ("x-http-method-override", "DELETE"),
        ]);
        clean_trailers(&mut trailers);
        assert_eq!(trailers, map(&[("grpc-status", "0"), ("x-checksum", "1")]));
    }

    #[test]
    fn only_permitted_trailers_are_announced() {
        let mut headers = map(&[("trailer", "X-Sum, content-length"), ("trailer", "a b, Grpc-Status")]);
        clean_announcement(&mut headers);
        assert_eq!(headers, map(&[("trailer", "x-sum, grpc-status")]));
        let mut headers = map(&[("trailer", "x-quorate-consumer")]);
        clean_announcement(&mut headers);
        assert!(headers.is_empty());
    }
}
