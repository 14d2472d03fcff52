//! A node's workers, modelled on the data plane: clock, lease, View, limits, in this order. A worker may stall between
//! any two steps.

use super::{
    Mutation, admin,
    clock::now_us,
    record::Admit,
    seat::{Phase, Seat, lock},
    streams::{self, Streams},
};
use allowances::{Clock as _, Slot, TokenResult, admit};
use chaos::history::{Arrival, Logged, Request, RequestOutcome, Text, What};
use futures::FutureExt as _;
use machine::{Name, View, allowance::BucketId};
use raft::{Endorsed, Handle, Publish};
use std::{
    sync::{Arc, Mutex, OnceLock, atomic::Ordering},
    time::Duration,
};

/// The shortest allowance wait. Shaped runs, which count failed requests, wait through a short fault like the product.
const WAIT: Duration = Duration::from_millis(250);

/// A route, and the limits of its requests.
#[derive(Clone, Copy, Debug)]
pub(super) struct Route {
    pub(super) name: &'static str,
    pub(super) limits: &'static [&'static str],
}

/// Every route.
pub(super) const ROUTES: [Route; 6] = [
    Route { name: "open", limits: &[] },
    Route { name: "rated", limits: &["rate"] },
    Route { name: "scarce", limits: &["scarce"] },
    Route { name: "planned", limits: &["plan"] },
    Route { name: "both", limits: &["both-rate", "both-plan"] },
    Route { name: "billed", limits: &["billed"] },
];

/// The workers of a process.
pub(super) struct Gateway {
    seat: Arc<Seat>,
    view: Mutex<Arc<View>>,
    handle: OnceLock<Handle>,
    streams: Arc<Streams>,
}

impl Gateway {
    pub(super) fn new(seat: Arc<Seat>, streams: Arc<Streams>) -> Self {
        Self { seat, view: Mutex::default(), handle: OnceLock::new(), streams }
    }

    pub(super) fn begin(&self, handle: &Handle) {
        // Set once, before the workers start.
        let _: Result<(), _> = self.handle.set(handle.clone());
    }

    /// The callback that publishes Views. The workers get a View after a short delay, and only then is it enforced.
    pub(super) fn publish(self: &Arc<Self>) -> Publish {
        let gateway = Arc::clone(self);
        Arc::new(move |view| {
            let gateway = Arc::clone(&gateway);
            async move {
                gateway.seat.cluster.record.state(gateway.seat.id, &view);
                // In the product, the node requests this endorsement from its peers.
                if let Some(Endorsed(revision)) = Endorsed::by(&view, gateway.seat.id) {
                    gateway.seat.certificate.send_modify(|certificate| certificate.endorsed_at = revision);
                }
                let early = gateway.seat.cluster.is(Mutation::EnforcedEarly);
                let late_us = gateway.seat.between(0, gateway.seat.cluster.publish_us);
                let late = Duration::from_micros(if early { late_us * 20 } else { late_us });
                let put = async move {
                    tokio::time::sleep(late).await;
                    gateway.seat.resumed().await;
                    let mut held = lock(&gateway.view);
                    if held.index < view.index {
                        gateway.streams.enforce(&view);
                        *held = view;
                    }
                };
                if early {
                    tokio::spawn(put);
                } else {
                    put.await;
                }
            }
            .boxed()
        })
    }

    fn view(&self) -> Arc<View> {
        Arc::clone(&lock(&self.view))
    }

    /// Handles requests one at a time.
    pub(super) async fn work(self: Arc<Self>) {
        let cluster = Arc::clone(&self.seat.cluster);
        loop {
            let idle_us = match cluster.phase() {
                Phase::Demand => 20_000,
                _ => self.seat.between(500, cluster.idle_us),
            };
            tokio::time::sleep(Duration::from_micros(idle_us) * cluster.crowd).await;
            match cluster.phase() {
                Phase::Work | Phase::Demand => self.request().await,
                Phase::Making | Phase::Idle | Phase::Recover | Phase::Quiet => {}
            }
        }
    }

    /// Picks a key and a route, as a client would.
    fn choose(&self) -> Option<(usize, machine::key::KeyId, Route)> {
        let cluster = &self.seat.cluster;
        let keys = lock(&cluster.keys);
        let demand = cluster.phase() == Phase::Demand;
        let shown: Vec<_> =
            (0..keys.len()).filter(|at| !demand || keys.get(*at).is_some_and(|key| key.made && !key.ending)).collect();
        let key = *shown.get(usize::try_from(self.seat.between(0, shown.len().checked_sub(1)? as u64)).ok()?)?;
        let id = keys.get(key)?.id;
        drop(keys);
        let route = match cluster.phase() {
            Phase::Demand => ROUTES.get(1)?,
            _ => ROUTES.get(usize::try_from(self.seat.between(0, ROUTES.len() as u64 - 1)).ok()?)?,
        };
        Some((key, id, *route))
    }

    /// Occasionally stalls the worker for up to 2.5 s. Called between steps.
    async fn stall(&self) {
        if self.seat.cluster.shape.is_hostile() && self.seat.chance(4) {
            let away_us = self.seat.between(1_000, 2_500_000);
            tokio::time::sleep(Duration::from_micros(away_us)).await;
        }
        self.seat.resumed().await;
    }

    async fn request(&self) {
        let (seat, cluster) = (&self.seat, &self.seat.cluster);
        let Some((key, id, route)) = self.choose() else { return };
        let Some(handle) = self.handle.get() else { return };
        let (number, started_us) = (cluster.number(), now_us());
        let answered = |status, problem: Option<&str>| {
            let outcome = RequestOutcome::Answered { status, problem: problem.map(Text::from) };
            let credential = Text::from(format!("k{key}#1"));
            let (request, node, route) = (number, seat.id, Text::from(route.name));
            cluster.record.event(What::Request(Request {
                request,
                node,
                credential,
                route,
                began_us: started_us,
                outcome,
            }));
        };
        let early = if cluster.is(Mutation::ViewBeforeLease) { Some(self.view()) } else { None };
        if early.is_some() && cluster.phase() == Phase::Work && seat.chance(500) {
            // Long enough for a lease to expire and a new one to be granted.
            tokio::time::sleep(Duration::from_micros(seat.between(1_000, 2_500_000))).await;
        }
        self.stall().await;
        let local_us = seat.clock.boot_us();
        self.stall().await;
        if !handle.lease().is_valid(local_us) && !cluster.is(Mutation::LeaseIgnored) {
            cluster.record.note(|known| known.figures.isolated += 1);
            return answered(503, Some("isolated"));
        }
        self.stall().await;
        let view = early.unwrap_or_else(|| self.view());
        if !streams::accepts(&view, id) {
            cluster.record.note(|known| known.figures.refused += 1);
            return answered(401, Some("unauthenticated"));
        }
        self.stall().await;
        let Some(parts) = self.parts(handle, &view, route) else {
            cluster.record.note(|known| known.figures.unavailable += 1);
            return answered(503, Some("limit-unavailable"));
        };
        let mut verdict = admit(&parts, local_us);
        if !matches!(verdict, TokenResult::Admitted { .. }) && self.spend_remembered(route, &parts) {
            verdict = TokenResult::Admitted { at_us: seat.clock.boot_us() };
        }
        if verdict == TokenResult::Dry {
            let (allowances, began_us) = (handle.allowances(), now_us());
            let patience = allowances.outage().patience_left(&handle.lease());
            verdict = allowances.wait(&parts, if cluster.shape.is_set() { patience.max(WAIT) } else { WAIT }).await;
            cluster.record.note(|known| known.measurements.waits_us.push(now_us() - began_us));
        }
        match verdict {
            TokenResult::Admitted { at_us } => {
                if cluster.is(Mutation::ChargedTwice) && route.name == "billed" {
                    admit(&parts, at_us);
                }
                self.remember(route, &parts);
                self.streams.open(handle, &self.view(), key, id);
                let at = handle.time();
                cluster.record.event(What::Arrival(Arrival { request: number, consumer: Some(Text::from("acme")) }));
                cluster.record.event(What::Logged(Logged {
                    node: seat.id,
                    request: number,
                    allowed: true,
                    key_id: Some(Text::from(id.to_string())),
                    limit: None,
                    tick_us: at.tick.0,
                    wall_ms: at.wall.0,
                    decide_us: now_us() - started_us,
                }));
                let real_us = seat.clock.real_us(at_us);
                let (node, view, limits) = (seat.id, view.index, route.limits);
                cluster.record.note(|known| {
                    known.figures.admitted += 1;
                    known.admits.push(Admit { real_us, started_us, node, view, key, limits });
                });
                answered(200, None);
            }
            TokenResult::Refused { .. } => {
                cluster.record.note(|known| known.figures.refused += 1);
                answered(429, Some("rate-limited"));
            }
            TokenResult::Dry => {
                cluster.record.note(|known| known.figures.unavailable += 1);
                answered(503, Some("limit-unavailable"));
            }
        }
    }

    fn parts(&self, handle: &Handle, view: &View, route: Route) -> Option<Vec<(Arc<Slot>, u64)>> {
        let mut parts = Vec::new();
        for limit in route.limits {
            let name = Name::new(limit).ok()?;
            let burst = view.registry.limits.get(&name)?.rule.burst();
            let id = BucketId { limit: name, subject: b"all".as_slice().into() };
            parts.push((handle.allowances().slot(&id, burst)?, 1));
        }
        Some(parts)
    }

    /// Records the granted allowances, if the injected bug will reuse them.
    fn remember(&self, route: Route, parts: &[(Arc<Slot>, u64)]) {
        if !self.seat.cluster.is(Mutation::AllowanceReusedAfterRestart) {
            return;
        }
        let mut remembered = lock(&self.seat.remembered);
        for ((slot, _), limit) in parts.iter().zip(route.limits) {
            for held in slot.held() {
                remembered.retain(|(_, allowance, ..)| *allowance != held.allowance);
                let granted = held.remaining.saturating_add(held.spent);
                remembered.push((limit, held.allowance, granted, held.deadline_us));
            }
        }
    }

    /// The injected bug: spends allowances that were granted to an earlier process.
    fn spend_remembered(&self, route: Route, parts: &[(Arc<Slot>, u64)]) -> bool {
        let ([limit], true) = (route.limits, self.seat.cluster.is(Mutation::AllowanceReusedAfterRestart)) else {
            return false;
        };
        let now_us = self.seat.clock.boot_us();
        let own: Vec<_> = parts.iter().flat_map(|(slot, _)| slot.held()).map(|held| held.allowance).collect();
        let mut remembered = lock(&self.seat.remembered);
        let left = remembered.iter_mut().find(|(of, allowance, left, until)| {
            of == limit && *left > 0 && *until > now_us && !own.contains(allowance)
        });
        left.is_some_and(|(_, _, left, _)| {
            *left -= 1;
            true
        })
    }
}

/// Asks for a token for a caller that uses only this node, waits as the product does, and records a failure.
pub(super) async fn take_token(seat: &Seat, handle: &Handle) {
    let (allowances, limit) = (handle.allowances(), admin::name("rate"));
    let burst = handle.view().registry.limits.get(&limit).map(|limit| limit.rule.burst());
    let id = BucketId { limit, subject: seat.name().as_bytes().into() };
    let parts: Vec<_> = burst.and_then(|burst| allowances.slot(&id, burst)).map(|slot| (slot, 1)).into_iter().collect();
    let patience = allowances.outage().patience_left(&handle.lease());
    let is_dry = admit(&parts, seat.clock.boot_us()) == TokenResult::Dry;
    if parts.is_empty() || (is_dry && allowances.wait(&parts, patience).await == TokenResult::Dry) {
        seat.lacked_a_token.store(true, Ordering::Relaxed);
    }
}
