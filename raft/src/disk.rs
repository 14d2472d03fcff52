//! Monitors the free space on this node's disk. Freeing space is left to the operator.
//!
//! There are two thresholds. Below the *watermark*, a setting, only [urgent](is_urgent) admin writes are accepted, and the
//! node postpones writes that can wait. When the disk is completely full, the log continues in its reserve
//! (`storage::log`). The node then rejects everything it can, including entries from its leader, and keeps the rest of
//! the reserve for its vote. Both conditions clear automatically once there is space.

use crate::{
    environment::Environment,
    session::date::{ACCEPTED_NOTE, PENDING_NOTE},
};
use machine::Command;
use std::{
    path::PathBuf,
    sync::atomic::{AtomicBool, AtomicUsize, Ordering},
};
use storage::log::Shortage;

/// What a leader writes for urgent commands while disks are low. The rest of the space is for allowances, on which
/// traffic depends.
const URGENT_BYTES_MAX: usize = 8 * 1024 * 1024;
/// What a command takes in the log beside its own bytes, rounded up.
const ENTRY_OVERHEAD_BYTES: usize = 256;

/// Whether a command cannot wait for disk space: it withdraws access, lets an operator do so, or moves votes and
/// addresses, which can end the shortage.
pub(crate) fn is_urgent(command: &Command) -> bool {
    match command {
        // An empty import asks for the outcome of an earlier attempt.
        Command::ImportKeys(keys) => keys.is_empty(),
        // No token can be revoked until a step of the date is accepted.
        Command::PutNote { name, .. } => [PENDING_NOTE, ACCEPTED_NOTE].contains(&name.as_str()),
        Command::SetConsumerEnabled { enabled, .. } => !enabled,
        Command::RotateKey { overlap_ms, .. } => *overlap_ms == 0,
        Command::RevokeKey { .. }
        | Command::Revoke { .. }
        | Command::RevokeOperator { .. }
        | Command::RevokeJoinToken { .. }
        | Command::Suspend(_)
        | Command::LogInOperator { .. }
        | Command::LogInTeamOperator(_)
        | Command::CreateJoinToken(_)
        | Command::CreatePoolToken { .. }
        | Command::AdmitMember { .. }
        | Command::SetStanding { .. }
        | Command::RemoveMember { .. }
        | Command::ForgetMember { .. }
        | Command::UpdateMember { .. }
        | Command::MoveVote { .. } => true,
        _ => false,
    }
}

/// The disk of the data directory.
pub(crate) struct Disk {
    dir: PathBuf,
    environment: Environment,
    low_bytes: u64,
    low: AtomicBool,
    /// The bytes of urgent commands since disks last had room.
    urgent_bytes: AtomicUsize,
    shortage: Shortage,
}

impl Disk {
    pub(crate) fn new(dir: PathBuf, environment: Environment, low_bytes: u64, shortage: Shortage) -> Self {
        Self { dir, environment, low_bytes, low: AtomicBool::new(false), urgent_bytes: AtomicUsize::new(0), shortage }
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
                tracing::error!(%dir, free, watermark, "this disk is nearly full: as the leader, this node accepts only revocations and changes of members until space is freed");
            } else {
                tracing::info!(free, "this disk has enough free space again");
            }
        }
        low
    }

    /// Whether the leader may write a command, and counts it if disks are low.
    pub(crate) fn admits(&self, are_disks_low: bool, command: &Command, bytes: usize) -> bool {
        if !are_disks_low {
            self.urgent_bytes.store(0, Ordering::Relaxed);
            return true;
        }
        // Clients can cause these, and must not use up what revocations need.
        let is_routine =
            matches!(command, Command::Suspend(_) | Command::LogInOperator { .. } | Command::LogInTeamOperator(_));
        let most = if is_routine { URGENT_BYTES_MAX / 2 } else { URGENT_BYTES_MAX };
        let add = |used: usize| {
            Some(used.saturating_add(bytes).saturating_add(ENTRY_OVERHEAD_BYTES)).filter(|sum| *sum <= most)
        };
        is_urgent(command) && self.urgent_bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add).is_ok()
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

#[cfg(test)]
mod tests {
    use super::*;
    use machine::{command::Precondition, key::KeyId};

    #[test]
    fn urgent_commands_share_a_bounded_reserve_until_there_is_room() {
        let disk = Disk::new(PathBuf::new(), Environment::System, 0, Shortage::default());
        let revoke = Command::RevokeKey { id: KeyId([1; 10]), precondition: Precondition::Any };
        assert!(!disk.admits(true, &Command::Nothing, 1));
        let accepted = (0..100_000).take_while(|_| disk.admits(true, &revoke, 100)).count();
        assert!((20_000..30_000).contains(&accepted), "{accepted}");
        assert!(disk.admits(false, &Command::Nothing, 1) && disk.admits(true, &revoke, 100));
    }
}
