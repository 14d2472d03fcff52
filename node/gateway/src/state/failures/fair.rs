//! A bounded list of recent entries that is fair among their owners.
//!
//! Each entry belongs to a chain of `LEVELS` nested groups, such as a /16, a /24 and an address. When the list is full,
//! it follows the largest group at each level and drops that owner's oldest entry. A flood therefore displaces its own
//! entries, and a group loses one only while no group beside it is larger.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, HashMap},
};

/// The parent of the outermost groups.
const ROOT: u64 = 0;

/// The list. Groups are named by hashes, which the caller derives with a random key.
pub(super) struct FairList<T, const LEVELS: usize> {
    slots_max: usize,
    slots: usize,
    next: u64,
    /// By sequence number, so the oldest comes first.
    entries: BTreeMap<u64, OwnedEntry<T, LEVELS>>,
    /// The innermost group and the sequence number of each entry.
    by_owner: BTreeSet<(u64, u64)>,
    groups: HashMap<u64, GroupRank>,
    /// Parent, rank and name of each group. The first under a parent is the next to lose an entry.
    ranking: BTreeSet<(u64, GroupRank, u64)>,
}

struct OwnedEntry<T, const LEVELS: usize> {
    groups: [u64; LEVELS],
    slots: usize,
    value: T,
}

/// The largest group sorts first, and among equals the one that has been quiet for longest.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct GroupRank {
    slots: Reverse<usize>,
    newest: u64,
}

impl<T, const LEVELS: usize> FairList<T, LEVELS> {
    pub(super) fn new(slots_max: usize) -> Self {
        Self {
            slots_max,
            slots: 0,
            next: 0,
            entries: BTreeMap::new(),
            by_owner: BTreeSet::new(),
            groups: HashMap::new(),
            ranking: BTreeSet::new(),
        }
    }

    /// Adds an entry that takes `slots`, and passes those that make room for it to `dropped`. `groups` lists the
    /// outermost first, and each name must depend on the names before it.
    pub(super) fn push(&mut self, groups: [u64; LEVELS], slots: usize, value: T, mut dropped: impl FnMut(T)) {
        let number = self.next;
        self.next += 1;
        self.slots += slots;
        self.rank(groups, |rank| GroupRank { slots: Reverse(rank.slots.0 + slots), newest: number });
        self.by_owner.extend(groups.last().map(|owner| (*owner, number)));
        self.entries.insert(number, OwnedEntry { groups, slots, value });
        while self.slots > self.slots_max
            && let Some(value) = self.next_to_drop().and_then(|number| self.remove(number))
        {
            dropped(value);
        }
    }

    /// Drops the oldest entries for as long as they are expired.
    pub(super) fn expire(&mut self, is_expired: impl Fn(&T) -> bool) {
        while let Some((number, entry)) = self.entries.first_key_value()
            && is_expired(&entry.value)
        {
            self.remove(*number);
        }
    }

    /// Drops the entries that are `unwanted`.
    pub(super) fn remove_all(&mut self, unwanted: impl Fn(&T) -> bool) {
        let found = self.entries.iter().filter(|(_, entry)| unwanted(&entry.value));
        for number in found.map(|(number, _)| *number).collect::<Vec<u64>>() {
            self.remove(number);
        }
    }

    /// The entries with their groups, oldest first.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&[u64], &T)> {
        self.entries.values().map(|entry| (entry.groups.as_slice(), &entry.value))
    }

    fn next_to_drop(&self) -> Option<u64> {
        let first = GroupRank { slots: Reverse(usize::MAX), newest: 0 };
        let largest_in = |parent, _| self.ranking.range((parent, first, 0)..).next().map(|(_, _, group)| *group);
        let owner = (0..LEVELS).try_fold(ROOT, largest_in)?;
        self.by_owner.range((owner, 0)..).next().map(|(_, number)| *number)
    }

    fn remove(&mut self, number: u64) -> Option<T> {
        let OwnedEntry { groups, slots, value } = self.entries.remove(&number)?;
        self.slots -= slots;
        self.rank(groups, |rank| GroupRank { slots: Reverse(rank.slots.0.saturating_sub(slots)), ..rank });
        self.by_owner.remove(&(*groups.last()?, number));
        Some(value)
    }

    /// Changes the rank of each group of a chain, and forgets those that become empty.
    fn rank(&mut self, groups: [u64; LEVELS], change: impl Fn(GroupRank) -> GroupRank) {
        let mut parent = ROOT;
        for group in groups {
            let rank = self.groups.entry(group).or_default();
            self.ranking.remove(&(parent, *rank, group));
            *rank = change(*rank);
            if rank.slots.0 == 0 {
                self.groups.remove(&group);
            } else {
                self.ranking.insert((parent, *rank, group));
            }
            parent = group;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn only_the_largest_group_loses_entries_and_nothing_is_left_behind(
            pushes in prop::collection::vec((1..6_u64, 1..4_u64, 1..3_usize), 0..200)
        ) {
            let mut list = FairList::<(u64, usize), 2>::new(20);
            let mut held = [0; 6];
            for (outer, inner, slots) in pushes {
                held[outer as usize] += slots;
                list.push([outer, outer * 10 + inner], slots, (outer, slots), |(loser, slots)| {
                    assert_eq!(held[loser as usize], *held.iter().max().unwrap());
                    held[loser as usize] -= slots;
                });
                prop_assert!(list.slots <= 20);
                prop_assert_eq!(list.iter().map(|(_, (_, slots))| slots).sum::<usize>(), held.iter().sum::<usize>());
            }
            list.expire(|_| true);
            prop_assert_eq!((list.slots, list.by_owner.len(), list.groups.len(), list.ranking.len()), (0, 0, 0, 0));
        }
    }

    #[test]
    fn among_equal_groups_the_oldest_entry_goes() {
        let mut list = FairList::<u64, 1>::new(2);
        [9, 3, 5].into_iter().for_each(|group| list.push([group], 1, group, drop));
        assert_eq!(list.iter().map(|(_, value)| *value).collect::<Vec<_>>(), [3, 5]);
    }
}
