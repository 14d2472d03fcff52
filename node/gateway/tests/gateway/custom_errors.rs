//! Custom responses for the gateway's own rejections.

use crate::harness::*;
use access::{
    Presented,
    explain::{HypotheticalRequest, explain},
};
use gateway::{AccessLogTarget, GatewayOptions};
use http::{Request, Response};
use machine::Wall;
use serde_json::json;

const RESOURCES: &str = r#"
defaults:
  errors:
    no-route: { content_type: text/html, body: "<style>p{color:red}</style><p>{status} {title}</p>" }
    unauthenticated: { body: "defaults: {type} {retry_after}" }
    405: { status: 404 }
limits: { once: { rate: 1/hour, burst: 1, per: route, scope: node } }
upstreams: { u: { targets: [URL] } }
routes:
  inherits: { paths: [/inherits], methods: [GET], upstream: u, policies: off, errors: { forbidden: { body: other } } }
  any: { paths: [/any], upstream: u, policies: off, errors: { default: { body: any } } }
  status: { paths: [/status], upstream: u, policies: off, errors: { default: { body: any }, 401: { body: status } } }
  type:
    paths: [/type]
    upstream: u
    policies: off
    errors: { 401: { body: status }, unauthenticated: { status: 403, body: "type {status}" } }
  limited:
    paths: [/limited]
    upstream: u
    authenticate: [none]
    limits: [once]
    cors: { origins: ["https://a.test"] }
    errors:
      404: { body: ours }
      rate-limited:
        status: 503
        content_type: application/json
        body: '{"error":{"id":"{request_id}","status":{status},"wait":{retry_after}}}'
"#;

/// The upstream responds with 404 to everything.
async fn gateway(settings: GatewayOptions) -> Cluster {
    let upstream = Upstream::start(|_| async { Response::builder().status(404).body(full("theirs")).unwrap() }).await;
    let text = RESOURCES.replace("URL", &format!("'{}'", upstream.url()));
    Cluster::start_with(settings, &text).await
}

fn shown(reply: &Reply) -> String {
    format!("{} {}", reply.status.as_u16(), String::from_utf8_lossy(&reply.body))
}

#[tokio::test]
async fn the_most_specific_entry_of_the_route_or_else_of_the_defaults_applies() {
    let cluster = gateway(settings()).await;
    for (path, expected) in [
        ("/type", "403 type 403"),
        ("/status", "401 status"),
        ("/any", "401 any"),
        ("/inherits", "401 defaults: unauthenticated 0"),
    ] {
        let reply = ask(cluster.address(), get(path, "")).await;
        assert_eq!(shown(&reply), expected);
        assert_eq!(reply.headers["content-type"], "text/plain; charset=utf-8");
        assert_eq!(reply.headers["www-authenticate"], "Bearer");
    }
    let unrouted = ask(cluster.address(), get("/nothing", "")).await;
    assert_eq!(shown(&unrouted), "404 <style>p{color:red}</style><p>404 No route matches the request</p>");
    assert_eq!(unrouted.headers["content-type"], "text/html");
    let only_status = ask(cluster.address(), Request::put("/inherits").body(full("")).unwrap()).await;
    assert_eq!(only_status.problem(), "404 method-not-allowed");
    assert_eq!(ask(cluster.address(), get("/a/../b", "")).await.problem(), "400 bad-request", "no entry matches");
}

#[tokio::test]
async fn a_custom_error_keeps_its_headers_and_is_logged_as_sent() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let access_log = AccessLogTarget::File(log.path().into());
    let trusted_proxies = vec!["127.0.0.1/32".parse().unwrap()];
    let cluster = gateway(GatewayOptions { access_log, trusted_proxies, ..settings() }).await;
    assert_eq!(shown(&ask(cluster.address(), get("/limited", "")).await), "404 theirs");

    let request = Request::get("/limited").header("origin", "https://a.test").header("x-request-id", "mine");
    let reply = ask(cluster.address(), request.body(full("")).unwrap()).await;
    let wait: u64 = reply.headers["retry-after"].to_str().unwrap().parse().unwrap();
    assert!(reply.status == 503 && wait > 3000, "{reply:?}");
    assert_eq!(reply.json(), json!({ "error": { "id": "mine", "status": 503, "wait": wait } }));
    assert_eq!(reply.headers["content-type"], "application/json");
    assert_eq!(reply.headers["cache-control"], "no-store");
    assert_eq!(reply.headers["access-control-allow-origin"], "https://a.test");
    assert!(reply.headers.contains_key("ratelimit"), "{reply:?}");

    let line = || {
        let text = std::fs::read_to_string(log.path()).unwrap();
        serde_json::from_str::<serde_json::Value>(text.lines().find(|line| line.contains("\"mine\""))?).ok()
    };
    until("the log line", || line().is_some()).await;
    assert_eq!((&line().unwrap()["status"], &line().unwrap()["reason"]), (&json!(503), &json!("used-up")));
}

#[tokio::test]
async fn a_grpc_caller_keeps_its_grpc_status() {
    let cluster = gateway(settings()).await;
    let mut client = Client::http2(tokio::net::TcpStream::connect(cluster.address()).await.unwrap()).await;
    let call = Request::post("/type").header("content-type", "application/grpc").header("te", "trailers");
    let reply = client.ask(call.body(full("")).unwrap()).await;
    assert_eq!(shown(&reply), "200 ");
    assert_eq!(reply.headers["grpc-status"], "16");
}

#[tokio::test]
async fn explain_says_what_is_replaced() {
    let cluster = gateway(settings()).await;
    let reason = |url| {
        let request =
            HypotheticalRequest { credential: Presented::Nothing, certificate: None, method: "GET", url, client: None };
        explain(&cluster.state.registry, Wall(NOW_MS), &request).reason
    };
    assert_eq!(reason("/type"), "401 unauthenticated: no-credential; `errors` replaces the status with 403");
    assert!(reason("/nothing").ends_with("; `errors` replaces the body"));
}

#[tokio::test]
async fn errors_and_compress_survive_an_export() {
    let mut cluster = gateway(settings()).await;
    for text in [
        r#"defaults: { errors: { 404: { body: " a: b\n\n  {{c}} #\t\n" }, default: { body: "" } } }"#,
        "routes: { a: { paths: [/a], upstream: u, errors: { default: { status: 500 } } } }",
        "routes: { b: { paths: [/b], upstream: u, compress: true } }",
        "routes: { c: { paths: [/c], upstream: u, compress: { types: ['*/*', '*+xml'], bytes_min: 0 } } }",
    ] {
        cluster.apply(text).await;
    }
    let exported = resources::parse("test", &resources::export(&cluster.state.registry)).unwrap();
    assert!(resources::plan(&cluster.state.registry, &exported, false).unwrap().changes.is_empty());
}

#[tokio::test]
async fn quota_spent_and_headers_survive_an_export() {
    let mut cluster = gateway(settings()).await;
    for text in [
        "defaults: { errors: { quota-spent: { status: 402 } } }",
        "defaults: { errors: { 404: { headers: { X-B: 'a: b', x-a: 'false', x-c: '' } } } }",
        "routes: { a: { paths: [/a], upstream: u, errors: { quota-spent: { status: 402 } } } }",
        "routes: { b: { paths: [/b], upstream: u, errors: { default: { headers: { x-a: '1' } } } } }",
    ] {
        cluster.apply(text).await;
    }
    let exported = resources::parse("test", &resources::export(&cluster.state.registry)).unwrap();
    assert!(resources::plan(&cluster.state.registry, &exported, false).unwrap().changes.is_empty());
}

#[test]
fn every_documented_problem_type_and_status_is_a_key() {
    let page = include_str!("../../../../docs/http.md");
    let rows = page.lines().skip_while(|line| !line.starts_with("| type | status |")).skip(2);
    let rows: Vec<Vec<&str>> =
        rows.take_while(|line| line.starts_with('|')).map(|line| line.split('|').map(str::trim).collect()).collect();
    assert!(rows.len() > 20);
    for key in rows.iter().flat_map(|row| row[2].split(", ").chain([row[1].trim_matches('`')])) {
        let text = format!("defaults: {{ errors: {{ {key}: {{ status: 400 }} }} }}");
        assert!(resources::parse("test", &text).is_ok(), "add {key} to resources/src/route/errors.rs");
    }
}

#[tokio::test]
async fn own_responses_to_head_have_a_length_and_no_body_over_http2() {
    let text = "routes:
  fixed: { paths: [/fixed], authenticate: [none], respond: { body: hello } }
  keyed: { paths: [/keyed], policies: off, respond: { body: hello }, errors: { 401: { content_type: text/plain, body: who } } }";
    let cluster = Cluster::start_with(settings(), text).await;
    let mut client = Client::http2(tokio::net::TcpStream::connect(cluster.address()).await.unwrap()).await;
    for path in ["/fixed", "/keyed", "/unknown"] {
        let length = client.get(path, "").await.body.len().to_string();
        let mut head = get(path, "");
        *head.method_mut() = http::Method::HEAD;
        let reply = client.ask(head).await;
        assert_eq!((reply.headers["content-length"].to_str().unwrap(), reply.body.len()), (&*length, 0), "{path}");
    }
}
