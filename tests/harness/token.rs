//! Signs JSON Web Tokens, as an application with a shared secret does.

use aws_lc_rs::hmac;
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use std::fmt::Display;

/// A token with these claims, which are JSON.
pub fn hs256(secret: &str, claims: impl Display) -> String {
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
    signed("HS256", claims, |data| hmac::sign(&key, data).as_ref().to_vec())
}

/// A token of any algorithm.
pub fn signed(algorithm: &str, claims: impl Display, sign: impl Fn(&[u8]) -> Vec<u8>) -> String {
    let parts = [format!(r#"{{"alg":"{algorithm}"}}"#), claims.to_string()];
    let message = parts.map(|part| URL_SAFE_NO_PAD.encode(part)).join(".");
    format!("{message}.{}", URL_SAFE_NO_PAD.encode(sign(message.as_bytes())))
}
