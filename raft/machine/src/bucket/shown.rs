//! The bucket of a quota that has an account, from [`crate::Feature::Accounts`] on. It lists who holds tokens and for how
//! long, but counts no use: its meter is overwritten from the account's book before it is read or grants anything.
//!
//! `available = room - held - unconfirmed`. A share that has outlived its window may have been spent in either window.
//! The book bills it in the first, and the bucket withholds it from the second as `carried`.

use super::{AllowanceId, Bucket, Meter, tally::edit_tally};
use crate::{cap::LIMIT_TOKENS_MAX, plan::SubjectLimit, time::Wall};

impl Bucket {
    /// Overwrites the meter, if the subject has an account. Returns whether that has changed it.
    pub(crate) fn show(&mut self, subject: &SubjectLimit, now: Wall) -> bool {
        // A bucket whose window has ended grants nothing until its next one begins.
        let Some(standing) = subject.standing.as_ref().filter(|_| self.is_quota() && now < self.window_end()) else {
            return false;
        };
        self.begin_tally();
        let ended = self.allowances.iter().filter(|(id, it)| it.expired && !self.is_in_count(*id, standing.first));
        for id in ended.map(|(id, _)| id).collect::<Vec<AllowanceId>>() {
            self.allowances.remove(id);
        }
        let before = self.tally().map_or((0, 0, 0), |it| (it.written_off, it.carried, it.charged));
        let mut gone = self.left_in(|_| true).saturating_add(self.shares.burst());
        let parts = [standing.used, standing.unlisted(self), standing.carried, before.1.saturating_sub(before.2)];
        let [_, unlisted, of_book, of_shares] = parts.map(|tokens| {
            let counted = tokens.min(LIMIT_TOKENS_MAX.saturating_sub(gone));
            gone += counted;
            counted
        });
        let after = (unlisted, of_book + of_shares, of_book);
        if after != before {
            edit_tally(&mut self.tally, |it| (it.written_off, it.carried, it.charged) = after);
        }
        let meter = Meter::Quota { rule: standing.rule, used: gone, window_end: standing.end };
        std::mem::replace(&mut self.meter, meter) != self.meter || after != before
    }

    /// Whether an allowance may have been spent in the count that begins with the allowance `first`.
    pub(crate) fn is_in_count(&self, id: AllowanceId, first: AllowanceId) -> bool {
        id >= first || !self.is_of_this_window(id)
    }

    /// Follows a reset or a deletion in the book.
    pub(crate) fn begin_count(&mut self) {
        self.allowances.retain(|allowance| !allowance.expired);
        edit_tally(&mut self.tally, |it| (it.carried, it.charged, it.first_id) = (0, 0, 0));
        self.arm_notices();
    }
}
