//! How feature levels 17 to 20 count: the meter and the ledger each count a window, use is divided when its report
//! arrives, and the functions here reconcile the two. `import` takes over the usage history of levels 14 to 16, and
//! `conversion` gives an account its book. `Bucket::reset`, `charge` and `excess` belong here too, but stay beside the
//! private fields that they use.
//!
//! INVARIANT: this behaviour never changes, because clusters that are not finalized run it beside older releases
//! (`logs_of_older_levels_replay_unchanged`).

mod conversion;
mod counted;
mod import;
mod layout;

pub(super) use conversion::convert;
pub(super) use counted::CountedAccount;
pub(super) use import::import_next;
pub use layout::AccountLayout;

use super::{
    Bookkeeper,
    account::{Counting, UsageAccount},
    record::figure,
};
use crate::{
    adjustment::{self, AdjustmentAction, LimitAdjustment, QuotaRemainders},
    allowance::{BucketId, Buckets},
    apply::Effect,
    bucket::Bucket,
    name::Name,
    outcome::ProposalRejection,
    plan::{ConsumerPart, LimitSource},
    registry::Registry,
    time::{At, Wall},
};
use counted::{OvertakenUse, WindowCounts};
use std::sync::Arc;

/// Changes an account: ends the periods that are over, makes the change, and writes the records that are ready.
pub(super) fn edit<'k, T>(
    keeper: &mut Bookkeeper<'k>,
    id: &BucketId,
    change: impl FnOnce(&mut Bookkeeper<'k>, &mut CountedAccount) -> T,
) -> T {
    let ((id, before), now) = (keeper.find(id), keeper.at.wall);
    let stored = before.as_ref().and_then(counted);
    let mut account = keeper.load(&id, stored);
    let result = change(keeper, &mut account);
    keeper.deduct_credit(&id, &mut account);
    account.periods.write_off_overdue(now);
    keeper.write_records(&id, &mut account.periods, |_| true);
    account.forget_periods(now);
    keeper.mark_imported(&id, &mut account.periods);
    if account.periods.are_over(now) {
        keeper.buckets.ledger.put(&id, before.as_ref(), None);
    } else if stored != Some(&account) {
        account.periods.list.shrink_to_fit();
        account.counts.shrink_to_fit();
        keeper.buckets.ledger.put(&id, before.as_ref(), Some(UsageAccount::Counted(Arc::new(account))));
    }
    result
}

fn counted(account: &UsageAccount) -> Option<&CountedAccount> {
    match account {
        UsageAccount::Counted(account) => Some(account),
        UsageAccount::Booked(_) => None,
    }
}

/// Brings an account up to date, which must precede every change of its bucket.
pub(super) fn prepare(keeper: &mut Bookkeeper<'_>, id: &BucketId) {
    let ledger = &keeper.buckets.ledger;
    let is_stale = |account: &UsageAccount| !account.periods().open().is_some_and(|open| keeper.is_current(id, open));
    if ledger.account_without_use(id).map_or_else(|| ledger.awaits_import(id), is_stale) {
        edit(keeper, id, |keeper, account| account.open(keeper, id));
    }
}

/// Carries out an operator's change for one subject, also at the levels without a ledger.
pub(super) fn adjust(
    registry: &mut Registry,
    buckets: &mut Buckets,
    at: At,
    wanted: &LimitAdjustment,
) -> Result<Effect, ProposalRejection> {
    let (id, is_reset) = (&wanted.bucket, wanted.action == AdjustmentAction::Reset);
    if let Some(mut keeper) = Bookkeeper::of(registry, buckets, at) {
        prepare(&mut keeper, id);
        if is_reset {
            reset(&mut keeper, id);
        }
    }
    let counts = |registry: &Registry, buckets: &Buckets| {
        buckets.peek_quota(registry, at, id).map(|it| it.quota_use()).unwrap_or_default()
    };
    let credit = |registry: &Registry| registry.adjustments.get(&id.limit, &id.subject).map_or(0, |it| it.credit);
    let (before, had_credit, next) = (counts(registry, buckets), credit(registry), buckets.next_allowance);
    let left = QuotaRemainders {
        window_end: buckets.open_window_end(registry, at, id).unwrap_or(at.wall),
        quota: buckets
            .ledger
            .account_without_use(id)
            .and_then(counted)
            .and_then(CountedAccount::quota_left)
            .unwrap_or(u64::MAX),
        credit: had_credit.saturating_sub(buckets.ledger.credit_taken(id)),
        used: before.used,
        taken: None,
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
pub(super) fn forgive(registry: &mut Registry, buckets: &mut Buckets, at: At, id: &BucketId) -> u64 {
    let is_unconfirmed = |bucket: Bucket| bucket.quota_use().unconfirmed > 0;
    let has_work = buckets.peek_quota(&*registry, at, id).is_some_and(is_unconfirmed);
    if let Some(mut keeper) = Bookkeeper::of(registry, buckets, at).filter(|_| has_work) {
        prepare(&mut keeper, id);
    }
    let tokens = buckets.forgive(&*registry, at, id);
    if let Some(mut keeper) = Bookkeeper::of(registry, buckets, at).filter(|_| tokens > 0) {
        keeper.adjusted(id, tokens, 0);
    }
    tokens
}

/// Follows a reset of the meter. The credit that the window has taken stays spent.
pub(super) fn reset(keeper: &mut Bookkeeper<'_>, id: &BucketId) {
    edit(keeper, id, |keeper, account| {
        keeper.registry.adjustments.spend_credit(id, account.credit_taken(), keeper.at.wall);
        let counts = account.counts.last().copied().unwrap_or_default();
        let overtaken = account.overtaken.get_or_insert_default();
        (overtaken.reset_below, overtaken.counts) =
            (keeper.buckets.next_allowance, WindowCounts { credit: 0, ..counts });
        account.counts.fill(WindowCounts::default());
    });
}

/// Ends a deleted consumer's periods, and clears its counts, so that a namesake starts afresh.
pub(super) fn follow_deletion(keeper: &mut Bookkeeper<'_>, name: &Name, before: &Registry) {
    for id in keeper.accounts_of(name, before) {
        let is_own = edit(keeper, &id, |keeper, account| {
            let is_named = matches!(keeper.registry.terms_of(&id.limit).consumer_part, Some(ConsumerPart::Name(_)));
            let is_own = account.periods.consumer() == Some(name) || (account.periods.list.is_empty() && is_named);
            if is_own {
                account.periods.end_with_consumer(keeper.at.wall);
            }
            is_own
        });
        if is_own {
            keeper.buckets.restart(&*keeper.registry, keeper.at, &id);
        } else {
            keeper.follow_plan(&id);
        }
    }
}

/// Gives a namesake its own billing day, and clears what nodes have obtained since the deletion. A new member
/// can change the plan of a shared account.
pub(super) fn follow_sign_up(keeper: &mut Bookkeeper<'_>, name: &Name) {
    for id in keeper.accounts_of(name, keeper.registry) {
        if keeper
            .buckets
            .ledger
            .account_without_use(&id)
            .is_some_and(|account| account.periods().consumer() == Some(name))
        {
            keeper.buckets.restart(&*keeper.registry, keeper.at, &id);
        } else if keeper.registry.has(crate::Feature::PlansOfNewMembers) {
            keeper.follow_plan(&id);
        }
    }
}

impl Bookkeeper<'_> {
    /// Follows an operator's change of a subject's amount. `forgiven` tokens were unconfirmed, and are available again,
    /// and so much credit was `taken_back`.
    fn adjusted(&mut self, id: &BucketId, forgiven: u64, taken_back: u64) {
        edit(self, id, |keeper, account| {
            if taken_back > 0 {
                let overtaken = account.overtaken.get_or_insert_default();
                overtaken.taken_back_below = keeper.buckets.next_allowance;
                overtaken.taken_back = overtaken.taken_back.saturating_add(taken_back);
            }
            if let Some(period) = account.open(keeper, id).and_then(|place| account.periods.list.get_mut(place)) {
                period.unwritten.forgiven = period.unwritten.forgiven.saturating_add(figure(forgiven));
            }
            account.pay_overruns(keeper.balance(id, account, account.periods.list.len().saturating_sub(1)));
        });
    }

    /// A copy of the `stored` account, or else the imported one, without the periods that are over.
    fn load(&mut self, id: &BucketId, stored: Option<&CountedAccount>) -> CountedAccount {
        let mut account = stored.cloned().unwrap_or_else(|| self.import(id));
        self.end_periods(id, &mut account.periods);
        self.deduct_credit(id, &mut account);
        account
    }
}

impl Buckets {
    /// Clears the counts of a subject whose consumer was deleted, or has been replaced by a namesake.
    fn restart(&mut self, limits: &impl LimitSource, at: At, id: &BucketId) {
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
    fn open_window_end(&self, limits: &impl LimitSource, at: At, id: &BucketId) -> Option<Wall> {
        let (bucket, subject) = self.current_quota(limits, at, id).map(|it| (it.bucket, it.subject))?;
        let is_open = at.wall < bucket.window_end();
        if is_open { Some(bucket.window_end()) } else { Some(subject.limit.rule.window()?.end(at.wall)) }
    }
}
