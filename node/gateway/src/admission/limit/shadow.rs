//! Rates and quotas with `mode: shadow`. They count what an enforced limit would count, but no request waits for their
//! tokens. A cost for which the node holds none is counted in the background, once it is final.

use super::{HeldCost, metered::NodeReservation};
use crate::state::{
    limit::{
        kept::{ChargeSource, WorkerLimit, now},
        slots::SlotCharge,
    },
    worker::Worker,
};
use allowances::{Reservation, Slot, TokenResult};
use machine::Wall;
use resources::compile::CallerAmount;
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

/// Maximum waits for tokens that one worker runs in the background. Each is a task.
const BACKGROUND_WAITS_MAX: usize = 256;
/// How long a shadow limit waits there, unless `allowance_wait` is set.
const SHADOW_WAIT: Duration = Duration::from_millis(250);

/// What an admitted request or message takes from one shadow limit.
pub(super) struct ShadowCharge<'a> {
    pub(super) limit: &'a Arc<WorkerLimit>,
    pub(super) subject: &'a [u8],
    pub(super) amount: CallerAmount,
    pub(super) tokens: u64,
    /// The operator's `allowance_wait`.
    pub(super) wait: Option<Duration>,
}

/// A charge for which the node held no tokens.
pub(crate) struct UncoveredCost {
    pub(super) limit: Arc<WorkerLimit>,
    slot: Arc<Slot>,
    /// When the request was admitted.
    at: Wall,
    wait: Duration,
    /// Whether the request already counts as one that the limit would have rejected.
    is_rejected: bool,
}

impl ShadowCharge<'_> {
    /// Counts a final cost. Returns whether the limit would have rejected it.
    pub(super) fn spend(&self, worker: &Worker) -> bool {
        if let Some(locals) = &self.limit.node.locals {
            return locals
                .reserve(self.amount.rule, self.subject, self.tokens, now(worker, Some(self.amount.rule)), true)
                .is_err();
        }
        let Self { limit, subject, tokens, .. } = *self;
        let cached = limit.slots.find(subject).map(ChargeSource::Slot);
        let slot = match cached.or_else(|| limit.take_or_fetch(worker, subject, tokens)) {
            Some(ChargeSource::Implicit(_)) => return false,
            Some(ChargeSource::Slot(slot)) => Some(slot),
            None => None,
        };
        self.reserve_from(slot, worker, |held| held.settle(tokens, worker, worker.shared.clock.boot_us()))
    }

    /// Gives `keep` what must be settled at the final cost. Returns whether the limit would have rejected the request.
    pub(super) fn reserve(&self, worker: &Worker, keep: impl FnOnce(HeldCost)) -> bool {
        let Self { limit, subject, amount, tokens, .. } = *self;
        if let Some(locals) = &limit.node.locals {
            let Ok(taken) = locals.reserve(amount.rule, subject, tokens, now(worker, Some(amount.rule)), false) else {
                return true;
            };
            keep(NodeReservation::held(limit, subject, taken.is_overflow, tokens));
            return false;
        }
        self.reserve_from(limit.slots.find(subject).or_else(|| limit.fetch(worker, subject)), worker, keep)
    }

    /// Like [`ShadowCharge::reserve`], for a cluster limit. There is no `slot` if the node has its maximum.
    fn reserve_from(&self, slot: Option<Arc<Slot>>, worker: &Worker, keep: impl FnOnce(HeldCost)) -> bool {
        let Self { limit, amount, tokens, wait, .. } = *self;
        let Some(slot) = slot else {
            limit.node.meter.unavailable.increment(1);
            return false;
        };
        let now_us = worker.shared.clock.boot_us();
        if let Some(reservation) = Reservation::of(&slot, tokens, now_us) {
            keep(HeldCost::Cluster(reservation));
            return false;
        }
        let is_rejected = tokens > amount.rule.burst() || slot.refused_us(tokens, now_us).is_some();
        let (limit, at, wait) = (Arc::clone(limit), worker.shared.clock.time().wall, wait.unwrap_or(SHADOW_WAIT));
        keep(HeldCost::Uncovered(Box::new(UncoveredCost { limit, slot, at, wait, is_rejected })));
        is_rejected
    }
}

impl UncoveredCost {
    /// Asks for the tokens of the final cost. Under a quota, a measured cost is use even if it gets none.
    #[inline(never)]
    pub(super) fn settle(self: Box<Self>, cost: u64, is_estimate: bool, worker: &Worker) {
        if cost == 0 {
            return;
        }
        ask_in_background(worker, (Arc::clone(&self.slot), cost), self.wait, move |obtained, now_us| {
            let meter = &self.limit.node.meter;
            match obtained {
                Ok(reservation) => {
                    reservation.settle_as(cost, is_estimate, now_us);
                    return;
                }
                Err(TokenResult::Dry) => meter.unavailable.increment(1),
                Err(_) => meter.refused.increment(u64::from(!self.is_rejected)),
            }
            if self.limit.is_cluster_quota() && !is_estimate {
                self.slot.count_uncovered(cost, self.at);
            }
        });
    }
}

/// Asks the cluster for tokens that no request waits for. Calls `then` with the result and the time of the boot clock.
pub(super) fn ask_in_background(
    worker: &Worker,
    (slot, cost): SlotCharge,
    wait: Duration,
    then: impl FnOnce(Result<Reservation, TokenResult>, u64) + Send + 'static,
) {
    let now_us = worker.shared.clock.boot_us();
    if let Some(retry_us) = slot.refused_us(cost, now_us) {
        return then(Err(TokenResult::Refused { retry_us }), now_us);
    }
    // A call can also end because its worker's runtime does.
    let has_room = worker.shadows.load(Ordering::Relaxed) < BACKGROUND_WAITS_MAX;
    let Some(runtime) = tokio::runtime::Handle::try_current().ok().filter(|_| has_room) else {
        return then(Err(TokenResult::Dry), now_us);
    };
    let (under_way, shared) = (Arc::clone(&worker.shadows), Arc::clone(&worker.shared));
    under_way.fetch_add(1, Ordering::Relaxed);
    // The task ends when the wait does, or with the worker's runtime.
    runtime.spawn(async move {
        let reserved = shared.settings.allowances.wait_reserving(&[(slot, cost)], wait).await;
        then(reserved.and_then(|mut reserved| reserved.pop().ok_or(TokenResult::Dry)), shared.clock.boot_us());
        under_way.fetch_sub(1, Ordering::Relaxed);
    });
}
