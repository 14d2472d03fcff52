//! The phases in which records become a state: filing, indexing and checking. A node logs the time of each.

use super::{InvalidRecords, Record, RecordKey, keys::Keys};
use crate::{invariant, state::State};

/// Records in their maps, without indexes.
pub struct FiledRecords {
    pub(super) state: State,
    pub(super) keys: Keys,
}

/// A state whose invariants are not checked yet.
pub struct IndexedRecords(State);

impl State {
    /// Builds a state from records in any order.
    ///
    /// # Errors
    /// [`InvalidRecords`] if they do not form a valid state. Hostile input causes this error, never a panic.
    pub fn from_records(records: impl IntoIterator<Item = (RecordKey, Record)>) -> Result<Self, InvalidRecords> {
        Self::file_records(records)?.index()?.check()
    }
}

impl FiledRecords {
    /// Builds the indexes.
    ///
    /// # Errors
    /// [`InvalidRecords`] if two records claim one entry of an index.
    pub fn index(self) -> Result<IndexedRecords, InvalidRecords> {
        let Self { mut state, keys } = self;
        keys.file_into(&mut state.registry)?;
        state.registry.derive_all_terms();
        if !state.buckets.ledger.index() {
            return Err(InvalidRecords { what: "two usage records have one number" });
        }
        Ok(IndexedRecords(state))
    }
}

impl IndexedRecords {
    /// Checks the invariants.
    ///
    /// # Errors
    /// [`InvalidRecords`] with the first one that does not hold.
    pub fn check(self) -> Result<State, InvalidRecords> {
        invariant::find_broken_record(&self.0).map_err(|broken| InvalidRecords { what: broken.rule })?;
        Ok(self.0)
    }
}
