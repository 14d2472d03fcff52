//! Which pages of other origins may use a route from a browser (CORS, <https://fetch.spec.whatwg.org/#http-cors-protocol>).

use super::as_texts;
use crate::pattern::HostPattern;
use http::{HeaderName, Method};
use serde::Serialize;
use std::fmt;
use units::Span;

/// The CORS settings of a route.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Cors {
    /// The allowed origins; at least one.
    #[serde(serialize_with = "as_texts")]
    pub origins: Vec<OriginPattern>,
    /// The allowed methods. Empty allows all of the route's methods.
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "as_texts")]
    pub methods: Vec<Method>,
    /// The allowed request headers. Empty allows any.
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "as_texts")]
    pub headers: Vec<HeaderName>,
    /// The response headers that pages may read, in addition to the gateway's own.
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "as_texts")]
    pub expose: Vec<HeaderName>,
    /// Whether browsers may send cookies and client certificates.
    #[serde(skip_serializing_if = "is_false")]
    pub credentials: bool,
    /// How long browsers cache a preflight response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_age: Option<Span>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde hands out references")]
const fn is_false(value: &bool) -> bool {
    !*value
}

/// A pattern that matches origins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OriginPattern {
    /// `*`
    Any,
    /// `https://app.example.com`, in the form that browsers send.
    Exact(String),
    /// `https://*.example.com`: every subdomain.
    Below {
        /// `https://`
        scheme: String,
        /// `.example.com`, with the port unless it is the scheme's default.
        suffix: String,
    },
}

impl OriginPattern {
    /// Parses a pattern.
    ///
    /// # Errors
    /// Why the text is invalid.
    pub fn new(text: &str) -> Result<Self, String> {
        let wrong =
            || format!("{text:?} is not an origin: write https://app.example.com, https://*.example.com or \"*\"");
        if text == "*" {
            return Ok(Self::Any);
        }
        if text == "null" {
            return Err(
                "null is the origin of every sandboxed page and of local files: any page could use it".to_owned()
            );
        }
        let lower = text.to_ascii_lowercase();
        let (scheme, authority) = lower.split_once("://").ok_or_else(wrong)?;
        let is_scheme = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'-' | b'.');
        if !scheme.starts_with(|first: char| first.is_ascii_alphabetic()) || !scheme.bytes().all(is_scheme) {
            return Err(wrong());
        }
        if authority.contains('/') {
            return Err(format!("{text:?}: an origin has no path, and no slash at its end"));
        }
        // An IPv6 address has colons inside its brackets.
        let (host, port) = match authority.rsplit_once(':') {
            Some((host, port)) if !port.ends_with(']') => {
                let is_number = port.bytes().all(|byte| byte.is_ascii_digit());
                (host, Some(port.parse::<u16>().ok().filter(|_| is_number).ok_or_else(wrong)?))
            }
            _ => (authority, None),
        };
        let usual = match scheme {
            "http" => Some(80),
            "https" => Some(443),
            _ => None,
        };
        // Browsers omit the default port.
        let port = port.filter(|port| Some(*port) != usual).map_or_else(String::new, |port| format!(":{port}"));
        match HostPattern::new(host).map_err(|_| wrong())? {
            HostPattern::Exact(host) => Ok(Self::Exact(format!("{scheme}://{host}{port}"))),
            HostPattern::Below(domain) => {
                Ok(Self::Below { scheme: format!("{scheme}://"), suffix: format!(".{domain}{port}") })
            }
        }
    }

    /// Whether this origin matches. Browsers send origins in one canonical form, so the comparison is exact.
    #[must_use]
    pub fn matches(&self, origin: &str) -> bool {
        match self {
            Self::Any => true,
            Self::Exact(exact) => exact == origin,
            Self::Below { scheme, suffix } => {
                let names = origin.strip_prefix(scheme.as_str()).and_then(|rest| rest.strip_suffix(suffix.as_str()));
                let is_of_name = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
                names.is_some_and(|names| !names.is_empty() && names.bytes().all(is_of_name))
            }
        }
    }
}

impl fmt::Display for OriginPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Any => f.write_str("*"),
            Self::Exact(origin) => f.write_str(origin),
            Self::Below { scheme, suffix } => write!(f, "{scheme}*{suffix}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origins_match_exactly() {
        for (pattern, origins, others) in [
            (
                "https://App.Example.com:443",
                vec!["https://app.example.com"],
                vec![
                    "http://app.example.com",
                    "https://app.example.com:8443",
                    "https://app.example.com.evil.test",
                    "https://evil-app.example.com",
                    "https://example.com",
                    "null",
                    "",
                ],
            ),
            (
                "https://*.example.com",
                vec!["https://a.example.com", "https://a.b.example.com"],
                vec![
                    "https://example.com",
                    "https://.example.com",
                    "https://evilexample.com",
                    "https://evil.test/.example.com",
                    "https://evil.test:1.example.com",
                    "https://a.example.com:8443",
                    "http://a.example.com",
                ],
            ),
            ("http://*.a.test:8080", vec!["http://b.a.test:8080"], vec!["http://b.a.test", "http://b.a.test:80"]),
            ("http://localhost:3000", vec!["http://localhost:3000"], vec!["http://localhost"]),
            ("http://[::1]:3000", vec!["http://[::1]:3000"], vec!["http://[::1]"]),
            ("capacitor://localhost", vec!["capacitor://localhost"], vec!["https://localhost"]),
        ] {
            let pattern = OriginPattern::new(pattern).unwrap_or_else(|error| panic!("{pattern}: {error}"));
            assert_eq!(OriginPattern::new(&pattern.to_string()), Ok(pattern.clone()));
            assert!(origins.iter().all(|origin| pattern.matches(origin)), "{pattern}");
            let wrong: Vec<_> = others.iter().filter(|origin| pattern.matches(origin)).collect();
            assert!(wrong.is_empty(), "{pattern}: {wrong:?}");
        }
    }

    #[test]
    fn invalid_origins_are_rejected() {
        for text in [
            "",
            "null",
            "app.example.com",
            "https://",
            "https://a/",
            "https://a/b",
            "https://*",
            "https://a.*.b",
            "https://a:port",
            "https://a:+80",
            "https://u@a",
            "*://a",
            "https://a b",
        ] {
            assert!(OriginPattern::new(text).is_err(), "{text:?}");
        }
    }
}
