//! Configurations of many times the usual size are imported whole.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, reason = "a test fails by panicking")]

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
#[ignore = "in-process"]
fn a_route_accepts_the_tokens_of_more_consumers_than_a_list_has_items() {
    let consumer =
        |number| format!("- {{ username: c{number}, jwt_secrets: [{{ key: k{number}, secret: s{number:040} }}] }}\n");
    let plugins =
        ["{ name: jwt }", "{ name: jwt, config: { uri_param_names: [jwt] } }", "{ name: jwt }, { name: key-auth }"];
    for plugins in plugins {
        let import = |count| kong(plugins, &format!("consumers:\n{}", (0..count).map(consumer).collect::<String>()));
        let (imported, larger) = (import(300), import(310));
        let methods = imported.route()["authenticate"].to_string();
        let prefix = methods.split("token:").nth(1).and_then(|rest| rest.split_once('*')).expect(&methods).0;
        let issuers = imported.1["issuers"].as_object().unwrap();
        assert_eq!(issuers.keys().filter(|name| name.starts_with(prefix)).count(), 300, "{plugins}");
        assert!(imported.route()["attributes"].get("intended").is_none(), "{plugins}");
        assert_eq!(methods.contains("all"), plugins.contains("key-auth"), "{methods}");
        assert!(issuers.keys().all(|name| larger.1["issuers"].get(name).is_some()), "the names change");
    }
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
fn a_reduced_document_keeps_the_target_of_every_kind_of_reference() {
    let pet = json!({ "type": "object", "required": ["id"] });
    let body = |schema: Value| json!({ "content": { "application/json": { "schema": schema } } });
    for reference in [
        "#/components/schemas/Page%C2%ABPet%C2%BB",
        "#/paths/~1pets/get/responses/200/content/application~1json/schema",
        "#/paths/~1a~1%7Bname%7D/put/requestBody/content/application~1json/schema",
    ] {
        let large = body(json!({ "enum": ["a".repeat(1 << 20)] }));
        let document = json!({
            "openapi": "3.1.0", "info": { "title": "t" }, "servers": [{ "url": "http://a.test" }], "security": [{}],
            "paths": {
                "/pets": {
                    "get": { "responses": { "200": body(pet.clone()), "400": large } },
                    "post": { "requestBody": body(json!({ "$ref": reference })) },
                },
                "/a/{id}": { "get": {} },
                "/a/{name}": { "put": { "requestBody": body(pet.clone()) } },
            },
            "components": { "schemas": { "Page«Pet»": pet } },
        });
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("in.json");
        std::fs::write(&file, document.to_string()).unwrap();
        let imported = Imported::new(Openapi, file.to_str().unwrap(), &document.to_string());
        let api = &imported.1["apis"]["t"];
        let schema = &api["paths"]["/pets"]["post"]["requestBody"]["content"]["application/json"]["schema"];
        let target = schema["$ref"].as_str().expect(reference)[1..].replace("%C2%AB", "«").replace("%C2%BB", "»");
        assert_eq!(api.pointer(&target), Some(&pet), "{reference}");
    }
}

#[test]
fn a_schema_that_is_too_deep_for_the_copy_is_named() {
    let deep = (0..60).fold(json!({}), |inner, _| json!({ "items": inner }));
    let imported = copy(&json!({ "/a": { "get": {} } }), &json!({ "deep": deep }));
    assert!(imported.says(RemarkKind::Missing, "definitions.deep.items.items: is nested"), "{:?}", imported.0.remarks);
}
