//! The short way for *plain* reports, which are most of a quota's work. Such a report only says that more of an allowance
//! is spent, and is all that its entry says of the subject. It finds the bucket and the account once, copies the bucket,
//! and leaves a count beside the account. Readers *post* that count to a copy, and the next other change stores the copy.
//!
//! INVARIANT: records and replies are the same as without this file ([`crate::State::apply_entry_in_full`], which the
//! simulations of accounts compare after every entry).

use super::{Bookkeeper, account::UsageAccount, booked::BookedAccount, standing::AccountSight};
use crate::{
    allowance::{Acquire, BucketId, Buckets, Grant},
    bucket::{AllowanceUse, Bucket, BucketReport},
    cap::{ACQUIRES_PER_ENTRY_MAX, REPORTS_PER_ACQUIRE_MAX},
    limit::Window,
    plan::SubjectLimit,
    registry::Registry,
    time::{At, Wall},
};
use std::{borrow::Cow, mem, sync::Arc};

/// What plain reports have added to the first allowances of an account's only period. A report that does not fit is not
/// plain.
type UnpostedUse = [u16; 8];

/// An account as the ledger holds it.
#[derive(Clone, Debug)]
pub(super) struct StoredAccount {
    account: UsageAccount,
    unposted: UnpostedUse,
}

/// What is left of an entry after its plain reports.
pub(crate) struct AfterPlainReports {
    /// The requests without them.
    pub(crate) acquires: Vec<Acquire>,
    /// The replies to them, each with the index of its request.
    pub(crate) remainders: Vec<(usize, Grant)>,
}

/// A report on an open allowance of a quota.
struct SpendingReport<'a> {
    id: &'a BucketId,
    from: &'a Acquire,
    /// The indexes of its request, and of the report in it.
    place: (usize, usize),
    used: AllowanceUse,
}

impl Bookkeeper<'_> {
    /// Books an entry's plain reports. `None` if it has none.
    pub(crate) fn book_plain_reports(&mut self, acquires: &[Acquire]) -> Option<AfterPlainReports> {
        let (registry, at) = (&*self.registry, self.at);
        let is_whole = acquires.iter().all(|acquire| acquire.reports.len() <= REPORTS_PER_ACQUIRE_MAX);
        let has_older_use = self.buckets.ledger.is_importing() || self.buckets.usage.awaits_late_reports(at.wall);
        if !self.keeps_books() || has_older_use || !is_whole || acquires.len() > ACQUIRES_PER_ENTRY_MAX {
            return None;
        }
        let (reports, others) = mentions(registry, acquires);
        let (mut booked, mut remainders) = (Vec::new(), Vec::new());
        // Nothing below reads these two maps through `self`.
        let (mut buckets, mut accounts) =
            (mem::take(&mut self.buckets.buckets), mem::take(&mut self.buckets.ledger.accounts));
        for reports in reports.chunk_by(|one, next| one.id == next.id) {
            let Some(id) = reports.first().map(|it| it.id).filter(|id| others.binary_search(id).is_err()) else {
                continue;
            };
            let Some((bucket, account)) = buckets.get_mut(id).zip(accounts.get_mut(id)) else { continue };
            let Some((after, unposted)) = self.buckets.after_plain((registry, at), (id, bucket, account), reports)
            else {
                continue;
            };
            for SpendingReport { from, place, used, .. } in reports {
                booked.push(*place);
                remainders.extend(after.remainder(id, from, used.allowance).map(|grant| (place.0, grant)));
            }
            (*bucket, account.unposted) = (Arc::new(after), unposted);
        }
        (self.buckets.buckets, self.buckets.ledger.accounts) = (buckets, accounts);
        booked.sort_unstable();
        let rest = |(request, acquire): (usize, &Acquire)| {
            let reports = acquire.reports.iter().enumerate();
            let reports = reports.filter(|(report, _)| booked.binary_search(&(request, *report)).is_err());
            Acquire { reports: reports.map(|(_, it)| it.clone()).collect(), wants: acquire.wants.clone(), ..*acquire }
        };
        (!booked.is_empty())
            .then(|| AfterPlainReports { acquires: acquires.iter().enumerate().map(rest).collect(), remainders })
    }
}

/// An entry's reports of spending under quotas, and the quotas' buckets of which it says anything else. Both are sorted
/// by bucket, and the reports of one bucket keep their order.
fn mentions<'a>(registry: &Registry, acquires: &'a [Acquire]) -> (Vec<SpendingReport<'a>>, Vec<&'a BucketId>) {
    let is_quota = |id: &BucketId| registry.limits.get(&id.limit).is_some_and(|limit| limit.rule.window().is_some());
    let (mut reports, mut others) = (Vec::new(), Vec::new());
    for (request, from) in acquires.iter().enumerate() {
        for (index, (id, report)) in from.reports.iter().enumerate().filter(|(_, (id, _))| is_quota(id)) {
            match report.allowance_use().filter(|used| !used.is_closed) {
                Some(used) => reports.push(SpendingReport { id, from, place: (request, index), used }),
                None => others.push(id),
            }
        }
    }
    if !reports.is_empty() {
        others.extend(acquires.iter().flat_map(|it| &it.wants).flat_map(|want| &want.parts).map(|part| &part.bucket));
        others.sort();
        reports.sort_by_key(|report| report.id);
    }
    (reports, others)
}

impl Buckets {
    /// A subject's bucket and unposted use after its reports; `None` unless they are plain.
    fn after_plain(
        &self,
        (registry, at): (&Registry, At),
        (id, bucket, stored): (&BucketId, &Bucket, &StoredAccount),
        reports: &[SpendingReport<'_>],
    ) -> Option<(Bucket, UnpostedUse)> {
        let UsageAccount::Booked(account) = &stored.account else { return None };
        let limit = *registry.limits.get(&id.limit)?;
        let mut subject = SubjectLimit::of_bucket((registry, limit), at.wall, (id, Some(bucket)), None);
        let (ledger, next, now) = (&self.ledger, self.next_allowance, at.wall);
        let sight = AccountSight { registry, ledger, id, subject: Some(&subject), bucket: Some(bucket), next, now };
        if subject.has_leftover || !sight.is_steady(account) {
            return None;
        }
        let unposted =
            reports.iter().try_fold(stored.unposted, |unposted, report| account.add_plain(unposted, report))?;
        let mut spans = account.spans.clone();
        spans.open.add_use((unposted.into_iter().map(u64::from).sum(), 0));
        self.adopt_book(registry, (id, account, &spans), &mut subject, now);

        let mut after = bucket.clone();
        let is_same_window = after.advance(&subject, at, &self.tenancies, true).is_none();
        let mut book = |SpendingReport { from, used, .. }: &SpendingReport<'_>| {
            after.is_of_this_window(used.allowance) && after.book(from.node, from.incarnation, *used)
        };
        if !is_same_window || !bucket.shares().is_empty() || !reports.iter().all(&mut book) {
            return None;
        }
        after.show(&subject, now);
        // The bucket has read the remainder of any other allowance from the account, which lacks the unposted use.
        let mut listed = account.periods.allowances().zip(unposted).filter(|(_, tokens)| *tokens > 0);
        let is_plain = listed.all(|(allowance, _)| after.allowances().contains_key(&allowance.id))
            && !after.is_overdrawn()
            && after.reached_thresholds(&subject, None).0.is_empty();
        is_plain.then_some((after, unposted))
    }
}

impl AccountSight<'_> {
    /// Whether [`Bookkeeper::edit`] would change nothing in an account but what its caller adds to the use.
    fn is_steady(&self, account: &BookedAccount) -> bool {
        let BookedAccount { periods, spans, notes } = account;
        let ([period], Some(subject)) = (periods.list.as_slice(), self.subject) else { return false };
        let (end, month_end) = (period.terms.window_end, periods.month_end);
        let is_open = period.ended.is_none() && self.now < end && spans.open.period == Some(0);
        let is_edited = self.ledger.marks.get(&self.id.limit).is_some_and(|marks| period.edits < marks.edits);
        let has_payer = period.terms.labels.consumer.is_some() || self.registry.team_payer(self.id).is_none();
        let is_scheduled = spans.due == end && spans.open.terms.end == end && spans.base.parked.is_empty();
        is_open
            && !is_edited
            && has_payer
            && is_scheduled
            && period.terms.has_billing_days == subject.has_billing_days
            && (month_end == Wall(0) || month_end.plus_ms(Window::Month.longest_ms()) <= periods.kept_until)
            && spans.past.is_default()
            && notes.is_default()
            && matches!(self.followed(account), Cow::Borrowed(_))
    }
}

impl BookedAccount {
    /// Adds what is new in a report. `None` if that is nothing, or is more than measured use in the open span.
    fn add_plain(
        &self,
        mut unposted: UnpostedUse,
        SpendingReport { from, used, .. }: &SpendingReport<'_>,
    ) -> Option<UnpostedUse> {
        let (allowance, tokens) =
            self.periods.allowances().zip(&mut unposted).find(|(it, _)| it.id == used.allowance)?;
        let is_plain = allowance.process == (from.node, from.incarnation)
            && allowance.id >= self.spans.open.first
            && !allowance.is_itemized
            && allowance.used == allowance.spent;
        let all = u16::try_from(used.spent.min(allowance.granted).checked_sub(allowance.spent)?).ok()?;
        (is_plain && mem::replace(tokens, all) < all).then_some(unposted)
    }

    fn post_plain(&mut self, unposted: UnpostedUse) {
        for (place, tokens) in unposted.into_iter().enumerate().filter(|(_, tokens)| *tokens > 0) {
            let Some(allowance) = self.periods.list.first_mut().and_then(|it| it.allowances.get_mut(place)) else {
                return;
            };
            let (id, spent) = (allowance.id, allowance.spent.saturating_add(tokens.into()));
            let new = allowance.book(BucketReport::Used { allowance: id, spent });
            self.add_use(0, id, new);
        }
    }
}

impl StoredAccount {
    /// The account with all its use.
    pub(super) fn read(&self) -> Cow<'_, UsageAccount> {
        match self.account.booked().filter(|_| self.unposted != UnpostedUse::default()) {
            Some(account) => {
                let mut posted = account.clone();
                posted.post_plain(self.unposted);
                Cow::Owned(posted.into())
            }
            None => Cow::Borrowed(&self.account),
        }
    }

    /// The account without its latest use, for readers of its kind, labels, notes and times.
    pub(super) const fn without_use(&self) -> &UsageAccount {
        &self.account
    }
}

impl From<UsageAccount> for StoredAccount {
    fn from(account: UsageAccount) -> Self {
        Self { account, unposted: UnpostedUse::default() }
    }
}

impl PartialEq for StoredAccount {
    fn eq(&self, other: &Self) -> bool {
        if self.account == other.account { self.unposted == other.unposted } else { self.read() == other.read() }
    }
}

impl Eq for StoredAccount {}
