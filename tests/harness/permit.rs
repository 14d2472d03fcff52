//! Limits the number of nodes that run at once, since test machines may have only two cores. Under cargo-nextest each
//! test is a process of its own, and `.config/nextest.toml` has the limit.

use std::sync::{Condvar, Mutex};

/// Two clusters of three, and a single node. More would only make each of them slower.
const NODES_MAX: usize = 7;
/// What a cluster counts as if it has more nodes, or may grow.
const CLUSTER: usize = 3;

static LIVING: Mutex<usize> = Mutex::new(0);
static LEFT: Condvar = Condvar::new();

/// The right to run one cluster, released when dropped.
#[derive(Debug)]
pub struct Permit(usize);

impl Permit {
    /// Waits until a cluster may start.
    pub fn take() -> Self {
        Self::for_nodes(CLUSTER)
    }

    /// Waits until a cluster of `count` nodes may start.
    pub fn for_nodes(count: usize) -> Self {
        let count = count.min(CLUSTER);
        let living = LIVING.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        let mut living = LEFT.wait_while(living, |living| *living + count > NODES_MAX).expect("never poisoned");
        *living += count;
        drop(living);
        crate::calendar::avoid_midnight();
        Self(count)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        *LIVING.lock().unwrap_or_else(std::sync::PoisonError::into_inner) -= self.0;
        LEFT.notify_all();
    }
}
