//! Opens a book from what an account's periods and its bucket have counted without one.
//!
//! INVARIANT: this changes no balance, use or record, and frees no token that the meter withholds
//! (`finalizing_changes_no_balance_count_or_record`).

use super::{CountedAccount, WindowCounts};
use crate::{
    Feature,
    allowance::BucketId,
    bucket::{AllowanceId, Bucket},
    usage_ledger::{
        Bookkeeper,
        book::{AccountBook, BookCount, BookStep, BookTerms, PARKED_MAX, add},
        booked::BookedAccount,
        period::Period,
        record::{UsageFigures, tokens},
        spans::{AccountSpans, FoldedSpan},
    },
};

/// The account with a book of a subject that has `stored` one without, or else waits for its import.
pub(in crate::usage_ledger) fn convert(
    keeper: &mut Bookkeeper<'_>,
    id: &BucketId,
    stored: Option<&CountedAccount>,
) -> BookedAccount {
    let mut account = keeper.load(id, stored);
    account.periods.name_team_payer(keeper.registry, id);
    let spans = keeper.counted_spans(id, &mut account);
    let first = spans.open.first;
    let mut booked = BookedAccount { periods: account.periods, spans, ..BookedAccount::default() };
    booked.spans.forget_below(booked.periods.allowances().map(|it| it.id).min().unwrap_or(AllowanceId::MAX));
    keeper.align_span(&mut booked);

    // Use that a take-back has overtaken can still take that credit.
    if let Some(overtaken) = account.overtaken.filter(|it| first < it.taken_back_below) {
        booked.post(|spans| {
            let step = BookStep::TakeOrder(overtaken.taken_back, spans.base.balance);
            add(&mut spans.base.balance, overtaken.taken_back);
            spans.step(step, overtaken.taken_back_below, keeper.at.wall);
        });
    }
    booked
}

impl Bookkeeper<'_> {
    fn counted_spans(&self, id: &BucketId, account: &mut CountedAccount) -> AccountSpans {
        let (mut spans, bucket) = self.empty_book(id, account.month_ended(self.at.wall));
        let (terms, book) = (&spans.open.terms, &mut *spans.base);
        account.add_counts(book, terms, self.next);
        if let Some(own) = self.use_without_inheritance(id, account, terms) {
            let used = own.max(bucket.as_ref().map_or(0, |it| it.quota_use().used));
            if used < book.count.used {
                let quota = [book.credit, book.count.overage, book.owed].into_iter().fold(used, u64::saturating_sub);
                (book.count.used, book.count.quota) = (used, book.count.quota.min(quota));
                // The freed quota first covers what is owed. Late reports on earlier periods can take the rest.
                book.apply(BookStep::Terms, [terms; 2], 0);
                if let Some(last) = account.counts.last_mut() {
                    (last.quota, last.overage) = (book.count.quota, book.count.overage);
                }
            }
        }

        let of_open = account.periods.open().into_iter().flat_map(|open| &open.allowances).map(|it| it.id);
        let first = of_open.filter(|id| *id >= book.count.first).min().unwrap_or(self.next);
        spans.open.first = first;
        // A meter keeps its count in another unit until the next use.
        let has_same_unit =
            account.periods.list.last().is_none_or(|last| last.terms.labels.unit == spans.open.terms.unit);
        if let Some(bucket) = bucket.filter(|_| has_same_unit) {
            let is_shared =
                self.registry.terms_of(&id.limit).consumer_part.as_ref().is_some_and(|it| it.is_shared(&id.subject));
            account.adopt_meter(&mut spans, &bucket, is_shared && self.registry.has(Feature::SharedOpenings));
        }
        spans.past.folded = (0..account.periods.list.len())
            .flat_map(|place| account.folded(place, &spans, self.has_lost_balance(id, account.periods.list.get(place))))
            .collect();

        // The change that has brought the account here may have replaced the terms under which nodes hold its tokens.
        if let Some(open) =
            account.periods.open().filter(|open| first < self.next && open.window().is_same_window(&spans.open.terms))
        {
            let (terms, is_shadow) = (&mut spans.open.terms, open.terms.overage_max == u64::MAX);
            terms.amount = open.terms.amount.map_or(u64::MAX, |amount| amount.saturating_sub(open.terms.granted));
            (terms.overage, terms.is_shadow) = (if is_shadow { 0 } else { open.terms.overage_max }, is_shadow);
            if self.registry.adjustments.get(&id.limit, &id.subject).is_none() {
                spans.base.granted = open.terms.granted;
                spans.base.balance = if open.allowances.iter().any(|it| it.had_credit) { open.doubt() } else { 0 };
            }
        }
        spans
    }

    /// The use of a window that began after the limit's last edit. Its counts can be higher: after a jump of the date,
    /// [`Self::continue_counts`] inherits from a meter that is still in the window before.
    fn use_without_inheritance(&self, id: &BucketId, account: &CountedAccount, terms: &BookTerms) -> Option<u64> {
        let ledger = &self.buckets.ledger;
        let last = account.periods.list.last().filter(|it| it.window().is_same_window(terms))?;
        let marks = ledger.marks.get(&id.limit).filter(|it| it.edits > 0)?;
        if !self.registry.has(Feature::OwnOpenings) || last.terms.window_start <= marks.edited_at {
            return None;
        }
        let unwritten = account.periods.list.iter().filter(|it| it.shares_counts(&last.terms)).map(|it| it.unwritten);
        let written = ledger.records.of(id).filter(|it| it.note.is_none() && last.terms.window_start <= it.from);
        let all = written.map(|it| it.figures).chain(unwritten).reduce(UsageFigures::plus)?;
        Some(tokens(all.used.saturating_add(all.estimated)))
    }
}

impl CountedAccount {
    /// The reverse, for a restore of a backup from before [`Feature::Accounts`].
    pub(in crate::usage_ledger) fn without_book(BookedAccount { periods, spans, .. }: &BookedAccount) -> Self {
        let AccountBook { count: BookCount { used, quota, overage, .. }, credit, owed, .. } = spans.book();
        let mut counts = vec![WindowCounts::default(); periods.list.len()];
        if let Some(last) = counts.last_mut() {
            let settled = [quota, credit, overage, owed].into_iter().fold(used, u64::saturating_sub);
            *last = WindowCounts { quota, credit, settled, overage, owed, total: used };
        }
        Self { periods: periods.clone(), counts, overtaken: None }
    }

    /// Gives an empty book the counts of the periods.
    fn add_counts(&self, book: &mut AccountBook, terms: &BookTerms, next: AllowanceId) {
        let reset_below = self.overtaken.as_ref().map_or(0, |it| it.reset_below);
        let deleted = self.periods.list.iter().filter(|it| it.is_deleted()).flat_map(|it| &it.allowances);
        book.life = deleted.map(|it| it.id.saturating_add(1)).max().unwrap_or(0);
        book.credit = self.credit_taken().min(book.balance);
        book.balance -= book.credit;
        for (_, (period, counts)) in
            self.counted().enumerate().filter(|(place, (it, _))| self.counting(*place) == *place && !it.is_deleted())
        {
            let of_window = self.periods.list.iter().filter(|it| !it.is_deleted() && it.shares_counts(&period.terms));
            let first = of_window.flat_map(|it| &it.allowances).map(|it| it.id).min().unwrap_or(next).max(reset_below);
            let WindowCounts { quota, overage, owed, total, .. } = *counts;
            let count = BookCount { first, used: total, quota, overage, lost: 0 };
            if period.window().is_same_window(terms) {
                (book.count, book.owed) = (count, owed);
            } else if book.parked.len() < PARKED_MAX && period.ends_row() {
                book.parked.push((period.window(), count));
            }
        }
        if let Some(it) = self.periods.open().map(|open| open.unwritten) {
            book.unpaid = tokens(it.used.saturating_sub(it.credit_used).saturating_sub(it.overage));
            book.payable =
                book.owed.min(book.unpaid.saturating_add(tokens(it.estimated.saturating_sub(it.credit_estimated))));
        }
    }

    /// Adds what only the meter has counted. A shared account has gone on counting in the period of a deleted member.
    fn adopt_meter(&self, spans: &mut AccountSpans, bucket: &Bucket, is_shared: bool) {
        spans.adopt_meter(bucket, &self.periods);
        let (counts, terms, book) = (bucket.quota_use(), &spans.open.terms, &mut *spans.base);
        let is_counting = |last: &Period| {
            last.window().is_same_window(terms) && (!last.ends_row() || (is_shared && last.is_deleted()))
        };
        if self.periods.list.last().is_some_and(is_counting) && terms.amount.max(terms.overage) < u64::MAX {
            let remainder = bucket.rule().burst().saturating_sub(counts.used).saturating_sub(counts.carried);
            let beyond = book.absorb(terms, book.room(terms).saturating_sub(remainder));
            add(&mut book.carried, beyond);
        }
    }

    /// What the allowances of a period that precede the open span can take: those before the last reset, and the others.
    fn folded(&self, place: usize, spans: &AccountSpans, is_prepaid: bool) -> Vec<FoldedSpan> {
        let Some((period, counting)) = self.periods.list.get(place).zip(self.counts.get(self.counting(place))) else {
            return Vec::new();
        };
        let (reset, before_reset) = self.overtaken.as_ref().map(|it| (it.reset_below, it.counts)).unwrap_or_default();
        let parts = [(0..reset, before_reset), (reset..spans.open.first, *counting)];
        let folded = parts.into_iter().filter_map(|(ids, counts)| {
            let mut own = period.allowances.iter().filter(|it| ids.contains(&it.id));
            let (oldest, newest) = (own.clone().map(|it| it.id).min()?, own.clone().map(|it| it.id).max()?);
            let balance = if is_prepaid { u64::MAX } else { spans.base.balance };
            let pots = period.pots(counts.quota, if own.any(|it| it.had_credit) { balance } else { 0 }, counts.overage);
            Some(FoldedSpan { allowances: oldest..newest.saturating_add(1), pots, bills_overage: true, is_prepaid })
        });
        folded.collect()
    }
}
