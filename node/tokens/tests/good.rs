//! Tokens and key sets that must be accepted, and the values parsed from them.

#![allow(clippy::indexing_slicing, clippy::panic, clippy::unwrap_used, reason = "a test fails by panicking")]

#[path = "support/signer.rs"]
mod signer;

use aws_lc_rs::digest::{SHA256, digest};
use machine::{Name, Wall};
use proptest::prelude::*;
use serde_json::{Value, json};
use signer::{Signer, base64};
use std::sync::LazyLock;
use tokens::{
    Algorithm, ClaimPath, Confirmation, InvalidKeySet, IssuerSettings, KeySet, TokenError, TrustedIssuer,
    VerifiedToken, certificate,
    dpop::{self, ProofError, Request},
    verify,
};

const NOW: u64 = 1_800_000_000;

static SIGNER: LazyLock<Signer> = LazyLock::new(Signer::new);

fn import(keys: &Value) -> KeySet {
    KeySet::import(keys.to_string().as_bytes()).unwrap().keys
}

fn corp(keys: &Value) -> TrustedIssuer {
    let settings = IssuerSettings::new(Name::new("corp").unwrap(), "https://id.example", vec!["orders".to_owned()]);
    TrustedIssuer { settings, keys: import(keys) }
}

fn judge(issuer: &TrustedIssuer, token: &str) -> Result<VerifiedToken, TokenError> {
    verify(token, [issuer], Wall(NOW * 1_000))
}

fn claims() -> Value {
    json!({ "iss": "https://id.example", "aud": ["x", "orders"], "sub": "alice", "exp": NOW + 600 })
}

fn texts(items: &[Box<str>]) -> Vec<&str> {
    items.iter().map(|item| &**item).collect()
}

#[test]
fn every_algorithm_is_verified() {
    let issuer = corp(&SIGNER.key_set());
    for algorithm in Algorithm::ALL {
        let token =
            judge(&issuer, &SIGNER.sign(algorithm, &claims())).unwrap_or_else(|error| panic!("{algorithm}: {error}"));
        assert_eq!(token.subject.as_deref(), Some("alice"));
    }
    let renamed = SIGNER.sign_text(Algorithm::EdDsa, r#"{"alg":"Ed25519","kid":"ed25519"}"#, &claims().to_string());
    assert!(judge(&issuer, &renamed).is_ok());
    let unnamed = SIGNER.sign_text(Algorithm::Es256, r#"{"alg":"ES256"}"#, &claims().to_string());
    assert!(judge(&issuer, &unnamed).is_ok());
}

#[test]
fn identity_roles_and_scopes_are_read_from_the_claims() {
    let mut issuer = corp(&SIGNER.key_set());
    issuer.settings.consumer = Some(ClaimPath::new("azp"));
    issuer.settings.roles = ClaimPath::new("realm_access.roles");
    let mut claims = claims();
    claims["azp"] = json!("acme");
    claims["realm_access"] = json!({ "roles": ["reader", "writer"] });
    claims["scp"] = json!(["read orders", "write"]);
    claims["jti"] = json!("4711");
    claims["iat"] = json!(NOW as f64 - 0.5);
    let token = judge(&issuer, &SIGNER.sign(Algorithm::Es256, &claims)).unwrap();
    assert_eq!((token.issuer.as_str(), &*token.issuer_url), ("corp", "https://id.example"));
    assert_eq!((token.consumer.as_deref(), token.id.as_deref()), (Some("acme"), Some("4711")));
    assert_eq!(texts(&token.roles), ["reader", "writer"]);
    assert_eq!(texts(&token.scopes), ["read", "orders", "write"]);
    assert_eq!(token.issued_at, Some(Wall(NOW * 1_000 - 500)));
    assert_eq!(token.refused_from, Wall((NOW + 630) * 1_000));
    assert_eq!(token.claims.get("aud"), Some(&json!(["x", "orders"])));
    assert_eq!(token.claims.get("none"), None);
}

#[test]
fn clocks_may_differ_by_the_skew() {
    let mut issuer = corp(&SIGNER.key_set());
    issuer.settings.clock_skew = std::time::Duration::from_secs(10);
    let judged = |name: &str, seconds: u64| {
        let mut claims = claims();
        claims[name] = json!(seconds);
        judge(&issuer, &SIGNER.sign(Algorithm::Es256, &claims)).map(drop)
    };
    assert_eq!(judged("exp", NOW - 9), Ok(()));
    assert_eq!(judged("exp", NOW - 10), Err(TokenError::Expired));
    assert_eq!(judged("nbf", NOW + 10), Ok(()));
    assert_eq!(judged("nbf", NOW + 11), Err(TokenError::NotYetValid));
    assert_eq!(judged("iat", NOW + 11), Err(TokenError::NotYetValid));
}

#[test]
fn an_issuer_can_be_configured_twice_with_different_audiences() {
    let (first, mut second) = (corp(&SIGNER.key_set()), corp(&SIGNER.key_set()));
    second.settings.name = Name::new("billing").unwrap();
    second.settings.audiences = vec!["billing".to_owned()];
    let mut claims = claims();
    claims["aud"] = json!("billing");
    let token = SIGNER.sign(Algorithm::Es256, &claims);
    let verified = verify(&token, [&first, &second], Wall(NOW * 1_000)).unwrap();
    assert_eq!(verified.issuer.as_str(), "billing");
}

#[test]
fn remembered_headers_change_no_result() {
    let issuer = corp(&SIGNER.key_set());
    let mut verifier = tokens::TokenVerifier::default();
    let mut verdict = |token: &str| verifier.verify(token, [&issuer], Wall(NOW * 1_000)).map(|token| token.subject);
    // More headers than a verifier remembers, each with a twin of the same length that must be rejected.
    for number in (10..50).chain(10..50) {
        let sign = |typ: &str| {
            let header = json!({ "alg": "ES256", "kid": Signer::key_id(Algorithm::Es256), "n": number, "typ": typ });
            SIGNER.sign_text(Algorithm::Es256, &header.to_string(), &claims().to_string())
        };
        let good = sign("jwt");
        assert_eq!(verdict(&good), Ok(Some("alice".into())));
        assert_eq!(verdict(&sign("xyz")), Err(TokenError::OtherType));
        let forged = format!("{}.{}", good.rsplit_once('.').unwrap().0, base64([1; 64]));
        assert_eq!(verdict(&forged), Err(TokenError::Signature));
    }
}

/// Only this error makes the leader fetch the keys.
#[test]
fn an_unknown_key_is_reported_if_an_issuer_is_configured_twice() {
    let keys = json!({ "keys": [SIGNER.jwk("rsa")] });
    let (orders, mut billing) = (corp(&keys), corp(&keys));
    billing.settings.audiences = vec!["billing".to_owned()];
    let token = SIGNER.sign(Algorithm::Es256, &claims());
    for issuers in [[&orders, &billing], [&billing, &orders]] {
        assert_eq!(verify(&token, issuers, Wall(NOW * 1_000)).err(), Some(TokenError::UnknownKey));
    }
}

#[test]
fn a_rotated_key_is_reported_as_unknown_if_token_or_key_has_no_kid() {
    let mut unnamed = SIGNER.jwk("p256");
    unnamed.as_object_mut().unwrap().remove("kid");
    let rotated = Signer::new();
    for (key, algorithm, header) in [
        (SIGNER.jwk("p256"), Algorithm::Es256, r#"{"alg":"ES256"}"#),
        (SIGNER.jwk("p256"), Algorithm::Es384, r#"{"alg":"ES384"}"#),
        (unnamed, Algorithm::Es256, r#"{"alg":"ES256","kid":"next"}"#),
    ] {
        let token = rotated.sign_text(algorithm, header, &claims().to_string());
        assert_eq!(judge(&corp(&json!({ "keys": [key] })), &token).err(), Some(TokenError::UnknownKey), "{header}");
    }
}

#[test]
fn only_keys_that_can_verify_are_kept() {
    let key = |id: &str, changes: Value| {
        let mut key = SIGNER.jwk(id);
        for (name, value) in changes.as_object().unwrap() {
            key[name] = value.clone();
        }
        key
    };
    let published = json!({ "keys": [
        key("rsa", json!({ "alg": "RS256", "use": "sig", "x5c": ["AAAA"], "x5t": "x" })),
        key("p256", json!({ "key_ops": ["verify"] })),
        key("p384", json!({ "use": "enc" })),
        key("p521", json!({ "key_ops": ["encrypt"] })),
        key("ed25519", json!({ "d": "AAAA" })),
        { "kty": "oct", "k": "c2VjcmV0", "kid": "shared" },
        key("rsa", json!({ "n": base64([0xff; 128]) })),
        key("rsa", json!({ "e": "AQ" })),
        key("rsa", json!({ "alg": "ES256" })),
        key("rsa", json!({ "alg": "RSA-OAEP" })),
        key("p256", json!({ "crv": "P-384" })),
        key("p256", json!({ "x": base64([1; 32]) })),
        key("p256", json!({ "kid": 7 })),
        { "kty": "OKP", "crv": "X25519", "x": base64([1; 32]) },
        { "kty": "AKP", "alg": "ML-DSA-44", "pub": "AAAA" },
        "a key",
    ] });
    let import = KeySet::import(published.to_string().as_bytes()).unwrap();
    assert_eq!(import.keys.key_ids().collect::<Vec<_>>(), ["p256", "rsa"]);
    assert_eq!(import.skipped.iter().map(|skipped| skipped.index).collect::<Vec<_>>(), (2..16).collect::<Vec<_>>());
    let reasons: Vec<&str> = import.skipped.iter().map(|skipped| skipped.reason).collect();
    assert_eq!(reasons[3], "it is a shared secret, which has been published");
    assert!(!import.keys.to_json().contains("x5c"));
    // A key that declares its algorithm is not used with any other.
    let issuer = TrustedIssuer { keys: import.keys, ..corp(&SIGNER.key_set()) };
    assert!(judge(&issuer, &SIGNER.sign(Algorithm::Rs256, &claims())).is_ok());
    assert_eq!(judge(&issuer, &SIGNER.sign(Algorithm::Ps256, &claims())).err(), Some(TokenError::KeyAlgorithm));

    let told = |text: &str| KeySet::import(text.as_bytes()).err();
    assert_eq!(told("<html>"), Some(InvalidKeySet::Malformed));
    assert_eq!(told(r#"{"keys":{}}"#), Some(InvalidKeySet::Malformed));
    assert_eq!(told(r#"{"keys":[],"keys":[]}"#), Some(InvalidKeySet::DuplicateMember));
    assert_eq!(told(r#"{"keys":[]}"#), Some(InvalidKeySet::Empty));
    assert_eq!(told(&json!({ "keys": vec![1; 65] }).to_string()), Some(InvalidKeySet::TooMany));
    assert_eq!(told(&" ".repeat(600_000)), Some(InvalidKeySet::TooLong));
}

/// The token is bound to the client's key by a JWK thumbprint, computed as in RFC 7638, section 3.1.
#[test]
fn a_dpop_proof_is_bound_to_one_request_and_one_token() {
    let thumbprint = |jwk: &Value| {
        let canonical = format!(r#"{{"crv":"P-256","kty":"EC","x":{},"y":{}}}"#, jwk["x"], jwk["y"]);
        base64(digest(&SHA256, canonical.as_bytes()))
    };
    let client = Signer::new();
    let mut claims = claims();
    claims["cnf"] = json!({ "jkt": thumbprint(&client.jwk("p256")) });
    let token = SIGNER.sign(Algorithm::Es256, &claims);
    let bound_to = judge(&corp(&SIGNER.key_set()), &token).unwrap().confirmation.unwrap();
    let request = Request { method: "GET", url: "https://api.example/orders", token: &token };
    let judged = |signer: &Signer, header: Value, claims: Value| {
        let mut whole_header = json!({ "alg": "ES256", "typ": "dpop+jwt", "jwk": signer.jwk("p256") });
        let mut whole = json!({
            "jti": "1", "iat": NOW, "htm": "GET", "htu": "https://api.example/orders",
            "ath": base64(digest(&SHA256, token.as_bytes())),
        });
        for (to, from) in [(&mut whole_header, header), (&mut whole, claims)] {
            to.as_object_mut().unwrap().extend(from.as_object().unwrap().clone());
        }
        let proof = signer.sign_text(Algorithm::Es256, &whole_header.to_string(), &whole.to_string());
        dpop::check(&proof, &request, &bound_to, Wall(NOW * 1_000)).map(drop)
    };
    let none = || json!({});
    assert_eq!(judged(&client, none(), none()), Ok(()));
    assert_eq!(judged(&SIGNER, none(), none()), Err(ProofError::OtherKey));
    assert_eq!(
        judged(&SIGNER, json!({ "jwk": client.jwk("p256") }), none()),
        Err(ProofError::Token(TokenError::Signature))
    );
    assert_eq!(judged(&client, json!({ "typ": "JWT" }), none()), Err(ProofError::OtherType));
    assert_eq!(judged(&client, json!({ "jwk": "x" }), none()), Err(ProofError::Key("it is not a JSON object")));
    assert_eq!(judged(&client, none(), json!({ "htm": "POST" })), Err(ProofError::OtherRequest("htm")));
    assert_eq!(judged(&client, none(), json!({ "htu": "https://api.example/" })), Err(ProofError::OtherRequest("htu")));
    assert_eq!(judged(&client, none(), json!({ "ath": "x" })), Err(ProofError::OtherRequest("ath")));
    assert_eq!(judged(&client, none(), json!({ "iat": NOW - 91 })), Err(ProofError::Outdated));
    assert_eq!(judged(&client, none(), json!({ "iat": NOW + 31 })), Err(ProofError::Outdated));
    assert_eq!(judged(&client, none(), json!({ "jti": 1 })), Err(ProofError::Token(TokenError::ClaimType("jti"))));
    assert_eq!(certificate::check(&bound_to, Some(&[0; 32])), Err(TokenError::NotBound));
}

#[test]
fn a_bound_token_needs_its_certificate() {
    let bound_to = Confirmation::Certificate([7; 32]);
    assert_eq!(certificate::check(&bound_to, Some(&[7; 32])), Ok(()));
    assert_eq!(certificate::check(&bound_to, Some(&[8; 32])), Err(TokenError::NotBound));
    assert_eq!(certificate::check(&bound_to, None), Err(TokenError::NotBound));
}

fn json_value() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        any::<f64>().prop_map(Value::from),
        prop_oneof!["https://id.example", "orders", ".{0,8}"].prop_map(Value::from),
    ];
    leaf.prop_recursive(3, 24, 4, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
            prop::collection::btree_map("[a-z.]{0,3}", inner, 0..4).prop_map(|map| map.into_iter().collect()),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    /// Changing any single character makes the token invalid.
    #[test]
    fn changing_any_character_invalidates_a_token(place in any::<prop::sample::Index>(), letter in "[A-Za-z0-9_.-]") {
        static GOOD: LazyLock<(TrustedIssuer, String)> =
            LazyLock::new(|| (corp(&SIGNER.key_set()), SIGNER.sign(Algorithm::Es256, &claims())));
        let (issuer, good) = &*GOOD;
        let place = place.index(good.len());
        let mut changed = good.clone();
        changed.replace_range(place..=place, &letter);
        prop_assume!(changed != *good);
        prop_assert!(judge(issuer, &changed).is_err());
    }

    /// No signed claims cause a panic. An accepted token has the right issuer and audience, and has not expired.
    #[test]
    fn arbitrary_claims_never_panic_or_bypass_validation(
        changes in prop::collection::btree_map(
            prop::sample::select(vec!["iss", "aud", "exp", "nbf", "iat", "sub", "jti", "cnf", "scope", "roles", "x"]),
            json_value(),
            0..5,
        ),
    ) {
        static ISSUER: LazyLock<TrustedIssuer> = LazyLock::new(|| corp(&SIGNER.key_set()));
        let mut claims = claims();
        for (name, value) in changes {
            claims[name] = value;
        }
        if let Ok(token) = judge(&ISSUER, &SIGNER.sign(Algorithm::EdDsa, &claims)) {
            prop_assert_eq!(&claims["iss"], "https://id.example");
            prop_assert!(claims["aud"] == "orders" || claims["aud"].as_array().unwrap().contains(&json!("orders")));
            prop_assert!(token.refused_from > Wall(NOW * 1_000));
        }
    }

    #[test]
    fn arbitrary_text_is_rejected_without_panic(token in ".{0,200}", parts in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..40), 3)) {
        static ISSUER: LazyLock<TrustedIssuer> = LazyLock::new(|| corp(&SIGNER.key_set()));
        prop_assert!(judge(&ISSUER, &token).is_err());
        let encoded: Vec<String> = parts.iter().map(base64).collect();
        prop_assert!(judge(&ISSUER, &encoded.join(".")).is_err());
        let _ = KeySet::import(token.as_bytes());
    }

    /// The same keys serialize to the same text, whatever their published order and however often they are imported.
    #[test]
    fn a_key_set_serializes_canonically(order in Just(vec!["rsa", "p256", "p384", "p521", "ed25519"]).prop_shuffle(), take in 1..6_usize) {
        let keys: Vec<Value> = order.iter().take(take).map(|id| SIGNER.jwk(id)).collect();
        let written = import(&json!({ "keys": keys })).to_json();
        let reversed: Vec<Value> = keys.into_iter().rev().collect();
        prop_assert_eq!(&import(&json!({ "keys": reversed, "more": 1 })).to_json(), &written);
        prop_assert_eq!(&KeySet::import(written.as_bytes()).unwrap().keys.to_json(), &written);
    }
}

/// A token with the usual claims and `more`.
fn token_with(more: &Value) -> String {
    let mut claims = claims();
    claims.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    SIGNER.sign(Algorithm::Es256, &claims)
}

#[test]
fn an_address_is_verified_only_by_its_own_mark() {
    let (mut issuer, ann) = (corp(&SIGNER.key_set()), "ann@example.com");
    for (path, more, is_named) in [
        ("email", json!({ "email": ann }), false),
        ("username", json!({ "username": ann }), false),
        ("username", json!({ "username": ann, "email": "eve@example.com", "email_verified": true }), false),
        ("username", json!({ "username": ann, "email": ann, "email_verified": true }), true),
        ("ext.username", json!({ "ext": { "username": ann, "email": ann, "email_verified": false } }), false),
        ("ext.username", json!({ "ext": { "username": ann, "email": ann, "email_verified": true } }), true),
        ("email", json!({ "email": ann, "profile": { "email": ann, "email_verified": true } }), false),
        ("backup_email", json!({ "backup_email": ann, "email": "eve@example.com", "email_verified": true }), false),
        ("client_id", json!({ "client_id": "4711@shop" }), true),
        ("email", json!({ "email": ann, "email_verified": "True" }), true),
        ("email", json!({ "email": ann, "email_verified": false }), false),
        ("email", json!({ "email": ann, "email_verified": "false" }), false),
        ("user.email", json!({ "user": { "email": ann, "email_verified": 0 } }), false),
        ("https://a.example/email", json!({ "https://a.example/email": ann, "email_verified": false }), false),
        ("username", json!({ "username": ann, "email": "Ann@example.com", "email_verified": false }), false),
        ("phone_number", json!({ "phone_number": "5550100", "phone_number_verified": false }), false),
        ("sub", json!({ "sub": ann, "email": ann, "email_verified": false }), true),
        ("azp", json!({ "azp": "acme", "email": ann, "email_verified": false }), true),
    ] {
        issuer.settings.consumer = Some(ClaimPath::new(path));
        let token = judge(&issuer, &token_with(&more)).unwrap();
        assert_eq!(token.is_consumer_unverified, !is_named, "{more}");
    }
}

#[test]
fn claims_are_read_in_the_shapes_that_providers_use() {
    let issuer = corp(&SIGNER.key_set());
    let read = |more: Value| judge(&issuer, &token_with(&more));
    assert!(read(json!({ "jti": null, "nbf": null, "iat": null, "cnf": null })).is_ok());
    assert_eq!(read(json!({ "exp": null })).err(), Some(TokenError::ClaimMissing("exp")));

    let keycloak = read(json!({ "cnf": { "jkt": base64([7; 32]), "kc-jkt-type": "DPoP" } })).unwrap();
    assert_eq!(keycloak.confirmation, Some(Confirmation::Key([7; 32])));
    assert!(read(json!({ "cnf": { "jkt": base64([7; 32]), "kid": "other" } })).is_err());

    let cognito =
        |aud: Value, kind, client| read(json!({ "aud": aud, "token_use": kind, "client_id": client })).is_ok();
    assert!(cognito(Value::Null, "access", "orders"));
    assert!(!cognito(Value::Null, "access", "billing") && !cognito(Value::Null, "id", "orders"));
    assert!(!cognito(json!("billing"), "access", "orders"));

    let zitadel = read(json!({ "roles": { "reader": { "1": "org.example" } } })).unwrap();
    assert_eq!(texts(&zitadel.roles), ["reader"]);
    let casdoor = json!([{ "owner": "org", "name": "sales" }, { "name": "admin", "isEnabled": false }]);
    assert_eq!(texts(&read(json!({ "roles": casdoor })).unwrap().roles), ["org/sales"]);
}
