//! Upstreams that are down, slow or misbehaving, or that have several targets.

use crate::harness::*;
use gateway::{AccessLogTarget, GatewayOptions};
use http::{Request, Response};
use std::{
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicU16, AtomicUsize, Ordering},
    },
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};

/// The URL of a port without a listener.
fn dead() -> String {
    format!("http://{}", crate::harness::refusing_address())
}

#[tokio::test]
async fn an_upstream_that_is_down_is_unavailable() {
    let cluster = Cluster::start(&resources(&dead())).await;
    let mut client = Client::connect(cluster.address()).await;
    for _ in 0..3 {
        assert_eq!(client.get("/open/x", "").await.problem(), "503 upstream-unavailable");
    }
}

#[tokio::test]
async fn a_dead_target_is_skipped() {
    let upstream = Upstream::echo().await;
    let text = resources(&upstream.url()).replace("targets: [", &format!("targets: ['{}', ", dead()));
    let cluster = Cluster::start(&text).await;
    let mut client = Client::connect(cluster.address()).await;
    for _ in 0..20 {
        let request = Request::post("/open/x").body(full("once")).unwrap();
        assert_eq!(client.ask(request).await.json()["body_length"], 4);
    }
}

/// An upstream whose `/healthz` responds with `status`. It counts all other requests.
async fn moody(status: Arc<AtomicU16>) -> (Upstream, Arc<AtomicUsize>) {
    let asked = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&asked);
    let upstream = Upstream::start(move |request| {
        let is_check = request.uri().path() == "/healthz";
        let status = if is_check { status.load(Ordering::SeqCst) } else { 200 };
        counted.fetch_add(usize::from(!is_check), Ordering::SeqCst);
        async move { Response::builder().status(status).body(full("ok")).unwrap() }
    });
    (upstream.await, asked)
}

#[tokio::test]
async fn a_target_that_fails_its_checks_gets_no_requests_until_it_is_back() {
    let status = Arc::new(AtomicU16::new(503));
    let ((sick, of_sick), (well, of_well)) = (moody(Arc::clone(&status)).await, moody(Arc::new(200.into())).await);
    let text = resources(&sick.url())
        .replace("targets: [", &format!("health: {{ path: /healthz, interval: 100ms }}, targets: ['{}', ", well.url()));
    let cluster = Cluster::start(&text).await;
    let away =
        || cluster.gateway.targets().iter().filter_map(|target| target.away).map(|(why, _)| why).collect::<Vec<_>>();
    until("the check fails", || away() == ["check-status"]).await;
    let mut client = Client::connect(cluster.address()).await;
    let before = of_sick.load(Ordering::SeqCst);
    for _ in 0..20 {
        assert_eq!(client.get("/open/x", "").await.status, 200);
    }
    assert_eq!((of_sick.load(Ordering::SeqCst), of_well.load(Ordering::SeqCst)), (before, 20));
    status.store(204, Ordering::SeqCst);
    until("it is back", || away().is_empty()).await;
    soon("it gets requests", async {
        while of_sick.load(Ordering::SeqCst) == before {
            assert_eq!(client.get("/open/x", "").await.status, 200);
        }
    })
    .await;
}

#[tokio::test]
async fn requests_go_on_if_every_target_fails_its_checks() {
    let (sick, _) = moody(Arc::new(500.into())).await;
    let text = resources(&sick.url()).replace("targets: [", "health: { path: /healthz, interval: 100ms }, targets: [");
    let cluster = Cluster::start(&text).await;
    until("the check fails", || cluster.gateway.targets().iter().all(|target| target.away.is_some())).await;
    assert_eq!(ask(cluster.address(), get("/open/x", "")).await.status, 200);
}

#[tokio::test]
async fn a_recovered_target_is_detected_without_a_request() {
    let other = Upstream::echo().await;
    let address = crate::harness::refusing_address();
    let text = resources(&other.url()).replace("targets: [", &format!("targets: ['http://{address}', "));
    let cluster = Cluster::start(&text).await;
    let away =
        || cluster.gateway.targets().iter().filter_map(|target| target.away).map(|(why, _)| why).collect::<Vec<_>>();
    let mut client = Client::connect(cluster.address()).await;
    soon("a request finds out", async {
        while away() != ["connect-refused"] {
            assert_eq!(client.get("/open/x", "").await.status, 200);
        }
    })
    .await;
    let _back = TcpListener::bind(address).await.unwrap();
    until("it is back without a request", || away().is_empty()).await;
}

#[tokio::test]
async fn removing_a_failing_health_check_brings_the_target_back() {
    let (sick, _) = moody(Arc::new(500.into())).await;
    let unchecked = resources(&sick.url());
    let checked = unchecked.replace("targets: [", "health: { path: /healthz, interval: 100ms }, targets: [");
    let mut cluster = Cluster::start(&checked).await;
    until("the check fails", || cluster.gateway.targets()[0].away.is_some()).await;
    cluster.apply(&unchecked).await;
    assert_eq!(cluster.gateway.targets()[0].away, None);
}

#[tokio::test]
async fn an_added_health_check_covers_a_target_that_has_recovered_before() {
    let url = dead();
    let unchecked = resources(&url);
    let mut cluster = Cluster::start(&unchecked).await;
    assert_eq!(ask(cluster.address(), get("/open/x", "")).await.problem(), "503 upstream-unavailable");
    let back = TcpListener::bind(url.trim_start_matches("http://")).await.unwrap();
    until("it is back", || cluster.gateway.targets()[0].away.is_none()).await;
    drop(back);
    cluster.apply(&unchecked.replace("targets: [", "health: { path: /healthz, interval: 100ms }, targets: [")).await;
    until("the check fails", || cluster.gateway.targets()[0].away.is_some()).await;
}

#[tokio::test]
async fn idempotent_requests_are_retried_when_a_target_dies() {
    // This target accepts every request and closes without a response, like a process that is killed.
    let dying = rude(|_, mut stream| async move {
        read_head(&mut stream).await;
    })
    .await;
    let other = Upstream::echo().await;
    let text = resources(&other.url()).replace("targets: [", &format!("targets: ['{dying}', "));
    let cluster = Cluster::start(&text).await;
    let mut client = Client::connect(cluster.address()).await;
    let mut away = std::collections::BTreeSet::new();
    for _ in 0..50 {
        assert_eq!(client.get("/open/x", "").await.status, 200);
        // The target accepts connections, so a probe brings it back after 500 ms, possibly before the last request.
        away.extend(cluster.gateway.targets().into_iter().filter_map(|one| one.away.map(|(why, _)| (one.target, why))));
    }
    assert_eq!(away.iter().map(|(_, why)| *why).collect::<Vec<_>>(), ["closed-without-answer"]);
    let cluster = Cluster::start(&resources(&dying).replace("{ targets", "{ retries: 0, targets")).await;
    assert_eq!(ask(cluster.address(), get("/open/x", "")).await.problem(), "502 upstream-unavailable");
}

#[tokio::test]
async fn retries_cannot_multiply_the_load_of_an_upstream_that_fails() {
    let asked = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&asked);
    let url = rude(move |_, mut stream| {
        let counted = Arc::clone(&counted);
        async move {
            counted.fetch_add(usize::from(read_head(&mut stream).await), Ordering::SeqCst);
        }
    })
    .await;
    let with = GatewayOptions { workers: 1, ..settings() };
    let cluster = Cluster::start_with(with, &resources(&url).replace("{ targets", "{ retries: 5, targets")).await;
    let mut client = Client::connect(cluster.address()).await;
    // Requests that are never resent take nothing from the budget.
    for _ in 0..50 {
        let post = Request::post("/open/x").body(full("")).unwrap();
        assert_eq!(client.ask(post).await.problem(), "502 upstream-unavailable");
    }
    assert_eq!(asked.swap(0, Ordering::SeqCst), 50);
    const REQUESTS: usize = 400;
    for _ in 0..REQUESTS {
        assert_eq!(client.get("/open/x", "").await.problem(), "502 upstream-unavailable");
    }
    // The budget starts with 100 retries. After that, every fifth request may be retried.
    let asked = asked.load(Ordering::SeqCst);
    assert!((REQUESTS + 100 + REQUESTS / 6..=REQUESTS + 100 + REQUESTS / 4 + 5).contains(&asked), "{asked}");
}

#[tokio::test]
async fn hash_balancing_keeps_callers_on_their_target() {
    let (one, other) = (Upstream::echo().await, Upstream::echo().await);
    let text = resources(&one.url()).replace(
        "{ targets: [",
        &format!("{{ host: target, balance: 'hash:header:X-Tenant', targets: ['{}', ", other.url()),
    );
    let cluster = Cluster::start(&text).await;
    let mut client = Client::connect(cluster.address()).await;
    let mut seen = std::collections::HashMap::new();
    for number in 0..60 {
        let tenant = format!("t{}", number % 20);
        let request = Request::get("/open/x").header("x-tenant", &tenant).body(full("")).unwrap();
        let host = client.ask(request).await.received("host").unwrap();
        assert_eq!(*seen.entry(tenant).or_insert_with(|| host.clone()), host);
    }
    assert_eq!(seen.values().collect::<std::collections::HashSet<_>>().len(), 2, "both have callers");
}

#[tokio::test]
async fn round_robin_alternates_between_targets() {
    let (one, other) = (Upstream::echo().await, Upstream::echo().await);
    let text = resources(&one.url())
        .replace("{ targets: [", &format!("{{ host: target, balance: round-robin, targets: ['{}', ", other.url()));
    let with = GatewayOptions { workers: 1, ..settings() };
    let cluster = Cluster::start_with(with, &text).await;
    let mut client = Client::connect(cluster.address()).await;
    let mut hosts = Vec::new();
    for _ in 0..6 {
        hosts.push(client.get("/open/x", "").await.received("host").unwrap());
    }
    assert_eq!(hosts[0], hosts[2]);
    assert_eq!(hosts[1], hosts[3]);
    assert_ne!(hosts[0], hosts[1]);
    assert_eq!(one.accepted.load(Ordering::SeqCst) + other.accepted.load(Ordering::SeqCst), 2);
}

#[tokio::test]
async fn an_upstream_that_does_not_answer_times_out() {
    let upstream = Upstream::start(|_| pending::<Response<AnyBody>>()).await;
    let text = resources(&upstream.url()).replace("open: {", "open: { response_timeout: 100ms,");
    let cluster = Cluster::start(&text).await;
    let reply = ask(cluster.address(), get("/open/x", "")).await;
    assert_eq!(reply.problem(), "504 upstream-timeout");
    let request = Request::post("/open/x").body(full("sent whole")).unwrap();
    assert_eq!(ask(cluster.address(), request).await.problem(), "504 upstream-timeout");
}

#[tokio::test]
async fn a_stalled_response_is_aborted_after_the_idle_timeout() {
    let upstream = Upstream::start(|_| async {
        let body = http_body_util::StreamBody::new(tokio_stream::StreamExt::chain(
            tokio_stream::once(Ok::<_, Box<dyn std::error::Error + Send + Sync>>(hyper::body::Frame::data(
                "some".into(),
            ))),
            tokio_stream::pending(),
        ));
        Response::new(http_body_util::BodyExt::boxed(body))
    })
    .await;
    let text = resources(&upstream.url()).replace("{ targets", "{ idle_timeout: 100ms, targets");
    let cluster = Cluster::start(&text).await;
    let mut client = Client::connect(cluster.address()).await;
    let response = client.send(get("/open/x", "")).await.unwrap();
    assert_eq!(response.status(), 200);
    let whole = soon("the end", http_body_util::BodyExt::collect(response.into_body())).await;
    assert!(whole.is_err(), "an answer that is not whole must not look so");
}

#[tokio::test]
async fn a_connection_is_closed_at_its_maximum_age_under_steady_traffic() {
    let upstream = Upstream::echo().await;
    let text = resources(&upstream.url()).replace("{ targets", "{ connection_age_max: 100ms, targets");
    let mut with = settings();
    with.workers = 1;
    let cluster = Cluster::start_with(with, &text).await;
    let mut client = Client::connect(cluster.address()).await;
    soon("three connections", async {
        while upstream.accepted.load(Ordering::SeqCst) < 3 {
            assert_eq!(client.get("/open/x", "").await.status, 200);
        }
    })
    .await;
}

/// A raw TCP upstream that runs `act` on each connection.
async fn rude<F, R>(act: F) -> String
where
    F: Fn(usize, tokio::net::TcpStream) -> R + Send + 'static,
    R: Future<Output = ()> + Send + 'static,
{
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        let mut number = 0;
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(act(number, stream));
            number += 1;
        }
    });
    format!("http://{address}")
}

async fn read_head(stream: &mut tokio::net::TcpStream) -> bool {
    let mut head = Vec::new();
    while !head.windows(4).any(|window| window == b"\r\n\r\n") {
        if stream.read_buf(&mut head).await.unwrap_or(0) == 0 {
            return false;
        }
    }
    true
}

#[tokio::test]
async fn a_response_arrives_although_the_upstream_does_not_read_the_body() {
    let url = rude(|_, mut stream| async move {
        read_head(&mut stream).await;
        // Closing with unread bytes resets the connection.
        let _ = stream.write_all(b"HTTP/1.1 413 Too Large\r\nconnection: close\r\ncontent-length: 3\r\n\r\nbig").await;
    })
    .await;
    let cluster = Cluster::start(&resources(&url)).await;
    for _ in 0..30 {
        let request = Request::post("/open/x").body(full(vec![b'x'; 2_000_000])).unwrap();
        let reply = ask(cluster.address(), request).await;
        assert_eq!((reply.status.as_u16(), &reply.body[..]), (413, &b"big"[..]));
    }
}

#[tokio::test]
async fn an_upstream_that_hangs_up_is_a_bad_gateway() {
    let url = rude(|_, mut stream| async move {
        read_head(&mut stream).await;
    })
    .await;
    let cluster = Cluster::start(&resources(&url)).await;
    assert_eq!(ask(cluster.address(), get("/open/x", "")).await.problem(), "502 upstream-unavailable");
    let url = rude(|_, mut stream| async move {
        read_head(&mut stream).await;
        let _ = stream.write_all(b"nonsense\r\n\r\n").await;
    })
    .await;
    let cluster = Cluster::start(&resources(&url)).await;
    assert_eq!(ask(cluster.address(), get("/open/x", "")).await.problem(), "502 upstream-unavailable");
}

#[tokio::test]
async fn a_request_on_a_closed_pooled_connection_is_retried() {
    // Every connection serves one response without `connection: close`, and closes on the next request.
    let url = rude(|_, mut stream| async move {
        if read_head(&mut stream).await {
            let _ = stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok").await;
            read_head(&mut stream).await;
        }
    })
    .await;
    let cluster = Cluster::start(&resources(&url)).await;
    let mut client = Client::connect(cluster.address()).await;
    for _ in 0..10 {
        assert_eq!(client.get("/open/x", "").await.body, "ok");
    }
    // A non-idempotent request is never sent twice.
    let post = || Request::post("/open/x").body(full("pay")).unwrap();
    let mut seen = Vec::new();
    for _ in 0..4 {
        seen.push(client.ask(post()).await.status.as_u16());
    }
    assert!(seen.iter().all(|status| matches!(status, 200 | 502)), "{seen:?}");
    assert!(seen.contains(&502), "a retry on a new connection would always succeed: {seen:?}");
}

#[tokio::test]
async fn hop_by_hop_response_headers_are_removed() {
    let url = rude(|_, mut stream| async move {
        read_head(&mut stream).await;
        let answer = b"HTTP/1.1 200 OK\r\nconnection: x-hop, close\r\nx-hop: 1\r\nkeep-alive: timeout=5\r\nx-quorate-node: 99\r\nx-kept: 1\r\ntransfer-encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n";
        let _ = stream.write_all(answer).await;
    })
    .await;
    let cluster = Cluster::start(&resources(&url)).await;
    let mut client = Client::connect(cluster.address()).await;
    for _ in 0..3 {
        let reply = client.get("/open/x", "").await;
        assert_eq!(reply.body, "ok");
        assert_eq!(reply.headers["x-kept"], "1");
        assert_eq!(reply.headers["x-quorate-node"], "7");
        for gone in ["x-hop", "keep-alive", "connection"] {
            assert!(!reply.headers.contains_key(gone), "{gone}");
        }
    }
}

#[tokio::test]
async fn connections_to_an_upstream_are_bounded() {
    // A semaphore keeps both permits, even if neither request has reached its handler yet.
    let go_on = Arc::new(tokio::sync::Semaphore::new(0));
    let wait = go_on.clone();
    let upstream = Upstream::start(move |_| {
        let wait = wait.clone();
        async move {
            wait.acquire().await.unwrap().forget();
            Response::new(full("ok"))
        }
    })
    .await;
    let mut with = settings();
    with.workers = 1;
    let text = resources(&upstream.url()).replace("{ targets", "{ connections_max: 2, targets");
    let cluster = Cluster::start_with(with, &text).await;
    let address = cluster.address();
    let busy: Vec<_> = (0..2).map(|_| tokio::spawn(ask(address, get("/open/x", "")))).collect();
    until("both connections", || upstream.accepted.load(Ordering::SeqCst) == 2).await;
    let gateway = cluster.gateway.clone();
    until("both requests", || gateway.status().in_flight == 2).await;
    assert_eq!(ask(address, get("/open/x", "")).await.problem(), "503 overloaded");
    go_on.add_permits(2);
    for one in busy {
        assert_eq!(soon("an answer", one).await.unwrap().status, 200);
    }
}

/// Permission to write routes must not give access to the instance credentials of a cloud's metadata service. This
/// address is unroutable: without the check, connecting would fail for another reason, and no packet leaves the
/// machine.
#[tokio::test]
async fn link_local_targets_are_rejected() {
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("access.log");
    let with = GatewayOptions { access_log: AccessLogTarget::File(log.clone()), ..settings() };
    let cluster = Cluster::start_with(with, &resources("http://[fe80::1]")).await;
    assert_eq!(ask(cluster.address(), get("/open/x", "")).await.problem(), "503 upstream-unavailable");
    cluster.gateway.drain(PATIENCE).await;
    let line = std::fs::read_to_string(log).unwrap();
    assert!(line.contains("\"reason\":\"link-local-target\""), "{line}");
}

#[tokio::test]
async fn title_case_headers_are_sent_to_the_upstream_if_configured() {
    let (seen, mut heads) = tokio::sync::mpsc::channel(4);
    let upstream = rude(move |_, mut stream| {
        let seen = seen.clone();
        async move {
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                stream.read_buf(&mut head).await.unwrap();
            }
            seen.send(String::from_utf8(head).unwrap()).await.unwrap();
            stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n").await.unwrap();
        }
    })
    .await;
    let text = resources(&upstream).replace("targets:", "title_case_headers: true, targets:");
    let cluster = Cluster::start(&text).await;
    assert_eq!(ask(cluster.address(), get("/open/x", "")).await.status, 200);
    let head = heads.recv().await.unwrap();
    assert!(head.contains("\r\nHost: ") && head.contains("\r\nX-Request-Id: "), "{head}");
}

#[tokio::test]
async fn the_total_timeout_ends_the_retries() {
    let first = Upstream::start(|_| pending()).await;
    let second = Upstream::echo().await;
    let fields = format!("total_timeout: 100ms, backup_targets: ['{}'], targets:", second.url());
    let cluster = Cluster::start(&resources(&first.url()).replace("targets:", &fields)).await;
    assert_eq!(ask(cluster.address(), get("/open/x", "")).await.status, 504);
    assert_eq!(second.accepted.load(Ordering::SeqCst), 0);
}

#[tokio::test]
async fn the_total_timeout_ends_a_body_that_keeps_coming() {
    let upstream = rude(|_, mut stream| async move {
        stream.read_buf(&mut Vec::new()).await.unwrap();
        let mut written = stream.write_all(b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n").await;
        while written.is_ok() {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
            written = stream.write_all(b"1\r\nx\r\n").await;
        }
    })
    .await;
    let cluster = Cluster::start(&resources(&upstream).replace("targets:", "total_timeout: 300ms, targets:")).await;
    let text = raw(cluster.address(), b"GET /open/x HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n").await;
    assert!(!text.ends_with("\r\n0\r\n\r\n"), "{text}");
}

#[tokio::test]
async fn the_total_timeout_ends_a_download_whose_data_is_always_ready() {
    let upstream = rude(|_, mut stream| async move {
        stream.read_buf(&mut Vec::new()).await.unwrap();
        let mut written = stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 1000000000000\r\n\r\n").await;
        let chunk = vec![b'x'; 1 << 20];
        while written.is_ok() {
            written = stream.write_all(&chunk).await;
        }
    })
    .await;
    let cluster = Cluster::start(&resources(&upstream).replace("targets:", "total_timeout: 300ms, targets:")).await;
    let mut stream = tokio::net::TcpStream::connect(cluster.address()).await.unwrap();
    stream.write_all(b"GET /open/x HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n").await.unwrap();
    let mut buffer = vec![0; 1 << 16];
    let download = async {
        while stream.read(&mut buffer).await.is_ok_and(|bytes| bytes > 0) {
            tokio::time::sleep(std::time::Duration::from_millis(2)).await;
        }
    };
    soon("the end of the download", download).await;
}
