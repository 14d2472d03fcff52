//! A usage record, as readers see it and as it is stored. Its layout is frozen.

use crate::{limit::Window, name::Name, time::Wall};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The use of one subject in one period, or a correction of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageRecord {
    /// Its place among all records of the cluster, and of those from which it was restored.
    pub number: u64,
    /// The number of the record that this one corrects. Its figures are then differences.
    pub corrects: Option<u64>,
    /// Whose use it is.
    pub labels: Arc<PeriodLabels>,
    /// The included amount, with grants. `None` if it is unlimited or unknown.
    pub amount: Option<u64>,
    /// The part of the amount that operators have granted.
    pub granted: u64,
    /// The window's start.
    pub window_start: Wall,
    /// The window's end.
    pub window_end: Wall,
    /// The period's start.
    pub from: Wall,
    /// The period's end.
    pub until: Wall,
    /// The start of the row of a report to which it adds.
    pub row: Wall,
    /// Whether that row ends with the period. After a change of plan it goes on, even if the subject is idle.
    pub ends_row: bool,
    /// The use.
    pub figures: UsageFigures,
    /// When a restore interrupted the period. Use from before that time may be missing.
    pub restored_at: Option<Wall>,
    /// Set on an operator's correction.
    pub note: Option<Arc<CorrectionNote>>,
}

/// What stays the same throughout a period. A subject's records usually share one value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeriodLabels {
    /// The limit's unit; `None` for requests.
    pub unit: Option<Name>,
    /// The consumer that the subject belongs to alone.
    pub consumer: Option<Name>,
    /// The subject's plan.
    pub plan: Option<Name>,
    /// `false` for the history of an earlier feature level, which has no unit or consumer.
    pub is_known: bool,
    /// The kind of window, without a billing day.
    pub window: Window,
    /// How long after the window's end its records are kept. With 0, none is written.
    pub kept_ms: u64,
}

/// Amounts of use. They are negative only in corrections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageFigures {
    /// Measured use.
    pub used: i64,
    /// The part of `used` beyond the quota and the credit.
    pub overage: i64,
    /// The part of `used` that credit paid for.
    pub credit_used: i64,
    /// The reservations of calls that reported no cost.
    pub estimated: i64,
    /// The part of `estimated` that credit paid for.
    pub credit_estimated: i64,
    /// Tokens that a node may or may not have spent.
    pub unconfirmed: i64,
    /// Unconfirmed tokens that operators made available again.
    pub forgiven: i64,
}

/// Why an operator has corrected a record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CorrectionNote {
    /// Makes a repeated correction count once.
    pub id: String,
    /// Free text.
    pub reason: String,
}

impl UsageRecord {
    /// The record to write at `now`. If half of its time has passed by then, all of it counts from `now`, so that a
    /// billing job can still read it.
    pub(super) fn lasting(mut self, now: Wall) -> Self {
        let late_ms = now.0.saturating_sub(self.window_end.0);
        if late_ms > self.labels.kept_ms / 2 {
            Arc::make_mut(&mut self.labels).kept_ms = self.labels.kept_ms.saturating_add(late_ms);
        }
        self
    }
}

impl UsageFigures {
    pub(super) const fn minus(self, other: Self) -> Self {
        Self {
            used: self.used.saturating_sub(other.used),
            overage: self.overage.saturating_sub(other.overage),
            credit_used: self.credit_used.saturating_sub(other.credit_used),
            estimated: self.estimated.saturating_sub(other.estimated),
            credit_estimated: self.credit_estimated.saturating_sub(other.credit_estimated),
            unconfirmed: self.unconfirmed.saturating_sub(other.unconfirmed),
            forgiven: self.forgiven.saturating_sub(other.forgiven),
        }
    }

    /// The sum of two sets of figures.
    #[must_use]
    pub const fn plus(self, other: Self) -> Self {
        Self {
            used: self.used.saturating_add(other.used),
            overage: self.overage.saturating_add(other.overage),
            credit_used: self.credit_used.saturating_add(other.credit_used),
            estimated: self.estimated.saturating_add(other.estimated),
            credit_estimated: self.credit_estimated.saturating_add(other.credit_estimated),
            unconfirmed: self.unconfirmed.saturating_add(other.unconfirmed),
            forgiven: self.forgiven.saturating_add(other.forgiven),
        }
    }
}

/// Tokens as a figure.
pub(super) fn figure(tokens: u64) -> i64 {
    i64::try_from(tokens).unwrap_or(i64::MAX)
}

/// A figure as tokens; 0 if it is negative.
pub(super) fn tokens(figure: i64) -> u64 {
    u64::try_from(figure).unwrap_or(0)
}
