//! Keys and tokens in the query, and tokens in cookies.

use crate::{
    anonymous::{objection, start, token},
    harness::*,
    header_rules::{is_hit, public_echo, with_headers},
};
use http::{Method, Request};
use hyper::body::Incoming;
use serde_json::json;
use std::sync::{Arc, Mutex};

const PLACES: &str =
    "authenticate: ['api_key in query:key', 'token in query:access_token', 'token:app in cookie:auth']";

fn route(options: &str) -> String {
    format!("routes: {{ r: {{ paths: ['/{{*rest}}'], {options} }} }}")
}

#[tokio::test]
async fn a_credential_reaches_no_upstream_mirror_service_variable_or_redirect() {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let record = Arc::clone(&seen);
    let upstream = Upstream::start(move |request: Request<Incoming>| {
        record.lock().unwrap().push(format!("{} {:?}", request.uri(), request.headers()));
        echo(request)
    })
    .await;
    let rules = "{ set: { X-Url: { from: url }, X-Query: { from: query }, X-Key: { from: 'query:key' }, \
                 X-Cookie: { from: 'header:cookie' } } }";
    let options = format!(
        "{PLACES}, upstream: u, mirror: {{ upstream: copy }}, forward_auth: {{ upstream: u }}, \
         headers: {{ request: {rules}, response: {rules} }}"
    );
    let copy = format!("upstreams: {{ copy: {{ targets: ['{}'] }} }}\n{}", upstream.url(), route(&options));
    let (mut cluster, key) = start(&upstream, &copy).await;
    let token = token(&json!({}));
    let (path, cookie) = (format!("/x?a=%2f&key={key}&b&access_token={token}"), format!("a=1; auth={token};b=2"));
    let reply = ask(cluster.address(), with_headers(&path, "", &[("cookie", &cookie)])).await;
    assert_eq!(reply.json()["target"], "/x?a=%2f&b");
    assert_eq!(reply.received("cookie").unwrap(), "a=1;b=2");
    assert_eq!(reply.received("x-quorate-consumer").unwrap(), "acme");
    until("the service, the upstream and the mirror got a request", || seen.lock().unwrap().len() == 3).await;
    let values = reply.headers.values().map(|value| value.to_str().unwrap());
    let all = format!("{:?} {:?} {}", seen.lock().unwrap(), Vec::from_iter(values), reply.json());
    assert!(!all.contains(&key) && !all.contains(&token), "{all}");

    cluster.apply(&route(&format!("{PLACES}, redirect: {{ to: /new }}"))).await;
    assert_eq!(ask(cluster.address(), get(&path, "")).await.headers["location"], "/new?a=%2f&b");
}

#[tokio::test]
async fn each_place_identifies_only_on_a_route_that_asks_for_it() {
    let upstream = Upstream::start(public_echo).await;
    let routes = format!(
        "routes:\n  r: {{ paths: [/x], upstream: u, cache: {{}}, {PLACES} }}\n  \
         other: {{ paths: [/y], upstream: u, authenticate: [api_key, token] }}"
    );
    let (mut cluster, key) = start(&upstream, &routes).await;
    let (address, token) = (cluster.address(), token(&json!({})));
    let cookie = format!("auth={token}");
    for (query, cookies, status) in [
        (format!("key={key}"), vec![], 200),
        (format!("access_token={token}"), vec![], 200),
        (String::new(), vec![&cookie], 200),
        (format!("key={key}&k%65y={key}"), vec![], 401),
        (String::new(), vec![&cookie, &cookie], 401),
        (format!("key={token}&access_token={key}"), vec![], 401),
    ] {
        let headers = Vec::from_iter(cookies.iter().map(|cookie| ("cookie", cookie.as_str())));
        assert_eq!(ask(address, with_headers(&format!("/x?{query}"), "", &headers)).await.status, status, "{query}");
        assert_eq!(ask(address, with_headers(&format!("/y?{query}"), "", &headers)).await.status, 401, "{query}");
    }
    // The key is no part of the cache key, and its revocation applies to cached responses.
    let second = cluster.create_key("acme", None, &[]).await;
    let path = format!("/x?key={}", *second.text());
    assert!(is_hit(&ask(address, get(&path, "")).await));
    cluster.revoke_key(second.id()).await;
    assert_eq!(ask(address, get(&path, "")).await.status, 401);
}

#[tokio::test]
async fn a_cookie_authenticates_a_write_or_a_websocket_only_from_a_known_origin() {
    let upstream = Upstream::echo().await;
    let (mut cluster, _) = start(&upstream, &route("upstream: u")).await;
    let cookie = format!("auth={}", token(&json!({})));
    for (origins, method, headers, status) in [
        ("https://app.test", Method::GET, &[("origin", "https://evil.test")][..], 200),
        ("https://app.test", Method::POST, &[("origin", "http://api.test")], 200),
        ("https://app.test", Method::POST, &[("origin", "https://app.test")], 200),
        ("https://app.test", Method::POST, &[("origin", "https://api.test")], 401),
        ("https://app.test", Method::POST, &[("origin", "http://api.test:81")], 401),
        ("https://app.test", Method::POST, &[("origin", "null")], 401),
        ("https://app.test", Method::DELETE, &[], 401),
        ("https://app.test", Method::GET, &[("origin", "https://evil.test"), ("upgrade", "websocket")], 401),
        ("*", Method::POST, &[("origin", "https://evil.test")], 401),
    ] {
        let methods = "authenticate: ['token in cookie:auth', anonymous], policies: off";
        cluster.apply(&route(&format!("upstream: u, {methods}, cors: {{ origins: ['{origins}'] }}"))).await;
        let mut request = with_headers("/x", "", &[headers, &[("cookie", cookie.as_str())]].concat());
        request.headers_mut().insert("host", "api.test:80".parse().unwrap());
        *request.method_mut() = method.clone();
        assert_eq!(ask(cluster.address(), request).await.status, status, "{method} {headers:?}");
    }
}

#[tokio::test]
async fn a_forwarded_credential_moves_into_a_header() {
    let upstream = Upstream::echo().await;
    let forwarding = format!("upstreams: {{ u: {{ targets: ['{}'], forward_token: true }} }}", upstream.url());
    let (mut cluster, key) = start(&upstream, &forwarding).await;
    let token = token(&json!({}));
    let (cookie, bearer) = (format!("auth={token}"), format!("Bearer {token}"));
    for (methods, query, expected) in [
        (PLACES, format!("key={key}"), [Some(&key), None]),
        (PLACES, String::new(), [None, Some(&bearer)]),
        (
            "authenticate: { all: ['token in cookie:auth', 'api_key in query:key'] }",
            format!("key={key}"),
            [Some(&key), Some(&bearer)],
        ),
    ] {
        cluster.apply(&route(&format!("upstream: u, forward_key: true, {methods}"))).await;
        let reply = ask(cluster.address(), with_headers(&format!("/x?{query}"), "", &[("cookie", &cookie)])).await;
        assert_eq!(["x-api-key", "authorization"].map(|name| reply.received(name)), expected.map(|it| it.cloned()));
        assert_eq!(reply.received("cookie"), None);
    }
}

#[tokio::test]
async fn places_that_cannot_work_are_rejected() {
    let upstream = Upstream::echo().await;
    let (cluster, _) = start(&upstream, &route("upstream: u")).await;
    for (methods, expected) in [
        ("['api_key in cookie:a']", "only token in a cookie"),
        ("['basic in query:a']", "only api_key and token can be in the query"),
        ("['token in query:']", "must have 1 to 128 letters"),
        ("['token in cookie:a=b']", "must have 1 to 128 letters"),
        ("['token in cookie']", "name the cookie"),
        ("['token:gone in query:a']", "unknown issuer"),
        ("{ all: [api_key, 'api_key in query:a'] }", "one key would satisfy both"),
        ("{ all: [token, 'token:app in cookie:a'] }", "one token would satisfy both"),
        ("{ all: ['api_key in query:a', 'token in query:a'] }", "both methods read query:a"),
    ] {
        let said = objection(&cluster, &route(&format!("upstream: u, authenticate: {methods}")));
        assert!(said.contains(expected), "{methods}: {said}");
    }
}
