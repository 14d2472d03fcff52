//! Metered calls, whose cost is known only when they end. Each reserves tokens, runs for up to a few seconds, and
//! settles. Some cost more than they reserved. Meanwhile nodes crash, stall and are partitioned, as in every random
//! run.

use super::{
    mutation::Mutation,
    node::{ALLOWANCE_WAIT_US, Context, Node, Wake},
    scenario::Scenario,
    trace::Admit,
    worker::Source,
    world::{Event, SECOND_US, World},
};
use machine::{
    allowance::{Acquire, BucketId},
    bucket::BucketReport,
    member::NodeId,
};
use session::local_tokens::{self, Reservation, TokenResult};
use std::{collections::BTreeMap, mem};

/// The buckets that calls are metered against: one rate and one quota.
const BUCKETS: [usize; 2] = [0, 2];
/// The largest reservation of a call.
const TOKENS_MAX: u64 = 12;

/// A call that has not started yet.
#[derive(Clone, Debug)]
pub struct Call {
    pub(super) bucket: BucketId,
    pub(super) tokens: u64,
    pub(super) cost: u64,
    pub(super) lasts_us: u64,
    started_us: u64,
}

/// The calls of one process.
#[derive(Debug, Default)]
pub(super) struct Calls {
    waiting: Vec<(Call, u64)>,
    in_flight: BTreeMap<u64, InFlight>,
    begun: u64,
    /// Only with [`Mutation::ReservationForgottenAtRestart`]: the report that this process sends for its predecessor.
    forgotten: Option<Acquire>,
}

impl Calls {
    pub(super) fn is_idle(&self) -> bool {
        self.in_flight.is_empty()
    }
}

#[derive(Debug)]
struct InFlight {
    call: Call,
    reservation: Reservation,
    /// When it was admitted.
    real_us: u64,
    source: Source,
}

impl InFlight {
    /// The admit that the checker sees, once the call is known to have used `cost` of its reservation.
    fn admitted(&self, node: NodeId, cost: u64) -> Admit {
        let tokens = usize::try_from(cost).unwrap_or(0);
        Admit {
            real_us: self.real_us,
            started_us: self.call.started_us,
            node,
            view: 0,
            leased: false,
            spent: vec![(self.call.bucket.clone(), self.source); tokens],
        }
    }
}

impl World {
    /// Starts the next call on a random node.
    pub(super) fn next_call(&mut self) {
        if self.real_us + SECOND_US / 2 >= self.heals_us {
            return;
        }
        let (all, place) = (self.all(), self.random.pick(&BUCKETS).copied().unwrap_or(0));
        let node = self.random.pick(&all).copied().unwrap_or(1);
        let tokens = self.random.between(1, TOKENS_MAX);
        let most = if self.random.chance(200) { 2 * tokens } else { tokens };
        // Some calls cost more than a whole share, so that their node must charge the cluster.
        let is_about_quotas = self.scenario == Scenario::Quotas;
        let may_be_costly = is_about_quotas && self.has_costly_calls && BUCKETS.last() == Some(&place);
        let most = if may_be_costly && self.random.chance(100) { 200 * tokens } else { most };
        let lasts_us = if self.random.chance(500) { 20_000 } else { 4 * SECOND_US };
        // All calls end before the faults are healed.
        let lasts_us = self.random.between(1, lasts_us).min(self.heals_us - self.real_us - 1);
        let cost = self.random.between(0, most);
        if let Some(bucket) = self.buckets.get(place).cloned() {
            let call = Call { bucket, tokens, cost, lasts_us, started_us: self.real_us };
            self.act(node, |node, context| node.begin_call(call, context));
        }
        let gap_us = self.random.between(1, if is_about_quotas { 60_000 } else { 20_000 });
        self.schedule(gap_us, Event::Call);
    }

    /// Accounts for an ending process's debt and its calls in flight, which the upstream continues. Returns the initial
    /// state for the next process.
    pub(super) fn abandon_calls(&mut self, id: NodeId) -> Calls {
        let forgets = self.mutation == Some(Mutation::ReservationForgottenAtRestart);
        let Some(node) = self.nodes.get_mut(&id) else { return Calls::default() };
        let next = if forgets { node.forget_calls() } else { Calls::default() };
        let calls = mem::take(&mut node.calls);
        let left = calls.in_flight.into_values().map(|call| call.admitted(id, call.call.tokens));
        self.trace.admits.extend(left);
        for bucket in node.slots.keys() {
            self.trace.forgave(bucket, node.tokens.calls(bucket).1);
        }
        next
    }
}

impl Node {
    /// Reserves a call's estimated cost, or queues the call until tokens arrive.
    pub(super) fn begin_call(&mut self, call: Call, context: &mut Context<'_>) {
        let now_us = self.now(context);
        if !self.try_call(&call, context) {
            let parts = self.parts_of(&call, now_us);
            self.tokens.wait(&parts);
            self.calls.waiting.push((call, now_us + ALLOWANCE_WAIT_US));
        }
    }

    fn parts_of(&mut self, call: &Call, now_us: u64) -> Vec<(std::sync::Arc<local_tokens::Slot>, u64)> {
        let mut parts = self.parts(std::slice::from_ref(&call.bucket), now_us);
        parts.iter_mut().for_each(|(_, cost)| *cost = call.tokens);
        parts
    }

    /// Returns `true` if the call was admitted or rejected, and `false` if it must wait.
    fn try_call(&mut self, call: &Call, context: &mut Context<'_>) -> bool {
        let now_us = self.now(context);
        let parts = self.parts_of(call, now_us);
        let reservation = match local_tokens::reserve(&parts, now_us) {
            Ok(mut reservations) => reservations.pop(),
            Err(TokenResult::Dry) => return false,
            Err(_) => None,
        };
        let Some(reservation) = reservation else {
            context.trace.refused += 1;
            return true;
        };
        let source = match reservation.share() {
            Some((share, tenancy)) => Source::Share(share, tenancy),
            None => Source::Allowance(reservation.allowance().unwrap_or(0)),
        };
        let number = self.calls.begun;
        self.calls.begun += 1;
        context.later.push((call.lasts_us, Wake::EndCall { process: self.process, number }));
        self.calls
            .in_flight
            .insert(number, InFlight { call: call.clone(), reservation, real_us: context.real_us, source });
        true
    }

    /// Settles a finished call.
    pub(super) fn end_call(&mut self, number: u64, context: &mut Context<'_>) {
        let Some(ended) = self.calls.in_flight.remove(&number) else { return };
        let now_us = self.now(context);
        let Call { tokens, cost, bucket, .. } = &ended.call;
        let (unused, overrun) = (tokens.saturating_sub(*cost), cost.saturating_sub(*tokens));
        context.trace.admits.push(ended.admitted(self.id, *cost.min(tokens)));
        context.trace.overran(bucket, overrun);
        let slot = ended.reservation.slot();
        let allowance = ended.reservation.allowance();
        let give_unused = || slot.iter().for_each(|slot| slot.give(unused, now_us));
        let has_ended =
            allowance.is_some_and(|id| slot.iter().flat_map(|slot| slot.held()).all(|held| held.allowance != id));
        match context.mutation {
            Some(Mutation::SettledTwice) => {
                ended.reservation.settle(*cost, now_us);
                give_unused();
            }
            Some(Mutation::ReturnedAfterItsEnd) if has_ended => {
                ended.reservation.settle(*tokens, now_us);
                give_unused();
            }
            Some(Mutation::DebtDropped) => {
                ended.reservation.settle(*cost.min(tokens), now_us);
            }
            _ => {
                ended.reservation.settle(*cost, now_us);
            }
        }
    }

    /// Retries the waiting calls, for example after tokens have arrived.
    pub(super) fn retry_calls(&mut self, context: &mut Context<'_>) {
        let now_us = self.now(context);
        for (call, gives_up_us) in mem::take(&mut self.calls.waiting) {
            if self.try_call(&call, context) || now_us >= gives_up_us {
                let parts = self.parts_of(&call, now_us);
                self.tokens.done_waiting(&parts);
            } else {
                self.calls.waiting.push((call, gives_up_us));
            }
        }
    }

    /// With [`Mutation::ReservationForgottenAtRestart`]: the next process closes this one's allowances as if nothing
    /// had been reserved from them.
    fn forget_calls(&self) -> Calls {
        let mut reports = Vec::new();
        for call in self.calls.in_flight.values() {
            let Some(allowance) = call.reservation.allowance() else { continue };
            let held = call.reservation.slot().map(|slot| slot.held()).unwrap_or_default();
            let spent = held.iter().find(|held| held.allowance == allowance).map_or(0, |held| held.spent);
            reports.push((call.call.bucket.clone(), BucketReport::Closed { allowance, spent }));
        }
        let acquire = Acquire { node: self.id, incarnation: self.process, request: 0, reports, wants: Vec::new() };
        Calls { forgotten: Some(acquire), ..Calls::default() }
    }

    pub(super) fn tick_calls(&mut self, context: &mut Context<'_>) {
        self.retry_calls(context);
        if self.consensus.leader().is_some()
            && let Some(acquire) = self.calls.forgotten.take()
        {
            self.report(Some(acquire), context);
        }
    }
}
