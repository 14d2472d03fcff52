//! Issuers whose tokens are not verified with a key set: they introspect each token, or they sign SAML assertions.

use super::{Compiled, CompiledTarget};
use crate::{
    document::{self, Target},
    team::TeamTargets,
};
use http::Uri;
use machine::Name;
use std::{sync::Arc, time::Duration};
use tokens::TrustedIssuer;
use units::Span;

/// Default time for which an introspection result is cached. A token is accepted for up to this long after its issuer
/// revokes it.
const CACHE: Duration = Duration::from_secs(60);

/// How the claims of an issuer's tokens are obtained.
#[derive(Debug)]
pub struct CompiledIntrospection {
    /// The issuer. It has no keys here.
    pub issuer: Arc<TrustedIssuer>,
    /// The source of the claims.
    pub source: ClaimSource,
    /// How long a result is cached.
    pub cache: Duration,
}

/// The source of a token's claims.
#[derive(Debug)]
pub enum ClaimSource {
    /// The issuer's introspection endpoint (RFC 7662).
    Server(Arc<IntrospectionServer>),
    /// The token itself: a SAML assertion signed with one of these PEM certificates. Accepted only in a token exchange.
    Saml(Arc<str>),
}

/// An issuer's introspection endpoint and the credentials for it.
#[derive(Debug)]
pub struct IntrospectionServer {
    /// The server to connect to.
    pub server: CompiledTarget,
    /// The endpoint's URL.
    pub url: Uri,
    /// The gateway's client id at the issuer. The node resolves the value of the matching secret.
    pub client_id: String,
    /// See [`Self::client_id`].
    pub client_secret: document::SecretReference,
}

impl CompiledIntrospection {
    /// # Errors
    /// Which setting is unusable, and why.
    pub(super) fn new(
        issuer: &Arc<TrustedIssuer>,
        introspection: document::Introspection,
        ca: Option<&str>,
        team: Option<&Arc<TeamTargets>>,
    ) -> Result<Self, String> {
        let url: Uri = introspection.url.parse().map_err(|_| "introspection.url is not a valid URL")?;
        let server = IntrospectionServer {
            server: CompiledTarget::with_ca(&Target::of(&url)?, ca)?.within(team),
            url,
            client_id: introspection.client_id,
            client_secret: introspection.client_secret,
        };
        let cache = introspection.cache.map_or(CACHE, Span::duration);
        Ok(Self { issuer: Arc::clone(issuer), source: ClaimSource::Server(Arc::new(server)), cache })
    }

    /// Where tokens are sent. `None` for SAML, whose assertions never leave the node.
    #[must_use]
    pub fn endpoint(&self) -> Option<&Uri> {
        match &self.source {
            ClaimSource::Server(server) => Some(&server.url),
            ClaimSource::Saml(_) => None,
        }
    }

    /// Creates the settings for an issuer that signs SAML assertions.
    pub(super) fn saml(issuer: &Arc<TrustedIssuer>, certificates: String) -> Self {
        Self { issuer: Arc::clone(issuer), source: ClaimSource::Saml(certificates.into()), cache: CACHE }
    }
}

impl Compiled {
    /// An issuer's introspection settings, or `None` if its tokens are verified with its keys.
    #[must_use]
    pub fn introspection_of(&self, issuer: &Name) -> Option<&Arc<CompiledIntrospection>> {
        self.introspections.iter().find(|one| one.issuer.settings.name == *issuer)
    }
}
