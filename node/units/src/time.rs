//! Times as operators write them, in `quoratectl` and in the console. All are returned in milliseconds since the Unix
//! epoch. The caller supplies the present time.
//!
//! A time is a date, a time of day, or both: `2026-01-31`, `9:05`, `2026-01-31 14:00:05`. It is in UTC unless it ends with
//! an offset such as `+01:00`, and may end with `Z` or `UTC`. No error repeats the text, which may be a pasted secret.

use crate::Span;
use jiff::Timestamp;

const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

/// What a text says, before the present time is applied to it.
struct TimeReading {
    /// Without a date, only the remainder of a day counts.
    ms: u64,
    /// The length of the day, minute or second that the text names. 0 for a time in the form that programs write.
    unit_ms: u64,
    has_date: bool,
    has_zone: bool,
}

/// Reads a time with its date and its zone, for values in which a wrong guess would do harm.
///
/// # Errors
/// What to write instead.
pub fn exact(text: &str) -> Result<u64, String> {
    let time = read(text).filter(|time| time.has_date && time.has_zone);
    time.map(|time| time.ms)
        .ok_or_else(|| "write a time from 1970 on with its zone, like 2026-01-31T12:00:00Z".to_owned())
}

/// Reads a time, or a duration before now. A time of day means its last occurrence.
///
/// # Errors
/// What to write instead.
pub fn past(text: &str, now_ms: u64) -> Result<u64, String> {
    if let Ok(ago) = text.parse::<Span>() {
        return Ok(now_ms.saturating_sub(ago.ms()));
    }
    read(text).map(|time| time.not_after(now_ms)).ok_or_else(advice)
}

/// Reads the end of a period that begins at `since_ms`, or has no beginning if that is 0. The period includes the day,
/// minute or second that is named, but not a time in RFC 3339. A time of day means its first occurrence in the period.
///
/// # Errors
/// What to write instead.
pub fn end(text: &str, since_ms: u64, now_ms: u64) -> Result<u64, String> {
    let Some(time) = read(text) else { return past(text, now_ms) };
    let latest_ms = if since_ms == 0 { now_ms } else { since_ms.saturating_add(DAY_MS - time.unit_ms) };
    Ok(time.not_after(latest_ms).saturating_add(time.unit_ms))
}

fn advice() -> String {
    "write a duration like 2h, or a time like 14:00, 2026-01-31 14:00 or 2026-01-31T15:00+01:00".to_owned()
}

fn read(text: &str) -> Option<TimeReading> {
    let instant = |text: &str| u64::try_from(text.parse::<Timestamp>().ok()?.as_millisecond()).ok();
    if let Some(ms) = instant(text.trim()) {
        return Some(TimeReading { ms, unit_ms: 0, has_date: true, has_zone: true });
    }
    let text = text.trim().to_ascii_uppercase().replace("UTC", "Z");
    let (date, rest) = match text.split_at_checked("2026-01-31".len()) {
        Some((date, rest)) if date.matches('-').count() == 2 => (Some(date), rest.trim_start_matches([' ', 'T'])),
        _ => (None, text.as_str()),
    };
    let (clock, zone) = rest.split_at(rest.find(['Z', '+', '-']).unwrap_or(rest.len()));
    let (clock, unit_ms) = match clock.matches(':').count() {
        0 if clock.is_empty() && date.is_some() => ("00:00", DAY_MS),
        1 => (clock.trim(), 60_000),
        2 => (clock.trim(), 1_000),
        _ => return None,
    };
    let padding = if clock.find(':') == Some(1) { "0" } else { "" };
    let offset = if zone.is_empty() { "Z" } else { zone };
    let ms = instant(&format!("{}T{padding}{clock}{offset}", date.unwrap_or("2000-01-01")))?;
    Some(TimeReading { ms, unit_ms, has_date: date.is_some(), has_zone: !zone.is_empty() })
}

impl TimeReading {
    /// The time itself if it has a date, and otherwise its last occurrence up to `latest_ms`.
    fn not_after(&self, latest_ms: u64) -> u64 {
        if self.has_date {
            return self.ms;
        }
        latest_ms.saturating_sub((latest_ms % DAY_MS + DAY_MS - self.ms % DAY_MS) % DAY_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: u64 = 60_000;
    /// 02:00 on the third day.
    const NOW: u64 = 2 * DAY_MS + 120 * MINUTE;

    #[test]
    fn every_form_of_a_time_is_read_with_its_offset() {
        for (text, minutes) in [
            ("90min", 2910),
            ("01:00", 2940),
            ("3:00", 1620),
            ("9:05", 1985),
            ("13:01+01:00", 2161),
            ("00:30 +01:00", 2850),
            ("20:00-05:00", 2940),
            ("01:00z", 2940),
            ("1970-01-02", 1440),
            ("1970-01-02 5:00", 1740),
            (" 1970-01-02 05:00:00 UTC ", 1740),
            ("1970-01-02T05:00+01:00", 1680),
        ] {
            assert_eq!(past(text, NOW), Ok(minutes * MINUTE), "{text}");
        }
        for text in
            ["", "soon", "14", "25:00", "2026-12", "2026-02-30", "1969-12-31", "14:00 CET", "14:00 UTC+1", "ééééé:é"]
        {
            assert!(past(text, NOW).is_err(), "{text}");
        }
    }

    #[test]
    fn an_exact_time_needs_its_date_and_its_zone() {
        assert_eq!(exact("1970-01-02 00:00:01 UTC"), Ok(DAY_MS + 1_000));
        for text in ["2h", "14:00Z", "2026-01-31", "2026-01-31 14:00"] {
            assert!(exact(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_period_includes_the_minute_or_day_that_ends_it() {
        for (since, until, minutes) in [
            (2942, "01:02", 2943),
            (2940, "03:00", 3061),
            (2820, "01:00", 2941),
            (0, "1970-01-02", 2880),
            (0, "01:00:59", 2941),
            (0, "1h", 2940),
            (0, "1970-01-02T05:00:00Z", 1740),
        ] {
            assert_eq!(end(until, since * MINUTE, NOW), Ok(minutes * MINUTE), "{until}");
        }
    }
}
