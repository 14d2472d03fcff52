//! Settings that apply to only some requests of a path: one method, one consumer, one host, or a part of a segment.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test fails by panicking")]

use crate::callers::{Imported, apisix, nginx};
use import::{
    ImportSource::{Apisix, Nginx, Openapi, Traefik},
    RemarkKind::{Changed, Closed, Exposed, Missing},
};
use serde_json::{Value, json};

const ASKS: &str = "auth_request /check; auth_request_set $u $upstream_http_x_user; proxy_set_header X-User $u;";
const PREFLIGHT: &str = "if ($request_method = OPTIONS) { return 204; }";
const KEY: &str = "plugins: { key-auth: {} }";

fn asking(location: &str, step: &str) -> Imported {
    let check = format!("location = /check {{ internal; {step} proxy_pass http://b.test; }}");
    nginx("", &format!("{ASKS} {location}"), &check)
}

fn routes(imported: &Imported) -> impl Iterator<Item = &Value> {
    imported.1["routes"].as_object().unwrap().values()
}

fn apisix_routes(routes: &[&str]) -> Imported {
    let each = routes.iter().map(|route| format!("{{ {route}, upstream: {{ nodes: {{ 'a.test:80': 1 }} }} }}"));
    Imported::new(Apisix, "in.yaml", &format!("routes: [{}]", each.collect::<Vec<_>>().join(", ")))
}

fn rewriting(rewrite: &str) -> String {
    format!("consumers: [{{ username: c, plugins: {{ key-auth: {{ key: k }}, proxy-rewrite: {rewrite} }} }}]")
}

fn traefik(routers: &str) -> Imported {
    let text = format!(
        "http:\n  routers: {{ a: {{ rule: 'Host(`a.test`)', service: s, tls: {{}} }}, {routers} }}\n  \
         middlewares: {{ m: {{ redirectScheme: {{ scheme: https }} }} }}\n  \
         services: {{ s: {{ loadBalancer: {{ servers: [{{ url: 'http://b.test' }}] }} }} }}"
    );
    Imported::new(Traefik, "in.yaml", &text)
}

fn openapi(fields: &str) -> Imported {
    let text = format!(
        "openapi: 3.1.0\nservers: [{{ url: 'http://a.test' }}]\nsecurity: [{{ k: [] }}]\n\
         components: {{ securitySchemes: {{ k: {{ type: apiKey, in: header, name: X-Key }} }} }}\n{fields}"
    );
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, &text).unwrap();
    Imported::new(Openapi, file.path().to_str().unwrap(), &text)
}

#[test]
fn options_requests_skip_the_service_if_its_location_admits_them() {
    let imported = asking("", PREFLIGHT).whole();
    assert_eq!(imported.route()["forward_auth"]["copy_headers"], json!(["x-user"]));
    let options = &imported.1["routes"]["a-options"];
    assert_eq!(options["methods"], json!(["OPTIONS"]));
    assert!(options["forward_auth"].is_null());
    assert_eq!(options["headers"]["request"]["remove"], json!(["X-User"]));
}

#[test]
fn other_steps_in_the_location_of_auth_request_close_the_route() {
    for step in ["if ($request_method = OPTIONS) { return 403; }", "if ($arg_a) { return 204; }"] {
        assert!(asking("", step).says(Closed, "does more than"), "{step}");
    }
    assert!(asking("satisfy any;", PREFLIGHT).says(Closed, "does more than"));
}

#[test]
fn options_requests_that_never_reached_the_upstream_do_not_become_open() {
    let imported = asking(&format!("add_header Access-Control-Allow-Origin https://a.test; {PREFLIGHT}"), PREFLIGHT);
    assert!(imported.route()["cors"].is_object());
    assert!(routes(&imported).all(|route| route["upstream"].is_null() || route["forward_auth"].is_object()));
}

#[test]
fn a_server_that_gets_no_requests_is_reported() {
    let server = |head: &str| format!("server {{ {head} location / {{ proxy_pass http://a.test; }} }}");
    let two = |first, second| Imported::new(Nginx, "in.conf", &(server(first) + &server(second)));
    assert!(two("listen 80 default_server;", "").says(Changed, "has no server_name"));
    assert!(two("server_name a.test;", "server_name a.test;").says(Changed, "an earlier server"));
    assert!(!two("server_name a.test;", "").says(Changed, "left out"));
}

#[test]
fn a_redirect_for_all_hosts_is_repeated_for_the_named_ones() {
    let imported = traefik("b: { rule: 'PathPrefix(`/`)', entryPoints: [web], service: s, middlewares: [m] }");
    let redirect = routes(&imported).find(|route| route["redirect"].is_object()).unwrap();
    assert_eq!((&redirect["hosts"], &redirect["match"]), (&json!(["a.test"]), &json!({ "scheme": "http" })));
    assert!(imported.says(Missing, "unlisted hosts get 404"));
}

#[test]
fn a_router_without_a_rule_is_no_loss() {
    assert!(traefik("b: { service: noop@internal, middlewares: [m] }").whole().says(Changed, "without a `rule`"));
}

#[test]
fn a_star_inside_an_apisix_path_becomes_a_condition() {
    let protected = format!("id: a, uri: /a/*/run, {KEY}");
    let imported = apisix_routes(&["id: b, uri: /a/*", &protected, "id: c, uris: [/a/*/log, /a/*/top]"]).whole();
    assert_eq!(imported.route()["match"], json!({ "params": { "rest": { "regex": ".*/run" } } }));
    let tests: Vec<_> =
        routes(&imported).filter_map(|route| route["match"]["params"]["rest"]["regex"].as_str()).collect();
    assert_eq!((tests.len(), routes(&imported).count()), (3, 4), "{}", imported.0.resources);
}

#[test]
fn an_inner_star_keeps_the_methods_that_a_longer_path_lacks() {
    let imported = apisix_routes(&["id: a, uri: /a/*/run", "id: b, uris: [/a/x/run, /a/x/top], methods: [GET]"]);
    let count = |path: &str| routes(&imported).filter(|route| route["paths"].to_string().contains(path)).count();
    assert_eq!((count("/a/x/run"), count("/a/x/top")), (2, 1));
}

#[test]
fn an_inner_star_keeps_its_priority_over_a_parameter() {
    let protected = format!("id: a, uri: /a/*/run, priority: 9, {KEY}");
    assert!(apisix_routes(&[&protected, "id: b, uri: '/a/:id/run'"]).whole().says(Changed, "route a comes first"));
}

#[test]
fn the_literal_headers_of_a_consumer_become_attributes() {
    for rewrite in ["{ headers: { set: { X-Team: red } } }", "{ headers: { X-Team: red } }"] {
        let imported = apisix("key-auth: {}", &rewriting(rewrite)).whole();
        assert_eq!(imported.1["consumers"]["c"]["header_x_team"], "red");
        assert_eq!(
            imported.route()["headers"]["request"]["set"]["X-Team"],
            json!({ "from": "attribute:header_x_team" })
        );
    }
}

#[test]
fn other_rewrites_of_a_consumer_are_flagged() {
    for rewrite in [
        "{ uri: /b, headers: { X-Team: red } }",
        "{ headers: { set: { X-Team: red }, remove: [X-B] } }",
        "{ headers: { X-Team: $host } }",
        "{ headers: { Authorization: 'Bearer abc' } }",
    ] {
        assert!(apisix("key-auth: {}", &rewriting(rewrite)).says(Exposed, "per-consumer"), "{rewrite}");
    }
    let consumers = rewriting("{ headers: { X-Team: red } }");
    assert!(apisix("key-auth: { anonymous_consumer: c }", &consumers).says(Exposed, "guests do not get"));
    assert!(apisix("key-auth: {}, proxy-rewrite: { uri: /b }", &consumers).says(Changed, "instead of theirs"));
}

#[test]
fn paths_that_differ_inside_a_segment_keep_their_own_security() {
    let imported = openapi("paths: { '/a/{id}': { get: { security: [] } }, '/a/{id}.csv': { get: {} } }").whole();
    let csv = &imported.1["routes"]["a-id-csv"];
    assert_eq!(csv["match"], json!({ "params": { "part1": { "regex": r".+\.csv" } } }));
    assert_eq!(csv["key_headers"], json!(["X-Key"]));
}

#[test]
fn amazon_extensions_are_flagged_only_if_they_had_an_effect() {
    let imported = openapi("x-amazon-apigateway-binary-media-types: [image/png]\npaths: { /a: { get: {} } }").whole();
    assert!(imported.says(Changed, "binary-media-types"));
    assert!(openapi("paths: { /a: { get: { x-amazon-apigateway-integration: {} } } }").says(Exposed, "backend"));
}

#[test]
fn a_parameter_inside_a_segment_takes_no_requests_of_a_wider_path() {
    let with = |open: &str| {
        openapi(&format!("paths: {{ '{open}': {{ get: {{ security: [] }} }}, '/s/{{a}}/{{b}}': {{ get: {{}} }} }}"))
    };
    let tested = with("/s/{a}.png/info").whole();
    assert_eq!(tested.1["routes"]["s-part1-info"]["match"], json!({ "params": { "part1": { "regex": r".+\.png" } } }));
    assert!(with("/t/{a}.png/info").1["routes"]["t-part1-info"]["match"].is_null());
    assert!(with("/s/{a}%20x/info").says(Exposed, "gets some requests of /s/{a}/{b}"));
}

#[test]
fn a_path_with_a_query_is_validated_beside_the_path_without_one() {
    let post = |name: &str| {
        let schema = json!({ "$ref": format!("#/components/schemas/{name}") });
        json!({ "post": { "security": [], "requestBody": { "content": { "application/json": { "schema": schema } } } } })
    };
    let document = json!({
        "openapi": "3.1.0",
        "paths": { "/a?beta=true": post("New"), "/a": post("Old"), "/b": post("Old"), "/b#c": post("New") },
        "components": { "schemas": { "Old": { "type": "object" }, "New": { "type": "array" } } }
    });
    let file = tempfile::NamedTempFile::new().unwrap();
    let imported = Imported::new(Openapi, file.path().to_str().unwrap(), &document.to_string());
    let schemas =
        |route: &Value| imported.1["apis"][route["validate"]["api"].as_str().unwrap()]["components"]["schemas"].clone();
    let beta = &imported.1["routes"]["a-beta-true"];
    assert_eq!(beta["match"], json!({ "query": { "beta": "true" } }));
    assert_eq!(schemas(beta), json!({ "New": { "type": "array" } }));
    assert_eq!(schemas(imported.route()), json!({ "Old": { "type": "object" } }));
    assert!(imported.1["routes"]["b"]["validate"].is_null() && imported.says(Missing, "no query tells it"));
}

#[test]
fn routes_whose_conditions_tie_keep_their_names() {
    let imported = apisix_routes(&[
        "id: b, uri: /a, priority: 2, vars: [[http_x, '~~', '\\bon']]",
        "id: a, uri: /a, vars: [[http_y, '~~', on]]",
    ])
    .whole();
    let names: Vec<_> = imported.1["routes"].as_object().unwrap().keys().collect();
    assert_eq!(names, ["b", "b-2", "a"]);
    assert_eq!(imported.1["routes"]["b-2"]["match"]["headers"].as_object().unwrap().len(), 2);
}

#[test]
fn a_stripped_prefix_keeps_its_route_beside_a_parameter() {
    let routes = "{ name: a, paths: [/a/top] }, { name: b, paths: ['~/a/[^/]+$'], methods: [PUT] }";
    let text = format!("_format_version: '3.0'\nservices: [{{ url: 'http://a.test', routes: [{routes}] }}]");
    let imported = Imported::new(import::ImportSource::Kong, "in.yaml", &text).whole();
    assert!(self::routes(&imported).any(|route| route["paths"] == json!(["/a/top"]) && route["methods"][0] == "GET"));
    assert!(imported.says(Changed, "may now get 405"));
}
