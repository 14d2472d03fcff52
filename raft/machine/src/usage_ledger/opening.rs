//! Opens the book of a subject that has no account. The book is empty, unless the subject's bucket has counted something
//! without one: after a restore, or while the limit was a rate.
//!
//! INVARIANT: opening a book changes no balance, use or record, and frees no token
//! that the meter withholds (`finalizing_changes_no_balance_count_or_record`).

use super::{
    Bookkeeper,
    book::{AccountBook, BookCount, BookStep},
    booked::BookedAccount,
    period::AccountPeriods,
    spans::{AccountSpans, BookSpan},
};
use crate::{
    allowance::BucketId,
    bucket::{AllowanceId, Bucket},
    time::Wall,
};

impl Bookkeeper<'_> {
    pub(super) fn new_account(&self, id: &BucketId) -> BookedAccount {
        let (periods, (mut spans, bucket)) = (AccountPeriods::default(), self.empty_book(id, Wall(0)));
        bucket.into_iter().for_each(|bucket| spans.adopt_meter(&bucket, &periods));
        spans.forget_below(AllowanceId::MAX);
        BookedAccount { periods, spans, ..BookedAccount::default() }
    }

    /// A book with the registry's credit and grants, and the subject's bucket if its window is open. The subject's last
    /// month with use has `ended` then.
    pub(super) fn empty_book(&self, id: &BucketId, ended: Wall) -> (AccountSpans, Option<Bucket>) {
        let (subject, stored) = self.subject_and_bucket(id);
        let current = self.buckets.current_quota_of(&*self.registry, self.at, (id, stored));
        let bucket = current.map(|it| it.bucket).filter(|it| self.at.wall < it.window_end());
        // In the bucket's window. Otherwise a billing day that was moved since a restore would end a month with use.
        let terms =
            self.sight((id, stored), subject.as_ref()).terms(ended, bucket.as_ref().and_then(|it| it.rule().window()));
        let (balance, granted) = subject.map_or((0, 0), |it| (it.credit, it.granted));
        let count = BookCount { first: self.next, ..BookCount::default() };
        let base = AccountBook { count, balance, granted, renewable: granted, ..AccountBook::default() }.into();
        let open = BookSpan { first: self.next, terms, ..BookSpan::default() };
        (AccountSpans { base, open, edits: self.edits(&id.limit), ..AccountSpans::default() }, bucket)
    }
}

impl AccountSpans {
    /// Adds what only the meter has counted. Otherwise a rate that has admitted its burst of 100 and becomes a quota of
    /// 100 would admit 200.
    pub(super) fn adopt_meter(&mut self, bucket: &Bucket, periods: &AccountPeriods) {
        let (counts, book) = (bucket.quota_use(), &mut *self.base);
        // After an edit of the window, the count has begun in an earlier period. Otherwise the tokens that nodes have held
        // since then would be granted again.
        let listed = bucket.allowances().iter().map(|(id, _)| id);
        let listed = listed.filter(|id| bucket.is_of_this_window(*id) && !bucket.is_from_before_reset(*id));
        book.count.first = listed.fold(book.count.first, u64::min);
        // An unconfirmed token is lost only if no list has its allowance. Otherwise it would be withheld twice.
        let kept =
            bucket.allowances().iter().filter(|(id, it)| it.expired && bucket.is_in_count(*id, book.count.first));
        let mut lost = kept.map(|(_, it)| it.left()).fold(counts.unconfirmed, u64::saturating_sub);
        for unlisted in
            periods.allowances().filter(|it| it.id >= book.count.first && !bucket.allowances().contains_key(&it.id))
        {
            match lost.checked_sub(unlisted.left()) {
                Some(rest) => lost = rest,
                // Otherwise the book would withhold what an operator has made available on the meter.
                None => self.past.forgiven.push(unlisted.id),
            }
        }
        self.past.forgiven.sort_unstable();
        book.apply(BookStep::Inherit(counts.used, lost), [&self.open.terms; 2], 0);
        book.carried = counts.carried;
    }
}
