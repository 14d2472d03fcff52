//! A node's lease: how long it may admit requests, and which state it must enforce first.
//!
//! A lease counts from *before* its request was sent, and takes effect only once every worker enforces the state it
//! requires. After a request has started, it reads the real clock, then checks [`Lease::is_valid`], then takes the
//! View. A View taken before the check could be older than a lease that was renewed in between.

use std::sync::atomic::{AtomicU64, Ordering};

/// The local time at which the lease expires, shared with the workers.
#[derive(Debug, Default)]
pub struct Lease {
    until_us: AtomicU64,
}

impl Lease {
    /// A lease that expires at this local time and is never renewed, for tests.
    #[must_use]
    pub const fn until(until_us: u64) -> Self {
        Self { until_us: AtomicU64::new(until_us) }
    }

    /// Whether the node may admit a request at `now_us`, read from CLOCK_BOOTTIME after the request started.
    #[must_use]
    pub fn is_valid(&self, now_us: u64) -> bool {
        now_us < self.until_us.load(Ordering::Acquire)
    }

    /// The local time at which the lease expires or expired; 0 if there never was one, or it was given up.
    #[must_use]
    pub fn expiry_us(&self) -> u64 {
        self.until_us.load(Ordering::Acquire)
    }

    /// The lease's remaining time, in microseconds.
    #[must_use]
    pub fn remaining_us(&self, now_us: u64) -> u64 {
        self.until_us.load(Ordering::Acquire).saturating_sub(now_us)
    }
}

/// Maintains a node's lease: accepts renewals, and activates each once the state it requires is enforced.
#[derive(Debug, Default)]
pub struct LeaseKeeper {
    enforced: u64,
    until_us: u64,
    /// Leases whose state is not enforced yet, as (read index, expiry).
    pending: Vec<(u64, u64)>,
    given_up: bool,
}

/// Maximum leases waiting for their state at a time. The leader grants a few per second.
const PENDING_MAX: usize = 64;

impl LeaseKeeper {
    /// Records a granted lease. `sent_us` is the local time read before its request was sent.
    pub fn granted(&mut self, lease: &Lease, sent_us: u64, ttl_us: u64, read_index: u64) {
        if self.given_up {
            return;
        }
        let until_us = sent_us.saturating_add(ttl_us);
        if self.pending.len() >= PENDING_MAX {
            self.pending.remove(0);
        }
        self.pending.push((read_index, until_us));
        self.settle(lease);
    }

    /// Records that all workers enforce the state at this log index: its View is published, not merely applied.
    pub fn enforced(&mut self, lease: &Lease, index: u64) {
        self.enforced = self.enforced.max(index);
        self.settle(lease);
    }

    /// Whether a lease has been granted that has not expired, even if its state is not enforced yet.
    #[must_use]
    pub fn is_granted(&self, now_us: u64) -> bool {
        now_us < self.until_us || self.pending.iter().any(|(_, until_us)| now_us < *until_us)
    }

    /// Permanently releases the lease when the node stops. Grants still in flight are ignored.
    pub fn give_up(&mut self, lease: &Lease) {
        self.given_up = true;
        self.until_us = 0;
        self.pending.clear();
        lease.until_us.store(0, Ordering::Release);
    }

    fn settle(&mut self, lease: &Lease) {
        let enforced = self.enforced;
        let in_force = self.pending.extract_if(.., |(read_index, _)| *read_index <= enforced).map(|(_, until)| until);
        self.until_us = in_force.max().unwrap_or(0).max(self.until_us);
        lease.until_us.store(self.until_us, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_counts_once_its_state_is_enforced() {
        let (lease, mut keeper) = (Lease::default(), LeaseKeeper::default());
        keeper.granted(&lease, 100, 1_000, 7);
        assert!(!lease.is_valid(200));
        keeper.enforced(&lease, 6);
        assert!(!lease.is_valid(200));
        keeper.enforced(&lease, 7);
        assert!(lease.is_valid(200) && lease.is_valid(1_099) && !lease.is_valid(1_100));
    }

    #[test]
    fn a_released_lease_never_becomes_valid_again() {
        let (lease, mut keeper) = (Lease::default(), LeaseKeeper::default());
        keeper.granted(&lease, 0, 1_000, 0);
        keeper.granted(&lease, 0, 2_000, 5);
        keeper.give_up(&lease);
        keeper.granted(&lease, 0, 3_000, 0);
        keeper.enforced(&lease, 5);
        assert!(!lease.is_valid(1));
    }

    #[test]
    fn a_pending_renewal_leaves_the_previous_lease_valid() {
        let (lease, mut keeper) = (Lease::default(), LeaseKeeper::default());
        keeper.enforced(&lease, 5);
        keeper.granted(&lease, 0, 1_000, 5);
        keeper.granted(&lease, 500, 1_000, 9);
        assert_eq!(lease.remaining_us(600), 400);
        keeper.enforced(&lease, 9);
        assert_eq!(lease.remaining_us(600), 900);
        keeper.granted(&lease, 100, 1_000, 9);
        assert_eq!(lease.remaining_us(600), 900, "a late answer shortens nothing");
    }
}
