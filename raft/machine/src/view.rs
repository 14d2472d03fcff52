//! The readers' snapshot: the registry as it was after one log entry. Immutable, shared, and never locked.

use crate::{registry::Registry, time::At};

/// The registry after the log entry at `index` was applied.
#[derive(Clone, Debug, Default)]
pub struct View {
    /// The index of the last applied log entry.
    pub index: u64,
    /// The time that the leader stamped on it.
    pub at: At,
    /// The registry after that entry.
    pub registry: Registry,
}
