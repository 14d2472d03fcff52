//! The canary key: the cluster's own API key, which the leader issues and revokes once a minute to prove that
//! revocations work.
//!
//! The key is stored apart from the keys of consumers, so it opens no route and appears in no listing. Its changes raise
//! no revision and leave no audit entry: two entries a minute would push everything else out of the audit log.

use crate::{
    Feature,
    key::{KeyFields, KeyId, KeyOrigin, Secret, SecretHash},
    name::Name,
    outcome::{ObjectKind, ProposalRejection},
    registry::Registry,
    time::Wall,
};

/// Replaces the canary key with a new one.
pub(crate) fn issue(registry: &mut Registry, now: Wall, id: KeyId, hash: SecretHash) -> Result<(), ProposalRejection> {
    registry.require(Feature::Canary)?;
    let fields = KeyFields {
        id,
        // Never looked up: the key belongs to no consumer.
        consumer: Name::least(),
        label: None,
        scopes: None,
        origin: KeyOrigin::Issued,
        current: Secret { hash, not_after: None },
        previous: None,
        created_at: now,
        revoked_at: None,
        revision: registry.revision,
    };
    registry.canary = Some(fields.into());
    Ok(())
}

/// Revokes the canary key. Rejected if another leader has replaced the key since.
pub(crate) fn revoke(registry: &mut Registry, now: Wall, id: KeyId) -> Result<(), ProposalRejection> {
    let key = registry.canary.as_mut().filter(|key| key.id == id);
    let key = key.ok_or_else(|| ProposalRejection::not_found(ObjectKind::Key, &id))?;
    *key = KeyFields { revoked_at: key.revoked_at().or(Some(now)), ..key.fields() }.into();
    Ok(())
}
