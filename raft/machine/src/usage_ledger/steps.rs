//! Turns operators' commands into steps of an account's book.

use super::{
    Bookkeeper, account::Counting, book::BookStep, booked::BookedAccount, notes::OpenTakeBack, record::figure,
    standing::AccountSight,
};
use crate::{
    Feature,
    adjustment::{self, AdjustmentAction, LimitAdjustment, LostOrder, QuotaRemainders},
    allowance::BucketId,
    apply::Effect,
    bucket::Bucket,
    command::Actor,
    outcome::ProposalRejection,
    plan::SubjectLimit,
};

impl Bookkeeper<'_> {
    /// Carries out an operator's change for one subject.
    pub(super) fn adjust(&mut self, by: &Actor, wanted: &LimitAdjustment) -> Result<Effect, ProposalRejection> {
        let id = &wanted.bucket;
        if wanted.action == AdjustmentAction::Reset {
            self.forgive(id);
        }
        let effect = self.edit(id, |keeper, account| {
            let lost = account.take_lost_order(&wanted.action);
            let step = keeper.step_of(wanted, lost.as_ref());
            let is_audited = keeper.registry.has(Feature::AuditedTakeBacks);
            let taken = step.filter(|_| is_audited).and_then(|step| account.would_take(step));
            let left = QuotaRemainders { taken, ..account.remainders() };
            let effect = adjustment::change(keeper.registry, keeper.at.wall, wanted, left)?;
            lost.iter().for_each(|lost| keeper.registry.adjustments.resume_order(id, lost, keeper.at.wall));
            if taken.is_some_and(|it| !it.is_final) {
                let take_back = OpenTakeBack { by: by.clone(), command: wanted.clone() };
                account.notes.take_backs.push((account.spans.past.ended.len(), take_back));
            }
            step.into_iter().for_each(|step| keeper.step(account, step));
            keeper.publish(id, account);
            keeper.catch_up(id, account);
            account.open(keeper, id);
            account.post(|spans| spans.open.is_adjusted = true);
            Ok(effect)
        });
        match wanted.action {
            AdjustmentAction::Reset => self.restart_bucket(id),
            _ => self.refresh_bucket(id),
        }
        effect
    }

    fn step_of(
        &self,
        LimitAdjustment { bucket, action, .. }: &LimitAdjustment,
        lost: Option<&LostOrder>,
    ) -> Option<BookStep> {
        match action {
            AdjustmentAction::Override { .. } | AdjustmentAction::RemoveOverride => None,
            AdjustmentAction::Grant { amount, .. } => Some(BookStep::Grant(*amount)),
            AdjustmentAction::Credit { amount, .. } => {
                Some(BookStep::Order(lost.map_or(*amount, |it| it.unspent(*amount))))
            }
            AdjustmentAction::TakeBack { id } => {
                self.registry.adjustments.get(&bucket.limit, &bucket.subject)?.take_back_step(id, self.at.wall)
            }
            AdjustmentAction::Reset => Some(BookStep::Reset),
        }
    }

    /// Makes a subject's unconfirmed tokens available, and returns their number.
    pub(super) fn forgive(&mut self, id: &BucketId) -> u64 {
        let bucket = self.buckets.peek_quota(&*self.registry, self.at, id);
        let Some(bucket) = bucket.filter(|it| it.quota_use().unconfirmed > 0) else { return 0 };
        let tokens = bucket.quota_use().unconfirmed;
        self.edit(id, |keeper, account| {
            let is_silent = |id: &u64| bucket.allowances().get(*id).is_none_or(|it| it.expired);
            let silent = account.periods.allowances().map(|it| it.id).filter(is_silent).collect();
            account.post(|spans| spans.forgive(silent));
            if let Some(period) = account.open(keeper, id).and_then(|place| account.periods.list.get_mut(place)) {
                period.unwritten.forgiven = period.unwritten.forgiven.saturating_add(figure(tokens));
            }
        });
        self.buckets.update_quota(&*self.registry, self.at, id, Bucket::forgive);
        tokens
    }

    /// Takes a step that keeps the terms.
    pub(super) fn step(&self, account: &mut BookedAccount, step: BookStep) {
        account.post(|spans| spans.step(step, self.next, self.at.wall));
    }

    /// The subject's limit as the registry alone has it.
    pub(super) fn subject(&self, id: &BucketId) -> Option<SubjectLimit> {
        self.subject_and_bucket(id).0
    }

    /// The same, with the stored bucket.
    pub(super) fn subject_and_bucket(&self, id: &BucketId) -> (Option<SubjectLimit>, Option<&Bucket>) {
        let (limit, bucket) = (self.registry.limits.get(&id.limit), self.buckets.buckets.get(id).map(|it| &**it));
        let of_limit = |limit| SubjectLimit::of_bucket((&*self.registry, limit), self.at.wall, (id, bucket), None);
        (limit.copied().map(of_limit), bucket)
    }

    pub(super) fn sight<'s>(
        &'s self,
        (id, bucket): (&'s BucketId, Option<&'s Bucket>),
        subject: Option<&'s SubjectLimit>,
    ) -> AccountSight<'s> {
        let ledger = &self.buckets.ledger;
        AccountSight { registry: self.registry, ledger, id, subject, bucket, next: self.next, now: self.at.wall }
    }

    /// Stores a bucket as its account shows it, and queues the notices that are due.
    pub(super) fn refresh_bucket(&mut self, id: &BucketId) {
        self.buckets.update_quota(&*self.registry, self.at, id, |_| ());
    }

    /// The same after a reset or a deletion.
    pub(super) fn restart_bucket(&mut self, id: &BucketId) {
        self.buckets.update_quota(&*self.registry, self.at, id, Bucket::begin_count);
    }
}

impl BookedAccount {
    fn take_lost_order(&mut self, action: &AdjustmentAction) -> Option<LostOrder> {
        let AdjustmentAction::Credit { id: Some(id), .. } = action else { return None };
        self.spans.past.lost_orders.extract_if(.., |lost| lost.id == *id).next()
    }

    fn remainders(&self) -> QuotaRemainders {
        let (book, terms) = (self.spans.book(), &self.spans.open.terms);
        let [quota, credit, _] = book.pots(terms);
        QuotaRemainders { window_end: terms.end, quota, credit, used: book.count.used, taken: None }
    }
}
