//! Measures the time that this node spends on cluster-wide limits. Nothing here judges it, and no request is measured:
//! the cost is one update for each log entry and for each pass of the refresher.

use crate::types::lock;
use machine::{Name, allowance::Acquire};
use std::{collections::BTreeMap, sync::Mutex, time::Duration};

/// What a node has done for limits since the last [`crate::Handle::take_limit_work`]. Times are elapsed times, so they
/// include waits for a core.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LimitWork {
    /// The log entries with allowance requests that it wrote as the leader.
    pub entries: LimitBatches,
    /// The time in which it applied those requests.
    pub applying: Duration,
    /// The rest of the time that those entries took: syncs, replication and queues.
    pub committing: Duration,
    /// Its own requests to the leader.
    pub requests: LimitBatches,
    /// The time in which it built them.
    pub collecting: Duration,
    /// The time for which it then held back its next request, so that workers can use the slots.
    pub resting: Duration,
    /// The time in which it booked the replies.
    pub accepting: Duration,
}

/// Log entries or allowance requests, and what they contained.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LimitBatches {
    /// Their number.
    pub count: u32,
    /// Their wants and reports, by limit. A want counts for each of its limits.
    pub items: BTreeMap<Name, u64>,
}

/// How long an entry with allowance requests took.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EntryTimes {
    /// From the append to the outcome.
    pub(crate) total: Duration,
    pub(crate) applying: Duration,
    /// The encoded size of its allowance requests, and of its proposals.
    pub(crate) acquire_bytes: usize,
    pub(crate) proposal_bytes: usize,
}

/// Sums up a [`LimitWork`].
#[derive(Debug, Default)]
pub(crate) struct LimitWorkMeter(Mutex<LimitWork>);

impl LimitWorkMeter {
    /// Records an entry that this node wrote. Its time is divided by size, so that a large admin write in the same
    /// entry does not count as work for limits.
    #[expect(clippy::cast_precision_loss, reason = "an entry has a few megabytes")]
    pub(crate) fn entry(&self, acquires: &[Acquire], times: EntryTimes) {
        let share = times.acquire_bytes as f64 / times.acquire_bytes.saturating_add(times.proposal_bytes).max(1) as f64;
        let committing = times.total.saturating_sub(times.applying);
        let mut work = lock(&self.0);
        work.entries.add(acquires);
        work.applying = work.applying.saturating_add(times.applying.mul_f64(share));
        work.committing = work.committing.saturating_add(committing.mul_f64(share));
    }

    /// Records a pass of the refresher that built a request, and the rest that follows it.
    pub(crate) fn collected(&self, acquire: &Acquire, took: Duration, rest: Duration) {
        let mut work = lock(&self.0);
        work.requests.add(std::slice::from_ref(acquire));
        work.collecting = work.collecting.saturating_add(took);
        work.resting = work.resting.saturating_add(rest);
    }

    pub(crate) fn accepted(&self, took: Duration) {
        let mut work = lock(&self.0);
        work.accepting = work.accepting.saturating_add(took);
    }

    pub(crate) fn take(&self) -> LimitWork {
        std::mem::take(&mut *lock(&self.0))
    }
}

impl LimitBatches {
    fn add(&mut self, acquires: &[Acquire]) {
        self.count = self.count.saturating_add(1);
        for acquire in acquires {
            let wanted = acquire.wants.iter().flat_map(|want| &want.parts).map(|part| &part.bucket);
            for bucket in wanted.chain(acquire.reports.iter().map(|(bucket, _)| bucket)) {
                if let Some(items) = self.items.get_mut(&bucket.limit) {
                    *items = items.saturating_add(1);
                } else {
                    self.items.insert(bucket.limit.clone(), 1);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::{
        allowance::{BucketId, Part, Want},
        bucket::BucketReport,
    };

    fn bucket(limit: &str) -> BucketId {
        BucketId { limit: Name::new(limit).unwrap(), subject: b"alice".as_slice().into() }
    }

    #[test]
    fn items_count_by_limit_and_an_admin_write_keeps_its_share_of_the_time() {
        let parts = ["rate", "quota"].map(|limit| Part { bucket: bucket(limit), cost: 1 }).to_vec();
        let (reports, wants) =
            (vec![(bucket("rate"), BucketReport::NoShare)], vec![Want { parts, waiting: 1, ahead: 0 }]);
        let acquires = [Acquire { node: 1, incarnation: 1, request: 1, reports, wants }];
        let (meter, seconds) = (LimitWorkMeter::default(), Duration::from_secs);
        let plain = EntryTimes { total: seconds(3), applying: seconds(1), acquire_bytes: 100, proposal_bytes: 0 };
        meter.entry(&acquires, plain);
        meter.entry(&acquires, EntryTimes { total: seconds(12), applying: seconds(8), proposal_bytes: 300, ..plain });

        let work = meter.take();
        assert_eq!(work.entries.items, BTreeMap::from([(bucket("quota").limit, 2), (bucket("rate").limit, 4)]));
        assert_eq!((work.entries.count, work.applying, work.committing), (2, seconds(3), seconds(3)));
        assert_eq!(meter.take(), LimitWork::default());
    }
}
