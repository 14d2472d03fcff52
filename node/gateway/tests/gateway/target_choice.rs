//! `retry_on` and affinity by cookie: which target serves a request.

use crate::harness::*;
use gateway::GatewayOptions;
use http::{Request, Response};
use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

/// A gateway with a target for each status, and the count of their requests. A target's body is its number, and one with
/// the status 0 refuses connections.
async fn scene(statuses: &[u16], options: &str) -> (Cluster, Arc<AtomicUsize>) {
    let (mut targets, count) = (Vec::new(), Arc::new(AtomicUsize::new(0)));
    for (number, status) in statuses.iter().copied().enumerate() {
        let count = Arc::clone(&count);
        let upstream = Upstream::start(move |_| {
            count.fetch_add(1, Ordering::SeqCst);
            std::future::ready(Response::builder().status(status).body(full(number.to_string())).unwrap())
        });
        targets.push(if status == 0 { format!("http://{}", refusing_address()) } else { upstream.await.url() });
    }
    let text = format!(
        "upstreams: {{ u: {{ targets: {targets:?}, connect_timeout: 30s, {options} }} }}
limits: {{ calls: {{ quota: 1000/day, per: ip, scope: node }} }}
routes:
  r: {{ paths: [/], upstream: u, authenticate: [none], limits: [calls] }}
  cached: {{ paths: [/cached], upstream: u, authenticate: [none], cache: {{ ttl: 1h }} }}"
    );
    (Cluster::start_with(GatewayOptions { workers: 1, ..settings() }, &text).await, count)
}

#[tokio::test]
async fn a_listed_status_is_retried_on_another_target_and_charged_once() {
    let (cluster, count) = scene(&[503, 404, 200], "retry_on: [404, 503], balance: round-robin, requests_max: 1").await;
    for left in (990..1000).rev() {
        let reply = ask(cluster.address(), get("/", "")).await;
        assert_eq!(reply.status, 200);
        assert!(reply.headers["ratelimit"].to_str().unwrap().contains(&format!("r={left}")), "{reply:?}");
    }
    assert!(count.load(Ordering::SeqCst) > 10);
}

#[tokio::test]
async fn the_last_response_is_passed_on_if_no_retry_is_possible() {
    for (statuses, method, body, attempts) in [
        (&[503, 503, 503, 503][..], "GET", "", 3),
        (&[503, 503], "DELETE", "", 2),
        (&[503], "GET", "", 1),
        (&[500, 500], "GET", "", 1),
        (&[503, 503], "POST", "", 1),
        (&[503, 503], "PUT", "a", 1),
        (&[503, 0, 0, 0, 0], "GET", "", 1),
    ] {
        let (cluster, count) = scene(statuses, "retry_on: [503]").await;
        let reply = ask(cluster.address(), Request::builder().method(method).body(full(body)).unwrap()).await;
        let seen = (reply.status.as_u16(), reply.body.len(), count.load(Ordering::SeqCst));
        assert_eq!(seen, (statuses[0], 1, attempts), "{statuses:?} {method}");
    }
}

#[tokio::test]
async fn retries_after_a_status_keep_to_the_budget() {
    let (cluster, count) = scene(&[503; 3], "retry_on: [503]").await;
    let mut client = Client::connect(cluster.address()).await;
    for _ in 0..100 {
        assert_eq!(client.get("/", "").await.status, 503);
    }
    // 100 saved retries, and one for every five requests.
    assert!((200..=220).contains(&count.load(Ordering::SeqCst)), "{count:?}");
}

#[tokio::test]
async fn a_browser_stays_on_its_first_target_when_its_session_cookie_appears_and_changes() {
    let (cluster, _) = scene(&[200; 2], "balance: 'hash:cookie:sid'").await;
    let mut client = Client::connect(cluster.address()).await;
    let mut visit =
        async |cookies: String| client.ask(Request::get("/").header("cookie", cookies).body(full("")).unwrap()).await;
    let (mut of_new, mut of_named) = (BTreeSet::new(), BTreeSet::new());
    for number in 0..40 {
        let first = visit("quorate-sid=damaged".to_owned()).await;
        assert_eq!(first.headers["cache-control"], "private");
        let (own, attributes) = first.headers["set-cookie"].to_str().unwrap().split_once("; ").unwrap();
        assert_eq!(attributes, "Path=/; Max-Age=31536000; HttpOnly");
        for session in ["guest", "user"] {
            let later = visit(format!("sid={session}{number}; {own}")).await;
            assert_eq!((&later.body, later.headers.get("set-cookie")), (&first.body, None));
        }
        of_new.insert(first.body.to_vec());
        // This client returns only the application's cookie.
        let named = visit(format!("a=1; sid={number}")).await.body;
        assert_eq!(visit(format!("sid={number}; a=2")).await.body, named);
        of_named.insert(named.to_vec());
    }
    assert_eq!((of_new.len(), of_named.len()), (2, 2));
}

#[tokio::test]
async fn a_new_cookie_leads_to_the_target_that_responded_and_does_not_divide_the_cache() {
    let (cluster, count) = scene(&[404, 200], "balance: 'hash:cookie:sid', retry_on: [404]").await;
    let mut client = Client::connect(cluster.address()).await;
    assert_eq!(client.get("/cached", "").await.status, 200);
    for _ in 0..20 {
        let first = client.get("/", "").await;
        let own = first.headers["set-cookie"].to_str().unwrap().split(';').next().unwrap();
        for (path, attempts) in [("/", 1), ("/cached", 0)] {
            count.store(0, Ordering::SeqCst);
            let later = client.ask(Request::get(path).header("cookie", own).body(full("")).unwrap()).await;
            assert_eq!((&later.body, count.load(Ordering::SeqCst)), (&first.body, attempts), "{path}");
        }
    }
}

#[tokio::test]
async fn the_last_response_is_passed_on_if_the_last_retry_gets_none() {
    let busy = Upstream::start(|_| std::future::ready(Response::builder().status(503).body(full("")).unwrap())).await;
    let closing = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let targets = [busy.url(), format!("http://{}", closing.local_addr().unwrap())];
    tokio::spawn(async move {
        while let Ok((stream, _)) = closing.accept().await {
            stream.readable().await.unwrap();
        }
    });
    let text = format!(
        "upstreams: {{ u: {{ targets: {targets:?}, connect_timeout: 30s, retry_on: [503], retries: 1, balance: 'hash:cookie:s' }} }}
routes: {{ r: {{ paths: [/], upstream: u, authenticate: [none] }} }}"
    );
    let cluster = Cluster::start(&text).await;
    for _ in 0..8 {
        assert_eq!(ask(cluster.address(), get("/", "")).await.status, 503);
    }
}
