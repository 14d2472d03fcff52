//! Edits of a key that leave its secrets alone: its pause, its label and its scopes. Kept with [`Feature::KeyEdits`].

use super::{
    Key, KeyFields, KeyId, KeyOrigin, KeyPause, KeyScope,
    lifecycle::{check_label_and_scopes, find, shared_owner},
};
use crate::{
    Feature, apply::Effect, audit::SEPARATOR, command::Precondition, outcome::ProposalRejection, registry::Registry,
};
use std::{collections::BTreeSet, sync::Arc};

/// Pauses a key, or resumes it if `wanted` is `None`. A second pause never lowers the first, or a provisioner could
/// pause the key in order to resume it.
pub(crate) fn set_pause(
    registry: &mut Registry,
    id: KeyId,
    wanted: Option<KeyPause>,
    precondition: Precondition,
) -> Result<Effect, ProposalRejection> {
    let key = find_editable(registry, id, precondition)?;
    let pause = wanted.and(wanted.max(key.pause()));
    if pause == key.pause() {
        return Ok(Effect::Unchanged);
    }
    let mut changed = key.with_pause(pause);
    changed.revision = registry.revision;
    registry.keys.insert(changed);
    Ok(Effect::changed(id, Some(key.revision)))
}

/// Replaces a key's label, its scopes or both. An empty label removes it.
pub(crate) fn update(
    registry: &mut Registry,
    id: KeyId,
    label: Option<&str>,
    scopes: Option<&BTreeSet<KeyScope>>,
    precondition: Precondition,
) -> Result<Effect, ProposalRejection> {
    let key = find_editable(registry, id, precondition)?;
    let label = label.map_or_else(|| key.label(), |text| (!text.is_empty()).then_some(text));
    let had = key.scopes().map(|scopes| BTreeSet::clone(scopes)).unwrap_or_default();
    let scopes = scopes.unwrap_or(&had);
    check_label_and_scopes(registry, label, scopes)?;
    let is_renamed = label != key.label();
    if is_renamed && key.origin == KeyOrigin::Password {
        return Err(ProposalRejection::PasswordRenamed);
    }
    if !is_renamed && *scopes == had {
        return Ok(Effect::Unchanged);
    }
    let owner = shared_owner(registry, id, key.consumer(), scopes);
    let fields = KeyFields { label: label.map(Arc::from), revision: registry.revision, ..key.fields() };
    registry.keys.insert(Key::of(owner, key.pause(), fields));
    // The label is left out, because it can name a person, and no erasure changes the audit log.
    let mut subject = vec![id.to_string()];
    subject.extend(is_renamed.then(|| "renamed".to_owned()));
    subject.extend(scopes.difference(&had).map(|scope| format!("+scope/{scope}")));
    subject.extend(had.difference(scopes).map(|scope| format!("-scope/{scope}")));
    Ok(Effect::changed(subject.join(SEPARATOR), Some(key.revision)))
}

/// A key that has expired can be edited, because its previous secret may still be valid.
fn find_editable(registry: &Registry, id: KeyId, precondition: Precondition) -> Result<Key, ProposalRejection> {
    registry.require(Feature::KeyEdits)?;
    let key = find(registry, id, precondition)?;
    if key.revoked_at().is_some() { Err(ProposalRejection::KeyRevoked) } else { Ok(key) }
}
