//! `mcp`: the routes of a Model Context Protocol server. Its base route serves every message but tool calls, and each
//! route with `tools` serves the calls of a group of tools. `resource_set/mcp.rs` compares the routes of one server.

use crate::{
    document::as_texts,
    field::{FieldShape as Is, FieldSpec, FieldTable},
    read::{DocumentReader, Fields, Path},
    route::{CompiledRoute, Destination, Route},
    tree::{Value, YamlNode},
};
use http::{Method, Uri};
use serde::{Serialize, Serializer};
use strict_http::path::{self, ambiguity::Ambiguities};

/// The path of a resource's metadata is this, followed by the resource's own path (RFC 9728, section 3.1).
pub const METADATA_PATH: &str = "/.well-known/oauth-protected-resource";
/// In `tools`, stands for every tool that no route lists.
pub const OTHER_TOOLS: &str = "*";

/// Maximum items of `tools` or `scopes`. A call may be compared with each tool.
const ITEMS_MAX: usize = 256;
/// Maximum bytes of a tool's name or a scope. The protocol recommends at most 128 characters for a name.
const ITEM_BYTES_MAX: usize = 256;
/// Maximum bytes of `resource`, which every 401 repeats.
const RESOURCE_BYTES_MAX: usize = 1024;

pub(crate) const FIELD: FieldSpec =
    FieldSpec::new("mcp", Is::Table(&MCP), "Makes this the base route of an MCP server, or a group of its tools.");

const MCP: FieldTable = FieldTable::new(
    "mcp",
    &[
        FieldSpec::new(
            "tools",
            Is::Either(&[Is::List(&Is::Text), Is::Choice(&[OTHER_TOOLS])]),
            "The exact names of the tools whose calls this route serves. `\"*\"` stands for all that no route lists.",
        )
        .or("none: the base route"),
        FieldSpec::new(
            "resource",
            Is::Text,
            "On the base route, the server's public URL. Publishes the metadata by which clients find the issuer.",
        ),
        FieldSpec::new(
            "scopes",
            Is::List(&Is::Text),
            "On a group, the scopes that a caller's token or key must have. On the base route, those that clients ask for at first.",
        ),
    ],
);

/// The part of an MCP server that a route serves.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct McpRoute {
    /// Sorted. Empty on the base route.
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "as_texts")]
    pub tools: Vec<String>,
    /// The server's public URL.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resource: Option<ProtectedResource>,
    /// The scopes that clients are told to ask for. A group requires them.
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "as_texts")]
    pub scopes: Vec<String>,
}

/// The URL that identifies a server to its clients and their issuers (RFC 9728).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProtectedResource {
    /// Exactly as written, because clients compare it.
    pub url: String,
    /// The URL's canonical path.
    pub path: String,
    /// Where clients get the metadata. Never taken from a request, whose scheme and host a load balancer may change.
    pub metadata_url: String,
}

impl McpRoute {
    /// The scopes that a caller must have. A base route needs none.
    #[must_use]
    pub fn needed_scopes(&self) -> &[String] {
        if self.tools.is_empty() { &[] } else { &self.scopes }
    }

    /// Whether `tools` has exactly this item.
    #[must_use]
    pub fn lists(&self, tool: &str) -> bool {
        self.tools.binary_search_by(|listed| listed.as_str().cmp(tool)).is_ok()
    }
}

impl ProtectedResource {
    fn new(text: &str) -> Result<Self, String> {
        let wrong = || "must be a URL without a query or a fragment, such as https://api.example.com/mcp".to_owned();
        let is_plain = |byte: u8| byte.is_ascii_graphic() && !b"\"\\?#".contains(&byte);
        if text.len() > RESOURCE_BYTES_MAX || !text.bytes().all(is_plain) {
            return Err(wrong());
        }
        let uri: Uri = text.parse().map_err(|_| wrong())?;
        let (Some(scheme @ ("http" | "https")), Some(authority)) = (uri.scheme_str(), uri.authority()) else {
            return Err(wrong());
        };
        if authority.as_str().contains('@') {
            return Err("must not contain a user name or a password".to_owned());
        }
        let canonical = path::canonical(uri.path()).map_err(|error| error.to_string())?;
        let allowed = Ambiguities::ENCODED_SLASH | Ambiguities::SEMICOLON | Ambiguities::EMPTY_SEGMENT;
        canonical.holds.check(allowed).map_err(|error| error.to_string())?;
        let suffix = if uri.path() == "/" { "" } else { uri.path() };
        Ok(Self {
            url: text.to_owned(),
            path: canonical.path.into_owned(),
            metadata_url: format!("{scheme}://{authority}{METADATA_PATH}{suffix}"),
        })
    }
}

impl Serialize for ProtectedResource {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.url.serialize(serializer)
    }
}

impl Route {
    /// The tools whose calls the route serves. Empty unless it is a group of tools.
    #[must_use]
    pub fn tools(&self) -> &[String] {
        self.mcp.as_ref().map_or(&[], |mcp| &mcp.tools)
    }

    /// Whether tool calls can arrive through this route.
    pub(crate) fn is_mcp_base(&self) -> bool {
        self.mcp.is_some() && self.tools().is_empty() && self.takes_post()
    }

    pub(crate) fn takes_post(&self) -> bool {
        self.methods.is_empty() || self.methods.contains(&Method::POST)
    }
}

impl CompiledRoute {
    /// The route's `mcp`, if it has one.
    #[inline]
    pub fn mcp(&self) -> Option<&McpRoute> {
        self.source.1.mcp.as_deref()
    }
}

impl DocumentReader<'_> {
    /// `mcp: { resource: "https://api.example.com/mcp", scopes: [tools] }` or `mcp: { tools: [search] }`
    pub(crate) fn mcp(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Box<McpRoute>> {
        let before = self.places.len();
        let fields = self.fields(node, path, &MCP)?;
        self.reject_empty(&fields, path, "tools", "the base route");
        let tools = self.field(&fields, path, "tools", |reader, node, path| match &node.value {
            Value::Text(text) if text == OTHER_TOOLS => Some(vec![OTHER_TOOLS.to_owned()]),
            _ => reader.mcp_items(node, path, tool_name),
        });
        let resource = self
            .field(&fields, path, "resource", |reader, node, path| reader.parsed(node, path, ProtectedResource::new));
        let scopes = self.field(&fields, path, "scopes", |reader, node, path| reader.mcp_items(node, path, scope));
        match (fields.get("tools"), fields.get("resource"), fields.get("scopes")) {
            (Some(_), Some(node), _) => {
                self.wrong(
                    node.position,
                    &Path::Key(path, "resource"),
                    "belongs on the base route, which has no `tools`",
                );
            }
            (None, None, Some(node)) => {
                self.wrong(
                    node.position,
                    &Path::Key(path, "scopes"),
                    "has no effect: add `resource`, which publishes it",
                );
            }
            _ => {}
        }
        let mut mcp = McpRoute { tools: tools.unwrap_or_default(), resource, scopes: scopes.unwrap_or_default() };
        mcp.tools.sort_unstable();
        (self.places.len() == before).then(|| Box::new(mcp))
    }

    fn mcp_items(
        &mut self,
        node: &YamlNode,
        path: &Path<'_>,
        parse: fn(&str) -> Result<String, String>,
    ) -> Option<Vec<String>> {
        let items = self.list(node, path, |reader, node, path| reader.parsed(node, path, parse))?;
        if items.len() > ITEMS_MAX {
            self.wrong(node.position, path, format!("too many items: {} (maximum {ITEMS_MAX})", items.len()));
            return None;
        }
        self.reject_duplicates(node, path, &items, |item| format!("{item:?}"));
        Some(items)
    }

    /// Rejects options that could not work with `mcp`.
    pub(crate) fn check_mcp(&mut self, route: &Route, fields: &Fields<'_>, node: &YamlNode, path: &Path<'_>) {
        let Some(mcp) = &route.mcp else { return };
        let mut wrong = |key, message: &str| {
            self.wrong(fields.get(key).map_or(node.position, |node| node.position), &Path::Key(path, key), message);
        };
        if !matches!(route.destination, Destination::Upstream(_) | Destination::Split(_) | Destination::Respond(_)) {
            wrong("mcp", "this route has no upstream: `mcp` needs `upstream`, `split` or `respond`");
        }
        if route.translate.is_some() {
            wrong("translate", "an MCP message is JSON in one request: remove `translate`");
        }
        if route.limit_messages {
            wrong("limit_messages", "an MCP message is JSON in one request: remove `limit_messages`");
        }
        if !mcp.tools.is_empty() && !route.takes_post() {
            wrong("methods", "tools are called with POST: add it, or remove `methods`");
        }
        if let Some(ProtectedResource { path, .. }) = &mcp.resource
            && !route.paths.iter().any(|pattern| pattern.captures(path).is_some())
        {
            wrong("mcp", &format!("`resource` has the path {path}, which is not among the route's `paths`"));
        }
    }
}

fn tool_name(text: &str) -> Result<String, String> {
    if text.is_empty() || text.len() > ITEM_BYTES_MAX || text.contains(char::is_control) {
        return Err(format!("a tool's name has 1 to {ITEM_BYTES_MAX} bytes, without control characters"));
    }
    if text != OTHER_TOOLS && text.contains('*') {
        return Err("patterns are not supported: list each tool, or write \"*\" for all that no route lists".to_owned());
    }
    Ok(text.to_owned())
}

/// RFC 6749, section 3.3.
fn scope(text: &str) -> Result<String, String> {
    let is_allowed = |byte: u8| byte.is_ascii_graphic() && !b"\"\\".contains(&byte);
    if text.is_empty() || text.len() > ITEM_BYTES_MAX || !text.bytes().all(is_allowed) {
        return Err(format!(
            "a scope has 1 to {ITEM_BYTES_MAX} ASCII characters, without spaces, quotes or backslashes"
        ));
    }
    Ok(text.to_owned())
}
