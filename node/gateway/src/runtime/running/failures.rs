//! What the node asks of the workers' records of failed requests: a search, erasures, and to outlast the process.

use super::GatewayHandle;
use crate::state::failures::{FailureFilter, FailureReport, WorkerFailures, record_us, saved};
use machine::{State, Wall};

impl GatewayHandle {
    /// Searches this node's record of requests that were rejected or failed.
    #[must_use]
    pub fn failures(&self, filter: FailureFilter<'_>) -> FailureReport {
        let clock = &self.running().shared.clock;
        let now = (record_us(clock.boot_us()), clock.time().wall);
        FailureReport::search(self.failure_records().into_iter(), filter, now)
    }

    /// Drops the failed requests of the consumers that this state shows to be erased.
    pub fn forget_erased(&self, state: &State) {
        self.failure_records().into_iter().for_each(|record| record.forget_erased(state));
    }

    /// The record as bytes, for [`Self::restore_failures`] in the node's next process. Blocks.
    ///
    /// # Errors
    /// If an entry cannot be encoded.
    pub fn save_failures(&self, state: &State) -> serde_json::Result<Vec<u8>> {
        saved::save(&self.failure_records(), state, self.presumed_now())
    }

    /// Adds the record of the node's previous process. Call it before the first [`Self::forget_erased`]. Blocks.
    ///
    /// # Errors
    /// If the bytes are not such a record. Nothing is added then.
    pub fn restore_failures(&self, bytes: &[u8], state: &State) -> serde_json::Result<()> {
        saved::restore(&self.failure_records(), bytes, state, self.presumed_now())
    }

    fn failure_records(&self) -> Vec<&WorkerFailures> {
        self.running().workers.iter().map(|worker| &worker.failures).collect()
    }

    /// The record's clock and the presumed date. The cluster's own date does not yet include a downtime of all nodes.
    fn presumed_now(&self) -> (u64, Wall) {
        let clock = &self.running().shared.clock;
        (record_us(clock.boot_us()), clock.presumed())
    }
}
