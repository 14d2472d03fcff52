//! The public keys with which issuers sign tokens. The leader fetches them and every node has them from here, so a request
//! never waits for a provider, and a provider that is down takes nothing with it.
//!
//! The core stores the keys as bytes; the node that verifies tokens gives them meaning.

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
    /// What the issuer's document said when the keys were fetched. If the document says something else now, they are the
    /// keys of another provider and verify nothing.
    pub source: Arc<str>,
    /// The filtered JSON Web Key Set.
    #[serde(with = "crate::octets")]
    pub keys: Arc<[u8]>,
    /// When they were stored. Fetching the same keys again changes nothing, this included.
    pub stored_at: Wall,
    /// The cluster revision of the last change.
    pub revision: u64,
}

/// Stores the keys of an issuer in place of the ones before.
pub(crate) fn put(
    registry: &mut Registry,
    now: Wall,
    issuer: &Name,
    source: &Arc<str>,
    keys: &Arc<[u8]>,
) -> Result<Effect, ProposalRejection> {
    ProposalRejection::if_beyond(Field::KeySetSourceBytes, source.len(), KEY_SET_SOURCE_BYTES_MAX)?;
    ProposalRejection::if_beyond(Field::KeySetBytes, keys.len(), KEY_SET_BYTES_MAX)?;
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
