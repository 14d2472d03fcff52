//! The response cache of the node. Requests use it in `action/caching.rs`.

pub(crate) mod flights;
pub(crate) mod invalidations;

use aws_lc_rs::rand;
use cache::{CacheKey, CacheKeys, CachedResponse, ResponseStore, TargetDigest};
use flights::{FetchGuard, Flights};
use http::HeaderMap;
use invalidations::{InvalidationQueue, OutdatedUrl};
use machine::{Name, Registry};
use metrics::{counter, gauge};
use parking_lot::{Mutex, RwLock};
use std::{collections::HashMap, sync::Arc};

/// The size of a node's cache, if the node has enough memory.
const BYTES_MAX: usize = 256 * 1024 * 1024;

/// The cache uses at most 1/8 of the node's memory.
const MEMORY_PART: u64 = 8;

/// How long requests for a key stop waiting for each other after its response could not be stored.
const PASS_MS: u64 = 10_000;

/// Maximum number of such keys remembered. When it is reached, all are forgotten.
const PASSES_MAX: usize = 16 * 1024;

/// Keys checked per sweep. At one sweep a second, a million keys take about 15 minutes.
const SWEPT_PLACES: usize = 1_000;

/// A node's cached responses, and the fetches in flight.
pub(crate) struct NodeCache {
    pub(crate) keys: CacheKeys,
    pub(crate) store: RwLock<ResponseStore>,
    pub(crate) flights: Flights,
    /// Keys whose last response could not be stored, each with the time at which that mark expires.
    pub(crate) passes: Mutex<HashMap<CacheKey, u64>>,
    pub(crate) invalidations: InvalidationQueue,
}

/// How the cache was used, for the access log and the metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CacheUse {
    /// A fresh cached response.
    Hit,
    /// A stale cached response that was allowed to be served.
    Stale,
    /// A cached response that the upstream confirmed as still valid.
    Revalidated,
    /// A response from the upstream.
    Miss,
    /// A response from the upstream, for a request that no cached response could serve.
    Bypass,
}

impl NodeCache {
    /// `memory_bytes_max` is the node's total memory budget.
    pub(crate) fn new(memory_bytes_max: u64) -> Self {
        let part = usize::try_from(memory_bytes_max / MEMORY_PART).unwrap_or(usize::MAX);
        let mut secret = [0; 32];
        // If this fails, keys are the same in every process, but still distinct from each other.
        let _ = rand::fill(&mut secret);
        Self {
            keys: CacheKeys::new(secret),
            store: RwLock::new(ResponseStore::new(part.min(BYTES_MAX))),
            flights: Flights::default(),
            passes: Mutex::default(),
            invalidations: InvalidationQueue::default(),
        }
    }

    /// Removes expired and purged responses, and updates the usage metrics.
    pub(crate) fn sweep(&self, registry: &Registry, now_ms: u64) {
        let is_purged = |route: &str, revision: u64| {
            let purges = Name::new(route).ok().and_then(|route| registry.purges.get(&route));
            purges.is_some_and(|purges| revision < purges.all)
        };
        let removed = self.store.write().sweep(now_ms, SWEPT_PLACES, is_purged);
        drop(removed);
        for usage in self.store.read().usage() {
            let route = usage.route.to_string();
            gauge!(metric_names::CACHE_BYTES, "route" => route.clone()).set(as_f64(usage.bytes));
            gauge!(metric_names::CACHE_RESPONSES, "route" => route.clone()).set(as_f64(usage.responses));
            counter!(metric_names::CACHE_EVICTIONS_TOTAL, "route" => route).absolute(usage.evicted);
        }
    }

    pub(crate) fn find(
        &self,
        keys: [&CacheKey; 2],
        request: &HeaderMap,
        since: u64,
    ) -> Option<(CacheKey, Arc<CachedResponse>)> {
        let store = self.store.read();
        let [own, shared] = keys;
        let find = |key: &CacheKey| store.find(key, request, since).map(|response| (*key, response));
        find(own).or_else(|| if own == shared { None } else { find(shared) })
    }

    pub(crate) fn insert(&self, key: CacheKey, route: &str, response: CachedResponse, fetching: Option<&FetchGuard>) {
        let response = Arc::new(response);
        let mut store = self.store.write();
        // Checked under the lock: a write either has outdated the fetch by now, or removes the response afterwards.
        let is_outdated = fetching.is_some_and(FetchGuard::is_outdated);
        let dropped = if is_outdated { vec![response] } else { store.insert(key, route, response) };
        // Free the memory outside the lock.
        drop(store);
        drop(dropped);
    }

    /// Whether requests for this key skip waiting for each other.
    pub(crate) fn passes(&self, key: &CacheKey, now_ms: u64) -> bool {
        self.passes.lock().get(key).is_some_and(|until_ms| now_ms < *until_ms)
    }

    pub(crate) fn pass(&self, key: CacheKey, now_ms: u64) {
        let mut passes = self.passes.lock();
        if passes.len() >= PASSES_MAX {
            passes.clear();
        }
        passes.insert(key, now_ms.saturating_add(PASS_MS));
    }

    /// Invalidates a URL after a write to it, on this node or another.
    pub(crate) fn outdate_url(&self, OutdatedUrl { host, path, query }: &OutdatedUrl) {
        self.invalidate(self.keys.target(host, path, query.as_deref()));
    }

    /// Like [`Self::outdate_url`], and tells the other nodes.
    pub(crate) fn outdate_everywhere(&self, url: OutdatedUrl) {
        self.outdate_url(&url);
        self.invalidations.put(url);
    }

    fn invalidate(&self, target: TargetDigest) {
        self.outdate(target);
        let removed = self.store.write().invalidate(target);
        drop(removed);
    }
}

#[expect(clippy::cast_precision_loss, reason = "sizes of memory are far below 2^52")]
const fn as_f64(number: usize) -> f64 {
    number as f64
}

impl CacheUse {
    /// The name used in the access log and the metrics.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Hit => "hit",
            Self::Stale => "stale",
            Self::Revalidated => "revalidated",
            Self::Miss => "miss",
            Self::Bypass => "bypass",
        }
    }
}
