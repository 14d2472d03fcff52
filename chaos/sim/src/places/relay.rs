//! The requests that one simulated node relays under a limit on requests in flight, and the bugs of its reports.

use crate::{
    mutation::Mutation,
    node::{Context, Node, Wake},
};
use machine::{
    allowance::{Acquire, AcquireReply, BucketId},
    bucket::{BucketReport, PlaceReport},
    limit::Rule,
    member::NodeId,
};
use session::local_tokens::{PlaceTicket, TakenPlace};
use std::{
    collections::BTreeMap,
    task::{Poll, Waker},
};

/// The longest time from when requests must be aborted until they have ended, unless the process is paused.
const ABORT_LAG_US: u64 = 400_000;
/// How long a request waits for the cluster.
const PATIENCE_US: u64 = 3_500_000;

/// What became of a request.
#[derive(Clone, Copy, Debug)]
pub enum PlaceEvent {
    /// This node relays it.
    Admitted(NodeId),
    /// This node had no place for it.
    Rejected(NodeId),
    /// It has ended as planned.
    Ended,
}

/// The requests of one process.
#[derive(Debug, Default)]
pub struct Relay {
    running: BTreeMap<u64, TakenPlace>,
    /// Each with its duration, and the real time at which it gives up.
    waiting: Vec<(PlaceTicket, u64, u64)>,
    numbers: u64,
    /// When a worker last looked for requests to abort, in real time.
    checked_us: u64,
    /// Only with [`Mutation::DeniedAfterOneRound`]: the latest round of recalls.
    pub(crate) round: u64,
}

impl Relay {
    pub(crate) fn is_busy(&self) -> bool {
        !self.running.is_empty()
    }

    pub(crate) fn clear(&mut self) {
        self.waiting.clear();
        self.running.clear();
    }
}

impl Node {
    /// A request arrives that lasts `lasts_us` once it is admitted.
    pub(crate) fn relay(&mut self, id: &BucketId, lasts_us: u64, context: &mut Context<'_>) {
        let now_us = self.now(context);
        let Some(Rule::InFlight(limit)) = self.limits.get(&id.limit).map(|limit| limit.rule) else { return };
        let slot = self.tokens.slot(id, limit, now_us);
        self.tokens.open_places(&slot);
        if let Some(place) = slot.take_place(limit, now_us) {
            return self.admit(place, lasts_us, context);
        }
        match slot.wait_for_place(limit, now_us) {
            Some(ticket) => self.relay.waiting.push((ticket, lasts_us, context.real_us + PATIENCE_US)),
            None => context.trace.places.events.push(PlaceEvent::Rejected(self.id)),
        }
        self.serve_waiting(context);
    }

    /// The numbered request has ended.
    pub(crate) fn end_relay(&mut self, number: u64, context: &mut Context<'_>) {
        if self.relay.running.remove(&number).is_some() {
            context.trace.places.events.push(PlaceEvent::Ended);
            self.serve_waiting(context);
        }
    }

    /// Aborts the requests whose places the cluster may no longer count, as late as a worker may.
    pub(crate) fn tick_relay(&mut self, context: &mut Context<'_>) {
        if context.real_us + 10_000 >= self.relay.checked_us + ABORT_LAG_US {
            self.relay.checked_us = context.real_us;
            let (cover, now_us) = (self.tokens.place_cover(), self.now(context));
            let first_epoch = match context.mutation {
                Some(Mutation::PlacesKeptWhenCutOff) => 0,
                Some(Mutation::PlacesKeptInDoubt) if self.lease.is_valid(now_us) => 0,
                _ => cover.first_epoch(now_us),
            };
            self.relay.running.retain(|_, place| place.epoch() >= first_epoch);
        }
        self.serve_waiting(context);
    }

    /// Gives waiting requests their results, and wakes the task that reports.
    pub(crate) fn serve_waiting(&mut self, context: &mut Context<'_>) {
        let now_us = self.now(context);
        for (ticket, lasts_us, gives_up_us) in std::mem::take(&mut self.relay.waiting) {
            match ticket.poll(Waker::noop()) {
                Poll::Ready(Some(place)) if place.is_valid(now_us) => self.admit(place, lasts_us, context),
                Poll::Pending if context.real_us < gives_up_us => {
                    self.relay.waiting.push((ticket, lasts_us, gives_up_us))
                }
                _ => context.trace.places.events.push(PlaceEvent::Rejected(self.id)),
            }
        }
        let has_places = self.relay.numbers > 0 || !self.relay.waiting.is_empty();
        if has_places && self.tokens.next_us().is_some_and(|next_us| next_us <= now_us) {
            self.ask_soon(context);
        }
    }

    fn admit(&mut self, place: TakenPlace, lasts_us: u64, context: &mut Context<'_>) {
        self.relay.numbers += 1;
        self.relay.running.insert(self.relay.numbers, place);
        context.later.push((lasts_us, Wake::EndRelay { process: self.process, number: self.relay.numbers }));
        context.trace.places.events.push(PlaceEvent::Admitted(self.id));
    }

    /// The requests for which the limit must hold. A process that was paused counts only until its abort was due.
    pub(crate) fn relayed(&self, real_us: u64) -> u64 {
        let was_paused = real_us > self.relay.checked_us + ABORT_LAG_US;
        let first_epoch = if was_paused { self.tokens.place_cover().first_epoch(self.clock.local(real_us)) } else { 0 };
        self.relay.running.values().filter(|place| place.epoch() >= first_epoch).count() as u64
    }

    /// Injects a bug into a reply.
    pub(crate) fn misread_places(&self, answer: &mut AcquireReply, mutation: Option<Mutation>) {
        for grant in &mut answer.places {
            match mutation {
                Some(Mutation::DeniedWithoutRecall) => grant.full_round = u64::MAX,
                // The next round begins only once this one has ended.
                Some(Mutation::DeniedAfterOneRound) => grant.full_round = self.relay.round.saturating_sub(1),
                Some(Mutation::PlacesAlwaysReused) => grant.reusable = u64::MAX,
                Some(Mutation::PlacesOutliveTenancy) => grant.tenancy = u32::MAX,
                _ => {}
            }
        }
    }
}

/// Injects a bug into a request.
pub(crate) fn misreport_places(acquire: &mut Acquire, mutation: Option<Mutation>) {
    for (_, spent) in &mut acquire.reports {
        let BucketReport::Places(report) = *spent else { continue };
        *spent = match (mutation, report) {
            (Some(Mutation::PlacesFreeWithTenancy), PlaceReport::Wants { places, .. }) => {
                PlaceReport::Wants { places, grace_us: 0 }
            }
            (Some(Mutation::PlacesNeverReturned), PlaceReport::Keeps { round, .. }) => {
                PlaceReport::Keeps { places: u64::MAX, round }
            }
            _ => report,
        }
        .into();
    }
}
