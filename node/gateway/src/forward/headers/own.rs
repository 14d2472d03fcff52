//! Headers that the gateway adds to a message. If the message leaves over HTTP/1 and no later stage reads them, they
//! are serialized directly as lines, which needs neither hashing nor allocation.

use super::unique;
use http::{HeaderMap, HeaderName, HeaderValue};
use strict_http::http1::write::{write_field, write_line};

/// The destination of the gateway's own headers. The methods are inlined, so that names are copied as constants.
pub(crate) enum OwnFields<'h> {
    /// The message's header map.
    Map(&'h mut HeaderMap),
    /// Serialized lines, sent in addition to the map.
    ///
    /// INVARIANT: the message has no other header with a name that is set here: `the_forwarded_request_is_the_one_that_was_checked`,
    /// `an_upstream_cannot_set_the_gateways_headers`.
    Lines(&'h mut Vec<u8>),
}

impl OwnFields<'_> {
    /// Sets a header, replacing others of the same name.
    #[inline(always)]
    pub(crate) fn set(&mut self, name: HeaderName, value: &HeaderValue) {
        match self {
            Self::Lines(lines) => write_field(lines, &name, value),
            Self::Map(headers) => drop(headers.insert(name, value.clone())),
        }
    }

    /// Appends a header after others of the same name.
    #[inline(always)]
    pub(crate) fn add(&mut self, name: HeaderName, value: &HeaderValue) {
        match self {
            Self::Lines(lines) => write_field(lines, &name, value),
            Self::Map(headers) => drop(headers.append(name, value.clone())),
        }
    }

    /// Sets a header to text that the gateway generated for this message. The text must contain no control characters.
    #[inline(always)]
    pub(crate) fn set_text(&mut self, name: HeaderName, text: &[u8]) {
        debug_assert!(HeaderValue::from_bytes(text).is_ok());
        match self {
            Self::Lines(lines) => write_line(lines, name.as_str().as_bytes(), text),
            Self::Map(headers) => insert_text(headers, name, text),
        }
    }

    /// Removes a header, so that one which the upstream may have sent can be set.
    pub(crate) fn remove(&mut self, name: &HeaderName) {
        match self {
            Self::Lines(lines) => {
                let is_named = |line: &[u8]| {
                    let own = line.split(|byte| *byte == b':').next().unwrap_or_default();
                    own.eq_ignore_ascii_case(name.as_str().as_bytes())
                };
                let all = || lines.split_inclusive(|byte| *byte == b'\n');
                if all().any(is_named) {
                    let kept: Vec<u8> = all().filter(|line| !is_named(line)).flatten().copied().collect();
                    lines.clear();
                    lines.extend(kept);
                }
            }
            Self::Map(headers) => drop(headers.remove(name)),
        }
    }
}

fn insert_text(headers: &mut HeaderMap, name: HeaderName, text: &[u8]) {
    match HeaderValue::from_bytes(text) {
        Ok(value) => headers.insert(name, unique(value)),
        Err(_) => headers.remove(name),
    };
}
