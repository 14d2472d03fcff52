//! Makes overrides and grants expire on time, and periods of the usage ledger end. Any log entry sees to some of that, but
//! an idle cluster writes none. Its nodes would go on spending the shares that an override gave them, and no record
//! or summary of suspensions would be written.

use super::{propose, runner::LeaderJob};
use machine::Command;
use pki::enrol::Registrar;
use raft::Fence;
use std::time::Duration;
use tokio::time::sleep;

/// How often the leader checks for an expiry.
const TICK: Duration = Duration::from_millis(250);
/// The pause between two entries while more have expired than one entry removes.
const BACKLOG_PAUSE: Duration = Duration::from_millis(10);

/// Writes an entry whenever an adjustment has expired, a period has ended or a summary is due.
#[derive(Clone)]
pub(super) struct AdjustmentExpiry(pub(super) Registrar);

impl LeaderJob for AdjustmentExpiry {
    const NAME: &'static str = "adjustment_expiry";

    async fn lead(self) {
        loop {
            let raft = self.0.raft();
            let (has_expired, has_ended) = {
                let (state, now) = (raft.state(), raft.time().wall);
                let has_expired = state.registry.adjustments.next_end().is_some_and(|end| end <= now);
                (has_expired || state.suspension_notices.is_summary_due(now), state.buckets.ledger.is_due(now))
            };
            // The second changes nothing. `Command::Nothing` would replace the state that the canary compares.
            let command = if has_ended { Command::ClosePeriods } else { Command::ForgetUsageNotices { below: 0 } };
            let has_written = (has_expired || has_ended) && propose(&self.0, command, Fence::None).await.is_ok();
            sleep(if has_written { BACKLOG_PAUSE } else { TICK }).await;
        }
    }
}
