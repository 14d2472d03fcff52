//! The public keys that verify issuers' tokens. The leader fetches them and every node reads them from here, so a
//! request never waits for a provider, and a provider's outage has no effect.
//!
//! The core stores the keys as opaque bytes; the node that verifies tokens parses them.

use crate::{
    apply::Effect,
    cap::{KEY_SET_BYTES_MAX, KEY_SET_SOURCE_BYTES_MAX},
    name::Name,
    outcome::{Field, ObjectKind, ProposalRejection},
    registry::Registry,
    resource::Kind,
    time::Wall,
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The keys of one issuer, as stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredKeySet {
    /// The key source named in the issuer's document when the keys were fetched. If the document now names another
    /// source, these keys belong to another provider and verify nothing.
    pub source: Arc<str>,
    /// The filtered JSON Web Key Set.
    #[serde(with = "crate::octets")]
    pub keys: Arc<[u8]>,
    /// When the keys were stored. Fetching the same keys again does not update it.
    pub stored_at: Wall,
    /// The cluster revision of the last change.
    pub revision: u64,
}

/// Stores an issuer's keys, replacing the previous ones.
pub(crate) fn put(
    registry: &mut Registry,
    now: Wall,
    issuer: &Name,
    source: &Arc<str>,
    keys: &Arc<[u8]>,
) -> Result<Effect, ProposalRejection> {
    ProposalRejection::check_at_most(Field::KeySetSourceBytes, source.len(), KEY_SET_SOURCE_BYTES_MAX)?;
    ProposalRejection::check_at_most(Field::KeySetBytes, keys.len(), KEY_SET_BYTES_MAX)?;
    if registry.document(Kind::Issuer, issuer).is_none() {
        return Err(ProposalRejection::not_found(ObjectKind::Document(Kind::Issuer), issuer));
    }
    let before = registry.key_sets.get(issuer);
    if before.is_some_and(|before| before.source == *source && before.keys == *keys) {
        return Ok(Effect::Unchanged);
    }
    let from = before.map(|before| before.revision);
    let (source, keys, revision) = (Arc::clone(source), Arc::clone(keys), registry.revision);
    registry.key_sets.insert(issuer.clone(), Arc::new(StoredKeySet { source, keys, stored_at: now, revision }));
    Ok(Effect::changed(issuer, from))
}
