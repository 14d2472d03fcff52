//! Determines the request target and its route. A request is reduced to one host, one path and one method. Ambiguous
//! requests are rejected before any other stage sees them.

use crate::{
    AccessRequest, RouteLookup,
    fields::FieldsSeen,
    problem::{ProblemType, Rejection},
};
use http::{HeaderMap, HeaderValue, Method, Uri, Version, header, request::Parts, uri::Authority};
use reasons::Reason;
use resources::{
    compile::{Compiled, CompiledRoute},
    document::ListenerName,
    route::{conditions::ConditionInputs, guards::RouteGuard},
    table::{RouteHost, RouteMatch},
};
use std::borrow::Cow;
use strict_http::{
    http1::{Fault, is_method},
    path::{self, Canonical, PathError, ambiguity::Ambiguities},
};

/// Bounds on the head of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeadLimits {
    /// Maximum number of headers.
    pub fields_max: usize,
    /// Maximum bytes of the request line and headers.
    pub bytes_max: usize,
}

/// The host and path of a request.
#[derive(Clone)]
pub struct RequestTarget<'r> {
    /// Where the request has arrived.
    pub listener: ListenerName,
    /// The authority as the client sent it, including the port.
    pub authority: HeaderValue,
    /// Lower case, without the port. Used for route matching.
    pub host: Cow<'r, str>,
    /// The canonical path.
    pub path: Cow<'r, str>,
    /// The query as the client sent it, without the `?`.
    pub query: Option<&'r str>,
    /// The ambiguities in the path, which the route must permit.
    pub holds: Ambiguities,
    /// The path as the client sent it. `None` if that is canonical and has no escape.
    pub spelled: Option<&'r str>,
}

impl<'r> RequestTarget<'r> {
    /// The target of `uri`, whose path has the form `canonical`.
    #[inline]
    #[must_use]
    pub fn new(
        listener: &ListenerName,
        authority: HeaderValue,
        host: Cow<'r, str>,
        uri: &'r Uri,
        canonical: Canonical<'r>,
    ) -> Self {
        let Canonical { path, holds } = canonical;
        let spelled = matches!(path, Cow::Owned(_)).then(|| uri.path());
        Self { listener: listener.clone(), authority, host, path, query: uri.query(), holds, spelled }
    }

    /// The listener and the host, which select the routes that the request can take.
    #[inline]
    #[must_use]
    pub fn route_host(&self) -> RouteHost<'_> {
        RouteHost { listener: &self.listener, name: &self.host }
    }

    /// The same target, borrowed only from `uri`, which is a copy of the request's. The request can then be changed.
    #[must_use]
    pub fn detached(self, uri: &Uri) -> RequestTarget<'_> {
        let Self { listener, authority, host, path, holds, spelled, .. } = self;
        RequestTarget {
            listener,
            authority,
            host: host.into_owned().into(),
            path: path.into_owned().into(),
            query: uri.query(),
            holds,
            spelled: spelled.map(|_| uri.path()),
        }
    }
}

/// Validates the request head and extracts its target. `seen` summarizes the request's headers.
pub fn read<'r>(
    listener: &ListenerName,
    parts: &'r Parts,
    seen: FieldsSeen,
    limits: HeadLimits,
) -> Result<RequestTarget<'r>, Rejection> {
    check_size(parts, seen.bytes, limits)?;
    if seen.framing {
        check_framing(&parts.headers)?;
    }
    check_form(parts)?;
    if seen.expect {
        check_expectation(&parts.headers)?;
    }
    if parts.method == Method::TRACE || parts.method == Method::CONNECT {
        return Err(Rejection::new(ProblemType::MethodNotAllowed, Reason::Method));
    }
    let canonical = path::canonical(parts.uri.path()).map_err(rejected_path)?;
    let (authority, host) = authority(parts)?;
    Ok(RequestTarget::new(listener, authority, host, &parts.uri, canonical))
}

/// The rejection for an invalid path.
pub fn rejected_path(error: PathError) -> Rejection {
    let mut rejection = Rejection::new(ProblemType::BadRequest, Reason::Path).telling(error.to_string());
    rejection.path_error = Some(error);
    rejection
}

/// The rejection for a malformed message.
pub fn malformed(fault: Fault) -> Rejection {
    let problem = match fault {
        Fault::TargetTooLong => ProblemType::UriTooLong,
        Fault::TooManyFields | Fault::HeadTooLong => ProblemType::HeadersTooLarge,
        _ => ProblemType::BadRequest,
    };
    Rejection::new(problem, fault.reason()).telling(fault.detail())
}

/// Finds the route that stands for a request while its caller is unknown.
pub fn find(compiled: &Compiled, request: &AccessRequest<'_>) -> Result<usize, Rejection> {
    let target = request.target;
    let mut inputs = None;
    let found = request.route_with(compiled, &target.path, &mut inputs);
    route_of(found, target, inputs.as_ref())
}

/// The route that a lookup has found, or the rejection. `inputs` are those of the lookup's conditions.
#[inline]
pub(crate) fn route_of(
    found: RouteMatch<'_>,
    target: &RequestTarget<'_>,
    inputs: Option<&ConditionInputs<'_>>,
) -> Result<usize, Rejection> {
    if let (RouteMatch::Nothing | RouteMatch::OtherMethods(_), Err(error)) =
        (&found, target.holds.check(Ambiguities::default()))
    {
        return Err(rejected_path(error));
    }
    match found {
        RouteMatch::Route(index) => Ok(index),
        RouteMatch::OtherMethods(methods) => {
            Err(Rejection::new(ProblemType::MethodNotAllowed, Reason::OtherMethods).allowing(methods.into_iter()))
        }
        RouteMatch::Ambiguous(_) if inputs.is_some_and(|inputs| inputs.readings.is_exhausted()) => {
            Err(Rejection::new(ProblemType::BadRequest, Reason::AmbiguousMatch)
                .telling("the routes' conditions take too many steps: send a shorter query or shorter headers"))
        }
        RouteMatch::Ambiguous(condition) => Err(Rejection::new(ProblemType::BadRequest, Reason::AmbiguousMatch)
            .telling(format!("{} is ambiguous: send it once, under exactly this name", condition.subject))),
        RouteMatch::Nothing => Err(Rejection::new(ProblemType::NoRoute, Reason::NoMatch)),
    }
}

/// The spelling of a request's path for the upstream of `route`, before any rewrite. `raw` is the client's.
///
/// An upstream that routes before it decodes tells `/%40me` from `/@me`. So if an open or anonymous route matches only the decoded
/// path, and the encoded one belongs to a route that needs a credential, the upstream gets the decoded one. The same
/// holds if that route has an authorization service that this one does not ask.
#[must_use]
pub fn forwarded_path(lookup: RouteLookup<'_, '_>, route: &CompiledRoute, raw: &str) -> String {
    let spelled = path::forwarded(raw);
    let skips_check_of =
        |other: &CompiledRoute| !route.has_guards_of(other, &[RouteGuard::Caller, RouteGuard::Service]);
    let may_skip_check = match lookup.at(&spelled) {
        Ok(RouteMatch::Route(other)) => lookup.rules.compiled.routes.get(other).is_some_and(|it| skips_check_of(it)),
        Ok(RouteMatch::Ambiguous(_)) => route.authenticate.may_lack_caller(),
        Ok(RouteMatch::Nothing | RouteMatch::OtherMethods(_)) => false,
        Err(_) => true,
    };
    if may_skip_check { lookup.request.target.path.to_string() } else { spelled.into_owned() }
}

/// The URI to send upstream: this path, and the unchanged query.
#[must_use]
pub fn upstream_uri(uri: &Uri, path: &str) -> Option<Uri> {
    let path_and_query = uri.path_and_query()?;
    if path_and_query.path() == path {
        return Some(Uri::from(path_and_query.clone()));
    }
    match path_and_query.query() {
        Some(query) => format!("{path}?{query}").parse().ok(),
        None => path.parse().ok(),
    }
}

fn check_size(parts: &Parts, fields: usize, limits: HeadLimits) -> Result<(), Rejection> {
    let too_large = |reason| Err(Rejection::new(ProblemType::HeadersTooLarge, reason));
    if parts.headers.len() > limits.fields_max {
        return too_large(Reason::TooManyFields);
    }
    let target = parts.uri.path_and_query().map_or(0, |target| target.as_str().len());
    if target > limits.bytes_max {
        return Err(malformed(Fault::TargetTooLong));
    }
    if target + fields > limits.bytes_max {
        return too_large(Reason::FieldsTooLong);
    }
    Ok(())
}

/// Rejects requests whose length or end two parsers could see differently. hyper has already rejected conflicting
/// `Content-Length`s, and reads a chunked body as chunked regardless of other headers.
fn check_framing(headers: &HeaderMap) -> Result<(), Rejection> {
    let bad = |reason, detail: &'static str| Err(Rejection::new(ProblemType::BadRequest, reason).telling(detail));
    let mut encodings = headers.get_all(header::TRANSFER_ENCODING).iter();
    match (encodings.next(), encodings.next()) {
        (None, _) => {}
        (Some(one), None) if one.as_bytes().trim_ascii().eq_ignore_ascii_case(b"chunked") => {
            if headers.contains_key(header::CONTENT_LENGTH) {
                return bad(Reason::Framing, "both Transfer-Encoding and Content-Length are given");
            }
        }
        _ => return bad(Reason::Framing, "the only supported transfer encoding is chunked, given once"),
    }
    if headers.get_all(header::CONTENT_LENGTH).iter().count() > 1 {
        return bad(Reason::Framing, "Content-Length is given twice");
    }
    Ok(())
}

/// Checks that the HTTP/1 parser has already made, but the HTTP/2 parser has not.
fn check_form(parts: &Parts) -> Result<(), Rejection> {
    // Such a target has no path.
    if parts.uri.path_and_query().is_some_and(|target| target.as_str().starts_with('?')) {
        return Err(malformed(Fault::Target));
    }
    if parts.version != Version::HTTP_2 {
        return Ok(());
    }
    if !is_method(parts.method.as_str().as_bytes()) {
        return Err(malformed(Fault::Method));
    }
    let is_blank = |byte: Option<&u8>| matches!(byte, Some(b' ' | b'\t'));
    if parts.headers.values().any(|value| is_blank(value.as_bytes().first()) || is_blank(value.as_bytes().last())) {
        return Err(malformed(Fault::FieldValue));
    }
    Ok(())
}

/// The only supported expectation is `100-continue`.
fn check_expectation(headers: &HeaderMap) -> Result<(), Rejection> {
    let is_known = |value: &HeaderValue| value.as_bytes().eq_ignore_ascii_case(b"100-continue");
    if headers.get_all(header::EXPECT).iter().all(is_known) {
        return Ok(());
    }
    Err(Rejection::new(ProblemType::ExpectationFailed, Reason::Expect)
        .telling("the only supported Expect value is 100-continue"))
}

fn authority(parts: &Parts) -> Result<(HeaderValue, Cow<'_, str>), Rejection> {
    let bad = |detail: &'static str| Rejection::new(ProblemType::BadRequest, Reason::Host).telling(detail);
    let mut hosts = parts.headers.get_all(header::HOST).iter();
    let field = hosts.next();
    if hosts.next().is_some() {
        return Err(bad("Host is given twice"));
    }
    let field_text = match field {
        Some(field) => Some(field.to_str().map_err(|_| bad("Host is not a valid host"))?),
        None => None,
    };
    let text = match (parts.uri.authority(), field_text) {
        (Some(authority), Some(text)) if !authority.as_str().eq_ignore_ascii_case(text) => {
            return Err(bad("the request names two hosts"));
        }
        (Some(authority), _) => authority.as_str(),
        (None, Some(text)) => text,
        // HTTP/1.0 may omit `Host`.
        (None, None) if parts.version == Version::HTTP_10 => "",
        (None, None) => return Err(bad("Host is missing")),
    };
    let value = match field {
        Some(field) => field.clone(),
        None => HeaderValue::from_str(text).map_err(|_| bad("Host is not a valid host"))?,
    };
    if text.is_empty() && parts.version == Version::HTTP_10 {
        return Ok((value, Cow::Borrowed("")));
    }
    Ok((value, host_of(text).ok_or_else(|| bad("Host is not a valid host"))?))
}

/// The host of an authority: lower case, without the port and without a trailing dot.
pub fn host_of(text: &str) -> Option<Cow<'_, str>> {
    let is_usual = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'.' | b'-');
    let (name, rest) = text.split_at_checked(text.bytes().take_while(|byte| is_usual(*byte)).count())?;
    let is_port = |port: &str| !port.starts_with('+') && port.parse::<u16>().is_ok();
    if rest.is_empty() || rest.strip_prefix(':').is_some_and(is_port) {
        let host = name.strip_suffix('.').unwrap_or(name);
        return (!host.is_empty()).then_some(Cow::Borrowed(host));
    }
    let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_'));
    let host = if is_plain {
        text
    } else {
        // Rare forms, such as an IPv6 address. User info and percent escapes are rejected.
        let authority: Authority = text.parse().ok()?;
        let end = authority.host().len();
        let rest = text.get(end..)?;
        let port_is_fine = rest.is_empty() || rest.strip_prefix(':').is_some_and(is_port);
        let host = text.get(..end)?;
        let is_host = host
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_' | b'[' | b']' | b':'));
        if !port_is_fine || !is_host {
            return None;
        }
        host
    };
    let host = host.strip_suffix('.').unwrap_or(host);
    if host.is_empty() {
        None
    } else if host.bytes().any(|byte| byte.is_ascii_uppercase()) {
        Some(Cow::Owned(host.to_ascii_lowercase()))
    } else {
        Some(Cow::Borrowed(host))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::Request;

    fn asked(uri: &str, fields: &[(&str, &str)], version: Version) -> String {
        let mut request = Request::builder().uri(uri).version(version);
        for (name, value) in fields {
            request = request.header(*name, *value);
        }
        let (parts, ()) = request.body(()).unwrap().into_parts();
        match read(
            &ListenerName::default(),
            &parts,
            FieldsSeen::of(&parts.headers),
            HeadLimits { fields_max: 96, bytes_max: 32 * 1024 },
        ) {
            Ok(asked) => format!("{} {} {}", asked.host, asked.path, asked.authority.to_str().unwrap()),
            Err(rejection) => format!("{} {}", rejection.problem.name(), rejection.reason),
        }
    }

    #[test]
    fn ambiguous_or_malformed_hosts_are_rejected() {
        let h1 = Version::HTTP_11;
        assert_eq!(asked("/a", &[("host", "API.Example.com:8080")], h1), "api.example.com /a API.Example.com:8080");
        assert_eq!(asked("/a", &[("host", "a.b.")], h1), "a.b /a a.b.");
        assert_eq!(asked("/a", &[("host", "[::1]:80")], h1), "[::1] /a [::1]:80");
        assert_eq!(asked("/a", &[], Version::HTTP_10), " /a ");
        assert_eq!(asked("http://a/x", &[("host", "A")], h1), "a /x A");
        assert_eq!(asked("http://a/x", &[], Version::HTTP_2), "a /x a");
        for fields in [
            vec![],
            vec![("host", "a"), ("host", "a")],
            vec![("host", "")],
            vec![("host", "u@a")],
            vec![("host", "a b")],
            vec![("host", "a:port")],
            vec![("host", "a:99999")],
            vec![("host", "a:+80")],
            vec![("host", "[::1]:+80")],
            vec![("host", "a/b")],
            vec![("host", "a%2eb")],
            vec![("host", ".")],
        ] {
            assert_eq!(asked("/a", &fields, h1), "bad-request host", "{fields:?}");
        }
        assert_eq!(asked("http://a/x", &[("host", "b")], h1), "bad-request host");
        assert_eq!(asked("http://a/x", &[("host", "b")], Version::HTTP_2), "bad-request host");
    }

    #[test]
    fn ambiguous_framing_is_refused() {
        let h1 = Version::HTTP_11;
        let with = |fields: &[(&'static str, &'static str)]| {
            let mut all = vec![("host", "a")];
            all.extend_from_slice(fields);
            asked("/", &all, h1)
        };
        assert_eq!(with(&[("transfer-encoding", "chunked")]), "a / a");
        assert_eq!(with(&[("content-length", "3")]), "a / a");
        for fields in [
            vec![("transfer-encoding", "gzip, chunked")],
            vec![("transfer-encoding", "chunked"), ("transfer-encoding", "chunked")],
            vec![("transfer-encoding", "chunked"), ("content-length", "3")],
            vec![("content-length", "3"), ("content-length", "3")],
        ] {
            assert_eq!(with(&fields), "bad-request framing", "{fields:?}");
        }
    }

    #[test]
    fn invalid_requests_that_the_http2_parser_accepts_are_rejected() {
        let of = |method: &str, uri: &str| {
            let request = Request::builder().version(Version::HTTP_2).method(method).uri(uri);
            let (parts, ()) = request.body(()).unwrap().into_parts();
            read(
                &ListenerName::default(),
                &parts,
                FieldsSeen::of(&parts.headers),
                HeadLimits { fields_max: 96, bytes_max: 32 * 1024 },
            )
            .map(|_| ())
            .map_err(|rejection| rejection.reason.code())
        };
        assert_eq!(of("GET", "http://a/x?y"), Ok(()));
        assert_eq!(of("get", "http://a/x?y"), Err("method"));
        assert_eq!(of("GET", "http://a?y"), Err("target"));
    }

    #[test]
    fn only_expect_100_continue_is_accepted() {
        let h1 = Version::HTTP_11;
        assert_eq!(asked("/", &[("host", "a"), ("expect", "100-Continue")], h1), "a / a");
        for fields in [
            vec![("expect", "200-ok")],
            vec![("expect", "100-continue, x")],
            vec![("expect", "100-continue"), ("expect", "")],
        ] {
            let mut all = vec![("host", "a")];
            all.extend(fields);
            assert_eq!(asked("/", &all, h1), "expectation-failed expect");
        }
    }

    #[test]
    fn oversized_headers_and_uris_are_rejected() {
        let many: Vec<(String, String)> = (0..100).map(|number| (format!("x-{number}"), "1".to_owned())).collect();
        let many: Vec<(&str, &str)> = many.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        assert_eq!(asked("/", &many, Version::HTTP_11), "headers-too-large too-many-fields");
        let long = "a".repeat(40_000);
        assert_eq!(asked("/", &[("x", long.as_str())], Version::HTTP_11), "headers-too-large fields-too-long");
        assert_eq!(asked(&format!("/{long}"), &[("host", "a")], Version::HTTP_11), "uri-too-long target-too-long");
    }

    #[test]
    fn the_path_that_is_routed_is_forwarded() {
        let sent = |uri: &str| {
            let uri: Uri = uri.parse().unwrap();
            let canonical = path::canonical(uri.path()).unwrap().path.into_owned();
            upstream_uri(&uri, &canonical).unwrap().to_string()
        };
        assert_eq!(sent("http://a/x?y=/../z"), "/x?y=/../z");
        assert_eq!(sent("/%61?q=%61"), "/a?q=%61");
        assert_eq!(sent("/%61"), "/a");
    }
}
