//! Fields that the gateway adds to a message. Where the message leaves over HTTP/1 and nothing reads them any more, they are
//! written as lines at once, which needs neither a hash nor an allocation.

use super::unique;
use http::{HeaderMap, HeaderName, HeaderValue};
use strict_http::http1::write::{write_field, write_line};

/// Where the gateway's own fields go. Its methods are inlined, so that names are copied as constants.
pub(crate) enum OwnFields<'h> {
    /// Among the other fields.
    Map(&'h mut HeaderMap),
    /// Beside them.
    ///
    /// INVARIANT: the message has no other field of a name that is set here: `what_is_forwarded_is_what_was_judged`,
    /// `an_upstream_does_not_speak_for_the_gateway`.
    Lines(&'h mut Vec<u8>),
}

impl OwnFields<'_> {
    /// Sets a field, in place of others of its name.
    #[inline(always)]
    pub(crate) fn set(&mut self, name: HeaderName, value: &HeaderValue) {
        match self {
            Self::Lines(lines) => write_field(lines, &name, value),
            Self::Map(headers) => drop(headers.insert(name, value.clone())),
        }
    }

    /// Adds a field behind others of its name.
    #[inline(always)]
    pub(crate) fn add(&mut self, name: HeaderName, value: &HeaderValue) {
        match self {
            Self::Lines(lines) => write_field(lines, &name, value),
            Self::Map(headers) => drop(headers.append(name, value.clone())),
        }
    }

    /// Sets a field to a text that the gateway has made for this message. The text must hold no control character.
    #[inline(always)]
    pub(crate) fn set_text(&mut self, name: HeaderName, text: &[u8]) {
        debug_assert!(HeaderValue::from_bytes(text).is_ok());
        match self {
            Self::Lines(lines) => write_line(lines, name.as_str().as_bytes(), text),
            Self::Map(headers) => insert_text(headers, name, text),
        }
    }
}

fn insert_text(headers: &mut HeaderMap, name: HeaderName, text: &[u8]) {
    match HeaderValue::from_bytes(text) {
        Ok(value) => headers.insert(name, unique(value)),
        Err(_) => headers.remove(name),
    };
}
