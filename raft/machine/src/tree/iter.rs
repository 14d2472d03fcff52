//! Iteration over a tree's records, in key order.

use super::{Child, Keyed, TreeNode, count_before, place_of};
use std::slice;

/// An iterator over a tree's records, in key order.
pub struct Iter<'a, T: Keyed> {
    /// The remaining children of each branch on the path to the leaf, outermost first.
    branches: Vec<slice::Iter<'a, Child<T>>>,
    leaf: slice::Iter<'a, T>,
}

impl<'a, T: Keyed> Iter<'a, T> {
    pub(super) fn new(root: &'a TreeNode<T>) -> Self {
        let mut iter = Self { branches: Vec::new(), leaf: [].iter() };
        iter.enter(root);
        iter
    }

    pub(super) fn from(root: &'a TreeNode<T>, key: &T::Key) -> Self {
        let mut iter = Self { branches: Vec::new(), leaf: [].iter() };
        let mut node = Some(root);
        while let Some(within) = node.take() {
            match within {
                TreeNode::Leaf(records) => {
                    iter.leaf = records.get(count_before(records, key)..).unwrap_or_default().iter();
                }
                TreeNode::Branch(children) => {
                    let mut rest = children.get(place_of(children, key)..).unwrap_or_default().iter();
                    node = rest.next().map(|child| &child.node);
                    iter.branches.push(rest);
                }
            }
        }
        iter
    }

    /// Descends to the first leaf of this subtree.
    fn enter(&mut self, mut node: &'a TreeNode<T>) {
        loop {
            match node {
                TreeNode::Leaf(records) => {
                    self.leaf = records.iter();
                    return;
                }
                TreeNode::Branch(children) => {
                    let mut rest = children.iter();
                    let Some(first) = rest.next() else { return };
                    self.branches.push(rest);
                    node = &first.node;
                }
            }
        }
    }
}

impl<'a, T: Keyed> Iterator for Iter<'a, T> {
    type Item = &'a T;

    fn next(&mut self) -> Option<&'a T> {
        loop {
            if let Some(record) = self.leaf.next() {
                return Some(record);
            }
            match self.branches.last_mut()?.next() {
                Some(child) => self.enter(&child.node),
                None => drop(self.branches.pop()),
            }
        }
    }
}
