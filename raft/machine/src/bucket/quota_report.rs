//! What a node tells a quota's bucket besides its spending. Each report travels as a [`Spent`] whose allowance id has
//! a tag in its top bits, so log entries keep their layout. Ids count up from 0 and never reach those bits.

use super::Spent;

const TAG_SHIFT: u32 = 60;
const VALUE_MAX: u64 = (1 << TAG_SHIFT) - 1;

/// A report about a quota. Ignored below [`super::TALLY_LEVEL`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuotaReport {
    /// The same request's want for this bucket may be served with a standing share.
    WantsShare {
        /// The tokens that the process wants to hold in total.
        target: u64,
        /// The cost of a recent call that overran its reservation, or 0. A share covers one such call if it can, so
        /// that no other node admits a call on the same tokens.
        call: u64,
    },
    /// The process has abandoned these requests, and will never spend what they were granted.
    Void {
        /// The number of the first request.
        first: u64,
        /// The number of the last request.
        last: u64,
    },
    /// Use that no token covered. A process repeats one charge until it is acknowledged, and only then sends the next.
    Charge {
        /// Grows with each charge of the process.
        number: u64,
        /// The tokens used.
        tokens: u64,
    },
}

impl From<QuotaReport> for Spent {
    fn from(report: QuotaReport) -> Self {
        let (tag, value, spent): (u64, _, _) = match report {
            QuotaReport::WantsShare { target, call } => (1, call, target),
            QuotaReport::Void { first, last } => (2, first, last),
            QuotaReport::Charge { number, tokens } => (3, number, tokens),
        };
        Self { allowance: (tag << TAG_SHIFT) | value.min(VALUE_MAX), spent, close: false }
    }
}

impl Spent {
    /// The `spent` of a close for a recalled share that the process never received. A rate's share then returns
    /// nothing, and a quota's standing allowance returns everything.
    pub const NEVER_HELD: u64 = u64::MAX;

    /// The report about a quota that this one carries, if any.
    #[must_use]
    pub const fn of_quota(&self) -> Option<QuotaReport> {
        let value = self.allowance & VALUE_MAX;
        match (self.allowance >> TAG_SHIFT, self.close) {
            (1, false) => Some(QuotaReport::WantsShare { target: self.spent, call: value }),
            (2, false) => Some(QuotaReport::Void { first: value, last: self.spent }),
            (3, false) => Some(QuotaReport::Charge { number: value, tokens: self.spent }),
            _ => None,
        }
    }
}
