//! Turns the usage of earlier feature levels into records and open periods, a few subjects in each entry. A subject that
//! is used before its turn is imported then.

use super::{CountedAccount, WindowCounts};
use crate::{
    allowance::BucketId,
    limit::Window,
    time::Wall,
    usage::WindowUsage,
    usage_ledger::{
        Bookkeeper,
        account::Counting,
        keeper::kept_ms,
        period::{BookedAllowance, Period, PeriodTerms},
        record::{PeriodLabels, UsageFigures, UsageRecord, figure},
    },
};
use std::{collections::BTreeSet, sync::Arc};

/// Imports up to `most` subjects.
pub(in crate::usage_ledger) fn import_next(keeper: &mut Bookkeeper<'_>, most: usize) {
    let Some(next) = keeper.buckets.ledger.counters.importing.clone() else { return };
    let open = keeper.buckets.buckets.range(next.clone()..).map(|(id, _)| id).take(most.saturating_add(1));
    let closed = keeper.buckets.usage.histories.range(next..).map(|(id, _)| id).take(most.saturating_add(1));
    let mut ids = open.chain(closed).cloned().collect::<BTreeSet<BucketId>>().into_iter();
    for id in ids.by_ref().take(most) {
        let is_quota = keeper.buckets.buckets.get(&id).is_some_and(|bucket| bucket.is_quota());
        if is_quota || keeper.buckets.usage.histories.contains_key(&id) {
            keeper.touch(&id);
        }
    }
    keeper.buckets.ledger.counters.importing = ids.next();
}

impl Bookkeeper<'_> {
    /// The account of a subject that has none.
    pub(super) fn import(&mut self, id: &BucketId) -> CountedAccount {
        let mut account = CountedAccount::default();
        if !self.buckets.ledger.awaits_import(id) {
            return account;
        }
        let (rows, window) = self.buckets.metered_windows(&*self.registry, id, self.at);
        let promised = self.buckets.usage.histories.remove(id).map_or(Wall(0), |history| history.kept_until);
        let terms = account.terms(self, id);
        let own_ms = kept_ms(self.registry, &id.limit, window.unwrap_or(Window::Month));
        for row in rows.into_iter().filter(WindowUsage::has_use) {
            match terms.clone().filter(|terms| row.closed.is_none() && terms.window_end == row.end) {
                Some(terms) => account.push(self.open_period(id, terms, &row)),
                // No row expires before the history that held it would have.
                None if own_ms > 0 || promised > Wall(0) => {
                    let kept_ms = own_ms.max(promised.0.saturating_sub(row.end.0).next_multiple_of(own_ms.max(1)));
                    self.buckets.ledger.append(self.registry, id, record_of(&row, kept_ms, self.at.wall));
                }
                None => {}
            }
        }
        account
    }

    fn open_period(&self, id: &BucketId, terms: PeriodTerms, row: &WindowUsage) -> (Period, WindowCounts) {
        let mut period = Period::new(terms, row.start, self.edits(&id.limit));
        let bucket = self.buckets.peek_quota(&*self.registry, self.at, id);
        let counted = bucket.as_ref().map_or(0, |bucket| bucket.quota_use().used.min(row.used));
        if let Some(bucket) = &bucket {
            let own = bucket.allowances().iter().filter(|(number, _)| bucket.is_of_this_window(*number));
            period.allowances = own.map(|(number, allowance)| BookedAllowance::of(number, allowance)).collect();
        }
        let figures = figures_of(row);
        let unconfirmed = figures.unconfirmed.saturating_sub(figure(period.doubt())).max(0);
        period.unwritten = UsageFigures { unconfirmed, ..figures };
        (period, WindowCounts { quota: counted, total: counted, ..WindowCounts::default() })
    }
}

fn record_of(row: &WindowUsage, kept_ms: u64, now: Wall) -> UsageRecord {
    let length = row.end.0.saturating_sub(row.start.0);
    let shorter = [Window::Minute, Window::Hour, Window::Day, Window::Week];
    let is_it = |window: &Window| length <= window.longest_ms() && window.start(row.end) == row.end;
    let window = shorter.into_iter().find(is_it).unwrap_or(Window::Month);
    let labels = PeriodLabels { unit: None, consumer: None, plan: row.plan.clone(), is_known: false, window, kept_ms };
    UsageRecord {
        number: 0,
        corrects: None,
        labels: Arc::new(labels),
        amount: None,
        granted: row.granted,
        window_start: row.start,
        window_end: row.end,
        from: row.start,
        until: row.until().min(now).max(row.start),
        row: row.start,
        ends_row: row.until().min(now) < row.end,
        figures: figures_of(row),
        restored_at: None,
        note: None,
    }
}

fn figures_of(row: &WindowUsage) -> UsageFigures {
    let unconfirmed = figure(row.unconfirmed.saturating_add(row.held).saturating_add(row.forgiven));
    UsageFigures { used: figure(row.used), unconfirmed, forgiven: figure(row.forgiven), ..UsageFigures::default() }
}
