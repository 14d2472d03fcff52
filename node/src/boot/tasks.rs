//! The owner of a node's background tasks.

use tokio_util::task::AbortOnDropHandle;

/// Background tasks, aborted when the node stops.
#[derive(Default)]
pub(super) struct Tasks(Vec<AbortOnDropHandle<()>>);

impl Tasks {
    pub(super) fn add(&mut self, task: tokio::task::JoinHandle<()>) {
        self.0.push(AbortOnDropHandle::new(task));
    }
}
