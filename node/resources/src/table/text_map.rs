//! A persistent map keyed by a host or a path segment. Most nodes of a route table have one or two children and a few
//! have thousands, so a small map is a list and a large one is a hash trie.

use foldhash::fast::RandomState;
use imbl::{GenericHashMap, shared_ptr::DefaultSharedPtr};
use std::sync::Arc;

/// Maximum entries of a list. Comparing more keys takes longer than hashing one.
const LISTED_MAX: usize = 6;

#[derive(Clone, Debug)]
pub(super) enum TextMap<V: Clone> {
    Listed(Vec<(Arc<[u8]>, V)>),
    /// Operators choose the keys, so a fast hash with a random seed is enough.
    Hashed(GenericHashMap<Arc<[u8]>, V, RandomState, DefaultSharedPtr>),
}

impl<V: Clone> Default for TextMap<V> {
    fn default() -> Self {
        Self::Listed(Vec::new())
    }
}

impl<V: Clone> TextMap<V> {
    #[inline]
    pub(super) fn get(&self, key: &[u8]) -> Option<&V> {
        match self {
            Self::Listed(list) => list.iter().find(|(own, _)| **own == *key).map(|(_, value)| value),
            Self::Hashed(map) => map.get(key),
        }
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        match self {
            Self::Listed(list) => list.is_empty(),
            Self::Hashed(map) => map.is_empty(),
        }
    }

    pub(super) fn values(&self) -> Vec<&V> {
        match self {
            Self::Listed(list) => list.iter().map(|(_, value)| value).collect(),
            Self::Hashed(map) => map.values().collect(),
        }
    }

    /// Visits the entries until `visit` gives `None`.
    pub(super) fn try_each<'m>(&'m self, mut visit: impl FnMut(&[u8], &'m V) -> Option<()>) -> Option<()> {
        match self {
            Self::Listed(list) => list.iter().try_for_each(|(key, value)| visit(key, value)),
            Self::Hashed(map) => map.iter().try_for_each(|(key, value)| visit(key, value)),
        }
    }

    /// Lets `change` add, replace or remove the value of a key.
    pub(super) fn edit(&mut self, key: &[u8], change: impl FnOnce(&mut Option<V>)) {
        let mut value = match self {
            Self::Listed(list) => list.iter().position(|(own, _)| **own == *key).map(|at| list.swap_remove(at).1),
            Self::Hashed(map) => map.remove(key),
        };
        change(&mut value);
        let Some(value) = value else { return };
        match self {
            Self::Listed(list) if list.len() < LISTED_MAX => {
                list.reserve_exact(1);
                list.push((key.into(), value));
            }
            Self::Listed(list) => *self = Self::Hashed(list.drain(..).chain([(key.into(), value)]).collect()),
            Self::Hashed(map) => drop(map.insert(key.into(), value)),
        }
    }
}
