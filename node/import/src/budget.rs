//! Bounds the work of an import by the size of its input.
//!
//! Configurations multiply: every route repeats what it inherits or refers to, and claims each of its paths on each of
//! its hosts. Reading and writing are therefore counted. Once the budget is spent, the input reads as empty and nothing
//! more is written, so that the importers end quickly. [`crate::translate`] then discards their result.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
};

/// The budget of the smallest file. The unit is about one byte read, copied or kept.
const BASE_BYTES: usize = 128 * 1024 * 1024;
/// What each byte of input adds to the budget.
const BYTES_PER_INPUT_BYTE: usize = 64;
/// The cost of an item in a list or map, without its text.
pub const ITEM_BYTES: usize = 64;
/// The cost of each byte of a resource, which is rendered, parsed and checked.
pub const BYTES_PER_OUTPUT_BYTE: usize = 8;

/// The error message for a spent budget.
pub const TOO_LARGE: &str = "the configuration expands to too much data, because shared settings are repeated for each \
                             route and paths for each host: shorten the longest lists, or import it in parts";

/// What reading the input has cost, and what could not be read.
#[derive(Debug)]
pub struct ImportBudget {
    /// The work that an import may still do; `None` once it needed more.
    left: Cell<Option<usize>>,
    /// The lines of values that could not be read, each with its fault.
    unreadable: RefCell<BTreeSet<(u32, String)>>,
    /// Work that need not be paid for again.
    pub comparisons: RefCell<crate::ordered::SettledComparisons>,
}

impl Default for ImportBudget {
    fn default() -> Self {
        Self { left: Cell::new(Some(BASE_BYTES)), unreadable: RefCell::default(), comparisons: RefCell::default() }
    }
}

impl ImportBudget {
    pub fn add_input(&self, bytes: usize) {
        self.left.set(self.left.get().map(|left| left + bytes * BYTES_PER_INPUT_BYTE));
    }

    /// Counts `count` steps of `bytes` each. Returns whether they may be done.
    pub fn spend(&self, count: usize, bytes: usize) -> bool {
        self.left.set(self.left.get().and_then(|left| left.checked_sub(count.checked_mul(bytes)?)));
        !self.is_spent()
    }

    pub fn note_unreadable(&self, line: u32, fault: String) {
        self.unreadable.borrow_mut().insert((line, fault));
    }

    /// The values that were noted since the last call.
    pub fn take_unreadable(&self) -> BTreeSet<(u32, String)> {
        self.unreadable.take()
    }

    pub fn is_spent(&self) -> bool {
        self.left.get().is_none()
    }
}

/// The cost of copying or comparing a list of texts.
pub fn of_texts(texts: &[String]) -> usize {
    texts.iter().map(|text| size_of::<String>() + text.len()).sum()
}
