//! Builds a tree from many records. Records in key order, as they come from a file, fill one leaf after another. After
//! the first out-of-order record, the builder falls back to single inserts.

use super::{BRANCH_MAX, Child, Keyed, LEAF_MAX, Tree, TreeNode};
use std::sync::Arc;

/// The initial fill of leaves and branches. The slack keeps the first changes after a start from splitting every leaf
/// they touch.
const LEAF_FILL: usize = LEAF_MAX / 4 * 3;
const BRANCH_FILL: usize = BRANCH_MAX / 4 * 3;

/// A tree under construction.
pub(crate) struct TreeBuilder<T: Keyed> {
    /// Set once a record has come out of order.
    tree: Option<Tree<T>>,
    leaves: Vec<Child<T>>,
    /// The records of the current leaf, which sort after all records in `leaves`.
    leaf: Vec<T>,
    len: usize,
}

impl<T: Keyed> TreeBuilder<T> {
    /// Adds a record. Returns the record it replaced, if any.
    pub(crate) fn push(&mut self, record: T) -> Option<T> {
        if self.tree.is_none() {
            // A full leaf is finished only at the next record, so the last record is always in `leaf`.
            if self.leaf.last().is_none_or(|last| last.key() < record.key()) {
                if self.leaf.len() >= LEAF_FILL {
                    self.finish_leaf();
                }
                self.leaf.push(record);
                self.len = self.len.saturating_add(1);
                return None;
            }
            self.tree = Some(self.build_branches());
        }
        self.tree.as_mut().and_then(|tree| tree.insert(record))
    }

    /// The tree of all added records.
    pub(crate) fn finish(mut self) -> Tree<T> {
        match self.tree.take() {
            Some(tree) => tree,
            None => self.build_branches(),
        }
    }

    fn finish_leaf(&mut self) {
        if let Some(least) = self.leaf.first().map(T::key) {
            let records: Arc<[T]> = self.leaf.drain(..).collect();
            self.leaves.push(Child { least, node: TreeNode::Leaf(records) });
        }
    }

    /// Builds levels of branches above the leaves until one root remains.
    fn build_branches(&mut self) -> Tree<T> {
        self.finish_leaf();
        let mut level = std::mem::take(&mut self.leaves);
        while level.len() > 1 {
            let mut above = Vec::with_capacity(level.len().div_ceil(BRANCH_FILL));
            let mut children = level.into_iter();
            loop {
                let some: Arc<[Child<T>]> = children.by_ref().take(BRANCH_FILL).collect();
                let Some(least) = some.first().map(|child| child.least) else { break };
                above.push(Child { least, node: TreeNode::Branch(some) });
            }
            level = above;
        }
        match level.pop() {
            Some(root) => Tree { root: root.node, len: self.len },
            None => Tree::default(),
        }
    }
}

impl<T: Keyed> Default for TreeBuilder<T> {
    fn default() -> Self {
        Self { tree: None, leaves: Vec::new(), leaf: Vec::with_capacity(LEAF_FILL), len: 0 }
    }
}
