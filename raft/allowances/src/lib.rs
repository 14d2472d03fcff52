//! What this node may spend of the cluster's limits: the ledger, shared by all workers, and the requests that wait for
//! it.
//!
//! A warm request does not come here: a worker keeps the slots of its buckets and spends them with [`admit`]. Here are
//! the cold paths, behind one lock: the slot of a bucket that a worker has not met lately, waiting for tokens, and the
//! refresher's side, which the crate's own task drives. Nothing here sends anything.

mod clock;
pub mod mutation;

pub use clock::Clock;
pub use session::{
    lease::Lease,
    ledger::{RefreshSettings, Reservation, Reservations, Slot, TokenResult, admit, reserve},
    with_drift,
};

use imbl::OrdMap;
use machine::{
    HOLDS_LEVEL, Name, SHARES_LEVEL, State,
    allowance::{Acquire, AcquireReply, BucketId, Recall},
    bucket::{Incarnation, Limit},
    member::NodeId,
};
use session::ledger::Ledger;
use std::{
    collections::{BTreeMap, VecDeque},
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::{
    sync::{Notify, oneshot},
    time::Instant,
};

/// How much a node's ledger may hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AllowanceCaps {
    /// Buckets in use at a time. Each costs some hundred bytes, and the refresher looks at all of them in each cycle.
    pub slots: usize,
    /// Requests that wait for tokens at a time; each holds a request and its connection.
    pub waiting: usize,
}

impl Default for AllowanceCaps {
    fn default() -> Self {
        Self { slots: 200_000, waiting: 10_000 }
    }
}

/// One in so many of the places to wait is the most that requests for the same buckets may take: one client that sends
/// thousands at once must not turn away the requests of all others.
const WAITING_SHARE: usize = 4;

/// A combination of limits, as requests wait for it: where the slots lie, which a queue holds for as long as it is there,
/// with what a request costs of each.
/// Calls that reserve wait beside requests that spend.
type Combination = (bool, Vec<(usize, u64)>);

/// What this node may spend of the cluster's limits.
pub struct Allowances {
    clock: Arc<dyn Clock>,
    caps: AllowanceCaps,
    inner: Mutex<AllowancesState>,
    /// Something should be asked before the next cycle.
    wanted: Notify,
}

struct AllowancesState {
    ledger: Ledger,
    queues: BTreeMap<Combination, WaitQueue>,
    waiting: usize,
    next_waiter: u64,
    /// The node gives back what it holds, and asks for nothing more.
    closed: bool,
}

/// Requests that wait for one combination, the first first.
struct WaitQueue {
    parts: Vec<(Arc<Slot>, u64)>,
    /// Their cost is not known yet.
    reserves: bool,
    waiters: VecDeque<TokenWaiter>,
}

/// What became of a request that waited: what it has reserved, or the verdict on one that does not reserve.
type WaitResult = Result<Reservations, TokenResult>;

struct TokenWaiter {
    number: u64,
    verdict: oneshot::Sender<WaitResult>,
}

/// What an [`Allowances`] holds, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AllowanceStats {
    /// Buckets in use.
    pub slots: usize,
    /// Requests that wait for tokens.
    pub waiting: usize,
    /// Tokens of allowances that are held and not spent.
    pub tokens: u64,
    /// Standing shares that are held.
    pub shares: usize,
}

/// What a node knows of a bucket and the cluster does not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CallTokens {
    /// Tokens that calls in flight have reserved.
    pub reserved: u64,
    /// Tokens that calls have cost beyond their reservations, and that nothing has paid yet.
    pub owed: u64,
    /// Tokens that any requests have spent and that the cluster still counts as held.
    pub unreported: u64,
}

impl fmt::Debug for Allowances {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Allowances").field("caps", &self.caps).finish_non_exhaustive()
    }
}

impl Allowances {
    /// Nothing is held: a process that starts is a new `incarnation`, a random number.
    #[must_use]
    pub fn new(
        node: NodeId,
        incarnation: Incarnation,
        pace: RefreshSettings,
        caps: AllowanceCaps,
        clock: Arc<dyn Clock>,
    ) -> Self {
        // Alerts see the first of each only if it was counted before.
        for result in ["admitted", "refused", "dry"] {
            metrics::counter!("quorate_limit_waits_total", "result" => result).increment(0);
        }
        metrics::counter!("quorate_limit_slots_refused_total").increment(0);
        metrics::counter!("quorate_limit_grants_total").increment(0);
        metrics::counter!("quorate_limit_granted_tokens_total").increment(0);
        metrics::counter!("quorate_limit_shares_granted_total").increment(0);
        metrics::counter!("quorate_limit_shares_recalled_total").increment(0);
        let inner = AllowancesState {
            ledger: Ledger::new(node, incarnation, pace),
            queues: BTreeMap::new(),
            waiting: 0,
            next_waiter: 0,
            closed: false,
        };
        Self { clock, caps, inner: Mutex::new(inner), wanted: Notify::new() }
    }

    /// The same, with the node's lease, under which it spends standing shares. Without one it spends none.
    #[must_use]
    pub fn with_lease(self, lease: Arc<Lease>) -> Self {
        let inner = self.inner.into_inner().unwrap_or_else(PoisonError::into_inner);
        Self { inner: Mutex::new(AllowancesState { ledger: inner.ledger.with_lease(lease), ..inner }), ..self }
    }

    /// The slot of a bucket, made when first asked for; `None` when the node's cap of slots is reached. `burst` is the
    /// most that the bucket can hold ([`machine::limit::Rule::burst`]).
    ///
    /// A worker keeps it in a map of its own and drops it when it was not used for some seconds: the ledger forgets a
    /// bucket only when nothing else refers to its slot.
    pub fn slot(&self, id: &BucketId, burst: u64) -> Option<Arc<Slot>> {
        let now_us = self.clock.boot_us();
        let mut inner = lock(&self.inner);
        let before = inner.ledger.len();
        if before >= self.caps.slots && inner.ledger.find(id).is_none() {
            drop(inner);
            metrics::counter!("quorate_limit_slots_refused_total").increment(1);
            return None;
        }
        let slot = inner.ledger.slot(id, burst, now_us);
        let is_new = inner.ledger.len() > before;
        drop(inner);
        if is_new {
            // The refresher looks after it from now on, until it is used no more.
            self.wanted.notify_one();
        }
        Some(slot)
    }

    /// Waits for tokens of all parts: until they were spent for the caller ([`TokenResult::Admitted`]), refused, or the time
    /// is over or too many wait already ([`TokenResult::Dry`]). First come, first served, for each combination of limits.
    pub async fn wait(&self, parts: &[(Arc<Slot>, u64)], within: Duration) -> TokenResult {
        match self.wait_for(parts, within, false).await {
            Err(verdict) => verdict,
            // Only who asks for reservations gets any.
            Ok(_) => TokenResult::Dry,
        }
    }

    /// The same for a call whose cost is not known yet: its tokens are reserved until it settles.
    ///
    /// # Errors
    /// Why there are none: refused, or the time is over ([`TokenResult::Dry`]).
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
        metrics::counter!("quorate_limit_waits_total", "result" => result).increment(1);
        metrics::histogram!("quorate_limit_wait_seconds").record(began.elapsed().as_secs_f64());
        waited
    }

    /// Takes a place in the queue, or says at once what becomes of the request.
    fn join(&self, parts: &[(Arc<Slot>, u64)], reserves: bool) -> Result<QueueTicket<'_>, WaitResult> {
        let places = parts.iter().map(|(slot, cost)| (Arc::as_ptr(slot).addr(), *cost)).collect();
        let combination: Combination = (reserves, places);
        let mut inner = lock(&self.inner);
        // Tokens may have arrived since the caller looked.
        if !inner.queues.contains_key(&combination) {
            match take(parts, reserves, self.clock.boot_us()) {
                Err(TokenResult::Dry) => {}
                taken => return Err(taken),
            }
        }
        let share = self.caps.waiting.div_ceil(WAITING_SHARE);
        let has_its_share = inner.queues.get(&combination).is_some_and(|queue| queue.waiters.len() >= share);
        if inner.closed || inner.waiting >= self.caps.waiting || has_its_share {
            return Err(Err(TokenResult::Dry));
        }
        let number = inner.next_waiter;
        let (verdict, answer) = oneshot::channel();
        inner.next_waiter = inner.next_waiter.wrapping_add(1);
        inner.waiting = inner.waiting.saturating_add(1);
        inner.ledger.wait(parts);
        let new = || WaitQueue { parts: parts.to_vec(), reserves, waiters: VecDeque::new() };
        let queue = inner.queues.entry(combination.clone()).or_insert_with(new);
        queue.waiters.push_back(TokenWaiter { number, verdict });
        drop(inner);
        self.wanted.notify_one();
        Ok(QueueTicket { allowances: self, combination, number, answer })
    }

    /// What to send to the leader now, if anything. The allowances that it brings count from `now_us`, so nothing may be
    /// sent that was read from the clock later.
    pub fn collect(&self, now_us: u64) -> Option<Acquire> {
        let mut inner = lock(&self.inner);
        if inner.closed { None } else { inner.ledger.collect(now_us) }
    }

    /// When [`Allowances::collect`] has something to do next, as far as is known: never, if nothing is in use.
    #[must_use]
    pub fn next_us(&self) -> Option<u64> {
        lock(&self.inner).ledger.next_us()
    }

    /// Takes the answer to the request under way, and serves who waits for it. Any other answer is ignored, a second one
    /// to the same request included. Returns whether it was taken.
    pub fn accept(&self, request: u64, answer: &AcquireReply, now_us: u64) -> bool {
        let mut inner = lock(&self.inner);
        let taken = inner.ledger.accept(request, answer, now_us);
        if !taken {
            return false;
        }
        // Read again, behind the lock: every request that waits has come before. By an older reading, what has expired
        // since, in a pause of this machine, would be spent.
        inner.serve(self.clock.boot_us());
        drop(inner);
        let tokens = answer.grants.iter().map(|grant| grant.amount).fold(0, u64::saturating_add);
        metrics::counter!("quorate_limit_grants_total").increment(answer.grants.len() as u64);
        metrics::counter!("quorate_limit_shares_granted_total").increment(answer.shares.len() as u64);
        metrics::counter!("quorate_limit_granted_tokens_total").increment(tokens);
        true
    }

    /// Whether a request is under way: not answered, and not given up.
    #[must_use]
    pub fn is_asking(&self) -> bool {
        lock(&self.inner).ledger.under_way().is_some()
    }

    /// Resolves when something should be asked before [`Allowances::next_us`]: a request waits for tokens, or a bucket is
    /// new.
    pub async fn wanted(&self) {
        self.wanted.notified().await;
    }

    /// Gives everything back, as a node that stops does: what to send, if anything is held. Nothing can be spent from
    /// here on, and who waits is told so. One request may not hold everything: call it again when it was answered.
    pub fn close_all(&self, now_us: u64) -> Option<Acquire> {
        let mut inner = lock(&self.inner);
        inner.closed = true;
        let queues = std::mem::take(&mut inner.queues);
        for (_, queue) in queues {
            for waiter in queue.waiters {
                inner.left(&queue.parts);
                // One that has gone meanwhile needs no answer.
                let _: Result<_, _> = waiter.verdict.send(Err(TokenResult::Dry));
            }
        }
        inner.ledger.close_all(now_us)
    }

    /// All workers of this node enforce a state now: ends the standing shares that it ends, and takes over its limits.
    /// `limits` are those of the state before.
    ///
    /// INVARIANT: called before a lease that asks for this state comes into force (watched by the simulation's
    /// `share-dropped-after-lease`).
    pub fn enforce(&self, node: NodeId, limits: &OrdMap<Name, Limit>, state: &State) {
        self.limits_changed(limits, &state.registry.limits);
        if state.registry.feature_level >= HOLDS_LEVEL {
            lock(&self.inner).ledger.keep_calls();
        }
        if state.registry.feature_level >= SHARES_LEVEL {
            let number = state.buckets.tenancies.get(&node).map_or(0, |tenancy| tenancy.number);
            let now_us = self.clock.boot_us();
            lock(&self.inner).ledger.enforce_tenancy(number, now_us);
        }
    }

    /// Gives back standing shares for which requests wait elsewhere.
    pub fn recall(&self, recalls: &[Recall], now_us: u64) {
        lock(&self.inner).ledger.recall(recalls, now_us);
        metrics::counter!("quorate_limit_shares_recalled_total").increment(recalls.len() as u64);
        self.wanted.notify_one();
    }

    /// Forgets what was refused of limits that are others than they were: what is asked from here on is served by the
    /// new ones. Standing shares by the rules before are closed.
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
            inner.ledger.limit_changed(name, limit, now_us);
        }
        drop(inner);
        // Who waits may be served now.
        self.wanted.notify_one();
    }

    /// What calls have reserved of a bucket here, what is owed to it, and what was spent of it lately.
    #[must_use]
    pub fn calls(&self, id: &BucketId) -> CallTokens {
        let ledger = &lock(&self.inner).ledger;
        let (reserved, owed) = ledger.calls(id);
        CallTokens { reserved, owed, unreported: ledger.unreported(id) }
    }

    /// What is held, for metrics: it walks all slots.
    #[must_use]
    pub fn holds(&self) -> AllowanceStats {
        let now_us = self.clock.boot_us();
        let inner = lock(&self.inner);
        let tokens = inner.ledger.slots().map(|slot| slot.remaining(now_us)).fold(0, u64::saturating_add);
        let shares = inner.ledger.slots().filter(|slot| slot.held_share(now_us).is_some()).count();
        AllowanceStats { slots: inner.ledger.len(), waiting: inner.waiting, tokens, shares }
    }
}

impl AllowancesState {
    /// Serves who waits, as far as the tokens go.
    fn serve(&mut self, now_us: u64) {
        let Self { ledger, queues, waiting, .. } = self;
        queues.retain(|_, queue| {
            while !queue.waiters.is_empty() {
                let taken = take(&queue.parts, queue.reserves, now_us);
                if matches!(taken, Err(TokenResult::Dry)) {
                    break;
                }
                let Some(waiter) = queue.waiters.pop_front() else { break };
                ledger.done_waiting(&queue.parts);
                *waiting = waiting.saturating_sub(1);
                // The tokens of one that goes at this very moment are lost, as those of a request that is cut off. What it
                // has only reserved goes back.
                if let Err(Ok(reservations)) = waiter.verdict.send(taken) {
                    give_back(reservations, now_us);
                }
            }
            !queue.waiters.is_empty()
        });
    }

    fn left(&mut self, parts: &[(Arc<Slot>, u64)]) {
        self.ledger.done_waiting(parts);
        self.waiting = self.waiting.saturating_sub(1);
    }

    /// Takes a waiting request out of its queue. `false` if it was answered before.
    fn leave(&mut self, combination: &Combination, number: u64) -> bool {
        let Some(queue) = self.queues.get_mut(combination) else { return false };
        // They are numbered in order; who gives up is mostly the first.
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

/// A place in a queue. Given up when it is dropped, as when the client goes away.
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
        // Answered in this very moment: tokens may have been spent for it.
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

/// Returns what a call has reserved that never began.
fn give_back(reservations: Reservations, now_us: u64) {
    for reservation in reservations {
        reservation.settle(0, now_us);
    }
}

/// Locks, also after a panic of another holder: the ledger and the queues stay sound at every step.
fn lock(inner: &Mutex<AllowancesState>) -> MutexGuard<'_, AllowancesState> {
    inner.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
