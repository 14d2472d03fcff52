//! Monitors the free space on this node's disk. Freeing space is left to the operator.
//!
//! There are two thresholds. Below the *watermark*, a setting, the leader accepts commands only from a small [`reserve`],
//! and the node writes only the files that let it compact its log. When the disk is completely full, the log continues in
//! space that it has preallocated (`storage::log`). The node then rejects everything it can, including entries from its
//! leader, and keeps the rest of that space for its vote. Both conditions clear automatically once there is space.

mod reserve;

use crate::{environment::Environment, types::lock};
use machine::Proposal;
use reserve::{CommandReserve, RESERVE_BYTES, WritePriority};
use std::{
    path::PathBuf,
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};
use storage::log::Shortage;
use tokio::time::Instant;

/// The disk of the data directory.
pub(crate) struct Disk {
    dir: PathBuf,
    environment: Environment,
    low_bytes: u64,
    low: AtomicBool,
    /// The free space at the last check.
    free_bytes: AtomicU64,
    /// `None` while disks have room.
    reserve: Mutex<Option<CommandReserve>>,
    /// Whether the last measurement failed.
    is_unmeasured: AtomicBool,
    shortage: Shortage,
}

impl Disk {
    pub(crate) fn new(dir: PathBuf, environment: Environment, low_bytes: u64, shortage: Shortage) -> Self {
        let (low, free_bytes) = (AtomicBool::new(false), AtomicU64::new(u64::MAX));
        Self {
            dir,
            environment,
            low_bytes,
            low,
            free_bytes,
            reserve: Mutex::new(None),
            is_unmeasured: AtomicBool::new(false),
            shortage,
        }
    }

    /// Measures the free space now and returns whether it is low. This takes about a microsecond, and a disk can fill
    /// up between any two checks.
    pub(crate) fn check(&self) -> bool {
        let measured = match &self.environment {
            Environment::System => storage::free_bytes(&self.dir),
            Environment::Simulated(simulated) => Ok(simulated.free_bytes.load(Ordering::Relaxed)),
        };
        // Every report measures, so only the first failure in a row is logged.
        let has_failed_before = self.is_unmeasured.swap(measured.is_err(), Ordering::Relaxed);
        let free = match measured {
            Ok(free) => free,
            Err(_) if has_failed_before => return self.is_low(),
            Err(error) => {
                tracing::warn!(%error, "the free disk space could not be measured");
                return self.is_low();
            }
        };
        #[expect(clippy::cast_precision_loss, reason = "a gauge")]
        metrics::gauge!(metric_names::DISK_FREE_BYTES).set(free as f64);
        self.free_bytes.store(free, Ordering::Relaxed);
        let low = free < self.low_bytes || self.is_short();
        if self.low.swap(low, Ordering::Relaxed) != low {
            if low {
                let (dir, watermark) = (self.dir.display(), self.low_bytes);
                tracing::error!(%dir, free, watermark, "this disk is nearly full: as the leader, this node accepts only small writes until space is freed");
            } else {
                tracing::info!(free, "this disk has enough free space again");
            }
        }
        low
    }

    /// Whether the leader may write a proposal of this size, and counts it if disks are low.
    pub(crate) fn admits(&self, are_disks_low: bool, proposal: &Proposal, bytes: usize) -> bool {
        if !are_disks_low {
            *lock(&self.reserve) = None;
            return true;
        }
        let (priority, bytes, now) = (WritePriority::of(proposal), bytes as u64, Instant::now());
        // A full disk rejects revocations too, so routine writes must not take its last bytes.
        (priority != WritePriority::Routine || self.fits(bytes))
            && lock(&self.reserve).get_or_insert_with(|| CommandReserve::new(now)).spend(priority, bytes, now)
    }

    /// Whether so many bytes can be written. On a low disk, they must leave room for the reserve.
    pub(crate) fn fits(&self, bytes: u64) -> bool {
        !self.check() || self.free_bytes.load(Ordering::Relaxed) >= bytes.saturating_add(RESERVE_BYTES)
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
