//! Notes: what the cluster's own tasks must remember when another node leads, such as which expiring keys were announced, and
//! with which keys the cluster signs tokens. Only nodes that may vote write them, and they are opaque here.

use crate::{
    NOTES_LEVEL,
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
    /// Opaque here. Whatever is secret in it has been sealed before.
    #[serde(with = "crate::octets")]
    pub bytes: Arc<[u8]>,
    /// The cluster revision of the last change.
    pub revision: u64,
}

/// Writes a note in place of the one before. A leader that has been replaced without knowing it finds another revision.
pub(crate) fn put(
    registry: &mut Registry,
    name: &Name,
    bytes: &Arc<[u8]>,
    precondition: Precondition,
) -> Result<Effect, ProposalRejection> {
    if registry.feature_level < NOTES_LEVEL {
        return Err(ProposalRejection::NeedsFeatureLevel { needed: NOTES_LEVEL });
    }
    ProposalRejection::if_beyond(Field::NoteBytes, bytes.len(), NOTE_BYTES_MAX)?;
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
