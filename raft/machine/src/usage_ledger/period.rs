//! One subject's periods that can still change. Nothing here knows the registry: [`super::Bookkeeper`] opens and ends
//! periods.

use super::{
    book::BookTerms,
    record::{PeriodLabels, UsageFigures, UsageRecord, figure},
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

/// The periods of one subject that can still change, whichever way its use is counted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct AccountPeriods {
    /// Oldest first. Only the last can be open.
    pub(super) list: Vec<Period>,
    /// The end of the last monthly window that has ended with use, if the limit has billing days.
    pub(super) month_end: Wall,
    /// The number of each process's last report of use without tokens.
    pub(super) receipts: Vec<((NodeId, Incarnation), u64)>,
    /// The account stays until then, even without periods.
    pub(super) kept_until: Wall,
}

#[derive(Clone, Debug, PartialEq, Eq)]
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

impl AccountPeriods {
    pub(super) fn open(&self) -> Option<&Period> {
        self.list.last().filter(|period| period.ended.is_none())
    }

    pub(super) fn open_mut(&mut self) -> Option<&mut Period> {
        self.list.last_mut().filter(|period| period.ended.is_none())
    }

    /// The open period, if it goes on under these terms. Otherwise this ends it.
    pub(super) fn continued(&mut self, terms: &PeriodTerms, now: Wall) -> Option<&mut Period> {
        let open = self.open_mut()?;
        let (old, new, is_same_window) = (&open.terms.labels, &terms.labels, open.shares_counts(terms));
        if is_same_window && (&old.plan, &old.consumer) == (&new.plan, &new.consumer) {
            return Some(open);
        }
        open.end(now, if is_same_window { PeriodEnd::Regular } else { PeriodEnd::Edit });
        None
    }

    /// Ends all periods, because their consumer no longer exists.
    pub(super) fn end_with_consumer(&mut self, now: Wall) {
        for period in &mut self.list {
            period.end(period.until().min(now), PeriodEnd::Deletion);
        }
        self.month_end = Wall::default();
    }

    /// The consumer of the newest period.
    pub(super) fn consumer(&self) -> Option<&Name> {
        self.list.last()?.terms.labels.consumer.as_ref()
    }

    /// The end of the last monthly window with use that is over at `now`.
    pub(super) fn month_ended(&self, now: Wall) -> Wall {
        let months = self.list.iter().filter(|it| it.is_past_month(now) && it.has_use());
        months.map(|it| it.terms.window_end).fold(self.month_end, Wall::max)
    }

    /// Remembers that end beyond its period, for as long as it can shorten the next month.
    pub(super) fn keep_month_end(&mut self, end: Wall) {
        self.month_end = end;
        if end > Wall(0) {
            self.kept_until = self.kept_until.max(end.plus_ms(Window::Month.longest_ms()));
        }
    }

    /// The allowances that are not closed.
    pub(super) fn allowances(&self) -> impl Iterator<Item = &BookedAllowance> {
        self.list.iter().flat_map(|period| &period.allowances)
    }

    pub(super) fn add_figures(&mut self, place: usize, figures: UsageFigures) {
        if let Some(period) = self.list.get_mut(place) {
            period.unwritten = period.unwritten.plus(figures);
        }
    }

    /// How many of the oldest periods exceed [`PERIODS_MAX`].
    pub(super) const fn surplus(&self) -> usize {
        self.list.len().saturating_sub(PERIODS_MAX)
    }

    /// Gives up on the allowances of the periods that can wait for reports no longer, and returns them.
    pub(super) fn write_off_overdue(&mut self, now: Wall) -> Vec<BookedAllowance> {
        let surplus = self.surplus();
        let ended = self.list.iter_mut().enumerate().filter(|(_, it)| it.ended.is_some());
        let overdue = ended.filter(|(place, it)| *place < surplus || it.until().max(it.heard).plus_ms(LATE_MS) <= now);
        overdue.flat_map(|(_, period)| period.write_off(usize::MAX)).collect()
    }

    /// A period stays while it can change, and until a later one continues its window.
    pub(super) fn needs(&self, place: usize, now: Wall) -> bool {
        let Some([period, later @ ..]) = self.list.get(place..) else { return false };
        (now < period.terms.window_end && !later.iter().any(|later| period.shares_counts(&later.terms)))
            || !period.allowances.is_empty()
            || period.next_record().is_some()
    }

    /// The indexes that pass a test; `None` if all do.
    pub(super) fn select(&self, keeps: impl Fn(usize) -> bool) -> Option<Vec<usize>> {
        let all = 0..self.list.len();
        (!all.clone().all(&keeps)).then(|| all.filter(|place| keeps(*place)).collect())
    }

    /// Whether there is no reason to keep an account for them.
    pub(super) fn are_over(&self, now: Wall) -> bool {
        self.list.is_empty() && self.kept_until <= now
    }
}

/// Keeps the items with these indexes.
pub(super) fn keep_only<T>(items: &mut Vec<T>, kept: &[usize]) {
    let mut places = 0..;
    items.retain(|_| places.next().is_some_and(|place| kept.contains(&place)));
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
            allowances: Vec::new(),
            noticed: Wall(0),
            heard: Wall(0),
            restored_at: None,
        }
    }

    /// Takes the present terms of the same window.
    pub(super) fn renew(&mut self, terms: PeriodTerms) {
        let labels = if self.terms.labels == terms.labels { Arc::clone(&self.terms.labels) } else { terms.labels };
        self.terms = PeriodTerms { labels, window_start: self.terms.window_start, ..terms };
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

    /// Whether it belongs to a month from a billing day that is over at `now`.
    pub(super) fn is_past_month(&self, now: Wall) -> bool {
        let PeriodTerms { labels, window_end, has_billing_days, .. } = &self.terms;
        *has_billing_days && labels.window == Window::Month && *window_end <= now && !self.is_deleted()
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

    /// Gives up on the oldest allowances, and returns them. Their remainders stay unconfirmed.
    pub(super) fn write_off(&mut self, count: usize) -> Vec<BookedAllowance> {
        let before = self.doubt();
        let lost = self.allowances.drain(..count.min(self.allowances.len())).collect();
        let tokens = figure(before.saturating_sub(self.doubt()));
        self.unwritten.unconfirmed = self.unwritten.unconfirmed.saturating_add(tokens);
        lost
    }

    /// What its terms leave of the quota, a balance and the overage, after so much use of the first and the last.
    pub(super) fn pots(&self, quota: u64, balance: u64, overage: u64) -> [u64; 3] {
        let quota = self.terms.amount.unwrap_or(u64::MAX).saturating_sub(quota);
        [quota, balance, self.terms.overage_max.saturating_sub(overage)]
    }

    /// Terms that have only its window and unit.
    pub(super) fn window(&self) -> BookTerms {
        let labels = &self.terms.labels;
        BookTerms {
            window: Some(labels.window),
            end: self.terms.window_end,
            unit: labels.unit.clone(),
            ..BookTerms::default()
        }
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

    /// When it next changes by itself.
    pub(super) fn due(&self) -> Wall {
        match self.ended {
            Some(_) if self.next_record().is_some() => self.written_from().plus_ms(GRACE_MS),
            Some((until, _)) if !self.allowances.is_empty() => until.max(self.heard).plus_ms(LATE_MS),
            _ => self.terms.window_end,
        }
    }
}

impl BookedAllowance {
    pub(super) const fn left(&self) -> u64 {
        self.granted.saturating_sub(self.spent)
    }
}
