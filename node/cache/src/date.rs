//! HTTP dates, as milliseconds since 1970.

use http::{HeaderMap, HeaderName, HeaderValue};
use std::time::{Duration, UNIX_EPOCH};

/// Reads a date in one of the three forms of RFC 9110, section 5.6.7.
pub(crate) fn read(value: &HeaderValue) -> Option<u64> {
    let date = httpdate::parse_http_date(value.to_str().ok()?).ok()?;
    u64::try_from(date.duration_since(UNIX_EPOCH).ok()?.as_millis()).ok()
}

/// The date in a header. `None` if the header is missing, repeated or unparsable.
pub(crate) fn field(headers: &HeaderMap, name: &HeaderName) -> Option<u64> {
    let mut values = headers.get_all(name).iter();
    match (values.next(), values.next()) {
        (Some(value), None) => read(value),
        _ => None,
    }
}

/// Formats a date as a header value.
pub(crate) fn write(ms: u64) -> Option<HeaderValue> {
    /// 9999-12-31T23:59:59Z: HTTP cannot represent later years.
    const LATEST_MS: u64 = 253_402_300_799_000;
    let date = UNIX_EPOCH + Duration::from_millis(ms.min(LATEST_MS));
    HeaderValue::from_str(&httpdate::fmt_http_date(date)).ok()
}
