//! The steps that every change of an account takes: end the periods that are over, make the change, write the records
//! that are ready, and store the account.

use super::{
    period::{LATE_MS, PERIODS_MAX, Period, PeriodEnd, PeriodTerms, UsageAccount},
    record::PeriodLabels,
};
use crate::{
    Feature,
    allowance::{BucketId, Buckets},
    bucket::{AllowanceId, Bucket},
    limit::Window,
    name::Name,
    plan::{LimitSource, SubjectLimit, WINDOWS_KEPT},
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
    /// The first allowance that no account has yet.
    pub(super) next: AllowanceId,
}

impl<'a> Bookkeeper<'a> {
    /// `None` below [`Feature::UsageLedger`].
    pub(crate) fn of(registry: &'a mut Registry, buckets: &'a mut Buckets, at: At) -> Option<Self> {
        registry.has(Feature::UsageLedger).then_some(Self { next: buckets.next_allowance, registry, buckets, at })
    }

    /// `None` below [`Feature::Accounts`].
    pub(crate) fn with_accounts(registry: &'a mut Registry, buckets: &'a mut Buckets, at: At) -> Option<Self> {
        Self::of(registry, buckets, at).filter(Self::keeps_books)
    }

    pub(super) const fn keeps_books(&self) -> bool {
        self.registry.has(Feature::Accounts)
    }

    pub(super) fn edit<T>(&mut self, id: &BucketId, change: impl FnOnce(&mut Self, &mut UsageAccount) -> T) -> T {
        let stored = self.buckets.ledger.accounts.get_key_value(id).map(|(id, it)| (id.clone(), Arc::clone(it)));
        let new_id = || self.buckets.ledger.known_id(id).unwrap_or_else(|| Arc::new(self.registry.shared_id(id)));
        let (id, before) = stored.map_or_else(|| (new_id(), None), |(id, it)| (id, Some(it)));
        let mut account = before.as_deref().cloned().unwrap_or_else(|| self.import(&id));
        self.end_periods(&id, &mut account);
        account.name_team_payer(self.registry, &id);
        if self.keeps_books() && account.spans.is_none() {
            self.open_book(&id, &mut account);
        }
        self.catch_up(&id, &mut account);
        let result = change(self, &mut account);
        self.align_span(&mut account);
        account.fold(self.at.wall);
        self.publish(&id, &account);
        self.write_records(&id, &mut account);
        if self.buckets.ledger.counters.importing.as_ref().is_some_and(|next| *next <= *id) {
            // The account is the only sign that its subject is imported.
            account.kept_until = account.kept_until.max(self.at.wall.plus_ms(KEPT_MIN_MS));
        }
        self.store(&id, before.as_deref(), account);
        result
    }

    fn store(&mut self, id: &Arc<BucketId>, before: Option<&UsageAccount>, mut account: UsageAccount) {
        let now = self.at.wall;
        // The bucket takes a report after the account. Without the book, it would count a deleted period's last use again.
        let awaited_report = |period: &Period| period.is_deleted() && !period.allowances.is_empty();
        if account.periods.is_empty()
            && self.registry.has(Feature::SettledDeletions)
            && before.is_some_and(|it| it.periods.iter().any(awaited_report))
        {
            account.kept_until = account.kept_until.max(now.plus_ms(1));
        }
        // A new book without a period has only what the bucket keeps by itself.
        let stays = !account.periods.is_empty()
            || now < account.kept_until
            || (before.is_some() && account.book_due(now).is_some());
        if !stays && (before.is_none() || account.spans.is_none()) {
            return self.buckets.ledger.put(id, before, None);
        }
        account.schedule(now);
        if stays && before == Some(&account) {
            return;
        }
        account.periods.shrink_to_fit();
        let account = Arc::new(account);
        self.buckets.ledger.put(id, before, Some(Arc::clone(&account)));
        let is_opened = account.spans.is_some() && before.is_none_or(|before| before.spans.is_none());
        let stored =
            (is_opened || !stays).then(|| self.buckets.buckets.get(&**id)).flatten().filter(|it| it.is_quota());
        // A new book has taken over the bucket's debts. A bucket that loses its book must not keep outdated counts.
        if stored.is_some_and(|it| it.has_debts() || (!stays && now < it.window_end())) {
            let change = if is_opened { Bucket::forget_debts } else { |_: &mut Bucket| () };
            self.buckets.update_quota(&*self.registry, self.at, id, change);
        }
        if !stays {
            self.buckets.ledger.put(id, Some(&account), None);
        }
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

    /// Whether the balance that the period at `place` drew on was deleted.
    pub(super) fn has_lost_balance(&self, id: &BucketId, account: &UsageAccount, place: usize) -> bool {
        let unit = &self.registry.terms_of(&id.limit).unit;
        account.periods.get(place).is_none_or(|period| period.is_deleted() || period.terms.labels.unit != *unit)
    }

    /// The index of the period to which new use belongs, which this opens if needed. `None` unless the limit is a quota.
    pub(super) fn open(&mut self, id: &BucketId, account: &mut UsageAccount) -> Option<usize> {
        let place = self.continue_or_begin(id, account);
        self.align_span(account);
        place
    }

    fn continue_or_begin(&mut self, id: &BucketId, account: &mut UsageAccount) -> Option<usize> {
        let mut terms = self.terms(id, account)?;
        let (has_book, lacks_payer) = (account.spans.is_some(), account.lacks_payer(self.registry, id));
        let last = account.periods.len().checked_sub(1);
        if let Some(period) = account.periods.last_mut() {
            let (old, new) = (&period.terms.labels, &terms.labels);
            let is_same_window = period.shares_counts(&terms);
            // A node may still ask for a consumer that has just been deleted.
            let is_gone = if has_book {
                lacks_payer
            } else {
                period.is_deleted() && old.consumer.is_some() && new.consumer.is_none()
            };
            if is_gone && period.edits == self.edits(&id.limit) && self.at.wall < period.terms.window_end {
                return last;
            }
            if period.ended.is_none() && is_same_window && (&old.plan, &old.consumer) == (&new.plan, &new.consumer) {
                if old == new {
                    terms.labels = Arc::clone(old);
                }
                if has_book {
                    // These follow its use: see `UsageAccount::post`.
                    (terms.amount, terms.granted) = (period.terms.amount, period.terms.granted);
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
        if let Some(earlier) = account.periods.iter().rfind(|earlier| earlier.shares_counts(&period.terms)) {
            let goes_on = matches!(earlier.ended, Some((_, PeriodEnd::Regular)));
            period.row = if goes_on { earlier.row } else { period.row.max(earlier.row.plus_ms(1)) };
        }
        period.restored_at = self.buckets.ledger.restored_at.filter(|at| period.from < *at);
        if account.spans.is_none() {
            self.continue_counts(id, account, &mut period);
        }
        account.periods.push(period);
        account.periods.len().checked_sub(1)
    }

    /// What applies to a subject now; `None` unless its limit is a quota.
    pub(super) fn terms(&self, id: &BucketId, account: &UsageAccount) -> Option<PeriodTerms> {
        let now = self.at.wall;
        let (window, subject) = self.window_and_amount(id, account)?;
        let of_limit = self.registry.terms_of(&id.limit);
        let consumer = self.registry.sole_consumer(&id.limit, &id.subject).cloned();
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

    fn window_and_amount(&self, id: &BucketId, account: &UsageAccount) -> Option<(Window, SubjectLimit)> {
        if let Some(terms) = account.spans.as_ref().map(|spans| &spans.open.terms) {
            let mut subject = self.subject(id)?;
            subject.included = terms.amount.saturating_add(subject.granted);
            return Some((terms.window?, subject));
        }
        let current = self.buckets.current_quota(&*self.registry, self.at, id)?;
        // The meter stays in a window that has ended until its last allowances have.
        let rule =
            if self.at.wall < current.bucket.window_end() { current.bucket.rule() } else { current.subject.limit.rule };
        Some((rule.window()?, current.subject))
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
                period.write_off(usize::MAX, &mut account.spans);
            }
            let is_folded =
                place < surplus || account.spans.as_ref().is_none_or(|it| !it.spans().any(|span| span.is_of(place)));
            let Some(record) = period.next_record().filter(|_| period.is_ripe(is_folded, now)) else { continue };
            let mut number = u64::MAX;
            if record.labels.kept_ms > 0 {
                let (window, end) = (record.labels.window, record.window_end);
                let record = if self.keeps_books() { record.lasting(now) } else { record };
                match self.buckets.ledger.append(id, record) {
                    Some(appended) => number = appended,
                    None => self.buckets.usage.note_dropped(window, end),
                }
            }
            period.record.get_or_insert(number);
            (period.unwritten, period.written_doubt) = (Default::default(), period.doubt());
        }
        account.keep_periods(|_, place| place >= surplus);
        let oldest = account.allowances().map(|it| it.id).min();
        account.overtaken.take_if(|it| oldest.is_none_or(|id| id >= it.reset_below.max(it.taken_back_below)));
        account.month_end = account.month_ended(now);
        if account.month_end > Wall(0) {
            account.kept_until = account.kept_until.max(account.month_end.plus_ms(Window::Month.longest_ms()));
        }
        account.keep_periods(|account, place| account.needs(place, now));
    }
}

impl UsageAccount {
    /// A period stays while it can change, and until a later one continues its window. The last one also names the
    /// consumer of a book that outlasts it.
    fn needs(&self, place: usize, now: Wall) -> bool {
        let Some([period, later @ ..]) = self.periods.get(place..) else { return false };
        (now < period.terms.window_end && !later.iter().any(|later| period.shares_counts(&later.terms)))
            || !period.allowances.is_empty()
            || period.next_record().is_some()
            || self.spans.as_ref().is_some_and(|it| it.spans().any(|span| span.is_of(place)))
            || (later.is_empty() && self.book_due(now).is_some())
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
