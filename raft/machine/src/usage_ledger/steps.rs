//! Connects an account's book with what surrounds it: commands become steps, the spans' figures go to their periods, and
//! the registry gets a copy of the grants and the credit, from which nodes size their headers.

use super::{
    Bookkeeper,
    book::{BookStep, IDLE_WINDOWS_MAX},
    period::UsageAccount,
    record::figure,
    spans::AccountSpans,
    standing::AccountSight,
};
use crate::{
    adjustment::{self, AdjustmentAction, LimitAdjustment, LostOrder, QuotaRemainders},
    allowance::BucketId,
    apply::Effect,
    bucket::Bucket,
    outcome::ProposalRejection,
    plan::SubjectLimit,
    time::Wall,
};
use std::borrow::Cow;

impl Bookkeeper<'_> {
    /// Carries out an operator's change for one subject.
    pub(crate) fn adjust(&mut self, wanted: &LimitAdjustment) -> Result<Effect, ProposalRejection> {
        let id = &wanted.bucket;
        if wanted.action == AdjustmentAction::Reset {
            self.forgive(id);
        }
        let effect = self.edit(id, |keeper, account| {
            let lost = account.take_lost_order(&wanted.action);
            let (left, step) = (account.remainders(), keeper.step_of(wanted, lost.as_ref()));
            let effect = adjustment::change(keeper.registry, keeper.at.wall, wanted, left)?;
            lost.iter().for_each(|lost| keeper.registry.adjustments.resume_order(id, lost, keeper.at.wall));
            step.into_iter().for_each(|step| keeper.step(account, step));
            keeper.publish(id, account);
            keeper.catch_up(id, account);
            keeper.open(id, account);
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
    pub(crate) fn forgive(&mut self, id: &BucketId) -> u64 {
        let bucket = self.buckets.peek_quota(&*self.registry, self.at, id);
        let Some(bucket) = bucket.filter(|it| it.quota_use().unconfirmed > 0) else { return 0 };
        let tokens = bucket.quota_use().unconfirmed;
        self.edit(id, |keeper, account| {
            let is_silent = |id: &u64| bucket.allowances().get(*id).is_none_or(|it| it.expired);
            let silent = account.allowances().map(|it| it.id).filter(is_silent).collect();
            account.post(|spans| spans.forgive(silent));
            if let Some(period) = keeper.open(id, account).and_then(|place| account.periods.get_mut(place)) {
                period.unwritten.forgiven = period.unwritten.forgiven.saturating_add(figure(tokens));
            }
        });
        self.buckets.update_quota(&*self.registry, self.at, id, Bucket::forgive);
        tokens
    }

    /// Takes a step that keeps the terms.
    pub(super) fn step(&self, account: &mut UsageAccount, step: BookStep) {
        account.post(|spans| spans.step(step, self.next, self.at.wall));
    }

    /// Takes the steps that the account has missed.
    pub(super) fn catch_up(&self, id: &BucketId, account: &mut UsageAccount) {
        let Some(spans) = &account.spans else { return };
        if let Cow::Owned(spans) = self.sight(id, self.subject(id).as_ref()).followed(account, spans) {
            account.spans = Some(Box::new(spans));
        }
    }

    /// The subject's limit as the registry alone has it.
    pub(super) fn subject(&self, id: &BucketId) -> Option<SubjectLimit> {
        let (limit, bucket) = (*self.registry.limits.get(&id.limit)?, self.buckets.buckets.get(id).map(|it| &**it));
        Some(SubjectLimit::of_bucket((&*self.registry, limit), self.at.wall, (id, bucket), None))
    }

    pub(super) fn sight<'s>(&'s self, id: &'s BucketId, subject: Option<&'s SubjectLimit>) -> AccountSight<'s> {
        let (ledger, bucket) = (&self.buckets.ledger, self.buckets.buckets.get(id).map(|it| &**it));
        AccountSight { registry: self.registry, ledger, id, subject, bucket, next: self.next, now: self.at.wall }
    }

    /// Makes the open span one of the open period, or of none.
    pub(super) fn align_span(&self, account: &mut UsageAccount) {
        let open = account.open().and_then(|_| u16::try_from(account.periods.len() - 1).ok());
        let Some(spans) = account.spans.as_mut().filter(|spans| spans.open.period != open) else { return };
        if spans.open.period.is_some() {
            spans.step(BookStep::PeriodEnd, self.next, self.at.wall);
        }
        spans.open.period = open;
    }

    /// Updates the registry's copy. Use in the current count changes neither figure, which matters because each change
    /// makes the nodes return their tokens.
    pub(super) fn publish(&mut self, id: &BucketId, account: &UsageAccount) {
        let is_adjusted = self.registry.adjustments.get(&id.limit, &id.subject).is_some();
        if let Some(spans) = account.spans.as_ref().filter(|_| is_adjusted) {
            let book = spans.book();
            let (credit, granted) = (book.balance.saturating_add(book.credit), (book.granted, spans.open.terms.end));
            self.registry.adjustments.restate(id, credit, granted, self.at.wall);
        }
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

impl UsageAccount {
    /// Changes the spans, and gives each period the difference in its figures.
    pub(super) fn post<T>(&mut self, change: impl FnOnce(&mut AccountSpans) -> T) -> Option<T> {
        let (spans, periods) = (self.spans.as_mut()?, &mut self.periods);
        spans.replay(|span, _, figures| {
            if let Some(period) = span.period.and_then(|place| periods.get_mut(usize::from(place))) {
                period.unwritten = period.unwritten.minus(figures);
            }
        });
        let result = change(spans);
        spans.replay(|span, book, figures| {
            let Some(period) = span.period.and_then(|place| periods.get_mut(usize::from(place))) else { return };
            period.unwritten = period.unwritten.plus(figures);
            if let Some(book) = book.filter(|_| span.has_use() || span.is_adjusted) {
                let amount = Some(span.terms.amount.saturating_add(book.granted)).filter(|it| *it < u64::MAX);
                (period.terms.amount, period.terms.granted) = (amount, book.granted);
            }
        });
        Some(result)
    }

    pub(super) fn fold(&mut self, now: Wall) {
        if let Some(spans) = &mut self.spans {
            spans.fold(self.periods.iter().flat_map(|period| &period.allowances).map(|it| it.id), now);
        }
    }

    /// When the book next changes by itself. `None` if it has nothing but a balance, which the registry also has.
    pub(super) fn book_due(&self, now: Wall) -> Option<Wall> {
        let spans = self.spans.as_ref()?;
        let (book, terms) = (spans.book(), &spans.open.terms);
        // A debt alone is not visited in every window, or a quota of 0 would keep it for good.
        let idle = if book.has_counts() { Some(0) } else { (book.carried > 0).then_some(IDLE_WINDOWS_MAX) };
        let end = terms.window.zip(idle).map(|(window, idle)| terms.end.plus_ms(window.longest_ms() * idle));
        let others = book.parked.iter().map(|(terms, _)| terms.end).chain(spans.past.ended.first().map(|it| it.2));
        others.chain(end).filter(|due| now < *due).min()
    }

    fn take_lost_order(&mut self, action: &AdjustmentAction) -> Option<LostOrder> {
        let AdjustmentAction::Credit { id: Some(id), .. } = action else { return None };
        self.spans.as_mut()?.past.lost_orders.extract_if(.., |lost| lost.id == *id).next()
    }

    fn remainders(&self) -> QuotaRemainders {
        self.spans.as_ref().map_or_else(QuotaRemainders::default, |spans| {
            let (book, terms) = (spans.book(), &spans.open.terms);
            let [quota, credit, _] = book.pots(terms);
            QuotaRemainders { window_end: terms.end, quota, credit, used: book.count.used }
        })
    }
}
