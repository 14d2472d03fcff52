//! Whether a starting node has learned the addresses and the health of its targets.

use super::GatewayHandle;
use std::sync::atomic::Ordering::Relaxed;

/// How long after its start a node may wait for that. A check that gets no response fails after 2 s by default.
pub(super) const LEARNING_MAX_US: u64 = 3_000_000;

impl GatewayHandle {
    /// Whether the first lookups and health checks have ended, or have had their time. Once true, it stays true: a target
    /// that is added later must not take the node out of service.
    #[must_use]
    pub fn knows_targets(&self) -> bool {
        let shared = &self.running().shared;
        let knows = shared.clock.boot_us() >= shared.learns_until_us.load(Relaxed)
            || shared.published.load().targets.iter().all(|of| of.are_known());
        if knows {
            shared.learns_until_us.store(0, Relaxed);
        }
        knows
    }
}
