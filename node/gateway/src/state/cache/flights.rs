//! Request coalescing: one request fetches a response, and the others wait for the result. If a fetch ends without a
//! result because its client has gone, the waiters are released and one of them fetches next.

use access::problem::ProblemType;
use cache::{CacheKey, TargetDigest};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{sync::watch, time::timeout};

/// How long waiters wait for the body once the response has begun. After that they fetch on their own.
const BODY_WAIT: Duration = Duration::from_secs(2);

/// The progress of a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FetchProgress {
    Asking,
    /// The response has begun, and will be stored.
    Answering,
    Stored,
    /// The response is only for its own client.
    NotStored,
    /// The upstream failed: the problem type and a one-word reason.
    Failed(ProblemType, reasons::Reason),
}

/// This node's fetches in flight whose responses may be stored.
#[derive(Default)]
pub(crate) struct Flights {
    all: Mutex<BTreeMap<FlightKey, Flight>>,
    next_alone: AtomicU64,
}

/// A cache key, and a unique number if no request may wait for the fetch.
type FlightKey = (CacheKey, Option<u64>);

struct Flight {
    progress: watch::Receiver<FetchProgress>,
    /// The revision that the fetching request saw. A request that starts after a purge does not wait for a fetch from
    /// before it.
    revision: u64,
    is_outdated: Arc<AtomicBool>,
}

/// Held by the fetching request. Dropping it releases the waiters.
pub(crate) struct FetchGuard {
    flights: Arc<crate::state::cache::NodeCache>,
    key: FlightKey,
    progress: watch::Sender<FetchProgress>,
    is_outdated: Arc<AtomicBool>,
}

/// The role of a request after a cache miss.
pub(crate) enum FlightRole {
    Fetch(FetchGuard),
    Wait(watch::Receiver<FetchProgress>),
}

impl crate::state::cache::NodeCache {
    /// Lets a request fetch, or wait for a fetch in flight. `revision` is the cluster revision that it saw, and `since`
    /// is the oldest revision whose responses it may use.
    pub(crate) fn turn(self: &Arc<Self>, key: CacheKey, revision: u64, since: u64) -> FlightRole {
        let mut flights = self.flights.all.lock();
        if let Some(flight) = flights.get(&(key, None))
            && flight.revision >= since
            && !flight.is_outdated.load(Ordering::Relaxed)
        {
            return FlightRole::Wait(flight.progress.clone());
        }
        FlightRole::Fetch(self.begin(&mut flights, (key, None), revision))
    }

    /// Registers a fetch that no request waits for, so that a write can outdate it.
    pub(crate) fn fetch_alone(self: &Arc<Self>, key: CacheKey, revision: u64) -> FetchGuard {
        let number = self.flights.next_alone.fetch_add(1, Ordering::Relaxed);
        let mut flights = self.flights.all.lock();
        self.begin(&mut flights, (key, Some(number)), revision)
    }

    fn begin(self: &Arc<Self>, flights: &mut BTreeMap<FlightKey, Flight>, key: FlightKey, revision: u64) -> FetchGuard {
        let (progress, receiver) = watch::channel(FetchProgress::Asking);
        let is_outdated = Arc::<AtomicBool>::default();
        flights.insert(key, Flight { progress: receiver, revision, is_outdated: Arc::clone(&is_outdated) });
        FetchGuard { flights: Arc::clone(self), key, progress, is_outdated }
    }

    /// Marks a target's fetches in flight as outdated, so that their responses are not stored: the target changed after
    /// they began.
    pub(crate) fn outdate(&self, target: TargetDigest) {
        let (first, last) = CacheKey::all_of(target).into_inner();
        for flight in self.flights.all.lock().range((first, None)..=(last, Some(u64::MAX))).map(|(_, flight)| flight) {
            flight.is_outdated.store(true, Ordering::Relaxed);
        }
    }
}

impl FetchGuard {
    pub(crate) fn tell(&self, progress: FetchProgress) {
        self.progress.send_replace(progress);
    }

    /// Whether the target has changed since the fetch began.
    pub(crate) fn is_outdated(&self) -> bool {
        self.is_outdated.load(Ordering::Relaxed)
    }
}

impl Drop for FetchGuard {
    fn drop(&mut self) {
        let mut flights = self.flights.flights.all.lock();
        if flights.get(&self.key).is_some_and(|flight| Arc::ptr_eq(&flight.is_outdated, &self.is_outdated)) {
            flights.remove(&self.key);
        }
    }
}

/// The result of waiting for a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FlightResult {
    /// The response was stored.
    Stored,
    /// The response cannot be shared, or its body takes too long.
    Alone,
    /// The fetch ended without a result, as when its client disconnects.
    GivenUp,
    /// The upstream failed: the problem type and a one-word reason.
    Failed(ProblemType, reasons::Reason),
}

/// Waits until a fetch has ended.
pub(crate) async fn ended(mut progress: watch::Receiver<FetchProgress>) -> FlightResult {
    loop {
        let now = *progress.borrow_and_update();
        let changed = match now {
            // No timeout is needed here: the route's timeout bounds the fetching request.
            FetchProgress::Asking => progress.changed().await,
            FetchProgress::Answering => match timeout(BODY_WAIT, progress.changed()).await {
                Ok(changed) => changed,
                Err(_) => return FlightResult::Alone,
            },
            FetchProgress::Stored => return FlightResult::Stored,
            FetchProgress::NotStored => return FlightResult::Alone,
            FetchProgress::Failed(problem, reason) => return FlightResult::Failed(problem, reason),
        };
        if changed.is_err() {
            return FlightResult::GivenUp;
        }
    }
}
