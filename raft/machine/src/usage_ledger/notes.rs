//! Amounts that a late report can still change, and that are needed outside of the book: what a take-back has removed, and
//! what a deleted balance had left. Both are read from the spans, and calculated nowhere else. The layouts are frozen.

use super::{Bookkeeper, account::UsageAccount, book::BookStep, booked::BookedAccount, sparse::shared_default};
use crate::{
    adjustment::{Adjustment, AdjustmentAction, GRANT_ID_KEPT_MS, GrantOrders, LimitAdjustment, TakenBack},
    allowance::BucketId,
    audit::AuditNote,
    bucket::AllowanceId,
    cap::BUCKETS_MAX,
    command::{Actor, Command},
    name::Name,
    registry::Registry,
    state::State,
    time::Wall,
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Closed balances of one subject. A restore needs the first one after its backup, so the oldest is dropped.
const CLOSED_MAX: usize = 8;

/// What few accounts have, from feature level 26 on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountNotes {
    /// The take-backs whose amount is not final, each with the index of its step among the ended spans.
    pub(super) take_backs: Vec<(usize, OpenTakeBack)>,
    /// Oldest first.
    pub(super) closed: Vec<ClosedBalance>,
}

shared_default!(AccountNotes);

/// A take-back whose amount the audit log does not have yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct OpenTakeBack {
    pub(super) by: Actor,
    pub(super) command: LimitAdjustment,
}

/// A balance of credit that was deleted with its consumer, limit or unit. Only a restore reads it. It is kept for as long as
/// the ids of orders are.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ClosedBalance {
    /// The time and the revision of the deletion.
    pub(super) at: (Wall, u64),
    pub(super) unit: Option<Name>,
    pub(super) left: u64,
    /// Allowances with a lower id can still have spent some of it.
    pub(super) spendable_below: AllowanceId,
    /// With its payer as the consumer. An adjustment is stored without its orders.
    orders: Arc<(Adjustment, GrantOrders)>,
}

impl Bookkeeper<'_> {
    /// Keeps the balances that a change has deleted from the registry. It must precede the change's steps in their books.
    ///
    /// A limit can have 250,000 balances, so this only notes them. Their books follow later.
    pub(super) fn close_balances(&mut self, before: &Registry) {
        for id in self.registry.adjustments.changed_since(&before.adjustments) {
            let [old, new] = [before, &*self.registry].map(|it| it.adjustments.get(&id.limit, &id.subject));
            let Some(old) = old.filter(|it| it.has_balance() && !new.is_some_and(|it| it.has_balance())) else {
                continue;
            };
            let mut adjustment = Adjustment::clone(old).with_orders(0, GrantOrders::default());
            adjustment.consumer = before.payer_of(&id.limit, &id.subject, old).cloned();
            let closed = ClosedBalance {
                at: (self.at.wall, self.registry.revision),
                unit: before.terms_of(&id.limit).unit.clone(),
                left: old.credit.saturating_sub(self.buckets.ledger.credit_taken(&id)),
                spendable_below: self.next,
                orders: Arc::new((adjustment, old.orders())),
            };
            self.keep_closed(&id, closed);
        }
    }

    fn keep_closed(&mut self, id: &BucketId, closed: ClosedBalance) {
        let (id, before) = self.find(id);
        let has_room = self.buckets.ledger.accounts.len() < 2 * BUCKETS_MAX && !self.buckets.ledger.awaits_import(&id);
        let new = || has_room.then(BookedAccount::default);
        let Some(mut account) = before.as_ref().map_or_else(new, |it| it.booked().cloned()) else { return };
        account.periods.kept_until = account.periods.kept_until.max(closed.expires());
        let all = &mut account.notes.closed;
        all.drain(..(all.len() + 1).saturating_sub(CLOSED_MAX));
        all.push(closed);
        self.buckets.ledger.put(&id, before.as_ref(), Some(UsageAccount::from(account)));
    }

    /// Folds the spans that can be, and passes the amounts that this makes final on to the audit log.
    pub(super) fn fold(&mut self, BookedAccount { periods, spans, notes }: &mut BookedAccount) {
        let (now, ended) = (self.at.wall, spans.past.ended.len());
        let amounts = Vec::from_iter(notes.take_backs.iter().map(|(place, _)| spans.taken_back(*place)));
        let awaited = self.buckets.awaited(self.registry, periods, spans);
        spans.fold(periods.allowances().map(|it| it.id), &awaited, now);
        if **notes != AccountNotes::default() {
            let folded = ended - spans.past.ended.len();
            for ((place, take_back), tokens) in std::mem::take(&mut notes.take_backs).into_iter().zip(amounts) {
                match place.checked_sub(folded) {
                    Some(place) => notes.take_backs.push((place, take_back)),
                    None => self.buckets.ledger.final_take_backs.push((take_back, tokens)),
                }
            }
            notes.closed.retain(|closed| now < closed.expires());
        }
        notes.shrink();
    }
}

impl BookedAccount {
    /// What a step would take back now; `None` if it is no take-back.
    pub(super) fn would_take(&self, step: BookStep) -> Option<TakenBack> {
        let tokens = self.spans.book().takes(step, &self.spans.open.terms)?;
        let first = self.spans.spans().next().map_or(0, |span| span.first);
        // A report can only lower the amount.
        Some(TakenBack { tokens, is_final: tokens == 0 || self.periods.allowances().all(|it| it.id < first) })
    }

    /// Adds the use of an allowance to the book, and takes its credit off the closed balance that it drew on.
    pub(super) fn add_use(&mut self, place: usize, id: AllowanceId, new: (u64, u64)) {
        let closed = self.notes.closed.iter().position(|closed| id < closed.spendable_below);
        let before = closed.map_or(0, |_| self.spans.deleted_balance(id));
        let late = self.post(|spans| spans.add_use(id, new));
        self.periods.add_figures(place, late);
        if let Some(closed) = closed.and_then(|closed| self.notes.closed.get_mut(closed)) {
            closed.left = closed.left.saturating_sub(before.saturating_sub(self.spans.deleted_balance(id)));
        }
    }

    pub(super) fn is_bounded(&self) -> bool {
        self.spans.is_bounded()
            && self.notes.closed.len() <= CLOSED_MAX
            && self.notes.take_backs.len() <= self.spans.past.ended.len()
    }
}

impl ClosedBalance {
    /// The adjustment that had it, with what was left as its credit.
    pub(super) fn adjustment(&self) -> Adjustment {
        let (adjustment, orders) = (*self.orders).clone();
        adjustment.with_orders(self.left, orders)
    }

    fn expires(&self) -> Wall {
        self.at.0.plus_ms(GRANT_ID_KEPT_MS)
    }
}

impl State {
    /// Appends an audit entry for each take-back whose amount has become final. Each is a revision of its own, because
    /// the team that may read an entry is noted by revision.
    pub(crate) fn audit_take_backs(&mut self) {
        for (OpenTakeBack { by, command }, tokens) in std::mem::take(&mut self.buckets.ledger.final_take_backs) {
            let AdjustmentAction::TakeBack { id } = &command.action else { continue };
            let subject = command.audit_subject(&TakenBack { tokens, is_final: true }.text(id));
            let team = self.registry.team_of_limit(&command.bucket.limit).cloned();
            let command = Command::AdjustLimit(Box::new(command));
            let note = AuditNote { team, consumer: command.consumer(&self.registry).cloned(), message: None };
            self.registry.revision = self.registry.revision.saturating_add(1);
            if note != AuditNote::default() {
                self.audit_notes.insert(self.registry.revision, note);
            }
            self.record_change((&by, command.action()), &subject, None);
        }
    }
}
