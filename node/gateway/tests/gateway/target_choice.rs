//! Retries, backup targets, the port of health checks and affinity by cookie: which target serves a request.

use crate::harness::*;
use gateway::GatewayOptions;
use http::{Request, Response};
use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicU16, AtomicUsize, Ordering},
    },
};

/// A gateway with a target for each status, and the count of their requests. A target's body is its number, and one with
/// the status 0 refuses connections. One with the status 1 closes them without a response.
async fn scene(statuses: &[u16], options: &str) -> (Cluster, Arc<AtomicUsize>) {
    let (mut targets, count) = (Vec::new(), Arc::new(AtomicUsize::new(0)));
    for (number, status) in statuses.iter().copied().enumerate() {
        let count = Arc::clone(&count);
        let upstream = Upstream::start(move |_| {
            count.fetch_add(1, Ordering::SeqCst);
            std::future::ready(Response::builder().status(status).body(full(number.to_string())).unwrap())
        });
        targets.push(match status {
            0 => format!("http://{}", refusing_address()),
            1 => closing_target().await,
            _ => upstream.await.url(),
        });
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

async fn closing_target() -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            stream.readable().await.unwrap();
        }
    });
    url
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

/// A gateway whose upstream has these fields.
async fn gateway_for(upstream: &str) -> Cluster {
    Cluster::start_with(GatewayOptions { workers: 1, ..settings() }, &file_for(upstream)).await
}

fn file_for(upstream: &str) -> String {
    format!(
        "upstreams: {{ u: {{ connect_timeout: 30s, {upstream} }} }}
routes:
  all: {{ paths: ['/{{*rest}}'], upstream: u, authenticate: [none] }}
  slow: {{ paths: [/slow], upstream: u, authenticate: [none], response_timeout: 4s }}"
    )
}

/// A target whose body is its name, and whose status the test can change.
async fn named_target(name: &'static str) -> (Upstream, Arc<AtomicU16>) {
    let status = Arc::new(AtomicU16::new(200));
    let current = Arc::clone(&status);
    let respond = move |_| {
        std::future::ready(Response::builder().status(current.load(Ordering::SeqCst)).body(full(name)).unwrap())
    };
    (Upstream::start(respond).await, status)
}

/// A target that never responds to `/slow`, and the count of those requests.
async fn hanging_target() -> (Upstream, Arc<AtomicUsize>) {
    let count = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&count);
    let upstream = Upstream::start(move |request| {
        let counter = Arc::clone(&counter);
        async move {
            if request.uri() == "/slow" {
                counter.fetch_add(1, Ordering::SeqCst);
                std::future::pending::<()>().await;
            }
            Response::new(full("main"))
        }
    });
    (upstream.await, count)
}

async fn is_served_by(cluster: &Cluster, name: &str) -> bool {
    ask(cluster.address(), get("/", "")).await.body == name
}

#[tokio::test]
async fn a_backup_target_serves_only_while_the_check_on_another_port_fails() {
    let ((main, _), (backup, _)) = (named_target("main").await, named_target("backup").await);
    let (management, verdict) = named_target("management").await;
    // The backup target is checked at the same port, so it needs another address.
    let checked = tokio::net::TcpListener::bind(("127.0.0.2", management.address.port())).await.unwrap();
    let relay = tokio::net::TcpListener::bind("127.0.0.2:0").await.unwrap();
    let relayed = relay.local_addr().unwrap();
    for listener in [checked, relay] {
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut other = tokio::net::TcpStream::connect(backup.address).await.unwrap();
                tokio::spawn(async move { tokio::io::copy_bidirectional(&mut stream, &mut other).await });
            }
        });
    }
    let cluster = gateway_for(&format!(
        "targets: ['{}'], backup_targets: ['http://{relayed}'], health: {{ path: /, port: {}, interval: 100ms, timeout: 30s }}",
        main.url(),
        management.address.port()
    ))
    .await;
    for (status, name) in [(200, "main"), (503, "backup"), (200, "main")] {
        verdict.store(status, Ordering::SeqCst);
        soon(name, async { while !is_served_by(&cluster, name).await {} }).await;
        for _ in 0..10 {
            assert!(is_served_by(&cluster, name).await, "{name}");
        }
    }
}

#[tokio::test]
async fn a_backup_target_takes_the_requests_that_no_target_accepts() {
    let ((main, _), (backup, _)) = (named_target("main").await, named_target("backup").await);
    let refusing = format!("http://{}", refusing_address());
    for balance in ["least-busy", "round-robin", "'hash:ip'"] {
        for (targets, name) in [(vec![refusing.clone()], "backup"), (vec![refusing.clone(), main.url()], "main")] {
            let fields = format!("targets: {targets:?}, backup_targets: ['{}'], balance: {balance}", backup.url());
            let cluster = gateway_for(&fields).await;
            for _ in 0..4 {
                assert_eq!(ask(cluster.address(), Request::post("/").body(full("a")).unwrap()).await.body, name);
            }
        }
    }
}

#[tokio::test]
async fn after_a_timeout_only_a_repeatable_request_goes_to_another_target() {
    let (other, _) = named_target("other").await;
    let backup = format!("backup_targets: ['{}']", other.url());
    let cases = [
        ("GET", backup.clone(), 200),
        ("GET", format!("{backup}, requests_max: 1"), 200),
        ("POST", backup.clone(), 504),
        ("GET", format!("{backup}, retries: 0"), 504),
        ("GET", String::new(), 504),
    ];
    let runs = cases.map(async |(method, fields, status)| {
        let (hanging, count) = hanging_target().await;
        let cluster = gateway_for(&format!("targets: ['{}'], {fields}", hanging.url())).await;
        assert!(is_served_by(&cluster, "main").await);
        let reply =
            ask(cluster.address(), Request::builder().method(method).uri("/slow").body(full("")).unwrap()).await;
        assert_eq!((reply.status.as_u16(), count.load(Ordering::SeqCst)), (status, 1), "{method} {fields}");
    });
    futures::future::join_all(runs).await;
}

#[tokio::test]
async fn a_slow_route_costs_its_neighbours_neither_their_target_nor_their_connection() {
    let ((main, count), (backup, _)) = (hanging_target().await, named_target("backup").await);
    let cluster =
        gateway_for(&format!("targets: ['{}'], backup_targets: ['{}'], retries: 0", main.url(), backup.url())).await;
    // More timeouts than eject a target that responds to nothing.
    let slow = futures::future::join_all((0..6).map(|_| ask(cluster.address(), get("/slow", ""))));
    let neighbour = async {
        until("the slow requests have arrived", || count.load(Ordering::SeqCst) == 6).await;
        assert!(is_served_by(&cluster, "main").await);
    };
    let (replies, ()) = tokio::join!(slow, neighbour);
    assert!(replies.iter().all(|reply| reply.status == 504));
    assert!(is_served_by(&cluster, "main").await);
    assert_eq!(main.accepted.load(Ordering::SeqCst), 7);
}

#[tokio::test]
async fn a_response_on_any_worker_keeps_a_slow_route_from_ejecting_its_target() {
    let (backup, _) = named_target("backup").await;
    let runs = [format!("backup_targets: ['{}']", backup.url()), String::new()].map(async |fields| {
        let (main, count) = hanging_target().await;
        let cluster = Cluster::start(&file_for(&format!("targets: ['{}'], retries: 0, {fields}", main.url()))).await;
        // The kernel gives each of the two workers at least five of these.
        let slow = futures::future::join_all((0..50).map(|_| ask(cluster.address(), get("/slow", ""))));
        let neighbour = async {
            until("the slow requests have arrived", || count.load(Ordering::SeqCst) == 50).await;
            assert!(is_served_by(&cluster, "main").await);
        };
        assert!(tokio::join!(slow, neighbour).0.iter().all(|reply| reply.status == 504));
        assert!(cluster.gateway.targets().iter().all(|target| target.away.is_none()), "{fields}");
    });
    futures::future::join_all(runs).await;
}

#[tokio::test]
async fn a_timeout_moves_no_request_that_a_cookie_has_placed() {
    let (other, _) = named_target("other").await;
    let runs = [("quorate-sid=7", 504), ("sid=a", 504), ("a=1", 200)].map(async |(cookie, status)| {
        let main = hanging_target().await.0.url();
        let fields = format!("targets: ['{main}'], backup_targets: ['{}'], balance: 'hash:cookie:sid'", other.url());
        let request = Request::get("/slow").header("cookie", cookie).body(full("")).unwrap();
        let cluster = gateway_for(&fields).await;
        assert_eq!(ask(cluster.address(), request).await.status, status, "{cookie}");
    });
    futures::future::join_all(runs).await;
}

#[tokio::test]
async fn the_timeouts_of_a_session_leave_its_target_to_the_health_check() {
    let main = hanging_target().await.0.url();
    let cluster =
        gateway_for(&format!("targets: ['{main}'], balance: 'hash:cookie:sid', health: {{ path: /, interval: 1h }}"))
            .await;
    let slow = |_| ask(cluster.address(), Request::get("/slow").header("cookie", "sid=a").body(full("")).unwrap());
    assert!(futures::future::join_all((0..6).map(slow)).await.iter().all(|reply| reply.status == 504));
    assert!(cluster.gateway.targets().iter().all(|target| target.away.is_none()));
}

#[tokio::test]
async fn a_timeout_closes_the_connections_that_were_idle_meanwhile() {
    let barrier = Arc::new(tokio::sync::Barrier::new(3));
    let upstream = Upstream::start(move |request| {
        let barrier = Arc::clone(&barrier);
        async move {
            match request.uri().path() {
                "/together" => _ = barrier.wait().await,
                "/slow" => std::future::pending().await,
                _ => {}
            }
            Response::new(full("main"))
        }
    })
    .await;
    let cluster = gateway_for(&format!("targets: ['{}']", upstream.url())).await;
    futures::future::join_all((0..3).map(|_| ask(cluster.address(), get("/together", "")))).await;
    assert_eq!(ask(cluster.address(), get("/slow", "")).await.status, 504);
    assert!(is_served_by(&cluster, "main").await);
    assert_eq!(upstream.accepted.load(Ordering::SeqCst), 4);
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
async fn the_hosts_of_a_cookie_domain_share_a_target() {
    let (cluster, _) = scene(&[200; 4], "balance: 'hash:cookie:sid', cookie_domain: example.com").await;
    let visit = async |host: &str, cookies: &str| {
        let request = Request::get("/").header("host", host).header("cookie", cookies);
        let reply = ask(cluster.address(), request.body(full("")).unwrap()).await;
        let set = reply.headers.get("set-cookie").map_or("", |cookie| cookie.to_str().unwrap());
        (reply.body, set.split(';').next().unwrap().to_owned(), set.contains("; Domain=example.com"))
    };
    for earlier in 0..10 {
        // A cookie for one host keeps its target, and then yields to that of the domain.
        let (own, other) = (format!("quorate-sid={earlier}"), format!("quorate-sid={}", earlier + 1));
        let (target, shared, has_domain) = visit("WWW.example.com:8080", &own).await;
        assert!(has_domain);
        assert_eq!(visit("example.com", &format!("{other}; {shared}")).await, (target.clone(), String::new(), false));
        assert_eq!(visit("other.test", &own).await, (target, String::new(), false));
    }
    let (_, own, has_domain) = visit("badexample.com", "a=1").await;
    assert!(!own.is_empty() && !has_domain, "a browser would reject the cookie");
}

/// Every mix of three targets that serve, decline, close or refuse. New browsers try them in random orders.
#[tokio::test]
async fn no_mix_of_targets_hides_a_response_misleads_a_cookie_or_divides_the_cache() {
    let habits = [0, 1, 200, 404];
    let mixes = (0..64).map(|mix: usize| [mix / 16, mix / 4 % 4, mix % 4].map(|habit| habits[habit]));
    for (mix, retries) in mixes.filter(|mix| mix.is_sorted() && mix[2] > 1).flat_map(|mix| [(mix, 1), (mix, 2)]) {
        let (cluster, count) =
            scene(&mix, &format!("balance: 'hash:cookie:sid', retry_on: [404], retries: {retries}")).await;
        let visit = async |path: &str, cookie: &str| {
            let reply =
                ask(cluster.address(), Request::get(path).header("cookie", cookie).body(full("")).unwrap()).await;
            (reply, count.swap(0, Ordering::SeqCst))
        };
        let mut fetches = 1;
        for _ in 0..6 {
            let (first, responses) = visit("/", "a=1").await;
            assert_eq!(first.body.len() == 1, responses > 0, "{mix:?}: {first:?}");
            if first.status == 200 {
                let own = first.headers["set-cookie"].to_str().unwrap().split(';').next().unwrap();
                let (later, responses) = visit("/", own).await;
                assert_eq!((&later.body, responses), (&first.body, 1), "{mix:?}");
                assert_eq!(visit("/cached", own).await.1, std::mem::take(&mut fetches), "{mix:?}");
            }
        }
    }
}
