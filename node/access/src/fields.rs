//! A single pass over a request's header names, so that later stages look up only headers that are present.

use http::{HeaderMap, HeaderName, header};

/// Lists the proxies that a request has passed through (RFC 8586).
pub const CDN_LOOP: HeaderName = HeaderName::from_static("cdn-loop");
/// Identifies the trace that a request belongs to (W3C Trace Context).
pub const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");

/// A summary of the request headers that several stages need. Most requests have none of the headers named here.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FieldsSeen {
    /// Total bytes of all names and values, including the HTTP/1 separators.
    pub bytes: usize,
    /// `X-Api-Key`.
    pub api_key: bool,
    /// `Authorization`.
    pub authorization: bool,
    /// See [`CDN_LOOP`].
    pub cdn_loop: bool,
    /// An `Accept` that ends with the type of event streams, as browsers and MCP clients send it.
    pub event_stream: bool,
    /// `Expect`.
    pub expect: bool,
    /// `Content-Length` or `Transfer-Encoding`.
    pub framing: bool,
    /// See [`crate::method_override`].
    pub method_override: bool,
    /// `Origin`.
    pub origin: bool,
    /// See [`TRACEPARENT`].
    pub traceparent: bool,
    /// `Upgrade`.
    pub upgrade: bool,
}

impl FieldsSeen {
    /// Scans all headers once.
    #[must_use]
    pub fn of(headers: &HeaderMap) -> Self {
        let mut seen = Self::default();
        for (name, value) in headers {
            seen.bytes += name.as_str().len() + value.len() + ": \r\n".len();
            match *name {
                header::ACCEPT => seen.event_stream |= value.as_bytes().ends_with(b"event-stream"),
                header::AUTHORIZATION => seen.authorization = true,
                header::CONTENT_LENGTH | header::TRANSFER_ENCODING => seen.framing = true,
                header::EXPECT => seen.expect = true,
                header::ORIGIN => seen.origin = true,
                header::UPGRADE => seen.upgrade = true,
                _ => match name.as_str() {
                    "cdn-loop" => seen.cdn_loop = true,
                    "traceparent" => seen.traceparent = true,
                    "x-api-key" => seen.api_key = true,
                    name if crate::method_override::is_named(name) => seen.method_override = true,
                    _ => {}
                },
            }
        }
        seen
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_tracked_header_sets_its_flag() {
        let seen = |name: &'static str| {
            FieldsSeen::of(&HeaderMap::from_iter([(HeaderName::from_static(name), "1234".parse().unwrap())]))
        };
        let of = |name: &str| FieldsSeen { bytes: name.len() + 8, ..FieldsSeen::default() };
        assert_eq!(seen("accept"), of("accept"));
        assert_eq!(seen("authorization"), FieldsSeen { authorization: true, ..of("authorization") });
        assert_eq!(seen("cdn-loop"), FieldsSeen { cdn_loop: true, ..of("cdn-loop") });
        assert_eq!(seen("content-length"), FieldsSeen { framing: true, ..of("content-length") });
        assert_eq!(seen("transfer-encoding"), FieldsSeen { framing: true, ..of("transfer-encoding") });
        for name in crate::method_override::NAMES {
            assert_eq!(seen(name), FieldsSeen { method_override: true, ..of(name) });
        }
        assert_eq!(seen("origin"), FieldsSeen { origin: true, ..of("origin") });
        assert_eq!(seen("expect"), FieldsSeen { expect: true, ..of("expect") });
        assert_eq!(seen("traceparent"), FieldsSeen { traceparent: true, ..of("traceparent") });
        assert_eq!(seen("upgrade"), FieldsSeen { upgrade: true, ..of("upgrade") });
    }
}
