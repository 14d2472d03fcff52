//! Custom responses for the gateway's own rejections, on a route and in the defaults.
//!
//! They are chosen by what a client sees anyway: the problem type and the status. A reason code is no key and no
//! placeholder, because it would tell a client, for example, whether a key exists.

mod template;

pub use template::ErrorValues;

use crate::{
    field::{FieldShape as Is, FieldSpec, FieldTable},
    read::{DocumentReader, Path},
    tree::YamlNode,
};
use http::{HeaderValue, StatusCode};
use machine::Feature;
use serde::{Serialize, Serializer, ser::SerializeMap};
use std::{collections::BTreeMap, sync::Arc};
use template::{ErrorEscaping, ErrorTemplate};

/// The key that matches every rejection.
const CATCH_ALL: &str = "default";
/// The names of `access::problem::ProblemType`.
/// INVARIANT: this list and the next are complete: `every_documented_problem_type_and_status_is_a_key`.
const PROBLEM_TYPES: [&str; 23] = [
    "bad-request",
    "expectation-failed",
    "forbidden",
    "headers-too-large",
    "identity-unavailable",
    "invalid-body",
    "invalid-parameter",
    "isolated",
    "limit-unavailable",
    "loop-detected",
    "method-not-allowed",
    "misdirected",
    "no-route",
    "overloaded",
    "rate-limited",
    "request-too-large",
    "route-unavailable",
    "suspended",
    "unauthenticated",
    "unsupported-media-type",
    "upstream-timeout",
    "upstream-unavailable",
    "uri-too-long",
];
/// The statuses of those problem types.
const STATUSES: [&str; 16] =
    ["400", "401", "403", "404", "405", "413", "414", "415", "417", "421", "429", "431", "502", "503", "504", "508"];
const PLAIN_TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");

pub(crate) const FIELD: FieldSpec = FieldSpec::new(
    "errors",
    Is::Map(&Is::Table(&ERROR)),
    "Custom responses for the gateway's own rejections, by problem type (such as `rate-limited`), by status, or \
     `default` for all.",
)
.since(Feature::Responses);

const ERROR: FieldTable = FieldTable::new(
    "errors",
    &[
        FieldSpec::new("status", Is::Integer(400, 599), "Replaces the status.").or("unchanged"),
        FieldSpec::new("content_type", Is::Text, "The media type of `body`, which decides how values are escaped.")
            .or("`text/plain; charset=utf-8`"),
        FieldSpec::new(
            "body",
            Is::Text,
            "At most 16 KiB. It can use `{request_id}`, `{status}`, `{type}`, `{title}`, `{detail}` and \
             `{retry_after}`.",
        )
        .or("the standard JSON"),
    ],
);

/// Custom responses by problem type, status or `default`. Shared, because the defaults are cloned for each route.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CustomErrors(Option<Arc<BTreeMap<&'static str, CustomError>>>);

/// What replaces the standard response to a rejection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CustomError {
    /// Always an error status, so that no client or cache takes a rejection for a success.
    pub status: Option<StatusCode>,
    content_type: Option<HeaderValue>,
    body: Option<ErrorTemplate>,
}

impl CustomErrors {
    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// The most specific entry for a problem type and its standard status.
    pub(crate) fn find(&self, problem: &str, status: StatusCode) -> Option<&CustomError> {
        let entries = self.0.as_deref()?;
        [problem, status.as_str(), CATCH_ALL].into_iter().find_map(|key| entries.get(key))
    }
}

impl CustomError {
    /// The content type and the body for one rejection, or `None` if the standard body is kept.
    #[must_use]
    pub fn body(&self, values: &ErrorValues<'_>) -> Option<(HeaderValue, String)> {
        let body = self.body.as_ref()?.fill(values);
        Some((self.content_type.clone().unwrap_or(PLAIN_TEXT), body))
    }
}

impl Serialize for CustomErrors {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.as_deref().serialize(serializer)
    }
}

impl Serialize for CustomError {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        if let Some(status) = self.status {
            map.serialize_entry("status", &status.as_u16())?;
        }
        if let Some(content_type) = &self.content_type {
            map.serialize_entry("content_type", content_type.to_str().unwrap_or_default())?;
        }
        if let Some(body) = &self.body {
            map.serialize_entry("body", body.text())?;
        }
        map.end()
    }
}

impl DocumentReader<'_> {
    /// `errors: { rate-limited: { status: 503, content_type: text/html, body: "..." }, 404: {...}, default: {...} }`
    pub(crate) fn custom_errors(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<CustomErrors> {
        let mut errors = BTreeMap::new();
        for entry in self.entries(node, path)? {
            let path = Path::Key(path, &entry.key);
            match known_key(&entry.key) {
                Ok(key) => errors.extend(self.custom_error(&entry.value, &path).map(|error| (key, error))),
                Err(message) => self.wrong(entry.key_position, &path, message),
            }
        }
        Some(CustomErrors((!errors.is_empty()).then(|| Arc::new(errors))))
    }

    fn custom_error(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<CustomError> {
        let fields = self.fields(node, path, &ERROR)?;
        let has = |field| fields.get(field).is_some();
        if !has("body") && has("content_type") {
            self.wrong(node.position, path, "`content_type` has no effect without `body`: add a body");
        } else if fields.entries.is_empty() {
            self.wrong(node.position, path, "the entry changes nothing: set `body`, `status` or both");
        }
        let status = self.field(&fields, path, "status", |reader, node, path| {
            StatusCode::from_u16(u16::try_from(reader.number(node, path, 400, 599)?).ok()?).ok()
        });
        let media =
            self.field(&fields, path, "content_type", |reader, node, path| reader.parsed(node, path, content_type));
        let (content_type, escaping) = media.unzip();
        let body = self.field(&fields, path, "body", |reader, node, path| {
            reader.parsed(node, path, |text| ErrorTemplate::new(text, escaping.unwrap_or(ErrorEscaping::Plain)))
        });
        Some(CustomError { status, content_type, body })
    }
}

fn known_key(key: &str) -> Result<&'static str, String> {
    let names = || PROBLEM_TYPES.into_iter().chain([CATCH_ALL]);
    if let Some(known) = names().chain(STATUSES).find(|known| *known == key) {
        return Ok(known);
    }
    if key.starts_with(|first: char| first.is_ascii_digit()) {
        return Err(format!(
            "the gateway rejects no request with this status, and an upstream's responses are never replaced; \
             expected one of: {}",
            STATUSES.join(", ")
        ));
    }
    Err(match nearest(key, names()) {
        Some(name) => format!("unknown problem type; did you mean `{name}`?"),
        None => format!(
            "unknown problem type (the access log's `reason` is not one); expected a status, `{CATCH_ALL}` or one \
             of: {}",
            PROBLEM_TYPES.join(", ")
        ),
    })
}

/// The name of which `word` is probably a misspelling.
fn nearest(word: &str, names: impl Iterator<Item = &'static str>) -> Option<&'static str> {
    let similar = names.filter(|name| word.len() <= 2 * name.len());
    let (edits, name) = similar.map(|name| (strsim::osa_distance(word, name), name)).min()?;
    (edits <= (word.len() / 3).max(1)).then_some(name)
}

fn content_type(text: &str) -> Result<(HeaderValue, ErrorEscaping), String> {
    let lower = text.to_ascii_lowercase();
    let mut parts = lower.split(';').map(str::trim);
    let media = parts.next().unwrap_or_default();
    let is_name = super::compress::is_media_name;
    let is_media = media.split_once('/').is_some_and(|(kind, subtype)| is_name(kind) && is_name(subtype));
    // Browsers read the last type of a list, and the values would be escaped for the first.
    let is_one = is_media && text.is_ascii() && !text.contains(',');
    let Some(value) = HeaderValue::from_str(text.trim()).ok().filter(|_| is_one) else {
        return Err(format!("{text:?} is not a media type: write application/json or text/html, for example"));
    };
    if parts.filter_map(|part| part.strip_prefix("charset=")).any(|charset| charset.trim_matches('"') != "utf-8") {
        return Err("the body is sent in UTF-8: write charset=utf-8, or no charset".to_owned());
    }
    Ok((value, ErrorEscaping::of(media)))
}
