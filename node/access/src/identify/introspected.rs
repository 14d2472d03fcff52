//! Opaque tokens, which only their issuer can read. The caller of [`crate::decide()`] introspects each one (RFC 7662),
//! and the result is cached.

use super::{KnownToken, Unidentified, teams};
use crate::{
    credential::PREFIX,
    decide::Rules,
    pending::{PendingCredential, TokenQuestion},
};
use machine::{Wall, resource::Kind};
use resources::{
    compile::{ClaimSource, CompiledIntrospection, CompiledRoute},
    document::Method,
};
use std::{cell::LazyCell, sync::Arc};
use tokens::{TOKEN_BYTES_MAX, TokenError, TrustedIssuer, claimed_issuer};

/// Returns the token as introspection described it. `error` is why the issuers with local keys rejected it.
/// `is_assertion` is set for a SAML assertion in a token exchange. No other token is parsed as an assertion, and an
/// assertion is never sent to an issuer.
pub(super) fn identify<'r>(
    rules: &Rules<'_>,
    token: &str,
    may_ask: &dyn Fn(&CompiledIntrospection) -> bool,
    issuers: impl Iterator<Item = &'r Arc<TrustedIssuer>> + Clone,
    (error, is_assertion): (TokenError, bool),
    now: Wall,
) -> Result<Arc<KnownToken>, Unidentified> {
    let mut refused = Unidentified::from(error);
    // Never send an issuer what may be one of our API keys, or a token of another issuer.
    if token.starts_with(PREFIX) || (!is_assertion && token.len() > TOKEN_BYTES_MAX) {
        return Err(refused);
    }
    let named = claimed_issuer(token);
    for introspection in &rules.compiled.introspections {
        let issuer = &introspection.issuer;
        if matches!(introspection.source, ClaimSource::Saml(_)) != is_assertion {
            continue;
        }
        let may_know = named.as_ref().is_none_or(|named| **named == *issuer.settings.issuer);
        if !may_know || !issuers.clone().any(|one| Arc::ptr_eq(one, issuer)) || !may_ask(introspection) {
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

/// Whether a token that `method` has read may go to the provider of `asked`, which could use it. The token must not be
/// an imported key, and the route must have no other provider that it could belong to.
///
/// A team that the route accepts only as a guest yields to the route's other issuers. Otherwise it could take their
/// tokens, or lock them out, by editing its own issuer.
pub(super) fn may_ask(
    rules: &Rules<'_>,
    (route, method): (&CompiledRoute, &Method),
    asked: &CompiledIntrospection,
    token: &str,
) -> bool {
    let compiled = rules.compiled;
    if teams::imported_key(&rules.view.registry, compiled, route, token).is_some() {
        return false;
    }
    let Some(endpoint) = asked.endpoint() else { return true };
    let is_guest =
        |issuer: &TrustedIssuer| route.is_guest(compiled.team_of_document(Kind::Issuer, &issuer.settings.name));
    let named = LazyCell::new(|| claimed_issuer(token));
    let may_own = |issuer: &TrustedIssuer| {
        let name = &issuer.settings.name;
        let mut methods = route.authenticate.methods().iter().flat_map(Method::each);
        methods.any(|other| other.takes_tokens_of(name) && other.reads_like(method, rules.is_exchange))
            && compiled.accepts_issuer(route, name)
            && named.as_ref().is_none_or(|named| **named == *issuer.settings.issuer)
    };
    let is_of_guest = is_guest(&asked.issuer);
    let is_rival = |other: &Arc<CompiledIntrospection>| {
        other.endpoint().is_some_and(|other| other != endpoint)
            && (is_of_guest || !is_guest(&other.issuer))
            && may_own(&other.issuer)
    };
    let is_of_host = || named.is_some() && compiled.issuers.iter().any(|one| !is_guest(one) && may_own(one));
    !(compiled.introspections.iter().any(is_rival) || (is_of_guest && is_of_host()))
}
