//! Targets whose health or addresses are not known yet.

use crate::harness::*;
use gateway::GatewayOptions;
use http::{Request, Response};
use std::{collections::BTreeSet, net::SocketAddr, time::Duration};
use tokio::{net::UdpSocket, sync::watch};

/// A target whose body is its name. Its checks wait until the test sets their status.
async fn target(name: &'static str, status: Option<u16>) -> (String, watch::Sender<Option<u16>>) {
    let (verdict, status) = watch::channel(status);
    let upstream = Upstream::start(move |request| {
        let mut status = status.clone();
        async move {
            let is_check = request.uri() == "/healthz";
            let status = if is_check { status.wait_for(Option::is_some).await.map_or(None, |it| *it) } else { None };
            Response::builder().status(status.unwrap_or(200)).body(full(name)).unwrap()
        }
    });
    (upstream.await.url(), verdict)
}

/// Each target is checked once within a test.
fn checked(targets: &[&String]) -> String {
    let health = "health: { path: /healthz, interval: 1h, timeout: 1h }";
    file(&format!("targets: {targets:?}, balance: round-robin, {health}"))
}

fn file(upstream: &str) -> String {
    format!(
        "upstreams: {{ u: {{ connect_timeout: 30s, {upstream} }} }}
routes: {{ all: {{ paths: ['/{{*rest}}'], upstream: u, authenticate: [none] }} }}"
    )
}

/// The names of the targets that serve a dozen requests.
async fn serving(cluster: &Cluster) -> String {
    let (mut client, mut names) = (Client::connect(cluster.address()).await, BTreeSet::new());
    for _ in 0..12 {
        let reply = client.ask(Request::post("/").body(full("a")).unwrap()).await;
        names.insert(String::from_utf8(reply.body.to_vec()).unwrap());
    }
    Vec::from_iter(names).join(" ")
}

fn ejected(cluster: &Cluster) -> usize {
    cluster.gateway.targets().iter().filter(|target| target.away.is_some()).count()
}

#[tokio::test]
async fn an_added_target_gets_requests_only_after_it_has_passed_a_check() {
    let ((old, _old), (good, of_good), (bad, of_bad)) =
        (target("old", Some(200)).await, target("good", None).await, target("bad", None).await);
    let mut cluster = Cluster::start(&checked(&[&old])).await;
    cluster.apply(&checked(&[&old, &good, &bad])).await;
    assert_eq!(serving(&cluster).await, "old");
    assert_eq!(cluster.gateway.targets().iter().filter(|target| target.is_unchecked).count(), 2);
    of_bad.send_replace(Some(503));
    of_good.send_replace(Some(200));
    until("the first failed check ejects", || ejected(&cluster) == 1).await;
    soon("the good target serves", async { while serving(&cluster).await == "old" {} }).await;
    assert_eq!(serving(&cluster).await, "good old");
}

#[tokio::test]
async fn an_added_target_does_not_wait_while_no_other_is_healthy() {
    let ((old, of_old), (new, _new)) = (target("old", None).await, target("new", None).await);
    let mut cluster = Cluster::start(&checked(&[&old])).await;
    cluster.apply(&checked(&[&old, &new])).await;
    of_old.send_replace(Some(503));
    until("the old target is ejected", || ejected(&cluster) == 1).await;
    assert_eq!(serving(&cluster).await, "new");
}

#[tokio::test]
async fn replacing_the_only_target_causes_no_failover() {
    let ((old, _old), (new, _new), (backup, _backup)) =
        (target("old", Some(200)).await, target("new", None).await, target("backup", Some(200)).await);
    let with = |main: &String| checked(&[main]).replace("balance", &format!("backup_targets: ['{backup}'], balance"));
    let mut cluster = Cluster::start(&with(&old)).await;
    cluster.apply(&with(&new)).await;
    assert_eq!(serving(&cluster).await, "new");
}

#[tokio::test]
async fn the_first_target_that_passes_does_not_get_all_requests() {
    let ((quick, _quick), (slow, _slow), (bad, _bad)) =
        (target("quick", Some(200)).await, target("slow", None).await, target("bad", Some(503)).await);
    let cluster = Cluster::start(&checked(&[&quick, &slow, &bad])).await;
    until("the first failed check ejects", || ejected(&cluster) == 1).await;
    assert_eq!(serving(&cluster).await, "quick slow");
}

/// A name server that responds only once the test says whether its names exist. They then have the address 127.0.0.1.
async fn name_server() -> (SocketAddr, watch::Sender<Option<bool>>) {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let (address, (verdict, mut exists)) = (socket.local_addr().unwrap(), watch::channel(None::<bool>));
    tokio::spawn(async move {
        let mut query = [0; 512];
        while let Ok((_, peer)) = socket.recv_from(&mut query).await {
            let Ok(exists) = exists.wait_for(Option::is_some).await.map(|it| *it == Some(true)) else { return };
            let end = 12 + query[12..].iter().position(|byte| *byte == 0).unwrap() + 5;
            let has_address = exists && query[end - 4..end - 2] == [0, 1];
            let code = if exists { 0x80 } else { 0x83 };
            let head = [query[0], query[1], 0x81, code, 0, 1, 0, u8::from(has_address), 0, 0, 0, 0];
            let record: &[u8] =
                if has_address { &[0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 127, 0, 0, 1] } else { &[] };
            socket.send_to(&[&head, &query[12..end], record].concat(), peer).await.unwrap();
        }
    });
    (address, verdict)
}

#[tokio::test]
async fn a_backup_target_waits_for_the_first_lookup() {
    for (exists, expected) in [(true, "main"), (false, "backup")] {
        let ((main, _main), (backup, _backup)) = (target("main", None).await, target("backup", Some(200)).await);
        let (dns, verdict) = name_server().await;
        let name = main.replace("http://127.0.0.1", "dns://main.test");
        let text = file(&format!(
            "targets: ['{name}'], backup_targets: ['{backup}'], health: {{ path: /healthz, timeout: 1h }}"
        ));
        let cluster = Cluster::start_with(GatewayOptions { dns_servers: vec![dns], ..settings() }, &text).await;
        let request = tokio::spawn(ask(cluster.address(), get("/", "")));
        until("the request has arrived", || cluster.gateway.status().in_flight == 1 || request.is_finished()).await;
        verdict.send_replace(Some(exists));
        let reply = tokio::time::timeout(Duration::from_secs(20), request).await.unwrap().unwrap();
        assert_eq!(reply.body, expected);
        assert_eq!(serving(&cluster).await, expected);
    }
}

/// Starts another gateway, whose first view has the cluster's resources.
fn restarted(cluster: &Cluster) -> gateway::GatewayHandle {
    gateway::start(settings(), 8, cluster.clock.clone(), cluster.gateway.published().0).unwrap()
}

#[tokio::test]
async fn a_starting_node_waits_for_its_first_checks_for_a_bounded_time() {
    let ((quick, _quick), (slow, of_slow)) = (target("quick", Some(200)).await, target("slow", None).await);
    let cluster = Cluster::start(&checked(&[&quick, &slow])).await;
    let began = std::time::Instant::now();
    let node = restarted(&cluster);
    until("the wait has ended", || node.knows_targets()).await;
    assert!(began.elapsed() >= Duration::from_secs(3));

    of_slow.send_replace(Some(503));
    let node = restarted(&cluster);
    until("the node is ready", || node.knows_targets()).await;
    assert_eq!(node.targets().iter().filter(|target| target.away.is_some()).count(), 1);
}
