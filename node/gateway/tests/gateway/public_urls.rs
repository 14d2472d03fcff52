//! Routes that change the URL: the prefix that the upstream is told, and the URLs in its response headers.

use crate::harness::*;
use gateway::GatewayOptions;
use http::{HeaderName, Request};
use hyper::body::Incoming;

/// Starts an upstream that echoes, and responds with the header in `X-Say`. `HOST` there stands for its `Host`.
async fn scene(settings: GatewayOptions) -> (Cluster, Upstream) {
    let upstream = Upstream::start(async |request: Request<Incoming>| {
        let field = |name: &str| request.headers().get(name).map_or("", |value| value.to_str().unwrap()).to_owned();
        let said = field("x-say").replace("HOST", &field("host"));
        let mut response = echo(request).await;
        response.headers_mut().insert("date", "unknown".parse().unwrap());
        if let Some((name, value)) = said.split_once(": ") {
            response.headers_mut().insert(name.parse::<HeaderName>().unwrap(), value.parse().unwrap());
        }
        response
    })
    .await;
    let route = |name: &str, path: &str, upstream: &str, more: &str| {
        format!("  {name}: {{ paths: ['{path}/{{*rest}}'], upstream: {upstream}, {more}authenticate: [none] }}\n")
    };
    let text = [
        format!(
            "upstreams: {{ u: {{ targets: ['{0}'] }}, named: {{ targets: ['{0}'], host: target }}, \
             site: {{ targets: ['{0}'], host: {{ fixed: www.other.test }} }} }}\n",
            upstream.url()
        ),
        "routes:\n".to_owned(),
        route("strip", "/app", "u", "rewrite: { path: '/{rest}' }, "),
        route(
            "tenant",
            "/t/{tenant}",
            "u",
            "rewrite: { path: '/{rest}', cookies: true }, allow_in_path: [semicolon], ",
        ),
        route("jar", "/jar", "u", "rewrite: { path: '/in/v2/{rest}', cookies: true }, "),
        route("home", "/h/{user}", "u", "rewrite: { path: '/users/{user}/in/{rest}', cookies: true }, "),
        route("site", "/site", "site", ""),
        route("swap", "/shop", "named", "rewrite: { path: '/inner/{rest}' }, cache: { ttl: 1h }, "),
        route("deeper", "/api", "u", "rewrite: { path: '/api/v2/{rest}' }, "),
        route("off", "/off", "named", "rewrite: { path: '/{rest}', reverse: false }, "),
        route("same", "/same", "named", ""),
        route("login", "/sso", "u", ""),
        "  root: { hosts: [root.test], paths: ['/{*rest}'], upstream: u, authenticate: [none], \
            rewrite: { path: '/inner/{rest}' }, paths_may_hold: [empty-segment] }\n"
            .to_owned(),
    ];
    (Cluster::start_with(settings, &text.concat()).await, upstream)
}

async fn said(cluster: &Cluster, request: http::request::Builder, name: &str, value: &str) -> Reply {
    ask(cluster.address(), request.header("x-say", format!("{name}: {value}")).body(full("")).unwrap()).await
}

#[tokio::test]
async fn a_location_leads_back_through_the_route() {
    let (cluster, upstream) = scene(settings()).await;
    for (path, written, public) in [
        ("/app/x", "/login?to=/a#b", "/app/login?to=/a#b"),
        ("/app/x", "/", "/app/"),
        ("/app/x", "/apple%3Apie", "/app/apple%3Apie"),
        ("/app/x", "https://HOST/login", "https://api.test/app/login"),
        ("/app/x", "//API.test/login", "//API.test/app/login"),
        ("/t/acme/x", "/login", "/t/acme/login"),
        ("/shop/1", "http://HOST/inner/login", "/shop/login"),
        ("/shop/2", "/inner/login", "/shop/login"),
        ("/api/x", "/api/v2/y", "/api/y"),
        ("/same/x", "http://HOST/same/y", "/same/y"),
        // The upstream has written the public path.
        ("/app/x", "/app/login", "/app/login"),
        ("/api/x", "/api/y", "/api/y"),
        ("/shop/3", "http://HOST/shop/login", "/shop/login"),
        // No route has these, but the target's address stays hidden.
        ("/same/x", "http://HOST/else/?a", "/else/?a"),
        ("/same/x", "http://HOST//other.test", "/.//other.test"),
        ("/shop/5", "http://HOST/inner", "/shop"),
        ("/site/x", "http://HOST/login", "/login"),
        ("/site/x", &format!("{}/site/y", upstream.url()), "/site/y"),
        // These do not lead through the route.
        ("/site/x", "https://HOST/login", "https://www.other.test/login"),
        ("/app/x", "https://other.test/login", "https://other.test/login"),
        ("/app/x", "/sso/login", "/sso/login"),
        ("/app/x", "../login", "../login"),
        ("/shop/4", "/innermost", "/innermost"),
        ("/same/x", "https://HOST/same/x", "https://HOST/same/x"),
        ("/off/x", "http://HOST/login", "http://HOST/login"),
    ] {
        let reply = said(&cluster, Request::get(path), "location", written).await;
        assert_eq!(reply.headers["location"], public.replace("HOST", &upstream.address.to_string()), "{written}");
    }
    for (written, public) in [("/inner/a", "/a"), ("/inner//other.test", "/inner//other.test")] {
        let reply = said(&cluster, Request::get("/x").header("host", "root.test"), "location", written).await;
        assert_eq!(reply.headers["location"], public);
    }
}

#[tokio::test]
async fn other_headers_with_urls_are_mapped_for_the_client_and_the_cache() {
    let (cluster, _upstream) = scene(settings()).await;
    for (name, written, public) in [
        ("content-location", "/inner/a", "/shop/a"),
        ("refresh", "5; URL='/inner/a?b=c'", "5; URL='/shop/a?b=c'"),
        (
            "link",
            r#"<http://HOST/inner/a?p=2,3>; title="\"</inner/b>", </inner/c>; rel=last"#,
            r#"</shop/a?p=2,3>; title="\"</inner/b>", </shop/c>; rel=last"#,
        ),
    ] {
        for status in ["stored", "hit"] {
            let reply = said(&cluster, Request::get(format!("/shop/{name}")), name, written).await;
            assert_eq!(reply.headers[name], public);
            assert!(reply.headers["cache-status"].to_str().unwrap().contains(status), "{reply:?}");
        }
    }
    said(&cluster, Request::post("/shop/new"), "location", "http://HOST/inner/link").await;
    let reply = ask(cluster.address(), get("/shop/link", "")).await;
    assert!(reply.headers["cache-status"].to_str().unwrap().contains("miss"), "{reply:?}");
}

#[tokio::test]
async fn the_upstream_is_told_a_removed_prefix_and_only_a_trusted_proxy_adds_to_it() {
    let with_prefix = |path: &str| Request::get(path).header("x-forwarded-prefix", "/outer/");
    let (cluster, _upstream) = scene(settings()).await;
    for (path, prefix) in [
        ("/app/app/x", Some("/app")),
        ("/app/", Some("/app")),
        ("/t/a,\"b/x", Some("/t/a%2C%22b")),
        ("/shop/x", None),
        ("/same/x", None),
        ("/off/x", None),
    ] {
        let reply = said(&cluster, with_prefix(path), "x-a", "b").await;
        assert_eq!(reply.received("x-forwarded-prefix").as_deref(), prefix, "{path}");
    }
    let trusted_proxies = vec!["127.0.0.1/32".parse().unwrap()];
    let trusted_headers = gateway::TrustedHeaders::new(&["X-Forwarded-Host", "X-Forwarded-Prefix"]).unwrap();
    let (cluster, _upstream) = scene(GatewayOptions { trusted_proxies, trusted_headers, ..settings() }).await;
    for (written, public) in [("/outer/app/a", "/outer/app/a"), ("https://www.test/a", "https://www.test/app/a")] {
        let reply =
            said(&cluster, with_prefix("/app/x").header("x-forwarded-host", "www.test"), "location", written).await;
        assert_eq!(reply.received("x-forwarded-prefix").as_deref(), Some("/outer/app"));
        assert_eq!(reply.headers["location"], public);
    }
}

#[tokio::test]
async fn a_route_can_map_the_path_of_cookies() {
    let (cluster, _upstream) = scene(settings()).await;
    for (path, written, public) in [
        ("/t/a/x", "s=1; Path=/; HttpOnly", "s=1; Path=/t/a; HttpOnly"),
        ("/t/a/x", "path=/b;path = /b/", "path=/b;path =/t/a/b/"),
        ("/t/a;Secure/x", "s=1; Path=/", "s=1; Path=/t/a%3BSecure"),
        ("/jar/x", "s=1; Path=/in/v2/b", "s=1; Path=/jar/b"),
        ("/jar/x", "s=1; Path=/in", "s=1; Path=/jar"),
        ("/jar/x", "s=1; Path=/in/v22", "s=1; Path=/in/v22"),
        ("/t/a/x", "s=1; Path=/t/a/b", "s=1; Path=/t/a/b"),
        ("/t/a/x", "__Host-s=1; Path=/; Secure", "__Host-s=1; Path=/; Secure"),
        ("/app/x", "s=1; Path=/b", "s=1; Path=/b"),
    ] {
        assert_eq!(said(&cluster, Request::get(path), "set-cookie", written).await.headers["set-cookie"], public);
    }
}

/// A browser returns a cookie only to URLs that spell its path in the same way.
#[tokio::test]
async fn cookies_and_redirects_keep_the_clients_spelling_of_a_prefix() {
    let (cluster, _upstream) = scene(settings()).await;
    for spellings in [["a@b", "a%40b", "%61@b"], ["%C3%A9", "%c3%a9", "%c3%A9"], ["a|b", "a%7Cb", "a%7cb"]] {
        for (sent, written) in spellings.into_iter().flat_map(|sent| spellings.map(|written| (sent, written))) {
            for (route, inner) in
                [("t", String::new()), ("t", format!("/t/{written}")), ("h", format!("/users/{written}/in"))]
            {
                let public = format!("/{route}/{sent}");
                for (name, start, end) in [("set-cookie", "s=1; Path=", "/b%40"), ("location", "", "/b%40/c")] {
                    let reply =
                        said(&cluster, Request::get(format!("{public}/x")), name, &format!("{start}{inner}{end}"))
                            .await;
                    assert_eq!(reply.headers[name], format!("{start}{public}{end}"), "{inner}");
                    assert_eq!(reply.received("x-forwarded-prefix").as_ref(), (route == "t").then_some(&public));
                }
            }
        }
    }
}
