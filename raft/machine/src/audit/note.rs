//! What the audit log knows of a revision besides its entries. Kept with [`crate::Feature::Teams`]. The digests of the
//! entries do not cover it.

use crate::{
    Feature,
    command::{Command, Proposal},
    name::Name,
    record::{Record, RecordKey},
    registry::Registry,
    resource::Change,
    state::State,
    team,
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The note of one revision. The default has no record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditNote {
    /// The team whose operators may read the revision's entries.
    pub team: Option<Name>,
    /// The consumer that the change concerns, such as that of a key.
    pub consumer: Option<Name>,
    /// The operator's own words for the change.
    pub message: Option<Arc<str>>,
}

impl State {
    /// Keeps the note of the change that turned `before` into the current registry. Call it before the change's entries
    /// are appended.
    pub(crate) fn note_change(&mut self, before: &Registry, proposal: &Proposal, changes: &[&Change]) {
        if !self.registry.has(Feature::Teams) {
            return;
        }
        let message = changes.iter().find_map(|change| match change {
            Change::Describe { message } => Some(Arc::clone(message)),
            _ => None,
        });
        let note = AuditNote {
            team: team::concerned(before, self, proposal, changes),
            consumer: proposal.command.consumer(before).map(|name| self.registry.shared_consumer_name(name)),
            message: match &proposal.command {
                Command::Suspend(wanted) if !wanted.reason.is_empty() => Some(wanted.reason.as_str().into()),
                _ => message,
            },
        };
        if note != AuditNote::default() {
            self.audit_notes.insert(self.registry.revision, note);
        }
    }

    /// Drops the notes of revisions that have left the audit log.
    pub(super) fn trim_audit_notes(&mut self) {
        let first = self.audit.get_min().map_or(u64::MAX, |(_, entry)| entry.to_revision);
        while let Some(revision) = self.audit_notes.get_min().map(|(it, _)| *it).filter(|oldest| *oldest < first) {
            self.audit_notes.remove(&revision);
        }
    }
}

pub(crate) fn record((revision, note): (&u64, &AuditNote)) -> (RecordKey, Record) {
    (RecordKey::AuditNote(*revision), Record::AuditNote(note.clone()))
}
