//! Small files that expand to a lot are refused, and neither secrets nor control characters reach the output.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use import::ImportSource::{self, Apisix, Htpasswd, Kong, Nginx, Openapi, Traefik};
use serde_json::{Value, json};

/// Everything that an import writes, or its errors.
fn output(source: ImportSource, text: &str) -> String {
    match import::translate(source, "in\u{1b}[2J.yaml", text, &|_: &str| Ok(Vec::new())) {
        Ok(all) => format!("{}{:?}{:?}{}", all.resources, all.remarks, all.secrets, all.keys.unwrap_or_default()),
        Err(places) => format!("{places:?}"),
    }
}

fn numbered(count: usize, text: &str) -> Vec<String> {
    (0..count).map(|number| text.replace('N', &number.to_string())).collect()
}

fn traefik(rule: &str, middlewares: &Value) -> String {
    let services = json!({"s": {"loadBalancer": {"servers": [{"url": "http://a.test"}], "healthCheck": {"path": "/up?token=tulip"}}}});
    let routers = json!({"a": {"rule": rule, "service": "s", "middlewares": ["m"]}});
    json!({"http": {"routers": routers, "middlewares": middlewares, "services": services}}).to_string()
}

#[test]
fn a_router_with_a_loop_or_too_many_middlewares_is_closed() {
    for (name, count, is_closed) in [("m", 1, true), ("m", 20, true), ("z", 255, false), ("z", 256, true)] {
        let middlewares = json!({"m": {"chain": {"middlewares": vec![name; count]}}, "z": {"compress": {}}});
        let text = output(Traefik, &traefik("Path(`/a`)", &middlewares));
        assert_eq!(text.contains("closed-by-import"), is_closed, "{text}");
    }
}

#[test]
#[ignore = "in-process"]
fn products_of_lists_are_refused() {
    let (hosts, paths, long) = (numbered(1_000, "hN.test"), numbered(1_000, "/pN"), "x".repeat(100_000));
    let variable =
        |number: usize| (format!("v{number}"), json!({"default": format!("{{v{}}}", number + 1).repeat(300)}));
    let server = json!({"url": "{v0}", "variables": (0..9).map(variable).collect::<Value>()});
    let locations = numbered(1_000, "location /pN { proxy_pass http://a.test; }").concat();
    let chain = json!({"m": {"chain": {"middlewares": vec!["z"; 200]}}, "z": {"addPrefix": {"prefix": long}}});
    for (source, text) in [
        (Kong, json!({"routes": [{"hosts": hosts, "paths": paths}]}).to_string()),
        (Apisix, json!({"routes": [{"hosts": hosts, "uris": paths}]}).to_string()),
        (Openapi, json!({"openapi": "3.1.0", "servers": [server]}).to_string()),
        (Nginx, format!("server {{ server_name {}; {locations} }}", hosts.join(" "))),
        (Traefik, traefik("Path(`/a`)", &chain)),
    ] {
        assert!(output(source, &text).contains("expands to too much data"), "{source}");
    }
}

#[test]
fn secrets_are_not_copied() {
    let location = |inside: &str| output(Nginx, &format!("server {{ location / {{ {inside} }} }}"));
    let header = |header: &str| location(&format!("proxy_pass http://a.test; proxy_set_header {header};"));
    for text in [
        header("X-Auth-Key tulip"),
        header("PHP_AUTH_PW tulip"),
        header("X-Conn 'User=ann;Password=tulip'"),
        header("X-Upstream 'Bearer tulip'"),
        header("X-Origin-Check tulip8Zq31LmX0aa7Ttw"),
        header("X-Store https://ann:tulip@a.test"),
        location("proxy_pass http://ann:tulip@a.test;"),
        location("proxy_pass http://a.test/x?api_key=tulip;"),
        location("return 302 https://a.test/?sig=tulip;"),
        location("proxy_set_header Authorization tulip"),
        output(Traefik, &traefik("Path(`/a`)", &json!({}))),
        output(Traefik, &traefik("Path(`/a`) & Header(`X`, `tulip`)", &json!({}))),
        output(Kong, "services: [{ url: 'http://ann:tulip@a.test/?key=tulip', routes: [{ paths: [/a] }] }]"),
        output(
            Kong,
            "{ consumers: [{ username: a, jwt_secrets: [{ key: a, secret: tulip }] }], routes: [{ plugins: [{ name: jwt }] }] }",
        ),
        output(Apisix, "consumers: [{ username: a, plugins: { basic-auth: { username: a, password: tulip } } }]"),
        output(Openapi, "{ openapi: 3.1.0, servers: [{ url: 'http://ann:tulip@a.test' }] }"),
    ] {
        assert!(!text.contains("tulip"), "{text}");
    }
    for plain in ["X-Tenant tulip", "X-Auth-User tulip", "X-Cache-Key tulip", "WWW-Authenticate 'Basic realm=tulip'"] {
        assert!(header(plain).contains("tulip"), "{plain}");
    }
}

#[test]
fn generated_files_hold_no_control_characters_or_formulas() {
    let text = output(Nginx, "server { x\u{202e}y on; location / { return 200 'a\u{9b}\u{202e}b'; } }");
    assert!(text.contains(r"a\u009b\u202eb") && !text.contains(units::text::is_deceptive), "{text:?}");
    let text = output(Htpasswd, "=SUM(1):x\n+15550100:x\n");
    assert!(text.contains("basic_user,consumer\n\"+15550100\",15550100@users-"), "{text}");
}
