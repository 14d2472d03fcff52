//! Keeps the values of each object in one array apart, where the scanner keeps only the last value and the sum.

use super::FoundValue;
use crate::amount::ValuePath;

/// Maximum objects that are kept. Later ones count only in the sums.
const ITEMS_MAX: usize = 4096;

/// The values of one object, each with the index of its path in the scanner.
pub(super) type ItemValues = Vec<(usize, FoundValue)>;

/// The objects of the array at one path, from the last document that had any.
#[derive(Clone, Debug)]
pub(super) struct ArrayItems {
    array: ValuePath,
    pub(super) complete: Vec<ItemValues>,
    open: ItemValues,
    /// Whether `complete` is from an earlier document.
    is_old: bool,
}

impl ArrayItems {
    pub(super) const fn new(array: ValuePath) -> Self {
        Self { array, complete: Vec::new(), open: Vec::new(), is_old: false }
    }

    /// Takes a value that was found at the scanner's path with the index `place`.
    pub(super) fn note(&mut self, place: usize, path: &ValuePath, value: &FoundValue) {
        if path.names().starts_with(self.array.names()) {
            self.open.retain(|(other, _)| *other != place);
            self.open.push((place, value.clone()));
        }
    }

    /// Called after a closing bracket, with the number of objects that are still open.
    pub(super) fn close(&mut self, objects: usize) {
        if objects > self.array.names().len() || self.open.is_empty() {
            return;
        }
        if std::mem::take(&mut self.is_old) {
            self.complete.clear();
        }
        self.complete.push(std::mem::take(&mut self.open));
        self.complete.truncate(ITEMS_MAX);
    }

    /// Starts another document.
    pub(super) fn restart(&mut self) {
        self.open.clear();
        self.is_old = true;
    }
}
