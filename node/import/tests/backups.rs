//! Backup servers, the ports of health checks, and the headers that report limits.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test fails by panicking")]

use crate::callers::{Imported, apisix, kong};
use import::{
    ImportSource::{Apisix, Kong, Nginx, Traefik},
    RemarkKind::{Changed, Closed},
};
use serde_json::json;

fn of_nginx(servers: &str) -> Imported {
    let text = format!("upstream u {{ {servers} }} server {{ location /a {{ proxy_pass http://u; }} }}");
    Imported::new(Nginx, "in.conf", &text)
}

fn of_apisix(priorities: &[i64]) -> Imported {
    let node = |(host, priority)| json!({ "host": host, "port": 81, "weight": 1, "priority": priority });
    let nodes: Vec<_> = ["a.test", "b.test", "c.test"].into_iter().zip(priorities).map(node).collect();
    let upstream = json!({ "nodes": nodes, "checks": { "active": { "http_path": "/health", "port": 9000 } } });
    Imported::new(
        Apisix,
        "in.yaml",
        &json!({ "routes": [{ "id": "a", "uri": "/a", "upstream": upstream }] }).to_string(),
    )
}

fn of_traefik(of_fallback: &str) -> Imported {
    let text = format!(
        "http:
  routers: {{ a: {{ rule: 'Path(`/a`)', service: s }} }}
  middlewares: {{ local: {{ ipAllowList: {{ sourceRange: [10.0.0.0/8] }} }} }}
  services:
    s: {{ failover: {{ service: main, fallback: spare, healthCheck: {{}} }} }}
    main: {{ loadBalancer: {{ servers: [{{ url: 'http://a.test:81' }}], healthCheck: {{ path: /health, port: 9000 }} }} }}
    spare: {{ loadBalancer: {{ servers: [{{ url: 'http://b.test:81' }}] }}, {of_fallback} }}"
    );
    Imported::new(Traefik, "in.yaml", &text)
}

#[test]
fn backup_servers_become_backup_targets() {
    let of_kong = "{ services: [{ url: 'http://u', routes: [{ name: a, paths: [/a/] }] }], upstreams: [{ name: u, \
                   targets: [{ target: 'a.test:81' }, { target: 'b.test:81', failover: true }] }] }";
    for imported in [
        of_nginx("server b.test:81 backup; server a.test:81; server a.test:81 backup;"),
        of_apisix(&[0, -1]),
        of_apisix(&[5, 0]),
        of_traefik(""),
        Imported::new(Kong, "in.yaml", of_kong),
    ] {
        let imported = imported.whole();
        let lists = json!([imported.upstream()["targets"], imported.upstream()["backup_targets"]]);
        assert_eq!(lists, json!([["http://a.test:81"], ["http://b.test:81"]]), "{}", imported.0.resources);
    }
    assert_eq!(of_nginx("server a.test:81; server b.test:81 backup;").upstream()["retries"], 1);
    assert_eq!(
        of_nginx("server a.test:81 down; server b.test:81 backup;").upstream()["targets"][0],
        "http://b.test:81"
    );
}

#[test]
fn what_backup_targets_cannot_express_is_reported() {
    assert!(of_apisix(&[0, -1, -2]).says(Changed, "now share `backup_targets`"));
    assert!(of_traefik("").says(Changed, "the settings of the main service"));
    assert!(of_traefik("middlewares: [local]").says(Closed, "the middlewares of spare"));
}

#[test]
fn a_health_check_keeps_its_port() {
    for imported in [of_apisix(&[0]), of_traefik("")] {
        assert_eq!(imported.whole().upstream()["health"], json!({ "path": "/health", "port": 9000 }));
    }
}

#[test]
fn limits_keep_their_x_ratelimit_headers() {
    let count = "limit-count: { count: 5, time_window: 60";
    for (imported, expected) in [
        (kong("{ name: rate-limiting, config: { minute: 5 } }", ""), json!(["x-ratelimit-by-window"])),
        (kong("{ name: rate-limiting, config: { minute: 5, hide_client_headers: true } }", ""), json!(null)),
        (apisix(&format!("{count} }}"), ""), json!(["x-ratelimit"])),
        (apisix(&format!("{count}, show_limit_quota_header: false }}"), ""), json!(null)),
        (apisix("limit-req: { rate: 5, burst: 0, key: remote_addr }", ""), json!(null)),
    ] {
        assert_eq!(imported.route()["limit_headers"], expected, "{}", imported.0.resources);
    }
}
