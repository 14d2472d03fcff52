//! What the rest of the node asks about a team: its document, the addresses that it may reach, and the part of the
//! registry that its operators may read. `plan/boundary.rs` decides what they may write.

mod targets;
mod view;

pub use targets::{TeamTarget, TeamTargets};
pub use view::seen_by;

use crate::{
    document::{Resource, TeamDocument},
    resource_set,
};
use machine::{Name, Registry, resource::Kind};

/// The document of a team. A team that is deleted, or that this release cannot read, has no territory.
#[must_use]
pub fn territory(registry: &Registry, team: &Name) -> TeamDocument {
    match registry.document(Kind::Team, team).map(|document| resource_set::stored(Kind::Team, team, document)) {
        Some(Ok(Resource::Team(document))) => document,
        _ => TeamDocument::default(),
    }
}
