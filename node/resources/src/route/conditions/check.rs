//! Evaluates a route's conditions for a request.
//!
//! Upstreams read some requests in different ways: of `v=1&v=2` one takes the first value, one the last and one `1,2`.
//! A condition is therefore tested on every such reading. If they disagree, the request is ambiguous and is rejected.
//! Otherwise a caller could pass an open route while the upstream acts on the value of a protected one.

use super::{ConditionSubject, RouteCondition, RouteConditions, ValueTest};
use crate::pattern::PathPattern;
use http::{HeaderMap, HeaderName, header};
use percent_encoding::percent_decode_str;
use std::borrow::Cow;
use strict_http::claims;

const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
/// Headers that a browser may send without naming them in its preflight.
const UNANNOUNCED: [&str; 6] = ["accept", "accept-language", "content-language", "content-type", "cookie", "range"];

/// The parts of a request that conditions read, besides its path. The default is a plain HTTP request without headers.
#[derive(Clone, Copy, Debug, Default)]
pub struct ConditionInputs<'r> {
    /// The headers as the client sent them.
    pub headers: Option<&'r HeaderMap>,
    /// The query as the client sent it, without the `?`.
    pub query: Option<&'r str>,
    /// Whether the connection to this gateway uses TLS.
    pub is_tls: bool,
    /// Whether the peer is a trusted proxy, whose `X-Forwarded-Proto` names the client's scheme.
    pub is_trusted: bool,
}

/// Whether a request meets a route's conditions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConditionOutcome<'c> {
    /// It meets all of them.
    Met,
    /// It fails this one.
    Unmet(&'c RouteCondition),
    /// It fails none for certain, but its readings disagree about this one.
    Ambiguous(&'c RouteCondition),
}

/// One path of a route that has conditions.
#[derive(Debug)]
pub struct ConditionalPath {
    /// The route's index.
    pub route: usize,
    pub(crate) conditions: RouteConditions,
    pub(crate) pattern: PathPattern,
}

impl ConditionalPath {
    /// Tests a request whose canonical `path` matches this pattern.
    #[must_use]
    pub fn check(&self, path: &str, inputs: &ConditionInputs<'_>) -> ConditionOutcome<'_> {
        self.check_assuming(path, inputs, |_| None)
    }

    /// Tests the request that a CORS preflight announces. A preflight has the names of that request's headers but not
    /// their values, so a condition on such a value is taken to hold if `assumes_values`.
    #[must_use]
    pub fn check_preflight(
        &self,
        path: &str,
        inputs: &ConditionInputs<'_>,
        assumes_values: bool,
    ) -> ConditionOutcome<'_> {
        self.check_assuming(path, inputs, |condition| {
            let ConditionSubject::Header(name) = &condition.subject else { return None };
            let is_announced = lists(inputs.headers?, header::ACCESS_CONTROL_REQUEST_HEADERS, name);
            match condition.test {
                ValueTest::Present(wanted) if is_announced => Some(wanted),
                _ => (is_announced || UNANNOUNCED.contains(&name.as_str())).then_some(assumes_values),
            }
        })
    }

    /// Tests only the conditions on path parameters.
    #[must_use]
    pub fn check_params(&self, path: &str) -> ConditionOutcome<'_> {
        self.conditions.unmet_by_path(&self.pattern, path).map_or(ConditionOutcome::Met, ConditionOutcome::Unmet)
    }

    /// The first condition, as the outcome for a request that is assumed to fail it.
    pub(crate) fn assume_unmet(&self) -> ConditionOutcome<'_> {
        self.conditions.0.first().map_or(ConditionOutcome::Met, ConditionOutcome::Unmet)
    }

    /// Whether it is certain that no request meets the conditions of both. Their patterns have the same shape.
    pub(crate) fn excludes(&self, other: &Self) -> bool {
        let place = |of: &Self, name: &str| of.pattern.parameters().position(|one| one == name);
        let is_same = |own: &ConditionSubject, theirs: &ConditionSubject| match (own, theirs) {
            (ConditionSubject::Param(own), ConditionSubject::Param(theirs)) => place(self, own) == place(other, theirs),
            _ => own == theirs,
        };
        self.conditions.0.iter().any(|own| {
            let mut theirs = other.conditions.0.iter();
            theirs.any(|theirs| is_same(&own.subject, &theirs.subject) && own.test.excludes(&theirs.test))
        })
    }

    fn check_assuming(
        &self,
        path: &str,
        inputs: &ConditionInputs<'_>,
        assumed: impl Fn(&RouteCondition) -> Option<bool>,
    ) -> ConditionOutcome<'_> {
        let mut outcome = ConditionOutcome::Met;
        for condition in self.conditions.0.iter() {
            let test = &condition.test;
            let holds = assumed(condition).or_else(|| match &condition.subject {
                ConditionSubject::Header(name) => test.of_header(name, inputs.believed(name)),
                ConditionSubject::Query(name) => test.of_query(name, inputs.query.unwrap_or_default()),
                ConditionSubject::Param(name) => Some(test.of_param(name, &self.pattern, path)),
                ConditionSubject::Scheme => Some(test.holds(Some(inputs.scheme().as_bytes()))),
            });
            match holds {
                Some(true) => {}
                Some(false) => return ConditionOutcome::Unmet(condition),
                None => outcome = ConditionOutcome::Ambiguous(condition),
            }
        }
        outcome
    }
}

impl RouteConditions {
    /// The first condition on a path parameter that a path fails.
    pub(crate) fn unmet_by_path(&self, pattern: &PathPattern, path: &str) -> Option<&RouteCondition> {
        self.0.iter().find(|condition| match &condition.subject {
            ConditionSubject::Param(name) => !condition.test.of_param(name, pattern, path),
            _ => false,
        })
    }
}

impl ConditionInputs<'_> {
    /// The headers in which to look for `name`. A header that only a proxy may set is absent if a client sent it, as it
    /// is for the upstream.
    fn believed(&self, name: &HeaderName) -> Option<&HeaderMap> {
        self.headers.filter(|_| self.is_trusted || !claims::is_of_proxies(name))
    }

    /// The scheme that the client used. Behind a chain of proxies it is `https` only if every entry says so, because the
    /// client may have written the first one.
    #[must_use]
    pub fn scheme(&self) -> &'static str {
        let of_proxy = self.headers.filter(|_| self.is_trusted);
        let mut said = of_proxy.into_iter().flat_map(|headers| items(headers, FORWARDED_PROTO)).peekable();
        let is_tls = match said.peek() {
            Some(_) => said.all(|one| one.eq_ignore_ascii_case(b"https") || one.eq_ignore_ascii_case(b"wss")),
            None => self.is_tls,
        };
        if is_tls { "https" } else { "http" }
    }
}

impl ValueTest {
    fn holds(&self, value: Option<&[u8]>) -> bool {
        match self {
            Self::OneOf(values) => {
                value.is_some_and(|value| values.binary_search_by(|one| one.as_bytes().cmp(value)).is_ok())
            }
            Self::Regex(regex) => value.is_some_and(|value| regex.anchored.is_match(value)),
            Self::Present(wanted) => value.is_some() == *wanted,
        }
    }

    fn excludes(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::OneOf(values), test) | (test, Self::OneOf(values)) => {
                !values.iter().any(|value| test.holds(Some(value.as_bytes())))
            }
            _ => matches!(self, Self::Present(false)) != matches!(other, Self::Present(false)),
        }
    }

    fn of_param(&self, name: &str, pattern: &PathPattern, path: &str) -> bool {
        self.holds(pattern.value(name, path).map(|value| Cow::from(percent_decode_str(value))).as_deref())
    }

    /// `None` if the readings disagree.
    fn of_header(&self, name: &HeaderName, headers: Option<&HeaderMap>) -> Option<bool> {
        let Some(headers) = headers else { return Some(self.holds(None)) };
        // CGI and its descendants read `X_Version` as `X-Version`.
        let alike = headers.iter().filter(|(other, _)| is_alike(other.as_ref(), name.as_ref()));
        let values: Vec<&[u8]> = alike.map(|(_, value)| value.as_bytes()).collect();
        if *name == header::COOKIE && !values.is_empty() {
            // HTTP/2 splits this header, and the gateway joins it for the upstream.
            return Some(self.holds(Some(&values.join(b"; ".as_slice()))));
        }
        // A header that `Connection` lists is not forwarded.
        self.of_readings(&values, !headers.contains_key(name) || lists(headers, header::CONNECTION, name))
    }

    /// `None` if the readings disagree.
    fn of_query(&self, name: &str, query: &str) -> Option<bool> {
        let (mut values, mut is_certain) = (Vec::new(), false);
        for pair in query.split('&') {
            // Some upstreams also split at `;`.
            let parts = pair.contains(';').then(|| pair.split(';')).into_iter().flatten();
            for (place, part) in std::iter::once(pair).chain(parts).enumerate() {
                let (key, value) = part.split_once('=').unwrap_or((part, ""));
                let key = decoded(key);
                is_certain |= place == 0 && *key == *name.as_bytes();
                // ASP.NET ignores case. PHP drops leading spaces, and reads `a.b` as `a_b` and `a[]` as `a`.
                let mut stems = key.trim_ascii_start().split(|byte| matches!(byte, b'[' | 0));
                if is_alike(&key, name.as_bytes()) || stems.next().is_some_and(|stem| is_alike(stem, name.as_bytes())) {
                    values.push(decoded(value));
                }
            }
        }
        self.of_readings(&values.iter().map(|value| &**value).collect::<Vec<_>>(), !is_certain)
    }

    /// Tests each value, the values as one list, and their absence if an upstream may see none. `None` if the results
    /// differ.
    fn of_readings(&self, values: &[&[u8]], may_be_absent: bool) -> Option<bool> {
        let separators = [b",".as_slice(), b", ".as_slice()].into_iter().filter(|_| values.len() > 1);
        let mut results = (values.iter().map(|value| self.holds(Some(value))))
            .chain(separators.map(|separator| self.holds(Some(&values.join(separator)))))
            .chain(may_be_absent.then(|| self.holds(None)));
        let first = results.next()?;
        results.all(|result| result == first).then_some(first)
    }
}

/// Whether two names differ at most in case, punctuation and spaces. CGI and its heirs turn all of those into `_`.
#[must_use]
pub fn is_alike(one: &[u8], other: &[u8]) -> bool {
    let fold = |byte: &u8| if byte.is_ascii_punctuation() || *byte == b' ' { b'_' } else { byte.to_ascii_lowercase() };
    one.len() == other.len() && one.iter().map(fold).eq(other.iter().map(fold))
}

/// The items of a header that holds a comma-separated list.
fn items(headers: &HeaderMap, list: HeaderName) -> impl Iterator<Item = &[u8]> {
    let values = headers.get_all(list).into_iter();
    values.flat_map(|value| value.as_bytes().split(|byte| *byte == b',')).map(<[u8]>::trim_ascii)
}

fn lists(headers: &HeaderMap, list: HeaderName, name: &HeaderName) -> bool {
    items(headers, list).any(|item| item.eq_ignore_ascii_case(name.as_ref()))
}

/// Decodes a name or a value of a query, in which `+` is a space. An invalid escape stays as it is.
fn decoded(text: &str) -> Cow<'_, [u8]> {
    if !text.contains('+') {
        return percent_decode_str(text).into();
    }
    Cow::Owned(percent_decode_str(&text.replace('+', " ")).collect())
}
