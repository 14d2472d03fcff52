//! Limits how many connections a listener holds, so that no client can lock the others out. All listeners of the node
//! use it. At the limit, the new connection is accepted and idle connections (those without a request in progress) are
//! evicted, starting with the client that has the most. A new connection is rejected only if all others have a request
//! in progress.
//!
//! Accepting connections and timing them out is left to the listeners.

use parking_lot::Mutex;
use reasons::Reason;
pub mod client_network;
mod file_budget;
mod id_map;

pub use file_budget::{FileBudget, raise_file_limit};
pub use id_map::{IdHasher, IdMap};

use client_network::client_network;
use metrics::{Counter, counter};
use std::{
    cmp::Reverse,
    collections::HashMap,
    fmt,
    net::IpAddr,
    num::NonZeroU64,
    sync::{
        Arc,
        atomic::{AtomicU8, AtomicU64, AtomicUsize, Ordering},
    },
    task::{Poll, Waker},
    time::Duration,
};

/// Timeout for the first bytes of a TLS handshake. A client sends them with the last packet of the TCP handshake; this
/// leaves time to retransmit a lost packet.
pub const FIRST_BYTES_TIMEOUT: Duration = Duration::from_secs(2);
/// Number of shards, each with its own lock, so that workers rarely contend.
const SHARDS: usize = 16;
/// Eviction closes 1/64 of the limit at a time. It has to scan all connections, so batching spreads that cost over the
/// new connections that take the freed slots.
const CLOSED_SHARE: usize = 64;

/// Identifies a client whose connections are counted together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientKey(NonZeroU64);

impl ClientKey {
    /// The client at this address. All addresses of an IPv6 /64 are one client.
    pub fn at(address: IpAddr) -> Self {
        match client_network(address) {
            // Maps IPv4 into a prefix that no IPv6 network uses.
            IpAddr::V4(address) => Self::of(0xffff_0000_0000 | u64::from(address.to_bits())),
            IpAddr::V6(network) => Self::of((network.to_bits() >> 64) as u64),
        }
    }

    /// The holder of a certificate, regardless of its address.
    pub fn with_certificate(sha256: &[u8; 32]) -> Self {
        Self::of(sha256.first_chunk().copied().map_or(0, u64::from_be_bytes))
    }

    fn of(bits: u64) -> Self {
        Self(NonZeroU64::new(bits).unwrap_or(NonZeroU64::MIN))
    }
}

/// The phase of a connection. Phases up to `Idle` may be evicted. Within one client, the phase listed first is evicted
/// first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum ConnectionPhase {
    /// The client has sent nothing.
    Silent,
    /// The client has sent bytes, but no complete request.
    Started,
    /// The connection has served a request and waits for the next one.
    Idle,
    /// A request is in progress.
    Active,
    /// The connection was evicted: it is closing, and may notify the client first.
    Evicted,
    /// The connection is closing, even if a request is in progress.
    Ended,
}

/// The state of a connection that other tasks can access: its phase, and a way to close it.
pub struct ConnectionState {
    phase: AtomicU8,
    waker: Mutex<Option<Waker>>,
}

impl Default for ConnectionState {
    fn default() -> Self {
        Self { phase: AtomicU8::new(ConnectionPhase::Silent as u8), waker: Mutex::default() }
    }
}

impl ConnectionState {
    /// Sets the phase, unless the connection has been ended.
    pub fn set(&self, phase: ConnectionPhase) {
        let _ = self.change(phase, ConnectionPhase::Evicted);
    }

    /// Ends the connection and wakes its task, which must check [`Self::is_ended`].
    pub fn end(&self) {
        self.phase.store(ConnectionPhase::Ended as u8, Ordering::SeqCst);
        self.wake();
    }

    /// Whether the connection has been told to end.
    pub fn is_ended(&self) -> bool {
        self.phase.load(Ordering::Relaxed) >= ConnectionPhase::Evicted as u8
    }

    /// Whether the connection must close only because it was evicted.
    pub fn is_evicted(&self) -> bool {
        self.phase.load(Ordering::Relaxed) == ConnectionPhase::Evicted as u8
    }

    /// Whether a request is in progress.
    pub fn is_active(&self) -> bool {
        self.phase.load(Ordering::Relaxed) == ConnectionPhase::Active as u8
    }

    /// Registers the task to wake.
    pub fn register_waker(&self, waker: &Waker) {
        let mut known = self.waker.lock();
        if known.as_ref().is_none_or(|known| !known.will_wake(waker)) {
            *known = Some(waker.clone());
        }
    }

    /// Wakes the connection's task.
    pub fn wake(&self) {
        let waker = self.waker.lock().clone();
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Resolves when the connection has been ended.
    pub async fn ended(&self) {
        std::future::poll_fn(|cx| {
            // Register before checking, so that a later `end` finds the waker.
            self.register_waker(cx.waker());
            if self.is_ended() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    /// Ends the connection unless a request is in progress.
    fn end_if_idle(&self) -> bool {
        let ended = self.change(ConnectionPhase::Evicted, ConnectionPhase::Active);
        if ended {
            self.wake();
        }
        ended
    }

    /// Sets the phase if the current one comes before `limit`.
    fn change(&self, phase: ConnectionPhase, limit: ConnectionPhase) -> bool {
        let next = |now: u8| (now < limit as u8).then_some(phase as u8);
        self.phase.try_update(Ordering::SeqCst, Ordering::SeqCst, next).is_ok()
    }
}

impl fmt::Debug for ConnectionState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConnectionState").field("phase", &self.phase).finish_non_exhaustive()
    }
}

/// A limiter's metrics for one listener.
pub struct ConnectionMeter {
    /// New connections rejected because all others were active.
    full: Counter,
    /// New connections rejected because their client was at its limit.
    client_full: Counter,
    /// Connections evicted.
    closed: Counter,
}

impl ConnectionMeter {
    /// `reason` names the limit that was reached.
    pub fn new(listener: &'static str, reason: Reason) -> Self {
        Self {
            full: refused(listener, reason),
            client_full: refused(listener, Reason::Address),
            closed: counter!(metric_names::CONNECTIONS_EVICTED_TOTAL, "listener" => listener, "reason" => reason.code()),
        }
    }
}

/// The counter of connections that a listener has rejected.
pub fn refused(listener: &'static str, reason: Reason) -> Counter {
    counter!(metric_names::CONNECTIONS_REFUSED_TOTAL, "listener" => listener, "reason" => reason.code())
}

/// Bounds a set of connections.
pub struct ConnectionLimiter {
    max: usize,
    per_client_max: usize,
    /// The number of connections in all shards. Changes only while the shard concerned is locked.
    open: AtomicUsize,
    next_id: AtomicU64,
    /// Held while evicting to get back to `max`, so that two threads do not both make room for the same excess. Never
    /// locked while a shard is.
    evicting: Mutex<()>,
    shards: [Mutex<Shard>; SHARDS],
}

#[derive(Default)]
struct Shard {
    /// Keyed by id. Ids increase over time.
    connections: IdMap<TrackedConnection>,
    /// The connection count of each client that has any.
    clients: HashMap<ClientKey, usize>,
}

struct TrackedConnection {
    client: Option<ClientKey>,
    state: Arc<ConnectionState>,
}

/// A connection without a request in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct IdleConnection {
    id: u64,
    client: Option<ClientKey>,
    phase: u8,
}

/// Counts a connection against the limits until dropped.
pub struct ConnectionPermit {
    limiter: Arc<ConnectionLimiter>,
    id: u64,
    client: Option<ClientKey>,
}

impl ConnectionLimiter {
    /// Allows `max` connections in total and `per_client_max` per client.
    pub fn new(max: usize, per_client_max: usize) -> Arc<Self> {
        Arc::new(Self {
            max,
            per_client_max,
            open: AtomicUsize::new(0),
            next_id: AtomicU64::new(0),
            evicting: Mutex::default(),
            shards: Default::default(),
        })
    }

    /// The number of connections that count against the limit.
    pub fn open(&self) -> usize {
        self.open.load(Ordering::SeqCst)
    }

    /// Admits a connection, evicting others if a limit is reached. Returns `None` if all candidates are active. A
    /// connection without a `client` (from a proxy, which carries many clients) counts only towards the total.
    pub fn admit(
        self: &Arc<Self>,
        client: Option<ClientKey>,
        state: &Arc<ConnectionState>,
        meter: &ConnectionMeter,
    ) -> Option<ConnectionPermit> {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let mut closed = 0;
        {
            let mut shard = self.shard(id, client).lock();
            if let Some(client) = client {
                if shard.clients.get(&client).is_some_and(|count| *count >= self.per_client_max) {
                    let idle = shard.expendable().filter(|one| one.client == Some(client)).collect();
                    closed = self.close(choose(idle, self.per_client_max.div_ceil(CLOSED_SHARE)), Some(&mut shard));
                    if closed == 0 {
                        meter.client_full.increment(1);
                        return None;
                    }
                }
                *shard.clients.entry(client).or_default() += 1;
            }
            shard.connections.insert(id, TrackedConnection { client, state: Arc::clone(state) });
            self.open.fetch_add(1, Ordering::SeqCst);
        }
        let permit = ConnectionPermit { limiter: Arc::clone(self), id, client };
        if self.open() > self.max {
            let _turn = self.evicting.lock();
            let made = if self.open() > self.max { self.make_room(Some(id)) } else { 0 };
            if made == 0 && self.open() > self.max {
                meter.full.increment(1);
                // Before the next thread's turn, or it would make room for this connection too.
                drop(permit);
                return None;
            }
            closed += made;
        }
        if closed > 0 {
            meter.closed.increment(closed as u64);
        }
        Some(permit)
    }

    /// Evicts a batch of idle connections, never `newcomer`. Returns how many.
    pub fn make_room(&self, newcomer: Option<u64>) -> usize {
        let mut idle = Vec::new();
        for shard in &self.shards {
            idle.extend(shard.lock().expendable().filter(|one| Some(one.id) != newcomer));
        }
        self.close(choose(idle, self.max.div_ceil(CLOSED_SHARE)), None)
    }

    /// Closes the chosen connections that are still idle. If `held` is given, all of them are in that shard.
    fn close(&self, chosen: Vec<IdleConnection>, mut held: Option<&mut Shard>) -> usize {
        let close = |one: &IdleConnection, shard: &mut Shard| {
            let ends = shard.connections.get(&one.id).is_some_and(|entry| entry.state.end_if_idle());
            // Uncount it without waiting for its task, which holds little and exits promptly.
            ends && self.remove(shard, one.id, one.client)
        };
        chosen
            .iter()
            .filter(|one| match &mut held {
                Some(shard) => close(one, shard),
                None => close(one, &mut self.shard(one.id, one.client).lock()),
            })
            .count()
    }

    /// Stops counting a connection. Returns false if it has been removed before.
    fn remove(&self, shard: &mut Shard, id: u64, client: Option<ClientKey>) -> bool {
        let removed = shard.remove(id, client);
        if removed {
            self.open.fetch_sub(1, Ordering::SeqCst);
        }
        removed
    }

    fn shard(&self, id: u64, client: Option<ClientKey>) -> &Mutex<Shard> {
        // Neighbouring clients differ in the last bits of an IPv4 address, and in the middle of an IPv6 one.
        let bits = client.map_or(id, |client| client.0.get() ^ (client.0.get() >> 16));
        let [first, ..] = &self.shards;
        self.shards.get(bits as usize % SHARDS).unwrap_or(first)
    }
}

impl Shard {
    fn expendable(&self) -> impl Iterator<Item = IdleConnection> {
        self.connections.iter().filter_map(|(id, entry)| {
            let phase = entry.state.phase.load(Ordering::Relaxed);
            (phase < ConnectionPhase::Active as u8).then_some(IdleConnection { id: *id, client: entry.client, phase })
        })
    }

    fn remove(&mut self, id: u64, client: Option<ClientKey>) -> bool {
        if self.connections.remove(&id).is_none() {
            return false;
        }
        if let Some(client) = client
            && let Some(count) = self.clients.get_mut(&client)
        {
            *count -= 1;
            if *count == 0 {
                self.clients.remove(&client);
            }
        }
        true
    }
}

/// Chooses which connections to close: each time one of the client that has the most left, so that a client loses none
/// while another has more. Among connections of one client, and of clients with equally many, the least advanced phase
/// goes first, then the oldest connection.
fn choose(mut idle: Vec<IdleConnection>, count: usize) -> Vec<IdleConnection> {
    idle.sort_unstable_by_key(|one| (one.client, Reverse((one.phase, one.id))));
    let mut before = None;
    let mut kept_first = 0_usize;
    let mut ranked: Vec<(Reverse<usize>, u8, u64, IdleConnection)> = Vec::with_capacity(idle.len());
    for one in idle {
        // A connection without a client counts as its own client.
        kept_first = if one.client.is_some() && one.client == before { kept_first + 1 } else { 0 };
        before = one.client;
        ranked.push((Reverse(kept_first), one.phase, one.id, one));
    }
    ranked.sort_unstable_by_key(|(kept_first, phase, id, _)| (*kept_first, *phase, *id));
    ranked.into_iter().take(count).map(|(.., one)| one).collect()
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        // An evicted connection has already been removed.
        self.limiter.remove(&mut self.limiter.shard(self.id, self.client).lock(), self.id, self.client);
    }
}

#[cfg(test)]
mod tests;
