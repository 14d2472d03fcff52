//! Tokens that are bound to a client certificate (RFC 8705). A stolen token is useless without the certificate's key,
//! and the TLS handshake has proved that the client holds that key.

use crate::{Confirmation, TokenError};

/// Whether a request over a connection with this client certificate (SHA-256 of its DER) may use a token.
///
/// # Errors
/// [`TokenError::NotBound`] if the token requires a different proof.
pub fn check(bound_to: &Confirmation, certificate: Option<&[u8; 32]>) -> Result<(), TokenError> {
    match (bound_to, certificate) {
        (Confirmation::Certificate(wanted), Some(shown)) if wanted == shown => Ok(()),
        _ => Err(TokenError::NotBound),
    }
}
