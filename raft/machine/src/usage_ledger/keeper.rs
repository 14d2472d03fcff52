//! The steps that every change of an account takes: end the periods that are over, make the change, write the records
//! that are ready, and store the account.

use super::{
    period::{LATE_MS, PERIODS_MAX, Period, PeriodEnd, PeriodTerms, UsageAccount, WindowCounts},
    record::{PeriodLabels, figure},
};
use crate::{
    Feature,
    allowance::{BucketId, Buckets},
    limit::Window,
    name::Name,
    plan::{LimitSource, WINDOWS_KEPT},
    registry::Registry,
    time::{At, Wall},
    usage::LATE_REPORTS_MS,
};
use std::sync::Arc;

/// The shortest time for which a record outlives its window.
const KEPT_MIN_MS: u64 = 3_600_000;

/// Access to the ledger, and to what it changes beside itself: balances of credit, and counts of the meter.
pub(crate) struct Bookkeeper<'a> {
    pub(super) registry: &'a mut Registry,
    pub(super) buckets: &'a mut Buckets,
    pub(super) at: At,
}

impl<'a> Bookkeeper<'a> {
    /// `None` below [`Feature::UsageLedger`].
    pub(crate) fn of(registry: &'a mut Registry, buckets: &'a mut Buckets, at: At) -> Option<Self> {
        registry.has(Feature::UsageLedger).then_some(Self { registry, buckets, at })
    }

    /// Brings an account up to date, which must precede every change of its bucket.
    pub(crate) fn prepare(&mut self, id: &BucketId) {
        let ledger = &self.buckets.ledger;
        let is_current = |open: &Period| self.at.wall < open.terms.window_end && open.edits == self.edits(&id.limit);
        let is_stale = |account: &Arc<UsageAccount>| !account.open().is_some_and(is_current);
        if ledger.accounts.get(id).map_or_else(|| ledger.awaits_import(id), is_stale) {
            self.edit(id, |keeper, account| keeper.open(id, account));
        }
    }

    /// Follows an operator's change of a subject's amount. `forgiven` tokens were unconfirmed, and are available again,
    /// and so much credit was `taken_back`.
    pub(crate) fn adjusted(&mut self, id: &BucketId, forgiven: u64, taken_back: u64) {
        self.edit(id, |keeper, account| {
            if taken_back > 0 {
                let overtaken = account.overtaken.get_or_insert_default();
                overtaken.taken_back_below = keeper.buckets.next_allowance;
                overtaken.taken_back = overtaken.taken_back.saturating_add(taken_back);
            }
            if let Some(period) = keeper.open(id, account).and_then(|place| account.periods.get_mut(place)) {
                period.unwritten.forgiven = period.unwritten.forgiven.saturating_add(figure(forgiven));
            }
            account.pay_overruns(keeper.balance(id, account, account.periods.len().saturating_sub(1)));
        });
    }

    /// Follows a reset of the meter. The credit that the window has taken stays spent.
    pub(crate) fn reset(&mut self, id: &BucketId) {
        self.edit(id, |keeper, account| {
            keeper.registry.adjustments.spend_credit(id, account.credit_taken(), keeper.at.wall);
            let counts = account.periods.last().map(|last| last.counts).unwrap_or_default();
            let overtaken = account.overtaken.get_or_insert_default();
            (overtaken.reset_below, overtaken.counts) =
                (keeper.buckets.next_allowance, WindowCounts { credit: 0, ..counts });
            account.periods.iter_mut().for_each(|period| period.counts = WindowCounts::default());
        });
    }

    pub(super) fn edit<T>(&mut self, id: &BucketId, change: impl FnOnce(&mut Self, &mut UsageAccount) -> T) -> T {
        let stored = self.buckets.ledger.accounts.get_key_value(id).map(|(id, it)| (id.clone(), Arc::clone(it)));
        let new_id = || self.buckets.ledger.known_id(id).unwrap_or_else(|| Arc::new(self.registry.shared_id(id)));
        let (id, before) = stored.map_or_else(|| (new_id(), None), |(id, it)| (id, Some(it)));
        let mut account = before.as_deref().cloned().unwrap_or_else(|| self.import(&id));
        self.end_periods(&id, &mut account);
        let result = change(self, &mut account);
        self.write_records(&id, &mut account);
        if self.buckets.ledger.counters.importing.as_ref().is_some_and(|next| *next <= *id) {
            // The account is the only sign that its subject is imported.
            account.kept_until = account.kept_until.max(self.at.wall.plus_ms(KEPT_MIN_MS));
        }
        let stays = !account.periods.is_empty() || self.at.wall < account.kept_until;
        if !stays || before.as_deref() != Some(&account) {
            account.periods.shrink_to_fit();
            self.buckets.ledger.put(&id, before.as_deref(), stays.then(|| Arc::new(account)));
        }
        result
    }

    /// Ends the periods whose window is over or whose limit was edited, and deducts the credit that they have taken.
    fn end_periods(&mut self, id: &BucketId, account: &mut UsageAccount) {
        let marks = self.buckets.ledger.marks.get(&id.limit).cloned().unwrap_or_default();
        for period in &mut account.periods {
            // The limit may keep more by now than it did at the period's last use.
            let is_last_chance =
                period.record.is_none() && (period.terms.window_end <= self.at.wall || period.edits < marks.edits);
            if is_last_chance && period.terms.labels.kept_ms < self.kept_ms(&id.limit) {
                Arc::make_mut(&mut period.terms.labels).kept_ms = self.kept_ms(&id.limit);
            }
            if period.ended.is_none() && period.terms.window_end.plus_ms(LATE_REPORTS_MS) <= self.at.wall {
                // The date has jumped, or the cluster was down. The nodes have had no chance to report.
                (period.noticed, period.heard) = (self.at.wall, self.at.wall);
            }
            if period.edits < marks.edits {
                let is_deleted = period.edits < marks.deleted || period.is_deleted();
                let why = if is_deleted { PeriodEnd::Deletion } else { PeriodEnd::Edit };
                period.end(period.until().min(marks.edited_at), why);
            } else if period.ended.is_none() && period.terms.window_end <= self.at.wall {
                period.end(self.at.wall, PeriodEnd::Regular);
            }
        }
        self.deduct_credit(id, account);
    }

    fn deduct_credit(&mut self, id: &BucketId, account: &mut UsageAccount) {
        let unit = self.registry.terms_of(&id.limit).unit.clone();
        let deleted = self.buckets.ledger.marks.get(&id.limit).map_or(0, |marks| marks.deleted);
        // The meter does not count use from before a reset.
        let before_reset = account.overtaken.as_mut().map_or(0, |it| std::mem::take(&mut it.counts.credit));
        self.registry.adjustments.spend_credit(id, before_reset, self.at.wall);
        for period in account.periods.iter_mut().filter(|period| period.counts.credit > 0) {
            if matches!(period.ended, Some((_, PeriodEnd::Edit | PeriodEnd::Deletion)))
                || period.terms.window_end <= self.at.wall
            {
                let taken = std::mem::take(&mut period.counts.credit);
                period.counts.settled = period.counts.settled.saturating_add(taken);
                // Otherwise the balance that it was taken from no longer exists.
                if period.terms.labels.unit == unit && period.edits >= deleted && !period.is_deleted() {
                    self.registry.adjustments.spend_credit(id, taken, self.at.wall);
                }
            }
        }
    }

    /// The credit that the period at `place` can draw on.
    pub(super) fn balance(&self, id: &BucketId, account: &UsageAccount, place: usize) -> u64 {
        let adjustment = self.registry.adjustments.get(&id.limit, &id.subject);
        adjustment.filter(|_| !self.has_lost_balance(id, account, place)).map_or(0, |it| it.credit)
    }

    /// Whether the balance that the period at `place` drew on was deleted.
    pub(super) fn has_lost_balance(&self, id: &BucketId, account: &UsageAccount, place: usize) -> bool {
        let unit = &self.registry.terms_of(&id.limit).unit;
        account.periods.get(place).is_none_or(|period| period.is_deleted() || period.terms.labels.unit != *unit)
    }

    /// The index of the period to which new use belongs, which this opens if needed. `None` unless the limit is a quota.
    pub(super) fn open(&mut self, id: &BucketId, account: &mut UsageAccount) -> Option<usize> {
        let mut terms = self.terms(id, account)?;
        let last = account.periods.len().checked_sub(1);
        if let Some(period) = account.periods.last_mut() {
            let (old, new) = (&period.terms.labels, &terms.labels);
            let is_same_window = period.shares_counts(&terms);
            // A node may still ask for a consumer that has just been deleted.
            let is_gone = period.is_deleted() && old.consumer.is_some() && new.consumer.is_none();
            if is_gone && period.edits == self.edits(&id.limit) && self.at.wall < period.terms.window_end {
                return last;
            }
            if period.ended.is_none() && is_same_window && (&old.plan, &old.consumer) == (&new.plan, &new.consumer) {
                if old == new {
                    terms.labels = Arc::clone(old);
                }
                period.terms = PeriodTerms { window_start: period.terms.window_start, ..terms };
                return last;
            }
            if period.ended.is_none() {
                period.end(self.at.wall, if is_same_window { PeriodEnd::Regular } else { PeriodEnd::Edit });
            }
        }
        self.begin(id, account, terms)
    }

    fn begin(&mut self, id: &BucketId, account: &mut UsageAccount, terms: PeriodTerms) -> Option<usize> {
        let recorded = self.buckets.ledger.records.of(id).map(|record| record.until);
        let from = recorded.chain(account.periods.iter().map(Period::until)).fold(terms.window_start, Wall::max);
        let mut period = Period::new(terms, from.min(self.at.wall), self.edits(&id.limit));
        let has_other_unit = account.periods.last().is_some_and(|it| it.terms.labels.unit != period.terms.labels.unit);
        let mut resumed = 0;
        if let Some(earlier) = account.periods.iter_mut().rfind(|earlier| earlier.shares_counts(&period.terms)) {
            if matches!(earlier.ended, Some((_, PeriodEnd::Regular))) {
                period.row = earlier.row;
            } else {
                period.row = period.row.max(earlier.row.plus_ms(1));
            }
            if !earlier.is_deleted() {
                period.counts = std::mem::take(&mut earlier.counts);
                resumed = if period.row == earlier.row { 0 } else { period.counts.total };
            }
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
        if account.periods.last().is_some_and(|last| last.edits != period.edits) {
            // The meter has kept its count through the edit. That use is paid for, and must not block the credit.
            let metered = self.buckets.peek_quota(&*self.registry, self.at, id).map_or(0, |it| it.quota_use().used);
            let (counts, amount) = (&mut period.counts, period.terms.amount.unwrap_or(u64::MAX));
            let inherited = metered.saturating_sub(counts.total);
            if self.registry.adjustments.get(&id.limit, &id.subject).is_some_and(|it| it.credit > 0) {
                let quota = inherited.min(amount.saturating_sub(counts.quota));
                (counts.quota, counts.settled) =
                    (counts.quota + quota, counts.settled.saturating_add(inherited - quota));
                counts.total = counts.total.saturating_add(inherited);
            }
        }
        account.periods.push(period);
        account.periods.len().checked_sub(1)
    }

    /// What applies to a subject now; `None` unless its limit is a quota.
    pub(super) fn terms(&self, id: &BucketId, account: &UsageAccount) -> Option<PeriodTerms> {
        let now = self.at.wall;
        let current = self.buckets.current_quota(&*self.registry, self.at, id)?;
        let (bucket, subject) = (&current.bucket, &current.subject);
        // The meter stays in a window that has ended until its last allowances have.
        let window = if now < bucket.window_end() { bucket.rule() } else { subject.limit.rule }.window()?;
        let of_limit = self.registry.terms_of(&id.limit);
        let part = of_limit.consumer_part.as_ref().filter(|part| !part.is_shared(&id.subject));
        let consumer =
            part.and_then(|part| self.registry.consumer_of(&id.limit, part, &id.subject)).map(|it| it.name.clone());
        let last_plan = || account.open().and_then(|open| open.terms.labels.plan.clone());
        let labels = PeriodLabels {
            unit: of_limit.unit.clone(),
            consumer,
            plan: if subject.knows_plan { subject.plan.clone() } else { last_plan() },
            is_known: true,
            window: window.calendar(),
            kept_ms: self.kept_ms(&id.limit),
        };
        let follows = if subject.has_billing_days { account.month_ended(now) } else { Wall(0) };
        Some(PeriodTerms {
            labels: Arc::new(labels),
            window_start: window.start(now).max(follows),
            window_end: window.end(now),
            amount: (!subject.is_unlimited()).then_some(subject.included),
            granted: subject.granted,
            overage_max: if of_limit.is_shadow { u64::MAX } else { subject.overage },
            has_billing_days: subject.has_billing_days,
        })
    }

    fn kept_ms(&self, limit: &Name) -> u64 {
        let own = kept_ms_of(self.registry, limit);
        let earlier = self.buckets.ledger.marks.get(limit).map(|marks| marks.earlier_kept);
        earlier.filter(|(_, until)| own > 0 && self.at.wall < *until).map_or(own, |(earlier, _)| earlier.max(own))
    }

    pub(super) fn edits(&self, limit: &Name) -> u64 {
        self.buckets.ledger.marks.get(limit).map_or(0, |marks| marks.edits)
    }

    /// Writes the records that are ready, and forgets the periods that can no longer change.
    fn write_records(&mut self, id: &BucketId, account: &mut UsageAccount) {
        let now = self.at.wall;
        self.deduct_credit(id, account);
        let surplus = account.periods.len().saturating_sub(PERIODS_MAX);
        for (place, period) in account.periods.iter_mut().enumerate().filter(|(_, it)| it.ended.is_some()) {
            if place < surplus || period.until().max(period.heard).plus_ms(LATE_MS) <= now {
                period.write_off(usize::MAX);
            }
            let Some(record) = period.next_record().filter(|_| period.is_ripe(now)) else { continue };
            let mut number = u64::MAX;
            if record.labels.kept_ms > 0 {
                let (window, end) = (record.labels.window, record.window_end);
                match self.buckets.ledger.append(id, record) {
                    Some(appended) => number = appended,
                    None => self.buckets.usage.note_dropped(window, end),
                }
            }
            period.record.get_or_insert(number);
            (period.unwritten, period.written_doubt) = (Default::default(), period.doubt());
        }
        account.periods.drain(..surplus);
        let oldest = account.periods.iter().flat_map(|period| &period.allowances).map(|it| it.id).min();
        account.overtaken.take_if(|it| oldest.is_none_or(|id| id >= it.reset_below.max(it.taken_back_below)));
        account.month_end = account.month_ended(now);
        if account.month_end > Wall(0) {
            account.kept_until = account.kept_until.max(account.month_end.plus_ms(Window::Month.longest_ms()));
        }
        // A period without allowances stays for its counts, until a later one takes them or its window ends.
        let periods = &account.periods;
        let is_needed = |(place, period): (usize, &Period)| {
            let is_followed = periods.iter().skip(place + 1).any(|later| period.shares_counts(&later.terms));
            let is_unsettled = !period.allowances.is_empty() || period.next_record().is_some();
            is_unsettled || (now < period.terms.window_end && !is_followed)
        };
        let mut needed = periods.iter().enumerate().map(is_needed).collect::<Vec<bool>>().into_iter();
        account.periods.retain(|_| needed.next().unwrap_or(true));
    }
}

/// How long a limit keeps its records after their window's end; 0 unless it is a quota.
pub(super) fn kept_ms_of(registry: &Registry, limit: &Name) -> u64 {
    let windows = registry.limit_plans.get(limit).map_or(WINDOWS_KEPT, |plans| plans.windows_kept);
    registry.limits.get(limit).and_then(|limit| limit.rule.window()).map_or(0, |window| kept_ms(window, windows))
}

/// How long the records of such windows are kept after their end.
pub(super) fn kept_ms(window: Window, windows: u8) -> u64 {
    if windows == 0 { 0 } else { window.longest_ms().saturating_mul(windows.into()).max(KEPT_MIN_MS) }
}
