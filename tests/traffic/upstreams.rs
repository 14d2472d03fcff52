//! Upstreams in a cluster: automatic rollback of traffic splits, and service discovery through a real DNS server.

mod servers;

use crate::shared::{ctl, dev};
use std::{
    collections::BTreeSet,
    fs,
    net::UdpSocket,
    path::Path,
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicU16, Ordering},
    },
};
use tests::{
    Client, Cluster, Upstream,
    client::{call, get},
    cluster::PATIENT,
    eventually,
    free_port::free_port,
    json::text,
    process::Process,
    programs,
    upstream::Reply,
};

/// The scenario that the tour of `quorate dev` shows.
#[test]
fn no_request_fails_when_a_new_upstream_release_dies() {
    let client = dev().client(1);
    let server = || {
        // On a busy machine, a node can be briefly isolated from the cluster.
        let answer = eventually("an answer of an upstream", || {
            let answer = client.send(get("/shop"));
            if answer.text().contains("isolated") { Err(answer.to_string()) } else { Ok(answer) }
        });
        text(&answer.ok().json(), "server").to_owned()
    };
    let mut seen = BTreeSet::new();
    while seen.len() < 2 {
        seen.insert(server());
    }
    assert_eq!(seen, ["echo".to_owned(), "echo-next".to_owned()].into());
    let next = Client::new(dev().ready().echo_next.as_ref().unwrap());
    assert_eq!(next.send(call("POST", "/die")).status, 200);
    eventually("the node skips the dead target", || {
        (0..20).for_each(|_| drop(server()));
        // Kill it again: on a busy machine it may recover before the node has sent it a request.
        let _ = next.try_send(call("POST", "/die"));
        let health = ctl().json(["upstreams", "health", "echo-next"]).to_string();
        if health.contains("passed_over") { Ok(()) } else { Err(health) }
    });
}

#[test]
#[ignore = "tools"]
fn failing_splits_roll_back_and_targets_follow_dns_changes() {
    let dns = free_port();
    let cluster = Cluster::start_with(3, &[PATIENT, ("QUORATE_GATEWAY_DNS_SERVERS", &format!("127.0.0.1:{dns}"))]);
    a_split_goes_back_once(&cluster);
    if let Some(dnsmasq) = programs::installed("dnsmasq") {
        names_are_followed(&cluster, &dnsmasq, dns);
        standbys_and_last_addresses_are_used(&cluster, &dnsmasq, dns);
    }
}

fn a_split_goes_back_once(cluster: &Cluster) {
    let status = Arc::new(AtomicU16::new(200));
    let said = Arc::clone(&status);
    let (old, new) =
        (Upstream::echo(), Upstream::with(move |_| Reply { status: said.load(Ordering::SeqCst), ..Reply::default() }));
    let resources = |weight: u32| {
        format!(
            "upstreams:
  old: {{ targets: ['{}'] }}
  new: {{ targets: ['{}'] }}
routes:
  shop: {{ paths: ['/shop'], split: {{ old: 50, new: {weight} }}, split_return: {{ to: old, errors: 10% }}, authenticate: [none] }}
",
            old.url(),
            new.url()
        )
    };
    cluster.ctl().apply(&resources(50));
    let clients: Vec<_> = (1..=3).map(|place| cluster.node(place).client()).collect();
    // Sends one request to each node, and counts those that reached the failing upstream.
    let ask = || clients.iter().filter(|client| client.send(get("/shop")).status == 500).count();
    let returns = || {
        let audit = cluster.ctl().json(["audit"]);
        let entries = audit.as_array().unwrap().iter().filter(|entry| text(entry, "action") == "split.return");
        entries.map(|entry| text(entry, "subject").to_owned()).collect::<Vec<_>>()
    };
    eventually("the new upstream gets requests", || {
        ask();
        if new.seen().len() > 20 { Ok(()) } else { Err(new.seen().len()) }
    });
    assert!(returns().is_empty());
    status.store(500, Ordering::SeqCst);
    eventually("the split is rolled back", || {
        // The leader judges the last minute. With one request per audit query, a slow CLI would starve it of samples.
        for _ in 0..10 {
            ask();
        }
        let returns = returns();
        if returns.len() == 1 { Ok(()) } else { Err(format!("{returns:?}")) }
    });
    assert!(returns()[0].contains("requests to new"), "{:?}", returns());
    eventually("every node applies the rollback", || {
        if (0..20).map(|_| ask()).sum::<usize>() == 0 { Ok(()) } else { Err("500") }
    });
    assert!(cluster.ctl().run(["routes", "list"]).stdout.contains("old (rolled back)"));
    let shown = cluster.ctl().json(["routes", "get", "shop"]);
    assert_eq!(shown["effective"]["spec"]["split"], serde_json::json!({ "new": 0, "old": 100 }));
    assert_eq!(shown["effective"]["spec"]["rollback"]["to"], "old");
    assert!(cluster.ctl().run_file("diff", &resources(50), &[]).to_string().contains("it was rolled back"));
    // Re-applying the same file must not send traffic to the failed upstream again.
    cluster.ctl().apply(&resources(50));
    assert_eq!((0..20).map(|_| ask()).sum::<usize>(), 0);
    status.store(200, Ordering::SeqCst);
    let before = new.seen().len();
    cluster.ctl().apply(&resources(60));
    eventually("a changed split sends requests to the new upstream again", || {
        ask();
        if new.seen().len() > before { Ok(()) } else { Err("no request") }
    });
    assert_eq!(returns().len(), 1);
}

/// Starts a DNS server with an SRV record for each of `servers`. The TTL is 1 s.
fn start(dnsmasq: &Path, folder: &Path, port: u16, servers: &[&Upstream]) -> Process {
    let mut records = "host-record=server.test,127.0.0.1,1\n".to_owned();
    for server in servers {
        records.push_str(&format!("srv-host=_http._tcp.orders.test,server.test,{}\n", port_of(server)));
    }
    start_with(dnsmasq, folder, port, &records)
}

fn start_with(dnsmasq: &Path, folder: &Path, port: u16, records: &str) -> Process {
    let file = folder.join("dnsmasq.conf");
    let settings = "listen-address=127.0.0.1\nbind-interfaces\nno-resolv\nno-hosts\nlocal-ttl=1\nlocal=/test/\nuser=root\npid-file=\n";
    fs::write(&file, format!("port={port}\n{settings}{records}")).unwrap();
    let mut command = Command::new(dnsmasq);
    command.arg("--keep-in-foreground").arg(format!("--conf-file={}", file.display()));
    Process::start(command, &folder.join("dnsmasq"))
}

fn port_of(server: &Upstream) -> String {
    server.url().rsplit(':').next().unwrap().to_owned()
}

fn names_are_followed(cluster: &Cluster, dnsmasq: &Path, port: u16) {
    let folder = tempfile::tempdir().unwrap();
    let (first, second) = (Upstream::echo(), Upstream::echo());
    let mut server = start(dnsmasq, folder.path(), port, &[&first]);
    eventually("the DNS server listens", || std::net::TcpStream::connect(("127.0.0.1", port)));
    cluster.ctl().apply(&format!(
        "upstreams:
  service: {{ targets: ['srv://_http._tcp.orders.test'] }}
  addresses: {{ targets: ['dns://server.test:{}'], host: target }}
routes:
  service: {{ paths: ['/service'], upstream: service, authenticate: [none] }}
  addresses: {{ paths: ['/addresses'], upstream: addresses, authenticate: [none] }}
",
        port_of(&first)
    ));
    let client = cluster.node(1).client();
    // The first request waits for the first DNS response.
    assert_eq!(client.send(get("/service")).status, 200);
    assert_eq!(client.send(get("/addresses")).status, 200);
    assert_eq!(first.seen().last().unwrap().headers["host"], format!("server.test:{}", port_of(&first)));

    let targets = || -> Vec<String> {
        let health = cluster.ctl().json(["upstreams", "health", "service"]);
        let nodes = |target: &serde_json::Value| target["nodes"].as_array().map_or(0, Vec::len);
        let seen_by_all = health.as_array().unwrap().iter().filter(|target| nodes(target) == 3);
        seen_by_all.map(|target| text(target, "target").to_owned()).collect()
    };
    let until = |what: &str, wanted: &[String]| {
        eventually(what, || if targets() == wanted { Ok(()) } else { Err(format!("{:?}", targets())) });
    };
    until("every node has resolved the service", &[first.url()]);
    server.kill();
    server = start(dnsmasq, folder.path(), port, &[&second]);
    until("the service has moved", &[second.url()]);
    assert_eq!((client.send(get("/service")).status, second.seen().len()), (200, 1));

    server.kill();
    eventually("the metrics count a failed DNS query", || {
        let metrics = cluster.node(1).ops().send(get("/metrics")).ok().text();
        if metrics.contains("quorate_dns_failures_total{") { Ok(()) } else { Err(metrics) }
    });
    assert_eq!(client.send(get("/service")).status, 200);
    let _server = start(dnsmasq, folder.path(), port, &[&first, &second]);
    let mut both = vec![first.url(), second.url()];
    both.sort();
    until("every node has resolved both targets", &both);
}

/// Starts a DNS server that responds to A queries with SERVFAIL, and to others with no records. Returns its port.
fn failing_dns() -> u16 {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let port = socket.local_addr().unwrap().port();
    std::thread::spawn(move || {
        let mut message = [0; 1500];
        while let Ok((length, from)) = socket.recv_from(&mut message) {
            let name_end = 12 + message[12..].iter().position(|byte| *byte == 0).unwrap();
            let is_a = message[name_end + 1..name_end + 3] == [0, 1];
            message[2] |= 0x80;
            message[3] = if is_a { 0x82 } else { 0x80 };
            let _ = socket.send_to(&message[..length], from);
        }
    });
    port
}

fn standbys_and_last_addresses_are_used(cluster: &Cluster, dnsmasq: &Path, port: u16) {
    let folder = tempfile::tempdir().unwrap();
    let status = Arc::new(AtomicU16::new(200));
    let said = Arc::clone(&status);
    let primary = Upstream::with(move |_| Reply { status: said.load(Ordering::SeqCst), ..Reply::default() });
    let standby = Upstream::with(|_| Reply { status: 202, ..Reply::default() });
    let serve = |primary_host: &str| {
        let records = format!(
            "host-record=standby.test,127.0.0.1,1\n{primary_host}\n\
             srv-host=_http._tcp.tiers.test,primary.test,{},10\nsrv-host=_http._tcp.tiers.test,standby.test,{},20\n",
            port_of(&primary),
            port_of(&standby)
        );
        start_with(dnsmasq, folder.path(), port, &records)
    };
    let mut server = serve("host-record=primary.test,127.0.0.1,1");
    eventually("the DNS server listens", || std::net::TcpStream::connect(("127.0.0.1", port)));
    cluster.ctl().apply(
        "upstreams: { tiers: { targets: ['srv://_http._tcp.tiers.test'], health: { path: /, interval: 100ms } } }
routes: { tiers: { paths: ['/tiers'], upstream: tiers, authenticate: [none] } }",
    );
    let client = cluster.node(1).client();
    let until = |what: &str, wanted: u16| {
        eventually(what, || {
            let seen: Vec<_> = (0..10).map(|_| client.send(get("/tiers")).status).collect();
            if seen.iter().all(|status| *status == wanted) { Ok(()) } else { Err(format!("{seen:?}")) }
        });
    };
    until("only the primary gets requests", 200);
    status.store(500, Ordering::SeqCst);
    until("the standby takes over", 202);
    status.store(200, Ordering::SeqCst);
    until("the primary is back", 200);

    let failures = || {
        let metrics = cluster.node(1).ops().send(get("/metrics")).ok().text();
        let line = metrics.lines().find(|line| line.starts_with("quorate_dns_failures_total{name=\"_http._tcp.tiers"));
        line.map_or(0, |line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap())
    };
    server.kill();
    server = serve(&format!("server=/primary.test/127.0.0.1#{}", failing_dns()));
    // One failure may stem from the restart.
    let before = failures();
    eventually("SERVFAIL is counted", || if failures() >= before + 2 { Ok(()) } else { Err(failures()) });
    assert_eq!(client.send(get("/tiers")).status, 200, "the primary keeps its address");
    server.kill();
    let _server = serve("");
    until("a host that does not exist is dropped", 202);
}
