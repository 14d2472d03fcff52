//! Books the nodes' reports, and remembers to which period each new allowance belongs.

use super::{
    Bookkeeper,
    period::{BookedAllowance, LATE_MS, UsageAccount},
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
                // A flood on a spent quota sends only such reports.
                let is_request = |(_, it): &(BucketId, Spent)| {
                    matches!(it.meaning(), BucketReport::Quota(QuotaReport::WantsShare { .. }) | BucketReport::Plan(_))
                };
                if self.keeps_books() && of_bucket.iter().all(is_request) {
                    continue;
                }
                self.edit(id, |keeper, account| {
                    of_bucket.iter().for_each(|(_, spent)| keeper.book(id, account, acquire, spent.meaning()));
                });
            }
        }
        let wants =
            acquires.iter().take(ACQUIRES_PER_ENTRY_MAX).flat_map(|it| it.wants.iter().take(WANTS_PER_ACQUIRE_MAX));
        for part in wants.filter(|want| want.is_sound()).flat_map(|want| &want.parts) {
            let (id, ledger) = (&part.bucket, &self.buckets.ledger);
            if !self.is_quota(id) {
                continue;
            }
            if !self.keeps_books() {
                self.prepare(id);
            } else if ledger.accounts.get(id).map_or_else(|| ledger.awaits_import(id), |it| it.spans.is_none()) {
                self.edit(id, |_, _| ());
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
                self.edit(id, |keeper, account| {
                    let place = keeper.open(id, account);
                    let had_credit = account.spans.is_none()
                        && place.is_some_and(|place| keeper.balance(id, account, place) > account.credit_taken());
                    let period = place.and_then(|place| account.periods.get_mut(place));
                    // A request that is in the entry twice gets the same reply twice.
                    if let Some(period) = period.filter(|it| it.allowances.iter().all(|known| known.id != number)) {
                        period.write_off((period.allowances.len() + 1).saturating_sub(BOOKED_MAX), &mut account.spans);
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

    fn is_quota(&self, id: &BucketId) -> bool {
        self.registry.limits.get(&id.limit).is_some_and(|limit| limit.rule.window().is_some())
    }

    pub(super) fn concerns(&self, id: &BucketId) -> bool {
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
        if account.spans.is_none() {
            self.divide_use(id, account, place, new, from);
        } else if new != (0, 0) {
            let late = account.post(|spans| spans.add_use(number, new));
            account.add_figures(place, late.unwrap_or_default());
        }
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
