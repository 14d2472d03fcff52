//! An account without a book, and how it divides use.

use crate::{
    allowance::BucketId,
    bucket::{AllowanceId, Bucket},
    plan::SubjectLimit,
    time::Wall,
    usage_ledger::{
        Bookkeeper,
        account::Counting,
        period::{AccountPeriods, BookedAllowance, Period, PeriodEnd, PeriodTerms, keep_only},
        record::{UsageFigures, figure, tokens},
    },
};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::usage_ledger) struct CountedAccount {
    pub(in crate::usage_ledger) periods: AccountPeriods,
    /// One for each period. Those of a window are kept for its last period: see [`Self::counting`].
    pub(super) counts: Vec<WindowCounts>,
    pub(super) overtaken: Option<Box<OvertakenUse>>,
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

impl Counting for CountedAccount {
    fn periods(&mut self) -> &mut AccountPeriods {
        &mut self.periods
    }

    fn terms(&self, keeper: &Bookkeeper<'_>, id: &BucketId) -> Option<PeriodTerms> {
        let (now, current) = (keeper.at.wall, keeper.buckets.current_quota(&*keeper.registry, keeper.at, id)?);
        // The meter stays in a window that has ended until its last allowances have.
        let rule = if now < current.bucket.window_end() { current.bucket.rule() } else { current.subject.limit.rule };
        Some(keeper.period_terms(id, &self.periods, (rule.window()?, self.month_ended(now)), &current.subject))
    }

    fn open(&mut self, keeper: &mut Bookkeeper<'_>, id: &BucketId) -> Option<usize> {
        let terms = self.terms(keeper, id)?;
        // A node may still ask for a consumer that has just been deleted.
        let is_gone = self.periods.list.last().is_some_and(|last| {
            let lacks_payer = last.terms.labels.consumer.is_some() && terms.labels.consumer.is_none();
            last.is_deleted() && lacks_payer && keeper.is_current(id, last)
        });
        match self.periods.continued(&terms, keeper.at.wall) {
            Some(open) => open.renew(terms),
            None if is_gone => {}
            None => {
                let period = keeper.new_period(id, &self.periods, terms);
                let counts = keeper.continue_counts(id, self, &period);
                self.push((period, counts));
            }
        }
        self.periods.list.len().checked_sub(1)
    }

    fn add_past(&mut self, keeper: &Bookkeeper<'_>, id: &BucketId, period: Period) {
        let recorded = |_| keeper.row_use(id, (period.terms.window_end, period.row), std::iter::empty());
        let [quota, overage, total] = period.record.map(recorded).unwrap_or_default();
        self.counts.insert(0, WindowCounts { quota, overage, total, ..WindowCounts::default() });
        self.periods.list.insert(0, period);
    }

    fn add_allowance(&mut self, keeper: &Bookkeeper<'_>, id: &BucketId, place: usize, allowance: BookedAllowance) {
        let had_credit = keeper.balance(id, self, place) > self.credit_taken();
        if let Some(period) = self.periods.list.get_mut(place) {
            period.add_allowance(BookedAllowance { had_credit, ..allowance });
        }
    }

    fn add_reported(
        &mut self,
        keeper: &mut Bookkeeper<'_>,
        id: &BucketId,
        (place, from): (usize, BookedAllowance),
        new: (u64, u64),
    ) {
        // Use that a deleted balance has admitted is paid for, and must not become overage.
        let was_prepaid = from.had_credit && keeper.has_lost_balance(id, self.periods.list.get(place));
        let balance = if was_prepaid { u64::MAX } else { keeper.balance(id, self, place) };
        let reclaimed = self.add_use(place, new, balance, Some(from));
        keeper.registry.adjustments.refund_credit(id, reclaimed, Wall(u64::MAX), keeper.at.wall);
    }

    fn add_uncovered(&mut self, keeper: &Bookkeeper<'_>, id: &BucketId, place: usize, (used, _): (u64, u64)) {
        self.add_use(place, (used, 0), keeper.balance(id, self, place), None);
    }
}

impl Bookkeeper<'_> {
    pub(super) fn deduct_credit(&mut self, id: &BucketId, account: &mut CountedAccount) {
        let unit = self.registry.terms_of(&id.limit).unit.clone();
        let deleted = self.buckets.ledger.marks.get(&id.limit).map_or(0, |marks| marks.deleted);
        // The meter does not count use from before a reset.
        let before_reset = account.overtaken.as_mut().map_or(0, |it| std::mem::take(&mut it.counts.credit));
        self.registry.adjustments.spend_credit(id, before_reset, self.at.wall);
        for (period, counts) in account.periods.list.iter().zip(&mut account.counts).filter(|(_, it)| it.credit > 0) {
            if matches!(period.ended, Some((_, PeriodEnd::Edit | PeriodEnd::Deletion)))
                || period.terms.window_end <= self.at.wall
            {
                let taken = std::mem::take(&mut counts.credit);
                counts.settled = counts.settled.saturating_add(taken);
                // Otherwise the balance that it was taken from no longer exists.
                if period.terms.labels.unit == unit && period.edits >= deleted && !period.is_deleted() {
                    self.registry.adjustments.spend_credit(id, taken, self.at.wall);
                }
            }
        }
    }

    /// The credit that the period at `place` can draw on.
    pub(super) fn balance(&self, id: &BucketId, account: &CountedAccount, place: usize) -> u64 {
        let adjustment = self.registry.adjustments.get(&id.limit, &id.subject);
        adjustment.filter(|_| !self.has_lost_balance(id, account.periods.list.get(place))).map_or(0, |it| it.credit)
    }

    /// Takes the counts of its window for a new period, and reconciles them with the meter.
    fn continue_counts(&mut self, id: &BucketId, account: &mut CountedAccount, period: &Period) -> WindowCounts {
        let has_other_unit =
            account.periods.list.last().is_some_and(|it| it.terms.labels.unit != period.terms.labels.unit);
        let earlier =
            account.periods.list.iter().zip(&mut account.counts).rfind(|(it, _)| it.shares_counts(&period.terms));
        let (mut counts, mut resumed) = (WindowCounts::default(), 0);
        if let Some((earlier, its)) = earlier.filter(|(earlier, _)| !earlier.is_deleted()) {
            counts = std::mem::take(its);
            resumed = if period.row == earlier.row { 0 } else { counts.total };
        }
        if has_other_unit || resumed > 0 {
            // Counts in another unit mean nothing, and an edit that is undone must not give the quota twice.
            let next = self.buckets.next_allowance;
            self.buckets.update_quota(&*self.registry, self.at, id, |bucket| {
                if has_other_unit {
                    bucket.reset(next);
                }
                bucket.overdraw(resumed.saturating_sub(bucket.quota_use().used), 0);
            });
        }
        if account.periods.list.last().is_some_and(|last| last.edits != period.edits) {
            // The meter has kept its count through the edit. That use is paid for, and must not block the credit.
            let metered = self.buckets.peek_quota(&*self.registry, self.at, id).map_or(0, |it| it.quota_use().used);
            let amount = period.terms.amount.unwrap_or(u64::MAX);
            let inherited = metered.saturating_sub(counts.total);
            if self.registry.adjustments.get(&id.limit, &id.subject).is_some_and(|it| it.credit > 0) {
                let quota = inherited.min(amount.saturating_sub(counts.quota));
                (counts.quota, counts.settled) =
                    (counts.quota + quota, counts.settled.saturating_add(inherited - quota));
                counts.total = counts.total.saturating_add(inherited);
            }
        }
        counts
    }
}

impl CountedAccount {
    /// Adjusts a subject's amount by what only the ledger knows. `bucket` is its stored bucket.
    pub(in crate::usage_ledger) fn adapt(&self, bucket: Option<&Bucket>, subject: &mut SubjectLimit, now: Wall) {
        let sells_more = subject.credit > 0 || subject.overage > 0;
        let Some(own) = subject.limit.rule.window().filter(|_| !subject.is_unlimited()) else { return };
        // A window that has use keeps its end when the billing day changes.
        let running = bucket.filter(|it| now < it.window_end() && it.rule().is_like(&subject.limit.rule));
        let window = running.and_then(|it| it.rule().window()).unwrap_or(own);
        subject.included = subject.prorated(window, self.month_ended(now), now);
        // Credit and overage must not go to use that an earlier plan or balance has paid for.
        let counts = self.counts_of(window.end(now));
        let paid = counts.settled.saturating_add(counts.overage.saturating_sub(subject.overage));
        let covered = if sells_more { counts.quota } else { 0 };
        subject.set_amount(subject.included.max(covered).saturating_add(paid));
    }

    /// The counts of the window that ends at `end`, if it is the newest.
    fn counts_of(&self, end: Wall) -> WindowCounts {
        let last = self.counted().next_back().filter(|(it, _)| it.terms.window_end == end && !it.is_deleted());
        last.map(|(_, counts)| *counts).unwrap_or_default()
    }

    /// The use in those counts.
    pub(in crate::usage_ledger) fn total(&self, end: Wall) -> u64 {
        self.counts_of(end).total
    }

    pub(in crate::usage_ledger) fn has_counts(&self) -> bool {
        self.counts.iter().any(|counts| *counts != WindowCounts::default())
    }

    /// Each period with its counts.
    pub(super) fn counted(&self) -> impl DoubleEndedIterator<Item = (&Period, &WindowCounts)> {
        self.periods.list.iter().zip(&self.counts)
    }

    pub(super) fn push(&mut self, (period, counts): (Period, WindowCounts)) {
        self.periods.list.push(period);
        self.counts.push(counts);
    }

    /// What is left of the quota of the open period, with its grants.
    pub(super) fn quota_left(&self) -> Option<u64> {
        Some(self.periods.open()?.terms.amount?.saturating_sub(self.counts.last()?.quota))
    }

    /// The credit that is taken, but not yet deducted in the registry.
    pub(in crate::usage_ledger) fn credit_taken(&self) -> u64 {
        self.credit_by_period().map(|(_, credit)| credit).fold(0, u64::saturating_add)
    }

    pub(in crate::usage_ledger) fn credit_by_period(&self) -> impl Iterator<Item = (&Period, u64)> {
        self.counted().map(|(period, counts)| (period, counts.credit))
    }

    /// Ends all periods, for a restore that lacks their consumer's balance.
    pub(in crate::usage_ledger) fn end_without_balance(&mut self, now: Wall) {
        self.periods.end_with_consumer(now);
        self.counts.iter_mut().for_each(|counts| counts.credit = 0);
    }

    /// The end of the last monthly window with use that is over at `now`.
    pub(super) fn month_ended(&self, now: Wall) -> Wall {
        let months = self.counted().filter(|(it, counts)| {
            it.is_past_month(now) && (it.record.is_some() || counts.total > 0 || !it.allowances.is_empty())
        });
        months.map(|(it, _)| it.terms.window_end).fold(self.periods.month_end, Wall::max)
    }

    /// When the account next changes by itself. Credit is deducted at the end of its window.
    pub(in crate::usage_ledger) fn due(&self) -> Wall {
        let due = |(period, credit): (&Period, u64)| {
            if credit > 0 && period.next_record().is_none() { period.terms.window_end } else { period.due() }
        };
        self.credit_by_period().map(due).min().unwrap_or(self.periods.kept_until)
    }

    /// Forgets the periods that can no longer change.
    pub(super) fn forget_periods(&mut self, now: Wall) {
        self.keep_periods(|periods, place| place >= periods.surplus());
        let oldest = self.periods.allowances().map(|it| it.id).min();
        self.overtaken.take_if(|it| oldest.is_none_or(|id| id >= it.reset_below.max(it.taken_back_below)));
        self.periods.keep_month_end(self.month_ended(now));
        self.keep_periods(|periods, place| periods.needs(place, now));
    }

    fn keep_periods(&mut self, keeps: impl Fn(&AccountPeriods, usize) -> bool) {
        if let Some(kept) = self.periods.select(|place| keeps(&self.periods, place)) {
            keep_only(&mut self.periods.list, &kept);
            keep_only(&mut self.counts, &kept);
        }
    }

    /// The index of the period that keeps the counts for the one at `place`: the last of its window and unit.
    pub(super) fn counting(&self, place: usize) -> usize {
        let Some(own) = self.periods.list.get(place).filter(|own| !own.is_deleted()) else { return place };
        self.periods.list.iter().rposition(|other| own.shares_counts(&other.terms)).unwrap_or(place)
    }

    /// Adds use to the period at `place`. It takes the quota first, then the credit's `balance`, then overage. An
    /// overrun beyond all three is owed. Returns the credit that it takes beyond the balance, of what was taken back.
    ///
    /// Reports arrive late and out of order, so of the amounts then and now, the larger applies.
    fn add_use(
        &mut self,
        place: usize,
        (used, estimated): (u64, u64),
        balance: u64,
        from: Option<BookedAllowance>,
    ) -> u64 {
        let counting = self.counting(place);
        let terms =
            [place, counting].into_iter().filter_map(|place| self.periods.list.get(place)).map(|period| &period.terms);
        let amount =
            terms.clone().map(|it| it.amount.unwrap_or(u64::MAX)).chain(from.map(|it| it.amount)).max().unwrap_or(0);
        let overage_max = terms.map(|it| it.overage_max).max().unwrap_or(0);
        let left = if from.is_none_or(|it| it.had_credit) { balance.saturating_sub(self.credit_taken()) } else { 0 };
        let is_below = |below: AllowanceId| from.is_some_and(|it| it.id < below);
        let overtaken = self.overtaken.as_deref_mut();
        let taken_back = overtaken.as_ref().filter(|it| is_below(it.taken_back_below)).map_or(0, |it| it.taken_back);
        let before_reset = overtaken.filter(|it| is_below(it.reset_below)).map(|it| &mut it.counts);
        let Some(counts) = before_reset.or(self.counts.get_mut(counting)) else {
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
        self.periods.add_figures(place, new);
        let reclaimed = taken_back.saturating_sub(credit_left);
        self.overtaken.iter_mut().for_each(|it| it.taken_back -= reclaimed);
        reclaimed
    }

    /// Lets new credit pay for the open period's overruns. The meter counts them against it already.
    pub(super) fn pay_overruns(&mut self, balance: u64) {
        let left = balance.saturating_sub(self.credit_taken());
        let Some((Period { unwritten, .. }, counts)) = self.periods.open_mut().zip(self.counts.last_mut()) else {
            return;
        };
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
}
