//! Notes: state that the cluster's internal tasks must keep across leader changes, such as which expiring keys were
//! announced and which keys sign the cluster's tokens. Only nodes eligible to vote write notes. They are opaque here.

use crate::{
    Feature,
    apply::Effect,
    cap::{NOTE_BYTES_MAX, NOTES_MAX},
    command::Precondition,
    name::Name,
    outcome::{Field, ObjectKind, ProposalRejection},
    registry::Registry,
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A note, as stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredNote {
    /// Opaque here. Any secret in it is already sealed.
    #[serde(with = "crate::octets")]
    pub bytes: Arc<[u8]>,
    /// The cluster revision of the last change.
    pub revision: u64,
}

/// Stores a note, replacing the previous one. The precondition stops a deposed leader from overwriting a newer note.
pub(crate) fn put(
    registry: &mut Registry,
    name: &Name,
    bytes: &Arc<[u8]>,
    precondition: Precondition,
) -> Result<Effect, ProposalRejection> {
    registry.require(Feature::Notes)?;
    ProposalRejection::check_at_most(Field::NoteBytes, bytes.len(), NOTE_BYTES_MAX)?;
    let before = registry.notes.get(name);
    precondition.check(ObjectKind::Note, before.map_or(0, |note| note.revision))?;
    let from = match before {
        Some(note) if note.bytes == *bytes => return Ok(Effect::Unchanged),
        Some(note) => Some(note.revision),
        None => {
            ProposalRejection::if_full(ObjectKind::Note, registry.notes.len(), NOTES_MAX)?;
            None
        }
    };
    let note = StoredNote { bytes: Arc::clone(bytes), revision: registry.revision };
    registry.notes.insert(name.clone(), Arc::new(note));
    Ok(Effect::changed(name, from))
}
