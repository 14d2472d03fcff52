//! Upstreams that receive more requests than they can handle.

use crate::harness::*;
use http::Response;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::{Semaphore, mpsc},
    task::JoinSet,
};

/// An upstream that sends one response for each permit of the semaphore. It reports the path of every request that it
/// receives.
async fn held() -> (Upstream, Arc<Semaphore>, mpsc::Receiver<String>) {
    let (answers, (arrived, arrivals)) = (Arc::new(Semaphore::new(0)), mpsc::channel(100));
    let allowed = Arc::clone(&answers);
    let upstream = Upstream::start(move |request| {
        arrived.try_send(request.uri().path().to_owned()).unwrap();
        let allowed = Arc::clone(&allowed);
        async move {
            allowed.acquire_owned().await.unwrap().forget();
            Response::new(full("done"))
        }
    });
    (upstream.await, answers, arrivals)
}

#[tokio::test]
async fn high_priority_goes_first_and_shed_requests_spend_no_tokens() {
    let (upstream, answers, mut arrivals) = held().await;
    let text = format!(
        "upstreams: {{ u: {{ targets: ['{}'], requests_max: 1, connect_timeout: 30s }} }}
limits: {{ few: {{ quota: 1/day, per: ip, scope: node }} }}
routes:
  high: {{ paths: ['/high'], upstream: u, authenticate: [none], priority: high }}
  low: {{ paths: ['/low'], upstream: u, authenticate: [none], priority: low }}
  limited: {{ paths: ['/limited'], upstream: u, authenticate: [none], priority: low, limits: [few] }}
",
        upstream.url()
    );
    let cluster = Cluster::start(&text).await;
    let address = cluster.address();
    let refused = || cluster.gateway.loads()[0].refused;
    let send = |path: &'static str| tokio::spawn(async move { ask(address, get(path, "")).await });
    let first = send("/low");
    assert_eq!(soon("the first request", arrivals.recv()).await.unwrap(), "/low");
    // Eight requests may queue, and the other two are rejected.
    let mut others: JoinSet<Reply> = JoinSet::new();
    for _ in 0..10 {
        others.spawn(async move { ask(address, get("/low", "")).await });
    }
    for _ in 0..2 {
        let reply = soon("a refusal", others.join_next()).await.unwrap().unwrap();
        assert_eq!(
            (reply.problem().as_str(), &reply.headers["retry-after"]),
            ("503 overloaded", &"1".parse().unwrap())
        );
    }
    assert_eq!(ask(address, get("/limited", "")).await.problem(), "503 overloaded");
    // A high-priority request evicts one of the queued requests.
    let high = send("/high");
    assert_eq!(soon("a refusal", others.join_next()).await.unwrap().unwrap().problem(), "503 overloaded");
    assert_eq!(refused(), 4);
    answers.add_permits(1);
    assert_eq!(soon("the next request", arrivals.recv()).await.unwrap(), "/high");
    answers.add_permits(8);
    assert_eq!((first.await.unwrap().status, high.await.unwrap().status.as_u16()), (http::StatusCode::OK, 200));
    while let Some(reply) = soon("an answer", others.join_next()).await {
        assert_eq!(reply.unwrap().status, 200);
    }
    // The limit allows one request a day, and the rejected request has not spent it.
    answers.add_permits(1);
    assert_eq!(ask(address, get("/limited", "")).await.status, 200);
    assert_eq!(ask(address, get("/limited", "")).await.problem(), "429 rate-limited");
    assert_eq!(cluster.gateway.loads()[0].in_flight, 0);
}

#[tokio::test]
async fn mirrored_requests_are_dropped_while_the_mirror_is_at_capacity() {
    let (upstream, (shadow, answers, mut copies)) = (Upstream::echo().await, held().await);
    let text = format!(
        "upstreams:
  u: {{ targets: ['{}'] }}
  shadow: {{ targets: ['{}'], requests_max: 1 }}
routes:
  a: {{ paths: ['/{{*rest}}'], upstream: u, authenticate: [none], mirror: {{ upstream: shadow }} }}
",
        upstream.url(),
        shadow.url()
    );
    let cluster = Cluster::start(&text).await;
    let mut client = Client::connect(cluster.address()).await;
    assert_eq!(client.get("/first", "").await.status, 200);
    assert_eq!(soon("a copy", copies.recv()).await.unwrap(), "/first");
    for path in ["/second", "/third"] {
        assert_eq!(client.get(path, "").await.status, 200);
    }
    answers.add_permits(2);
    until("the first is answered", || cluster.gateway.loads()[0].in_flight == 0).await;
    assert_eq!(client.get("/last", "").await.status, 200);
    assert_eq!(soon("a copy", copies.recv()).await.unwrap(), "/last");
}

#[tokio::test]
async fn a_client_disconnect_frees_the_slot_for_the_next_request() {
    let (upstream, answers, mut arrivals) = held().await;
    let text = resources(&upstream.url()).replace("targets:", "requests_max: 1, connect_timeout: 30s, targets:");
    let cluster = Cluster::start(&text).await;
    let address = cluster.address();
    let send = |path: &'static str| tokio::spawn(async move { ask(address, get(path, "")).await });
    let first = send("/open/first");
    assert_eq!(soon("the first request", arrivals.recv()).await.unwrap(), "/open/first");
    let waiting: Vec<_> = ["/open/a", "/open/b", "/open/c"].into_iter().map(send).collect();
    until("three queued requests", || cluster.gateway.status().in_flight == 4).await;
    waiting.iter().take(2).for_each(tokio::task::JoinHandle::abort);
    until("that two have left the queue", || cluster.gateway.status().in_flight == 2).await;
    first.abort();
    assert_eq!(soon("the last one", arrivals.recv()).await.unwrap(), "/open/c");
    answers.add_permits(3);
    until("nothing is left", || cluster.gateway.loads()[0].in_flight == 0).await;
}

#[tokio::test]
async fn the_adaptive_limit_falls_when_the_upstream_is_overloaded() {
    let at_a_time = Arc::new(Semaphore::new(2));
    let upstream = Upstream::start(move |_| {
        let at_a_time = Arc::clone(&at_a_time);
        async move {
            let _one = at_a_time.acquire().await.unwrap();
            tokio::time::sleep(Duration::from_millis(5)).await;
            Response::new(full("done"))
        }
    });
    let text = resources(&upstream.await.url()).replace("targets:", "requests_max: adaptive, targets:");
    let cluster = Cluster::start(&text).await;
    assert_eq!(cluster.gateway.loads()[0].requests_max, 100);
    let (address, ended) = (cluster.address(), Arc::new(AtomicBool::new(false)));
    let mut clients = JoinSet::new();
    for _ in 0..200 {
        let ended = Arc::clone(&ended);
        clients.spawn(async move {
            let mut client = Client::connect(address).await;
            while !ended.load(Ordering::Relaxed) {
                let reply = client.get("/open/x", "").await;
                assert!(reply.status == 200 || reply.problem() == "503 overloaded", "{reply:?}");
            }
        });
    }
    let clock = Arc::clone(&cluster.clock);
    until("the limit falls", || {
        clock.wall_ms.fetch_add(5, Ordering::SeqCst);
        cluster.gateway.loads()[0].requests_max < 40
    })
    .await;
    ended.store(true, Ordering::Relaxed);
    soon("the clients", async { while clients.join_next().await.transpose().unwrap().is_some() {} }).await;
}

#[tokio::test]
async fn waiting_for_a_slot_does_not_use_up_the_response_timeout() {
    let upstream = Upstream::start(|_| async {
        tokio::time::sleep(Duration::from_millis(400)).await;
        Response::new(full("done"))
    })
    .await;
    let settings = "requests_max: 1, connect_timeout: 30s, response_timeout: 2s, targets: [";
    let cluster = Cluster::start(&resources(&upstream.url()).replace("targets: [", settings)).await;
    // The last request waits 2.8 s for its slot.
    let requests = (0..8).map(|_| ask(cluster.address(), get("/open/x", "")));
    for reply in futures::future::join_all(requests).await {
        assert_eq!(reply.status, 200);
    }
}
