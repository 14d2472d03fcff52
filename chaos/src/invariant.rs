//! The invariants of every run, one per file. Each is a pure function of the run's history.
//!
//! *Unknown is not failed*: missing information never counts as a violation. Unchecked is not passed either: an
//! invariant that found nothing to check reports that.

mod acked_survives;
mod applied_monotonic;
mod authority_is_exclusive_of_stale;
mod charged_what_was_used;
mod converged;
mod exactly_once;
mod faults;
mod joined;
mod keeps_serving;
mod linearizable_admin;
mod never_overspend;
mod no_secret_in_logs;
mod revoked_stays_revoked;
mod revoked_streams_end;
mod same_index_same_state;
#[cfg(test)]
mod script;
#[cfg(test)]
mod tests;

pub use acked_survives::AckedSurvives;
pub use applied_monotonic::AppliedMonotonic;
pub use authority_is_exclusive_of_stale::AuthorityIsExclusiveOfStale;
pub use charged_what_was_used::ChargedWhatWasUsed;
pub use converged::Converged;
pub use exactly_once::ExactlyOnce;
pub use keeps_serving::KeepsServing;
pub use linearizable_admin::LinearizableAdmin;
pub use never_overspend::NeverOverspend;
pub use no_secret_in_logs::NoSecretInLogs;
pub use revoked_stays_revoked::RevokedStaysRevoked;
pub use revoked_streams_end::RevokedStreamsEnd;
pub use same_index_same_state::SameIndexSameState;

use crate::history::History;
use std::fmt;

/// The result of checking one invariant on a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The invariant held in every check.
    Held {
        /// The number of checks.
        checked: u64,
    },
    /// The invariant was violated.
    Violated {
        /// When, in the history's microseconds.
        at_us: u64,
        /// What was seen, and what should have been.
        why: String,
    },
    /// The history contains nothing to check.
    Vacuous {
        /// What is missing.
        why: String,
    },
    /// The checker gave up without a result.
    Undecided {
        /// How far it got.
        why: String,
    },
}

/// A property that must hold in every run.
pub trait Invariant {
    /// The name in reports, which is also the file name.
    fn name(&self) -> &'static str;
    /// Checks a run.
    fn check(&self, history: &History) -> Verdict;
}

/// Every invariant.
#[must_use]
pub fn all() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::new(NeverOverspend),
        Box::new(ChargedWhatWasUsed),
        Box::new(RevokedStaysRevoked),
        Box::new(RevokedStreamsEnd),
        Box::new(AckedSurvives),
        Box::new(LinearizableAdmin),
        Box::new(ExactlyOnce),
        Box::new(SameIndexSameState),
        Box::new(AppliedMonotonic),
        Box::new(AuthorityIsExclusiveOfStale),
        Box::new(KeepsServing),
        Box::new(Converged),
        Box::new(NoSecretInLogs),
    ]
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Held { checked } => write!(f, "held ({checked} checked)"),
            Self::Violated { at_us, why } => {
                write!(f, "VIOLATED at {}.{:06} s: {why}", at_us / 1_000_000, at_us % 1_000_000)
            }
            Self::Vacuous { why } => write!(f, "nothing to check: {why}"),
            Self::Undecided { why } => write!(f, "undecided: {why}"),
        }
    }
}
