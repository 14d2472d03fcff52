//! The locally installed HAProxy and nginx, with the shipped configurations, in front of a real cluster. A node failure
//! must not be visible to clients.

use std::{process::Command, thread, time::Duration};
use tests::{
    Client, Cluster, Upstream,
    balancer::Balancer,
    client::{call, get},
    cluster::PATIENT,
    eventually,
    json::text,
    load::Load,
    own_network::is_in_own_network,
    partition::Links,
    streams::{Backend, Talker},
    upstream::Reply,
};

/// Kills the leader under steady load through the balancer, restarts it, and stops another node gracefully.
fn no_request_fails(cluster: &mut Cluster, balancer: &Balancer) {
    let made = cluster.ctl().json(["keys", "create", "--consumer", "acme"]);
    let key = text(&made, "key").to_owned();
    let client = Client::new(&balancer.address);
    eventually("the balancer has found the nodes", || {
        let answer = client.try_send(get("/guarded/x").key(&key))?;
        if answer.status == 200 { Ok(()) } else { Err(answer.to_string()) }
    });
    let load = Load::start(4, |_| {
        let (client, key) = (client.clone(), key.clone());
        let mut connection = None;
        move || {
            let mut open = match connection.take() {
                Some(open) => open,
                None => client.connect()?,
            };
            let answer = open.try_send(get("/guarded/x").key(&key))?;
            // A balancer may close an idle or used connection after any answer; that is no failure.
            let closes = answer.header("connection").is_some_and(|value| value.eq_ignore_ascii_case("close"));
            if !closes {
                connection = Some(open);
            }
            if answer.status == 200 { Ok(()) } else { Err(answer.to_string()) }
        }
    });
    load.wait_for_more(100);
    let leader = cluster.leader();
    cluster.node_mut(leader).kill();
    load.wait_for_more(300);
    let made = cluster.ctl().json_soon(&["keys", "create", "--consumer", "acme"]);
    let answer = client.send(get("/guarded/x").key(text(&made, "key")));
    assert_eq!(answer.status, 200, "{answer}");
    cluster.node_mut(leader).run();
    cluster.node_mut(leader).wait_ready();
    load.wait_for_more(300);
    let other = leader % 3 + 1;
    assert_eq!(cluster.node_mut(other).stop(), Some(0));
    load.wait_for_more(300);
    let report = load.stop();
    assert!(report.failures.is_empty(), "{} answered, these failed: {:#?}", report.done, report.failures);
}

#[test]
#[ignore = "tools"]
fn no_request_fails_behind_haproxy_when_nodes_are_killed_or_stopped() {
    let upstream = Upstream::echo();
    let mut cluster = Cluster::start_with(3, &[PATIENT]);
    let Some(balancer) = Balancer::haproxy(&cluster.nodes) else { return };
    cluster.apply_example(&upstream.url());
    no_request_fails(&mut cluster, &balancer);
}

/// Each request takes longer than HAProxy needs to detect a dead connection.
#[test]
#[ignore = "tools"]
fn haproxy_repeats_the_requests_of_a_vanished_machine_and_keeps_those_of_a_draining_node() {
    if !is_in_own_network() {
        return;
    }
    let upstream = Upstream::with(|seen| {
        let after = Duration::from_secs(if seen.target.ends_with("/slow") { 7 } else { 0 });
        Reply { after, ..Reply::default() }
    });
    let mut cluster = Cluster::start_with(3, &[PATIENT]);
    let Some(balancer) = Balancer::haproxy(&cluster.nodes) else { return };
    cluster.apply_example(&upstream.url());
    let client = Client::new(&balancer.address);
    let mut answered = 0;
    eventually("HAProxy uses every node", || {
        client.try_send(get("/open/x"))?;
        answered += 1;
        let unused = cluster.nodes.iter().find(|node| node.access_log().is_empty());
        unused.map_or(Ok(()), |node| Err(node.name.clone()))
    });
    // `leastconn` gives each node one request only if all are idle, and no two threads of HAProxy choose at once.
    eventually("HAProxy has ended those requests", || {
        let log = balancer.process.stdout();
        if log.matches("/open/x").count() >= answered { Ok(()) } else { Err(log) }
    });
    thread::scope(|scope| {
        let arrived = || upstream.seen().iter().filter(|seen| seen.target.ends_with("/slow")).count();
        let requests = [1, 2, 3].map(|sent| {
            let request = scope.spawn(|| client.try_send(get("/open/slow")));
            eventually("the request has arrived", || if arrived() == sent { Ok(()) } else { Err(arrived()) });
            request
        });
        for address in [&cluster.node(2).gateway, &cluster.node(2).ops] {
            let port = address.rsplit(':').next().unwrap();
            let rule = Command::new("ip").args(["rule", "add", "pref", "10", "sport", port, "blackhole"]).status();
            assert!(rule.unwrap().success());
        }
        assert_eq!(cluster.node_mut(3).stop(), Some(0));
        for request in requests {
            request.join().unwrap().unwrap().ok();
        }
        assert_eq!(arrived(), 4, "only the request of the vanished machine is repeated");
    });
}

/// A trial would have to outwait the balancer's timeout, so this reads the files. The other tests run them.
#[test]
fn the_balancers_wait_longer_than_any_timeout_of_the_gateway() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("slow.yaml");
    let is_accepted = |field: &str, time: &str| {
        std::fs::write(&file, format!("upstreams: {{ a: {{ targets: ['http://127.0.0.1:9'], {field}: {time} }} }}"))
            .unwrap();
        tests::cluster::quorate(&["check", file.to_str().unwrap()]).code == 0
    };
    for (text, settings) in [
        (include_str!("../../deploy/haproxy/haproxy.cfg"), ["timeout server", "timeout tunnel"]),
        (include_str!("../../deploy/nginx/quorate.conf"), ["proxy_read_timeout", "proxy_send_timeout"]),
    ] {
        for setting in settings {
            let times = Vec::from_iter(text.lines().filter_map(|line| line.trim().strip_prefix(setting)));
            let [time] = times[..] else { panic!("{setting} is set to {times:?}") };
            for field in ["response_timeout", "idle_timeout"] {
                assert!(is_accepted(field, "24h") && !is_accepted(field, time.trim_matches([' ', ';'])), "{setting}");
            }
        }
    }
}

#[test]
#[ignore = "tools"]
fn no_request_fails_behind_nginx_when_nodes_are_killed_or_stopped() {
    let upstream = Upstream::echo();
    let mut cluster = Cluster::start_with(3, &[PATIENT]);
    let Some(balancer) = Balancer::nginx(&cluster.nodes) else { return };
    cluster.apply_example(&upstream.url());
    no_request_fails(&mut cluster, &balancer);
}

/// If a node reset the connections of rejected uploads, nginx would mark it as failed and temporarily send it no
/// requests, including those of other clients.
#[test]
#[ignore = "tools"]
fn refused_uploads_through_nginx_do_not_affect_other_clients() {
    let upstream = Upstream::echo();
    let cluster = Cluster::start(3);
    let Some(balancer) = Balancer::nginx(&cluster.nodes) else { return };
    cluster.apply_example(&upstream.url());
    let key = text(&cluster.ctl().json(["keys", "create", "--consumer", "acme"]), "key").to_owned();
    let client = Client::new(&balancer.address);
    let (stranger, file) = (client.clone(), vec![b'x'; 300_000]);
    let strangers = Load::start(2, move |_| {
        let (client, file) = (stranger.clone(), file.clone());
        move || {
            let answer = client.try_send(call("POST", "/guarded/x").key("wrong").body(file.clone()))?;
            if answer.status == 401 { Ok(()) } else { Err(answer.to_string()) }
        }
    });
    let users = Load::start(1, move |_| {
        let (client, key) = (client.clone(), key.clone());
        move || {
            let answer = client.try_send(get("/guarded/x").key(&key))?;
            if answer.status == 200 { Ok(()) } else { Err(answer.to_string()) }
        }
    });
    strangers.wait_for_more(20);
    users.wait_for_more(20);
    for (who, load) in [("strangers", strangers), ("users", users)] {
        let report = load.stop();
        assert!(report.failures.is_empty(), "{who}: {} answered, these failed: {:#?}", report.done, report.failures);
    }
}

/// Each repetition would be billed.
#[test]
#[ignore = "tools"]
fn no_balancer_repeats_a_request_that_an_upstream_has_responded_to() {
    let upstream = Upstream::with(|seen| {
        let status = seen.target.rsplit('/').next().unwrap().parse().unwrap();
        Reply { status, headers: vec![("x-long", "x".repeat(10_000))], ..Reply::default() }
    });
    let cluster = Cluster::start(3);
    cluster.apply_example(&upstream.url());
    for balancer in [Balancer::haproxy(&cluster.nodes), Balancer::nginx(&cluster.nodes)].into_iter().flatten() {
        let client = Client::new(&balancer.address);
        eventually("the balancer has found the nodes", || {
            let answer = client.try_send(get("/guarded/x"))?;
            if answer.status == 401 { Ok(()) } else { Err(answer.to_string()) }
        });
        for status in [503, 200, 500, 200, 502, 200, 504, 200, 429, 200] {
            let before = upstream.seen().len();
            assert_eq!(client.send(get(&format!("/open/{status}"))).status, status);
            assert_eq!(upstream.seen().len() - before, 1, "{status}");
        }
    }
}

#[test]
#[ignore = "tools"]
fn an_isolated_node_costs_no_request_behind_nginx() {
    let (upstream, links) = (Upstream::echo(), Links::default());
    let mut cluster = Cluster::start_changed(3, |node| links.attach(node));
    let Some(balancer) = Balancer::nginx(&cluster.nodes) else { return };
    cluster.apply_example(&upstream.url());
    let (client, leader) = (Client::new(&balancer.address), cluster.leader());
    let lonely = cluster.node(leader % 3 + 1);
    links.cut(lonely);
    let mut sent = 0;
    eventually("the isolated node has rejected a request", || {
        client.send(get("/open/x")).ok();
        sent += 1;
        let is_rejection = |line: &serde_json::Value| line["reason"] == "no-lease" && line["status"] == 503;
        lonely.access_log().iter().any(is_rejection).then_some(()).ok_or(sent)
    });
    assert_eq!(upstream.seen().len(), sent);
    assert!(upstream.seen().iter().all(|seen| !seen.headers.contains_key("x-quorate-failover")));

    cluster.node_mut(leader).kill();
    eventually("without a majority, the client learns why", || {
        let answer = client.try_send(get("/open/x"))?;
        if answer.status == 503 && answer.text().contains("isolated") { Ok(()) } else { Err(answer.to_string()) }
    });
}

#[test]
#[ignore = "tools"]
fn websockets_pass_through_nginx() {
    let backend = Backend::start();
    let cluster = Cluster::start(3);
    let Some(balancer) = Balancer::nginx(&cluster.nodes) else { return };
    cluster.apply_example(&backend.url());
    let key = text(&cluster.ctl().json(["keys", "create", "--consumer", "acme"]), "key").to_owned();
    let mut talker = Talker::new(&balancer.address, "/guarded/socket", &key);
    eventually("a message is echoed", || talker.talk());
}

/// The nodes trust the balancer for the listed headers, so it must strip a client's own.
#[test]
#[ignore = "tools"]
fn balancers_drop_proxy_headers_that_clients_send() {
    let upstream = Upstream::echo();
    let names = ["X-Forwarded-Host", "X-Forwarded-Prefix", "Forwarded", "X-Real-IP", "Remote-User", "Client-Cert"];
    let listed = ("QUORATE_GATEWAY_TRUSTED_HEADERS", &*names.join(","));
    let cluster = Cluster::start_with(3, &[("QUORATE_GATEWAY_TRUSTED_PROXIES", "127.0.0.1/32"), listed]);
    cluster.apply_example(&upstream.url());
    for balancer in [Balancer::haproxy(&cluster.nodes), Balancer::nginx(&cluster.nodes)].into_iter().flatten() {
        let client = Client::new(&balancer.address);
        eventually("the balancer has found the nodes", || {
            let forged = names.iter().fold(get("/open/x"), |call, name| call.header(name, "forged"));
            let answer = client.try_send(forged)?;
            if answer.status == 200 { Ok(()) } else { Err(answer.to_string()) }
        });
        let headers = upstream.seen().pop().expect("a request").headers;
        assert!(headers.values().all(|value| value != "forged"), "{headers:?}");
    }
}

/// HAProxy forwards TCP and passes the client's address with the PROXY protocol, versions 1 and 2.
#[test]
#[ignore = "tools"]
fn haproxy_passes_the_client_address_with_the_proxy_protocol() {
    let upstream = Upstream::echo();
    let environment = [("QUORATE_GATEWAY_PROXY_PROTOCOL", "true"), ("QUORATE_GATEWAY_TRUSTED_PROXIES", "127.0.0.2/32")];
    let cluster = Cluster::start_with(1, &environment);
    cluster.apply_example(&upstream.url());
    let node = cluster.node(1);
    for option in ["send-proxy", "send-proxy-v2", "send-proxy-v2 proxy-v2-options unique-id,crc32c"] {
        let Some(balancer) = Balancer::haproxy_forwarding_tcp(&node.gateway, option) else { return };
        let client = Client::new(&balancer.address);
        eventually("the balancer has found the node", || client.try_send(get("/open/x")));
        client.send(get("/open/x").header("X-Forwarded-For", "192.0.2.1")).ok();
        let seen = upstream.seen().pop().expect("a request");
        assert_eq!(seen.headers["x-forwarded-for"], "127.0.0.1", "{option}");
    }
    eventually("the access log names the client", || {
        let log = node.access_log();
        let is_clients = !log.is_empty() && log.iter().all(|line| line["client"] == "127.0.0.1");
        if is_clients { Ok(()) } else { Err(format!("{log:?}")) }
    });
}

/// With two of three nodes down, the last one is isolated. The balancer falls back to it because `/serving` is 200. It
/// still serves routes with `when_isolated: serve`.
#[test]
#[ignore = "tools"]
fn haproxy_falls_back_to_an_isolated_node_for_routes_that_allow_it() {
    let upstream = Upstream::echo();
    let mut cluster = Cluster::start(3);
    let Some(balancer) = Balancer::haproxy(&cluster.nodes) else { return };
    cluster.apply_example(&upstream.url());
    cluster.ctl().apply(
        "routes: { open: { paths: ['/open/{*rest}'], upstream: backend, authenticate: [none], policies: off, when_isolated: serve } }",
    );
    let key = text(&cluster.ctl().json(["keys", "create", "--consumer", "acme"]), "key").to_owned();
    let client = Client::new(&balancer.address);
    eventually("the balancer has found the nodes", || {
        let answer = client.try_send(get("/guarded/x").key(&key))?;
        if answer.status == 200 { Ok(()) } else { Err(answer.to_string()) }
    });
    cluster.node_mut(1).kill();
    cluster.node_mut(2).kill();
    let last = cluster.node(3);
    eventually("the last node is isolated", || {
        let answer = last.ops().try_send(get("/readyz"))?;
        if answer.status == 503 { Ok(()) } else { Err(answer.to_string()) }
    });
    last.ops().send(get("/serving")).ok();
    eventually("the balancer has found the second tier", || {
        let answer = client.try_send(get("/open/x"))?;
        if answer.status == 200 { Ok(()) } else { Err(answer.to_string()) }
    });
    client.send(get("/guarded/x").key(&key)).problem(503, "isolated");
    cluster.node_mut(1).run();
    eventually("a majority serves everything again", || {
        let answer = client.try_send(get("/guarded/x").key(&key))?;
        if answer.status == 200 { Ok(()) } else { Err(answer.to_string()) }
    });
}
