//! Bounds how many subjects of a limit are in use on this node, if clients choose their subject (`per: ip`, `per:
//! header:…`). Otherwise a client that keeps sending new values could fill the cluster with buckets. Subjects that get
//! no permit share an overflow bucket. If the limit also counts by consumer, key or attribute, each consumer has its own
//! bound, so that its invented subjects displace no other consumer.

use machine::{Feature, Registry, plan::ConsumerPart};
use parking_lot::Mutex;
use resources::{document::Per, subject};
use std::{collections::HashMap, sync::Arc};

/// The subjects of all consumers together, unless `max_subjects` is larger. Beyond it, only a consumer's first subject gets
/// a permit. Without it, the node's slots would run out, and requests under every limit would get 503.
const ALL_CONSUMERS_MAX: usize = 100_000;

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
        // Nodes of an older release would send the caller to the overflow bucket, and it must not get both.
        let by_consumer = self.by_consumer.as_ref().filter(|_| registry.has(Feature::UsageLedger));
        let owner = by_consumer.and_then(|part| subject::owner(part, subject, registry)).map(Arc::from);
        let is_added = self.in_use.lock().add(subject, owner, self.most);
        is_added.then(|| SubjectPermit { subjects: Arc::clone(self), subject: Arc::clone(subject) })
    }
}

impl SubjectsInUse {
    /// Returns `false` if the subject is new and there is no room for it.
    fn add(&mut self, subject: &Arc<[u8]>, owner: SubjectOwner, most: usize) -> bool {
        if let Some((workers, _)) = self.permits.get_mut(subject) {
            *workers += 1;
            return true;
        }
        let count = self.counts.get(&owner).copied().unwrap_or(0);
        if count >= most || (count > 0 && self.permits.len() >= most.max(ALL_CONSUMERS_MAX)) {
            return false;
        }
        self.counts.insert(owner.clone(), count + 1);
        self.permits.insert(Arc::clone(subject), (1, owner));
        true
    }

    fn remove(&mut self, subject: &[u8]) {
        if let Some((workers @ 2.., _)) = self.permits.get_mut(subject) {
            *workers -= 1;
            return;
        }
        let Some((_, owner)) = self.permits.remove(subject) else { return };
        match self.counts.get_mut(&owner) {
            Some(count @ 2..) => *count -= 1,
            _ => drop(self.counts.remove(&owner)),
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

    fn permit(subjects: &Arc<Subjects>, subject: &str, level: u32) -> Option<SubjectPermit> {
        let registry = Registry { feature_level: level, ..Registry::default() };
        let subject = subject.replace(',', "\x1f").into_bytes().into();
        subjects.permit(&subject, &registry)
    }

    #[test]
    fn a_subject_takes_one_permit_however_many_workers_know_it() {
        let subjects = Arc::new(Subjects::new(2, &[Per::Ip]));
        let permit = |subject| permit(&subjects, subject, Feature::UsageLedger.level());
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
    fn each_consumer_has_its_own_bound_within_that_of_the_node() {
        let subjects = Arc::new(Subjects::new(2, &[Per::Consumer, Per::Ip]));
        let permit = |subject: &str| permit(&subjects, subject, Feature::UsageLedger.level());
        let first = ["noisy,1", "noisy,2"].map(|subject| permit(subject).unwrap());
        assert!(permit("noisy,3").is_none());
        let others: Vec<_> = (0..ALL_CONSUMERS_MAX).map(|number| permit(&format!("c{number},1")).unwrap()).collect();
        assert!(permit("c1,2").is_none());
        drop((first, others));
        assert!(subjects.in_use.lock().counts.is_empty());
    }

    #[test]
    fn consumers_share_one_bound_until_the_upgrade_is_finalized() {
        let subjects = Arc::new(Subjects::new(1, &[Per::Consumer, Per::Ip]));
        let permit = |subject| permit(&subjects, subject, Feature::UsageLedger.level() - 1);
        let _first = permit("noisy,1").unwrap();
        assert!(permit("acme,1").is_none());
    }
}
