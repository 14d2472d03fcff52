//! One worker's cache of the recently used slots of one cluster limit, by subject. It saves requests a lookup in the
//! ledger, which all workers share. A slot that is unused for 5 to 10 seconds is dropped, so that the ledger can drop
//! it too.
//!
//! Entries live in two generations. Using an entry moves it to the young one. Every 5 seconds the old generation is
//! dropped and the young one replaces it. This needs neither a timestamp in each entry nor a scan of all entries.

use super::subjects::SubjectPermit;
use allowances::Slot;
use parking_lot::Mutex;
use std::{collections::HashMap, sync::Arc};

/// A slot and the cost to charge to it, in the form that [`allowances::admit`] takes.
pub(crate) type SlotCharge = (Arc<Slot>, u64);

/// The slots of one limit, for one worker.
#[derive(Default)]
pub(crate) struct Slots {
    generations: Mutex<Generations>,
}

#[derive(Default)]
struct Generations {
    young: Entries,
    old: Entries,
}

/// Entries by subject.
pub(crate) type Entries = HashMap<Arc<[u8]>, CachedSlot>;

/// A recently used slot.
pub(crate) struct CachedSlot {
    part: SlotCharge,
    /// Counts the subject against this node's cap on subjects, if the limit has one.
    _permit: Option<SubjectPermit>,
}

impl Slots {
    /// Calls `act` with the slot and cost of a subject, if it is cached. No other task uses them during the call. The
    /// cost is still the one that the last call set.
    pub(crate) fn with<R>(&self, subject: &[u8], act: impl FnOnce(&mut SlotCharge) -> R) -> Option<R> {
        let mut generations = self.generations.lock();
        if let Some(entry) = generations.young.get_mut(subject) {
            return Some(act(&mut entry.part));
        }
        let (subject, mut entry) = generations.old.remove_entry(subject)?;
        let done = act(&mut entry.part);
        generations.young.insert(subject, entry);
        Some(done)
    }

    /// The slot of a subject, if it is cached.
    pub(crate) fn find(&self, subject: &[u8]) -> Option<Arc<Slot>> {
        self.with(subject, |(slot, _)| Arc::clone(slot))
    }

    /// Caches a slot.
    pub(crate) fn keep(&self, subject: Arc<[u8]>, slot: Arc<Slot>, permit: Option<SubjectPermit>) {
        self.generations.lock().young.insert(subject, CachedSlot { part: (slot, 1), _permit: permit });
    }

    /// Marks the slots that `is_busy` selects as used.
    pub(crate) fn renew(&self, is_busy: impl Fn(&Slot) -> bool) {
        let Generations { young, old } = &mut *self.generations.lock();
        young.extend(old.extract_if(|_, entry| is_busy(&entry.part.0)));
    }

    /// Evicts the entries that were not used since the last call, and returns them for the caller to drop.
    pub(crate) fn age(&self) -> Entries {
        let mut generations = self.generations.lock();
        let young = std::mem::take(&mut generations.young);
        std::mem::replace(&mut generations.old, young)
    }

    /// Drops all entries.
    pub(crate) fn clear(&self) {
        let all = std::mem::take(&mut *self.generations.lock());
        drop(all);
    }
}

#[cfg(test)]
mod tests {
    use super::{super::subjects::Subjects, *};
    use allowances::{AllowanceCaps, Allowances};
    use machine::{Name, allowance::BucketId};

    struct NoClock;

    impl allowances::Clock for NoClock {
        fn boot_us(&self) -> u64 {
            0
        }
        fn utc_ms(&self) -> u64 {
            0
        }
    }

    fn slot(subject: &[u8]) -> Arc<Slot> {
        let pace = allowances::RefreshSettings {
            cycle_us: 1,
            renew_us: 1,
            election_us: 1,
            idle_us: 1,
            patience_us: 1,
            return_us: 1,
            share_idle_us: 1,
        };
        let allowances = Allowances::new(1, 1, pace, AllowanceCaps::default(), Arc::new(NoClock));
        let id = BucketId { limit: Name::new("l").unwrap(), subject: subject.into() };
        allowances.slot(&id, 1).unwrap()
    }

    #[test]
    fn used_slots_stay_and_unused_slots_expire() {
        let slots = Slots::default();
        let subjects = Arc::new(Subjects::new(2, &[]));
        let permit = |name: &Arc<[u8]>| subjects.permit(name, &machine::Registry::default());
        for subject in [b"a", b"b"] {
            let name: Arc<[u8]> = Arc::from(subject.as_slice());
            let permit = permit(&name);
            assert!(permit.is_some());
            slots.keep(name, slot(subject), permit);
        }
        assert!(permit(&Arc::from(b"c".as_slice())).is_none());
        for _ in 0..5 {
            slots.age();
            assert!(slots.find(b"a").is_some());
        }
        assert!(slots.find(b"b").is_none());
        assert!(permit(&Arc::from(b"c".as_slice())).is_some(), "its permit is free again");
        assert_eq!(slots.with(b"a", |part| part.1), Some(1));
        slots.age();
        slots.age();
        assert!(slots.find(b"a").is_none());
        let name: Arc<[u8]> = Arc::from(b"d".as_slice());
        slots.keep(Arc::clone(&name), slot(b"d"), permit(&name));
        slots.clear();
        assert!(slots.find(b"d").is_none() && Arc::strong_count(&subjects) == 1, "no permit is left");
    }
}
