//! How long the cluster certainly counts the places that this node's requests hold.
//!
//! The cluster ends a tenancy no earlier than the end of its last lease, and frees the places a *grace* later. The node
//! aborts its requests before that. A new lease alone does not prevent the abort: if the tenancy has ended meanwhile,
//! the cluster must also have confirmed the places.

use crate::lease::Lease;
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

/// Requests continue for so many quarters of a lease after its end, as other streams do. That outlasts an election.
const ABORT_QUARTERS: u64 = 3;
/// The cluster waits for so many quarters. The difference is for the abort itself, a busy worker and clock drift.
const GRACE_QUARTERS: u64 = 5;

/// Shared by the refresher and the workers.
#[derive(Debug)]
pub struct PlaceCover {
    pub(super) lease: Arc<Lease>,
    lease_us: u64,
    /// When requests must be aborted unless the cluster confirms their places; `u64::MAX` if none are in doubt.
    doubt_ends_us: AtomicU64,
    /// Incremented when places were lost. Requests that took theirs in an earlier epoch must be aborted.
    epoch: AtomicU64,
}

impl PlaceCover {
    pub(in crate::local_tokens) const fn new(lease: Arc<Lease>, lease_us: u64) -> Self {
        Self { lease, lease_us, doubt_ends_us: AtomicU64::new(u64::MAX), epoch: AtomicU64::new(0) }
    }

    /// Requests whose [`super::TakenPlace::epoch`] is below this must be aborted at `now_us`.
    #[must_use]
    pub fn first_epoch(&self, now_us: u64) -> u64 {
        // The refresher changes these in the opposite order.
        if now_us >= self.ends_us() { u64::MAX } else { self.epoch() }
    }

    /// When all requests that hold places must be aborted, unless the cluster is heard from before.
    #[must_use]
    pub fn ends_us(&self) -> u64 {
        let after_lease_us = self.after_lease_us();
        after_lease_us.min(self.doubt_ends_us())
    }

    pub(super) fn epoch(&self) -> u64 {
        self.epoch.load(Ordering::Acquire)
    }

    pub(super) const fn grace_us(&self) -> u64 {
        (self.lease_us / 4).saturating_mul(GRACE_QUARTERS)
    }

    pub(in crate::local_tokens) fn doubt_ends_us(&self) -> u64 {
        self.doubt_ends_us.load(Ordering::Acquire)
    }

    /// Call it before a lease of the next tenancy takes effect.
    pub(super) fn begin_doubt(&self) {
        self.doubt_ends_us.fetch_min(self.after_lease_us(), Ordering::AcqRel);
    }

    pub(super) fn end_doubt(&self) {
        self.doubt_ends_us.store(u64::MAX, Ordering::Release);
    }

    pub(super) fn lapse(&self) {
        self.epoch.fetch_add(1, Ordering::AcqRel);
    }

    fn after_lease_us(&self) -> u64 {
        self.lease.expiry_us().saturating_add((self.lease_us / 4).saturating_mul(ABORT_QUARTERS))
    }
}
