//! G6, from the customer's side. After the faults, one customer uses up a new quota, one call at a time, through any
//! nodes. Every rejection is judged, and so is the wait that it names.

use super::World;
use crate::{
    customer::{CallOutcome, PlannedCall},
    seat::{Order, lock},
};
use machine::{
    Feature,
    limit::{Quota, Window},
};
use std::sync::{Arc, atomic::Ordering};

/// The customer stops after this many rejections, or calls.
const REJECTIONS_MAX: u32 = 4;
const CALLS_MAX: u32 = 110;

/// How well a node knows the cluster's time.
const SLACK_MS: u64 = 300;

/// If a minute ends within the first of these times, the customer begins when the second is left.
const LAST_MS: (u64, u64) = (12_000, 2_000);

impl World<'_> {
    pub(super) fn check_customer(&mut self) -> Result<(), String> {
        if !Feature::Tallies.is_at(self.cluster.record.note(|known| known.latest.registry.feature_level)) {
            return Ok(());
        }
        let is_metered = self.random.chance(500);
        let window = if self.random.chance(700) { Window::Minute } else { Window::Day };
        let amount = if is_metered { 10_000 } else { self.random.between(1, 100) };
        self.until("a leader", |world| world.members().any(|seat| seat.leads.load(Ordering::Relaxed)))?;
        let leader = self.members().position(|seat| seat.leads.load(Ordering::Relaxed)).ok_or("there is no leader")?;
        let began = self.ask_member(leader, Order::Sell(Quota { amount, window }))?.ended;
        let (end, began_ms) = (window.end(began), self.now_ms);
        if window.start(began).plus_ms(SLACK_MS) > began {
            self.wait(SLACK_MS)?;
        } else if end.0 - began.0 < LAST_MS.0 {
            self.wait((end.0 - began.0).saturating_sub(LAST_MS.1))?;
        }
        let moves = self.random.between(50, 1_000);
        let (mut used, mut rejections, mut member) = (0, 0, 0);
        for _ in 0..CALLS_MAX {
            member += usize::from(self.random.chance(moves));
            let call = self.plan_call(is_metered, amount - used);
            // The gateway itself rejects a call beyond the whole quota.
            let call = PlannedCall { reserves: call.reserves.min(amount), ..call };
            let CallOutcome { ended, verdict } = self.ask_member(member, Order::Call(call))?;
            let left_ms = end.0.saturating_sub(ended.0);
            if left_ms < SLACK_MS || rejections == REJECTIONS_MAX {
                break;
            }
            // After a wrong date, the cluster may still be correcting its time.
            let slack_ms = SLACK_MS + left_ms / 50 + began.plus_ms(self.now_ms - began_ms).0.abs_diff(ended.0);
            let state = format!("a call that reserves {}, with {used} of {amount} used", call.reserves);
            match (verdict, used + call.reserves <= amount) {
                (Ok(()), true) => used += call.costs,
                (Ok(()), false) => return Err(format!("G1: {state}, is admitted")),
                (Err(None), _) => return Err(format!("G5: {state}, gets no decision")),
                (Err(Some(_)), true) => return Err(format!("G6: {state}, is rejected")),
                (Err(Some(retry_ms)), false) if retry_ms.abs_diff(left_ms) > slack_ms => {
                    return Err(format!("G6: {state}, is told to wait {retry_ms} ms instead of {left_ms}"));
                }
                (Err(Some(_)), false) => {
                    rejections += 1;
                    self.cluster.record.note(|known| known.figures.judged_rejections += 1);
                }
            }
        }
        Ok(())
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
