//! The responses of routes without an upstream: fixed responses, redirects and token exchanges.

use crate::{
    document::PathTemplate,
    field::{FieldShape as Is, FieldSpec, FieldTable},
    pattern::{HostPattern, PathPattern},
    read::{DocumentReader, Fields, Path},
    tree::{Value, YamlNode},
};
use http::{HeaderName, HeaderValue, StatusCode, uri::Authority};
use machine::Name;
use serde::{Serialize, Serializer, ser::SerializeMap};
use std::{collections::BTreeMap, fmt};
use units::Span;

/// Placeholder for the host of the request.
const HOST: &str = "{host}";

pub(crate) const RESPOND: FieldTable = FieldTable::new(
    "respond",
    &[
        FieldSpec::new("status", Is::Integer(200, 599), "The response status.").or("200"),
        FieldSpec::new("headers", Is::Map(&Is::Text), "The response headers."),
        FieldSpec::new("body", Is::Text, "The body, `text/plain` unless `Content-Type` is set."),
    ],
);

pub(crate) const REDIRECT: FieldTable = FieldTable::new(
    "redirect",
    &[
        FieldSpec::new("to", Is::Text, "A URL or a path, which can use `{host}` and the route's path parameters.")
            .required(),
        FieldSpec::new("status", Is::Integer(301, 308), "301, 302, 303, 307 or 308.").or("307"),
        FieldSpec::new(
            "any_host",
            Is::Switch,
            "Allows `{host}` on a route without `hosts`. The response is then private.",
        )
        .or("`false`"),
    ],
);

pub(crate) const EXCHANGE: FieldTable = FieldTable::new(
    "exchange",
    &[
        FieldSpec::new("issuer", Is::Name, "An issuer with `jwks_url: cluster`.").required(),
        FieldSpec::new("lifetime", Is::Duration, "How long the tokens are valid."),
    ],
);

/// A response that is the same for all requests of a route.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FixedResponse {
    /// Defaults to 200.
    pub status: StatusCode,
    /// Sorted by name.
    pub headers: Vec<(HeaderName, HeaderValue)>,
    /// May be empty.
    pub body: String,
}

impl Serialize for FixedResponse {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        if self.status != StatusCode::OK {
            map.serialize_entry("status", &self.status.as_u16())?;
        }
        if !self.headers.is_empty() {
            let text = |value: &HeaderValue| value.to_str().unwrap_or_default().to_owned();
            let headers: BTreeMap<&str, String> =
                self.headers.iter().map(|(name, value)| (name.as_str(), text(value))).collect();
            map.serialize_entry("headers", &headers)?;
        }
        if !self.body.is_empty() {
            map.serialize_entry("body", &self.body)?;
        }
        map.end()
    }
}

/// A redirect response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Redirect {
    /// The redirect's target.
    pub to: RedirectTarget,
    /// One of 301, 302, 303, 307 and 308.
    pub status: StatusCode,
    /// Whether `{host}` may be any host that a client names. A shared cache must then not keep the response.
    pub any_host: bool,
}

impl Redirect {
    /// The default status: a temporary redirect that preserves the method.
    pub const STATUS: StatusCode = StatusCode::TEMPORARY_REDIRECT;
}

impl Serialize for Redirect {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("to", &self.to.to_string())?;
        if self.status != Self::STATUS {
            map.serialize_entry("status", &self.status.as_u16())?;
        }
        if self.any_host {
            map.serialize_entry("any_host", &true)?;
        }
        map.end()
    }
}

/// The settings of a route that exchanges credentials for cluster-signed tokens (RFC 8693).
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TokenExchange {
    /// The issuer of the tokens. It must use the cluster's own keys.
    pub issuer: Name,
    /// The lifetime of the tokens.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lifetime: Option<Span>,
}

/// Where a redirect leads: `https://{host}/new/{rest}`, or `/new/{rest}` on the same host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RedirectTarget {
    /// For example `https://{host}:8443`. Empty means the request's own origin.
    origin: String,
    pub(super) path: PathTemplate,
    /// If set, replaces the request's query.
    query: Option<String>,
}

impl RedirectTarget {
    /// Parses a target.
    ///
    /// # Errors
    /// Why the text is invalid.
    pub fn new(text: &str) -> Result<Self, String> {
        let (before, query) = text.split_once('?').map_or((text, None), |(before, query)| (before, Some(query)));
        if query.is_some_and(|query| !query.bytes().all(is_of_query)) {
            return Err(
                "the query after '?' is used unchanged: percent-encode characters that a URL does not allow".to_owned()
            );
        }
        let (origin, path) = match before.split_once("://") {
            Some((scheme @ ("http" | "https"), rest)) => {
                let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
                (format!("{scheme}://{}", read_authority(authority)?), if path.is_empty() { "/" } else { path })
            }
            Some(_) => {
                return Err(
                    "a redirect target must be an http:// or https:// URL, or a path on the same host".to_owned()
                );
            }
            None => (String::new(), before),
        };
        Ok(Self { origin, path: PathTemplate::new(path)?, query: query.map(str::to_owned) })
    }

    /// The path parameters that the target uses.
    pub fn parameters(&self) -> impl Iterator<Item = &str> {
        self.path.parameters()
    }

    /// Whether the target contains `{host}`.
    #[must_use]
    pub fn names_host(&self) -> bool {
        self.origin.contains(HOST)
    }

    /// The URL for a request to `host` (without port) with this query, if there is a value for every parameter.
    pub fn fill<'v>(&self, host: &str, query: Option<&str>, value: impl Fn(&str) -> Option<&'v str>) -> Option<String> {
        let path = self.path.fill(value).filter(|_| !(host.is_empty() && self.names_host()))?;
        let mut url = self.origin.replace(HOST, host);
        if url.is_empty() {
            // Collapse leading slashes: a client would read `//elsewhere` as a host.
            url.push('/');
            url.push_str(path.trim_start_matches('/'));
        } else {
            url.push_str(&path);
        }
        if let Some(query) = self.query.as_deref().or(query) {
            url.push('?');
            url.push_str(query);
        }
        Some(url)
    }
}

impl fmt::Display for RedirectTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.origin, self.path)?;
        self.query.as_ref().map_or(Ok(()), |query| write!(f, "?{query}"))
    }
}

/// Parses `{host}` or a host name, with an optional port.
fn read_authority(text: &str) -> Result<String, String> {
    let wrong = || format!("{text:?} is not a host: write {{host}}, www.example.com or www.example.com:8443");
    let lower = text.to_ascii_lowercase();
    // Substitute a dummy name for `{host}` to validate the rest.
    let port = lower.strip_prefix(HOST).filter(|port| port.is_empty() || port.starts_with(':'));
    let named = port.map_or_else(|| lower.clone(), |port| format!("host{port}"));
    let authority: Authority = named.parse().map_err(|_| wrong())?;
    let is_name = matches!(HostPattern::new(authority.host()), Ok(HostPattern::Exact(_)));
    let port = named.strip_prefix(authority.host()).ok_or_else(wrong)?;
    let is_port = |port: &str| port.bytes().all(|byte| byte.is_ascii_digit()) && port.parse::<u16>().is_ok();
    if is_name && (port.is_empty() || port.strip_prefix(':').is_some_and(is_port)) { Ok(lower) } else { Err(wrong()) }
}

/// Whether a byte is allowed in a query (RFC 3986, section 3.4).
fn is_of_query(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-._~!$&'()*+,;=:@/?%".contains(&byte)
}

impl DocumentReader<'_> {
    /// `respond: { status: 200, headers: {...}, body: "..." }`
    pub(crate) fn fixed_answer(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<FixedResponse> {
        let fields = self.fields(node, path, &RESPOND)?;
        let status = self.field(&fields, path, "status", |reader, node, path| {
            let number = reader.number(node, path, 200, 599)?;
            u16::try_from(number).ok().and_then(|number| StatusCode::from_u16(number).ok())
        });
        let status = status.unwrap_or(StatusCode::OK);
        let headers = self.field(&fields, path, "headers", Self::header_values).unwrap_or_default();
        let body = self.field(&fields, path, "body", |reader, node, path| {
            let body = reader.text(node, path)?;
            if !body.is_empty()
                && matches!(status, StatusCode::NO_CONTENT | StatusCode::RESET_CONTENT | StatusCode::NOT_MODIFIED)
            {
                reader.wrong(
                    node.position,
                    path,
                    format!("a response with status {} cannot have a body", status.as_u16()),
                );
            }
            Some(body.to_owned())
        });
        Some(FixedResponse { status, headers, body: body.unwrap_or_default() })
    }

    /// `redirect: { to: "https://{host}/new/{rest}", status: 308 }`
    pub(crate) fn redirect(
        &mut self,
        node: &YamlNode,
        path: &Path<'_>,
        hosts: &[HostPattern],
        paths: &[PathPattern],
    ) -> Option<Redirect> {
        let fields = self.fields(node, path, &REDIRECT)?;
        let any_host = self.field(&fields, path, "any_host", Self::switch).unwrap_or_default();
        let to = self.required(&fields, node, path, "to", |reader, node, path| {
            let to = reader.parsed(node, path, RedirectTarget::new)?;
            reader.check_parameters(node, path, to.parameters(), paths);
            let problem = match (to.names_host() && hosts.is_empty(), any_host) {
                (true, false) => "{host} is chosen by the client: list the route's hosts, or write a fixed host here",
                (false, true) => "`any_host` has an effect only with {host}, on a route without `hosts`: remove it",
                _ => return Some(to),
            };
            reader.wrong(node.position, path, problem);
            Some(to)
        });
        let status = self.field(&fields, path, "status", |reader, node, path| {
            let number = reader.integer(node, path)?;
            let status = u16::try_from(number).ok().filter(|status| matches!(status, 301 | 302 | 303 | 307 | 308));
            if status.is_none() {
                reader.wrong(node.position, path, "must be 301, 302, 303, 307 or 308");
            }
            StatusCode::from_u16(status?).ok()
        });
        Some(Redirect { to: to?, status: status.unwrap_or(Redirect::STATUS), any_host })
    }

    /// `exchange: { issuer: gateway, lifetime: 10min }`
    pub(crate) fn exchange(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<TokenExchange> {
        let fields = self.fields(node, path, &EXCHANGE)?;
        let issuer = self.required(&fields, node, path, "issuer", Self::name);
        let lifetime = self.field(&fields, path, "lifetime", |reader, node, path| {
            reader.span(node, path, Span::from_ms(1000), Span::from(tokens::SIGNED_LIFE_MAX))
        });
        Some(TokenExchange { issuer: issuer?, lifetime })
    }

    /// Rejects fields that would have no effect because the route has no upstream.
    pub(crate) fn without_upstream(&mut self, fields: &Fields<'_>, path: &Path<'_>) {
        const MESSAGE: &str = "has no effect: this route has no upstream";
        for entry in fields.entries {
            let Some(field) = fields.table.find(&entry.key) else { continue };
            let path = Path::Key(path, &entry.key);
            if field.needs_upstream {
                self.wrong(entry.value.position, &path, MESSAGE);
            } else if let (Is::Table(table), Value::Map(entries)) = (field.shape, &entry.value.value) {
                for entry in
                    entries.iter().filter(|entry| table.find(&entry.key).is_some_and(|field| field.needs_upstream))
                {
                    self.wrong(entry.key_position, &Path::Key(&path, &entry.key), MESSAGE);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(text: &str, rest: &str, query: Option<&str>) -> String {
        let target = RedirectTarget::new(text).unwrap_or_else(|error| panic!("{text}: {error}"));
        target.fill("api.test", query, |name| (name == "rest").then_some(rest)).unwrap()
    }

    #[test]
    fn a_target_is_filled_from_the_request() {
        assert_eq!(filled("https://{host}/new/{rest}", "a/b", Some("x=1")), "https://api.test/new/a/b?x=1");
        assert_eq!(filled("https://{host}:8443/{rest}", "", None), "https://api.test:8443/");
        assert_eq!(filled("https://Www.Example.com", "a", None), "https://www.example.com/");
        assert_eq!(filled("/new/{rest}?from=old", "a", Some("x=1")), "/new/a?from=old");
        assert_eq!(filled("http://[::1]:80/", "a", None), "http://[::1]:80/");
    }

    #[test]
    fn a_request_path_cannot_change_the_redirect_host() {
        // Routes that permit empty segments accept `//elsewhere`.
        assert_eq!(filled("/{rest}", "/elsewhere.example", None), "/elsewhere.example");
        assert_eq!(filled("/{rest}", "//elsewhere.example", None), "/elsewhere.example");
        assert_eq!(filled("https://{host}/{rest}", "/elsewhere.example", None), "https://api.test//elsewhere.example");
    }

    #[test]
    fn targets_that_could_be_misread_are_refused() {
        for text in [
            "",
            "new",
            "//elsewhere.example/a",
            "javascript://a",
            "ftp://a/",
            "https://",
            "https:///a",
            "https://user@a/",
            "https://*.example.com/",
            "https://a.{host}/",
            "https://{host}.example/",
            "https://{host}:port/",
            "https://a:+80/",
            "https://a:99999/",
            "https://a\\b/",
            "https://{host}/a\r\nSet-Cookie: b",
            "https://{host}/../a",
            "/a#b",
            "/a?b#c",
            "/a?{rest}",
            "/a?b c",
        ] {
            assert!(RedirectTarget::new(text).is_err(), "{text:?}");
        }
    }
}
