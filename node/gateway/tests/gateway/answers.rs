//! Routes without an upstream: the gateway responds itself, and the route's other settings apply as usual.

use crate::{bad_clients::from, harness::*};
use access::{
    Presented,
    explain::{HypotheticalRequest, explain},
};
use gateway::GatewayOptions;
use http::Request;
use machine::Wall;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const RESOURCES: &str = r#"
consumers: { acme: { roles: [reader] }, other: {} }
limits: { few: { quota: 1/day, per: key, scope: node } }
routes:
  status: { paths: [/status], authenticate: [none], respond: { headers: { Content-Type: application/json, X-A: b }, body: '{"up":true}' } }
  gone: { paths: ["/v1/{*rest}"], authenticate: [none], respond: { status: 410, body: "use /v2" } }
  nothing: { paths: [/nothing], authenticate: [none], respond: { status: 204 }, headers: { response: { set: { X-B: c } } } }
  guarded: { paths: [/guarded], respond: { body: secret }, limits: [few] }
  moved: { hosts: [api.test], paths: ["/old/{*rest}"], authenticate: [none], redirect: { to: "https://{host}/new/{rest}", status: 308 } }
  home: { paths: ["/home/{*rest}"], authenticate: [none], paths_may_hold: [empty-segment], redirect: { to: "/{rest}" } }
policies:
  readers: permit(principal in Role::"reader", action, resource);
"#;

#[tokio::test]
async fn a_route_without_an_upstream_responds_itself() {
    let mut cluster = Cluster::start(RESOURCES).await;
    let key = cluster.create_key("acme", None, &[]).await;
    let other = cluster.create_key("other", None, &[]).await;
    let mut client = Client::connect(cluster.address()).await;
    let field = |reply: &Reply, name: &str| reply.headers[name].to_str().unwrap().to_owned();
    let status = client.get("/status", "").await;
    assert_eq!((status.status.as_u16(), &*status.body), (200, br#"{"up":true}"#.as_slice()));
    assert_eq!(field(&status, "content-type") + &field(&status, "x-a"), "application/jsonb");
    assert!(status.headers.contains_key("x-request-id"));
    let head = client.ask(Request::head("/status").body(full("")).unwrap()).await;
    assert_eq!((head.status.as_u16(), head.body.len(), field(&head, "content-length")), (200, 0, "11".to_owned()));
    // An unread request body must not be parsed as the next request.
    let upload = client.ask(Request::post("/v1/orders").body(full("GET /guarded HTTP/1.1\r\n\r\n")).unwrap()).await;
    assert_eq!((upload.status.as_u16(), &*upload.body), (410, b"use /v2".as_slice()));
    assert_eq!(upload.headers["content-type"], "text/plain; charset=utf-8");
    let nothing = client.get("/nothing", "").await;
    assert_eq!((nothing.status.as_u16(), field(&nothing, "x-b")), (204, "c".to_owned()));

    assert_eq!(client.get("/guarded", "").await.problem(), "401 unauthenticated");
    assert_eq!(client.get("/guarded", other.text().as_str()).await.problem(), "403 forbidden");
    assert_eq!(client.get("/guarded", key.text().as_str()).await.body, "secret");
    assert_eq!(client.get("/guarded", key.text().as_str()).await.problem(), "429 rate-limited");
}

#[tokio::test]
async fn a_redirect_goes_only_to_the_configured_location() {
    let cluster = Cluster::start(RESOURCES).await;
    let mut client = Client::connect(cluster.address()).await;
    for (path, status, location) in [
        ("/old/a/b?x=//evil.example", 308, "https://api.test/new/a/b?x=//evil.example"),
        ("/old/a?q=é", 308, "https://api.test/new/a?q=é"),
        ("/old/", 308, "https://api.test/new/"),
        ("/home/a", 307, "/a"),
        ("/home//evil.example/a", 307, "/evil.example/a"),
        ("/home/https:/evil.example", 307, "/https:/evil.example"),
    ] {
        let reply = client.get(path, "").await;
        assert_eq!(
            (reply.status.as_u16(), reply.headers["location"].as_bytes()),
            (status, location.as_bytes()),
            "{path}"
        );
        let url = format!("http://api.test{path}");
        let request = HypotheticalRequest {
            credential: Presented::Nothing,
            certificate: None,
            method: "GET",
            url: &url,
            client: None,
        };
        let explained = explain(&cluster.state.registry, Wall(NOW_MS), &request);
        assert_eq!(
            explained.reason,
            format!("the route is open; the gateway itself responds with {status} to {location}")
        );
    }
    for path in ["/home/\\evil.example", "/home/%5Cevil.example", "/old/a%0D%0ASet-Cookie:b", "/home/../a"] {
        let text = raw(
            cluster.address(),
            format!("GET {path} HTTP/1.1\r\nHost: api.test\r\nConnection: close\r\n\r\n").as_bytes(),
        )
        .await;
        assert!(text.starts_with("HTTP/1.1 400 ") && !text.to_lowercase().contains("location:"), "{path}: {text}");
    }
    let elsewhere = Request::get("/old/a").header("host", "evil.example").body(full("")).unwrap();
    assert_eq!(client.ask(elsewhere).await.problem(), "404 no-route");
}

#[tokio::test]
async fn plain_http_can_be_redirected_to_https() {
    let settings = GatewayOptions {
        https_redirect: std::num::NonZeroU16::new(443),
        trusted_proxies: vec!["127.0.0.3/32".parse().unwrap()],
        ..settings()
    };
    let cluster = Cluster::start_with(settings, RESOURCES).await;
    let mut client = Client::connect(cluster.address()).await;
    // Every path is redirected, also one without a route.
    for (path, location) in [("/status?a=é", "https://api.test/status?a=é"), ("/nowhere", "https://api.test/nowhere")]
    {
        let reply = client.get(path, "").await;
        assert_eq!((reply.status.as_u16(), reply.headers["location"].as_bytes()), (308, location.as_bytes()));
    }
    // A proxy that terminates TLS reports the scheme of the original request.
    for (scheme, status) in [("http", "308"), ("https", "200")] {
        let mut proxy = from("127.0.0.3", cluster.address()).await;
        let request = format!(
            "GET /status HTTP/1.1\r\nHost: api.test\r\nX-Forwarded-Proto: {scheme}\r\nConnection: close\r\n\r\n"
        );
        proxy.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        proxy.read_to_string(&mut answer).await.unwrap();
        assert!(answer.starts_with(&format!("HTTP/1.1 {status} ")), "{scheme}: {answer}");
    }
}
