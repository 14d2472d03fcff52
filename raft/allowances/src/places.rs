//! Waits for a place of a limit on requests in flight. A request that finds an idle one does not come here: see
//! [`Slot::take_place`].

use crate::{Allowances, PlaceCover, PlaceTicket, Slot, TakenPlace, lock};
use machine::Name;
use std::{collections::BTreeMap, future::poll_fn};
use tokio::time::{Instant, timeout_at};

/// Why a request got no place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoPlace {
    /// All places are in use.
    Full,
    /// The cluster has not replied in time, or too many requests are waiting.
    Unavailable,
}

impl Allowances {
    /// Says when requests that hold places must be aborted.
    #[must_use]
    pub fn place_cover(&self) -> &PlaceCover {
        &self.cover
    }

    /// The places in use on this node, for each limit of which it knows a bucket. Iterates over all slots.
    #[must_use]
    pub fn places_in_use(&self) -> BTreeMap<Name, u64> {
        let mut in_use: BTreeMap<Name, u64> = BTreeMap::new();
        for slot in lock(&self.inner).tokens.slots() {
            if let Some(places) = slot.places() {
                *in_use.entry(slot.id().limit.clone()).or_default() += places.used;
            }
        }
        in_use
    }

    /// Asks for a place without waiting for it. `None` if this node alone has `limit` requests running or waiting.
    #[must_use]
    pub fn ask_for_place(&self, slot: &Slot, limit: u64) -> Option<PlaceTicket> {
        if slot.places().is_none() {
            lock(&self.inner).tokens.open_places(slot);
        }
        slot.wait_for_place(limit, self.clock.boot_us())
    }

    /// Waits until the node has a place for a request, or knows that all are in use. Check [`TakenPlace::is_valid`] before
    /// admitting the request.
    ///
    /// # Errors
    /// [`NoPlace`].
    pub async fn wait_for_place(&self, slot: &Slot, limit: u64, until: Instant) -> Result<TakenPlace, NoPlace> {
        let (ticket, began) = (self.ask_for_place(slot, limit).ok_or(NoPlace::Full)?, Instant::now());
        let limits = std::slice::from_ref(&slot.id().limit);
        let has_entered = lock(&self.place_waits).enter(limits, self.caps.waiting);
        let _counted = has_entered.then(|| CountedPlaceWait(self, limits));
        let waited = timeout_at(if has_entered { until } else { began }, poll_fn(|cx| ticket.poll(cx.waker()))).await;
        let result = match waited {
            Ok(Some(_)) => "admitted",
            Ok(None) => "refused",
            Err(_) => "dry",
        };
        metrics::counter!(metric_names::LIMIT_WAITS_TOTAL, "result" => result).increment(1);
        metrics::histogram!(metric_names::LIMIT_WAIT_SECONDS).record(began.elapsed().as_secs_f64());
        waited.map_err(|_| NoPlace::Unavailable)?.ok_or(NoPlace::Full)
    }
}

/// Counts a request among those that wait for a place, until it is dropped.
struct CountedPlaceWait<'a>(&'a Allowances, &'a [Name]);

impl Drop for CountedPlaceWait<'_> {
    fn drop(&mut self) {
        lock(&self.0.place_waits).leave(self.1);
    }
}
