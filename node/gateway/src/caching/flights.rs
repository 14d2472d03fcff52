//! One fetch for many waiters: who fetches an answer, and how the others learn what came of it. A fetch that ends without a word,
//! because its client has gone, frees those who wait: one of them fetches next.

use access::problem::ProblemType;
use cache::{CacheKey, TargetDigest};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{sync::watch, time::timeout};

/// How long the others wait for the rest of an answer that has begun. What takes longer they fetch themselves.
const BODY_WAIT: Duration = Duration::from_secs(2);

/// How far a fetch is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FetchProgress {
    Asking,
    /// The answer has begun, and will be stored.
    Answering,
    Stored,
    /// The answer is for its own client alone.
    NotStored,
    /// The upstream failed: how, and why in one word.
    Failed(ProblemType, &'static str),
}

/// The fetches of this node whose answers others may wait for.
#[derive(Default)]
pub(super) struct Flights(Mutex<BTreeMap<CacheKey, Flight>>);

struct Flight {
    progress: watch::Receiver<FetchProgress>,
    /// What the request saw of the cluster: who begins after a purge does not wait for an answer of before.
    revision: u64,
    is_outdated: Arc<AtomicBool>,
}

/// Who fetches. When it is dropped, those who wait go on.
pub(super) struct FetchGuard {
    flights: Arc<super::NodeCache>,
    key: CacheKey,
    progress: watch::Sender<FetchProgress>,
    is_outdated: Arc<AtomicBool>,
}

/// What a request does that finds no answer.
pub(super) enum FlightRole {
    Fetch(FetchGuard),
    Wait(watch::Receiver<FetchProgress>),
}

impl super::NodeCache {
    /// Lets a request fetch, or wait for one that does. `revision` is what it saw of the cluster, `since` the oldest that it may
    /// use an answer of.
    pub(super) fn turn(self: &Arc<Self>, key: CacheKey, revision: u64, since: u64) -> FlightRole {
        let mut flights = self.flights.0.lock();
        if let Some(flight) = flights.get(&key)
            && flight.revision >= since
            && !flight.is_outdated.load(Ordering::Relaxed)
        {
            return FlightRole::Wait(flight.progress.clone());
        }
        let (progress, receiver) = watch::channel(FetchProgress::Asking);
        let is_outdated = Arc::<AtomicBool>::default();
        flights.insert(key, Flight { progress: receiver, revision, is_outdated: Arc::clone(&is_outdated) });
        FlightRole::Fetch(FetchGuard { flights: Arc::clone(self), key, progress, is_outdated })
    }

    /// Has the answers that are on their way for a target not stored: it was changed after they were asked for.
    pub(super) fn outdate(&self, target: TargetDigest) {
        for flight in self.flights.0.lock().range(CacheKey::all_of(target)).map(|(_, flight)| flight) {
            flight.is_outdated.store(true, Ordering::Relaxed);
        }
    }
}

impl FetchGuard {
    pub(super) fn tell(&self, progress: FetchProgress) {
        self.progress.send_replace(progress);
    }

    /// Whether what was asked for has been changed since.
    pub(super) fn is_outdated(&self) -> bool {
        self.is_outdated.load(Ordering::Relaxed)
    }
}

impl Drop for FetchGuard {
    fn drop(&mut self) {
        let mut flights = self.flights.flights.0.lock();
        if flights.get(&self.key).is_some_and(|flight| Arc::ptr_eq(&flight.is_outdated, &self.is_outdated)) {
            flights.remove(&self.key);
        }
    }
}

/// What came of waiting for a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FlightResult {
    /// The answer is stored.
    Stored,
    /// The answer is of no use to others, or takes too long to end.
    Alone,
    /// Its client has gone before there was an answer.
    GivenUp,
    /// The upstream failed: how, and why in one word.
    Failed(ProblemType, &'static str),
}

/// Waits until a fetch has ended.
pub(super) async fn ended(mut progress: watch::Receiver<FetchProgress>) -> FlightResult {
    loop {
        let now = *progress.borrow_and_update();
        let changed = match now {
            // The one who fetches waits for its upstream no longer than its route says.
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
