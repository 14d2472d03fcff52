//! What distinguishes this process from others of the same node, and whether a leader has reached it since its start.

use super::Node;
use crate::{environment::Environment, start::Folders, types::lock};
use ::session::lease_table::ProcessId;
use machine::bucket::Incarnation;
use std::{
    hash::{BuildHasher, RandomState},
    num::NonZeroU64,
};

impl Node {
    /// This process, as the leader's lease table knows it.
    pub(crate) const fn process(&self) -> ProcessId {
        ProcessId { incarnation: self.incarnation, lock: self.lock }
    }

    /// Whether a leader with a majority grants this process leases, but no leader has replicated to it yet. A lease
    /// proves only that this node can dial the leader.
    pub(super) fn awaits_replication(&self) -> bool {
        !self.vote_guard.has_followed()
            && self.last_leadership.get().is_none()
            && lock(&self.lease_keeper).is_granted(self.clock.boot_us())
    }
}

/// A random number that identifies this process, drawn from the standard library's hash map keys.
pub(super) fn incarnation() -> Incarnation {
    RandomState::new().hash_one(std::process::id())
}

/// Identifies the lock that the caller of [`crate::start`] holds. A simulated disk has none.
pub(super) fn lock_id(folders: &Folders, environment: &Environment) -> Option<NonZeroU64> {
    match environment {
        Environment::System => storage::layout::lock_id(folders.log.parent()?),
        Environment::Simulated(_) => None,
    }
}
