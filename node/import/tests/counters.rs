//! Distinct counters of a source stay distinct, and one counter stays one.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test fails by panicking")]

use crate::{
    callers::{Imported, nginx, traefik},
    repeated::{chosen, names},
};
use import::{
    ImportChoices,
    ImportSource::{Apisix, Kong, Nginx, Traefik},
    RemarkKind::{Changed, Exposed},
};

const KONG_LIMIT: &str = "{ name: rate-limiting, config: { minute: 5 } }";

fn shares(imported: &Imported, one: &str, other: &str) -> bool {
    let limits = |route: &str| imported.1["routes"][route]["limits"].as_array().unwrap().clone();
    limits(one).iter().any(|limit| limits(other).contains(limit))
}

fn two_routers(limit: &str) -> String {
    format!(
        "http:
  routers:
    api: {{ rule: 'Path(`/a`)', service: s, middlewares: [v1-limit] }}
    api-v1: {{ rule: 'Path(`/b`)', service: s, middlewares: [limit] }}
    other: {{ rule: 'Path(`/c`)', service: s, middlewares: [limit@file] }}
  middlewares: {{ limit: {{ {limit} }}, v1-limit: {{ {limit} }} }}
  services: {{ s: {{ loadBalancer: {{ servers: [{{ url: 'http://a.test' }}] }} }} }}"
    )
}

/// The service `a` has the routes `a`, `b` and `c`.
fn kong_service(of_service: &str, of_a: &str, rest: &str) -> String {
    format!(
        "_format_version: '3.0'
services:
- name: a
  url: http://a.test
  plugins: [{of_service}]
  routes: [{{ name: a, paths: [/a/], plugins: [{of_a}] }}, {{ name: b, paths: [/b/] }}, {{ name: c, paths: [/c/] }}]
{rest}"
    )
}

/// The service has the id of the route `a`. Two routes are named `d`.
fn apisix_routes(plugin: &str) -> String {
    format!(
        "upstreams: [{{ id: u, nodes: {{ 'a.test:80': 1 }} }}]
services: [{{ id: a, upstream_id: u, plugins: {{ {plugin} }} }}]
routes:
- {{ id: a, uri: /a, upstream_id: u, plugins: {{ {plugin} }} }}
- {{ id: b, uri: /b, service_id: a }}
- {{ id: c, uri: /c, service_id: a }}
- {{ id: 4, name: d, uri: /d, upstream_id: u, plugins: {{ {plugin} }} }}
- {{ id: 5, name: d, uri: /e, upstream_id: u, plugins: {{ {plugin} }} }}"
    )
}

#[test]
fn traefik_counts_for_each_pair_of_router_and_middleware() {
    for limit in ["inFlightReq: { amount: 1 }", "rateLimit: { average: 1 }"] {
        let imported = Imported::new(Traefik, "in.yaml", &two_routers(limit));
        assert_eq!(names(&imported, "limits").len(), 3, "{limit}");
    }
    let text = two_routers("rateLimit: { average: 1, redis: { endpoints: ['r.test:6379'] } }");
    let imported = Imported::new(Traefik, "in.yaml", &text);
    assert!(shares(&imported, "api-v1", "other") && !shares(&imported, "api", "api-v1"));
}

#[test]
fn a_kong_route_does_not_share_the_count_of_a_service_of_its_name() {
    let plans = "plugins: [{ name: key-auth }]
consumers: [{ username: ann, plugins: [{ name: rate-limiting, route: c, config: { hour: 9 } }] }]";
    for rest in ["", plans] {
        let imported = Imported::new(Kong, "in.yaml", &kong_service(KONG_LIMIT, KONG_LIMIT, rest));
        assert!(!shares(&imported, "a", "b"));
        assert!(shares(&imported, "b", "c") || !rest.is_empty());
    }
    let plans = plans.replace("route: c, ", "");
    let imported = Imported::new(Kong, "in.yaml", &kong_service(KONG_LIMIT, KONG_LIMIT, &plans));
    let of_minute = |route: &str| imported.1["routes"][route]["limits"][0].clone();
    assert_ne!(of_minute("a"), of_minute("b"));
    assert_eq!(of_minute("b"), of_minute("c"));
}

#[test]
fn kong_plugins_of_one_namespace_share_a_count() {
    let limit = |amount: u32, namespace: &str| {
        format!(
            "{{ name: rate-limiting-advanced, config: {{ limit: [{amount}], window_size: [60], namespace: {namespace} }} }}"
        )
    };
    let import = |of_a: &str| Imported::new(Kong, "in.yaml", &kong_service(&limit(5, "x"), of_a, ""));
    assert!(shares(&import(&limit(5, "x")).whole(), "a", "b"));
    assert!(!shares(&import(&limit(5, "y")).whole(), "a", "b"));
    assert!(import(&limit(6, "x")).says(Exposed, "`namespace` is used with different amounts"));
}

#[test]
fn apisix_owners_of_one_name_share_a_count_only_in_a_group() {
    for plugin in [
        "limit-count: { count: 5, time_window: 60 }",
        "limit-req: { rate: 5, burst: 0, key: remote_addr }",
        "limit-conn: { conn: 5, burst: 0, key: remote_addr }",
    ] {
        let imported = Imported::new(Apisix, "in.yaml", &apisix_routes(plugin));
        assert!(shares(&imported, "b", "c"), "{plugin}");
        assert_eq!(names(&imported, "limits").len(), 4, "{plugin}");
    }
    let text = apisix_routes("limit-count: { count: 5, time_window: 60, group: g }");
    assert_eq!(names(&Imported::new(Apisix, "in.yaml", &text), "limits"), ["g"]);
}

#[test]
fn two_sites_share_no_limit_and_no_upstream() {
    let long = "x".repeat(300);
    let zone = format!(
        "limit_req_zone $remote_addr zone={long}:1m rate=1r/m; server {{ location /a {{ limit_req zone={long}; \
         proxy_pass http://a.test; }} }}"
    );
    for (source, text) in [
        (Nginx, zone),
        (Traefik, two_routers("inFlightReq: { amount: 1 }")),
        (Kong, kong_service(KONG_LIMIT, KONG_LIMIT, "")),
        (Apisix, apisix_routes("limit-count: { count: 5, time_window: 60 }")),
    ] {
        let at = |site: &str| {
            let site = Some(format!("{long}{site}"));
            chosen(source, &text, &ImportChoices { site, ..ImportChoices::default() })
        };
        let (shop, wiki) = (at("shop"), at("wiki"));
        assert!(!shop.says(Changed, "--site has no effect"));
        for section in ["limits", "upstreams"] {
            assert_eq!(names(&shop, section), names(&at("shop"), section));
            assert!(names(&shop, section).iter().all(|name| !names(&wiki, section).contains(name)), "{source}");
        }
    }
}

#[test]
fn a_count_by_server_name_is_flagged_only_if_one_name_has_several_routes() {
    let is_flagged = |one: &str, other: &str| {
        let server = |head: &str| format!("server {{ {head}; location /a {{ proxy_pass http://a.test; }} }}");
        let text = format!(
            "http {{ limit_conn_zone $server_name zone=z:1m; limit_conn z 2; {} {} }}",
            server(one),
            server(other)
        );
        Imported::new(Nginx, "in.conf", &text).says(Exposed, "divide the amount")
    };
    assert!(!is_flagged("server_name a.test", "server_name b.test c.test"));
    assert!(is_flagged("server_name a.test", "server_name a.test; listen 443 ssl"));
}

#[test]
fn a_zone_key_may_have_braces() {
    let keyed = |key: &str| nginx(&format!("limit_conn_zone \"{key}\" zone=z:1m;"), "limit_conn z 2;", "");
    assert_eq!(keyed("${binary_remote_addr}").whole().1["limits"]["z"]["per"], "ip");
    assert!(keyed("${host}").says(Changed, "all hosts of a route"));
    assert!(keyed("${http_a}${http_b}").says(Exposed, "unsupported key"));
}

#[test]
fn a_limit_by_the_header_of_a_login_is_one_count_for_honest_users() {
    let login = "basicAuth: { users: ['ann:x'], headerField: X-User }";
    let limit = "inFlightReq: { amount: 1, sourceCriterion: { requestHeaderName: X-User } }";
    assert!(traefik(&[login, limit]).says(Exposed, "all honest users, who do not send it, share one count"));
}
