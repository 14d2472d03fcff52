//! Human-readable durations and sizes: `250ms`, `1h30min`, `64KiB`. Node settings, resource files and both command
//! lines parse them here, so that all accept the same syntax. `time` parses times. Rates are parsed elsewhere.
//!
//! The parser is our own because the syntax is narrower than that of `humantime` or `bytesize`: whole numbers only, a
//! year of exactly 365 days as in Prometheus, and errors that say what to write.

pub mod audit;
pub mod credentials;
pub mod export;
pub mod folder;
pub mod markdown;
pub mod subject;
pub mod text;
pub mod text_file;
pub mod time;
pub mod variables;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use std::{fmt, str::FromStr, time::Duration};

/// Units of time in milliseconds: those of Prometheus, plus `min` as an alias of `m`.
const TIME_UNITS: [(&str, u64); 8] = [
    ("ms", 1),
    ("s", 1_000),
    ("min", 60_000),
    ("m", 60_000),
    ("h", 3_600_000),
    ("d", 86_400_000),
    ("w", 7 * 86_400_000),
    ("y", 365 * 86_400_000),
];
/// Units that a duration is shown in, the largest first.
const SHOWN_UNITS: [(&str, u64); 5] = [("d", 86_400_000), ("h", 3_600_000), ("min", 60_000), ("s", 1_000), ("ms", 1)];
/// Units of size in bytes.
const SIZE_UNITS: [(&str, u64); 7] = [
    ("B", 1),
    ("KiB", 1 << 10),
    ("MiB", 1 << 20),
    ("GiB", 1 << 30),
    ("KB", 1_000),
    ("MB", 1_000_000),
    ("GB", 1_000_000_000),
];

/// A duration in whole milliseconds. Parsed from one or more whole numbers, each with its unit: `ms`, `s`, `min` or
/// `m`, `h`, `d`, `w`, `y` (365 days). Displayed with the largest unit that divides it: `90s`, `2min`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Span(u64);

/// A number of bytes. Parsed from a whole number, alone or with `B`, `KiB`, `MiB`, `GiB`, `KB`, `MB` or `GB`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ByteSize(pub u64);

/// The error for text that is not a duration or size. Its message says what to write instead.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidQuantity {
    /// A duration without a unit, such as `5`.
    #[error("{0} has no unit: write {0}s for seconds, or use ms, min, h or d")]
    NoUnit(String),
    /// Not a duration.
    #[error("{0:?} is not a duration: write 250ms, 30s, 5min, 12h, 90d or 1h30min")]
    NotADuration(String),
    /// Not a size.
    #[error("{0:?} is not a size: write 65536, 64KiB, 10MiB or 1GiB")]
    NotASize(String),
    /// More than 2^64 milliseconds or bytes.
    #[error("{0:?} is too large")]
    TooLarge(String),
}

impl Span {
    /// Creates a span of `ms` milliseconds.
    #[must_use]
    pub const fn from_ms(ms: u64) -> Self {
        Self(ms)
    }

    /// The span in milliseconds.
    #[must_use]
    pub const fn ms(self) -> u64 {
        self.0
    }

    /// The span as a standard `Duration`.
    #[must_use]
    pub const fn duration(self) -> Duration {
        Duration::from_millis(self.0)
    }
}

impl From<Duration> for Span {
    fn from(duration: Duration) -> Self {
        Self(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
    }
}

impl FromStr for Span {
    type Err = InvalidQuantity;
    fn from_str(text: &str) -> Result<Self, InvalidQuantity> {
        let text = text.trim();
        let mut rest = text;
        let mut total = 0_u64;
        loop {
            let (number, unit, after) = split(rest);
            if number.is_empty() {
                return Err(InvalidQuantity::NotADuration(text.to_owned()));
            }
            if number == text && number.bytes().any(|digit| digit != b'0') {
                return Err(InvalidQuantity::NoUnit(text.to_owned()));
            }
            let factor = match factor(&TIME_UNITS, unit) {
                Some(factor) => factor,
                // Zero is the same in every unit.
                None if number == text => 0,
                None => return Err(InvalidQuantity::NotADuration(text.to_owned())),
            };
            total = multiply(number, factor)
                .and_then(|ms| total.checked_add(ms))
                .ok_or_else(|| InvalidQuantity::TooLarge(text.to_owned()))?;
            if after.is_empty() {
                return Ok(Self(total));
            }
            rest = after;
        }
    }
}

impl FromStr for ByteSize {
    type Err = InvalidQuantity;
    fn from_str(text: &str) -> Result<Self, InvalidQuantity> {
        let text = text.trim();
        let (number, unit, after) = split(text);
        let factor = if unit.is_empty() { Some(1) } else { factor(&SIZE_UNITS, unit) };
        let factor = factor
            .filter(|_| !number.is_empty() && after.is_empty())
            .ok_or_else(|| InvalidQuantity::NotASize(text.to_owned()))?;
        multiply(number, factor).map(Self).ok_or_else(|| InvalidQuantity::TooLarge(text.to_owned()))
    }
}

/// Splits a text into its leading digits, the letters after them, and the rest.
fn split(text: &str) -> (&str, &str, &str) {
    let end = |text: &str, is_part: fn(&char) -> bool| text.chars().take_while(is_part).count();
    let (number, rest) = text.split_at(end(text, char::is_ascii_digit));
    let rest = rest.trim_start();
    let (unit, rest) = rest.split_at(end(rest, char::is_ascii_alphabetic));
    (number, unit, rest.trim_start())
}

fn factor(units: &[(&str, u64)], unit: &str) -> Option<u64> {
    units.iter().find(|(name, _)| *name == unit).map(|(_, factor)| *factor)
}

fn multiply(number: &str, factor: u64) -> Option<u64> {
    number.parse::<u64>().ok()?.checked_mul(factor)
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (unit, factor) = SHOWN_UNITS
            .into_iter()
            .find(|(_, factor)| self.0 >= *factor && self.0.is_multiple_of(*factor))
            .unwrap_or(("s", 1));
        write!(f, "{}{unit}", self.0 / factor)
    }
}

impl Serialize for Span {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Span {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(TextOrNumber("a duration such as \"5s\"")).and_then(parse)
    }
}

impl<'de> Deserialize<'de> for ByteSize {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(TextOrNumber("a size such as \"64KiB\" or 65536")).and_then(parse)
    }
}

fn parse<T: FromStr<Err = InvalidQuantity>, E: de::Error>(text: String) -> Result<T, E> {
    text.parse().map_err(E::custom)
}

/// Converts a number to its text, so that a number without a unit is treated the same whether or not it is quoted.
struct TextOrNumber(&'static str);

impl de::Visitor<'_> for TextOrNumber {
    type Value = String;
    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
    fn visit_str<E: de::Error>(self, text: &str) -> Result<String, E> {
        Ok(text.to_owned())
    }
    fn visit_i64<E: de::Error>(self, number: i64) -> Result<String, E> {
        Ok(number.to_string())
    }
    fn visit_u64<E: de::Error>(self, number: u64) -> Result<String, E> {
        Ok(number.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn durations_are_read_and_shown_with_the_largest_unit_that_divides_them() {
        for (text, ms, shown) in [
            ("0", 0, "0s"),
            ("0ms", 0, "0s"),
            ("250ms", 250, "250ms"),
            ("1000ms", 1_000, "1s"),
            ("90s", 90_000, "90s"),
            ("120s", 120_000, "2min"),
            ("5m", 300_000, "5min"),
            ("5min", 300_000, "5min"),
            ("24h", 86_400_000, "1d"),
            ("1h30m", 5_400_000, "90min"),
            (" 1h 30 min ", 5_400_000, "90min"),
            ("2w", 1_209_600_000, "14d"),
            ("1y", 31_536_000_000, "365d"),
        ] {
            assert_eq!(text.parse(), Ok(Span(ms)), "{text}");
            assert_eq!(Span(ms).to_string(), shown);
        }
    }

    #[test]
    fn errors_say_what_to_write() {
        let error = |text: &str| text.parse::<Span>().unwrap_err().to_string();
        assert_eq!(error("2"), "2 has no unit: write 2s for seconds, or use ms, min, h or d");
        for text in ["", "s", "-1s", "1.5s", "1S", "3 seconds", "1h30", "1ü", "5é"] {
            assert!(error(text).contains("is not a duration: write 250ms"), "{text}: {}", error(text));
        }
        for text in ["99999999999999999999s", "9999999999999999y", "18446744073709551615ms1ms"] {
            assert!(error(text).ends_with("is too large"), "{text}: {}", error(text));
        }
    }

    #[test]
    fn sizes_are_bytes_or_have_a_unit() {
        for (text, bytes) in
            [("0", 0), ("512", 512), ("512B", 512), ("64KiB", 65_536), ("1 MiB", 1_048_576), ("2GB", 2_000_000_000)]
        {
            assert_eq!(text.parse(), Ok(ByteSize(bytes)), "{text}");
        }
        for text in ["", "KiB", "1kb", "1.5MiB", "-1", "99999999999GiB", "1GiB5MiB"] {
            assert!(text.parse::<ByteSize>().is_err(), "{text}");
        }
    }

    proptest! {
        #[test]
        fn durations_round_trip_through_display(ms in any::<u64>()) {
            prop_assert_eq!(Span(ms).to_string().parse(), Ok(Span(ms)));
        }

        #[test]
        fn parsing_arbitrary_text_never_panics(text in "[0-9a-zA-Zéü .]{0,12}") {
            let _ = text.parse::<Span>();
            let _ = text.parse::<ByteSize>();
        }
    }
}
