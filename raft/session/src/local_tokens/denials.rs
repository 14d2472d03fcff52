//! What a node makes of the cluster's denials: which requests it rejects by itself, for how long, and when they fit.

use super::{LocalTokens, PendingAcquire, SlotState};
use crate::denials::{FITS_LATER, MAY_FIT};
use arc_swap::ArcSwapOption;
use machine::allowance::{AcquireReply, BucketId};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

/// The wait for a cost that fits neither in this window of its quota nor in the next two.
pub const NO_RETRY_US: u64 = u64::MAX;

/// A denial lasts at least long enough to reject the requests that have waited for it.
const DENIAL_MIN_US: u64 = 1_000;

/// A slot's latest denial.
#[derive(Debug, Default)]
pub(super) struct CachedDenial {
    until_us: AtomicU64,
    /// The lowest cost that it applies to.
    cost: AtomicU64,
    /// Local times, each with the highest cost that can fit from then on. `None` unless the leader has reviewed it.
    rooms: ArcSwapOption<Vec<(u64, u64)>>,
}

/// What one request and its reply say about a denied bucket.
#[derive(Default)]
struct DeniedCosts {
    due_us: u64,
    /// The lowest cost, including the cost of 1 with which tokens are requested in advance.
    lowest: Option<u64>,
    /// The highest cost of waiting requests. Only these are denied.
    highest: Option<u64>,
    /// The lowest cost of waiting requests that no other limit can have blocked.
    lowest_alone: Option<u64>,
    /// The `ttl_us` and `left` of the mark [`MAY_FIT`], and of each [`FITS_LATER`].
    may_fit: Option<(u64, u64)>,
    rooms: Vec<(u64, u64)>,
}

impl CachedDenial {
    /// The time until which `cost` is denied; 0 if it may fit.
    pub(super) fn until_us(&self, cost: u64) -> u64 {
        let until_us = self.until_us.load(Ordering::Acquire);
        if cost < self.cost.load(Ordering::Relaxed) { 0 } else { until_us }
    }

    /// The wait after which a denied `cost` can fit, or [`NO_RETRY_US`]. 0 if the leader has not said.
    pub(super) fn wait_us(&self, cost: u64, now_us: u64) -> u64 {
        self.rooms.load().as_ref().map_or(0, |rooms| {
            let first = rooms.iter().find(|(_, room)| cost <= *room);
            first.map_or(NO_RETRY_US, |(from_us, _)| from_us.saturating_sub(now_us))
        })
    }

    pub(super) fn clear(&self) {
        self.until_us.store(0, Ordering::Release);
    }

    fn set(&self, cost: u64, until_us: u64) {
        self.cost.store(cost, Ordering::Relaxed);
        self.until_us.store(until_us, Ordering::Release);
    }
}

impl LocalTokens {
    /// Caches the denials of a reply. Call it after the reply's grants are installed.
    pub(super) fn accept_denials(&mut self, asked: &PendingAcquire, answer: &AcquireReply, now_us: u64) {
        for (id, costs) in DeniedCosts::of(asked, answer) {
            match self.state_mut(id).filter(|state| !state.requests().is_outdated(asked.acquire.request)) {
                Some(state) if state.is_quota() => costs.deny_quota(state, asked.sent_us, now_us),
                Some(state) => costs.deny_rate(state, now_us),
                None => {}
            }
        }
    }
}

impl DeniedCosts {
    fn of<'a>(asked: &PendingAcquire, answer: &'a AcquireReply) -> BTreeMap<&'a BucketId, Self> {
        let denied = answer.denied.iter().map(|it| (&it.bucket, Self { due_us: it.due_us, ..Self::default() }));
        let mut denied: BTreeMap<_, _> = denied.collect();
        for (want, part) in asked.acquire.wants.iter().flat_map(|want| want.parts.iter().map(move |part| (want, part)))
        {
            let Some(costs) = denied.get_mut(&part.bucket) else { continue };
            let lower = |cost: Option<u64>| Some(part.cost.min(cost.unwrap_or(u64::MAX)));
            costs.lowest = lower(costs.lowest);
            costs.highest = costs.highest.max((want.waiting > 0).then_some(part.cost));
            if want.waiting > 0 && want.parts.len() == 1 {
                costs.lowest_alone = lower(costs.lowest_alone);
            }
        }
        for mark in answer.grants.iter().filter(|grant| grant.amount == 0) {
            match (mark.allowance, denied.get_mut(&mark.bucket)) {
                (MAY_FIT, Some(costs)) => costs.may_fit = Some((mark.ttl_us, mark.left)),
                (FITS_LATER, Some(costs)) => costs.rooms.push((mark.ttl_us, mark.left)),
                _ => {}
            }
        }
        denied
    }

    fn deny_rate(self, state: &SlotState, now_us: u64) {
        let slot = state.slot();
        slot.left.store(0, Ordering::Relaxed);
        // A store waits for all readers, and a flood of rates is denied often.
        if slot.denial.rooms.load().is_some() {
            slot.denial.rooms.store(None);
        }
        slot.denial.set(self.lowest.unwrap_or(0), now_us.saturating_add(self.due_us));
    }

    /// A quota's denial can last for its window, so it must spare the costs that may still fit. It counts from the
    /// request, so that it ends in time. Later rooms count from the reply, so that no client returns too early.
    fn deny_quota(self, state: &SlotState, sent_us: u64, now_us: u64) {
        let slot = state.slot();
        // Tokens that have come back since the request are not in the reply.
        let due_us = if state.has_unreported_returns() { 0 } else { self.due_us };
        let until_us = sent_us.saturating_add(due_us).max(now_us.saturating_add(self.due_us.min(DENIAL_MIN_US)));
        let Some((window_us, may_fit)) = self.may_fit else {
            // The leader of an earlier release does not say which cost it has denied.
            let unmet = self.lowest_alone.filter(|_| !state.requests().has_received());
            slot.left.store(0, Ordering::Relaxed);
            slot.denial.rooms.store(None);
            slot.denial.set(unmet.or(self.highest).or(self.lowest).unwrap_or(0), until_us);
            return;
        };
        let own = slot.sum(|it| it.granted.saturating_sub(it.reported.load(Ordering::Relaxed)));
        slot.left.store(may_fit.saturating_sub(own), Ordering::Relaxed);
        let rooms = self.rooms.into_iter().map(|(after_us, room)| (now_us.saturating_add(after_us), room));
        slot.denial.rooms.store(Some(Arc::new(rooms.collect())));
        slot.denial.set(may_fit.saturating_add(1), until_us.min(sent_us.saturating_add(window_us)));
    }
}
