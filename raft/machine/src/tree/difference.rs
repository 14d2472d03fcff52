//! The differences between two trees. Shared subtrees are skipped, so the cost follows the number of changes.

use super::{Child, Keyed, Tree, TreeNode};
use std::cmp::Ordering;

/// One difference.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Difference<'a, T> {
    /// The record was added or changed.
    Put(&'a T),
    /// The record was removed.
    Gone(&'a T),
}

/// Calls `each` for every difference from `then` to `now`, in key order.
pub(crate) fn differences<'a, T: Keyed + PartialEq>(
    then: &'a Tree<T>,
    now: &'a Tree<T>,
    mut each: impl FnMut(Difference<'a, T>),
) {
    if then.ptr_eq(now) {
        return;
    }
    let (mut then, mut now) = (Cursor::new(&then.root), Cursor::new(&now.root));
    loop {
        let order = match (then.head(), now.head()) {
            (None, None) => return,
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (Some(one), Some(other)) => {
                if one.is(&other) {
                    then.skip();
                    now.skip();
                    continue;
                }
                one.key().cmp(&other.key()).then_with(|| match (&one, &other) {
                    (NextItem::Record(_), NextItem::Record(_)) => Ordering::Equal,
                    // Open the taller subtree, or both if they are equally tall.
                    _ => other.height().cmp(&one.height()),
                })
            }
        };
        // The first item is a record that only one side has, or a subtree that must be opened.
        match (order, then.head(), now.head()) {
            (Ordering::Less, Some(NextItem::Record(gone)), _) => {
                each(Difference::Gone(gone));
                then.skip();
            }
            (Ordering::Less, ..) => then.open(),
            (Ordering::Greater, _, Some(NextItem::Record(new))) => {
                each(Difference::Put(new));
                now.skip();
            }
            (Ordering::Greater, ..) => now.open(),
            (Ordering::Equal, Some(NextItem::Record(before)), Some(NextItem::Record(after))) => {
                if before != after {
                    each(Difference::Put(after));
                }
                then.skip();
                now.skip();
            }
            (Ordering::Equal, ..) => {
                then.open();
                now.open();
            }
        }
    }
}

/// A position in a tree: before a record, or before an unopened subtree.
pub(super) struct Cursor<'a, T: Keyed> {
    /// The remaining children of each open branch, outermost first, with their height.
    branches: Vec<(&'a [Child<T>], usize)>,
    leaf: &'a [T],
}

/// The item at a cursor.
pub(super) enum NextItem<'a, T: Keyed> {
    Record(&'a T),
    Part { child: &'a Child<T>, height: usize },
}

impl<T: Keyed> NextItem<'_, T> {
    /// A lower bound on the keys of all remaining records.
    fn key(&self) -> T::Key {
        match self {
            Self::Record(record) => record.key(),
            Self::Part { child, .. } => child.least,
        }
    }

    fn height(&self) -> usize {
        match self {
            Self::Record(_) => 0,
            Self::Part { height, .. } => *height,
        }
    }

    /// Whether both items are one subtree, shared by both trees.
    pub(super) fn is(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Part { child: one, .. }, Self::Part { child: other, .. }) => one.node.is(&other.node),
            _ => false,
        }
    }
}

impl<'a, T: Keyed> Cursor<'a, T> {
    pub(super) fn new(root: &'a TreeNode<T>) -> Self {
        let mut height: usize = 0;
        let mut node = root;
        while let TreeNode::Branch(children) = node
            && let Some(first) = children.first()
        {
            height = height.saturating_add(1);
            node = &first.node;
        }
        let mut cursor = Self { branches: Vec::new(), leaf: &[] };
        cursor.enter(root, height);
        cursor
    }

    fn enter(&mut self, node: &'a TreeNode<T>, height: usize) {
        match node {
            TreeNode::Leaf(records) => self.leaf = records,
            TreeNode::Branch(children) => self.branches.push((children, height)),
        }
    }

    pub(super) fn head(&mut self) -> Option<NextItem<'a, T>> {
        if let Some(record) = self.leaf.first() {
            return Some(NextItem::Record(record));
        }
        while let Some((children, height)) = self.branches.last() {
            match children.first() {
                Some(child) => return Some(NextItem::Part { child, height: *height }),
                None => drop(self.branches.pop()),
            }
        }
        None
    }

    /// Skips the next item.
    pub(super) fn skip(&mut self) {
        if let Some((_, rest)) = self.leaf.split_first() {
            self.leaf = rest;
        } else if let Some((children, _)) = self.branches.last_mut() {
            *children = children.get(1..).unwrap_or_default();
        }
    }

    /// Descends into the next item if it is a subtree. Does nothing for a record.
    pub(super) fn open(&mut self) {
        if let Some(NextItem::Part { child, height }) = self.head() {
            self.skip();
            self.enter(&child.node, height.saturating_sub(1));
        }
    }
}
