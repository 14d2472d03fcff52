//! Timeouts, retries, windows and affinity are carried over or reported, also where the old gateway's default applied.

#![allow(clippy::indexing_slicing, reason = "a test fails by panicking")]

use crate::callers::{Imported, apisix, kong, nginx, traefik};
use import::{
    ImportSource::{Apisix, Kong},
    RemarkKind::{Changed, Closed, Missing},
};
use serde_json::json;

#[test]
fn upstreams_wait_as_long_as_the_old_gateway_did() {
    let service = "services: [{ url: 'http://a.test', read_timeout: 300000, routes: [{ name: a }] }]";
    let route = "routes: [{ id: a, timeout: { read: 5 }, upstream: { nodes: { 'a.test:80': 1 } } }]";
    for (imported, expected) in [
        (traefik(&[]), json!(["30s", "24h", "24h"])),
        (nginx("", "", ""), json!(["1min", "1min", null])),
        (Imported::new(Kong, "in.yaml", service), json!(["1min", "5min", "5min"])),
        (Imported::new(Apisix, "in.yaml", route), json!(["1min", "60s", "5s"])),
    ] {
        let fields = ["connect_timeout", "response_timeout", "idle_timeout"].map(|name| &imported.upstream()[name]);
        assert_eq!(json!(fields), expected);
    }
    let long = nginx("", "proxy_read_timeout 7d;", "").whole();
    assert!(long.route()["response_timeout"] == "24h" && long.says(Changed, "above 24 hours"));
    let asking = nginx("", "auth_request /b;", "location /b { internal; proxy_read_timeout 2s; proxy_pass http://b; }");
    assert_eq!(asking.1["upstreams"]["b"]["response_timeout"], "2s");
}

#[test]
fn next_upstream_becomes_retries() {
    for (directives, expected) in [
        ("", json!([3, null])),
        ("proxy_next_upstream off;", json!([0, null])),
        ("proxy_next_upstream error http_503 http_502; proxy_next_upstream_tries 2;", json!([1, [502, 503]])),
        ("proxy_next_upstream http_503; proxy_next_upstream_tries 1;", json!([0, null])),
    ] {
        let imported = nginx("upstream a.test { server a; server b; server c; server d; }", directives, "").whole();
        assert_eq!(json!([imported.upstream()["retries"], imported.upstream()["retry_on"]]), expected, "{directives}");
        assert!(imported.says(Changed, "only idempotent requests"));
    }
}

#[test]
fn a_window_that_changes_is_reported() {
    let count = |seconds: u32| apisix(&format!("limit-count: {{ count: 5, time_window: {seconds} }}"), "");
    assert!(count(10).says(Changed, "twice as many") && count(60).says(Changed, "follows the calendar"));
    let limit = |window: &str| kong(&format!("{{ name: rate-limiting, config: {{ {window}: 5 }} }}"), "");
    assert!(limit("second").says(Changed, "twice as many") && !limit("minute").says(Changed, "window"));
}

#[test]
fn an_order_of_middlewares_that_routes_lack_is_reported() {
    let (rate, ask) = ("rateLimit: { average: 5 }", "forwardAuth: { address: 'http://b.test' }");
    for (first, second, remark) in [
        ("retry: { attempts: 2 }", rate, "counted each attempt"),
        (rate, "rateLimit: { average: 1 }", "earlier limits"),
        (ask, "ipAllowList: { sourceRange: [192.0.2.0/24] }", "checked before `forwardAuth`"),
    ] {
        assert!(traefik(&[first, "compress: {}", second]).says(Changed, remark), "{remark}");
        assert!(!traefik(&[second]).says(Changed, remark), "{remark}");
    }
}

#[test]
fn a_step_of_the_server_that_diverts_a_subrequest_closes_the_route() {
    for (step, diverts) in [
        ("if ($arg_mode = '') { return 410; }", true),
        ("if ($uri !~ ^/a) { return 204; }", true),
        ("rewrite ^/b /c;", true),
        ("if ($http_x_old) { rewrite ^/b /c; }", true),
        ("if ($arg_mode = old) { return 410; }", false),
        ("if ($uri ~ ^/c) { return 204; }", false),
        ("rewrite ^/c /a;", false),
        ("if ($scheme = http) { rewrite ^ https://a.test/ permanent; }", false),
    ] {
        let imported =
            nginx("", "auth_request /b;", &format!("{step} location /b {{ internal; proxy_pass http://b; }}"));
        assert_eq!(imported.says(Closed, "its subrequest"), diverts, "{step}");
    }
}

#[test]
fn affinity_by_cookie_is_kept() {
    let route = "routes: [{ id: a, upstream: { type: chash, hash_on: cookie, key: sid, nodes: { 'a:80': 1 } } }]";
    for imported in [
        nginx("upstream a.test { hash $cookie_sid; server a; }", "", ""),
        kong("", "upstreams: [{ name: a.test, hash_on: cookie, hash_on_cookie: sid, targets: [{ target: a }] }]"),
        Imported::new(Apisix, "in.yaml", route),
    ] {
        assert_eq!(imported.whole().upstream()["balance"], "hash:cookie:sid");
    }
}

#[test]
fn a_cookie_path_is_imported_if_it_undoes_the_rewrite() {
    let with = |to: &str| nginx("", "", &format!("location /b/ {{ proxy_cookie_path / {to}; proxy_pass http://b/; }}"));
    assert_eq!(with("/b/").whole().1["routes"]["b"]["rewrite"]["cookies"], true);
    assert!(with("/c/").says(Missing, "cookies keep their Path"));
}

#[test]
fn only_a_route_for_all_paths_allows_ambiguous_ones() {
    let imported = nginx("", "", "location / { proxy_pass http://b; }").whole();
    assert!(imported.1["routes"]["default"]["allow_in_path"].is_array());
    assert!(imported.route()["allow_in_path"].is_null() && imported.says(Changed, "allow_in_path"));
}
