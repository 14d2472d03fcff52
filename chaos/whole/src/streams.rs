//! Long-running guarded requests, modelled on the data plane's. One ends when the workers get a state that rejects its
//! key, or when the node's wait for a lease is over. The product's own `patience_left` decides the latter.

use super::{
    Mutation,
    clock::now_us,
    seat::{Seat, lock},
};
use allowances::Clock as _;
use chaos::history::{Stream, Text, What};
use machine::{View, key::KeyId};
use raft::{Handle, Profile};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

/// How often a node that is cut off checks whether it still is.
const POLL: Duration = Duration::from_millis(50);

/// A stream must outlast its node's lease by this many percent of a lease, or an election could end it.
const OUTLASTS_PERCENT: u64 = 70;

/// The streams of one process, at most one for each key.
pub(super) struct Streams {
    seat: Arc<Seat>,
    profile: Profile,
    /// The id of each stream's key and the stream's start, by the key's number.
    running: Mutex<BTreeMap<usize, (KeyId, u64)>>,
}

impl Streams {
    pub(super) fn new(seat: Arc<Seat>, profile: Profile) -> Self {
        Self { seat, profile, running: Mutex::default() }
    }

    /// Lets an admitted request go on as a stream, if it may by the workers' current `view`.
    pub(super) fn open(&self, handle: &Handle, view: &View, key: usize, id: KeyId) {
        if accepts(view, id) && !self.patience_left(handle).is_zero() {
            lock(&self.running).entry(key).or_insert((id, now_us()));
        }
    }

    /// Ends the streams whose keys `view` rejects.
    pub(super) fn enforce(&self, view: &View) {
        if !self.seat.cluster.is(Mutation::StreamOutlivesItsKey) {
            self.end(true, |id| !accepts(view, id));
        }
    }

    /// Ends all streams whenever the node is cut off.
    pub(super) async fn watch(self: Arc<Self>, handle: Handle) {
        let (seat, cluster) = (&self.seat, &self.seat.cluster);
        loop {
            seat.resumed().await;
            let left = self.patience_left(&handle);
            if left.is_zero() && !cluster.is(Mutation::StreamOutlivesTheLease) {
                let cut = self.end(true, |_| true);
                cluster.record.note(|known| known.figures.streams_cut_off += cut);
                // A node that stops has given up its lease.
                let expiry_us = handle.lease().expiry_us();
                let without_us = u128::from(seat.clock.boot_us().saturating_sub(expiry_us));
                let least_us = handle.timing().lease.as_micros() * u128::from(OUTLASTS_PERCENT) / 100;
                // Without a spare, the second death of a takeover costs the majority.
                let lacks_spare = cluster.shape.takeover && cluster.shape.nodes == Some(3);
                let shape = cluster.shape;
                let may_lose_leases =
                    shape.is_hostile() || shape.old_disk || shape.removals || shape.script.is_some() || lacks_spare;
                if cut > 0 && expiry_us > 0 && (without_us < least_us || !may_lose_leases) {
                    cluster
                        .record
                        .violated(format!("G5: node {} cut its streams {without_us} µs after its lease", seat.id));
                }
            }
            tokio::time::sleep(if left.is_zero() { POLL } else { left }).await;
        }
    }

    /// How long streams may still run if no lease is renewed.
    fn patience_left(&self, handle: &Handle) -> Duration {
        let lease = handle.lease();
        let leased = Duration::from_micros(lease.remaining_us(self.seat.clock.boot_us()));
        if self.seat.cluster.is(Mutation::StreamEndsWithTheLease) {
            return leased;
        }
        leased.max(handle.allowances().outage().patience_left(&lease))
    }

    /// Ends the streams of the selected keys, and returns how many.
    fn end(&self, was_cut: bool, selects: impl Fn(KeyId) -> bool) -> u64 {
        let (record, mut count) = (&self.seat.cluster.record, 0);
        let grace_us = match self.profile {
            Profile::Lan => Stream::LAN_GRACE_US,
            Profile::Wan => Stream::WAN_GRACE_US,
        };
        // A paused process relays nothing.
        let (paused_us, resumes_us) = *lock(&self.seat.pause);
        let relayed_us = if now_us() < resumes_us { paused_us } else { now_us() };
        lock(&self.running).retain(|key, (id, began_us)| {
            let ends = selects(*id);
            if ends {
                let (node, credential, began_us) = (self.seat.id, Text::from(format!("k{key}#1")), *began_us);
                record.event(What::Stream(Stream { node, credential, began_us, relayed_us, grace_us, was_cut }));
                count += 1;
            }
            !ends
        });
        record.note(|known| known.figures.streams += count);
        count
    }
}

/// Records the streams that end with their process, when it is dropped.
pub(super) struct ProcessStreams(pub(super) Arc<Streams>);

impl Drop for ProcessStreams {
    fn drop(&mut self) {
        self.0.end(false, |_| true);
    }
}

/// Whether a key is valid in a state.
pub(super) fn accepts(view: &View, id: KeyId) -> bool {
    let registry = &view.registry;
    let good = registry.keys.get(&id).filter(|key| key.revoked_at().is_none());
    good.is_some_and(|key| registry.consumers.get(key.consumer()).is_some_and(|consumer| consumer.enabled))
}
