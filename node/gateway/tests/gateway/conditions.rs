//! Routes with `match`, and prefixes that end inside a segment.

use crate::{filters::NOW_DATE, harness::*};
use access::{
    Presented,
    explain::{HypotheticalRequest, explain_with_headers},
};
use gateway::GatewayOptions;
use http::{Request, Response};
use machine::Wall;
use tokio::net::TcpStream;

/// Each upstream response is cacheable, and has the route's `X-Route` and the upstream's path as its body.
async fn start(settings: GatewayOptions, routes: &[(&str, &str)]) -> Cluster {
    let upstream = Upstream::start(async |request: Request<hyper::body::Incoming>| {
        let route = request.headers().get("x-route").map_or("", |name| name.to_str().unwrap());
        let response = Response::builder().header("cache-control", "max-age=60").header("date", NOW_DATE);
        let response = response.header("vary", "accept").header("location", "/next");
        response.body(full(format!("{route} {}", request.uri().path()))).unwrap()
    })
    .await;
    let route = |(name, fields): &(&str, &str)| {
        let open = if fields.contains("authenticate") { "" } else { "authenticate: [none]," };
        let headers = format!("headers: {{ request: {{ set: {{ X-Route: {name} }} }} }}");
        format!("  {name}: {{ {fields}, {open} upstream: u, {headers} }}\n")
    };
    let routes: String = routes.iter().map(route).collect();
    let text = format!("upstreams: {{ u: {{ targets: ['{}'] }} }}\nroutes:\n{routes}", upstream.url());
    Cluster::start_with(settings, &text).await
}

fn request(method: &str, url: &str, headers: &[(&str, &str)]) -> Request<AnyBody> {
    let request = Request::builder().method(method).uri(url);
    headers.iter().fold(request, |request, (name, value)| request.header(*name, *value)).body(full("")).unwrap()
}

fn outcome(reply: &Reply) -> String {
    if reply.status == 200 { String::from_utf8(reply.body.to_vec()).unwrap() } else { reply.problem() }
}

#[tokio::test]
async fn conditions_select_the_route_as_explain_predicts() {
    let cluster = start(
        settings(),
        &[
            ("v2", "paths: ['/o/{id}'], match: { headers: { X-Version: '2' }, params: { id: { regex: '[0-9]+' } } }"),
            ("admin", "paths: ['/o/{id}'], match: { query: { mode: admin } }, authenticate: [api_key], attributes: { intended: fallback }"),
            ("rest", "paths: ['/{*rest}'], allow_in_path: [semicolon]"),
        ],
    )
    .await;
    let stream = TcpStream::connect(cluster.address()).await.unwrap();
    let mut clients = [("", Client::connect(cluster.address()).await), ("http://a.test", Client::http2(stream).await)];
    let no_version = "v2: the header x-version must be \"2\"";
    let no_mode = "admin: the query parameter mode must be \"admin\"";
    let v2 = ("x-version", "2");
    for (url, headers, expected, skipped) in [
        ("/o/%37", vec![v2], "v2 /o/7", vec![]),
        ("/o/x", vec![v2], "rest /o/x", vec!["v2: the path parameter id must match [0-9]+", no_mode]),
        ("/o/7", vec![], "rest /o/7", vec![no_version, no_mode]),
        ("/o/7?m%6Fde=admin", vec![], "401 unauthenticated", vec![no_version]),
        ("/o/7?mode=user&mode=admin", vec![], "400 bad-request", vec![no_version]),
        ("/o/7", vec![("x-version", "1"), v2], "400 bad-request", vec![]),
        ("/o;x/7?mode=admin", vec![], "400 bad-request", vec![]),
    ] {
        for (origin, client) in &mut clients {
            let reply = client.ask(request("GET", &format!("{origin}{url}"), &headers)).await;
            assert_eq!(outcome(&reply), expected, "{origin}{url} {headers:?}");
        }
        let asked =
            HypotheticalRequest { credential: Presented::Nothing, certificate: None, method: "GET", url, client: None };
        let lines: Vec<String> = headers.iter().map(|(name, value)| format!("{name}: {value}")).collect();
        let explained = explain_with_headers(&cluster.state.registry, Wall(NOW_MS), &asked, &lines);
        let predicted = if explained.allowed { explained.route.unwrap().to_string() } else { explained.reason };
        assert_eq!(predicted.split(' ').next(), expected.split(' ').next(), "{url} {headers:?}");
        assert_eq!(explained.skipped_routes, skipped, "{url} {headers:?}");
    }
}

#[tokio::test]
async fn only_a_trusted_proxy_names_the_scheme() {
    let routes = [("secure", "paths: [/a], match: { scheme: https }"), ("plain", "paths: [/a]")];
    for (trusted, expected) in [("127.0.0.1/32", "secure /a"), ("127.0.0.9/32", "plain /a")] {
        let settings = GatewayOptions { trusted_proxies: vec![trusted.parse().unwrap()], ..settings() };
        let cluster = start(settings, &routes).await;
        let reply = ask(cluster.address(), request("GET", "/a", &[("x-forwarded-proto", "https")])).await;
        assert_eq!(outcome(&reply), expected);
        assert_eq!(outcome(&ask(cluster.address(), get("/a", "")).await), "plain /a");
    }
}

#[tokio::test]
async fn caches_keep_the_routes_of_one_path_apart() {
    let cluster = start(
        settings(),
        &[
            ("v2", "paths: [/a, /b], match: { headers: { X-Version: '2' } }, cache: { shared: true }"),
            ("v1", "paths: [/a], cache: { shared: true }"),
            ("rest", "paths: ['/{*rest}']"),
        ],
    )
    .await;
    for (path, version, expected, is_hit, vary) in [
        ("/a", "1", "v1 /a", false, "accept x-version"),
        ("/a", "2", "v2 /a", false, "accept x-version"),
        ("/a", "1", "v1 /a", true, "accept x-version"),
        ("/a", "2", "v2 /a", true, "accept x-version"),
        ("/b", "1", "rest /b", false, "accept x-version"),
        ("/c", "2", "rest /c", false, "accept"),
    ] {
        let reply = ask(cluster.address(), request("GET", path, &[("x-version", version)])).await;
        assert_eq!(outcome(&reply), expected);
        let status = reply.headers.get("cache-status").map_or("", |status| status.to_str().unwrap());
        assert_eq!(status.contains("hit"), is_hit, "{expected}: {status}");
        let names: Vec<&str> = reply.headers.get_all("vary").iter().map(|value| value.to_str().unwrap()).collect();
        assert_eq!(names.join(" "), vary, "{expected}");
    }
}

#[tokio::test]
async fn a_preflight_finds_the_route_by_the_names_of_the_headers() {
    let cluster = start(
        settings(),
        &[
            ("v1", "paths: [/a], match: { headers: { X-Version: '1' } }"),
            ("v2", "paths: [/a], match: { headers: { X-Version: '2' } }, cors: { origins: ['https://v2.test'] }"),
            ("other", "paths: [/a], cors: { origins: ['https://other.test'] }"),
        ],
    )
    .await;
    for (origin, announced, is_allowed) in [
        ("https://v2.test", "x-a,x-version", true),
        ("https://v2.test", "x-a", false),
        ("https://other.test", "x-version", true),
        ("https://evil.test", "x-version", false),
    ] {
        let headers = [
            ("origin", origin),
            ("access-control-request-method", "PUT"),
            ("access-control-request-headers", announced),
        ];
        let reply = ask(cluster.address(), request("OPTIONS", "/a", &headers)).await;
        assert_eq!(reply.status, 204);
        assert_eq!(reply.headers.contains_key("access-control-allow-origin"), is_allowed, "{origin} {announced}");
    }
}

#[tokio::test]
async fn a_prefix_inside_a_segment_protects_its_paths_and_a_rewrite_opens_no_others() {
    let cluster = start(
        settings(),
        &[
            ("admin", "paths: ['/admin{*rest}', '/api/admin{*rest}'], authenticate: [api_key]"),
            ("api", "paths: ['/api{*rest}'], match: { headers: { X-Api: '1' } }, rewrite: { path: '/{rest}' }"),
            ("rest", "paths: ['/{*rest}']"),
        ],
    )
    .await;
    let send = async |path| ask(cluster.address(), request("GET", path, &[("x-api", "1")])).await;
    for (path, expected) in [
        ("/admin", "401 unauthenticated"),
        ("/%61dmin.json", "401 unauthenticated"),
        ("/admins/x", "401 unauthenticated"),
        ("/admi", "rest /admi"),
        ("/api", "api /"),
        ("/api/x", "api /x"),
        ("/apix", "api /x"),
        ("/apiadmin", "403 forbidden"),
        ("/api../x", "400 bad-request"),
        ("/api%2E%2e", "400 bad-request"),
    ] {
        assert_eq!(outcome(&send(path).await), expected, "{path}");
    }
    assert_eq!(send("/api/x").await.headers["location"], "/api/next");
}

#[tokio::test]
async fn the_credential_of_a_token_exchange_selects_no_other_route() {
    let text = "issuers: { own: { issuer: 'https://a.test', jwks_url: cluster, audiences: [a] } }
routes:
  token: { paths: [/t], exchange: { issuer: own }, authenticate: [token] }
  other: { paths: [/t], match: { headers: { Authorization: { present: true } } }, authenticate: [none], respond: {} }";
    let cluster = Cluster::start(text).await;
    let form = "grant_type=urn:ietf:params:oauth:grant-type:token-exchange&subject_token=a.b.c\
        &subject_token_type=urn:ietf:params:oauth:token-type:jwt";
    let request = Request::post("/t").header("content-type", "application/x-www-form-urlencoded");
    let reply = ask(cluster.address(), request.body(full(form)).unwrap()).await;
    assert_eq!(reply.status, 400, "{reply:?}");
    assert!(String::from_utf8_lossy(&reply.body).contains("selects another route"), "{reply:?}");
}
