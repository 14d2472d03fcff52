//! The cluster's certificate authorities (CAs). Only public certificates are stored here, never private keys.

use crate::{
    apply::Effect,
    cap::{AUTHORITIES_MAX, CERTIFICATE_BYTES_MAX},
    outcome::{Field, ObjectKind, ProposalRejection},
    registry::Registry,
    text::Hex,
    time::Wall,
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A certificate authority, as stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Authority {
    /// SHA-256 of the DER of its certificate.
    pub sha256: [u8; 32],
    /// Its certificate.
    pub certificate_pem: String,
    /// The CA's phase in a rotation.
    pub phase: Phase,
    /// When it was added.
    pub added_at: Wall,
    /// The cluster revision of the last change.
    pub revision: u64,
}

/// A CA's phase in a rotation. Certificates from every listed CA are trusted, but only one CA signs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// Trusted but not yet signing: every member must learn of it first.
    Incoming,
    /// Signs new certificates. Exactly one is active.
    Active,
    /// Trusted until none of its certificates is in use.
    Retiring,
}

/// Adds a CA as incoming. It signs nothing until every member knows it.
pub(crate) fn add(
    registry: &mut Registry,
    now: Wall,
    sha256: [u8; 32],
    certificate_pem: &str,
) -> Result<Effect, ProposalRejection> {
    insert(registry, now, sha256, certificate_pem, Phase::Incoming)?;
    Ok(Effect::changed(Hex(&sha256), None))
}

/// Adds a CA in the given phase.
pub(crate) fn insert(
    registry: &mut Registry,
    now: Wall,
    sha256: [u8; 32],
    certificate_pem: &str,
    phase: Phase,
) -> Result<(), ProposalRejection> {
    ProposalRejection::check_at_most(Field::CertificateBytes, certificate_pem.len(), CERTIFICATE_BYTES_MAX)?;
    if registry.authorities.contains_key(&sha256) {
        return Err(ProposalRejection::already_exists(ObjectKind::Authority, &Hex(&sha256)));
    }
    ProposalRejection::if_full(ObjectKind::Authority, registry.authorities.len(), AUTHORITIES_MAX)?;
    let certificate_pem = certificate_pem.to_owned();
    let authority = Authority { sha256, certificate_pem, phase, added_at: now, revision: registry.revision };
    registry.authorities.insert(sha256, Arc::new(authority));
    Ok(())
}

/// Activates an incoming CA and retires the previously active one. Any other transition is rejected.
pub(crate) fn set_phase(registry: &mut Registry, sha256: &[u8; 32], phase: Phase) -> Result<Effect, ProposalRejection> {
    let authority = find(registry, sha256)?;
    let former = registry.active_authority().cloned();
    match (authority.phase, phase) {
        (present, asked) if present == asked => Ok(Effect::Unchanged),
        (Phase::Incoming, Phase::Active) => {
            if let Some(former) = former {
                move_on(registry, &former, Phase::Retiring);
            }
            move_on(registry, &authority, Phase::Active);
            Ok(Effect::changed(Hex(sha256), Some(authority.revision)))
        }
        (_, _) => Err(ProposalRejection::AuthorityPhase),
    }
}

/// Stops trusting a CA. The active CA cannot be removed.
pub(crate) fn remove(registry: &mut Registry, sha256: &[u8; 32]) -> Result<Effect, ProposalRejection> {
    let authority = find(registry, sha256)?;
    if authority.phase == Phase::Active {
        return Err(ProposalRejection::AuthorityPhase);
    }
    registry.authorities.remove(sha256);
    Ok(Effect::changed(Hex(sha256), Some(authority.revision)))
}

fn find(registry: &Registry, sha256: &[u8; 32]) -> Result<Arc<Authority>, ProposalRejection> {
    registry
        .authorities
        .get(sha256)
        .cloned()
        .ok_or_else(|| ProposalRejection::not_found(ObjectKind::Authority, &Hex(sha256)))
}

fn move_on(registry: &mut Registry, authority: &Authority, phase: Phase) {
    let moved = Authority { phase, revision: registry.revision, ..authority.clone() };
    registry.authorities.insert(moved.sha256, Arc::new(moved));
}
