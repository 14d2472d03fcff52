//! G6, from the customer's side. After the faults, one customer uses up a new quota, one call at a time, through any
//! nodes, while it changes its plan and buys credit. Then it fills its places. Every rejection is judged, and so is the
//! wait that it names.

use super::World;
use crate::{
    customer::{CallOutcome, Decision, PlannedCall, Sale},
    seat::{Order, lock},
};
use machine::limit::{Quota, Window};
use std::sync::{Arc, atomic::Ordering};
use tokio::sync::Notify;

/// The customer stops after this many rejections, or calls.
const REJECTIONS_MAX: u32 = 4;
const CALLS_MAX: u32 = 110;
/// How often it asks for a place.
const ENTRIES: u32 = 10;

/// How well a node knows the cluster's time.
const SLACK_MS: u64 = 300;

/// If a minute ends within the first of these times, the customer begins when the second is left.
const LAST_MS: (u64, u64) = (12_000, 2_000);

/// What the customer has bought, and what it has used of its quota.
#[derive(Debug)]
struct Purse {
    amount: u64,
    used: u64,
    credit: u64,
}

impl Purse {
    const fn room(&self) -> u64 {
        self.amount.saturating_sub(self.used) + self.credit
    }

    fn spend(&mut self, cost: u64) {
        let of_quota = cost.min(self.amount.saturating_sub(self.used));
        self.used += of_quota;
        self.credit -= cost - of_quota;
    }
}

impl World<'_> {
    pub(super) fn check_customer(&mut self) -> Result<(), String> {
        self.check_quota()?;
        self.check_places()
    }

    fn check_quota(&mut self) -> Result<(), String> {
        let is_metered = self.random.chance(500);
        let window = if self.random.chance(700) { Window::Minute } else { Window::Day };
        let amount = if is_metered { 10_000 } else { self.random.between(1, 100) };
        let quota = Quota { amount, window };
        self.sell(Sale::Plan { is_pro: false })?;
        let began = self.sell(Sale::PlannedQuota(quota))?.ended;
        let (end, began_ms) = (window.end(began), self.now_ms);
        if window.start(began).plus_ms(SLACK_MS) > began {
            self.wait(SLACK_MS)?;
        } else if end.0 - began.0 < LAST_MS.0 {
            self.wait((end.0 - began.0).saturating_sub(LAST_MS.1))?;
        }
        let moves = self.random.between(50, 1_000);
        let (mut purse, mut rejections, mut member) = (Purse { amount, used: 0, credit: 0 }, 0, 0);
        for order in 0..CALLS_MAX {
            if self.random.chance(if purse.room() == 0 || is_metered { 300 } else { 30 }) {
                self.trade(&mut purse, amount, order)?;
            }
            member += usize::from(self.random.chance(moves));
            let call = self.plan_call(is_metered, purse.room());
            // The gateway itself rejects a call beyond the whole quota, unless the customer has credit.
            let reserves = if purse.credit > 0 { call.reserves } else { call.reserves.min(purse.amount) };
            let CallOutcome { ended, decision } =
                self.ask_member(member, Order::Call(PlannedCall { reserves, ..call }))?;
            let left_ms = end.0.saturating_sub(ended.0);
            if left_ms < SLACK_MS || rejections == REJECTIONS_MAX {
                break;
            }
            // After a wrong date, the cluster may still be correcting its time.
            let slack_ms = SLACK_MS + left_ms / 50 + began.plus_ms(self.now_ms - began_ms).0.abs_diff(ended.0);
            let state = format!("a call that reserves {reserves} of {purse:?}");
            if self.judge(decision, reserves <= purse.room(), &state)? {
                purse.spend(call.costs);
                continue;
            }
            let due_ms = (reserves <= purse.amount + purse.credit).then_some(left_ms);
            match (decision, due_ms) {
                (Decision::Rejected(None), None) => {}
                (Decision::Rejected(Some(told_ms)), Some(due_ms)) if told_ms.abs_diff(due_ms) <= slack_ms => {}
                _ => return Err(format!("G6: {state} gets {decision:?}, and must wait {due_ms:?} ms")),
            }
            rejections += 1;
        }
        Ok(())
    }

    /// Changes the plan, or sells credit. The free plan has `amount`.
    fn trade(&mut self, purse: &mut Purse, amount: u64, order: u32) -> Result<(), String> {
        let sale = if self.random.chance(500) {
            let is_pro = purse.amount == amount;
            purse.amount = if is_pro { 2 * amount } else { amount };
            Sale::Plan { is_pro }
        } else {
            let amount = self.random.between(1, amount.div_ceil(4));
            purse.credit += amount;
            Sale::Credit { amount, order }
        };
        self.sell(sale).map(drop)
    }

    fn check_places(&mut self) -> Result<(), String> {
        let (places, mut member, mut inside) = (self.random.between(1, 4), 0, Vec::new());
        self.sell(Sale::Places(places))?;
        for _ in 0..ENTRIES {
            member += usize::from(self.random.chance(600));
            let (leave, taken) = (Arc::new(Notify::new()), inside.len() as u64);
            let decision = self.ask_member(member, Order::Enter(places, Arc::clone(&leave)))?.decision;
            if self.judge(decision, taken < places, &format!("a request beside {taken} in {places} places"))? {
                inside.push(leave);
            }
            if self.random.chance(350) {
                inside.remove(0).notify_one();
                self.wait(5)?;
            }
        }
        Ok(())
    }

    /// Returns whether the call was admitted.
    fn judge(&self, decision: Decision, fits: bool, call: &str) -> Result<bool, String> {
        match (decision, fits) {
            (Decision::Admitted, true) => Ok(true),
            (Decision::Admitted, false) => Err(format!("G1: {call} is admitted")),
            (Decision::Unavailable, _) => Err(format!("G5: {call} gets no decision")),
            (Decision::Rejected(_), true) => Err(format!("G6: {call} is rejected")),
            (Decision::Rejected(_), false) => {
                self.cluster.record.note(|known| known.figures.judged_rejections += 1);
                Ok(false)
            }
        }
    }

    fn sell(&mut self, sale: Sale) -> Result<CallOutcome, String> {
        self.until("a leader", |world| world.members().any(|seat| seat.leads.load(Ordering::Relaxed)))?;
        let leader = self.members().position(|seat| seat.leads.load(Ordering::Relaxed)).ok_or("there is no leader")?;
        self.ask_member(leader, Order::Sell(sale))
    }

    /// Most metered calls reserve a large part of what is `left`, and some outlast an allowance.
    fn plan_call(&mut self, is_metered: bool, left: u64) -> PlannedCall {
        if !is_metered {
            return PlannedCall { reserves: 1, costs: 1, lasts_ms: self.random.between(0, 3) };
        }
        let reserves = if self.random.chance(300) { left.max(1) } else { self.random.between(1, left / 4 * 5 + 2) };
        let lasts_ms = if self.random.chance(60) { self.random.between(1_500, 2_500) } else { 5 };
        PlannedCall { reserves, costs: self.random.between(0, reserves.div_ceil(4)), lasts_ms }
    }

    fn ask_member(&mut self, turn: usize, order: Order) -> Result<CallOutcome, String> {
        let members: Vec<_> = self.members().map(Arc::clone).collect();
        members.iter().cycle().nth(turn).ok_or("no member is left")?.order(order);
        self.until("the customer's call", |world| lock(&world.cluster.last_call).is_some())?;
        lock(&self.cluster.last_call).take().ok_or_else(|| "the call has no outcome".to_owned())
    }
}
