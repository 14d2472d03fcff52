//! Books use that no allowance covers: what a node admitted without the cluster, or beyond a shadow quota. Its period
//! is found by its time.

use super::{
    Bookkeeper,
    account::Counting,
    period::{Period, PeriodEnd, PeriodTerms},
    record::{UsageFigures, UsageRecord, figure, tokens},
};
use crate::{allowance::BucketId, isolation::LocalUse, name::Name, time::Wall};
use std::sync::Arc;

impl Bookkeeper<'_> {
    /// Books what a node admitted without the cluster in the window that ends at `end`.
    pub(crate) fn book_local(&mut self, id: &BucketId, end: Wall, used: u64, unconfirmed: u64) {
        if self.concerns(id) || self.buckets.ledger.records.subjects.contains_key(id) {
            let instant = Wall(end.0.saturating_sub(1));
            self.edit_any(id, |keeper, account| keeper.book_at(id, account, (instant, Some(end)), used, unconfirmed));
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
            let place = account.periods.list.iter().rposition(is_its).or_else(|| {
                let current = account.terms(keeper, id);
                let known = keeper.reopened(id, |it| it.window_end == end && it.until <= deleted, current.as_ref());
                let mut period = known.or_else(|| former_period(current?, consumer, end))?;
                period.end(period.until().min(deleted), PeriodEnd::Deletion);
                period.edits = keeper.edits(&id.limit);
                // The namesake's period began with the window, because no earlier one was known.
                for later in account.periods.list.iter_mut().filter(|it| it.row == period.row && it.record.is_none()) {
                    (later.from, later.row) =
                        (later.from.max(period.until()), period.until().max(period.row.plus_ms(1)));
                }
                account.add_past(keeper, id, period);
                Some(0)
            });
            place.into_iter().for_each(|place| keeper.add_uncovered(id, account, place, local.used, local.unconfirmed));
        });
    }

    /// Books use beyond a shadow quota for the period in which it was admitted, even if the next has not been opened.
    pub(super) fn book_timed(&mut self, id: &BucketId, account: &mut dyn Counting, at: Wall, used: u64) {
        let periods = account.periods();
        let is_past = used > 0 && at < periods.open().map_or_else(|| self.last_end(id, periods), |open| open.from);
        let listed = periods.list.iter().rposition(|it| is_past && (it.from..it.until()).contains(&at));
        let place = listed.or_else(|| {
            let current = is_past.then(|| account.terms(self, id))?;
            let period = self.reopened(id, |it| (it.from..it.until).contains(&at), current.as_ref())?;
            account.add_past(self, id, Period { edits: self.edits(&id.limit), ..period });
            Some(0)
        });
        match place {
            Some(place) => self.add_uncovered(id, account, place, used, 0),
            None => self.book_in_minute(id, account, at.0 / 60_000, used),
        }
    }

    /// The same for the last period that had begun by the end of a minute.
    pub(super) fn book_in_minute(&mut self, id: &BucketId, account: &mut dyn Counting, minute: u64, used: u64) {
        self.book_at(id, account, (Wall(minute.saturating_add(1).saturating_mul(60_000) - 1), None), used, 0);
    }

    /// Books use that no allowance covers, for the last period that had begun at `instant`. If the end of its window is
    /// known, only such a period will do.
    fn book_at(
        &mut self,
        id: &BucketId,
        account: &mut dyn Counting,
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
        let current = account.terms(self, id);
        let place = match current.as_ref().filter(|terms| fits(terms.window_start, terms.window_end)) {
            Some(_) if account.periods().open().is_none_or(|open| open.from <= instant) => account.open(self, id),
            _ => account.periods().list.iter().rposition(|period| fits(period.from, period.terms.window_end)),
        };
        let place = place.or_else(|| {
            let known = self.reopened(id, |it| fits(it.from, it.window_end), current.as_ref());
            let mut period = known.or_else(|| past_period(current?, instant))?;
            period.edits = self.edits(&id.limit);
            account.add_past(self, id, period);
            Some(0)
        });
        place.into_iter().for_each(|place| self.add_uncovered(id, account, place, used, unconfirmed));
    }

    fn add_uncovered(&self, id: &BucketId, account: &mut dyn Counting, place: usize, used: u64, unconfirmed: u64) {
        account.add_uncovered(self, id, place, (used, unconfirmed));
        let figures = UsageFigures { unconfirmed: figure(unconfirmed), ..UsageFigures::default() };
        account.periods().add_figures(place, figures);
    }

    /// The use of the quota, the overage and all use in the records of a row, with the figures that are `unwritten`.
    pub(super) fn row_use(
        &self,
        id: &BucketId,
        row: (Wall, Wall),
        unwritten: impl Iterator<Item = UsageFigures>,
    ) -> [u64; 3] {
        let of_row = self.buckets.ledger.records.of(id).filter(|it| (it.window_end, it.row) == row);
        let sum = of_row.map(|it| it.figures).chain(unwritten).fold(UsageFigures::default(), UsageFigures::plus);
        let total = tokens(sum.used.saturating_add(sum.estimated));
        let others = tokens(sum.overage.saturating_add(sum.credit_used).saturating_add(sum.credit_estimated));
        [total.saturating_sub(others), tokens(sum.overage), total]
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
