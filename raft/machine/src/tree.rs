//! A persistent ordered tree of small records that contain their own keys, built so that a million records have little
//! memory overhead. Leaves are slices with no spare capacity, and records are stored inline in them. A clone costs one
//! pointer and shares everything. A change copies its leaf and the branches above it, where they are shared.
//!
//! Iteration is in `iter.rs`, diffing in `difference.rs`, bulk construction in `builder.rs`, and bulk removal in
//! `removal.rs`.

mod builder;
mod difference;
mod iter;
mod removal;

pub(crate) use builder::TreeBuilder;
pub(crate) use difference::{Difference, differences};
pub use iter::Iter;

use std::{fmt, sync::Arc};

/// Maximum records per leaf. A change then copies a few kilobytes, and the branch overhead per leaf is small.
const LEAF_MAX: usize = 32;
/// Maximum children per branch.
const BRANCH_MAX: usize = 64;

/// A record that contains its key. The key should be small, because it is compared and copied.
pub trait Keyed: Clone {
    /// The key that orders the records.
    type Key: Ord + Copy;
    /// The record's key.
    fn key(&self) -> Self::Key;
}

/// Records ordered by their unique keys.
pub struct Tree<T: Keyed> {
    root: TreeNode<T>,
    len: usize,
}

/// A subtree. All leaves are at the same depth.
enum TreeNode<T: Keyed> {
    Leaf(Arc<[T]>),
    Branch(Arc<[Child<T>]>),
}

/// A branch's subtree. Every key in it is at least `least`, and every key in earlier subtrees is smaller.
struct Child<T: Keyed> {
    least: T::Key,
    node: TreeNode<T>,
}

/// The result of inserting a record into a node.
enum Put<T: Keyed> {
    Added,
    Replaced(T),
    /// The record was added and the node was split. This is its upper half.
    Split(Child<T>),
}

impl<T: Keyed> Tree<T> {
    /// The number of records.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.len
    }

    /// Whether there are none.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Whether both trees share their root, and are therefore equal. `false` does not imply that they differ.
    #[must_use]
    pub fn ptr_eq(&self, other: &Self) -> bool {
        self.root.is(&other.root)
    }

    /// The record with this key.
    #[must_use]
    pub fn get(&self, key: &T::Key) -> Option<&T> {
        let mut node = &self.root;
        loop {
            match node {
                TreeNode::Leaf(records) => {
                    return records.get(count_before(records, key)).filter(|record| record.key() == *key);
                }
                TreeNode::Branch(children) => node = &children.get(place_of(children, key))?.node,
            }
        }
    }

    /// Whether there is a record with this key.
    #[must_use]
    pub fn contains_key(&self, key: &T::Key) -> bool {
        self.get(key).is_some()
    }

    /// Inserts a record. Returns the record it replaced, if any.
    pub fn insert(&mut self, record: T) -> Option<T> {
        match self.root.put(record) {
            Put::Replaced(before) => return Some(before),
            Put::Added => {}
            Put::Split(right) => {
                let left = std::mem::replace(&mut self.root, TreeNode::Leaf(Arc::default()));
                if let Some(least) = left.least() {
                    self.root = TreeNode::Branch(Arc::new([Child { least, node: left }, right]));
                }
            }
        }
        self.len = self.len.saturating_add(1);
        None
    }

    /// Removes the record with this key, and returns it.
    pub fn remove(&mut self, key: &T::Key) -> Option<T> {
        // Look it up first, so that removing an absent key copies no shared node.
        self.get(key)?;
        let removed = self.root.take(key)?;
        self.len = self.len.saturating_sub(1);
        self.lower_root();
        Some(removed)
    }

    /// The records, in key order.
    #[must_use]
    pub fn iter(&self) -> Iter<'_, T> {
        Iter::new(&self.root)
    }

    /// The records with keys from `key` on, in key order.
    #[must_use]
    pub fn from(&self, key: &T::Key) -> Iter<'_, T> {
        Iter::from(&self.root, key)
    }

    /// Replaces the root with its child while it has only one.
    fn lower_root(&mut self) {
        while let TreeNode::Branch(children) = &self.root
            && let [only] = &**children
        {
            self.root = only.node.clone();
        }
    }
}

impl<T: Keyed> TreeNode<T> {
    fn is(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Leaf(one), Self::Leaf(other)) => Arc::ptr_eq(one, other),
            (Self::Branch(one), Self::Branch(other)) => Arc::ptr_eq(one, other),
            _ => false,
        }
    }

    /// A lower bound on the node's keys; `None` if it is empty.
    fn least(&self) -> Option<T::Key> {
        match self {
            Self::Leaf(records) => records.first().map(T::key),
            Self::Branch(children) => children.first().map(|child| child.least),
        }
    }

    fn put(&mut self, record: T) -> Put<T> {
        let key = record.key();
        match self {
            Self::Leaf(records) => match records.binary_search_by(|other| other.key().cmp(&key)) {
                Ok(place) => match Arc::make_mut(records).get_mut(place) {
                    Some(there) => Put::Replaced(std::mem::replace(there, record)),
                    None => Put::Added,
                },
                Err(place) => match insert(records, place, record, LEAF_MAX) {
                    Some((least, right)) => Put::Split(Child { least: least.key(), node: Self::Leaf(right) }),
                    None => Put::Added,
                },
            },
            Self::Branch(children) => {
                let place = place_of(children, &key);
                let put = match Arc::make_mut(children).get_mut(place) {
                    Some(child) => {
                        child.least = child.least.min(key);
                        child.node.put(record)
                    }
                    None => return Put::Added,
                };
                let Put::Split(right) = put else { return put };
                match insert(children, place.saturating_add(1), right, BRANCH_MAX) {
                    Some((Child { least, .. }, right)) => Put::Split(Child { least, node: Self::Branch(right) }),
                    None => Put::Added,
                }
            }
        }
    }

    fn take(&mut self, key: &T::Key) -> Option<T> {
        match self {
            Self::Leaf(records) => {
                let place = records.binary_search_by(|other| other.key().cmp(key)).ok()?;
                let (before, rest) = records.split_at_checked(place)?;
                let (removed, after) = rest.split_first()?;
                let removed = removed.clone();
                *records = before.iter().chain(after).cloned().collect();
                Some(removed)
            }
            Self::Branch(children) => {
                let place = place_of(children, key);
                let child = Arc::make_mut(children).get_mut(place)?;
                let removed = child.node.take(key)?;
                if child.node.is_small() {
                    merge_at(children, place);
                }
                Some(removed)
            }
        }
    }

    /// Whether the node is small enough to be merged with a sibling.
    fn is_small(&self) -> bool {
        match self {
            Self::Leaf(records) => records.len() < LEAF_MAX / 4,
            Self::Branch(children) => children.len() < BRANCH_MAX / 4,
        }
    }

    /// This node and `next` merged in that order; `None` if they do not fit in one node.
    fn joined(&self, next: &Self) -> Option<Self> {
        match (self, next) {
            (Self::Leaf(one), Self::Leaf(next)) if one.len() + next.len() <= LEAF_MAX => {
                Some(Self::Leaf(one.iter().chain(&**next).cloned().collect()))
            }
            (Self::Branch(one), Self::Branch(next)) if one.len() + next.len() <= BRANCH_MAX => {
                Some(Self::Branch(one.iter().chain(&**next).cloned().collect()))
            }
            _ => None,
        }
    }
}

/// The index of the child in which a key belongs.
fn place_of<T: Keyed>(children: &[Child<T>], key: &T::Key) -> usize {
    children.partition_point(|child| child.least <= *key).saturating_sub(1)
}

/// The number of a leaf's records with a smaller key.
///
/// A scan, not a binary search. In a large tree a leaf is rarely in the CPU cache. The CPU loads ahead of a scan, but
/// each probe of a binary search waits for the one before it.
fn count_before<T: Keyed>(records: &[T], key: &T::Key) -> usize {
    records.iter().take_while(|record| record.key() < *key).count()
}

/// Inserts `new`. If the slice would exceed `most`, splits it and returns the upper half and a copy of that half's
/// first element.
fn insert<X: Clone>(slice: &mut Arc<[X]>, place: usize, new: X, most: usize) -> Option<(X, Arc<[X]>)> {
    let count = slice.len() + 1;
    let (before, after) = slice.split_at_checked(place).unwrap_or((slice, &[]));
    if count <= most {
        *slice = before.iter().cloned().chain(std::iter::once(new)).chain(after.iter().cloned()).collect();
        return None;
    }
    let all: Vec<X> = before.iter().cloned().chain(std::iter::once(new)).chain(after.iter().cloned()).collect();
    let (left, right) = all.split_at_checked(count / 2)?;
    let first = right.first()?.clone();
    let right = Arc::from(right);
    *slice = Arc::from(left);
    Some((first, right))
}

/// Merges the small child at `place` with a neighbour, or removes it if it is empty.
fn merge_at<T: Keyed>(children: &mut Arc<[Child<T>]>, place: usize) {
    let Some(child) = children.get(place) else { return };
    if child.node.least().is_none() {
        *children = children.iter().take(place).chain(children.iter().skip(place + 1)).cloned().collect();
        return;
    }
    for first in [place.checked_sub(1), Some(place)].into_iter().flatten() {
        if let (Some(one), Some(next)) = (children.get(first), children.get(first + 1))
            && let Some(node) = one.node.joined(&next.node)
        {
            let joined = Child { least: one.least, node };
            let (before, after) = (children.iter().take(first), children.iter().skip(first + 2));
            *children = before.cloned().chain(std::iter::once(joined)).chain(after.cloned()).collect();
            return;
        }
    }
}

impl<T: Keyed> Clone for Tree<T> {
    fn clone(&self) -> Self {
        Self { root: self.root.clone(), len: self.len }
    }
}

impl<T: Keyed> Clone for TreeNode<T> {
    fn clone(&self) -> Self {
        match self {
            Self::Leaf(records) => Self::Leaf(Arc::clone(records)),
            Self::Branch(children) => Self::Branch(Arc::clone(children)),
        }
    }
}

impl<T: Keyed> Clone for Child<T> {
    fn clone(&self) -> Self {
        Self { least: self.least, node: self.node.clone() }
    }
}

impl<T: Keyed> Default for Tree<T> {
    fn default() -> Self {
        Self { root: TreeNode::Leaf(Arc::default()), len: 0 }
    }
}

impl<T: Keyed> FromIterator<T> for Tree<T> {
    fn from_iter<I: IntoIterator<Item = T>>(records: I) -> Self {
        let mut builder = TreeBuilder::default();
        for record in records {
            builder.push(record);
        }
        builder.finish()
    }
}

impl<'a, T: Keyed> IntoIterator for &'a Tree<T> {
    type Item = &'a T;
    type IntoIter = Iter<'a, T>;
    fn into_iter(self) -> Iter<'a, T> {
        self.iter()
    }
}

impl<T: Keyed + PartialEq> PartialEq for Tree<T> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && (self.ptr_eq(other) || self.iter().eq(other))
    }
}

impl<T: Keyed + Eq> Eq for Tree<T> {}

impl<T: Keyed + fmt::Debug> fmt::Debug for Tree<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self).finish()
    }
}

#[cfg(test)]
mod tests;
