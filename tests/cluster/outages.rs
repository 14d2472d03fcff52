//! Callers within their limits are served through short faults, and through long ones where the operator has chosen so.

use std::{fs, thread, time::Duration};
use tests::{
    balancer::Balancer,
    client::{Client, get},
    cluster::{Cluster, Node, PATIENT},
    json::{Value, list, number, text},
    upstream::Upstream,
    wait::eventually,
};

const STRICT: &str = "
limits:
  each: { rate: 1000/s, per: 'header:X-Caller', max_subjects: 1000 }
  strict: { quota: 90/month, per: route }
routes:
  each: { paths: [/each], upstream: backend, authenticate: [none], policies: off, limits: [each] }
  strict: { paths: [/strict], upstream: backend, authenticate: [none], policies: off, limits: [strict], when_isolated: serve }
  keyed: { paths: [/keyed], upstream: backend, policies: off, when_isolated: serve }
";

const LOCAL: &str = "
limits:
  plan: { quota: 90/month, per: route, when_unavailable: local }
  slow: { rate: 1/hour, burst: 12, per: route, when_unavailable: local }
routes:
  plan: { paths: [/plan], upstream: backend, authenticate: [none], policies: off, limits: [plan], when_isolated: serve }
  slow: { paths: [/slow], upstream: backend, authenticate: [none], policies: off, limits: [slow], when_isolated: serve }
  metered: { paths: [/metered], upstream: backend, authenticate: [none], policies: off, limits: [plan], when_isolated: serve,
             cost: { reserve: 10, settle: usage.total_tokens } }
  brief: { paths: [/brief], respond: { status: 200 }, authenticate: [none], policies: off, when_isolated: serve, isolated_max: 1s }
  long: { paths: [/long], respond: { status: 200 }, authenticate: [none], policies: off, when_isolated: serve, isolated_max: 1h }
";

fn prepared(cluster: Cluster) -> (Cluster, Upstream) {
    let upstream = Upstream::echo();
    cluster.apply_example(&upstream.url());
    cluster.ctl().apply(STRICT);
    (cluster, upstream)
}

/// One voter and a learner, which is isolated while the voter is down.
fn pair() -> (Cluster, Upstream) {
    let mut cluster = Cluster::first("");
    cluster.add(&["--learner"]);
    prepared(cluster)
}

fn until_status(client: &Client, path: &str, status: u16) {
    eventually(&format!("{path} gives {status}"), || {
        let answer = client.try_send(get(path))?;
        if answer.status == status { Ok(()) } else { Err(answer.to_string()) }
    });
}

/// Sends requests until one gets 429, and returns how many were admitted.
fn use_up(node: &Node, path: &str) -> u64 {
    let mut answers = (0..200).map(|count| (count, node.client().send(get(path))));
    let (count, rejected) = answers.find(|(_, answer)| answer.status != 200).unwrap();
    rejected.problem(429, "rate-limited");
    count
}

fn until_available(cluster: &Cluster, limit: &str, route: &str, available: u64) -> Value {
    eventually("the local use is booked", || {
        let usage = cluster.ctl().json_soon(&["limits", "usage", limit, "--subject", route]);
        if number(&usage, "available") == available { Ok(usage) } else { Err(usage) }
    })
}

fn until_recorded(node: &Node, opt_out: &str) {
    eventually("the access log names the opt-out", || {
        node.access_log().iter().any(|line| line["opt_outs"].to_string().contains(opt_out)).then_some(()).ok_or(opt_out)
    });
    let (metrics, name) = (node.ops().send(get("/metrics")).text(), format!("_total{{opt_out=\"{opt_out}\"}} "));
    assert!(metrics.contains(&name) && !metrics.contains(&format!("{name}0")), "{metrics}");
}

/// Starts one request for each caller, 30 ms apart, and requires that all succeed.
fn all_are_served(nodes: &[Node], callers: impl Iterator<Item = String>) {
    thread::scope(|scope| {
        for (caller, node) in callers.zip(nodes.iter().cycle()) {
            let client = node.client();
            scope.spawn(move || client.send(get("/each").header("x-caller", &caller)).ok());
            thread::sleep(Duration::from_millis(30));
        }
    });
}

#[test]
#[ignore = "nodes"]
fn first_requests_wait_through_an_election() {
    let (mut cluster, upstream) = prepared(Cluster::start_with(3, &[PATIENT]));
    let leader = cluster.leader();
    cluster.nodes.remove(leader - 1).kill();
    all_are_served(&cluster.nodes, (0..100).map(|caller| caller.to_string()));
    assert_eq!(upstream.seen().len(), 100);
}

#[test]
fn requests_wait_through_a_stall_of_every_disk() {
    let folder = tempfile::tempdir().unwrap();
    let faults = folder.path().join("faults.toml");
    let delay = |ms: u64| fs::write(&faults, format!("sync_delay_ms = {ms}")).unwrap();
    delay(0);
    let script = format!(r#"exec "$0" "$@" --unsafe-test-faults {}"#, faults.display());
    let with_faults = |node: &mut Node| node.under = vec!["sh".into(), "-c".into(), script.clone()];
    let (cluster, _upstream) = prepared(Cluster::start_changed(3, with_faults));
    all_are_served(&cluster.nodes, (0..9).map(|_| "busy".to_owned()));
    delay(2_000);
    // A sync that has begun takes the whole delay. Later ones are fast again.
    let callers = (0..70).map(|count| {
        if count == 20 {
            delay(0);
        }
        if count % 2 == 0 { count.to_string() } else { "busy".to_owned() }
    });
    all_are_served(&cluster.nodes, callers);
    eventually("a request has waited for the disks", || {
        let mut lines = cluster.nodes.iter().flat_map(Node::access_log);
        lines.any(|line| number(&line["duration_us"], "waited") > 1_000_000).then_some(()).ok_or("none")
    });
}

#[test]
#[ignore = "nodes"]
fn a_node_without_a_majority_admits_its_part_across_a_crash_and_books_it() {
    let (mut cluster, _upstream) = prepared(Cluster::start(3));
    cluster.ctl().apply(LOCAL);
    cluster.node_mut(1).kill();
    cluster.node_mut(2).kill();
    let node = cluster.node_mut(3);
    for _ in 0..10 {
        node.client().send(get("/plan")).ok();
    }
    assert_eq!((use_up(node, "/slow"), use_up(node, "/metered")), (4, 3));
    node.client().send(get("/strict")).problem(503, "limit-unavailable");
    until_status(&node.client(), "/brief", 503);
    node.client().send(get("/long")).ok();
    until_recorded(node, "when_isolated");
    until_recorded(node, "when_unavailable");

    node.kill();
    node.run();
    until_status(&node.client(), "/long", 200);
    node.client().send(get("/brief")).problem(503, "isolated");
    assert_eq!(use_up(node, "/slow"), 0);
    let admitted = 10 + use_up(node, "/plan");
    assert!((20..=30).contains(&admitted), "{admitted}");

    cluster.node_mut(1).run();
    until_available(&cluster, "plan", "metered", 60);
    // The request that waited when the majority was lost may still be granted a share.
    assert!(number(&cluster.ctl().json(["limits", "usage", "plan", "--subject", "plan"]), "available") <= 60);
}

#[test]
#[ignore = "tools"]
fn a_node_that_restarts_alone_serves_from_its_disk_and_remembers_revocations() {
    let (mut cluster, _upstream) = prepared(Cluster::start(3));
    let balancers = [Balancer::haproxy(&cluster.nodes), Balancer::nginx(&cluster.nodes)];
    let [kept, revoked] = [(); 2].map(|()| cluster.ctl().json(["keys", "create", "--consumer", "acme"]));
    cluster.ctl().json(["keys", "revoke", text(&revoked, "id")]);
    cluster.nodes.iter_mut().rev().for_each(Node::kill);
    let node = cluster.node_mut(3);
    node.run();
    until_status(&node.ops(), "/serving", 200);
    assert_eq!(node.ops().send(get("/readyz")).status, 503);
    for address in balancers.iter().flatten().map(|balancer| &balancer.address).chain([&node.gateway]) {
        let client = Client::new(address);
        until_status(&client, "/keyed", 401);
        for _ in 0..10 {
            assert!(client.send(get("/open/x")).status >= 500);
            client.send(get("/keyed").key(text(&kept, "key"))).ok();
        }
        client.send(get("/keyed").key(text(&revoked, "key"))).problem(401, "unauthenticated");
    }
}

#[test]
#[ignore = "nodes"]
fn serve_isolated_opens_all_routes_until_a_lease_arrives_and_is_audited() {
    let (mut cluster, _upstream) = pair();
    let order = |node: &Node, time: &str, code: i32, says: &str| {
        let ran = node.quorate("serve-isolated", &["--for", time]);
        assert!(ran.code == code && ran.to_string().contains(says), "{ran}");
    };
    order(cluster.node(2), "30min", 1, "has a lease");
    order(cluster.node(2), "25h", 1, "at most");
    cluster.node_mut(1).kill();
    let node = cluster.node_mut(2);
    until_status(&node.client(), "/open/x", 503);
    order(node, "30min", 0, "fence reports cannot know");
    node.client().send(get("/open/x")).ok();
    order(node, "0s", 0, "again");
    node.client().send(get("/open/x")).problem(503, "isolated");
    order(node, "30min", 0, "serves all routes");
    node.client().send(get("/guarded/x")).problem(401, "unauthenticated");
    node.client().send(get("/strict")).ok();
    until_recorded(node, "serve_isolated");
    assert_eq!(node.stop(), Some(0));
    node.run();
    until_status(&node.client(), "/open/x", 200);
    assert_eq!(use_up(node, "/strict"), 44);

    cluster.node_mut(1).run();
    assert_eq!(number(&until_available(&cluster, "strict", "strict", 45), "used"), 45);
    eventually("both periods are audited", || {
        let audit = cluster.ctl().run(["audit"]);
        if audit.stdout.matches("member.serve_isolated").count() == 2 { Ok(()) } else { Err(audit) }
    });
    cluster.node_mut(1).kill();
    until_status(&cluster.node(2).client(), "/open/x", 503);
}

#[test]
fn a_removed_node_serves_nothing_when_it_restarts_alone() {
    let (mut cluster, _upstream) = pair();
    cluster.ctl().json(["members", "remove", "n2"]);
    cluster.node_mut(2).process.take().unwrap().exit_code();
    cluster.node_mut(1).kill();
    let node = cluster.node_mut(2);
    node.run();
    eventually("the node knows of its removal", || {
        let status = node.ops().try_send(get("/status"))?.json();
        if status["not_ready"] == "removed" && status["serving"] == false { Ok(()) } else { Err(status.to_string()) }
    });
    let ran = node.quorate("serve-isolated", &["--for", "1h"]);
    assert!(ran.code == 1 && ran.stderr.contains("removed"), "{ran}");
    assert!(node.client().try_send(get("/keyed")).is_err());
}

#[test]
fn a_limit_of_one_node_takes_no_when_unavailable() {
    let cluster = Cluster::start(1);
    let ctl = cluster.ctl();
    ctl.apply("limits: { l: { rate: 5/s, per: key, when_unavailable: local } }");
    let ran =
        ctl.run_file("apply", "limits: { l: { rate: 5/s, per: key, scope: node, when_unavailable: local } }", &[]);
    assert!(ran.code != 0 && ran.stderr.contains("needs no cluster"), "{ran}");
}

#[test]
fn explain_says_when_a_limit_would_reject_the_request() {
    let (cluster, _upstream) = prepared(Cluster::start(1));
    let explain = || cluster.ctl().json(["explain", "GET", "/strict"]);
    assert_eq!(explain()["allowed"], true);
    assert_eq!(use_up(cluster.node(1), "/strict"), 90);
    let explained = explain();
    assert!(explained["allowed"] == false && explained["stage"] == "limit", "{explained}");
    assert!(text(&explained, "reason").contains("the limit strict (90/month) has 0 left"), "{explained}");
    cluster.ctl().apply(LOCAL);
    let explained = cluster.ctl().json(["explain", "GET", "/plan"]);
    assert_eq!(list(&explained, "opt_outs"), ["when_isolated: serve", "when_unavailable: local (limit plan)"]);
}
