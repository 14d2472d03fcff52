//! The optional counters of requests by consumer and class of status. The first consumers with a request get their own
//! series, up to a maximum, and all others share one. A consumer keeps its series until it is deleted, because a counter
//! that moved between series would show a wrong rate in both.

use arc_swap::ArcSwap;
use imbl::OrdMap;
use machine::Name;
use metrics::{Counter, counter};
use parking_lot::Mutex;
use std::{collections::BTreeSet, sync::Arc};

/// The label of the shared series. No consumer can have this name.
const OVERFLOW: &str = "(overflow)";
const CLASSES: [&str; 5] = ["1xx", "2xx", "3xx", "4xx", "5xx"];

/// The counters of a node. Only the first request of a consumer takes a lock.
pub(crate) struct ConsumerMeters {
    consumers_max: usize,
    counted: ArcSwap<OrdMap<Name, Arc<StatusCounters>>>,
    /// Held while `counted` is replaced.
    changing: Mutex<()>,
    overflow: StatusCounters,
}

/// A counter for each of [`CLASSES`]. All are created at zero, so that the first error shows as an increase.
struct StatusCounters([Counter; CLASSES.len()]);

impl ConsumerMeters {
    /// `None` for a maximum of 0, which turns the counters off.
    pub(crate) fn new(consumers_max: usize) -> Option<Box<Self>> {
        (consumers_max > 0).then(|| {
            let overflow = StatusCounters::new(OVERFLOW);
            Box::new(Self { consumers_max, counted: ArcSwap::default(), changing: Mutex::default(), overflow })
        })
    }

    /// Counts a request. `exists` says whether the published view still has the consumer.
    pub(crate) fn count(&self, consumer: &Name, status: u16, exists: impl FnOnce() -> bool) {
        let counted = self.counted.load();
        if let Some(counters) = counted.get(consumer) {
            counters.count(status);
        } else if counted.len() < self.consumers_max
            && let Some(counters) = self.add(consumer, exists)
        {
            counters.count(status);
        } else {
            self.overflow.count(status);
        }
    }

    /// Frees the places of deleted consumers.
    pub(crate) fn forget(&self, consumers: &BTreeSet<Name>) {
        let _changing = self.changing.lock();
        let mut counted = OrdMap::clone(&self.counted.load());
        for consumer in consumers {
            counted.remove(consumer);
        }
        self.counted.store(Arc::new(counted));
    }

    /// Gives a consumer its own series, if there is room. A request that outlasts its consumer must not take a place,
    /// which nothing would free.
    #[cold]
    fn add(&self, consumer: &Name, exists: impl FnOnce() -> bool) -> Option<Arc<StatusCounters>> {
        let _changing = self.changing.lock();
        let counted = self.counted.load_full();
        if !counted.contains_key(consumer) && counted.len() < self.consumers_max && exists() {
            let counters = Arc::new(StatusCounters::new(consumer.as_str()));
            self.counted.store(Arc::new(counted.update(consumer.clone(), Arc::clone(&counters))));
            return Some(counters);
        }
        counted.get(consumer).cloned()
    }
}

impl StatusCounters {
    fn new(consumer: &str) -> Self {
        let of = |class: &'static str| counter!(metric_names::CONSUMER_REQUESTS_TOTAL, "consumer" => consumer.to_owned(), "class" => class);
        Self(CLASSES.map(of))
    }

    /// A status above 599 counts as a server error.
    fn count(&self, status: u16) {
        if let Some(counter) = self.0.get(usize::from(status / 100).clamp(1, CLASSES.len()) - 1) {
            counter.increment(1);
        }
    }
}
