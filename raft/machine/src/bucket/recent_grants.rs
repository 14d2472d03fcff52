//! The tokens that a bucket has recently granted to each node. Most buckets have served one node, which takes no
//! allocation.
//!
//! INVARIANT: the type is encoded like a list of pairs. The frozen records check this.

use crate::member::NodeId;
use serde::{Deserialize, Serialize, Serializer};
use std::slice;

/// Tokens by node, sorted by node.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(from = "Vec<(NodeId, u64)>")]
pub(super) enum RecentGrants {
    One((NodeId, u64)),
    /// Any number but one, so that equal lists compare as equal.
    Other(Box<[(NodeId, u64)]>),
}

impl RecentGrants {
    pub(super) fn as_slice(&self) -> &[(NodeId, u64)] {
        match self {
            Self::One(only) => slice::from_ref(only),
            Self::Other(list) => list,
        }
    }

    fn as_mut_slice(&mut self) -> &mut [(NodeId, u64)] {
        match self {
            Self::One(only) => slice::from_mut(only),
            Self::Other(list) => list,
        }
    }

    /// Adds to a node's count.
    pub(super) fn add(&mut self, node: NodeId, tokens: u64) {
        match self.as_slice().binary_search_by_key(&node, |(node, _)| *node) {
            Ok(place) => {
                if let Some((_, granted)) = self.as_mut_slice().get_mut(place) {
                    *granted = granted.saturating_add(tokens);
                }
            }
            Err(_) if self.as_slice().is_empty() => *self = Self::One((node, tokens)),
            Err(place) => {
                let (before, after) = self.as_slice().split_at(place);
                *self = [before, &[(node, tokens)], after].concat().into();
            }
        }
    }

    /// Halves every count `times` times, and drops those that reach 0.
    pub(super) fn halve(&mut self, times: u64) {
        let shift = u32::try_from(times).unwrap_or(u32::MAX);
        for (_, granted) in self.as_mut_slice() {
            *granted = granted.checked_shr(shift).unwrap_or(0);
        }
        if self.as_slice().iter().any(|(_, granted)| *granted == 0) {
            *self = Vec::from_iter(self.as_slice().iter().copied().filter(|(_, granted)| *granted > 0)).into();
        }
    }
}

impl Default for RecentGrants {
    fn default() -> Self {
        Self::Other(Box::default())
    }
}

impl From<Vec<(NodeId, u64)>> for RecentGrants {
    fn from(list: Vec<(NodeId, u64)>) -> Self {
        match *list {
            [only] => Self::One(only),
            _ => Self::Other(list.into()),
        }
    }
}

impl Serialize for RecentGrants {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.as_slice())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    proptest! {
        #[test]
        fn the_counts_behave_like_an_ordered_map(steps in prop::collection::vec((0..4_u64, 0..9_u64), 0..40)) {
            let (mut grants, mut map) = (RecentGrants::default(), BTreeMap::<NodeId, u64>::new());
            for (node, number) in steps {
                if node == 0 {
                    grants.halve(number);
                    map.values_mut().for_each(|granted| *granted >>= number);
                    map.retain(|_, granted| *granted > 0);
                } else {
                    grants.add(node, number);
                    *map.entry(node).or_default() += number;
                }
                let list = Vec::from_iter(map.clone());
                prop_assert_eq!(grants.as_slice(), list.as_slice());
                prop_assert_eq!(&grants, &RecentGrants::from(list));
            }
        }
    }
}
