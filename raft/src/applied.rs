//! The state after one log entry, with its log position, as apply publishes it. It is immutable and shares its maps
//! with the state that apply continues with, so it costs only a few pointers.

use crate::codec::form::{LogIdForm, LogPositionForm, StoredMembershipForm};
use machine::{State, View};
use std::sync::Arc;

/// The state after one log entry.
#[derive(Clone, Debug, Default)]
pub(crate) struct AppliedState {
    /// The state.
    pub(crate) state: State,
    /// The last applied entry.
    pub(crate) last: Option<LogIdForm>,
    /// Raft's membership as of that entry.
    pub(crate) membership: StoredMembershipForm,
    /// The View for readers.
    pub(crate) view: Arc<View>,
    /// Index of the last entry that did more than serve allowances. Workers need not be told of allowance-only entries.
    pub(crate) news: u64,
    /// The last entry of another leader than that of `last`, if this process has applied the entry after it.
    pub(crate) previous_leader: Option<LogIdForm>,
}

impl AppliedState {
    pub(crate) fn new(state: State, last: Option<LogIdForm>, membership: StoredMembershipForm) -> Self {
        let index = last.map_or(0, |last| last.index);
        let view = Arc::new(View { index, at: state.at, registry: state.registry.clone() });
        Self { state, last, membership, view, news: index, previous_leader: None }
    }

    /// The index of the last applied entry; 0 before the first.
    pub(crate) fn index(&self) -> u64 {
        self.view.index
    }

    /// The state's position, for a checkpoint marker or a snapshot header.
    pub(crate) fn place(&self) -> LogPositionForm {
        LogPositionForm {
            last: self.last,
            membership: self.membership.clone(),
            cluster: self.state.registry.cluster,
            revision: self.state.registry.revision,
            at: self.state.at,
        }
    }
}
