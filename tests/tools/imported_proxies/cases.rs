//! Configurations as people write them. Each must import without a closed route or a missing feature.

use super::{ImportBench, ProxyPair, ProxyProbe, nginx, traefik};
use tests::programs;

/// A method, a URL, headers, and texts that the old gateway's response must show.
type ExpectedExchange = (&'static str, &'static str, &'static [(&'static str, &'static str)], &'static [&'static str]);

const APP: (&str, &str) = ("origin", "http://localhost:5173");
const STRANGER: (&str, &str) = ("origin", "http://localhost.example");
const PASS: (&str, &str) = ("x-pass", "yes");
const FORGED: (&str, &str) = ("x-user", "forged");

fn assert_whole(pair: &ProxyPair, exchanges: &[ExpectedExchange]) {
    assert!(pair.remarks.iter().all(|remark| remark.starts_with("changed: ")), "{}", pair.description);
    for (method, url, headers, shown) in exchanges {
        let (scheme, rest) = url.split_once("://").unwrap();
        let (host, target) = rest.split_at(rest.find('/').unwrap());
        let probe = ProxyProbe {
            method,
            is_tls: scheme == "https",
            host,
            target: target.to_owned(),
            headers: headers.to_vec(),
            client: 0,
        };
        let [old, new] = pair.send(&probe);
        let text: String = old.iter().map(|(key, value)| format!("{key}={value} ")).collect();
        let holds =
            |part: &&str| part.strip_prefix("no ").map_or_else(|| text.contains(part), |part| !text.contains(part));
        assert!(shown.iter().all(holds), "{probe:?}: {text}");
        assert!(pair.difference(&probe, &old, &new).is_ok(), "{probe:?}\n{old:?}\n{new:?}\n{}", pair.description);
    }
}

#[test]
#[ignore = "tools"]
fn a_typical_nginx_configuration_is_imported_whole() {
    let Some(program) = programs::installed("nginx") else { return };
    let text = r#"http {
        map $http_origin $allowed { default ""; ~^http://localhost(:[0-9]+)?$ $http_origin; }
        upstream pool { server @BUSY max_fails=0; server @ONE; }
        limit_req_zone $binary_remote_addr zone=slow:1m rate=1r/m;
        server {
            listen 80; server_name shop.test;
            if ($host = shop.test) { return 301 https://$host$request_uri; }
            return 404;
        }
        server {
            listen 443 ssl; server_name shop.test;
            gzip on; gzip_types application/json;
            proxy_set_header Host $host;
            proxy_set_header X-Real-IP $remote_addr;
            error_page 503 /busy.json;
            location = /busy.json { internal; default_type application/json; return 200 '{"page":"fixed {word}"}'; }
            location ~ /\.(?!well-known) { deny all; }
            location /admin { return 403; }
            location /slow { limit_req zone=slow; proxy_pass ONE; }
            location /pool { proxy_next_upstream http_503; proxy_pass http://pool; }
            location /late { proxy_read_timeout 10ms; proxy_pass SILENT; }
            location /desk { auth_request /ask; error_page 401 /busy.json; proxy_pass ONE; }
            location /books {
                if ($request_method = OPTIONS) {
                    add_header Access-Control-Allow-Origin $allowed always;
                    return 204;
                }
                add_header Access-Control-Allow-Origin $allowed always;
                add_header Access-Control-Allow-Credentials true always;
                proxy_pass TWO;
            }
            location /open/ {
                add_header Access-Control-Allow-Origin *;
                proxy_pass TWO/;
            }
            location /account/ {
                auth_request /ask;
                auth_request_set $who $upstream_http_x_user;
                proxy_set_header X-Account $who;
                rewrite /account/(.*) /v2/$1 break;
                proxy_pass THREE;
            }
            location = /ask {
                internal;
                proxy_pass CHECK/check;
                proxy_pass_request_body off;
                proxy_set_header Content-Length "";
                proxy_set_header X-Original-URI $request_uri;
            }
            location ~ ^/shops/[0-9]+/ { proxy_pass TWO; }
            location ~ ^/files/(.*)$ { proxy_pass THREE/store/$1$is_args$args; }
            location / { try_files $uri @app; }
            location @app { proxy_pass ONE; }
        }
    }"#;
    let mut bench = ImportBench::start();
    let pair = bench.import("nginx", &program, nginx::start, text);
    assert_whole(
        &pair,
        &[
            ("GET", "http://shop.test/a?b=c", &[], &["status=301", "location=https://shop.test/a?b=c"]),
            ("GET", "http://other.test/a", &[], &["status=404"]),
            ("GET", "https://other.test/a", &[("x-real-ip", "192.0.2.1")], &["upstream=ONE", "address=127.0.0.1"]),
            ("GET", "https://shop.test/a", &[("accept-encoding", "gzip")], &["content-encoding=gzip"]),
            ("GET", "https://shop.test/books/.env", &[], &["status=403"]),
            ("GET", "https://shop.test/.well-known/a", &[], &["upstream=ONE"]),
            ("GET", "https://shop.test/admin.json", &[], &["status=403"]),
            ("GET", "https://shop.test/slow", &[], &["status=200"]),
            ("GET", "https://shop.test/slow", &[], &["status=503", "fixed {word}"]),
            ("GET", "https://shop.test/pool", &[], &["status=200"]),
            ("GET", "https://shop.test/pool", &[], &["status=200"]),
            ("GET", "https://shop.test/late", &[], &["status=504"]),
            ("GET", "https://shop.test/desk", &[], &["status=401", "fixed {word}"]),
            ("GET", "https://shop.test/@shop%2Fcart", &[], &["target=/@shop%2Fcart"]),
            ("GET", "https://shop.test/busy.json", &[], &["status=404"]),
            ("OPTIONS", "https://shop.test/books", &[APP], &["status=204", "origin=http://localhost:5173"]),
            ("PUT", "https://shop.test/books/7", &[APP], &["upstream=TWO", "origin=http://localhost:5173"]),
            ("GET", "https://shop.test/books/7", &[STRANGER], &["upstream=TWO", "no allow-origin"]),
            ("GET", "https://shop.test/open/a", &[STRANGER], &["target=/a ", "origin=*"]),
            ("GET", "https://shop.test/open", &[STRANGER], &["status=301", "location=https://shop.test/open/"]),
            ("GET", "https://shop.test/account/7", &[FORGED], &["status=401"]),
            ("GET", "https://shop.test/account/7", &[PASS], &["target=/v2/7", "x-account=ada"]),
            ("GET", "https://shop.test/ask", &[PASS], &["status=404"]),
            ("GET", "https://shop.test/shops/7/a", &[], &["upstream=TWO"]),
            ("GET", "https://shop.test/shops/search/a", &[], &["upstream=ONE"]),
            ("GET", "https://shop.test/files/a/b?c=d", &[], &["upstream=THREE", "target=/store/a/b?c=d"]),
        ],
    );
}

#[test]
#[ignore = "tools"]
fn a_typical_traefik_configuration_is_imported_whole() {
    let Some(program) = programs::installed("traefik") else { return };
    let text = r"http:
  routers:
    plain: { rule: 'Host(`shop.test`)', service: noop@internal, middlewares: [secure], entryPoints: [web] }
    www: { rule: 'Host(`www.shop.test`)', service: one, middlewares: [bare], priority: 99, tls: {} }
    site: { rule: 'Host(`shop.test`)', service: one, middlewares: [small], priority: 1, tls: {} }
    reads: { rule: 'PathPrefix(`/api`) && Method(`GET`)', service: two, middlewares: [strip], priority: 10, tls: {} }
    writes: { rule: 'PathPrefix(`/api`) && !Method(`GET`)', service: two, middlewares: [check, strip], priority: 11, tls: {} }
    own: { Rule: 'Path(`/api/own`) && Method(`GET`)', Service: two, Middlewares: [check], Priority: 12, TLS: {} }
    old: { rule: 'PathPrefix(`/v1`)', service: one, middlewares: [unversioned, versioned], priority: 6, tls: {} }
    next: { rule: 'Header(`X-Version`, `2`)', service: three, middlewares: [docs], priority: 5, tls: {} }
  middlewares:
    secure: { redirectScheme: { scheme: https, permanent: true } }
    bare: { redirectRegex: { regex: '^https://www\.(.+)', replacement: 'https://${1}' } }
    small: { compress: {} }
    unversioned: { stripPrefix: { prefixes: [/v1] } }
    versioned: { addPrefix: { prefix: /v2 } }
    strip: { stripprefix: { prefixes: [/api] } }
    docs: { replacePathRegex: { regex: '^/shop/docs(.*)', replacement: '/docs${1}' } }
    check: { forwardAuth: { address: 'CHECK/check', authResponseHeaders: [X-User] } }
"
    .to_owned()
        + traefik::SERVICES;
    let mut bench = ImportBench::start();
    let pair = bench.import("traefik", &program, traefik::start, &text);
    assert_whole(
        &pair,
        &[
            ("POST", "http://shop.test/api/a?b=c", &[], &["status=308", "location=https://shop.test/api/a?b=c"]),
            ("GET", "http://other.test/api/a", &[], &["status=404"]),
            ("POST", "https://www.shop.test/a?b=c", &[], &["status=307", "location=https://shop.test/a?b=c"]),
            ("GET", "https://shop.test/a", &[("accept-encoding", "gzip")], &["upstream=ONE", "content-encoding=gzip"]),
            ("GET", "https://shop.test/api/a", &[], &["upstream=TWO", "target=/a ", "x-forwarded-prefix=/api;"]),
            ("GET", "https://other.test/apis", &[], &["upstream=TWO", "target=/s ", "address=127.0.0.1"]),
            ("POST", "https://shop.test/api/a", &[FORGED], &["status=401"]),
            ("GET", "https://shop.test/api/own", &[], &["status=401"]),
            ("GET", "https://shop.test/v1", &[], &["target=/v2 "]),
            ("GET", "https://shop.test/v1/", &[], &["target=/v2/ "]),
            ("PUT", "https://shop.test/api/own", &[PASS, FORGED], &["target=/own ", "x-user=ada;"]),
            (
                "GET",
                "https://shop.test/shop/docs.json",
                &[("x-version", "2")],
                &["upstream=THREE", "target=/docs.json"],
            ),
        ],
    );
}

#[test]
#[ignore = "long: waits 32 s for each gateway"]
fn a_slow_response_outlasts_the_default_timeout() {
    let site = "http { server { listen 80; location / { proxy_pass ONE; } } }".to_owned();
    let routers = format!("http:\n  routers:\n    a: {{ rule: 'Path(`/`)', service: one }}\n{}", traefik::SERVICES);
    let products: [(_, super::StartProxy, _); 2] =
        [("nginx", nginx::start, site), ("traefik", traefik::start, routers)];
    std::thread::scope(|scope| {
        for (product, start, text) in products {
            let Some(program) = programs::installed(product) else { continue };
            scope.spawn(move || {
                let mut bench = ImportBench::start();
                let pair = bench.import(product, &program, start, &text);
                assert_whole(&pair, &[("GET", "http://a.test/", &[("x-pause", "32")], &["status=200"])]);
            });
        }
    });
}

#[test]
#[ignore = "tools"]
fn paths_that_only_nginx_routes_like_another_are_reported() {
    let Some(program) = programs::installed("nginx") else { return };
    let text = "http { server {
        listen 80; server_name shop.test;
        location / { proxy_pass ONE; }
        location /a { proxy_pass ONE/; }
        location /a/ { limit_except GET { deny all; } proxy_pass TWO; }
        location /c/ { proxy_pass THREE; }
        location /other/ { auth_request /ask; proxy_pass TWO; }
        location /same/ { auth_request /ask; proxy_pass ONE; }
        location = /ask { internal; proxy_pass CHECK/check; }
    } }";
    let mut bench = ImportBench::start();
    let pair = bench.import("nginx", &program, nginx::start, text);
    for (target, remark) in [
        ("//c/x", super::UNMERGED),
        ("/c%2Fx", super::UNMERGED),
        ("/other%2Fx", super::UNMERGED),
        ("/ab", super::JOINED_METHODS),
    ] {
        let probe = ProxyProbe { method: "GET", host: "shop.test", target: target.to_owned(), ..ProxyProbe::default() };
        let [old, new] = pair.send(&probe);
        assert_eq!(pair.difference(&probe, &old, &new), Ok(Some(remark)), "{old:?}\n{new:?}\n{}", pair.description);
    }
    for target in ["/same%2Fx", "//same/x"] {
        let probe = ProxyProbe { method: "GET", host: "shop.test", target: target.to_owned(), ..ProxyProbe::default() };
        assert_eq!(pair.send(&probe).map(|seen| seen["status"].clone()), ["401", "400"], "{target}");
    }
}
