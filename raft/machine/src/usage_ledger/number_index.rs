//! The subject of each record, by the record's number. Numbers are mostly consecutive, so an entry takes about ten bytes.

use crate::{
    allowance::BucketId,
    tree::{Keyed, Tree, TreeBuilder},
};
use std::sync::Arc;

/// The numbers of one block. A full block is an allocation of 256 bytes.
const BLOCK: u64 = 30;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct NumberIndex {
    blocks: Tree<NumberBlock>,
    len: usize,
}

/// The entries from the number `first` on. No block is empty.
#[derive(Clone, Debug, PartialEq, Eq)]
struct NumberBlock {
    first: u64,
    /// A bit for each number that has an entry.
    present: u32,
    subjects: Arc<[Arc<BucketId>]>,
}

impl Keyed for NumberBlock {
    type Key = u64;
    fn key(&self) -> u64 {
        self.first
    }
}

impl NumberIndex {
    /// The index of these entries; `None` if a number comes twice.
    pub(super) fn of(mut entries: Vec<(u64, &Arc<BucketId>)>) -> Option<Self> {
        entries.sort_unstable_by_key(|(number, _)| *number);
        let mut blocks = TreeBuilder::default();
        for some in entries.chunk_by(|one, other| first_of_block(one.0) == first_of_block(other.0)) {
            blocks.push(NumberBlock::of(some)?);
        }
        let are_unique = entries.is_sorted_by(|one, other| one.0 < other.0);
        are_unique.then(|| Self { blocks: blocks.finish(), len: entries.len() })
    }

    pub(super) const fn len(&self) -> usize {
        self.len
    }

    /// The entries from `number` on.
    pub(super) fn from(&self, number: u64) -> impl Iterator<Item = (u64, &Arc<BucketId>)> {
        let entries = self.blocks.from(&first_of_block(number)).flat_map(NumberBlock::entries);
        entries.skip_while(move |(earlier, _)| *earlier < number)
    }

    pub(super) fn get(&self, number: u64) -> Option<&Arc<BucketId>> {
        let mut entries = self.blocks.get(&first_of_block(number))?.entries();
        entries.find(|(own, _)| *own == number).map(|(_, subject)| subject)
    }

    /// Sets or removes the entry of a number.
    pub(super) fn set(&mut self, number: u64, subject: Option<&Arc<BucketId>>) {
        let first = first_of_block(number);
        let mut entries: Vec<_> = self.blocks.get(&first).into_iter().flat_map(NumberBlock::entries).collect();
        let others = self.len.saturating_sub(entries.len());
        entries.retain(|(own, _)| *own != number);
        entries.extend(subject.map(|subject| (number, subject)));
        entries.sort_unstable_by_key(|(number, _)| *number);
        self.len = others.saturating_add(entries.len());
        match NumberBlock::of(&entries) {
            Some(block) => self.blocks.insert(block),
            None => self.blocks.remove(&first),
        };
    }
}

impl NumberBlock {
    /// The block of these sorted entries; `None` if there are none.
    fn of(entries: &[(u64, &Arc<BucketId>)]) -> Option<Self> {
        Some(Self {
            first: first_of_block(entries.first()?.0),
            present: entries.iter().fold(0, |bits, (number, _)| bits | 1 << (number % BLOCK)),
            subjects: entries.iter().map(|(_, subject)| Arc::clone(subject)).collect(),
        })
    }

    fn entries(&self) -> impl Iterator<Item = (u64, &Arc<BucketId>)> {
        (0..BLOCK).filter(|bit| self.present >> bit & 1 == 1).map(|bit| self.first + bit).zip(&*self.subjects)
    }
}

const fn first_of_block(number: u64) -> u64 {
    number - number % BLOCK
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    fn subject(byte: u8) -> Arc<BucketId> {
        Arc::new(BucketId { limit: crate::Name::least(), subject: [byte].into() })
    }

    proptest! {
        #[test]
        fn the_index_behaves_like_a_map(
            base in prop_oneof![Just(0), Just(u64::MAX - 99)],
            changes in proptest::collection::vec((0..100_u64, any::<Option<u8>>()), 0..200),
        ) {
            let (mut index, mut model) = (NumberIndex::default(), BTreeMap::new());
            for (number, new) in changes.into_iter().map(|(number, byte)| (base + number, byte.map(subject))) {
                index.set(number, new.as_ref());
                match new {
                    Some(new) => model.insert(number, new),
                    None => model.remove(&number),
                };
            }
            prop_assert_eq!(index.len(), model.len());
            for number in base..=base + 99 {
                prop_assert_eq!(index.get(number), model.get(&number));
                prop_assert!(index.from(number).eq(model.range(number..).map(|(number, it)| (*number, it))));
            }
            let built = NumberIndex::of(model.iter().rev().map(|(number, it)| (*number, it)).collect());
            prop_assert_eq!(built, Some(index));
        }
    }

    #[test]
    fn a_number_that_comes_twice_is_rejected() {
        assert_eq!(NumberIndex::of(vec![(7, &subject(1)), (8, &subject(1)), (7, &subject(2))]), None);
    }
}
