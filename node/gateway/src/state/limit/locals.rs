//! The buckets of one limit with `scope: node`, by subject. The workers of this node share them, and the cluster is not
//! involved. Their number is bounded, and subjects beyond the bound share one overflow bucket. A bucket that has
//! refilled is dropped, because an absent bucket counts as full.

use super::local::{LocalBucket, Now, RemainingTokens};
use machine::limit::Rule;
use parking_lot::Mutex;
use std::{
    collections::{HashMap, hash_map::RandomState},
    hash::BuildHasher,
    sync::atomic::{AtomicUsize, Ordering},
};

/// The number of shards, each with its own lock, so that workers rarely contend.
const SHARDS: usize = 16;
/// After a sweep, requests do not sweep that shard again for this long per remaining bucket: 0.6 s with 100,000
/// subjects. A flood of new subjects thus spends a small, fixed share of the time on sweeps.
const SWEEP_PAUSE_US: u64 = 100;

/// The buckets of one limit on this node.
pub(crate) struct LocalBuckets {
    subjects_max: usize,
    subjects: AtomicUsize,
    hasher: RandomState,
    shards: [Mutex<BucketShard>; SHARDS],
    /// The bucket shared by subjects beyond `subjects_max`.
    overflow: Mutex<Option<LocalBucket>>,
    next_sweep: AtomicUsize,
}

#[derive(Default)]
struct BucketShard {
    buckets: HashMap<Box<[u8]>, LocalBucket>,
    /// The earliest time at which a request may sweep this shard to make room.
    sweep_from_us: u64,
}

/// A successful reservation, with the remaining tokens.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reserved {
    /// Whether the tokens came from the overflow bucket.
    pub(crate) is_overflow: bool,
    pub(crate) left: RemainingTokens,
}

/// A failed reservation: the bucket has too few tokens.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UsedUp {
    pub(crate) retry_us: u64,
    pub(crate) left: RemainingTokens,
}

impl LocalBuckets {
    pub(crate) fn new(subjects_max: u32) -> Self {
        Self {
            subjects_max: usize::try_from(subjects_max).unwrap_or(usize::MAX),
            subjects: AtomicUsize::new(0),
            hasher: RandomState::new(),
            shards: Default::default(),
            overflow: Mutex::default(),
            next_sweep: AtomicUsize::new(0),
        }
    }

    /// Spends tokens if `without_retry` is set, otherwise reserves them until [`Self::settle`].
    pub(crate) fn reserve(
        &self,
        rule: Rule,
        subject: &[u8],
        cost: u64,
        now: Now,
        without_retry: bool,
    ) -> Result<Reserved, UsedUp> {
        let take = |bucket: &mut LocalBucket, is_overflow: bool| {
            let reserved = bucket.reserve(rule, cost, now);
            if reserved.is_ok() && without_retry {
                bucket.settle(cost, cost, now);
            }
            let left = bucket.left(now);
            reserved.map(|()| Reserved { is_overflow, left }).map_err(|retry_us| UsedUp { retry_us, left })
        };
        let mut shard = self.shard(subject).lock();
        if let Some(bucket) = shard.buckets.get_mut(subject) {
            return take(bucket, false);
        }
        if self.subjects.load(Ordering::Relaxed) >= self.subjects_max && now.us >= shard.sweep_from_us {
            self.sweep_shard(&mut shard, now);
        }
        if self.subjects.load(Ordering::Relaxed) >= self.subjects_max {
            drop(shard);
            let mut overflow = self.overflow.lock();
            return take(overflow.get_or_insert_with(|| LocalBucket::full(rule, now)), true);
        }
        self.subjects.fetch_add(1, Ordering::Relaxed);
        take(shard.buckets.entry(subject.into()).or_insert_with(|| LocalBucket::full(rule, now)), false)
    }

    /// Settles a reservation of `cost` tokens, of which `spent` were used: see [`LocalBucket::settle`].
    pub(crate) fn settle(&self, subject: &[u8], is_overflow: bool, cost: u64, spent: u64, now: Now) {
        if is_overflow {
            if let Some(bucket) = self.overflow.lock().as_mut() {
                bucket.settle(cost, spent, now);
            }
        } else if let Some(bucket) = self.shard(subject).lock().buckets.get_mut(subject) {
            bucket.settle(cost, spent, now);
        }
    }

    /// The remaining tokens of a subject.
    pub(crate) fn left(&self, rule: Rule, subject: &[u8], now: Now) -> RemainingTokens {
        let mut shard = self.shard(subject).lock();
        shard.buckets.get_mut(subject).map_or_else(|| LocalBucket::full(rule, now).left(now), |bucket| bucket.left(now))
    }

    /// Forgets the use of some subjects. The overflow bucket has the subject `None`.
    pub(crate) fn restart(&self, is_meant: impl Fn(Option<&[u8]>) -> bool) {
        for shard in &self.shards {
            let mut shard = shard.lock();
            shard
                .buckets
                .iter_mut()
                .filter(|(subject, _)| is_meant(Some(subject)))
                .for_each(|(_, bucket)| bucket.restart());
        }
        self.overflow.lock().iter_mut().filter(|_| is_meant(None)).for_each(LocalBucket::restart);
    }

    /// Drops the buckets that have refilled from the next shard. 16 calls cover all shards.
    pub(crate) fn sweep(&self, now: Now) {
        let turn = self.next_sweep.fetch_add(1, Ordering::Relaxed) % SHARDS;
        if let Some(shard) = self.shards.get(turn) {
            self.sweep_shard(&mut shard.lock(), now);
        }
    }

    fn sweep_shard(&self, shard: &mut BucketShard, now: Now) {
        let buckets = &mut shard.buckets;
        let before = buckets.len();
        buckets.retain(|_, bucket| !bucket.is_absent(now));
        self.subjects.fetch_sub(before - buckets.len(), Ordering::Relaxed);
        if buckets.capacity() / 4 > buckets.len() {
            buckets.shrink_to(buckets.len() * 2);
        }
        shard.sweep_from_us = now.us.saturating_add(SWEEP_PAUSE_US.saturating_mul(buckets.len() as u64));
    }

    #[expect(clippy::cast_possible_truncation, reason = "which of the bits are taken does not matter")]
    #[expect(clippy::indexing_slicing, reason = "a remainder is below what it was divided by")]
    fn shard(&self, subject: &[u8]) -> &Mutex<BucketShard> {
        &self.shards[self.hasher.hash_one(subject) as usize % SHARDS]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::limit::Rate;

    const RULE: Rule = Rule::Rate(Rate { tokens: 1, period_us: 1_000_000, burst: 2 });

    fn at(us: u64) -> Now {
        Now { us, ..Now::default() }
    }

    fn take(buckets: &LocalBuckets, subject: &str, us: u64) -> Result<Reserved, UsedUp> {
        buckets.reserve(RULE, subject.as_bytes(), 1, at(us), true)
    }

    #[test]
    fn subjects_over_the_cap_share_an_overflow_bucket() {
        let buckets = LocalBuckets::new(2);
        for subject in ["a", "b"] {
            assert!(!take(&buckets, subject, 0).unwrap().is_overflow);
            assert_eq!(take(&buckets, subject, 0).unwrap().left.tokens, 0);
            assert!(take(&buckets, subject, 0).is_err());
        }
        assert!(take(&buckets, "c", 0).unwrap().is_overflow);
        assert!(take(&buckets, "d", 0).unwrap().is_overflow);
        assert!(take(&buckets, "e", 0).is_err(), "they share one");
        // Refilled buckets free their capacity, at the latest when their shard is swept.
        for _ in 0..SHARDS {
            buckets.sweep(at(2_000_000));
        }
        assert!(!take(&buckets, "e", 2_000_000).unwrap().is_overflow);
        assert_eq!(buckets.subjects.load(Ordering::Relaxed), 1);
    }

    #[test]
    fn unknown_subjects_do_not_sweep_a_large_shard_on_every_request() {
        let buckets = LocalBuckets::new(1_600);
        for number in 0..1_600 {
            take(&buckets, &number.to_string(), 0).unwrap();
        }
        assert!(take(&buckets, "new", 999_999).unwrap().is_overflow);
        // All buckets have refilled now, so another sweep would make room.
        assert!(take(&buckets, "new", 1_000_000).unwrap().is_overflow);
        assert!(!take(&buckets, "new", 1_200_000).unwrap().is_overflow);
    }

    #[test]
    fn a_refund_goes_to_the_bucket_that_was_charged() {
        let buckets = LocalBuckets::new(1);
        for (subject, is_overflow) in [("a", false), ("b", true)] {
            let reserved = buckets.reserve(RULE, subject.as_bytes(), 2, at(0), false).unwrap();
            assert_eq!(reserved.is_overflow, is_overflow);
            assert!(take(&buckets, subject, 0).is_err());
            for _ in 0..SHARDS {
                buckets.sweep(at(60_000_000));
            }
            buckets.settle(subject.as_bytes(), is_overflow, 2, 0, at(0));
            assert!(take(&buckets, subject, 0).is_ok());
        }
        assert_eq!(buckets.left(RULE, b"a", at(0)).tokens, 1);
        assert_eq!(buckets.left(RULE, b"a", at(120_000_000)).tokens, 2, "as it is by now");
        assert_eq!(buckets.left(RULE, b"unknown", at(0)).tokens, 2);
    }

    #[test]
    fn concurrent_workers_admit_exactly_the_burst() {
        let buckets = LocalBuckets::new(10);
        let rule = Rule::Rate(Rate { tokens: 1, period_us: 60_000_000, burst: 1_000 });
        let admitted = AtomicUsize::new(0);
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    for _ in 0..500 {
                        if buckets.reserve(rule, b"a", 1, at(0), true).is_ok() {
                            admitted.fetch_add(1, Ordering::Relaxed);
                        }
                    }
                });
            }
        });
        assert_eq!(admitted.load(Ordering::Relaxed), 1_000);
    }
}
