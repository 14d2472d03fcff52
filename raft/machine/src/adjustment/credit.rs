//! Prepaid credit, and the orders that can be taken back. Only with [`crate::Feature::UsageLedger`].
//!
//! The registry's figure is what the subject had when its window began, plus later orders. The ledger knows what the
//! window has taken, and deducts that when it ends.

use super::{Adjustment, AdjustmentRejection, Adjustments, QuotaRemainders, bucket_id};
use crate::{allowance::BucketId, cap::LIMIT_TOKENS_MAX, name::Name, time::Wall, usage_ledger::BookStep};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// How long a balance is remembered after its last change, even if it is 0: a correction can still refund to it.
const BALANCE_KEPT_MS: u64 = 400 * 24 * 3_600_000;

/// What an adjustment knows about its orders, beyond their ids and amounts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantOrders {
    /// Oldest first.
    pub(super) list: Vec<GrantOrder>,
    /// When the first credit of this balance was ordered. Earlier records are of another balance.
    pub(super) credit_since: Option<Wall>,
}

/// A grant with an id, while it is remembered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct GrantOrder {
    pub(super) id: String,
    /// The end of its window; `None` for credit.
    until: Option<Wall>,
    /// The sum of the later orders of its kind. Orders are spent oldest first, so that much of what is left is theirs.
    later: u64,
    /// Whether it was taken back, or deleted.
    is_void: bool,
}

/// An order of credit that a restore has lost, and that the operator will repeat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LostOrder {
    pub(crate) id: String,
    /// `None` if it was taken back, or deleted.
    spent: Option<u64>,
    /// See [`GrantOrders::credit_since`].
    credit_since: Option<Wall>,
}

/// What a take-back removes.
#[derive(Clone, Copy)]
pub(crate) struct TakenBack {
    pub(crate) tokens: u64,
    /// `false` while nodes have yet to report on tokens that they obtained before it. The amount can then still fall.
    pub(crate) is_final: bool,
}

impl TakenBack {
    /// For the audit log.
    pub(crate) fn text(self, id: &str) -> String {
        let (tokens, bound) = (self.tokens, if self.is_final { "" } else { "at most " });
        format!("{bound}{tokens} taken back of id {id:?}")
    }
}

impl LostOrder {
    /// What its repetition with this amount adds.
    pub(crate) fn unspent(&self, amount: u64) -> u64 {
        self.spent.map_or(0, |spent| amount.saturating_sub(spent))
    }
}

impl Adjustment {
    /// Notes an order for the window that ends at `until`, or else of credit.
    pub(super) fn note_order(&mut self, id: Option<String>, amount: u64, until: Option<Wall>, now: Wall) {
        for earlier in self.orders.list.iter_mut().filter(|earlier| earlier.until == until) {
            earlier.later = earlier.later.saturating_add(amount);
        }
        self.orders.list.extend(id.map(|id| GrantOrder { id, until, later: 0, is_void: false }));
        if until.is_none() {
            self.orders.credit_since.get_or_insert(now);
            self.kept_until = now.plus_ms(BALANCE_KEPT_MS);
        }
    }

    /// Whether an id belongs to an order of the other kind.
    pub(super) fn is_of_other_kind(&self, id: &str, is_credit: bool) -> bool {
        self.orders.list.iter().any(|order| order.id == id && order.until.is_none() != is_credit)
    }

    /// Takes back what is left of an order, and returns that amount. `None` if it was taken back before.
    pub(super) fn take_back(
        &mut self,
        id: &str,
        left: QuotaRemainders,
        has_book: bool,
        now: Wall,
    ) -> Result<Option<TakenBack>, AdjustmentRejection> {
        let ordered = self.receipts.iter().find(|(known, ..)| known == id).map(|(_, amount, _)| *amount);
        let mut orders = self.orders.list.iter_mut().rev().skip_while(|order| order.id != id);
        let (ordered, order) = ordered.zip(orders.next()).ok_or(AdjustmentRejection::UnknownId)?;
        if std::mem::replace(&mut order.is_void, true) {
            return Ok(None);
        }
        let (from, unspent) = match order.until {
            None => (&mut self.credit, left.credit),
            Some(until) if now < until => (&mut self.granted, left.quota),
            Some(_) => return Ok(Some(TakenBack { tokens: 0, is_final: true })),
        };
        // Below the level at which the book says it, the amount follows from the reports that have arrived.
        let reported =
            || TakenBack { tokens: ordered.min(unspent.min(*from).saturating_sub(order.later)), is_final: true };
        let taken @ TakenBack { tokens: amount, .. } = left.taken.unwrap_or_else(reported);
        *from = from.saturating_sub(amount);
        for earlier in orders.filter(|earlier| earlier.until == order.until) {
            // `amount` depends on which reports have arrived, and a later step must not.
            earlier.later = earlier.later.saturating_sub(if has_book { ordered } else { amount });
        }
        Ok(Some(taken))
    }

    /// The step that takes back an order; `None` if nothing of it can be left.
    pub(crate) fn take_back_step(&self, id: &str, now: Wall) -> Option<BookStep> {
        let order = self.orders.list.iter().rfind(|order| order.id == id).filter(|order| !order.is_void)?;
        let size = self.size_of(order)?;
        match order.until {
            None => Some(BookStep::TakeOrder(size, order.later)),
            Some(until) => (now < until).then_some(BookStep::TakeGrant(size, order.later)),
        }
    }

    /// What is gone of each order of credit, if `balance` is left of all.
    pub(crate) fn spent_orders(&self, balance: u64) -> Vec<LostOrder> {
        let spent = self.orders.list.iter().filter(|order| order.until.is_none()).filter_map(|order| {
            let spent =
                (!order.is_void).then_some(self.size_of(order)?.saturating_sub(balance.saturating_sub(order.later)));
            Some(LostOrder { id: order.id.clone(), spent, credit_since: self.orders.credit_since })
        });
        spent.collect()
    }

    /// Whether it has had credit that was not deleted. The balance may be 0.
    pub(crate) const fn has_balance(&self) -> bool {
        self.orders.credit_since.is_some()
    }

    /// Whether it has grants for a window, or remembers any.
    pub(crate) fn has_grants(&self) -> bool {
        self.granted > 0 || self.orders.list.iter().any(|order| order.until.is_some())
    }

    /// A state that forked before the backup lacks the backup's last orders, and so does its balance. If their ids stayed
    /// known, repeating them would add nothing.
    fn forget_credit_unknown_to(&mut self, theirs: &Self) {
        let is_lost =
            |order: &GrantOrder| order.until.is_none() && theirs.orders.list.iter().all(|it| it.id != order.id);
        let (lost, kept): (Vec<_>, _) = std::mem::take(&mut self.orders.list).into_iter().partition(is_lost);
        self.receipts.retain(|(id, ..)| lost.iter().all(|order| order.id != *id));
        self.orders.list = kept;
    }

    fn size_of(&self, order: &GrantOrder) -> Option<u64> {
        self.receipts.iter().find(|(id, ..)| *id == order.id).map(|(_, amount, _)| *amount)
    }

    /// Whether credit that was taken by this time came from the present balance.
    pub(crate) fn had_balance_by(&self, taken_at: Wall) -> bool {
        self.orders.credit_since.is_some_and(|since| since < taken_at)
    }

    /// Whether the adjustment has anything that its first layout lacks.
    pub(crate) fn has_orders(&self) -> bool {
        self.credit > 0 || self.orders != GrantOrders::default()
    }

    pub(crate) fn orders(&self) -> GrantOrders {
        self.orders.clone()
    }

    /// Attaches what was read with the adjustment's record.
    pub(crate) fn with_orders(self, credit: u64, orders: GrantOrders) -> Self {
        Self { credit, orders, ..self }
    }
}

impl Adjustments {
    /// Writes the credit of a subject's book, and its grants with their end, if either differs.
    pub(crate) fn restate(&mut self, id: &BucketId, credit: u64, (granted, granted_until): (u64, Wall), now: Wall) {
        let credit = credit.min(LIMIT_TOKENS_MAX);
        if let Some(before) =
            self.get(&id.limit, &id.subject).filter(|it| (it.credit, it.granted_at(now)) != (credit, granted))
        {
            let mut after = Adjustment { credit, granted, granted_until, ..before.renewed(now) };
            if credit != before.credit {
                after.kept_until = now.plus_ms(BALANCE_KEPT_MS);
            }
            self.put(id, Arc::new(after));
        }
    }

    /// Follows the repetition of a lost order. Its earlier use can be refunded again, and a repeated take-back does not
    /// take the credit of other orders.
    pub(crate) fn resume_order(&mut self, id: &BucketId, lost: &LostOrder, now: Wall) {
        let Some(mut after) = self.get(&id.limit, &id.subject).map(|it| Adjustment::clone(it)) else { return };
        after.orders.credit_since = after.orders.credit_since.into_iter().chain(lost.credit_since).min();
        if lost.spent.is_some() || after.take_back(&lost.id, QuotaRemainders::default(), true, now).is_ok() {
            self.put(id, Arc::new(after));
        }
    }

    /// Deducts from a subject's balance.
    pub(crate) fn spend_credit(&mut self, id: &BucketId, tokens: u64, now: Wall) {
        if let Some(before) = self.get(&id.limit, &id.subject).filter(|it| tokens > 0 && it.credit > 0) {
            let (credit, kept_until) = (before.credit.saturating_sub(tokens), now.plus_ms(BALANCE_KEPT_MS));
            self.put(id, Arc::new(Adjustment { credit, kept_until, ..before.renewed(now) }));
        }
    }

    /// Returns credit that was taken by `taken_at`. If that balance was deleted since, nothing is returned.
    pub(crate) fn refund_credit(&mut self, id: &BucketId, tokens: u64, taken_at: Wall, now: Wall) {
        let is_same = |it: &&Arc<Adjustment>| it.had_balance_by(taken_at);
        if let Some(before) = self.get(&id.limit, &id.subject).filter(is_same).filter(|_| tokens > 0) {
            let credit = before.credit.saturating_add(tokens).min(LIMIT_TOKENS_MAX);
            self.put(id, Arc::new(Adjustment { credit, ..before.renewed(now) }));
        }
    }

    /// For a restore: takes over a balance and its orders from a later state, so that repeating them adds nothing.
    /// Returns `false` if that state has no balance, or there is no room.
    pub(crate) fn take_credit(&mut self, id: &BucketId, theirs: &Adjustment, revision: u64) -> bool {
        let own = self.with_orders_of(id, theirs, revision, |order| order.until.is_none());
        let Some(mut own) = own.filter(|_| theirs.has_balance()) else { return false };
        if own.orders.credit_since == theirs.orders.credit_since {
            own.forget_credit_unknown_to(theirs);
        }
        (own.credit, own.orders.credit_since, own.kept_until) =
            (theirs.credit, theirs.orders.credit_since, theirs.kept_until);
        self.put(id, Arc::new(own));
        true
    }

    /// The same for grants. What a take-back leaves of one depends on the use before it, so it cannot be repeated later.
    pub(crate) fn take_grants(&mut self, id: &BucketId, theirs: &Adjustment, revision: u64) {
        let Some(mut own) = self.with_orders_of(id, theirs, revision, |order| order.until.is_some()) else { return };
        (own.granted, own.granted_until) = (theirs.granted, theirs.granted_until);
        // The later state has deleted the others, so their take-back must not take from its grants.
        for order in own.orders.list.iter_mut().filter(|order| order.until.is_some()) {
            order.is_void |= !theirs.orders.list.contains(order);
        }
        self.put(id, Arc::new(own));
    }

    /// A copy of a subject's adjustment with some of the orders of `theirs`. `None` if there is no room for a new one.
    fn with_orders_of(
        &self,
        id: &BucketId,
        theirs: &Adjustment,
        revision: u64,
        is_taken: impl Fn(&GrantOrder) -> bool,
    ) -> Option<Adjustment> {
        let new = || Adjustment { consumer: theirs.consumer.clone(), revision, ..Adjustment::default() };
        let own = self.get(&id.limit, &id.subject).map(|own| Adjustment::clone(own));
        let mut own = own.or_else(|| (self.len() < super::ADJUSTMENTS_MAX).then(new))?;
        let taken: Vec<&GrantOrder> = theirs.orders.list.iter().filter(|order| is_taken(order)).collect();
        let is_theirs = |id: &str| taken.iter().any(|order| order.id == id);
        own.receipts.retain(|(id, ..)| !is_theirs(id));
        own.receipts.extend(theirs.receipts.iter().filter(|(id, ..)| is_theirs(id)).cloned());
        own.receipts.sort_by_key(|(.., until)| *until);
        own.receipts.drain(..own.receipts.len().saturating_sub(super::GRANT_IDS_MAX));
        let known = own.orders.list.iter().filter(|order| !is_theirs(&order.id)).chain(taken.iter().copied());
        let known: Vec<&GrantOrder> = known.collect();
        let list = own.receipts.iter().filter_map(|(id, ..)| known.iter().find(|order| order.id == *id));
        own.orders.list = list.map(|order| (*order).clone()).collect();
        Some(own)
    }

    /// Follows an edit of a limit. Another kind or window deletes overrides and grants, and another unit deletes credit.
    /// The ids of orders stay used.
    pub(crate) fn follow_edit(&mut self, limit: &Name, has_other_kind: bool, has_other_unit: bool) {
        for (subject, before) in self.of_limit(limit).cloned().unwrap_or_default() {
            let mut after = Arc::unwrap_or_clone(before);
            if has_other_kind {
                (after.rule, after.rule_until, after.granted) = (None, None, 0);
            }
            if has_other_unit {
                (after.credit, after.orders.credit_since) = (0, None);
            }
            for order in &mut after.orders.list {
                order.is_void |= if order.until.is_some() { has_other_kind } else { has_other_unit };
            }
            let id = bucket_id(limit, &subject);
            if after.has_orders() || !has_other_kind {
                self.put(&id, Arc::new(after));
            } else {
                self.remove(&id);
            }
        }
    }
}
