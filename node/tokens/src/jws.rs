//! The outer format of a signed token (RFC 7515, compact serialization) and its header. The header is not trusted: it
//! only selects which of the issuer's keys to try.

use crate::{
    Algorithm, TokenError,
    json::{self, InvalidJson, Json, Members},
};
use base64::{Engine, engine::general_purpose};
use serde_json::Value;
use std::sync::Arc;

/// A parsed token whose signature has not been verified.
pub(crate) struct Jws<'a> {
    /// The signed bytes.
    pub(crate) message: &'a [u8],
    pub(crate) header: Arc<JwsHeader>,
    pub(crate) payload: Vec<u8>,
    pub(crate) signature: Vec<u8>,
}

/// The parsed header of a token.
#[derive(Debug)]
pub(crate) struct JwsHeader {
    /// The header as the token has it.
    encoded: Box<[u8]>,
    pub(crate) algorithm: Algorithm,
    /// `kid`
    pub(crate) key_id: Option<Box<str>>,
    /// `typ` in lower case, without its optional prefix (RFC 7515, section 4.1.9).
    pub(crate) media_type: Option<String>,
    /// `jwk`, where one is expected.
    pub(crate) key: Option<Value>,
}

/// Whether a header may contain the key that verifies it. A DPoP proof's header must, and any other must not.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum EmbeddedKey {
    Refused,
    Expected,
}

impl<'a> Jws<'a> {
    /// Parses a token. `known` are headers that were parsed before, with the same `embedded_key`.
    pub(crate) fn parse(
        text: &'a str,
        bytes_max: usize,
        embedded_key: EmbeddedKey,
        known: &[Arc<JwsHeader>],
    ) -> Result<Self, TokenError> {
        if text.len() > bytes_max {
            return Err(TokenError::TooLong);
        }
        let mut dots = memchr::memchr_iter(b'.', text.as_bytes());
        let (Some(first), Some(second), None) = (dots.next(), dots.next(), dots.next()) else {
            // An encrypted token has five parts (RFC 7516).
            let is_encrypted = text.split('.').take(6).count() == 5;
            return Err(if is_encrypted { TokenError::Encrypted } else { TokenError::Malformed });
        };
        let part = |range| text.as_bytes().get(range).unwrap_or_default();
        let [header, payload, signature, message] =
            [0..first, first + 1..second, second + 1..text.len(), 0..second].map(part);
        let header = match known.iter().find(|known| *known.encoded == *header) {
            Some(known) => Arc::clone(known),
            None => Arc::new(JwsHeader::parse(header, embedded_key)?),
        };
        Ok(Self { message, header, payload: decode(payload)?, signature: decode(signature)? })
    }

    pub(crate) fn claims(&self) -> Result<Members<'_>, TokenError> {
        json::members(&self.payload).map_err(|invalid| match invalid {
            InvalidJson::Duplicate => TokenError::DuplicateMember,
            InvalidJson::Syntax | InvalidJson::NotAnObject => TokenError::Claims,
        })
    }
}

impl JwsHeader {
    fn parse(encoded: &[u8], embedded_key: EmbeddedKey) -> Result<Self, TokenError> {
        let header = decode(encoded)?;
        let header = json::members(&header).map_err(|invalid| match invalid {
            InvalidJson::Duplicate => TokenError::DuplicateMember,
            InvalidJson::Syntax | InvalidJson::NotAnObject => TokenError::Header,
        })?;
        let algorithm = algorithm(&header)?;
        check(&header, embedded_key)?;
        let text = |name| header.get(name).map(|value| value.as_text().ok_or(TokenError::Header)).transpose();
        Ok(Self {
            encoded: encoded.into(),
            algorithm,
            key_id: text("kid")?.map(Into::into),
            media_type: text("typ")?.map(media_type),
            key: header.get("jwk").map(Json::to_value),
        })
    }
}

/// Rejects padding, other alphabets and non-zero trailing bits, so that a token has only one encoding.
pub(crate) fn decode(part: &[u8]) -> Result<Vec<u8>, TokenError> {
    #[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
    static BASE64: std::sync::LazyLock<base64::engine::Simd> =
        std::sync::LazyLock::new(|| base64::engine::Simd::url_safe(general_purpose::NO_PAD));
    #[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
    use general_purpose::URL_SAFE_NO_PAD as BASE64;
    BASE64.decode(part).map_err(|_| TokenError::Malformed)
}

fn media_type(typ: &str) -> String {
    let typ = typ.to_ascii_lowercase();
    typ.strip_prefix("application/").map(str::to_owned).unwrap_or(typ)
}

fn algorithm(header: &Members<'_>) -> Result<Algorithm, TokenError> {
    let name = header.get("alg").and_then(Json::as_text).ok_or(TokenError::UnknownAlgorithm)?;
    Algorithm::from_name(name).ok_or_else(|| match name.to_ascii_lowercase().as_str() {
        "none" => TokenError::Unsigned,
        "hs256" | "hs384" | "hs512" => TokenError::SharedSecret,
        _ => TokenError::UnknownAlgorithm,
    })
}

/// Checks the header. `jku`, `x5u`, `x5c` and the like are ignored: some issuers send them, but they are never fetched
/// or trusted.
fn check(header: &Members<'_>, embedded_key: EmbeddedKey) -> Result<(), TokenError> {
    let has_extension = header.get("crit").or(header.get("zip")).is_some()
        || header.get("b64").is_some_and(|b64| !matches!(b64, Json::Bool(true)));
    if has_extension {
        return Err(TokenError::Extension);
    }
    if header.get("jwk").is_some() != (embedded_key == EmbeddedKey::Expected) {
        return Err(TokenError::EmbeddedKey);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Long parts are decoded in blocks, with vector instructions.
    #[test]
    fn every_byte_of_a_long_part_is_decoded_strictly() {
        for (at, byte) in (0..139).flat_map(|at| (0..=u8::MAX).map(move |byte| (at, byte))) {
            let mut part = [b'Q'; 139];
            part[at] = byte;
            assert_eq!(decode(&part).ok(), general_purpose::URL_SAFE_NO_PAD.decode(part).ok(), "{byte} at {at}");
        }
    }
}
