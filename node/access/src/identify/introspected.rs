//! Opaque tokens, which only their issuer can read. The caller of [`crate::decide()`] introspects each one (RFC 7662),
//! and the result is cached.

use super::{KnownToken, Unidentified};
use crate::{
    credential::PREFIX,
    decide::Rules,
    pending::{PendingCredential, TokenQuestion},
};
use machine::Wall;
use resources::compile::ClaimSource;
use std::sync::Arc;
use tokens::{TOKEN_BYTES_MAX, TokenError, TrustedIssuer, claimed_issuer};

/// Returns the token as introspection described it. `error` is why the issuers with local keys rejected it.
/// `is_assertion` is set for a SAML assertion in a token exchange. No other token is parsed as an assertion, and an
/// assertion is never sent to an issuer.
pub(super) fn identify<'r>(
    rules: &Rules<'_>,
    token: &str,
    is_imported_key: &dyn Fn() -> bool,
    issuers: impl Iterator<Item = &'r Arc<TrustedIssuer>> + Clone,
    (error, is_assertion): (TokenError, bool),
    now: Wall,
) -> Result<Arc<KnownToken>, Unidentified> {
    let mut refused = Unidentified::from(error);
    // Never send an issuer what may be one of our API keys, or a token of another issuer.
    let is_key = token.starts_with(PREFIX) || is_imported_key();
    if is_key || (!is_assertion && token.len() > TOKEN_BYTES_MAX) {
        return Err(refused);
    }
    let named = claimed_issuer(token);
    for introspection in &rules.compiled.introspections {
        let issuer = &introspection.issuer;
        if matches!(introspection.source, ClaimSource::Saml(_)) != is_assertion {
            continue;
        }
        let may_know = named.as_ref().is_none_or(|named| **named == *issuer.settings.issuer);
        if !may_know || !issuers.clone().any(|one| Arc::ptr_eq(one, issuer)) {
            continue;
        }
        let Some(resolved) = rules.resolved else { return Err(TokenError::Opaque.into()) };
        let digest = resolved.token_digest(&issuer.settings.name, token);
        match resolved.cached_introspection(&digest, introspection, now) {
            Some(Ok(known)) => return Ok(known),
            Some(Err(error)) => refused = error.into(),
            None => {
                let question = TokenQuestion::new(introspection, token, digest);
                return Err(Unidentified::pending(PendingCredential::Token(question)));
            }
        }
    }
    Err(refused)
}
