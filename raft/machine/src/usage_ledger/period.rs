//! One subject's periods that can still change, and how use is divided among quota, credit and overage. Nothing here
//! knows the registry: [`super::Bookkeeper`] opens and ends periods.

use super::record::{PeriodLabels, UsageFigures, UsageRecord, figure, tokens};
use crate::{
    bucket::{AllowanceId, Incarnation},
    limit::Window,
    member::NodeId,
    name::Name,
    time::Wall,
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// How long the record of a period waits for the nodes' last reports. They usually take milliseconds.
const GRACE_MS: u64 = 10_000;
/// How long a period that has ended waits for its next report: 35 days.
pub(super) const LATE_MS: u64 = 35 * 24 * 3_600_000;
/// Periods of one subject that wait for reports. A crash loop must not grow the list.
pub(super) const PERIODS_MAX: usize = 128;

/// The periods of one subject that can still change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageAccount {
    /// Oldest first. Only the last can be open.
    pub(super) periods: Vec<Period>,
    /// The end of the last monthly window that has ended with use, if the limit has billing days.
    pub(super) month_end: Wall,
    /// The number of each process's last report of use without tokens.
    pub(super) receipts: Vec<((NodeId, Incarnation), u64)>,
    /// What operators have changed while nodes held tokens. Most accounts have nothing.
    pub(super) overtaken: Option<Box<OvertakenUse>>,
    /// The account stays until then, even without periods.
    pub(super) kept_until: Wall,
}

/// What is needed to divide use that an operator's command has overtaken, as it would have been divided before.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct OvertakenUse {
    /// Allowances with a lower id were granted before the last reset, and continue the counts from before it.
    pub(super) reset_below: AllowanceId,
    pub(super) counts: WindowCounts,
    /// Allowances with a lower id can still take so much of the credit that was taken back as unspent.
    pub(super) taken_back_below: AllowanceId,
    pub(super) taken_back: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Period {
    pub(super) terms: PeriodTerms,
    pub(super) from: Wall,
    /// See [`UsageRecord::row`].
    pub(super) row: Wall,
    pub(super) ended: Option<(Wall, PeriodEnd)>,
    /// See [`super::LimitMarks::edits`].
    pub(super) edits: u64,
    /// What no record has yet. The allowances' remainders are not part of it.
    pub(super) unwritten: UsageFigures,
    /// The allowances' remainders, as far as records have them as unconfirmed.
    pub(super) written_doubt: u64,
    pub(super) record: Option<u64>,
    /// Kept in the last period of the window: see [`UsageAccount::counting`].
    pub(super) counts: WindowCounts,
    pub(super) allowances: Vec<BookedAllowance>,
    /// When the ledger found that the window had ended, if that was late.
    pub(super) noticed: Wall,
    /// When a node last reported on the period after its end, or first could have.
    pub(super) heard: Wall,
    pub(super) restored_at: Option<Wall>,
}

/// What applies to a subject at some time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PeriodTerms {
    pub(super) labels: Arc<PeriodLabels>,
    pub(super) window_start: Wall,
    pub(super) window_end: Wall,
    /// With grants; `None` if it is unlimited.
    pub(super) amount: Option<u64>,
    pub(super) granted: u64,
    pub(super) overage_max: u64,
    pub(super) has_billing_days: bool,
}

/// Why a period has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum PeriodEnd {
    /// Its window or its plan has ended. A later period of the window continues its row of the report.
    Regular,
    /// The limit's unit, window or kind has changed. If that is undone, the window's counts continue.
    Edit,
    /// Its consumer or limit was deleted.
    Deletion,
}

/// A window's use since its last reset, by what has paid for it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct WindowCounts {
    pub(super) quota: u64,
    /// Not yet deducted from the balance, because the meter still counts it.
    pub(super) credit: u64,
    /// Counted by the meter, but neither quota nor a claim on the balance: credit that an edit has had deducted early.
    pub(super) settled: u64,
    pub(super) overage: u64,
    /// An overrun that nothing has paid for yet.
    pub(super) owed: u64,
    pub(super) total: u64,
}

/// An allowance that its holder has not closed, with the holder's cumulative reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct BookedAllowance {
    pub(super) id: AllowanceId,
    pub(super) process: (NodeId, Incarnation),
    /// The request that obtained it.
    pub(super) request: u64,
    pub(super) granted: u64,
    pub(super) spent: u64,
    pub(super) used: u64,
    pub(super) estimated: u64,
    /// Whether the holder reports its use apart from the tokens that it has spent.
    pub(super) is_itemized: bool,
    /// The included amount at the grant, and whether there was credit. Its use may be reported after both have changed.
    pub(super) amount: u64,
    pub(super) had_credit: bool,
}

impl UsageAccount {
    pub(super) fn open(&self) -> Option<&Period> {
        self.periods.last().filter(|period| period.ended.is_none())
    }

    pub(super) fn open_mut(&mut self) -> Option<&mut Period> {
        self.periods.last_mut().filter(|period| period.ended.is_none())
    }

    /// The consumer of the newest period.
    pub(super) fn consumer(&self) -> Option<&Name> {
        self.periods.last()?.terms.labels.consumer.as_ref()
    }

    /// The end of the last monthly window with use that is over at `now`.
    pub(super) fn month_ended(&self, now: Wall) -> Wall {
        let months = self.periods.iter().filter(|it| it.is_billed_month() && it.terms.window_end <= now);
        months.map(|it| it.terms.window_end).fold(self.month_end, Wall::max)
    }

    /// The counts of the window that ends at `end`, if it is the newest.
    pub(super) fn counts(&self, end: Wall) -> Option<WindowCounts> {
        self.periods.last().filter(|it| it.terms.window_end == end && !it.is_deleted()).map(|it| it.counts)
    }

    /// The credit that is taken, but not yet deducted from the balance.
    pub(super) fn credit_taken(&self) -> u64 {
        self.periods.iter().map(|period| period.counts.credit).fold(0, u64::saturating_add)
    }

    /// The index of the period that keeps the counts for the one at `place`: the last of its window and unit.
    fn counting(&self, place: usize) -> usize {
        let Some(own) = self.periods.get(place).filter(|own| !own.is_deleted()) else { return place };
        self.periods.iter().rposition(|other| own.shares_counts(&other.terms)).unwrap_or(place)
    }

    /// Adds use to the period at `place`. It takes the quota first, then the credit's `balance`, then overage. An
    /// overrun beyond all three is owed. Returns the credit that it takes beyond the balance, of what was taken back.
    ///
    /// Reports arrive late and out of order, so of the amounts then and now, the larger applies.
    pub(super) fn add_use(
        &mut self,
        place: usize,
        (used, estimated): (u64, u64),
        balance: u64,
        from: Option<BookedAllowance>,
    ) -> u64 {
        let counting = self.counting(place);
        let terms =
            [place, counting].into_iter().filter_map(|place| self.periods.get(place)).map(|period| &period.terms);
        let amount =
            terms.clone().map(|it| it.amount.unwrap_or(u64::MAX)).chain(from.map(|it| it.amount)).max().unwrap_or(0);
        let overage_max = terms.map(|it| it.overage_max).max().unwrap_or(0);
        let left = if from.is_none_or(|it| it.had_credit) { balance.saturating_sub(self.credit_taken()) } else { 0 };
        let is_below = |below: AllowanceId| from.is_some_and(|it| it.id < below);
        let overtaken = self.overtaken.as_deref_mut();
        let taken_back = overtaken.as_ref().filter(|it| is_below(it.taken_back_below)).map_or(0, |it| it.taken_back);
        let before_reset = overtaken.filter(|it| is_below(it.reset_below)).map(|it| &mut it.counts);
        let Some(counts) = before_reset.or(self.periods.get_mut(counting).map(|period| &mut period.counts)) else {
            return 0;
        };
        let mut credit_left = left.saturating_add(taken_back);
        let mut divide = |tokens: u64| {
            let quota = tokens.min(amount.saturating_sub(counts.quota));
            let credit = (tokens - quota).min(credit_left);
            let overage = (tokens - quota - credit).min(overage_max.saturating_sub(counts.overage));
            credit_left -= credit;
            *counts = WindowCounts {
                quota: counts.quota.saturating_add(quota),
                credit: counts.credit.saturating_add(credit),
                settled: counts.settled,
                // The excess of a shadow quota is not on the meter, and uses up no allowed overage.
                overage: if overage_max == u64::MAX { counts.overage } else { counts.overage.saturating_add(overage) },
                owed: counts.owed.saturating_add(tokens - quota - credit - overage),
                total: counts.total.saturating_add(tokens),
            };
            (figure(credit), figure(overage))
        };
        let ((credit_used, overage), (credit_estimated, _)) = (divide(used), divide(estimated));
        let (used, estimated) = (figure(used), figure(estimated));
        let new = UsageFigures { used, overage, credit_used, estimated, credit_estimated, ..UsageFigures::default() };
        if let Some(period) = self.periods.get_mut(place) {
            period.unwritten = period.unwritten.plus(new);
        }
        let reclaimed = taken_back.saturating_sub(credit_left);
        self.overtaken.iter_mut().for_each(|it| it.taken_back -= reclaimed);
        reclaimed
    }

    /// Lets new credit pay for the open period's overruns. The meter counts them against it already.
    pub(super) fn pay_overruns(&mut self, balance: u64) {
        let left = balance.saturating_sub(self.credit_taken());
        let Some(Period { counts, unwritten, .. }) = self.open_mut() else { return };
        let paid = figure(counts.owed.min(left));
        let used =
            paid.min(unwritten.used.saturating_sub(unwritten.credit_used).saturating_sub(unwritten.overage)).max(0);
        let estimated = (paid - used).min(unwritten.estimated.saturating_sub(unwritten.credit_estimated)).max(0);
        *unwritten =
            unwritten.plus(UsageFigures { credit_used: used, credit_estimated: estimated, ..UsageFigures::default() });
        // An overrun that a record already has is given away. It must not block the credit.
        counts.settled = counts.settled.saturating_add(tokens(paid - used - estimated));
        counts.credit = counts.credit.saturating_add(tokens(used + estimated));
        counts.owed = counts.owed.saturating_sub(tokens(paid));
    }

    /// When the account next changes by itself.
    pub(super) fn due(&self) -> Wall {
        self.periods.iter().map(Period::due).min().unwrap_or(self.kept_until)
    }
}

impl Period {
    pub(super) fn new(terms: PeriodTerms, from: Wall, edits: u64) -> Self {
        Self {
            terms,
            from,
            row: from,
            ended: None,
            edits,
            unwritten: UsageFigures::default(),
            written_doubt: 0,
            record: None,
            counts: WindowCounts::default(),
            allowances: Vec::new(),
            noticed: Wall(0),
            heard: Wall(0),
            restored_at: None,
        }
    }

    pub(super) fn until(&self) -> Wall {
        self.ended.map_or(self.terms.window_end, |(until, _)| until)
    }

    pub(super) fn end(&mut self, at: Wall, why: PeriodEnd) {
        self.ended = Some((at.min(self.terms.window_end).max(self.from), why));
    }

    pub(super) fn is_deleted(&self) -> bool {
        matches!(self.ended, Some((_, PeriodEnd::Deletion)))
    }

    pub(super) fn ends_row(&self) -> bool {
        self.ended.is_some_and(|(until, why)| why != PeriodEnd::Regular && until < self.terms.window_end)
    }

    pub(super) fn is_billed_month(&self) -> bool {
        let has_use = self.record.is_some() || self.counts.total > 0 || !self.allowances.is_empty();
        self.terms.has_billing_days && self.terms.labels.window == Window::Month && has_use && !self.is_deleted()
    }

    /// Whether a later period with these terms draws on the same quota.
    pub(super) fn shares_counts(&self, terms: &PeriodTerms) -> bool {
        let (own, other) = (&self.terms.labels, &terms.labels);
        (self.terms.window_end, own.window, &own.unit) == (terms.window_end, other.window, &other.unit)
    }

    /// The tokens that nodes hold, or held, and have not reported on.
    pub(super) fn doubt(&self) -> u64 {
        self.allowances.iter().map(BookedAllowance::left).fold(0, u64::saturating_add)
    }

    /// Gives up on allowances. Their remainders stay unconfirmed.
    pub(super) fn write_off(&mut self, count: usize) {
        let before = self.doubt();
        self.allowances.drain(..count.min(self.allowances.len()));
        let lost = figure(before.saturating_sub(self.doubt()));
        self.unwritten.unconfirmed = self.unwritten.unconfirmed.saturating_add(lost);
    }

    /// Whether the period has ended, and its first record need not wait for reports any longer.
    pub(super) fn is_ripe(&self, now: Wall) -> bool {
        let waits_ms = if self.allowances.is_empty() { 0 } else { GRACE_MS };
        self.ended.is_some() && self.written_from().plus_ms(waits_ms) <= now
    }

    /// A limit that keeps no records still reports on its open window, so its periods stay as they are until then.
    fn written_from(&self) -> Wall {
        let end = if self.terms.labels.kept_ms == 0 { self.terms.window_end } else { self.until() };
        end.max(self.noticed)
    }

    /// The record of what is not written yet; `None` if that is nothing.
    pub(super) fn next_record(&self) -> Option<UsageRecord> {
        let doubt = figure(self.doubt()).saturating_sub(figure(self.written_doubt));
        let figures = self.unwritten.plus(UsageFigures { unconfirmed: doubt, ..UsageFigures::default() });
        let shows_grant = self.record.is_none() && self.terms.granted > 0 && self.row == self.from;
        (figures != UsageFigures::default() || shows_grant).then(|| UsageRecord {
            number: 0,
            corrects: self.record,
            labels: Arc::clone(&self.terms.labels),
            amount: self.terms.amount,
            granted: self.terms.granted,
            window_start: self.terms.window_start,
            window_end: self.terms.window_end,
            from: self.from,
            until: self.until(),
            row: self.row,
            ends_row: self.ends_row(),
            figures,
            restored_at: self.restored_at,
            note: None,
        })
    }

    fn due(&self) -> Wall {
        match self.ended {
            Some(_) if self.next_record().is_some() => self.written_from().plus_ms(GRACE_MS),
            Some((until, _)) if !self.allowances.is_empty() && self.counts.credit == 0 => {
                until.max(self.heard).plus_ms(LATE_MS)
            }
            _ => self.terms.window_end,
        }
    }
}

impl BookedAllowance {
    pub(super) const fn left(&self) -> u64 {
        self.granted.saturating_sub(self.spent)
    }
}
