//! Forwarding: what the upstream sees of a request, and the client of its response.

use crate::harness::*;
use gateway::AccessLogTarget;
use http::Request;
use std::collections::BTreeSet;

/// Upstreams may still trust the identity headers that a previous gateway set.
#[tokio::test]
async fn remove_headers_strips_every_spelling_of_a_name() {
    let upstream = Upstream::echo().await;
    let text = resources(&upstream.url())
        .replace("'] } }\nc", "'], remove_headers: [X-Consumer-Username, remote_user] } }\nc");
    let cluster = Cluster::start(&text).await;
    let mut request = get("/open/x", "");
    for name in ["x-consumer-username", "X_Consumer_Username", "Remote-User", "remote_user", "x-other"] {
        request.headers_mut().insert(http::HeaderName::from_bytes(name.as_bytes()).unwrap(), "root".parse().unwrap());
    }
    let reply = ask(cluster.address(), request).await;
    assert_eq!(reply.received("x-other").as_deref(), Some("root"));
    assert_eq!(String::from_utf8_lossy(&reply.body).matches("root").count(), 1, "{}", reply.json());
}

#[tokio::test]
async fn a_request_is_forwarded_with_the_gateways_headers() {
    let upstream = Upstream::echo().await;
    let mut cluster = Cluster::start(&resources(&upstream.url())).await;
    let key = cluster.create_key("acme", None, &[]).await;
    let request = Request::post("/a/b?c=d&key=x")
        .header("x-api-key", key.text().as_str())
        .header("x-quorate-consumer", "root")
        .header("x-forwarded-for", "10.0.0.1")
        .header("x-request-id", "mine")
        .header("connection", "x-private")
        .header("x-private", "1")
        .header("authorization", "Bearer for-the-upstream")
        .body(full("12345"))
        .unwrap();
    let reply = ask(cluster.address(), request).await;
    assert_eq!(reply.status, 200);
    let json = reply.json();
    assert_eq!(json["method"], "POST");
    assert_eq!(json["target"], "/a/b?c=d&key=x");
    assert_eq!(json["body_length"], 5);
    assert_eq!(reply.received("host").unwrap(), "api.test");
    assert_eq!(reply.received("x-quorate-consumer").unwrap(), "acme");
    assert_eq!(reply.received("x-forwarded-for").unwrap(), "127.0.0.1");
    assert_eq!(reply.received("x-forwarded-proto").unwrap(), "http");
    assert_eq!(reply.received("x-forwarded-host").unwrap(), "api.test");
    assert_eq!(reply.received("authorization").unwrap(), "Bearer for-the-upstream");
    assert_eq!(reply.received("traceparent").unwrap().len(), 55);
    assert_eq!(reply.received("x-api-key"), None);
    assert_eq!(reply.received("x-private"), None);
    assert_eq!(reply.received("connection"), None);
    let id = reply.received("x-request-id").unwrap();
    assert_eq!(id.len(), 32);
    assert_eq!(reply.headers["x-request-id"], *id);
    assert_eq!(reply.headers["x-quorate-node"], "7");
    assert!(!reply.body.windows(3).any(|window| window == b"qk_"));
}

#[tokio::test]
async fn a_bearer_key_authenticates_and_is_removed() {
    let upstream = Upstream::echo().await;
    let mut cluster = Cluster::start(&resources(&upstream.url())).await;
    let key = cluster.create_key("acme", None, &[]).await;
    let bearer = format!("Bearer {}", key.text().as_str());
    let request = Request::get("/").header("authorization", bearer.clone()).body(full("")).unwrap();
    let reply = ask(cluster.address(), request).await;
    assert_eq!(reply.status, 200);
    assert_eq!(reply.received("authorization"), None);
    // A Quorate key is removed on an open route too.
    let request = Request::get("/open/x").header("authorization", bearer).body(full("")).unwrap();
    let reply = ask(cluster.address(), request).await;
    assert_eq!(reply.received("authorization"), None);
    assert_eq!(reply.received("x-quorate-consumer"), None);
}

#[tokio::test]
async fn headers_of_a_trusted_proxy_are_kept() {
    let upstream = Upstream::echo().await;
    let mut with = settings();
    with.trusted_proxies = vec!["127.0.0.0/8".parse().unwrap()];
    let cluster = Cluster::start_with(with, &resources(&upstream.url())).await;
    let trace = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    let request = Request::get("/open/x")
        .header("x-forwarded-for", "192.0.2.7")
        .header("x-forwarded-proto", "https")
        .header("x-request-id", "kept-1")
        .header("traceparent", trace)
        .header("tracestate", "a=b")
        .body(full(""))
        .unwrap();
    let reply = ask(cluster.address(), request).await;
    assert_eq!(reply.received("x-forwarded-for").unwrap(), "192.0.2.7, 127.0.0.1");
    assert_eq!(reply.received("x-forwarded-proto").unwrap(), "https");
    assert_eq!(reply.received("x-request-id").unwrap(), "kept-1");
    assert_eq!(reply.headers["x-request-id"], "kept-1");
    assert_eq!(reply.received("traceparent").unwrap(), trace, "a gateway that records nothing is no part of the trace");
    assert_eq!(reply.received("tracestate").unwrap(), "a=b");
}

#[tokio::test]
async fn the_path_that_is_routed_is_the_path_forwarded() {
    let upstream = Upstream::echo().await;
    let cluster = Cluster::start(&resources(&upstream.url())).await;
    // `/%6fpen` is normalized to `/open`, for both routing and forwarding.
    let reply = ask(cluster.address(), get("/%6fpen/%7euser?%6f=%2F", "")).await;
    assert_eq!(reply.json()["target"], "/open/~user?%6f=%2F");
    assert_eq!(ask(cluster.address(), get("/open/../secret", "")).await.problem(), "400 bad-request");
}

#[tokio::test]
async fn responses_without_bodies_keep_the_connection() {
    let upstream = Upstream::start(|request| async move {
        let status: u16 = request.uri().path().rsplit('/').next().unwrap().parse().unwrap();
        let mut response = http::Response::builder().status(status).header("etag", "e");
        if request.method() == "HEAD" {
            response = response.header("content-length", "5");
        }
        let body = if status == 200 && request.method() != "HEAD" { full("hello") } else { full("") };
        response.body(body).unwrap()
    })
    .await;
    let cluster = Cluster::start(&resources(&upstream.url())).await;
    let mut client = Client::connect(cluster.address()).await;
    for (method, status, length) in
        [("GET", 204, None), ("HEAD", 200, Some("5")), ("GET", 304, None), ("GET", 200, Some("5"))]
    {
        let uri = format!("/open/{status}");
        let request = Request::builder().method(method).uri(uri).body(full("")).unwrap();
        let reply = client.ask(request).await;
        assert_eq!(reply.status, status);
        assert_eq!(reply.headers["etag"], "e");
        let declared = reply.headers.get("content-length").map(|value| value.to_str().unwrap());
        assert_eq!(declared, length, "{method} {status}");
    }
    assert_eq!(upstream.accepted.load(std::sync::atomic::Ordering::SeqCst), 1);
}

#[tokio::test]
async fn the_access_log_has_one_line_per_request_and_no_secrets() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("access.log");
    let upstream = Upstream::echo().await;
    let mut with = settings();
    with.access_log = AccessLogTarget::File(path.clone());
    with.caps.body_bytes_max = 4;
    let mut cluster = Cluster::start_with(with, &resources(&upstream.url())).await;
    let key = cluster.create_key("acme", None, &[]).await;
    let sent =
        Request::post("/a/%62?token=hidden").header("x-api-key", key.text().as_str()).body(full("body")).unwrap();
    let reply = ask(cluster.address(), sent).await;
    assert_eq!(reply.status, 200);
    let long = Request::post("/a/b").header("x-api-key", key.text().as_str()).body(full("too long")).unwrap();
    assert_eq!(ask(cluster.address(), long).await.status, 413);
    ask(cluster.address(), get("/refused\"", "qk_wrong_key")).await;
    ask(cluster.address(), get("//", "")).await;
    // A key in the path must be redacted, even if the path is rejected before its escapes are normalized.
    ask(cluster.address(), get(&format!("/files/{}/x", *key.text()), "")).await;
    ask(cluster.address(), get(&format!("/../%71{}", &key.text()[1..]), "")).await;
    cluster.gateway.drain(PATIENCE).await;
    let text = std::fs::read_to_string(&path).unwrap();
    assert!(
        !text.contains("hidden")
            && !text.contains(key.text().rsplit('_').next().unwrap())
            && !text.contains("wrong_key")
    );
    let lines: Vec<serde_json::Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(lines.len(), 6, "{text}");
    for path in [format!("/files/qk_{}_…/x", key.id()), format!("/../qk_{}_…", key.id())] {
        assert!(lines.iter().any(|line| line["path"] == path), "{path}: {text}");
    }
    let line = lines.iter().find(|line| line["status"] == 200).unwrap();
    for (field, value) in [
        ("node", serde_json::json!(7)),
        ("tick", serde_json::json!(42)),
        ("client", serde_json::json!("127.0.0.1")),
        ("consumer", serde_json::json!("acme")),
        ("key_id", serde_json::json!(key.id().to_string())),
        ("route", serde_json::json!("all")),
        ("method", serde_json::json!("POST")),
        ("path", serde_json::json!("/a/b")),
        ("decision", serde_json::json!("allowed")),
        ("stage", serde_json::json!("forward")),
        ("problem", serde_json::json!(null)),
        ("upstream", serde_json::json!(upstream.url())),
        ("bytes_in", serde_json::json!(4)),
        ("bytes_out", serde_json::json!(reply.body.len())),
        ("request_id", serde_json::json!(reply.headers["x-request-id"].to_str().unwrap())),
    ] {
        assert_eq!(line[field], value, "{field} of {line}");
    }
    assert!(
        line["time"].as_str().unwrap().starts_with("2027-01-15T08:00:0")
            || line["time"].as_str().unwrap().starts_with("2027-01-15T07:59:59")
    );
    assert_eq!(line["trace_id"].as_str().unwrap(), &reply.received("traceparent").unwrap()[3..35]);
    let refused: BTreeSet<[&str; 3]> = lines
        .iter()
        .filter(|line| line["decision"] == "refused")
        .map(|line| ["stage", "problem", "reason"].map(|field| line[field].as_str().unwrap()))
        .collect();
    let expected = [
        ["authorize", "request-too-large", "Content-Length is over the limit"],
        ["identify", "unauthenticated", "mistyped-key"],
        ["identify", "unauthenticated", "no-credential"],
        ["route", "bad-request", "path"],
    ];
    assert_eq!(refused, expected.into());
}

#[tokio::test]
async fn secrets_in_ids_methods_and_path_parameters_are_neither_logged_nor_recorded() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let upstream = Upstream::echo().await;
    let mut with = settings();
    with.access_log = AccessLogTarget::File(log.path().into());
    with.trusted_proxies = vec!["127.0.0.1/32".parse().unwrap()];
    let text = resources(&upstream.url()).replace("upstream: u }", "upstream: u, allow_in_path: [semicolon] }");
    let mut cluster = Cluster::start_with(with, &text).await;
    let key = cluster.create_key("acme", None, &[]).await.text();
    let secret = key.rsplit('_').next().unwrap();

    let mut sent = get("/a;jsessionid=hidden/b;hidden", &key);
    sent.headers_mut().insert("x-request-id", format!("id-{}", *key).parse().unwrap());
    let reply = ask(cluster.address(), sent).await;
    assert_eq!(reply.status, 200);
    let id = reply.received("x-request-id").unwrap();
    assert!(!id.contains(secret) && reply.headers["x-request-id"] == id, "{id}");
    ask(cluster.address(), get("/../%71;token=hidden%2Fhidden", "")).await;
    ask(cluster.address(), get("/store/x;token=hidden", "")).await;
    let method = format!("{}_{}", &key[..key.len() - secret.len() - 1], &secret[..10]);
    ask(cluster.address(), Request::builder().method(method.as_str()).uri("/a").body(full("")).unwrap()).await;
    cluster.gateway.drain(PATIENCE).await;

    let logged = std::fs::read_to_string(log.path()).unwrap();
    let filter = gateway::FailureFilter { count_max: 10, ..gateway::FailureFilter::default() };
    let recorded = format!("{:?}", cluster.gateway.failures(filter).failures);
    for text in [&logged, &recorded] {
        assert!(!text.contains("hidden") && !text.contains(&secret[..10]), "{text}");
        assert!(text.contains("\"/store/x;…\""), "{text}");
    }
    assert!(logged.contains("\"/a;…/b;…\"") && logged.lines().count() == 4, "{logged}");
}

#[tokio::test]
async fn http_1_0_is_understood() {
    let upstream = Upstream::echo().await;
    let cluster = Cluster::start(&resources(&upstream.url())).await;
    let reply = raw(cluster.address(), b"GET /open/x HTTP/1.0\r\n\r\n").await;
    assert!(reply.starts_with("HTTP/1.0 200 OK\r\n"), "{reply}");
    assert!(reply.contains(&format!("\"{}\"", upstream.address)), "the target's own host is sent: {reply}");
}

#[tokio::test]
async fn a_proxy_is_trusted_only_for_the_address_the_scheme_and_listed_headers() {
    const CLAIMS: [&str; 5] = ["remote-user", "x-forwarded-user", "x-forwarded-host", "x-real-ip", "forwarded"];
    let upstream = Upstream::echo().await;
    for listed in [&[][..], &["x-forwarded-host", "x-real-ip"]] {
        let mut with = settings();
        with.trusted_proxies = vec!["127.0.0.1/32".parse().unwrap()];
        with.trusted_headers = gateway::TrustedHeaders::new(listed).unwrap();
        let mut cluster = Cluster::start_with(with, &resources(&upstream.url())).await;
        let multiplexed = Client::http2(tokio::net::TcpStream::connect(cluster.address()).await.unwrap()).await;
        for mut client in [Client::connect(cluster.address()).await, multiplexed] {
            let request = http::Request::get("/open/x").header("x-forwarded-for", "192.0.2.1");
            let request = CLAIMS.iter().fold(request, |request, name| request.header(*name, "claimed"));
            let reply = client.ask(request.header("x-forwarded-proto", "https").body(full("")).unwrap()).await;
            let arrived = CLAIMS.into_iter().filter(|name| reply.received(name).is_some_and(|it| it == "claimed"));
            assert_eq!(Vec::from_iter(arrived), listed);
            assert_eq!(reply.received("x-forwarded-for").unwrap(), "192.0.2.1, 127.0.0.1");
            assert_eq!(reply.received("x-forwarded-proto").unwrap(), "https");
        }
        cluster
            .apply(
                "limits: { clients: { rate: 9/s, per: 'header:X-Real-IP', scope: node } }
routes: { counted: { paths: [/counted], upstream: u, limits: [clients] } }",
            )
            .await;
        let named = listed.is_empty().then_some("the limit clients reads the header x-real-ip, which the node drops");
        assert_eq!(cluster.gateway.dropped_headers(), Vec::from_iter(named));
    }
}
