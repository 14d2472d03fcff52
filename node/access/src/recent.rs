//! A map with a byte limit that evicts entries that were not used recently.

// The keys are digests, which no client can choose: a fast hash with a random seed is enough.
use foldhash::HashMap;
use std::{hash::Hash, mem};

/// A cache keyed by digest, in two halves. When the newer half is full it becomes the older one, and the entries that
/// remained in the previous older half are dropped. A lookup moves an entry to the newer half.
pub(crate) struct RecentMap<V, K = [u8; 32]> {
    newer: HashMap<K, Weighed<V>>,
    older: HashMap<K, Weighed<V>>,
    newer_bytes: usize,
    /// The byte limit of each half.
    bytes_max: usize,
}

/// A value and its size in bytes.
struct Weighed<V>(V, usize);

impl<V, K: Copy + Eq + Hash> RecentMap<V, K> {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { newer: HashMap::default(), older: HashMap::default(), newer_bytes: 0, bytes_max }
    }

    pub(crate) fn get(&mut self, digest: &K) -> Option<&V> {
        if !self.newer.contains_key(digest) {
            let Weighed(value, bytes) = self.older.remove(digest)?;
            self.insert(*digest, value, bytes);
        }
        self.newer.get(digest).map(|Weighed(value, _)| value)
    }

    pub(crate) fn insert(&mut self, digest: K, value: V, bytes: usize) {
        if self.newer_bytes + bytes > self.bytes_max {
            // Reuse the table's allocation, so that it need not grow again.
            mem::swap(&mut self.older, &mut self.newer);
            self.newer.clear();
            self.newer_bytes = 0;
        }
        self.newer_bytes += bytes;
        if let Some(Weighed(_, before)) = self.newer.insert(digest, Weighed(value, bytes)) {
            self.newer_bytes -= before;
        }
    }

    /// Evicts the entries that were not used since the last call. Returns them, with their table, for the caller to drop.
    pub(crate) fn age(&mut self) -> Option<impl Sized + use<V, K>> {
        self.newer_bytes = 0;
        let unused = mem::replace(&mut self.older, mem::take(&mut self.newer));
        (!unused.is_empty()).then_some(unused)
    }

    pub(crate) fn remove(&mut self, digest: &K) {
        self.older.remove(digest);
        if let Some(Weighed(_, bytes)) = self.newer.remove(digest) {
            self.newer_bytes -= bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recently_used_entries_are_not_evicted() {
        let mut map = RecentMap::new(100);
        map.insert([0; 32], 0, 10);
        for number in 1..=200 {
            map.insert([number; 32], number, 10);
            assert_eq!(map.get(&[0; 32]), Some(&0));
        }
        assert_eq!(map.get(&[1; 32]), None);
        assert!(map.newer.len() <= 10 && map.older.len() <= 10);
    }

    #[test]
    fn unused_entries_are_evicted_after_two_ages() {
        let mut map = RecentMap::new(100);
        map.insert([1; 32], 1, 10);
        map.insert([2; 32], 2, 10);
        assert!(map.age().is_none());
        assert_eq!(map.get(&[1; 32]), Some(&1));
        assert!(map.age().is_some());
        assert_eq!(map.get(&[2; 32]), None);
        assert_eq!(map.get(&[1; 32]), Some(&1));
    }
}
