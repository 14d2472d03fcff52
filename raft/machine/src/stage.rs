//! Staging for resource edits that are too many for one log entry. They arrive in parts, each a normal-sized command
//! that changes no resource. A final command applies them atomically, in one revision.
//!
//! There is one stage at a time, and a newer stage replaces it. The older stage is then rejected and planned again,
//! like any file that raced with another change.

use crate::{
    cap::{APPLY_BYTES_MAX, CHANGES_PER_APPLY_MAX, STAGED_KEPT_MS, STAGED_PARTS_MAX},
    outcome::{Field, ObjectKind, ProposalRejection},
    resource::{Change, bytes_of},
    state::State,
    time::Wall,
};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The parts that have arrived, by number from 0.
pub type StagedParts = OrdMap<u32, Arc<StagedPart>>;

/// One part of a stage's edits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StagedPart {
    /// The random id of its stage.
    pub stage: u128,
    /// When it arrived.
    pub at: Wall,
    /// The edits.
    pub changes: Vec<Change>,
}

impl State {
    /// Stores a part. Part 0 starts a new stage; every other part must directly follow the previous one.
    pub(crate) fn stage(&mut self, stage: u128, number: u32, changes: &[Change]) -> Result<(), ProposalRejection> {
        ProposalRejection::check_at_most(Field::Changes, changes.len(), CHANGES_PER_APPLY_MAX)?;
        ProposalRejection::check_at_most(Field::ApplyBytes, bytes_of(changes), APPLY_BYTES_MAX)?;
        if number == 0 {
            self.staged = StagedParts::new();
        } else {
            check(&self.staged, stage, number)?;
        }
        ProposalRejection::check_at_most(Field::ApplyBytes, self.staged.len() + 1, STAGED_PARTS_MAX)?;
        self.staged.insert(number, Arc::new(StagedPart { stage, at: self.at.wall, changes: changes.to_vec() }));
        Ok(())
    }

    /// Forgets a stage that was not applied within [`STAGED_KEPT_MS`].
    pub(crate) fn forget_stage(&mut self) {
        if self.staged.get_max().is_some_and(|(_, part)| part.at.plus_ms(STAGED_KEPT_MS) < self.at.wall) {
            self.staged = StagedParts::new();
        }
    }
}

/// Checks that exactly `parts` parts of this stage are stored.
pub(crate) fn check(staged: &StagedParts, stage: u128, parts: u32) -> Result<(), ProposalRejection> {
    let actual = match staged.get_max() {
        Some((last, part)) if part.stage == stage => last.saturating_add(1),
        _ => 0,
    };
    let (expected, found) = (u64::from(parts), u64::from(actual));
    if actual == parts {
        Ok(())
    } else {
        Err(ProposalRejection::Conflict { object: ObjectKind::Resources, expected, actual: found })
    }
}
