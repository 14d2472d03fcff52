//! The marks of ID tokens and of verified addresses, and the fields that opt out.

use super::*;
use access::explain::{HypotheticalRequest, explain};
use machine::{Registry, Tick, Wall};

fn explained(fields: Value, claims: Value) -> String {
    let mut issuer =
        json!({ "issuer": ISSUER, "audiences": ["orders"], "public_keys": [SIGNER.key_set()], "consumer": "email" });
    issuer.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    let file = json!({
        "issuers": { "corp": issuer },
        "consumers": { "boss@example.com": {} },
        "routes": { "r": { "paths": ["/"], "authenticate": ["token"], "respond": {}, "policies": "off" } },
    });
    let empty = Registry { feature_level: machine::FEATURE_LEVEL_MAX, ..Registry::default() };
    let plan = resources::plan(&empty, &resources::parse("f", &file.to_string()).unwrap(), false).unwrap();
    let token = token(claims);
    let credential = access::Presented::Text(&token);
    let request = HypotheticalRequest { credential, certificate: None, method: "GET", url: "/", client: None };
    let explained = explain(&empty.preview(&plan.changes, Tick(0)).unwrap(), Wall(NOW_MS), &request);
    if explained.allowed { "allowed".to_owned() } else { explained.reason }
}

#[test]
fn marks_are_required_unless_the_issuer_opts_out() {
    let boss = "boss@example.com";
    let (id_token, unverified) = ("is an ID token", "not marked as verified");
    for (fields, claims, expected) in [
        (json!({}), json!({ "email": boss, "email_verified": false }), unverified),
        (json!({}), json!({ "typ": "Bearer" }), "allowed"),
        (json!({}), json!({ "typ": "ID" }), id_token),
        (json!({}), json!({ "token_use": "id" }), id_token),
        (json!({ "allow_id_tokens": true }), json!({ "typ": "ID" }), "allowed"),
        (json!({}), json!({ "email": boss }), unverified),
        (json!({}), json!({ "email": "other@example.com" }), "allowed"),
        (json!({ "trust_addresses": true }), json!({ "email": boss }), "allowed"),
        (json!({ "trust_addresses": true }), json!({ "email": boss, "email_verified": false }), unverified),
    ] {
        let said = explained(fields.clone(), claims.clone());
        assert!(said.contains(expected), "{fields} {claims}: {said}");
    }
}
