//! What a simulated node and its state machine do for a crowd, and the bugs that can be injected there.

use super::{
    mutation::Mutation,
    node::{Context, Node},
    replica::{Payload, Replica},
    trace::{Admit, Trace},
    worker::Source,
};
use machine::{
    Registry, State, Tick,
    allowance::{Acquire, BucketId, Division, Served},
    bucket::{Bucket, BucketReport, CrowdReport},
};
use session::local_tokens::ImplicitTokens;
use std::sync::Arc;

impl Node {
    /// Spends all that the node's implicit share of a subject has, and asks for nothing.
    pub(super) fn sip(&mut self, id: &BucketId, context: &mut Context<'_>) {
        while let Some(tokens) = self.take_implicit(id, context) {
            let (real_us, spent) = (context.real_us, vec![(id.clone(), context.trace.source_of(&tokens))]);
            let (node, view) = (self.id, self.view);
            context.trace.admits.push(Admit { real_us, started_us: real_us, node, view, leased: true, spent });
        }
    }

    pub(super) fn take_implicit(&self, id: &BucketId, context: &Context<'_>) -> Option<ImplicitTokens> {
        self.tokens.implicit_shares().take(&id.limit, &id.subject, 1, || self.now(context))
    }

    /// Sends the last request of a graceful stop.
    pub(super) fn stop(&mut self, context: &mut Context<'_>) {
        let acquire = self.tokens.close_all(self.now(context));
        self.report(acquire, context);
    }

    /// The injected bugs in the reports that a node sends.
    pub(super) fn misreport_crowd(&mut self, acquire: &mut Acquire, mutation: Option<Mutation>) {
        for (_, spent) in &mut acquire.reports {
            match (mutation, *spent) {
                (Some(Mutation::ReturnForgetsUnnamed), BucketReport::Crowd(CrowdReport::Return { seat, .. })) => {
                    *spent = CrowdReport::Return { seat, missing: 0 }.into();
                }
                (Some(Mutation::ForgetsBeforeClose), BucketReport::Crowd(CrowdReport::Close { share, .. }))
                    if !self.closed_once.insert(share) =>
                {
                    *spent = CrowdReport::Close { share, missing: 0 }.into();
                }
                _ => {}
            }
        }
    }
}

impl Trace {
    pub(super) fn source_of(&self, tokens: &ImplicitTokens) -> Source {
        Source::Share(tokens.seat, self.crowd.seats.get(&tokens.seat).copied().unwrap_or(0))
    }

    /// A node that enforces a lowered burst spends nothing from a seat of the larger one.
    pub(super) fn no_seat_is_oversized(&self) -> Result<(), String> {
        for admit in &self.admits {
            for (id, source) in &admit.spent {
                let Source::Share(seat, _) = source else { continue };
                let mut spans = self.crowd.oversized.get(seat).into_iter().flatten();
                if spans.any(|(from, until_us)| *from as u64 <= admit.view && admit.real_us < *until_us) {
                    let Admit { node, real_us, .. } = admit;
                    return Err(format!(
                        "crowds: node {node} spent seat {seat} of the lowered {} at {real_us} µs",
                        id.limit
                    ));
                }
            }
        }
        Ok(())
    }

    /// Records the seats after an entry, and the subjects that it has served.
    pub(super) fn record_crowd(&mut self, replica: &Replica, number: usize, payload: &Payload, real_us: u64) {
        for (node, seat) in replica.buckets.divisions.values().flat_map(|it| &it.seats).filter_map(|it| it.holder) {
            self.crowd.seats.entry(seat).or_insert(replica.buckets.tenancies.get(&node).map_or(0, |it| it.number));
        }
        for (name, division) in &replica.buckets.divisions {
            let is_oversized = replica.limits.get(name).is_some_and(|limit| limit.rule.burst() < division.rate.burst);
            for (_, seat) in division.seats.iter().filter_map(|seat| seat.holder) {
                let spans = self.crowd.oversized.entry(seat).or_default();
                match spans.last_mut().filter(|(_, until_us)| *until_us == u64::MAX) {
                    Some((_, until_us)) if !is_oversized => *until_us = real_us,
                    None if is_oversized => spans.push((number, u64::MAX)),
                    _ => {}
                }
            }
        }
        if let (Some(_), Payload::Acquires { acquires, .. }) = (replica.crowd, payload) {
            let parts = acquires.iter().flat_map(|acquire| &acquire.wants).flat_map(|want| &want.parts);
            self.crowd.logged.extend(parts.map(|part| part.bucket.clone()));
        }
    }
}

impl Replica {
    /// The state as far as a node's seats depend on it; `None` in a run without a crowd.
    pub(super) fn crowd_state(&self, mutation: Option<Mutation>) -> Option<Box<State>> {
        self.crowd?;
        let (revision, feature_level) = (self.limits.values().map(|limit| limit.generation).sum(), self.level());
        let revision = if mutation == Some(Mutation::SeatKeepsOldRule) { 1 } else { revision };
        let registry = Registry { revision, feature_level, limits: self.limits.clone(), ..Registry::default() };
        let mut buckets = self.buckets.clone();
        if mutation == Some(Mutation::SpendsBesideBucket) {
            let has_none = |bucket: &Bucket| !bucket.shares().iter().any(|share| share.is_implicit());
            for (id, _) in self.buckets.buckets.iter().filter(|(_, bucket)| has_none(bucket)) {
                buckets.buckets.remove(id);
            }
        }
        Some(Box::new(State { at: self.at, registry, buckets, ..State::default() }))
    }

    /// Serves an entry of a run with a crowd.
    pub(super) fn serve_crowd(&mut self, acquires: &[Acquire], mutation: Option<Mutation>) -> Served {
        let mut acquires = acquires.to_vec();
        let before = self.buckets.divisions.clone();
        match mutation {
            Some(Mutation::CloseNamesNoBirth) => acquires.iter_mut().for_each(|it| self.close_any_bucket(it)),
            Some(Mutation::BucketIgnoresFloor) => self.fill_vacant_seats(|_, _| true),
            Some(Mutation::DivisionForgetsFloors) => self.fill_vacant_seats(|it, of| it.is_vacant() && !it.fits(of)),
            _ => {}
        }
        let served = self.serve_soundly(&acquires);
        if mutation == Some(Mutation::BucketIgnoresFloor) {
            self.restore_floors(&before);
        }
        if mutation == Some(Mutation::SweptWhileHeld) {
            self.sweep_held_buckets();
        }
        served
    }

    /// The injected bug: the selected divisions forget the floors of their vacant seats.
    pub(super) fn fill_vacant_seats(&mut self, is_meant: impl Fn(&Division, u64) -> bool) {
        for (name, limit) in &self.limits {
            if let Some(division) = self.buckets.divisions.get_mut(name).filter(|it| is_meant(it, limit.generation)) {
                let vacant = Arc::make_mut(division).seats.iter_mut().filter(|seat| seat.holder.is_none());
                vacant.for_each(|seat| seat.full_at = Tick(0));
            }
        }
    }

    fn restore_floors(&mut self, before: &imbl::OrdMap<machine::Name, Arc<Division>>) {
        for (name, earlier) in before {
            let Some(division) = self.buckets.divisions.get_mut(name) else { continue };
            for (seat, old) in Arc::make_mut(division).seats.iter_mut().zip(&earlier.seats) {
                seat.full_at = if seat.full_at == Tick(0) { old.full_at } else { seat.full_at };
            }
        }
    }

    /// The injected bug: a close is for whichever bucket its subject has now.
    fn close_any_bucket(&self, acquire: &mut Acquire) {
        for (id, spent) in &mut acquire.reports {
            let mut shares = self.buckets.buckets.get(id).into_iter().flat_map(|bucket| bucket.shares().iter());
            if let BucketReport::Crowd(CrowdReport::Close { missing, .. }) = *spent
                && let Some(share) = shares.find(|share| share.node == acquire.node)
            {
                *spent = CrowdReport::Close { share: share.id, missing }.into();
            }
        }
    }

    /// The injected bug: a bucket with implicit shares counts as full if only its shares are missing.
    fn sweep_held_buckets(&mut self) {
        for id in self.buckets.buckets.keys().cloned().collect::<Vec<BucketId>>() {
            let Some(bucket) = self.buckets.peek(&self.limits, self.at, &id) else { continue };
            let held: u64 = bucket.shares().iter().map(|it| u64::from(it.burst)).sum();
            if bucket.shares().iter().any(|it| it.is_implicit()) && bucket.available() + held >= bucket.rule().burst() {
                self.buckets.buckets.remove(&id);
            }
        }
    }
}
