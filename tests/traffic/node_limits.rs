//! What a node must not use up or keep: file descriptors, the memory of its cgroup, and the series of deleted resources.

use std::{fs, io::Write, net::TcpStream, process::Command, time::Duration};
use tests::{Cluster, Upstream, client::get, cluster::Node, eventually, json::find, programs::skip, upstream::Reply};

/// The lines of `/metrics` that have all these words.
fn series(node: &Node, words: &[&str]) -> Vec<String> {
    let metrics = node.ops().send(get("/metrics")).text();
    metrics.lines().filter(|line| words.iter().all(|word| line.contains(word))).map(str::to_owned).collect()
}

/// A node with 192 descriptors, and an upstream that takes `delay` for `/open/slow`.
fn with_few_files(delay: Duration) -> (Cluster, Upstream) {
    let upstream = Upstream::with(move |seen| Reply {
        after: if seen.target.ends_with("slow") { delay } else { Duration::ZERO },
        ..Reply::default()
    });
    let cluster = Cluster::start_changed(1, |node| {
        node.under = ["sh", "-c", r#"ulimit -n 192 && exec "$@""#, "sh"].map(str::to_owned).into();
    });
    cluster.apply_example(&upstream.url());
    (cluster, upstream)
}

#[test]
fn clients_on_every_port_leave_descriptors_for_probes_and_commands() {
    let (cluster, _upstream) = with_few_files(Duration::from_secs(600));
    let node = cluster.node(1);
    let open = |address: &str, bytes: &[u8]| {
        let mut stream = TcpStream::connect(address).unwrap();
        let _ = stream.write_all(bytes);
        stream
    };
    let mut held = Vec::new();
    eventually("the gateway rejects connections", || {
        held.extend((0..50).map(|_| open(&node.gateway, b"GET /open/slow HTTP/1.1\r\nhost: a\r\n\r\n")));
        series(node, &["quorate_connections_refused_total", "open-files"]).pop().ok_or("none yet")
    });
    for address in [&node.ops, &node.cluster] {
        held.extend((0..60).map(|_| open(address, b"")));
    }
    eventually("the probe is served", || node.ops().try_send(get("/livez"))).ok();
    let created = cluster.ctl().json_soon(&["keys", "create", "--consumer", "acme"]);
    let log = node.process.as_ref().unwrap().stderr();
    assert!(log.contains("the open file limit allows fewer than 108 client connections"), "{log}");

    drop(held);
    eventually("clients are served again", || {
        let response = node.client().try_send(get("/guarded/x").key(created["key"].as_str().unwrap()))?;
        if response.status == 200 { Ok(()) } else { Err(response.to_string()) }
    });
}

#[test]
fn upstream_connections_count_too_and_idle_ones_make_room() {
    let (cluster, _upstream) = with_few_files(Duration::from_secs(2));
    let node = cluster.node(1);
    let mut connection = node.client().http2().connect().unwrap();
    eventually("a request finds no descriptor", || {
        let responses = connection.send_together((0..125).map(|_| get("/open/slow")).collect());
        let rejected = responses.into_iter().flatten().find(|response| response.status != 200);
        rejected.map(|response| response.problem(503, "overloaded")).ok_or("all were served")
    });
    eventually("the reason is logged", || find(&node.access_log(), "reason", "open-files").cloned().ok_or("not yet"));
    let ejected = r#"quorate_upstream_targets{upstream="backend",state="passed_over"}"#;
    assert_eq!(series(node, &[ejected]), [format!("{ejected} 0")]);
    // Idle connections would otherwise keep their descriptors for 50 s.
    tests::eventually_within(Duration::from_secs(40), "a new client is served", || {
        let response = node.client().try_send(get("/open/x"))?;
        if response.status == 200 { Ok(()) } else { Err(response.to_string()) }
    });
    assert!(!node.process.as_ref().unwrap().stderr().contains("Too many open files"));
}

#[test]
#[ignore = "tools"]
fn the_memory_limit_follows_the_cgroup_while_the_node_runs() {
    if !Command::new("unshare").args(["--mount", "true"]).output().is_ok_and(|ran| ran.status.success()) {
        return skip("a mount namespace needs root");
    }
    let group = tempfile::tempdir().unwrap();
    fs::write(group.path().join("memory.max"), "1000000000\n").unwrap();
    let cluster = Cluster::start_changed(1, |node| {
        let script = r#"mount --bind "$0" /sys/fs/cgroup && exec "$@""#;
        node.under =
            ["unshare", "--mount", "sh", "-c", script, group.path().to_str().unwrap()].map(str::to_owned).into();
    });
    let wait_for = |line: &str| eventually(line, || series(cluster.node(1), &[line]).pop().ok_or("another value"));
    wait_for("quorate_memory_max_bytes 800000000");
    fs::write(group.path().join("memory.high"), "500000000\n").unwrap();
    wait_for("quorate_memory_max_bytes 400000000");
}

#[test]
fn the_series_of_deleted_resources_go_away_and_a_namesake_counts_again() {
    let (upstream, faults) = (Upstream::echo(), tempfile::NamedTempFile::new().unwrap());
    fs::write(&faults, "deleted_metrics_ms = [1500, 1500]").unwrap();
    let cluster = Cluster::start_changed(1, |node| {
        let script = r#"exec "$@" --unsafe-test-faults "$0""#;
        node.under = ["sh", "-c", script, faults.path().to_str().unwrap()].map(str::to_owned).into();
    });
    let (node, ctl) = (cluster.node(1), cluster.ctl());
    let create = |name: &str| {
        ctl.apply(&format!(
            "upstreams: {{ {name}: {{ targets: ['{}'] }} }}\nlimits: {{ {name}: {{ quota: 1000/day, per: ip, max_subjects: 10 }} }}\n\
             routes: {{ {name}: {{ paths: [/{name}], upstream: {name}, limits: [{name}], authenticate: [none], \
             policies: off }} }}",
            upstream.url()
        ));
    };
    let served = |name: &str| {
        let route = format!("quorate_requests_total{{route=\"{name}\",status=\"200\"");
        series(node, &[&route]).pop().and_then(|line| line.rsplit(' ').next()?.parse::<u64>().ok())
    };
    for name in ["kept", "preview"] {
        create(name);
        (0..3).for_each(|_| drop(node.client().send(get(&format!("/{name}"))).ok()));
    }
    for label in ["route", "upstream", "limit"] {
        assert!(!series(node, &[&format!("{label}=\"preview\"")]).is_empty(), "{label}");
    }
    let delete = || {
        for kind in ["routes", "upstreams", "limits"] {
            ctl.json([kind, "delete", "preview", "--yes"]);
        }
        eventually("the series go", || series(node, &["\"preview\""]).pop().map_or(Ok(()), Err));
    };
    delete();
    assert_eq!(served("kept"), Some(3));
    assert!(!series(node, &["route=\"\""]).is_empty(), "requests without a route keep their series");

    // Only a namesake shows whether the hidden series have left memory. Each change starts a sweep.
    let mut changes = 0;
    eventually("a namesake counts from 0", || {
        for _ in 0..8 {
            changes += 1;
            let route = format!("paths: [/{changes}], respond: {{ status: 200 }}, policies: off");
            ctl.apply(&format!("routes: {{ other: {{ {route} }} }}"));
        }
        create("preview");
        match eventually("its series appear", || served("preview").ok_or("not yet")) {
            0 => Ok(()),
            count => {
                delete();
                Err(count)
            }
        }
    });
    node.client().send(get("/preview")).ok();
    eventually("its request counts", || (served("preview") == Some(1)).then_some(()).ok_or("not yet"));
}
