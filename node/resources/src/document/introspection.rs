//! Introspection settings, for opaque tokens that only their issuer can read (RFC 7662).

use super::SecretReference;
use serde::Serialize;
use units::Span;

/// An issuer's introspection endpoint and the credentials for it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Introspection {
    /// The URL of the introspection endpoint.
    pub url: String,
    /// The gateway's client id at the issuer.
    pub client_id: String,
    /// The secret with which the gateway authenticates to the issuer.
    pub client_secret: SecretReference,
    /// How long a result is cached. It never outlives the token itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cache: Option<Span>,
}
