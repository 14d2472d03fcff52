//! Monitors the free space on this node's disk. Freeing space is left to the operator.
//!
//! There are two thresholds. Below the *watermark*, a setting, admin writes are rejected and the node postpones writes
//! that can wait. When the disk is completely full, the log continues in its reserve (`storage::log`). The node then
//! rejects everything it can, including entries from its leader, and keeps the rest of the reserve for its vote. Both
//! conditions clear automatically once there is space.

use crate::environment::Environment;
use std::{
    path::PathBuf,
    sync::atomic::{AtomicBool, Ordering},
};
use storage::log::Shortage;

/// The disk of the data directory.
pub(crate) struct Disk {
    dir: PathBuf,
    environment: Environment,
    low_bytes: u64,
    low: AtomicBool,
    shortage: Shortage,
}

impl Disk {
    pub(crate) fn new(dir: PathBuf, environment: Environment, low_bytes: u64, shortage: Shortage) -> Self {
        Self { dir, environment, low_bytes, low: AtomicBool::new(false), shortage }
    }

    /// Measures the free space now and returns whether it is low. This takes about a microsecond, and a disk can fill
    /// up between any two checks.
    pub(crate) fn check(&self) -> bool {
        let measured = match &self.environment {
            Environment::System => storage::free_bytes(&self.dir),
            Environment::Simulated(simulated) => Ok(simulated.free_bytes.load(Ordering::Relaxed)),
        };
        let free = match measured {
            Ok(free) => free,
            Err(error) => {
                tracing::warn!(%error, "the free disk space could not be measured");
                return self.is_low();
            }
        };
        #[expect(clippy::cast_precision_loss, reason = "a gauge")]
        metrics::gauge!(metric_names::DISK_FREE_BYTES).set(free as f64);
        let low = free < self.low_bytes || self.is_short();
        if self.low.swap(low, Ordering::Relaxed) != low {
            if low {
                let (dir, watermark) = (self.dir.display(), self.low_bytes);
                tracing::error!(%dir, free, watermark, "this disk is nearly full: as the leader, this node cannot accept admin writes until space is freed");
            } else {
                tracing::info!(free, "this disk has enough free space again");
            }
        }
        low
    }

    /// Whether free space was low at the last check.
    pub(crate) fn is_low(&self) -> bool {
        self.low.load(Ordering::Relaxed)
    }

    /// Whether the disk is full and the log is writing into its reserve.
    pub(crate) fn is_short(&self) -> bool {
        self.shortage.is_now()
    }
}
