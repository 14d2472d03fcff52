//! The requests in flight that this node counts by itself: under a limit with `scope: node`, and under a cluster limit
//! during `quorate serve-isolated`. A subject is stored only while it has a request in flight.

use metrics::{Gauge, gauge};
use parking_lot::Mutex;
use resources::subject::OVERFLOW;
use std::{collections::HashMap, sync::Arc};

/// The places in use of one limit on this node.
pub(crate) struct LocalPlaces {
    in_use: Mutex<HashMap<Arc<[u8]>, u64>>,
    gauge: Gauge,
}

/// One request's place. Dropping it frees the place.
pub(crate) struct LocalPlace {
    places: Arc<LocalPlaces>,
    subject: Arc<[u8]>,
    /// The subject's places in use when this one was taken, which is among them.
    pub(crate) in_use: u64,
}

impl LocalPlaces {
    pub(crate) fn new(limit: &str) -> Self {
        let gauge = gauge!(metric_names::LIMIT_PLACES_IN_USE, "limit" => limit.to_owned(), "scope" => "node");
        Self { in_use: Mutex::default(), gauge }
    }

    /// Takes one of a subject's `limit` places. Subjects beyond `subjects_max` share the `own` places of the limit.
    pub(crate) fn take(
        self: &Arc<Self>,
        subject: &[u8],
        (limit, own): (u64, u64),
        subjects_max: usize,
    ) -> Option<LocalPlace> {
        let mut in_use = self.in_use.lock();
        let subjects = || in_use.len() - usize::from(in_use.contains_key(OVERFLOW));
        let (subject, limit) = match in_use.get_key_value(subject) {
            Some((known, _)) => (Arc::clone(known), limit),
            None if subjects() < subjects_max => (subject.into(), limit),
            None => (OVERFLOW.into(), own),
        };
        let count = in_use.get(&subject).map_or(1, |count| count + 1);
        if count > limit {
            return None;
        }
        in_use.insert(Arc::clone(&subject), count);
        self.gauge.increment(1);
        Some(LocalPlace { places: Arc::clone(self), subject, in_use: count })
    }

    pub(crate) fn in_use(&self, subject: &[u8]) -> u64 {
        self.in_use.lock().get(subject).copied().unwrap_or(0)
    }
}

impl LocalPlace {
    pub(crate) fn is_overflow(&self) -> bool {
        *self.subject == *OVERFLOW
    }
}

impl Drop for LocalPlace {
    fn drop(&mut self) {
        let mut in_use = self.places.in_use.lock();
        match in_use.get_mut(&self.subject) {
            Some(count @ 2..) => *count -= 1,
            _ => drop(in_use.remove(&self.subject)),
        }
        self.places.gauge.decrement(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subjects_beyond_the_maximum_share_the_limits_own_places() {
        let places = Arc::new(LocalPlaces::new("parallel"));
        let take = |subject: &[u8]| places.take(subject, (2, 1), 1);
        let own = [take(b"a").unwrap(), take(b"a").unwrap()];
        assert!(take(b"a").is_none());
        let shared = take(b"b").unwrap();
        assert!(shared.is_overflow() && take(b"c").is_none());
        drop(own);
        assert!(!take(b"c").unwrap().is_overflow());
        drop(shared);
        assert!(places.in_use.lock().is_empty());
    }
}
