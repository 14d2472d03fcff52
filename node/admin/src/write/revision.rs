//! The revision that a call has written, for the admin log. The response does not tell it: that of a dry run has the
//! current revision, and a call can fail or be abandoned after one of its steps was committed.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

/// The revision of a call's latest committed write. Clones share state.
#[derive(Clone, Debug, Default)]
pub struct WrittenRevision(Arc<AtomicU64>);

impl WrittenRevision {
    /// `None` if this node knows of no write of the call.
    #[must_use]
    pub fn get(&self) -> Option<u64> {
        Some(self.0.load(Ordering::Relaxed)).filter(|revision| *revision > 0)
    }

    pub(super) fn set(&self, revision: u64) {
        self.0.store(revision, Ordering::Relaxed);
    }
}

impl PartialEq for WrittenRevision {
    fn eq(&self, other: &Self) -> bool {
        self.get() == other.get()
    }
}

impl Eq for WrittenRevision {}
