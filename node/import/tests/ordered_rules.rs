//! What the imports of nginx and Traefik do where requests cannot show it: they close a route, or report a difference.
//! The `tests` crate compares everything else with the real programs.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use import::{
    ImportSource::{self, Nginx, Traefik},
    RemarkKind::{self, Changed, Closed, Exposed, Missing},
    Translation,
};

fn translated(source: ImportSource, text: &str) -> Translation {
    import::translate(source, "input.yaml", text, &|_: &str| Ok(Vec::new())).unwrap()
}

/// The most severe kind of remark. The file must close a route exactly if a remark says so.
fn severity(translation: &Translation) -> RemarkKind {
    let says_closed = translation.remarks.iter().any(|remark| remark.kind == Closed);
    assert_eq!(translation.resources.contains("closed-by-import"), says_closed, "{}", translation.resources);
    translation.remarks.iter().map(|remark| remark.kind).min().unwrap_or(Changed)
}

/// A server with these directives, and a proxying location with those.
fn nginx(server: &str, location: &str) -> Translation {
    translated(Nginx, &format!("server {{ {server} location /a/ {{ {location} proxy_pass http://u; }} }}"))
}

fn traefik(rule: &str, middlewares: &str) -> Translation {
    let text = format!(
        "http: {{ routers: {{ a: {{ rule: '{rule}', service: s, middlewares: [one, two] }} }},
          middlewares: {{ {middlewares} }},
          services: {{ s: {{ loadBalancer: {{ servers: [{{ url: 'http://u' }}] }} }} }} }}"
    );
    translated(Traefik, &text)
}

#[test]
fn nginx_address_rules_end_at_the_first_all() {
    for (rules, refuses, kind) in [
        ("deny all; allow 10.0.0.0/8;", true, Changed),
        ("deny 10.0.0.0/8; deny all; allow all;", true, Changed),
        ("satisfy any; deny all;", false, Closed),
        ("allow 10.0.0.0/8; deny all; allow all;", false, Closed),
        ("allow 10.0.0.1; deny 10.0.0.0/8; allow all;", false, Closed),
        ("deny 10.0.0.0/8; allow all;", false, Closed),
        ("allow all; deny all;", false, Changed),
        ("allow 10.0.0.0/8;", false, Changed),
    ] {
        let translation = nginx("", rules);
        assert_eq!((translation.resources.contains("status: 403"), severity(&translation)), (refuses, kind), "{rules}");
    }
}

#[test]
fn nginx_directives_without_an_equivalent_are_closed_or_reported() {
    let ask = "location = /ask { internal; proxy_pass http://check; }";
    for (server, location, kind) in [
        ("", "if ($arg_token != tulip) { return 403; }", Closed),
        ("", "if ($http_x_api_key = tulip) { return 200; }", Closed),
        ("", "if ($cookie_session != a) { return 302 /login; }", Closed),
        ("", "if ($remote_addr != 10.0.0.7) { rewrite ^ /login redirect; }", Closed),
        ("if (-f /maintenance) { return 503; }", "", Closed),
        ("", "if ($http_x_forwarded_proto = http) { return 301 https://a.test; }", Exposed),
        ("", "if ($http_x_a) { set $b c; }", Missing),
        ("", r"rewrite ^/a/(.*)\.html$ /$1 break;", Closed),
        (r"rewrite ^/(a)\1 /b;", "", Closed),
        ("", "rewrite ^/a/(.*) /index?page=$1 break;", Missing),
        ("", "limit_except GET { allow 10.0.0.0/8; deny all; }", Closed),
        (r"location ~ \bsecret { deny all; }", "", Exposed),
        (r"location ~ /\. { deny all; }", "rewrite ^/a/([^/]+)/b$ /c/$1 break;", Exposed),
        (r"location ~ /\. { deny all; }", r"rewrite ^/a/(\d+)/b$ /c/$1 break;", Changed),
        ("", "auth_request /nowhere;", Closed),
        ("location = /ask { return 200; }", "auth_request /ask;", Closed),
        (ask, "auth_request /ask; error_page 401 = @login;", Missing),
        (ask, "auth_request /ask; auth_request_set $s $upstream_status; if ($s = 401) { return 401; }", Changed),
        ("", "proxy_set_header X-User $remote_user;", Missing),
        ("error_page 502 /50x.html;", "", Missing),
        ("", "client_max_body_size $SIZE;", Closed),
        ("", "client_max_body_size 0;", Changed),
    ] {
        let translation = nginx(server, location);
        assert_eq!(severity(&translation), kind, "{server} | {location}: {}", translation.resources);
        assert!(!translation.resources.contains("tulip"), "{}", translation.resources);
    }
}

#[test]
fn a_header_that_nginx_overwrote_does_not_come_from_the_client() {
    assert!(nginx("", "proxy_set_header X-User $remote_user;").resources.contains("remove: [X-User]"));
}

#[test]
fn nginx_try_files_keeps_the_rules_of_both_locations() {
    for (server, own, named, kind, forwards) in [
        ("", "if ($http_x_key != k) { return 401; }", "", Closed, true),
        ("", "auth_basic staff;", "auth_basic off;", Closed, true),
        ("", "deny 10.0.0.0/8;", "allow all;", Closed, true),
        ("auth_basic staff;", "auth_basic off;", "", Closed, true),
        ("", "internal;", "", Changed, false),
        ("", "deny all;", "allow all;", Changed, false),
        ("", "", "deny all;", Changed, false),
        ("auth_basic staff;", "auth_basic off;", "auth_basic off;", Changed, true),
    ] {
        let text = format!(
            "server {{ {server} location /a/ {{ {own} try_files $uri @app; }} location @app {{ {named} proxy_pass http://u; }} }}"
        );
        let translation = translated(Nginx, &text);
        assert_eq!((severity(&translation), translation.resources.contains("upstream: u")), (kind, forwards), "{text}");
    }
}

#[test]
fn nginx_cors_gives_credentials_only_to_listed_origins() {
    let preflight = "if ($request_method = OPTIONS) { return 204; }";
    for (map, more, has_cors, has_credentials) in [
        ("https://a.test $http_origin;", preflight, true, true),
        ("https://a.test $http_origin;", "", false, true),
        (r"~^https://[a-z]+\.test$ $http_origin;", preflight, false, true),
        ("default $http_origin;", preflight, false, false),
        ("~.+ $http_origin;", "", false, false),
    ] {
        let headers = "add_header Access-Control-Allow-Origin $o; add_header Access-Control-Allow-Credentials true;";
        let text = format!(
            "map $http_origin $o {{ {map} }} server {{ location / {{ {more} {headers} proxy_pass http://u; }} }}"
        );
        let resources = translated(Nginx, &text).resources;
        let routes =
            resources.split("\n  ").filter(|line| line.starts_with("  headers:") || line.starts_with("  cors:"));
        let allows = |line: &str| line.to_lowercase().contains("origin") && line.to_lowercase().contains("credentials");
        assert_eq!(
            (resources.contains("    cors: "), routes.into_iter().any(allows)),
            (has_cors, has_credentials),
            "{resources}"
        );
    }
}

#[test]
fn nginx_first_server_takes_unknown_hosts_only_if_that_is_certain() {
    for (whole, name, other, keeps_hosts) in [
        (true, "a.test", "server_name b.test;", false),
        (true, "a.test", "server_name ~^b;", true),
        (true, "a.test", "listen 80 default_server;", true),
        (false, "a.test", "server_name b.test;", true),
        (false, "localhost", "server_name b.test;", false),
    ] {
        let servers =
            format!("server {{ server_name {name}; location / {{ proxy_pass http://u; }} }} server {{ {other} }}");
        let text = if whole { format!("http {{ {servers} }}") } else { servers };
        assert_eq!(translated(Nginx, &text).resources.contains(&format!("hosts: [{name}]")), keeps_hosts, "{text}");
    }
}

#[test]
fn a_redirect_to_https_matches_only_plain_requests() {
    let resources = translated(Nginx, "server { server_name a.test; return 301 https://$host$request_uri; }").resources;
    assert!(resources.contains("match: { scheme: http }\n    redirect:"), "{resources}");
}

#[test]
fn traefik_features_without_an_equivalent_are_closed_or_reported() {
    let check = "forwardAuth: { address: 'http://check' }";
    let (plain, strip) = ("compress: {}", "stripPrefix: { prefixes: [/a] }");
    for (rule, one, two, kind) in [
        ("Path(`/a`)", check, strip, Changed),
        ("Path(`/a`)", strip, check, Closed),
        ("Path(`/a`)", check, check, Closed),
        ("Path(`/a`)", "rateLimit: { average: 5, period: $PERIOD }", plain, Closed),
        ("Path(`/a`)", "rateLimit: { average: 5, period: 100ms }", plain, Changed),
        ("Path(`/a`)", "buffering: { maxRequestBodyBytes: 2M }", plain, Closed),
        ("Path(`/a`)", "forwardAuth: { address: 'http://check', authResponseHeadersRegex: ^X- }", plain, Closed),
        ("Path(`/a`)", "forwardAuth: { address: 'http://ann:tulip@check' }", plain, Closed),
        ("Path(`/a`)", "headers: { allowedHosts: [a.test] }", plain, Closed),
        ("PathPrefix(`/a`)", r"replacePathRegex: { regex: '^/(.*)\.html', replacement: /$1 }", plain, Closed),
        ("Path(`/a`)", "redirectRegex: { regex: a, replacement: b }", plain, Closed),
        ("Path(`/a`)", "redirectScheme: { scheme: https }", plain, Missing),
        ("PathRegexp(`a$`) && PathRegexp(`/b`)", plain, plain, Closed),
        (r"HostRegexp(`^[a-z]+\.a\.test$`)", plain, plain, Exposed),
    ] {
        let translation = traefik(rule, &format!("one: {{ {one} }}, two: {{ {two} }}"));
        assert_eq!(severity(&translation), kind, "{rule} | {one} | {two}: {}", translation.resources);
        assert!(!translation.resources.contains("tulip"), "{}", translation.resources);
    }
}

#[test]
fn rules_that_multiply_are_refused() {
    let conditions: String = (0..40).map(|number| format!("if ($http_x_{number}) {{ add_header A b; }}")).collect();
    let text = format!("server {{ location / {{ {conditions} proxy_pass http://u; }} }}");
    let error = import::translate(Nginx, "input.conf", &text, &|_: &str| Ok(Vec::new())).unwrap_err();
    assert!(format!("{error:?}").contains("expands to too much data"), "{error:?}");
}

#[test]
fn unusual_methods_that_a_condition_names_are_matched() {
    let resources = nginx("", "if ($request_method ~ ^(PUT|PROPFIND)$) { return 403; }").resources;
    assert!(resources.contains("methods: [PUT, PROPFIND]\n    respond: { status: 403 }"), "{resources}");
}

#[test]
fn an_expression_is_kept_for_more_prefixes_than_one_route_holds() {
    let prefixes: String = (0..300).map(|number| format!("location /p{number}/ {{ return 200; }}")).collect();
    let translation = nginx(&format!(r"location ~ /\. {{ deny all; }} {prefixes}"), "");
    assert_eq!((severity(&translation), translation.resources.matches("status: 403").count()), (Changed, 2));
}

#[test]
fn a_rewrite_loop_responds_500_as_in_nginx() {
    assert!(nginx("", "rewrite ^ /a/b last;").resources.contains("respond: { status: 500 }"));
}
