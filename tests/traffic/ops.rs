//! The ops listener and the access log, as used by load balancers, metrics scrapers and log readers.

use crate::shared::{Corner, dev};
use std::{
    io::{Read, Write},
    net::TcpStream,
    os::unix::{fs::PermissionsExt, net::UnixDatagram},
    time::Duration,
};
use tests::{
    Cluster, Upstream,
    client::get,
    eventually,
    json::{list, number, text},
    process::own_bytes,
};

/// The memory limit for a freshly started node, excluding the executable. It is twice the measured value, to leave a
/// margin for other machines.
const OWN_BYTES_MAX: u64 = 24 << 20;

#[test]
fn every_node_serves_health_and_status_endpoints() {
    for node in &dev().ready().nodes {
        let ops = dev().ops(node.id);
        for path in ["/livez", "/readyz", "/serving"] {
            assert_eq!(ops.send(get(path)).status, 200, "{path}");
        }
        let status = ops.send(get("/status")).ok().json();
        assert_eq!(status["id"], node.id, "{status}");
        assert_eq!(ops.send(get("/nothing")).status, 404);
        // This endpoint reads the whole state, so only test nodes serve it.
        assert_eq!(ops.send(get("/debug/state")).status, 404);
    }
}

#[test]
fn health_checks_may_start_with_a_proxy_header_if_the_protocol_is_on() {
    let status = |ops: &str, header: &[u8], method: &str| {
        let mut stream = TcpStream::connect(ops).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        let request = format!("{method} /readyz HTTP/1.1\r\nhost: ops\r\nconnection: close\r\n\r\n");
        stream.write_all(&[header, request.as_bytes()].concat()).unwrap();
        let mut response = String::new();
        // A connection that is closed with unread bytes is reset.
        let _ = stream.read_to_string(&mut response);
        response.split(' ').nth(1).unwrap_or("closed").to_owned()
    };
    let cluster = Cluster::start_with(
        1,
        &[("QUORATE_GATEWAY_PROXY_PROTOCOL", "true"), ("QUORATE_GATEWAY_TRUSTED_PROXIES", "127.0.0.9/32")],
    );
    let line = b"PROXY TCP4 192.0.2.1 192.0.2.2 12345 80\r\n".as_slice();
    for (header, method, expected) in [
        (line, "GET", "200"),
        (b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0", "GET", "200"),
        (b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\xc0\0\x02\x01\xc0\0\x02\x02\x30\x39\0\x50", "GET", "200"),
        (b"", "GET", "200"),
        // These requests start like a header.
        (b"\r\n", "GET", "200"),
        (b"", "PROPFIND", "405"),
        (b"PROXY TCP4 elsewhere\r\n", "GET", "closed"),
    ] {
        assert_eq!(status(&cluster.node(1).ops, header, method), expected, "{header:?} {method}");
    }
    assert_eq!(status(&dev().node(1).ops, line, "GET"), "400", "the protocol is off");
}

#[test]
fn metrics_have_a_known_prefix_and_no_unbounded_labels() {
    let corner = Corner::make("metrics");
    for _ in 0..5 {
        dev().client(1).send(corner.guarded()).ok();
    }
    dev().client(1).send(get("/guarded/x").host(&corner.host)).problem(401, "unauthenticated");
    let metrics = eventually("the requests are counted", || {
        let text = dev().ops(1).send(get("/metrics")).ok().text();
        if text.contains("metrics-guarded") { Ok(text) } else { Err(text) }
    });
    assert!(metrics.contains("\nquorate_cluster_certificates_unusable 0\n"), "a node without TLS has it too");
    for line in metrics.lines().filter(|line| !line.starts_with('#') && !line.is_empty()) {
        assert!(line.starts_with("quorate_") || line.starts_with("process_"), "{line}");
        assert!(
            !line.contains(&corner.key_id) && !line.contains("127.0.0.1:") && !line.contains("/guarded/"),
            "{line}"
        );
    }
}

#[test]
#[ignore = "nodes"]
fn the_leader_revokes_a_canary_key_that_operators_never_see() {
    let cluster = Cluster::start(3);
    let visible = || {
        let ctl = cluster.ctl();
        (cluster.status()["revision"].clone(), ctl.json(["keys", "list"]), ctl.json(["audit"]))
    };
    let before = visible();
    assert!(!before.2.to_string().contains("canary"), "{}", before.2);

    // A new leader starts a canary round at once. Transfer leadership to get a round that covers all three nodes.
    let next = cluster.leader() % 3 + 1;
    cluster.ctl().json(["cluster", "transfer-leader", &cluster.id(&cluster.node(next).name).to_string()]);
    let gauge = |name: &str| {
        let text = cluster.node(next).ops().send(get("/metrics")).ok().text();
        text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<f64>().ok())
    };
    eventually("a round succeeds", || match gauge("quorate_canary_last_success_timestamp_seconds") {
        Some(seconds) if seconds > 0.0 => Ok(()),
        other => Err(format!("{other:?}")),
    });
    assert!(gauge("quorate_canary_seconds") > Some(0.0));
    assert_eq!(gauge("quorate_states_differing"), Some(0.0));
    assert_eq!(visible(), before);
}

/// Waits for a systemd notification that contains `what`.
fn hears(systemd: &UnixDatagram, what: &str) {
    systemd.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    let mut message = [0; 4096];
    loop {
        let length =
            systemd.recv(&mut message).unwrap_or_else(|error| panic!("systemd did not receive {what}: {error}"));
        if String::from_utf8_lossy(&message[..length]).contains(what) {
            return;
        }
    }
}

#[test]
fn a_node_notifies_systemd_and_drains_on_sigterm() {
    let upstream = Upstream::with(|seen| tests::upstream::Reply {
        after: if seen.target.contains("slow") { Duration::from_secs(2) } else { Duration::ZERO },
        ..Default::default()
    });
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("notify");
    let systemd = UnixDatagram::bind(&socket).unwrap();
    let mut cluster = Cluster::start_with(1, &[("NOTIFY_SOCKET", socket.to_str().unwrap())]);
    hears(&systemd, "READY=1");
    // A node that has served no client must not have preallocated memory for traffic.
    let own = own_bytes(cluster.node(1).process.as_ref().unwrap().pid());
    assert!(own < OWN_BYTES_MAX, "{own} bytes");
    cluster.node_mut(1).process.as_mut().unwrap().signal(rustix::process::Signal::HUP);
    hears(&systemd, "RELOADING=1\nMONOTONIC_USEC=");
    hears(&systemd, "READY=1");
    cluster.apply_example(&upstream.url());
    let (client, ops) = (cluster.node(1).client(), cluster.node(1).ops());
    let slow = client.clone();
    let in_flight = std::thread::spawn(move || slow.try_send(get("/open/slow")));
    eventually("the request is in flight", || if upstream.seen().is_empty() { Err("not yet") } else { Ok(()) });
    let process = cluster.node_mut(1).process.as_mut().unwrap();
    process.signal(rustix::process::Signal::TERM);
    hears(&systemd, "STOPPING=1\nEXTEND_TIMEOUT_USEC=");
    let mut seen_not_ready = false;
    eventually("the node has exited", || {
        match ops.try_send(get("/readyz")) {
            Ok(answer) if answer.status == 503 && !seen_not_ready => {
                seen_not_ready = true;
                // Not ready, and still accepting: the load balancer may not have noticed yet.
                assert_eq!(client.send(get("/open/x")).status, 200);
            }
            _ => {}
        }
        process.ended().ok_or("it runs")
    });
    assert!(seen_not_ready, "/readyz says 503 while it drains");
    assert_eq!(in_flight.join().unwrap().expect("the request in flight is finished").status, 200);
    assert_eq!(process.exit_code(), Some(0));
}

#[test]
fn the_access_log_records_requests_without_credentials() {
    let upstream = Upstream::echo();
    let cluster = Cluster::start(1);
    cluster.apply_example(&upstream.url());
    let made = cluster.ctl().json(["keys", "create", "--consumer", "acme"]);
    let key = text(&made, "key");
    let client = cluster.node(1).client();
    let answer = client.send(get("/guarded/x?token=in-the-url").key(key)).ok();
    let request_id = answer.header("x-request-id").unwrap().to_owned();
    client.send(get("/guarded/x")).problem(401, "unauthenticated");
    client.send(get("/guarded/x").key("qk_wrong_credential")).problem(401, "unauthenticated");
    let lines = eventually("the access log has three lines", || {
        let lines = cluster.node(1).access_log();
        if lines.len() >= 3 { Ok(lines) } else { Err(format!("{} lines", lines.len())) }
    });
    let line = lines.iter().find(|line| line["request_id"] == request_id.as_str()).expect("the request's line");
    assert_eq!(text(line, "consumer"), "acme", "{line}");
    assert_eq!(text(line, "route"), "guarded", "{line}");
    assert_eq!((text(line, "method"), number(line, "status")), ("GET", 200), "{line}");
    let log = cluster.node(1).directory.join("access.log");
    let mode = log.metadata().unwrap().permissions().mode();
    assert_eq!(mode & 0o037, 0, "the access log's permissions are too broad: {mode:o}");
    let all = list(&serde_json::Value::from(lines.clone()), "").iter().map(ToString::to_string).collect::<String>();
    let secret = key.rsplit('_').next().unwrap();
    for hidden in [secret, "qk_wrong_credential"] {
        assert!(!all.contains(hidden), "the access log holds a credential: {all}");
    }
}
