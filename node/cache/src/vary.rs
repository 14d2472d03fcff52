//! The request headers on which a response varies (RFC 9111, section 4.1).

use crate::CacheRules;
use http::{HeaderMap, HeaderName, header};

/// Maximum total size of the headers on which one response varies. A response that needs more is not worth storing.
const SELECTING_BYTES_MAX: usize = 8 * 1024;

/// The headers on which a response varies, with their values in the original request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct VaryFields(Vec<(HeaderName, Option<Box<[u8]>>)>);

impl VaryFields {
    /// Returns `None` if no other request can be known to get the same response.
    pub(crate) fn of(rules: &CacheRules, by_ttl: bool, request: &HeaderMap, answer: &HeaderMap) -> Option<Self> {
        let mut names = rules.vary.clone();
        for line in answer.get_all(header::VARY) {
            for name in line.as_bytes().split(|byte| *byte == b',').map(<[u8]>::trim_ascii) {
                // `*` is treated like an invalid header name.
                match HeaderName::from_bytes(name) {
                    Ok(name) if name != "*" => names.push(name),
                    Err(_) if name.is_empty() => {}
                    _ => return None,
                }
            }
        }
        names.extend(implied(by_ttl, answer));
        names.sort_unstable_by(|one, other| one.as_str().cmp(other.as_str()));
        names.dedup();
        let fields: Vec<_> = names
            .into_iter()
            .map(|name| {
                let value = normalized(&name, request);
                (name, value)
            })
            .collect();
        let selecting = Self(fields);
        (selecting.bytes() <= SELECTING_BYTES_MAX).then_some(selecting)
    }

    /// Whether a request would get the same response.
    pub(crate) fn matches(&self, request: &HeaderMap) -> bool {
        self.0.iter().all(|(name, value)| normalized(name, request) == *value)
    }

    /// Whether the response varies on this header, in any spelling.
    pub(crate) fn names(&self, name: &HeaderName) -> bool {
        self.0.iter().any(|(there, _)| there == name || is_respelled(there.as_ref(), name.as_ref()))
    }

    pub(crate) fn bytes(&self) -> usize {
        self.0.iter().map(|(name, value)| name.as_str().len() + value.as_ref().map_or(0, |value| value.len())).sum()
    }
}

/// Headers on which a response is assumed to vary even without `Vary`. Upstreams that never had a cache in front of
/// them often omit it.
fn implied(by_ttl: bool, answer: &HeaderMap) -> impl Iterator<Item = HeaderName> {
    let is_coded = answer.contains_key(header::CONTENT_ENCODING);
    let for_origin = answer.get(header::ACCESS_CONTROL_ALLOW_ORIGIN).is_some_and(|origin| origin != "*");
    [
        (by_ttl, header::ACCEPT),
        (by_ttl || is_coded, header::ACCEPT_ENCODING),
        (by_ttl, header::ACCEPT_LANGUAGE),
        (for_origin, header::ORIGIN),
    ]
    .into_iter()
    .filter_map(|(is_implied, name)| is_implied.then_some(name))
}

/// A header's value, normalized across lines and whitespace. `None` if the header is missing.
///
/// An upstream may read `X_Tenant` as `X-Tenant`, so other spellings follow, each on a line of its own.
fn normalized(name: &HeaderName, headers: &HeaderMap) -> Option<Box<[u8]>> {
    let (mut value, mut lines) = (Vec::new(), 0);
    for line in headers.get_all(name) {
        if lines > 0 {
            value.push(b',');
        }
        add_without_spaces(&mut value, line.as_bytes());
        lines += 1;
    }
    for other in headers.keys().filter(|other| is_respelled(name.as_ref(), other.as_ref())) {
        for line in headers.get_all(other) {
            value.extend([b"\n".as_slice(), other.as_ref(), b":", line.as_bytes()].concat());
            lines += 1;
        }
    }
    if lines == 0 {
        return None;
    }
    if *name == header::ACCEPT_ENCODING || *name == header::ACCEPT_LANGUAGE {
        value.make_ascii_lowercase();
    }
    Some(value.into())
}

/// Whether two names differ, but only in their punctuation.
fn is_respelled(one: &[u8], other: &[u8]) -> bool {
    let is_alike =
        |(one, other): (&u8, &u8)| one == other || (one.is_ascii_punctuation() && other.is_ascii_punctuation());
    one.len() == other.len() && one != other && one.iter().zip(other).all(is_alike)
}

/// Appends `line` without whitespace at its ends and around commas. Whitespace within quotes is kept.
fn add_without_spaces(value: &mut Vec<u8>, line: &[u8]) {
    let is_space = |byte: u8| matches!(byte, b' ' | b'\t');
    let (mut is_quoted, mut is_escaped) = (false, false);
    let begins = value.len();
    for byte in line {
        let after_comma = value.len() == begins || value.last() == Some(&b',');
        if !is_quoted && is_space(*byte) && after_comma {
            continue;
        }
        if !is_quoted && *byte == b',' {
            while value.len() > begins && value.last().is_some_and(|last| is_space(*last)) {
                value.pop();
            }
        }
        match byte {
            b'"' if !is_escaped => is_quoted = !is_quoted,
            _ => {}
        }
        is_escaped = is_quoted && *byte == b'\\' && !is_escaped;
        value.push(*byte);
    }
    while !is_quoted && value.len() > begins && value.last().is_some_and(|last| is_space(*last)) {
        value.pop();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn headers(fields: &[(&str, &str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in fields {
            headers.append(HeaderName::from_bytes(name.as_bytes()).unwrap(), value.as_bytes().try_into().unwrap());
        }
        headers
    }

    fn matches(answer: &[(&str, &str)], stored: &[(&str, &str)], asked: &[(&str, &str)]) -> bool {
        let selecting = VaryFields::of(&CacheRules::default(), false, &headers(stored), &headers(answer));
        selecting.is_some_and(|selecting| selecting.matches(&headers(asked)))
    }

    #[test]
    fn a_request_matches_if_its_vary_headers_are_equivalent() {
        let vary = [("vary", "Foo, Bar")];
        assert!(matches(&vary, &[("foo", "1"), ("other", "a")], &[("foo", "1"), ("other", "b")]));
        assert!(matches(&vary, &[("foo", "1, 2")], &[("foo", " 1"), ("foo", "2 ")]));
        assert!(matches(&vary, &[("foo", "\"a, b\"")], &[("foo", "\"a, b\" ")]));
        assert!(matches(
            &[("vary", "accept-language")],
            &[("accept-language", "en,DE")],
            &[("accept-language", "EN , de")]
        ));
        for asked in [[].as_slice(), &[("foo", "2")], &[("foo", "1"), ("bar", "")], &[("foo", "")]] {
            assert!(!matches(&vary, &[("foo", "1")], asked), "{asked:?}");
        }
        assert!(!matches(&vary, &[("foo", "\"a, b\"")], &[("foo", "\"a,b\"")]));
        for star in ["*", "*, *", ", *", "foo, *", "a b", "é"] {
            assert!(!matches(&[("vary", star)], &[], &[]), "{star}");
        }
        assert!(!matches(&[("vary", ""), ("vary", "*")], &[], &[]));
    }

    #[test]
    fn implied_and_configured_vary_headers_are_matched() {
        let gzip = [("content-encoding", "gzip")];
        assert!(!matches(&gzip, &[("accept-encoding", "gzip")], &[]));
        let own = [("access-control-allow-origin", "https://a.example")];
        assert!(!matches(&own, &[("origin", "https://a.example")], &[("origin", "https://b.example")]));
        assert!(matches(&[("access-control-allow-origin", "*")], &[("origin", "https://a.example")], &[]));
        let rules = CacheRules { vary: vec!["x-tenant".parse().unwrap()], ..CacheRules::default() };
        let by_ttl = VaryFields::of(&rules, true, &headers(&[("accept", "text/html")]), &headers(&[])).unwrap();
        assert!(by_ttl.matches(&headers(&[("accept", "text/html")])));
        assert!(!by_ttl.matches(&headers(&[("accept", "application/json")])));
        assert!(!by_ttl.matches(&headers(&[("accept", "text/html"), ("x-tenant", "b")])));
    }

    proptest! {
        #[test]
        fn header_normalization_is_idempotent(line in "[ -~]{0,20}") {
            let name: HeaderName = "foo".parse().unwrap();
            let once = normalized(&name, &headers(&[("foo", &line)])).unwrap();
            let again = normalized(&name, &headers(&[("foo", std::str::from_utf8(&once).unwrap())])).unwrap();
            prop_assert_eq!(once, again);
        }

        #[test]
        fn requests_match_only_if_their_list_members_are_equal(one in "[a-z]{0,3}(,[a-z]{0,3}){0,3}", other in "[a-z]{0,3}(,[a-z]{0,3}){0,3}") {
            let vary = [("vary", "foo")];
            prop_assert_eq!(matches(&vary, &[("foo", &one)], &[("foo", &other)]), one == other);
        }
    }
}
