//! The response headers that mark a route as deprecated.

use crate::document::Deprecated;
use http::{HeaderMap, HeaderName, HeaderValue, header};
use jiff::fmt::rfc2822::DateTimePrinter;

const DEPRECATION: HeaderName = HeaderName::from_static("deprecation");
const SUNSET: HeaderName = HeaderName::from_static("sunset");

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
        Self(texts.into_iter().filter_map(|(name, text)| Some((name, HeaderValue::try_from(text?).ok()?))).collect())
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
