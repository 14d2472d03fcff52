//! The bounds that rows name. An error is the text that follows the setting's name.

use units::{ByteSize, Span};

pub(in crate::config) fn positive<T: Default + PartialEq>(value: &T) -> Result<(), String> {
    require(*value != T::default(), "must be more than 0")
}

pub(super) fn voter_count(voters: &u8) -> Result<(), String> {
    require(matches!(*voters, 1 | 3 | 5 | 7), &format!("{voters} is not a valid number of voters: use 1, 3, 5 or 7"))
}

pub(super) fn log_filter(level: &str) -> Result<(), String> {
    let filter = level.parse::<tracing_subscriber::filter::Targets>();
    filter.map(drop).map_err(|error| format!("{level:?} is not a level or a list of directives: {error}"))
}

/// hyper reads headers into one buffer, which must be at least 8 KiB.
pub(super) fn header_size(size: &ByteSize) -> Result<(), String> {
    require((8 * 1024..=1024 * 1024).contains(&size.0), "must be between 8KiB and 1MiB")
}

/// Backup names have a resolution of one second.
pub(super) fn backup_interval(interval: &Span) -> Result<(), String> {
    require(interval.ms() >= 1_000, "must be at least 1s")
}

pub(super) fn ratio(ratio: &f64) -> Result<(), String> {
    require((0.0..=1.0).contains(ratio), &format!("{ratio} is not between 0 and 1"))
}

pub(super) fn login_lifetime(lifetime: &Span) -> Result<(), String> {
    require((60_000..=7 * 86_400_000).contains(&lifetime.ms()), "must be between 1min and 7d")
}

/// Each consumer adds five series to every scrape.
pub(super) fn counted_consumers(count: &u32) -> Result<(), String> {
    require(*count <= 10_000, "must be at most 10000: for more consumers, use the access log")
}

fn require(holds: bool, message: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(message.to_owned()) }
}
