//! Which responses a rule with `statuses` counts, and what `routes`, `rate-limited` and `mode: shadow` do.

use super::*;
use http::Response;
use std::sync::atomic::AtomicUsize;

const CLIENT: &str = "192.0.2.1";

/// Adds `routes`, and the upstream `s`. It responds with the status at the end of the path, and counts its requests.
async fn add_routes(scene: &mut Scene, routes: &str, rule: &str) -> Arc<AtomicUsize> {
    let requests = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&requests);
    let upstream = Upstream::start(move |request| {
        counter.fetch_add(1, Ordering::SeqCst);
        let status: u16 = request.uri().path().rsplit('/').next().unwrap().parse().unwrap();
        // The real date would make the response stale by the clock of the test.
        let head = Response::builder().status(status).header("cache-control", "max-age=600").header("date", "unknown");
        async move { head.body(full("")).unwrap() }
    })
    .await;
    let text = format!(
        "upstreams: {{ s: {{ targets: ['{}'] }} }}\nroutes: {{ {routes} }}\nsuspensions: {{ r: {{ for: 10min, {rule} }} }}",
        upstream.url()
    );
    scene.cluster.apply(&text).await;
    requests
}

/// Sends a request `count` times, and checks its status.
async fn send(scene: &mut Scene, count: usize, (client, path, key): (&str, &str, &str), status: u16) {
    for _ in 0..count {
        assert_eq!(scene.send(client, "GET", path, key).await.status, status, "{client} {path}");
    }
}

#[tokio::test]
async fn only_the_listed_statuses_of_the_listed_routes_count() {
    let mut scene = Scene::new("").await;
    let routes =
        "login: { paths: ['/login/{status}'], upstream: s }, other: { paths: ['/other/{status}'], upstream: s }";
    let rule = "after: 3/hour, statuses: [401], routes: [login], per: ip, except: { networks: [203.0.113.0/24] }";
    add_routes(&mut scene, routes, rule).await;
    let key = scene.cluster.create_key("acme", None, &[]).await.text().to_string();
    for (client, path, status) in [
        (CLIENT, "/login/200", 200),
        (CLIENT, "/login/403", 403),
        (CLIENT, "/other/401", 401),
        ("203.0.113.7", "/login/401", 401),
        ("127.0.0.1", "/login/401", 401),
    ] {
        send(&mut scene, 5, (client, path, &key), status).await;
    }
    // Every guess counts, although all carry one key.
    send(&mut scene, 3, (CLIENT, "/login/401", &key), 401).await;
    assert!(scene.who().is_empty(), "{:?}", scene.who());
    send(&mut scene, 1, (CLIENT, "/login/401", &key), 401).await;
    assert_eq!(scene.who(), ["ip 192.0.2.1"]);
    send(&mut scene, 1, (CLIENT, "/other/200", &key), 429).await;
}

#[tokio::test]
async fn the_gateways_own_responses_and_those_of_mirrors_and_services_do_not_count() {
    let mut scene = Scene::new("").await;
    let routes = "fixed: { paths: [/fixed], respond: { status: 401 } }, \
                  copied: { paths: [/copied/401], upstream: u, mirror: { upstream: s } }, \
                  asked: { paths: [/asked], upstream: u, forward_auth: { upstream: s, path: /401 } }";
    let requests = add_routes(&mut scene, routes, "after: 1/hour, statuses: [401], per: ip").await;
    let key = scene.cluster.create_key("acme", None, &[]).await.text().to_string();
    for (path, key, status) in
        [("/a", "wrong", 401), ("/fixed", &key, 401), ("/copied/401", &key, 200), ("/asked", &key, 401)]
    {
        send(&mut scene, 3, (CLIENT, path, key), status).await;
    }
    until("the mirror and the service have responded", || requests.load(Ordering::SeqCst) == 6).await;
    send(&mut scene, 1, (CLIENT, "/a", &key), 200).await;
    assert!(scene.cluster.state.buckets.buckets.is_empty());
}

#[tokio::test]
async fn responses_from_the_cache_count() {
    let mut scene = Scene::new("").await;
    let routes = "orders: { paths: ['/orders/{status}'], upstream: s, cache: {} }";
    let requests = add_routes(&mut scene, routes, "after: 3/hour, statuses: [404], per: consumer").await;
    let key = scene.cluster.create_key("acme", None, &[]).await.text().to_string();
    send(&mut scene, 4, (CLIENT, "/orders/404", &key), 404).await;
    assert_eq!((scene.who(), requests.load(Ordering::SeqCst)), (vec!["consumer acme".to_owned()], 1));
}

#[tokio::test]
async fn a_request_counts_once_by_its_last_attempt() {
    let mut scene = Scene::new("r: { after: 2/hour, statuses: [429], per: key, for: 1h }").await;
    let attempts = Arc::new(AtomicUsize::new(0));
    let mut targets = Vec::new();
    for _ in 0..2 {
        let attempts = Arc::clone(&attempts);
        // Only the second attempt for `/r/second` succeeds.
        let target = Upstream::start(move |request| {
            let is_retry = attempts.fetch_add(1, Ordering::SeqCst) % 2 == 1;
            let status = if is_retry && request.uri().path() == "/r/second" { 200 } else { 429 };
            async move { Response::builder().status(status).body(full("")).unwrap() }
        });
        targets.push(target.await.url());
    }
    let upstream = format!("upstreams: {{ s: {{ targets: {targets:?}, retries: 1, retry_on: [429] }} }}");
    scene.cluster.apply(&format!("{upstream}\nroutes: {{ r: {{ paths: ['/r/{{case}}'], upstream: s }} }}")).await;
    let key = scene.cluster.create_key("acme", None, &[]).await.text().to_string();
    send(&mut scene, 1, (CLIENT, "/r/second", &key), 200).await;
    send(&mut scene, 2, (CLIENT, "/r/never", &key), 429).await;
    assert_eq!((scene.who().len(), attempts.load(Ordering::SeqCst)), (0, 6));
    send(&mut scene, 1, (CLIENT, "/r/never", &key), 429).await;
    assert_eq!(scene.who().len(), 1);
}

#[tokio::test]
async fn a_caller_that_ignores_a_limit_is_suspended() {
    let mut scene = Scene::new("").await;
    scene.cluster.apply("limits: { slow: { rate: 1/hour, per: route, scope: node } }").await;
    let routes = "a: { paths: [/a], upstream: u, limits: [slow] }, b: { paths: [/b], upstream: u, limits: [slow] }";
    add_routes(&mut scene, routes, "after: 2/hour, of: [rate-limited], routes: [a], per: ip").await;
    let key = scene.cluster.create_key("acme", None, &[]).await.text().to_string();
    for (path, count) in [("/b", 5), ("/a", 3)] {
        assert_eq!(scene.ask(CLIENT, "GET", path, &key).await, "200");
        for _ in 0..count {
            assert_eq!(scene.ask(CLIENT, "GET", path, &key).await, "429 rate-limited");
        }
    }
    assert_eq!(scene.ask(CLIENT, "GET", "/a", &key).await, "429 suspended");

    // A rejection of a suspended caller counts for no rule.
    scene
        .cluster
        .apply("suspensions: { next: { after: 1/hour, of: [rate-limited], per: ip, for: 1h, mode: shadow } }")
        .await;
    send(&mut scene, 3, (CLIENT, "/a", &key), 429).await;
    assert!(scene.cluster.state.registry.shadow_suspensions.is_empty());
}

#[tokio::test]
async fn a_broken_upstream_suspends_at_most_100_addresses() {
    let mut scene = Scene::new("").await;
    let routes = "login: { paths: [/login/401], upstream: s, authenticate: [none] }";
    add_routes(&mut scene, routes, "after: 1/hour, statuses: [401], per: ip").await;
    for number in 0..105 {
        send(&mut scene, 2, (&format!("192.0.2.{number}"), "/login/401", ""), 401).await;
    }
    assert_eq!(scene.who().len(), 100);
}
