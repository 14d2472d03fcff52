//! A public JSON Web Key (RFC 7517): parsing, validation, canonical form and signature verification.

use crate::{Algorithm, algorithm::Curve, jws::Jws};
use aws_lc_rs::{
    digest::{SHA256, digest},
    signature::{
        ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, ECDSA_P521_SHA512_FIXED, ED25519, ParsedPublicKey,
        RSA_PKCS1_2048_8192_SHA256, RsaPublicKeyComponents,
    },
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use jsonwebtoken::{DecodingKey, crypto::aws_lc::DEFAULT_PROVIDER};
use serde_json::{Map, Value, json};

/// RSA key sizes, from the 2,048 bits that RFC 7518 requires to the largest that the library verifies.
const RSA_BITS: std::ops::RangeInclusive<usize> = 2_048..=8_192;
/// Maximum bytes of an RSA exponent. Nearly all are 65537, and a long one slows down every verification.
const RSA_EXPONENT_BYTES_MAX: usize = 4;
/// Maximum bytes of a `kid`.
const KEY_ID_BYTES_MAX: usize = 512;

/// The key material of a public key.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Material {
    Rsa { n: Vec<u8>, e: Vec<u8> },
    Ec { curve: Curve, x: Vec<u8>, y: Vec<u8> },
    Ed25519 { x: Vec<u8> },
}

/// A public key that can verify signatures.
#[derive(Clone, Debug)]
pub(crate) struct VerifyingKey {
    /// The `kid`. Compared byte by byte and never interpreted.
    pub(crate) id: Option<Box<str>>,
    /// The only algorithm that the key is for, if the issuer specifies one.
    algorithm: Option<Algorithm>,
    material: Material,
    decoding: DecodingKey,
}

impl VerifyingKey {
    /// Parses a JSON Web Key.
    ///
    /// # Errors
    /// Why the key cannot or must not verify tokens.
    pub(crate) fn read(members: &Map<String, Value>) -> Result<Self, &'static str> {
        let text = |name: &str| match members.get(name) {
            None => Ok(None),
            Some(Value::String(text)) => Ok(Some(text.as_str())),
            Some(_) => Err("a member of the key is not a string"),
        };
        let bytes = |name: &str| {
            let text = text(name)?.ok_or("a part of the key is missing")?;
            URL_SAFE_NO_PAD.decode(text).map_err(|_| "a part of the key is not base64url")
        };
        let kind = text("kty")?.ok_or("its key type (`kty`) is missing")?;
        if kind == "oct" {
            return Err("it is a shared secret, which has been published");
        }
        if members.contains_key("d") {
            return Err("its private key has been published");
        }
        if text("use")?.is_some_and(|usage| usage != "sig") {
            return Err("it is not for signatures");
        }
        match members.get("key_ops") {
            None => {}
            Some(Value::Array(operations)) if operations.iter().any(|operation| operation == "verify") => {}
            Some(_) => return Err("it is not for verifying"),
        }
        let id = text("kid")?;
        if id.is_some_and(|id| id.len() > KEY_ID_BYTES_MAX) {
            return Err("its `kid` is too long");
        }
        let material = match (kind, text("crv")?) {
            ("RSA", _) => rsa(&bytes("n")?, &bytes("e")?)?,
            ("EC", Some(name)) => {
                let curve = Curve::from_name(name).ok_or("its curve is not supported")?;
                let (x, y) = (bytes("x")?, bytes("y")?);
                if x.len() != curve.bytes() || y.len() != curve.bytes() {
                    return Err("its coordinates do not match its curve");
                }
                Material::Ec { curve, x, y }
            }
            ("OKP", Some("Ed25519")) => Material::Ed25519 { x: bytes("x")? },
            _ => return Err("its key type (`kty`) or curve (`crv`) is not supported"),
        };
        let algorithm = match text("alg")? {
            None => None,
            Some(name) => Some(Algorithm::from_name(name).ok_or("its algorithm is not supported")?),
        };
        let decoding = material.decoding_key().filter(|_| algorithm.is_none_or(|algorithm| material.fits(algorithm)));
        let decoding = decoding.ok_or("it is not a valid key for its algorithm")?;
        Ok(Self { id: id.map(Into::into), algorithm, material, decoding })
    }

    /// The key's canonical form, with only the members needed for verification.
    pub(crate) fn json(&self) -> Value {
        let mut json = self.material.json();
        if let Value::Object(members) = &mut json {
            members.extend(self.id.as_deref().map(|id| ("kid".to_owned(), id.into())));
            members.extend(self.algorithm.map(|algorithm| ("alg".to_owned(), algorithm.as_str().into())));
        }
        json
    }

    /// SHA-256 of the key's required members (RFC 7638). It identifies the key regardless of its `kid`.
    pub(crate) fn thumbprint(&self) -> [u8; 32] {
        let mut thumbprint = [0; 32];
        let digest = digest(&SHA256, self.material.json().to_string().as_bytes());
        thumbprint.copy_from_slice(digest.as_ref());
        thumbprint
    }

    /// Whether the key may verify signatures of this algorithm.
    pub(crate) fn supports(&self, algorithm: Algorithm) -> bool {
        self.algorithm.is_none_or(|only| only == algorithm) && self.material.fits(algorithm)
    }

    /// Whether the token has this key's signature, by an algorithm that the key supports.
    pub(crate) fn has_signed(&self, jws: &Jws<'_>, algorithm: Algorithm) -> bool {
        if !self.supports(algorithm) {
            return false;
        }
        match algorithm.in_library() {
            // The provider is named, because the library panics if it cannot choose a default for the process.
            Some(algorithm) => (DEFAULT_PROVIDER.verifier_factory)(&algorithm, &self.decoding)
                .is_ok_and(|verifier| verifier.verify(jws.message, &jws.signature).is_ok()),
            None => self.decoding.try_get_as_bytes().is_ok_and(|point| {
                ParsedPublicKey::new(&ECDSA_P521_SHA512_FIXED, point)
                    .is_ok_and(|key| key.verify_sig(jws.message, &jws.signature).is_ok())
            }),
        }
    }
}

fn rsa(n: &[u8], e: &[u8]) -> Result<Material, &'static str> {
    let significant = |bytes: &[u8]| bytes.iter().copied().skip_while(|byte| *byte == 0).collect::<Vec<u8>>();
    let (n, e) = (significant(n), significant(e));
    let unused = n.first().map_or(0, |first| first.leading_zeros() as usize);
    if !RSA_BITS.contains(&(n.len() * 8 - unused)) {
        return Err("an RSA key must have 2048 to 8192 bits");
    }
    let is_odd = e.last().is_some_and(|last| last % 2 == 1);
    if !is_odd || e == [1] || e.len() > RSA_EXPONENT_BYTES_MAX {
        return Err("its RSA exponent is not valid");
    }
    Ok(Material::Rsa { n, e })
}

impl Material {
    /// The required members, sorted by name. This is the input to the thumbprint.
    fn json(&self) -> Value {
        let text = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
        match self {
            Self::Rsa { n, e } => json!({ "e": text(e), "kty": "RSA", "n": text(n) }),
            Self::Ec { curve, x, y } => json!({ "crv": curve.as_str(), "kty": "EC", "x": text(x), "y": text(y) }),
            Self::Ed25519 { x } => json!({ "crv": "Ed25519", "kty": "OKP", "x": text(x) }),
        }
    }

    /// Whether this is the kind of key that the algorithm needs.
    const fn fits(&self, algorithm: Algorithm) -> bool {
        use Algorithm::{EdDsa, Es256, Es384, Es512, Ps256, Ps384, Ps512, Rs256, Rs384, Rs512};
        matches!(
            (self, algorithm),
            (Self::Rsa { .. }, Rs256 | Rs384 | Rs512 | Ps256 | Ps384 | Ps512)
                | (Self::Ec { curve: Curve::P256, .. }, Es256)
                | (Self::Ec { curve: Curve::P384, .. }, Es384)
                | (Self::Ec { curve: Curve::P521, .. }, Es512)
                | (Self::Ed25519 { .. }, EdDsa)
        )
    }

    /// `None` for an invalid key, such as a point that is not on its curve. `jsonwebtoken` would take any bytes, and
    /// only fail when it verifies.
    fn decoding_key(&self) -> Option<DecodingKey> {
        match self {
            Self::Rsa { n, e } => {
                RsaPublicKeyComponents { n, e }.to_parsed_public_key(&RSA_PKCS1_2048_8192_SHA256).ok()?;
                Some(DecodingKey::from_rsa_raw_components(n, e))
            }
            Self::Ec { curve, x, y } => {
                let parameters = match curve {
                    Curve::P256 => &ECDSA_P256_SHA256_FIXED,
                    Curve::P384 => &ECDSA_P384_SHA384_FIXED,
                    Curve::P521 => &ECDSA_P521_SHA512_FIXED,
                };
                let point = [&[4], x.as_slice(), y.as_slice()].concat();
                ParsedPublicKey::new(parameters, &point).ok().map(|_| DecodingKey::from_ec_der(&point))
            }
            Self::Ed25519 { x } => ParsedPublicKey::new(&ED25519, x).ok().map(|_| DecodingKey::from_ed_der(x)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example in RFC 7638, section 3.1. Its `alg` and `kid` are not part of the thumbprint.
    #[test]
    fn the_thumbprint_matches_the_example_in_the_rfc() {
        let n = "0vx7agoebGcQSuuPiLJXZptN9nndrQmbXEps2aiAFbWhM78LhWx4cbbfAAtVT86zwu1RK7aPFFxuhDR1L6tSoc\
                 _BJECPebWKRXjBZCiFV4n3oknjhMstn64tZ_2W-5JsGY4Hc5n9yBXArwl93lqt7_RN5w6Cf0h4QyQ5v-65YGjQ\
                 R0_FDW2QvzqY368QQMicAtaSqzs8KJZgnYb9c7d0zgdAZHzu6qMQvRL5hajrn1n91CbOpbISD08qNLyrdkt-bF\
                 TWhAI4vMQFh6WeZu0fM4lFd2NcRwr3XPksINHaQ-G_xBniIqbw0Ls1jF44-csFCur-kEgU8awapJzKnqDKgw";
        let jwk = json!({ "kty": "RSA", "n": n, "e": "AQAB", "alg": "RS256", "kid": "2011-04-29" });
        let key = VerifyingKey::read(jwk.as_object().unwrap()).unwrap();
        assert_eq!(URL_SAFE_NO_PAD.encode(key.thumbprint()), "NzbLsXh8uDCcd-6MNwXF4W_7noWXFZAfHkxZsRGC9Xs");
    }
}
