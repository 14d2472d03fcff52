//! Erasing a consumer: its deletion, and the removal of its attributes from the history. Only with
//! [`crate::Feature::Erasure`]. Its name stays in the audit log and the ledger.

use super::Consumer;
use crate::{
    Feature,
    apply::{Effect, ExtraStep},
    command::Precondition,
    history::{ReplacedResources, ResourceHistory},
    name::Name,
    outcome::{ObjectKind, ProposalRejection},
    owner::Ownable,
    registry::Registry,
};
use std::sync::Arc;

/// Deletes the consumer if it exists. A consumer that only the history knows can be erased too. With `team`, only the
/// versions that the team owned count.
pub(crate) fn delete(
    registry: &mut Registry,
    history: &ResourceHistory,
    (name, team): (&Name, Option<&Name>),
    precondition: Precondition,
) -> Result<Effect, ProposalRejection> {
    registry.require(Feature::Erasure)?;
    let from = registry.consumers.get(name).map(|consumer| consumer.revision);
    match from {
        Some(revision) => {
            precondition.check(ObjectKind::Consumer, revision)?;
            super::delete(registry, name)?;
            registry.resources_revision = registry.revision;
        }
        None if revisions(history, name, team).is_empty() => {
            return Err(ProposalRejection::not_found(ObjectKind::Consumer, name));
        }
        None => {}
    }
    Ok(Effect::changed(format_args!("-consumer/{name}"), from).then(ExtraStep::Erase(name.clone(), team.cloned())))
}

/// Removes the attributes and certificates from each past version of a deleted consumer.
pub(crate) fn scrub(history: &mut ResourceHistory, name: &Name, team: Option<&Name>) {
    for revision in revisions(history, name, team) {
        let Some(change) = history.changes.remove(&revision) else { continue };
        history.bytes = history.bytes.saturating_sub(change.bytes());
        let mut change: ReplacedResources = Arc::unwrap_or_clone(change);
        for consumer in change.consumers.iter_mut().filter(|(of, _)| of == name).filter_map(|(_, it)| it.as_mut()) {
            let (attributes, certificates) = Default::default();
            *consumer = Arc::new(Consumer { attributes, certificates, ..Consumer::clone(consumer) });
        }
        history.add(revision, change);
    }
}

impl ResourceHistory {
    /// Whether an operator of `team`, or one without a team, could erase a past version of this deleted consumer.
    #[must_use]
    pub fn has_erasable(&self, name: &Name, team: Option<&Name>) -> bool {
        !revisions(self, name, team).is_empty()
    }
}

/// The changes that replaced a version of a deleted consumer.
fn revisions(history: &ResourceHistory, name: &Name, team: Option<&Name>) -> Vec<u64> {
    let (resource, mut owner, mut found) = (Ownable::Consumer(name.clone()), None, Vec::new());
    for (revision, change) in history.changes.iter().rev() {
        // Both lists are sorted.
        if let Ok(place) = change.owners.binary_search_by(|(of, _)| of.cmp(&resource)) {
            owner = change.owners.get(place).and_then(|(_, owner)| owner.as_ref());
        }
        let place = change.consumers.binary_search_by(|(of, _)| of.cmp(name)).ok();
        match place.and_then(|place| change.consumers.get(place)) {
            Some((_, Some(_))) if team.is_none() || team == owner => found.push(*revision),
            Some((_, None)) => owner = None,
            _ => {}
        }
    }
    found
}
