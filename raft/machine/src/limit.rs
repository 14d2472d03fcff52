//! Limits: how much may be admitted, in integers. A rate is a token bucket; a quota is an amount per UTC calendar
//! window; `in_flight` is a number of places. The data plane decides what a limit counts by (key, consumer, …); here that is just a bucket's subject.

use crate::{
    cap::{LIMIT_PERIOD_MAX_US, LIMIT_TOKENS_MAX},
    outcome::{Field, ProposalRejection},
    time::Wall,
};
use serde::{Deserialize, Serialize};

/// How much may be admitted for one bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rule {
    /// At most `burst + tokens·d/period` in any interval of length `d`.
    Rate(Rate),
    /// At most `amount` in each window.
    Quota(Quota),
    /// At most this many requests at any instant. It has no tokens: see [`crate::allowance::PlaceBucket`]. Only with
    /// [`crate::Feature::InFlight`].
    InFlight(u64),
}

impl Rule {
    /// The most tokens or places that a bucket can hold.
    #[must_use]
    pub const fn burst(&self) -> u64 {
        match self {
            Self::Rate(Rate { burst, .. }) => *burst,
            Self::Quota(Quota { amount, .. }) => *amount,
            Self::InFlight(places) => *places,
        }
    }

    /// Whether it limits the requests in flight.
    #[must_use]
    pub const fn is_in_flight(&self) -> bool {
        matches!(self, Self::InFlight(_))
    }

    /// Whether both are of one kind, and their windows, if any, have the same length. Only such a rule can replace a
    /// limit's own for one subject.
    #[must_use]
    pub fn is_like(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Rate(_), Self::Rate(_)) | (Self::InFlight(_), Self::InFlight(_)) => true,
            (Self::Quota(one), Self::Quota(other)) => one.window.calendar() == other.window.calendar(),
            _ => false,
        }
    }

    /// A rule like this one that no caller can use up. It still counts.
    #[must_use]
    pub const fn unlimited(self) -> Self {
        match self {
            Self::Rate(_) => {
                Self::Rate(Rate { tokens: LIMIT_TOKENS_MAX, period_us: 1_000_000, burst: LIMIT_TOKENS_MAX })
            }
            Self::Quota(quota) => Self::Quota(Quota { amount: LIMIT_TOKENS_MAX, ..quota }),
            Self::InFlight(_) => Self::InFlight(LIMIT_TOKENS_MAX),
        }
    }

    /// Whether this is the result of [`Rule::unlimited`].
    #[must_use]
    pub fn is_unlimited(&self) -> bool {
        *self == self.unlimited()
    }

    /// A quota's window; `None` for any other rule.
    #[must_use]
    pub const fn window(&self) -> Option<Window> {
        match self {
            Self::Rate(_) | Self::InFlight(_) => None,
            Self::Quota(quota) => Some(quota.window),
        }
    }

    /// A quota with `tokens` more. Any other rule is unchanged.
    #[must_use]
    pub fn plus(self, tokens: u64) -> Self {
        match self {
            Self::Rate(_) | Self::InFlight(_) => self,
            Self::Quota(quota) => {
                Self::Quota(Quota { amount: quota.amount.saturating_add(tokens).min(LIMIT_TOKENS_MAX), ..quota })
            }
        }
    }

    /// A monthly quota whose months start on `day`. Any other rule is unchanged.
    #[must_use]
    pub const fn starting_on(self, day: u8) -> Self {
        match (self, day) {
            (Self::Quota(Quota { amount, window: Window::Month }), 2..=31) => {
                Self::Quota(Quota { amount, window: Window::MonthFrom(day) })
            }
            _ => self,
        }
    }

    /// Rejects a rate of 0, and values so large that bucket arithmetic could overflow.
    pub(crate) fn check(&self) -> Result<(), ProposalRejection> {
        let within = |what: Field, value: u64, max: u64| {
            if (1..=max).contains(&value) { Ok(()) } else { Err(ProposalRejection::OutOfBounds { what, max }) }
        };
        match self {
            Self::Rate(Rate { tokens, period_us, burst }) => {
                within(Field::LimitTokens, *tokens, LIMIT_TOKENS_MAX)?;
                within(Field::LimitPeriod, *period_us, LIMIT_PERIOD_MAX_US)?;
                within(Field::LimitBurst, *burst, LIMIT_TOKENS_MAX)
            }
            Self::Quota(Quota { amount, .. }) => within(Field::LimitAmount, (*amount).max(1), LIMIT_TOKENS_MAX),
            Self::InFlight(places) => within(Field::LimitAmount, *places, LIMIT_TOKENS_MAX),
        }
    }

    /// Like `check`, for a rule that is to be stored. A quota of 0 is only for credit.
    pub(crate) fn check_new(&self, has_credit: bool) -> Result<(), ProposalRejection> {
        if !has_credit && matches!(self, Self::Quota(Quota { amount: 0, .. })) {
            return Err(ProposalRejection::OutOfBounds { what: Field::LimitAmount, max: LIMIT_TOKENS_MAX });
        }
        self.check()
    }
}

/// A token bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rate {
    /// Tokens added per period; at least 1.
    pub tokens: u64,
    /// The period, in microseconds; at least 1.
    pub period_us: u64,
    /// The bucket's capacity; at least 1.
    pub burst: u64,
}

impl Rate {
    /// Whether it refills faster than `other`.
    #[must_use]
    pub const fn is_faster_than(&self, other: &Self) -> bool {
        self.tokens as u128 * other.period_us as u128 > other.tokens as u128 * self.period_us as u128
    }
}

/// An amount per calendar window.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quota {
    /// Tokens per window.
    pub amount: u64,
    /// The window.
    pub window: Window,
}

/// A window of the UTC calendar.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Window {
    /// From second 0 to second 60.
    Minute,
    /// From minute 0 to minute 60.
    Hour,
    /// From midnight to midnight.
    Day,
    /// From the first of a month to the first of the next.
    Month,
    /// From Monday to Monday. Only with [`crate::Feature::Plans`].
    Week,
    /// From this day of a month to the same day of the next. In a shorter month, the last day stands for it. Only the
    /// bucket of a subject with a billing day has this window, and never a limit.
    MonthFrom(u8),
}

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;
const DAY_MS: u64 = 24 * HOUR_MS;
const WEEK_MS: u64 = 7 * DAY_MS;
/// 1970-01-01 was a Thursday.
const SINCE_MONDAY_MS: u64 = 3 * DAY_MS;

impl Window {
    /// The end of the window that contains `now`, which is also the start of the next.
    #[must_use]
    pub fn end(self, now: Wall) -> Wall {
        let next = |length: u64| Wall((now.0 / length).saturating_add(1).saturating_mul(length));
        match self {
            Self::Minute => next(MINUTE_MS),
            Self::Hour => next(HOUR_MS),
            Self::Day => next(DAY_MS),
            Self::Month => {
                let (year, month) = year_and_month(now.0 / DAY_MS);
                let (year, month) = if month == 12 { (year + 1, 1) } else { (year, month + 1) };
                Wall(days_before(year, month).saturating_mul(DAY_MS))
            }
            Self::Week => {
                let into_week = now.0.saturating_add(SINCE_MONDAY_MS) % WEEK_MS;
                now.plus_ms(WEEK_MS - into_week)
            }
            Self::MonthFrom(day) => match day_in_month(day, now) {
                this_month if this_month > now => this_month,
                _ => day_in_month(day, Self::Month.end(now)),
            },
        }
    }

    /// The start of the window that contains `now`.
    #[must_use]
    pub fn start(self, now: Wall) -> Wall {
        match self {
            Self::Month => day_in_month(1, now),
            Self::MonthFrom(day) => match day_in_month(day, now) {
                this_month if this_month <= now => this_month,
                _ => day_in_month(day, Wall(day_in_month(1, now).0.saturating_sub(1))).min(now),
            },
            _ => Wall(self.end(now).0.saturating_sub(self.longest_ms())),
        }
    }

    /// The length of the longest such window.
    #[must_use]
    pub const fn longest_ms(self) -> u64 {
        match self {
            Self::Minute => MINUTE_MS,
            Self::Hour => HOUR_MS,
            Self::Day => DAY_MS,
            Self::Week => WEEK_MS,
            Self::Month | Self::MonthFrom(_) => 31 * DAY_MS,
        }
    }

    /// The window of this kind, with the billing day on which one ends at `end`.
    pub(crate) fn ending_at(self, end: Wall) -> Self {
        let day = (end.0.saturating_sub(Self::Month.start(end).0) / DAY_MS).saturating_add(1);
        match (self.calendar(), u8::try_from(day)) {
            (Self::Month, Ok(day @ 2..)) => Self::MonthFrom(day),
            (calendar, _) => calendar,
        }
    }

    /// The window without its billing day.
    #[must_use]
    pub const fn calendar(self) -> Self {
        match self {
            Self::MonthFrom(_) => Self::Month,
            _ => self,
        }
    }
}

/// The start of `day` in the month that contains `now`, or of that month's last day if it is shorter.
fn day_in_month(day: u8, now: Wall) -> Wall {
    let (year, month) = year_and_month(now.0 / DAY_MS);
    let wanted = days_before(year, month).saturating_add(u64::from(day.saturating_sub(1))).saturating_mul(DAY_MS);
    Wall(wanted.min(Window::Month.end(now).0.saturating_sub(DAY_MS)))
}

/// The year and the month (1 to 12) of a day since 1970-01-01 (Hinnant, "chrono-compatible low-level date algorithms",
/// `civil_from_days`, for days that are not before the epoch).
const fn year_and_month(days: u64) -> (u64, u64) {
    let days = days.saturating_add(719_468);
    let era = days / 146_097;
    let day_of_era = days % 146_097;
    let year_of_era = (day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let shifted = (5 * day_of_year + 2) / 153;
    let month = if shifted < 10 { shifted + 3 } else { shifted - 9 };
    (year_of_era + era * 400 + if month <= 2 { 1 } else { 0 }, month)
}

/// Days from 1970-01-01 to the first of a month (`days_from_civil` of the same source).
const fn days_before(year: u64, month: u64) -> u64 {
    let year = if month <= 2 { year - 1 } else { year };
    let era = year / 400;
    let year_of_era = year % 400;
    let shifted = if month > 2 { month - 3 } else { month + 9 };
    let day_of_year = (153 * shifted + 2) / 5;
    let day_of_era = year_of_era * 365 + year_of_era / 4 - year_of_era / 100 + day_of_year;
    era * 146_097 + day_of_era - 719_468
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-11-22T11:30:35.250Z
    const NOW: Wall = Wall(1_795_347_035_250);

    #[test]
    fn windows_end_at_calendar_boundaries() {
        assert_eq!(Window::Minute.end(NOW), Wall(1_795_347_060_000));
        assert_eq!(Window::Hour.end(NOW), Wall(1_795_348_800_000));
        assert_eq!(Window::Day.end(NOW), Wall(1_795_392_000_000));
        assert_eq!(Window::Month.end(NOW), Wall(1_796_083_200_000));
    }

    #[test]
    fn the_first_instant_of_a_window_belongs_to_it() {
        let midnight = Window::Day.end(NOW);
        assert_eq!(Window::Day.end(midnight), Wall(midnight.0 + DAY_MS));
    }

    #[test]
    fn month_windows_account_for_leap_years() {
        let february_2028 = Wall(days_before(2028, 2) * DAY_MS);
        assert_eq!(Window::Month.end(february_2028).0 - february_2028.0, 29 * DAY_MS);
        let february_2100 = Wall(days_before(2100, 2) * DAY_MS);
        assert_eq!(Window::Month.end(february_2100).0 - february_2100.0, 28 * DAY_MS);
        for month in 0..2_400_u64 {
            let (year, of_year) = (1970 + month / 12, month % 12 + 1);
            assert_eq!(year_and_month(days_before(year, of_year)), (year, of_year));
        }
    }
}
