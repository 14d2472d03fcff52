//! How feature levels 17 to 20 count: the meter and the ledger each count a window, use is divided when its report
//! arrives, and the functions here reconcile the two. An account that has a [book](super::book) uses none of this.
//! `Bucket::reset`, `charge` and `excess` belong to it too, but stay beside the private fields that they use.
//!
//! INVARIANT: this behaviour never changes, because clusters that are not finalized run it beside older releases
//! (`logs_of_older_levels_replay_unchanged`).

use super::{
    Bookkeeper, UsageLedger,
    period::{BookedAllowance, Period, PeriodEnd, UsageAccount},
    record::{UsageFigures, figure, tokens},
    sparse::shared_default,
};
use crate::{
    adjustment::{self, AdjustmentAction, LimitAdjustment, QuotaRemainders},
    allowance::{BucketId, Buckets},
    apply::Effect,
    bucket::{AllowanceId, Bucket},
    name::Name,
    outcome::ProposalRejection,
    plan::{ConsumerPart, LimitSource, SubjectLimit},
    registry::Registry,
    time::{At, Wall},
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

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

shared_default!(WindowCounts);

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

/// Carries out an operator's change for one subject, also at the levels without a ledger.
pub(crate) fn adjust(
    registry: &mut Registry,
    buckets: &mut Buckets,
    at: At,
    wanted: &LimitAdjustment,
) -> Result<Effect, ProposalRejection> {
    let (id, is_reset) = (&wanted.bucket, wanted.action == AdjustmentAction::Reset);
    if let Some(mut keeper) = Bookkeeper::of(registry, buckets, at) {
        keeper.prepare(id);
        if is_reset {
            keeper.reset(id);
        }
    }
    let counts = |registry: &Registry, buckets: &Buckets| {
        buckets.peek_quota(registry, at, id).map(|it| it.quota_use()).unwrap_or_default()
    };
    let credit = |registry: &Registry| registry.adjustments.get(&id.limit, &id.subject).map_or(0, |it| it.credit);
    let (before, had_credit, next) = (counts(registry, buckets), credit(registry), buckets.next_allowance);
    let left = QuotaRemainders {
        window_end: buckets.open_window_end(registry, at, id).unwrap_or(at.wall),
        quota: buckets.ledger.quota_left(id),
        credit: had_credit.saturating_sub(buckets.ledger.credit_taken(id)),
        used: before.used,
    };
    let adds = matches!(wanted.action, AdjustmentAction::Grant { .. } | AdjustmentAction::Credit { .. });
    if is_reset {
        buckets.update_quota(registry, at, id, |bucket| bucket.reset(next));
    } else if adds {
        // Before the grant, so that a quota that a restore has used up gains the granted tokens.
        buckets.update_quota(registry, at, id, |_| ());
    }
    let effect = adjustment::change(registry, at.wall, wanted, left)?;
    if adds {
        buckets.update_quota(registry, at, id, |_| ());
    }
    let taken_back = had_credit.saturating_sub(credit(registry));
    let forgiven = counts(registry, buckets).forgiven.saturating_sub(before.forgiven);
    if let Some(mut keeper) = Bookkeeper::of(registry, buckets, at) {
        keeper.adjusted(id, forgiven, taken_back);
    }
    Ok(effect)
}

/// Makes a subject's unconfirmed tokens available, and returns their number.
pub(crate) fn forgive(registry: &mut Registry, buckets: &mut Buckets, at: At, id: &BucketId) -> u64 {
    let is_unconfirmed = |bucket: Bucket| bucket.quota_use().unconfirmed > 0;
    let has_work = buckets.peek_quota(&*registry, at, id).is_some_and(is_unconfirmed);
    if let Some(mut keeper) = Bookkeeper::of(registry, buckets, at).filter(|_| has_work) {
        keeper.prepare(id);
    }
    let tokens = buckets.forgive(&*registry, at, id);
    if let Some(mut keeper) = Bookkeeper::of(registry, buckets, at).filter(|_| tokens > 0) {
        keeper.adjusted(id, tokens, 0);
    }
    tokens
}

impl Bookkeeper<'_> {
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
            let counts = account.periods.last().map(|last| *last.counts).unwrap_or_default();
            let overtaken = account.overtaken.get_or_insert_default();
            (overtaken.reset_below, overtaken.counts) =
                (keeper.buckets.next_allowance, WindowCounts { credit: 0, ..counts });
            account.periods.iter_mut().for_each(|period| period.counts = WindowCounts::default().into());
        });
    }

    pub(super) fn deduct_credit(&mut self, id: &BucketId, account: &mut UsageAccount) {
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

    /// Books the use that is new in a report on the allowance `from`.
    pub(super) fn divide_use(
        &mut self,
        id: &BucketId,
        account: &mut UsageAccount,
        place: usize,
        new: (u64, u64),
        from: Option<BookedAllowance>,
    ) {
        // Use that a deleted balance has admitted is paid for, and must not become overage.
        let was_prepaid = from.is_some_and(|it| it.had_credit) && self.has_lost_balance(id, account, place);
        let balance = if was_prepaid { u64::MAX } else { self.balance(id, account, place) };
        let reclaimed = account.add_use(place, new, balance, from);
        self.registry.adjustments.refund_credit(id, reclaimed, Wall(u64::MAX), self.at.wall);
    }

    /// Gives a new period the counts of its window, and reconciles them with the meter.
    pub(super) fn continue_counts(&mut self, id: &BucketId, account: &mut UsageAccount, period: &mut Period) {
        let has_other_unit = account.periods.last().is_some_and(|it| it.terms.labels.unit != period.terms.labels.unit);
        let earlier = account.periods.iter_mut().rfind(|earlier| earlier.shares_counts(&period.terms));
        let mut resumed = 0;
        if let Some(earlier) = earlier.filter(|earlier| !earlier.is_deleted()) {
            period.counts = std::mem::take(&mut earlier.counts);
            resumed = if period.row == earlier.row { 0 } else { period.counts.total };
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
            let (counts, amount) = (&mut *period.counts, period.terms.amount.unwrap_or(u64::MAX));
            let inherited = metered.saturating_sub(counts.total);
            if self.registry.adjustments.get(&id.limit, &id.subject).is_some_and(|it| it.credit > 0) {
                let quota = inherited.min(amount.saturating_sub(counts.quota));
                (counts.quota, counts.settled) =
                    (counts.quota + quota, counts.settled.saturating_add(inherited - quota));
                counts.total = counts.total.saturating_add(inherited);
            }
        }
    }

    /// Ends a deleted consumer's periods, and clears its counts, so that a namesake starts afresh.
    pub(super) fn follow_deletion(&mut self, name: &Name, before: &Registry) {
        for id in self.accounts_of(name, before) {
            let is_own = self.edit(&id, |keeper, account| {
                let is_named = matches!(keeper.registry.terms_of(&id.limit).consumer_part, Some(ConsumerPart::Name(_)));
                let is_own = account.consumer() == Some(name) || (account.periods.is_empty() && is_named);
                if is_own {
                    account.end_with_consumer(keeper.at.wall);
                }
                is_own
            });
            if is_own {
                self.buckets.restart(&*self.registry, self.at, &id);
            } else {
                self.follow_plan(&id);
            }
        }
    }

    /// Gives a namesake its own billing day, and clears what nodes have obtained since the deletion. A new member
    /// can change the plan of a shared account.
    pub(super) fn follow_sign_up(&mut self, name: &Name) {
        for id in self.accounts_of(name, self.registry) {
            if self.buckets.ledger.accounts.get(&id).is_some_and(|account| account.consumer() == Some(name)) {
                self.buckets.restart(&*self.registry, self.at, &id);
            } else if self.registry.has(crate::Feature::PlansOfNewMembers) {
                self.follow_plan(&id);
            }
        }
    }
}

impl UsageAccount {
    /// Adjusts a subject's amount by what only the ledger knows. `bucket` is its stored bucket.
    pub(super) fn adapt(&self, bucket: Option<&Bucket>, subject: &mut SubjectLimit, now: Wall) {
        let sells_more = subject.credit > 0 || subject.overage > 0;
        let Some(own) = subject.limit.rule.window().filter(|_| !subject.is_unlimited()) else { return };
        // A window that has use keeps its end when the billing day changes.
        let running = bucket.filter(|it| now < it.window_end() && it.rule().is_like(&subject.limit.rule));
        let window = running.and_then(|it| it.rule().window()).unwrap_or(own);
        subject.included = subject.prorated(window, self.month_ended(now), now);
        // Credit and overage must not go to use that an earlier plan or balance has paid for.
        let counts = self.counts(window.end(now)).unwrap_or_default();
        let paid = counts.settled.saturating_add(counts.overage.saturating_sub(subject.overage));
        let covered = if sells_more { counts.quota } else { 0 };
        subject.set_amount(subject.included.max(covered).saturating_add(paid));
    }

    /// The counts of the window that ends at `end`, if it is the newest.
    pub(super) fn counts(&self, end: Wall) -> Option<WindowCounts> {
        self.periods.last().filter(|it| it.terms.window_end == end && !it.is_deleted()).map(|it| *it.counts)
    }

    /// The index of the period that keeps the counts for the one at `place`: the last of its window and unit.
    pub(super) fn counting(&self, place: usize) -> usize {
        let Some(own) = self.periods.get(place).filter(|own| !own.is_deleted()) else { return place };
        self.periods.iter().rposition(|other| own.shares_counts(&other.terms)).unwrap_or(place)
    }

    /// Adds use to the period at `place`. It takes the quota first, then the credit's `balance`, then overage. An
    /// overrun beyond all three is owed. Returns the credit that it takes beyond the balance, of what was taken back.
    ///
    /// Reports arrive late and out of order, so of the amounts then and now, the larger applies.
    pub(super) fn add_use(
        &mut self,
        place: usize,
        (used, estimated): (u64, u64),
        balance: u64,
        from: Option<BookedAllowance>,
    ) -> u64 {
        let counting = self.counting(place);
        let terms =
            [place, counting].into_iter().filter_map(|place| self.periods.get(place)).map(|period| &period.terms);
        let amount =
            terms.clone().map(|it| it.amount.unwrap_or(u64::MAX)).chain(from.map(|it| it.amount)).max().unwrap_or(0);
        let overage_max = terms.map(|it| it.overage_max).max().unwrap_or(0);
        let left = if from.is_none_or(|it| it.had_credit) { balance.saturating_sub(self.credit_taken()) } else { 0 };
        let is_below = |below: AllowanceId| from.is_some_and(|it| it.id < below);
        let overtaken = self.overtaken.as_deref_mut();
        let taken_back = overtaken.as_ref().filter(|it| is_below(it.taken_back_below)).map_or(0, |it| it.taken_back);
        let before_reset = overtaken.filter(|it| is_below(it.reset_below)).map(|it| &mut it.counts);
        let Some(counts) = before_reset.or(self.periods.get_mut(counting).map(|period| &mut *period.counts)) else {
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
        if let Some(period) = self.periods.get_mut(place) {
            period.unwritten = period.unwritten.plus(new);
        }
        let reclaimed = taken_back.saturating_sub(credit_left);
        self.overtaken.iter_mut().for_each(|it| it.taken_back -= reclaimed);
        reclaimed
    }

    /// Lets new credit pay for the open period's overruns. The meter counts them against it already.
    pub(super) fn pay_overruns(&mut self, balance: u64) {
        let left = balance.saturating_sub(self.credit_taken());
        let Some(Period { counts, unwritten, .. }) = self.open_mut() else { return };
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

impl UsageLedger {
    /// What is left of the quota of a subject's open period, with its grants.
    pub(crate) fn quota_left(&self, id: &BucketId) -> u64 {
        let open = self.accounts.get(id).and_then(|account| account.open());
        open.and_then(|open| Some(open.terms.amount?.saturating_sub(open.counts.quota))).unwrap_or(u64::MAX)
    }
}

impl Buckets {
    /// Clears the counts of a subject whose consumer was deleted, or has been replaced by a namesake.
    pub(crate) fn restart(&mut self, limits: &impl LimitSource, at: At, id: &BucketId) {
        let Some(bucket) = self.buckets.get(id).filter(|bucket| bucket.is_quota()) else { return };
        if bucket.allowances().is_empty() && bucket.shares().is_empty() {
            self.buckets.remove(id);
        } else {
            let window = limits.subject_limit(id, at.wall, None).and_then(|subject| subject.limit.rule.window());
            let next = self.next_allowance;
            self.update_quota(limits, at, id, |bucket| {
                bucket.reset(next);
                window.into_iter().for_each(|window| bucket.move_to(window, at.wall));
            });
        }
    }

    /// The end of the window from which a quota's next tokens come.
    pub(crate) fn open_window_end(&self, limits: &impl LimitSource, at: At, id: &BucketId) -> Option<Wall> {
        let (bucket, subject) = self.current_quota(limits, at, id).map(|it| (it.bucket, it.subject))?;
        let is_open = at.wall < bucket.window_end();
        if is_open { Some(bucket.window_end()) } else { Some(subject.limit.rule.window()?.end(at.wall)) }
    }
}
