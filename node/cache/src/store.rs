//! The response store: bounded in memory, and fair between routes. When the store is full, the route that holds the
//! most bytes loses its least recently used responses. So a busy route cannot take away the other routes' share.

use crate::{CacheKey, CachedResponse, TargetDigest};
use bytes::Bytes;
use http::HeaderMap;
use std::{
    collections::{BTreeMap, BTreeSet, HashMap, VecDeque},
    ops::Bound,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

/// Maximum variants per key. A further variant evicts the oldest.
const VARIANTS_MAX: usize = 32;
/// One response may use at most 1/32 of the store.
const LARGEST_PART: usize = 32;
/// An eviction queue is compacted when its dead entries exceed its live ones by more than this.
const LEFT_OVER_MAX: usize = 64;

/// A node's cached responses.
#[derive(Debug)]
pub struct ResponseStore {
    bytes_max: usize,
    bytes: usize,
    places: BTreeMap<CacheKey, Vec<Variant>>,
    routes: HashMap<Arc<str>, RouteShare>,
    /// The routes that have cached responses, ordered by bytes used.
    by_size: BTreeSet<(usize, Arc<str>)>,
    /// The next variant's number.
    next: u64,
    /// The key at which the last sweep stopped.
    swept: Option<CacheKey>,
}

#[derive(Debug)]
struct Variant {
    number: u64,
    route: Arc<str>,
    response: Arc<CachedResponse>,
    /// Whether the variant was used since eviction last checked it.
    is_used: AtomicBool,
}

/// A route's share of the store.
#[derive(Debug, Default)]
struct RouteShare {
    bytes: usize,
    responses: usize,
    evicted: u64,
    /// The route's variants, in the order in which eviction checks them.
    queue: VecDeque<(CacheKey, u64)>,
}

/// A route's use of the store, for metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouteUsage {
    /// The name of the route.
    pub route: Arc<str>,
    /// Memory used by the route's responses.
    pub bytes: usize,
    /// Number of cached responses.
    pub responses: usize,
    /// Responses evicted since the store was created.
    pub evicted: u64,
}

impl ResponseStore {
    /// Creates a store that holds at most `bytes_max` bytes.
    #[must_use]
    pub fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            bytes: 0,
            places: BTreeMap::new(),
            routes: HashMap::new(),
            by_size: BTreeSet::new(),
            next: 0,
            swept: None,
        }
    }

    /// The size of the largest response that can be stored.
    #[must_use]
    pub const fn response_bytes_max(&self) -> usize {
        self.bytes_max / LARGEST_PART
    }

    /// Finds the newest response that matches the request headers and was fetched at `since_revision` or later. Does
    /// not check freshness.
    #[must_use]
    pub fn find(&self, key: &CacheKey, request: &HeaderMap, since_revision: u64) -> Option<Arc<CachedResponse>> {
        let is_it =
            |variant: &&Variant| variant.response.revision() >= since_revision && variant.response.matches(request);
        let variant = self.places.get(key)?.iter().rev().find(is_it)?;
        // Read first: writing to memory shared between threads costs more.
        if !variant.is_used.load(Ordering::Relaxed) {
            variant.is_used.store(true, Ordering::Relaxed);
        }
        Some(Arc::clone(&variant.response))
    }

    /// Stores a response, replacing the same variant unless that was fetched at a later revision (possibly after a
    /// purge). Returns the removed responses, so that the caller can drop them outside the lock. A response that is too
    /// large or outdated is itself returned.
    pub fn insert(&mut self, key: CacheKey, route: &str, response: Arc<CachedResponse>) -> Vec<Arc<CachedResponse>> {
        let bytes = response.bytes();
        if bytes > self.response_bytes_max() {
            return vec![response];
        }
        let route = self.routes.get_key_value(route).map_or_else(|| Arc::from(route), |(route, _)| Arc::clone(route));
        let number = self.next;
        self.next += 1;
        let variants = self.places.entry(key).or_default();
        let replaced = variants.iter().position(|there| there.response.is_same_variant(&response));
        let is_newer = |there: &Variant| there.response.revision() > response.revision();
        if replaced.and_then(|index| variants.get(index)).is_some_and(is_newer) {
            return vec![response];
        }
        let oldest = (variants.len() >= VARIANTS_MAX).then_some(0);
        let gone = replaced.or(oldest).map(|index| variants.remove(index));
        variants.push(Variant { number, route: Arc::clone(&route), response, is_used: AtomicBool::new(false) });
        let mut dropped = Vec::new();
        if let Some(gone) = gone {
            self.uncount(&gone);
            dropped.push(gone.response);
        }
        self.count(&route, bytes, key, number);
        dropped.extend(self.evict_excess());
        dropped
    }

    /// Keeps a compressed copy of a response's body with it, if the response is still stored and has none under this
    /// number. Returns the evicted responses.
    pub fn add_encoding(
        &mut self,
        key: &CacheKey,
        response: &Arc<CachedResponse>,
        number: usize,
        body: Bytes,
    ) -> Vec<Arc<CachedResponse>> {
        let variant = self.places.get(key).into_iter().flatten().find(|it| Arc::ptr_eq(&it.response, response));
        let (route, bytes) = (variant.map(|variant| Arc::clone(&variant.route)), body.len());
        if let Some((route, slot)) = route.zip(response.encodings.get(number))
            && slot.set(body).is_ok()
        {
            self.grow(&route, bytes);
        }
        self.evict_excess()
    }

    fn evict_excess(&mut self) -> Vec<Arc<CachedResponse>> {
        std::iter::from_fn(|| if self.bytes > self.bytes_max { self.evict() } else { None }).collect()
    }

    /// Removes this response, unless a newer one has replaced it.
    pub fn withdraw(&mut self, key: &CacheKey, response: &Arc<CachedResponse>) {
        self.remove(key, |variant| Arc::ptr_eq(&variant.response, response));
    }

    /// Removes all responses for a target.
    pub fn invalidate(&mut self, target: TargetDigest) -> Vec<Arc<CachedResponse>> {
        let keys: Vec<CacheKey> = self.places.range(CacheKey::all_of(target)).map(|(key, _)| *key).collect();
        keys.iter().flat_map(|key| self.remove(key, |_| true)).collect()
    }

    /// Checks up to `places` keys, resuming where the last sweep stopped, and removes expired and purged responses.
    /// `is_purged` is called with the route name and the revision at which the response was fetched.
    pub fn sweep(
        &mut self,
        now_ms: u64,
        places: usize,
        is_purged: impl Fn(&str, u64) -> bool,
    ) -> Vec<Arc<CachedResponse>> {
        let after = self.swept.map_or(Bound::Unbounded, Bound::Excluded);
        let keys: Vec<CacheKey> =
            self.places.range((after, Bound::Unbounded)).take(places).map(|(key, _)| *key).collect();
        self.swept = if keys.len() < places { None } else { keys.last().copied() };
        let is_gone = |variant: &Variant| {
            variant.response.is_spent(now_ms) || is_purged(&variant.route, variant.response.revision())
        };
        keys.iter().flat_map(|key| self.remove(key, is_gone)).collect()
    }

    /// The usage of each route that has ever stored a response.
    pub fn usage(&self) -> impl Iterator<Item = RouteUsage> {
        self.routes.iter().map(|(route, share)| RouteUsage {
            route: Arc::clone(route),
            bytes: share.bytes,
            responses: share.responses,
            evicted: share.evicted,
        })
    }

    fn remove(&mut self, key: &CacheKey, is_gone: impl Fn(&Variant) -> bool) -> Vec<Arc<CachedResponse>> {
        let Some(variants) = self.places.get_mut(key) else { return Vec::new() };
        let gone: Vec<Variant> = variants.extract_if(.., |variant| is_gone(variant)).collect();
        if variants.is_empty() {
            self.places.remove(key);
        }
        gone.into_iter()
            .map(|variant| {
                self.uncount(&variant);
                variant.response
            })
            .collect()
    }

    /// Evicts a response of the route that holds the most bytes. Approximates LRU: a response that was used since it
    /// was last checked gets a second chance.
    fn evict(&mut self) -> Option<Arc<CachedResponse>> {
        let route = self.by_size.last().map(|(_, route)| Arc::clone(route))?;
        loop {
            let share = self.routes.get_mut(&route)?;
            let (key, number) = share.queue.pop_front()?;
            let Some(variants) = self.places.get_mut(&key) else { continue };
            let Some(index) = variants.iter().position(|variant| variant.number == number) else { continue };
            if variants.get(index).is_some_and(|variant| variant.is_used.swap(false, Ordering::Relaxed)) {
                share.queue.push_back((key, number));
                continue;
            }
            share.evicted += 1;
            let variant = variants.remove(index);
            if variants.is_empty() {
                self.places.remove(&key);
            }
            self.uncount(&variant);
            return Some(variant.response);
        }
    }

    fn grow(&mut self, route: &Arc<str>, bytes: usize) {
        self.bytes += bytes;
        let share = self.routes.entry(Arc::clone(route)).or_default();
        self.by_size.remove(&(share.bytes, Arc::clone(route)));
        share.bytes += bytes;
        self.by_size.insert((share.bytes, Arc::clone(route)));
    }

    fn count(&mut self, route: &Arc<str>, bytes: usize, key: CacheKey, number: u64) {
        self.grow(route, bytes);
        let Some(share) = self.routes.get_mut(route) else { return };
        share.responses += 1;
        share.queue.push_back((key, number));
        if share.queue.len() > 2 * share.responses + LEFT_OVER_MAX {
            let places = &self.places;
            let is_there = |(key, number): &(CacheKey, u64)| {
                places.get(key).is_some_and(|variants| variants.iter().any(|variant| variant.number == *number))
            };
            share.queue.retain(is_there);
        }
    }

    fn uncount(&mut self, variant: &Variant) {
        let bytes = variant.response.bytes();
        self.bytes -= bytes;
        let Some(share) = self.routes.get_mut(&variant.route) else { return };
        self.by_size.remove(&(share.bytes, Arc::clone(&variant.route)));
        share.bytes -= bytes;
        share.responses -= 1;
        if share.responses > 0 {
            self.by_size.insert((share.bytes, Arc::clone(&variant.route)));
        }
    }
}

#[cfg(test)]
mod tests;
