//! What a node tells a bucket, and how that is encoded. No other file sees the encoding.
//!
//! Log entries and messages have only the three fields of a `Spent`. Allowance ids count up from 0, one per grant, and never reach the
//! top four bits, which therefore mark the other kinds of report. A new kind takes a free tag, a variant of
//! [`BucketReport`] and a feature level.

use super::{AllowanceId, TOKEN_FRACTIONS};
use crate::{
    allowance::{BucketId, Recall},
    member::NodeId,
    plan::TokenPlan,
    time::Wall,
};
use serde::{Deserialize, Serialize};

const TAG_SHIFT: u32 = 60;
/// The largest value beside a tag.
pub(crate) const TAGGED_VALUE_MAX: u64 = (1 << TAG_SHIFT) - 1;
const WANTS_SHARE: u64 = 1;
const VOID: u64 = 2;
const CHARGE: u64 = 3;
const PLAN: u64 = 4;
const SERVED: u64 = 5;
const ESTIMATED: u64 = 6;
const UNCOVERED: u64 = 7;
/// The tags that go with `close`. `KEEPS_PLACES` also marks a [`Recall`] of places.
const STOPPED: u64 = 1;
const KEEPS_PLACES: u64 = 2;
const WANTS_PLACES: u64 = 3;
const JOINS: u64 = 4;
const RETURNS_SEAT: u64 = 5;
const CLOSES_IMPLICIT: u64 = 6;
const UNCOVERED_AT: u64 = 7;
const NAMED: u64 = 8;
const SHRUNK: u64 = 9;
/// The time of [`UseReport::UncoveredAt`] has its low bits beside the number, and the others in the place of the minute.
const TIME_LOW_BITS: u32 = 16;
const NUMBER_BITS: u32 = TAG_SHIFT - TIME_LOW_BITS;
const NUMBER_MAX: u64 = (1 << NUMBER_BITS) - 1;
/// The minute of [`UseReport::Uncovered`] is in these bits of `spent`.
const MINUTE_SHIFT: u32 = 36;
/// The most tokens in one [`UseReport::Uncovered`].
pub const UNCOVERED_TOKENS_MAX: u64 = (1 << MINUTE_SHIFT) - 1;
/// Marks a hold, whatever the other bits are.
const HOLD: AllowanceId = 1 << 63;
/// The close of a rate's share carries its fraction of a token in these bits of `spent`.
const FRACTION_SHIFT: u32 = 48;

/// One thing that a node tells a bucket. Totals are cumulative, so that duplicated, lost or reordered reports are harmless.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Spent", into = "Spent")]
pub enum BucketReport {
    /// The holder has spent this much of an allowance so far.
    Used {
        /// The allowance.
        allowance: AllowanceId,
        /// Tokens spent since the grant.
        spent: u64,
    },
    /// The holder has permanently stopped spending an allowance or a share, and returns the remainder.
    Closed {
        /// The allowance or share. Only the bucket knows which it is.
        allowance: AllowanceId,
        /// Tokens spent since the grant, or [`Self::NEVER_HELD`]. For a rate's share: see [`Self::less_fraction`].
        spent: u64,
    },
    /// The holder has stopped spending an allowance, but calls in flight still need it. The rest is returned. Ignored
    /// without [`crate::Feature::Holds`].
    Held {
        /// The allowance.
        allowance: AllowanceId,
        /// Tokens spent, plus those that the calls have reserved.
        kept: u64,
    },
    /// The node holds no share of the bucket. A share still recorded for the node never reached it and is removed. The
    /// same request's want for that bucket may be answered with a new share.
    NoShare,
    /// Concerns a quota's tally.
    Quota(QuotaReport),
    /// The plan that the subject's token names.
    Plan(TokenPlan),
    /// Concerns the ledger only.
    Use(UseReport),
    /// Precedes the close of a quota's share that has ended with its window. Ignored without
    /// [`crate::Feature::UsageLedger`].
    Stopped {
        /// The share.
        allowance: AllowanceId,
        /// The holder had stopped spending it this long before it sent the report.
        ago_us: u64,
    },
    /// Concerns a limit on requests in flight.
    Places(PlaceReport),
    /// Concerns the division of a rate.
    Crowd(CrowdReport),
}

/// What [`BucketReport::Used`] and [`BucketReport::Closed`] have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AllowanceUse {
    /// The allowance or share.
    pub allowance: AllowanceId,
    /// Tokens spent since the grant.
    pub spent: u64,
    /// Whether the holder has permanently stopped spending, and returns the remainder.
    pub is_closed: bool,
}

/// The encoding of a [`BucketReport`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Spent {
    allowance: AllowanceId,
    spent: u64,
    close: bool,
}

/// A report on a [division](crate::allowance::Division). Ignored without [`crate::Feature::Crowds`]. What a share lacks is
/// counted in [fractions of a token](TOKEN_FRACTIONS).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CrowdReport {
    /// The process wants a seat of the limit, unless it has one. The report's subject is ignored.
    Join {
        /// The generation of the limit that the process enforces.
        generation: u64,
        /// How long the rate is to stay divided; 0 if the process has no crowd itself.
        lasts_us: u64,
    },
    /// The process has permanently stopped spending from its seat. The report's subject is ignored.
    Return {
        /// The seat's id.
        seat: AllowanceId,
        /// The most that the share of any subject lacks, apart from those that the same request names.
        missing: u64,
    },
    /// Goes with a [`CrowdReport::Return`], for a subject whose share lacks more than the others.
    Named {
        /// The seat's id.
        seat: AllowanceId,
        /// What the subject's share lacks.
        missing: u64,
    },
    /// The process has seen the subject's bucket, and has stopped spending its implicit share.
    Close {
        /// The id that the bucket has for the share. No other bucket of the subject has had it.
        share: AllowanceId,
        /// What the share lacks.
        missing: u64,
    },
    /// A promise for the rest of a seat's life: each of its shares takes at most `1 / one_of` of the burst and the rate,
    /// and already lacks no more than that. Ignored without [`crate::Feature::WholeRates`].
    Shrunk {
        /// The seat's id.
        seat: AllowanceId,
        /// The divisor.
        one_of: u64,
    },
}

/// A report on places. Ignored without [`crate::Feature::InFlight`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlaceReport {
    /// The process returns all other places, including those in replies to its earlier requests.
    Keeps {
        /// The places that it may still use.
        places: u64,
        /// The latest round of recalls that has reached it.
        round: u64,
    },
    /// Follows [`PlaceReport::Keeps`] if requests are waiting.
    Wants {
        /// How many more places they need.
        places: u64,
        /// How long after the end of its tenancy the process may still use its places.
        grace_us: u64,
    },
}

/// A report of use that differs from the tokens spent. Ignored without [`crate::Feature::UsageLedger`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UseReport {
    /// The measured cost of the requests that an allowance has admitted so far. Without such a report, it is what was
    /// spent. It must precede the report of that spending.
    Served {
        /// The allowance.
        allowance: AllowanceId,
        /// With overruns, and without estimates and the debts of other calls.
        used: u64,
    },
    /// What was charged so far for an allowance's calls that reported no cost.
    Estimated {
        /// The allowance.
        allowance: AllowanceId,
        /// The tokens charged.
        tokens: u64,
    },
    /// Use beyond a shadow quota. A process repeats one report until it is acknowledged, and only then sends the next.
    Uncovered {
        /// Grows with each such report of the process.
        number: u64,
        /// The minute of the requests, counted from the Unix epoch.
        minute: u64,
        /// At most [`UNCOVERED_TOKENS_MAX`].
        tokens: u64,
    },
    /// Takes the place of [`UseReport::Uncovered`] with [`crate::Feature::TimedShadowUse`], and is ignored without.
    UncoveredAt {
        /// Grows with each report of either kind.
        number: u64,
        /// When one of the requests was admitted. All are of one minute, and no change of terms lies between them.
        at: Wall,
        /// At most [`UNCOVERED_TOKENS_MAX`].
        tokens: u64,
    },
}

/// A report about a quota. Ignored without [`crate::Feature::Tallies`].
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

impl BucketReport {
    /// The `spent` of a close for a recalled share that the process never received. A rate's share then returns
    /// nothing, and a quota's standing allowance returns everything.
    pub const NEVER_HELD: u64 = u64::MAX;

    /// The report that closes a share with capacity `burst` and `level` tokens left.
    #[must_use]
    pub const fn share(share: AllowanceId, burst: u64, level: u64) -> Self {
        Self::Closed { allowance: share, spent: burst.saturating_sub(level) }
    }

    /// The `spent` of a close of a rate's share, of which `fraction` of one spent token has refilled. Only with
    /// [`crate::Feature::StickyShares`].
    #[must_use]
    pub const fn less_fraction(spent: u64, fraction: u64) -> u64 {
        spent | ((fraction % TOKEN_FRACTIONS) << FRACTION_SHIFT)
    }

    /// What the report says was spent; `None` for any other kind.
    #[must_use]
    pub const fn allowance_use(self) -> Option<AllowanceUse> {
        match self {
            Self::Used { allowance, spent } => Some(AllowanceUse { allowance, spent, is_closed: false }),
            Self::Closed { allowance, spent } => Some(AllowanceUse { allowance, spent, is_closed: true }),
            _ => None,
        }
    }

    /// The report as other nodes decode it: numbers that the encoding cannot hold are cut. A leader must not apply its own
    /// reports with larger ones than its followers.
    #[must_use]
    pub fn as_decoded(self) -> Self {
        Spent::from(self).into()
    }
}

impl AllowanceUse {
    /// The close of a rate's share without its fraction, and the fraction.
    pub(crate) const fn split_fraction(self) -> (Self, u64) {
        match self.spent >> FRACTION_SHIFT {
            fraction @ ..TOKEN_FRACTIONS => {
                (Self { spent: self.spent ^ (fraction << FRACTION_SHIFT), ..self }, fraction)
            }
            _ => (self, 0),
        }
    }
}

impl Spent {
    const NO_SHARE: Self = Self { allowance: AllowanceId::MAX, spent: 0, close: true };
}

/// INVARIANT: `Spent::from` gives the same bytes again (`every_report_has_one_meaning`).
impl From<Spent> for BucketReport {
    fn from(Spent { allowance, spent, close }: Spent) -> Self {
        let value = allowance & TAGGED_VALUE_MAX;
        match (close, allowance >> TAG_SHIFT) {
            (true, _) if allowance == Spent::NO_SHARE.allowance && spent == 0 => Self::NoShare,
            (true, STOPPED) => Self::Stopped { allowance: value, ago_us: spent },
            (true, KEEPS_PLACES) => Self::Places(PlaceReport::Keeps { places: spent, round: value }),
            (true, WANTS_PLACES) => Self::Places(PlaceReport::Wants { places: spent, grace_us: value }),
            (true, JOINS) => Self::Crowd(CrowdReport::Join { generation: value, lasts_us: spent }),
            (true, RETURNS_SEAT) => Self::Crowd(CrowdReport::Return { seat: value, missing: spent }),
            (true, NAMED) => Self::Crowd(CrowdReport::Named { seat: value, missing: spent }),
            (true, SHRUNK) => Self::Crowd(CrowdReport::Shrunk { seat: value, one_of: spent }),
            (true, CLOSES_IMPLICIT) => Self::Crowd(CrowdReport::Close { share: value, missing: spent }),
            (true, UNCOVERED_AT) => {
                let at = Wall(((spent >> MINUTE_SHIFT) << TIME_LOW_BITS) | (value >> NUMBER_BITS));
                Self::Use(UseReport::UncoveredAt {
                    number: value & NUMBER_MAX,
                    at,
                    tokens: spent & UNCOVERED_TOKENS_MAX,
                })
            }
            (true, _) => Self::Closed { allowance, spent },
            (false, _) if allowance & HOLD != 0 => Self::Held { allowance: allowance & !HOLD, kept: spent },
            (false, WANTS_SHARE) => Self::Quota(QuotaReport::WantsShare { target: spent, call: value }),
            (false, VOID) => Self::Quota(QuotaReport::Void { first: value, last: spent }),
            (false, CHARGE) => Self::Quota(QuotaReport::Charge { number: value, tokens: spent }),
            (false, PLAN) => Self::Plan(TokenPlan { id: value, issued: Wall(spent) }),
            (false, SERVED) => Self::Use(UseReport::Served { allowance: value, used: spent }),
            (false, ESTIMATED) => Self::Use(UseReport::Estimated { allowance: value, tokens: spent }),
            (false, UNCOVERED) => {
                let (minute, tokens) = (spent >> MINUTE_SHIFT, spent & UNCOVERED_TOKENS_MAX);
                Self::Use(UseReport::Uncovered { number: value, minute, tokens })
            }
            (false, _) => Self::Used { allowance, spent },
        }
    }
}

impl From<BucketReport> for Spent {
    fn from(report: BucketReport) -> Self {
        let tagged = |tag: u64, value: u64, spent| Self {
            allowance: (tag << TAG_SHIFT) | value.min(TAGGED_VALUE_MAX),
            spent,
            close: false,
        };
        match report {
            BucketReport::Used { allowance, spent } => Self { allowance, spent, close: false },
            BucketReport::Closed { allowance, spent } => Self { allowance, spent, close: true },
            BucketReport::Held { allowance, kept } => Self { allowance: allowance | HOLD, spent: kept, close: false },
            BucketReport::NoShare => Self::NO_SHARE,
            BucketReport::Quota(QuotaReport::WantsShare { target, call }) => tagged(WANTS_SHARE, call, target),
            BucketReport::Quota(QuotaReport::Void { first, last }) => tagged(VOID, first, last),
            BucketReport::Quota(QuotaReport::Charge { number, tokens }) => tagged(CHARGE, number, tokens),
            BucketReport::Plan(plan) => tagged(PLAN, plan.id & TAGGED_VALUE_MAX, plan.issued.0),
            BucketReport::Use(UseReport::Served { allowance, used }) => tagged(SERVED, allowance, used),
            BucketReport::Use(UseReport::Estimated { allowance, tokens }) => tagged(ESTIMATED, allowance, tokens),
            BucketReport::Use(UseReport::Uncovered { number, minute, tokens }) => {
                tagged(UNCOVERED, number, (minute << MINUTE_SHIFT) | tokens.min(UNCOVERED_TOKENS_MAX))
            }
            BucketReport::Use(UseReport::UncoveredAt { number, at, tokens }) => {
                let value = ((at.0 << NUMBER_BITS) & TAGGED_VALUE_MAX) | number.min(NUMBER_MAX);
                let spent = ((at.0 >> TIME_LOW_BITS) << MINUTE_SHIFT) | tokens.min(UNCOVERED_TOKENS_MAX);
                Self { close: true, ..tagged(UNCOVERED_AT, value, spent) }
            }
            BucketReport::Stopped { allowance, ago_us } => Self { close: true, ..tagged(STOPPED, allowance, ago_us) },
            BucketReport::Places(PlaceReport::Keeps { places, round }) => {
                Self { close: true, ..tagged(KEEPS_PLACES, round, places) }
            }
            BucketReport::Places(PlaceReport::Wants { places, grace_us }) => {
                Self { close: true, ..tagged(WANTS_PLACES, grace_us, places) }
            }
            BucketReport::Crowd(report) => {
                let (tag, value, spent) = match report {
                    CrowdReport::Join { generation, lasts_us } => (JOINS, generation, lasts_us),
                    CrowdReport::Return { seat, missing } => (RETURNS_SEAT, seat, missing),
                    CrowdReport::Named { seat, missing } => (NAMED, seat, missing),
                    CrowdReport::Close { share, missing } => (CLOSES_IMPLICIT, share, missing),
                    CrowdReport::Shrunk { seat, one_of } => (SHRUNK, seat, one_of),
                };
                Self { close: true, ..tagged(tag, value, spent) }
            }
        }
    }
}

impl From<AllowanceUse> for BucketReport {
    fn from(AllowanceUse { allowance, spent, is_closed }: AllowanceUse) -> Self {
        if is_closed { Self::Closed { allowance, spent } } else { Self::Used { allowance, spent } }
    }
}

impl From<QuotaReport> for BucketReport {
    fn from(report: QuotaReport) -> Self {
        Self::Quota(report)
    }
}

impl From<PlaceReport> for BucketReport {
    fn from(report: PlaceReport) -> Self {
        Self::Places(report)
    }
}

impl From<CrowdReport> for BucketReport {
    fn from(report: CrowdReport) -> Self {
        Self::Crowd(report)
    }
}

impl Recall {
    /// Recalls a node's idle places of a bucket.
    #[must_use]
    pub const fn places(node: NodeId, bucket: BucketId, round: u64) -> Self {
        Self { node, bucket, share: (KEEPS_PLACES << TAG_SHIFT) | (round & TAGGED_VALUE_MAX) }
    }

    /// The round of a recall of places; `None` for the recall of a share.
    #[must_use]
    pub const fn round(&self) -> Option<u64> {
        if self.share >> TAG_SHIFT == KEEPS_PLACES { Some(self.share & TAGGED_VALUE_MAX) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn bits() -> impl Strategy<Value = u64> {
        let edges = prop_oneof![Just(0), Just(TAGGED_VALUE_MAX), 0..=TAGGED_VALUE_MAX];
        (0..16_u64, edges).prop_map(|(tag, value)| (tag << TAG_SHIFT) | value)
    }

    proptest! {
        #[test]
        fn every_report_has_one_meaning(allowance in bits(), spent in bits(), close: bool) {
            let report = Spent { allowance, spent, close };
            prop_assert_eq!(Spent::from(BucketReport::from(report)), report);
        }

        #[test]
        fn every_meaning_survives_its_encoding(id in 0..=TAGGED_VALUE_MAX, tokens: u64) {
            for report in [
                BucketReport::Used { allowance: id, spent: tokens },
                BucketReport::Closed { allowance: id, spent: tokens },
                BucketReport::Held { allowance: id, kept: tokens },
                BucketReport::NoShare,
                BucketReport::Quota(QuotaReport::WantsShare { target: tokens, call: id }),
                BucketReport::Quota(QuotaReport::Void { first: id, last: tokens }),
                BucketReport::Quota(QuotaReport::Charge { number: id, tokens }),
                BucketReport::Plan(TokenPlan { id, issued: Wall(tokens) }),
                BucketReport::Use(UseReport::Served { allowance: id, used: tokens }),
                BucketReport::Use(UseReport::Estimated { allowance: id, tokens }),
                BucketReport::Use(UseReport::Uncovered { number: id, minute: id >> 32, tokens: tokens >> 28 }),
                BucketReport::Use(UseReport::UncoveredAt { number: id >> 16, at: Wall(tokens >> 20), tokens: id >> 24 }),
                BucketReport::Stopped { allowance: id, ago_us: tokens },
                BucketReport::Places(PlaceReport::Keeps { places: tokens, round: id }),
                BucketReport::Places(PlaceReport::Wants { places: tokens, grace_us: id }),
                BucketReport::Crowd(CrowdReport::Join { generation: id, lasts_us: tokens }),
                BucketReport::Crowd(CrowdReport::Return { seat: id, missing: tokens }),
                BucketReport::Crowd(CrowdReport::Named { seat: id, missing: tokens }),
                BucketReport::Crowd(CrowdReport::Close { share: id, missing: tokens }),
                BucketReport::Crowd(CrowdReport::Shrunk { seat: id, one_of: tokens }),
            ] {
                prop_assert_eq!(report.as_decoded(), report);
            }
        }
    }
}
