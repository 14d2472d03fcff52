//! The deprecation notice of a route: since when, until when, and where to read more.

use jiff::{Timestamp, civil::Date, tz::TimeZone};
use serde::{Serialize, Serializer};
use std::fmt;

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
            date.to_zoned(TimeZone::UTC).map_err(|_| wrong())?.timestamp()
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
