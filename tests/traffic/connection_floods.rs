//! Unauthenticated clients flood the nodes' ports with connections and hold them open. Legitimate clients must still be
//! served.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::fs;
use tests::{
    Client, Cluster, Upstream, admin,
    client::get,
    eventually,
    flood::{Beginning, Flood},
    free_port::free_port,
    json::text,
    load::Load,
};

/// Connections per port. Fewer are used if this process's open-file limit is too low.
const CONNECTIONS: usize = 1_000;
/// Ports that are flooded at once.
const PORTS: usize = 6;

fn connections_each() -> usize {
    let most = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: most, maximum: most }).expect("a limit can be raised to the maximum");
    let files = most.map_or(usize::MAX, |most| usize::try_from(most).unwrap_or(usize::MAX));
    CONNECTIONS.min(files / (PORTS + 2))
}

#[test]
#[ignore = "nodes"]
fn a_flood_of_connections_closes_no_port_even_while_the_leader_dies() {
    let connections = connections_each();
    let folder = tempfile::tempdir().unwrap();
    let [chain, key] = ["chain.pem", "key.pem"].map(|name| folder.path().join(name));
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    fs::write(&chain, made.cert.pem()).unwrap();
    fs::write(&key, made.signing_key.serialize_pem()).unwrap();
    let mut cluster = Cluster::start_changed(3, |node| {
        node.environment = vec![
            ("QUORATE_GATEWAY_TLS_BIND", format!("127.0.0.1:{}", free_port())),
            ("QUORATE_GATEWAY_TLS_CERTIFICATES", format!("{}:{}", chain.display(), key.display())),
            ("QUORATE_GATEWAY_TLS_HANDSHAKES_MAX", (connections / 4).to_string()),
            ("QUORATE_GATEWAY_CONNECTIONS_MAX", connections.to_string()),
            // The floods use CPU time and this test is not about elections, so use the longer timeouts.
            ("QUORATE_TIMING", "wan".to_owned()),
            // The test's clients must be subject to the connection limits, so their address is not a trusted proxy.
            ("QUORATE_GATEWAY_TRUSTED_PROXIES", "127.0.0.200/32".to_owned()),
        ];
    });
    let upstream = Upstream::echo();
    cluster.apply_example(&upstream.url());
    let leader = cluster.leader();
    let others: Vec<usize> = (1..=3).filter(|place| *place != leader).collect();
    let other = cluster.node(others[0]);
    let tls = other.environment[0].1.clone();

    let [silent, slow_http, slow_tls] =
        [&b""[..], b"GET /open/x HTTP/1.1\r\nhost: a\r\n", b"\x16\x03\x01\x02\x00\x01"].map(Beginning::Bytes);
    let stranger = Beginning::Tls(admin::connector_without_certificate(cluster.ctl().context()));
    let mut floods = vec![
        Flood::start(&other.gateway, connections / 2, &silent),
        Flood::start(&other.gateway, connections / 2, &slow_http),
        Flood::start(&tls, connections / 2, &silent),
        Flood::start(&tls, connections / 2, &slow_tls),
        Flood::start(&other.ops, connections, &silent),
    ];
    for node in &cluster.nodes {
        floods.push(Flood::start(&node.cluster, connections / 2, &silent));
        floods.push(Flood::start(&node.cluster, connections / 2, &slow_tls));
        floods.push(Flood::start(&node.cluster, 12, &stranger));
    }
    eventually("every listener has evicted connections", || {
        let metrics = other.ops().try_send(get("/metrics"))?.text();
        let has_closed = |listener: &str, reason: &str| {
            let labels = format!("quorate_connections_evicted_total{{listener=\"{listener}\",reason=\"{reason}\"}} ");
            metrics.lines().any(|line| line.strip_prefix(&labels).is_some_and(|count| count != "0"))
        };
        let pools = [
            ("plain", "connections"),
            ("tls", "handshakes"),
            ("ops", "connections"),
            ("cluster", "handshakes"),
            ("cluster", "anonymous"),
        ];
        let calm: Vec<_> = pools.into_iter().filter(|(listener, reason)| !has_closed(listener, reason)).collect();
        if calm.is_empty() { Ok(()) } else { Err(format!("{calm:?}\n{metrics}")) }
    });

    let asked = [
        (Client::new(&other.gateway), "/open/x"),
        (Client::new(&tls).tls(&chain), "/open/x"),
        (other.ops(), "/readyz"),
    ];
    let load = Load::start(asked.len(), |place| {
        let (client, path) = asked[place].clone();
        move || {
            let answer = client.try_send(get(path)).map_err(|error| format!("{path}: {error}"))?;
            if answer.status == 200 { Ok(()) } else { Err(answer.to_string()) }
        }
    });
    load.wait_for_more(60);
    for place in 1..=3 {
        cluster.ctl_at(place).json_soon(&["keys", "create", "--consumer", "acme"]);
    }
    let report = load.stop();
    assert!(report.failures.is_empty(), "{} were answered, these failed: {:#?}", report.done, report.failures);

    cluster.node_mut(leader).kill();
    for place in &others {
        let made = cluster.ctl_at(*place).json_soon(&["keys", "create", "--consumer", "acme"]);
        cluster.node(*place).client().send(get("/guarded/x").key(text(&made, "key"))).ok();
    }
    cluster.node_mut(leader).run();
    cluster.node_mut(leader).wait_ready();
}
