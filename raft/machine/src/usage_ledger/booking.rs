//! Books the nodes' reports, and remembers to which period each new allowance belongs.

use super::{
    Bookkeeper,
    account::Counting,
    period::{AccountPeriods, BookedAllowance, LATE_MS, Period},
};
use crate::{
    Feature,
    allowance::{Acquire, AcquireReply, BucketId},
    bucket::{AllowanceId, BucketReport, Incarnation, QuotaReport, UseReport},
    cap::{
        ACQUIRES_PER_ENTRY_MAX, ALLOWANCES_PER_BUCKET_MAX, BUCKETS_MAX, REPORTS_PER_ACQUIRE_MAX, SUBJECT_BYTES_MAX,
        WANTS_PER_ACQUIRE_MAX,
    },
    member::NodeId,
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
                // A flood on a spent quota sends only such reports.
                let is_request = |(_, it): &(BucketId, BucketReport)| {
                    matches!(it, BucketReport::Quota(QuotaReport::WantsShare { .. }) | BucketReport::Plan(_))
                };
                if self.keeps_books() && of_bucket.iter().all(is_request) {
                    continue;
                }
                self.edit_any(id, |keeper, account| {
                    of_bucket.iter().for_each(|(_, report)| keeper.book(id, account, acquire, *report));
                });
            }
        }
        let wants =
            acquires.iter().take(ACQUIRES_PER_ENTRY_MAX).flat_map(|it| it.wants.iter().take(WANTS_PER_ACQUIRE_MAX));
        for part in wants.filter(|want| want.is_sound()).flat_map(|want| &want.parts) {
            if self.is_quota(&part.bucket) {
                self.prepare_grant(&part.bucket);
            }
        }
    }

    /// Files the allowances that the meter has granted in this entry, whose ids start at `first`.
    pub(crate) fn book_grants(&mut self, answers: &[AcquireReply], first: AllowanceId) {
        self.next = first;
        for answer in answers {
            let grants = answer.grants.iter().filter(|grant| grant.amount > 0).map(|it| (&it.bucket, it.allowance));
            for (id, number) in grants.chain(answer.shares.iter().map(|it| (&it.bucket, it.share))) {
                let bucket = (number >= first && self.is_quota(id)).then(|| self.buckets.buckets.get(id)).flatten();
                let Some(allowance) = bucket.and_then(|bucket| bucket.allowances().get(number)) else { continue };
                let booked = BookedAllowance::of(number, allowance);
                self.edit_any(id, |keeper, account| {
                    if let Some(place) = account.open(keeper, id) {
                        account.add_allowance(keeper, id, place, booked);
                    }
                });
            }
        }
    }

    fn is_quota(&self, id: &BucketId) -> bool {
        self.registry.limits.get(&id.limit).is_some_and(|limit| limit.rule.window().is_some())
    }

    pub(super) fn concerns(&self, id: &BucketId) -> bool {
        let ledger = &self.buckets.ledger;
        let has_room = ledger.accounts.len() < 2 * BUCKETS_MAX && id.subject.len() <= SUBJECT_BYTES_MAX;
        (has_room && self.is_quota(id)) || ledger.accounts.contains_key(id) || ledger.awaits_import(id)
    }

    fn book(&mut self, id: &BucketId, account: &mut dyn Counting, asker: &Acquire, report: BucketReport) {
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
                account.periods().list.iter_mut().for_each(|period| period.allowances.retain(|it| !is_void(it)));
                return;
            }
            BucketReport::Use(UseReport::Uncovered { number, minute, tokens }) => {
                if self.is_new_report(account.periods(), process, number) {
                    self.book_in_minute(id, account, minute, tokens);
                }
                return;
            }
            BucketReport::Use(UseReport::UncoveredAt { number, at, tokens }) => {
                if self.registry.has(Feature::TimedShadowUse) && self.is_new_report(account.periods(), process, number)
                {
                    self.book_timed(id, account, at, tokens);
                }
                return;
            }
            BucketReport::NoShare
            | BucketReport::Quota(_)
            | BucketReport::Plan(_)
            | BucketReport::Stopped { .. }
            | BucketReport::Crowd(_)
            | BucketReport::Places(_) => {
                return;
            }
        };
        let is_meant = |it: &BookedAllowance| it.id == number && it.process == process;
        let mut periods = account.periods().list.iter_mut().enumerate();
        let Some((place, period)) = periods.find(|(_, period)| period.allowances.iter().any(is_meant)) else { return };
        let Some(allowance) = period.allowances.iter_mut().find(|it| is_meant(it)) else { return };
        let (new, from) = (allowance.book(report), *allowance);
        if matches!(report, BucketReport::Closed { .. }) {
            period.allowances.retain(|it| !is_meant(it));
            period.allowances.shrink_to_fit();
        }
        if period.ended.is_some() {
            period.heard = self.at.wall;
        }
        account.add_reported(self, id, (place, from), new);
        if matches!(report, BucketReport::Held { .. }) {
            account.hold(self, number);
        }
    }

    fn is_new_report(&self, periods: &mut AccountPeriods, process: (NodeId, Incarnation), number: u64) -> bool {
        if periods.receipts.iter().any(|(of, last)| *of == process && *last >= number) {
            return false;
        }
        periods.receipts.retain(|(of, _)| *of != process);
        periods.receipts.drain(..(periods.receipts.len() + 1).saturating_sub(USE_RECEIPTS_MAX));
        periods.receipts.push((process, number));
        periods.kept_until = periods.kept_until.max(self.at.wall.plus_ms(LATE_MS));
        true
    }
}

impl Period {
    /// Adds an allowance, and returns those that had to make room for it.
    pub(super) fn add_allowance(&mut self, allowance: BookedAllowance) -> Vec<BookedAllowance> {
        // A request that is in the entry twice gets the same reply twice.
        if self.allowances.iter().any(|known| known.id == allowance.id) {
            return Vec::new();
        }
        let lost = self.write_off((self.allowances.len() + 1).saturating_sub(BOOKED_MAX));
        self.allowances.reserve_exact(1);
        self.allowances.push(BookedAllowance { amount: self.terms.amount.unwrap_or(u64::MAX), ..allowance });
        lost
    }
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
    pub(super) fn book(&mut self, report: BucketReport) -> (u64, u64) {
        let before = *self;
        match report {
            BucketReport::Closed { spent: BucketReport::NEVER_HELD, .. } => {}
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
