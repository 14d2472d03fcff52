//! CORS: the responses to preflight requests, and which responses a browser lets pages of other origins read.

use crate::harness::*;
use gateway::ClientCaps;
use http::{HeaderMap, Method, Request};

const PAGE: &str = "https://app.example.com";

fn resources(url: &str) -> String {
    format!(
        "upstreams: {{ u: {{ targets: ['{url}'] }}, down: {{ targets: ['http://127.0.0.1:1'], retries: 0 }} }}
consumers: {{ acme: {{ roles: [reader] }}, other: {{}} }}
limits: {{ few: {{ quota: 1/day, per: key, scope: node }} }}
routes:
  orders:
    paths: ['/orders/{{*rest}}']
    methods: [GET, PUT]
    upstream: u
    limits: [few]
    cors: {{ origins: ['{PAGE}', 'https://*.example.org'], credentials: true, expose: [X-Total], max_age: 5min }}
  deletes: {{ paths: ['/orders/{{*rest}}'], methods: [DELETE], upstream: u }}
  public:
    paths: [/public]
    upstream: u
    authenticate: [none]
    cors: {{ origins: ['*'], methods: [GET, POST], headers: [Content-Type] }}
  down: {{ paths: [/down], upstream: down, authenticate: [none], cors: {{ origins: ['{PAGE}'] }} }}
  own: {{ paths: [/own], upstream: u, authenticate: [none] }}
policies:
  readers: permit(principal in Role::\"reader\", action, resource);
"
    )
}

/// An upstream that sets CORS headers of its own.
async fn upstream() -> Upstream {
    Upstream::start(|request| async move {
        let mut answer = echo(request).await;
        for (name, value) in [
            ("access-control-allow-origin", "https://other.test"),
            ("access-control-allow-credentials", "true"),
            ("access-control-allow-methods", "PURGE"),
            ("vary", "accept-encoding"),
        ] {
            answer.headers_mut().insert(name, value.parse().unwrap());
        }
        answer
    })
    .await
}

/// The CORS and `Vary` headers, sorted and shortened: `allow-origin: *; vary: origin`.
fn told(headers: &HeaderMap) -> String {
    let mut fields: Vec<String> = headers
        .iter()
        .filter(|(name, _)| name.as_str().starts_with("access-control-") || name.as_str() == "vary")
        .map(|(name, value)| {
            format!("{}: {}", name.as_str().trim_start_matches("access-control-"), value.to_str().unwrap())
        })
        .collect();
    fields.sort();
    fields.join("; ")
}

fn preflight(path: &str, origin: &str, method: &str, headers: &str) -> Request<AnyBody> {
    let request = Request::options(path).header("origin", origin).header("access-control-request-method", method);
    let request = if headers.is_empty() { request } else { request.header("access-control-request-headers", headers) };
    request.body(full("")).unwrap()
}

fn from_page(path: &str, origin: &str, key: &str) -> Request<AnyBody> {
    let mut request = get(path, key);
    request.headers_mut().insert("origin", origin.parse().unwrap());
    request
}

#[tokio::test]
async fn the_gateway_responds_to_preflight_requests() {
    const VARY: &str = "vary: origin, access-control-request-method, access-control-request-headers";
    let upstream = upstream().await;
    let cluster = Cluster::start(&resources(&upstream.url())).await;
    let mut client = Client::connect(cluster.address()).await;
    let exposed = "expose-headers: retry-after, ratelimit, ratelimit-policy, x-request-id";
    for (path, origin, method, headers, expected) in [
        (
            "/orders/1",
            PAGE,
            "PUT",
            "x-api-key,content-type",
            format!(
                "allow-credentials: true; allow-headers: x-api-key,content-type; allow-methods: PUT; \
                 allow-origin: {PAGE}; {exposed}, x-total; max-age: 300; {VARY}"
            ),
        ),
        (
            "/public",
            PAGE,
            "POST",
            "x-other",
            format!(
                "allow-headers: content-type; allow-methods: GET, POST; allow-origin: *; {exposed}; max-age: 600; {VARY}"
            ),
        ),
        ("/orders/1", "https://evil.test", "PUT", "", VARY.to_owned()),
        ("/orders/1", "null", "PUT", "", VARY.to_owned()),
    ] {
        let reply = client.ask(preflight(path, origin, method, headers)).await;
        assert_eq!((reply.status.as_u16(), told(&reply.headers)), (204, expected), "{path} {origin}");
    }
    // The route for DELETE has no `cors`, and no route matches PATCH.
    for method in ["DELETE", "PATCH"] {
        let reply = client.ask(preflight("/orders/1", PAGE, method, "")).await;
        assert_eq!((reply.problem().as_str(), told(&reply.headers).as_str()), ("405 method-not-allowed", ""));
    }
    assert_eq!(upstream.accepted.load(std::sync::atomic::Ordering::SeqCst), 0);
    // On a route without `cors`, the preflight request goes to the upstream.
    let reply = client.ask(preflight("/own", PAGE, "PUT", "")).await;
    assert_eq!((reply.status.as_u16(), reply.json()["method"].as_str()), (200, Some("OPTIONS")));
    assert!(told(&reply.headers).contains("allow-origin: https://other.test"), "{reply:?}");
}

#[tokio::test]
async fn responses_and_rejections_carry_cors_headers() {
    let upstream = upstream().await;
    let mut cluster = Cluster::start(&resources(&upstream.url())).await;
    let (key, other) = (cluster.create_key("acme", None, &[]).await, cluster.create_key("other", None, &[]).await);
    let mut client = Client::connect(cluster.address()).await;
    let may = |page: &str| {
        format!(
            "allow-credentials: true; allow-origin: {page}; \
             expose-headers: retry-after, ratelimit, ratelimit-policy, x-request-id, x-total; vary: "
        )
    };
    let page = "https://a.b.example.org";
    for (origin, key, status, expected) in [
        (PAGE, "", 401, may(PAGE) + "origin"),
        (PAGE, other.text().as_str(), 403, may(PAGE) + "origin"),
        (page, key.text().as_str(), 200, may(page) + "accept-encoding, origin, x-api-key, authorization"),
        (PAGE, key.text().as_str(), 429, may(PAGE) + "origin"),
        ("https://example.org", key.text().as_str(), 429, "vary: origin".to_owned()),
    ] {
        let reply = client.ask(from_page("/orders/1", origin, key)).await;
        assert_eq!((reply.status.as_u16(), told(&reply.headers)), (status, expected), "{origin}");
    }
    let reply = client.ask(from_page("/down", PAGE, "")).await;
    assert_eq!(reply.problem(), "503 upstream-unavailable");
    assert!(told(&reply.headers).starts_with(&format!("allow-origin: {PAGE}; ")), "{reply:?}");
    // `Vary` is set even without `Origin`, so that a cache does not give a page the response meant for a non-browser
    // client.
    assert_eq!(told(&client.get("/down", "").await.headers), "vary: origin");
    assert_eq!(
        told(&client.get("/public", "").await.headers),
        "allow-origin: *; expose-headers: retry-after, ratelimit, ratelimit-policy, x-request-id; vary: accept-encoding"
    );
}

#[tokio::test]
async fn overload_rejections_carry_cors_headers() {
    let upstream = upstream().await;
    let mut with = settings();
    with.caps = ClientCaps { requests_max: 0, ..ClientCaps::default() };
    let cluster = Cluster::start_with(with, &resources(&upstream.url())).await;
    let reply = ask(cluster.address(), from_page("/down", PAGE, "")).await;
    assert_eq!(reply.problem(), "503 overloaded");
    assert!(told(&reply.headers).starts_with(&format!("allow-origin: {PAGE}; ")), "{reply:?}");
    let delete = Request::builder().method(Method::DELETE).uri("/orders/1").header("origin", PAGE).body(full(""));
    assert_eq!(told(&ask(cluster.address(), delete.unwrap()).await.headers), "");
}
