//! Values that depend on how a name is spelled, or on the step at which they are read.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test fails by panicking")]

use crate::callers::{Imported, apisix, kong, nginx, traefik};
use import::{
    ImportSource::Nginx,
    RemarkKind::{Closed, Exposed, Missing},
};
use serde_json::json;

const REWRITE: &str = "rewrite ^/a/(.*)$ /private/$1 break;";

fn location(directives: &str) -> Imported {
    Imported::new(Nginx, "in.conf", &format!("server {{ location /a/ {{ {directives} }} }}"))
}

#[test]
fn nginx_variables_ignore_case() {
    let map = "map $http_x_api_key $ok { default 0; k1aaaa1111bbbb2222cccc 1; }";
    assert!(nginx(map, "set $OK 0; if ($ok = 0) { return 401; }", "").says(Closed, "`if` on $ok"));
    for (written, plain) in [
        ("if ($OK = 0) { return 401; }", "if ($ok = 0) { return 401; }"),
        ("if ($Request_Method = POST) { return 403; }", "if ($request_method = POST) { return 403; }"),
        ("proxy_set_header X-A $REMOTE_ADDR-${Host};", "proxy_set_header X-A $remote_addr-${host};"),
    ] {
        assert_eq!(nginx(map, written, "").1, nginx(map, plain, "").1, "{written}");
    }
}

#[test]
fn placeholders_parameters_and_groups_keep_their_case() {
    let imported = location("proxy_set_header X-A $Arg_userId; proxy_set_header X-B $HOST; proxy_pass http://a.test;");
    assert_eq!(imported.route()["headers"]["request"]["set"], json!({ "X-A": { "from": "query:userId" } }));
    assert!(location("set $backend $BACKEND; proxy_pass http://$backend;").says(Closed, "variables in the address"));
    let with = |name| location(&format!("rewrite ^/a/(?<Rest>.*)$ /b/${name} break; proxy_pass http://a.test;")).1;
    assert_eq!(with("rest"), with("Rest"));
}

#[test]
fn set_copies_the_path_at_its_own_line() {
    let pass = "proxy_pass http://a.test/v1$p$is_args$args;";
    let early = location(&format!("set $p $uri; {REWRITE} proxy_set_header X-A $p; {pass}"));
    assert_eq!(early.route()["rewrite"]["path"], "/v1/a/{rest}");
    assert_eq!(early.route()["headers"]["request"]["set"]["X-A"], json!({ "from": "path" }));
    let between = location(&format!("rewrite ^/a/(.*)$ /a/x/$1; set $p $uri; {REWRITE} {pass}"));
    assert!(between.says(Closed, "between rewrites"), "{}", between.0.resources);
}

#[test]
fn values_that_a_rewrite_changed_are_not_taken_from_the_client() {
    let query = "rewrite ^/a/(.*)$ /b/$1?role=guest? break;";
    for (rewrite, value) in [(REWRITE, "$uri"), (REWRITE, "$uri$is_args$args"), (query, "$arg_role")] {
        let imported = location(&format!("{rewrite} proxy_set_header X-A {value}; proxy_pass http://a.test;"));
        assert!(imported.says(Missing, "X-A: a `rewrite` changed"), "{value}");
        assert_eq!(imported.route()["headers"]["request"]["remove"][0], "X-A");
    }
    let moved = "location /b/ { rewrite ^/b/(.*)$ /a/$1?role=guest? last; }";
    assert!(nginx("", "if ($arg_role = guest) { return 403; }", moved).says(Closed, "changed the query"));
    let both = nginx("", "proxy_set_header X-A $uri;", moved);
    assert!(both.says(Missing, "X-A: a `rewrite` changed"));
    for route in both.1["routes"].as_object().unwrap().values() {
        let is_set = route["headers"]["request"]["set"]["X-A"].is_object();
        assert_eq!(is_set, route["paths"] == json!(["/a{*rest}"]), "{}", both.0.resources);
    }
    assert!(both.0.resources.contains("X-A: { from: path }"));
}

#[test]
fn a_redirect_with_an_unknown_host_in_its_path_is_closed() {
    for (expression, url) in [
        ("^https?://([^/]+)/(.*)", "https://n.test/${1}/${2}"),
        ("^https?://([^/]+)/(.*)", "/${1}/${2}"),
        ("^https?://(.*)", "https://n.test/${1}"),
    ] {
        let imported = traefik(&[&format!("redirectRegex: {{ regex: '{expression}', replacement: '{url}' }}")]);
        assert!(imported.says(Closed, "redirect") && !imported.0.resources.contains("any.invalid"), "{url}");
    }
}

#[test]
fn a_limit_by_a_removed_credential_is_flagged() {
    for hides in [true, false] {
        let login = format!("basicAuth: {{ users: ['ann:x'], removeHeader: {hides} }}");
        let of_kong = "{ name: rate-limiting, config: { hour: 1, limit_by: header, header_name: apikey } }";
        let of_apisix = |plugin: &str, key: &str| {
            let limit = format!("limit-count: {{ count: 1, time_window: 60, key: {key} }}");
            apisix(&format!("{plugin}: {{ hide_credentials: {hides}, query: k }}, {limit}"), "")
        };
        for imported in [
            traefik(&[&login, "rateLimit: { average: 1, sourceCriterion: { requestHeaderName: Authorization } }"]),
            kong(&format!("{{ name: key-auth, config: {{ hide_credentials: {hides} }} }}, {of_kong}"), ""),
            of_apisix("key-auth", "http_apikey"),
            of_apisix("key-auth", "arg_k"),
        ] {
            assert_eq!(imported.says(Exposed, "now counts per key"), hides, "{}", imported.0.resources);
            assert!(imported.0.resources.contains("per: key"));
        }
    }
}
