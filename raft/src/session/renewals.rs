//! Limits how often a session renews its member's lease. A member reports on every change, and a quorum round for each
//! report would be too expensive.

use std::time::Duration;
use tokio::time::Instant;

/// When a session last tried to renew its lease.
#[derive(Debug, Default)]
pub(crate) struct Renewals {
    tried: Option<Instant>,
}

impl Renewals {
    /// Whether a member that just reported is due for a renewal. If so, records the attempt.
    pub(crate) fn is_due(&mut self, report: Duration) -> bool {
        if self.tried.is_some_and(|tried| tried.elapsed() < pause(report)) {
            return false;
        }
        self.tried = Some(Instant::now());
        true
    }
}

/// Minimum interval between renewals. Well below the interval of periodic reports, each of which must renew.
fn pause(report: Duration) -> Duration {
    report / 2
}
