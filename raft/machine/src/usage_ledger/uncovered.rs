//! Books use that no allowance covers: what a node admitted without the cluster, or beyond a shadow quota. Its period
//! is found by its time.

use super::{
    Bookkeeper,
    before_accounts::WindowCounts,
    book::add,
    period::{Period, PeriodEnd, PeriodTerms, UsageAccount},
    record::{UsageFigures, UsageRecord, figure, tokens},
    spans::FoldedSpan,
};
use crate::{allowance::BucketId, bucket::AllowanceId, isolation::LocalUse, name::Name, time::Wall};
use std::sync::Arc;

impl Bookkeeper<'_> {
    /// Books what a node admitted without the cluster in the window that ends at `end`.
    pub(crate) fn book_local(&mut self, id: &BucketId, end: Wall, used: u64, unconfirmed: u64) {
        if self.concerns(id) || self.buckets.ledger.records.subjects.contains_key(id) {
            let instant = Wall(end.0.saturating_sub(1));
            self.edit(id, |keeper, account| keeper.book_at(id, account, (instant, Some(end)), used, unconfirmed));
            if self.keeps_books() && self.at.wall < end {
                self.refresh_bucket(id);
            }
        }
    }

    /// The same for use whose consumer or limit was deleted at `deleted`. A namesake neither pays for it nor loses room.
    pub(crate) fn book_former(&mut self, local: &LocalUse, consumer: Option<Name>, deleted: Wall) {
        let (id, end) = (&local.bucket, local.window_end);
        if !self.concerns(id) && !self.buckets.ledger.records.subjects.contains_key(id) {
            return;
        }
        self.edit(id, |keeper, account| {
            let is_its = |it: &Period| {
                it.is_deleted() && it.terms.window_end == end && it.until() <= deleted.max(it.terms.window_start)
            };
            let place = account.periods.iter().rposition(is_its).or_else(|| {
                let current = keeper.terms(id, account);
                let known = keeper.reopened(id, |it| it.window_end == end && it.until <= deleted, current.as_ref());
                let mut period = known.or_else(|| former_period(current?, consumer, end))?;
                period.end(period.until().min(deleted), PeriodEnd::Deletion);
                period.edits = keeper.edits(&id.limit);
                // The namesake's period began with the window, because no earlier one was known.
                for later in account.periods.iter_mut().filter(|it| it.row == period.row && it.record.is_none()) {
                    (later.from, later.row) =
                        (later.from.max(period.until()), period.until().max(period.row.plus_ms(1)));
                }
                Some(account.add_past(period))
            });
            place.into_iter().for_each(|place| keeper.add_uncovered(id, account, place, local.used, local.unconfirmed));
        });
    }

    /// Books use that no allowance covers, for the last period that had begun at `instant`. If the end of its window is
    /// known, only such a period will do.
    pub(super) fn book_at(
        &mut self,
        id: &BucketId,
        account: &mut UsageAccount,
        (instant, end): (Wall, Option<Wall>),
        used: u64,
        unconfirmed: u64,
    ) {
        if used == 0 && unconfirmed == 0 {
            return;
        }
        let instant = instant.min(self.at.wall);
        let fits =
            |from: Wall, window_end: Wall| from <= instant && end.map_or(instant < window_end, |it| it == window_end);
        let current = self.terms(id, account);
        let place = match current.as_ref().filter(|terms| fits(terms.window_start, terms.window_end)) {
            Some(_) if account.open().is_none_or(|open| open.from <= instant) => self.open(id, account),
            _ => account.periods.iter().rposition(|period| fits(period.from, period.terms.window_end)),
        };
        let place = place.or_else(|| {
            let known = self.reopened(id, |it| fits(it.from, it.window_end), current.as_ref());
            let mut period = known.or_else(|| past_period(current?, instant))?;
            period.edits = self.edits(&id.limit);
            Some(account.add_past(period))
        });
        place.into_iter().for_each(|place| self.add_uncovered(id, account, place, used, unconfirmed));
    }

    fn add_uncovered(&self, id: &BucketId, account: &mut UsageAccount, place: usize, used: u64, unconfirmed: u64) {
        let is_added = account.post(|spans| {
            let span = spans.spans_mut().rfind(|span| span.is_of(place));
            span.map(|span| (span.add_use((used, 0)), add(&mut span.lost, unconfirmed))).is_some()
        });
        match is_added {
            Some(true) => {}
            Some(false) => self.add_to_folded(id, account, place, used),
            None => _ = account.add_use(place, (used, 0), self.balance(id, account, place), None),
        }
        account.add_figures(place, UsageFigures { unconfirmed: figure(unconfirmed), ..UsageFigures::default() });
    }

    /// For a period whose spans are folded, only the figures of its row tell what it had left.
    fn add_to_folded(&self, id: &BucketId, account: &mut UsageAccount, place: usize, used: u64) {
        let Some((period, spans)) = account.periods.get(place).zip(account.spans.as_ref()) else { return };
        let row = (period.terms.window_end, period.row);
        let unwritten = account.periods.iter().filter(|it| (it.terms.window_end, it.row) == row).map(|it| it.unwritten);
        let has_balance = !self.has_lost_balance(id, account, place);
        let pots = period.pots(self.row_counts(id, row, unwritten), if has_balance { spans.base.balance } else { 0 });
        let is_counted = !period.is_deleted() && period.window().is_same_window(&spans.open.terms);
        let mut span = FoldedSpan { pots, bills_overage: true, ..FoldedSpan::default() };
        let late = account.post(|spans| {
            spans.add_late_use(&mut span, is_counted.then_some(AllowanceId::MAX), has_balance, (used, 0)).0
        });
        account.add_figures(place, late.unwrap_or_default());
    }

    /// The counts that the records of a row add up to, with the figures that are `unwritten`.
    fn row_counts(
        &self,
        id: &BucketId,
        row: (Wall, Wall),
        unwritten: impl Iterator<Item = UsageFigures>,
    ) -> WindowCounts {
        let of_row = self.buckets.ledger.records.of(id).filter(|it| (it.window_end, it.row) == row);
        let sum = of_row.map(|it| it.figures).chain(unwritten).fold(UsageFigures::default(), UsageFigures::plus);
        let total = tokens(sum.used.saturating_add(sum.estimated));
        let others = tokens(sum.overage.saturating_add(sum.credit_used).saturating_add(sum.credit_estimated));
        WindowCounts {
            quota: total.saturating_sub(others),
            overage: tokens(sum.overage),
            total,
            ..WindowCounts::default()
        }
    }

    /// The period of the last record that `fits`, so that more use can be added to it as a correction.
    fn reopened(
        &self,
        id: &BucketId,
        fits: impl Fn(&UsageRecord) -> bool,
        now: Option<&PeriodTerms>,
    ) -> Option<Period> {
        let records = &self.buckets.ledger.records;
        let record = records.of(id).filter(|it| it.corrects.is_none() && fits(it)).last()?;
        let counts =
            (!self.keeps_books()).then(|| self.row_counts(id, (record.window_end, record.row), std::iter::empty()));
        let terms = PeriodTerms {
            labels: record.labels,
            window_start: record.window_start,
            window_end: record.window_end,
            amount: record.amount,
            granted: record.granted,
            overage_max: now.map_or(0, |terms| terms.overage_max),
            has_billing_days: false,
        };
        Some(Period {
            row: record.row,
            ended: Some((record.until, if record.ends_row { PeriodEnd::Deletion } else { PeriodEnd::Regular })),
            record: Some(record.number),
            counts: counts.unwrap_or_default().into(),
            restored_at: record.restored_at,
            ..Period::new(terms, record.from, 0)
        })
    }
}

/// A period for a window that had no other use, under the terms of today.
fn past_period(terms: PeriodTerms, instant: Wall) -> Option<Period> {
    let window = terms.labels.window.ending_at(terms.window_end);
    let (window_start, window_end) = (window.start(instant), window.end(instant));
    let amount = terms.amount.map(|amount| amount.saturating_sub(terms.granted));
    let terms = PeriodTerms { window_start, window_end, amount, granted: 0, ..terms };
    let mut period = Period::new(terms, window_start, 0);
    period.end(window_end, PeriodEnd::Regular);
    Some(period)
}

/// A period for a deleted payer of which nothing else is known, so that none of its use is overage.
fn former_period(mut terms: PeriodTerms, consumer: Option<Name>, window_end: Wall) -> Option<Period> {
    let labels = Arc::make_mut(&mut terms.labels);
    (labels.plan, labels.consumer) = (None, consumer.or(labels.consumer.take()));
    past_period(PeriodTerms { window_end, amount: None, ..terms }, Wall(window_end.0.saturating_sub(1)))
}
