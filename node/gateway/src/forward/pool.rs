//! One worker's connection pool for one upstream. Tracks idle connections, connection counts, the clients that hold
//! them, and which target is next. Unhealthy targets are skipped unless there is no other.

mod connection;

pub(crate) use connection::{Permit, PooledConnection, SendFailure};

use super::{
    balance::{self, ClassLoad, ErrorRate, TargetLoad},
    health::{
        TargetRank, UpstreamTargets,
        comparison::{self, TargetResult},
    },
    http1::Http1Connection,
    http2::{Handshakes, SharedConnections, SharedSender},
    retry::RetryBudget,
};
use crate::forward::meter::UpstreamMeter;
use http::Response;
use metrics::{Counter, counter};
use parking_lot::Mutex;
use reasons::Reason;
use resolver::RemoteHost;
use resources::{
    compile::CompiledUpstream,
    document::{Balance, UpstreamProtocol},
};
use std::{
    collections::BTreeMap,
    net::IpAddr,
    num::NonZeroU32,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

/// Idle connections are kept for 50 s, less than the 60 s or more that servers commonly allow.
const IDLE_MAX_US: u64 = 50_000_000;
/// A server that closes its connection after a response, without announcing it, is expected to do so within this time.
const CLOSING_US: u64 = 100_000;

/// A client may hold at most this many times as many connections to a target as are still free. So a new client always
/// finds some, even if many others take all they can. A single client gets four fifths of the total.
const HELD_PER_FREE: usize = 4;

/// Connections of one worker to one upstream.
pub(crate) struct UpstreamPool {
    /// The node-wide state of the upstream's targets.
    targets: Arc<UpstreamTargets>,
    state: Mutex<PoolState>,
    /// See [`Self::streams`].
    streams: AtomicUsize,
    /// See [`Self::open_calls`]. An entry exists only while one of its calls is open.
    open_calls: Mutex<BTreeMap<MethodHash, usize>>,
    /// Whether the targets have different weights.
    is_weighted: bool,
    /// One entry per target. Empty if the upstream only uses HTTP/1.
    handshakes: Vec<Handshakes>,
    /// Counters of successful and of failed connection attempts.
    pub(crate) connected: Counter,
    pub(crate) refused: Counter,
    /// Requests that were resent.
    pub(super) repeated: Counter,
    pub(crate) meter: UpstreamMeter,
}

/// Stands for the path of a gRPC method.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct MethodHash(NonZeroU32);

impl MethodHash {
    fn of(path: &str) -> Self {
        let half = u32::try_from(balance::affinity(path.as_bytes()) >> 32).ok();
        Self(half.and_then(NonZeroU32::new).unwrap_or(NonZeroU32::MIN))
    }
}

struct PoolState {
    /// One entry per target of the upstream.
    targets: Vec<PooledTarget>,
    /// The turn of the target picked last. Earlier turns are raised to it, so that a target that was unused for a while
    /// does not get all following requests.
    turn: u64,
    retry_budget: RetryBudget,
}

#[derive(Default)]
struct PooledTarget {
    /// A stack: the most recently used connection is reused first, so that the others can time out.
    idle: Vec<Idle>,
    /// HTTP/2 connections, which many requests share.
    shared: SharedConnections,
    /// Whether the target was offered HTTP/2 and chose HTTP/1.1.
    speaks_http1: bool,
    /// One slot per open or opening connection, with the client whose request it carries. `None` while it is idle, or
    /// for a proxy, which carries many clients. On a shared connection, each request has its own slot.
    holders: Vec<Option<IpAddr>>,
    /// Indices of the free slots in `holders`.
    unused: Vec<usize>,
    /// See [`balance`].
    turn: u64,
    latency_us: u64,
    errors: ErrorRate,
    /// Whether the target has been seen to keep an HTTP/1 connection open after a response.
    keeps_connections: bool,
    /// Whether the target's name has lost its addresses. Its connections then take no further request.
    is_gone: bool,
}

/// A request's requirements for a connection.
#[derive(Clone, Copy, Default)]
pub(crate) struct PoolRequest {
    /// The request's client. `None` for a proxy, which carries many clients.
    pub(crate) client: Option<IpAddr>,
    /// Whether to prefer a new connection to an idle one.
    pub(crate) fresh: bool,
    /// Whether the request can share a connection.
    pub(crate) may_share: bool,
    /// The hash that sends related requests to the same target.
    pub(crate) affinity: u64,
    /// Targets that the request could not reach.
    pub(crate) tried: TargetSet,
}

/// A bit set of target indices, large enough for the most targets that an upstream can have.
#[derive(Clone, Copy, Default)]
pub(crate) struct TargetSet([u64; 4]);

impl TargetSet {
    pub(crate) fn insert(&mut self, target: usize) {
        if let Some(bits) = self.0.get_mut(target / 64) {
            *bits |= 1 << (target % 64);
        }
    }

    fn holds(&self, target: usize) -> bool {
        self.0.get(target / 64).is_some_and(|bits| bits & (1 << (target % 64)) != 0)
    }
}

pub(crate) struct Idle {
    connection: Box<Http1Connection>,
    /// Index into the target's `holders`.
    place: usize,
    since_us: u64,
    ends_us: u64,
}

/// The result of asking the pool for a connection.
pub(crate) enum PoolCheckout {
    Idle(PooledConnection),
    /// There is capacity for a new connection.
    Connect(Permit),
    /// All allowed connections are busy, or this client holds too many of them. Carries a one-word reason.
    Full(Reason),
    NoTarget,
}

impl UpstreamPool {
    /// `random` sets the initial turns, so that workers that start together do not all begin with the same target.
    pub(crate) fn new(targets: Arc<UpstreamTargets>, worker: usize, random: u64) -> Self {
        let upstream = targets.upstream();
        let pooled = (0_u32..).zip(&upstream.targets).map(|(number, _)| PooledTarget {
            turn: random.rotate_left(number.wrapping_mul(7)) % balance::COST,
            ..PooledTarget::default()
        });
        let name = upstream.name.to_string();
        let connects = |outcome: &'static str| counter!(metric_names::UPSTREAM_CONNECTS_TOTAL, "upstream" => name.clone(), "outcome" => outcome);
        let can_share = upstream.protocol != UpstreamProtocol::Http1;
        let handshakes = if can_share { upstream.targets.len() } else { 0 };
        Self {
            connected: connects("connected"),
            refused: connects("failed"),
            repeated: counter!(metric_names::UPSTREAM_REPEATS_TOTAL, "upstream" => name.clone()),
            meter: UpstreamMeter::new(&name, worker),
            handshakes: (0..handshakes).map(|_| Handshakes::default()).collect(),
            state: Mutex::new(PoolState { targets: pooled.collect(), turn: 0, retry_budget: RetryBudget::FULL }),
            streams: AtomicUsize::new(0),
            open_calls: Mutex::default(),
            is_weighted: upstream
                .targets
                .iter()
                .zip(upstream.targets.iter().skip(1))
                .any(|(one, next)| one.weight != next.weight),
            targets,
        }
    }

    pub(crate) fn upstream(&self) -> &Arc<CompiledUpstream> {
        self.targets.upstream()
    }

    pub(crate) const fn targets(&self) -> &Arc<UpstreamTargets> {
        &self.targets
    }

    /// Whether requests can share connections, according to the upstream's protocol setting.
    pub(crate) const fn can_share(&self) -> bool {
        !self.handshakes.is_empty()
    }

    /// The turns for opening a connection to this target. `None` if the target is known to speak only HTTP/1.1.
    pub(super) fn handshakes(&self, target: usize) -> Option<&Handshakes> {
        let speaks_http1 = || self.state.lock().targets.get(target).is_some_and(|target| target.speaks_http1);
        self.handshakes.get(target).filter(|_| !speaks_http1())
    }

    /// Records that a target does not speak HTTP/2.
    pub(super) fn speaks_http1(&self, target: usize) {
        if self.can_share()
            && let Some(target) = self.state.lock().targets.get_mut(target)
        {
            target.speaks_http1 = true;
        }
    }

    /// Finds an HTTP/2 connection with a free stream.
    pub(crate) fn shared(&self, target: usize, now_us: u64) -> Option<SharedSender> {
        self.state.lock().targets.get_mut(target)?.shared.find(now_us, IDLE_MAX_US)
    }

    /// Adds an HTTP/2 connection for other requests to share.
    pub(super) fn share(&self, target: usize, sender: &SharedSender, now_us: u64, ends_us: u64) {
        if let Some(target) = self.state.lock().targets.get_mut(target) {
            target.shared.add(sender, now_us, ends_us);
        }
        if let Some(handshakes) = self.handshakes.get(target) {
            handshakes.fit(sender);
        }
    }

    /// Returns a connection for a request, or a permit to open one. Prefers the permit if `fresh` is set and there is
    /// capacity.
    pub(crate) fn take(self: &Arc<Self>, now_us: u64, wanted: PoolRequest) -> PoolCheckout {
        let PoolRequest { client, fresh, tried, may_share, .. } = wanted;
        let connections_max = self.upstream().connections_max;
        let mut state = self.state.lock();
        state.retry_budget.earn();
        let mut full = None;
        let mut busy_tier = 0;
        let avoids_errors = self.targets.has_ejected_for_errors() && wanted.affinity == 0;
        let mut passed = if avoids_errors { self.with_ejected_for_errors(tried) } else { tried };
        for _ in 0..state.targets.len() {
            let Some(index) = self.next(&state, wanted.affinity, passed) else { break };
            passed.insert(index);
            // A standby or an unchecked target replaces targets that have failed, not targets that are busy.
            // Nor can any other take the place of a busy target that the request names.
            let is_reserve = || self.tier(index) > busy_tier || self.targets.rank(index) == TargetRank::Unchecked;
            if full.is_some() && (is_reserve() || balance::named(wanted.affinity).is_some()) {
                continue;
            }
            busy_tier = self.tier(index);
            let earliest = state.turn;
            // Turns only choose among several targets.
            let cost = if state.targets.len() == 1 { Some(0) } else { self.cost(&state, index, now_us) };
            let Some(cost) = cost else { break };
            let Some(target) = state.targets.get_mut(index) else { break };
            let free = target.free(connections_max);
            if free == 0 {
                full = full.or(Some(Reason::ConnectionsBusy));
                continue;
            }
            if !target.may_hold_more(client, free.saturating_mul(HELD_PER_FREE)) {
                full = Some(Reason::ConnectionsOfClient);
                continue;
            }
            let has_room = target.open() < connections_max;
            let shared = if may_share && has_room && !fresh { target.shared.find(now_us, IDLE_MAX_US) } else { None };
            let idle = if shared.is_some() || (fresh && has_room) { None } else { target.take_idle(now_us) };
            if idle.is_none() && !has_room {
                full = full.or(Some(Reason::ConnectionsBusy));
                continue;
            }
            let turn = target.turn.max(earliest);
            target.turn = turn.saturating_add(cost);
            let permit = |place| Permit::new(Arc::clone(self), index, place);
            let taken = match idle {
                Some(Idle { connection, place, ends_us, since_us }) => {
                    target.hold(place, client);
                    let doubt_us = (!target.keeps_connections).then_some(since_us.saturating_add(CLOSING_US));
                    PoolCheckout::Idle(PooledConnection::reusing(permit(place), connection, ends_us, doubt_us))
                }
                None => {
                    let permit = permit(target.hold_new(client));
                    match shared {
                        Some(shared) => PoolCheckout::Idle(PooledConnection::sharing(permit, shared, true)),
                        None => PoolCheckout::Connect(permit),
                    }
                }
            };
            state.turn = turn;
            return taken;
        }
        full.map_or(PoolCheckout::NoTarget, PoolCheckout::Full)
    }

    /// Closes idle connections that their upstreams have closed or that are too old, and retires silent shared ones. Does
    /// the same with all connections to a name that is gone.
    pub(crate) fn close_idle(&self, now_us: u64) {
        for (index, target) in self.state.lock().targets.iter_mut().enumerate() {
            if let Some(name) = self.targets.addresses(index).and_then(RemoteHost::name) {
                // A request on an open connection does not look the name up, so its end would go unnoticed.
                if target.open() > 0 || !target.shared.is_empty() {
                    name.want();
                }
                target.is_gone = name.is_gone();
            }
            target.close_idle(now_us);
        }
    }

    /// Closes the idle connections to all targets that have not been used since `since_us`.
    #[cold]
    pub(crate) fn close_unused(&self, since_us: u64) {
        self.state.lock().targets.iter_mut().for_each(|target| target.close_unused(since_us));
    }

    /// Closes all idle connections, to free their descriptors.
    pub(crate) fn close_all_idle(&self, now_us: u64) {
        for target in &mut self.state.lock().targets {
            std::mem::take(&mut target.idle).iter().for_each(|idle| target.release(idle.place));
            target.shared.close_idle(now_us, 0);
        }
    }

    /// Adds the targets that are ejected for their errors, unless the request has no healthy one left.
    #[cold]
    fn with_ejected_for_errors(&self, mut tried: TargetSet) -> TargetSet {
        if self.has_healthy_besides(tried) {
            let ejected = (0..self.upstream().targets.len()).filter(|index| self.targets.is_ejected_for_errors(*index));
            ejected.for_each(|index| tried.insert(index));
        }
        tried
    }

    /// Picks the next target that is not in `passed`, preferring healthy ones, and then primaries.
    fn next(&self, state: &PoolState, affinity: u64, passed: TargetSet) -> Option<usize> {
        if state.targets.len() == 1 {
            return (!passed.holds(0)).then_some(0);
        }
        let upstream = self.upstream();
        let left = state.targets.iter().enumerate().filter(|(index, _)| !passed.holds(*index));
        if affinity == 0 && matches!(upstream.balance, Balance::LeastBusy | Balance::RoundRobin) {
            return left.min_by_key(|(index, target)| (self.class(*index), target.turn)).map(|(index, _)| index);
        }
        let suits =
            |index: usize| upstream.targets.get(index).map_or(0, |of| balance::suits(affinity, &of.text, of.weight));
        // Another node may have checked a new target already, and have begun a session there.
        let is_usable = |index: &usize| !passed.holds(*index) && self.targets.rank(*index) != TargetRank::Ejected;
        let named = balance::named(affinity).filter(is_usable);
        named
            .or_else(|| left.map(|(index, _)| index).min_by_key(|index| (self.class(*index), u64::MAX - suits(*index))))
    }

    /// Requests are balanced among the targets of the lowest class.
    fn class(&self, index: usize) -> (TargetRank, usize) {
        (self.targets.rank(index), self.tier(index))
    }

    fn tier(&self, index: usize) -> usize {
        self.upstream().targets.get(index).map_or(0, |target| target.tier)
    }

    /// How far a request advances this target's turn.
    fn cost(&self, state: &PoolState, index: usize, now_us: u64) -> Option<u64> {
        let peers = state.targets.iter().enumerate().filter(|(peer, _)| self.class(*peer) == self.class(index));
        let peers = peers.map(|(peer, target)| self.load(peer, target, now_us));
        let class = if self.is_weighted { ClassLoad::of(peers.clone()) } else { ClassLoad::default() };
        Some(self.load(index, state.targets.get(index)?, now_us).cost(&self.upstream().balance, class, peers))
    }

    fn load(&self, index: usize, target: &PooledTarget, now_us: u64) -> TargetLoad {
        TargetLoad {
            busy: target.busy(),
            latency_us: target.latency_us,
            errors: target.errors,
            weight: self.upstream().targets.get(index).map_or(1, |target| target.weight),
            slow_start_tenths: self.targets.slow_start_tenths(index, now_us),
        }
    }

    /// Whether requests with this affinity go to `target` while its whole tier is healthy.
    pub(crate) fn prefers(&self, affinity: u64, target: usize) -> bool {
        let targets = &self.upstream().targets;
        let suits = |index: usize| targets.get(index).map_or(0, |of| balance::suits(affinity, &of.text, of.weight));
        let own = suits(target);
        (0..targets.len()).all(|other| self.tier(other) != self.tier(target) || suits(other) <= own)
    }

    /// Whether a healthy target is left for a request that has `tried` these.
    pub(crate) fn has_healthy_besides(&self, tried: TargetSet) -> bool {
        let is_healthy = |index: usize| {
            self.targets.rank(index) == TargetRank::Healthy && !self.targets.is_ejected_for_errors(index)
        };
        (0..self.upstream().targets.len()).any(|index| !tried.holds(index) && is_healthy(index))
    }

    /// Takes one retry from the [`RetryBudget`]. Returns `false` if it has none.
    pub(super) fn spend_retry(&self) -> bool {
        self.state.lock().retry_budget.spend()
    }

    /// Records a response and the time to its head. Slow and failing targets get fewer requests. `is_placed` says whether
    /// something other than the balancer chose the target.
    pub(crate) fn note_answer<B>(
        &self,
        pooled: &PooledConnection,
        response: &Response<B>,
        is_placed: bool,
        began_us: u64,
        now_us: u64,
    ) {
        let latency_us = now_us.saturating_sub(began_us);
        self.meter.answered(response.status().as_u16(), latency_us);
        let has_proved_reuse = pooled.doubt_us().is_some();
        if self.upstream().targets.len() == 1 && !has_proved_reuse {
            return;
        }
        let has_failed = balance::is_error(response);
        if let Some(target) = self.state.lock().targets.get_mut(pooled.target()) {
            target.latency_us = balance::average_latency(target.latency_us, latency_us, has_failed);
            target.errors.note(has_failed);
            target.keeps_connections |= has_proved_reuse;
        }
        if (has_failed || self.targets.wants_successes())
            && !is_placed
            && let Some(result) = balance::result_of(response)
        {
            self.compare(pooled.target(), result, now_us);
        }
    }

    /// Records the result of a request that the balancer has placed, which may eject its target.
    #[cold]
    pub(crate) fn compare(&self, index: usize, result: TargetResult, now_us: u64) {
        if self.upstream().targets.len() == 1 {
            return;
        }
        self.targets.compare(index, result, now_us);
        if result == TargetResult::Error {
            let mut state = self.state.lock();
            if let Some(cost) = self.cost(&state, index, now_us)
                && let Some(target) = state.targets.get_mut(index)
            {
                target.turn = comparison::scattered(target.turn, cost, now_us);
            }
        }
    }

    /// Records that a request got no valid response. Failing targets get fewer requests.
    #[cold]
    pub(crate) fn note_failure(&self, target: usize) {
        if let Some(target) = self.state.lock().targets.get_mut(target) {
            target.errors.note(true);
        }
    }

    /// Records that a target closed a connection that it had not announced to close.
    #[cold]
    pub(crate) fn note_closed(&self, target: usize) {
        if let Some(target) = self.state.lock().targets.get_mut(target) {
            target.keeps_connections = false;
        }
    }

    /// Whether this client may take a connection for a request whose body is still arriving, which it can hold as long
    /// as it likes. The client must hold fewer connections than half the number of free ones.
    pub(crate) fn has_room_for_upload(&self, client: Option<IpAddr>) -> bool {
        self.state.lock().targets.iter().any(|target| {
            let free = target.free(self.upstream().connections_max);
            free > 0 && target.may_hold_more(client, free.div_ceil(2))
        })
    }

    /// Updates the metric of requests in flight.
    pub(crate) fn show_in_flight(&self) {
        self.meter.show_in_flight(self.busy());
    }

    /// How many of the [`Self::busy`] connections carry a WebSocket, or the response to a gRPC call or a request for events.
    pub(crate) fn streams(&self) -> usize {
        self.streams.load(Relaxed)
    }

    /// How many responses of a gRPC method are open, among those [counted](PooledConnection::count_as_open_call).
    pub(crate) fn open_calls(&self, path: &str) -> usize {
        self.open_calls.lock().get(&MethodHash::of(path)).copied().unwrap_or(0)
    }

    /// Connections that carry a request, or are being opened for one.
    pub(crate) fn busy(&self) -> usize {
        self.state.lock().targets.iter().map(PooledTarget::busy).sum()
    }
}

impl PooledTarget {
    /// Connections that are open or being opened.
    const fn open(&self) -> usize {
        self.holders.len().saturating_sub(self.unused.len())
    }

    /// Connections that are not idle.
    const fn busy(&self) -> usize {
        self.open().saturating_sub(self.idle.len())
    }

    /// Connections available to a request: idle ones, and those that may still be opened.
    const fn free(&self, connections_max: usize) -> usize {
        connections_max.saturating_sub(self.busy())
    }

    /// Whether a client holds fewer than `most` connections. They are only counted if the total of busy connections
    /// reaches `most`.
    fn may_hold_more(&self, client: Option<IpAddr>, most: usize) -> bool {
        self.busy() < most || client.is_none() || self.holders.iter().filter(|holder| **holder == client).count() < most
    }

    fn hold(&mut self, place: usize, client: Option<IpAddr>) {
        if let Some(holder) = self.holders.get_mut(place) {
            *holder = client;
        }
    }

    /// Allocates a slot for a new connection.
    fn hold_new(&mut self, client: Option<IpAddr>) -> usize {
        let place = self.unused.pop().unwrap_or_else(|| {
            self.holders.push(None);
            self.holders.len() - 1
        });
        self.hold(place, client);
        place
    }

    /// Frees a slot.
    fn release(&mut self, place: usize) {
        self.hold(place, None);
        self.unused.push(place);
    }

    fn take_idle(&mut self, now_us: u64) -> Option<Idle> {
        while let Some(mut idle) = self.idle.pop() {
            if !self.is_gone && idle.is_good(now_us) {
                return Some(idle);
            }
            self.release(idle.place);
        }
        None
    }

    fn close_idle(&mut self, now_us: u64) {
        let closed: Vec<Idle> = self.idle.extract_if(.., |idle| self.is_gone || !idle.is_good(now_us)).collect();
        closed.iter().for_each(|idle| self.release(idle.place));
        if self.is_gone {
            self.shared = SharedConnections::default();
        }
        self.shared.close_idle(now_us, IDLE_MAX_US);
        // Otherwise a shared connection would take new requests until the first of them times out.
        if self.shared.retire_silent() {
            self.close_unused(u64::MAX);
        }
    }

    /// Closes the idle connections that have not been used since `since_us`.
    fn close_unused(&mut self, since_us: u64) {
        let closed: Vec<Idle> = self.idle.extract_if(.., |idle| idle.since_us <= since_us).collect();
        closed.iter().for_each(|idle| self.release(idle.place));
        self.shared.close_unused(since_us);
    }
}

impl Idle {
    /// Whether the connection can take a request.
    fn is_good(&mut self, now_us: u64) -> bool {
        let idle_max_us = self.connection.idle_max_us().map_or(IDLE_MAX_US, |announced| announced.min(IDLE_MAX_US));
        let is_young = now_us.saturating_sub(self.since_us) <= idle_max_us && self.ends_us > now_us;
        is_young && !self.connection.is_closed()
    }
}
