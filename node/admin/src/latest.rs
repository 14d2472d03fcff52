//! What the services derived from the registry that they read last. The next call starts from there, so it pays only
//! for what has changed since. A result depends on the registry alone, never on what is kept here.

use machine::Registry;
use resources::{compile::Compiled, resource_set::ResourceIndex};
use std::sync::{Mutex, PoisonError};

/// Each part is empty until a call needs it. Use it only in jobs: concurrent calls wait for each other, so that they do
/// the work once.
#[derive(Default)]
pub(super) struct LatestResources {
    index: Mutex<ResourceIndex>,
    compiled: Mutex<Compiled>,
}

impl LatestResources {
    /// The index of a registry, for planning.
    pub(super) fn index(&self, registry: &Registry) -> ResourceIndex {
        advance(&self.index, |index| index.following(registry))
    }

    /// The compiled resources of a registry, without secrets.
    pub(super) fn compiled(&self, registry: &Registry) -> Compiled {
        advance(&self.compiled, |compiled| Compiled::new(registry, compiled))
    }
}

fn advance<T: Clone>(latest: &Mutex<T>, next: impl FnOnce(&T) -> T) -> T {
    // A panic leaves the previous value whole.
    let mut latest = latest.lock().unwrap_or_else(PoisonError::into_inner);
    *latest = next(&latest);
    latest.clone()
}
