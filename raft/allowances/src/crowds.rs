//! The workers' door to the implicit shares of rates with a crowd. It takes no lock that the refresher holds.

use crate::{Allowances, CrowdSettings, ImplicitTokens, lock};
use machine::Name;

impl Allowances {
    /// Replaces the thresholds of a crowd, for simulations and tests.
    pub fn set_crowd_settings(&self, settings: CrowdSettings) {
        lock(&self.inner).tokens.set_crowd_settings(settings);
    }

    /// Whether this node holds a share of every subject of a rate that has no bucket.
    #[must_use]
    pub fn has_seat(&self, limit: &Name) -> bool {
        self.implicit.has_seat(limit)
    }

    /// Spends `cost` tokens of a subject's implicit share. `None` if the request must use the subject's slot.
    #[must_use]
    pub fn take_implicit(&self, limit: &Name, subject: &[u8], cost: u64) -> Option<ImplicitTokens> {
        self.implicit.take(limit, subject, cost, || self.clock.boot_us())
    }

    /// The tokens that a subject's implicit share on this node lacks; `None` if the node has no seat of the limit.
    #[must_use]
    pub fn implicit_use(&self, limit: &Name, subject: &[u8]) -> Option<u64> {
        self.implicit.used(limit, subject, self.clock.boot_us())
    }
}
