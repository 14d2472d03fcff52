//! What the model calls in flight on this node may cost beyond their reservations, because they have no maximum. This is
//! not charged to the quota: it only decides whether a further call may run without one.

use parking_lot::Mutex;
use std::{collections::HashMap, sync::Arc};

/// The possible overruns under one quota, by subject. A subject has an entry only while it has such a call.
#[derive(Default)]
pub(crate) struct OpenCalls(Mutex<HashMap<Box<[u8]>, u64>>);

/// One call's part of [`OpenCalls`], until it is dropped.
pub(crate) struct OpenCall {
    calls: Arc<OpenCalls>,
    subject: Box<[u8]>,
    overrun: u64,
}

impl OpenCalls {
    /// Adds a call, if `left` tokens cover its `overrun` and those of the subject's other calls.
    pub(crate) fn enter(self: &Arc<Self>, subject: &[u8], overrun: u64, left: u64) -> Option<OpenCall> {
        let mut all = self.0.lock();
        let total = all.get(subject).unwrap_or(&0).checked_add(overrun).filter(|total| *total <= left)?;
        all.insert(subject.into(), total);
        Some(OpenCall { calls: Arc::clone(self), subject: subject.into(), overrun })
    }
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        let mut all = self.calls.0.lock();
        if let Some(total) = all.get_mut(&self.subject) {
            *total = total.saturating_sub(self.overrun);
            if *total == 0 {
                all.remove(&self.subject);
            }
        }
    }
}
