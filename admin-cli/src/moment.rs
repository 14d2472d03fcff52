//! Timestamps: milliseconds since the Unix epoch on the wire, RFC 3339 in UTC for users and scripts. This is the only
//! file of the program that reads the wall clock.

use crate::duration;
use jiff::Timestamp;
use units::time;

/// The local wall clock, in milliseconds since the Unix epoch.
pub fn now_ms() -> u64 {
    u64::try_from(Timestamp::now().as_millisecond()).unwrap_or(0)
}

/// Formats as RFC 3339 in UTC. Returns `None` for 0, which means "never" in the admin API.
pub fn text(ms: u64) -> Option<String> {
    if ms == 0 {
        return None;
    }
    let timestamp = i64::try_from(ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    Some(timestamp.unwrap_or(Timestamp::MAX).to_string())
}

/// Like `text`, but returns `never` for 0. For tables.
pub fn text_or(ms: u64, never: &str) -> String {
    text(ms).unwrap_or_else(|| never.to_owned())
}

/// Parses a time, which must include its date and its zone.
pub fn parse(text: &str) -> Result<u64, String> {
    time::exact(text).map_err(|advice| format!("`{text}` is not a time; {advice}"))
}

/// Parses the past time of a search, or a duration before now.
pub fn parse_since(text: &str) -> Result<u64, String> {
    time::past(text, now_ms())
}

/// Like `parse_since`, for a change. A time needs its date and its zone, because a wrong guess would go unnoticed.
pub fn parse_cutoff(text: &str) -> Result<u64, String> {
    if duration::parse(text).is_ok() {
        return parse_since(text);
    }
    parse(text).map_err(|_| format!("`{text}` is neither a duration like 2h nor a time like 2026-01-31T12:00:00Z"))
}

/// Parses a future time: RFC 3339, or a duration from now. Returns 0 for `never` or an empty string.
pub fn parse_expiry(text: &str) -> Result<u64, String> {
    if text.trim().is_empty() || text.trim().eq_ignore_ascii_case("never") {
        return Ok(0);
    }
    match duration::parse_expiry(text) {
        Ok(duration) => Ok(now_ms().saturating_add(duration::millis(duration))),
        Err(_) => parse(text)
            .map_err(|_| format!("`{text}` is neither a duration like 90d nor a time like 2026-01-31T12:00:00Z")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zero_formats_as_none_and_times_as_utc() {
        assert_eq!(text(0), None);
        assert_eq!(text(1_700_000_000_000).as_deref(), Some("2023-11-14T22:13:20Z"));
        assert_eq!(text(1_700_000_000_250).as_deref(), Some("2023-11-14T22:13:20.25Z"));
        assert!(text(u64::MAX).is_some());
    }

    #[test]
    fn offsets_are_read() {
        assert_eq!(parse("2023-11-15T00:13:20+02:00"), Ok(1_700_000_000_000));
        assert!(parse("yesterday").is_err());
        assert!(parse("1960-01-01T00:00:00Z").is_err());
    }

    #[test]
    fn since_is_a_duration_or_a_time() {
        assert!(parse_since("1h").is_ok_and(|ms| ms > 1_700_000_000_000));
        assert_eq!(parse_since("2023-11-14T22:13:20Z"), Ok(1_700_000_000_000));
        assert!(parse_since("soon").is_err());
        assert_eq!(parse_since("2023-11-14 22:13:20"), Ok(1_700_000_000_000));
    }

    #[test]
    fn a_cutoff_needs_its_zone() {
        assert_eq!(parse_cutoff("2023-11-14 22:13:20 UTC"), Ok(1_700_000_000_000));
        assert!(parse_cutoff("0s").is_ok());
        assert!(parse_cutoff("2023-11-14 22:13:20").is_err());
    }
}
