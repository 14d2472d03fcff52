//! The deprecation notice of a route: since when, until when, and where to read more.

use crate::{
    field::{FieldShape as Is, FieldSpec, FieldTable},
    read::{DocumentReader, Path},
    tree::YamlNode,
};
use http::{HeaderMap, HeaderName, HeaderValue, header};
use jiff::{Timestamp, civil::Date, fmt::rfc2822::DateTimePrinter, tz::TimeZone};
use serde::{Serialize, Serializer};
use std::fmt;

const DEPRECATION: HeaderName = HeaderName::from_static("deprecation");
const SUNSET: HeaderName = HeaderName::from_static("sunset");

pub(crate) const DEPRECATED: FieldTable = FieldTable::new(
    "deprecated",
    &[
        FieldSpec::new("since", Is::Text, "The date from which the route is deprecated.").required(),
        FieldSpec::new("sunset", Is::Text, "The date from which it may be removed."),
        FieldSpec::new("link", Is::Text, "The URL of a page that explains the change."),
    ],
);

/// A route's deprecation (RFC 9745) and sunset (RFC 8594).
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Deprecated {
    /// When the route was or will be deprecated.
    pub since: Moment,
    /// When the route will stop responding, if known. The gateway does not enforce this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sunset: Option<Moment>,
    /// The URL of a page about the deprecation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub link: Option<String>,
}

/// A date (its start in UTC) or a timestamp in whole seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment(pub Timestamp);

impl Moment {
    /// Parses `2026-03-31` or `2026-03-31T12:00:00Z`.
    ///
    /// # Errors
    /// A message that shows the expected format.
    pub fn new(text: &str) -> Result<Self, String> {
        let wrong = || format!("{text:?} is not a date: write 2026-03-31 or 2026-03-31T12:00:00Z");
        let time = if text.contains('T') {
            text.parse::<Timestamp>().map_err(|_| wrong())?
        } else {
            let date = text.parse::<Date>().map_err(|_| wrong())?;
            date.to_zoned_datetime(TimeZone::UTC).map_err(|_| wrong())?.timestamp()
        };
        // The headers carry whole seconds, and HTTP dates have four-digit years.
        let is_sayable = (0..=253_402_300_799).contains(&time.as_second()) && time.subsec_nanosecond() == 0;
        if is_sayable { Ok(Self(time)) } else { Err(wrong()) }
    }
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_day = self.0.as_second() % 86_400 == 0;
        if is_day { write!(f, "{}", self.0.strftime("%Y-%m-%d")) } else { write!(f, "{}", self.0) }
    }
}

impl Serialize for Moment {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl DocumentReader<'_> {
    /// `deprecated: { since: 2026-03-31, sunset: 2026-12-31, link: "https://example.com/v2" }`
    pub(crate) fn deprecated(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Deprecated> {
        let fields = self.fields(node, path, &DEPRECATED)?;
        let since =
            self.required(&fields, node, path, "since", |reader, node, path| reader.parsed(node, path, Moment::new));
        let sunset = self.field(&fields, path, "sunset", |reader, node, path| {
            let sunset = reader.parsed(node, path, Moment::new)?;
            if since.is_some_and(|since| sunset < since) {
                reader.wrong(node.position, path, "must not be earlier than since (RFC 9745, section 4)");
            }
            Some(sunset)
        });
        let link = self.field(&fields, path, "link", |reader, node, path| reader.parsed(node, path, link));
        Some(Deprecated { since: since?, sunset, link })
    }
}

/// Validates a URL for use between `<` and `>` in a header.
fn link(text: &str) -> Result<String, String> {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_graphic() && !matches!(byte, b'<' | b'>' | b'"' | b'\\'));
    let is_page = url::Url::parse(text).is_ok_and(|url| matches!(url.scheme(), "http" | "https") && url.has_host());
    if is_plain && is_page {
        Ok(text.to_owned())
    } else {
        Err(format!("{text:?} is not an HTTP or HTTPS URL: write https://example.com/v2"))
    }
}

/// The headers added to the responses of a deprecated route.
#[derive(Debug)]
pub struct DeprecationHeaders(Vec<(HeaderName, HeaderValue)>);

impl DeprecationHeaders {
    /// Builds the header values.
    #[must_use]
    pub fn new(deprecated: &Deprecated) -> Self {
        let Deprecated { since, sunset, link } = deprecated;
        let texts = [
            // A structured field date (RFC 9651, section 3.3.7).
            (DEPRECATION, Some(format!("@{}", since.0.as_second()))),
            (SUNSET, sunset.and_then(|sunset| DateTimePrinter::new().timestamp_to_rfc9110_string(&sunset.0).ok())),
            (header::LINK, link.as_ref().map(|link| format!("<{link}>; rel=\"deprecation\""))),
        ];
        Self(
            texts
                .into_iter()
                .filter_map(|(name, text)| Some((name, HeaderValue::try_from(text?.into_bytes()).ok()?)))
                .collect(),
        )
    }

    /// Adds the headers, replacing the upstream's `Deprecation` and `Sunset`. The upstream's `Link` headers are kept.
    pub fn write(&self, headers: &mut HeaderMap) {
        headers.remove(DEPRECATION);
        headers.remove(SUNSET);
        for (name, value) in &self.0 {
            headers.append(name, value.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_have_one_canonical_form() {
        for (text, form) in [
            ("2026-03-31", "2026-03-31"),
            ("2026-03-31T00:00:00Z", "2026-03-31"),
            ("2026-03-31T02:30:00+02:00", "2026-03-31T00:30:00Z"),
        ] {
            assert_eq!(Moment::new(text).map(|moment| moment.to_string()).as_deref(), Ok(form), "{text}");
        }
        for text in
            ["", "tomorrow", "31.3.2026", "2026-02-30", "2026-03-31T12:00:00", "1969-12-31", "2026-03-31T00:00:00.5Z"]
        {
            assert!(Moment::new(text).is_err(), "{text}");
        }
    }
}
