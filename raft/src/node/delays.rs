//! This node's own measurements: how long its link and its disk take, and how well its leader serves it.

use super::Node;
use crate::{
    adapt::log::RaftLog,
    session::service::{LeaseService, ServiceLevel},
    timing::Delays,
    types::lock,
};
use std::{
    sync::{Arc, MutexGuard},
    time::Duration,
};

/// How often a disk that was slow is measured again.
const REMEASURE_INTERVAL: Duration = Duration::from_secs(1);

impl Node {
    pub(crate) fn service(&self) -> MutexGuard<'_, LeaseService> {
        lock(&self.service)
    }

    pub(crate) fn service_level(&self) -> ServiceLevel {
        self.service().level(&self.timing, self.clock.boot_us())
    }

    pub(crate) fn delays(&self) -> Delays {
        let (syncs, running) = lock(&self.log).as_ref().map(RaftLog::sync_times).unwrap_or_default();
        // A disk that hangs completes no sync that could be counted.
        let hanging = Some(running).filter(|running| *running > self.timing.lease);
        Delays { round_trip: self.service().round_trip(), sync: syncs.median().max(hanging) }
    }
}

/// Syncs the log while one of its last syncs was slow. An idle cluster writes little, and would go by old figures for
/// minutes after the disk has become slow or has recovered.
pub(super) async fn remeasure_slow_disk(node: Arc<Node>) {
    loop {
        tokio::time::sleep(REMEASURE_INTERVAL).await;
        let is_due = |log: &&RaftLog| log.sync_times().0.longest() > node.timing.room().sync / 4;
        let synced = lock(&node.log).as_ref().filter(is_due).filter(|_| !node.disk.is_short()).map(RaftLog::sync);
        // A log that has failed stops the node.
        if let Some(synced) = synced
            && synced.await.is_err()
        {
            return;
        }
    }
}
