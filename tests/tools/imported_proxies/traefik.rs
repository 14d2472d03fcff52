//! Generates Traefik configurations, and runs Traefik on one.

use super::{OldProxy, SeededChoices};
use std::{collections::BTreeSet, fs, path::Path, process::Command};
use tests::{client::get, eventually, process::Process};

const HOSTS: [&str; 5] = [
    "Host(`a.test`)",
    "Host(`b.test`)",
    "(Host(`a.test`) || Host(`x.b.test`))",
    r"HostRegexp(`^.+\.b\.test$`)",
    "!Host(`a.test`)",
];
const PATHS: [&str; 14] = [
    "PathPrefix(`/`)",
    "PathPrefix(`/a`)",
    "PathPrefix(`/a/`)",
    "PathPrefix(`/a/b`)",
    "PathPrefix(`/ab`)",
    "(PathPrefix(`/b`) || Path(`/c`))",
    "Path(`/a`)",
    "Path(`/a/b`)",
    r"PathRegexp(`\.php$`)",
    "PathRegexp(`^/a/[0-9]+`)",
    "PathRegexp(`(?i)^/a/a`)",
    "PathRegexp(`^/[^/]+/b(/|$)`)",
    "PathPrefix(`/a`) && !PathPrefix(`/a/b`)",
    "!PathPrefix(`/b/`)",
];
const CONDITIONS: [&str; 10] = [
    "Method(`GET`)",
    "(Method(`POST`) || Method(`DELETE`))",
    "!Method(`POST`)",
    "Header(`X-Version`, `2`)",
    "HeaderRegexp(`X-Version`, `^2`)",
    "HeaderRegexp(`X-Version`, `[15]`)",
    "!Header(`X-Version`, `1`)",
    "Query(`mode`, `new`)",
    "Query(`mode`)",
    "QueryRegexp(`mode`, `^(new|old)$`)",
];
const MIDDLEWARES: [(&str, &str); 20] = [
    ("once", "rateLimit: { average: 1, period: 1h, sourceCriterion: { requestHeaderName: X-Client } }"),
    ("twice", "rateLimit: { average: 2, period: 1h, burst: 2, sourceCriterion: { requestHeaderName: X-Client } }"),
    ("again", "retry: { attempts: 3 }"),
    ("strip", "stripPrefix: { prefixes: [/a] }"),
    ("strip-any", "stripPrefix: { prefixes: [/a/b/, /b, /a/] }"),
    ("strip-number", "stripPrefixRegex: { regex: ['/a/[0-9]+/'] }"),
    ("add", "addPrefix: { prefix: /v2 }"),
    ("replace", "replacePath: { path: /one }"),
    ("move", "replacePathRegex: { regex: '^/a/(.*)', replacement: '/c/${1}' }"),
    ("move-start", "replacePathRegex: { regex: '^/a', replacement: /c }"),
    ("swap", "replacePathRegex: { regex: '^/b/([^/]+)/(.+)$', replacement: '/$2/$1' }"),
    (
        "prod",
        "headers: { customRequestHeaders: { X-Env: prod, X-Version: '' }, customResponseHeaders: { X-Served: prod } }",
    ),
    (
        "test",
        "headers: { customRequestHeaders: { X-Env: test }, customResponseHeaders: { X-Served: test, X-Internal: '' } }",
    ),
    ("check", "forwardAuth: { address: 'CHECK/check', authResponseHeaders: [X-User] }"),
    ("office", "ipAllowList: { sourceRange: [192.0.2.0/24] }"),
    ("compress", "compress: {}"),
    ("secure", "redirectScheme: { scheme: https, permanent: true }"),
    ("moved", r"redirectRegex: { regex: '^https?://a\.test/a/(.*)', replacement: 'https://c.example/${1}' }"),
    ("own", "redirectRegex: { regex: '^https?://x.b.test/(.*)', replacement: 'https://b.test/x/${1}' }"),
    ("both", "chain: { middlewares: [prod, add] }"),
];
/// A certificate, and routers that show when the configuration is loaded.
const EXTRA: &str =
    "tls: { stores: { default: { defaultCertificate: { certFile: certificate.pem, keyFile: key.pem } } } }
http:
  routers:
    ready: { rule: 'Host(`ready.invalid`)', priority: 100000, service: noop@internal, entryPoints: [web] }
    ready-tls: { rule: 'Host(`ready.invalid`)', priority: 100000, service: noop@internal, tls: {} }
";

pub fn generate(choices: &mut SeededChoices) -> String {
    let mut text = "http:\n  routers:\n".to_owned();
    let mut priorities = BTreeSet::new();
    for index in 0..3 + choices.few(8) {
        let mut matchers = vec![choices.maybe(40, &HOSTS), choices.maybe(85, &PATHS)];
        matchers.extend([choices.maybe(35, &CONDITIONS), choices.maybe(10, &CONDITIONS[3..6])]);
        matchers.retain(|matcher| !matcher.is_empty());
        let rule = if matchers.is_empty() { PATHS[0].to_owned() } else { matchers.join(" && ") };
        // The order of equal priorities is not defined.
        let mut priority = if choices.below(3) == 0 { 1 + choices.below(100) } else { rule.len() };
        while !priorities.insert(priority) {
            priority += 1;
        }
        let priority = if priority == rule.len() { String::new() } else { format!(" priority: {priority},") };
        let count = choices.below(4);
        let middlewares: Vec<&str> = choices.some_of(count, &MIDDLEWARES).into_iter().map(|(name, _)| name).collect();
        let port = if index == 0 || choices.below(4) == 0 { "[websecure], tls: {}" } else { "[web]" };
        text += &format!(
            "    r{index}: {{ rule: '{rule}',{priority} service: {}, middlewares: [{}], entryPoints: {port} }}\n",
            choices.one_of(&["one", "two", "three", "one", "two", "three", "pool", "silent"]),
            middlewares.join(", ")
        );
    }
    text += "  middlewares:\n";
    text.extend(MIDDLEWARES.map(|(name, config)| format!("    {name}: {{ {config} }}\n")));
    text + SERVICES
}

pub const SERVICES: &str = "  services:
    one: { loadBalancer: { servers: [{ url: 'ONE' }] } }
    two: { loadBalancer: { servers: [{ url: 'TWO' }] } }
    three: { loadBalancer: { servers: [{ url: 'THREE' }], passHostHeader: false } }
    pool: { loadBalancer: { servers: [{ url: 'DEAD' }, { url: 'TWO' }] } }
    silent: { loadBalancer: { servers: [{ url: 'SILENT' }], serversTransport: hasty } }
  serversTransports:
    hasty: { forwardingTimeouts: { responseHeaderTimeout: 5ms } }
";

/// Runs a dynamic configuration, with the entry points `web` and `websecure`.
pub fn start(program: &Path, proxy: &mut OldProxy, text: &str) {
    let (folder, ports, ready) = (proxy.folder.path(), proxy.ports, format!("ready-{}.invalid", proxy.loads));
    fs::create_dir_all(folder.join("dynamic")).unwrap();
    // A running Traefik must never see a part of the file.
    fs::write(folder.join("next"), text.replacen("http:\n  routers:\n", &EXTRA.replace("ready.invalid", &ready), 1))
        .unwrap();
    fs::rename(folder.join("next"), folder.join("dynamic/routes.yml")).unwrap();
    let mut command = Command::new(program);
    command.current_dir(folder).args([
        "--global.checknewversion=false",
        "--global.sendanonymoususage=false",
        "--providers.providersthrottleduration=1ms",
        "--providers.file.directory=dynamic",
        "--providers.file.watch=true",
        &format!("--entrypoints.web.address=127.0.0.1:{}", ports[0]),
        &format!("--entrypoints.websecure.address=127.0.0.1:{}", ports[1]),
    ]);
    proxy.process.get_or_insert_with(|| Process::start(command, &folder.join("traefik")));
    for client in &proxy.clients {
        eventually("Traefik has loaded its routers", || match client.try_send(get("/").host(&ready))?.status {
            418 => Ok(()),
            status => Err(format!("status {status}")),
        });
    }
}
