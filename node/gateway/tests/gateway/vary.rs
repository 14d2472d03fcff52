//! What caches are told about responses that depend on the caller.

use crate::{
    harness::*,
    header_names::start,
    header_rules::{is_hit, public_echo, with_headers},
};
use http::Request;
use hyper::body::Incoming;

const FOR_CDNS: [&str; 3] = ["cdn-cache-control", "akamai-cache-control", "x-accel-expires"];

/// An upstream whose public responses vary on what the request's `X-Vary` names.
async fn varying() -> Upstream {
    Upstream::start(|request: Request<Incoming>| async move {
        let vary = request.headers().get("x-vary").cloned();
        let mut response = public_echo(request).await;
        response.headers_mut().extend(vary.map(|vary| (http::header::VARY, vary)));
        for name in FOR_CDNS {
            response.headers_mut().insert(name, "max-age=60".parse().unwrap());
        }
        response
    })
    .await
}

#[tokio::test]
async fn a_response_that_depends_on_the_caller_varies_on_its_credential_or_is_private() {
    const KEYS: &str = "x-api-key authorization";
    let upstream = varying().await;
    let set = |side: &str, from: &str| format!("headers: {{ {side}: {{ set: {{ Tenant: {{ from: '{from}' }} }} }} }}");
    let service = "forward_auth: { upstream: s, copy_headers: [X-Auth-User, Tenant] }";
    let twice = |always: &str| {
        format!("headers: {{ response: {{ set: {{ Vary: Accept }} }}, always: {{ set: {{ {always} }} }} }}")
    };
    let mut cases = vec![
        (twice("Vary: Origin"), "X-Quorate-Consumer", KEYS),
        (twice("Cache-Control: 'public, max-age=60, stale-while-revalidate=60'"), "X-Forwarded-For", "private"),
        (String::new(), "X-Quorate-Consumer", KEYS),
        (String::new(), "Accept, X-Quorate-Identity", KEYS),
        (String::new(), "X-Forwarded-For", "private"),
        (String::new(), "X_Quorate_Consumer", KEYS),
        (String::new(), "X-Other", ""),
        ("headers: { response: { set: { Vary: Accept } } }".to_owned(), "X-Quorate-Consumer", KEYS),
        (set("request", "consumer"), "Accept", ""),
        (set("request", "consumer") + ", key_headers: [X-Api-Key]", "Tenant", "x-api-key"),
        (set("request", "consumer") + ", cache: { vary: [Tenant] }", "Accept", "tenant x-api-key authorization"),
        (set("request", "header:X-Quorate-Consumer"), "Tenant", KEYS),
        (set("request", "header:X-Auth-User") + ", " + &service.replace(", Tenant", ""), "Tenant", "private"),
        (service.to_owned(), "Tenant", "private"),
        (service.to_owned(), "Accept", ""),
        ("split: { u: 1, v: 1 }, split_by: consumer".to_owned(), "Accept", KEYS),
        ("split: { u: 1, v: 1 }, split_by: ip".to_owned(), "Accept", "private"),
        ("mask: [{ headers: [X-A], unless_roles: [billing] }]".to_owned(), "Accept", KEYS),
        ("mask: [{ headers: [X-A], unless_permitted: SEE-ALL }]".to_owned(), "Accept", "private"),
    ];
    let of_caller =
        ["consumer", "subject", "key_id", "roles", "claim:sub", "attribute:tenant"].map(|from| (from, KEYS));
    for (from, expected) in of_caller.into_iter().chain([("ip", "private"), ("uri", "")]) {
        cases.extend([(set("request", from), "Tenant", expected), (set("response", from), "Accept", expected)]);
    }
    for (options, vary, expected) in cases {
        let (mut cluster, _service) = start(&upstream, "", &options).await;
        let key = cluster.create_key("acme", None, &[]).await.text().to_string();
        // The second response comes from the cache, if the route has one.
        for _ in 0..2 {
            let reply = ask(cluster.address(), with_headers("/", &key, &[("x-vary", vary)])).await;
            let all = reply.headers["vary"].to_str().unwrap().split(", ");
            let is_private = reply.headers["cache-control"] == "private, max-age=60, stale-while-revalidate=60";
            // A response that has lost `public` also names the credential.
            let added = all.skip(vary.split(", ").count()).filter(|_| !is_private);
            let found: Vec<&str> = added.chain(is_private.then_some("private")).collect();
            assert_eq!(found.join(" "), expected, "{options} with Vary: {vary}");
            assert_eq!(FOR_CDNS.map(|name| reply.headers.contains_key(name)), [!is_private; 3]);
        }
    }
}

#[tokio::test]
async fn a_mask_of_vary_does_not_hide_that_the_mask_depends_on_the_caller() {
    let upstream = varying().await;
    let (mut cluster, _service) = start(&upstream, "", "mask: [{ headers: [Vary], unless_roles: [billing] }]").await;
    let key = cluster.create_key("acme", None, &[]).await.text().to_string();
    let reply = ask(cluster.address(), with_headers("/", &key, &[("x-vary", "Accept")])).await;
    assert!(reply.headers["vary"].to_str().unwrap().contains("x-api-key"), "{:?}", reply.headers);
}

#[tokio::test]
async fn another_spelling_of_a_header_in_vary_selects_another_response() {
    let upstream = varying().await;
    let (cluster, _service) = start(&upstream, "", "authenticate: [none], cache: {}").await;
    let (plain, respelled) = ([("x-vary", "X-Theme")], [("x-vary", "X-Theme"), ("x_theme", "dark")]);
    for (sent, is_stored) in [(respelled.as_slice(), false), (&respelled, true), (&plain, false)] {
        assert_eq!(is_hit(&ask(cluster.address(), with_headers("/", "", sent)).await), is_stored, "{sent:?}");
    }
}

#[tokio::test]
async fn a_shared_cache_that_varies_on_the_credential_keeps_callers_apart() {
    let upstream = Upstream::start(public_echo).await;
    for (vary, is_shared) in [("X-Api-Key", false), ("X_Api_Key", false), ("X-Other", true)] {
        let text = format!(
            "upstreams: {{ u: {{ targets: ['{}'] }} }}
consumers: {{ ann: {{}}, bob: {{}} }}
routes: {{ r: {{ paths: [/], upstream: u, policies: off, cache: {{ shared: true, vary: [{vary}] }} }} }}",
            upstream.url()
        );
        let mut cluster = Cluster::start(&text).await;
        for (consumer, is_stored) in [("ann", false), ("ann", true), ("bob", is_shared)] {
            let key = cluster.create_key(consumer, None, &[]).await.text().to_string();
            assert_eq!(is_hit(&ask(cluster.address(), get("/", &key)).await), is_stored, "{vary}: {consumer}");
        }
    }
}
