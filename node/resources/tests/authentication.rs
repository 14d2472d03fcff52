//! The rules for issuers that publish no keys, and for routes that require two credentials.

use machine::resource::Kind;
use serde_json::json;

fn errors(text: &str) -> String {
    let errors = resources::parse("f", text).err().unwrap_or_default();
    errors.iter().map(|error| format!("{}: {}\n", error.field, error.message)).collect()
}

#[test]
fn an_issuer_has_one_kind_of_key() {
    let key = "{ kty: OKP, crv: Ed25519, x: 11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo }";
    let issuer = |fields: &str| errors(&format!("issuers: {{ a: {{ issuer: a, audiences: [a], {fields} }} }}"));
    assert_eq!(issuer(&format!("public_keys: [{key}]")), "");
    assert_eq!(issuer("shared_secret: 'secret:a', algorithms: [HS512], any_audience: false"), "");
    for (fields, error) in [
        ("shared_secret: tulip", "must be a reference to a secret"),
        (&format!("shared_secret: 'secret:a', public_keys: [{key}]"), "cannot be combined with shared_secret"),
        ("shared_secret: 'secret:a', algorithms: [RS256]", "RS256 cannot be used with shared_secret"),
        (&format!("public_keys: [{key}], algorithms: [HS256]"), "HS256 needs a secret"),
        (&format!("public_keys: [{}]", [key; 5].join(", ")), "more than 4 keys have no `kid`"),
        ("public_keys: [{ kty: oct, k: tulip }]", "private key or a secret"),
        ("public_keys: ['-----BEGIN EC PRIVATE KEY----- tulip']", "it is a private key"),
        ("public_keys: [tulip]", "it holds no key"),
        ("public_keys: []", "the list is empty"),
        ("shared_secret: 'secret:a', any_audience: true", "audiences: cannot be combined with any_audience"),
        ("shared_secret: 'secret:a', as_consumer: a, consumer: a", "cannot be combined with as_consumer"),
        ("jwks_url: cluster, any_lifetime: true", "cannot be combined with jwks_url: cluster"),
    ] {
        let errors = issuer(fields);
        assert!(errors.contains(error) && !errors.contains("tulip"), "{fields}: {errors}");
    }
}

#[test]
fn two_methods_need_two_credentials() {
    for (methods, error) in [
        ("api_key, api_key", "two different methods"),
        ("basic, token", "both methods read the header authorization"),
        ("'token:a', 'token:b in Authorization'", "both methods read the header authorization"),
        ("token, 'token:b in X-B'", "name two different issuers"),
        ("token, api_key in X-B", "set key_headers"),
        ("api_key, token in Host", "reserved header"),
    ] {
        let errors =
            errors(&format!("routes: {{ r: {{ paths: [/], upstream: u, authenticate: {{ all: [{methods}] }} }} }}"));
        assert!(errors.contains(error), "{methods}: {errors}");
    }
}

#[test]
fn the_new_forms_need_feature_level_13() {
    for (kind, document, level) in [
        (Kind::Route, json!({ "authenticate": ["token:a", { "all": ["token", "client_certificate"] }] }), 0),
        (Kind::Route, json!({ "authenticate": [{ "all": ["api_key", "token"] }] }), 13),
        (Kind::Route, json!({ "authenticate": [{ "all": ["client_certificate", "token in x-a"] }] }), 13),
        (Kind::Route, json!({ "authenticate": ["token in x-a"] }), 13),
        (Kind::Issuer, json!({ "shared_secret": { "current": "secret:a" } }), 13),
    ] {
        assert_eq!(resources::fields_level(kind, document.to_string().as_bytes()), level, "{document}");
    }
}
