//! What a lost protection closes: everything that it covered, and as little else as the importer can tell.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use import::ImportSource::{self, Apisix, GatewayApi, Kong, Nginx, Openapi, Traefik};
use serde_json::json;

fn imported(source: ImportSource, text: &str) -> String {
    import::translate(source, "input.yaml", text, &|_: &str| Ok(Vec::new())).unwrap().resources
}

/// The routes, consumers and roles that a policy forbids without a condition.
fn closed(source: ImportSource, text: &str) -> String {
    let resources = imported(source, text);
    let forbids = resources.lines().filter(|line| line.starts_with("    forbid(") && line.ends_with(");"));
    let mut names: Vec<&str> = forbids.filter_map(|line| line.split('"').nth(1)).collect();
    names.sort_unstable();
    names.join(" ")
}

#[test]
fn nginx_closes_the_block_that_lost_a_protection() {
    for (http, server, location, expected) in [
        ("", "", "", ""),
        ("", "", "modsecurity on;", "one-a"),
        ("", "", "modsecurity on; rewrite ^/a/(.*) /b/$1 last;", "one-b one-b-2"),
        ("", "modsecurity on;", "", "one-a one-b"),
        ("modsecurity on;", "", "", "one-a one-b two-c"),
        ("", r"location ~ (a)\1 { deny all; }", "", "one-a one-b"),
        ("", r"location ~ (a)\1 { modsecurity on; proxy_pass http://u; }", "", "one-a one-b"),
        ("", "listen 10.0.0.5:80;", "", "one-a one-b"),
    ] {
        let text = format!(
            "{http} server {{ {server} server_name one; location /a/ {{ {location} proxy_pass http://u; }}
                              location /b/ {{ proxy_pass http://u; }} }}
                    server {{ server_name two; location /c/ {{ proxy_pass http://u; }} }}"
        );
        let names = closed(Nginx, &text);
        assert_eq!(
            names.split(' ').filter(|name| !name.contains("slash")).collect::<Vec<_>>().join(" "),
            expected,
            "{text}"
        );
    }
}

#[test]
fn a_guarded_traefik_router_keeps_its_place_although_its_rule_has_no_equivalent() {
    for (rule, expected) in [
        ("Host(`a`) && PathPrefix(`/admin`) && !ClientIP(`10.0.0.0/8`)", "hosts: [a]\n    paths: [\"/admin{*rest}\"]"),
        ("Host(`{{ env \"H\" }}`) && PathPrefix(`/admin`)", "paths: [\"/admin{*rest}\"]"),
        ("PathPrefix(`/admin`) {{ .More }}", "paths: [\"/{*rest}\"]"),
    ] {
        let text = json!({ "http": {
            "routers": {
                "site": { "rule": "Path(`/`)", "service": "s", "priority": 3 },
                "admin": { "rule": rule, "service": "s", "middlewares": ["office"], "priority": 2 },
            },
            "middlewares": { "office": { "ipAllowList": { "sourceRange": ["192.0.2.0/24"] } } },
            "services": { "s": { "loadBalancer": { "servers": [{ "url": "http://u" }] } } },
        } })
        .to_string();
        assert_eq!(closed(Traefik, &text), "admin", "{rule}");
        assert!(
            imported(Traefik, &text).contains(&format!("  admin:\n    {expected}")),
            "{}",
            imported(Traefik, &text)
        );
    }
}

#[test]
fn kong_closes_each_route_or_caller_of_a_lost_plugin() {
    let hiding = "name: response-transformer, config: { remove: { json: [card] } }";
    for (more, expected) in [
        (format!("plugins: [{{ {hiding}, route: a }}, {{ {hiding}, route: b }}]"), "a b"),
        (format!("plugins: [{{ {hiding} }}]"), "a b c"),
        (format!("plugins: [{{ {hiding}, route: misspelled }}]"), "a b c"),
        (format!("consumers: [{{ username: ada, plugins: [{{ {hiding} }}] }}, {{ username: bob }}]"), "ada"),
        (format!("consumers: [{{ username: ada, id: x }}], plugins: [{{ {hiding}, consumer: x }}]"), "ada"),
        (format!("consumer_groups: [{{ name: free, plugins: [{{ {hiding} }}] }}]"), "group-free"),
        ("routes: [{ service: s, paths: [/a/x], snis: [a], plugins: [{ name: key-auth }] }]".to_owned(), "a"),
    ] {
        let routes =
            ["a", "b", "c"].map(|name| format!("{{ name: {name}, paths: [/{name}], strip_path: false }}")).join(", ");
        let text = format!(
            "{{ _format_version: '3.0', services: [{{ name: s, url: 'http://u', routes: [{routes}] }}], {more} }}"
        );
        assert_eq!(closed(Kong, &text), expected, "{more}");
    }
}

#[test]
fn apisix_closes_the_hosts_that_needed_a_client_certificate() {
    let route = |name| format!("{{ id: {name}, host: {name}.test, uri: /x, upstream: {{ nodes: {{ 'u:80': 1 }} }} }}");
    let text =
        format!("{{ routes: [{}, {}], ssls: [{{ snis: [a.test], client: {{ ca: x }} }}] }}", route("a"), route("b"));
    assert_eq!(closed(Apisix, &text), "a");
}

#[test]
fn openapi_closes_the_operations_that_an_extension_protected() {
    let text =
        "{ DOCUMENT swagger: '2.0', host: u, security: [], paths: { /a: { get: { OPERATION } }, /b: { get: {} } } }";
    let plugin = "x-kong-plugin-key-auth: {},";
    assert_eq!(closed(Openapi, &text.replace("DOCUMENT", "").replace("OPERATION", plugin)), "a");
    assert_eq!(closed(Openapi, &text.replace("DOCUMENT", plugin).replace("OPERATION", "")), "a b");
}

#[test]
fn a_foreign_policy_closes_the_gateway_api_routes_that_it_may_cover() {
    let object = |version: &str, kind: &str, name: &str, spec| json!({ "apiVersion": version, "kind": kind, "metadata": { "name": name }, "spec": spec });
    let version = "gateway.networking.k8s.io/v1";
    let listeners = json!([{ "name": "http", "port": 80, "protocol": "HTTP" }]);
    let mut objects =
        vec![object(version, "Gateway", "edge", json!({ "gatewayClassName": "c", "listeners": listeners }))];
    for name in ["a", "b"] {
        let rule = json!({ "matches": [{ "path": { "value": format!("/{name}") } }], "backendRefs": [{ "name": name, "port": 80 }] });
        objects.push(object(
            version,
            "HTTPRoute",
            name,
            json!({ "parentRefs": [{ "name": "edge" }], "rules": [rule] }),
        ));
        objects.push(object("v1", "Service", name, json!({ "ports": [{ "port": 80 }] })));
    }
    for (spec, served) in [
        (json!({ "targetRef": { "kind": "HTTPRoute", "name": "a" } }), [false, true]),
        (json!({ "targetRef": { "kind": "HTTPRoute", "name": "a", "namespace": "other" } }), [true, true]),
        (json!({ "targetRefs": [{ "kind": "Service", "name": "b" }] }), [true, false]),
        (json!({ "targetRefs": [{ "kind": "Gateway", "name": "edge" }] }), [false, false]),
        (json!({ "targetRef": { "kind": "GatewayClass", "name": "c" } }), [false, false]),
        (json!({ "targetSelectors": [{ "kind": "HTTPRoute" }] }), [false, false]),
    ] {
        let policy = object("example.com/v1", "SecurityPolicy", "login", spec);
        let resources = imported(GatewayApi, &json!({ "items": ([&objects[..], &[policy]].concat()) }).to_string());
        assert_eq!(
            ["a", "b"].map(|name| resources.contains(&format!("http://{name}.default.svc"))),
            served,
            "{resources}"
        );
        assert!(resources.contains("/a") && resources.contains("/b"), "{resources}");
    }
}

#[test]
fn a_route_that_validation_rejects_stays_as_a_closed_one() {
    let text = "server { location / { proxy_pass http://u; } location /a { proxy_pass http://u:99999; } }";
    assert_eq!(closed(Nginx, text), "a");
}

#[test]
fn a_second_import_replaces_neither_the_closing_policy_nor_the_consumers_of_the_first() {
    let names = |source, text: &str, begin: &str| -> Vec<String> {
        imported(source, text).lines().filter(|line| line.starts_with(begin)).map(str::to_owned).collect()
    };
    let site = |name: &str| {
        format!(
            "server {{ location /{name} {{ modsecurity on; if ($http_x_api_key != key-of-the-{name}-0123456789) \
             {{ return 403; }} proxy_pass http://u; }} }}"
        )
    };
    let login = |hash: &str| {
        format!(
            "http: {{ routers: {{ a: {{ rule: 'Path(`/`)', service: s, middlewares: [m] }} }},
              middlewares: {{ m: {{ basicAuth: {{ users: ['admin:{{SHA}}{hash}'] }} }} }},
              services: {{ s: {{ loadBalancer: {{ servers: [{{ url: 'http://u' }}] }} }} }} }}"
        )
    };
    for [first, second] in [
        ["wiki", "payroll"].map(|name| names(Nginx, &site(name), "  closed-by-import")),
        ["wiki", "payroll"].map(|name| names(Nginx, &site(name), "  client")),
        ["one", "two"].map(|hash| names(Traefik, &login(hash), "  admin")),
    ] {
        assert!(first.len() == 1 && first != second, "{first:?} {second:?}");
    }
}
