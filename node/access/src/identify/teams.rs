//! Keeps a team's callers on the routes that accept them. On any other route its consumers and issuers count as absent,
//! so that a team cannot shadow another caller. Only the operator's reason tells the difference.

use super::{CredentialLocation, CredentialRef, Identity, KnownToken, Unidentified};
use crate::decide::Rules;
use machine::{Name, Registry, key::Key};
use reasons::Reason;
use resources::compile::{Compiled, CompiledRoute};
use tokens::TokenError;

/// The result of a method.
type Identified<'r> = Result<(Identity, CredentialLocation<'r>), Unidentified>;

/// Rejects the caller that a key has identified, unless the route accepts its team.
#[inline(always)]
pub(super) fn check_key<'r>(rules: &Rules<'_>, route: &CompiledRoute, found: Identified<'r>) -> Identified<'r> {
    match &found {
        Ok((identity, _)) if !identity.credential.is_of_accepted_team(rules.compiled, route) => {
            Err(Reason::OtherTeamKey.into())
        }
        _ => found,
    }
}

/// The imported key with this text, unless the route does not accept its team.
pub(super) fn imported_key<'r>(
    registry: &'r Registry,
    compiled: &Compiled,
    route: &CompiledRoute,
    text: &str,
) -> Option<&'r Key> {
    let key = registry.key_of_hash(&crate::credential::hash_of_text(text));
    key.filter(|key| compiled.accepts_consumer(route, key.consumer()))
}

/// Corrects the reason for a token of an unknown issuer, if a team that the route does not accept has that issuer.
#[cold]
pub(super) fn explain_token(
    compiled: &Compiled,
    route: &CompiledRoute,
    text: &str,
    error: Unidentified,
) -> Unidentified {
    let is_unknown =
        compiled.has_teams() && matches!(error.token, Some(TokenError::UnknownIssuer | TokenError::SharedSecret));
    let hidden = compiled.issuers.iter().map(|issuer| &issuer.settings);
    let hidden = hidden.filter(|issuer| !compiled.accepts_issuer(route, &issuer.name));
    if is_unknown && tokens::names_issuer(text, hidden) { Reason::OtherTeamToken.into() } else { error }
}

impl CredentialRef {
    /// Whether a route accepts every team that this credential comes from.
    #[inline]
    #[must_use]
    pub fn is_of_accepted_team(&self, compiled: &Compiled, route: &CompiledRoute) -> bool {
        !compiled.has_teams() || self.has_accepted_teams(compiled, route)
    }

    #[inline(never)]
    fn has_accepted_teams(&self, compiled: &Compiled, route: &CompiledRoute) -> bool {
        match self {
            Self::Key { key, .. } => compiled.accepts_consumer(route, key.consumer()),
            Self::Token { known, names_consumer } => {
                compiled.accepts_issuer(route, &known.token.issuer)
                    && (!names_consumer || known.consumer_on(compiled, route).is_some())
                    && known.has_accepted_sources(compiled, route)
            }
            Self::Other(credential) => compiled.accepts_consumer(route, credential.consumer()),
            Self::All(credentials) => credentials.iter().all(|one| one.has_accepted_teams(compiled, route)),
        }
    }
}

impl KnownToken {
    /// The consumer that the token names, unless teams forbid it to stand for that consumer on this route.
    #[inline]
    pub(super) fn consumer_on(&self, compiled: &Compiled, route: &CompiledRoute) -> Option<&Name> {
        self.consumer.as_ref().filter(|consumer| compiled.may_stand_for(route, &self.token.issuer, consumer))
    }

    /// Whether the route accepts the teams of the credentials that were exchanged for this token. Otherwise an
    /// exchange that accepts a team would open every route to that team.
    #[inline]
    pub(super) fn has_accepted_sources(&self, compiled: &Compiled, route: &CompiledRoute) -> bool {
        !compiled.has_teams()
            || self.sources.is_empty()
            || crate::traded::are_accepted(&self.token.claims, compiled, route)
    }
}
