//! A persistent list with stable indexes, for routes and for what workers keep about them. A lookup costs one pointer
//! more than in a vector. A clone shares all chunks, and an edit copies one.

use std::{ops::Index, sync::Arc};

/// Items in a chunk. With the maximum number of routes, a clone then copies about as many pointers as an edit.
const CHUNK: usize = 128;

/// Items by index. A removed item leaves a gap, so that no other item moves.
#[derive(Debug)]
pub struct SharedList<T> {
    chunks: Vec<Arc<[Option<Arc<T>>; CHUNK]>>,
    len: usize,
}

impl<T> SharedList<T> {
    /// The item at an index.
    #[inline]
    #[must_use]
    pub fn get(&self, index: usize) -> Option<&Arc<T>> {
        self.chunks.get(index / CHUNK)?.get(index % CHUNK)?.as_ref()
    }

    /// The number of items, without the gaps.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.len
    }

    /// Whether there are no items.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The items, without the gaps. An item's position here is not its index.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<T>> {
        self.chunks.iter().flat_map(|chunk| chunk.iter().flatten())
    }

    /// Adds, replaces or removes the item at an index, and returns the previous one.
    pub fn set(&mut self, index: usize, item: Option<Arc<T>>) -> Option<Arc<T>> {
        while self.chunks.len() <= index / CHUNK {
            self.chunks.push(Arc::new([const { None }; CHUNK]));
        }
        let place = Arc::make_mut(self.chunks.get_mut(index / CHUNK)?).get_mut(index % CHUNK)?;
        self.len = self.len + usize::from(item.is_some()) - usize::from(place.is_some());
        std::mem::replace(place, item)
    }

    /// The indexes at which the two lists do not share an item. Shared chunks are skipped.
    pub fn differences<'l>(&'l self, other: &'l Self) -> impl Iterator<Item = usize> + 'l {
        let chunk = |list: &Self, number: usize| list.chunks.get(number).map(Arc::as_ptr);
        (0..self.chunks.len().max(other.chunks.len()))
            .filter(move |number| chunk(self, *number) != chunk(other, *number))
            .flat_map(|number| number * CHUNK..(number + 1) * CHUNK)
            .filter(move |index| self.get(*index).map(Arc::as_ptr) != other.get(*index).map(Arc::as_ptr))
    }
}

impl<T> Default for SharedList<T> {
    fn default() -> Self {
        Self { chunks: Vec::new(), len: 0 }
    }
}

impl<T> Clone for SharedList<T> {
    fn clone(&self) -> Self {
        Self { chunks: self.chunks.clone(), len: self.len }
    }
}

impl<T> Index<usize> for SharedList<T> {
    type Output = Arc<T>;

    #[expect(clippy::expect_used, reason = "indexing panics by contract, and only tests may index")]
    fn index(&self, index: usize) -> &Arc<T> {
        self.get(index).expect("an item at this index")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clone_differs_only_where_it_was_edited() {
        let mut before = SharedList::default();
        (0..300).for_each(|index| drop(before.set(index, Some(Arc::new(index)))));
        let mut after = before.clone();
        assert_eq!(after.set(5, None), Some(Arc::new(5)));
        after.set(299, Some(Arc::new(299)));
        after.set(700, Some(Arc::new(700)));
        assert_eq!(Vec::from_iter(before.differences(&after)), [5, 299, 700]);
        assert_eq!(Vec::from_iter(after.differences(&before)), [5, 299, 700]);
        assert_eq!((before.len(), after.len(), after.iter().count()), (300, 300, 300));
        assert_eq!((*before[5], after.get(5), *after[6]), (5, None, 6));
    }
}
