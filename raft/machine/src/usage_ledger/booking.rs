//! Books the nodes' reports, and remembers to which period each new allowance belongs.

use super::{
    Bookkeeper,
    period::{BookedAllowance, LATE_MS, Period, PeriodEnd, PeriodTerms, UsageAccount, WindowCounts},
    record::{UsageFigures, figure, tokens},
};
use crate::{
    allowance::{Acquire, AcquireReply, BucketId},
    bucket::{AllowanceId, BucketReport, Incarnation, QuotaReport, Spent, UseReport},
    cap::{
        ACQUIRES_PER_ENTRY_MAX, ALLOWANCES_PER_BUCKET_MAX, BUCKETS_MAX, REPORTS_PER_ACQUIRE_MAX, SUBJECT_BYTES_MAX,
        WANTS_PER_ACQUIRE_MAX,
    },
    member::NodeId,
    time::Wall,
};

/// Unclosed allowances of one period. At the cap, the oldest stays unconfirmed.
pub(super) const BOOKED_MAX: usize = 2 * ALLOWANCES_PER_BUCKET_MAX;
/// Processes whose last report of use without tokens one account remembers.
pub(super) const USE_RECEIPTS_MAX: usize = 256;

impl Bookkeeper<'_> {
    /// Books the reports of an entry, before the meter serves it.
    pub(crate) fn book_reports(&mut self, acquires: &[Acquire]) {
        for acquire in acquires.iter().take(ACQUIRES_PER_ENTRY_MAX) {
            let reports = acquire.reports.get(..REPORTS_PER_ACQUIRE_MAX).unwrap_or(&acquire.reports);
            for of_bucket in reports.chunk_by(|(one, _), (other, _)| one == other) {
                let Some((id, _)) = of_bucket.first().filter(|(id, _)| self.concerns(id)) else { continue };
                self.edit(id, |keeper, account| {
                    of_bucket.iter().for_each(|(_, spent)| keeper.book(id, account, acquire, spent.meaning()));
                });
            }
        }
        let wants =
            acquires.iter().take(ACQUIRES_PER_ENTRY_MAX).flat_map(|it| it.wants.iter().take(WANTS_PER_ACQUIRE_MAX));
        for part in wants.filter(|want| want.is_sound()).flat_map(|want| &want.parts) {
            if self.is_quota(&part.bucket) {
                self.prepare(&part.bucket);
            }
        }
    }

    /// Files the allowances that the meter has granted in this entry, whose ids start at `first`.
    pub(crate) fn book_grants(&mut self, answers: &[AcquireReply], first: AllowanceId) {
        for answer in answers {
            let grants = answer.grants.iter().filter(|grant| grant.amount > 0).map(|it| (&it.bucket, it.allowance));
            for (id, number) in grants.chain(answer.shares.iter().map(|it| (&it.bucket, it.share))) {
                let bucket = (number >= first && self.is_quota(id)).then(|| self.buckets.buckets.get(id)).flatten();
                let Some(allowance) = bucket.and_then(|bucket| bucket.allowances().get(number)) else { continue };
                let booked = BookedAllowance::of(number, allowance);
                self.edit(id, |keeper, account| {
                    let place = keeper.open(id, account);
                    let had_credit =
                        place.is_some_and(|place| keeper.balance(id, account, place) > account.credit_taken());
                    let period = place.and_then(|place| account.periods.get_mut(place));
                    // A request that is in the entry twice gets the same reply twice.
                    if let Some(period) = period.filter(|it| it.allowances.iter().all(|known| known.id != number)) {
                        period.write_off((period.allowances.len() + 1).saturating_sub(BOOKED_MAX));
                        period.allowances.reserve_exact(1);
                        period.allowances.push(BookedAllowance {
                            amount: period.terms.amount.unwrap_or(u64::MAX),
                            had_credit,
                            ..booked
                        });
                    }
                });
            }
        }
    }

    /// Books what a node admitted without the cluster in the window that ends at `end`.
    pub(crate) fn book_local(&mut self, id: &BucketId, end: Wall, used: u64, unconfirmed: u64) {
        if self.concerns(id) || self.buckets.ledger.records.subjects.contains_key(id) {
            let instant = Wall(end.0.saturating_sub(1));
            self.edit(id, |keeper, account| keeper.book_at(id, account, (instant, Some(end)), used, unconfirmed));
        }
    }

    fn is_quota(&self, id: &BucketId) -> bool {
        self.registry.limits.get(&id.limit).is_some_and(|limit| limit.rule.window().is_some())
    }

    fn concerns(&self, id: &BucketId) -> bool {
        let ledger = &self.buckets.ledger;
        let has_room = ledger.accounts.len() < 2 * BUCKETS_MAX && id.subject.len() <= SUBJECT_BYTES_MAX;
        (has_room && self.is_quota(id)) || ledger.accounts.contains_key(id) || ledger.awaits_import(id)
    }

    fn book(&mut self, id: &BucketId, account: &mut UsageAccount, asker: &Acquire, report: BucketReport) {
        let process = (asker.node, asker.incarnation);
        let number = match report {
            BucketReport::Used { allowance, .. }
            | BucketReport::Closed { allowance, .. }
            | BucketReport::Held { allowance, .. }
            | BucketReport::Use(UseReport::Served { allowance, .. } | UseReport::Estimated { allowance, .. }) => {
                allowance
            }
            BucketReport::Quota(QuotaReport::Void { first, last }) => {
                let is_void = |it: &BookedAllowance| it.process == process && (first..=last).contains(&it.request);
                account.periods.iter_mut().for_each(|period| period.allowances.retain(|it| !is_void(it)));
                return;
            }
            BucketReport::Use(UseReport::Uncovered { number, minute, tokens }) => {
                if self.is_new_report(account, process, number) {
                    let instant = Wall(minute.saturating_add(1).saturating_mul(60_000) - 1);
                    self.book_at(id, account, (instant, None), tokens, 0);
                }
                return;
            }
            BucketReport::NoShare
            | BucketReport::Quota(_)
            | BucketReport::Plan(_)
            | BucketReport::Stopped { .. }
            | BucketReport::Places(_) => {
                return;
            }
        };
        let is_meant = |it: &BookedAllowance| it.id == number && it.process == process;
        let Some(place) = account.periods.iter().position(|period| period.allowances.iter().any(is_meant)) else {
            return;
        };
        let Some(period) = account.periods.get_mut(place) else { return };
        let new = period.allowances.iter_mut().find(|it| is_meant(it)).map(|it| it.book(report)).unwrap_or_default();
        let from = period.allowances.iter().copied().find(is_meant);
        if matches!(report, BucketReport::Closed { .. }) {
            period.allowances.retain(|it| !is_meant(it));
            period.allowances.shrink_to_fit();
        }
        if period.ended.is_some() {
            period.heard = self.at.wall;
        }
        // Use that a deleted balance has admitted is paid for, and must not become overage.
        let was_prepaid = from.is_some_and(|it| it.had_credit) && self.has_lost_balance(id, account, place);
        let balance = if was_prepaid { u64::MAX } else { self.balance(id, account, place) };
        let reclaimed = account.add_use(place, new, balance, from);
        self.registry.adjustments.refund_credit(id, reclaimed, Wall(u64::MAX), self.at.wall);
    }

    fn is_new_report(&self, account: &mut UsageAccount, process: (NodeId, Incarnation), number: u64) -> bool {
        if account.receipts.iter().any(|(of, last)| *of == process && *last >= number) {
            return false;
        }
        account.receipts.retain(|(of, _)| *of != process);
        account.receipts.drain(..(account.receipts.len() + 1).saturating_sub(USE_RECEIPTS_MAX));
        account.receipts.push((process, number));
        account.kept_until = account.kept_until.max(self.at.wall.plus_ms(LATE_MS));
        true
    }

    /// Books use that no allowance covers, for the last period that had begun at `instant`. If the end of its window is
    /// known, only such a period will do.
    fn book_at(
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
            let mut period = self.reopened(id, fits, current.as_ref()).or_else(|| past_period(current?, instant))?;
            period.edits = self.edits(&id.limit);
            account.periods.insert(0, period);
            Some(0)
        });
        if let Some(place) = place {
            account.add_use(place, (used, 0), self.balance(id, account, place), None);
            if let Some(period) = account.periods.get_mut(place) {
                period.unwritten.unconfirmed = period.unwritten.unconfirmed.saturating_add(figure(unconfirmed));
            }
        }
    }

    /// The period of the last record that `fits`, so that more use can be added to it as a correction.
    fn reopened(&self, id: &BucketId, fits: impl Fn(Wall, Wall) -> bool, now: Option<&PeriodTerms>) -> Option<Period> {
        let records = &self.buckets.ledger.records;
        let record = records.of(id).filter(|it| it.corrects.is_none() && fits(it.from, it.window_end)).last()?;
        let of_row = records.of(id).filter(|it| (it.window_end, it.row) == (record.window_end, record.row));
        let sum = of_row.map(|it| it.figures).fold(UsageFigures::default(), UsageFigures::plus);
        let total = tokens(sum.used.saturating_add(sum.estimated));
        let others = tokens(sum.overage.saturating_add(sum.credit_used).saturating_add(sum.credit_estimated));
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
            counts: WindowCounts {
                quota: total.saturating_sub(others),

                overage: tokens(sum.overage),
                total,
                ..WindowCounts::default()
            },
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

impl BookedAllowance {
    pub(super) const fn of(id: AllowanceId, allowance: &crate::bucket::Allowance) -> Self {
        Self {
            id,
            process: (allowance.node, allowance.incarnation),
            request: allowance.request,
            granted: allowance.granted,
            spent: allowance.spent,
            used: allowance.spent,
            estimated: 0,
            is_itemized: false,
            amount: 0,
            had_credit: false,
        }
    }

    /// Takes a report, and returns the measured and the estimated use that are new in it.
    fn book(&mut self, report: BucketReport) -> (u64, u64) {
        let before = *self;
        match report {
            BucketReport::Closed { spent: Spent::NEVER_HELD, .. } => {}
            BucketReport::Used { spent, .. } | BucketReport::Closed { spent, .. } => {
                self.spent = self.spent.max(spent.min(self.granted));
                if !self.is_itemized {
                    self.used = self.used.max(self.spent);
                }
            }
            BucketReport::Held { kept, .. } => self.granted = kept.max(self.spent).min(self.granted),
            BucketReport::Use(UseReport::Served { used, .. }) => {
                (self.used, self.is_itemized) = (self.used.max(used), true)
            }
            BucketReport::Use(UseReport::Estimated { tokens, .. }) => self.estimated = self.estimated.max(tokens),
            _ => {}
        }
        (self.used - before.used, self.estimated - before.estimated)
    }
}
