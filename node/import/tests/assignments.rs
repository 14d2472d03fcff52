//! The values of nginx's variables, which depend on the `set` directives that ran for a request.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test fails by panicking")]

use crate::callers::{Imported, nginx};
use import::{
    ImportSource::Nginx,
    RemarkKind::{Changed, Closed, Missing},
};
use serde_json::{Value, json};

const PASS: &str = "proxy_pass http://a.test;";
const CHECK: &str = "location = /check { internal; proxy_pass http://b.test; }";

/// A server that sets `$v` to `guest`, and sends it in `X-V`.
fn server(directives: &str) -> Imported {
    let text = format!("server {{ set $v guest; proxy_set_header X-V $v; {} }}", directives.replace("PASS", PASS));
    Imported::new(Nginx, "in.conf", &text)
}

/// The values of `X-V` on the routes with a path that begins with `prefix`, sorted.
fn sent(imported: &Imported, prefix: &str) -> Vec<String> {
    let has_path =
        |route: &&Value| route["paths"].as_array().unwrap().iter().any(|one| one.as_str().unwrap().starts_with(prefix));
    let routes = imported.1["routes"].as_object().unwrap().values().filter(has_path);
    let values = routes.filter_map(|route| route["headers"]["request"]["set"]["X-V"].as_str().map(str::to_owned));
    values.collect::<std::collections::BTreeSet<_>>().into_iter().collect()
}

#[test]
fn a_set_that_did_not_run_has_no_effect() {
    for (location, prefix, values) in [
        ("break; set $v admin;", "/a", &["guest"][..]),
        ("rewrite ^/a/pub/(.*)$ /$1 break; set $v admin;", "/a/pub", &["guest"]),
        ("if ($http_x = '') { break; } set $v admin;", "/a", &["admin", "guest"]),
        ("set $v admin; location /a/pub { PASS }", "/a/pub", &["guest"]),
        ("set $v admin; limit_except GET { allow all; }", "/a", &["admin", "guest"]),
    ] {
        let imported = server(&format!("location /a {{ {location} PASS }}")).whole();
        assert_eq!(sent(&imported, prefix), values, "{}", imported.0.resources);
    }
    let address = server("location /a { set $d /public; break; set $d /private; proxy_pass http://a.test$d; }");
    assert_eq!(address.route()["rewrite"]["path"], "/public");
}

#[test]
fn a_set_of_an_earlier_location_stays_in_force() {
    let imported = server(
        "location /old { set $v old; rewrite ^ /new last; } location /new { PASS } \
         location /try { set $v tried; try_files /none @named; } location @named { PASS }",
    );
    for (prefix, value) in [("/old", "old"), ("/new", "guest"), ("/try", "tried")] {
        assert_eq!(sent(&imported, prefix), [value], "{}", imported.0.resources);
    }
}

#[test]
fn a_check_of_keys_sees_the_set_of_an_earlier_location() {
    let map = "map $http_x_api_key $ok { default 0; tulip 1; }";
    let old = "location /old { set $ok 0; rewrite ^ /a last; }";
    assert!(nginx(map, "if ($ok = 0) { return 401; }", old).says(Closed, "$ok"));
}

#[test]
fn a_variable_that_something_else_may_have_written_is_unknown() {
    for (location, others) in [
        ("auth_request /check; auth_request_set $v $upstream_http_x_user;", CHECK),
        ("auth_request /check;", &CHECK.replace("internal;", "set $v admin;")),
        // The server's `set` runs again for the subrequest.
        ("set $v admin; auth_request /check;", CHECK),
        ("if ($http_x) { set $v admin; }", ""),
        ("if ($cookie_x) { break; } set $v admin;", ""),
        ("set_by_lua $v 'return 1';", ""),
        ("if ($http_x ~ (?<v>.+)) { break; }", ""),
    ] {
        let with = |end: &str| server(&format!("location /a {{ {location} {end} }} {others}"));
        let header = with("proxy_set_header X-V is-$v; PASS");
        assert!(header.says(Missing, "X-V: the import cannot tell") && sent(&header, "/a").is_empty(), "{location}");
        assert!(with("proxy_pass http://a.test/$v;").says(Closed, "cannot tell"), "{location}");
    }
    let moved = "location ~ ^/a/(.*)$ { set $v $1; rewrite ^ /b/c last; } location ~ ^/b/(.*)$ { proxy_pass http://a.test/$v; }";
    assert!(server(moved).says(Closed, "cannot tell"));
    let unchanged = server(&format!("location /a {{ auth_request /check; PASS }} {CHECK}")).whole();
    assert_eq!(sent(&unchanged, "/a"), ["guest"]);
}

#[test]
fn a_value_does_not_join_the_name_of_the_variable_before_it() {
    let imported = nginx("", "set $v _b; proxy_set_header X-V $http_a$v;", "");
    assert_eq!(imported.route()["headers"]["request"]["set"]["X-V"], json!({ "template": "{header:a}_b" }));
}

#[test]
fn a_subrequest_has_its_own_path_and_no_query() {
    let check = CHECK.replace("internal;", "proxy_set_header X-A $uri$is_args$args; proxy_set_header X-B $arg_b;");
    let imported = nginx("", "auth_request /check;", &check).whole();
    assert_eq!(imported.route()["forward_auth"]["headers"], json!({ "set": { "X-A": "/check" }, "remove": ["X-B"] }));
}

#[test]
fn the_case_of_a_query_parameter_is_reported() {
    for (http, location) in [
        ("", "proxy_set_header X-A $arg_a;"),
        ("", "if ($arg_a) { return 403; }"),
        ("map $arg_a $v { default b; }", "add_header X-A $v;"),
    ] {
        assert!(nginx(http, location, "").says(Changed, "ignored the case"), "{location}");
    }
    assert!(!nginx("log_format own $arg_a;", "", "").says(Changed, "ignored the case"));
}
