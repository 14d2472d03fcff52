//! Configurations of many times the usual size are imported whole.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test fails by panicking")]

use crate::callers::{Imported, kong, nginx};
use import::{ImportSource::Openapi, RemarkKind};
use serde_json::{Map, Value, json};
use validation::ApiRules;

#[test]
fn every_redirect_of_a_long_list_gets_a_route() {
    let rewrites: String = (0..1_200).map(|page| format!("rewrite ^/old/{page}$ /new/{page} permanent;\n")).collect();
    let imported = nginx("", "", &rewrites);
    let routes = imported.1["routes"].as_object().unwrap();
    assert_eq!(routes.values().filter(|route| route["redirect"]["status"] == 301).count(), 1_200);
}

#[test]
fn a_route_accepts_the_tokens_of_more_consumers_than_other_lists_have_items() {
    let consumer =
        |number| format!("- {{ username: c{number}, jwt_secrets: [{{ key: k{number}, secret: s{number:040} }}] }}\n");
    let imported = kong("{ name: jwt }", &format!("consumers:\n{}", (0..300).map(consumer).collect::<String>()));
    assert_eq!(imported.route()["authenticate"].as_array().unwrap().len(), 300);
}

/// Imports a Swagger document, which is always copied.
fn copy(paths: &Value, definitions: &Value) -> Imported {
    let parameters =
        json!({ "digest": { "name": "digest", "in": "path", "required": true, "type": "string", "enum": ["a"] } });
    let document = json!({
        "swagger": "2.0", "info": { "title": "t" }, "host": "a.test", "security": [{}],
        "paths": paths, "definitions": definitions, "parameters": parameters,
    });
    Imported::new(Openapi, "in.json", &document.to_string())
}

#[test]
fn paths_that_differ_only_in_the_names_of_parameters_keep_their_own_rules() {
    let id = json!({ "name": "id", "in": "path", "required": true, "type": "integer" });
    let paths = json!({
        "/a/{id}": { "parameters": [id], "delete": {} },
        "/a/{digest}": { "get": { "parameters": [{ "$ref": "#/parameters/digest" }] } },
    });
    let rules = ApiRules::compile(&copy(&paths, &json!({})).1["apis"]["t"]).unwrap();
    for (method, path, is_valid) in
        [("DELETE", "/a/1", true), ("DELETE", "/a/a", false), ("GET", "/a/a", true), ("GET", "/a/1", false)]
    {
        let checked = rules.find(Some(""), method, path).unwrap().check_parameters("", |_| std::iter::empty());
        assert_eq!(checked.is_ok(), is_valid, "{method} {path}");
    }
}

#[test]
fn a_document_that_is_too_large_keeps_what_requests_need() {
    let body = json!({ "name": "b", "in": "body", "schema": { "$ref": "#/definitions/asked" } });
    let (asked, large) =
        (json!({ "items": { "$ref": "#/definitions/item" } }), json!({ "enum": ["a".repeat(1 << 20)] }));
    let paths = json!({ "/a": { "post": { "parameters": [body] } } });
    let imported = copy(&paths, &json!({ "asked": asked, "item": {}, "unused": large }));
    assert_eq!(imported.1["apis"]["t"]["definitions"].as_object().map(Map::len), Some(2));
}

#[test]
fn a_schema_that_is_too_deep_for_the_copy_is_named() {
    let deep = (0..60).fold(json!({}), |inner, _| json!({ "items": inner }));
    let imported = copy(&json!({ "/a": { "get": {} } }), &json!({ "deep": deep }));
    assert!(imported.says(RemarkKind::Missing, "definitions.deep.items.items: is nested"), "{:?}", imported.0.remarks);
}
