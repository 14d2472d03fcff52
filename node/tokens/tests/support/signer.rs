//! An issuer for tests, with keys of every kind. It signs headers and claims given as raw text, so that tokens can
//! contain what no library would write.

#![allow(dead_code, clippy::unwrap_used, clippy::panic, reason = "shared by tests, which fail by panicking")]

use aws_lc_rs::{
    rand::SystemRandom,
    rsa::{KeyPair as RsaKeyPair, KeySize},
    signature::{
        ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED_SIGNING, ECDSA_P521_SHA512_FIXED_SIGNING,
        EcdsaKeyPair, Ed25519KeyPair, KeyPair, RSA_PKCS1_SHA256, RSA_PKCS1_SHA384, RSA_PKCS1_SHA512, RSA_PSS_SHA256,
        RSA_PSS_SHA384, RSA_PSS_SHA512, RsaPublicKeyComponents,
    },
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use serde_json::{Value, json};
use tokens::Algorithm;

/// The keys of one issuer: one of each kind, named by its kind.
pub(crate) struct Signer {
    rsa: RsaKeyPair,
    p256: EcdsaKeyPair,
    p384: EcdsaKeyPair,
    p521: EcdsaKeyPair,
    ed25519: Ed25519KeyPair,
}

pub(crate) fn base64(bytes: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

impl Signer {
    pub(crate) fn new() -> Self {
        Self {
            rsa: RsaKeyPair::generate(KeySize::Rsa2048).unwrap(),
            p256: EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap(),
            p384: EcdsaKeyPair::generate(&ECDSA_P384_SHA384_FIXED_SIGNING).unwrap(),
            p521: EcdsaKeyPair::generate(&ECDSA_P521_SHA512_FIXED_SIGNING).unwrap(),
            ed25519: Ed25519KeyPair::generate().unwrap(),
        }
    }

    /// The key that an algorithm signs with.
    pub(crate) fn key_id(algorithm: Algorithm) -> &'static str {
        match algorithm {
            Algorithm::Es256 => "p256",
            Algorithm::Es384 => "p384",
            Algorithm::Es512 => "p521",
            Algorithm::EdDsa => "ed25519",
            _ => "rsa",
        }
    }

    /// A public key, as the issuer publishes it.
    pub(crate) fn jwk(&self, id: &str) -> Value {
        let ec = |curve: &str, pair: &EcdsaKeyPair| {
            let (x, y) = pair.public_key().as_ref().split_at(1).1.split_at(pair.public_key().as_ref().len() / 2);
            json!({ "kty": "EC", "crv": curve, "x": base64(x), "y": base64(y), "kid": id })
        };
        match id {
            "rsa" => {
                let RsaPublicKeyComponents { n, e } = RsaPublicKeyComponents::from(self.rsa.public_key());
                json!({ "kty": "RSA", "n": base64(n), "e": base64(e), "kid": id })
            }
            "p256" => ec("P-256", &self.p256),
            "p384" => ec("P-384", &self.p384),
            "p521" => ec("P-521", &self.p521),
            "ed25519" => {
                json!({ "kty": "OKP", "crv": "Ed25519", "x": base64(self.ed25519.public_key().as_ref()), "kid": id })
            }
            _ => panic!("there is no key {id}"),
        }
    }

    /// The key set with all public keys.
    pub(crate) fn key_set(&self) -> Value {
        let keys = ["rsa", "p256", "p384", "p521", "ed25519"].map(|id| self.jwk(id));
        json!({ "keys": keys })
    }

    pub(crate) fn signature(&self, algorithm: Algorithm, message: &[u8]) -> Vec<u8> {
        let random = SystemRandom::new();
        let rsa = |padding| {
            let mut signature = vec![0; self.rsa.public_modulus_len()];
            self.rsa.sign(padding, &random, message, &mut signature).unwrap();
            signature
        };
        let ec = |pair: &EcdsaKeyPair| pair.sign(&random, message).unwrap().as_ref().to_vec();
        match algorithm {
            Algorithm::Rs256 => rsa(&RSA_PKCS1_SHA256),
            Algorithm::Rs384 => rsa(&RSA_PKCS1_SHA384),
            Algorithm::Rs512 => rsa(&RSA_PKCS1_SHA512),
            Algorithm::Ps256 => rsa(&RSA_PSS_SHA256),
            Algorithm::Ps384 => rsa(&RSA_PSS_SHA384),
            Algorithm::Ps512 => rsa(&RSA_PSS_SHA512),
            Algorithm::Es256 => ec(&self.p256),
            Algorithm::Es384 => ec(&self.p384),
            Algorithm::Es512 => ec(&self.p521),
            Algorithm::EdDsa => self.ed25519.sign(message).as_ref().to_vec(),
            Algorithm::Hs256 | Algorithm::Hs384 | Algorithm::Hs512 => panic!("the signer has no shared secret"),
        }
    }

    /// Signs the header and claims exactly as given, without validation.
    pub(crate) fn sign_text(&self, algorithm: Algorithm, header: &str, claims: &str) -> String {
        let message = format!("{}.{}", base64(header), base64(claims));
        let signature = self.signature(algorithm, message.as_bytes());
        format!("{message}.{}", base64(signature))
    }

    /// Signs the claims with an ordinary header.
    pub(crate) fn sign(&self, algorithm: Algorithm, claims: &Value) -> String {
        let header = json!({ "alg": algorithm.as_str(), "kid": Self::key_id(algorithm), "typ": "JWT" });
        self.sign_text(algorithm, &header.to_string(), &claims.to_string())
    }
}
