//! Bounds how many subjects of a limit are in use on this node, if clients choose their subject (`per: ip`, `per:
//! header:…`). Otherwise a client that keeps sending new values could fill the cluster with buckets. Subjects that get
//! no permit share an overflow bucket. If the limit also counts by consumer, key or attribute, each consumer has its own
//! bound and its own overflow bucket.

use machine::{Feature, Registry};
use parking_lot::Mutex;
use resources::{
    document::Per,
    subject::{ConsumerOverflow, OVERFLOW},
};
use std::{collections::HashMap, sync::Arc};

/// The subjects of all consumers together, unless `max_subjects` is larger. Without it, the node's slots would run out,
/// and requests under every limit would get 503.
const ALL_CONSUMERS_MAX: usize = 100_000;

/// The subjects of one limit that are in use on this node.
pub(crate) struct Subjects {
    most: usize,
    by_consumer: Option<ConsumerOverflow>,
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
        Self { most, by_consumer: ConsumerOverflow::new(per), in_use: Mutex::default() }
    }

    /// A permit for a subject.
    ///
    /// # Errors
    /// The subject of the overflow bucket, if other subjects hold all permits.
    pub(crate) fn permit(
        self: &Arc<Self>,
        subject: &Arc<[u8]>,
        registry: &Registry,
    ) -> Result<SubjectPermit, Arc<[u8]>> {
        // Nodes of an older release use the shared overflow bucket, and a caller must not get both.
        let by_consumer = self.by_consumer.as_ref().filter(|_| registry.require(Feature::UsageLedger).is_ok());
        let owner = by_consumer.and_then(|by_consumer| by_consumer.owner(subject, registry));
        if self.in_use.lock().add(subject, owner, self.most) {
            return Ok(SubjectPermit { subjects: Arc::clone(self), subject: Arc::clone(subject) });
        }
        Err(by_consumer.map_or_else(|| OVERFLOW.into(), |by_consumer| by_consumer.subject(subject)))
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
        if count >= most || self.permits.len() >= most.max(ALL_CONSUMERS_MAX) {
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

    fn permit(subjects: &Arc<Subjects>, subject: &str, level: u32) -> Result<SubjectPermit, String> {
        let registry = Registry { feature_level: level, ..Registry::default() };
        let subject = subject.replace(',', "\x1f").into_bytes().into();
        subjects.permit(&subject, &registry).map_err(|overflow| resources::subject::text(&overflow))
    }

    #[test]
    fn a_subject_takes_one_permit_however_many_workers_know_it() {
        let subjects = Arc::new(Subjects::new(2, &[Per::Ip]));
        let permit = |subject| permit(&subjects, subject, Feature::UsageLedger.level());
        let (first, second) = (permit("a").unwrap(), permit("a").unwrap());
        let other = permit("b").unwrap();
        assert_eq!(permit("c").err().unwrap(), "(overflow)");
        drop(first);
        assert!(permit("c").is_err());
        drop(second);
        let _third = permit("c").unwrap();
        drop(other);
        assert!(permit("a").is_ok());
    }

    #[test]
    fn each_consumer_has_its_own_bound_within_that_of_the_node() {
        let subjects = Arc::new(Subjects::new(1, &[Per::Consumer, Per::Ip]));
        let permit = |subject: &str| permit(&subjects, subject, Feature::UsageLedger.level());
        let first = permit("noisy,1").unwrap();
        assert_eq!(permit("noisy,2").err().unwrap(), "noisy,(overflow)");
        let others: Vec<_> = (1..ALL_CONSUMERS_MAX).map(|number| permit(&format!("c{number},1")).unwrap()).collect();
        assert_eq!(permit("late,1").err().unwrap(), "late,(overflow)");
        drop((first, others));
        assert!(subjects.in_use.lock().counts.is_empty());
    }

    #[test]
    fn consumers_share_the_overflow_bucket_until_the_upgrade_is_finalized() {
        let subjects = Arc::new(Subjects::new(1, &[Per::Consumer, Per::Ip]));
        let permit = |subject| permit(&subjects, subject, Feature::UsageLedger.level() - 1);
        let _first = permit("noisy,1").unwrap();
        assert_eq!(permit("acme,1").err().unwrap(), "(overflow)");
    }
}
