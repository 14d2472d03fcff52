//! Bounds how many connections a listener holds, so that no client can keep the others out. All listeners of the node
//! use it. If there are too many, the new connection is accepted, and a connection without a request in progress is
//! closed instead, from the client that has the most of them. A new connection is refused only if all others have a
//! request in progress.
//!
//! How a connection is accepted, and what closes it for its own sake (timeouts), is the listeners' affair.

use parking_lot::Mutex;
pub mod client_network;

use client_network::client_network;
use metrics::{Counter, counter};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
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

/// How soon the first bytes of a TLS handshake must come. A client sends them together with the last packet of the TCP
/// handshake; this leaves time to repeat a lost one.
pub const FIRST_BYTES_TIMEOUT: Duration = Duration::from_secs(2);
/// Connections are kept behind as many locks, so that workers seldom wait for one another.
const SHARDS: usize = 16;
/// One in so many connections is closed at a time to make room. All of them must be looked at for it; so the newcomers
/// that find room until the next time share that cost.
const CLOSED_SHARE: usize = 64;

/// Lets the process open as many files as the system allows, for every connection is one: many shells and containers begin
/// with 1,024. The bounds of the listeners, not the descriptors, are to say when there are too many.
pub fn raise_file_limit() {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }) {
        tracing::warn!(%error, "the limit of open files could not be raised");
    }
}

/// Whose connections are counted together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientKey(NonZeroU64);

impl ClientKey {
    /// The client at this address. All addresses of an IPv6 /64 are one client.
    pub fn at(address: IpAddr) -> Self {
        match client_network(address) {
            // Below a prefix that no network of IPv6 has.
            IpAddr::V4(address) => Self::of(0xffff_0000_0000 | u64::from(address.to_bits())),
            IpAddr::V6(network) => Self::of((network.to_bits() >> 64) as u64),
        }
    }

    /// The holder of a certificate, from wherever it connects.
    pub fn with_certificate(sha256: &[u8; 32]) -> Self {
        Self::of(sha256.first_chunk().copied().map_or(0, u64::from_be_bytes))
    }

    fn of(bits: u64) -> Self {
        Self(NonZeroU64::new(bits).unwrap_or(NonZeroU64::MIN))
    }
}

/// What a connection is doing. Up to `Idle` it may be closed to make room; within one client, what stands first here is
/// closed first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum ConnectionPhase {
    /// Nothing has come from the client.
    Silent,
    /// Something has come, but no whole request.
    Started,
    /// It has served a request, and waits for the next one.
    Idle,
    /// A request is in progress.
    Active,
    /// It has made room for others: it closes, and may say so first.
    Evicted,
    /// It is closing, whatever is in progress.
    Ended,
}

/// The side of a connection that others can reach: what it is doing, and a way to end it.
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
    /// Goes on to another phase, unless the connection has been ended.
    pub fn set(&self, phase: ConnectionPhase) {
        let _ = self.change(phase, ConnectionPhase::Evicted);
    }

    /// Ends the connection: its task is woken, and must look at [`Self::is_ended`].
    pub fn end(&self) {
        self.phase.store(ConnectionPhase::Ended as u8, Ordering::SeqCst);
        self.wake();
    }

    /// Whether the connection has been told to end.
    pub fn is_ended(&self) -> bool {
        self.phase.load(Ordering::Relaxed) >= ConnectionPhase::Evicted as u8
    }

    /// Whether it is to end only because others need its place.
    pub fn is_evicted(&self) -> bool {
        self.phase.load(Ordering::Relaxed) == ConnectionPhase::Evicted as u8
    }

    /// Whether a request is in progress.
    pub fn is_active(&self) -> bool {
        self.phase.load(Ordering::Relaxed) == ConnectionPhase::Active as u8
    }

    /// Names the task to be woken.
    pub fn is_driven_by(&self, waker: &Waker) {
        let mut known = self.waker.lock();
        if known.as_ref().is_none_or(|known| !known.will_wake(waker)) {
            *known = Some(waker.clone());
        }
    }

    /// Has the connection's task look at it again.
    pub fn wake(&self) {
        let waker = self.waker.lock().clone();
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Resolves when the connection has been ended.
    pub async fn ended(&self) {
        std::future::poll_fn(|cx| {
            // In this order: who ends it afterwards finds the waker.
            self.is_driven_by(cx.waker());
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

    /// Sets the phase if the present one comes before `limit`.
    fn change(&self, phase: ConnectionPhase, limit: ConnectionPhase) -> bool {
        let next = |now: u8| (now < limit as u8).then_some(phase as u8);
        self.phase.fetch_update(Ordering::SeqCst, Ordering::SeqCst, next).is_ok()
    }
}

impl fmt::Debug for ConnectionState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConnectionState").field("phase", &self.phase).finish_non_exhaustive()
    }
}

/// Counts what a limiter does for one listener.
pub struct ConnectionMeter {
    /// Newcomers refused, because all were active.
    full: Counter,
    /// The same, where their client had as many as one may.
    client_full: Counter,
    /// Connections closed to make room.
    closed: Counter,
}

impl ConnectionMeter {
    /// `reason` names what there is too much of.
    pub fn new(listener: &'static str, reason: &'static str) -> Self {
        Self {
            full: refused(listener, reason),
            client_full: refused(listener, "address"),
            closed: counter!("quorate_connections_evicted_total", "listener" => listener, "reason" => reason),
        }
    }
}

/// Connections that a listener has refused.
pub fn refused(listener: &'static str, reason: &'static str) -> Counter {
    counter!("quorate_connections_refused_total", "listener" => listener, "reason" => reason)
}

/// Bounds a set of connections.
pub struct ConnectionLimiter {
    max: usize,
    per_client_max: usize,
    open: AtomicUsize,
    next_id: AtomicU64,
    shards: [Mutex<Shard>; SHARDS],
}

#[derive(Default)]
struct Shard {
    /// By their ids, which grow with time.
    connections: HashMap<u64, TrackedConnection>,
    /// Connections of each client that has any.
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

/// A connection that counts, until this is dropped.
pub struct ConnectionPermit {
    limiter: Arc<ConnectionLimiter>,
    id: u64,
    client: Option<ClientKey>,
}

impl ConnectionLimiter {
    /// So many connections in all, and so many of one client.
    pub fn new(max: usize, per_client_max: usize) -> Arc<Self> {
        Arc::new(Self {
            max,
            per_client_max,
            open: AtomicUsize::new(0),
            next_id: AtomicU64::new(0),
            shards: Default::default(),
        })
    }

    /// Connections that count.
    pub fn open(&self) -> usize {
        self.open.load(Ordering::SeqCst)
    }

    /// Counts one more connection, and closes others if there are too many. `None` if all of them are active. A
    /// connection without a client (of a proxy, which brings everybody's) counts only towards the sum.
    pub fn admit(
        self: &Arc<Self>,
        client: Option<ClientKey>,
        state: &Arc<ConnectionState>,
        meter: &ConnectionMeter,
    ) -> Option<ConnectionPermit> {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        self.open.fetch_add(1, Ordering::SeqCst);
        let mut closed = 0;
        {
            let mut shard = self.shard(id, client).lock();
            if let Some(client) = client {
                if shard.clients.get(&client).is_some_and(|count| *count >= self.per_client_max) {
                    let idle = shard.expendable().filter(|one| one.client == Some(client)).collect();
                    closed = self.close(choose(idle, self.per_client_max.div_ceil(CLOSED_SHARE)), Some(&mut shard));
                    if closed == 0 {
                        self.open.fetch_sub(1, Ordering::SeqCst);
                        meter.client_full.increment(1);
                        return None;
                    }
                }
                *shard.clients.entry(client).or_default() += 1;
            }
            shard.connections.insert(id, TrackedConnection { client, state: Arc::clone(state) });
        }
        let permit = ConnectionPermit { limiter: Arc::clone(self), id, client };
        if self.open() > self.max {
            let made = self.make_room(Some(id));
            if made == 0 {
                meter.full.increment(1);
                return None;
            }
            closed += made;
        }
        if closed > 0 {
            meter.closed.increment(closed as u64);
        }
        Some(permit)
    }

    /// Closes some connections without a request in progress, but not the newcomer. Returns how many.
    pub fn make_room(&self, newcomer: Option<u64>) -> usize {
        let mut idle = Vec::new();
        for shard in &self.shards {
            idle.extend(shard.lock().expendable().filter(|one| Some(one.id) != newcomer));
        }
        self.close(choose(idle, self.max.div_ceil(CLOSED_SHARE)), None)
    }

    /// Closes these, as far as they are still idle. All of them are in the shard, if one is given.
    fn close(&self, chosen: Vec<IdleConnection>, mut held: Option<&mut Shard>) -> usize {
        let close = |one: &IdleConnection, shard: &mut Shard| {
            let ends = shard.connections.get(&one.id).is_some_and(|entry| entry.state.end_if_idle());
            ends && shard.remove(one.id, one.client)
        };
        let closed = chosen
            .iter()
            .filter(|one| match &mut held {
                Some(shard) => close(one, shard),
                None => close(one, &mut self.shard(one.id, one.client).lock()),
            })
            .count();
        // They do not wait for their tasks: what these still hold is little, and gone in a moment.
        self.open.fetch_sub(closed, Ordering::SeqCst);
        closed
    }

    fn shard(&self, id: u64, client: Option<ClientKey>) -> &Mutex<Shard> {
        // Neighbours differ in the last bits of an IPv4 address, and in the middle of an IPv6 one.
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
        // Without a client each is on its own.
        kept_first = if one.client.is_some() && one.client == before { kept_first + 1 } else { 0 };
        before = one.client;
        ranked.push((Reverse(kept_first), one.phase, one.id, one));
    }
    ranked.sort_unstable_by_key(|(kept_first, phase, id, _)| (*kept_first, *phase, *id));
    ranked.into_iter().take(count).map(|(.., one)| one).collect()
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        // One that was closed to make room has gone before.
        if self.limiter.shard(self.id, self.client).lock().remove(self.id, self.client) {
            self.limiter.open.fetch_sub(1, Ordering::SeqCst);
        }
    }
}

#[cfg(test)]
mod tests;
