//! Bounds how many subjects of a limit are in use on this node, if clients choose their subject (`per: ip`, `per:
//! header:…`). Otherwise a client that keeps sending new values could fill the cluster with buckets. Subjects that get
//! no permit share an overflow bucket. If the limit also counts by consumer, key or attribute, each consumer has its own
//! bound, so that its invented subjects displace no other consumer.
//!
//! The light callers of a crowd or a quota have no cached slot that could hold a permit. They are tracked by a hash, for as long as a slot
//! would be cached.

use machine::{Registry, plan::ConsumerPart};
use parking_lot::Mutex;
use resources::{document::Per, subject};
use std::{collections::HashMap, hash::BuildHasher as _, sync::Arc};

/// The subjects of all consumers together, unless `max_subjects` is larger. Beyond it, only a consumer's first subject gets
/// a permit. Without it, the node's slots would run out, and requests under every limit would get 503.
const ALL_CONSUMERS_MAX: usize = 100_000;

/// A tracked subject counts for one to two such periods after its last request.
const TRACKED_US: u64 = 5_000_000;

/// The subjects of one limit that are in use on this node.
pub(crate) struct Subjects {
    most: usize,
    by_consumer: Option<ConsumerPart>,
    in_use: Mutex<SubjectsInUse>,
}

#[derive(Default)]
struct SubjectsInUse {
    /// For each subject, the number of workers that hold a permit, and the consumer that it counts against.
    permits: HashMap<Arc<[u8]>, (usize, SubjectOwner)>,
    /// The number of subjects of each consumer that has any.
    counts: HashMap<SubjectOwner, usize>,
    /// The subjects without a permit that have called since `aged_us`, and in the period before, by their keyed hash.
    tracked: [HashMap<u64, SubjectOwner>; 2],
    aged_us: u64,
}

/// `None` stands for all subjects without a consumer.
type SubjectOwner = Option<Arc<[u8]>>;

/// A permit to use a subject. The subject stops counting against the bound when the last worker drops its permit.
pub(crate) struct SubjectPermit {
    subjects: Arc<Subjects>,
    subject: Arc<[u8]>,
}

impl Subjects {
    pub(crate) fn new(most: u32, per: &[Per]) -> Self {
        let most = usize::try_from(most).unwrap_or(usize::MAX);
        Self { most, by_consumer: subject::consumer_part(per), in_use: Mutex::default() }
    }

    /// A permit for a subject; `None` if other subjects hold all permits.
    pub(crate) fn permit(self: &Arc<Self>, subject: &Arc<[u8]>, registry: &Registry) -> Option<SubjectPermit> {
        let owner = self.owner(subject, registry);
        let is_added = self.in_use.lock().add(subject, owner, self.most);
        is_added.then(|| SubjectPermit { subjects: Arc::clone(self), subject: Arc::clone(subject) })
    }

    /// Counts a subject that gets no permit, for the next seconds. Returns `false` if it is new and there is no room.
    pub(crate) fn track(&self, subject: &[u8], registry: &Registry) -> bool {
        let owner = self.owner(subject, registry);
        let mut in_use = self.in_use.lock();
        if in_use.permits.contains_key(subject) {
            return true;
        }
        let hash = in_use.permits.hasher().hash_one(subject);
        let Some(owner) = in_use.untrack(hash).or_else(|| in_use.count(owner, self.most)) else { return false };
        let [young, _] = &mut in_use.tracked;
        young.insert(hash, owner);
        true
    }

    /// Whether a subject has a permit or is tracked.
    pub(crate) fn counts(&self, subject: &[u8]) -> bool {
        let in_use = self.in_use.lock();
        let hash = in_use.permits.hasher().hash_one(subject);
        in_use.permits.contains_key(subject) || in_use.tracked.iter().any(|tracked| tracked.contains_key(&hash))
    }

    /// Forgets the tracked subjects that have been idle for a period.
    pub(crate) fn age(&self, now_us: u64) {
        let mut in_use = self.in_use.lock();
        if now_us.saturating_sub(in_use.aged_us) >= TRACKED_US {
            let [young, old] = std::mem::take(&mut in_use.tracked);
            (in_use.tracked, in_use.aged_us) = ([HashMap::new(), young], now_us);
            old.into_values().for_each(|owner| in_use.uncount(&owner));
        }
    }

    fn owner(&self, subject: &[u8], registry: &Registry) -> SubjectOwner {
        self.by_consumer.as_ref().and_then(|part| subject::owner(part, subject, registry)).map(Arc::from)
    }
}

impl SubjectsInUse {
    /// Returns `false` if the subject is new and there is no room for it.
    fn add(&mut self, subject: &Arc<[u8]>, owner: SubjectOwner, most: usize) -> bool {
        if let Some((workers, _)) = self.permits.get_mut(subject) {
            *workers += 1;
            return true;
        }
        let hash = self.permits.hasher().hash_one(&**subject);
        let Some(owner) = self.untrack(hash).or_else(|| self.count(owner, most)) else { return false };
        self.permits.insert(Arc::clone(subject), (1, owner));
        true
    }

    /// Counts a new subject against its owner; `None` if there is no room for it.
    fn count(&mut self, owner: SubjectOwner, most: usize) -> Option<SubjectOwner> {
        let count = self.counts.get(&owner).copied().unwrap_or(0);
        let all = self.permits.len() + self.tracked.iter().map(HashMap::len).sum::<usize>();
        if count >= most || (count > 0 && all >= most.max(ALL_CONSUMERS_MAX)) {
            return None;
        }
        self.counts.insert(owner.clone(), count + 1);
        Some(owner)
    }

    /// Removes a tracked subject, and returns the owner against which it still counts.
    fn untrack(&mut self, hash: u64) -> Option<SubjectOwner> {
        self.tracked.iter_mut().filter(|it| !it.is_empty()).find_map(|tracked| tracked.remove(&hash))
    }

    fn remove(&mut self, subject: &[u8]) {
        if let Some((workers @ 2.., _)) = self.permits.get_mut(subject) {
            *workers -= 1;
            return;
        }
        if let Some((_, owner)) = self.permits.remove(subject) {
            self.uncount(&owner);
        }
    }

    fn uncount(&mut self, owner: &SubjectOwner) {
        match self.counts.get_mut(owner) {
            Some(count @ 2..) => *count -= 1,
            _ => drop(self.counts.remove(owner)),
        }
    }
}

impl Drop for SubjectPermit {
    fn drop(&mut self) {
        self.subjects.in_use.lock().remove(&self.subject);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn permit(subjects: &Arc<Subjects>, subject: &str) -> Option<SubjectPermit> {
        let subject = subject.replace(',', "\x1f").into_bytes().into();
        subjects.permit(&subject, &Registry::default())
    }

    #[test]
    fn a_subject_takes_one_permit_however_many_workers_know_it() {
        let subjects = Arc::new(Subjects::new(2, &[Per::Ip]));
        let permit = |subject| permit(&subjects, subject);
        let (first, second) = (permit("a").unwrap(), permit("a").unwrap());
        let other = permit("b").unwrap();
        assert!(permit("c").is_none());
        drop(first);
        assert!(permit("c").is_none());
        drop(second);
        let _third = permit("c").unwrap();
        drop(other);
        assert!(permit("a").is_some());
    }

    #[test]
    fn a_tracked_subject_counts_once_until_it_is_idle() {
        let subjects = Arc::new(Subjects::new(2, &[Per::Ip]));
        let track = |subject: &str| subjects.track(subject.as_bytes(), &Registry::default());
        assert_eq!(["a", "b", "a", "c"].map(track), [true, true, true, false]);
        assert!(permit(&subjects, "c").is_none());
        let held = permit(&subjects, "a").unwrap();
        subjects.age(TRACKED_US);
        subjects.age(TRACKED_US + 1);
        assert_eq!(["a", "c"].map(track), [true, false]);
        subjects.age(2 * TRACKED_US);
        assert_eq!(["c", "d"].map(track), [true, false]);
        drop(held);
        (3..5).for_each(|period| subjects.age(period * TRACKED_US));
        assert!(subjects.in_use.lock().counts.is_empty());
    }

    #[test]
    fn each_consumer_has_its_own_bound_within_that_of_the_node() {
        let subjects = Arc::new(Subjects::new(2, &[Per::Consumer, Per::Ip]));
        let permit = |subject: &str| permit(&subjects, subject);
        let first = ["noisy,1", "noisy,2"].map(|subject| permit(subject).unwrap());
        assert!(permit("noisy,3").is_none());
        let others: Vec<_> = (0..ALL_CONSUMERS_MAX).map(|number| permit(&format!("c{number},1")).unwrap()).collect();
        assert!(permit("c1,2").is_none());
        drop((first, others));
        assert!(subjects.in_use.lock().counts.is_empty());
    }
}
