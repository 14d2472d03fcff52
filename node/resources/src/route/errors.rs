//! Custom responses for the gateway's own rejections, on a route and in the defaults.
//!
//! They are chosen by what a client sees anyway: the problem type, the status, and whether a quota is spent. A reason
//! code is no key and no placeholder, because it would tell a client, for example, whether a key exists.

mod template;

pub use template::ErrorValues;

use crate::{
    field::{FieldShape as Is, FieldSpec, FieldTable},
    read::{DocumentReader, Path, header::header_name},
    route::variable::literal,
    tree::YamlNode,
};
use http::{HeaderName, HeaderValue, StatusCode};
use serde::{Serialize, Serializer, ser::SerializeMap};
use std::{collections::BTreeMap, sync::Arc};
use template::{ErrorEscaping, ErrorTemplate};

/// The key that matches every rejection.
const CATCH_ALL: &str = "default";
/// The key that matches the `rate-limited` of a spent quota, and not that of a rate.
const QUOTA_SPENT: &str = "quota-spent";
/// The names of `access::problem::ProblemType`.
/// INVARIANT: this list and the next are complete: `every_documented_problem_type_and_status_is_a_key`.
const PROBLEM_TYPES: [&str; 24] = [
    "bad-request",
    "expectation-failed",
    "forbidden",
    "headers-too-large",
    "identity-unavailable",
    "invalid-body",
    "invalid-parameter",
    "isolated",
    "limit-unavailable",
    "log-unavailable",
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
/// Any client can cause a rejection, so its response must stay cheap.
const HEADERS_MAX: usize = 16;
const HEADER_BYTES_MAX: usize = 1024;
/// Headers that an entry cannot set, besides the reserved ones: the gateway decides them for each rejection.
const OWN_HEADERS: [&str; 6] =
    ["cache-control", "content-encoding", "date", "proxy-connection", "ratelimit", "retry-after"];
const OWN_HEADER_PREFIXES: [&str; 2] = ["access-control-", "ratelimit-"];
const PLAIN_TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");

pub(crate) const FIELD: FieldSpec = FieldSpec::new(
    "errors",
    Is::Map(&Is::Table(&ERROR)),
    "Custom responses for the gateway's own rejections, by problem type (such as `rate-limited`), by status, \
     `quota-spent` for a spent quota, or `default` for all.",
);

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
        FieldSpec::new("headers", Is::Map(&Is::Text), "At most 16 headers to set, with literal values of up to 1 KiB."),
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
    /// Headers to set, sorted by name.
    pub headers: Vec<(HeaderName, HeaderValue)>,
}

/// What selects the entry for a rejection.
#[derive(Clone, Copy, Debug)]
pub struct ErrorSelector {
    /// The name of the problem type.
    pub problem: &'static str,
    /// The standard status of that type.
    pub status: StatusCode,
    /// Whether a spent quota caused the rejection.
    pub is_quota_spent: bool,
}

impl CustomErrors {
    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// The most specific entry for a rejection.
    pub(crate) fn find(&self, selector: ErrorSelector) -> Option<&CustomError> {
        let (entries, ErrorSelector { problem, status, is_quota_spent }) = (self.0.as_deref()?, selector);
        let quota = is_quota_spent.then_some(QUOTA_SPENT);
        quota.into_iter().chain([problem, status.as_str(), CATCH_ALL]).find_map(|key| entries.get(key))
    }
}

impl CustomError {
    /// Whether the standard body is replaced.
    #[must_use]
    pub const fn has_body(&self) -> bool {
        self.body.is_some()
    }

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
        if !self.headers.is_empty() {
            let texts = self.headers.iter().map(|(name, value)| (name.as_str(), value.to_str().unwrap_or_default()));
            map.serialize_entry("headers", &texts.collect::<BTreeMap<_, _>>())?;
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
            self.wrong(node.position, path, "the entry changes nothing: set `body`, `status` or `headers`");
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
        let headers = self.field(&fields, path, "headers", Self::error_headers).unwrap_or_default();
        Some(CustomError { status, content_type, body, headers })
    }

    fn error_headers(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Vec<(HeaderName, HeaderValue)>> {
        match self.entries(node, path)?.len() {
            0 => self.wrong(node.position, path, "the map is empty: name a header, or remove the field"),
            1..=HEADERS_MAX => {}
            count => self.wrong(node.position, path, format!("too many headers: {count} (maximum {HEADERS_MAX})")),
        }
        self.header_map(node, path, error_header_name, |reader, node, path| {
            reader.parsed(node, path, |text| match text.len() {
                0..=HEADER_BYTES_MAX => literal(text),
                bytes => Err(format!("the value is too long: {bytes} bytes (maximum {HEADER_BYTES_MAX})")),
            })
        })
    }
}

fn error_header_name(text: &str) -> Result<HeaderName, String> {
    let name = header_name(text)?;
    let lower = name.as_str();
    if lower == "content-type" {
        return Err("set the type of the body with `content_type`".to_owned());
    }
    if OWN_HEADERS.contains(&lower) || OWN_HEADER_PREFIXES.iter().any(|prefix| lower.starts_with(prefix)) {
        return Err(format!("the gateway decides {text:?} for each rejection: remove it"));
    }
    Ok(name)
}

fn known_key(key: &str) -> Result<&'static str, String> {
    let names = || PROBLEM_TYPES.into_iter().chain([QUOTA_SPENT, CATCH_ALL]);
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
            "unknown problem type (the access log's `reason` is not one); expected a status, `{QUOTA_SPENT}`, \
             `{CATCH_ALL}` or one of: {}",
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
    let Some(value) = HeaderValue::from_bytes(text.trim().as_bytes()).ok().filter(|_| is_one) else {
        return Err(format!("{text:?} is not a media type: write application/json or text/html, for example"));
    };
    if parts.filter_map(|part| part.strip_prefix("charset=")).any(|charset| charset.trim_matches('"') != "utf-8") {
        return Err("the body is sent in UTF-8: write charset=utf-8, or no charset".to_owned());
    }
    Ok((value, ErrorEscaping::of(media)))
}
