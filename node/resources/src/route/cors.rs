//! Which pages of other origins may use a route from a browser (CORS, <https://fetch.spec.whatwg.org/#http-cors-protocol>).

use crate::{
    document::as_texts,
    field::{FieldShape as Is, FieldSpec, FieldTable},
    pattern::HostPattern,
    read::{DocumentReader, Path, TIMEOUT_MAX},
    route::method,
    tree::YamlNode,
};
use http::{HeaderName, HeaderValue, Method};
use serde::Serialize;
use std::fmt;
use units::Span;

/// Gateway headers that every page may read: when to retry, and the request id to quote in a support request.
const EXPOSED: [&str; 4] = ["retry-after", "ratelimit", "ratelimit-policy", "x-request-id"];
/// Default time for which browsers cache a preflight response. Without the header they cache it for 5 s.
const MAX_AGE: Span = Span::from_ms(600_000);

pub(crate) const CORS: FieldTable = FieldTable::new(
    "cors",
    &[
        FieldSpec::new(
            "origins",
            Is::List(&Is::Text),
            "`https://app.example.com`, `https://*.example.com` for every subdomain, `https://pr-*.example.com` for a \
         pattern in the first label, `https://*` for every host, or `[\"*\"]` for every origin. Scheme, host and port must match; the port \
         `*` matches any.",
        )
        .required(),
        FieldSpec::new("methods", Is::List(&Is::Text), "The methods that pages may use. An empty list is rejected.")
            .or("the route's"),
        FieldSpec::new(
            "headers",
            Is::List(&Is::Text),
            "The request headers that pages may send. An empty list is rejected.",
        )
        .or("any"),
        FieldSpec::new(
            "expose",
            Is::List(&Is::Text),
            "Response headers that pages may read, besides `Retry-After`, `RateLimit`, `RateLimit-Policy`, \
         `X-Request-Id` and those that browsers always expose. `[\"*\"]` exposes all, unless `credentials` is set.",
        ),
        FieldSpec::new("expose_own", Is::Switch, "Whether pages may read those four without an entry in `expose`.")
            .or("`true`"),
        FieldSpec::new(
            "credentials",
            Is::Switch,
            "Whether browsers send cookies and client certificates. Not allowed with `\"*\"`. Not needed for \
         keys and tokens that the page itself puts in a header.",
        )
        .or("`false`"),
        FieldSpec::new(
            "credentials_for_any_origin",
            Is::Switch,
            "Like `credentials`, for `\"*\"` or `https://*`. Every page can then act for its visitor, and read the responses.",
        )
        .or("`false`"),
        FieldSpec::new(
            "max_age",
            Is::Duration,
            "How long browsers cache a preflight response, and therefore how long a change can take to reach \
         them.",
        )
        .or("10min"),
    ],
);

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
    /// Whether pages may read the gateway's own headers.
    #[serde(skip_serializing_if = "bool::clone")]
    pub expose_own: bool,
    /// Whether browsers may send cookies and client certificates.
    #[serde(skip_serializing_if = "is_false")]
    pub credentials: bool,
    /// The same for [`OriginPattern::Any`].
    #[serde(skip_serializing_if = "is_false")]
    pub credentials_for_any_origin: bool,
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
    /// `https://*.example.com` for every subdomain, or `https://pr-*.example.com` for a part of one label.
    Starred {
        /// What precedes the star: `https://` or `https://pr-`.
        before: String,
        /// What follows it, with the port unless it is the scheme's default.
        after: String,
    },
    /// `http://localhost:*`: this pattern with any port, or none.
    AnyPort(Box<Self>),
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
        if let Some(without) = text.strip_suffix(":*") {
            let has_no_port = without_port(without) == without && without != "*" && !without.ends_with(":*");
            let inner = Self::new(without).ok().filter(|_| has_no_port).ok_or_else(wrong)?;
            return Ok(Self::AnyPort(Box::new(inner)));
        }
        let lower = text.to_ascii_lowercase();
        let (scheme, authority) = lower.split_once("://").ok_or_else(wrong)?;
        let is_scheme = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'-' | b'.');
        if !scheme.starts_with(|first: char| first.is_ascii_alphabetic()) || !scheme.bytes().all(is_scheme) {
            return Err(wrong());
        }
        if authority.contains('/') {
            return Err(format!("{text:?}: an origin must not have a path or a trailing slash"));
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
        if host == "*" {
            return Ok(Self::Starred { before: format!("{scheme}://"), after: port });
        }
        if let Some((before, after)) = host.split_once('*').filter(|_| !host.starts_with("*.")) {
            // Without two fixed labels, anyone could register a matching domain.
            let has_domain = after.matches('.').count() >= 2 || after.ends_with(".localhost");
            if before.contains('.')
                || !has_domain
                || !matches!(HostPattern::new(&format!("{before}x{after}")), Ok(HostPattern::Exact(_)))
            {
                return Err(format!(
                    "{text:?}: one `*` can be in the first of three or more labels: https://pr-*.example.com"
                ));
            }
            return Ok(Self::Starred { before: format!("{scheme}://{before}"), after: format!("{after}{port}") });
        }
        match HostPattern::new(host).map_err(|_| wrong())? {
            HostPattern::Exact(host) => Ok(Self::Exact(format!("{scheme}://{host}{port}"))),
            HostPattern::Below(domain) => {
                Ok(Self::Starred { before: format!("{scheme}://"), after: format!(".{domain}{port}") })
            }
        }
    }

    /// Whether the pages of any host match, so that the pattern shows no trust in them.
    #[must_use]
    pub fn has_any_host(&self) -> bool {
        match self {
            Self::Any => true,
            Self::Exact(_) => false,
            Self::Starred { after, .. } => !after.contains('.'),
            Self::AnyPort(pattern) => pattern.has_any_host(),
        }
    }

    /// Whether this origin matches. Browsers send origins in one canonical form, so the comparison is exact.
    #[must_use]
    pub fn matches(&self, origin: &str) -> bool {
        match self {
            Self::Any => true,
            Self::Exact(exact) => exact == origin,
            Self::Starred { before, after } => {
                let names = origin.strip_prefix(before.as_str()).and_then(|rest| rest.strip_suffix(after.as_str()));
                let is_label = before.ends_with('/') && (after.starts_with('.') || self.has_any_host());
                let is_of_name =
                    |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte) || (is_label && byte == b'.');
                names.is_some_and(|names| !names.is_empty() && names.bytes().all(is_of_name))
            }
            Self::AnyPort(pattern) => pattern.matches(without_port(origin)),
        }
    }
}

fn without_port(origin: &str) -> &str {
    let is_port = |port: &str| !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit());
    origin.rsplit_once(':').filter(|(_, port)| is_port(port)).map_or(origin, |(rest, _)| rest)
}

impl super::CompiledRoute {
    /// The route's `cors`, if it has one.
    pub fn cors_settings(&self) -> Option<&Cors> {
        self.source.1.cors.as_ref()
    }
}

impl fmt::Display for OriginPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Any => f.write_str("*"),
            Self::Exact(origin) => f.write_str(origin),
            Self::Starred { before, after } => write!(f, "{before}*{after}"),
            Self::AnyPort(pattern) => write!(f, "{pattern}:*"),
        }
    }
}

impl DocumentReader<'_> {
    /// `cors: { origins: ["https://app.example.com"], credentials: true }`, on a route with these methods.
    pub(crate) fn cors(&mut self, node: &YamlNode, path: &Path<'_>, of_route: &[Method]) -> Option<Cors> {
        let fields = self.fields(node, path, &CORS)?;
        let credentials = self.field(&fields, path, "credentials", Self::switch).unwrap_or_default();
        let for_any = self.field(&fields, path, "credentials_for_any_origin", Self::switch).unwrap_or_default();
        let origins = self.required(&fields, node, path, "origins", |reader, node, path| {
            let origins =
                reader.list(node, path, |reader, node, path| reader.parsed(node, path, OriginPattern::new))?;
            reader.reject_duplicates(node, path, &origins, |origin| format!("the origin {origin}"));
            if origins.is_empty() {
                reader.wrong(
                    node.position,
                    path,
                    "the list is empty: name an origin, or leave out cors to allow no cross-origin reads",
                );
            }
            if origins.iter().any(OriginPattern::has_any_host) {
                if origins.len() > 1 && origins.contains(&OriginPattern::Any) {
                    reader.wrong(node.position, path, "\"*\" must be the only entry: it allows every origin");
                }
                if credentials {
                    let message = "\"*\" with credentials would let any page act for its user, and browsers refuse it: \
                                   list the origins";
                    reader.wrong(node.position, path, message);
                }
            } else if for_any {
                reader.wrong(node.position, path, "`credentials_for_any_origin` needs [\"*\"]: use `credentials`");
            }
            Some(origins)
        });
        let methods = self.field(&fields, path, "methods", |reader, node, path| {
            reader.list(node, path, |reader, node, path| {
                reader.parsed(node, path, |text| {
                    let method = method(text)?;
                    if !of_route.is_empty() && !of_route.contains(&method) {
                        return Err(format!("the route's methods do not include {method}"));
                    }
                    Ok(method)
                })
            })
        });
        self.reject_empty(&fields, path, "methods", "all methods of the route");
        self.reject_empty(&fields, path, "headers", "all headers");
        let mut names = |key, allows_star| {
            let read =
                |reader: &mut Self, node: &YamlNode, path: &Path<'_>| reader.names_of_headers(node, path, allows_star);
            self.field(&fields, path, key, read).unwrap_or_default()
        };
        let (headers, expose) = (names("headers", false), names("expose", !credentials && !for_any));
        Some(Cors {
            origins: origins?,
            methods: methods.unwrap_or_default(),
            headers,
            expose,
            expose_own: self.field(&fields, path, "expose_own", Self::switch).unwrap_or(true),
            credentials,
            credentials_for_any_origin: for_any,
            max_age: self.field(&fields, path, "max_age", |reader, node, path| {
                reader.span(node, path, Span::default(), TIMEOUT_MAX)
            }),
        })
    }

    fn names_of_headers(&mut self, node: &YamlNode, path: &Path<'_>, allows_star: bool) -> Option<Vec<HeaderName>> {
        let list = self.list(node, path, |reader, node, path| {
            reader.parsed(node, path, |text| match text.parse::<HeaderName>() {
                // Browsers treat `*` literally in requests with credentials, and it never covers `Authorization`.
                Ok(_) if text == "*" && !allows_star => {
                    Err("wildcards are not supported: list the header names".to_owned())
                }
                Ok(name) => Ok(name),
                Err(_) => Err(format!("{text:?} is not a valid header name")),
            })
        })?;
        self.reject_duplicates(node, path, &list, |name| format!("the header {name:?}"));
        Some(list)
    }
}

/// A route's `cors` settings, as header values.
#[derive(Debug)]
pub struct CorsPolicy {
    origins: Vec<OriginPattern>,
    /// `Access-Control-Allow-Methods`, or `None` to echo the requested method.
    pub allowed_methods: Option<HeaderValue>,
    /// `Access-Control-Allow-Headers`, or `None` to echo the requested headers.
    pub allowed_headers: Option<HeaderValue>,
    /// `Access-Control-Expose-Headers`, unless it would be empty.
    pub exposed_headers: Option<HeaderValue>,
    /// `Access-Control-Allow-Credentials`.
    pub has_credentials: bool,
    /// `Access-Control-Max-Age`, in seconds.
    pub max_age: HeaderValue,
}

impl CorsPolicy {
    /// Builds the header values.
    #[must_use]
    pub fn new(cors: &Cors) -> Self {
        let exposed = EXPOSED.into_iter().filter(|_| cors.expose_own).chain(cors.expose.iter().map(HeaderName::as_str));
        Self {
            origins: cors.origins.clone(),
            allowed_methods: list(&cors.methods),
            allowed_headers: list(&cors.headers),
            exposed_headers: list(&exposed.collect::<Vec<_>>()),
            has_credentials: cors.credentials || cors.credentials_for_any_origin,
            max_age: HeaderValue::from(cors.max_age.unwrap_or(MAX_AGE).duration().as_secs()),
        }
    }

    /// Whether every origin is allowed.
    #[must_use]
    pub fn allows_any(&self) -> bool {
        self.origins.contains(&OriginPattern::Any)
    }

    /// Whether this origin is allowed by its host's name, and not as one of all.
    #[must_use]
    pub fn trusts(&self, origin: &HeaderValue) -> bool {
        let named = || self.origins.iter().filter(|pattern| !pattern.has_any_host());
        origin.to_str().is_ok_and(|origin| named().any(|pattern| pattern.matches(origin)))
    }

    /// Whether this origin is allowed.
    #[must_use]
    pub fn allows(&self, origin: &HeaderValue) -> bool {
        origin.to_str().is_ok_and(|origin| self.origins.iter().any(|pattern| pattern.matches(origin)))
    }
}

fn list<T: fmt::Display>(items: &[T]) -> Option<HeaderValue> {
    let items: Vec<String> = items.iter().map(ToString::to_string).collect();
    HeaderValue::from_str(&items.join(", ")).ok().filter(|list| !list.is_empty())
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
            (
                "https://pr-*--shop.example.com",
                vec!["https://pr-12--shop.example.com"],
                vec![
                    "https://pr---shop.example.com",
                    "https://pr-1.evil--shop.example.com",
                    "https://xpr-1--shop.example.com",
                ],
            ),
            ("https://*-shop.example.com", vec!["https://a-shop.example.com"], vec!["https://a.b-shop.example.com"]),
            (
                "http://localhost:*",
                vec!["http://localhost", "http://localhost:5173"],
                vec![
                    "https://localhost:1",
                    "http://localhost:",
                    "http://localhost:1.evil.test",
                    "http://localhost:1:2",
                ],
            ),
            ("https://*.a.test:*", vec!["https://b.a.test:1", "https://b.a.test"], vec!["https://a.test:1"]),
            ("http://[::1]:*", vec!["http://[::1]", "http://[::1]:1"], vec!["http://[::2]:1"]),
            ("https://*", vec!["https://a.b.test"], vec!["http://a.test", "https://a.test:1", "https://", "null"]),
            ("https://*:8443", vec!["https://a.test:8443"], vec!["https://a.test"]),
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
    fn a_pattern_for_any_host_trusts_no_origin_and_needs_consent_for_credentials() {
        let parse = |cors: &str| {
            let route = format!("paths: [/], respond: {{}}, authenticate: [none], cors: {{ {cors} }}");
            crate::parse("", &format!("routes: {{ r: {{ {route} }} }}")).is_ok()
        };
        let fields = ["credentials", "credentials_for_any_origin"];
        assert_eq!(fields.map(|field| parse(&format!("origins: ['https://*'], {field}: true"))), [false, true]);
        let policy = CorsPolicy {
            origins: ["https://*", "https://*.a.test"].map(|text| OriginPattern::new(text).unwrap()).into(),
            allowed_methods: None,
            allowed_headers: None,
            exposed_headers: None,
            has_credentials: true,
            max_age: HeaderValue::from(0),
        };
        let origins = ["https://b.a.test", "https://other.test"].map(HeaderValue::from_static);
        assert_eq!(origins.map(|origin| [policy.allows(&origin), policy.trusts(&origin)]), [[true; 2], [true, false]]);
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
            "https://a.*.b",
            "https://a*.com",
            "https://a*b*.example.com",
            "https://a.b*.example.com",
            "https://a:1:*",
            "https://a:*:*",
            "*:*",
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
