//! What goes first when one request to the leader cannot take everything. Limits take turns, so that a flood under one
//! limit delays neither the waiting requests nor the reports of another.

use super::{Slot, WaitingDemand};
use machine::Name;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, VecDeque},
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
};

/// The checks of each limit's slots, as (due time, slot number). Each slot appears once.
#[derive(Debug, Default)]
pub(super) struct CheckSchedule(BTreeMap<Name, BTreeSet<(u64, u64)>>);

impl CheckSchedule {
    /// Adds a slot, or moves it from `before_us`.
    pub(super) fn set(&mut self, limit: &Name, number: u64, before_us: u64, due_us: u64) {
        let checks = self.0.entry(limit.clone()).or_default();
        checks.remove(&(before_us, number));
        checks.insert((due_us, number));
    }

    pub(super) fn remove(&mut self, limit: &Name, number: u64, due_us: u64) {
        let Some(checks) = self.0.get_mut(limit) else { return };
        checks.remove(&(due_us, number));
        if checks.is_empty() {
            self.0.remove(limit);
        }
    }

    pub(super) fn len_of(&self, limit: &Name) -> usize {
        self.0.get(limit).map_or(0, BTreeSet::len)
    }

    pub(super) fn first_us(&self) -> Option<u64> {
        self.0.values().filter_map(BTreeSet::first).map(|(due_us, _)| *due_us).min()
    }

    /// At `most` so many due slots: one of each limit in turn, the most overdue first.
    pub(super) fn in_turns(&self, now_us: u64, most: usize) -> Vec<u64> {
        let has_due = |checks: &&BTreeSet<(u64, u64)>| checks.first().is_some_and(|(due_us, _)| *due_us <= now_us);
        let mut limits: Vec<_> = self.0.values().filter(has_due).collect();
        limits.sort_unstable_by_key(|checks| checks.first().copied());
        let due = limits.into_iter().map(|checks| checks.range(..=(now_us, u64::MAX)));
        alternate(due.collect()).map(|(_, number)| *number).take(most).collect()
    }
}

/// A number that requests under the same limits have in common, whatever their subjects and costs.
pub(super) fn group_of(parts: &[(Arc<Slot>, u64)]) -> u64 {
    let mut hasher = DefaultHasher::new();
    parts.iter().for_each(|(slot, _)| slot.id().limit.hash(&mut hasher));
    hasher.finish()
}

/// The order in which to ask for waiting requests, of which about `most` fit.
pub(super) fn of_waiting<K>(waiting: &BTreeMap<K, WaitingDemand>, most: usize) -> Vec<&K> {
    if waiting.len() <= most {
        return waiting.keys().collect();
    }
    let mut groups: BTreeMap<u64, Vec<_>> = BTreeMap::new();
    for (key, it) in waiting {
        groups.entry(it.group).or_default().push(((Reverse(it.arrival), it.asked), it.requests, key));
    }
    let mut groups: Vec<_> = groups.into_values().collect();
    // Half of a group's wants go to the longest queues, which get the most out of one want.
    let longest = most / groups.len().max(1) / 2;
    for turns in groups.iter_mut().filter(|turns| turns.len() > longest) {
        turns.select_nth_unstable_by_key(longest, |(turn, requests, _)| (Reverse(*requests), *turn));
        turns.get_mut(longest..).unwrap_or_default().sort_by_key(|(turn, requests, _)| (*turn, *requests));
    }
    groups.sort_by_key(|turns| turns.first().map(|(turn, ..)| *turn));
    alternate(groups.into_iter().map(Vec::into_iter).collect()).map(|(.., key)| key).collect()
}

/// One item of each queue in turn, until all are empty.
fn alternate<I: Iterator>(mut queues: VecDeque<I>) -> impl Iterator<Item = I::Item> {
    std::iter::from_fn(move || {
        loop {
            let mut queue = queues.pop_front()?;
            if let Some(item) = queue.next() {
                queues.push_back(queue);
                return Some(item);
            }
        }
    })
}
