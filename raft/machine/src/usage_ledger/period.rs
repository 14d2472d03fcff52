//! One subject's periods that can still change. Nothing here knows the registry: [`super::Bookkeeper`] opens and ends
//! periods.

use super::{
    before_accounts::{OvertakenUse, WindowCounts},
    record::{PeriodLabels, UsageFigures, UsageRecord, figure},
    spans::AccountSpans,
    sparse::Sparse,
};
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
pub(super) const GRACE_MS: u64 = 10_000;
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
    /// Only without a book.
    pub(super) overtaken: Option<Box<OvertakenUse>>,
    /// The account stays until then, even without periods.
    pub(super) kept_until: Wall,
    /// The book, from [`crate::Feature::Accounts`] on. Serialized separately.
    #[serde(skip)]
    pub(super) spans: Option<Box<AccountSpans>>,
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
    /// Only without a book. Kept in the last period of the window: see [`UsageAccount::counting`].
    pub(super) counts: Sparse<WindowCounts>,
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
    /// The included amount at the grant, and whether there was credit. Read only without a book.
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
        let has_use = |it: &&Period| match self.spans {
            Some(_) => it.has_use(),
            None => it.record.is_some() || it.counts.total > 0 || !it.allowances.is_empty(),
        };
        let is_month =
            |it: &Period| it.terms.has_billing_days && it.terms.labels.window == Window::Month && !it.is_deleted();
        let months = self.periods.iter().filter(|it| it.terms.window_end <= now && is_month(it)).filter(has_use);
        months.map(|it| it.terms.window_end).fold(self.month_end, Wall::max)
    }

    /// The credit that is taken, but not yet deducted in the registry.
    pub(super) fn credit_taken(&self) -> u64 {
        let of_book = self.spans.as_ref().map_or(0, |spans| spans.book().credit);
        self.periods.iter().map(|period| period.counts.credit).fold(of_book, u64::saturating_add)
    }

    /// When the account next changes by itself.
    pub(super) fn due(&self) -> Wall {
        let of_periods = || self.periods.iter().map(Period::due).min().unwrap_or(self.kept_until);
        self.spans.as_ref().map_or_else(of_periods, |spans| spans.due)
    }

    /// Sets that time for an account with a book.
    pub(super) fn schedule(&mut self, now: Wall) {
        let times = self.periods.iter().map(Period::due).filter(|due| now < *due).chain(self.book_due(now));
        let due = times.min().unwrap_or_else(|| self.kept_until.max(now.plus_ms(GRACE_MS)));
        self.spans.iter_mut().for_each(|spans| spans.due = due);
    }

    /// The allowances that are not closed.
    pub(super) fn allowances(&self) -> impl Iterator<Item = &BookedAllowance> {
        self.periods.iter().flat_map(|period| &period.allowances)
    }

    pub(super) fn add_figures(&mut self, place: usize, figures: UsageFigures) {
        if let Some(period) = self.periods.get_mut(place) {
            period.unwritten = period.unwritten.plus(figures);
        }
    }

    /// Adds a period that has ended, and returns its index.
    pub(super) fn add_past(&mut self, period: Period) -> usize {
        self.periods.insert(0, period);
        self.spans.iter_mut().for_each(|spans| spans.renumber(|old| Some(old + 1)));
        0
    }

    /// Keeps the periods whose index passes the test.
    pub(super) fn keep_periods(&mut self, keeps: impl Fn(&Self, usize) -> bool) {
        if (0..self.periods.len()).all(|place| keeps(self, place)) {
            return;
        }
        let kept: Vec<usize> = (0..self.periods.len()).filter(|place| keeps(self, *place)).collect();
        let mut places = 0..;
        self.periods.retain(|_| places.next().is_some_and(|place| kept.contains(&place)));
        self.spans.iter_mut().for_each(|spans| spans.renumber(|old| kept.binary_search(&old).ok()));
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
            counts: Sparse::default(),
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

    /// Whether it has or may have use, or continues a period of its window.
    pub(super) fn has_use(&self) -> bool {
        self.record.is_some()
            || self.unwritten != UsageFigures::default()
            || !self.allowances.is_empty()
            || self.row < self.from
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
    pub(super) fn write_off(&mut self, count: usize, spans: &mut Option<Box<AccountSpans>>) {
        let before = self.doubt();
        for lost in self.allowances.drain(..count.min(self.allowances.len())) {
            spans.iter_mut().for_each(|spans| spans.lose(lost.id, lost.left()));
        }
        let lost = figure(before.saturating_sub(self.doubt()));
        self.unwritten.unconfirmed = self.unwritten.unconfirmed.saturating_add(lost);
    }

    /// Whether the period has ended, and its first record need not wait for reports any longer.
    pub(super) fn is_ripe(&self, is_folded: bool, now: Wall) -> bool {
        let waits_ms = if self.allowances.is_empty() && is_folded { 0 } else { GRACE_MS };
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
