//! Limits on requests in flight. An admitted request holds one place of each until its response ends.
//!
//! Places are taken before tokens are spent, because a place can always be given back. A request holds none while it
//! waits for tokens: a caller above its rate would otherwise fill a limit that it shares with others.

use super::{CallerAmounts, LimitState, waiting::NoTokens};
use crate::{
    client::in_flight::RevocationGuard,
    state::{
        limit::{
            fields::RateLimitStatus,
            kept::{LOCAL_SUBJECTS_MAX, RouteLimits, WorkerLimit},
            places::LocalPlace,
        },
        worker::Worker,
    },
};
use allowances::{NoPlace, PlaceTicket, Slot, TakenPlace};
use resources::{
    document::Scope,
    subject::{self, SubjectInputs},
};
use smallvec::SmallVec;
use std::{
    sync::Arc,
    task::{Poll, Waker},
};
use tokio::time::Instant;

/// The places of one request. Dropping them frees them.
#[derive(Default)]
pub(crate) struct HeldPlaces {
    /// Nearly every request has at most this one, which needs no allocation.
    first: Option<TakenPlace>,
    others: Option<Box<SmallVec<HeldPlace, 2>>>,
}

enum HeldPlace {
    Cluster(TakenPlace),
    Node(#[expect(dead_code, reason = "it is held until it is dropped")] LocalPlace),
    /// A place of a shadow limit, for which no request is aborted.
    Shadow(#[expect(dead_code, reason = "it is held until it is dropped")] TakenPlace),
    /// The request has not waited for the cluster's reply on the shadow limit with this bit.
    Asked {
        ticket: PlaceTicket,
        limit: Arc<WorkerLimit>,
        bit: u64,
    },
}

/// One request's claim on the places of its route's limits.
#[derive(Clone, Copy)]
pub(super) struct PlaceClaim<'a> {
    pub(super) worker: &'a Worker,
    pub(super) limits: &'a RouteLimits,
    pub(super) traits: &'a SubjectInputs<'a>,
    pub(super) guard: Option<&'a RevocationGuard>,
}

impl HeldPlaces {
    #[inline]
    pub(crate) const fn is_empty(&self) -> bool {
        self.first.is_none() && self.others.is_none()
    }

    #[inline]
    fn keep(&mut self, held: HeldPlace) {
        match held {
            HeldPlace::Cluster(place) if self.first.is_none() => self.first = Some(place),
            held => self.others.get_or_insert_default().push(held),
        }
    }

    /// The places of enforced cluster limits.
    fn of_cluster(&self) -> impl Iterator<Item = &TakenPlace> {
        let others = self.others.iter().flat_map(|others| others.iter());
        self.first
            .iter()
            .chain(others.filter_map(|held| if let HeldPlace::Cluster(it) = held { Some(it) } else { None }))
    }
}

impl LimitState {
    /// Frees the request's places. This must precede the last byte of the response, because the client may send its
    /// next request as soon as it has that.
    #[inline]
    pub(crate) fn free_places(&mut self) {
        self.places.first = None;
        if let Some(others) = self.places.others.take() {
            others.into_iter().for_each(|held| self.shadowed |= held.end());
        }
    }

    #[inline]
    fn note_place(&mut self, index: usize, limit: u64, in_use: u64) {
        if let Some(status) = self.statuses.get_mut(index) {
            *status = RateLimitStatus::of_places(limit, in_use);
        }
    }
}

impl HeldPlace {
    /// Returns the bit of a shadow limit that would have rejected the request.
    #[inline(never)]
    fn end(self) -> u64 {
        let Self::Asked { ticket, limit, bit } = self else { return 0 };
        if !matches!(ticket.poll(Waker::noop()), Poll::Ready(None)) {
            return 0;
        }
        limit.node.meter.refused.increment(1);
        bit
    }
}

impl PlaceClaim<'_> {
    /// Takes a place of every enforced limit if the node has them idle, and otherwise none.
    pub(super) fn take(self, limited: &mut LimitState) -> bool {
        limited.statuses.resize(self.limits.enforced.len(), RateLimitStatus::default());
        let mut subject = self.worker.scratch.lock();
        for (index, limit) in self.each() {
            subject::encode(&limit.node.compiled.per, self.traits, &mut subject);
            let most = places_of(&limited.amounts, index, limit);
            let taken = match limit.node.compiled.scope {
                Scope::Node => limit.take_local_place(&subject, most, 1).map(|it| (it.in_use, HeldPlace::Node(it))),
                Scope::Cluster => {
                    let now_us = self.worker.shared.clock.boot_us();
                    limited.admitted_us = now_us;
                    let taken = limit.slots.with(&subject, |(slot, _)| slot.take_place(most, now_us)).flatten();
                    taken.map(|it| (it.in_use(), HeldPlace::Cluster(it)))
                }
            };
            let Some((in_use, held)) = taken else {
                limited.free_places();
                return false;
            };
            limited.places.keep(held);
            limited.note_place(index, most, in_use);
        }
        self.register(&limited.places);
        true
    }

    /// Takes a place of every enforced limit, and waits for the cluster where the node has none idle. Returns whether
    /// `quorate serve-isolated` stood in for the cluster. The caller frees the places after an error.
    pub(super) async fn obtain(self, limited: &mut LimitState, until: Instant) -> Result<bool, NoTokens> {
        loop {
            let mut is_isolated = false;
            for (index, limit) in self.each() {
                let most = places_of(&limited.amounts, index, limit);
                let (in_use, held) = self.obtain_one(index, limit, most, until).await?;
                is_isolated |= matches!((&held, limit.node.compiled.scope), (HeldPlace::Node(_), Scope::Cluster));
                limited.places.keep(held);
                limited.note_place(index, most, in_use);
            }
            let now_us = self.worker.shared.clock.boot_us();
            if limited.places.of_cluster().all(|place| place.is_valid(now_us)) {
                self.register(&limited.places);
                return Ok(is_isolated);
            }
            // The node has lost its lease or its places during the wait.
            limited.free_places();
            if Instant::now() >= until {
                return Err(NoTokens::Place(self.each().next().map_or(0, |(index, _)| index), NoPlace::Unavailable));
            }
            tokio::task::yield_now().await;
        }
    }

    async fn obtain_one(
        self,
        index: usize,
        limit: &WorkerLimit,
        most: u64,
        until: Instant,
    ) -> Result<(u64, HeldPlace), NoTokens> {
        let shared = &self.worker.shared;
        let (allowances, lease) = (&shared.settings.allowances, &shared.settings.lease);
        let (outage, none) = (allowances.outage(), |why| NoTokens::Place(index, why));
        let mut subject = Vec::new();
        subject::encode(&limit.node.compiled.per, self.traits, &mut subject);
        let sharers = match limit.node.compiled.scope {
            Scope::Node => Some(1),
            Scope::Cluster
                if outage.serves_all(lease) && !outage.is_removed() && !shared.holds_lease(shared.clock.boot_us()) =>
            {
                Some(shared.published.load().view.registry.members.len() as u64)
            }
            Scope::Cluster => None,
        };
        if let Some(sharers) = sharers {
            let place = limit.take_local_place(&subject, most, sharers).ok_or(none(NoPlace::Full))?;
            return Ok((place.in_use, HeldPlace::Node(place)));
        }
        let slot = limit.slot(self.worker, &subject).ok_or(NoTokens::Crowded(index))?;
        if !outage.wait_for_lease(lease, until).await {
            return Err(none(NoPlace::Unavailable));
        }
        let place = match slot.take_place(most, shared.clock.boot_us()) {
            Some(place) => place,
            None => allowances.wait_for_place(&slot, most, until).await.map_err(none)?,
        };
        Ok((place.in_use(), HeldPlace::Cluster(place)))
    }

    /// From here on, the worker aborts the request if the cluster may no longer count its places.
    #[inline]
    fn register(self, places: &HeldPlaces) {
        if let Some(guard) = self.guard {
            guard.set_place_epoch(places.of_cluster().map(TakenPlace::epoch).min());
        }
    }

    fn each(&self) -> impl Iterator<Item = (usize, &WorkerLimit)> {
        self.limits.places.iter().filter_map(|index| Some((*index, &**self.limits.enforced.get(*index)?)))
    }
}

impl WorkerLimit {
    /// Counts an admitted request against this shadow limit, which has `bit` among them. Returns whether the limit is
    /// known to have no place for it. If the cluster must be asked, the result is counted when the request ends.
    pub(super) fn count_shadow_place(
        self: &Arc<Self>,
        worker: &Worker,
        subject: &[u8],
        (most, bit): (u64, u64),
        places: &mut HeldPlaces,
    ) -> bool {
        let held = if self.node.compiled.scope == Scope::Node {
            self.take_local_place(subject, most, 1).map(HeldPlace::Node)
        } else {
            let Some(slot) = self.slot(worker, subject) else {
                self.node.meter.unavailable.increment(1);
                return false;
            };
            slot.take_place(most, worker.shared.clock.boot_us()).map(HeldPlace::Shadow).or_else(|| {
                let ticket = worker.shared.settings.allowances.ask_for_place(&slot, most)?;
                Some(HeldPlace::Asked { ticket, limit: Arc::clone(self), bit })
            })
        };
        held.map(|held| places.keep(held)).is_none()
    }

    /// The status of a subject's places, for a request that takes none.
    pub(super) fn place_status(&self, subject: &[u8], most: u64) -> RateLimitStatus {
        let of_node = self.node.places.as_ref().map_or(0, |places| places.in_use(subject));
        let of_cluster = self.slots.find(subject).and_then(|slot| slot.places()).map_or(0, |places| places.used);
        RateLimitStatus::of_places(most, of_node.saturating_add(of_cluster))
    }

    /// Takes a place that only this node counts, of its part among `sharers` nodes.
    fn take_local_place(&self, subject: &[u8], most: u64, sharers: u64) -> Option<LocalPlace> {
        let (compiled, part) = (&self.node.compiled, |places: u64| (places / sharers.max(1)).max(1));
        let subjects_max = usize::try_from(compiled.subjects_max.unwrap_or(LOCAL_SUBJECTS_MAX)).unwrap_or(usize::MAX);
        let place =
            self.node.places.as_ref()?.take(subject, (part(most), part(compiled.rule.burst())), subjects_max)?;
        if place.is_overflow() {
            self.node.meter.overflowed.increment(1);
        }
        Some(place)
    }

    fn slot(&self, worker: &Worker, subject: &[u8]) -> Option<Arc<Slot>> {
        self.slots.find(subject).or_else(|| self.fetch(worker, subject))
    }
}

/// The caller's number of places of the limit at `index`.
#[inline]
fn places_of(amounts: &CallerAmounts, index: usize, limit: &WorkerLimit) -> u64 {
    amounts.at(index, &limit.node.compiled).rule.burst()
}

impl RateLimitStatus {
    /// Only this node's requests are known, so other nodes may be using what is left.
    const fn of_places(limit: u64, in_use: u64) -> Self {
        Self { left: limit.saturating_sub(in_use), seconds: 1 }
    }
}
