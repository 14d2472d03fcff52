//! What workers share while the cluster is out of reach: how long a request waits for it, whether an operator has
//! ordered the node to serve anyway, and the [`LocalLedger`]. No request comes here while the node has a lease and
//! tokens. The node's own task writes the ledger to disk and books its use.

use crate::{Clock, Lease, Slot};
use machine::{Name, State, Wall, member::NodeId};
use session::local_use::OutageTokens;
pub use session::local_use::{LocalBooking, LocalDenial, LocalLedger, SavedLocalUse};
use std::{
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::{Notify, Semaphore},
    time::{Instant, sleep_until, timeout_at},
};

/// How often a request that waits for a lease checks for one.
const LEASE_POLL: Duration = Duration::from_millis(25);

/// A node's state for serving without the cluster.
pub struct OutageState {
    clock: Arc<dyn Clock>,
    lease_us: u64,
    started_us: u64,
    /// The ledger, and the state that the node enforces.
    local: Mutex<(LocalLedger, State)>,
    /// When `quorate serve-isolated` ends, and the expiry of the last lease before it began.
    order: Mutex<(u64, u64)>,
    is_removed: AtomicBool,
    is_leaving: AtomicBool,
    /// Since when the node has asked for tokens without a reply; `u64::MAX` while it does not ask.
    asked_us: AtomicU64,
    /// Bounds the requests that wait for a lease or for the disk.
    places: Semaphore,
    must_save: Notify,
    saved: Notify,
}

/// Tokens that a request has reserved from the node's part of a limit. Dropping it spends them.
#[derive(Debug)]
pub struct LocalReservation {
    outage: Arc<OutageState>,
    tokens: Option<OutageTokens>,
}

impl OutageState {
    pub(crate) fn new(clock: Arc<dyn Clock>, lease_us: u64, waiting_max: usize) -> Self {
        Self {
            started_us: clock.boot_us(),
            clock,
            lease_us,
            local: Mutex::default(),
            order: Mutex::default(),
            is_removed: AtomicBool::new(false),
            is_leaving: AtomicBool::new(false),
            asked_us: AtomicU64::new(u64::MAX),
            places: Semaphore::new(waiting_max.min(Semaphore::MAX_PERMITS)),
            must_save: Notify::new(),
            saved: Notify::new(),
        }
    }

    /// The longest wait for the cluster: a fault of one and a half leases, and the time to recover from it.
    #[must_use]
    pub const fn patience(&self) -> Duration {
        Duration::from_micros((self.lease_us / 4).saturating_mul(7))
    }

    /// What is left of [`Self::patience`], which counts from the last renewal of `lease`.
    #[must_use]
    pub fn patience_left(&self, lease: &Lease) -> Duration {
        let silent_us = self.clock.boot_us().saturating_add(self.lease_us).saturating_sub(lease.expiry_us());
        self.patience().saturating_sub(Duration::from_micros(silent_us))
    }

    /// Waits for a valid lease, and returns whether there is one.
    pub async fn wait_for_lease(&self, lease: &Lease, until: Instant) -> bool {
        let place = self.places.try_acquire();
        while !lease.is_valid(self.clock.boot_us()) {
            if place.is_err() || Instant::now() >= until {
                return false;
            }
            sleep_until(until.min(Instant::now() + LEASE_POLL)).await;
        }
        true
    }

    /// How long the node has been without a lease. A process that never had one goes by the age of its state.
    #[must_use]
    pub fn isolated_for(&self, lease: &Lease, state_age: impl FnOnce() -> Duration) -> Duration {
        let since = |us: u64| Duration::from_micros(self.clock.boot_us().saturating_sub(us));
        match lease.expiry_us() {
            0 => state_age().max(since(self.started_us)),
            expiry_us => since(expiry_us),
        }
    }

    /// Makes the node serve all routes for `duration`, or until its lease no longer expires at `expiry_us`.
    pub fn order_serving(&self, expiry_us: u64, duration: Duration) {
        let duration_us = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        *lock(&self.order) = (self.clock.boot_us().saturating_add(duration_us), expiry_us);
    }

    /// Whether [`Self::order_serving`] is in effect.
    #[must_use]
    pub fn serves_all(&self, lease: &Lease) -> bool {
        let (until_us, expiry_us) = *lock(&self.order);
        self.clock.boot_us() < until_us && lease.expiry_us() == expiry_us
    }

    /// Whether the order has expired, or a newer lease has replaced it. A stopping node gives up its lease, which ends
    /// the serving but not the order: the next process continues it.
    #[must_use]
    pub fn is_order_over(&self, lease: &Lease) -> bool {
        let (until_us, expiry_us) = *lock(&self.order);
        until_us <= self.clock.boot_us() || lease.expiry_us() > expiry_us
    }

    /// Records whether a leader has said that this node is not a member.
    pub fn set_removed(&self, is_removed: bool) {
        self.is_removed.store(is_removed, Ordering::Release);
    }

    /// Whether the node knows that it was removed. It then serves nothing without a lease.
    #[must_use]
    pub fn is_removed(&self) -> bool {
        self.is_removed.load(Ordering::Acquire) || self.is_leaving.load(Ordering::Acquire)
    }

    /// Reserves tokens from the node's part of all limits, or of none. It may wait for the disk.
    ///
    /// # Errors
    /// [`LocalDenial`].
    pub async fn reserve(
        self: &Arc<Self>,
        parts: &[(Arc<Slot>, u64)],
        wall: impl Fn() -> Wall,
    ) -> Result<Vec<LocalReservation>, LocalDenial> {
        let until = Instant::now() + self.patience();
        loop {
            let (saved, wall) = (self.saved.notified(), wall());
            let reserved = self.with_ledger(|ledger, state| {
                let parts = parts.iter().map(|(slot, cost)| (slot.id(), *cost));
                let reserved = ledger.reserve(state, parts, wall, self.clock.boot_us());
                if ledger.must_save() {
                    self.must_save.notify_one();
                }
                reserved
            });
            if !matches!(reserved, Err(LocalDenial::Unsaved)) {
                let own = |tokens| LocalReservation { outage: Arc::clone(self), tokens: Some(tokens) };
                return Ok(reserved?.into_iter().map(own).collect());
            }
            let _place = self.places.try_acquire().map_err(|_| LocalDenial::Unsaved)?;
            timeout_at(until, saved).await.map_err(|_| LocalDenial::Unsaved)?;
        }
    }

    /// Runs `work` on the ledger and the node's state, under their lock.
    pub fn with_ledger<T>(&self, work: impl FnOnce(&mut LocalLedger, &State) -> T) -> T {
        let (ledger, state) = &mut *lock(&self.local);
        work(ledger, state)
    }

    /// Resolves when requests need the ledger saved.
    pub async fn must_save(&self) {
        self.must_save.notified().await;
    }

    /// Records that this version of the ledger is durable, and wakes the requests that wait for it.
    pub fn saved(&self, version: u64) {
        self.with_ledger(|ledger, _| ledger.saved(version));
        self.saved.notify_waiters();
    }

    pub(crate) fn enforce(&self, node: NodeId, state: &State) {
        let registry = &state.registry;
        let is_leaving = registry.members.get(&node).map_or(node < registry.next_member, |member| member.is_leaving());
        self.is_leaving.store(is_leaving, Ordering::Release);
        lock(&self.local).1.clone_from(state);
    }

    pub(crate) fn set_asking(&self, is_asking: bool, now_us: u64) {
        if is_asking {
            self.asked_us.fetch_min(now_us, Ordering::Relaxed);
        } else {
            self.asked_us.store(u64::MAX, Ordering::Relaxed);
        }
    }

    /// Whether the node has asked for tokens without a reply for as long as a lease lasts.
    #[must_use]
    pub fn is_unanswered(&self) -> bool {
        self.clock.boot_us().saturating_sub(self.asked_us.load(Ordering::Relaxed)) >= self.lease_us
    }
}

impl LocalReservation {
    /// Whether the tokens were taken from this limit.
    #[must_use]
    pub fn is_of(&self, limit: &Name) -> bool {
        self.tokens.as_ref().is_some_and(|tokens| tokens.bucket().limit == *limit)
    }

    /// What is left of the node's part of the limit.
    #[must_use]
    pub fn left(&self) -> u64 {
        self.tokens.as_ref().map_or(0, |tokens| tokens.left)
    }

    /// Settles the request at its final `cost`.
    pub fn settle(mut self, cost: u64) {
        self.end(Some(cost));
    }

    /// Settles a call that reported no cost.
    pub fn settle_estimate(mut self, cost: u64) {
        if let Some(tokens) = self.tokens.take() {
            self.outage.with_ledger(|ledger, _| ledger.settle_estimate(tokens, cost, self.outage.clock.boot_us()));
        }
    }

    fn end(&mut self, cost: Option<u64>) {
        if let Some(tokens) = self.tokens.take() {
            let cost = cost.unwrap_or(tokens.tokens);
            self.outage.with_ledger(|ledger, _| ledger.settle(tokens, cost, self.outage.clock.boot_us()));
        }
    }
}

impl Drop for LocalReservation {
    fn drop(&mut self) {
        self.end(None);
    }
}

impl std::fmt::Debug for OutageState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OutageState").finish_non_exhaustive()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
