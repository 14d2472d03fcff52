//! Opens the book of an account from what its periods and its bucket have counted without one. That is nothing for a new
//! subject, and something after an upgrade, a restore or a time as a rate.
//!
//! INVARIANT: opening a book changes no balance, use or record, and frees no token
//! that the meter withholds (`finalizing_changes_no_balance_count_or_record`).

use super::{
    Bookkeeper,
    before_accounts::WindowCounts,
    book::{AccountBook, BookCount, BookStep, BookTerms, PARKED_MAX, add},
    period::{Period, UsageAccount},
    record::{UsageFigures, tokens},
    spans::{AccountSpans, BookSpan, FoldedSpan},
};
use crate::{
    Feature,
    allowance::BucketId,
    bucket::{AllowanceId, Bucket},
};

impl Bookkeeper<'_> {
    pub(super) fn open_book(&self, id: &BucketId, account: &mut UsageAccount) {
        let (subject, now) = (self.subject(id), self.at.wall);
        let bucket = self.buckets.peek_quota(&*self.registry, self.at, id).filter(|it| now < it.window_end());
        let terms = self.sight(id, subject.as_ref()).terms(account, bucket.as_ref().and_then(|it| it.rule().window()));
        let (credit, granted) = subject.map_or((0, 0), |it| (it.credit, it.granted));
        let mut book = account.counted_book(&terms, self.next);
        book.credit = account.credit_taken().min(credit);
        (book.balance, book.granted, book.renewable) = (credit - book.credit, granted, granted);
        if let Some(own) = self.use_without_inheritance(id, account, &terms) {
            let used = own.max(bucket.as_ref().map_or(0, |it| it.quota_use().used));
            if used < book.count.used {
                let quota = [book.credit, book.count.overage, book.owed].into_iter().fold(used, u64::saturating_sub);
                (book.count.used, book.count.quota) = (used, book.count.quota.min(quota));
                // The freed quota first covers what is owed. Late reports on earlier periods can take the rest.
                book.apply(BookStep::Terms, [&terms; 2], 0);
                if let Some(last) = account.periods.last_mut() {
                    (last.counts.quota, last.counts.overage) = (book.count.quota, book.count.overage);
                }
            }
        }

        let of_open = account.open().into_iter().flat_map(|open| &open.allowances).map(|it| it.id);
        let first = of_open.filter(|id| *id >= book.count.first).min().unwrap_or(self.next);
        let open = BookSpan { first, terms, ..BookSpan::default() };
        let mut spans =
            AccountSpans { base: book.into(), open, edits: self.edits(&id.limit), ..AccountSpans::default() };
        // A meter keeps its count in another unit until the next use.
        let has_same_unit = account.periods.last().is_none_or(|last| last.terms.labels.unit == spans.open.terms.unit);
        if let Some(bucket) = bucket.filter(|_| has_same_unit) {
            let is_shared =
                self.registry.terms_of(&id.limit).consumer_part.as_ref().is_some_and(|it| it.is_shared(&id.subject));
            account.adopt_meter(&mut spans, &bucket, is_shared && self.registry.has(Feature::SharedOpenings));
        }
        spans.past.folded = (0..account.periods.len())
            .flat_map(|place| account.folded(place, &spans, self.has_lost_balance(id, account, place)))
            .collect();

        // The change that has brought the account here may have replaced the terms under which nodes hold its tokens.
        if let Some(open) =
            account.open().filter(|open| first < self.next && open.window().is_same_window(&spans.open.terms))
        {
            let (terms, is_shadow) = (&mut spans.open.terms, open.terms.overage_max == u64::MAX);
            terms.amount = open.terms.amount.map_or(u64::MAX, |amount| amount.saturating_sub(open.terms.granted));
            (terms.overage, terms.is_shadow) = (if is_shadow { 0 } else { open.terms.overage_max }, is_shadow);
            if self.registry.adjustments.get(&id.limit, &id.subject).is_none() {
                spans.base.granted = open.terms.granted;
                spans.base.balance = if open.allowances.iter().any(|it| it.had_credit) { open.doubt() } else { 0 };
            }
        }
        spans.forget_below(account.allowances().map(|it| it.id).min().unwrap_or(AllowanceId::MAX));
        account.periods.iter_mut().for_each(|period| period.counts = WindowCounts::default().into());
        account.spans = Some(Box::new(spans));
        self.align_span(account);

        // Use that a take-back has overtaken can still take that credit.
        if let Some(overtaken) = account.overtaken.take().filter(|it| first < it.taken_back_below) {
            account.post(|spans| {
                let step = BookStep::TakeOrder(overtaken.taken_back, spans.base.balance);
                add(&mut spans.base.balance, overtaken.taken_back);
                spans.step(step, overtaken.taken_back_below, now);
            });
        }
    }

    /// The use of a window that began after the limit's last edit. Its counts can be higher: after a jump of the date,
    /// [`Self::continue_counts`] inherits from a meter that is still in the window before.
    fn use_without_inheritance(&self, id: &BucketId, account: &UsageAccount, terms: &BookTerms) -> Option<u64> {
        let ledger = &self.buckets.ledger;
        let last = account.periods.last().filter(|it| it.window().is_same_window(terms))?;
        let marks = ledger.marks.get(&id.limit).filter(|it| it.edits > 0)?;
        if !self.registry.has(Feature::OwnOpenings) || last.terms.window_start <= marks.edited_at {
            return None;
        }
        let unwritten = account.periods.iter().filter(|it| it.shares_counts(&last.terms)).map(|it| it.unwritten);
        let written = ledger.records.of(id).filter(|it| it.note.is_none() && last.terms.window_start <= it.from);
        let all = written.map(|it| it.figures).chain(unwritten).reduce(UsageFigures::plus)?;
        Some(tokens(all.used.saturating_add(all.estimated)))
    }
}

impl UsageAccount {
    /// The reverse, for a restore of a backup from before [`crate::Feature::Accounts`].
    pub(super) fn close_book(&mut self) {
        let Some(spans) = self.spans.take() else { return };
        let AccountBook { count: BookCount { used, quota, overage, .. }, credit, owed, .. } = spans.book();
        if let Some(last) = self.periods.last_mut() {
            let settled = [quota, credit, overage, owed].into_iter().fold(used, u64::saturating_sub);
            *last.counts = WindowCounts { quota, credit, settled, overage, owed, total: used };
        }
    }

    /// A book with the counts of the periods.
    fn counted_book(&self, terms: &BookTerms, next: AllowanceId) -> AccountBook {
        let reset_below = self.overtaken.as_ref().map_or(0, |it| it.reset_below);
        let deleted = self.periods.iter().filter(|it| it.is_deleted()).flat_map(|it| &it.allowances);
        let life = deleted.map(|it| it.id.saturating_add(1)).max().unwrap_or(0);
        let mut book =
            AccountBook { life, count: BookCount { first: next, ..BookCount::default() }, ..AccountBook::default() };
        for (_, period) in
            self.periods.iter().enumerate().filter(|(place, it)| self.counting(*place) == *place && !it.is_deleted())
        {
            let of_window = self.periods.iter().filter(|it| !it.is_deleted() && it.shares_counts(&period.terms));
            let first = of_window.flat_map(|it| &it.allowances).map(|it| it.id).min().unwrap_or(next).max(reset_below);
            let WindowCounts { quota, overage, owed, total, .. } = *period.counts;
            let count = BookCount { first, used: total, quota, overage, lost: 0 };
            if period.window().is_same_window(terms) {
                (book.count, book.owed) = (count, owed);
            } else if book.parked.len() < PARKED_MAX && period.ends_row() {
                book.parked.push((period.window(), count));
            }
        }
        if let Some(it) = self.open().map(|open| open.unwritten) {
            book.unpaid = tokens(it.used.saturating_sub(it.credit_used).saturating_sub(it.overage));
            book.payable =
                book.owed.min(book.unpaid.saturating_add(tokens(it.estimated.saturating_sub(it.credit_estimated))));
        }
        book
    }

    /// Adds what only the meter has counted. A shared account has gone on counting in the period of a deleted member.
    fn adopt_meter(&self, spans: &mut AccountSpans, bucket: &Bucket, is_shared: bool) {
        let (counts, terms, book) = (bucket.quota_use(), &spans.open.terms, &mut *spans.base);
        // After an edit of the window, the count has begun in an earlier period.
        let listed = bucket
            .allowances()
            .iter()
            .filter(|(id, _)| bucket.is_of_this_window(*id) && !bucket.is_from_before_reset(*id));
        book.count.first = listed.map(|(id, _)| id).fold(book.count.first, u64::min);
        let kept =
            bucket.allowances().iter().filter(|(id, it)| it.expired && bucket.is_in_count(*id, book.count.first));
        let mut lost = kept.map(|(_, it)| it.left()).fold(counts.unconfirmed, u64::saturating_sub);
        for unlisted in
            self.allowances().filter(|it| it.id >= book.count.first && !bucket.allowances().contains_key(&it.id))
        {
            match lost.checked_sub(unlisted.left()) {
                Some(rest) => lost = rest,
                None => spans.past.forgiven.push(unlisted.id),
            }
        }
        spans.past.forgiven.sort_unstable();
        book.apply(BookStep::Inherit(counts.used, lost), [terms; 2], 0);
        book.carried = counts.carried;
        let is_counting = |last: &Period| {
            last.window().is_same_window(terms) && (!last.ends_row() || (is_shared && last.is_deleted()))
        };
        if self.periods.last().is_some_and(is_counting) && terms.amount.max(terms.overage) < u64::MAX {
            let remainder = bucket.rule().burst().saturating_sub(counts.used).saturating_sub(counts.carried);
            let beyond = book.absorb(terms, book.room(terms).saturating_sub(remainder));
            add(&mut book.carried, beyond);
        }
    }

    /// What the allowances of a period that precede the open span can take: those before the last reset, and the others.
    fn folded(&self, place: usize, spans: &AccountSpans, is_prepaid: bool) -> Vec<FoldedSpan> {
        let Some((period, counting)) = self.periods.get(place).zip(self.periods.get(self.counting(place))) else {
            return Vec::new();
        };
        let (reset, before_reset) = self.overtaken.as_ref().map(|it| (it.reset_below, it.counts)).unwrap_or_default();
        let parts = [(0..reset, before_reset), (reset..spans.open.first, *counting.counts)];
        let folded = parts.into_iter().filter_map(|(ids, counts)| {
            let mut own = period.allowances.iter().filter(|it| ids.contains(&it.id));
            let (oldest, newest) = (own.clone().map(|it| it.id).min()?, own.clone().map(|it| it.id).max()?);
            let balance = if is_prepaid { u64::MAX } else { spans.base.balance };
            let pots = period.pots(counts, if own.any(|it| it.had_credit) { balance } else { 0 });
            Some(FoldedSpan { allowances: oldest..newest.saturating_add(1), pots, bills_overage: true, is_prepaid })
        });
        folded.collect()
    }
}

impl Period {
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

    /// What its terms leave after these counts.
    pub(super) fn pots(&self, counts: WindowCounts, balance: u64) -> [u64; 3] {
        let quota = self.terms.amount.unwrap_or(u64::MAX).saturating_sub(counts.quota);
        [quota, balance, self.terms.overage_max.saturating_sub(counts.overage)]
    }
}
