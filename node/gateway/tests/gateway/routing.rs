//! How routes forward requests: path rewrites, header changes, and several upstreams.

use crate::harness::*;
use http::{Request, Response};
use std::collections::HashSet;

#[tokio::test]
async fn a_route_rewrites_the_path_and_headers() {
    let upstream = Upstream::start(|request| async move {
        let mut answer = echo(request).await;
        answer.headers_mut().insert("server", "secret/1.0".parse().unwrap());
        answer
    })
    .await;
    let text = format!(
        "upstreams: {{ u: {{ targets: ['{}'] }} }}
routes:
  old:
    paths: ['/api/{{id}}/{{*rest}}', '/{{id}}/old/{{*rest}}']
    upstream: u
    authenticate: [none]
    rewrite: {{ path: '/v2/{{rest}}/of/{{id}}' }}
    headers: {{ request: {{ set: {{ X-Env: prod }}, remove: [X-Debug] }}, response: {{ set: {{ Cache-Control: no-store }}, remove: [Server] }} }}
",
        upstream.url()
    );
    let cluster = Cluster::start(&text).await;
    let mut client = Client::connect(cluster.address()).await;
    for (asked, seen) in
        [("/api/7/a/b?x=1", "/v2/a/b/of/7?x=1"), ("/9/old/", "/v2/of/9"), ("/api/a%2Eb/c", "/v2/c/of/a.b")]
    {
        let request = Request::get(asked).header("x-debug", "1").header("x-env", "mine").body(full("")).unwrap();
        let reply = client.ask(request).await;
        assert_eq!(reply.json()["target"], seen);
        assert_eq!((reply.received("x-env").as_deref(), reply.received("x-debug")), (Some("prod"), None));
        assert_eq!(
            (reply.headers.get("server"), &reply.headers["cache-control"]),
            (None, &"no-store".parse().unwrap())
        );
    }
}

#[tokio::test]
async fn a_split_distributes_requests_by_weight() {
    let named = |name: &'static str| Upstream::start(move |_| async move { Response::new(full(name)) });
    let (stable, next) = (named("stable").await, named("next").await);
    let text = format!(
        "upstreams: {{ stable: {{ targets: ['{}'] }}, next: {{ targets: ['{}'] }} }}
routes:
  all: {{ paths: ['/all'], split: {{ stable: 3, next: 1 }}, authenticate: [none] }}
  kept: {{ paths: ['/kept'], split: {{ stable: 1, next: 1 }}, split_by: 'header:X-Tenant', authenticate: [none] }}
  none: {{ paths: ['/none'], split: {{ stable: 1, next: 0 }}, authenticate: [none] }}
",
        stable.url(),
        next.url()
    );
    let cluster = Cluster::start(&text).await;
    let mut client = Client::connect(cluster.address()).await;
    let mut count = 0;
    for _ in 0..800 {
        count += usize::from(client.get("/all", "").await.body == "next");
        assert_eq!(client.get("/none", "").await.body, "stable");
    }
    // A correct split falls outside this range once in 10^9 runs.
    assert!((125..=275).contains(&count), "{count}");
    let mut seen = HashSet::new();
    for number in 0..60 {
        let tenant = format!("t{}", number % 20);
        let request = Request::get("/kept").header("x-tenant", &tenant).body(full("")).unwrap();
        seen.insert((tenant, client.ask(request).await.body));
    }
    assert_eq!(seen.len(), 20, "each stays where it is");
    assert_eq!(seen.iter().map(|(_, body)| body.clone()).collect::<HashSet<_>>().len(), 2, "both have some");
}

#[tokio::test]
async fn deprecated_routes_send_deprecation_headers() {
    let upstream = Upstream::start(|request| async move {
        let mut answer = echo(request).await;
        answer.headers_mut().insert("sunset", "Thu, 01 Jan 1970 00:00:00 GMT".parse().unwrap());
        answer.headers_mut().insert("link", "</next>; rel=next".parse().unwrap());
        answer
    })
    .await;
    let text = format!(
        "upstreams: {{ u: {{ targets: ['{}'] }} }}
routes:
  v1:
    paths: ['/v1/{{*rest}}']
    upstream: u
    authenticate: [none]
    deprecated: {{ since: 2026-03-31, sunset: 2026-12-31T23:59:59Z, link: 'https://example.com/v2' }}
  v2: {{ paths: ['/v2/{{*rest}}'], upstream: u, deprecated: {{ since: 2027-01-01 }} }}
  v3: {{ paths: ['/v3/{{*rest}}'], upstream: u, authenticate: [none] }}
",
        upstream.url()
    );
    let cluster = Cluster::start(&text).await;
    let mut client = Client::connect(cluster.address()).await;
    let sunset = "sunset: Thu, 01 Jan 1970 00:00:00 GMT";
    for (path, status, expected) in [
        (
            "/v1/a",
            200,
            vec![
                "deprecation: @1774915200",
                "link: </next>; rel=next",
                "link: <https://example.com/v2>; rel=\"deprecation\"",
                "sunset: Thu, 31 Dec 2026 23:59:59 GMT",
            ],
        ),
        // Rejections carry the header too.
        ("/v2/a", 401, vec!["deprecation: @1798761600"]),
        ("/v3/a", 200, vec!["link: </next>; rel=next", sunset]),
    ] {
        let reply = client.get(path, "").await;
        let mut told: Vec<String> = reply
            .headers
            .iter()
            .filter(|(name, _)| ["deprecation", "link", "sunset"].contains(&name.as_str()))
            .map(|(name, value)| format!("{name}: {}", value.to_str().unwrap()))
            .collect();
        told.sort();
        assert_eq!(reply.status.as_u16(), status, "{path}");
        assert_eq!(told, expected, "{path}");
    }
}

#[tokio::test]
async fn requests_are_mirrored_without_affecting_the_client() {
    let (told, mut seen) = tokio::sync::mpsc::channel(16);
    let shadow = Upstream::start(move |request| {
        let told = told.clone();
        async move {
            let answer = echo(request).await;
            let body = http_body_util::BodyExt::collect(answer.into_body()).await.unwrap().to_bytes();
            let _ = told.try_send(serde_json::from_slice::<serde_json::Value>(&body).unwrap());
            // The mirror never responds, and the client does not notice.
            std::future::pending::<Response<AnyBody>>().await
        }
    })
    .await;
    let upstream = Upstream::echo().await;
    let text = format!(
        "upstreams:
  u: {{ targets: ['{}'], credentials: {{ bearer: 'env:OWN' }} }}
  shadow: {{ targets: ['{}'], host: target, response_timeout: 1s }}
  gone: {{ targets: ['http://127.0.0.1:1'] }}
routes:
  a: {{ paths: ['/a/{{*rest}}'], upstream: u, authenticate: [none], mirror: {{ upstream: shadow }}, rewrite: {{ path: '/v2/{{rest}}' }} }}
  b: {{ paths: [/b], upstream: u, authenticate: [none], mirror: {{ upstream: gone }} }}
",
        upstream.url(),
        shadow.url()
    );
    let cluster = Cluster::start(&text).await;
    let mut client = Client::connect(cluster.address()).await;
    for (request, method, length) in
        [(get("/a/1?x=1", ""), "GET", 0), (Request::post("/a/1?x=1").body(full("hello")).unwrap(), "POST", 5)]
    {
        let reply = client.ask(request).await;
        assert_eq!((reply.json()["body_length"].as_u64(), reply.status.as_u16()), (Some(length), 200));
        assert_eq!(reply.received("authorization").as_deref(), Some("Bearer OWN"));
        let copy = soon("the copy", seen.recv()).await.unwrap();
        assert_eq!((copy["method"].as_str(), copy["target"].as_str()), (Some(method), Some("/v2/1?x=1")));
        assert_eq!(copy["body_length"].as_u64(), Some(length));
        let headers = copy["headers"].to_string();
        assert!(!headers.contains("OWN") && headers.contains("cdn-loop"), "{headers}");
        assert!(headers.contains(&shadow.address.to_string()), "{headers}");
    }
    // More copies than a worker keeps in flight. The excess is dropped.
    for _ in 0..200 {
        assert_eq!(client.get("/a/1", "").await.status, 200);
        assert_eq!(client.get("/b", "").await.status, 200);
    }
}
