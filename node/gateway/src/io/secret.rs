//! The source of secret values, and how a value is read as one line.

use machine::{Registry, cap::SECRET_BYTES_MAX};
use resources::document::SecretReference;
use std::fmt::Debug;
use zeroize::Zeroizing;

/// The node's source of secrets.
pub trait SecretSource: Debug + Send + Sync + 'static {
    /// Resolves a secret. May block for a second the first time. Each reload of the credentials asks for every secret
    /// that is in use.
    ///
    /// # Errors
    /// Why the secret is unavailable, for the node's log. Never contains any part of the secret.
    fn value(&self, registry: &Registry, reference: &SecretReference) -> Result<Zeroizing<Vec<u8>>, String>;
}

/// Returns a secret without its trailing newline.
///
/// # Errors
/// If the secret is empty, too long, or contains control characters.
pub(crate) fn one_line(secret: &[u8]) -> Result<&[u8], String> {
    let secret = secret.strip_suffix(b"\n").unwrap_or(secret);
    let secret = secret.strip_suffix(b"\r").unwrap_or(secret);
    if secret.is_empty() {
        return Err("it is empty".to_owned());
    }
    // A multi-line secret is not a credential, and might be a private key of this machine.
    if secret.len() > SECRET_BYTES_MAX || secret.iter().any(u8::is_ascii_control) {
        return Err(format!("it is not a valid credential: it must be one line of at most {SECRET_BYTES_MAX} bytes"));
    }
    Ok(secret)
}
