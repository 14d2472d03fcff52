//! This node's tokens for cluster-wide limits: the slots shared by all workers, and the queues of requests waiting for
//! tokens.
//!
//! The hot path does not come here: each worker caches the slots of its buckets and spends from them with [`admit`].
//! This file holds the cold paths, behind one lock: looking up a slot that a worker has not cached, waiting for tokens,
//! and the calls made by the refresher task. Nothing here sends a message.

mod capacity;
mod clock;
mod crowds;
pub mod mutation;
pub mod outage;
mod places;

pub use clock::Clock;
pub use places::NoPlace;
pub use session::{
    lease::Lease,
    local_tokens::{
        CrowdSettings, ImplicitTokens, NO_RETRY_US, PlaceCover, PlaceTicket, RefreshSettings, Reservation,
        Reservations, Slot, SlotOrigin, TakenPlace, TokenResult, admit, reserve,
    },
    with_drift,
};

use capacity::{WaitingCounts, has_room, limits_of};
use imbl::OrdMap;
use machine::{
    At, Name, State, Wall,
    allowance::{Acquire, AcquireReply, BucketId, Recall, Refill},
    bucket::{Bucket, Incarnation, Limit},
    member::NodeId,
    plan::TokenPlan,
};
use outage::OutageState;
use session::local_tokens::{ImplicitShares, LocalTokens};
use std::{
    collections::{BTreeMap, VecDeque},
    fmt,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::{Notify, oneshot},
    time::Instant,
};

/// What one limit can take of a node's tokens. All limits together take at most twice as much.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AllowanceCaps {
    /// Maximum buckets in use at a time. Each costs a few hundred bytes, plus periodic checks by the refresher.
    pub slots: usize,
    /// Maximum requests waiting for tokens at a time. Each keeps a request and its connection open.
    pub waiting: usize,
}

impl Default for AllowanceCaps {
    fn default() -> Self {
        Self { slots: 200_000, waiting: 10_000 }
    }
}

/// Requests for the same buckets may take at most `1 / WAIT_QUEUE_DIVISOR` of the waiting capacity, so that one client
/// sending thousands at once cannot crowd out all others.
const WAIT_QUEUE_DIVISOR: usize = 4;

/// The key of a wait queue: whether its requests reserve (rather than spend), and each slot's address with the cost per
/// request. The addresses are stable because the queue keeps its slots alive.
type Combination = (bool, Vec<(usize, u64)>);

/// This node's tokens for cluster-wide limits.
pub struct Allowances {
    clock: Arc<dyn Clock>,
    caps: AllowanceCaps,
    inner: Mutex<AllowancesState>,
    /// Wakes the refresher when there is something to request before its next cycle.
    wanted: Arc<Notify>,
    /// See [`Self::enforced_revision`].
    revision: AtomicU64,
    /// Notified when `revision` has changed.
    revised: Notify,
    outage: Arc<OutageState>,
    cover: Arc<PlaceCover>,
    implicit: Arc<ImplicitShares>,
    /// The requests that wait for a place.
    place_waits: Mutex<WaitingCounts>,
}

struct AllowancesState {
    tokens: LocalTokens,
    queues: BTreeMap<Combination, WaitQueue>,
    waiting: WaitingCounts,
    next_waiter: u64,
    /// The node is stopping: it returns its tokens and requests no more.
    closed: bool,
}

/// Requests waiting for one combination of limits, oldest first.
struct WaitQueue {
    parts: Vec<(Arc<Slot>, u64)>,
    /// Whether the requests reserve tokens, because their cost is not known yet.
    reserves: bool,
    waiters: VecDeque<TokenWaiter>,
}

/// The result of a wait: `Ok` with reservations, or `Err` with any other result, including an admitted plain request.
type WaitResult = Result<Reservations, TokenResult>;

struct TokenWaiter {
    number: u64,
    verdict: oneshot::Sender<WaitResult>,
}

/// Current counts of an [`Allowances`], for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AllowanceStats {
    /// Buckets that have a slot.
    pub slots: usize,
    /// Requests waiting for tokens or places.
    pub waiting: usize,
    /// Unspent tokens in the allowances and shares that this node holds.
    pub tokens: u64,
    /// Standing shares this node holds.
    pub shares: usize,
    /// Places that this node holds, in use or idle; `None` if no bucket of places is in use.
    pub places: Option<u64>,
}

/// Token counts of a bucket that only this node knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CallTokens {
    /// Tokens reserved by calls in flight, or places in use.
    pub reserved: u64,
    /// Unpaid tokens that calls cost beyond their reservations.
    pub owed: u64,
    /// Tokens spent here that the cluster still counts as held.
    pub unreported: u64,
}

impl fmt::Debug for Allowances {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Allowances").field("caps", &self.caps).finish_non_exhaustive()
    }
}

impl Allowances {
    /// Begins without tokens. `incarnation` is a random number that identifies this process.
    #[must_use]
    pub fn new(
        node: NodeId,
        incarnation: Incarnation,
        pace: RefreshSettings,
        caps: AllowanceCaps,
        clock: Arc<dyn Clock>,
    ) -> Self {
        // Register the counters at 0, or alerts would miss their first increment.
        for result in ["admitted", "refused", "dry"] {
            metrics::counter!(metric_names::LIMIT_WAITS_TOTAL, "result" => result).increment(0);
        }
        metrics::counter!(metric_names::LIMIT_SLOTS_REFUSED_TOTAL).increment(0);
        metrics::counter!(metric_names::LIMIT_GRANTS_TOTAL).increment(0);
        metrics::counter!(metric_names::LIMIT_GRANTED_TOKENS_TOTAL).increment(0);
        metrics::counter!(metric_names::LIMIT_SHARES_GRANTED_TOTAL).increment(0);
        metrics::counter!(metric_names::LIMIT_SHARES_RECALLED_TOTAL).increment(0);
        let wanted = Arc::new(Notify::new());
        let wake = Arc::clone(&wanted);
        let inner = AllowancesState {
            tokens: LocalTokens::new(node, incarnation, pace).with_wake(move || wake.notify_one()),
            queues: BTreeMap::new(),
            waiting: WaitingCounts::default(),
            next_waiter: 0,
            closed: false,
        };
        // The refresher's patience is the duration of a lease.
        let outage = Arc::new(OutageState::new(Arc::clone(&clock), pace.patience_us, caps.waiting));
        let cover = Arc::clone(inner.tokens.place_cover());
        let implicit = Arc::clone(inner.tokens.implicit_shares());
        Self {
            clock,
            caps,
            inner: Mutex::new(inner),
            wanted,
            outage,
            cover,
            implicit,
            place_waits: Mutex::default(),
            revision: AtomicU64::new(0),
            revised: Notify::new(),
        }
    }

    /// The node's state for serving without the cluster.
    #[must_use]
    pub const fn outage(&self) -> &Arc<OutageState> {
        &self.outage
    }

    /// Sets the node's lease. Standing shares are spent only under a valid lease, so without one none is spent.
    #[must_use]
    pub fn with_lease(self, lease: Arc<Lease>) -> Self {
        let inner = self.inner.into_inner().unwrap_or_else(PoisonError::into_inner);
        let tokens = inner.tokens.with_lease(lease);
        let (cover, implicit) = (Arc::clone(tokens.place_cover()), Arc::clone(tokens.implicit_shares()));
        Self { cover, implicit, inner: Mutex::new(AllowancesState { tokens, ..inner }), ..self }
    }

    /// Returns the slot of a bucket, creating it on first use; `None` if that would exceed the node's cap on slots.
    /// `burst` is the bucket's capacity ([`machine::limit::Rule::burst`]).
    ///
    /// A worker caches the slot in its own map and drops it after a few idle seconds. The refresher removes a bucket only
    /// when nothing else refers to its slot.
    pub fn slot(&self, id: &BucketId, burst: u64) -> Option<Arc<Slot>> {
        self.slot_counting(id, burst, None).map(|(slot, _)| slot)
    }

    /// Like [`Allowances::slot`], with the slot's origin. With a `cost`, the request could have used an implicit share,
    /// and a new slot counts towards a crowd.
    pub fn slot_counting(&self, id: &BucketId, burst: u64, cost: Option<u64>) -> Option<(Arc<Slot>, SlotOrigin)> {
        let now_us = self.clock.boot_us();
        let mut inner = lock(&self.inner);
        if !has_room(self.caps.slots, inner.tokens.len(), inner.tokens.len_of(&id.limit)) && !inner.tokens.knows(id) {
            drop(inner);
            metrics::counter!(metric_names::LIMIT_SLOTS_REFUSED_TOTAL).increment(1);
            return None;
        }
        let (slot, origin) = inner.tokens.lend(id, burst, now_us);
        if let Some(cost) = cost.filter(|_| origin == SlotOrigin::New) {
            inner.tokens.count_newcomer(&id.limit, cost, now_us);
        }
        drop(inner);
        if origin == SlotOrigin::New {
            // Wake the refresher, which manages the slot until it is no longer used.
            self.wanted.notify_one();
        }
        Some((slot, origin))
    }

    /// Whether the node has a slot or a row of a bucket.
    #[must_use]
    pub fn knows(&self, id: &BucketId) -> bool {
        lock(&self.inner).tokens.knows(id)
    }

    /// The number of buckets that have a slot or a row.
    #[must_use]
    pub fn buckets(&self) -> usize {
        let tokens = &lock(&self.inner).tokens;
        tokens.len().saturating_add(tokens.rows().0)
    }

    /// Waits for tokens of all `parts`. Returns once they are spent for the caller ([`TokenResult::Admitted`]) or
    /// denied, or on timeout or a full queue ([`TokenResult::Dry`]). Requests are served in arrival order.
    pub async fn wait(&self, parts: &[(Arc<Slot>, u64)], within: Duration) -> TokenResult {
        match self.wait_for(parts, within, false).await {
            Err(verdict) => verdict,
            // Unreachable: only requests that reserve get reservations.
            Ok(_) => TokenResult::Dry,
        }
    }

    /// Like `wait`, for a call whose cost is not known yet: its tokens stay reserved until it settles.
    ///
    /// # Errors
    /// The tokens were denied, or the wait timed out or found the queue full ([`TokenResult::Dry`]).
    pub async fn wait_reserving(
        &self,
        parts: &[(Arc<Slot>, u64)],
        within: Duration,
    ) -> Result<Reservations, TokenResult> {
        self.wait_for(parts, within, true).await
    }

    async fn wait_for(&self, parts: &[(Arc<Slot>, u64)], within: Duration, reserves: bool) -> WaitResult {
        let began = Instant::now();
        let waited = match self.join(parts, reserves) {
            Ok(place) => place.served(began + within).await,
            Err(waited) => waited,
        };
        let result = match &waited {
            Ok(_) | Err(TokenResult::Admitted { .. }) => "admitted",
            Err(TokenResult::Refused { .. }) => "refused",
            Err(TokenResult::Dry) => "dry",
        };
        metrics::counter!(metric_names::LIMIT_WAITS_TOTAL, "result" => result).increment(1);
        metrics::histogram!(metric_names::LIMIT_WAIT_SECONDS).record(began.elapsed().as_secs_f64());
        waited
    }

    /// Joins the queue, or returns `Err` with the request's result if that is known at once.
    fn join(&self, parts: &[(Arc<Slot>, u64)], reserves: bool) -> Result<QueueTicket<'_>, WaitResult> {
        let places = parts.iter().map(|(slot, cost)| (Arc::as_ptr(slot).addr(), *cost)).collect();
        let combination: Combination = (reserves, places);
        let mut inner = lock(&self.inner);
        // Tokens may have arrived since the caller checked.
        if !inner.queues.contains_key(&combination) {
            match take(parts, reserves, self.clock.boot_us()) {
                Err(TokenResult::Dry) => {}
                taken => return Err(taken),
            }
        }
        let share = self.caps.waiting.div_ceil(WAIT_QUEUE_DIVISOR);
        let has_its_share = inner.queues.get(&combination).is_some_and(|queue| queue.waiters.len() >= share);
        if inner.closed || has_its_share || !inner.waiting.enter(&limits_of(parts), self.caps.waiting) {
            return Err(Err(TokenResult::Dry));
        }
        let number = inner.next_waiter;
        let (verdict, answer) = oneshot::channel();
        inner.next_waiter = inner.next_waiter.wrapping_add(1);
        inner.tokens.wait(parts);
        let new = || WaitQueue { parts: parts.to_vec(), reserves, waiters: VecDeque::new() };
        let queue = inner.queues.entry(combination.clone()).or_insert_with(new);
        queue.waiters.push_back(TokenWaiter { number, verdict });
        drop(inner);
        self.wanted.notify_one();
        Ok(QueueTicket { allowances: self, combination, number, answer })
    }

    /// Returns the request to send to the leader now, if any. The lifetime of the allowances it brings counts from
    /// `now_us`, so read the clock before sending.
    pub fn collect(&self, now_us: u64) -> Option<Acquire> {
        let mut inner = lock(&self.inner);
        let acquire = if inner.closed { None } else { inner.tokens.collect(now_us) };
        self.outage.set_asking(inner.tokens.under_way().is_some(), now_us);
        acquire
    }

    /// When [`Allowances::collect`] next has work, as far as is known now; `None` if no bucket is in use.
    #[must_use]
    pub fn next_us(&self) -> Option<u64> {
        lock(&self.inner).tokens.next_us()
    }

    /// Accepts the reply to the request in flight and serves the waiting requests. Any other reply is ignored,
    /// including a duplicate. Returns whether the reply was accepted.
    pub fn accept(&self, request: u64, answer: &AcquireReply, now_us: u64) -> bool {
        let mut inner = lock(&self.inner);
        let taken = inner.tokens.accept(request, answer, now_us);
        if !taken {
            return false;
        }
        self.outage.set_asking(false, now_us);
        // Read the clock again under the lock, so that the reading is later than the start of every waiting request.
        // With an older reading, tokens that expired during a pause of this machine could be spent.
        inner.serve(self.clock.boot_us());
        drop(inner);
        let in_shares =
            answer.shares.iter().filter(|it| matches!(it.refill, Refill::Reported { .. })).map(|it| it.level);
        let tokens = answer.grants.iter().map(|grant| grant.amount).chain(in_shares).fold(0, u64::saturating_add);
        metrics::counter!(metric_names::LIMIT_GRANTS_TOTAL)
            .increment(answer.grants.iter().filter(|grant| grant.amount > 0).count() as u64);
        metrics::counter!(metric_names::LIMIT_SHARES_GRANTED_TOTAL).increment(answer.shares.len() as u64);
        metrics::counter!(metric_names::LIMIT_GRANTED_TOKENS_TOTAL).increment(tokens);
        true
    }

    /// Whether a request to the leader is in flight: neither answered nor abandoned.
    #[must_use]
    pub fn is_asking(&self) -> bool {
        lock(&self.inner).tokens.under_way().is_some()
    }

    /// Resolves when the refresher should run before [`Allowances::next_us`], for example because a request is waiting
    /// for tokens or a bucket is new.
    pub async fn wanted(&self) {
        self.wanted.notified().await;
    }

    /// Returns all tokens when the node stops. The result is the request to send, or `None` if nothing is held. Nothing
    /// can be spent afterwards, and waiting requests get `Dry`. One request may not fit everything, so call this again
    /// after each reply.
    pub fn close_all(&self, now_us: u64) -> Option<Acquire> {
        let mut inner = lock(&self.inner);
        inner.closed = true;
        let queues = std::mem::take(&mut inner.queues);
        for (_, queue) in queues {
            for waiter in queue.waiters {
                inner.left(&queue.parts);
                // A waiter that has already gone needs no result.
                let _: Result<_, _> = waiter.verdict.send(Err(TokenResult::Dry));
            }
        }
        inner.tokens.close_all(now_us)
    }

    /// Takes all that [`Allowances::close_all`] still has to send, for the node's next process.
    pub fn take_closes(&self, now_us: u64) -> Vec<Acquire> {
        lock(&self.inner).tokens.take_closes(now_us)
    }

    /// Takes over the last closes of earlier processes. [`Allowances::collect`] returns them first.
    pub fn inherit(&self, closes: Vec<Acquire>) {
        lock(&self.inner).tokens.inherit(closes);
    }

    /// Whether closes of earlier processes still wait for their reply.
    #[must_use]
    pub fn has_inherited(&self) -> bool {
        lock(&self.inner).tokens.has_inherited()
    }

    /// Called once all workers of this node enforce `state`. Drops the standing shares that `state` ends, and adopts
    /// its limits. `limits` are those of the previous state.
    ///
    /// INVARIANT: called before a lease that requires this state takes effect (checked by the simulation's
    /// `share-dropped-after-lease`).
    pub fn enforce(&self, node: NodeId, limits: &OrdMap<Name, Limit>, state: &State) {
        self.outage.enforce(node, state);
        lock(&self.inner).tokens.enforce_subjects(&state.registry, state.at.wall, self.clock.boot_us());
        self.limits_changed(limits, &state.registry.limits);
        let tenancy = state.buckets.tenancies.get(&node).map_or(0, |tenancy| tenancy.number);
        let (registry, now_us) = (&state.registry, self.clock.boot_us());
        let tokens = &mut lock(&self.inner).tokens;
        tokens.enforce_limits(&registry.limits, tenancy, now_us);
        // A floor counts from here, so the clock is read after the state was applied.
        tokens.enforce_crowds(state, now_us);
        if self.revision.swap(registry.revision, Ordering::SeqCst) != registry.revision {
            self.revised.notify_waiters();
        }
    }

    /// The revision of the last state given to [`Self::enforce`]. No denial that it has outdated is cached any longer.
    #[must_use]
    pub fn enforced_revision(&self) -> u64 {
        self.revision.load(Ordering::SeqCst)
    }

    /// Resolves when [`Self::enforced_revision`] is no longer `known`.
    pub async fn revision_changed(&self, known: u64) {
        loop {
            let revised = self.revised.notified();
            if self.enforced_revision() != known {
                return;
            }
            revised.await;
        }
    }

    /// Makes a bucket follow the plan that a caller's token names, unless it has the plan of a newer token.
    #[inline]
    pub fn follow_token(&self, slot: &Slot, token: TokenPlan) {
        if !slot.follows_token(token) {
            lock(&self.inner).tokens.follow_token(slot, token, self.clock.boot_us());
        }
    }

    /// A bucket in the state that this node enforces, brought up to `at`. `None` if its limit does not exist.
    #[must_use]
    pub fn peek(&self, id: &BucketId, at: At) -> Option<Bucket> {
        self.outage.with_ledger(|_, state| state.buckets.peek(&state.registry, state.at.max(at), id))
    }

    /// The usage ledger's count of a subject's use in the window that ends at `end`; `None` if it has none.
    #[must_use]
    pub fn counted(&self, id: &BucketId, end: Wall) -> Option<u64> {
        self.outage.with_ledger(|_, state| state.buckets.ledger.counted(id, end))
    }

    /// Returns recalled standing shares and places, because requests are waiting for them.
    pub fn recall(&self, recalls: &[Recall], now_us: u64) {
        lock(&self.inner).tokens.recall(recalls, now_us);
        let shares = recalls.iter().filter(|recall| recall.round().is_none()).count();
        metrics::counter!(metric_names::LIMIT_SHARES_RECALLED_TOTAL).increment(shares as u64);
        self.wanted.notify_one();
    }

    /// Returns the tokens of quotas that requests on other nodes are waiting for.
    pub fn recall_allowances(&self, recalls: &[Recall], now_us: u64) {
        lock(&self.inner).tokens.recall_allowances(recalls, now_us);
        self.wanted.notify_one();
    }

    /// Clears the cached denials of limits that have changed, so that the new rules apply from now on. Closes standing
    /// shares granted under the old rules.
    pub fn limits_changed(&self, before: &OrdMap<Name, Limit>, now: &OrdMap<Name, Limit>) {
        use imbl::ordmap::DiffItem;
        if before.ptr_eq(now) {
            return;
        }
        let now_us = self.clock.boot_us();
        let mut inner = lock(&self.inner);
        for item in before.diff(now) {
            let (name, limit) = match item {
                DiffItem::Add(name, limit) | DiffItem::Update { new: (name, limit), .. } => (name, Some(limit)),
                DiffItem::Remove(name, _) => (name, None),
            };
            inner.tokens.limit_changed(name, limit, now_us);
        }
        drop(inner);
        // Waiting requests may be servable now.
        self.wanted.notify_one();
    }

    /// A bucket's reserved, owed, and spent but unreported tokens on this node.
    #[must_use]
    pub fn calls(&self, id: &BucketId) -> CallTokens {
        let tokens = &lock(&self.inner).tokens;
        let (reserved, owed) = tokens.calls(id);
        let places = tokens.find(id).and_then(|slot| slot.places()).map_or(0, |places| places.used);
        let taken = tokens.find(id).map_or(0, |slot| slot.taken_of_rate_share(self.clock.boot_us()));
        let unreported = tokens.unreported(id).saturating_add(taken);
        CallTokens { reserved: reserved.saturating_add(places), owed, unreported }
    }

    /// Current counts, for metrics. Iterates over all slots, but not over rows.
    #[must_use]
    pub fn holds(&self) -> AllowanceStats {
        let now_us = self.clock.boot_us();
        let inner = lock(&self.inner);
        let waiting = inner.waiting.total().saturating_add(lock(&self.place_waits).total());
        let (shares, tokens) = inner.tokens.rows();
        let mut stats = AllowanceStats { slots: inner.tokens.len(), waiting, tokens, shares, places: None };
        // One pass, because each slot is a cache miss and new callers wait for the lock.
        for slot in inner.tokens.slots() {
            stats.tokens = stats.tokens.saturating_add(slot.remaining(now_us)).saturating_add(slot.share_level(now_us));
            stats.shares += usize::from(slot.held_share(now_us).is_some());
            if let Some(places) = slot.places() {
                stats.places = Some(stats.places.unwrap_or(0).saturating_add(places.held));
            }
        }
        stats
    }
}

impl AllowancesState {
    /// Serves waiting requests in arrival order while tokens last. Queues can share a bucket, so the order holds across
    /// them: otherwise the same queue would get a scarce bucket's tokens every time.
    fn serve(&mut self, now_us: u64) {
        let Self { tokens, queues, waiting, .. } = self;
        let mut by_arrival: BTreeMap<u64, &mut WaitQueue> =
            queues.values_mut().filter_map(|queue| Some((queue.waiters.front()?.number, queue))).collect();
        while let Some((_, queue)) = by_arrival.pop_first() {
            let taken = take(&queue.parts, queue.reserves, now_us);
            if matches!(taken, Err(TokenResult::Dry)) {
                continue;
            }
            let Some(waiter) = queue.waiters.pop_front() else { continue };
            tokens.done_waiting(&queue.parts);
            waiting.leave(&limits_of(&queue.parts));
            // If the waiter has just gone, its spent tokens are lost, as for any cancelled request. Tokens that it
            // only reserved are returned.
            if let Err(Ok(reservations)) = waiter.verdict.send(taken) {
                give_back(reservations, now_us);
            }
            if let Some(next) = queue.waiters.front() {
                by_arrival.insert(next.number, queue);
            }
        }
        queues.retain(|_, queue| !queue.waiters.is_empty());
    }

    fn left(&mut self, parts: &[(Arc<Slot>, u64)]) {
        self.tokens.done_waiting(parts);
        self.waiting.leave(&limits_of(parts));
    }

    /// Removes a waiting request from its queue. Returns `false` if it already has a result.
    fn leave(&mut self, combination: &Combination, number: u64) -> bool {
        let Some(queue) = self.queues.get_mut(combination) else { return false };
        // Waiters are in arrival order, and the one that gives up is usually the first.
        let Some(place) = queue.waiters.iter().position(|waiter| waiter.number == number) else { return false };
        queue.waiters.remove(place);
        let parts = queue.parts.clone();
        if queue.waiters.is_empty() {
            self.queues.remove(combination);
        }
        self.left(&parts);
        true
    }
}

/// A request's position in a queue. Dropping it leaves the queue, as when the client disconnects.
struct QueueTicket<'a> {
    allowances: &'a Allowances,
    combination: Combination,
    number: u64,
    answer: oneshot::Receiver<WaitResult>,
}

impl QueueTicket<'_> {
    async fn served(mut self, until: Instant) -> WaitResult {
        if let Ok(waited) = tokio::time::timeout_at(until, &mut self.answer).await {
            return waited.unwrap_or(Err(TokenResult::Dry));
        }
        if lock(&self.allowances.inner).leave(&self.combination, self.number) {
            return Err(TokenResult::Dry);
        }
        // The result arrived just at the timeout, and tokens may have been spent for it.
        self.answer.try_recv().unwrap_or(Err(TokenResult::Dry))
    }
}

impl Drop for QueueTicket<'_> {
    fn drop(&mut self) {
        lock(&self.allowances.inner).leave(&self.combination, self.number);
        if let Ok(Ok(reservations)) = self.answer.try_recv() {
            give_back(reservations, self.allowances.clock.boot_us());
        }
    }
}

/// Spends tokens of all parts, or reserves them.
fn take(parts: &[(Arc<Slot>, u64)], reserves: bool, now_us: u64) -> WaitResult {
    if reserves { reserve(parts, now_us) } else { Err(admit(parts, now_us)) }
}

/// Returns the reservations of a call that never started.
fn give_back(reservations: Reservations, now_us: u64) {
    for reservation in reservations {
        reservation.settle(0, now_us);
    }
}

/// Takes the lock even if it is poisoned: the slots and the queues are consistent after every step.
fn lock<T>(inner: &Mutex<T>) -> MutexGuard<'_, T> {
    inner.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
