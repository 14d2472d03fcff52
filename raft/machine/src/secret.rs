//! Secrets that resources refer to, such as upstream credentials. They are sealed before they are proposed, so the
//! state holds only cipher text. The sealing key never enters the log, a snapshot or a backup.

use crate::{
    Feature,
    apply::Effect,
    cap::{SEALED_BYTES_MAX, SECRETS_MAX},
    command::Precondition,
    name::Name,
    outcome::{Field, ObjectKind, ProposalRejection},
    registry::Registry,
    time::Wall,
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The id of a sealing key. It is derived from the key but reveals nothing about it.
pub type SealingKeyId = [u8; 16];

/// The name of the secret that marks the current sealing key. Only a reseal writes it, and only the id of its key
/// matters. `apply` treats it like any other secret.
pub const SEALING_KEY_MARKER: &str = "cluster.sealing-key";

/// How the names of the secrets of certificates begin.
const CERTIFICATE_PREFIX: &str = "cluster.certificate.";

/// A secret, as stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredSecret {
    /// The id of the key that unseals it.
    pub key: SealingKeyId,
    /// Its cipher text; opaque here.
    #[serde(with = "crate::octets")]
    pub sealed: Arc<[u8]>,
    /// When it was set.
    pub set_at: Wall,
    /// The cluster revision of the last change.
    pub revision: u64,
}

/// The name of the secret that holds a certificate ordered by the cluster, with its private key. No operator sets this
/// secret, and it is deleted with the certificate's document. `None` if the name would be too long.
#[must_use]
pub fn of_certificate(certificate: &Name) -> Option<Name> {
    Name::new(&format!("{CERTIFICATE_PREFIX}{certificate}")).ok()
}

/// The reverse of [`of_certificate`].
#[must_use]
pub fn certificate_of(secret: &Name) -> Option<Name> {
    Name::new(secret.as_str().strip_prefix(CERTIFICATE_PREFIX)?).ok()
}

/// Deletes the secret of a certificate, if it has one.
pub(crate) fn forget_certificate(registry: &mut Registry, certificate: &Name) {
    of_certificate(certificate).and_then(|secret| registry.secrets.remove(&secret));
}

/// Stores a secret, replacing the previous one. This always counts as a change, because sealing the same value gives a
/// different cipher text each time.
pub(crate) fn set(
    registry: &mut Registry,
    now: Wall,
    name: &Name,
    key: SealingKeyId,
    sealed: &Arc<[u8]>,
    precondition: Precondition,
) -> Result<Effect, ProposalRejection> {
    registry.require(Feature::Secrets)?;
    ProposalRejection::check_at_most(Field::SecretBytes, sealed.len(), SEALED_BYTES_MAX)?;
    let before = registry.secrets.get(name).map(|secret| secret.revision);
    precondition.check(ObjectKind::Secret, before.unwrap_or(0))?;
    if before.is_none() {
        ProposalRejection::if_full(ObjectKind::Secret, registry.secrets.len(), SECRETS_MAX)?;
    }
    let secret = StoredSecret { key, sealed: Arc::clone(sealed), set_at: now, revision: registry.revision };
    registry.secrets.insert(name.clone(), Arc::new(secret));
    Ok(Effect::changed(name, before))
}

/// Deletes a secret. The node that received the request has checked that no resource refers to it, so the resources
/// must be unchanged since. Resource files validated before the deletion must be validated again.
pub(crate) fn delete(
    registry: &mut Registry,
    name: &Name,
    validated_against: u64,
    precondition: Precondition,
) -> Result<Effect, ProposalRejection> {
    let secret = registry.secrets.get(name).ok_or_else(|| ProposalRejection::not_found(ObjectKind::Secret, name))?;
    let before = secret.revision;
    precondition.check(ObjectKind::Secret, before)?;
    let actual = registry.resources_revision;
    if validated_against != actual {
        return Err(ProposalRejection::Conflict { object: ObjectKind::Resources, expected: validated_against, actual });
    }
    registry.secrets.remove(name);
    registry.team_items.remove(&crate::team::TeamItem::Secret(name.clone()));
    crate::team::deletion::release(registry, crate::team::TeamItem::FormerSecret, name);
    registry.resources_revision = registry.revision;
    Ok(Effect::changed(name, Some(before)))
}
