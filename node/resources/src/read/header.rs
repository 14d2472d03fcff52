//! Names of headers in resource files.

use super::{DocumentReader, Path};
use crate::{
    key_header::KeyHeader,
    tree::{Value, YamlNode},
};
use http::HeaderName;

/// Headers that control framing or transport, or that the gateway sets itself. They cannot carry a key, and removing
/// them would not help.
pub(crate) const RESERVED_HEADERS: [&str; 13] = [
    "cdn-loop",
    "connection",
    "content-length",
    "expect",
    "host",
    "keep-alive",
    "te",
    "traceparent",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "x-request-id",
    "proxy-authorization",
];

/// The beginning of the reserved names that a request rule may change all the same.
pub(crate) const FORWARDED: &str = "x-forwarded-";

/// The reserved headers that name the caller. An upstream's `remove_headers` may list them all the same.
pub const CALLER_HEADERS: [HeaderName; 2] =
    [HeaderName::from_static("x-quorate-consumer"), HeaderName::from_static("x-quorate-subject")];

impl DocumentReader<'_> {
    /// Reads the headers that may carry keys, in search order.
    pub(crate) fn key_headers(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Vec<KeyHeader>> {
        let list = self.list(node, path, |reader, node, path| match &node.value {
            // YAML reads an unquoted `- Authorization: Bearer` as a map.
            Value::Map(entries) if entries.len() == 1 => {
                let entry = entries.first()?;
                reader.parsed(&entry.value, path, |scheme| key_header(&entry.key, Some(scheme)))
            }
            _ => reader.parsed(node, path, |text| match text.split_once(':') {
                Some((name, scheme)) => key_header(name, Some(scheme.trim())),
                None => key_header(text, None),
            }),
        })?;
        if list.is_empty() {
            self.wrong(node.position, path, "the list is empty: for an open route write authenticate: [none]");
        }
        self.reject_duplicates(node, path, &list, |header| format!("the key header \"{header}\""));
        Some(list)
    }

    /// Reads the headers that are not forwarded to an upstream.
    pub(crate) fn removed_headers(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Vec<HeaderName>> {
        let list = self.list(node, path, |reader, node, path| reader.parsed(node, path, hyphenated))?;
        self.reject_duplicates(node, path, &list, |name| format!("the header {name:?}"));
        Some(list)
    }
}

fn key_header(name: &str, scheme: Option<&str>) -> Result<KeyHeader, String> {
    let name = header_name(name)?;
    let is_scheme =
        |scheme: &str| !scheme.is_empty() && scheme.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    if scheme.is_some_and(|scheme| !is_scheme(scheme)) {
        return Err("write the header alone, or with the scheme before the key: \"Authorization: Bearer\"".to_owned());
    }
    Ok(KeyHeader { name, scheme: scheme.map(str::to_ascii_lowercase) })
}

/// Underscores count as hyphens when headers are removed.
fn hyphenated(text: &str) -> Result<HeaderName, String> {
    let text = text.replace('_', "-");
    CALLER_HEADERS.into_iter().find(|name| *name == *text).map_or_else(|| header_name(&text), Ok)
}

pub(crate) fn header_name(text: &str) -> Result<HeaderName, String> {
    let name: HeaderName = text.parse().map_err(|_| format!("{text:?} is not a valid header name"))?;
    if is_reserved(&name.as_str().replace('_', "-")) {
        return Err(format!("{text:?} is a reserved header: the gateway sets, checks or removes it"));
    }
    Ok(name)
}

/// Whether the gateway sets, checks or removes the header with this lower-case name.
pub(crate) fn is_reserved(name: &str) -> bool {
    RESERVED_HEADERS.contains(&name) || name.starts_with("x-quorate-") || name.starts_with(FORWARDED)
}
