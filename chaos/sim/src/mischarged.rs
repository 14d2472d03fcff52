//! Injected bugs in a quota's accounts. Each changes the reports or the buckets before the real code serves an entry.

use super::{mutation::Mutation, replica::Replica};
use machine::{
    allowance::{Acquire, BucketId},
    bucket::{Allowance, AllowanceUse, BucketReport, QuotaReport},
};
use std::sync::Arc;

impl Replica {
    /// Returns the requests as the bug would have sent or read them.
    pub(super) fn mischarge(&mut self, acquires: &[Acquire], mutation: Mutation) -> Vec<Acquire> {
        let mut acquires = acquires.to_vec();
        for acquire in &mut acquires {
            for (id, spent) in std::mem::take(&mut acquire.reports) {
                let spent = self.misread(acquire, &id, spent, mutation);
                acquire.reports.extend(spent.map(|spent| (id, spent)));
            }
        }
        acquires
    }

    fn misread(
        &mut self,
        asker: &Acquire,
        id: &BucketId,
        spent: BucketReport,
        mutation: Mutation,
    ) -> Option<BucketReport> {
        let Some(bucket) = self.buckets.peek_quota(&self.limits, self.at, id) else { return Some(spent) };
        let used = spent.allowance_use();
        let recorded = used.and_then(|used| bucket.allowances().get(used.allowance));
        // A share may end with its window, before any entry has seen it unconfirmed.
        let is_late = |it: &Allowance| it.expired || mutation == Mutation::LateCloseIntoNextWindow;
        for (number, allowance) in bucket.allowances().iter().filter(|(_, it)| is_late(it)) {
            self.memory.unconfirmed.insert(number, (allowance.granted, bucket.window_end()));
        }
        if let BucketReport::Closed { allowance, spent } = spent
            && let Some((granted, window)) = self.memory.unconfirmed.remove(&allowance)
        {
            let returns = match (recorded, window == bucket.window_end()) {
                (Some(_), _) => Mutation::LateCloseCountedTwice,
                (None, true) => Mutation::LateCloseAfterReset,
                (None, false) => Mutation::LateCloseIntoNextWindow,
            };
            if mutation == returns {
                self.return_to(id, granted.saturating_sub(spent));
            }
        }
        let mut close_unconfirmed = |is_own: bool, spent: fn(&Allowance) -> u64| {
            let Some(stored) = self.buckets.buckets.get_mut(id) else { return };
            let is_hit =
                |it: &Allowance| it.expired && it.node == asker.node && (it.incarnation == asker.incarnation) == is_own;
            for (allowance, it) in bucket.allowances().iter().filter(|(_, it)| is_hit(it)) {
                Arc::make_mut(stored).book(
                    it.node,
                    it.incarnation,
                    AllowanceUse { allowance, spent: spent(it), is_closed: true },
                );
            }
        };
        match (mutation, spent) {
            (Mutation::LateCloseByAnotherProcess, _) => close_unconfirmed(false, |it| it.spent),
            (Mutation::AskingErasesUnconfirmed, BucketReport::Quota(QuotaReport::WantsShare { .. })) => {
                close_unconfirmed(true, |it| it.granted)
            }
            (Mutation::ShareSizedByQuota, BucketReport::Quota(QuotaReport::WantsShare { call, .. })) => {
                return Some(QuotaReport::WantsShare { target: u64::MAX, call }.into());
            }
            (Mutation::ChargedTwice, BucketReport::Quota(QuotaReport::Charge { tokens, .. })) => {
                return Some(QuotaReport::Charge { number: self.applied as u64, tokens }.into());
            }
            (Mutation::LostGrantNotVoided, BucketReport::Quota(QuotaReport::Void { .. })) => return None,
            (Mutation::ShareNeverReported, BucketReport::Used { .. }) if recorded.is_some() => return None,
            (Mutation::CloseIgnoresReservations, BucketReport::Held { allowance, .. }) => {
                return Some(BucketReport::Closed { allowance, spent: 0 });
            }
            _ => {}
        }
        Some(spent)
    }
}
