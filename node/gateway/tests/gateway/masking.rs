//! Masking of values in responses and in recorded paths.

use crate::harness::*;
use http::{Request, Response, header};

const SECRET: &str = r#"{ "id": 7, "customer": { "card": "4111-1111-1111-1234", "mail": "to a@b.example" } }"#;

/// An upstream that responds with the media type, content coding and status given in the query.
async fn upstream() -> Upstream {
    Upstream::start(|request: Request<_>| async move {
        let mut parts = request.uri().query().unwrap().split(',');
        let (media, coding, status) = (parts.next().unwrap(), parts.next().unwrap(), parts.next().unwrap());
        assert_eq!(request.headers()[header::ACCEPT_ENCODING], "identity");
        assert!(!request.headers().contains_key(header::RANGE));
        let mut response = Response::builder().status(status).header(header::ETAG, "\"a\"");
        if !media.is_empty() {
            response = response.header(header::CONTENT_TYPE, media);
        }
        if coding != "identity" {
            response = response.header(header::CONTENT_ENCODING, coding);
        }
        let text = parts.next().map_or_else(|| SECRET.to_owned(), |_| SECRET.replace('}', ""));
        response.body(full(text)).unwrap()
    })
    .await
}

#[tokio::test]
async fn values_are_masked_according_to_the_callers_roles() {
    let upstream = upstream().await;
    let text = format!(
        "upstreams: {{ u: {{ targets: ['{}'] }} }}
consumers: {{ clerk: {{}}, billing: {{ roles: [billing] }} }}
routes:
  x:
    paths: ['/x']
    upstream: u
    policies: off
    mask: [{{ fields: [customer.card], with: last4, unless_roles: [billing] }}, {{ find: [email] }}]
",
        upstream.url()
    );
    let mut cluster = Cluster::start(&text).await;
    let (clerk, billing) =
        (cluster.create_key("clerk", None, &[]).await, cluster.create_key("billing", None, &[]).await);
    let mut client = Client::connect(cluster.address()).await;
    let mut ask = async |path: &str, key: &str| {
        let request =
            Request::get(path).header("x-api-key", key).header("accept-encoding", "gzip").header("range", "bytes=0-9");
        client.ask(request.body(full("")).unwrap()).await
    };
    let (clerk, billing) = (clerk.text(), billing.text());

    let reply = ask("/x?application/problem+json;charset=utf-8,identity,200", &clerk).await;
    let masked = SECRET.replace("4111-1111-1111-1234", "***1234").replace("a@b.example", "***");
    assert_eq!((reply.status.as_u16(), &*reply.body), (200, masked.as_bytes()));
    assert!(!reply.headers.contains_key(header::ETAG));
    let reply = ask("/x?application/json,identity,200", &billing).await;
    assert_eq!(&*reply.body, SECRET.replace("a@b.example", "***").as_bytes());

    // A response that cannot be parsed is rejected. Some keep their status and lose only their body.
    for path in [
        "/x?text/html,identity,200",
        "/x?text/csv,identity,200",
        "/x?,identity,200",
        "/x?application/json,compress,200",
        "/x?application/json,identity,206",
    ] {
        let reply = ask(path, &clerk).await;
        assert_eq!(reply.problem(), "502 upstream-unavailable", "{path}");
        assert!(String::from_utf8_lossy(&reply.body).contains("The upstream responded, but"), "{path}");
    }
    for status in [201, 302, 404] {
        let reply = ask(&format!("/x?text/html,identity,{status}"), &clerk).await;
        assert_eq!((reply.status.as_u16(), reply.body.len()), (status, 0));
    }
}

#[tokio::test]
async fn a_response_with_invalid_json_is_aborted() {
    let upstream = upstream().await;
    let text = resources(&upstream.url())
        .replace("authenticate: [none]", "authenticate: [none], mask: [{ fields: ['**.card'] }]")
        .replace("/open/{*rest}", "/x");
    let cluster = Cluster::start(&text).await;
    let reply = raw(
        cluster.address(),
        b"GET /x?application/json,identity,200,broken HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n",
    )
    .await;
    assert!(reply.starts_with("HTTP/1.1 200") && reply.contains("transfer-encoding: chunked"), "{reply}");
    assert!(!reply.contains("4111") && !reply.ends_with("0\r\n\r\n"), "{reply}");
}

#[tokio::test]
async fn a_trace_has_no_masked_value_and_no_encoded_secret_in_its_path() {
    let upstream = Upstream::echo().await;
    let (queue, mut traces) = tokio::sync::mpsc::channel(8);
    let mut with = settings();
    with.traces = Some(gateway::TraceOptions { ratio: 1.0, follows_client: false, queue });
    let text =
        resources(&upstream.url()).replace("authenticate: [none]", "authenticate: [none], mask: [{ find: [email] }]");
    let mut cluster = Cluster::start_with(with, &text).await;
    let key = cluster.create_key("acme", None, &[]).await.text();
    let secret = key.rsplit('_').next().unwrap();
    // The second path is rejected for its backslash, before its escapes are normalized.
    for (path, hidden) in [
        ("/open/ann@example.com".to_owned(), "ann@example.com"),
        (format!("/open/%5C/{}", key.replace('_', "%5F")), secret),
    ] {
        ask(cluster.address(), get(&path, "")).await;
        let trace = soon("a trace", traces.recv()).await.unwrap();
        let (_, traced) = trace.spans[0].attributes.iter().find(|(name, _)| *name == "url.path").unwrap();
        let traced = format!("{traced:?}");
        assert!(traced.contains("/open/") && !traced.contains(hidden), "{traced}");
    }
}

#[tokio::test]
async fn percent_encoded_values_are_masked_in_the_recorded_path() {
    let upstream = Upstream::echo().await;
    let (queue, mut traces) = tokio::sync::mpsc::channel(8);
    let mut with = settings();
    with.traces = Some(gateway::TraceOptions { ratio: 1.0, follows_client: false, queue });
    let text = resources(&upstream.url())
        .replace("authenticate: [none]", "authenticate: [none], mask: [{ find: [email, card] }]");
    let cluster = Cluster::start_with(with, &text).await;
    let once = ["/open/ann%40example.com", "/open/4111%201111%201111%201111"];
    let encoded = |layers| once.map(|path| path.replace('%', &format!("%{}", "25".repeat(layers))));
    for path in [0, 1, 2, 70].into_iter().flat_map(encoded) {
        ask(cluster.address(), get(&path, "")).await;
        let trace = soon("a trace", traces.recv()).await.unwrap();
        let (_, traced) = trace.spans[0].attributes.iter().find(|(name, _)| *name == "url.path").unwrap();
        assert!(format!("{traced:?}").contains("\"/open/***\""), "{traced:?}");
    }
}
