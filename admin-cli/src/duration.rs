//! Validates command-line durations and converts them for the admin API. The syntax is defined in `units`; timestamps
//! are in `moment.rs`.

use std::time::Duration;
use units::Span;

/// Parses `90d`, `12h`, `1h30min`, `250ms`.
pub fn parse(text: &str) -> Result<Duration, String> {
    text.parse().map(Span::duration).map_err(|error: units::InvalidQuantity| error.to_string())
}

/// Parses a lifetime. `never` becomes zero, which the admin API treats as no expiry.
pub fn parse_expiry(text: &str) -> Result<Duration, String> {
    if text.trim().eq_ignore_ascii_case("never") {
        return Ok(Duration::ZERO);
    }
    match parse(text)? {
        Duration::ZERO => Err("it would expire at once; write `never` for no expiry".into()),
        duration => Ok(duration),
    }
}

/// Parses a duration that must be greater than zero.
pub fn parse_positive(text: &str) -> Result<Duration, String> {
    match parse(text)? {
        Duration::ZERO => Err("it must be greater than zero".into()),
        duration => Ok(duration),
    }
}

/// Converts to whole milliseconds, saturating on overflow.
pub fn millis(duration: Duration) -> u64 {
    Span::from(duration).ms()
}

/// Formats for display: `90min`, `250ms`.
pub fn text(ms: u64) -> String {
    Span::from_ms(ms).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expiry_is_never_or_a_positive_duration() {
        assert_eq!(parse_expiry("never"), Ok(Duration::ZERO));
        assert_eq!(parse_expiry("90d"), Ok(Duration::from_secs(7_776_000)));
        assert!(parse_expiry("0s").is_err());
        assert!(parse_positive("0").is_err());
    }
}
