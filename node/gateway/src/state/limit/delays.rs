//! The requests that one rate with `delay_max` delays on this node. Each subject has a queue, in which only the first
//! request asks for tokens. A queue holds no tokens: it only keeps the order, and estimates the wait.

use parking_lot::Mutex;
use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A node delays at most this part of its `requests_max`, so that other requests always have room.
const DELAYED_PART: usize = 4;

/// The queues of one limit. The workers of a node share them.
#[derive(Default)]
pub(crate) struct DelayQueues {
    /// Changes only under the lock. While it is 0, requests do not take the lock.
    delayed: AtomicUsize,
    by_subject: Mutex<HashMap<Box<[u8]>, DelayQueue>>,
}

struct DelayQueue {
    requests: usize,
    /// When the first request asks again, by the boot clock.
    due_us: u64,
    /// How long the tokens of all its requests take to refill.
    refill_us: u64,
    /// The first request has the only permit. The others get it in the order of their arrival.
    first: Arc<Semaphore>,
}

/// A request's entry in a queue. Dropping it leaves the queue.
pub(crate) struct DelayTicket<'q> {
    queues: &'q DelayQueues,
    of_node: &'q AtomicUsize,
    subject: Box<[u8]>,
    refill_us: u64,
    first: Arc<Semaphore>,
    permit: Option<OwnedSemaphorePermit>,
}

impl DelayQueues {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.delayed.load(Relaxed) == 0
    }

    /// How long a further request would wait for those ahead of it. `None` if the subject has no queue.
    pub(crate) fn wait_us(&self, subject: &[u8], now_us: u64) -> Option<u64> {
        let queues = self.by_subject.lock();
        queues.get(subject).map(|queue| queue.due_us.saturating_sub(now_us).saturating_add(queue.refill_us))
    }

    /// Adds a request whose tokens take `refill_us` to refill. `of_node` counts the delayed requests of all limits.
    /// `None` unless the node has more room left than the subject has taken, so that no subject takes it all.
    pub(crate) fn join<'q>(
        &'q self,
        subject: &[u8],
        refill_us: u64,
        (of_node, requests_max): (&'q AtomicUsize, usize),
    ) -> Option<DelayTicket<'q>> {
        let mut queues = self.by_subject.lock();
        let own = queues.get(subject).map_or(0, |queue| queue.requests);
        let enter = |all: usize| (all + own < requests_max.div_ceil(DELAYED_PART)).then_some(all + 1);
        of_node.try_update(Relaxed, Relaxed, enter).ok()?;
        self.delayed.fetch_add(1, Relaxed);
        let empty = || DelayQueue { requests: 0, due_us: 0, refill_us: 0, first: Arc::new(Semaphore::new(1)) };
        let queue = queues.entry(subject.into()).or_insert_with(empty);
        queue.requests += 1;
        queue.refill_us = queue.refill_us.saturating_add(refill_us);
        let first = Arc::clone(&queue.first);
        Some(DelayTicket { queues: self, of_node, subject: subject.into(), refill_us, first, permit: None })
    }
}

impl DelayTicket<'_> {
    /// Waits until the request is the first of its queue.
    pub(crate) async fn become_first(&mut self) {
        if self.permit.is_none() {
            self.permit = Arc::clone(&self.first).acquire_owned().await.ok();
        }
    }

    /// Notes when the first request asks again.
    pub(crate) fn set_due(&self, due_us: u64) {
        self.queues.by_subject.lock().get_mut(&self.subject).into_iter().for_each(|queue| queue.due_us = due_us);
    }
}

impl Drop for DelayTicket<'_> {
    fn drop(&mut self) {
        let mut queues = self.queues.by_subject.lock();
        self.queues.delayed.fetch_sub(1, Relaxed);
        self.of_node.fetch_sub(1, Relaxed);
        let Some(queue) = queues.get_mut(&self.subject) else { return };
        queue.requests -= 1;
        queue.refill_us = queue.refill_us.saturating_sub(self.refill_us);
        if queue.requests == 0 {
            queues.remove(&self.subject);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_delays_a_bounded_number_of_requests_and_no_subject_takes_them_all() {
        let (queues, others, of_node) = (DelayQueues::default(), DelayQueues::default(), AtomicUsize::new(0));
        let mut tickets = Vec::from_iter(std::iter::from_fn(|| queues.join(b"a", 10, (&of_node, 400))));
        assert_eq!(tickets.len(), 50);
        let rest = Vec::from_iter((0..=u8::MAX).map_while(|subject| others.join(&[subject], 10, (&of_node, 400))));
        assert_eq!(rest.len(), 50);
        drop(rest);
        tickets.truncate(3);
        tickets[0].set_due(107);
        assert_eq!((queues.wait_us(b"a", 100), queues.wait_us(b"b", 100)), (Some(37), None));
        drop(tickets);
        assert!(of_node.load(Relaxed) == 0 && queues.is_empty() && queues.by_subject.lock().is_empty());
    }
}
