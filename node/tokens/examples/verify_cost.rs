//! Measures the first verification of a token against the bare signature check, in time on one thread: `cargo run
//! --profile dist -p tokens --example verify_cost`.

#![allow(clippy::indexing_slicing, clippy::print_stdout, clippy::unwrap_used, reason = "a measurement for people")]

#[path = "../tests/support/signer.rs"]
mod signer;

use aws_lc_rs::{
    rsa::PublicKeyComponents,
    signature::{ECDSA_P256_SHA256_FIXED, ParsedPublicKey, RSA_PKCS1_2048_8192_SHA256},
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use machine::{Name, Wall};
use serde_json::json;
use signer::Signer;
use std::{hint::black_box, time::Instant};
use tokens::{Algorithm, IssuerSettings, KeySet, TrustedIssuer, verify};

const ROUNDS: usize = 15;
const CHECKS: u32 = 400;

/// Runs one round and returns the microseconds per call.
fn time(mut call: impl FnMut()) -> f64 {
    let begin = Instant::now();
    (0..CHECKS).for_each(|_| call());
    begin.elapsed().as_secs_f64() * 1e6 / f64::from(CHECKS)
}

fn main() {
    let signer = Signer::new();
    let settings = IssuerSettings::new(Name::new("corp").unwrap(), "https://id.example", vec!["orders".to_owned()]);
    let keys = KeySet::import(signer.key_set().to_string().as_bytes()).unwrap().keys;
    let issuer = TrustedIssuer { settings, keys };
    // The claims are as long as those of a Keycloak access token.
    let claims = json!({
        "exp": 1_800_000_600, "iat": 1_800_000_000, "jti": "0b5cde1d-1c1f-4b5e-a4b2-7b2f3b0a9f5e", "iss": "https://id.example",
        "aud": ["orders", "account"], "sub": "f3b0a9f5-1c1f-4b5e-a4b2-7b2f3b0a9f5e", "typ": "Bearer", "azp": "shop",
        "session_state": "9f5e0b5c-1c1f-4b5e-a4b2-7b2f3b0a9f5e", "acr": "1", "allowed-origins": ["https://shop.example"],
        "realm_access": { "roles": ["offline_access", "uma_authorization", "reader"] },
        "resource_access": { "account": { "roles": ["manage-account", "view-profile"] } },
        "scope": "openid email profile", "email_verified": true, "name": "Alice Example", "preferred_username": "alice",
        "given_name": "Alice", "family_name": "Example", "email": "alice@example.com",
    });
    for algorithm in [Algorithm::Rs256, Algorithm::Es256, Algorithm::EdDsa] {
        let token = signer.sign(algorithm, &claims);
        let (message, signature) = token.rsplit_once('.').unwrap();
        let signature = URL_SAFE_NO_PAD.decode(signature).unwrap();
        let jwk = signer.jwk(Signer::key_id(algorithm));
        let part = |name: &str| URL_SAFE_NO_PAD.decode(jwk[name].as_str().unwrap()).unwrap();
        let key = match algorithm {
            Algorithm::Rs256 => PublicKeyComponents { n: part("n"), e: part("e") }
                .to_parsed_public_key(&RSA_PKCS1_2048_8192_SHA256)
                .unwrap(),
            Algorithm::Es256 => {
                ParsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, [vec![4], part("x"), part("y")].concat()).unwrap()
            }
            _ => ParsedPublicKey::new(&aws_lc_rs::signature::ED25519, part("x")).unwrap(),
        };
        // The two measurements alternate, so that both see the same machine load. The fastest round is the least
        // disturbed.
        let (mut whole, mut bare) = (f64::MAX, f64::MAX);
        for _ in 0..ROUNDS {
            bare = bare.min(time(|| black_box(&key).verify_sig(message.as_bytes(), &signature).unwrap()));
            whole = whole.min(time(|| drop(verify(black_box(&token), [&issuer], Wall(1_800_000_000_000)).unwrap())));
        }
        println!("{algorithm}: {whole:.1} us, bare signature check {bare:.1} us, ratio {:.2}", whole / bare);
    }
}
