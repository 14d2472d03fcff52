//! Converts public keys from PEM to JSON Web Keys. [`crate::key`] then validates them like published ones.

use crate::algorithm::Curve;
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use serde_json::{Value, json};
use x509_parser::{
    pem::{Pem, parse_x509_pem},
    prelude::{FromDer, SubjectPublicKeyInfo, X509Certificate},
    public_key::RSAPublicKey,
};

const DAMAGED: &str = "its PEM text is damaged: copy it again, with its line breaks";
const UNSUPPORTED: &str = "its key type is not supported: use RSA, P-256, P-384, P-521 or Ed25519";

/// The key of each PEM block. Of a certificate only the key is read.
pub(crate) fn web_keys(text: &str) -> Result<Vec<Value>, &'static str> {
    if text.contains("PRIVATE KEY-----") {
        return Err("it is a private key: give the public key (openssl pkey -pubout)");
    }
    pem_blocks::split(text.as_bytes()).map(|block| web_key(&parse_x509_pem(&block).map_err(|_| DAMAGED)?.1)).collect()
}

fn web_key(block: &Pem) -> Result<Value, &'static str> {
    let der = block.contents.as_slice();
    if block.label == "CERTIFICATE" {
        return of_key_info(X509Certificate::from_der(der).map_err(|_| DAMAGED)?.1.public_key());
    }
    // `PUBLIC KEY` or `RSA PUBLIC KEY`. Their contents cannot be mistaken for each other.
    SubjectPublicKeyInfo::from_der(der).map_or_else(|_| rsa(der), |(_, info)| of_key_info(&info))
}

fn of_key_info(info: &SubjectPublicKeyInfo<'_>) -> Result<Value, &'static str> {
    let key: &[u8] = &info.subject_public_key.data;
    let parameter = info.algorithm.parameters.as_ref().and_then(|any| any.as_oid().ok()).map(|oid| oid.to_id_string());
    // The identifiers are those of RFC 3279, RFC 5480 and RFC 8410.
    let curve = match (info.algorithm.algorithm.to_id_string().as_str(), parameter.as_deref()) {
        ("1.2.840.113549.1.1.1", _) => return rsa(key),
        ("1.3.101.112", _) => return Ok(json!({ "kty": "OKP", "crv": "Ed25519", "x": encoded(key) })),
        ("1.2.840.10045.2.1", Some("1.2.840.10045.3.1.7")) => Curve::P256,
        ("1.2.840.10045.2.1", Some("1.3.132.0.34")) => Curve::P384,
        ("1.2.840.10045.2.1", Some("1.3.132.0.35")) => Curve::P521,
        _ => return Err(UNSUPPORTED),
    };
    let point = key.strip_prefix(&[4]).and_then(|point| point.split_at_checked(curve.bytes()));
    let (x, y) = point.ok_or("its point is compressed: convert it (openssl ec -pubin -conv_form uncompressed)")?;
    Ok(json!({ "kty": "EC", "crv": curve.as_str(), "x": encoded(x), "y": encoded(y) }))
}

fn rsa(der: &[u8]) -> Result<Value, &'static str> {
    let (_, key) = RSAPublicKey::from_der(der).map_err(|_| DAMAGED)?;
    Ok(json!({ "kty": "RSA", "n": encoded(key.modulus), "e": encoded(key.exponent) }))
}

fn encoded(bytes: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}
