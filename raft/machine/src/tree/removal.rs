//! Bulk removal from a tree. Each affected leaf or branch is rewritten once, and unaffected subtrees stay shared.
//! Removing a million records takes a few hundredths of a second, against more than a second one by one.

use super::{Child, Keyed, Tree, TreeNode};
use std::sync::Arc;

impl<T: Keyed> Tree<T> {
    /// Removes each record whose key is in `keys` and for which `is_meant` returns `true`. `is_meant` is called once
    /// per matching record, in order. `keys` must be sorted; an out-of-order key is skipped.
    pub(crate) fn remove_all(&mut self, keys: &[T::Key], mut is_meant: impl FnMut(&T) -> bool) {
        let Some((root, removed)) = self.root.without(keys, &mut is_meant) else { return };
        self.len = self.len.saturating_sub(removed);
        self.root = if root.least().is_none() { TreeNode::Leaf(Arc::default()) } else { root };
        self.lower_root();
    }
}

impl<T: Keyed> TreeNode<T> {
    /// The remaining node and the number of records removed; `None` if none was removed.
    fn without(&self, keys: &[T::Key], is_meant: &mut dyn FnMut(&T) -> bool) -> Option<(Self, usize)> {
        match self {
            Self::Leaf(records) => leaf_without(records, keys, is_meant),
            Self::Branch(children) => branch_without(children, keys, is_meant),
        }
    }
}

fn leaf_without<T: Keyed>(
    records: &[T],
    mut keys: &[T::Key],
    is_meant: &mut dyn FnMut(&T) -> bool,
) -> Option<(TreeNode<T>, usize)> {
    let mut kept = Vec::with_capacity(records.len());
    for record in records {
        let key = record.key();
        while let Some((first, rest)) = keys.split_first()
            && *first < key
        {
            keys = rest;
        }
        if keys.first() != Some(&key) || !is_meant(record) {
            kept.push(record);
        }
    }
    let removed = records.len().saturating_sub(kept.len());
    (removed > 0).then(|| (TreeNode::Leaf(kept.into_iter().cloned().collect()), removed))
}

fn branch_without<T: Keyed>(
    children: &[Child<T>],
    mut keys: &[T::Key],
    is_meant: &mut dyn FnMut(&T) -> bool,
) -> Option<(TreeNode<T>, usize)> {
    let mut kept: Vec<Child<T>> = Vec::with_capacity(children.len());
    let mut removed: usize = 0;
    for (place, child) in children.iter().enumerate() {
        let next = children.get(place.saturating_add(1));
        let count = next.map_or(keys.len(), |next| keys.partition_point(|key| *key < next.least));
        let (its, rest) = keys.split_at_checked(count).unwrap_or((keys, &[]));
        keys = rest;
        let without = if its.is_empty() { None } else { child.node.without(its, is_meant) };
        let child = match without {
            Some((node, gone)) => {
                removed = removed.saturating_add(gone);
                Child { least: child.least, node }
            }
            None => child.clone(),
        };
        if child.node.least().is_none() {
            continue;
        }
        match kept.last_mut() {
            Some(before)
                if (before.node.is_small() || child.node.is_small())
                    && let Some(joined) = before.node.joined(&child.node) =>
            {
                before.node = joined;
            }
            _ => kept.push(child),
        }
    }
    (removed > 0).then(|| (TreeNode::Branch(kept.into()), removed))
}
