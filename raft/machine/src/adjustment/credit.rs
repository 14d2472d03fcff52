//! Prepaid credit, and the orders that can be taken back. Only with [`crate::Feature::UsageLedger`].
//!
//! A balance is what the subject had when its window began, plus later orders. The meter admits that much beyond the
//! quota. The ledger deducts what a window has taken once the meter no longer counts it.

use super::{Adjustment, AdjustmentRejection, Adjustments, bucket_id};
use crate::{allowance::BucketId, cap::LIMIT_TOKENS_MAX, name::Name, time::Wall};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A grant with an id, while it is remembered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantOrder {
    pub(super) id: String,
    /// The end of its window; `None` for credit.
    pub(super) until: Option<Wall>,
    /// Whether it was taken back, or deleted.
    pub(super) is_void: bool,
}

impl Adjustment {
    /// Takes back what is left of an order, and returns that amount. `None` if it was taken back before. The open window
    /// has `taken` so much of the balance.
    pub(super) fn take_back(&mut self, id: &str, taken: u64, now: Wall) -> Result<Option<u64>, AdjustmentRejection> {
        let amount = self.receipts.iter().find(|(known, ..)| known == id).map(|(_, amount, _)| *amount);
        let order = self.orders.iter_mut().find(|order| order.id == id);
        let (amount, order) = amount.zip(order).ok_or(AdjustmentRejection::UnknownId)?;
        if std::mem::replace(&mut order.is_void, true) {
            return Ok(None);
        }
        let (from, left) = match order.until {
            None => (&mut self.credit, taken),
            Some(until) if now < until => (&mut self.granted, 0),
            Some(_) => return Ok(Some(0)),
        };
        let amount = amount.min(from.saturating_sub(left));
        *from -= amount;
        Ok(Some(amount))
    }

    /// Whether the adjustment has anything that its first layout lacks.
    pub(crate) fn has_orders(&self) -> bool {
        self.credit > 0 || !self.orders.is_empty()
    }

    pub(crate) fn orders(&self) -> Vec<GrantOrder> {
        self.orders.clone()
    }

    /// Attaches what was read with the adjustment's record.
    pub(crate) fn with_orders(self, credit: u64, orders: Vec<GrantOrder>) -> Self {
        Self { credit, orders, ..self }
    }
}

impl Adjustments {
    /// Deducts from a subject's balance.
    pub(crate) fn spend_credit(&mut self, id: &BucketId, tokens: u64, now: Wall) {
        if let Some(before) = self.get(&id.limit, &id.subject).filter(|it| tokens > 0 && it.credit > 0) {
            let after = Adjustment { credit: before.credit.saturating_sub(tokens), ..before.renewed(now) };
            self.put(id, Arc::new(after));
        }
    }

    /// Adds to a subject's balance, in the change that creates `revision`.
    pub(crate) fn refund_credit(
        &mut self,
        id: &BucketId,
        consumer: Option<Name>,
        tokens: u64,
        (now, revision): (Wall, u64),
    ) {
        let before = self.get(&id.limit, &id.subject).map(|it| it.renewed(now));
        if before.is_some() || self.len() < super::ADJUSTMENTS_MAX {
            let before = before.unwrap_or_else(|| Adjustment { consumer, ..Adjustment::default() }.renewed(now));
            let credit = before.credit.saturating_add(tokens).min(LIMIT_TOKENS_MAX);
            self.put(id, Arc::new(Adjustment { credit, revision, ..before }));
        }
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
                after.credit = 0;
            }
            for order in &mut after.orders {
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
