//! A method that a header names is decided and forwarded as the request's own, or the request is rejected.

use crate::harness::*;
use http::Request;

const USUAL: &str = "x-http-method-override";

#[tokio::test]
async fn an_override_is_honoured_or_rejected() {
    let upstream = Upstream::echo().await;
    let mut cluster = Cluster::start(&resources(&upstream.url())).await;
    cluster
        .apply(
            r#"routes:
  any: { paths: [/any], upstream: u, method_override: true }
  create: { paths: [/two], methods: [POST], upstream: u, authenticate: [none], method_override: true }
  change: { paths: [/two], methods: [PATCH], upstream: u, method_override: true }
  replace: { paths: [/two], methods: [PUT], upstream: u }
policies: { keep: 'forbid(principal, action == Action::"DELETE", resource);' }"#,
        )
        .await;
    let key = cluster.create_key("acme", None, &[]).await.text().to_string();
    let rejected = "400 bad-request";
    for mut client in [
        Client::connect(cluster.address()).await,
        Client::http2(tokio::net::TcpStream::connect(cluster.address()).await.unwrap()).await,
    ] {
        for (method, path, headers, body, expected) in [
            ("POST", "/any", &[(USUAL, "PATCH")][..], "a", "PATCH"),
            ("POST", "/any", &[("x-http-method", "merge")], "a", "MERGE"),
            ("POST", "/any", &[("x-method-override", "GET"), (USUAL, "GET")], "", "GET"),
            ("POST", "/two", &[(USUAL, "PATCH")], "", "PATCH"),
            ("POST", "/other", &[(USUAL, "POST")], "", "POST"),
            ("POST", "/any", &[(USUAL, "delete")], "", "403 forbidden"),
            ("POST", "/two", &[(USUAL, "GET")], "", "405 method-not-allowed"),
            ("POST", "/two", &[(USUAL, "PUT")], "", rejected),
            ("POST", "/other", &[(USUAL, "PATCH")], "", rejected),
            ("POST", "/other", &[("x_http_method_override", "PATCH")], "", rejected),
            ("POST", "/any", &[("x.method-override", "PATCH")], "", "PATCH"),
            ("POST", "/any", &[(USUAL, "PATCH"), ("x_http_method", "PUT")], "", rejected),
            ("GET", "/any", &[(USUAL, "PATCH")], "", rejected),
            ("POST", "/any", &[(USUAL, "PATCH"), ("x-http-method", "PUT")], "", rejected),
            ("POST", "/any", &[(USUAL, "PATCH, PUT")], "", rejected),
            ("POST", "/any", &[(USUAL, "HEAD")], "", rejected),
            ("POST", "/any", &[(USUAL, "GET")], "a=1", rejected),
        ] {
            let request = Request::builder().method(method).uri(path).header("x-api-key", &key);
            let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
            let reply = client.ask(request.body(full(body)).unwrap()).await;
            if reply.status == 200 {
                assert_eq!(reply.json()["method"], expected, "{path} {headers:?}");
                assert_eq!(reply.json()["body_length"], body.len());
                assert!(headers.iter().all(|(name, _)| reply.received(name).is_none()), "{reply:?}");
            } else {
                assert_eq!(reply.problem(), expected, "{path} {headers:?}");
            }
        }
    }
    let keyless = Request::post("/two").header(USUAL, "PATCH").body(full("")).unwrap();
    assert_eq!(ask(cluster.address(), keyless).await.problem(), "401 unauthenticated");
}

#[tokio::test]
async fn a_preflight_passes_if_the_overriding_method_would() {
    let upstream = Upstream::echo().await;
    let mut cluster = Cluster::start(&resources(&upstream.url())).await;
    cluster
        .apply(
            "routes:
  alone: { paths: [/alone], methods: [MERGE], upstream: u, method_override: true, cors: { origins: ['https://app.test'] } }
  beside: { paths: [/beside], methods: [PATCH], upstream: u, method_override: true, cors: { origins: ['https://app.test'] } }
  create: { paths: [/beside], methods: [POST], upstream: u }
  strict: { paths: [/strict], methods: [PATCH], upstream: u, cors: { origins: ['https://app.test'] } }",
        )
        .await;
    for (path, headers, passes) in [
        ("/alone", "content-type, X-HTTP-Method-Override", true),
        ("/beside", USUAL, true),
        ("/beside", "content-type", false),
        ("/strict", USUAL, false),
    ] {
        let request = Request::options(path)
            .header("origin", "https://app.test")
            .header("access-control-request-method", "POST")
            .header("access-control-request-headers", headers);
        let reply = ask(cluster.address(), request.body(full("")).unwrap()).await;
        assert_eq!(reply.status == 204, passes, "{path} {headers}");
    }
}
