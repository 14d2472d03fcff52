//! Decides which usage notice is sent next. It reads no clock and sends nothing.
//!
//! Each notice has its own backoff, so one that the webhook rejects delays no other. The first attempts of one bucket
//! are made one at a time and in order, so a receiver that accepts them sees 80 % before 100 %. A retry can arrive
//! after a later notice.
//!
//! The replicated state bounds the queue: a notice that has left the state is dropped when its turn comes.

use machine::allowance::BucketId;
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::Instant;

/// Maximum attempts in flight.
const ATTEMPTS_MAX: usize = 8;
/// Maximum retries among them. Notices on which the webhook hangs must leave room for new ones.
const RETRIES_MAX: usize = 4;

/// The notices that this leader has not delivered yet, by number.
#[derive(Default)]
pub(super) struct DeliveryQueue {
    /// The notices whose first attempt has not ended, for each bucket.
    untried: BTreeMap<BucketId, BTreeSet<u64>>,
    /// The oldest untried notice of each bucket that has no first attempt in flight.
    ready: BTreeMap<u64, BucketId>,
    /// Ready notices are taken from both ends in turn. A backlog that the webhook rejects, such as the one that a new
    /// leader finds, then does not delay a new notice.
    takes_newest: bool,
    /// The number of failures of each notice that waits for a retry, by when that is due.
    retries: BTreeMap<(Instant, u64), u32>,
    first_attempts_in_flight: usize,
    retries_in_flight: usize,
}

/// One attempt to deliver a notice. It must be passed to [`DeliveryQueue::finish`].
#[derive(Debug)]
pub(super) struct DeliveryAttempt {
    pub(super) number: u64,
    pub(super) earlier_failures: u32,
    /// Set for a first attempt: the bucket whose later notices wait for it.
    blocks: Option<BucketId>,
}

impl DeliveryQueue {
    /// Adds a notice. Numbers must ascend.
    pub(super) fn add(&mut self, number: u64, bucket: &BucketId) {
        let untried = self.untried.entry(bucket.clone()).or_default();
        if untried.is_empty() {
            self.ready.insert(number, bucket.clone());
        }
        untried.insert(number);
    }

    /// The next attempt, if one is due and there is room for it.
    pub(super) fn start(&mut self, now: Instant) -> Option<DeliveryAttempt> {
        if self.first_attempts_in_flight + self.retries_in_flight >= ATTEMPTS_MAX {
            return None;
        }
        if self.retries_in_flight < RETRIES_MAX
            && let Some(due) = self.retries.first_entry().filter(|first| first.key().0 <= now)
        {
            let ((_, number), earlier_failures) = due.remove_entry();
            self.retries_in_flight += 1;
            return Some(DeliveryAttempt { number, earlier_failures, blocks: None });
        }
        let (number, bucket) = if self.takes_newest { self.ready.pop_last() } else { self.ready.pop_first() }?;
        self.takes_newest = !self.takes_newest;
        self.first_attempts_in_flight += 1;
        Some(DeliveryAttempt { number, earlier_failures: 0, blocks: Some(bucket) })
    }

    /// Ends an attempt. `retry_at` is `None` if the notice was delivered or has expired.
    pub(super) fn finish(&mut self, attempt: DeliveryAttempt, retry_at: Option<Instant>) {
        let DeliveryAttempt { number, earlier_failures, blocks } = attempt;
        self.retries.extend(retry_at.map(|at| ((at, number), earlier_failures.saturating_add(1))));
        let Some(bucket) = blocks else {
            self.retries_in_flight = self.retries_in_flight.saturating_sub(1);
            return;
        };
        self.first_attempts_in_flight = self.first_attempts_in_flight.saturating_sub(1);
        let mut untried = self.untried.remove(&bucket).unwrap_or_default();
        untried.remove(&number);
        if let Some(next) = untried.first() {
            self.ready.insert(*next, bucket.clone());
            self.untried.insert(bucket, untried);
        }
    }

    /// Whether any notice has failed and is not delivered yet.
    pub(super) fn is_retrying(&self) -> bool {
        self.retries_in_flight > 0 || !self.retries.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::Name;
    use std::{iter, time::Duration};

    fn bucket(subject: u64) -> BucketId {
        BucketId { limit: Name::new("monthly").unwrap(), subject: subject.to_string().as_bytes().into() }
    }

    fn start_all(queue: &mut DeliveryQueue, now: Instant) -> Vec<DeliveryAttempt> {
        iter::from_fn(|| queue.start(now)).collect()
    }

    fn numbers(attempts: &[DeliveryAttempt]) -> Vec<u64> {
        attempts.iter().map(|attempt| attempt.number).collect()
    }

    #[test]
    fn a_buckets_next_notice_waits_for_the_first_attempt_but_not_for_its_retry() {
        let (mut queue, now) = (DeliveryQueue::default(), Instant::now());
        let later = now + Duration::from_secs(5);
        for (number, subject) in [(0, 7), (1, 7), (2, 8)] {
            queue.add(number, &bucket(subject));
        }
        let mut first = start_all(&mut queue, now);
        assert_eq!(numbers(&first), [0, 2]);
        queue.add(3, &bucket(8));
        queue.finish(first.remove(0), Some(later));
        assert_eq!(numbers(&start_all(&mut queue, now)), [1]);
        let retry = queue.start(later).unwrap();
        assert_eq!((retry.number, retry.earlier_failures, queue.is_retrying()), (0, 1, true));
        queue.finish(retry, None);
        assert!(!queue.is_retrying() && queue.start(later).is_none());
    }

    #[test]
    fn neither_retries_nor_a_backlog_keep_a_new_notice_waiting() {
        let (mut queue, now) = (DeliveryQueue::default(), Instant::now());
        (0..100).for_each(|number| queue.add(number, &bucket(number)));
        let first = start_all(&mut queue, now);
        assert_eq!(numbers(&first), [0, 99, 1, 98, 2, 97, 3, 96]);
        first.into_iter().for_each(|attempt| queue.finish(attempt, Some(now)));
        queue.add(100, &bucket(100));
        assert_eq!(numbers(&start_all(&mut queue, now)), [0, 1, 2, 3, 4, 100, 5, 95]);
    }
}
