//! A secret that an issuer shares with the gateway, for HS256, HS384 and HS512 (RFC 7518, section 3.2).

use crate::{Algorithm, jws::Jws};
use aws_lc_rs::hmac;
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use std::{fmt, sync::Arc};
use zeroize::Zeroizing;

/// The minimum that RFC 7518 sets for HS256. One token is enough to test guesses of a secret offline.
const BYTES_MIN: usize = 32;

/// A shared secret. It is zeroed on drop and never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct SharedKey(Arc<Zeroizing<Vec<u8>>>);

impl SharedKey {
    /// Takes a secret as it is stored. With `is_base64`, either alphabet is accepted and padding is optional.
    ///
    /// # Errors
    /// Why the secret is unusable. Contains no part of it.
    pub fn new(stored: &[u8], is_base64: bool, allows_short: bool) -> Result<Self, &'static str> {
        let bytes = Zeroizing::new(if is_base64 { decoded(stored)? } else { stored.to_vec() });
        if bytes.is_empty() {
            return Err("it is empty");
        }
        if bytes.len() < BYTES_MIN && !allows_short {
            return Err("it has fewer than 32 bytes: use a longer one, or set `allow_short: true`");
        }
        Ok(Self(Arc::new(bytes)))
    }

    /// Whether the token was signed with this secret. Compares in constant time.
    pub(crate) fn has_signed(&self, jws: &Jws<'_>) -> bool {
        let algorithm = match jws.header.algorithm {
            Algorithm::Hs256 => hmac::HMAC_SHA256,
            Algorithm::Hs384 => hmac::HMAC_SHA384,
            Algorithm::Hs512 => hmac::HMAC_SHA512,
            _ => return false,
        };
        hmac::verify(&hmac::Key::new(algorithm, &self.0), jws.message, &jws.signature).is_ok()
    }
}

fn decoded(text: &[u8]) -> Result<Vec<u8>, &'static str> {
    let url_safe = text.iter().filter(|byte| **byte != b'=').map(|byte| match byte {
        b'+' => b'-',
        b'/' => b'_',
        other => *other,
    });
    let url_safe = Zeroizing::new(url_safe.collect::<Vec<u8>>());
    URL_SAFE_NO_PAD.decode(url_safe.as_slice()).map_err(|_| "it is not base64: correct it, or remove `base64: true`")
}

impl fmt::Debug for SharedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SharedKey(…)")
    }
}
