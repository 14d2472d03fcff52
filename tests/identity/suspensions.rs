//! Suspensions: a caller that is rejected too often is blocked on all nodes, without affecting other callers. Lifting a
//! suspension takes effect before the command returns.

use std::{collections::BTreeSet, fs, time::Instant};
use tests::{
    Answer, Cluster, Upstream,
    client::{Call, call, get},
    eventually,
    json::{list, number, text},
};

const RULES: &str = "
suspensions:
  guessers: { after: 20/min, of: [unauthenticated], per: ip, for: 10min }
  scanners: { after: 20/min, of: [forbidden], per: key, for: 1h }
";

/// Sends failing requests to the nodes in turn, until every node reports the caller as suspended. Returns how many
/// requests were rejected with the status `refused`.
fn provoke(cluster: &Cluster, refused: u16, mut next: impl FnMut(usize) -> Call) -> usize {
    let (mut refusals, mut count) = (0, 0);
    let mut suspended_by = BTreeSet::new();
    eventually("all nodes refuse the caller", || {
        let place = count % 3 + 1;
        let answer = cluster.node(place).client().send(next(count));
        count += 1;
        match answer.status {
            429 => {
                suspended(&answer);
                suspended_by.insert(place);
            }
            status => {
                assert_eq!(status, refused, "{answer}");
                refusals += 1;
            }
        }
        if suspended_by.len() == 3 { Ok(()) } else { Err(format!("after {count} calls: {suspended_by:?}")) }
    });
    refusals
}

fn suspended(answer: &Answer) {
    answer.problem(429, "suspended");
    assert!(answer.header("retry-after").is_some_and(|seconds| seconds.parse::<u64>().unwrap() > 60), "{answer}");
}

#[test]
fn a_caller_refused_too_often_is_suspended_on_every_node_until_the_suspension_is_lifted() {
    let upstream = Upstream::echo();
    let cluster = Cluster::start(3);
    cluster.apply_example(&upstream.url());
    cluster.ctl().apply(RULES);
    let make = || text(&cluster.ctl().json(["keys", "create", "--consumer", "acme"]), "key").to_owned();
    let (scanner, neighbour) = (make(), make());
    let at_each = |check: &dyn Fn(usize)| (1..=3).for_each(check);

    // Suspension by key: another key with the same address and consumer is not affected.
    let refusals = provoke(&cluster, 403, |_| call("POST", "/guarded/x").key(&scanner));
    assert!(refusals >= 20, "{refusals}");
    at_each(&|place| {
        suspended(&cluster.node(place).client().send(get("/guarded/x").key(&scanner)));
        cluster.node(place).client().send(get("/guarded/x").key(&neighbour)).ok();
    });

    // Suspension by address: other clients behind the same proxy are not affected.
    let from = |client: &str, key: &str| get("/guarded/x").key(key).header("x-forwarded-for", client);
    let refusals = provoke(&cluster, 401, |count| from("192.0.2.1", &format!("guess {count}")));
    assert!(refusals >= 20, "{refusals}");
    at_each(&|place| {
        suspended(&cluster.node(place).client().send(from("192.0.2.1", &neighbour)));
        cluster.node(place).client().send(from("192.0.2.2", &neighbour)).ok();
    });

    let listed = cluster.ctl().json(["suspensions", "list"]);
    let kinds: Vec<_> = list(&listed, "").iter().map(|one| (text(one, "kind"), text(one, "rule"))).collect();
    assert_eq!(kinds, [("ip", "guessers"), ("key", "scanners")], "{listed}");
    assert_eq!(text(&list(&listed, "")[0], "caller"), "192.0.2.1", "{listed}");
    let explained = cluster.ctl().json(["explain", "--key", &scanner, "GET", "/guarded/x"]);
    assert!(text(&explained, "reason").contains("suspended by scanners"), "{explained}");
    let audit = cluster.ctl().json(["audit"]);
    let begun = list(&audit, "").iter().filter(|entry| entry["action"] == "suspension.begin").count();
    assert_eq!(begun, 2, "expected one entry per suspension, not per refusal: {audit}");

    // The suspension must already be lifted on every node when the command returns.
    for one in list(&listed, "") {
        let id = number(one, "id").to_string();
        let lifted = cluster.ctl().json(["suspensions", "lift", &id]);
        assert!(list(&lifted, "fence").iter().all(|node| node["state"] == "applied"), "{lifted}");
    }
    at_each(&|place| {
        cluster.node(place).client().send(get("/guarded/x").key(&scanner)).ok();
        cluster.node(place).client().send(from("192.0.2.1", &neighbour)).ok();
    });
    assert_eq!(list(&cluster.ctl().json(["suspensions", "list"]), "").len(), 0);
    cluster.ctl().run_json(["suspensions", "lift", "1"]).refused(1);

    reports_a_new_network(cluster, &neighbour);
}

/// Checks that a node reports a caller from a new network. The learning period is shortened from a day to 100 ms.
fn reports_a_new_network(mut cluster: Cluster, key: &str) {
    cluster.ctl().apply("defaults: { unusual_callers: report }");
    let node = cluster.node_mut(3);
    let faults = node.directory.join("faults.toml");
    fs::write(&faults, "habits_after_ms = 100\n").unwrap();
    node.kill();
    node.run_with(|command| {
        command.arg("--unsafe-test-faults").arg(&faults);
    });
    node.wait_ready();
    let begun = Instant::now();
    eventually("the metrics count a call from a new network", || {
        // The first network becomes the baseline. Switch networks every 2 s, which gives the node time to learn.
        let client = format!("198.51.{}.7", begun.elapsed().as_secs() / 2);
        node.client().send(get("/guarded/x").key(key).header("x-forwarded-for", &client)).ok();
        let metrics = node.ops().send(get("/metrics")).ok().text();
        let mut lines = metrics.lines();
        let count = lines.find_map(|line| line.strip_prefix("quorate_unusual_callers_total{kind=\"network\"} "));
        let is_told = count.is_some_and(|count| count != "0");
        if is_told { Ok(()) } else { Err(client) }
    });
    eventually("the log names the network", || {
        let log = node.process.as_ref().unwrap().stderr();
        if log.contains("a caller calls from a new network") && log.contains("198.51.") { Ok(()) } else { Err(log) }
    });
}
