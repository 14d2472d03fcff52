//! What a request states as the maximum of a quantity. The client chooses it, so only a positive number counts as a bound.

use crate::price::Decimal;

/// All values that a request gives for a maximum, taken together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StatedMaximum {
    /// The request gives none.
    Absent,
    /// All are positive, and this is the largest.
    AtMost(Decimal),
    /// One is zero or negative, which many servers read as "no limit". Holds the largest of the others.
    Open(Decimal),
    /// One is not a number here, but a lenient server may read it as one: `9_000`, `"all"`, `1e999`.
    Unreadable,
}

impl StatedMaximum {
    /// Reads one value.
    #[must_use]
    pub fn read(text: &[u8]) -> Self {
        match str::from_utf8(text).ok().and_then(Decimal::of_json) {
            Some(number) if number > Decimal::default() => Self::AtMost(number),
            Some(zero) => Self::Open(zero),
            None if matches!(text, b"" | b"null") => Self::Absent,
            None => Self::Unreadable,
        }
    }

    /// Combines alternative fields, of which the upstream may honour either.
    pub(crate) fn or(self, other: Self) -> Self {
        match (self, other) {
            (Self::Unreadable, _) | (_, Self::Unreadable) => Self::Unreadable,
            (Self::Absent, one) | (one, Self::Absent) => one,
            (Self::AtMost(one), Self::AtMost(other)) => Self::AtMost(one.max(other)),
            (Self::AtMost(one) | Self::Open(one), Self::AtMost(other) | Self::Open(other)) => {
                Self::Open(one.max(other))
            }
        }
    }

    /// Combines two values of one field. An empty one may replace the other at the upstream.
    #[must_use]
    pub fn repeated(self, other: Self) -> Self {
        match (self, other) {
            (Self::Absent, Self::AtMost(number)) | (Self::AtMost(number), Self::Absent) => Self::Open(number),
            _ => self.or(other),
        }
    }
}
