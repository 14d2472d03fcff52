//! Revocations of third-party credentials before their expiry: tokens and client certificates. An API key is revoked in
//! its own record, see [`crate::key`].
//!
//! A revocation is kept until every credential it matches has expired. Tokens with a lifetime above
//! [`crate::cap::TOKEN_LIFE_MAX_MS`] are never accepted, so that time follows from when they were issued.

use crate::{
    apply::Effect,
    cap::{CLOCK_SKEW_MAX_MS, REVOCATIONS_MAX, REVOCATIONS_RESERVED, REVOKED_TEXT_BYTES_MAX, TOKEN_LIFE_MAX_MS},
    outcome::{Field, ObjectKind, ProposalRejection},
    registry::Registry,
    text::Hex,
    time::Wall,
};
use serde::{Deserialize, Serialize};
use std::{fmt, sync::Arc};

/// The target of a revocation. Issuers are identified by the `iss` of their tokens, so a token stays revoked whatever
/// the resource file calls the issuer.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Revoked {
    /// All tokens of an issuer that were issued before a given time.
    Issuer {
        /// Its `iss`.
        issuer: Arc<str>,
    },
    /// All tokens of one subject that were issued before a given time.
    Subject {
        /// Its `iss`.
        issuer: Arc<str>,
        /// The `sub` of the tokens.
        subject: Arc<str>,
    },
    /// One token.
    Token {
        /// Its `iss`.
        issuer: Arc<str>,
        /// Its `jti`.
        id: Arc<str>,
    },
    /// A client certificate, by the SHA-256 of its DER.
    Certificate([u8; 32]),
}

/// A revocation, as stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocation {
    /// Tokens issued before this time are revoked. A token without an issue time counts as issued before it.
    pub issued_before: Wall,
    /// When the revocation is dropped, because nothing it matches would be accepted anyway.
    pub kept_until: Wall,
    /// When the revocation was created or last extended.
    pub revoked_at: Wall,
    /// The cluster revision of the last change.
    pub revision: u64,
}

/// A token in the form that revocations are matched against. Built once, then checked on each request that presents it.
#[derive(Clone, Debug)]
pub struct RevocableToken {
    /// Every revocation that would match it.
    by: Vec<Revoked>,
    issued_at: Option<Wall>,
}

impl RevocableToken {
    /// Builds it from a token's `iss`, `sub`, `jti` and `iat`.
    #[must_use]
    pub fn new(issuer: &Arc<str>, subject: Option<&str>, id: Option<&str>, issued_at: Option<Wall>) -> Self {
        let issuer = || Arc::clone(issuer);
        let all = Revoked::Issuer { issuer: issuer() };
        let subject = subject.map(|subject| Revoked::Subject { issuer: issuer(), subject: subject.into() });
        let id = id.map(|id| Revoked::Token { issuer: issuer(), id: id.into() });
        Self { by: [Some(all), subject, id].into_iter().flatten().collect(), issued_at }
    }
}

/// Adds a revocation, or extends an earlier one. A revocation cannot be undone.
///
/// `issued_before` defaults to now, and is ignored for a single token or certificate. `ends` is the expiry of that
/// token or certificate, if known.
pub(crate) fn revoke(
    registry: &mut Registry,
    now: Wall,
    what: &Revoked,
    issued_before: Option<Wall>,
    ends: Option<Wall>,
) -> Result<Effect, ProposalRejection> {
    ProposalRejection::check_at_most(Field::RevokedTextBytes, what.longest_text(), REVOKED_TEXT_BYTES_MAX)?;
    let latest = now.plus_ms(TOKEN_LIFE_MAX_MS);
    let (issued_before, kept_until) = match what {
        Revoked::Issuer { .. } | Revoked::Subject { .. } => {
            let issued_before = issued_before.unwrap_or(now);
            if issued_before > latest {
                return Err(ProposalRejection::OutOfBounds { what: Field::IssuedBefore, max: latest.0 });
            }
            (issued_before, issued_before.plus_ms(TOKEN_LIFE_MAX_MS))
        }
        Revoked::Token { .. } => (Wall(u64::MAX), ends.map_or(latest, |ends| ends.min(latest))),
        Revoked::Certificate(_) => (Wall(u64::MAX), ends.unwrap_or(Wall(u64::MAX))),
    };
    let kept_until = kept_until.plus_ms(CLOCK_SKEW_MAX_MS);
    let before = registry.revocations.get(what).copied();
    if let Some(before) = before {
        if before.issued_before >= issued_before && before.kept_until >= kept_until {
            return Ok(Effect::Unchanged);
        }
        registry.revocations_by_end.remove(&(before.kept_until, what.clone()));
    } else {
        // A flood of revocations of single tokens must not keep an operator from revoking all tokens of an issuer.
        let is_broad = matches!(what, Revoked::Issuer { .. });
        let cap = if is_broad { REVOCATIONS_MAX } else { REVOCATIONS_MAX - REVOCATIONS_RESERVED };
        ProposalRejection::if_full(ObjectKind::Revocation, registry.revocations.len(), cap)?;
    }
    let revocation = Revocation {
        issued_before: before.map_or(issued_before, |before| before.issued_before.max(issued_before)),
        kept_until: before.map_or(kept_until, |before| before.kept_until.max(kept_until)),
        revoked_at: now,
        revision: registry.revision,
    };
    registry.revocations_by_end.insert((revocation.kept_until, what.clone()));
    registry.revocations.insert(what.clone(), revocation);
    Ok(Effect::changed(what, before.map(|before| before.revision)))
}

/// Drops at most `most` revocations that can no longer match anything.
pub(crate) fn forget_ended(registry: &mut Registry, now: Wall, most: usize) {
    for _ in 0..most {
        let Some((end, what)) = registry.revocations_by_end.get_min().cloned() else { return };
        if end > now {
            return;
        }
        registry.revocations.remove(&what);
        registry.revocations_by_end.remove(&(end, what));
    }
}

impl Registry {
    /// Whether a revocation matches the token. Expiry is not checked.
    #[must_use]
    pub fn is_token_revoked(&self, token: &RevocableToken) -> bool {
        !self.revocations.is_empty()
            && token.by.iter().any(|what| {
                let revocation = self.revocations.get(what);
                revocation.is_some_and(|one| token.issued_at.is_none_or(|issued_at| issued_at < one.issued_before))
            })
    }

    /// Whether a client certificate is revoked, by the SHA-256 of its DER.
    #[must_use]
    pub fn is_certificate_revoked(&self, sha256: &[u8; 32]) -> bool {
        !self.revocations.is_empty() && self.revocations.contains_key(&Revoked::Certificate(*sha256))
    }
}

impl Revoked {
    /// The length of its longest string, in bytes.
    pub(crate) fn longest_text(&self) -> usize {
        match self {
            Self::Issuer { issuer } => issuer.len(),
            Self::Subject { issuer, subject: text } | Self::Token { issuer, id: text } => issuer.len().max(text.len()),
            Self::Certificate(_) => 0,
        }
    }
}

impl fmt::Display for Revoked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Issuer { issuer } => write!(f, "all of {issuer}"),
            Self::Subject { issuer, subject } => write!(f, "subject {subject:?} of {issuer}"),
            Self::Token { issuer, id } => write!(f, "id {id:?} of {issuer}"),
            Self::Certificate(sha256) => write!(f, "{}", Hex(sha256)),
        }
    }
}
