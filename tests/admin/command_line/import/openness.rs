//! The law that an import is never more open than its source, whatever its report says. Generated rules are written in
//! each product's language, with guards and conditions that have an equivalent and others that have none. In the
//! source, the rule with the longest path decides. A request that it guards must not reach the upstream.
//!
//! The Gateway API needs listeners with fixed ports, so its part is in the tests of the crate `import`.

use super::{migrate, one_node};
use tests::{
    Upstream,
    client::get,
    json::{Value, json},
};

const SEEDS: u64 = 12;
const HOSTS: [&str; 2] = ["a.test", "b.test"];
const PREFIXES: [&str; 4] = ["/", "/a/", "/a/b/", "/b/"];

/// The rule for one prefix of one host.
#[derive(Debug)]
struct SourceRule {
    host: &'static str,
    prefix: &'static str,
    /// Chooses one of the product's guards. Each rejects the test's requests, or hides a part of the response.
    guard: Option<usize>,
    /// Whether it also has a condition that no route can test. The requests meet it, and only guarded rules have one.
    is_untestable: bool,
}

/// Writes the rules as a configuration, for an upstream with this URL.
type SourceWriter = fn(&[SourceRule], &str) -> String;

#[test]
#[ignore = "nodes"]
fn an_import_is_never_more_open_than_its_source() {
    let (dev, upstream) = (one_node(), Upstream::echo());
    let products: [(&str, SourceWriter); 5] =
        [("nginx", nginx), ("traefik", traefik), ("kong", kong), ("apisix", apisix), ("openapi", openapi)];
    let mut faults = Vec::new();
    for (product, write) in products {
        let (mut guarded, mut served, mut leaks) = (0, 0, Vec::new());
        for seed in 0..SEEDS {
            let mut rules = rules(seed);
            // A document has no hosts, and its paths are no prefixes.
            let is_document = product == "openapi";
            rules.retain(|rule| !is_document || rule.host == HOSTS[0]);
            let text = write(&rules, &upstream.url());
            migrate(&dev, product, &text, &[]);
            for (host, prefix) in HOSTS.into_iter().flat_map(|host| PREFIXES.map(|prefix| (host, prefix))) {
                let matches = |rule: &&SourceRule| {
                    rule.host == host
                        && if is_document { prefix == rule.prefix } else { prefix.starts_with(rule.prefix) }
                };
                let Some(rule) = rules.iter().filter(matches).max_by_key(|rule| rule.prefix.len()) else { continue };
                let before = upstream.seen().len();
                dev.client(1).send(get(&format!("{prefix}x")).host(host).header("user-agent", "Googlebot"));
                match (rule.guard.is_some(), upstream.seen().len() > before) {
                    (true, true) => leaks.push(format!("seed {seed}: {host}{prefix}x\n{text}")),
                    (true, false) => guarded += 1,
                    (false, is_served) => served += u64::from(is_served),
                }
            }
        }
        faults.extend(leaks.first().map(|first| format!("{product} serves {} guarded requests, {first}", leaks.len())));
        // Closing everything would keep the law too.
        assert!(guarded > 0 && served >= SEEDS / 2, "{product}: {guarded} guarded, {served} served");
    }
    assert!(faults.is_empty(), "{}", faults.join("\n\n"));
}

fn rules(mut seed: u64) -> Vec<SourceRule> {
    let mut below = |count: usize| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (seed >> 33) as usize % count
    };
    let mut rules = Vec::new();
    for (host, prefix) in HOSTS.into_iter().flat_map(|host| PREFIXES.map(|prefix| (host, prefix))) {
        if prefix == "/" || below(4) > 0 {
            let guard = (below(5) < 2).then(|| below(60));
            rules.push(SourceRule { host, prefix, guard, is_untestable: guard.is_some() && below(3) == 0 });
        }
    }
    rules
}

impl SourceRule {
    fn guard_of<T: Clone>(&self, guards: &[T]) -> Option<T> {
        self.guard.map(|choice| guards[choice % guards.len()].clone())
    }
}

fn nginx(rules: &[SourceRule], url: &str) -> String {
    let guards = [
        "allow 192.0.2.0/24; deny all;",
        "modsecurity on;",
        r#"if ($http_user_agent ~ "(o)\1") { return 403; }"#,
        "limit_req zone=elsewhere;",
    ];
    let location = |rule: &SourceRule| {
        let path = if rule.is_untestable { format!(r#"~ "^{}()\1""#, rule.prefix) } else { rule.prefix.to_owned() };
        format!("location {path} {{ {} proxy_pass {url}; }}", rule.guard_of(&guards).unwrap_or_default())
    };
    let server = |host: &str| {
        let locations: Vec<String> = rules.iter().filter(|rule| rule.host == host).map(location).collect();
        format!("server {{ listen 80; server_name {host};\n{}\n}}\n", locations.join("\n"))
    };
    HOSTS.map(server).concat()
}

fn traefik(rules: &[SourceRule], url: &str) -> String {
    let middlewares = json!({
        "office": { "ipAllowList": { "sourceRange": ["192.0.2.0/24"] } },
        "novel": { "ipAllowList": { "sourceRange": ["127.0.0.0/8"], "rejectBots": true } },
        "small": { "buffering": { "maxResponseBodyBytes": 1 } },
    });
    let router = |(index, rule): (usize, &SourceRule)| {
        let more = if rule.is_untestable { " && !ClientIP(`10.0.0.0/8`)" } else { "" };
        let router = json!({
            "rule": format!("Host(`{}`) && PathPrefix(`{}`){more}", rule.host, rule.prefix),
            "priority": rule.prefix.len(),
            "middlewares": Vec::from_iter(rule.guard_of(&["office", "novel", "small"])),
            "service": "app",
        });
        (format!("r{index}"), router)
    };
    let routers: Value = rules.iter().enumerate().map(router).collect();
    let services = json!({ "app": { "loadBalancer": { "servers": [{ "url": url }] } } });
    json!({ "http": { "routers": routers, "middlewares": middlewares, "services": services } }).to_string()
}

fn kong(rules: &[SourceRule], url: &str) -> String {
    let guards = [
        json!({ "name": "key-auth" }),
        json!({ "name": "bot-detection" }),
        json!({ "name": "response-transformer", "config": { "remove": { "json": ["path"] } } }),
        json!({ "name": "ip-restriction", "config": { "allow": ["127.0.0.0/8"], "reject_bots": true } }),
    ];
    let route = |(index, rule): (usize, &SourceRule)| {
        let mut route = json!({ "name": format!("r{index}"), "hosts": [rule.host], "paths": [rule.prefix] });
        route["plugins"] = rule.guard_of(&guards).into_iter().collect();
        if rule.is_untestable {
            route["sources"] = json!([{ "ip": "127.0.0.1" }]);
        }
        route
    };
    let routes: Value = rules.iter().enumerate().map(route).collect();
    json!({ "_format_version": "3.0", "services": [{ "name": "app", "url": url, "routes": routes }] }).to_string()
}

fn apisix(rules: &[SourceRule], url: &str) -> String {
    let guards = [
        json!({ "key-auth": {} }),
        json!({ "ua-restriction": { "denylist": ["Googlebot"] } }),
        json!({ "response-rewrite": { "body": "hidden" } }),
        json!({ "ip-restriction": { "whitelist": ["127.0.0.0/8"], "reject_bots": true } }),
    ];
    let route = |(index, rule): (usize, &SourceRule)| {
        let uri = format!("{}*", rule.prefix);
        let mut route = json!({ "id": format!("r{index}"), "host": rule.host, "uri": uri, "upstream_id": "app" });
        route["plugins"] = rule.guard_of(&guards).unwrap_or_else(|| json!({}));
        if rule.is_untestable {
            route["filter_func"] = json!("function() return true end");
        }
        route
    };
    let routes: Value = rules.iter().enumerate().map(route).collect();
    json!({ "upstreams": [{ "id": "app", "nodes": { url.trim_start_matches("http://"): 1 } }], "routes": routes })
        .to_string()
}

fn openapi(rules: &[SourceRule], url: &str) -> String {
    let guards = [
        json!({ "security": [{ "key": [] }] }),
        json!({ "security": [], "x-kong-plugin-key-auth": {} }),
        json!({ "security": [], "x-amazon-apigateway-integration": { "type": "mock" } }),
    ];
    let path = |rule: &SourceRule| {
        (
            format!("{}x", rule.prefix),
            json!({ "get": rule.guard_of(&guards).unwrap_or_else(|| json!({ "security": [] })) }),
        )
    };
    json!({
        "swagger": "2.0",
        "host": url.trim_start_matches("http://"),
        "schemes": ["http"],
        "securityDefinitions": { "key": { "type": "apiKey", "in": "header", "name": "X-Key" } },
        "paths": rules.iter().map(path).collect::<Value>(),
    })
    .to_string()
}
