//! The queue of allowance requests (acquires) waiting for a log entry. It holds one request per node. A newer request
//! replaces a queued one, because the node has abandoned the older one.

use super::BatchError;
use crate::types::lock;
use machine::{
    allowance::{Acquire, AcquireReply},
    cap::ACQUIRES_PER_ENTRY_MAX,
    member::NodeId,
};
use std::{collections::BTreeMap, sync::Mutex};
use tokio::sync::{Notify, oneshot};

/// Maximum size of one node's request, and of all requests in one entry. Together with the entry's proposals, this
/// stays within the message size of the peer protocol.
pub(crate) const ACQUIRE_BYTES_MAX: usize = 15 * 1024 * 1024;

/// A queued request.
pub(super) struct QueuedAcquire {
    pub(super) acquire: Acquire,
    pub(super) bytes: usize,
    pub(super) answer: oneshot::Sender<Result<AcquireReply, BatchError>>,
}

/// The queued allowance requests, by node.
#[derive(Default)]
pub(super) struct AcquireQueue {
    waiting: Mutex<BTreeMap<NodeId, QueuedAcquire>>,
    arrived: Notify,
}

impl AcquireQueue {
    /// Queues a request for the next entry.
    pub(super) fn put(&self, acquire: Acquire, bytes: usize) -> oneshot::Receiver<Result<AcquireReply, BatchError>> {
        let (answer, wait) = oneshot::channel();
        lock(&self.waiting).insert(acquire.node, QueuedAcquire { acquire, bytes, answer });
        self.arrived.notify_one();
        wait
    }

    /// Resolves when the queue is not empty.
    pub(super) async fn arrived(&self) {
        while lock(&self.waiting).is_empty() {
            self.arrived.notified().await;
        }
    }

    /// Takes as many requests as fit into one entry. The rest stay queued for the next.
    pub(super) fn take(&self) -> Vec<QueuedAcquire> {
        let mut waiting = lock(&self.waiting);
        waiting.retain(|_, asking| !asking.answer.is_closed());
        let mut bytes = 0_usize;
        let mut fits = |asking: &QueuedAcquire| {
            bytes = bytes.saturating_add(asking.bytes);
            bytes <= ACQUIRE_BYTES_MAX
        };
        let taken = waiting.values().take(ACQUIRES_PER_ENTRY_MAX).take_while(|asking| fits(asking)).count();
        let rest = waiting.keys().nth(taken).copied().map(|first| waiting.split_off(&first));
        std::mem::replace(&mut *waiting, rest.unwrap_or_default()).into_values().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    fn request(node: NodeId, request: u64) -> Acquire {
        Acquire { node, incarnation: 1, request, reports: Vec::new(), wants: Vec::new() }
    }

    #[test]
    fn a_newer_request_replaces_the_queued_one_of_its_node() {
        let asked = AcquireQueue::default();
        assert!(asked.arrived().now_or_never().is_none());
        let mut old = asked.put(request(1, 7), 10);
        let _new = asked.put(request(1, 8), 10);
        let _other = asked.put(request(2, 3), 10);
        drop(asked.put(request(3, 5), 10));
        assert!(asked.arrived().now_or_never().is_some());
        assert!(old.try_recv().is_err());
        let taken: Vec<_> = asked.take().into_iter().map(|asking| asking.acquire.request).collect();
        assert_eq!(taken, [8, 3], "one for each node that still waits");
        assert!(asked.arrived().now_or_never().is_none() && asked.take().is_empty());
    }

    #[test]
    fn acquires_beyond_the_byte_limit_go_into_the_next_entry() {
        let asked = AcquireQueue::default();
        let _waits: Vec<_> = (1..=4).map(|node| asked.put(request(node, 1), ACQUIRE_BYTES_MAX / 2)).collect();
        let nodes = || asked.take().into_iter().map(|asking| asking.acquire.node).collect::<Vec<_>>();
        assert_eq!([nodes(), nodes(), nodes()], [vec![1, 2], vec![3, 4], vec![]]);
    }
}
