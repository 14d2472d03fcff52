//! Which responses of a route the gateway compresses, and with which content codings.

use crate::{
    document::as_texts,
    field::{FieldShape as Is, FieldSpec, FieldTable},
    read::{DocumentReader, Path},
    route::CompiledRoute,
    tree::{Value, YamlNode},
};
use serde::{Serialize, Serializer};
use std::fmt;

/// A shorter body fits one packet anyway.
const BYTES_MIN_DEFAULT: u64 = 1024;
const TYPES_DEFAULT: [&str; 9] = [
    "text/*",
    "*+json",
    "*+xml",
    "application/json",
    "application/xml",
    "application/javascript",
    "application/x-ndjson",
    "application/yaml",
    "application/wasm",
];
/// No wildcard matches this type, because such a stream can keep its encoder's memory for hours.
const EVENT_STREAM: &str = "text/event-stream";

pub(crate) const FIELD: FieldSpec = FieldSpec::new(
    "compress",
    Is::Either(&[Is::Switch, Is::Table(&COMPRESS)]),
    "Compresses responses for clients that accept it.",
)
.or("`false`");

const COMPRESS: FieldTable = FieldTable::new(
    "compress",
    &[
        FieldSpec::new(
            "types",
            Is::List(&Is::Text),
            "The media types to compress, such as `application/json`, `text/*`, `*+xml` or `*/*`.",
        )
        .or("text, JSON, XML, JavaScript, YAML and Wasm"),
        FieldSpec::new("bytes_min", Is::Size, "A body that is known to be shorter is not compressed.").or("`1KiB`"),
        FieldSpec::new(
            "encodings",
            Is::List(&Is::Choice(&["zstd", "br", "gzip"])),
            "The content codings to offer, in order of preference.",
        )
        .or("`[zstd, br, gzip]`"),
    ],
);

/// The response compression settings of a route.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ResponseCompression {
    /// Patterns of media types, in lower case. Empty means [`TYPES_DEFAULT`].
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "as_texts")]
    types: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    bytes_min: Option<u64>,
    /// Empty means [`ResponseCoding::ALL`].
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "as_texts")]
    encodings: Vec<ResponseCoding>,
}

/// A content coding that the gateway can apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResponseCoding {
    /// RFC 8878.
    Zstd,
    /// RFC 7932.
    Brotli,
    /// RFC 1952.
    Gzip,
}

impl ResponseCompression {
    /// The codings to offer, in order of preference.
    #[must_use]
    pub fn codings(&self) -> &[ResponseCoding] {
        if self.encodings.is_empty() { &ResponseCoding::ALL } else { &self.encodings }
    }

    /// The length below which a body is not compressed.
    #[must_use]
    pub fn bytes_min(&self) -> u64 {
        self.bytes_min.unwrap_or(BYTES_MIN_DEFAULT)
    }

    /// Whether bodies of this media type are compressed. The type is in lower case and has no parameters.
    #[must_use]
    pub fn covers(&self, media: &str) -> bool {
        let matches = |pattern: &str| match (pattern.strip_prefix('*'), pattern.strip_suffix('*')) {
            (None, None) => pattern == media,
            _ if media == EVENT_STREAM => false,
            (Some(_), Some(_)) => !media.is_empty(),
            (Some(suffix), None) => media.ends_with(suffix),
            (None, Some(prefix)) => media.starts_with(prefix),
        };
        match self.types.as_slice() {
            [] => TYPES_DEFAULT.into_iter().any(matches),
            types => types.iter().map(String::as_str).any(matches),
        }
    }
}

impl ResponseCoding {
    /// All codings, in the default order of preference.
    pub const ALL: [Self; 3] = [Self::Zstd, Self::Brotli, Self::Gzip];

    /// The name in `Accept-Encoding`, `Content-Encoding` and resource files.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Zstd => "zstd",
            Self::Brotli => "br",
            Self::Gzip => "gzip",
        }
    }
}

impl fmt::Display for ResponseCoding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl CompiledRoute {
    /// The compression settings, or `None` if the route compresses nothing.
    pub fn compression(&self) -> Option<&ResponseCompression> {
        self.source.1.compress.as_ref()
    }
}

/// Writes the default settings as `true`.
pub(crate) fn serialize<S: Serializer>(value: &Option<ResponseCompression>, serializer: S) -> Result<S::Ok, S::Error> {
    match value {
        Some(settings) if *settings != ResponseCompression::default() => settings.serialize(serializer),
        _ => serializer.serialize_bool(value.is_some()),
    }
}

impl DocumentReader<'_> {
    /// `compress: true`, or `compress: { types: ["text/*"], bytes_min: 1KiB, encodings: [br, gzip] }`
    pub(crate) fn compression(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<ResponseCompression> {
        if !matches!(node.value, Value::Map(_) | Value::Null) {
            return self.switch(node, path)?.then(ResponseCompression::default);
        }
        let fields = self.fields(node, path, &COMPRESS)?;
        self.reject_empty(&fields, path, "types", "the default types");
        self.reject_empty(&fields, path, "encodings", "all encodings");
        let types = self.field(&fields, path, "types", |reader, node, path| {
            let types = reader.list(node, path, |reader, node, path| reader.parsed(node, path, media_pattern))?;
            reader.reject_duplicates(node, path, &types, |media| format!("the type {media:?}"));
            Some(types)
        });
        let bytes_min = self.field(&fields, path, "bytes_min", Self::bytes);
        let encodings = self.field(&fields, path, "encodings", |reader, node, path| {
            let named = ResponseCoding::ALL.map(|coding| (coding.name(), coding));
            let codings = reader.list(node, path, |reader, node, path| reader.one_of(node, path, &named))?;
            reader.reject_duplicates(node, path, &codings, |coding| format!("the encoding \"{coding}\""));
            Some(codings)
        });
        Some(ResponseCompression {
            types: types.unwrap_or_default(),
            bytes_min,
            encodings: encodings.unwrap_or_default(),
        })
    }
}

fn media_pattern(text: &str) -> Result<String, String> {
    let is_valid = match text.split_once('/') {
        Some(("*", "*")) => true,
        Some((kind, subtype)) => is_media_name(kind) && (subtype == "*" || is_media_name(subtype)),
        None => text.strip_prefix("*+").is_some_and(is_media_name),
    };
    is_valid.then(|| text.to_ascii_lowercase()).ok_or_else(|| {
        format!("{text:?} is not a media type: write application/json, text/*, *+xml or */*, without parameters")
    })
}

/// Whether this is one half of a media type (RFC 6838, section 4.2).
pub(super) fn is_media_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"!#$&-^_.+".contains(&byte))
}
