//! `forward_auth`: a service that must also admit each request that the gateway would admit.

use crate::{
    field::{FieldShape as Is, FieldSpec, FieldTable},
    header_pattern,
    read::{DocumentReader, Path, header::header_name},
    route::{
        CompiledRoute,
        headers::{self, HEADER_CHANGES, HeaderChanges},
    },
    tree::YamlNode,
};
use http::{HeaderName, uri::PathAndQuery};
use machine::Name;
use serde::Serialize;

/// Maximum headers in `copy_headers` or `client_headers`. Each is compared with every header of a request.
const COPIED_MAX: usize = 32;

pub(crate) const FIELD: FieldSpec =
    FieldSpec::new("forward_auth", Is::Table(&FORWARD_AUTH), "A service that must also admit each request.");

const FORWARD_AUTH: FieldTable = FieldTable::new(
    "forward_auth",
    &[
        FieldSpec::new("upstream", Is::Name, "The upstream of the authorization service.").required(),
        FieldSpec::new("path", Is::Text, "The path, with an optional query, that is requested from it.").or("`/`"),
        FieldSpec::new(
            "copy_headers",
            Is::List(&Is::Text),
            "Headers of its 2xx response that the route's upstream gets. A client's own copies are removed. \
             `X-Auth-*` matches by prefix.",
        ),
        FieldSpec::new(
            "client_headers",
            Is::List(&Is::Text),
            "Further headers of its response that the client gets, whether it admits or refuses. `X-Auth-*` matches by \
             prefix.",
        ),
        FieldSpec::new("headers", Is::Table(&HEADER_CHANGES), "Changes to the request that the service gets."),
        FieldSpec::new("use_errors", Is::Switch, "Whether `errors` also applies to its 4xx responses.").or("`false`"),
    ],
);

/// The authorization service of a route.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ForwardAuth {
    /// The service's upstream.
    pub upstream: Name,
    /// The path and query that are requested. Defaults to `/`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// The headers of an admitting response that are added to the request.
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "crate::document::as_texts")]
    pub copy_headers: Vec<HeaderName>,
    /// The further headers of a response that the client gets.
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "crate::document::as_texts")]
    pub client_headers: Vec<HeaderName>,
    /// The changes to the request that the service gets.
    #[serde(skip_serializing_if = "HeaderChanges::is_empty")]
    pub headers: HeaderChanges,
    /// Whether the custom errors also apply to the service's 4xx responses.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub use_errors: bool,
}

impl ForwardAuth {
    /// Whether the service supplies a header, so that a client must not. A pattern spares what the gateway reports about
    /// the client: an upstream without `X-Forwarded-For` would take the gateway's address for the client's.
    #[must_use]
    pub fn supplies(&self, name: &HeaderName) -> bool {
        let is_reported =
            || matches!(name.as_str().strip_prefix("x-forwarded-"), Some("for" | "host" | "prefix" | "proto"));
        let mut listed = self.copy_headers.iter();
        listed.any(|listed| header_pattern::covers(listed.as_str(), name) && (listed == name || !is_reported()))
    }

    /// Whether a header of the service's response goes to the upstream: it is listed in this spelling, or by a pattern.
    #[must_use]
    pub fn copies(&self, name: &HeaderName) -> bool {
        let is_by_pattern = |listed: &HeaderName| {
            header_pattern::prefix(listed.as_str()).is_some_and(|prefix| name.as_str().starts_with(prefix))
        };
        self.copy_headers.contains(name) || (self.copy_headers.iter().any(is_by_pattern) && self.supplies(name))
    }

    /// Whether `client_headers` lists a header of the service's response. One that describes its body never counts.
    #[must_use]
    pub fn tells_client(&self, name: &HeaderName) -> bool {
        !describes_body(name) && self.client_headers.iter().any(|listed| header_pattern::covers(listed.as_str(), name))
    }
}

fn describes_body(name: &HeaderName) -> bool {
    let names = ["content-type", "content-encoding", "content-length", "content-range", "etag", "cache-control"];
    names.contains(&name.as_str())
}

fn client_header_name(text: &str) -> Result<HeaderName, String> {
    let name = header_name(text)?;
    if describes_body(&name) {
        return Err(format!("{text:?} describes the service's own body, not the response that the client gets"));
    }
    Ok(name)
}

impl DocumentReader<'_> {
    /// `forward_auth: { upstream: checker, path: /check, copy_headers: [X-Tenant] }`
    pub(crate) fn forward_auth(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<ForwardAuth> {
        let fields = self.fields(node, path, &FORWARD_AUTH)?;
        let upstream = self.required(&fields, node, path, "upstream", Self::upstream_name);
        let requested = self.field(&fields, path, "path", |reader, node, path| reader.parsed(node, path, check_path));
        let mut names = |key, parse: fn(&str) -> Result<HeaderName, String>| {
            self.field(&fields, path, key, |reader, node, path| {
                let names = reader.list(node, path, |reader, node, path| reader.parsed(node, path, parse))?;
                reader.reject_duplicates(node, path, &names, |name| format!("the header {name:?}"));
                if names.len() > COPIED_MAX {
                    reader.wrong(
                        node.position,
                        path,
                        format!("too many headers: {} (maximum {COPIED_MAX})", names.len()),
                    );
                }
                Some(names)
            })
        };
        let copy_headers = names("copy_headers", headers::request_header_name);
        let client_headers = names("client_headers", client_header_name);
        let headers = self.field(&fields, path, "headers", Self::request_changes).unwrap_or_default();
        Some(ForwardAuth {
            use_errors: self.field(&fields, path, "use_errors", Self::switch).unwrap_or_default(),
            upstream: upstream?,
            path: requested.filter(|path| path != "/"),
            copy_headers: copy_headers.unwrap_or_default(),
            client_headers: client_headers.unwrap_or_default(),
            headers,
        })
    }
}

fn check_path(text: &str) -> Result<String, String> {
    if text.contains(['{', '}']) {
        return Err("the path is literal: the service reads the client's path from X-Forwarded-Uri".to_owned());
    }
    match text.parse::<PathAndQuery>() {
        Ok(parsed) if text.starts_with('/') && text.is_ascii() && parsed.as_str() == text => Ok(text.to_owned()),
        _ => Err(format!("{text:?} is not a path with an optional query: write /check or /check?group=staff")),
    }
}

impl CompiledRoute {
    /// The route's authorization service, if it has one.
    pub fn forward_auth(&self) -> Option<&ForwardAuth> {
        self.source.1.forward_auth.as_ref()
    }
}
